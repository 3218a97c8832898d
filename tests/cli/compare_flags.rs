//! A flag of `leasehold compare` changes only what it names, and the report says what distorts it.

use std::fs;

use serde_json::Value;

use crate::support::command::{json_of, leasehold, stdout_of};
use crate::support::folders::folder;
use crate::support::pages::assert_page_has_warnings;

/// The sizes of a batch, which `--steps` gives without measuring times.
fn sizes(flags: &str) -> Value {
    json_of(".", 0, &format!("compare --steps --json {flags}"))
}

#[test]
fn typing_the_values_of_a_workload_changes_nothing() {
    let shape = "--tables 1000 --partitions 25 --zones 0 --zone-partitions 25 --nodes 3";
    for (workload, history) in [
        ("reference", "--age 5s --churn 0"),
        ("steady", "--churn 0"),
        ("churn", "--churn 5"),
        ("ignite", "--churn 0"),
    ] {
        assert_eq!(
            sizes(&format!("--workload {workload} {shape} {history}")),
            sizes(&format!("--workload {workload}"))
        );
    }
}

#[test]
fn flags_vary_each_generated_workload() {
    for workload in [
        "reference",
        "steady",
        "churn",
        "failover",
        "large",
        "ignite",
    ] {
        let command = format!("compare --steps --workload {workload} --tables 20");
        for (flags, expected) in [
            (
                "--nodes 1 --partitions 3",
                "\n60 leases, 20 tables, 1 node,",
            ),
            ("--nodes 2 --age 0s", "\n500 leases, 20 tables, 2 nodes,"),
            ("--nodes 20 --churn 100", "\n500 leases, 20 tables, "),
        ] {
            let report = stdout_of(".", 0, &format!("{command} {flags}"));
            let title = format!("The generated workload {workload}, with --tables 20 ");
            assert!(
                report.starts_with(&title) && report.contains(expected),
                "{report}"
            );
        }
    }
}

#[test]
fn varied_reference_keeps_its_saving_but_is_not_quoted_against_the_ticket() {
    let flags = "--tables 40 --snapshot-every 64 --model leasehold";
    let report = stdout_of(".", 0, &format!("compare {flags}"));
    assert!(report.contains("compact is 37× smaller"), "{report}");
    for word in ["fitted", "ticket", "per day"] {
        assert!(!report.contains(word), "{report}");
    }
    let aged = sizes("--tables 40 --age 30d");
    let [naive, compact] =
        ["naive_bytes", "compact_bytes"].map(|name| aged[name].as_f64().unwrap());
    let line = format!(
        "a month old (--age 30d), it is {:.0}× smaller",
        naive / compact
    );
    assert!(report.contains(&line), "{report}");
}

#[test]
fn compact_grows_with_the_ages_up_to_the_given_one() {
    for (flags, kilobytes) in [
        ("--age 0s", 127),
        ("--age 5s --workload steady", 127),
        // A duration takes another byte from 16.4 s on, and from 35 minutes on.
        ("--age 20s", 138),
        ("--age 1h", 162),
    ] {
        let bytes = sizes(flags)["compact_bytes"].as_u64().unwrap();
        assert!(bytes.abs_diff(kilobytes * 1000) < 1000, "{flags}: {bytes}");
    }
}

#[test]
fn title_gives_the_age_of_old_leases() {
    let report = stdout_of(".", 0, "compare --steps --tables 2 --age 30d");
    assert!(
        report.contains("3 nodes, granted up to 30d ago\n"),
        "{report}"
    );
}

#[test]
fn sweep_ends_with_the_result_of_its_tables() {
    let report = stdout_of(".", 0, "compare --leases 1000,5000 --rounds 5");
    let (_, end) = report.split_once("without a store.\n").unwrap();
    let start = "In each batch, compact is 37× smaller than naive.\n\
                 The smallest format is columnar.\nThe fastest to encode is ";
    assert!(end.starts_with(start), "{report}");
    assert!(end.contains("\nThe fastest to decode is "), "{report}");
    assert!(!report.contains("month"), "{report}");
}

#[test]
fn rounds_are_exact_and_add_the_99th_percentile() {
    for (rounds, has_p99) in [(99, false), (100, true)] {
        for flags in ["--tables 1", "--leases 25,50"] {
            let report = stdout_of(".", 0, &format!("compare {flags} --rounds {rounds}"));
            assert!(report.contains(&format!("of {rounds} rounds")), "{report}");
            assert_eq!(report.contains("p99"), has_p99, "{report}");
        }
    }
    let report = json_of(".", 0, "compare --tables 1 --rounds 400 --json");
    assert_eq!(report["rounds"], 400);
    assert_eq!(report["delta"]["renewals"][0]["rounds"], 400);
}

#[test]
fn setting_without_an_effect_is_named() {
    let folder = folder();
    let path = folder.path();
    fs::write(path.join("leases.csv"), "1,0,a,2026-03-20T09:30:00Z,").unwrap();
    for (flags, file, warning) in [
        (
            "leases.csv",
            "tables = 7",
            "my.toml: `tables` has no effect on a file",
        ),
        (
            "leases.csv",
            "age = '1d'\nnodes = 2",
            "`nodes` and `age` have no effect",
        ),
        ("leases.csv", "workload = 'run'", "`workload` has no effect"),
        (
            "--workload restart-storm",
            "tables = 7",
            "`tables` has no effect",
        ),
        (
            "--leases 1",
            "data = 'mine'",
            "`data` has no effect with --leases",
        ),
        (
            "--leases 1",
            "zone-partitions = 7",
            "no effect without --zones",
        ),
        (
            "--leases 1",
            "format = 'naive'",
            "`format` has no effect on compare",
        ),
        ("--leases 1", "for = '1m'", "`for` has no effect on compare"),
        (
            "--leases 1",
            "sketches = true",
            "`sketches` has no effect with --steps",
        ),
        (
            "--leases 1",
            "snapshot-every = 8",
            "`snapshot-every` has no effect with --steps",
        ),
        (
            "--leases 1 --changed 9",
            "",
            "--changed has no effect with --steps",
        ),
        (
            "--leases 1 --rounds 9",
            "",
            "--rounds has no effect with --steps",
        ),
        ("--leases 1 --model ignite-3", "", "--model has no effect"),
    ] {
        fs::write(path.join("my.toml"), file).unwrap();
        let command = format!("compare --steps {flags}");
        let output = leasehold(path, &format!("{command} --config my.toml"));
        assert!(output.stderr.contains(warning), "{output:?}");
        assert_eq!(output.stdout_text(), stdout_of(path, 0, &command));
    }

    fs::write(path.join("my.toml"), "tables = 7\nage = '1d'").unwrap();
    let output = leasehold(path, "compare --steps --config my.toml");
    assert!(output.stdout_text().contains("\n175 leases, 7 tables"));
    assert_eq!(output.stderr, "");
}

#[test]
#[cfg(all(target_os = "linux", target_env = "gnu"))]
fn page_faults_are_reported() {
    use crate::support::command::{command, run_command};

    let folder = folder();
    let start = |flags: &[&str], has_faults: bool| {
        let mut command = command(folder.path(), "compare --leases 1000");
        command.args(flags);
        if has_faults {
            command.env("MALLOC_MMAP_THRESHOLD_", "131072");
        }
        run_command(&mut command)
    };
    const WARNING: &str = "these times include page faults";
    assert!(
        start(&["--html", "page.html"], true)
            .stdout_text()
            .contains(WARNING)
    );
    let page = fs::read_to_string(folder.path().join("page.html")).unwrap();
    assert!(page.contains(WARNING));
    let csv = start(&["--csv"], true);
    assert!(csv.stderr.contains(WARNING) && !csv.stdout_text().contains(WARNING));
    for has_faults in [false, true] {
        let report: Value = serde_json::from_slice(&start(&["--json"], has_faults).stdout).unwrap();
        assert_eq!(
            report["results"][0]["times_include_page_faults"],
            has_faults
        );
    }
}

#[test]
fn page_has_the_warnings_of_the_terminal() {
    let folder = folder();
    let command = "compare --leases 10 --rounds 5 --token-file unused --html page.html";
    let outcome = leasehold(&folder, command).expect_code(0);
    assert_page_has_warnings(folder.path(), &outcome, "no effect");
}
