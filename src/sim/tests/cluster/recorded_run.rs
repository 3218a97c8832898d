//! The helpers with which most tests run a scenario under the checker, and then examine its events.
//! All times are in seconds since the start of the run.
//!
//! The helpers use Ignite's words for the two events of a lease: it is *elected* when it is first
//! stored as accepted, and *expired* when it is replaced or removed in the store.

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

/// The scenario to which most tests add their faults: 20 partitions on three nodes with two
/// drivers, for one minute, and without balancing.
pub(crate) const CLUSTER: &str = "duration = '1m'\nbalance = 'off'\n\
     [cluster]\ntables = 4\npartitions = 5\nnodes = 3\ndrivers = 2\n";

pub(crate) struct RecordedRun {
    pub result: RunResult,
    pub log: EventLog,
}

/// An observer that keeps the events of a run, each with its time in seconds since the start.
#[derive(Default)]
pub(crate) struct EventLog {
    pub events: Vec<(f64, ClusterEvent)>,
    pub updates: Vec<(f64, LeaseUpdate)>,
    pub load_reports: Vec<(f64, LoadReport)>,
    /// For each crash of the store: the last revision that survived the crash, and the last
    /// revision that was written before the crash. The two differ if the crash has lost writes.
    pub store_crashes: Vec<(Revision, Revision)>,
    pub decode_errors: usize,
    /// The largest difference between the clocks of two nodes at any time of the run.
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

/// Runs a scenario without asserting that the invariants hold. The checker still runs, and the
/// caller finds any violation in `result.violation`.
pub(crate) fn run_unchecked(text: &str) -> RecordedRun {
    run_on(MemoryStore::new_crashable, text)
}

/// Runs a scenario on a store that `new_store` creates, and does not assert that the invariants
/// hold.
///
/// Unless the scenario names a format or the model `ignite-3`, it gets the format `columnar` of a
/// real cluster, so that the tests also exercise deltas.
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

/// Runs a scenario under the checker on a store in memory, and passes its events to `observer`. The
/// caller must look for a violation in the result.
pub(crate) fn run_with(scenario: &Scenario, observer: &mut dyn Observer) -> RunResult {
    let never = AtomicBool::new(false);
    campaign::run(scenario, MemoryStore::new_crashable, &never, observer).unwrap()
}

/// Runs [`CLUSTER`] with one operation, which happens 30 s after the start. `operation` has its
/// TOML lines, without `at`.
pub(crate) fn run_with_operation(operation: &str) -> RecordedRun {
    run_with_operations(&[&format!("at = '30s'\n{operation}")])
}

/// Runs [`CLUSTER`] with several operations. Each is given as TOML lines, including its time `at`.
pub(crate) fn run_with_operations(operations: &[&str]) -> RecordedRun {
    run_cluster("", operations)
}

/// Runs [`CLUSTER`] with several operations in the model `ignite-3`, in which the nodes get their
/// leases by watching the store. The detection and election times are shortened to those of the
/// model `leasehold`.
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
    /// The longest time for which any partition was not served, whether in an outage or in a
    /// handover.
    pub(crate) fn longest_interruption(&self) -> Duration {
        let measures = &self.result.measures;
        measures
            .unserved
            .max()
            .max(measures.planned_moves.max())
            .unwrap_or_default()
    }

    pub(crate) fn count(&self, matches: impl Fn(&ClusterEvent) -> bool) -> usize {
        let events = self.log.events.iter();
        events.filter(|(_, event)| matches(event)).count()
    }

    /// Returns the times, in seconds, of those events of one driver for which `matches` is true.
    /// Drivers are numbered from 1, as in `driver1`.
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

    /// The first time later than `after` at which this driver became active, in seconds. Drivers
    /// are numbered from 1.
    pub(crate) fn active_after(&self, driver: usize, after: f64) -> Option<f64> {
        let is_active = |event: &DriverEvent| matches!(event, DriverEvent::Active { .. });
        let times = self.driver_event_times(driver, is_active);
        times.into_iter().find(|at| *at > after)
    }

    /// Returns two lists for the time from `after` seconds on: the leases that were newly stored as
    /// accepted (*elected*), and the accepted leases that were replaced or removed (*expired*).
    pub(crate) fn elections_after(&self, after: f64) -> (Vec<Lease>, Vec<Lease>) {
        self.elections(after..f64::MAX)
    }

    /// Returns two lists for a range of seconds: the leases that were newly stored as accepted
    /// (*elected*), and the accepted leases that were replaced or removed (*expired*).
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

    /// The leases of the last batch that was stored in the run.
    pub(crate) fn leases(&self) -> Vec<Lease> {
        let (_, update) = self.log.updates.last().unwrap();
        update.batch.owned_leases().collect()
    }

    /// The number of accepted leases that a node has in the store, `at` seconds after the start.
    pub(crate) fn lease_count(&self, node: &str, at: f64) -> usize {
        let updates = self.log.updates.iter();
        let (_, update) = updates.take_while(|(time, _)| *time <= at).last().unwrap();
        let leases = update.batch.owned_leases();
        leases
            .filter(|lease| lease.accepted && *lease.holder_name == *node)
            .count()
    }

    /// Asserts that from 30 s on, some leases of `node1` have ended, and no lease of any other
    /// node. Returns the leases that were newly accepted in that time, and those that have ended.
    #[track_caller]
    pub(crate) fn assert_only_node1_expired(&self) -> (Vec<Lease>, Vec<Lease>) {
        let (elected, expired) = self.elections_after(30.0);
        assert!(!expired.is_empty());
        assert!(expired.iter().all(|lease| *lease.holder_name == *"node1"));
        (elected, expired)
    }

    /// Asserts that no accepted lease has begun or ended from `after` seconds on, and that all
    /// partitions are served at the end.
    #[track_caller]
    pub(crate) fn assert_no_elections_after(&self, after: f64) {
        let (elected, expired) = self.elections_after(after);
        assert_eq!((elected, expired), (vec![], vec![]));
        assert_eq!(self.result.measures.unserved_at_end, 0);
    }

    /// Asserts that all partitions are served at the end, and that none was unserved for longer
    /// than `limit` seconds at a time, whether in an outage or in a handover.
    #[track_caller]
    pub(crate) fn assert_served_within(&self, limit: f64) {
        let measures = &self.result.measures;
        assert_eq!(measures.unserved_at_end, 0, "groups are not served");
        let outage = self.longest_interruption().as_secs_f64();
        assert!(outage <= limit, "not served for {outage} s");
    }

    /// Asserts that all partitions are served at the end, and that no partition had to wait more
    /// than `max_unleased` seconds from the end of one lease until its next one was accepted.
    #[track_caller]
    pub(crate) fn assert_recovered(&self, max_unleased: f64) {
        let measures = &self.result.measures;
        assert_eq!(measures.unserved_at_end, 0, "groups have no lease");
        let gap = measures.lease_gaps.max().unwrap_or_default().as_secs_f64();
        assert!(gap <= max_unleased, "no lease for {gap} s");
        assert!(self.leases().iter().all(|lease| lease.accepted));
    }
}
