//! `leasehold plan`. Its figures are compared with those of `check` and `compare`, which get them in other ways.

use std::fs;
use std::path::Path;

use serde_json::Value;

use crate::check::{folder, json, leasehold, stdout_of, text};
use crate::support::browser::Browser;

fn plan(flags: &str) -> Value {
    json(Path::new("."), 0, &format!("plan {flags} --json"))
}

fn number(value: &Value) -> u64 {
    value.as_u64().unwrap()
}

/// The times without a server in a run of a scenario.
fn unserved(scenario: &str, flags: &str) -> Value {
    let folder = folder();
    fs::write(folder.path().join("my.toml"), scenario).unwrap();
    json(folder.path(), 0, &format!("check my.toml {flags} --json"))["measures"]["unserved_us"]
        .take()
}

#[test]
fn margin_is_the_sum_and_slow_requests_can_use_it_up() {
    let flags =
        "--tables 2 --network-delay 10ms --clock-skew 100ms --store-latency p50=1ms,p99=700ms";
    let margin = &plan(flags)["margin"];
    assert_eq!(
        margin["left_us"],
        1_000 * (5_000 - 2_500 - 500 - 20 - 700 - 100)
    );
    assert_eq!(margin["largest_term"], "store");
    assert!(
        number(&margin["simulated_min_us"]).abs_diff(1_680_000) < 5_000,
        "{margin}"
    );
    let with_tail = &plan(&format!("{flags},max=4s"))["margin"];
    assert_eq!(with_tail["left_us"], margin["left_us"]);
    assert!(with_tail["simulated_min_us"].is_null());
}

#[test]
fn cliffs_hold_in_the_whole_cluster() {
    let cluster = "--tables 30 --nodes 7 --lease-interval 7300ms";
    let cliffs = &plan(&format!("{cluster} --clock-skew 0s"))["cliffs"];
    let faults = [
        "do = 'slow-store'\nfor = '1m'\ndelay = 'VALUEms'",
        "do = 'pause-driver'\nevery = '20013ms'\nfor = 'VALUEms'",
        "do = 'slow-link'\nfor = '1m'\ndelay = 'VALUEms'",
        "do = 'step-clock'\ntarget = 'node5'\nstep_ms = VALUE",
    ];
    for (index, fault) in faults.iter().enumerate() {
        let cliff = number(&cliffs[index]["lapses_at"]);
        for (value, lapses) in [(cliff - 10, false), (cliff + 30, true)] {
            let fault = fault.replace("VALUE", &value.to_string());
            let scenario =
                format!("[clocks]\nbound_ms = 9000\n[[operation]]\nat = '20499ms'\n{fault}");
            assert_eq!(
                unserved(&scenario, cluster)["count"] != 0,
                lapses,
                "{fault}"
            );
        }
    }
}

#[test]
fn crashes_at_many_moments_are_between_best_and_worst() {
    let cluster = "--tables 2 --lease-interval 8s";
    let crash = &plan(&format!("{cluster} --clock-skew 0s"))["failures"][0];
    let scenario = "duration = '2h'\n[[operation]]\nat = '20s'\nevery = '61s 937ms'\ndo = 'restart-node'\ndown = '20s'";
    let measured = unserved(scenario, cluster);
    let (best, worst) = (
        number(&crash["best"]["unserved_us"]),
        number(&crash["worst"]["unserved_us"]),
    );
    assert!(
        (best - 30_000..best + 400_000).contains(&number(&measured["min"])),
        "{best} {measured}"
    );
    assert!(
        (worst - 400_000..worst + 30_000).contains(&number(&measured["max"])),
        "{worst} {measured}"
    );
}

#[test]
fn partitions_without_a_replica_never_come_back() {
    let failures = &plan(
        "--tables 4 --availability-zone node1,node2 --availability-zone node1,node2,node3",
    )["failures"];
    assert_eq!(failures[1]["without_majority"], 100);
    assert_eq!(failures[1]["worst"]["lost"], 0);
    assert_eq!(failures[2]["worst"]["lost"], 100);
    assert!(failures[2]["worst"]["all_back_us"].is_null());
}

#[test]
fn batch_has_the_size_of_the_limit_at_the_forecast_number_of_tables() {
    let storage =
        &plan("--tables 20 --age 0s --tables-per-day 100 --max-request-bytes 100kB")["storage"];
    for forecast in storage["formats"].as_array().unwrap().iter().take(4) {
        let tables = number(&forecast["request_limit"]["tables"]);
        assert_eq!(
            forecast["request_limit"]["after_days"],
            (tables - 20) as f64 / 100.0
        );
        let sizes = stdout_of(
            Path::new("."),
            0,
            &format!(
                "compare --changed 0 --tables {tables} --age {}s",
                tables * 864
            ),
        );
        let mut words = sizes.lines().map(str::split_whitespace);
        let size =
            words.find_map(|mut it| (forecast["format"] == it.next()?).then(|| it.next())?);
        let size: u64 = size.unwrap().replace(',', "").parse().unwrap();
        assert!(size.abs_diff(100_000) <= 10_000, "{size} {forecast}");
    }
}

#[test]
fn reports_fit_80_columns() {
    for flags in [
        "--nodes 100 --replicas 2 --lease-interval 2m --tables-per-day 0.1 --retain 300d --format compact-v1-tables-only",
        "--store-latency 15s --format naive",
        "--sweep lease-interval=100s..2m:2,store-latency=10us..15s:9",
    ] {
        let report = stdout_of(Path::new("."), 0, &format!("plan --tables 9 {flags}"));
        assert!(
            report.lines().all(|line| line.chars().count() <= 80),
            "{report}"
        );
    }
}

#[test]
fn sweep_has_the_same_verdicts_in_all_outputs() {
    let folder = folder();
    let sweep = "--tables 2 --sweep lease-interval=2s..18s:3,store-latency=750ms..3s:3";
    let expected = "invalid invalid invalid sensible tight lapses safe sensible sensible";
    let csv = stdout_of(
        folder.path(),
        0,
        &format!("plan {sweep} --csv --html plan.html"),
    );
    let csv = csv.replace("safe,true", "sensible");
    let verdicts: Vec<_> = csv
        .lines()
        .skip(1)
        .map(|line| line.split(',').nth(2).unwrap())
        .collect();
    assert_eq!(verdicts.join(" "), expected);
    assert_eq!(plan(sweep)["cells"][5]["verdict"], "lapses");
    stdout_of(folder.path(), 1, &format!("plan {sweep} --html plan.html"));

    let Some(browser) = Browser::open() else {
        return println!("skipped, because chromedriver is not installed: the page");
    };
    browser.emulate_phone(360);
    browser.visit(&format!("file://{}/plan.html", folder.path().display()));
    assert_eq!(
        browser.value(
            "[...document.querySelectorAll('#heat-map td')].map(it => it.className).join(' ')"
        ),
        expected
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
        ("--store-latency 1000y", "at most 15s"),
        ("--store-latency small.toml", "store-bench"),
        ("--availability-zone node1,east", "no node `east`"),
        ("--tables-per-day nan", "a number"),
        ("--sweep tick=1s..2s", "unknown setting"),
        ("--csv", "--sweep"),
    ] {
        let output = leasehold(folder().path(), &format!("plan {flags}"));
        assert_eq!(output.status.code(), Some(2), "{flags}");
        assert!(text(&output.stderr).contains(reason), "{output:?}");
    }
}
