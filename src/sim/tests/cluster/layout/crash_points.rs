//! Tests that the stored leases are complete at every revision, because a process can crash after
//! any of them. The snapshot and the deltas that exist at a revision must be enough to read the
//! leases, without any older revision.

use leasehold_format::model::diff::diff;
use leasehold_metadata::records::{self, BATCH_KEY, DELTA_PREFIX, delta_key};
use leasehold_metastorage::memory::MemoryStore;
use leasehold_metastorage::store::{Metastorage, Range};

use super::support::{self, run, run_until_deltas};

#[test]
fn leases_can_be_read_at_every_revision() {
    let (store, updates) = run(120);
    assert!(updates.len() > 50, "{}", updates.len());
    for (index, update) in updates.iter().enumerate() {
        let end = updates
            .get(index + 1)
            .map_or(update.revision, |next| next.revision - 1);
        for revision in update.revision..=end {
            let state = records::read(&store, Some(revision)).unwrap().unwrap();
            assert_eq!(state.revision, update.revision);
            assert_eq!(
                *state.delta_log.batch(),
                update.batch,
                "revision {revision}"
            );
        }
    }
    let last = updates.last().unwrap();
    let state = records::read(&store, None).unwrap().unwrap();
    assert_eq!(*state.delta_log.batch(), last.batch);
}

#[test]
fn updates_contain_exactly_the_changed_leases() {
    let (_, updates) = run(120);
    let (mut unchanged, mut changed) = (0, 0);
    for pair in updates.windows(2) {
        assert_eq!(pair[1].previous_revision, pair[0].revision);
        assert_eq!(*pair[1].changes, *diff(&pair[0].batch, &pair[1].batch));
        if pair[1].changes.is_empty() {
            unchanged += u32::from(pair[1].batch.shares_rows_with(&pair[0].batch));
        } else {
            changed += 1;
        }
    }
    assert!(unchanged > 3 && changed > 10, "{unchanged} {changed}");
}

#[test]
fn snapshot_deletes_the_deltas_in_the_same_revision() {
    let (store, _) = run(60);
    let mut snapshots = 0;
    for event in support::events(&store) {
        let revision = event.revision;
        let deltas = store
            .range(&Range {
                at: Some(revision),
                ..Range::prefix(DELTA_PREFIX)
            })
            .unwrap();
        let keys: Vec<_> = deltas.iter().map(|entry| entry.key.clone()).collect();
        let contiguous: Vec<_> = (1..=keys.len() as u64).map(delta_key).collect();
        assert_eq!(keys, contiguous);
        assert!(keys.len() < 5, "a snapshot comes every 5 batches");
        if event.changes.iter().any(|change| *change.key == *BATCH_KEY) {
            snapshots += 1;
            assert_eq!(keys.len(), 0);
        }
    }
    assert!(snapshots > 5);
}

#[test]
fn leases_can_be_read_after_compaction() {
    let (store, updates) = run_until_deltas();
    let revision = store.revision().unwrap();
    store.compact(revision).unwrap();
    let state = records::read(&store, None).unwrap().unwrap();
    assert!(state.delta_log.delta_index() > 0, "there are deltas");
    assert_eq!(*state.delta_log.batch(), updates.last().unwrap().batch);
}

#[test]
fn empty_store_has_no_leases() {
    assert!(records::read(&MemoryStore::new(), None).unwrap().is_none());
}

#[test]
fn steady_leases_need_no_snapshot_and_share_their_rows() {
    let steady = "[cluster]\ntables = 6\n[store]\nformat = 'columnar'\nsnapshot_every = 4";
    let (store, updates) = support::run_scenario(steady, 60);
    let last_change = updates
        .iter()
        .rposition(|update| !update.changes.is_empty());
    let rest = &updates[last_change.unwrap()..];
    assert!(rest.len() > 15, "{}", rest.len());
    let snapshot = store.get(BATCH_KEY, None).unwrap().unwrap();
    assert!(snapshot.mod_revision <= rest[1].revision);
    // Without a standby, the driver writes no separate heartbeats, so consecutive renewals have
    // consecutive revisions.
    assert!(
        rest[1..]
            .windows(2)
            .all(|pair| pair[1].revision == pair[0].revision + 1)
    );
    // A batch that only renews must not copy the leases, but share their memory with the previous
    // batch. The first renewal after a change is exempt, because it can still modify leases to give
    // them all the same expiration.
    for pair in rest[1..].windows(2) {
        assert!(pair[1].batch.shares_rows_with(&pair[0].batch));
    }
}
