//! `leasehold driver` and `leasehold node` as processes.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

use leasehold_daemon::status::Status;
use leasehold_test_util::{RunningProcess, eventually, send_signal};
use serde_json::{Value, json};

use super::command::{command, run_command};
use super::owner::as_owner;

/// Short timings keep the tests fast.
const SCENARIO: &str = "
[cluster]
tables = 8
partitions = 5
[timings]
lease-interval = '2s'
tick = '100ms'
max-skew = '200ms'
heartbeat = '200ms'
takeover = '600ms'
";

/// Whether all groups have leases of nodes that are up.
pub fn are_leases_held(status: &Status) -> bool {
    let held: u64 = status.nodes.iter().map(|node| node.leases).sum();
    status.groups > 0 && held == status.groups && status.accepted == status.groups
}

/// Starts a process with a server. Also returns its URL, and a thread that reads its log to the
/// end.
pub fn start_run(command: &mut Command) -> (RunningProcess, String, JoinHandle<Vec<String>>) {
    command.stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let stderr = BufReader::new(child.stderr.take().unwrap());
    let lines = stderr.lines().map_while(Result::ok);
    let mut lines = lines.inspect(|line| println!("driver: {line}"));
    let mut process = RunningProcess(child);
    let url = lines.find_map(|line| Some(line.split_once("listening on ")?.1.to_owned()));
    let Some(url) = url else {
        let status = process.0.wait().unwrap();
        panic!("{command:?} ended with {status} before it listened");
    };
    let log = std::thread::spawn(move || lines.collect());
    (process, url, log)
}

/// Creates the cluster for a driver with these flags, unless it exists. Removes the flags for its
/// size.
fn initialize(config: &std::path::Path, flags: &mut Vec<&str>) {
    let mut init = command(".", "init --config");
    init.arg(config);
    let is_place = |pair: &&[&str]| {
        [
            "--store",
            "--data",
            "--user",
            "--etcd-cacert",
            "--etcd-cert",
            "--etcd-key",
        ]
        .contains(&pair[0])
            && pair[1] != "sled"
    };
    init.args(flags.windows(2).filter(is_place).flatten());
    while let Some(at) = flags
        .iter()
        .position(|flag| ["--tables", "--partitions", "--nodes", "--replicas"].contains(flag))
    {
        init.args(flags.drain(at..at + 2));
    }
    let output = run_command(&mut init);
    assert!(
        output.code == 0 || output.stderr.contains("already"),
        "{output:?}"
    );
}

/// A `leasehold driver` process.
pub struct Instance {
    process: RunningProcess,
    pub url: String,
    _scenario: tempfile::NamedTempFile,
}

impl Instance {
    pub fn start(more: &[&str]) -> Self {
        Self::start_at("http://127.0.0.1:0", more)
    }

    /// Starts a driver that loses no lease and no node if the machine stalls for 2 s. `more` may
    /// set a longer `--detection`.
    pub fn start_stall_tolerant(more: &[&str]) -> Self {
        let mut flags = vec!["--lease-interval", "7s"];
        if !more.contains(&"--detection") {
            flags.extend(["--detection", "5s"]);
        }
        flags.extend(more);
        Self::start(&flags)
    }

    /// Starts a driver that loses no lease and no node if the machine stalls for 9 s. A lease takes
    /// up to 20 s to move.
    pub fn start_with_long_leases(more: &[&str]) -> Self {
        Self::start(&[&["--lease-interval", "20s", "--detection", "1m"], more].concat())
    }

    /// Listens on a given address, for example that of an earlier instance.
    pub fn start_at(url: &str, more: &[&str]) -> Self {
        let scenario = tempfile::Builder::new().suffix(".toml").tempfile().unwrap();
        std::fs::write(scenario.path(), SCENARIO).unwrap();
        let mut more = more.to_vec();
        if more.contains(&"--store") && !more.contains(&"memory") {
            initialize(scenario.path(), &mut more);
        }
        let mut command = command(".", "driver --config");
        command.arg(scenario.path());
        command.arg("--listen");
        command.arg(url.strip_prefix("http://").unwrap());
        if !more.contains(&"--store") {
            command.args(["--store", "memory"]);
        }
        let (process, url, _) = start_run(command.args(more));
        Self {
            process,
            url,
            _scenario: scenario,
        }
    }

    pub fn status(&self) -> Status {
        serde_json::from_value(self.get("/v1/status")).unwrap()
    }

    /// Waits for a status that meets a condition. Skips the statuses of a stalled event loop, which
    /// count all partitions as unknown.
    pub fn until(&self, what: &str, condition: impl Fn(&Status) -> bool) -> Status {
        eventually(what, || {
            let status = self.status();
            let is_stalled = status
                .error
                .as_ref()
                .is_some_and(|error| error.contains("the event loop has stood still"));
            if !is_stalled && condition(&status) {
                Ok(status)
            } else {
                Err(format!("{status:?}"))
            }
        })
    }

    pub fn until_held(&self) -> Status {
        self.until("all leases are held", are_leases_held)
    }

    pub fn create_tables(&self, count: u32) {
        let body = json!({"count": count}).to_string();
        ureq::post(format!("{}/v1/tables", self.url))
            .header("authorization", as_owner(&self.url))
            .send(body)
            .unwrap();
    }

    /// Releases a lease. Returns its holder before and after.
    pub fn release_lease(&self, group: &str) -> (String, String) {
        let url = format!("{}/v1/leases/{group}", self.url);
        let holder = || {
            let response: Value = ureq::get(&url).call().ok()?.body_mut().read_json().ok()?;
            let lease = response.get("lease")?;
            let holder = lease["accepted"]
                .as_bool()?
                .then(|| &lease["holder_name"])?;
            holder.as_str().map(str::to_owned)
        };
        let before = eventually("the lease is accepted", || holder().ok_or("not yet"));
        let other = if before == "node1" { "node2" } else { "node1" };
        let body = json!({"candidate": other}).to_string();
        ureq::post(format!("{url}/stop"))
            .header("authorization", as_owner(&self.url))
            .send(body)
            .unwrap();
        let after = eventually("another node has the lease", || {
            let now = holder().filter(|now| *now != before);
            now.ok_or_else(|| format!("{before} still has it"))
        });
        (before, after)
    }

    /// The JSON of a route.
    pub fn get(&self, path: &str) -> Value {
        let response = ureq::get(format!("{}{path}", self.url)).call();
        response.unwrap().body_mut().read_json().unwrap()
    }

    pub fn kill(&mut self) {
        self.process.kill();
    }
}

/// A `leasehold node` process.
pub struct Node {
    process: RunningProcess,
    log: Arc<Mutex<Vec<String>>>,
    reader: Option<JoinHandle<()>>,
}

impl Node {
    pub fn start(instance: &Instance, name: &str, more: &[&str]) -> Self {
        Self::start_at(&instance.url, name, more)
    }

    pub fn start_at(url: &str, name: &str, more: &[&str]) -> Self {
        let mut command = command(".", &["node", "--driver", url, "--name", name]);
        command.args(["--log-format", "json"]).args(more);
        command.stdout(Stdio::null()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let log = Arc::new(Mutex::new(Vec::new()));
        let (lines, name) = (log.clone(), name.to_owned());
        let stderr = BufReader::new(child.stderr.take().unwrap());
        let reader = std::thread::spawn(move || {
            for line in stderr.lines().map_while(Result::ok) {
                println!("{name}: {line}");
                lines.lock().unwrap().push(line);
            }
        });
        Self {
            process: RunningProcess(child),
            log,
            reader: Some(reader),
        }
    }

    /// The process id.
    pub fn id(&self) -> u32 {
        self.process.0.id()
    }

    /// The URL of its server.
    pub fn url(&self) -> String {
        let url = |line: &Value| {
            Some(
                line["message"]
                    .as_str()?
                    .split_once("listening on ")?
                    .1
                    .to_owned(),
            )
        };
        url(&self.until("it listens", |line| url(line).is_some())).unwrap()
    }

    /// The log lines so far.
    pub fn lines(&self) -> Vec<String> {
        self.log.lock().unwrap().clone()
    }

    /// Waits for a log line.
    pub fn until(&self, what: &str, matches: impl Fn(&Value) -> bool) -> Value {
        self.until_after(0, what, matches)
    }

    /// Waits until the number of served groups that the node has logged last meets a condition.
    pub fn until_serving(&self, what: &str, condition: impl Fn(u64) -> bool) {
        eventually(what, || {
            let lines = self.lines();
            let mut parsed = lines.iter().filter_map(|line| line.parse::<Value>().ok());
            let last = parsed.rfind(|line| line["message"] == "serving");
            let groups = last.and_then(|line| line["groups"].as_u64());
            groups
                .filter(|&groups| condition(groups))
                .ok_or_else(|| lines.join("\n"))
        });
    }

    /// Waits for a log line after the first `skipped` lines.
    pub fn until_after(
        &self,
        skipped: usize,
        what: &str,
        matches: impl Fn(&Value) -> bool,
    ) -> Value {
        eventually(what, || {
            let lines = self.lines();
            let parsed = lines.iter().skip(skipped);
            let mut parsed = parsed.filter_map(|line| serde_json::from_str(line).ok());
            parsed.find(&matches).ok_or_else(|| lines.join("\n"))
        })
    }

    pub fn signal(&self, name: &str) {
        send_signal(self.id(), name);
    }

    /// Kills the process, and waits until it has ended.
    pub fn kill(&mut self) {
        self.process.kill();
    }

    /// Waits until the process has ended. Returns its exit code and its log. Fails the test if a
    /// signal has killed the process.
    pub fn wait(&mut self) -> (i32, String) {
        eventually("the process ends", || {
            let ended = self.process.0.try_wait().unwrap();
            ended.ok_or_else(|| self.lines().join("\n"))
        });
        if let Some(reader) = self.reader.take() {
            reader.join().unwrap();
        }
        (self.process.wait(), self.lines().join("\n"))
    }
}
