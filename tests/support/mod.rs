//! Helpers for the tests of the whole program. The crate in `tests/test-util` has those that all
//! crates use.

#![allow(dead_code, reason = "each binary uses a part")]

pub mod background;
pub mod browser;
pub mod cluster;
pub mod command;
pub mod exchange;
pub mod flags;
pub mod folders;
pub mod ignite;
pub mod live;
pub mod load;
pub mod owner;
pub mod pages;
pub mod processes;
pub mod reports;
pub mod roles;
pub mod server;
pub mod slow_clients;
pub mod stall;
#[cfg(target_os = "linux")]
pub mod terminal;

use std::path::Path;
use std::process::{Child, Command};

use leasehold_daemon::recovery;
use leasehold_test_util::eventually;

/// Path of the program under test.
pub const PROGRAM: &str = env!("CARGO_BIN_EXE_leasehold");

/// A command that starts the program under test.
pub fn program() -> Command {
    #[cfg(unix)]
    {
        static CAUGHT: std::sync::Once = std::sync::Once::new();
        CAUGHT.call_once(catch_ignored_signals);
    }
    let mut command = Command::new(PROGRAM);
    command.env("XDG_STATE_HOME", owner::STATE_HOME);
    command
}

/// Under `nohup` or in the background of a script, the tests ignore SIGHUP or SIGINT, and the
/// program would inherit that. A handler that does nothing has the same effect on the tests, but is
/// not inherited.
#[cfg(unix)]
fn catch_ignored_signals() {
    use tokio::signal::unix::{SignalKind, signal};

    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_io()
        .build()
        .unwrap();
    for kind in [SignalKind::hangup(), SignalKind::interrupt()] {
        let script = format!("kill -{} $$", kind.as_raw_value());
        if Command::new("sh")
            .args(["-c", &script])
            .status()
            .unwrap()
            .success()
        {
            let _runtime = runtime.enter();
            drop(signal(kind).unwrap());
        }
    }
    runtime.shutdown_background();
}

/// Waits until a `leasehold run` process has written its instance file.
pub fn wait_for_instance(data: &Path, process: &mut Child) -> recovery::Instance {
    eventually("the process writes its instance file", || {
        if let Some(status) = process.try_wait().unwrap() {
            let stderr = process.stderr.take().map(std::io::read_to_string);
            let stderr = stderr.and_then(Result::ok).unwrap_or_default();
            panic!("process {} ended with {status}\n{stderr}", process.id());
        }
        let instance = recovery::Instance::read(data);
        let instance = instance.filter(|instance| instance.pid == process.id());
        instance.ok_or("there is none")
    })
}
