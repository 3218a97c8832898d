//! The page of `leasehold plan --sweep --html` has the same verdict as the terminal.

use std::fs;

use serde_json::json;

use crate::support::command::{json_of, leasehold, stdout_of};
use crate::support::folders::folder;
use crate::support::pages::{
    assert_page_has_sentences, assert_page_has_warnings, in_one_line, open_page, read_page, texts,
    visible_text,
};
use crate::support::reports::{assert_fits_80_columns, column};

const CELL_CLASSES: &str =
    "[...document.querySelectorAll('#heat-map td')].map(cell => cell.className)";

const SHORT_DETECTION: &str = "the detection time is too short for the network delay";

/// Checks that the last cell of a sweep has `problem`, that the banner has each problem of the
/// report, and that no cell with a problem has the colour of a good one.
fn assert_page_shows(flags: &str, problem: &str) {
    let folder = folder();
    fs::write(folder.path().join("drift.toml"), "clock-drift = 5000").unwrap();
    let command = format!("plan {flags} --tables 1 --html page.html --json");
    let report = json_of(&folder, 0, &command);
    let cells = report["cells"].as_array().unwrap();
    let problems = cells.last().unwrap()["problems"].as_array().unwrap();
    assert!(problems.contains(&json!(problem)), "{flags}: {problems:?}");

    let page = read_page(folder.path());
    let (_, rest) = page.split_once(r#"id="verdict" class="failed""#).unwrap();
    let (banner, rest) = rest.split_once("</div>").unwrap();
    for text in report["problems"].as_array().unwrap() {
        assert!(banner.contains(text.as_str().unwrap()), "{text}\n{banner}");
    }
    let classes: Vec<_> = rest.split(r#"<td class=""#).skip(1).collect();
    assert_eq!(classes.len(), cells.len());
    for (cell, class) in cells.iter().zip(classes) {
        let is_good = ["safe", "sensible", "tight"]
            .iter()
            .any(|good| class.starts_with(good));
        assert_eq!(is_good, cell["problems"] == json!([]), "{flags}: {cell}");
    }
}

#[test]
fn banner_and_cells_show_the_problems() {
    for (flags, problem) in [
        ("drift.toml --sweep nodes=3..4:2", "unsafe-drift"),
        ("--quota-bytes 1kB --sweep nodes=3..4:2", "exceeded-limit"),
        ("--sweep store-latency=1ms..3s:2", "slow-renewals"),
    ] {
        assert_page_shows(flags, problem);
    }
}

#[test]
#[ignore = "slow"]
fn banner_and_cells_show_the_rarer_problems() {
    for (flags, problem) in [
        (
            "--replicas 1 --replace-after never --sweep nodes=3..4:2",
            "no-recovery",
        ),
        (
            "--detection 100ms --sweep network-delay=1ms..170ms:2",
            "short-detection",
        ),
        ("--sweep network-delay=1ms..630ms:2", "slow-network"),
        (
            "--model ignite-3 --drivers 1 --sweep nodes=3..4:2",
            "no-standby",
        ),
        (
            "--model ignite-3 --sweep store-latency=1ms..1700ms:2",
            "late-tick",
        ),
        (
            "--model ignite-3 --sweep nodes=4..5:2",
            "misread-after-restarts",
        ),
    ] {
        assert_page_shows(flags, problem);
    }
}

#[test]
fn unsafe_settings_are_not_recommended() {
    let folder = folder();
    fs::write(folder.path().join("drift.toml"), "clock-drift = 5000").unwrap();
    let csv = stdout_of(
        &folder,
        0,
        "plan drift.toml --tables 1 --sweep nodes=1..3:2 --csv",
    );
    let lines: Vec<_> = csv.lines().collect();
    assert!(lines[1].ends_with(",unsafe-drift no-recovery"), "{csv}");
    assert!(lines[2].starts_with("3,safe,false,"), "{csv}");
}

#[test]
#[ignore = "slow"]
fn problem_of_a_small_cluster_is_not_hidden_by_the_largest() {
    let command = "plan --tables 1 --model ignite-3 --sweep nodes=8..9:2 --json";
    let report = json_of(".", 0, command);
    assert_eq!(
        column(&report["cells"], "problems"),
        json!([["misread-after-restarts"], []])
    );
    let problem = report["problems"][0].as_str().unwrap();
    assert!(problem.starts_with("In 1 case (nodes = 8)"), "{problem}");
}

#[test]
fn page_has_the_sentences_and_the_warnings_of_the_terminal() {
    let folder = folder();
    let scenario = "tables = 1\noperation = [{ at = '1m', do = 'create-tables' }]";
    fs::write(folder.path().join("my.toml"), scenario).unwrap();
    let command = "plan my.toml --sweep nodes=1..3:2 --all --html page.html";
    let outcome = leasehold(&folder, command).expect_code(0);
    let report = outcome.stdout_text();
    let (sentences, _) = report.split_once("Margin of a renewal").unwrap();
    assert_page_has_sentences(folder.path(), sentences);
    assert_page_has_warnings(folder.path(), &outcome, "leaves out the operations");
}

#[test]
#[ignore = "needs chromedriver"]
fn clusters_that_never_recover_are_marked_and_named() {
    let folder = folder();
    let command = "plan --tables 10 --model ignite-3 --sweep nodes=1..5:5 --html page.html";
    let report = stdout_of(&folder, 0, command);
    assert_fits_80_columns(&report);
    let browser = open_page(folder.path());
    assert_eq!(
        texts(&browser, "#heat-map th[scope=row]"),
        json!(["1", "2", "3", "4", "5"])
    );
    assert_eq!(
        browser.value(CELL_CLASSES),
        json!(["broken", "broken", "sensible", "sensible", "at-risk framed"])
    );
    assert_eq!(
        visible_text(&browser, "#heat-map td"),
        "2.00 never recovers"
    );
    let headline = visible_text(&browser, "h1 + #verdict strong");
    assert!(
        headline.starts_with("In 2 cases (nodes = 1 or 2), the cluster does NOT recover"),
        "{headline}"
    );
    assert!(in_one_line(&report).starts_with(&headline), "{report}");
    let style = |selector| {
        browser.value(&format!(
            "(style => [style.color, style.fontWeight])(getComputedStyle(document.querySelector('{selector}')))"
        ))
    };
    assert_eq!(style("#verdict strong"), json!(["rgb(179, 24, 45)", "700"]));
    assert_eq!(browser.errors(), [""; 0]);
}

#[test]
#[ignore = "needs chromedriver"]
fn page_and_terminal_blame_a_short_detection_time() {
    const CLUSTER: &str = "plan --tables 4 --network-delay 1ms..200ms --all";
    let folder = folder();
    let command = format!("{CLUSTER} --sweep detection=100ms..3s:4 --html page.html");
    let sweep = stdout_of(&folder, 0, &command);
    let single = stdout_of(&folder, 0, &format!("{CLUSTER} --detection 100ms"));
    let browser = open_page(folder.path());
    let legend = visible_text(&browser, "li:has(.may-lapse)");
    assert_eq!(legend, format!("Leases may lapse: {SHORT_DETECTION}."));
    assert!(visible_text(&browser, "#verdict").contains(SHORT_DETECTION));
    for text in [sweep, single, visible_text(&browser, "body")] {
        let text = in_one_line(&text);
        assert!(text.contains(SHORT_DETECTION), "{text}");
        for wrong in ["slowest writes", "slow renewals", "can cause a lapse if"] {
            assert!(!text.contains(wrong), "{text}");
        }
    }
}

#[test]
#[ignore = "needs chromedriver"]
fn page_and_terminal_list_the_settings_of_the_forecast() {
    const FLAGS: &str = "--tables 1 --quota-bytes 50GB --tables-per-day 2 --age 1h \
                         --replace-after 1m --all";
    let folder = folder();
    let command = format!("plan {FLAGS} --sweep nodes=3..4:2 --html page.html");
    let sweep = stdout_of(&folder, 0, &command);
    let single = stdout_of(&folder, 0, &format!("plan {FLAGS}"));
    let browser = open_page(folder.path());
    for text in [sweep, single, visible_text(&browser, "#settings")] {
        for setting in [
            "quota-bytes 50.00 GB",
            "max-request-bytes 1.57 MB*",
            "tables-per-day 2",
            "age 1h",
            "replace-after 1m",
        ] {
            assert!(text.contains(setting), "`{setting}` is missing in {text}");
        }
    }
}
