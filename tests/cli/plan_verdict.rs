//! The verdict with which `leasehold plan` begins. A forecast takes seconds, so each test covers several statements.

use std::fs;

use crate::check::{folder, stdout_of};

/// Checks that the text before the first table has these parts in this order, and returns that text in one line.
fn assert_verdict(flags: &str, parts: &[&str]) -> String {
    let folder = folder();
    fs::write(folder.path().join("drift.toml"), "clock-drift = 5000").unwrap();
    fs::write(folder.path().join("election.toml"), "election = '500ms'").unwrap();
    let report = stdout_of(folder.path(), 0, &format!("plan {flags} --tables 1"));
    assert!(
        report.lines().all(|line| line.chars().count() <= 80),
        "{report}"
    );
    let (verdict, details) = report.split_once("Time to spare at each").unwrap();
    assert!(details.contains("Settings (* means assumed)"), "{report}");
    let verdict = verdict.replace('\n', " ");
    let mut rest = verdict.as_str();
    for part in parts {
        let Some((_, after)) = rest.split_once(part) else {
            panic!("`{part}` is missing in:\n{report}");
        };
        rest = after;
    }
    verdict
}

#[test]
fn healthy_cluster() {
    let verdict = assert_verdict(
        "--nodes 3",
        &[
            "crashes, the outage of 9 partitions lasts up to 6.7 s.",
            "If the only driver is down for 10 s, the outage lasts up to 16.",
            "limits are not exceeded until there are",
            "a real driver accepts at most 625,000 partitions.",
            "rests on assumed settings",
        ],
    );
    assert!(verdict.starts_with("Leases are renewed in time, with 2.0 s to spare."));
    for warning in ["NOT", "UNSAFE", "ALREADY"] {
        assert!(!verdict.contains(warning), "{verdict}");
    }
}

#[test]
fn late_renewals_and_both_limits_exceeded() {
    assert_verdict(
        "--store-latency 3s --format naive --max-request-bytes 1kB --quota-bytes 10kB",
        &[
            "Leases are NOT renewed in time.",
            "Failures were not simulated",
            "request limit of 1.00 kB is ALREADY exceeded.",
            "will be FULL after",
        ],
    );
}

#[test]
fn no_margin_an_endless_outage_and_growth() {
    assert_verdict(
        "--store-latency 2100ms --replicas 1 --replace-after never --tables-per-day 1000",
        &[
            "Leases may NOT be renewed in time.",
            "crashes, the cluster does NOT recover by itself",
            "request limit of 1.57 MB will be exceeded on 20",
        ],
    );
}

#[test]
fn more_partitions_than_a_real_driver_accepts() {
    assert_verdict(
        "--partitions 63000 --lease-interval 500ms --max-skew 20ms --store-latency 300ms",
        &["at most 62,500 partitions. This cluster ALREADY has more."],
    );
}

#[test]
fn each_model_has_its_verdict() {
    assert_verdict(
        "--model ignite-3,leasehold --nodes 8 --drivers 1 --store-latency 1700ms",
        &[
            "With the model ignite-3",
            "not enough for a real cluster",
            "the store may lose its majority",
            "NO STANDBY",
            "limits were not checked",
            "MISREAD BY IGNITE",
            "With the model leasehold",
            "Leases are renewed in time",
            "rests on assumed settings",
        ],
    );
}

#[test]
fn lost_availability_zone() {
    assert_verdict(
        "--availability-zone node1,node2,node3",
        &["If availability zone 1 fails, the cluster does NOT recover"],
    );
}

#[test]
fn sweep_counts_its_cases_and_names_a_lease_interval() {
    assert_verdict(
        "--sweep lease-interval=2s..18s:3,store-latency=750ms..3s:3",
        &[
            "in time in 5 of the 9 simulated cases",
            "little or no time to spare in 1 case.",
            "too late in 1 case.",
            "invalid or unsafe in 3 cases.",
            "18s is the shortest with enough time to spare at every store-latency",
            "the longest outage lasts between",
            "does not check the limits of the store",
            "rests on assumed settings",
        ],
    );
}

#[test]
fn sweep_without_a_good_case() {
    assert_verdict(
        "drift.toml --sweep lease-interval=5s..6s:2 --store-latency 1500ms --replicas 1 \
         --replace-after never",
        &[
            "UNSAFE",
            "None of these lease intervals has enough time to spare.",
            "In 2 cases, the cluster does NOT recover",
        ],
    );
}

#[test]
fn given_settings_are_not_called_assumed() {
    let verdict = assert_verdict(
        "election.toml --sweep lease-interval=2s..5s:2 --model leasehold --nodes 3 --replicas 3 --drivers 1 \
         --max-skew 500ms --detection 1s --format columnar --layout delta \
         --snapshot-every 64 --store-latency 1ms --network-delay 2ms --clock-skew 500ms",
        &["the longest outage lasts 6.7 s."],
    );
    assert!(!verdict.contains("assumed"), "{verdict}");
}
