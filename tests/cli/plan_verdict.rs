//! The verdict with which `leasehold plan` begins. A forecast takes seconds, so each test covers
//! several statements.

use std::fs;

use crate::support::command::{json_of, leasehold, stdout_of};
use crate::support::folders::folder;
use crate::support::reports::assert_fits_80_columns;

/// Checks that the answer fits on one screen and has these parts in this order. Returns it in one
/// line.
fn assert_verdict(flags: &str, parts: &[&str]) -> String {
    let folder = folder();
    fs::write(folder.path().join("drift.toml"), "clock-drift = 5000").unwrap();
    fs::write(folder.path().join("election.toml"), "election = '500ms'").unwrap();
    let report = stdout_of(folder.path(), 0, &format!("plan {flags} --tables 1"));
    assert_fits_80_columns(&report);
    assert!(report.lines().count() <= 24, "{report}");
    assert!(report.contains("Use --all"), "{report}");
    let verdict = report.replace('\n', " ");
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
            "The cluster stores 12.",
            "As columnar with deltas, the default of real clusters, it would be 3.",
            "No limit is exceeded within a year.",
            "request limit of 1.57 MB would be exceeded if the cluster grew to 7,",
            "is calculated, and outages are simulated",
            "Bytes are estimated",
            "lease-interval 5s*",
            "rests on assumed settings",
        ],
    );
    assert!(verdict.starts_with("Leases are renewed in time, with 2.0 s to spare."));
    for warning in ["NOT", "UNSAFE", "ALREADY", "EXCEEDED"] {
        assert!(!verdict.contains(warning), "{verdict}");
    }
}

#[test]
fn late_renewals_and_both_limits_exceeded() {
    assert_verdict(
        "--store-latency 3s --format naive --max-request-bytes 1kB --quota-bytes 10kB",
        &[
            "Leases are NOT renewed in time.",
            "request limit of 1.00 kB is ALREADY exceeded.",
            "quota of 10.00 kB will be EXCEEDED after",
            "Failures were not simulated",
        ],
    );
}

#[test]
fn report_begins_with_its_worst_problem() {
    const TOO_LARGE: &str = "--format naive --max-request-bytes 1kB";
    for (flags, start) in [
        (TOO_LARGE, "The store's request limit of 1.00 kB is ALREADY"),
        (
            "--retain 30d --quota-bytes 100MB",
            "The store's quota of 100.00 MB will",
        ),
        (
            "--replicas 1 --replace-after never",
            "If the busiest node crashes, the cluster does NOT recover",
        ),
        (
            &format!("{TOO_LARGE} --model leasehold,ignite-3"),
            "The cluster does NOT work with the models leasehold and ignite-3.\n",
        ),
    ] {
        let report = stdout_of(".", 0, &format!("plan --tables 1 {flags}"));
        assert!(report.starts_with(start), "{report}");
    }
    let report = json_of(".", 0, &format!("plan --tables 1 {TOO_LARGE} --json"));
    let problem = report["problems"][0].as_str().unwrap();
    assert!(problem.ends_with("is ALREADY exceeded."), "{problem}");
}

#[test]
fn sweep_and_its_page_begin_with_the_exceeded_limit() {
    const START: &str = "In 2 cases, a limit is ALREADY exceeded";
    let folder = folder();
    let command = "plan --tables 1 --format naive --max-request-bytes 1kB \
                   --sweep lease-interval=5s..6s:2 --html page.html";
    let report = stdout_of(folder.path(), 0, command);
    assert!(report.starts_with(START), "{report}");
    assert!(!report.contains("Leases are renewed"), "{report}");
    let page = fs::read_to_string(folder.path().join("page.html")).unwrap();
    assert!(page.contains(&format!(r#"class="failed"><strong>{START}"#)));
}

#[test]
#[ignore = "slow"]
fn no_margin_an_endless_outage_and_growth() {
    assert_verdict(
        "--store-latency 2100ms --replicas 1 --replace-after never --tables-per-day 1000",
        &[
            "Leases may NOT be renewed in time.",
            "crashes, the cluster does NOT recover by itself",
            "limit of 196,340 partitions will be exceeded on 20",
            "request limit of 1.57 MB will be exceeded on 20",
        ],
    );
}

#[test]
#[ignore = "slow"]
fn more_partitions_than_a_real_driver_accepts() {
    assert_verdict(
        "--partitions 63000 --lease-interval 500ms --max-skew 20ms --store-latency 300ms",
        &["limit of 62,500 partitions is ALREADY exceeded."],
    );
}

#[test]
#[ignore = "slow"]
fn each_model_has_its_verdict() {
    assert_verdict(
        "--model ignite-3,leasehold",
        &[
            "With the model ignite-3",
            "lasts up to 32.5 s",
            "With the model leasehold",
            "Leases are renewed in time",
            "partly fitted",
            "rests on assumed settings",
        ],
    );
}

#[test]
#[ignore = "slow"]
fn warnings_about_ignite() {
    assert_verdict(
        "--model ignite-3 --nodes 8 --drivers 1 --store-latency 1700ms",
        &[
            "not enough for a real cluster",
            "the store may lose its majority",
            "NO STANDBY",
            "MISREAD BY IGNITE",
            "limits were not checked",
            "rests on assumed settings",
        ],
    );
}

#[test]
fn operations_that_a_forecast_leaves_out_are_named() {
    let folder = folder();
    let path = folder.path();
    let scenario = "tables = 1\noperation = [{ at = '1m', every = '1m', do = 'create-tables' }]";
    std::fs::write(path.join("my.toml"), scenario).unwrap();
    stdout_of(
        path,
        0,
        "run my.toml --speed max --for 5s --listen 127.0.0.1:0",
    );
    for (cluster, has_operations) in [
        ("my.toml", true),
        ("--data leasehold-data", true),
        ("--tables 1", false),
    ] {
        // Each case of this sweep is invalid, which saves the simulations.
        let plan = format!("plan {cluster} --sweep lease-interval=1s..2s:2");
        let messages = leasehold(path, &plan).stderr;
        assert_eq!(
            messages.contains("leaves out the operations"),
            has_operations,
            "{messages}"
        );
    }
}

#[test]
fn cluster_without_availability_zones_loses_none() {
    let verdict = assert_verdict("--nodes 9 --replicas 1 --replace-after never", &[]);
    assert!(!verdict.contains("zone"), "{verdict}");
}

#[test]
fn long_wait_for_a_replacement_is_part_of_the_outage() {
    assert_verdict(
        "--replicas 1 --replace-after 1d",
        &["crashes, the outage of 13 partitions lasts up to 1d."],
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
#[ignore = "slow"]
fn sweep_counts_its_cases_and_names_a_lease_interval() {
    assert_verdict(
        "--sweep lease-interval=2s..18s:3,store-latency=750ms..3s:3",
        &[
            "NOT renewed in time in 1 of the 9 cases.",
            "invalid in 3 of the 9 cases.",
            "in time in 5 of the 9 cases, but that is tight in 1.",
            "18s is the shortest with enough time to spare at every store-latency",
            "the longest outage lasts 9.0 s to 25.7 s.",
            "MB or more in the next day",
            "rests on assumed settings",
        ],
    );
}

#[test]
fn sweep_without_a_good_case() {
    assert_verdict(
        "drift.toml --sweep lease-interval=5s..6s:2 --store-latency 1500ms --replicas 1 \
         --replace-after never --quota-bytes 1kB",
        &[
            "UNSAFE",
            "In 2 cases, a limit is ALREADY exceeded",
            "In 2 cases, the cluster does NOT recover",
            "None of these lease intervals has enough time to spare.",
        ],
    );
}

#[test]
fn given_settings_are_not_called_assumed() {
    let verdict = assert_verdict(
        "election.toml --sweep lease-interval=2s..5s:2 --model leasehold --nodes 3 --replicas 3 --drivers 1 \
         --max-skew 500ms --detection 1s --format columnar --layout delta \
         --snapshot-every 64 --retain 10m --store-latency 1ms --network-delay 2ms --clock-skew 500ms",
        &["the longest outage lasts 6.7 s."],
    );
    let verdict = verdict.replace("(* means assumed)", "");
    assert!(!verdict.contains("assumed"), "{verdict}");
}
