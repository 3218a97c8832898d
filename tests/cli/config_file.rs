//! `leasehold run --config` and its logs.

use std::fs;
use std::path::Path;
use std::process::Output;

use crate::support::program;

fn run(folder: &Path, settings: &str, arguments: &[&str]) -> (Output, String) {
    let file = folder.join("leasehold.toml");
    fs::write(&file, settings).unwrap();
    let mut command = program();
    command.arg("run").arg("--config").arg(&file);
    command.args(arguments).current_dir(folder);
    command.env_remove("RUST_LOG");
    let output = command.output().unwrap();
    let printed = [&output.stderr[..], &output.stdout].concat();
    (output, String::from_utf8(printed).unwrap())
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
    let (done, text) = run(folder.path(), SHORT, &[]);
    assert!(done.status.success(), "{text}");
    assert!(text.contains("20 of 20 partitions served"), "{text}");
    let (done, text) = run(folder.path(), SHORT, &["--tables", "6"]);
    assert!(done.status.success(), "{text}");
    assert!(text.contains("30 of 30 partitions served"), "{text}");
    // With a store in memory, no data directory is created.
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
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
            "layout: unknown variant `mid`, expected `full` or `delta`",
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
        let (refused, printed) = run(folder.path(), text, &[]);
        assert_eq!(refused.status.code(), Some(2), "{text}: {printed}");
        let place = format!("leasehold.toml:{line}: ");
        assert!(
            printed.contains(&place) && printed.contains(why),
            "{text}: {printed}"
        );
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }
    let mut command = program();
    let refused = command.args(["run", "--config", "none.toml"]);
    assert_eq!(refused.output().unwrap().status.code(), Some(2));
}

#[test]
fn json_log_has_one_object_per_line() {
    let folder = tempfile::tempdir().unwrap();
    let settings = format!("{SHORT}log-format = \"json\"\nlog = \"debug\"");
    let (done, text) = run(folder.path(), &settings, &[]);
    assert!(done.status.success(), "{text}");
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
    let elsewhere = ["--listen", "192.0.2.1:9", "--token-file", "token"];
    let (failed, text) = run(folder.path(), &settings, &elsewhere);
    assert_eq!(failed.status.code(), Some(1));
    let last: serde_json::Value = serde_json::from_str(text.lines().last().unwrap()).unwrap();
    assert_eq!(last["level"], "ERROR");
}
