//! The examples in docs/OPERATIONS.md and docs/RUN.md work.

use std::fs;
use std::io::Write;
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use crate::support::PROGRAM;
use crate::support::background::BackgroundProcess;
use crate::support::command::{command, run_command, stdout_of};
use crate::support::flags::SMALL_CLUSTER;
use crate::support::processes::Node;
use crate::support::stall::repeat_if_stalled;

const OPERATIONS: &str = include_str!("../../docs/OPERATIONS.md");

/// The first code block of a document in a language.
fn code_block(document: &'static str, language: &str) -> &'static str {
    let begin = document.split(&format!("```{language}\n")).nth(1).unwrap();
    begin.split("```").next().unwrap()
}

#[test]
fn config_file_is_valid() {
    let folder = tempfile::tempdir().unwrap();
    let settings = code_block(include_str!("../../docs/RUN.md"), "toml");
    fs::write(folder.path().join("leasehold.toml"), settings).unwrap();
    let run = "run --tables 4 --speed max --for 5s --listen 127.0.0.1:0 --config leasehold.toml";
    stdout_of(folder.path(), 0, run);
}

#[test]
#[ignore = "needs systemd-analyze"]
fn systemd_units_are_valid() {
    let units: Vec<_> = OPERATIONS.split("```ini\n").skip(1).collect();
    assert_eq!(units.len(), 2);
    for unit in units {
        verify_unit(
            &[
                unit.split("```").next().unwrap(),
                include_str!("../../docs/hardening.conf"),
            ]
            .concat(),
        );
    }
}

/// Runs the commands that systemd runs before and after each process.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn systemd_units_restart_at_once_and_pause_only_after_a_short_life() {
    for unit in OPERATIONS.split("```ini\n").skip(1) {
        let setting = |name: &str| {
            let mut lines = unit.lines().take_while(|line| *line != "```");
            let value = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
            value.unwrap()
        };
        assert_eq!(setting("RestartSec"), "100ms");
        assert_eq!(setting("StartLimitIntervalSec"), "0");
        let folder = tempfile::tempdir().unwrap();
        let directory = format!("/run/{}", setting("RuntimeDirectory"));
        let output_after = |life: &str| {
            let script = format!(
                "{}; {life}; {}",
                setting("ExecStartPre"),
                setting("ExecStopPost")
            );
            let script = script
                .replace(&directory, ".")
                .replace("-exec", "-exec echo");
            let mut shell = Command::new("sh");
            let output = run_command(shell.args(["-c", &script]).current_dir(&folder));
            output.expect_code(0).both_outputs()
        };
        assert_eq!(output_after("sleep 1.1"), "");
        repeat_if_stalled(|| assert_eq!(output_after("true"), "sleep 1\n"));
    }
}

/// `systemctl restart` starts the next driver only when this one has ended.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn slow_clients_do_not_delay_the_end_of_a_driver() {
    repeat_if_stalled(|| {
        let mut driver =
            BackgroundProcess::start(&mut command(".", &format!("driver {SMALL_CLUSTER}")));
        let url = driver.wait_for_log("listening on ");
        let mut client = TcpStream::connect(url.trim_start_matches("http://")).unwrap();
        client.write_all(b"GET /v1/sta").unwrap();
        let node = Node::start_at(&url, "a", &[]);
        node.until_serving("it serves", |groups| groups == 25);
        node.signal("STOP");
        let start = Instant::now();
        driver.signal("TERM");
        assert_eq!(driver.wait(), 0);
        let time = start.elapsed();
        assert!(time < Duration::from_secs(1), "{time:?}");
    });
}

fn verify_unit(unit: &str) {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("leasehold.service");
    let unit = unit.replace("/usr/bin/leasehold", PROGRAM);
    // systemd-analyze complains about users that do not exist.
    fs::write(&file, unit.replace("User=leasehold", "User=root")).unwrap();
    let mut verify = Command::new("systemd-analyze");
    verify.args(["verify", "--man=no"]).arg(&file);
    let text = run_command(&mut verify).expect_code(0).both_outputs();
    assert!(
        !text.lines().any(|line| line.contains("leasehold")),
        "{text}"
    );
}

#[test]
#[cfg_attr(not(unix), ignore = "needs Unix")]
fn restore_rehearsal_succeeds_and_removes_its_files() {
    let folder = tempfile::tempdir().unwrap();
    stdout_of(
        folder.path(),
        0,
        "run --tables 4 --speed max --for 1m --listen 127.0.0.1:0",
    );
    let programs = Path::new(PROGRAM).parent().unwrap().display().to_string();
    let path = format!("{programs}:{}", std::env::var("PATH").unwrap());
    let mut rehearsal = Command::new("bash");
    rehearsal
        .args(["-c", code_block(OPERATIONS, "bash")])
        .env("PATH", path)
        .env("TMPDIR", folder.path());
    let text = run_command(rehearsal.current_dir(folder.path()))
        .expect_code(0)
        .both_outputs();
    assert!(text.contains("no outage"), "{text}");
    let files = fs::read_dir(folder.path()).unwrap().count();
    assert_eq!(files, 1, "only the original data directory is left");
}
