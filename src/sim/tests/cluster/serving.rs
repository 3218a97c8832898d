//! Tests the simulator's own measurement of which partitions are not served, and for how long. The
//! checker and the forecasts rely on it.

use std::collections::BTreeSet;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use leasehold_format::model::ids::GroupId;
use leasehold_metadata::catalog::rules::Model;
use leasehold_metastorage::memory::MemoryStore;
use leasehold_metastorage::store::Metastorage;
use leasehold_scenario::Scenario;
use leasehold_sim::cluster::Cluster;
use leasehold_sim::cluster::event::Event;
use leasehold_sim::{Observer, campaign};

use crate::recorded_run::run_with;
use crate::scenarios::run_file;

/// An observer that verifies the simulator's list of unserved partitions, by asking every node
/// directly whether it serves each partition.
#[derive(Default)]
struct Comparison {
    is_due: bool,
    compared: u64,
    unserved: u64,
}

impl Observer for Comparison {
    fn before_event(&mut self, _: &Cluster, event: &Event) {
        self.is_due = matches!(event, Event::SafeTime | Event::Watch { .. });
    }

    fn after_step(&mut self, cluster: &Cluster, _: &dyn Metastorage) {
        if !std::mem::take(&mut self.is_due) {
            return;
        }
        let now = cluster.now();
        let early = cluster
            .scenario()
            .rules()
            .early_stop(&cluster.scenario().timings);
        let is_served = |group: &GroupId| {
            cluster.nodes().iter().any(|node| {
                let running = node.replica(now).filter(|_| node.can_answer());
                running.is_some_and(|(replica, physical)| {
                    let time = replica.time(physical).time();
                    replica.serves(*group, time + early)
                })
            })
        };
        let groups = cluster.catalog().groups();
        let expected: BTreeSet<_> = groups.filter(|group| !is_served(group)).collect();
        let reported = cluster.serving().unserved().map(|(group, _)| group);
        assert_eq!(reported.collect::<BTreeSet<_>>(), expected, "at {now:?}");
        self.compared += 1;
        self.unserved += expected.len() as u64;
    }
}

#[test]
#[ignore = "slow"]
fn reported_groups_are_those_that_no_replica_serves() {
    let swarm = std::fs::read_to_string("../../sims/swarm.toml").unwrap();
    let mut comparison = Comparison::default();
    for seed in 0..60 {
        let model = Model::ALL[seed as usize % 2];
        let scenario = Scenario::parse(&format!("model = '{}'\n{swarm}", model.name()))
            .unwrap()
            .for_seed(seed);
        let store = || Ok(std::sync::Arc::new(MemoryStore::default()) as _);
        let result = campaign::run(&scenario, store, &AtomicBool::new(false), &mut comparison);
        assert_eq!(result.unwrap().violation, None, "seed {seed}");
    }
    assert!(comparison.compared > 10_000 && comparison.unserved > 1_000);
}

#[test]
fn late_renewal_of_one_node_ends_its_outage() {
    for (model, fault) in [
        (Model::Leasehold, "cut from node1"),
        (Model::Ignite3, "leave-node"),
    ] {
        let mut scenario = Scenario::parse("tables = 1\nstore-latency = '900ms'").unwrap();
        scenario.model = model;
        scenario.operations = vec![
            format!("{fault} for 3s at 20s every 20130ms")
                .parse()
                .unwrap(),
        ];
        assert_eq!(
            run_with(&scenario, &mut Comparison::default()).violation,
            None
        );
    }
}

#[test]
fn partitions_of_a_crashed_node_are_not_served_until_other_nodes_have_their_leases() {
    let run = run_file("failover");
    let measures = run.result.measures;
    let (unserved, gaps) = (&measures.unserved, &measures.lease_gaps);
    assert!(unserved.count() > 50);
    assert_eq!(
        unserved.count() + measures.planned_moves.count(),
        gaps.count()
    );
    // `unserved` counts from the crash of the holder, whereas `gaps` counts only from the
    // expiration of its lease. If the crash comes soon after a renewal, the two differ by more than
    // half of the lease interval of 5 s.
    assert!(unserved.max().unwrap() > gaps.max().unwrap() + Duration::from_millis(2_500));
    assert!(unserved.max().unwrap() < Duration::from_millis(8_500));
}
