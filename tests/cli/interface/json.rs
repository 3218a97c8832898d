//! The fields of each command's JSON. The inputs are chosen so that few fields are null and few
//! lists are empty, because those don't show their types.

use std::fs::{self, File};

use leasehold_test_util::{eventually, wait_until};
use serde_json::Value;
use tempfile::TempDir;

use super::json_fields::add_fields;
use super::names::Names;
use crate::support::background::BackgroundProcess;
use crate::support::command::{command, json_of, leasehold, stdout_of};
use crate::support::flags::SLOW_STORE;
use crate::support::ignite::{dump_of_three, serve_recorded};
use crate::support::processes::{Instance, Node, start_run};

const LISTING: &str = "table,partition,holder,start,expiration,role\n\
                       x,0,a,2026-03-20 09:30,2026-03-20 09:35,leader";

/// Runs commands in one folder, and collects the fields that they print.
struct Outputs {
    folder: TempDir,
    names: Names,
}

impl Outputs {
    fn new() -> Self {
        Self {
            folder: tempfile::tempdir().unwrap(),
            names: Names::default(),
        }
    }

    fn write_file(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::write(self.folder.path().join(name), content).unwrap();
    }

    /// Runs a command that must succeed. `document` has the words that select the kind of document,
    /// and names it in the snapshot. `input` has the other arguments.
    #[track_caller]
    fn add(&mut self, document: &str, input: &str) {
        self.add_with_code(0, document, input);
    }

    #[track_caller]
    fn add_with_code(&mut self, code: i32, document: &str, input: &str) {
        let printed = json_of(&self.folder, code, &format!("{document} {input}"));
        add_fields(&mut self.names, document, &printed);
    }
}

#[test]
fn json_about_stored_data_is_kept() {
    let mut outputs = Outputs::new();
    // A 99th percentile needs 100 commits.
    outputs.add(
        "run --json",
        "--tables 2 --partitions 3 --speed max --for 6m --listen 127.0.0.1:0 \
         --do crash-node+node2+at+30s",
    );
    outputs.add(
        "run --json",
        "beyond-skew --store memory --speed max --for 2m --listen 127.0.0.1:0",
    );
    outputs.add("sizes --json", "");
    outputs.add("sizes --json --last", "1000");
    outputs.add("sizes --json --by", "1m");
    outputs.add("sizes --json --largest", "100");
    outputs.add("sizes --json --baseline", "leasehold-data --fail-above 5%");
    outputs.add("sizes --json --by table", "");
    outputs.add("sizes --json table/1", "");
    outputs.add("outages --json", "");
    outputs.add("outages --json --explain", "1");
    outputs.add("leases --json", "");
    outputs.add("leases --json table/1/0", "");
    outputs.add("verify --json", "");
    outputs.add("inspect --json", "--data leasehold-data");
    let leases = stdout_of(&outputs.folder, 0, "decode --data leasehold-data");
    for line in leases.lines() {
        add_fields(&mut outputs.names, "decode", &line.parse().unwrap());
    }

    outputs.add("init --json", "--data real --tables 1");
    outputs.add("backup --json", "--data real real.backup");
    outputs.add("restore --json", "real.backup --data restored --yes");
    outputs.add("restore --json --dry-run", "real.backup");

    outputs.write_file("dump.txt", dump_of_three());
    outputs.add("import --json", "dump.txt --data from-dump");
    outputs.write_file("leases.csv", LISTING);
    outputs.add("import --json", "leases.csv --data from-listing");
    outputs.write_file("later.csv", "table,partition,holder\nnew,0,a");
    outputs.add(
        "import --json",
        "leases.csv later.csv --every 5s --data from-two",
    );
    let ignite = serve_recorded("three");
    outputs.add("import --json --ignite", &format!("{ignite} --data rest"));
    outputs.names.assert_keeps_snapshot("json-stored.txt");
}

#[test]
fn json_about_a_delta_is_kept() {
    let mut outputs = Outputs::new();
    let run = "run --tables 2 --format columnar --speed max --for 45s --listen 127.0.0.1:0 \
               --do restart-node+node2+at+30s --do create-tables+at+32s --do drop-tables+at+34s";
    leasehold(&outputs.folder, run).expect_code(0);
    let sizes = json_of(&outputs.folder, 0, "sizes --json --last 1000");
    for row in sizes["rows"].as_array().unwrap() {
        if row["is_snapshot"] == false {
            let revision = &row["revision"];
            let inspect = format!("inspect --json --data leasehold-data --revision {revision}");
            let delta = json_of(&outputs.folder, 0, &inspect);
            add_fields(&mut outputs.names, "inspect --json <delta>", &delta);
        }
    }
    outputs.names.assert_keeps_snapshot("json-delta.txt");
}

#[test]
fn json_of_simulations_is_kept() {
    let mut outputs = Outputs::new();
    outputs.add("scenarios --json", "");
    outputs.write_file(
        "expect.toml",
        "tables = 8\n\
         [[expect]]\nmeasure = 'unserved'\npercentile = 99\nat_most = '1m'\n\
         [[expect]]\nmeasure = 'margin'\nat_least = '1ms'\n",
    );
    outputs.add(
        "check --json",
        "expect.toml --for 5m --do restart-node+node2",
    );
    outputs.add_with_code(1, "check --json", "beyond-skew --seeds 2 --keep-going");

    let cluster = "--tables 1 --partitions 3";
    outputs.add("plan --json", &format!("{cluster} --tables-per-day 1000"));
    let sweep = format!("detection=1s..2s:2 {cluster}");
    outputs.add("plan --json --sweep", &sweep);
    outputs.add(
        "plan --json --sweep",
        &format!("nodes=3..4:2,tables=1..2:2 {SLOW_STORE}"),
    );
    let models = format!("ignite-3,leasehold {cluster} {SLOW_STORE}");
    outputs.add("plan --json --model", &models);
    outputs.names.assert_keeps_snapshot("json-simulations.txt");
}

#[test]
fn json_of_measurements_is_kept() {
    let mut outputs = Outputs::new();
    outputs.add("compare --json", "--tables 1");
    outputs.write_file("leases.csv", LISTING);
    outputs.add("compare --json", "leases.csv");
    outputs.write_file("saved.json", include_str!("../../data/compare-0.3.0.json"));
    outputs.add(
        "compare --json --baseline",
        "saved.json --tables 1 --rounds 5 --fail-above size=0%",
    );
    outputs.add("compare --json --steps", "--tables 1");
    outputs.add("compare --json --exchange", "--tables 1");
    outputs.add("compare --json --leases", "25,50");
    outputs.add("compare --json --nodes", "3,4 --tables 1");
    outputs.add("compare --json --partitions", "3,4 --tables 1");
    outputs.add("compare --json --age", "5s,1h --tables 1");
    outputs.add(
        "store-bench --json",
        "--store sled --leases 25 --renewals 100 --time 1ms",
    );
    outputs.write_file("keys.txt", "hot\t9\ncold\n");
    outputs.add("hot --json --file", "keys.txt");
    outputs.names.assert_keeps_snapshot("json-measurements.txt");
}

#[test]
#[ignore = "slow"]
fn json_of_long_measurements_is_kept() {
    let mut outputs = Outputs::new();
    outputs.add("compare --json --sketches", "");
    // Only the default batch is compared with Ignite's ticket.
    outputs.add("compare --json", "");
    outputs
        .names
        .assert_keeps_snapshot("json-long-measurements.txt");
}

#[test]
fn json_about_a_running_cluster_is_kept() {
    let mut outputs = Outputs::new();
    let run = "run --store memory --tables 2 --requests 500 --speed 25 --listen 127.0.0.1:0";
    let (_process, url, _) = start_run(&mut command(&outputs.folder, run));
    let instance = format!("--url {url}");
    let get = |path: &str| -> Value {
        let response = ureq::get(format!("{url}{path}")).call();
        response.unwrap().body_mut().read_json().unwrap()
    };
    // The first window of 10 s can have too few requests for split points.
    wait_until("a whole window with requests has ended", || {
        get("/v1/status")["elapsed_ms"].as_u64().unwrap() >= 35_000
    });
    outputs.add("hot --json", &instance);
    outputs.add("hot --json table/1", &instance);
    outputs.add("leases --json", &instance);
    // `/openapi.json` has no schema for this route.
    add_fields(&mut outputs.names, "GET /v1/scenario", &get("/v1/scenario"));
    outputs.add("nodes --json", &instance);
    for (change, node) in [
        ("drain", "node2"),
        ("resume", "node2"),
        ("add", "node4"),
        ("remove", "node3"),
    ] {
        let input = format!("{node} --no-wait {instance}");
        outputs.add(&format!("nodes {change} --json"), &input);
    }

    let events = outputs.folder.path().join("events.json");
    let mut watch = command(
        &outputs.folder,
        &format!("leases --json --watch {instance}"),
    );
    watch.stdout(File::create(&events).unwrap());
    let _watch = BackgroundProcess::start(&mut watch);
    let event: Value = eventually("the command prints an event", || {
        // Each new table causes events. The command misses them until it has connected.
        let tables = ureq::post(format!("{url}/v1/tables"));
        tables.send(r#"{"partitions":1}"#).unwrap();
        let text = fs::read_to_string(&events).unwrap();
        let (line, _) = text.split_once('\n').ok_or("it has printed no line")?;
        Ok::<_, &str>(line.parse().unwrap())
    });
    add_fields(&mut outputs.names, "leases --json --watch", &event);
    outputs.names.assert_keeps_snapshot("json-running.txt");
}

#[test]
fn json_of_replay_is_kept() {
    let mut outputs = Outputs::new();
    let driver = Instance::start_with_long_leases(&["--nodes", "1"]);
    let _node = Node::start(&driver, "node1", &[]);
    driver.until_held();
    outputs.write_file("requests.csv", "1,user42,1\n");
    let input = format!("requests.csv --url {}", driver.url);
    outputs.add("replay --json", &input);
    outputs.names.assert_keeps_snapshot("json-replay.txt");
}
