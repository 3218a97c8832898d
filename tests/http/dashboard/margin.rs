//! The verdict on the margin of the renewals.

use leasehold_test_util::eventually;
use serde_json::json;

use super::{Cluster, text_of, wait_for_text};
use crate::support::browser::Browser;
use crate::support::stall::repeat_if_stalled;

/// Collects the levels of the banner and the verdicts on the margin in `verdicts`.
const RECORD_VERDICTS: &str = "{
    window.verdicts = new Set();
    new MutationObserver(() => {
        verdicts.add(document.documentElement?.dataset.level);
        verdicts.add(document.getElementById('margins-now')?.textContent.split(/:| at /)[0]);
    }).observe(document, { subtree: true, childList: true, attributes: true });
}";

#[test]
#[ignore = "needs chromedriver"]
fn margin_of_an_earlier_process_is_unknown() {
    let browser = Browser::open();
    let past = ["--for", "2m", "--store-faults", "latency=2100ms"];
    let cluster = Cluster::start_after(&past, &["--lease-interval", "20s"]);
    let status = cluster.get("/v1/status");
    let start = status["time"].as_u64().unwrap() - status["elapsed_ms"].as_u64().unwrap();
    browser.run_before_each_page(RECORD_VERDICTS);
    browser.visit(&cluster.url);
    wait_for_text(
        &browser,
        "margins-now",
        "^Unknown before .* UTC, then at least ",
    );
    let zoom = |from: u64, to: u64| {
        browser.value(&format!(
            "import('./page/range.js').then(({{ zoom }}) => zoom({from}, {to}))"
        ));
    };
    zoom(start - 90_000, start - 30_000);
    wait_for_text(&browser, "margins-now", "^Unknown before .* UTC$");
    assert_eq!(browser.value("verdicts.has('Safe')"), false);
    assert_eq!(browser.errors(), [""; 0]);
}

#[test]
#[ignore = "needs chromedriver"]
fn missing_renewal_is_not_safe_also_after_a_restart() {
    let browser = Browser::open();
    let past = ["--for", "2m", "--do", "crash-driver down 20s at 30s"];
    let cluster = Cluster::start_after(&past, &[]);
    browser.visit(&cluster.url);
    wait_for_text(&browser, "margins-now", "^Not safe at ");
}

#[test]
#[ignore = "needs chromedriver"]
fn renewal_is_late_while_the_store_stalls() {
    let browser = Browser::open();
    let cluster = Cluster::start(&[]);
    browser.visit(&cluster.url);
    wait_for_text(&browser, "health", "^All 1,000 partitions served$");
    cluster.send(
        "POST",
        "/v1/operations",
        r#"{"do": "stall-store", "for": "1h"}"#,
    );
    wait_for_text(&browser, "margins-now", "^Not safe at .* too late$");
    wait_for_text(&browser, "problems", "the renewal of the leases is late");
}

#[test]
#[ignore = "needs chromedriver"]
fn dropping_the_last_table_causes_no_alarm() {
    let browser = Browser::open();
    browser.run_before_each_page(RECORD_VERDICTS);
    repeat_if_stalled(|| {
        let cluster = Cluster::start(&[]);
        browser.visit(&cluster.url);
        wait_for_text(&browser, "margins-now", "^Safe: ");
        let drop_all = json!({"do": "drop-tables", "count": 40});
        cluster.send("POST", "/v1/operations", &drop_all.to_string());
        eventually("the leases are removed", || {
            let status = cluster.get("/v1/status");
            assert_eq!(status["error"], json!(null));
            assert_eq!(status["warnings"], json!([]));
            (status["leases"] == 0).then_some(()).ok_or(status)
        });
        wait_for_text(&browser, "health", "^No partitions$");

        // The pause before the batches of a new table is no late renewal either.
        cluster.send("POST", "/v1/tables", r#"{"count": 1}"#);
        wait_for_text(&browser, "health", "^All 25 partitions served$");
        assert!(text_of(&browser, "margins-now").starts_with("Safe: "));
        let alarms = "['warn', 'bad', 'Not safe'].filter((alarm) => verdicts.has(alarm))";
        assert_eq!(browser.value(alarms), json!([]));
    });
}
