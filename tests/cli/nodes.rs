//! `leasehold node`: nodes as processes, which are killed, paused, stopped and upgraded.

mod cluster_record;
mod identity;
mod membership;
mod refusals;

use std::time::SystemTime;

use leasehold_daemon::status::{NodeState, Status};
use leasehold_test_util::{eventually, wait_until};
use serde_json::Value;

use crate::support::command::{command, leasehold, run_command};
use crate::support::processes::{Instance, Node, are_leases_held};

fn leases(status: &Status, name: &str) -> u64 {
    let node = status.nodes.iter().find(|node| *node.name == *name);
    node.map_or(0, |node| node.leases)
}

/// Waits until this many nodes are connected, and all leases are held. The first nodes alone can
/// hold them all.
fn until_held_with_nodes(instance: &Instance, count: usize) -> Status {
    instance.until("all nodes are connected", |status| {
        let connected = status.nodes.iter().filter(|node| node.id.is_some());
        connected.count() == count && are_leases_held(status)
    })
}

fn logged_at(line: &Value) -> SystemTime {
    humantime::parse_rfc3339(line["timestamp"].as_str().unwrap()).unwrap()
}

fn serves(line: &Value) -> bool {
    line["message"] == "serving" && line["groups"] != 0
}

#[test]
fn leases_of_a_killed_or_paused_node_move_to_others() {
    let instance = Instance::start_stall_tolerant(&[]);
    let versions = ["0", "1", "1"];
    let mut nodes = Vec::new();
    for (name, version) in ["node1", "node2", "node3"].iter().zip(versions) {
        let version = ["--exchange-version", version];
        nodes.push(Node::start(&instance, name, &version));
    }
    // A node that starts late leads no replicas of the first tables.
    eventually("each node has leases", || {
        instance.create_tables(1);
        let status = instance.until_held();
        let has_leases = |name| leases(&status, name) > 0;
        let done = ["node1", "node2", "node3"].into_iter().all(has_leases);
        done.then_some(()).ok_or_else(|| format!("{status:?}"))
    });
    for (node, version) in nodes.iter().zip(versions) {
        let connected = node.until("it is connected", |line| line["message"] == "connected");
        assert_eq!(connected["version"].to_string(), version);
    }

    // A released lease goes to another node.
    let (holder, other) = instance.release_lease("table/1/0");
    println!("from {holder} to {other}");

    // The leases of a killed node go to the others.
    drop(nodes.remove(1));
    instance.until("the others have its leases", |status| {
        leases(status, "node2") == 0 && are_leases_held(status)
    });

    // The leases of a paused node go to the other one, without the paused node's knowledge.
    let before = instance.status().renewals;
    let paused = &nodes[1];
    paused.until_serving("it serves", |groups| groups > 0);
    paused.signal("STOP");
    instance.until("the other one has all leases", |status| {
        leases(status, "node1") == status.groups && status.renewals > before + 3
    });
    let resumed_at = SystemTime::now();
    paused.signal("CONT");
    // The first report after the pause is that the node serves no groups.
    let first = paused.until("the node checks its leases", |line| {
        line["message"] == "serving" && logged_at(line) >= resumed_at
    });
    assert_eq!(first["groups"], 0);
    // A node that was away gets leases only if no other one can.
    nodes[0].signal("KILL");
    instance.until("the node has all leases", |status| {
        leases(status, "node3") == status.groups
    });
}

#[test]
fn nodes_can_be_upgraded_and_rolled_back_one_by_one() {
    let instance = Instance::start(&[]);
    let names = ["node1", "node2", "node3"];
    let start = |name: &&str, version| {
        let version = ["--max-exchange-version", version];
        Node::start(&instance, name, &version)
    };
    let mut nodes: Vec<_> = names.iter().map(|name| start(name, "0")).collect();
    until_held_with_nodes(&instance, 3);
    for version in ["1", "0"] {
        for (name, node) in names.iter().zip(&mut nodes) {
            node.signal("TERM");
            let (code, printed) = node.wait();
            assert_eq!(code, 0, "{printed}");
            assert!(printed.contains("leases accepted"), "{printed}");
            *node = start(name, version);
            node.until("it is connected", |line| line["message"] == "connected");
            instance.until("all leases are held without an error", |status| {
                are_leases_held(status) && status.error.is_none()
            });
        }
    }
}

#[test]
fn node_serves_until_its_leases_expire_or_a_second_signal() {
    let instance = Instance::start(&[]);
    let mut node = Node::start(&instance, "node1", &[]);
    instance.until_held();
    node.until("it serves", serves);
    // If it joined first, it could get all leases.
    let other = Node::start(&instance, "node2", &[]);
    node.signal("INT");
    let (code, printed) = node.wait();
    assert_eq!(code, 0, "{printed}");
    node.until_serving("the node serves no groups", |groups| groups == 0);

    other.until("it serves", serves);

    // These leases last longer than the test waits for the end of a process.
    let mut instance = Instance::start(&[
        "--nodes",
        "1",
        "--lease-interval",
        "2m",
        "--detection",
        "1m",
    ]);
    let mut node = Node::start(&instance, "node1", &[]);
    node.until("it serves", serves);
    // Without the driver the node continues.
    instance.kill();
    node.until("the connection is lost", |line| line["level"] == "WARN");
    // Two signals can arrive as one, unless the node has already handled the first.
    node.signal("TERM");
    node.until("it begins to hand over", |line| {
        line["message"] == "terminated, ending when its leases are handed over"
    });
    node.signal("TERM");
    let (code, printed) = node.wait();
    assert_eq!(code, 0, "{printed}");
    assert!(
        printed.contains("terminated again, ending immediately"),
        "{printed}"
    );
}

#[test]
fn nodes_reconnect_to_a_restarted_driver() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let data = ["--store", "sled", "--data", data.to_str().unwrap()];
    let mut instance = Instance::start(&data);
    let nodes = ["node1", "node2", "node3"].map(|name| Node::start(&instance, name, &[]));
    let before = until_held_with_nodes(&instance, 3);
    instance.kill();
    let again = Instance::start_at(&instance.url, &data);
    let status = until_held_with_nodes(&again, 3);
    for (old, new) in before.nodes.iter().zip(&status.nodes) {
        assert_eq!(old.id, new.id, "a node keeps its id");
    }
    again.create_tables(2);
    drop(again);
    let again = Instance::start_at(&instance.url, &data);
    assert_eq!(again.until_held().groups, 50, "the new tables are stored");
    drop(again);
    // The nodes follow a new generation in a new store, although its revisions are earlier.
    let id = before.cluster.unwrap().id.to_string();
    let new = folder.path().join("new").display().to_string();
    let mut init = command(
        ".",
        &["init", "--data", &new, "--tables", "8", "--partitions", "5"],
    );
    init.args(["--cluster-id", &id, "--yes", "--longest-lease", "5s"]);
    run_command(&mut init).expect_code(0);
    let other = Instance::start_at(&instance.url, &["--store", "sled", "--data", &new]);
    assert_eq!(other.until_held().served, 40);
    drop(nodes);
}

#[test]
fn fourth_node_joins_and_gets_leases_of_new_tables() {
    let instance = Instance::start_with_long_leases(&[]);
    let _nodes = ["b", "c", "d"].map(|name| Node::start(&instance, name, &[]));
    until_held_with_nodes(&instance, 3);
    let _fourth = Node::start(&instance, "a", &[]);
    instance.until("it is up", |status| {
        status.nodes.len() == 4 && status.nodes[0].state == NodeState::Up
    });
    instance.create_tables(20);
    let status = instance.until("all tables are served", |status| status.served == 140);
    assert!(
        leases(&status, "a") > 0 && status.expired == 0,
        "{status:?}"
    );
    // Each row of the timeline has a number for each node.
    let timeline = instance.get("/v1/timeline");
    let mut rows = timeline["holders"].as_array().unwrap().iter();
    assert!(
        rows.all(|row| row["leases"].as_array().unwrap().len() == 4),
        "{timeline}"
    );
}

#[test]
fn partitions_of_a_stopped_node_are_unknown_until_its_leases_expire() {
    // The partitions are unknown for at least 9 s, so the test sees that state even after a stall.
    let instance = Instance::start(&["--nodes", "1", "--lease-interval", "20s"]);
    let node = Node::start(&instance, "a", &[]);
    let counts = |status: &Status| (status.served, status.unknown, status.nodes[0].state);
    assert_eq!(counts(&instance.until_held()), (40, 0, NodeState::Up));
    node.signal("STOP");
    let status = instance.until("it does not report", |status| status.served < 40);
    assert_eq!(counts(&status), (0, 40, NodeState::Unknown));
    let status = instance.until("its leases have expired", |status| status.unknown == 0);
    assert_eq!(counts(&status), (0, 0, NodeState::Down));
    node.signal("CONT");
    assert_eq!(counts(&instance.until_held()), (40, 0, NodeState::Up));
}

/// The driver sends the token to the address of a peer. The nodes connect from 127.0.0.1.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn address_with_another_ip_than_the_connection_is_not_used() {
    let instance = Instance::start_with_long_leases(&["--nodes", "2"]);
    let nodes = [("a", "127.0.0.1:0"), ("b", "127.0.0.2:0")]
        .map(|(name, address)| Node::start(&instance, name, &["--listen", address]));
    instance.until_held();
    let has_addresses = || {
        let peers = instance.get("/v1/peers")["peers"].take();
        let peers = peers.as_array().unwrap().iter();
        peers
            .map(|peer| peer["address"].is_string())
            .collect::<Vec<_>>()
    };
    wait_until("both are connected", || has_addresses().len() == 2);
    assert_eq!(has_addresses(), [true, false]);
    // A closed connection does not make the address usable.
    drop(nodes);
    wait_until("both are disconnected", || {
        let peers = instance.get("/v1/peers")["peers"].take();
        peers[0]["ended"].is_string() && peers[1]["ended"].is_string()
    });
    assert!(!has_addresses()[1]);
}

#[test]
fn partitions_of_a_silent_node_are_not_served_although_it_counts_as_up() {
    let instance = Instance::start(&["--lease-interval", "12s", "--detection", "1m"]);
    let node = Node::start(&instance, "a", &[]);
    instance.until_held();
    node.signal("STOP");
    let status = instance.until("an outage is recorded", |status| status.open_outages == 1);
    assert_eq!((status.served, status.unknown), (0, 0));
    assert_eq!(status.error.as_deref(), Some("no partition is served"));
    node.signal("CONT");
    let status = instance.until("it has ended", |status| {
        status.outages > 0 && status.served == 40
    });
    assert!(status.outage.unwrap().is_upper_bound);
}

#[test]
#[ignore = "slow"]
fn availability_zones_of_the_nodes_are_listed_and_planned_for() {
    let instance = Instance::start(&["--replicas", "2"]);
    let mut nodes = [("a", "east"), ("b", "east"), ("c", "west")]
        .map(|(name, zone)| Node::start(&instance, name, &["--availability-zone", zone]));
    instance.until("all have joined", |status| {
        are_leases_held(status)
            && status
                .nodes
                .iter()
                .filter(|node| node.availability_zone.is_some())
                .count()
                == 3
    });
    let table = leasehold(".", &["nodes", "--url", &instance.url]).quiet_stdout();
    assert!(
        table.contains("availability zone") && table.contains("west"),
        "{table}"
    );
    let plan = leasehold(".", &["plan", "--all", "--url", &instance.url]).stdout_text();
    assert!(
        plan.contains("availability zone east") && !plan.contains("without any replica"),
        "{plan}"
    );

    nodes[0].kill();
    nodes[0] = Node::start(&instance, "a", &["--availability-zone", "north"]);
    instance.until(
        "the restarted node has its new availability zone",
        |status| {
            status
                .nodes
                .iter()
                .any(|node| node.availability_zone.as_deref() == Some("north"))
        },
    );
}
