//! Runs scenarios in the simulator and records their events.

use std::ops::Range;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use leasehold_driver::messages::DriverEvent;
use leasehold_format::model::diff::LeaseUpdate;
use leasehold_format::model::lease::{Lease, LoadReport};
use leasehold_format::model::tracker::{TrackerEvent, tracker_events};
use leasehold_metadata::records::RecordError;
use leasehold_metastorage::memory::MemoryStore;
use leasehold_metastorage::store::{Metastorage, Revision};
use leasehold_scenario::Scenario;
use leasehold_sim::Observer;
use leasehold_sim::campaign::{self, RunResult, StoreFactory};
use leasehold_sim::cluster::Cluster;
use leasehold_sim::cluster::event::ClusterEvent;
use leasehold_sketch::statistics::KeySnapshot;

/// 20 groups on three nodes, two drivers, one minute, no faults.
pub(crate) const CLUSTER: &str = "duration = '1m'\nbalance = 'off'\n\
     [cluster]\ntables = 4\npartitions = 5\nnodes = 3\ndrivers = 2\n";

pub(crate) struct RecordedRun {
    pub result: RunResult,
    pub log: EventLog,
}

/// Events with their times in seconds since the start.
#[derive(Default)]
pub(crate) struct EventLog {
    pub events: Vec<(f64, ClusterEvent)>,
    pub updates: Vec<(f64, LeaseUpdate)>,
    pub load_reports: Vec<(f64, LoadReport)>,
    /// For each crash of the store: the last revision that was kept, and the last one before the
    /// crash.
    pub store_crashes: Vec<(Revision, Revision)>,
    pub decode_errors: usize,
    /// Largest difference between the clocks of two nodes.
    pub max_clock_difference: Duration,
    revision: Revision,
}

fn elapsed(cluster: &Cluster) -> f64 {
    (cluster.now() - cluster.started_at()).as_secs_f64()
}

impl Observer for EventLog {
    fn on_stored(&mut self, cluster: &Cluster, update: &LeaseUpdate) {
        self.updates.push((elapsed(cluster), update.clone()));
    }

    fn on_cluster_event(&mut self, cluster: &Cluster, event: &ClusterEvent) {
        self.events.push((elapsed(cluster), event.clone()));
    }

    fn on_store_crash(&mut self, _cluster: &Cluster, _store: &dyn Metastorage, kept: Revision) {
        self.store_crashes.push((kept, self.revision));
        self.revision = kept;
    }

    fn on_key_snapshot(&mut self, cluster: &Cluster, snapshot: &KeySnapshot) {
        let report = snapshot.load.clone();
        self.load_reports.push((elapsed(cluster), report));
    }

    fn on_decode_error(&mut self, _cluster: &Cluster, _reason: &RecordError) {
        self.decode_errors += 1;
    }

    fn after_step(&mut self, cluster: &Cluster, store: &dyn Metastorage) {
        self.revision = store.revision().unwrap();
        let nodes = cluster.nodes().iter();
        let clocks = nodes.map(|node| node.physical(cluster.now()));
        let (min, max) = (clocks.clone().min().unwrap(), clocks.max().unwrap());
        self.max_clock_difference = self.max_clock_difference.max(max - min);
    }
}

/// Runs a scenario and asserts that no invariant is violated.
pub(crate) fn run_scenario(text: &str) -> RecordedRun {
    let run = run_unchecked(text);
    assert_eq!(run.result.violation, None, "{text}");
    run
}

/// Runs a scenario that may violate an invariant.
pub(crate) fn run_unchecked(text: &str) -> RecordedRun {
    run_on(MemoryStore::new_crashable, text)
}

/// Runs a scenario that may violate an invariant, on any store. Unless it names a format or the
/// model of Ignite, it has the format of a real cluster, so that its faults also hit deltas.
pub(crate) fn run_on(new_store: StoreFactory, text: &str) -> RecordedRun {
    let format = if text.contains("format") || text.contains("ignite-3") {
        ""
    } else {
        "format = 'columnar'\n"
    };
    let scenario = Scenario::parse(&format!("{format}{text}")).unwrap();
    let mut log = EventLog::default();
    let result = campaign::run(&scenario, new_store, &AtomicBool::new(false), &mut log).unwrap();
    RecordedRun { result, log }
}

/// Runs a scenario on a store in memory, with any observer.
pub(crate) fn run_with(scenario: &Scenario, observer: &mut dyn Observer) -> RunResult {
    let never = AtomicBool::new(false);
    campaign::run(scenario, MemoryStore::new_crashable, &never, observer).unwrap()
}

/// Runs [`CLUSTER`] with one operation after 30 s.
pub(crate) fn run_with_operation(operation: &str) -> RecordedRun {
    run_with_operations(&[&format!("at = '30s'\n{operation}")])
}

/// Runs [`CLUSTER`] with several operations. Each has its own `at`.
pub(crate) fn run_with_operations(operations: &[&str]) -> RecordedRun {
    run_cluster("", operations)
}

/// Runs [`CLUSTER`] with several operations in the model of Ignite, whose nodes watch the store.
/// Failures are detected as fast as in ours.
pub(crate) fn run_with_watchers(operations: &[&str]) -> RecordedRun {
    run_cluster(
        "model = 'ignite-3'\ndetection = '1s'\nelection = '500ms'\n",
        operations,
    )
}

fn run_cluster(settings: &str, operations: &[&str]) -> RecordedRun {
    let operations = operations
        .iter()
        .map(|text| format!("[[operation]]\n{text}\n"));
    run_scenario(&format!(
        "{settings}{CLUSTER}{}",
        operations.collect::<String>()
    ))
}

impl RecordedRun {
    /// The longest time without a server, in an outage or in a planned move.
    pub(crate) fn longest_gap(&self) -> Duration {
        let measures = &self.result.measures;
        measures
            .unserved
            .max()
            .max(measures.planned_moves.max())
            .unwrap_or_default()
    }

    /// Counts the events that match.
    pub(crate) fn count(&self, matches: impl Fn(&ClusterEvent) -> bool) -> usize {
        let events = self.log.events.iter();
        events.filter(|(_, event)| matches(event)).count()
    }

    /// Times of the events of a driver that match. Drivers are numbered from 1.
    pub(crate) fn driver_event_times(
        &self,
        driver: usize,
        matches: impl Fn(&DriverEvent) -> bool,
    ) -> Vec<f64> {
        let events = self.log.events.iter().filter(|(_, event)| {
            matches!(event, ClusterEvent::Driver(index, event) if index + 1 == driver && matches(event))
        });
        events.map(|(at, _)| *at).collect()
    }

    /// The first time after `after` at which a driver became active.
    pub(crate) fn active_after(&self, driver: usize, after: f64) -> Option<f64> {
        let is_active = |event: &DriverEvent| matches!(event, DriverEvent::Active { .. });
        let times = self.driver_event_times(driver, is_active);
        times.into_iter().find(|at| *at > after)
    }

    /// Leases that were elected, and leases that expired, after a time.
    pub(crate) fn elections_after(&self, after: f64) -> (Vec<Lease>, Vec<Lease>) {
        self.elections(after..f64::MAX)
    }

    /// Leases that were elected, and leases that expired, within a range of times.
    pub(crate) fn elections(&self, within: Range<f64>) -> (Vec<Lease>, Vec<Lease>) {
        let updates = self
            .log
            .updates
            .iter()
            .filter(|(at, _)| within.contains(at));
        let events =
            updates.flat_map(|(_, update)| tracker_events(update.revision, &update.changes));
        let (elected, expired): (Vec<_>, Vec<_>) =
            events.partition(|event| matches!(event, TrackerEvent::Elected { .. }));
        let leases =
            |events: Vec<TrackerEvent>| events.iter().map(|event| event.lease().clone()).collect();
        (leases(elected), leases(expired))
    }

    /// The leases that are stored at the end.
    pub(crate) fn leases(&self) -> Vec<Lease> {
        let (_, update) = self.log.updates.last().unwrap();
        update.batch.owned_leases().collect()
    }

    /// The number of accepted leases of a node at a time.
    pub(crate) fn lease_count(&self, node: &str, at: f64) -> usize {
        let updates = self.log.updates.iter();
        let (_, update) = updates.take_while(|(time, _)| *time <= at).last().unwrap();
        let leases = update.batch.owned_leases();
        leases
            .filter(|lease| lease.accepted && *lease.holder_name == *node)
            .count()
    }

    /// Asserts that after 30 s leases of `node1` expired, and none of other nodes. Returns the
    /// leases that were elected, and those that expired.
    #[track_caller]
    pub(crate) fn assert_only_node1_expired(&self) -> (Vec<Lease>, Vec<Lease>) {
        let (elected, expired) = self.elections_after(30.0);
        assert!(!expired.is_empty());
        assert!(expired.iter().all(|lease| *lease.holder_name == *"node1"));
        (elected, expired)
    }

    /// Asserts that no lease was elected or expired after a time, and that all groups have a lease.
    #[track_caller]
    pub(crate) fn assert_no_elections_after(&self, after: f64) {
        let (elected, expired) = self.elections_after(after);
        assert_eq!((elected, expired), (vec![], vec![]));
        assert_eq!(self.result.measures.unserved_at_end, 0);
    }

    /// Asserts that all groups are served at the end, and that no outage was longer than `limit`
    /// seconds.
    #[track_caller]
    pub(crate) fn assert_served_within(&self, limit: f64) {
        let measures = &self.result.measures;
        assert_eq!(measures.unserved_at_end, 0, "groups are not served");
        let outage = self.longest_gap().as_secs_f64();
        assert!(outage <= limit, "not served for {outage} s");
    }

    /// Asserts that all groups have a lease at the end, and that none was without a lease for more
    /// than `max_gap` seconds.
    #[track_caller]
    pub(crate) fn assert_recovered(&self, max_gap: f64) {
        let measures = &self.result.measures;
        assert_eq!(measures.unserved_at_end, 0, "groups have no lease");
        let gap = measures.lease_gaps.max().unwrap_or_default().as_secs_f64();
        assert!(gap <= max_gap, "no lease for {gap} s");
        assert!(self.leases().iter().all(|lease| lease.accepted));
    }
}
