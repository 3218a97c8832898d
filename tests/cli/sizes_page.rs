//! The page of `leasehold sizes --html` says the same as the terminal.

use serde_json::json;

use crate::sizes_peaks::{folder_with_short_retention, run};
use crate::support::command::{leasehold, stdout_of};
use crate::support::folders::folder;
use crate::support::pages::{
    HAS_COVERED_TEXT, assert_page_has_sentences, assert_page_has_warnings, open_page, read_page,
    texts, visible_text,
};

#[test]
fn page_has_the_notes_and_the_warnings_of_the_terminal() {
    let folder = folder_with_short_retention();
    run(
        folder.path(),
        "d",
        "--for 55m --config short.toml --do restart-node+at+30m",
    );
    let command = "sizes --data d --since 45m --by 1m --html page.html";
    let outcome = leasehold(&folder, command).expect_code(0);
    assert_page_has_warnings(folder.path(), &outcome, "old sizes are kept as sums");
    let report = outcome.stdout_text();
    for start in ["Sizes until", "1 outage in this time"] {
        let note = report.lines().find(|line| line.starts_with(start));
        assert_page_has_sentences(folder.path(), note.expect(&report));
    }
    stdout_of(
        &folder,
        0,
        "sizes --data d --baseline d --html page.html --force",
    );
    assert!(read_page(folder.path()).contains("<h1>leasehold sizes: d, against d</h1>"));
}

#[test]
#[ignore = "needs Chromium and chromedriver"]
fn page_of_three_days_has_true_widths_days_outages_and_a_name() {
    let folder = folder();
    // Long leases need few batches, which makes the run quick.
    let command = "run --tables 1 --partitions 3 --lease-interval 1m --speed max --for 3d \
                   --listen 127.0.0.1:0 --data <b>night --do crash-node+node1+at+30h";
    stdout_of(&folder, 0, command);
    stdout_of(&folder, 0, "sizes --data <b>night --by 1m --html page.html");
    let browser = open_page(folder.path());
    assert_eq!(visible_text(&browser, "h1"), "leasehold sizes: <b>night");

    let caption = visible_text(&browser, "section:has(svg) p");
    assert!(
        caption.contains("buckets there span 10m. The later buckets span 1m."),
        "{caption}"
    );
    for (bar, start) in [
        ("rect.merged", "The 10m from"),
        ("rect.bar:not(.merged)", "The 1m from"),
    ] {
        browser.wait(&format!(
            "document.querySelector('{bar}').textContent.startsWith('{start}')"
        ));
    }

    let count = |selector: &str| {
        browser.value(&format!(
            "document.querySelector('svg').querySelectorAll('{selector}').length"
        ))
    };
    assert_eq!(count("line.day"), 3);
    assert!(count("text.time").as_u64() >= Some(8));
    assert_eq!(count("rect.outage"), 1);
    assert_eq!(
        texts(&browser, "#outages td:nth-child(5)"),
        json!(["node-lost"])
    );

    assert_eq!(browser.value(HAS_COVERED_TEXT), false);
    browser.emulate_phone(360);
    browser.wait("document.documentElement.scrollWidth <= 360");
    assert_eq!(browser.value(HAS_COVERED_TEXT), false);
    assert_eq!(browser.errors(), [""; 0]);
}
