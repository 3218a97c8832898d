//! Child processes, and signals to them.

use std::process::{Child, Command};

use crate::wait::wait_until;

/// A process. Dropping it kills the process.
pub struct RunningProcess(pub Child);

impl Drop for RunningProcess {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Sends a signal, such as `TERM`, to a process. Needs Unix. On Linux, `STOP` returns when all its
/// threads have stopped: on a busy machine they can still answer requests after `kill` has ended.
pub fn send_signal(pid: u32, name: &str) {
    // The program `kill` is not installed everywhere.
    let status = Command::new("sh")
        .args(["-c", &format!("kill -{name} {pid}")])
        .status();
    assert!(status.unwrap().success());
    if cfg!(target_os = "linux") && name == "STOP" {
        wait_until("all threads have stopped", || is_stopped(pid));
    }
}

/// Whether a signal has stopped all threads of a process. Reads `/proc`.
fn is_stopped(pid: u32) -> bool {
    let mut threads = std::fs::read_dir(format!("/proc/{pid}/task")).unwrap();
    threads.all(|thread| {
        // A thread that has just ended has no status, and is not listed in the next call.
        let status = thread.and_then(|thread| std::fs::read(thread.path().join("status")));
        status.is_ok_and(|status| String::from_utf8_lossy(&status).contains("State:\tT"))
    })
}
