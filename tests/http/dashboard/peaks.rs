//! The peaks in the chart of sizes, and their explanations.

use leasehold_test_util::eventually;
use serde_json::Value;

use super::{Cluster, assert_fits_on_a_phone, is_visible, text, text_of, wait_for_text};
use crate::support::browser::{Browser, ENTER, ESCAPE, TAB};

/// An expression for the point of the window that has the highest pixel in the colour of the peaks.
/// That is the top of the ring around the largest batch.
const HIGHEST_MARK: &str = "(() => {
    const canvas = document.querySelector('#sizes canvas');
    const ink = getComputedStyle(document.body).color.match(/\\d+/g).map(Number);
    const { data } = canvas.getContext('2d').getImageData(0, 0, canvas.width, canvas.height);
    const isInk = (_, i) => i % 4 === 0 && data[i + 3] > 200 && ink.every((part, j) => Math.abs(data[i + j] - part) < 20);
    const pixel = data.findIndex(isInk) / 4;
    const { left, top } = canvas.getBoundingClientRect();
    return pixel >= 0 && [left + (pixel % canvas.width), top + pixel / canvas.width].map(Math.round);
})()";

/// Waits until the dialog explains this batch as the largest one.
fn wait_for_largest(browser: &Browser, batch: &Value) {
    browser.wait(&is_visible("peak"));
    assert_eq!(
        text_of(browser, "peak-title"),
        "Largest batch of this range"
    );
    assert_eq!(
        text_of(browser, "peak-revision"),
        batch["revision"].to_string()
    );
    assert_eq!(text_of(browser, "peak-explanation"), batch["explanation"]);
    let exact = format!("({} bytes)", batch["record_bytes"]);
    assert!(
        text_of(browser, "peak-bytes")
            .replace(',', "")
            .contains(&exact)
    );
    let time = format!(
        "new Date({}).toISOString().slice(11, 19) + ' UTC'",
        batch["time"]
    );
    assert_eq!(
        browser.value(&format!("{}.endsWith({time})", text("peak-time"))),
        true
    );
}

#[test]
#[ignore = "needs chromedriver"]
fn two_clicks_explain_the_largest_batch_of_a_long_run() {
    let browser = Browser::open();
    let cluster = Cluster::start_with_merged_sizes();
    let sizes = cluster.get("/v1/sizes");
    let largest = &sizes["summary"]["largest"];
    assert!(largest["time"].as_u64() < sizes["merged"]["last_time"].as_u64());
    browser.visit(&cluster.url);
    browser.click("label:has(#period-Infinity)");
    // The charts are drawn together with this label.
    wait_for_text(&browser, "range", "UTC$");
    // The text above the chart can grow, and so move the chart just before the click.
    eventually("a click on the ring opens the dialog", || {
        let [x, y]: [u64; 2] =
            serde_json::from_value(browser.value(HIGHEST_MARK)).map_err(|_| "no ring")?;
        browser.click_at(x, y);
        let is_open = browser.value(&is_visible("peak")) == true;
        is_open.then_some(()).ok_or("the click has missed")
    });
    wait_for_largest(&browser, largest);
    browser.press(ESCAPE);

    // The button waits for a range that is still loading.
    browser.click("label:has(#period-3600)");
    browser.wait("document.getElementById('history').ariaBusy === 'false'");
    browser.value("(document.getElementById('period-Infinity').click(), largest.click())");
    wait_for_largest(&browser, largest);
    browser.press(ESCAPE);

    // The keyboard reaches the largest batch, and from there the other peaks.
    browser.value("largest.focus()");
    browser.press(ENTER);
    wait_for_largest(&browser, largest);
    browser.press(&format!("{TAB}{TAB}{ENTER}"));
    wait_for_text(&browser, "peak-title", "^Peak 2 of ");
    assert_ne!(
        text_of(&browser, "peak-revision"),
        largest["revision"].to_string()
    );
    browser.click("#peak-larger");

    // A short range around that batch has the same answer.
    browser.click("#peak-zoom");
    browser.wait(&is_visible("reset-zoom"));
    browser.click("#largest");
    wait_for_largest(&browser, largest);
    assert_fits_on_a_phone(&browser);
    assert_eq!(browser.errors(), [""; 0]);
}

#[test]
#[ignore = "needs chromedriver"]
fn largest_batch_of_the_last_minutes_is_explained_as_text() {
    let browser = Browser::open();
    let past = ["--for", "2m", "--do", "create-tables count 200 at 1m"];
    let cluster = Cluster::start_after(&past, &["--format", "columnar"]);
    browser.visit(&cluster.url);
    browser.wait(&is_visible("largest"));
    browser.click("#largest");
    wait_for_largest(&browser, &cluster.get("/v1/sizes")["summary"]["largest"]);

    // An explanation can contain the names of nodes, and an earlier release has kept few facts.
    browser.value(
        "import('./page/peak-dialog.js').then(({ openPeak }) => openPeak([{
            time: 0, revision: null, record_bytes: 70, stored_bytes: null, leases: null,
            explanation: '<b>x</b>',
        }], 0))",
    );
    assert_eq!(text_of(&browser, "peak-explanation"), "<b>x</b>");
    assert_eq!(text_of(&browser, "peak-bytes"), "70 B");
    assert_eq!(text_of(&browser, "peak-revision"), "not known");
    assert_eq!(browser.errors(), [""; 0]);
}
