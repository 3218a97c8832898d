//! What the page shows before it has connected, and when the server changes.

use super::{Cluster, is_visible, text_of, wait_for_text};
use crate::support::browser::Browser;

/// Holds back each request that begins with one of `heldPaths`, until the test removes that path.
const HOLD_REQUESTS: &str = "{
    window.heldPaths = ['v1/status', 'v1/scenario'];
    const realFetch = fetch;
    window.fetch = async (path, options) => {
        while (heldPaths.some((held) => path.startsWith(held))) {
            await new Promise((resolve) => setTimeout(resolve, 20));
        }
        return realFetch(path, options);
    };
}";

#[test]
#[ignore = "needs chromedriver"]
fn page_states_nothing_that_it_does_not_know_yet() {
    let browser = Browser::open();
    let cluster = Cluster::start(&[]);
    browser.run_before_each_page(HOLD_REQUESTS);
    browser.visit(&cluster.url);
    // The other requests are answered, so the page knows that it may show the controls.
    browser.wait("document.documentElement.dataset.access === 'full'");
    let words = browser.value(r"document.body.innerText.trim().split(/\s+/).join(' ')");
    assert_eq!(words, "leasehold leasehold Connecting");
    assert_eq!(browser.value(&is_visible("faults-hint")), false);

    browser.value("heldPaths.shift()");
    wait_for_text(&browser, "health", "^All 1,000 partitions served$");
    let claims = "document.body.innerText.match(/open to other machines|Balancing is off/)";
    assert!(browser.value(claims).is_null());
    assert_eq!(browser.errors(), [""; 0]);
}

#[test]
#[ignore = "needs chromedriver"]
fn open_tab_shows_only_the_new_cluster_at_its_address() {
    let browser = Browser::open();
    let cluster = Cluster::start(&["--store-faults", "latency=2100ms"]);
    browser.visit(&cluster.url);
    wait_for_text(&browser, "margins-now", "^Not safe");
    cluster.send(
        "POST",
        "/v1/operations",
        r#"{"do": "crash-node", "node": "node2"}"#,
    );
    wait_for_text(&browser, "events", "crash-node node2");

    let _cluster = cluster.replace(&["--nodes", "5", "--lease-interval", "20s"]);
    wait_for_text(&browser, "health-details", "^5 nodes, 40 tables$");
    wait_for_text(&browser, "events", "leases changed");
    assert!(!text_of(&browser, "events").contains("crash-node"));
    wait_for_text(&browser, "margins-now", "^Safe: ");
}
