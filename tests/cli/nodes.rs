//! `leasehold node`: nodes as processes, which are killed, paused, stopped and upgraded.

mod refusals;

use std::time::Duration;

use leasehold::daemon::view::Status;
use serde_json::Value;

use crate::support::eventually;
use crate::support::processes::{Instance, Node, are_leases_held};

fn leases(status: &Status, name: &str) -> u64 {
    let node = status.nodes.iter().find(|node| *node.name == *name);
    node.unwrap().leases
}

fn serves(line: &Value) -> bool {
    line["message"] == "serving" && line["groups"] != 0
}

#[test]
fn leases_of_a_killed_or_paused_node_move_to_others() {
    let instance = Instance::start(&[]);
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
    let killed = instance.status().time;
    let status = instance.until("the others have its leases", |status| {
        leases(status, "node2") == 0 && are_leases_held(status)
    });
    let took = status.time - killed;
    println!("taken over within {took} ms");
    assert!(took <= instance.max_takeover_ms(), "{took} ms");

    // The leases of a paused node go to the other one, without the paused node's knowledge.
    let before = instance.status().renewals;
    let paused = &nodes[1];
    paused.until("it serves", serves);
    paused.signal("STOP");
    instance.until("the other one has all leases", |status| {
        leases(status, "node1") == status.groups && status.renewals > before + 3
    });
    std::thread::sleep(Duration::from_secs(3));
    // All lines from before the pause have arrived by now.
    let skipped = paused.lines().len();
    paused.signal("CONT");
    // The first report after the pause is that the node serves no groups.
    let first = paused.until_after(skipped, "the node checks its leases", |line| {
        line["message"] == "serving"
    });
    assert_eq!(first["groups"], 0);
    let skipped = paused.lines().len();
    eventually("the node gets new leases", || {
        instance.create_tables(1);
        let lines = paused.lines();
        let mut new = lines.iter().skip(skipped);
        let parsed = |line: &String| serde_json::from_str::<Value>(line).unwrap();
        let serves = new.any(|line| serves(&parsed(line)));
        serves.then_some(()).ok_or_else(|| lines.join("\n"))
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
    instance.until_held();
    for version in ["1", "0"] {
        for (name, node) in names.iter().zip(&mut nodes) {
            node.signal("TERM");
            let (code, printed) = node.wait();
            assert_eq!(code, Some(0), "{printed}");
            assert!(printed.contains("leases accepted"), "{printed}");
            *node = start(name, version);
            let status = instance.until_held();
            assert!(status.error.is_none(), "{status:?}");
        }
    }
}

#[test]
fn node_serves_until_its_leases_expire_or_a_second_signal() {
    let mut instance = Instance::start(&[]);
    let mut node = Node::start(&instance, "node1", &[]);
    instance.until_held();
    node.until("it serves", serves);
    // If it joined first, it could get all leases.
    let mut other = Node::start(&instance, "node2", &[]);
    let skipped = node.lines().len();
    node.signal("INT");
    let (code, printed) = node.wait();
    assert_eq!(code, Some(0), "{printed}");
    let none = |line: &Value| line["message"] == "serving" && line["groups"] == 0;
    node.until_after(skipped, "the node serves no groups", none);

    // Without the driver the node continues. A second signal ends it at once.
    other.until("it serves", serves);
    instance.kill();
    other.until("the connection is lost", |line| line["level"] == "WARN");
    other.signal("TERM");
    other.signal("TERM");
    let (code, printed) = other.wait();
    assert_eq!(code, Some(0), "{printed}");
}

#[test]
fn nodes_reconnect_to_a_restarted_driver() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let data = ["--store", "sled", "--data", data.to_str().unwrap()];
    let mut instance = Instance::start(&data);
    let nodes = ["node1", "node2", "node3"].map(|name| Node::start(&instance, name, &[]));
    let before = instance.until_held();
    instance.kill();
    let again = Instance::start_at(&instance.url, &data);
    let status = again.until("the nodes are connected", |status| {
        are_leases_held(status) && status.nodes.iter().all(|node| node.id.is_some())
    });
    for (old, new) in before.nodes.iter().zip(&status.nodes) {
        assert_eq!(old.id, new.id, "a node keeps its id");
    }
    again.until("its revisions are later than a new store's", |status| {
        status.revision > 30
    });
    drop(again);
    // A new store has earlier revisions than the nodes, so they restart with new ids.
    let other = Instance::start_at(&instance.url, &[]);
    other.until("the nodes have new ids", |status| {
        let mut nodes = before.nodes.iter().zip(&status.nodes);
        nodes.all(|(old, new)| new.id.is_some() && old.id != new.id)
    });
    other.until_held();
    drop(nodes);
}
