//! The table in docs/LIMITS.md agrees with the program's refusals.

use std::fs::{self, File};

use crate::support::command::leasehold;

/// Each line has the first cell of a row, the start of its second cell, a command that exceeds this
/// limit, and the words in which the error states the limit.
const CASES: &str = "\
partitions of any cluster | 16,777,216 | check --tables 1000000 --partitions 17 | at most 16777216
partitions of one table or zone | 1,000,000 | check --partitions 1000001 | 1..=1000000
nodes, and replicas of a partition | 1,000 | check --nodes 1001 | 1..=1000
simulated drivers | 100 | check --drivers 101 | 1..=100
scenario or settings file | 16 MiB | check large | 16777216 bytes
token file | 1 MiB | run --token-file large | 1048576 bytes
token | at least 16 characters | run --token-file short | at least 16
`--lease-interval` | 500 ms to 2 minutes | check --lease-interval 499ms | at least 500ms
`--lease-interval` | 500 ms to 2 minutes | check --lease-interval 121s | at most 2m
`--max-skew` | 1 ms to 29.5 s | check --max-skew 30s --lease-interval 2m | at most 29500ms
`--detection` | 10 minutes | check --detection 601s | to 10m
`--replace-after` | 1 s to 1 day | check --replace-after 25h | from 1s to 1d
`--snapshot-every` | 2 to 1,024 | check --snapshot-every 1025 | 2..=1024
`--network-delay`, `--store-latency` | 15 s | check --network-delay 16s | to 15s
`latency` and `delay` of `--store-faults` | 1 minute | run --store-faults delay=61s | up to 1m
`--requests` | 1,000,000 | run --requests 1000001 | 0..=1000000
any other duration of a setting or a scenario | 10,000 days | check --for 10001d | at most 10000d
`count` | 1 to 100,000 | check --do create-tables+count+100001+at+1s | 1..=100000
`delay` | 1 minute | check --do slow-node+node1+delay+61s+for+1s+at+1s | at most 1m
`step` of a clock | 1 hour | check --do step-clock+node1+step+61m+at+1s | to 1h
`every` | at least 10 ms | check --do create-tables+every+9ms+at+1s | at least 10ms
leases of a compared batch | 4,000,000 | compare --leases 4000001 | to 4000000
values in a list | 20 | compare --leases 1,2,3,4,5,6,7,8,9,10,11,12,13,14,15,16,17,18,19,20,21 | at most 20
`--age` | 50 years | compare --age 51y | at most 50 years
`--every` | 1 s to 31 days | import a b --every 999ms | from 1s to 31d
time from the first listing to the last | 31 days | import a b c --every 16d | the limit is 31d
`--rounds` | 5 to 100,000 | compare --rounds 4 | 5..=100000
partitions of a forecast | 1 to 2,000,000 | plan --leases 2000025 | 1 to 2,000,000
values of a range of `--sweep` | 2 to 32 | plan --sweep nodes=3..90:33 | from 2 to 32
time in a range of `--sweep` | 2 minutes | plan --sweep detection=1s..121s | up to 2m
`--pause` | 1 ms to 10 minutes | plan --pause 601s | from 1ms to 10m
`--jobs` | 1,024 | check --jobs 1025 | 1..=1024
`--largest` | 10,000 | sizes --largest 10001 | 1..=10000
leases of a measured write | 1,000,000 | store-bench --leases 1000001 | 1..=1000000";

/// Whether `text` contains `part`, and no further digit follows it.
fn contains_whole(text: &str, part: &str) -> bool {
    let mut rests = text.split(part).skip(1);
    rests.any(|rest| !rest.starts_with(|next: char| next.is_ascii_digit()))
}

#[test]
fn errors_state_the_documented_limits() {
    let table = include_str!("../../docs/LIMITS.md");
    let folder = tempfile::tempdir().unwrap();
    let large = File::create(folder.path().join("large")).unwrap();
    large.set_len((16 << 20) + 1).unwrap();
    fs::write(folder.path().join("short"), "a".repeat(15)).unwrap();
    for case in CASES.lines() {
        let cells: Vec<_> = case.split(" | ").collect();
        let [what, limit, command, refusal] = cells.try_into().unwrap();
        let start = format!("| {what} | {limit}");
        let is_documented = [" ", ", "].map(|next| table.contains(&format!("{start}{next}")));
        assert!(is_documented.contains(&true), "no row {start}");
        let outcome = leasehold(&folder, command);
        assert!(
            outcome.code != 0 && contains_whole(&outcome.stderr, refusal),
            "expected {refusal}: {outcome:?}"
        );
    }
}
