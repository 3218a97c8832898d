//! Runs `leasehold` in a temporary directory, as a command or as a server on a free loopback port.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;
use tempfile::{NamedTempFile, TempDir};
use ureq::http::Request;
use ureq::{Agent, Body};

/// The longest wait for a response, or for a cluster to reach a state.
const TIMEOUT: Duration = Duration::from_secs(120);

pub struct Program {
    path: PathBuf,
    directory: TempDir,
}

impl Program {
    pub fn new(path: &Path) -> Self {
        Self {
            path: path.to_owned(),
            directory: tempfile::tempdir().unwrap(),
        }
    }

    /// Returns the path of a file in the working directory of the program.
    pub fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Runs a command, which must succeed, and returns its real time.
    pub fn run(&self, arguments: &str) -> Duration {
        self.run_into(arguments, Stdio::null())
    }

    /// Runs a command, which must succeed, and saves its output in a file.
    pub fn save(&self, arguments: &str, name: &str) {
        self.run_into(arguments, File::create(self.file(name)).unwrap().into());
    }

    fn run_into(&self, arguments: &str, stdout: Stdio) -> Duration {
        let mut command = self.command(arguments);
        let start = Instant::now();
        let output = command.stdout(stdout).output().unwrap();
        let time = start.elapsed();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "`{arguments}` failed: {errors}");
        time
    }

    /// Starts `run`, `driver` or `node`, and waits until it listens.
    pub fn start(&self, arguments: &str) -> Server {
        let log = NamedTempFile::new_in(&self.directory).unwrap();
        let mut command = self.command(arguments);
        command.stdout(log.as_file().try_clone().unwrap());
        command.stderr(log.as_file().try_clone().unwrap());
        let config = Agent::config_builder()
            .proxy(None)
            .http_status_as_error(false)
            .timeout_global(Some(TIMEOUT));
        let mut server = Server {
            child: command.spawn().unwrap(),
            log,
            agent: config.build().into(),
            url: String::new(),
            token: None,
        };
        server.url = server.wait_for_word("listening on");
        if arguments.starts_with("driver") {
            let file = server.wait_for_word("the admin token is in");
            server.token = Some(fs::read_to_string(file).unwrap().trim().to_owned());
        }
        server
    }

    fn command(&self, arguments: &str) -> Command {
        let words: Vec<&str> = arguments.split_whitespace().collect();
        let mut command = Command::new(&self.path);
        command.args(&words).current_dir(&self.directory);
        // A driver writes its admin token there.
        command.env("XDG_STATE_HOME", self.directory.path());
        if matches!(words[0], "run" | "driver" | "node") {
            command.args(["--listen", "127.0.0.1:0"]);
        }
        command
    }
}

/// A running process with an HTTP server. Dropping it kills the process.
pub struct Server {
    child: Child,
    log: NamedTempFile,
    agent: Agent,
    pub url: String,
    token: Option<String>,
}

impl Server {
    /// Sends a request, which must succeed, and returns the time until the end of the response. For
    /// a stream, which has no end, it returns the time until the head.
    pub fn time(&self, method: &str, path: &str, body: &str) -> Duration {
        let start = Instant::now();
        let mut body = self.send(method, path, body).unwrap();
        if !matches!(path, "/v1/events" | "/v1/exchange/connect") {
            io::copy(&mut body.as_reader(), &mut io::sink()).unwrap();
        }
        start.elapsed()
    }

    /// Returns the JSON at a path, or `None` if the status is not a success.
    pub fn get(&self, path: &str) -> Option<Value> {
        let mut body = self.send("GET", path, "").ok()?;
        Some(body.read_json().unwrap())
    }

    fn send(&self, method: &str, path: &str, body: &str) -> Result<Body, String> {
        let mut request = Request::builder()
            .method(method)
            .uri(format!("{}{path}", self.url));
        if let Some(token) = &self.token {
            request = request.header("Authorization", format!("Bearer {token}"));
        }
        if path == "/v1/exchange/connect" {
            request = request
                .header("Connection", "Upgrade")
                .header("Upgrade", "leasehold-exchange");
        }
        let response = if method == "GET" {
            self.agent.run(request.body(()).unwrap())
        } else {
            let request = request.header("Content-Type", "application/json");
            self.agent.run(request.body(body).unwrap())
        };
        let (head, mut body) = response.unwrap().into_parts();
        if head.status.is_success() || head.status == 101 {
            Ok(body)
        } else {
            let problem = body.read_to_string().unwrap();
            Err(format!("{method} {path} failed: {problem}"))
        }
    }

    /// Waits until the process has printed a text, and returns the word that follows it.
    fn wait_for_word(&mut self, text: &str) -> String {
        wait_for(text, Duration::from_millis(1), || {
            let has_ended = self.child.try_wait().unwrap().is_some();
            let log = fs::read_to_string(&self.log).unwrap();
            assert!(!has_ended, "the server has ended: {log}");
            let (_, rest) = log.split_once(text)?;
            let (word, _) = rest.trim_start().split_once(char::is_whitespace)?;
            Some(word.to_owned())
        })
    }

    /// Ends the process with SIGTERM, and checks that it exits successfully.
    pub fn stop(mut self) {
        let kill = format!("kill {}", self.child.id());
        Command::new("sh").args(["-c", &kill]).status().unwrap();
        assert!(self.child.wait().unwrap().success(), "a server has failed");
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Calls a function at an interval until it returns a value.
pub fn wait_for<T>(what: &str, interval: Duration, mut poll: impl FnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        if let Some(value) = poll() {
            return value;
        }
        assert!(start.elapsed() < TIMEOUT, "timed out waiting for {what}");
        std::thread::sleep(interval);
    }
}
