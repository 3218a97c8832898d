//! Changes of the stored format, and their events.

use serde_json::{Value, json};

use super::{Cluster, is_visible, text, wait_for_text};
use crate::support::browser::{ARROW_DOWN, Browser, ENTER, ESCAPE, TAB};

/// The new values in each event `settings-changed` of the timeline.
fn changed_settings(cluster: &Cluster) -> Vec<Value> {
    let timeline = cluster.get("/v1/timeline");
    let events = timeline["events"].as_array().unwrap().iter();
    let changes = events.filter(|event| event["event"] == "settings-changed");
    changes.map(|event| event["settings"].clone()).collect()
}

#[test]
#[ignore = "needs chromedriver"]
fn arrow_keys_change_the_format_only_after_one_confirmation() {
    let browser = Browser::open();
    let cluster = Cluster::start(&[]);
    browser.visit(&cluster.url);
    browser.wait(&format!(
        "{} && format.value === 'compact'",
        is_visible("format")
    ));
    browser.value("layout.focus()");
    browser.press(ARROW_DOWN);
    browser.wait(&format!(
        "layout.value === 'delta' && {}",
        is_visible("store-pending")
    ));
    browser.press(ESCAPE);
    browser.wait("layout.value === 'full'");

    // The choice outlasts the next status, also without the focus.
    browser.press(&format!("{TAB}{}{TAB}", ARROW_DOWN.repeat(4)));
    let revision = format!("{}.split(' ')[1]", text("clock"));
    browser.wait(&format!("{revision} !== {}", browser.value(&revision)));
    assert_eq!(browser.value("format.value"), "naive");
    browser.press(ENTER);
    wait_for_text(&browser, "confirm-title", r"in the format naive\?$");
    assert_eq!(cluster.get("/v1/status")["format"], "compact");

    browser.press(&format!("{TAB}{ENTER}"));
    wait_for_text(&browser, "events", "format changed to naive");
    assert_eq!(changed_settings(&cluster), [json!({"format": "naive"})]);

    // The list follows the change of another client, even while it has the focus.
    browser.value("format.focus()");
    cluster.send("PATCH", "/v1/store", r#"{"format": "compact"}"#);
    wait_for_text(&browser, "events", "format changed to compact");
    browser.wait("format.value === 'compact'");
    assert_eq!(browser.errors(), [""; 0]);
}

#[test]
fn flag_that_changes_the_format_gives_an_event() {
    let cluster = Cluster::start_after(&["--for", "10s"], &["--format", "naive"]);
    assert_eq!(changed_settings(&cluster), [json!({"format": "naive"})]);

    let cluster = Cluster::start_after(
        &["--for", "10s", "--format", "naive"],
        &["--format", "naive"],
    );
    assert!(changed_settings(&cluster).is_empty());
}
