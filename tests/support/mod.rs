//! Helpers for the tests of the whole program. The crate in `tests/test-util` has those that all crates use.

#![allow(dead_code, reason = "each binary uses a part")]

pub mod browser;
pub mod cluster;
pub mod exchange;
pub mod live;
pub mod load;
pub mod processes;
pub mod server;
pub mod slow_clients;

use std::path::Path;
use std::process::{Child, Command};

use leasehold_daemon::recovery;
use leasehold_test_util::eventually;

/// Path of the program under test.
pub const PROGRAM: &str = env!("CARGO_BIN_EXE_leasehold");

/// A command that starts the program under test.
pub fn program() -> Command {
    Command::new(PROGRAM)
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
