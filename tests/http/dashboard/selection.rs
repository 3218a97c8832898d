//! The selected partition and the selected node, while tables and nodes come and go.

use super::{Cluster, KILL, SELECT_NODE2, is_visible, open_map, text_of, wait_for_text};
use crate::support::browser::Browser;

/// Waits until the map has these ids as its first and its last table.
fn wait_for_tables(browser: &Browser, first: u32, last: u32) {
    browser.wait(&format!(
        "partitionList.tables[0].id === {first} && partitionList.tables.at(-1).id === {last}"
    ));
    // The page draws in the next frame.
    browser.value("new Promise((resolve) => requestAnimationFrame(() => setTimeout(resolve)))");
}

#[test]
#[ignore = "needs chromedriver"]
fn selection_stays_on_its_table_or_is_cleared() {
    let browser = Browser::open();
    let cluster = Cluster::start(&[]);
    browser.visit(&cluster.url);
    wait_for_text(&browser, "health", "^All 1,000 partitions served$");
    browser.value(
        "import('./page/partitions.js').then(({ partitions }) => void (window.partitionList = partitions))",
    );
    open_map(&browser);
    for _ in 0..3 {
        browser.value("map.dispatchEvent(new KeyboardEvent('keydown', { key: 'ArrowRight' }))");
    }
    let selected = || text_of(&browser, "selected-partition");
    assert_eq!(selected(), "table 3, partition 0");

    cluster.send("DELETE", "/v1/tables/1", "");
    wait_for_tables(&browser, 2, 40);
    assert_eq!(selected(), "table 3, partition 0");

    // The number of partitions stays the same.
    cluster.send("DELETE", "/v1/tables/2", "");
    cluster.send("POST", "/v1/tables", r#"{"count": 1}"#);
    wait_for_tables(&browser, 3, 41);
    assert_eq!(selected(), "table 3, partition 0");

    browser.click("#drop");
    wait_for_text(&browser, "confirm-title", "^Drop table 3 ");
    browser.click("#confirm-yes");
    wait_for_tables(&browser, 4, 41);
    assert_eq!(selected(), "");
    assert_eq!(browser.value(&is_visible("drop")), false);
}

#[test]
#[ignore = "needs chromedriver"]
fn buttons_apply_to_no_other_node_when_the_selected_one_is_removed() {
    let browser = Browser::open();
    let cluster = Cluster::start(&["--nodes", "4", "--speed", "5"]);
    browser.visit(&cluster.url);
    wait_for_text(&browser, "health", "^All 1,000 partitions served$");
    browser.value(SELECT_NODE2);
    cluster.send("DELETE", "/v1/nodes/node2", "");
    wait_for_text(&browser, "nodes-now", "^3 of 3 up$");
    assert_eq!(browser.value(&format!("{KILL}.disabled")), true);
    browser.click(".node[data-node=node3]");
    browser.wait(&format!(
        "!{KILL}.disabled && {KILL}.ariaLabel === 'Kill node3'"
    ));
    assert_eq!(browser.errors(), [""; 0]);
}
