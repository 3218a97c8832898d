//! `leasehold run` with outputs that are not read.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use leasehold_daemon::status::Status;
use leasehold_test_util::{RunningProcess, eventually, send_signal, wait_until};
use rustix::fs::OFlags;
use rustix::pty::{OpenptFlags, grantpt, ioctl_tiocgptpeer, openpt, unlockpt};
use rustix::termios::{Action, tcflow};

use crate::support::command::command;
use crate::support::stall::repeat_if_stalled;
use crate::support::wait_for_instance;

/// A pipe in which each write blocks.
fn full_pipe() -> (io::PipeReader, OwnedFd) {
    let (reader, writer) = io::pipe().unwrap();
    let mut options = File::options();
    let options = options.write(true);
    let options = options.custom_flags(OFlags::NONBLOCK.bits() as i32);
    let path = format!("/proc/self/fd/{}", writer.as_raw_fd());
    let mut filler = options.open(path).unwrap();
    while filler.write(b"\n").is_ok() {}
    (reader, writer.into())
}

/// Starts a process that writes both outputs to `output`. Returns when it has stored 20 batches.
fn start(data: &Path, output: OwnedFd, arguments: &[&str]) -> (RunningProcess, String) {
    let mut command = command(".", "run --listen 127.0.0.1:0 --tables 1 --data");
    command.arg(data).args(arguments);
    command.env("TERM", "xterm");
    command.stdout(output.try_clone().unwrap()).stderr(output);
    let mut process = RunningProcess(command.spawn().unwrap());
    let url = wait_for_instance(data, &mut process.0).url;
    wait_until("batches are stored", || {
        let status: Status = serde_json::from_str(&get(&url, "/v1/status")).unwrap();
        status.batches >= 20
    });
    (process, url)
}

fn get(url: &str, path: &str) -> String {
    let response = ureq::get(format!("{url}{path}")).call();
    response.unwrap().body_mut().read_to_string().unwrap()
}

fn terminate(mut process: RunningProcess) {
    send_signal(process.0.id(), "TERM");
    let status = eventually("the process ends", || {
        process.0.try_wait().unwrap().ok_or("it runs")
    });
    assert!(status.success(), "{status}");
}

#[test]
fn full_pipe_costs_only_log_lines() {
    let data = tempfile::tempdir().unwrap();
    let (_reader, writer) = full_pipe();
    let (process, url) = start(data.path(), writer, &["--speed", "max", "--log", "trace"]);
    wait_until("lines are dropped", || {
        let metrics = get(&url, "/metrics");
        let (_, value) = metrics
            .split_once("\nleasehold_log_lines_dropped_total ")
            .unwrap();
        !value.starts_with('0')
    });
    terminate(process);
}

#[test]
fn queued_lines_precede_the_summary() {
    // After the signal, the process waits only 2 s for its output to be read.
    repeat_if_stalled(|| {
        let data = tempfile::tempdir().unwrap();
        let (mut reader, writer) = full_pipe();
        let (process, _) = start(data.path(), writer, &["--speed", "50"]);
        send_signal(process.0.id(), "TERM");
        let mut text = String::new();
        reader.read_to_string(&mut text).unwrap();
        let parts = ["listening on", "terminated, ending", "of cluster time"];
        let positions = parts.map(|part| text.find(part).expect(part));
        assert!(positions.is_sorted(), "{}", text.trim());
    });
}

#[test]
fn stopped_terminal_blocks_nothing() {
    let data = tempfile::tempdir().unwrap();
    let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
    let controller = openpt(flags).unwrap();
    grantpt(&controller).unwrap();
    unlockpt(&controller).unwrap();
    let terminal = ioctl_tiocgptpeer(&controller, flags).unwrap();
    // The effect of Ctrl-S.
    tcflow(&terminal, Action::OOff).unwrap();
    terminate(start(data.path(), terminal, &["--speed", "50"]).0);
}
