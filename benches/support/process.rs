//! What a child process costs. Only for Linux.

#![allow(clippy::expect_used, reason = "a benchmark may panic")]

use std::fs;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// The cost of a process from its start to its end.
#[derive(Clone, Copy)]
pub struct Cost {
    /// CPU time, in the process and in the kernel.
    pub seconds: f64,
    /// Real time.
    pub real_seconds: f64,
    /// The peak of its resident memory.
    pub megabytes: f64,
    /// The bytes that it has passed to the kernel, for files and its output.
    pub written_bytes: f64,
}

/// Runs a command until it ends. No other child may end meanwhile.
pub fn measure(command: &mut Command) -> Cost {
    // A command can have more than a thousand files.
    eprintln!("{:.300}", format!("{command:?}"));
    let seconds_before = children_seconds();
    let written_before = written_bytes();
    let start = Instant::now();
    let mut child = command
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let mut megabytes = 0.0;
    let status = loop {
        megabytes = peak_megabytes(child.id()).unwrap_or(megabytes);
        match child.try_wait().unwrap() {
            Some(status) => break status,
            None => std::thread::sleep(Duration::from_millis(10)),
        }
    };
    assert!(status.success(), "the command has failed");
    Cost {
        seconds: children_seconds() - seconds_before,
        real_seconds: start.elapsed().as_secs_f64(),
        megabytes,
        written_bytes: written_bytes() - written_before,
    }
}

/// CPU time of all child processes that have ended: `cutime` and `cstime` of proc(5), in ticks of
/// 10 ms.
fn children_seconds() -> f64 {
    let stat = fs::read_to_string("/proc/self/stat").expect("this benchmark needs Linux");
    let fields = stat.rsplit(')').next().unwrap().split_whitespace();
    fields
        .skip(13)
        .take(2)
        .map(|ticks| ticks.parse::<f64>().unwrap() / 100.0)
        .sum()
}

/// The bytes that this process, and its children that have ended, have passed to the kernel.
pub fn written_bytes() -> f64 {
    counter("/proc/self/io", "wchar:").expect("this benchmark needs Linux")
}

/// The peak of the resident memory of a running process.
pub fn peak_megabytes(process: u32) -> Option<f64> {
    let kibibytes = counter(&format!("/proc/{process}/status"), "VmHWM:")?;
    Some(kibibytes * 1_024e-6)
}

fn counter(file: &str, name: &str) -> Option<f64> {
    let text = fs::read_to_string(file).ok()?;
    let (_, rest) = text.split_once(name)?;
    rest.split_whitespace().next()?.parse().ok()
}
