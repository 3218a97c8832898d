//! `leasehold plan`. Its figures are compared with those of `check` and `compare`, which get them
//! in other ways.

use std::fs;

use leasehold_format::codec::Format;
use leasehold_format::model::workload::WorkloadConfig;
use serde_json::Value;

use crate::support::browser::Browser;
use crate::support::command::{json_of, leasehold, stdout_of};
use crate::support::flags::SLOW_STORE;
use crate::support::folders::folder;
use crate::support::reports::assert_fits_80_columns;

fn plan(flags: &str) -> Value {
    json_of(".", 0, &format!("plan {flags} --json"))
}

fn number(value: &Value) -> u64 {
    value.as_u64().unwrap()
}

/// The times without a server in a run of a scenario.
fn unserved(scenario: &str, flags: &str) -> Value {
    let folder = folder();
    fs::write(folder.path().join("my.toml"), scenario).unwrap();
    json_of(
        folder.path(),
        0,
        &format!("check my.toml {flags} --balance off --json --allow-unchecked"),
    )["measures"]["unserved_us"]
        .take()
}

#[test]
fn tolerances_hold_in_the_whole_cluster() {
    let cluster = "--tables 30 --nodes 7 --lease-interval 7300ms";
    let report = plan(&format!("{cluster} --clock-skew 0s"));
    assert_eq!(report["margin"]["has_lapsed"], false);
    assert_eq!(report["margin"]["largest_term"], "clock-skew");
    assert_eq!(report["failures"][0]["without_majority"], 0);
    assert!(report["failures"][0]["worst"]["all_back_us"].is_u64());
    let tolerances = &report["tolerances"];
    let fault =
        |text| format!("[clocks]\nclock-bound = '9s'\n[[operation]]\nat = '20999ms'\n{text}");
    let faults = [
        fault("do = 'slow-store'\nfor = '1m'\ndelay = 'VALUEms'"),
        fault("do = 'pause-driver'\nevery = '20013ms'\nfor = 'VALUEms'"),
        "duration = '2m'\nnetwork-delay = 'VALUEms'".to_owned(),
        fault("do = 'step-clock'\ntarget = 'node5'\nstep = 'VALUEms'"),
    ];
    for (index, fault) in faults.iter().enumerate() {
        let tolerance = number(&tolerances[index]["lapses_at"]);
        for (value, lapses) in [(tolerance - 10, false), (tolerance + 30, true)] {
            let scenario = fault.replace("VALUE", &value.to_string());
            assert_eq!(
                unserved(&scenario, cluster)["count"] != 0,
                lapses,
                "{scenario}"
            );
        }
    }
}

#[test]
#[ignore = "slow"]
fn both_models_have_the_same_failures_and_terms_that_add_up() {
    let both = plan("--tables 2 --model ignite-3,leasehold --clock-skew 0s");
    let tenths = |model: usize| -> Vec<[u64; 4]> {
        let failures = both["models"][model]["failures"].as_array().unwrap().iter();
        failures
            .map(|failure| {
                let worst = &failure["worst"];
                let terms = ["detection", "rest_of_lease", "skew", "negotiation"]
                    .map(|term| number(&worst["terms_us"][term]));
                assert_eq!(terms.iter().sum::<u64>(), number(&worst["unserved_us"]));
                terms.map(|time| (time + 50_000) / 100_000)
            })
            .collect()
    };
    // A node, a driver with a standby, the only driver, a planned stop, a pause.
    assert_eq!(
        tenths(0),
        [
            [260, 50, 5, 10],
            [35, 0, 0, 5],
            [100, 0, 0, 15],
            [54, 50, 5, 10],
            [103, 0, 0, 5]
        ]
    );
    assert_eq!(
        tenths(1),
        [
            [13, 50, 5, 0],
            [0; 4],
            [95, 0, 0, 65],
            [0; 4],
            [13, 50, 5, 0]
        ]
    );
}

#[test]
fn detection_can_be_swept() {
    let cells = &plan("--tables 2 --model ignite-3 --sweep detection=2s..32s:3")["cells"];
    let tenths = [0, 1, 2].map(|index| number(&cells[index]["node_outage_us"]) / 100_000);
    assert_eq!(tenths, [119, 155, 426]);
}

#[test]
fn ignite_has_leases_per_zone_and_no_limits() {
    let cluster = "--model ignite-3 --zones 3 --zone-partitions 8";
    let report = plan(&format!("{cluster} {SLOW_STORE} --tables-per-day 9"));
    let (storage, compact) = (&report["storage"], &report["storage"]["formats"][0]);
    assert_eq!(report["settings"]["leases"], 24);
    assert_eq!(
        json_of(".", 0, &format!("compare {cluster} --json"))["leases"],
        24
    );
    assert_eq!(compact["bookkeeping_bytes_per_day"], 0);
    assert!(storage["tables_per_day"].is_null() && compact["quota"].is_null());
    stdout_of(".", 2, &format!("check {cluster} --do create-tables"));
}

#[test]
#[ignore = "slow"]
fn store_of_ignite_stops_with_half_of_its_nodes() {
    let flags = "--tables 4 --model ignite-3,leasehold --availability-zone node1,node2";
    let both = plan(flags);
    let [ignite, ours] = [0, 1].map(|model| &both["models"][model]["failures"][1]);
    assert_eq!([&ignite["worst"]["lost"], &ours["worst"]["lost"]], [100, 0]);
    assert_eq!(ignite["without_replica"], 0);
    let text = |command: &str| stdout_of(".", 0, &format!("{command} --all"));
    assert!(text(&format!("plan {flags}")).contains("zone 1\" stops the store of ignite-3"));
    assert!(
        text("plan --tables 4 --model ignite-3 --nodes 9 --availability-zone node1,node4,node7")
            .contains("zone 1\" can stop the store")
    );

    let two_voters = text("plan --tables 1 --model ignite-3 --drivers 2");
    assert!(
        two_voters.contains("NO STANDBY")
            && !two_voters.contains("with a standby")
            && !two_voters.contains("none up to"),
        "{two_voters}"
    );
}

#[test]
fn check_says_that_the_store_of_ignite_stops_with_half_of_its_nodes() {
    let check = "check --tables 4 --model ignite-3 --do crash-node+node1";
    let stop = "The store lost the majority of its voters";
    assert!(!stdout_of(".", 0, check).contains(stop));
    assert!(stdout_of(".", 1, &format!("{check} --do crash-node+node2")).contains(stop));
}

#[test]
#[ignore = "slow"]
fn batch_has_the_size_of_the_limit_at_the_forecast_number_of_tables() {
    let assert_size = |forecast: &Value, tables: u64, age: &str| {
        let compare =
            format!("compare --workload steady --json --changed 0 --tables {tables} --age {age}");
        let sizes = json_of(".", 0, &compare);
        let mut formats = sizes["formats"].as_array().unwrap().iter();
        let measured = formats.find(|entry| entry["format"] == forecast["format"]);
        let size = measured.unwrap()["bytes"].as_u64().unwrap();
        assert!(size.abs_diff(100_000) <= 10_000, "{size} {forecast}");
    };
    let cluster = format!("--tables 20 --max-request-bytes 100kB {SLOW_STORE}");
    let storage = &plan(&format!("{cluster} --tables-per-day 100"))["storage"];
    for forecast in storage["formats"].as_array().unwrap().iter().take(3) {
        let tables = number(&forecast["request_limit"]["tables"]);
        assert_eq!(
            forecast["request_limit"]["after_days"],
            (tables - 20) as f64 / 100.0
        );
        assert_size(forecast, tables, &format!("{}s", tables * 864));
    }
    // Without a rate, `plan` creates the tables at random times of a year, which matters to
    // `columnar`.
    let columnar = &plan(&cluster)["storage"]["formats"][3];
    let config = WorkloadConfig {
        tables: number(&columnar["request_limit"]["tables"]) as u32,
        age: 365 * 86_400_000,
        start_spread: 1,
        ..WorkloadConfig::new(43)
    };
    let bytes = leasehold::encode(Format::Columnar, &config.generate()).unwrap();
    assert!(bytes.len().abs_diff(100_000) <= 10_000, "{columnar}");
}

#[test]
#[ignore = "slow"]
fn sweep_and_single_forecast_agree() {
    for (cluster, interval, verdict, sentence) in [
        (
            "--store-latency 2s",
            "4300ms",
            "may-lapse",
            "may NOT be renewed",
        ),
        ("--store-latency 1500ms", "6s", "tight", "That is tight"),
        // Leases this short also shorten the detection.
        ("--max-skew 20ms", "1s", "safe", "renewed in time, with"),
    ] {
        let cluster = format!("--tables 1 {cluster}");
        let sweep = plan(&format!(
            "{cluster} --sweep lease-interval=1ms..{interval}:2"
        ));
        let cell = &sweep["cells"][1];
        assert_eq!(cell["verdict"], verdict);
        let command = format!("plan {cluster} --lease-interval {interval}");
        let single = stdout_of(".", 0, &command).replace('\n', " ");
        let megabytes = number(&cell["bytes_per_day"]) as f64 / 1e6;
        let mut parts = vec![sentence.to_owned(), format!("stores {megabytes:.2} MB")];
        if let Some(outage) = cell["node_outage_us"].as_f64() {
            parts.push(format!("lasts up to {:.1} s.", outage / 1e6));
        }
        assert!(
            parts.iter().all(|part| single.contains(part)),
            "{parts:?} {single}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn reports_fit_80_columns() {
    for flags in [
        "--nodes 100 --replicas 2 --lease-interval 2m --tables-per-day 0.1 --retain 300d --format compact-v1-tables-only",
        "--store-latency 15s --format naive",
        "--model ignite-3 --nodes 20 --format compact-v1-tables-only --quota-bytes 1GB",
        "--model ignite-3,leasehold --store-latency p50=8500us,p99=2200ms,max=3100ms --clock-skew 0s",
        "--sweep lease-interval=100s..2m:2,store-latency=10us..15s:9",
    ] {
        assert_report_fits(flags);
    }
}

#[test]
#[ignore = "slow"]
fn default_report_fits_80_columns() {
    assert_report_fits("--format naive");
}

fn assert_report_fits(flags: &str) {
    let report = stdout_of(".", 0, &format!("plan --all --tables 9 {flags}"));
    assert_fits_80_columns(&report);
}

const SWEEP: &str = "--tables 2 --sweep lease-interval=2s..18s:3,store-latency=750ms..3s:3";
const VERDICTS: &str = "invalid invalid invalid sensible tight lapses safe sensible sensible";

#[test]
fn sweep_has_the_same_verdicts_in_csv_and_json() {
    let folder = folder();
    let csv = stdout_of(
        folder.path(),
        0,
        &format!("plan {SWEEP} --csv --html plan.html"),
    );
    let csv = csv.replace("safe,true", "sensible");
    let verdicts: Vec<_> = csv
        .lines()
        .skip(1)
        .map(|line| line.split(',').nth(2).unwrap())
        .collect();
    assert_eq!(verdicts.join(" "), VERDICTS);
    // The second cell has the settings of the sixth one above.
    let column = plan("--tables 2 --store-latency 3s --sweep lease-interval=2s..6s:2");
    assert_eq!(column["cells"][1]["verdict"], "lapses");
    stdout_of(folder.path(), 1, &format!("plan {SWEEP} --html plan.html"));
}

#[test]
#[ignore = "needs chromedriver"]
fn page_of_a_sweep_has_its_verdicts_and_fits_on_a_phone() {
    let folder = folder();
    stdout_of(folder.path(), 0, &format!("plan {SWEEP} --html plan.html"));
    let browser = Browser::open();
    browser.emulate_phone(360);
    browser.visit(&format!("file://{}/plan.html", folder.path().display()));
    assert_eq!(
        browser.value(
            "[...document.querySelectorAll('#heat-map td')].map(it => it.className).join(' ')"
        ),
        VERDICTS
    );
    assert_eq!(
        browser.value("document.querySelectorAll('circle').length"),
        5
    );
    assert_eq!(browser.value("document.documentElement.scrollWidth"), 360);
    assert_eq!(
        browser.value("performance.getEntriesByType('resource').length"),
        0
    );
    assert_eq!(browser.errors(), [""; 0]);
}

#[test]
fn wrong_flags_are_usage_errors() {
    for (flags, reason) in [
        ("--tables 0", "0 partitions"),
        ("--tables 100000", "2,500,000 partitions"),
        ("--clock-skew 1s", "two nodes can serve"),
        ("--store-latency 1000y", "is longer than"),
        ("--store-latency 16s", "from 0s to 15s"),
        ("--store-latency small.toml", "store-bench"),
        ("--availability-zone node1,east", "no node `east`"),
        ("--tables-per-day nan", "a number"),
        ("--sweep tick=1s..2s", "unknown setting"),
        ("--csv", "--sweep"),
        ("--pause 0s", "1ms to 10m"),
        ("--detection 5s --sweep detection=1s..2s", "remove one"),
        ("--nodes 5 --sweep nodes=3..9", "remove one"),
        ("--leases 50 --sweep tables=3..9", "remove one"),
        ("--data mine --sweep nodes=3..9", "remove --data"),
        ("--sweep tables=1..100000", "2,500,000 partitions"),
        ("--model ignite-3 --max-skew 3s", "half of"),
        ("--detection 1000y", "detection"),
        ("--zones-per-day 1", "--tables-per-day"),
        ("--model ignite-3,ignite-3", "twice"),
        (
            "--model ignite-3,leasehold --sweep detection=1s..2s",
            "one model",
        ),
    ] {
        let output = leasehold(folder().path(), &format!("plan {flags}"));
        assert_eq!(output.code, 2, "{flags}");
        assert!(output.stderr.contains(reason), "{output:?}");
    }
}

#[test]
#[ignore = "slow"]
fn crash_affects_as_many_partitions_as_in_check_and_a_loss_has_no_duration() {
    let text = |command: &str| stdout_of(".", 0, &format!("{command} --nodes 6 --tables 10"));
    let report = text("plan --all");
    let crash = report.lines().find(|line| line.starts_with("crash of"));
    let crash: Vec<_> = crash.unwrap().split_whitespace().collect();
    assert_eq!(crash[3], "42");
    // The moves back to the node are no outage.
    let check = text(&format!(
        "check --all --for 3m --do restart-node+{}+down+20s+at+30s",
        crash[2]
    ));
    let outages = check
        .lines()
        .find_map(|line| line.strip_prefix("outage of a partition"));
    assert_eq!(outages.unwrap().split_whitespace().next(), Some("42"));
    assert!(
        check.contains("saw 1 outage of") && check.contains("planned move"),
        "{check}"
    );
    // With one replica, no placement can avoid the zone.
    let zone_loss = "plan --all --replicas 1 --availability-zone node1,node2,node3,node4";
    let report = text(&format!("{zone_loss} --replace-after never"));
    let row = report
        .lines()
        .find(|line| line.starts_with("availability zone 1"));
    assert_eq!(row.unwrap().matches("no end").count(), 2);
    let report = text(zone_loss);
    assert!(
        !report.contains("no end") && report.replace('\n', " ").contains("without any replica"),
        "{report}"
    );
}
