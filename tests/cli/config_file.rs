//! `leasehold run --config` and its logs.

use std::fs;
use std::path::Path;

use crate::support::command::{command, run_command, stdout_of};

/// Returns the exit code and both outputs.
fn run(folder: &Path, settings: &str, arguments: &[&str]) -> (i32, String) {
    let file = folder.join("leasehold.toml");
    fs::write(&file, settings).unwrap();
    let output = run_command(command(folder, "run --config").arg(&file).args(arguments));
    (output.code, output.both_outputs())
}

const SHORT: &str = r#"
scenario = "steady"
tables = 4
partitions = 5
store = "memory"
listen = "127.0.0.1:0"
speed = "max"
for = "20s"
"#;

#[test]
fn arguments_override_the_config_file() {
    let folder = tempfile::tempdir().unwrap();
    let (code, text) = run(folder.path(), SHORT, &[]);
    assert_eq!(code, 0, "{text}");
    assert!(text.contains("20 of 20 partitions served"), "{text}");
    let (code, text) = run(folder.path(), SHORT, &["--tables", "6"]);
    assert_eq!(code, 0, "{text}");
    assert!(text.contains("30 of 30 partitions served"), "{text}");
    // With a store in memory, no data directory is created.
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
}

#[test]
fn names_of_values_can_have_any_letter_case() {
    let folder = tempfile::tempdir().unwrap();
    let settings = SHORT.replace("memory", "Memory").replace("max", "MAX");
    let (code, text) = run(folder.path(), &(settings + "log-format = 'JSON'"), &[]);
    assert_eq!(code, 0, "{text}");
    assert!(text.lines().all(|line| line.starts_with('{')), "{text}");
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);

    let encode = "encode tests/data/leases.csv --format NAIVE -o";
    let batch = folder.path().join("batch.bin");
    let output = run_command(command(".", encode).arg(&batch));
    assert_eq!(output.code, 0, "{}", output.both_outputs());
    assert_eq!(fs::read(batch).unwrap().len(), 532);

    let report = stdout_of(".", 0, "compare --workload Ignite --rounds 5");
    assert!(report.contains("ignite"), "{report}");
}

#[test]
fn errors_name_the_line_of_the_config_file() {
    let folder = tempfile::tempdir().unwrap();
    for (text, line, why) in [
        ("\ntabels = 4", 2, "did you mean `tables`?"),
        (
            "tables = 4\nspeed = \"warp\"",
            2,
            "speed: `warp` is not a speed",
        ),
        ("tables = -1", 1, "tables: "),
        (
            "store = \"tape\"",
            1,
            "store: expected sled, memory or etcd",
        ),
        (
            "listen = \"here\"",
            1,
            "listen: expected an IP address and a port",
        ),
        ("exchange-compression = 'zip'", 1, "`fast`"),
        ("for = 3", 1, "for: "),
        ("[run]\ntables = 4", 1, "there is no setting `run`"),
        ("config = \"other\"", 1, "there is no setting `config`"),
        ("help = true", 1, "there is no setting `help`"),
        (
            "# x\n\nlayout = \"mid\"",
            3,
            "layout: `mid` is not one of `full`, `delta`",
        ),
        (
            "allow-faults = \"yes\"",
            1,
            "allow-faults: expected true or false, got string",
        ),
        (
            "speed = true",
            1,
            "speed: expected a string or a number, got boolean",
        ),
        (
            "speed = [\"max\"]",
            1,
            "speed: expected a string or a number, got array",
        ),
        ("tables = 4\ntables = 5", 2, "duplicate key"),
        ("tables = 4\nspeed = ", 2, ""),
    ] {
        let (code, printed) = run(folder.path(), text, &[]);
        assert_eq!(code, 2, "{text}: {printed}");
        let place = format!("leasehold.toml:{line}: ");
        assert!(
            printed.contains(&place) && printed.contains(why),
            "{text}: {printed}"
        );
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }
    stdout_of(".", 2, "run --config none.toml");
}

#[test]
fn json_log_has_one_object_per_line() {
    let folder = tempfile::tempdir().unwrap();
    let settings = format!("{SHORT}log-format = \"json\"\nlog = \"debug\"");
    let (code, text) = run(folder.path(), &settings, &[]);
    assert_eq!(code, 0, "{text}");
    let lines: Vec<serde_json::Value> = text
        .lines()
        .map(|line| serde_json::from_str(line).expect(line))
        .collect();
    assert!(lines.len() > 10);
    for line in &lines {
        assert!(line["timestamp"].is_string() && line["level"].is_string());
    }
    let stored = lines.iter().find(|line| line["message"] == "batch stored");
    assert!(stored.unwrap()["record_bytes"].is_u64());
    let last = lines.last().unwrap()["message"].as_str().unwrap();
    assert!(last.contains("20 of 20 partitions served"), "{last}");
    // The final error is also a JSON object.
    fs::write(folder.path().join("token"), "0123456789abcdef").unwrap();
    let elsewhere = [
        "--listen",
        "192.0.2.1:9",
        "--token-file",
        "token",
        "--insecure-transport",
    ];
    let (code, text) = run(folder.path(), &settings, &elsewhere);
    assert_eq!(code, 1);
    let last: serde_json::Value = serde_json::from_str(text.lines().last().unwrap()).unwrap();
    assert_eq!(last["level"], "ERROR");
}
