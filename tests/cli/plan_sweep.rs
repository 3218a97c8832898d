//! What `leasehold plan --sweep` recommends, its sweeps of the cluster's size, and its page.

use serde_json::{Value, json};

use crate::support::browser::Browser;
use crate::support::command::{json_of, stdout_of};
use crate::support::folders::folder;
use crate::support::pages::{HAS_COVERED_TEXT, texts};

/// Only the longer of the two lease intervals stays within the quota.
const OVER_QUOTA: &str =
    "plan --tables 1 --retain 24h --quota-bytes 26MB --sweep lease-interval=5s..30s:2";

fn column(report: &Value, field: &str) -> Value {
    let cells = report["cells"].as_array().unwrap();
    cells.iter().map(|cell| cell[field].clone()).collect()
}

#[test]
fn setting_that_exceeds_a_limit_is_not_recommended() {
    let report = json_of(".", 0, &format!("{OVER_QUOTA} --json"));
    assert_eq!(column(&report, "verdict"), json!(["safe", "safe"]));
    assert_eq!(column(&report, "is_recommended"), json!([false, true]));
    let report = stdout_of(".", 0, &format!("{OVER_QUOTA},nodes=3..4:2")).replace('\n', " ");
    for part in [
        "30s is the shortest with enough time to spare and no exceeded limit",
        " #2.00 ",
        "# exceeds a limit",
    ] {
        assert!(report.contains(part), "{report}");
    }
}

#[test]
fn sweep_varies_nodes_and_tables() {
    let report = json_of(".", 0, "plan --sweep nodes=1..5:2,tables=1..4:2 --json");
    assert_eq!(column(&report, "nodes"), json!([1, 1, 5, 5]));
    assert_eq!(column(&report, "tables"), json!([1, 4, 1, 4]));
    // A single node does not recover from its own crash.
    assert_eq!(
        column(&report, "is_recommended"),
        json!([false, false, true, true])
    );
    // The number of replicas follows that of the nodes.
    assert!(report["settings"]["values"]["replicas"].is_null());
    let same = json_of(
        ".",
        0,
        "plan --nodes 5 --tables 1 --sweep lease-interval=1ms..5s:2 --json",
    );
    assert_eq!(
        report["cells"][2]["bytes_per_day"],
        same["cells"][1]["bytes_per_day"]
    );

    let csv = stdout_of(
        ".",
        0,
        "plan --tables 1 --replicas 5 --sweep nodes=3..5:2 --csv",
    );
    let starts: Vec<_> = csv.lines().map(|line| &line[..6]).collect();
    assert_eq!(starts, ["nodes,", "3,inva", "5,safe"]);
}

#[test]
#[ignore = "needs chromedriver"]
fn labels_of_the_page_follow_the_sweep() {
    let folder = folder();
    let browser = Browser::open();
    browser.emulate_phone(360);
    for (flags, caption, labels) in [
        (
            "--tables 1 --sweep detection=1s..27s:4",
            "detection times",
            ["1s", "3s", "9s", "27s"],
        ),
        (
            "--tables 1 --sweep lease-interval=5s..5030ms:4",
            "lease intervals",
            ["5s", "5.01s", "5.02s", "5.03s"],
        ),
        (
            "--tables 1 --sweep nodes=2..16:4",
            "numbers of nodes",
            ["2", "4", "8", "16"],
        ),
        (
            "--sweep tables=1..8:4",
            "numbers of tables",
            ["1", "2", "4", "8"],
        ),
    ] {
        stdout_of(
            folder.path(),
            0,
            &format!("plan {flags} --html plan.html --force"),
        );
        browser.visit(&format!("file://{}/plan.html", folder.path().display()));
        browser.wait(&format!(
            "document.body.innerText.includes('The labels are {caption}.')"
        ));
        assert_eq!(texts(&browser, "text.row"), json!(labels));
        assert_eq!(browser.value(HAS_COVERED_TEXT), false, "{flags}");
    }
    assert_eq!(browser.errors(), [""; 0]);
}

#[test]
#[ignore = "needs chromedriver"]
fn page_shows_which_settings_exceed_a_limit() {
    let folder = folder();
    stdout_of(folder.path(), 0, &format!("{OVER_QUOTA} --html plan.html"));
    let browser = Browser::open();
    browser.visit(&format!("file://{}/plan.html", folder.path().display()));
    let is_striped = "[...document.querySelectorAll('#heat-map td')].map(cell => getComputedStyle(cell).backgroundImage != 'none')";
    assert_eq!(browser.value(is_striped), json!([true, false]));
    assert_eq!(texts(&browser, "#choices td:first-child"), json!(["30s"]));
    assert_eq!(texts(&browser, "#problems td:first-child"), json!(["5s"]));
    for selector in ["#problems td:last-child", "circle.exceeds"] {
        let text = texts(&browser, selector).to_string();
        assert!(
            text.contains("the store's quota of 26.00 MB, after"),
            "{text}"
        );
    }
}
