//! `leasehold decode`, `encode`, `inspect` and `compare`.

use std::io::Read;
use std::path::PathBuf;
use std::process::Stdio;

use leasehold_format::codec::samples::Sample;
use leasehold_format::codec::{self, Format};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::ids::NodeName;
use leasehold_format::model::lease::Lease;
use leasehold_format::model::workload::Workload;
use leasehold_test_util::vectors::{malformed, vectors};
use serde_json::Value;

use crate::support::command::{Outcome, command, run_with_input, wait_for_outcome};
use crate::support::reports::assert_load_is_judged;

fn run(arguments: &[&str], input: &[u8]) -> Outcome {
    run_with_input(&mut command(".", arguments), input)
}

/// The exit code and the error of a failed command.
fn failure_of(output: Outcome) -> (i32, String) {
    assert!(output.stdout.is_empty());
    assert!(!output.stderr.contains("panicked"), "{output:?}");
    (output.code, output.stderr)
}

fn lines(leases: &[Lease]) -> Vec<u8> {
    let lines = leases
        .iter()
        .map(|lease| serde_json::to_string(lease).unwrap() + "\n");
    lines.collect::<String>().into_bytes()
}

#[test]
fn stored_record_is_decoded_like_its_payload() {
    let leases = vectors()[4].leases.clone();
    let arguments = ["encode", "--record", "--format", "compact-v1-tables-only"];
    let mut record = run(&arguments, &lines(&leases)).expect_code(0).stdout;
    assert_eq!(
        run(&["decode"], &record).expect_code(0).stdout,
        lines(&leases)
    );
    let inspected: Value = serde_json::from_slice(
        &run(&["inspect", "-", "--json"], &record)
            .expect_code(0)
            .stdout,
    )
    .unwrap();
    assert_eq!(inspected["stored_record"], true);
    assert_eq!(inspected["format"], "compact-v1-tables-only");
    assert_eq!(inspected["leases"], leases.len());
    let parts = inspected["parts"].as_array().unwrap().iter();
    let sum: u64 = parts.map(|part| part["bytes"].as_u64().unwrap()).sum();
    assert_eq!(sum, record.len() as u64);
    let last = record.len() - 1;
    record[last] ^= 1;
    let (code, error) = failure_of(run(&["decode"], &record));
    assert!(code == 1 && error.contains("checksum"), "{error}");
}

#[test]
fn inspect_shows_the_size_of_each_part() {
    let reference = codec::encode(Format::CompactV2, &Workload::Reference.generate()).unwrap();
    let text = run(&["inspect", "-"], &reference)
        .expect_code(0)
        .stdout_text();
    for expected in ["compact-v2", "25,000", "126,504", "1,000", "start logicals"] {
        assert!(text.contains(expected), "no {expected} in\n{text}");
    }
    assert!(text.lines().all(|line| line.len() <= 80), "{text}");
}

#[test]
fn errors_name_the_position_in_malformed_files() {
    for case in malformed() {
        for command in [&["decode"][..], &["inspect", "-"], &["compare", "-"]] {
            if case.expect == "error" {
                let (code, error) = failure_of(run(command, &case.bytes()));
                assert_eq!(code, 1, "{}: {error}", case.name);
                // `compare` also reads text, so an empty input is a file without leases.
                let start = match (command[0], case.bytes().len()) {
                    ("compare", 0) => "error: standard input: no leases",
                    (_, 0) => "error: standard input: it is empty",
                    _ => "error: standard input: byte ",
                };
                assert!(error.starts_with(start), "{error}");
            }
        }
    }
}

#[test]
fn error_for_a_wrong_format_names_the_actual_one() {
    let batch = Workload::Steady.generate();
    for written in Format::ALL {
        let payload = codec::encode(written, &batch).unwrap();
        let record = codec::record::encode_record(written, &payload).unwrap();
        for requested in Format::ALL {
            // A batch without zones is also valid in compact-v1.
            let is_compatible =
                (requested, written) == (Format::CompactV1, Format::CompactV1TablesOnly);
            if requested == written || is_compatible {
                continue;
            }
            for bytes in [&payload, &record] {
                let (code, error) =
                    failure_of(run(&["decode", "--format", requested.name()], bytes));
                let expected = format!("this is {written}, not {requested}\n");
                assert!(
                    code == 1 && error.ends_with(&expected),
                    "{expected}: {error}"
                );
            }
        }
    }
    for requested in Format::ALL {
        for (magic, name) in [
            (codec::delta::MAGIC, "a delta frame"),
            (codec::record::MAGIC, "a stored record"),
        ] {
            let error = codec::decode_as(requested, &magic).unwrap_err().to_string();
            assert!(
                error.contains(&format!("this is {name}, not {requested}")),
                "{error}"
            );
        }
    }
}

#[test]
fn lease_without_holder_is_refused() {
    let single = vectors()
        .into_iter()
        .find(|v| v.name == "single_table")
        .unwrap();
    let mut naive = single.bytes(Format::Naive).unwrap();
    // Name and id of the holder, with their lengths, after the count and 18 bytes of the lease.
    naive.splice(22..22 + 4 + 11 + 4 + 36, [0xFF; 8]);
    // Version 2, times, no names, no nodes; a table with one partition, whose lease is accepted.
    let compact = b"\x02\xef\xbe\x43\x0a\x01\x01\x01\x01\x02\x02\x02\x01\x01\x02\x01\x01";
    for bytes in [&naive[..], compact] {
        let (code, error) = failure_of(run(&["decode"], bytes));
        assert!(
            code == 1 && error.contains("the lease has no holder"),
            "{error}"
        );
    }
}

#[test]
fn compact_v1_refuses_nine_ids_under_eight_names() {
    let vectors = vectors();
    let vector = vectors
        .iter()
        .find(|v| v.name == "restart_names_8_ids_9")
        .unwrap();
    let text = lines(&vector.leases);
    for format in ["compact-v1", "compact"] {
        let (code, error) = failure_of(run(&["encode", "--format", format], &text));
        assert_eq!(code, 1);
        assert!(
            error.contains("8 ids") && error.contains("compact-v2"),
            "{error}"
        );
    }
    let written = run(&["encode", "--format", "compact-v2"], &text)
        .expect_code(0)
        .stdout;
    assert_eq!(Some(written), vector.bytes(Format::CompactV2));
}

#[test]
fn errors_name_the_line_and_field() {
    let good = String::from_utf8(lines(&vectors()[1].leases)).unwrap();
    let good = good.trim();
    let other = good.replace("\"partition_id\":0", "\"partition_id\":1");
    for (from, to, expected) in [
        (
            "\"partition_id\":0",
            "\"partition_id\":-1",
            "group: partition -1",
        ),
        ("\"accepted\":true", "\"accepted\":1", "accepted: "),
        ("\"accepted\":true,", "", "missing field `accepted`"),
        (
            "{\"group\"",
            "{\"more\":1,\"group\"",
            "unknown field `more`",
        ),
        ("1111-a0a0", "1111-g0g0", "holder_id: "),
        ("1729500000000", "140737488355328", "start: physical time"),
        ("\"logical\":0", "\"logical\":65536", "start: "),
        ("{\"group\"", "[\"group\"", "not a JSON object"),
    ] {
        let bad = good.replacen(from, to, 1);
        // Empty lines are skipped, but counted.
        let text = format!("{other}\n\n\n{bad}\n");
        let (code, error) = failure_of(run(&["encode", "--format", "naive"], text.as_bytes()));
        assert_eq!(code, 1);
        let expected = format!("standard input: line 4, {expected}");
        assert!(error.contains(&expected), "{expected}: {error}");
    }
    let twice = format!("{good}\n{other}\n{good}\n");
    let (_, error) = failure_of(run(&["encode", "--format", "naive"], twice.as_bytes()));
    let expected = "line 3, group: table/1/0 has a lease on line 1 already";
    assert!(error.contains(expected), "{error}");
}

#[test]
fn leases_are_read_as_other_programs_write_them() {
    let leases = vectors()[4].leases.clone();
    let indented = leases
        .iter()
        .map(|lease| serde_json::to_string_pretty(lease).unwrap() + "\r\n");
    let indented: String = indented.collect();
    let utf16 = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for command in [
        &["encode", "--format", "compact"][..],
        &["compare", "-", "--steps"],
    ] {
        let expected = run(command, &lines(&leases)).expect_code(0).stdout;
        for input in [
            indented.clone().into_bytes(),
            serde_json::to_vec_pretty(&leases).unwrap(),
            utf16(&format!("\u{feff}{indented}")),
        ] {
            assert_eq!(run(command, &input).expect_code(0).stdout, expected);
        }
        let array = serde_json::to_string(&leases).unwrap();
        for (input, expected) in [
            (array.trim_end_matches(']'), "line 1, expected `,` or `]`"),
            (
                "\n{\n  \"accepted\" true",
                "line 2, expected `:` at line 3, column 14",
            ),
            ("[ {\"accepted\" true", "line 1, column 15: expected `:`"),
        ] {
            let (code, error) = failure_of(run(command, input.as_bytes()));
            assert!(code == 1 && error.contains(expected), "{error}");
        }
    }
}

#[test]
fn missing_leases_and_implausible_times_are_reported() {
    let encode = ["encode", "--format", "compact"];
    for input in ["", "\u{feff}\r\n"] {
        let (code, error) = failure_of(run(&encode, input.as_bytes()));
        assert!(code == 1 && error.contains("it is empty"), "{error}");
    }
    let good = String::from_utf8(lines(&vectors()[1].leases)).unwrap();
    let in_seconds = good.replace("1729500000000", "1729500000");
    for command in [&encode, &["compare", "-", "--steps"]] {
        for (input, expected) in [
            ("[]", "no leases"),
            (&in_seconds, "start of table/1/0 is 1970"),
        ] {
            let output = run(command, input.as_bytes());
            let warning = output.stderr;
            assert!(output.code == 0 && warning.contains(expected), "{warning}");
        }
    }
}

#[test]
fn output_file_is_replaced_atomically() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("batch.bin");
    std::fs::write(&path, "old").unwrap();
    let out = path.to_str().unwrap();
    let kept = ["encode", "--format", "compact-v1-tables-only", "-o", out];
    let (code, error) = failure_of(run(&kept, &lines(&vectors()[1].leases)));
    assert!(code == 1 && error.contains("--force"), "{error}");
    let arguments = [&kept[..], &["--force"]].concat();
    let zones = vectors()
        .into_iter()
        .find(|v| v.name == "zone_only")
        .unwrap();
    let (code, error) = failure_of(run(&arguments, &lines(&zones.leases)));
    assert!(code == 1 && error.contains("zones"), "{error}");
    assert_eq!(std::fs::read(&path).unwrap(), b"old");
    let vector = &vectors()[1];
    run(&arguments, &lines(&vector.leases)).expect_code(0);
    let expected = vector.bytes(Format::CompactV1TablesOnly);
    assert_eq!(std::fs::read(&path).ok(), expected);
    let missing = folder.path().join("no such folder").join("batch.bin");
    let arguments = [
        "encode",
        "--format",
        "naive",
        "-o",
        missing.to_str().unwrap(),
    ];
    let (code, error) = failure_of(run(&arguments, b""));
    assert!(code == 1 && error.contains("no such folder"), "{error}");
    let names: Vec<PathBuf> = std::fs::read_dir(folder.path())
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    assert_eq!(names, [path], "no temporary file remains");
}

#[test]
fn invalid_arguments_exit_with_code_2() {
    for arguments in [
        &[][..],
        &["nonsense"],
        &["encode"],
        &["encode", "--format", "compact-v9"],
        &["decode", "--format", "dense"],
        &["inspect", "x", "--revision", "3"],
        &["inspect", "--revision", "3"],
        &["inspect", "--raw"],
        &["decode", "--revision", "3"],
        &["decode", "x", "--data", "y"],
        &["compare", "--workload", "unknown"],
        &["compare", "--workload", "run", "--tables", "3"],
        &["compare", "--nodes", "0"],
        &["compare", "--age", "99999y"],
        &["compare", "--rounds", "4"],
        &["compare", "--tables", "1000000", "--partitions", "1000"],
    ] {
        let (code, error) = failure_of(run(arguments, b""));
        assert_eq!(code, 2, "{arguments:?}: {error}");
    }
    let (code, error) = failure_of(run(&["decode", "/no/such/file"], b""));
    assert!(code == 1 && error.contains("/no/such/file"), "{error}");
}

#[test]
fn closed_pipe_is_not_an_error() {
    let batch = codec::encode(Format::CompactV2, &Workload::Reference.generate()).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("batch.bin");
    std::fs::write(&path, batch).unwrap();
    let mut child = command(".", &["decode", path.to_str().unwrap()])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut stdout = child.stdout.take().unwrap();
    stdout.read_exact(&mut [0; 100]).unwrap();
    drop(stdout);
    let output = wait_for_outcome(child);
    assert_eq!(output.code, 0, "{output:?}");
    assert_eq!(output.stderr, "");
}

fn compare(arguments: &[&str], input: &[u8]) -> Value {
    let arguments = [&["compare", "--json"], arguments].concat();
    serde_json::from_slice(&run(&arguments, input).expect_code(0).stdout).unwrap()
}

fn entry<'a>(compared: &'a Value, format: &str) -> &'a Value {
    let formats = compared["formats"].as_array().unwrap();
    formats
        .iter()
        .find(|entry| entry["format"] == format)
        .unwrap()
}

#[test]
fn compare_has_the_sizes_that_reference_was_fitted_to() {
    let compared = compare(&["--workload", "reference"], b"");
    assert_eq!(compared["leases"], 25_000);
    assert_eq!(compared["is_fitted_to_ticket"], true);
    assert!(compared["rounds"].is_u64() && compared["machine_was_busy"].is_boolean());
    assert_eq!(compared["version"], env!("CARGO_PKG_VERSION"));
    humantime::parse_rfc3339(compared["date"].as_str().unwrap()).unwrap();
    assert_ne!(compared["processor"].as_str().unwrap(), "");
    for (format, bytes) in [
        ("naive", 4_712_658u64),
        ("compact-v1-tables-only", 126_503),
        ("compact-v1", 126_504),
        ("compact-v2", 126_504),
    ] {
        let entry = entry(&compared, format);
        assert_eq!(entry["bytes"], bytes);
        for time in ["encode_us", "decode_us"] {
            for figure in ["min", "median"] {
                assert!(entry[time][figure].is_f64());
            }
            let has_many_rounds = compared["rounds"].as_u64() >= Some(100);
            assert_eq!(entry[time]["p99"].is_f64(), has_many_rounds);
        }
    }
    assert_eq!(entry(&compared, "naive")["ratio_to_naive"], 1.0);
    let compressed = entry(&compared, "compact-v2+zstd");
    assert!(compressed["bytes"].as_u64().unwrap() < 126_504);
    // `plan` gives the bytes per day, for a cluster whose leases differ from the generated ones.
    assert!(!compared.to_string().contains("per_day"));
}

#[test]
fn compare_and_run_agree_about_a_new_cluster() {
    let compared = compare(&["--workload", "steady", "--age", "0s"], b"");
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let data = data.to_str().unwrap();
    let new_cluster = ["--speed", "max", "--for", "10m", "--listen", "127.0.0.1:0"];
    run(
        &[
            &["run", "--format", "columnar", "--data", data][..],
            &new_cluster,
        ]
        .concat(),
        b"",
    )
    .expect_code(0);
    // Three snapshots with their deltas, after the first grants.
    let sizes = run(&["sizes", "--since", "8m", "--json", "--data", data], b"")
        .expect_code(0)
        .stdout;
    let stored = &serde_json::from_slice::<Value>(&sizes).unwrap()["summary"];
    let is_close = |compared: &Value, stored: &Value| {
        let ratio = compared.as_f64().unwrap() / stored.as_f64().unwrap();
        assert!((0.95..1.05).contains(&ratio), "{compared} and {stored}");
    };
    let delta = &compared["delta"]["renewals"][0];
    let per_batch = |field: &str| {
        let [bytes, batches] = [field, "rows"].map(|name| stored[name].as_f64().unwrap());
        Value::from(bytes / batches)
    };
    is_close(&delta["mean_renewal_bytes"], &per_batch("record_bytes"));
    is_close(
        &entry(&compared, "naive")["bytes"],
        &per_batch("naive_bytes"),
    );
}

#[test]
fn compare_reads_json_lines_and_csv() {
    let table = |input: &[u8]| {
        run(&["compare", "-", "--steps"], input)
            .expect_code(0)
            .stdout_text()
    };
    // In `naive`, the first byte of 123 leases is `{`.
    let leases: Vec<_> = Sample::ALL[0]
        .batch()
        .unwrap()
        .owned_leases()
        .take(123)
        .collect();
    let batch = leasehold::LeaseBatch::from_leases(&leases).unwrap();
    let stored = leasehold::encode(Format::Naive, &batch).unwrap();
    assert_eq!(
        table(&run(&["decode"], &stored).expect_code(0).stdout),
        table(&stored)
    );
    let csv = b"a,0,n1,2026-03-20 09:00,2026-03-21\na,1,n2,2026-03-20 11:00,2026-03-21\n";
    assert!(table(csv).contains("2 leases, 1 table, 2 nodes, granted within 2h"));
    for (input, expected) in [
        ("\n{\"start\":1}", "line 2, start: "),
        ("a,,n1,1,2", "line 1, partition: "),
    ] {
        let (code, error) = failure_of(run(&["compare", "-"], input.as_bytes()));
        assert!(code == 1 && error.contains(expected), "{error}");
    }
}

#[test]
#[ignore = "slow"]
fn compare_shows_octets_against_json() {
    let compared = compare(&["--sketches"], b"");
    let (cases, _) = compared["sketches"].as_array().unwrap().as_chunks();
    assert_eq!(cases.len(), 8);
    for [json, octet] in cases {
        assert_load_is_judged(octet);
        assert!(json["encoding"] == "json" && octet["encoding"] == "octet");
        let [json, octet] = [json, octet].map(|case| case["bytes"].as_u64().unwrap());
        assert!(5 * octet < 4 * json, "octet: {octet} bytes, JSON: {json}");
    }
    assert_eq!(
        failure_of(run(&["compare", "--sketches", "--leases", "5"], b"")).0,
        2
    );
}

#[test]
fn compare_accepts_all_samples() {
    let help = run(&["compare", "--help"], b"")
        .expect_code(0)
        .stdout_text();
    let (_, error) = failure_of(run(&["compare", "--workload", "unknown"], b""));
    for sample in Sample::ALL {
        assert!(help.contains(sample.name()) && error.contains(sample.name()));
    }
    let compared = compare(&["--workload", "restart-storm"], b"");
    assert_eq!(compared["leases"], 500);
    let bytes = entry(&compared, "columnar")["bytes"].as_u64();
    assert!(bytes > compared["entropy_bytes"].as_u64());
}

#[test]
fn compare_reports_formats_that_do_not_support_the_leases() {
    let vectors = vectors();
    let zones = vectors.iter().find(|v| v.name == "table_and_zone").unwrap();
    let compared = compare(&["-"], &zones.bytes(Format::CompactV2).unwrap());
    for format in ["naive", "naive+zstd", "compact-v1-tables-only"] {
        let error = entry(&compared, format)["error"].as_str().unwrap();
        assert!(error.contains("zone"), "{error}");
    }
    assert!(entry(&compared, "compact-v1")["error"].is_null());
    let planned = [
        "--tables",
        "3",
        "--partitions",
        "2",
        "--nodes",
        "12",
        "--churn",
        "100",
    ];
    let planned = compare(&planned, b"");
    assert_eq!(planned["leases"], 6);
    let empty = compare(&["-"], &[0, 0, 0, 0]);
    assert!(entry(&empty, "naive")["bytes_per_lease"].is_null());
}

#[cfg(unix)]
#[test]
fn output_can_be_a_link_or_a_pipe() {
    use std::process::Command;

    use crate::support::background::BackgroundProcess;
    use crate::support::command::run_command;

    let folder = tempfile::tempdir().unwrap();
    let at = |name: &str| folder.path().join(name);
    let leases = "{\"group\":{\"kind\":\"table\",\"object_id\":1,\"partition_id\":0},\
        \"holder_name\":\"a\",\"holder_id\":\"11111111-1111-1111-a0a0-a0a0a0a0a0a1\",\
        \"start\":{\"physical\":5,\"logical\":0},\"expiration\":{\"physical\":9,\"logical\":0},\
        \"accepted\":true,\"prolongable\":true,\"proposed_candidate\":null}\n";
    std::fs::write(at("leases"), leases).unwrap();
    let encode = |output: &str| {
        let mut command = command(".", "encode --format compact-v2 --force");
        command.arg(at("leases")).arg("-o").arg(at(output));
        command
    };
    run_command(&mut encode("plain")).expect_code(0);
    let expected = std::fs::read(at("plain")).unwrap();

    std::fs::write(at("target"), "old").unwrap();
    std::os::unix::fs::symlink(at("target"), at("link")).unwrap();
    run_command(&mut encode("link")).expect_code(0);
    assert!(at("link").is_symlink());
    assert_eq!(std::fs::read(at("target")).unwrap(), expected);

    let made = Command::new("mkfifo").arg(at("pipe")).status();
    assert!(made.unwrap().success());
    let mut writer = BackgroundProcess::start(&mut encode("pipe"));
    assert_eq!(std::fs::read(at("pipe")).unwrap(), expected);
    assert_eq!(writer.wait(), 0);
}

#[test]
fn small_batch_that_would_be_huge_in_naive_is_refused() {
    let mut leases: Vec<_> = Workload::Steady.with_tables(800).owned_leases().collect();
    let name: NodeName = "z".repeat(60_000).as_str().into();
    for lease in &mut leases {
        lease.holder_name = name.clone();
    }
    let batch = LeaseBatch::from_leases(&leases).unwrap();
    assert!(codec::encode(Format::Naive, &batch).is_err());
    let compact = codec::encode(Format::Compact, &batch).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().to_str().unwrap();
    for arguments in [
        ["compare", "-", "--all"],
        ["compare", "-", "--steps"],
        ["import", "--data", data],
    ] {
        let output = run(&arguments, &compact);
        let error = output.expect_code(1).stderr;
        assert!(error.contains("names are too long"), "{error}");
    }
}
