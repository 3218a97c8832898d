//! The buttons that change the cluster act once, however they are pressed.

use serde_json::json;

use super::{Cluster, SELECT_NODE2, is_visible, open_map, wait_for_text};
use crate::support::browser::Browser;

/// Lists the paths of the page's changes in `changes`. With `isHeld`, they get no answer.
const RECORD_CHANGES: &str = "{
    Object.assign(window, { changes: [], isHeld: false });
    const realFetch = fetch;
    window.fetch = (path, options) => {
        if (options.method) changes.push(path);
        return options.method && isHeld ? new Promise(() => {}) : realFetch(path, options);
    };
}";

fn open_page(browser: &Browser, arguments: &[&str]) -> Cluster {
    let cluster = Cluster::start(arguments);
    browser.run_before_each_page(RECORD_CHANGES);
    browser.visit(&cluster.url);
    wait_for_text(browser, "health", "^All 1,000 partitions served$");
    cluster
}

#[test]
#[ignore = "needs chromedriver"]
fn double_click_acts_once() {
    let browser = Browser::open();
    let _cluster = open_page(&browser, &[]);
    browser.double_click("#create button");
    wait_for_text(
        &browser,
        "command-result",
        "^Done: tables 41 to 50 created$",
    );
    browser.value(SELECT_NODE2);
    browser.double_click(".kill");
    wait_for_text(&browser, "command-result", "^Done: crash-node node2$");
    assert_eq!(
        browser.value("changes"),
        json!(["v1/tables", "v1/operations"])
    );
    assert_eq!(browser.errors(), [""; 0]);
}

#[test]
#[ignore = "needs chromedriver"]
fn each_button_waits_for_the_answer() {
    let browser = Browser::open();
    let _cluster = open_page(&browser, &["--layout", "delta"]);
    open_map(&browser);
    browser.click("#map");
    browser.wait(&is_visible("drop"));
    browser.value(
        "(isHeld = true, document.getElementById('node-name').value = 'node4',
          format.value = 'naive', format.onchange())",
    );
    let buttons = "document.querySelectorAll('.change button, button.change')";
    let count = browser
        .value(&format!("{buttons}.length"))
        .as_u64()
        .unwrap();
    assert!(count >= 14, "{count}");
    for index in 0..count {
        let button = format!("{buttons}[{index}]");
        let press = format!("({button}.click(), document.getElementById('confirm-yes').click())");
        browser.value(&press);
        browser.wait(&format!("changes.length > {index}"));
        browser.value(&press);
        assert_eq!(browser.value(&format!("{button}.ariaBusy")), "true");
    }
    assert_eq!(browser.value("changes.length"), count);
    assert_eq!(browser.errors(), [""; 0]);
}
