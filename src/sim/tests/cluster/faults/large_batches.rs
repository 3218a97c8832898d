//! Tests a cluster whose batches become too large for its store. If the driver knows the store's
//! limit, it must refuse tables that don't fit. If it does not, it must still keep the existing
//! leases alive.

use std::sync::Arc;
use std::time::Duration;

use leasehold_driver::messages::DriverEvent;
use leasehold_format::model::diff::LeaseUpdate;
use leasehold_metadata::catalog::command::AdminError;
use leasehold_metadata::records::is_batch_key;
use leasehold_metastorage::memory::MemoryStore;
use leasehold_metastorage::mvcc::Limits;
use leasehold_metastorage::store::{
    CrashableStore, Entry, Metastorage, Op, Outcome, Range, Revision, StoreError, Transaction,
    Watch,
};
use leasehold_scenario::Scenario;
use leasehold_sim::Simulation;
use leasehold_sim::cluster::event::ClusterEvent;

use crate::recorded_run::{EventLog, RecordedRun, run_on};

/// The size of the largest batch that a [`HiddenLimit`] store accepts.
const MAX_BATCH_BYTES: usize = 600;

/// A store that refuses batches above [`MAX_BATCH_BYTES`], but does not announce that limit to the
/// driver. It behaves like an etcd that was restarted with a lower limit.
struct HiddenLimit {
    store: MemoryStore,
    /// The revision from which the limit applies.
    from: Revision,
}

fn limit_from(from: Revision) -> Arc<dyn CrashableStore> {
    Arc::new(HiddenLimit {
        store: MemoryStore::new(),
        from,
    })
}

impl Metastorage for HiddenLimit {
    fn revision(&self) -> Result<Revision, StoreError> {
        self.store.revision()
    }

    fn compacted_revision(&self) -> Result<Revision, StoreError> {
        self.store.compacted_revision()
    }

    fn get(&self, key: &[u8], at: Option<Revision>) -> Result<Option<Entry>, StoreError> {
        self.store.get(key, at)
    }

    fn range(&self, range: &Range) -> Result<Vec<Entry>, StoreError> {
        self.store.range(range)
    }

    fn invoke(&self, transaction: Transaction) -> Result<Outcome, StoreError> {
        if let Some(Op::Put(key, value)) = transaction.success.first()
            && is_batch_key(key)
            && self.revision()? >= self.from
        {
            let limits = Limits {
                max_value_bytes: MAX_BATCH_BYTES,
                ..Limits::default()
            };
            limits.check(&Transaction::put(key, value.to_vec()))?;
        }
        self.store.invoke(transaction)
    }

    fn watch(&self, prefix: &[u8], from: Revision) -> Result<Box<dyn Watch>, StoreError> {
        self.store.watch(prefix, from)
    }

    fn compact(&self, revision: Revision) -> Result<(), StoreError> {
        self.store.compact(revision)
    }
}

impl CrashableStore for HiddenLimit {
    fn truncate_to(&self, revision: Revision) -> Result<(), StoreError> {
        self.store.truncate_to(revision)
    }
}

/// Builds the text of a scenario that runs for two minutes, with two drivers and 100 partitions per
/// table.
fn scenario(settings: &str, operations: &[&str]) -> String {
    let mut text = format!("duration = '2m'\npartitions = 100\ndrivers = 2\n{settings}\n");
    for operation in operations {
        text.push_str(&format!("[[operation]]\n{operation}\n"));
    }
    text
}

/// When a driver last reported that a batch was too large for the store, in seconds since the
/// start. `None` if that never happened.
fn last_refusal(run: &RecordedRun) -> Option<f64> {
    let mut events = run.log.events.iter();
    let last = events.rfind(|(_, event)| {
        matches!(
            event,
            ClusterEvent::Driver(_, DriverEvent::BatchTooLarge(_))
        )
    });
    last.map(|(at, _)| *at)
}

#[test]
fn tables_above_a_known_limit_are_refused_and_later_commands_are_not() {
    let run = run_on(
        || {
            Ok(Arc::new(MemoryStore::with_limits(Limits {
                max_transaction_bytes: 32_768,
                ..Limits::default()
            })))
        },
        &scenario(
            "tables = 1",
            &[
                "at = '30s'\ndo = 'create-tables'\ncount = 2500",
                "at = '30s'\ndo = 'create-tables'\ncount = 1",
            ],
        ),
    );
    assert_eq!(run.result.violation, None);
    let refusals = run.count(|event| {
        matches!(event, ClusterEvent::Answered(_, Err(AdminError::Invalid(reason))) if reason.contains("32768 bytes"))
    });
    assert_eq!(
        (refusals, run.leases().len(), last_refusal(&run)),
        (1, 200, None)
    );
    run.assert_served_within(0.0);
}

#[test]
fn batches_that_fit_only_as_columnar_are_stored_so() {
    for format in ["naive", "compact"] {
        let text = scenario(&format!("tables = 2\nformat = '{format}'"), &[]);
        let run = run_on(|| Ok(limit_from(0)), &text);
        assert_eq!(run.result.violation, None);
        assert!(last_refusal(&run) > Some(80.0));
        run.assert_no_elections_after(10.0);
    }
}

#[test]
fn leases_without_room_for_a_snapshot_outlast_a_takeover_and_can_be_dropped() {
    for layout in ["full", "delta"] {
        // Dropping 59 tables removes 5,900 leases. Even at one bit for each lease, a single batch
        // with all these removals would exceed the limit of 600 bytes.
        let text = scenario(
            &format!("tables = 60\nlayout = '{layout}'"),
            &[
                "at = '30s'\ndo = 'restart-driver'\ndown = '10s'",
                "at = '50s'\ndo = 'drop-tables'\ncount = 59",
            ],
        );
        let run = run_on(|| Ok(limit_from(40)), &text);
        assert_eq!(run.result.violation, None);
        assert!(last_refusal(&run).is_some_and(|at| (50.0..90.0).contains(&at)));
        assert_eq!(run.leases().len(), 100);
        run.assert_served_within(0.0);
    }
}

#[test]
fn failed_node_is_replaced_in_several_small_batches() {
    let text = scenario(
        "tables = 35",
        &["at = '30s'\ndo = 'crash-node'\nnode = 'node1'"],
    );
    let run = run_on(|| Ok(limit_from(40)), &text);
    assert_eq!(run.result.violation, None);
    assert!(last_refusal(&run).is_some());
    run.assert_only_node1_expired();
    run.assert_served_within(12.0);
}

#[test]
fn removed_leases_return_after_a_takeover_without_the_outage_log() {
    for node in ["node1", "node2", "node3"] {
        let text = scenario(
            "tables = 35\nreplicas = 1\nlayout = 'full'",
            &[
                &format!("at = '30s'\ndo = 'restart-node'\nnode = '{node}'\ndown = '40s'"),
                "at = '50s'\ndo = 'delete-keys'\nprefix = 'outage/'",
                "at = '50s'\ndo = 'restart-driver'\ndown = '10s'",
            ],
        );
        let run = run_on(|| Ok(limit_from(40)), &text);
        assert_eq!(run.result.violation, None, "{node}");
        assert_eq!(run.leases().len(), 3_500, "{node}");
    }
}

#[test]
fn tables_above_an_unknown_limit_cost_no_old_lease() {
    let text = scenario(
        "tables = 1",
        &["at = '30s'\ndo = 'create-tables'\ncount = 200"],
    );
    // This test runs without the checker, which would demand that the new tables are served too,
    // although their leases don't fit into the store.
    let mut simulation = Simulation::new(Scenario::parse(&text).unwrap(), limit_from(0)).unwrap();
    let mut log = EventLog::default();
    simulation
        .run_for(Duration::from_secs(120), &mut log)
        .unwrap();
    let old_lease = |update: &LeaseUpdate| update.batch.owned_leases().next().unwrap();
    let mut updates = log.updates.iter().filter(|(at, _)| *at > 10.0);
    let first = old_lease(&updates.next().unwrap().1);
    assert!(updates.all(|(_, update)| old_lease(update).start == first.start));
    let counts = log.updates.iter().map(|(_, update)| update.batch.len());
    assert!(
        (2_000..10_000).contains(&counts.max().unwrap()),
        "the batch stops growing"
    );
    let (at, last) = log.updates.last().unwrap();
    assert!(*at > 117.0 && old_lease(last).expiration > last.time);
}
