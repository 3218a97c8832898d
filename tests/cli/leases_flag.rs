//! `--leases` of `run` and `plan`.

use std::fs;
use std::path::Path;

use crate::support::command::{stderr_of, stdout_of};
use crate::support::folders::folder;

const RUN: &str = "run --speed max --for 1ms --listen 127.0.0.1:0 --log error";

/// The messages of a command with this exit code, on one line.
fn messages(folder: &Path, code: i32, command: &str) -> String {
    stderr_of(folder, code, command).replace('\n', " ")
}

#[test]
fn leases_set_the_tables_or_their_partitions() {
    let folder = folder();
    let path = folder.path();
    fs::write(path.join("my.toml"), "tables = 7\npartitions = 10").unwrap();
    for (flags, leases, nearest) in [
        ("--leases 100", 100, None),
        ("--leases 7", 7, None),
        ("--leases 115", 125, Some("125 leases in 5 tables")),
        ("--leases 115 --partitions 5", 115, None),
        ("--leases 100 --tables 3", 99, Some("99 leases in 3 tables")),
        ("--leases 30 --config my.toml", 30, None),
        ("--leases 44 my.toml", 40, Some("40 leases in 4 tables")),
        ("--leases 75 --zones 1", 75, None),
        ("--leases 60 --zones 2 --model ignite-3", 60, None),
    ] {
        let output = messages(path, 0, &format!("{RUN} --store memory {flags}"));
        assert!(
            output.contains(&format!("{leases} leases on 3")),
            "{output}"
        );
        assert!(output.contains(nearest.unwrap_or("")), "{output}");
        assert_eq!(output.contains("not met"), nearest.is_some(), "{output}");
    }
    // A sweep is the quickest forecast.
    let sweep = "plan --leases 3 --sweep detection=1s..2s:2 --json";
    assert!(stdout_of(path, 0, sweep).contains("\"leases\": 3,"));
}

#[test]
fn stored_cluster_changes_its_leases_only_on_request() {
    let folder = folder();
    let path = folder.path();
    let scenario =
        "partitions = 25\noperation = [{ at = '1s', do = 'create-tables', partitions = 3 }]";
    fs::write(path.join("my.toml"), scenario).unwrap();
    let first = "run --speed max --for 5s --listen 127.0.0.1:0 my.toml --leases 40";
    messages(path, 0, &format!("{first} --partitions 10"));
    // The size of the first start fits, and so does the present one.
    for (command, is_met) in [(first, false), (&format!("{RUN} --leases 43"), true)] {
        let output = messages(path, 0, command);
        assert!(output.contains("43 leases on 3 nodes"), "{output}");
        assert_eq!(output.contains("not met"), !is_met, "{output}");
    }
    let smaller = format!("{RUN} --leases 20");
    assert!(messages(path, 2, &smaller).contains("--change-cluster: it drops 3 tables"));
    let output = messages(path, 0, &format!("{smaller} --change-cluster"));
    assert!(output.contains("20 leases on 3 nodes"), "{output}");
}

#[test]
fn invalid_number_of_leases_is_a_usage_error() {
    let folder = folder();
    for command in [RUN, "plan"] {
        for (flags, reason) in [
            ("0", "from 1 to"),
            ("-5", "from 1 to"),
            ("25,000", "plain digits"),
            ("25k", "plain digits"),
            ("99999999", "from 1 to"),
            ("50 --tables 2 --partitions 25", "remove one"),
            ("50 --tables 0", "at least 1"),
            ("50 --zones 2", "no lease for the tables"),
        ] {
            let error = messages(folder.path(), 2, &format!("{command} --leases {flags}"));
            assert!(error.contains(reason), "{error}");
        }
    }
    assert!(!folder.path().join("leasehold-data").exists());
    let error = messages(folder.path(), 2, "plan --leases 50 --data mine");
    assert!(error.contains("--leases can't change"), "{error}");
}
