//! The summary of `leasehold run` and the report of `leasehold check` give no false all-clear, and
//! neither do exit codes or the readers of batches.

#[cfg(unix)]
mod closed_output;
mod doubts;
mod verdict;

use std::fs;
use std::path::Path;

use serde_json::Value;

use crate::support::command::{json_of, leasehold, stdout_of};
use crate::support::folders::folder;

const RUN: &str = "run --listen 127.0.0.1:0 --tables 2";

/// What a run says about the service.
fn service(folder: &Path, flags: &str) -> [Value; 3] {
    let summary = json_of(folder, 0, &format!("{RUN} --store memory --json {flags}"));
    ["served", "outages", "longest_outage_ms"].map(|name| summary[name].clone())
}

#[test]
fn slow_store_has_the_same_effect_at_each_speed() {
    let folder = folder();
    let path = folder.path();
    // The flag adds its latency to the usual millisecond.
    fs::write(path.join("slow.toml"), "store-latency = '3001ms'").unwrap();
    let expected = service(path, "--config slow.toml --speed max --for 40s");
    assert!(expected[1].as_u64() > Some(5), "{expected:?}");
    for source in ["--store-faults latency=3s", "--config slow.toml"] {
        for speed in ["max", "100"] {
            let flags = format!("{source} --speed {speed} --for 40s");
            assert_eq!(service(path, &flags), expected, "{flags}");
        }
    }
    let refused = leasehold(path, &format!("{RUN} --store-faults latency=1m"));
    assert_eq!(refused.code, 2, "{refused:?}");
    assert!(refused.stderr.contains("must be from 0s to 15s"));
}

#[test]
#[ignore = "slow"]
fn slow_store_has_the_same_effect_in_real_time() {
    let [full_speed, real_time] = ["max", "1"].map(|speed| {
        let flags = format!("--store-faults latency=3s --speed {speed} --for 24s");
        service(Path::new("."), &flags)
    });
    assert!(full_speed[1].as_u64() > Some(0));
    assert_eq!(real_time, full_speed);
}

#[test]
fn summary_counts_the_stored_outages_wherever_a_slow_run_stops() {
    for seconds in 36..44 {
        let folder = folder();
        let faults = "--store-faults latency=1500ms,delay=1500ms";
        let command = format!("{RUN} --speed max --json {faults} --for {seconds}s");
        let summary = json_of(folder.path(), 0, &command);
        let stored = json_of(folder.path(), 0, "outages --json");
        assert_eq!(
            summary["outages"],
            stored["outages"].as_array().unwrap().len(),
            "{seconds}"
        );
    }
}

#[test]
fn failed_writes_reach_the_driver_at_full_speed() {
    let folder = folder();
    let path = folder.path();
    stdout_of(path, 0, &format!("{RUN} --speed max --for 10s"));
    let failing = format!("{RUN} --speed max --for 1m --store-faults fail=100");
    let summary = stdout_of(path, 0, &failing);
    assert!(summary.contains("0 of 50 partitions served"), "{summary}");
    assert!(
        summary.starts_with("The run ended during an outage"),
        "{summary}"
    );
    // The injected failures hit only the drivers, so the simulation can store the outage.
    assert!(summary.contains("There was 1 outage"), "{summary}");
    let stored = json_of(path, 0, "outages --json");
    assert_eq!(stored["outages"][0]["unserved"], 50);
}

#[test]
fn summary_names_a_broken_assumption_and_the_command_that_checks_it() {
    let folder = folder();
    let path = folder.path();
    stdout_of(
        path,
        0,
        &format!("{RUN} beyond-skew --speed max --for 10s --retain 1h"),
    );
    let summary = stdout_of(path, 0, &format!("{RUN} --speed max"));
    let unwrapped = summary.replace('\n', " ");
    assert!(
        unwrapped.contains("clocks differ by 4s, more than max-skew"),
        "{summary}"
    );
    let command = summary.lines().last().unwrap().trim();
    assert_eq!(
        command,
        "leasehold check beyond-skew --tables 2 --retain 1h"
    );
    let report = stdout_of(path, 1, command.trim_start_matches("leasehold "));
    assert!(report.contains("clocks differ by 4s"), "{report}");

    let within = format!("{RUN} clock-step --speed max --for 3m --store memory --json");
    assert_eq!(
        json_of(path, 0, &within)["broken_assumptions"],
        serde_json::json!([])
    );
}

#[test]
fn failed_expectation_names_and_draws_its_worst_seed() {
    let folder = folder();
    let path = folder.path();
    let scenario = |limit: &str| {
        format!(
            "duration = '40s'\ntables = 1\nstore-latency = 'p50=5ms,p99=200ms,max=1s'\n\
             operation = [{{ at = '20s', do = 'crash-node' }}]\nexpect = [{{ {limit} }}]"
        )
    };
    for limit in [
        "measure = 'unserved', at_most = '1s'",
        "measure = 'margin', percentile = 10, at_least = '5s'",
    ] {
        fs::write(path.join("my.toml"), scenario(limit)).unwrap();
        let measured: Vec<_> = (0..8)
            .map(|seed| {
                let report = json_of(path, 1, &format!("check my.toml --json --replay {seed}"));
                report["expectations"][0]["measured"].as_u64().unwrap()
            })
            .collect();
        let worst = if limit.contains("at_most") {
            measured.iter().max()
        } else {
            measured.iter().min()
        };
        let seed = measured
            .iter()
            .position(|value| Some(value) == worst)
            .unwrap();
        let report = stdout_of(path, 1, "check my.toml --seeds 8 --html page.html --force");
        let command = format!("leasehold check my.toml --replay {seed}\n");
        assert!(report.contains(&command), "{measured:?}\n{report}");
        let page = fs::read_to_string(path.join("page.html")).unwrap();
        assert!(page.contains(&format!("seed {seed}: an expectation is not met")));
    }
}

#[test]
fn first_line_and_page_of_a_check_have_its_reservation() {
    for (flags, reservation) in [
        (
            "--replicas 1 --replace-after never --do crash-node+node1+at+20s",
            "but partitions ended NOT SERVED",
        ),
        (
            "--store-latency 3s --do pause-node+at+20s+for+1s",
            "but a part was NOT CHECKED",
        ),
        (
            "--model ignite-3 --replicas 2 --do restart-node+node3+at+20s+down+5s",
            "but a part was NOT CHECKED",
        ),
    ] {
        let folder = folder();
        let command = format!("check --tables 1 --for 2m {flags} --html page.html");
        let report = stdout_of(folder.path(), 1, &command);
        let first_line = report.lines().next().unwrap();
        assert!(first_line.contains(reservation), "{report}");
        let page = fs::read_to_string(folder.path().join("page.html")).unwrap();
        assert!(page.contains(&format!("{reservation}</h1>")), "{flags}");
    }
}

#[test]
fn check_gives_no_99th_percentile_of_a_few_values() {
    let command = "check --tables 1 --for 1m --do crash-node+node1+at+20s --json";
    let outages = &json_of(".", 0, command)["measures"]["unserved_us"];
    assert!(outages["max"].is_u64() && outages["p99"].is_null());
}
