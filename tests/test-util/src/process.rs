//! Child processes, and signals to them.

use std::io::Read;
use std::process::{Child, Command, ExitStatus};
use std::time::Duration;

use crate::wait::wait_until;

/// Time in which a thread that prints the log of a dead process can print the last lines.
const LAST_LINES_TIME: Duration = Duration::from_millis(500);

/// A process. Dropping it kills the process. If the test is failing and the process has already
/// ended, dropping it prints the exit code or the signal.
pub struct RunningProcess(pub Child);

impl RunningProcess {
    /// Waits until the process ends, and returns its exit code. Fails the test if a signal has
    /// killed the process.
    #[track_caller]
    pub fn wait(&mut self) -> i32 {
        let status = self.0.wait().unwrap();
        let Some(code) = status.code() else {
            panic!("process {} ended with {status}", self.0.id());
        };
        code
    }

    /// Kills the process, and waits until it has ended. Fails the test if another signal has
    /// already killed the process.
    #[track_caller]
    pub fn kill(&mut self) {
        self.0.kill().unwrap();
        let status = self.0.wait().unwrap();
        assert!(
            status.code().is_some() || is_sigkill(status),
            "process {} ended with {status}",
            self.0.id()
        );
    }

    fn print_exit(&mut self, status: ExitStatus) {
        let mut unread = Vec::new();
        if let Some(stderr) = &mut self.0.stderr {
            let _ = stderr.read_to_end(&mut unread);
        }
        std::thread::sleep(LAST_LINES_TIME);
        println!("Process {} had ended with {status}.", self.0.id());
        print!("{}", String::from_utf8_lossy(&unread));
    }
}

impl Drop for RunningProcess {
    fn drop(&mut self) {
        let has_ended = matches!(self.0.try_wait(), Ok(Some(_)));
        let _ = self.0.kill();
        let Ok(status) = self.0.wait() else { return };
        // A dying process closes its sockets before `try_wait` sees its end, but it keeps its own
        // exit status.
        if std::thread::panicking() && (has_ended || !is_sigkill(status)) {
            self.print_exit(status);
        }
    }
}

/// Whether `Child::kill` ends a process with this status.
#[cfg(unix)]
fn is_sigkill(status: ExitStatus) -> bool {
    use std::os::unix::process::ExitStatusExt;

    const SIGKILL: i32 = 9;
    status.signal() == Some(SIGKILL)
}

/// Whether `Child::kill` ends a process with this status.
#[cfg(not(unix))]
fn is_sigkill(status: ExitStatus) -> bool {
    status.code() == Some(1)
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
