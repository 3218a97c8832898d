//! Creates the files and servers that the cases need, and runs one round of a case on them.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::cases::{Case, Request, Setup};
use crate::program::{Program, Server, wait_for};

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The duration of `restarts.toml`. It does not depend on the number of restarts.
const SCENARIO_SECONDS: u32 = 6 * 3_600;

/// The inputs of one dimension at one size.
pub struct Fixture {
    /// `run` or a driver, followed by the node processes. They end before their directory is
    /// removed, because fields are dropped in this order.
    servers: Vec<Server>,
    program: Program,
    cluster: &'static str,
    size: u32,
    setup: Setup,
    /// The window of key statistics that the cases ask for.
    window: String,
}

impl Fixture {
    pub fn new(program: &Path, cluster: &'static str, size: u32) -> Self {
        Self {
            servers: Vec::new(),
            program: Program::new(program),
            cluster,
            size,
            setup: Setup::Nothing,
            window: "latest".to_owned(),
        }
    }

    /// Replaces the current setup, unless it is the same. Files of earlier setups remain.
    pub fn prepare(&mut self, setup: Setup) {
        if setup == self.setup {
            return;
        }
        self.setup = setup;
        self.servers.clear();
        match setup {
            Setup::Nothing => {}
            Setup::Keys => self.write_lines("keys.txt", |row| format!("user{row}\n")),
            Setup::Scenario => self.write_scenario(),
            Setup::Listings => self.write_listings(),
            Setup::Stored => self.store(),
            Setup::Simulation => {
                self.store();
                self.start("run --data data --end-operations");
                self.wait_until_served();
            }
            Setup::Clients => self.start_clients(),
            Setup::EmptyDriver => self.start("driver --data empty"),
            Setup::Processes => self.start_processes(),
            Setup::Replayed => {
                self.start_processes();
                self.replay();
            }
        }
    }

    /// Runs one round of a case, and returns its real time.
    pub fn time(&self, case: &Case) -> Duration {
        if self.setup == Setup::Simulation && case.is_change() {
            // A driver that has just become active refuses to move leases.
            wait_for("the driver to grant leases", POLL_INTERVAL, || {
                let status = self.servers[0].get("/v1/status")?;
                status["lease_wait"].is_null().then_some(())
            });
        }
        if let Some(request) = case.request() {
            return self.time_request(&request);
        }
        let arguments = self.fill(case.text);
        if arguments.starts_with("node ") {
            // A node does not end by itself, so its time is that until it is ready.
            let start = Instant::now();
            let node = self.program.start(&arguments);
            wait_for("the node", Duration::from_millis(1), || node.get("/readyz"));
            let time = start.elapsed();
            node.stop();
            return time;
        }
        let out = self.program.file("out");
        if out.is_dir() {
            fs::remove_dir_all(out).unwrap();
        } else if out.exists() {
            fs::remove_file(out).unwrap();
        }
        self.program.run(&arguments)
    }

    fn time_request(&self, request: &Request) -> Duration {
        let server = if request.is_for_node {
            self.holder()
        } else {
            &self.servers[0]
        };
        // Only a node that is not yet in the cluster can be added.
        let is_new = request.method == "PUT";
        let path = self
            .fill(request.path)
            .replace("{node}", if is_new { "extra" } else { "node2" });
        let body = match request.body.strip_prefix('@') {
            Some(name) => fs::read_to_string(self.program.file(name)).unwrap(),
            None => self.fill(request.body),
        };
        server.time(request.method, &path, &body)
    }

    /// Returns the node process that serves the partition which the cases ask for.
    fn holder(&self) -> &Server {
        let mut nodes = self.servers[1..].iter();
        let holder = nodes.find(|node| node.get("/v1/leases/table/1/0").is_some());
        holder.unwrap()
    }

    fn fill(&self, text: &str) -> String {
        let url = self.servers.first().map_or("", |server| &server.url);
        text.replace("{n}", &self.size.to_string())
            .replace("{tables}", &(self.size / 25).to_string())
            .replace("{url}", url)
            .replace("{kind}/{object}", "table/1")
            .replace("{partition}", "0")
            .replace("{id}", "2")
            .replace("{number}", "1")
            .replace("{revision}", "latest")
            .replace("{window}", &self.window)
            .replace("{file}", "main.js")
    }

    fn start(&mut self, arguments: &str) {
        self.servers.push(self.program.start(&self.fill(arguments)));
    }

    fn write_lines(&self, name: &str, line: impl Fn(u32) -> String) {
        let text: String = (0..self.size).map(line).collect();
        fs::write(self.program.file(name), text).unwrap();
    }

    /// From one listing to the next, a hundredth of the leases moves.
    fn write_listings(&self) {
        for number in 0..3 {
            self.write_lines(&format!("{number}.csv"), |row| {
                let header = if row == 0 {
                    "table,partition,holder\n"
                } else {
                    ""
                };
                let holder = (row + u32::from(row % 100 < number)) % 10;
                format!("{header}table{},{},node{holder}\n", row / 25, row % 25)
            });
        }
    }

    fn write_scenario(&self) {
        let mut text = format!("duration = '{SCENARIO_SECONDS}s'\n[cluster]\ntables = 4\n");
        for restart in 1..=self.size {
            let at = restart * (SCENARIO_SECONDS / (self.size + 1));
            let node = restart % 3 + 1;
            text += &format!("[[operation]]\nat = '{at}s'\ndo = 'restart-node'\n");
            text += &format!("node = 'node{node}'\n");
        }
        fs::write(self.program.file("restarts.toml"), text).unwrap();
    }

    fn store(&self) {
        if self.program.file("data").exists() {
            return;
        }
        let mut run = self.fill(&format!("run {} --speed max --data data", self.cluster));
        if run.contains("restarts.toml") {
            self.write_scenario();
        } else if !run.contains("--for") {
            run += " --for 20s";
        }
        self.program.run(&run);
        self.program.run("backup --data data backup");
        self.program.save("inspect --data data --raw", "batch");
        self.program.save("decode --data data", "leases.json");
        self.program.save("sizes --data data --json", "sizes.json");
    }

    fn start_clients(&mut self) {
        let flags = "--requests 5000 --speed 10 --format columnar --store memory --data clients";
        self.start(&format!("run {} {flags}", self.cluster));
        self.wait_until_served();
        // The window in which the last leases were granted lacks some requests.
        let now = self.servers[0].get("/v1/status").unwrap()["time"].as_u64();
        let current_window = now.unwrap() / 10_000;
        wait_for("key statistics", POLL_INTERVAL, || {
            let list = self.servers[0].get("/v1/nodes/node2/key-statistics")?;
            (list["windows"][0]["window"].as_u64()? > current_window).then_some(())
        });
    }

    fn start_processes(&mut self) {
        // `spare` is for a driver that a case starts.
        for data in ["real", "spare"] {
            let init = format!("init {} --data {data}", self.cluster);
            self.program.run(&self.fill(&init));
        }
        self.start("driver --data real");
        for node in 1..=3 {
            self.start(&format!("node --name node{node} --driver {{url}}"));
        }
        self.wait_until_served();
    }

    fn replay(&mut self) {
        self.write_lines("requests.csv", |row| {
            format!("{},user{row},1\n", row % 40 + 1)
        });
        let request = |row| json!({"group": "table/1/0", "key": format!("user{row}")});
        let requests: Value = (0..self.size / 100).map(request).collect();
        fs::write(self.program.file("requests.json"), requests.to_string()).unwrap();
        let replay = self.fill("replay requests.csv --url {url}");
        self.program.run(&replay);
        self.window = wait_for("key statistics", POLL_INTERVAL, || {
            let list = self.holder().get("/v1/key-statistics")?;
            let mut windows = list["windows"].as_array()?.iter();
            Some(windows.find(|window| window["cost"] != 0)?["window"].to_string())
        });
    }

    fn wait_until_served(&self) {
        wait_for("all leases", POLL_INTERVAL, || {
            let status = self.servers[0].get("/v1/status")?;
            if status["groups"] == 0 || status["served"] != status["groups"] {
                return None;
            }
            self.servers[0].get("/v1/primary/table/1/0")?;
            self.servers[0].get("/healthz")
        });
    }
}
