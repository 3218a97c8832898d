//! Tests that balancing by load moves leases away from overloaded nodes, and that it moves none
//! when it is turned off or the store is slow.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use leasehold_format::model::diff::LeaseUpdate;
use leasehold_format::model::ids::GroupId;
use leasehold_format::model::time::ClusterTime;
use leasehold_format::model::tracker::{TrackerEvent, tracker_events};
use leasehold_metadata::catalog::settings::BalancePolicy;
use leasehold_metadata::records::facts::EndReason;
use leasehold_metadata::records::sizes;
use leasehold_metastorage::memory::MemoryStore;
use leasehold_scenario::Scenario;
use leasehold_sim::campaign::RunResult;
use leasehold_sim::cluster::Cluster;
use leasehold_sim::{Observer, Simulation};
use leasehold_sketch::statistics::KeySnapshot;

use crate::recorded_run::run_with;

#[derive(Default)]
struct LoadLog {
    /// The nodes report their load in time windows. For each second of the run in which a window
    /// ended, this has the total load of each node in that window.
    windows: BTreeMap<u64, Vec<u64>>,
    /// How often each partition got a new accepted lease after the first 20 s.
    moves: BTreeMap<GroupId, u32>,
}

impl Observer for LoadLog {
    fn on_key_snapshot(&mut self, cluster: &Cluster, snapshot: &KeySnapshot) {
        let second = (cluster.now() - cluster.started_at()).as_secs();
        let window = self.windows.entry(second).or_default();
        window.push(snapshot.load.total());
    }

    fn on_stored(&mut self, cluster: &Cluster, update: &LeaseUpdate) {
        if cluster.now() - cluster.started_at() < Duration::from_secs(20) {
            return;
        }
        for event in tracker_events(update.revision, &update.changes) {
            if let TrackerEvent::Elected { lease, .. } = event {
                *self.moves.entry(lease.group).or_default() += 1;
            }
        }
    }
}

impl LoadLog {
    /// For each window of load reports that ended between the seconds `from` and `to`, the load of
    /// the busiest node divided by the mean load of all nodes.
    fn imbalance(&self, from: u64, to: u64) -> Vec<f64> {
        let windows = self.windows.range(from..to).map(|(_, loads)| {
            let max = *loads.iter().max().unwrap() as f64;
            max * loads.len() as f64 / loads.iter().sum::<u64>() as f64
        });
        windows.collect()
    }
}

fn run_hot_spot(configure: impl FnOnce(&mut Scenario)) -> (RunResult, LoadLog) {
    let mut scenario = Scenario::parse(include_str!("../../../../sims/hot-spot.toml")).unwrap();
    configure(&mut scenario);
    let mut log = LoadLog::default();
    let result = run_with(&scenario, &mut log);
    assert_eq!(result.violation, None);
    (result, log)
}

#[test]
#[ignore = "slow"]
fn hot_spot_is_balanced_within_two_minutes() {
    let (result, log) = run_hot_spot(|_| {});
    let (before, after) = (log.imbalance(100, 111), log.imbalance(210, 300));
    assert!(before.iter().any(|ratio| *ratio > 2.0), "{before:?}");
    assert!(after.iter().all(|ratio| *ratio <= 1.15), "{after:?}");
    assert!(result.measures.lease_gaps.max().unwrap() <= Duration::from_secs(5));
    assert!(log.moves.values().all(|moves| *moves <= 2));
    assert!(log.moves.len() < 300, "{}", log.moves.len());
}

#[test]
fn no_lease_moves_when_balancing_is_off() {
    let (result, log) = run_hot_spot(|scenario| {
        scenario.cluster.tables = 100;
        scenario.balance.by = BalancePolicy::Off;
    });
    assert!(log.imbalance(250, 300).iter().all(|ratio| *ratio > 2.0));
    assert_eq!((result.measures.moved_leases, log.moves.len()), (0, 0));
}

#[test]
#[ignore = "slow"]
fn balancing_under_random_faults_violates_no_invariant() {
    let campaign = Scenario::parse(include_str!("../../../../sims/balance.toml")).unwrap();
    let mut moved = 0;
    for seed in 0..15 {
        let scenario = campaign.for_seed(seed);
        let result = run_with(&scenario, &mut ());
        assert_eq!(result.violation, None, "seed {seed}");
        moved += result.measures.moved_leases;
    }
    assert!(moved > 200, "{moved}");
}

#[test]
fn no_lease_moves_while_the_store_is_slow() {
    let (result, _) = run_hot_spot(|scenario| {
        scenario.cluster.tables = 100;
        scenario
            .operations
            .insert(0, "slow-store delay 400ms for 1h at 5s".parse().unwrap());
    });
    assert_eq!(result.measures.moved_leases, 0);
}

#[test]
fn moves_are_explained_by_their_first_reason() {
    let scenario = "cluster = { tables = 4 }\nbalance = { by = 'off' }\noperation = [
        { at = '20s', do = 'drain-node', node = 'node2' },
        { at = '21s', do = 'resume-node', node = 'node2' }]";
    let store = Arc::new(MemoryStore::new());
    let scenario = Scenario::parse(scenario).unwrap();
    let mut simulation = Simulation::new(scenario, store.clone()).unwrap();
    simulation
        .run_for(Duration::from_secs(40), &mut ())
        .unwrap();
    let records = sizes::read(&*store, ClusterTime::ZERO, None, None).unwrap();
    let endings = records
        .iter()
        .filter_map(|record| record.facts().ending.as_ref());
    let reasons: Vec<_> = endings.map(|ending| ending.reason).collect();
    assert!(reasons.len() > 2, "{reasons:?}");
    assert!(
        reasons.iter().all(|reason| *reason == EndReason::Draining),
        "{reasons:?}"
    );
}
