//! Runs the commands of one document in a fresh directory.

use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use leasehold_test_util::TIMEOUT;
use tempfile::TempDir;

use super::comparison::{INTERRUPT, Varying, corrected, matches};
use crate::support::ignite::serve_recorded;
use crate::support::program;
use crate::support::terminal::TerminalCommand;

/// The ports of the documents without their last digit. `leasehold run` has 7117. Another process
/// may use them, so the commands get other ones.
const DOCUMENTED_PORTS: &str = ":711";

/// The Ignite cluster of the documents. The commands get the recorded answers of the cluster
/// `three`.
const DOCUMENTED_IGNITE: &str = "http://127.0.0.1:10300";

/// The start of the warning with which `compare` ends while other tests use the cores.
const BUSY_WARNING: &str = "warning: the machine was too busy";

/// Time after which a command counts as hanging. It is no limit for speed: the default
/// `leasehold check` takes one minute alone on two cores, and more than three beside other tests.
const HANG_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// Longest time until an instance has printed the expected lines, and has all data. The first load
/// reports take up to 20 s.
const MAX_START_TIME: Duration = Duration::from_secs(25);

/// Time from the start of an instance until the next command. The first leases are granted in it.
const MIN_START_TIME: Duration = Duration::from_secs(3);

/// Longer simulations of a document are shortened to this.
const MAX_FOR: Duration = Duration::from_secs(10);
/// Longer simulations with `--speed max` are shortened to this, which is long enough for two
/// snapshots.
const MAX_FOR_AT_FULL_SPEED: Duration = Duration::from_secs(300);
const MAX_SEEDS: u64 = 4;

const OTHER_OUTPUT: &str = "the output differs";

/// A command that does not do what the document shows.
pub struct Failure {
    pub reason: String,
    /// The output that the document should show.
    pub output: Vec<String>,
    /// Whether only the output is wrong.
    pub exit_code_is_right: bool,
}

/// The directory of a document, and the instances that its commands have started.
pub struct Session {
    /// Dropped first, because they write into `folder`.
    instances: Vec<TerminalCommand>,
    folder: TempDir,
    /// The ports that the commands get, without their last digit.
    ports: String,
    /// Whether the simulations have the length of the document.
    full_length: bool,
    /// When the instances have all data that commands query, at the latest. Until then, commands
    /// are repeated.
    has_data_at: Instant,
}

impl Session {
    pub fn new(full_length: bool) -> Self {
        let folder = tempfile::tempdir().unwrap();
        // Some commands read test data, as if they were typed in the repository.
        let tests = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests");
        std::os::unix::fs::symlink(tests, folder.path().join("tests")).unwrap();
        Self {
            folder,
            ports: format!(":{}", free_ports()),
            instances: Vec::new(),
            full_length,
            has_data_at: Instant::now(),
        }
    }

    /// Runs a command, and compares its output with the expected one if that has lines.
    pub fn run(&mut self, command: &str, expected: &[String]) -> Result<(), Failure> {
        let command = &*command.replace("cargo run --release --", "leasehold");
        if ["run", "driver"].contains(&subcommand(command)) {
            self.interrupt_instances();
        }
        if is_endless(command, expected) {
            return self.run_endless(command, expected);
        }
        loop {
            let result = self.run_to_end(command, expected);
            if result.is_ok() || Instant::now() > self.has_data_at {
                return result;
            }
            std::thread::sleep(Duration::from_millis(300));
        }
    }

    fn run_to_end(&self, command: &str, expected: &[String]) -> Result<(), Failure> {
        let varying = varying_figures(command);
        let needs_full_length = self.full_length || varying != Varying::All;
        let shortened = if needs_full_length && !expected.is_empty() {
            command.to_owned()
        } else {
            shorten(command)
        };
        let mut process = self.start(&shortened);
        let status = process.wait(HANG_TIMEOUT);
        let code = status.and_then(|status| status.code());
        let output = self.screen(&process);
        let fails = expected.iter().any(|line| line.starts_with("error: "));
        let exit_code_is_right = code.is_some_and(|code| (code != 0) == fails);
        if exit_code_is_right && (expected.is_empty() || matches(expected, &output, varying)) {
            return Ok(());
        }
        Err(Failure {
            reason: match status {
                None => format!(
                    "the command has not ended after {} s",
                    HANG_TIMEOUT.as_secs()
                ),
                Some(_) if exit_code_is_right => OTHER_OUTPUT.to_owned(),
                Some(status) => format!("the command has ended with {status}"),
            },
            output: corrected(expected, &output, varying),
            exit_code_is_right,
        })
    }

    /// Runs a command that does not end by itself until it has printed the expected lines, and then
    /// in the background. If the expected lines contain `^C`, interrupts it there.
    fn run_endless(&mut self, command: &str, expected: &[String]) -> Result<(), Failure> {
        let interrupt = expected.iter().position(|line| line == INTERRUPT);
        let until_interrupt = &expected[..interrupt.unwrap_or(expected.len())];
        let mut process = self.start(without_comment(command).trim_end_matches('&'));
        let start = Instant::now();
        self.has_data_at = start + MAX_START_TIME;
        let mut output = Vec::new();
        let mut is_right = false;
        while !is_right && process.is_running() && start.elapsed() < MAX_START_TIME {
            std::thread::sleep(Duration::from_millis(50));
            output = self.screen(&process);
            is_right = start.elapsed() > MIN_START_TIME
                && (until_interrupt.is_empty() || matches(until_interrupt, &output, Varying::All))
                && TcpStream::connect(format!("127.0.0.1{}7", self.ports)).is_ok();
        }
        let has_ended = !process.is_running();
        let mut status = None;
        if interrupt.is_some() || has_ended {
            process.interrupt();
            status = process.wait(TIMEOUT);
            output = self.screen(&process);
            is_right &= matches(expected, &output, Varying::All);
        } else {
            // Also with another output: later commands need it.
            self.instances.push(process);
        }
        if is_right {
            return Ok(());
        }
        Err(Failure {
            reason: match status {
                Some(status) if has_ended || status.code().is_none() => {
                    format!("the command has ended with {status}")
                }
                _ => OTHER_OUTPUT.to_owned(),
            },
            output: corrected(expected, &output, Varying::All),
            exit_code_is_right: !has_ended,
        })
    }

    fn start(&self, command: &str) -> TerminalCommand {
        let folder = self.folder.path();
        let program = program();
        let programs = Path::new(program.get_program()).parent().unwrap();
        let path = std::env::var("PATH").unwrap();
        TerminalCommand::start(&self.with_defaults(command), |process| {
            process
                .current_dir(folder)
                .env("HOME", folder)
                .env("PATH", format!("{}:{path}", programs.display()))
                .envs([("TERM", "xterm"), ("PAGER", "cat"), ("no_proxy", "*")])
                .env_remove("RUST_LOG");
        })
    }

    /// The command with free ports, and with a fixed number of threads, because `check` prints it.
    fn with_defaults(&self, command: &str) -> String {
        let has = |flags: &[&str]| flags.iter().any(|flag| command.contains(flag));
        let mut command = command.replace(DOCUMENTED_PORTS, &self.ports);
        if has(&[DOCUMENTED_IGNITE]) {
            command = command.replace(DOCUMENTED_IGNITE, &serve_recorded("three"));
        }
        if !has(&["--listen"]) {
            for server in ["leasehold run", "leasehold driver"] {
                let with_port = format!("{server} --listen 127.0.0.1{}7", self.ports);
                command = command.replace(server, &with_port);
            }
        }
        if !has(&["--jobs", "--replay"]) {
            command = command.replace("leasehold check", "leasehold check --jobs 2");
        }
        command
    }

    /// The output of a command, with the port of the document.
    fn screen(&self, process: &TerminalCommand) -> Vec<String> {
        let lines = process.screen().into_iter();
        let lines = lines.take_while(|line| !line.starts_with(BUSY_WARNING));
        let lines = lines.map(|line| line.replace(&self.ports, DOCUMENTED_PORTS));
        lines.map(|line| line.replace(INTERRUPT, "")).collect()
    }

    fn interrupt_instances(&mut self) {
        for mut instance in self.instances.drain(..).rev() {
            instance.interrupt();
            instance.wait(TIMEOUT);
        }
    }
}

fn without_comment(command: &str) -> &str {
    command.split(" #").next().unwrap_or_default().trim_end()
}

/// The word after `leasehold`.
fn subcommand(command: &str) -> &str {
    let mut words = command.split_whitespace();
    words.find(|word| *word == "leasehold");
    words.next().unwrap_or_default()
}

/// The figures in the output of a command that can differ from run to run.
fn varying_figures(command: &str) -> Varying {
    match subcommand(command) {
        "check" if command.contains("--time-limit") => Varying::All,
        "check" | "outages" | "plan" | "scenarios" => Varying::Nothing,
        "compare" => Varying::Measurements,
        _ => Varying::All,
    }
}

/// Whether a command runs until it is interrupted.
fn is_endless(command: &str, expected: &[String]) -> bool {
    let fails = expected.iter().any(|line| line.starts_with("error: "));
    let is_instance = ["run", "driver", "node"].contains(&subcommand(command))
        && !command.contains("--for")
        && !fails;
    is_instance
        || without_comment(command).ends_with('&')
        || expected.iter().any(|line| line == INTERRUPT)
}

/// Shortens a command to at most [`MAX_FOR`] and [`MAX_SEEDS`].
fn shorten(command: &str) -> String {
    let is_check = subcommand(command) == "check";
    let max_for = if command.contains("--speed max") {
        MAX_FOR_AT_FULL_SPEED
    } else {
        MAX_FOR
    };
    let words: Vec<_> = command.split(' ').collect();
    let flags = [""].iter().chain(&words);
    let words = flags.zip(&words).map(|(flag, word)| {
        let shorter = match *flag {
            "--for" if !is_check => shorter_time(word, max_for),
            "--time-limit" => shorter_time(word, MAX_FOR),
            "--seeds" => fewer_seeds(word),
            _ => None,
        };
        shorter.unwrap_or_else(|| (*word).to_owned())
    });
    words.collect::<Vec<_>>().join(" ")
}

fn shorter_time(time: &str, max: Duration) -> Option<String> {
    let time = leasehold_text::duration::parse(time).ok()?;
    (time > max).then(|| humantime::format_duration(max).to_string().replace(' ', ""))
}

fn fewer_seeds(seeds: &str) -> Option<String> {
    (seeds.parse::<u64>().ok()? > MAX_SEEDS).then(|| MAX_SEEDS.to_string())
}

/// Ten ports outside of the range that the system assigns, without their last digit.
fn free_ports() -> u16 {
    static COUNT: AtomicU16 = AtomicU16::new(0);
    let first = 2_000 + (std::process::id() % 1_000) as u16 + COUNT.fetch_add(1, Ordering::Relaxed);
    let is_free = |ports: &u16| TcpListener::bind(("127.0.0.1", ports * 10 + 7)).is_ok();
    (first..3_200).find(is_free).unwrap()
}
