//! `leasehold replay` with a driver and nodes as processes, and `leasehold compare --exchange`.

use std::io::Write;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use leasehold_test_util::{eventually, send_signal, wait_until};
use serde_json::{Value, json};

use crate::support::command::{command, json_of, stdout_of, wait_for_outcome};
use crate::support::owner::as_owner;
use crate::support::processes::{Instance, Node, are_leases_held};
use crate::support::reports::assert_load_is_judged;
use crate::support::server::serve_simulation;

/// How long `leasehold replay` waits for the reply to a chunk.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// The command, reading from standard input.
struct Replay {
    process: Child,
    rows: u64,
}

impl Replay {
    fn start(url: &str, more: &[&str]) -> Self {
        let mut command = command(".", &["replay", "-", "--json", "--url", url]);
        command.args(more);
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        Self {
            process: command.spawn().unwrap(),
            rows: 0,
        }
    }

    fn write(&mut self, text: &str) {
        self.process
            .stdin
            .as_mut()
            .unwrap()
            .write_all(text.as_bytes())
            .unwrap();
    }

    /// Writes 1,000 rows. Every third one has the key `hot`.
    fn write_rows(&mut self) {
        let row = |row| match row % 3 {
            0 => format!("{},hot,2\n", 1 + row % 8),
            _ => format!("{},user{row},2\n", 1 + row % 8),
        };
        self.write(&(0..1_000).map(row).collect::<String>());
        self.rows += 1_000;
    }

    /// Ends the input. Returns exit code, summary and messages.
    fn finish(self) -> (i32, Value, String) {
        let output = wait_for_outcome(self.process);
        let summary = serde_json::from_slice(&output.stdout).unwrap_or_default();
        (output.code, summary, output.stderr)
    }
}

/// The sum of a metric over the nodes.
fn metric(nodes: &[Node], name: &str) -> u64 {
    let values = nodes.iter().map(|node| {
        let text = ureq::get(node.url() + "/metrics")
            .call()
            .unwrap()
            .body_mut()
            .read_to_string()
            .unwrap();
        let prefix = format!("leasehold_node_{name} ");
        text.lines()
            .find_map(|line| line.strip_prefix(&prefix)?.parse::<u64>().ok())
            .unwrap()
    });
    values.sum()
}

fn counted(nodes: &[Node]) -> u64 {
    metric(nodes, "requests_served_total")
}

/// Starts a remote node, a local one, and one with version 0. Returns when all are connected, and
/// all leases are held.
fn start_nodes(instance: &Instance) -> [Node; 3] {
    // A node with version 0 never reports that it is ready for a move, so it gets no leases for
    // balance. It has to be there when the first ones are granted.
    let node3 = Node::start(
        instance,
        "node3",
        &["--host", "far", "--exchange-version", "0"],
    );
    instance.until("node3 is connected", |status| {
        status.nodes.iter().any(|node| node.id.is_some())
    });
    let node1 = Node::start(instance, "node1", &["--host", "far"]);
    let nodes = [node1, Node::start(instance, "node2", &[]), node3];
    instance.until("all nodes are connected", |status| {
        let connected = status.nodes.iter().filter(|node| node.id.is_some());
        connected.count() == nodes.len() && are_leases_held(status)
    });
    nodes
}

/// A cluster in which each node has leases.
fn cluster() -> (Instance, [Node; 3]) {
    let instance = Instance::start_stall_tolerant(&[]);
    let nodes = start_nodes(&instance);
    instance.until("each node has leases", |status| {
        status.nodes.iter().all(|node| node.leases > 0)
    });
    (instance, nodes)
}

#[test]
fn each_row_is_counted_once_during_a_drain() {
    let (instance, nodes) = cluster();
    let mut replay = Replay::start(&instance.url, &["--min-rows", "200", "--wait", "10m"]);
    replay.write_rows();
    wait_until("the first rows are counted", || counted(&nodes) == 1_000);
    ureq::post(format!("{}/v1/nodes/node2/drain", instance.url))
        .header("authorization", as_owner(&instance.url))
        .send_empty()
        .unwrap();
    let mut has_hot_key = false;
    eventually("node2 is drained, and `hot` has the key", || {
        replay.write_rows();
        std::thread::sleep(Duration::from_millis(40));
        has_hot_key |= instance.get("/v1/hot")["tables"][0]["keys"]["hot"][0]["key"] == "hot";
        (has_hot_key && metric(&nodes[1..2], "partitions_served") == 0)
            .then_some(())
            .ok_or("not yet")
    });
    replay.write_rows();
    let (rows, (code, summary, messages)) = (replay.rows, replay.finish());
    assert_eq!(code, 0, "{messages}");
    assert_eq!(
        summary["rows"],
        json!({"read": rows, "counted": rows, "refused": 0, "unknown": 0})
    );
    assert_eq!(counted(&nodes), rows);
    for size in ["raw_bytes", "wire_bytes"] {
        assert_eq!(
            summary[size],
            metric(&nodes, &format!("chunk_{size}_total"))
        );
    }
    let encodings = [0, 1, 2].map(|node| {
        ["version", "locality", "compression"].map(|field| &summary["nodes"][node][field])
    });
    assert_eq!(
        json!(encodings),
        json!([
            [2, "remote", "lz4"],
            [2, "local", "none"],
            [0, "remote", "none"]
        ])
    );
}

#[test]
fn chunk_is_repeated_only_if_it_was_not_sent() {
    let (instance, mut nodes) = cluster();
    nodes[2].kill();
    let mut replay = Replay::start(&instance.url, &["--min-rows", "10", "--wait", "10m"]);
    replay.write_rows();
    wait_until("the other nodes count all rows", || {
        counted(&nodes[..2]) == 1_000
    });
    instance.until("both nodes serve", |status| {
        status.nodes[..2].iter().all(|node| node.leases > 0)
    });

    let before = counted(&nodes[..1]);
    let stopped_at = Instant::now();
    nodes[1].signal("STOP");
    replay.write_rows();
    let (code, summary, messages) = replay.finish();
    // One chunk is lost with each time-out, until the leases of the stopped node have moved.
    let timeouts = stopped_at.elapsed().as_secs() / REPLY_TIMEOUT.as_secs();
    let unknown = summary["rows"]["unknown"].as_u64().expect(&messages);
    assert!(
        (1..=timeouts).any(|chunks| unknown == 10 * chunks),
        "{timeouts} time-outs: {summary}"
    );
    assert_eq!(
        summary["rows"],
        json!({"read": 2_000, "counted": 2_000 - unknown, "refused": 0, "unknown": unknown})
    );
    assert_eq!((code, counted(&nodes[..1]) - before), (1, 1_000 - unknown));
    assert!(
        messages.contains(&format!("error: {unknown} rows got no reply")),
        "{messages}"
    );
}

#[test]
fn errors_and_signals_end_the_command_with_a_summary() {
    // No lease may expire or move, because its rows would be refused like those of a dropped table.
    let instance = Instance::start_with_long_leases(&["--balance", "off"]);
    let nodes = start_nodes(&instance);
    for (row, expected) in [
        ("1,a,x\n1,a,1\n", "cost `x`"),
        ("99,a,1\n1,a,1\n", "the cluster has no table/99"),
    ] {
        let mut replay = Replay::start(&instance.url, &[]);
        replay.write_rows();
        replay.write(row);
        let (code, summary, messages) = replay.finish();
        assert_eq!((code, &summary["rows"]["counted"]), (1, &json!(1_000)));
        assert!(
            messages.contains(&format!("standard input: line 1001: {expected}")),
            "{messages}"
        );
    }

    let mut replay = Replay::start(&instance.url, &[]);
    replay.write_rows();
    wait_until("the rows are counted", || counted(&nodes) == 3_000);
    let _open_input = replay.process.stdin.take();
    send_signal(replay.process.id(), "INT");
    let (code, summary, _) = replay.finish();
    assert_eq!((code, &summary["rows"]["counted"]), (130, &json!(1_000)));

    let (code, _, messages) = Replay::start(&instance.url, &["--exchange-version", "2"]).finish();
    assert_eq!(
        (code, &*messages),
        (
            1,
            "error: node3: the client speaks exchange versions 2, the node 0: upgrade the node\n"
        )
    );

    let mut replay = Replay::start(&instance.url, &["--wait", "2s"]);
    replay.write_rows();
    wait_until("the rows are counted", || counted(&nodes) == 4_000);
    ureq::delete(format!("{}/v1/tables/8", instance.url))
        .header("authorization", as_owner(&instance.url))
        .call()
        .unwrap();
    wait_until("its leases have expired", || {
        metric(&nodes, "partitions_served") == 35
    });
    replay.write_rows();
    let (code, summary, messages) = replay.finish();
    assert_eq!(
        (code, &summary["rows"]["refused"]),
        (1, &json!(125)),
        "{messages}"
    );
    assert!(messages.contains("the last one of table/8/"), "{messages}");
}

#[test]
fn simulated_cluster_is_refused() {
    let server = serve_simulation(10);
    let (code, _, messages) = Replay::start(&server.url, &[]).finish();
    assert!(
        code == 1 && messages.contains("start `leasehold node`"),
        "{messages}"
    );
}

#[test]
fn comparison_has_each_encoding_of_leases_and_requests() {
    let results = json_of(".", 0, "compare --exchange --tables 40 --json");
    assert_eq!(results["leases"]["rows"], 1_000);
    for kind in ["leases", "requests"] {
        assert_load_is_judged(&results[kind]);
        let [version_0, none, lz4, zstd, local] = [0, 1, 2, 3, 4].map(|row| {
            results[kind]["encodings"][row]["wire_bytes"]
                .as_u64()
                .unwrap()
        });
        assert!(
            3 * lz4 < version_0 && lz4.max(zstd) <= none && local == none,
            "{results}"
        );
    }
}

#[test]
fn short_comparison_has_leases_and_requests() {
    let report = stdout_of(".", 0, "compare --exchange --tables 40 --rounds 5");
    let (leases, requests) = report.split_once("100,000 requests:").unwrap();
    assert!(leases.starts_with("1,000 leases:"), "{report}");
    for table in [leases, requests] {
        assert!(
            table.contains("\nv0 ") && table.contains("\nv2 "),
            "{report}"
        );
    }
}
