//! A process that runs while the test does something else.

use std::path::Path;
use std::process::{Child, Command};

use leasehold_daemon::recovery::Instance;
use leasehold_test_util::{RunningProcess, eventually, send_signal};
use tempfile::NamedTempFile;

/// A process whose standard error is kept, and printed if the test fails. Dropping it kills the
/// process.
pub struct BackgroundProcess {
    process: RunningProcess,
    stderr: NamedTempFile,
}

impl BackgroundProcess {
    pub fn start(command: &mut Command) -> Self {
        let stderr = NamedTempFile::new().unwrap();
        let child = command.stderr(stderr.reopen().unwrap()).spawn().unwrap();
        Self {
            process: RunningProcess(child),
            stderr,
        }
    }

    pub fn child(&mut self) -> &mut Child {
        &mut self.process.0
    }

    pub fn id(&self) -> u32 {
        self.process.0.id()
    }

    /// The standard error so far.
    pub fn stderr(&self) -> String {
        let bytes = std::fs::read(self.stderr.path()).unwrap_or_default();
        super::command::join_wrapped_lines(&String::from_utf8_lossy(&bytes))
    }

    /// Waits until the standard error contains a text. Returns the rest of that line.
    pub fn wait_for_log(&self, text: &str) -> String {
        eventually(text, || {
            let log = self.stderr();
            let rest = log
                .split_once(text)
                .and_then(|(_, rest)| rest.split_once('\n'));
            rest.map(|(line, _)| line.to_owned())
                .ok_or("it is not logged")
        })
    }

    /// Sends a signal, such as `TERM`.
    pub fn signal(&self, name: &str) {
        send_signal(self.id(), name);
    }

    /// Waits until the process has written its instance file.
    pub fn wait_for_instance(&mut self, data: &Path) -> Instance {
        super::wait_for_instance(data, self.child())
    }

    /// Waits until the process ends, and returns its exit code. Fails the test if a signal has
    /// killed the process.
    pub fn wait(&mut self) -> i32 {
        eventually("the process ends", || {
            self.child().try_wait().unwrap().ok_or("it runs")
        });
        self.process.wait()
    }

    /// Kills the process, and waits until it has ended.
    #[track_caller]
    pub fn kill(&mut self) {
        self.process.kill();
    }
}

impl Drop for BackgroundProcess {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!(
                "Standard error of process {}:\n{}",
                self.id(),
                self.stderr()
            );
        }
    }
}
