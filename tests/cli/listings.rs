//! `compare`, `encode` and `import` read the same files, and the imported cluster can be simulated.

use std::fs;
use std::io::Write;
use std::process::Stdio;

use leasehold::{Format, decode};
use serde_json::json;
use tempfile::TempDir;

use crate::support::command::{
    command, json_of, leasehold, outputs_of, stderr_of, stdout_of, wait_for_outcome,
};
use crate::support::flags::SLOW_STORE;
use crate::support::folders::{file_names, folder};
use crate::support::reports::assert_fits_80_columns;

const TOPICS: &str = include_str!("../data/topics.txt");

const READERS: [&str; 3] = [
    "compare input --steps",
    "encode input --format compact -o out.bin",
    "import input",
];

fn with_input(content: impl AsRef<[u8]>) -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("input"), content).unwrap();
    folder
}

#[test]
fn each_command_reads_each_form_to_the_same_leases() {
    let original = with_input(TOPICS);
    stdout_of(
        original.path(),
        0,
        "encode input --format columnar -o batch.bin",
    );
    let batch = fs::read(original.path().join("batch.bin")).unwrap();
    let leases = decode(&batch).unwrap().batch;
    assert_eq!(leases.len(), 30);
    let lines = stdout_of(original.path(), 0, "decode batch.bin");
    let compact_bytes = leasehold::encode(Format::Compact, &leases).unwrap().len();

    let mut csv = "Topic;Partition;Leader\r\n".to_owned();
    for lease in leases.leases() {
        let (table, partition) = (lease.group.object(), lease.group.partition());
        csv += &format!("t{table};{partition};{}\r\n", lease.holder_name);
    }
    let utf16 = format!("\u{feff}{TOPICS}")
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    for content in [
        TOPICS.into(),
        utf16,
        csv.into_bytes(),
        lines.clone().into_bytes(),
        batch,
    ] {
        let folder = with_input(content);
        let path = folder.path();
        let compared = stdout_of(path, 0, "compare input --csv --rounds 5");
        assert!(
            compared.contains(&format!("\n30,compact,{compact_bytes},")),
            "{compared}"
        );
        stdout_of(path, 0, "encode input --format compact -o out.bin");
        assert_eq!(stdout_of(path, 0, "decode out.bin"), lines);
        stdout_of(path, 0, "import input --data mine");
        assert_eq!(stdout_of(path, 0, "decode --data mine"), lines);
    }
}

#[test]
fn imported_listing_is_simulated_with_our_own_driver() {
    let folder = with_input(TOPICS);
    let path = folder.path();
    let summary = leasehold(path, "import input --data mine").quiet_stdout();
    assert_fits_80_columns(&summary);
    assert!(
        summary.contains("smaller than naive") && !summary.contains("Ignite"),
        "{summary}"
    );

    let settings = &json_of(path, 0, &format!("plan --data mine {SLOW_STORE} --json"))["settings"];
    assert_eq!(settings["values"]["model"], "leasehold");
    assert_eq!(settings["values"]["nodes"], 4);
    let assumed = settings["assumed"].as_array().unwrap();
    assert!(assumed.contains(&json!("lease-interval")) && assumed.contains(&json!("replicas")));
    assert!(!assumed.contains(&json!("nodes")));

    let holders = || {
        let lines = stdout_of(path, 0, "decode --data mine");
        let holder = |line| {
            serde_json::from_str::<leasehold::Lease>(line)
                .map(|lease| (lease.group, lease.holder_name))
        };
        lines
            .lines()
            .map(|line| holder(line).unwrap())
            .collect::<Vec<_>>()
    };
    let before = holders();
    let run = leasehold(
        path,
        "run --data mine --for 1m --speed max --listen 127.0.0.1:0",
    );
    let run = run.expect_code(0).both_outputs();
    assert!(
        run.contains("30 of 30 partitions served") && run.contains("no outage"),
        "{run}"
    );
    assert!(!run.contains("no history is deleted"), "{run}");
    assert_eq!(holders(), before);
    for query in ["sizes", "outages"] {
        let answer = stdout_of(path, 0, &format!("{query} --data mine"));
        assert!(
            !answer.contains("Ignite") && !answer.contains("dump"),
            "{answer}"
        );
    }
}

#[test]
fn imported_listing_stays_a_simulation() {
    let folder = with_input(TOPICS);
    let succeed = |arguments| outputs_of(folder.path(), 0, arguments);
    succeed("import input --data mine");
    succeed("backup saved --data mine");
    succeed("restore saved --data copy");
    succeed("run --data copy --for 5s --speed max --listen 127.0.0.1:0");

    let error = outputs_of(folder.path(), 1, "init --data mine");
    assert!(error.contains("the store has a simulation"), "{error}");
}

#[test]
fn each_command_says_how_it_has_read_a_listing() {
    let text = "db,id,owner,start\nx,7,a,2026-03-20 09:30\nx,9,,\nTotal,2,,\n";
    let columns = "--columns table=db,partition=id,holder=owner";
    for reader in READERS
        .into_iter()
        .chain(["compare input --csv --rounds 5"])
    {
        let folder = with_input(text);
        let outcome = leasehold(folder.path(), &format!("{reader} {columns}")).expect_code(0);
        let said = outcome.both_outputs().replace('\n', " ");
        for sentence in [
            "Read `db` as the table, `id` as the partition, `owner` as the holder and `start` as the start.",
            "Left out 1 row without a holder and 1 other line.",
            "The starts are whole minutes",
        ] {
            assert!(said.contains(sentence), "{reader}: {said}");
        }
    }
    let expected = json!({
        "columns": {"table": "db", "partition": "id", "holder": "owner", "start": "start"},
        "left_out": {"followers": 0, "without_holder": 1, "repeated": 0, "other_lines": 1},
        "start_unit_ms": 60_000,
    });
    for reader in ["compare input --steps", "import input"] {
        let report = json_of(
            with_input(text).path(),
            0,
            &format!("{reader} {columns} --json"),
        );
        assert_eq!(report["listing"], expected);
    }
}

#[test]
fn error_about_another_kind_of_file_leads_to_one_that_works() {
    for (content, expected) in [
        (
            &b"\x1f\x8b\x08\0\0\0\0\0"[..],
            "compressed with gzip: unpack it",
        ),
        (b"PK\x03\x04\x14\0", "save the sheet as CSV"),
        (b"1\0,\x000\0,\0a\0", "as a CSV or a table in UTF-8"),
        (
            br#"[{"index":"logs","shard":"0"}]"#,
            "JSON with the fields index, shard, and not",
        ),
        (b"db,id,owner\nx,1,a", "The columns are: db, id, owner"),
    ] {
        for reader in READERS {
            let folder = with_input(content);
            let outcome = leasehold(folder.path(), reader).expect_code(1);
            assert_fits_80_columns(&outcome.wrapped_stderr);
            assert!(outcome.stderr.contains(expected), "{reader}: {outcome:?}");
            assert_eq!(file_names(folder.path()), ["input"]);
        }
    }
}

#[test]
fn page_does_not_keep_the_line_breaks_of_the_terminal() {
    let folder = with_input(TOPICS);
    let text = stdout_of(
        folder.path(),
        0,
        "compare input --rounds 5 --html page.html",
    );
    assert!(text.contains("as the\nholder."), "{text}");
    let page = fs::read_to_string(folder.path().join("page.html")).unwrap();
    assert!(page.contains("as the holder."), "{page}");
}

#[test]
fn outputs_of_running_systems_are_read() {
    for (name, expected) in [
        (
            "elasticsearch-8.15-relocating",
            "10 leases, 4 tables, 2 nodes",
        ),
        ("kafka-4.1-broker-down", "11 leases, 3 tables, 2 nodes"),
        ("kubectl-1.34", "10 leases, 5 tables, 10 nodes"),
        (
            "opensearch-2.19-search-replicas",
            "5 leases, 2 tables, 2 nodes",
        ),
    ] {
        let command = format!("compare tests/data/listings/{name}.txt --steps");
        let report = leasehold(env!("CARGO_MANIFEST_DIR"), &command).quiet_stdout();
        assert!(report.contains(expected), "{report}");
    }
}

#[test]
fn each_command_needs_lenient_for_a_listing_that_lacks_rows() {
    let (cut_off, _) = TOPICS.trim_end().rsplit_once('\n').unwrap();
    for reader in READERS {
        let folder = with_input(cut_off);
        let error = stderr_of(folder.path(), 1, reader);
        assert!(error.contains("add --lenient"), "{error}");
        assert_eq!(file_names(folder.path()), ["input"]);
        let warning = stderr_of(folder.path(), 0, &format!("{reader} --lenient"));
        assert!(warning.contains("but the file has only 23"), "{warning}");
    }
}

#[test]
fn imported_leases_get_the_expirations_of_our_driver() {
    let rows = (0..30).map(|index| {
        let expiration = 1_773_990_000 + [-500, 5, 40, 3_600][index % 4];
        format!("t,{index},n{},1773980000.5,{expiration}\n", index % 3)
    });
    let folder = with_input(rows.collect::<String>());
    let path = folder.path();
    stdout_of(path, 0, "encode input --format columnar -o batch.bin");
    fs::write(path.join("lines"), stdout_of(path, 0, "decode batch.bin")).unwrap();
    for file in ["input", "lines"] {
        stdout_of(path, 0, &format!("import {file} --data {file}.data"));
        let run = format!("run --data {file}.data --for 1m --speed max --listen 127.0.0.1:0");
        let run = stdout_of(path, 0, &run);
        assert!(
            run.contains("no outage") && run.contains("30 of 30"),
            "{run}"
        );
    }
}

#[test]
fn json_lines_are_imported_alone() {
    let folder = with_input("[]");
    let error = stderr_of(folder.path(), 2, "import input input");
    assert!(error.contains("import it without other files"), "{error}");
    assert_eq!(file_names(folder.path()), ["input"]);
}

#[test]
fn age_can_be_at_its_limit() {
    let folder = with_input(TOPICS);
    stdout_of(folder.path(), 0, "import input --age 50y");
}

#[test]
fn import_refuses_more_holders_than_a_cluster_can_have() {
    let rows: Vec<_> = (0..1_001)
        .map(|node| format!("1,{node},n{node}\n"))
        .collect();
    let folder = with_input(rows.concat());
    let error = stderr_of(folder.path(), 1, "import input");
    assert!(error.contains("1,001 holders"), "{error}");
    assert_eq!(file_names(folder.path()), ["input"]);
}

#[test]
#[ignore = "slow"]
fn endless_listing_is_refused_at_the_first_lease_above_the_limit() {
    let folder = folder();
    let mut reader = command(folder.path(), "compare -");
    reader
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = reader.spawn().unwrap();
    let mut input = child.stdin.take().unwrap();
    for table in 0.. {
        let rows: Vec<_> = (0..1_000)
            .map(|partition| format!("{table},{partition},a\n"))
            .collect();
        if input.write_all(rows.concat().as_bytes()).is_err() {
            break;
        }
    }
    let error = wait_for_outcome(child).expect_code(1).stderr;
    assert!(
        error.contains("line 4000001, more than 4,000,000 leases"),
        "{error}"
    );
}
