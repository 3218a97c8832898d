//! `GET /v1/timeline`: events and leases by holder of the last hour.

use std::sync::Arc;

use leasehold_daemon::live_event::LiveEvent;
use leasehold_daemon::status::{NodeState, NodeStatus};
use leasehold_daemon::view::View;
use leasehold_metastorage::memory::MemoryStore;
use serde_json::{Value, json};

use crate::client::{call, get};
use crate::support::live::Live;
use crate::support::server::TestServer;

const HOUR: u64 = 3_600_000;

fn empty_server() -> TestServer {
    TestServer::start(View::new(Arc::new(MemoryStore::new()), Default::default()))
}

/// Shows two nodes with their states and leases at a time.
fn show(view: &View, time: u64, nodes: [(NodeState, u64); 2]) {
    let status = |(index, (state, leases)): (usize, (NodeState, u64))| NodeStatus {
        name: format!("node{}", index + 1).into(),
        id: None,
        state,
        leases,
        starts: 1,
        membership: Default::default(),
        can_take_leases: true,
        kept: None,
        trusted_in_ms: None,
        availability_zone: None,
        clock_ahead_ms: 0.0,
    };
    view.update_status(|shown| {
        shown.time = time;
        shown.groups = 10;
        shown.nodes = nodes.into_iter().enumerate().map(status).collect();
    });
    view.update_timeline();
}

fn node_down(time: u64) -> LiveEvent {
    let name = "node1".into();
    LiveEvent::NodeDown { time, name }
}

#[test]
fn leases_by_holder_are_recorded_when_they_change() {
    let server = empty_server();
    let timeline = || get(&server.url, "/v1/timeline");
    show(
        &server.view,
        1_000,
        [(NodeState::Up, 4), (NodeState::WrongClock, 6)],
    );
    show(
        &server.view,
        5_000,
        [(NodeState::Up, 4), (NodeState::WrongClock, 6)],
    );
    // A paused node holds leases, but does not serve.
    show(
        &server.view,
        6_000,
        [(NodeState::Paused, 4), (NodeState::Up, 6)],
    );
    // At most one entry per second.
    show(
        &server.view,
        6_900,
        [(NodeState::Down, 0), (NodeState::Up, 7)],
    );
    show(
        &server.view,
        7_000,
        [(NodeState::Down, 0), (NodeState::Up, 10)],
    );
    let expected = json!({
        "events": [],
        "nodes": ["node1", "node2"],
        "holders": [
            {"time": 1_000, "groups": 10, "leases": [4, 6]},
            {"time": 6_000, "groups": 10, "leases": [0, 6]},
            {"time": 7_000, "groups": 10, "leases": [0, 10]},
        ],
    });
    assert_eq!(timeline(), expected);

    // The entry from before the last hour holds at its begin.
    show(
        &server.view,
        HOUR + 6_500,
        [(NodeState::Down, 0), (NodeState::Up, 10)],
    );
    assert_eq!(timeline()["holders"][0]["time"], 6_000);
    show(
        &server.view,
        HOUR + 7_000,
        [(NodeState::Down, 0), (NodeState::Up, 10)],
    );
    assert_eq!(timeline()["holders"].as_array().unwrap().len(), 1);
}

#[test]
fn removed_node_stays_for_as_long_as_an_entry_has_its_leases() {
    let server = empty_server();
    show(
        &server.view,
        1_000,
        [(NodeState::Up, 4), (NodeState::Up, 6)],
    );
    server.view.update_status(|status| {
        status.nodes.remove(0);
        status.nodes[0].leases = 10;
    });
    let timeline_at = |time| {
        server.view.update_status(|status| status.time = time);
        server.view.update_timeline();
        get(&server.url, "/v1/timeline")
    };
    let expected = json!({
        "events": [],
        "nodes": ["node2", "node1"],
        "holders": [
            {"time": 1_000, "groups": 10, "leases": [6, 4]},
            {"time": 2_000, "groups": 10, "leases": [10, 0]},
        ],
    });
    assert_eq!(timeline_at(2_000), expected);
    assert_eq!(timeline_at(HOUR + 1_999), expected);
    let expected = json!({
        "events": [],
        "nodes": ["node2"],
        "holders": [{"time": 2_000, "groups": 10, "leases": [10]}],
    });
    assert_eq!(timeline_at(HOUR + 2_000), expected);
}

#[test]
fn end_of_a_short_outage_is_recorded_at_once() {
    let server = empty_server();
    for (time, state) in [(1_000, NodeState::Paused), (1_500, NodeState::CutOff)] {
        show(&server.view, time, [(state, 4), (NodeState::Up, 6)]);
    }
    let last = json!({"time": 1_500, "groups": 10, "leases": [4, 6]});
    assert_eq!(get(&server.url, "/v1/timeline")["holders"][1], last);
}

#[test]
fn events_are_limited_in_age_and_number() {
    let server = empty_server();
    let events = || get(&server.url, "/v1/timeline")["events"].take();
    server.view.publish(node_down(1));
    // While the store is full, each attempt to write fails.
    for time in 2..100 {
        let reason = "disk full".to_owned();
        server
            .view
            .publish(LiveEvent::WriteUnconfirmed { time, reason });
    }
    let expected = json!([
        {"event": "node-down", "time": 1, "name": "node1"},
        {"event": "write-unconfirmed", "time": 2, "reason": "disk full"},
    ]);
    assert_eq!(events(), expected);

    show(
        &server.view,
        HOUR + 1,
        [(NodeState::Up, 5), (NodeState::Up, 5)],
    );
    assert_eq!(events(), json!([]));
    for time in 0..1_500 {
        server.view.publish(node_down(time));
    }
    let events = events();
    assert_eq!(events.as_array().unwrap().len(), 1_000);
    assert_eq!(events[0]["time"], 500);
}

#[test]
fn timeline_of_a_crash() {
    let live = Live::start("[cluster]\ntables = 4\npartitions = 5");
    let url = &live.server.url;
    let leases = |entry: &Value| entry["leases"][1].as_u64().unwrap();
    live.until("the timeline shows the leases of the node", |_| {
        let timeline = get(url, "/v1/timeline");
        let holders = timeline["holders"].as_array().unwrap();
        holders.iter().any(|entry| leases(entry) > 0)
    });
    let crash = json!({"do": "crash-node", "node": "node2"}).to_string();
    assert_eq!(call(url, "POST", "/v1/operations", &crash).status, 202);
    live.until("the other nodes have its leases", |view| {
        let nodes = view.status().nodes;
        nodes[1].state == NodeState::Down && nodes[0].leases + nodes[2].leases == 20
    });
    // The timeline is updated after the status.
    live.until("the timeline shows the node without leases", |_| {
        let timeline = get(url, "/v1/timeline");
        leases(timeline["holders"].as_array().unwrap().last().unwrap()) == 0
    });
    // No events about leases and batches.
    let timeline = get(url, "/v1/timeline");
    let events = timeline["events"].as_array().unwrap().iter();
    let mut names: Vec<_> = events.filter_map(|event| event["event"].as_str()).collect();
    names.retain(|name| *name != "driver-active");
    assert!(
        names.contains(&"operation") && names.contains(&"node-down"),
        "{names:?}"
    );
    assert!(
        !names.contains(&"stored") && !names.contains(&"elected"),
        "{names:?}"
    );
    let holders = timeline["holders"].as_array().unwrap();
    assert!(holders.iter().any(|entry| leases(entry) > 0), "{holders:?}");
}
