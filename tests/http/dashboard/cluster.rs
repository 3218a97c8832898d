//! A `leasehold run` process whose dashboard a test opens.

use std::path::Path;
use std::process::{Command, Stdio};

use leasehold_test_util::{RunningProcess, eventually, send_signal};
use serde_json::Value;
use tempfile::TempDir;

use crate::client::{call, get};
use crate::support::command::run_command;
use crate::support::{program, wait_for_instance};

const ANY_PORT: &str = "127.0.0.1:0";

/// A simulated cluster with 40 tables.
pub struct Cluster {
    process: RunningProcess,
    pub url: String,
    _folder: TempDir,
}

impl Cluster {
    pub fn start(arguments: &[&str]) -> Self {
        Self::start_in(TempDir::new().unwrap(), arguments)
    }

    /// Simulates the cluster at full speed with the flags `past`, which must include `--for`. Then
    /// continues it in another process, with `arguments`.
    pub fn start_after(past: &[&str], arguments: &[&str]) -> Self {
        let folder = TempDir::new().unwrap();
        let mut first = run(ANY_PORT, &folder.path().join("data"));
        run_command(first.args(["--speed", "max"]).args(past)).expect_code(0);
        Self::start_in(folder, arguments)
    }

    /// Continues a cluster that has run for 30 hours, so that its first size records are merged.
    /// Its largest batch is among those: 200 tables have existed from the second to the third hour.
    pub fn start_with_merged_sizes() -> Self {
        let past = [
            ["--for", "30h"],
            ["--lease-interval", "2m"],
            ["--do", "create-tables count 200 at 2h"],
            ["--do", "drop-tables count 200 at 3h"],
        ];
        Self::start_after(past.as_flattened(), &[])
    }

    /// Ends the process, and starts a new cluster at the same address.
    pub fn replace(self, arguments: &[&str]) -> Self {
        drop(self.process);
        let address = self.url.trim_start_matches("http://");
        Self::start_at(address, TempDir::new().unwrap(), arguments)
    }

    fn start_in(folder: TempDir, arguments: &[&str]) -> Self {
        Self::start_at(ANY_PORT, folder, arguments)
    }

    fn start_at(address: &str, folder: TempDir, arguments: &[&str]) -> Self {
        let data = folder.path().join("data");
        let mut process = run(address, &data)
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let url = wait_for_instance(&data, &mut process).url;
        Self {
            process: RunningProcess(process),
            url,
            _folder: folder,
        }
    }

    pub fn get(&self, path: &str) -> Value {
        get(&self.url, path)
    }

    /// Sends a change, which the server must accept.
    pub fn send(&self, method: &str, path: &str, body: &str) {
        let status = call(&self.url, method, path, body).status;
        assert!((200..300).contains(&status), "{method} {path}: {status}");
    }

    /// Waits until the status meets a condition, and returns it.
    pub fn until(&self, what: &str, condition: impl Fn(&Value) -> bool) -> Value {
        eventually(what, || {
            let status = self.get("/v1/status");
            if condition(&status) {
                Ok(status)
            } else {
                Err(status)
            }
        })
    }

    /// Waits until this many more milliseconds of cluster time have passed.
    pub fn let_time_pass(&self, millis: u64) {
        let end = self.get("/v1/status")["time"].as_u64().unwrap() + millis;
        self.until("time passes", |status| {
            status["time"].as_u64().unwrap() >= end
        });
    }

    /// Sends a signal, such as `STOP`.
    pub fn signal(&self, name: &str) {
        send_signal(self.process.0.id(), name);
    }
}

fn run(address: &str, data: &Path) -> Command {
    let mut command = program();
    command
        .args(["run", "--listen", address, "--tables", "40", "--data"])
        .arg(data);
    command
}
