//! Helpers that several test binaries share.

#![allow(dead_code, reason = "each binary uses a part")]

pub mod browser;
pub mod cluster;
#[cfg(feature = "etcd")]
pub mod etcd;
pub mod exchange;
pub mod golden;
pub mod live;
pub mod load;
#[cfg(unix)]
pub mod processes;
#[cfg(feature = "etcd")]
pub mod proxy;
pub mod server;
pub mod slow_clients;
pub mod vectors;

use std::fmt::Display;
use std::path::Path;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use leasehold::internals::runtime::recovery;

/// Longest wait for a process or a thread. Busy machines are slow.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// Repeats an attempt until it succeeds. Fails with the last error after [`TIMEOUT`].
pub fn eventually<T, E: Display>(what: &str, mut attempt: impl FnMut() -> Result<T, E>) -> T {
    let start = Instant::now();
    loop {
        match attempt() {
            Ok(result) => return result,
            Err(error) => assert!(start.elapsed() < TIMEOUT, "{what}: {error}"),
        }
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Waits until a condition is true.
pub fn wait_until(what: &str, condition: impl Fn() -> bool) {
    eventually(what, || condition().then_some(()).ok_or("not yet"));
}

/// Waits until a `leasehold run` process has written its instance file.
pub fn wait_for_instance(data: &Path, process: &mut Child) -> recovery::Instance {
    eventually("the process writes its instance file", || {
        assert!(
            process.try_wait().unwrap().is_none(),
            "the process has ended"
        );
        let instance = recovery::Instance::read(data);
        let instance = instance.filter(|instance| instance.pid == process.id());
        instance.ok_or("there is none")
    })
}

/// A process. Dropping it kills the process.
pub struct RunningProcess(pub Child);

impl Drop for RunningProcess {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Sends a signal, such as `TERM`, to a process. On Linux, `STOP` returns when all its threads have stopped: on a
/// busy machine they can still answer requests after `kill` has ended.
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
