//! Sample load of three nodes. The last report of the third one is outdated.

use std::sync::Arc;
use std::time::Duration;

use leasehold_daemon::node_loads::NodeLoad;
use leasehold_daemon::status::{NodeState, NodeStatus};
use leasehold_daemon::view::View;
use leasehold_format::model::ids::{Incarnation, NodeId};
use leasehold_format::model::lease::window_at;
use leasehold_node::load_meter::LoadMeter;

/// Total cost of the first two nodes in the last window.
pub const COST: u64 = 900;

/// Group, prefix of the keys, number of keys, cost of each key.
type Requests = (&'static str, &'static str, u64, u64);

const REQUESTS: [(&str, &[Requests]); 3] = [
    (
        "node1",
        &[("table/7/3", "hot\0", 1, 600), ("table/7/0", "a", 100, 1)],
    ),
    (
        "node2",
        &[("table/7/1", "k", 150, 1), ("zone/1/0", "z", 50, 1)],
    ),
    ("node3", &[("table/2/1", "old", 10, 100)]),
];

/// Sets the sample load in a view. One key has two thirds of the total cost.
pub fn show(view: &View) {
    let time = view.status().cluster_time();
    let mut nodes = Vec::new();
    for (index, (name, requests)) in REQUESTS.into_iter().enumerate() {
        let id = NodeId::from_halves(index as u64, 1);
        let node = Incarnation {
            name: name.into(),
            id,
        };
        let mut meter = LoadMeter::new(node, 1);
        for (group, prefix, keys, cost) in requests {
            for key in 0..*keys {
                meter.record(group.parse().unwrap(), *cost, || {
                    format!("{prefix}{key:03}")
                });
            }
        }
        let is_outdated = name == "node3";
        let received_at = time - Duration::from_secs(if is_outdated { 90 } else { 4 });
        view.set_load(NodeLoad {
            snapshot: Arc::new(meter.close_window(window_at(received_at) - 1)),
            received_at,
            error: is_outdated.then(|| "no answer within 1s".to_owned()),
        });
        nodes.push(NodeStatus {
            name: name.into(),
            id: Some(id),
            state: NodeState::Up,
            leases: 17,
            starts: 1,
            membership: Default::default(),
            can_take_leases: true,
            kept: None,
            trusted_in_ms: None,
            availability_zone: None,
            clock_ahead_ms: 0.0,
        });
    }
    view.update_status(|status| {
        status.groups = nodes.iter().map(|node| node.leases).sum();
        status.nodes = nodes;
    });
}

/// Lets `node1` report the window this many windows after that of [`show`], with requests of these
/// costs to `table/7/0`.
pub fn report_later(view: &View, windows: u64, costs: &[u64]) {
    let node = Incarnation {
        name: "node1".into(),
        id: NodeId::from_halves(0, 1),
    };
    let mut meter = LoadMeter::new(node, 1);
    for cost in costs {
        meter.record("table/7/0".parse().unwrap(), *cost, || "key");
    }
    let received_at = view.status().cluster_time() - Duration::from_secs(4);
    view.set_load(NodeLoad {
        snapshot: Arc::new(meter.close_window(window_at(received_at) - 1 + windows)),
        received_at,
        error: None,
    });
}
