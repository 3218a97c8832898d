//! The selected range of time: its label, its address, and the zone of all times.

use super::{Cluster, is_visible, text, text_of, wait_for_text};
use crate::support::browser::Browser;

const MINUTE: u64 = 60_000;

/// Collects the texts that are drawn into canvases, in `drawnTexts`.
const RECORD_DRAWN_TEXTS: &str = "{
    window.drawnTexts = new Set();
    const { fillText } = CanvasRenderingContext2D.prototype;
    CanvasRenderingContext2D.prototype.fillText = function (text, ...place) {
        drawnTexts.add(text);
        fillText.call(this, text, ...place);
    };
}";

/// A time in UTC, such as `2026-03-20T09:46`.
fn minute_text(browser: &Browser, time: u64) -> String {
    let text = browser.value(&format!("new Date({time}).toISOString().slice(0, 16)"));
    text.as_str().unwrap().to_owned()
}

#[test]
#[ignore = "needs chromedriver"]
fn label_shows_the_range_that_was_counted() {
    let browser = Browser::open();
    let cluster = Cluster::start_with_merged_sizes();
    let first = cluster.get("/v1/sizes")["summary"]["first_time"]
        .as_u64()
        .unwrap();
    let hour = first.next_multiple_of(60 * MINUTE);
    let at = |minutes: u64| minute_text(&browser, hour + minutes * MINUTE);
    // The first range cuts merged size records. The second one is recent enough to be exact.
    for (selected, counted) in [([3, 36], [0, 40]), ([1_683, 1_716], [1_683, 1_716])] {
        let [since, until] = selected.map(at);
        browser.visit(&format!("{}/#since={since}&until={until}", cluster.url));
        let [since, until] = counted.map(at);
        wait_for_text(
            &browser,
            "range",
            &format!(" {} to {} UTC$", &since[11..], &until[11..]),
        );
        let sizes = cluster.get(&format!("/v1/sizes?since={since}&until={until}"));
        let batches = format!("^{} batches ", sizes["summary"]["rows"]);
        wait_for_text(&browser, "saving-details", &batches);
        browser.wait(&format!(
            "{} === {}",
            is_visible("widened"),
            selected != counted
        ));
    }
    assert_eq!(browser.errors(), [""; 0]);
}

#[test]
#[ignore = "needs chromedriver"]
fn address_keeps_the_range_and_all_times_are_in_utc() {
    let browser = Browser::open();
    // This zone differs from UTC in the minutes too.
    browser.emulate_time_zone("Asia/Kathmandu");
    browser.run_before_each_page(RECORD_DRAWN_TEXTS);
    let crash = "restart-node node2 down 10s at 9m";
    let cluster = Cluster::start_after(&["--for", "10m", "--do", crash], &[]);
    browser.visit(&cluster.url);
    wait_for_text(&browser, "clock", "UTC");
    browser.click("label:has(#period-86400)");
    browser.reload();
    browser
        .wait("document.getElementById('period-86400').checked && location.hash === '#range=1d'");

    wait_for_text(&browser, "range", "UTC$");
    browser.drag("#sizes .u-over", 100);
    browser.wait(&is_visible("reset-zoom"));
    let label = text_of(&browser, "range");
    browser.reload();
    browser.wait(&format!(
        "{} === '{label}' && {}",
        text("range"),
        is_visible("reset-zoom")
    ));
    browser.click("#reset-zoom");
    browser.wait("location.hash === '#range=1d'");

    // The list and the axes show the time of the outage in UTC.
    let outage = cluster.get("/v1/outages")["outages"][0]["from_ms"]
        .as_u64()
        .unwrap();
    let minute = &minute_text(&browser, outage)[11..];
    wait_for_text(&browser, "outages", &format!(r"^{minute}:\d\d UTC"));
    let [since, until] = [outage - MINUTE, outage + MINUTE].map(|time| minute_text(&browser, time));
    browser.visit(&format!("{}/#since={since}&until={until}", cluster.url));
    browser.wait(&format!("drawnTexts.has('{minute}:00')"));
    browser.click("#outages button");
    wait_for_text(&browser, "outage-summary", &format!(r"{minute}:\d\d UTC$"));
    let without_zone = r"document.body.innerText.match(/.*\d\d:\d\d(?![\d:]| UTC| to ).*/)";
    assert_eq!(browser.value(without_zone), serde_json::Value::Null);

    // An address that makes no sense gives the default range, and the reason.
    for fragment in [
        "range=<b>&since=<b>&until=constructor",
        "since=2030-01-02&until=2030-01-01",
        "since=2030-13-45&until=9999-12-31",
    ] {
        browser.visit(&format!("{}/#{fragment}", cluster.url));
        browser.wait("location.hash === '' && document.getElementById('period-300').checked");
        wait_for_text(
            &browser,
            "range-error",
            "^The range in the address is not valid: .*since",
        );
    }
    let errors = browser.errors();
    assert!(
        errors.iter().all(|error| error.contains("/v1/time-range")),
        "{errors:?}"
    );
}

/// An expression for the number of batches in the headline.
const BATCHES: &str = "parseInt(document.getElementById('saving-details').textContent)";

#[test]
#[ignore = "needs chromedriver"]
fn totals_follow_a_range_that_has_not_ended() {
    let browser = Browser::open();
    let cluster = Cluster::start_after(&["--for", "5m"], &["--speed", "2"]);
    let now = cluster.get("/v1/status")["time"].as_u64().unwrap();
    let since = minute_text(&browser, now - 2 * MINUTE);
    for query in [
        format!("since={since}"),
        format!("since={since}&until=2999-01-01"),
        "until=2999-01-01".to_owned(),
    ] {
        let count = || cluster.get(&format!("/v1/sizes?{query}"))["summary"]["rows"].take();
        browser.visit(&format!("{}/#{query}", cluster.url));
        browser.reload();
        browser.wait(&format!("{BATCHES} > 0 && {}", is_visible("reset-zoom")));
        let shown = browser.value(BATCHES);
        assert!(shown.as_u64() <= count().as_u64(), "{query}: {shown}");
        browser.wait(&format!("{BATCHES} > {}", count()));
        assert_eq!(browser.value("location.hash"), format!("#{query}"));
    }

    // A duration counts back from the newest batch, so the range moves.
    browser.visit(&format!("{}/#since=1m&until=30s", cluster.url));
    browser.wait(&format!("{BATCHES} < 20 && /UTC$/.test({})", text("range")));
    let label = text_of(&browser, "range");
    browser.wait(&format!("{} !== '{label}'", text("range")));
    assert_eq!(browser.errors(), [""; 0]);
}

#[test]
#[ignore = "needs chromedriver"]
fn address_takes_the_times_that_sizes_takes() {
    let browser = Browser::open();
    let cluster = Cluster::start_after(&["--for", "10m"], &[]);
    let now = cluster.get("/v1/status")["time"].as_u64().unwrap();
    let start = (now - 8 * MINUTE).next_multiple_of(MINUTE);
    let at = |minutes: u64| minute_text(&browser, start + minutes * MINUTE);
    let in_words = browser.value(&format!(
        "new Date({}).toUTCString().slice(5, 22)",
        start + 3 * MINUTE
    ));
    // The range of each notation is a minute shorter than the one before.
    let notations = [
        start.to_string(),
        format!("{} UTC", at(1).replace('T', " ")),
        format!("{}+01:00", at(62)),
        in_words.as_str().unwrap().to_owned(),
    ];
    let until = at(5);
    for (minutes, since) in (0..).zip(notations) {
        browser.visit(&format!("{}/#since={since}&until={until}", cluster.url));
        let sizes = cluster.get(&format!("/v1/sizes?since={}&until={until}", at(minutes)));
        browser.wait(&format!("{BATCHES} === {}", sizes["summary"]["rows"]));
    }
    assert_eq!(browser.errors(), [""; 0]);
}
