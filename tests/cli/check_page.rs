//! The page of `leasehold check --html`.

use std::path::Path;

use serde_json::{Value, json};

use crate::support::browser::Browser;
use crate::support::command::{leasehold, stdout_of};
use crate::support::folders::folder;
use crate::support::pages::{
    assert_page_has_sentences, assert_page_has_warnings, open_page, read_page, visible_text,
};

/// One partition, whose holder crashes at some time.
const CRASHES: &str = "check --tables 1 --partitions 1 --drivers 2 --for 2m --do restart-node+at+20s+every+30s \
                       --do partition+from+driver2+to+store+for+3s+at+110s";

/// The data that `page.html` draws.
fn data_of(folder: &Path) -> Value {
    let page = std::fs::read_to_string(folder.join("page.html")).unwrap();
    let (_, rest) = page.split_once(r#"type="application/json">"#).unwrap();
    serde_json::from_str(rest.split_once("</script>").unwrap().0).unwrap()
}

fn bars<'a>(data: &'a Value, kind: &str) -> Vec<&'a Value> {
    let all = data["chart"]["bars"].as_array().unwrap();
    all.iter().filter(|bar| bar["kind"] == kind).collect()
}

fn time(bar: &Value, field: &str) -> u64 {
    bar[field].as_u64().unwrap()
}

#[test]
fn two_servers_are_two_bars_that_overlap() {
    let folder = folder();
    stdout_of(folder.path(), 1, "check beyond-skew --html page.html");
    let data = data_of(folder.path());
    assert_eq!(data["group"], "table/1/0");
    let [first, second] = bars(&data, "guard")[..] else {
        panic!("{data}")
    };
    assert_ne!(first["process"], second["process"]);
    assert_eq!(second["from"], data["chart"]["end"]);
    assert!(time(first, "to") > time(second, "from") + 3_000_000);
}

#[test]
fn clean_run_has_its_roles_faults_and_outages_within_their_budgets() {
    let folder = folder();
    stdout_of(folder.path(), 0, &format!("{CRASHES} --html page.html"));
    let data = data_of(folder.path());
    assert_eq!(
        data["chart"]["processes"],
        json!(["store", "driver1", "driver2", "node1", "node2", "node3"])
    );
    let down = json!({ "kind": "role", "process": "node1", "from": 20_000_000, "to": 30_000_000, "text": "down" });
    assert!(bars(&data, "role").contains(&&down), "{data}");
    let cut = json!({ "kind": "fault", "process": "driver2", "from": 110_000_000, "to": 113_000_000, "text": "cut off from store" });
    assert_eq!(bars(&data, "fault"), [&cut]);
    // The first outage is the wait for the first lease. Each later one lies between two guards.
    let guards = bars(&data, "guard");
    let outages = bars(&data, "group-outage");
    assert!(guards.len() > 1, "{data}");
    for (pair, outage) in guards.windows(2).zip(&outages[1..]) {
        assert_eq!(
            [&pair[0]["to"], &pair[1]["from"]],
            [&outage["from"], &outage["to"]]
        );
        assert!(time(outage, "to") < time(outage, "budget"));
    }
    assert_eq!(
        (time(outages[1], "budget") - time(outages[1], "from")) / 100_000,
        72
    );
}

#[test]
fn page_has_the_lines_of_the_transcript() {
    let folder = folder();
    let trace = stdout_of(
        folder.path(),
        0,
        "check small.toml --replay 3 --trace --group table/2/1 --from 10s --until 40s --html page.html",
    );
    let mut lines: Vec<_> = trace.lines().map(str::trim_start).collect();
    lines.pop();
    assert!(lines.len() > 20, "{trace}");
    assert_eq!(data_of(folder.path())["chart"]["events"], json!(lines));
}

#[test]
fn mistakes_are_found_before_the_run_and_no_file_is_replaced() {
    let folder = folder();
    for (arguments, code, message) in [
        ("--html small.toml", 1, "replace it with --force"),
        ("--html -", 2, "name a file"),
        ("--html missing/", 1, "name a file"),
        ("--html missing/page.html", 1, "a directory that exists"),
        ("--html page.html --group zone/9/0", 2, "no zone/9/0"),
        ("--html page.html --from 9h", 2, "before the end of the run"),
        (
            "--html page.html --replay 1 --save page.html",
            2,
            "the same file",
        ),
    ] {
        let output = leasehold(folder.path(), &format!("check failover {arguments}"));
        assert_eq!(output.code, code, "{arguments}");
        assert!(
            output.stdout.is_empty() && output.stderr.contains(message),
            "{output:?}"
        );
    }
    let output = leasehold(folder.path(), "check small.toml --seeds 2 --html page.html");
    assert!(
        output.code == 0 && output.stderr.contains("no page is written"),
        "{output:?}"
    );
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 1);
}

#[test]
#[ignore = "needs chromium and chromedriver"]
fn page_opens_at_the_violation_zooms_and_shows_events() {
    let folder = folder();
    stdout_of(folder.path(), 1, "check beyond-skew --html page.html");
    let browser = Browser::open();
    let url = format!("file://{}", folder.path().join("page.html").display());
    let text_of = |id| format!("document.getElementById('{id}').textContent");
    browser.visit(&url);
    browser.wait(&format!("/^2\\d.* to 3\\d/.test({})", text_of("range")));
    for part in [
        "never serve the same partition",
        "more than max-skew",
        "--group table/1/0",
    ] {
        browser.wait(&format!("{}.includes('{part}')", text_of("verdict")));
    }
    browser
        .wait("document.getElementById('chart').ariaLabel.includes('node1 and node3 both serve')");
    assert_eq!(
        browser.value("performance.getEntriesByType('resource').length"),
        0
    );

    // The last event is the dot at the violation, in the lowest lane.
    browser.value(&format!(
        "(() => {{
            const over = document.querySelector('.u-over');
            const box = over.getBoundingClientRect();
            const [from, to] = {}.match(/[\\d.]+/g);
            const end = JSON.parse({}).chart.end / 1e6;
            const clientX = box.left + box.width * (end - from) / (to - from);
            over.dispatchEvent(new PointerEvent('pointermove', {{ clientX, clientY: box.bottom - 6 }}));
        }})()",
        text_of("range"),
        text_of("data"),
    ));
    browser.wait(&format!(
        "/node3 +gives a guard/.test({})",
        text_of("details")
    ));

    browser.value("document.getElementById('whole').click()");
    browser.wait(&format!("{}.startsWith('0.000 s')", text_of("range")));
    browser.drag(".u-over", 100);
    browser.wait(&format!("/^1\\d.* to 2\\d/.test({})", text_of("range")));
    browser.wait(&format!("/^1\\d\\./.test({})", text_of("events")));
    browser.emulate_phone(360);
    browser.wait("document.querySelector('canvas').clientWidth < 360 && document.documentElement.scrollWidth <= 360");

    // A name is text, whatever it contains.
    let scenario = "node_names = ['</script><img src=x>']\nduration = '20s'\ntables = 1";
    std::fs::write(folder.path().join("names.toml"), scenario).unwrap();
    stdout_of(
        folder.path(),
        0,
        "check names.toml --html page.html --force",
    );
    browser.visit(&url);
    browser.wait(&format!(
        "{}.includes('</script><img src=x>')",
        text_of("events")
    ));
    assert_eq!(browser.errors(), Vec::<String>::new());
}

#[test]
#[ignore = "needs chromium and chromedriver"]
fn page_begins_with_a_failed_expectation() {
    let folder = folder();
    let scenario =
        "expect = [{ measure = 'margin', at_least = 0 }, { measure = 'unserved', at_most = '1s' }]";
    std::fs::write(folder.path().join("my.toml"), scenario).unwrap();
    let command =
        "check my.toml --tables 1 --for 1m --do crash-node+node1+at+20s --seeds 2 --html page.html";
    let output = leasehold(folder.path(), command).expect_code(1);
    let (_, failure) = output.stderr.trim_end().split_once("error: ").unwrap();
    let browser = Browser::open();
    browser.visit(&format!("file://{}/page.html", folder.path().display()));
    browser.wait(
        "document.getElementById('verdict').innerText.includes('The longest outage of this seed')",
    );
    for media in ["screen", "print"] {
        browser.emulate_dark_media(media);
        let text = browser.value("document.body.innerText");
        let lines = text.as_str().unwrap().lines();
        let lines: Vec<_> = lines.filter(|line| !line.is_empty()).collect();
        assert!(lines[0].ends_with("an expectation is not met"), "{text}");
        assert_eq!([lines[1], lines[3]], ["Not met", "Met"]);
        assert!(
            lines[2].starts_with(failure) && lines[2].contains("2 seeds"),
            "{text}"
        );
    }
}

#[test]
#[ignore = "needs chromium and chromedriver"]
fn printed_page_has_the_whole_violation_in_colour() {
    let folder = folder();
    stdout_of(folder.path(), 1, "check beyond-skew --html page.html");
    let browser = Browser::open();
    browser.emulate_dark_media("screen");
    browser.visit(&format!("file://{}/page.html", folder.path().display()));
    browser.wait("document.querySelector('#events button')");
    browser.emulate_dark_media("print");
    // A printer gets the page in one step, so that no script can react to the width of the paper.
    let printed = browser.value(
        "(() => {
            dispatchEvent(new Event('beforeprint'));
            document.body.style.width = '600px';
            const canvas = document.querySelector('canvas');
            const events = document.getElementById('events');
            const { data } = canvas.getContext('2d').getImageData(0, 0, canvas.width, canvas.height);
            return {
                chart_fits: canvas.getBoundingClientRect().right <= document.body.getBoundingClientRect().right,
                has_dark_ink: data.some((red, at) => at % 4 == 0 && red < 40 && data[at + 2] < 40 && data[at + 3] > 200),
                events_fit: events.scrollHeight <= events.clientHeight && events.scrollWidth <= events.clientWidth,
                legend: getComputedStyle(document.querySelector('#legend i')).printColorAdjust,
            };
        })()",
    );
    let expected =
        json!({"chart_fits": true, "has_dark_ink": true, "events_fit": true, "legend": "exact"});
    assert_eq!(printed, expected);
    assert_eq!(browser.errors(), Vec::<String>::new());
}

/// Checks a cluster with one expectation that is not met, and returns the data of its page.
fn fail_expectation(folder: &Path, expectation: &str, flags: &str) -> Value {
    let scenario = format!("tables = 2\nexpect = [{{ {expectation} }}]");
    std::fs::write(folder.join("my.toml"), scenario).unwrap();
    let command = format!("check my.toml {flags} --html page.html --force");
    stdout_of(folder, 1, &command);
    data_of(folder)
}

/// Whether the partition of the page is not served at some time within `from` and `to`.
fn is_interrupted(data: &Value, from: u64, to: u64) -> bool {
    let outages = bars(data, "group-outage");
    outages
        .iter()
        .any(|bar| time(bar, "from") <= to && time(bar, "to") >= from)
}

#[test]
fn page_has_the_moment_and_a_partition_of_each_kind_of_failure() {
    let folder = folder();
    for (expectation, fault) in [
        ("measure = 'unserved', at_most = '1s'", "crash-node+node1"),
        ("measure = 'unserved', at_most = '1s'", "crash-node+node2"),
        ("measure = 'moves', at_most = 0", "crash-node+node3"),
        ("measure = 'expiries', at_most = 0", "stall-store+for+8s"),
        ("measure = 'margin', at_least = '1s'", "stall-store+for+8s"),
    ] {
        let flags = format!("--for 2m --do {fault}+at+40s --seeds 2");
        let data = fail_expectation(folder.path(), expectation, &flags);
        let failure = &data["failure"];
        let (from, to) = (time(failure, "from"), time(failure, "to"));
        assert!(
            (40_000_000..50_000_000).contains(&from),
            "{expectation}: {failure}"
        );
        assert!(
            is_interrupted(&data, from - 1_000_000, to + 1_000_000),
            "{expectation}"
        );
    }
    let data = fail_expectation(
        folder.path(),
        "measure = 'bytes-per-day', at_most = 1",
        "--for 1m",
    );
    assert!(data["failure"].is_null());
}

#[test]
#[ignore = "slow"]
fn page_of_a_long_run_keeps_an_early_failure() {
    let folder = folder();
    let flags = "--for 3h --all --do stall-store+for+30s+at+2m --do restart-node+at+5m+every+30s";
    let data = fail_expectation(
        folder.path(),
        "measure = 'unserved', at_most = '20s'",
        flags,
    );
    assert!(time(&data, "until") < 300_000_000);
    assert!(is_interrupted(&data, 130_000_000, 140_000_000));
    assert_eq!(data["chart"]["omitted_events"], 0);
    assert!(read_page(folder.path()).contains("only a part of the run"));
}

#[test]
fn page_has_the_findings_and_the_warnings_of_the_terminal() {
    let folder = folder();
    let scenario = "operation = [{ at = '1h', do = 'crash-node' }]";
    std::fs::write(folder.path().join("my.toml"), scenario).unwrap();
    for (flags, finding) in [
        (
            "--detection 100ms --network-delay 1ms..150ms",
            "detection is too short",
        ),
        (
            "--do crash-node+node1+at+9s --do crash-node+node2+at+9s",
            "without a majority",
        ),
        (
            "--model ignite-3 --do crash-node+node1+at+9s --do crash-node+node2+at+9s",
            "lost the majority of its voters",
        ),
    ] {
        let command = format!("check my.toml --tables 1 --for 1m {flags} --html page.html --force");
        let outcome = leasehold(folder.path(), &command).expect_code(1);
        assert_page_has_warnings(folder.path(), &outcome, "this operation never happens");
        assert!(read_page(folder.path()).contains(finding), "{flags}");
        // The page has the first line as its title, and leaves out the hint for another moment.
        let report = outcome.stdout_text().replace("NOT CHECKED: ", "");
        let (_, answer) = report.split_once('\n').unwrap();
        let (answer, _) = answer.split_once("\n\n").unwrap();
        assert_page_has_sentences(
            folder.path(),
            answer.split("The same fault").next().unwrap(),
        );
    }
}

#[test]
fn page_names_all_seeds_with_a_violation() {
    let folder = folder();
    let command = "check beyond-skew --seeds 1..3 --keep-going --shrink 0 --html page.html";
    let report = stdout_of(folder.path(), 1, command);
    assert!(report.contains("seed 2 violates"), "{report}");
    assert!(
        read_page(folder.path())
            .contains(r#"Also found</dt><dd class="sentence bad">seed 2 violates"#)
    );
}

#[test]
#[ignore = "needs chromium and chromedriver"]
fn page_opens_at_a_failed_expectation_and_marks_its_limit() {
    let folder = folder();
    let flags = "--for 20m --do crash-node+node2+at+100s";
    let data = fail_expectation(folder.path(), "measure = 'unserved', at_most = '2s'", flags);
    let browser = open_page(folder.path());
    browser.wait("/^9\\d.* to 11\\d/.test(document.getElementById('range').textContent)");
    let verdict = visible_text(&browser, "#verdict");
    let place = format!("in {} from 100.000 s", data["group"].as_str().unwrap());
    assert!(
        verdict.contains(&place) && verdict.contains("at most 2.000 s"),
        "{verdict}"
    );
    assert!(is_interrupted(&data, 101_000_000, 102_000_000));
    assert!(visible_text(&browser, "#events").contains("crash-node node2"));
    browser
        .wait("document.getElementById('chart').ariaLabel.includes('102.000 s marks the limit')");
    // The line of the limit is the only thing in the full red that spans the chart.
    browser.wait(
        "(() => {
            const canvas = document.querySelector('canvas');
            const { data } = canvas.getContext('2d').getImageData(0, 0, canvas.width, canvas.height);
            const red = data.filter((value, at) => at % 4 == 0 && value > 150 && data[at + 1] < 60);
            return red.length > canvas.height / 2;
        })()",
    );
    assert_eq!(browser.errors(), Vec::<String>::new());
}

#[test]
#[ignore = "needs chromium and chromedriver"]
fn scenario_on_the_page_replays_the_violation() {
    for flags in ["", "--replay 1"] {
        let (first, second) = (folder(), folder());
        let report = stdout_of(
            &first,
            1,
            &format!("check beyond-skew {flags} --html page.html"),
        );
        let browser = open_page(first.path());
        let scenario = browser.value("document.getElementById('scenario').textContent");
        let link = "document.querySelector('a[download]')";
        assert_eq!(
            browser.value(&format!("decodeURIComponent({link}.href.split(',')[1])")),
            scenario
        );
        let file = second.path().join(visible_text(&browser, "a[download]"));
        std::fs::write(file, scenario.as_str().unwrap()).unwrap();
        let command = visible_text(&browser, "code");
        let replayed = stdout_of(&second, 1, command.strip_prefix("leasehold ").unwrap());
        assert_eq!(replayed.lines().next(), report.lines().next());
    }
}
