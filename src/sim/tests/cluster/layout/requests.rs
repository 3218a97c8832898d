//! Executes a driver's store requests by hand, without a driver, to test their conditions. Above
//! all, a write must never overwrite a batch that its driver has not seen, whether it is a snapshot
//! or a delta.

use std::sync::Arc;
use std::time::Duration;

use leasehold_format::codec::Format;
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::time::ClusterTime;
use leasehold_format::model::workload::Workload;
use leasehold_metadata::records::facts::BatchFacts;
use leasehold_metadata::records::request::{
    BatchWrite, Epoch, RecordKind, RecordSwap, StoreReply, StoreRequest, TakeoverId, WriteCause,
};
use leasehold_metadata::records::watch::WatchDecoder;
use leasehold_metadata::records::{
    self, BATCH_KEY, HEARTBEAT_KEY, SIZE_PREFIX, StoredState, delta_key, execute_request, sizes,
};
use leasehold_metastorage::memory::MemoryStore;
use leasehold_metastorage::store::{Metastorage, Op, Range};
use leasehold_scenario::Scenario;

use super::support::write;

const KINDS: [RecordKind; 2] = [RecordKind::Snapshot, RecordKind::Delta];

fn ts(physical: u64) -> HybridTimestamp {
    HybridTimestamp::new(physical, 0).unwrap()
}

fn execute(store: &MemoryStore, request: StoreRequest) -> StoreReply {
    execute_request(store, request, None)
}

fn takeover_by(driver: u64) -> TakeoverId {
    TakeoverId {
        time: ts(1),
        nonce: driver.try_into().ok(),
    }
}

fn take_epoch(store: &MemoryStore, known: u64) -> StoreReply {
    let heartbeat = store.get(HEARTBEAT_KEY, None).unwrap();
    let request = StoreRequest::TakeEpoch {
        expected_epoch: known,
        heartbeat: Some(heartbeat.map_or(0, |entry| entry.mod_revision)),
        id: takeover_by(1),
    };
    execute(store, request)
}

/// The epoch that a driver has after [`take_epoch`] was committed at this revision.
fn epoch_of(revision: u64) -> Epoch {
    Epoch {
        revision,
        takeover: Some(takeover_by(1)),
    }
}

/// Returns a store with a snapshot and two deltas, and the revision at which its epoch began. The
/// first delta removes a lease, and the second only renews the leases.
fn store_with_deltas() -> (MemoryStore, u64) {
    let store = MemoryStore::new();
    let StoreReply::Committed(epoch) = take_epoch(&store, 0) else {
        panic!("the first driver must get the epoch");
    };
    renew(&store, epoch, state(&store), RecordKind::Snapshot);
    remove_lease(&store, epoch);
    renew(&store, epoch, state(&store), RecordKind::Delta);
    assert_eq!(state(&store).delta_log.delta_index(), 2);
    (store, epoch)
}

fn state(store: &MemoryStore) -> StoredState {
    records::read(store, None).unwrap().unwrap_or_default()
}

/// Writes a delta that removes a lease.
fn remove_lease(store: &MemoryStore, epoch: u64) {
    let known = state(store);
    let mut batch = known.delta_log.batch().clone();
    batch.apply(&[(batch.rows().iter().last().unwrap().group(), None)].into());
    batch.set_common_expiration(batch.common_expiration().plus_millis(1));
    let reply = write_batch(
        store,
        epoch,
        known,
        batch,
        RecordKind::Delta,
        Format::Columnar,
    );
    assert!(is_written(&reply), "{reply:?}");
}

/// Writes a batch that renews the leases in `known`, as a driver would that believes `known` to be
/// the stored state. If `known` has no leases, it writes those of two sample tables.
fn renew(store: &MemoryStore, epoch: u64, known: StoredState, kind: RecordKind) -> StoreReply {
    let mut batch = known.delta_log.batch().clone();
    if batch.is_empty() {
        batch = Workload::Churn.with_tables(2);
    }
    batch.set_common_expiration(batch.common_expiration().plus_millis(2_500));
    write_batch(store, epoch, known, batch, kind, Format::Columnar)
}

fn write_batch(
    store: &MemoryStore,
    epoch: u64,
    known: StoredState,
    batch: LeaseBatch,
    record_kind: RecordKind,
    format: Format,
) -> StoreReply {
    execute(
        store,
        write_request(store, epoch, known, batch, record_kind, format),
    )
}

/// A request to write a delta that changes no lease.
fn unchanged_delta(store: &MemoryStore, epoch: u64) -> StoreRequest {
    let known = state(store);
    let batch = known.delta_log.batch().clone();
    write_request(
        store,
        epoch,
        known,
        batch,
        RecordKind::Delta,
        Format::Columnar,
    )
}

fn write_request(
    store: &MemoryStore,
    epoch: u64,
    known: StoredState,
    batch: LeaseBatch,
    record_kind: RecordKind,
    format: Format,
) -> StoreRequest {
    let groups = known.delta_log.batch().rows().iter().map(|row| row.group());
    let changed = groups.filter(|group| batch.get(*group).is_none()).collect();
    let write = BatchWrite {
        done_until: Default::default(),
        waits: None,
        epoch: epoch_of(epoch),
        previous_revision: known.revision,
        previous_time: None,
        facts: BatchFacts::default(),
        naive_bytes: leasehold_format::codec::naive_size(&batch) as u64,
        delta_log: known.delta_log,
        changed,
        // The time is part of the key of the size record, so it must differ for each write. Adding
        // the store's revision ensures that.
        time: batch
            .common_expiration()
            .plus_millis(store.revision().unwrap()),
        batch,
        record_kind,
        format,
        substitute: format,
        cause: WriteCause {
            renewal: true,
            granted: 2,
            ..WriteCause::default()
        },
    };
    StoreRequest::Write(Box::new(write))
}

fn is_written(reply: &StoreReply) -> bool {
    matches!(reply, StoreReply::Written { .. })
}

fn is_conflict(reply: &StoreReply) -> bool {
    matches!(reply, StoreReply::Conflict(_))
}

#[test]
fn batch_size_record_and_heartbeat_are_written_in_one_transaction() {
    let (store, epoch) = store_with_deltas();
    renew(&store, epoch, state(&store), RecordKind::Snapshot);
    let revision = store.revision().unwrap();
    let [record, heartbeat] =
        [BATCH_KEY, HEARTBEAT_KEY].map(|key| store.get(key, None).unwrap().unwrap());
    assert_eq!(
        (record.mod_revision, heartbeat.mod_revision),
        (revision, revision)
    );
    let rows = sizes::read(&store, ClusterTime::ZERO, None, None).unwrap();
    let row = rows.last().unwrap();
    assert_eq!((row.revision, row.leases, row.changed), (revision, 49, 2));
    assert_eq!(row.cause, "renewal+grant");
    assert_eq!(row.record_bytes, record.value.len() as u64);

    let StoreReply::Read(stored) = execute(&store, StoreRequest::Read) else {
        panic!("the store must be readable");
    };
    assert_eq!((stored.epoch.revision, stored.revision), (epoch, revision));
    assert_eq!(stored.time.map(HybridTimestamp::time), Some(row.time));
}

#[test]
fn only_the_first_of_two_writes_on_the_same_state_succeeds() {
    for first in KINDS {
        for second in KINDS {
            let (store, epoch) = store_with_deltas();
            let known = state(&store);
            let StoreReply::Written {
                revision,
                delta_log: after,
                ..
            } = renew(&store, epoch, known.clone(), first)
            else {
                panic!("the first write must succeed");
            };
            let StoreReply::Conflict(stored) = renew(&store, epoch, known, second) else {
                panic!("{first:?} then {second:?}: the second write must conflict");
            };
            assert_eq!(stored.revision, revision);
            assert_eq!(stored.delta_log.digest(), after.digest());
            assert_eq!(
                (
                    stored.delta_log.snapshot_revision(),
                    stored.delta_log.delta_index()
                ),
                (after.snapshot_revision(), after.delta_index())
            );
            assert_eq!(store.revision(), Ok(revision));
        }
    }
}

#[test]
fn repeated_write_is_not_stored_again_after_its_delta_was_deleted() {
    let (store, epoch) = store_with_deltas();
    renew(&store, epoch, state(&store), RecordKind::Snapshot);
    let request = unchanged_delta(&store, epoch);
    assert!(is_written(&execute(&store, request.clone())));
    write(&store, vec![Op::Delete(delta_key(1))]);
    assert!(is_conflict(&execute(&store, request)));
}

#[test]
fn renewal_replaces_only_a_renewal() {
    let (store, epoch) = store_with_deltas();
    let mut decoder = WatchDecoder::from_state(&state(&store));
    let mut watch = store.watch(b"", store.revision().unwrap() + 1).unwrap();
    for (is_renewal, deltas) in [(true, 2), (true, 2), (false, 3), (true, 4), (true, 4)] {
        if is_renewal {
            assert!(is_written(&renew(
                &store,
                epoch,
                state(&store),
                RecordKind::Delta
            )));
        } else {
            remove_lease(&store, epoch);
        }
        let stored = state(&store).delta_log;
        assert_eq!(stored.delta_index(), deltas);
        let event = watch.next(Duration::ZERO).unwrap().unwrap();
        let event = decoder.decode(&store, &event).unwrap();
        assert_eq!(event.reread_reason, None);
        assert_eq!(event.update.unwrap().batch, *stored.batch());
    }
}

#[test]
fn write_on_an_older_state_conflicts() {
    for kind in KINDS {
        for later in KINDS {
            let (store, epoch) = store_with_deltas();
            let old = state(&store);
            for _ in 0..3 {
                assert!(is_written(&renew(&store, epoch, state(&store), later)));
            }
            let reply = renew(&store, epoch, old, kind);
            assert!(is_conflict(&reply), "{kind:?}, {later:?}");
        }
    }
}

#[test]
fn replaced_driver_can_write_neither_batches_nor_heartbeats() {
    let (store, first) = store_with_deltas();
    assert!(is_conflict(&take_epoch(&store, 0)), "the epoch is taken");
    assert!(matches!(
        take_epoch(&store, first),
        StoreReply::Committed(_)
    ));
    let heartbeat = StoreRequest::Heartbeat {
        epoch: epoch_of(first),
        time: ts(2),
        reached_nodes: None,
    };
    assert!(is_conflict(&execute(&store, heartbeat)));
    for kind in KINDS {
        let reply = renew(&store, first, state(&store), kind);
        assert!(is_conflict(&reply), "{kind:?}");
    }
}

#[test]
fn damage_that_includes_the_version_is_a_loss() {
    for key in [BATCH_KEY.into(), delta_key(2)] {
        let (store, _) = store_with_deltas();
        let mut damaged = store.get(&key, None).unwrap().unwrap().value.to_vec();
        damaged[4] = 9;
        *damaged.last_mut().unwrap() ^= 1;
        write(&store, vec![Op::Put(key, damaged.into())]);
        let reply = execute(&store, StoreRequest::Read);
        assert!(
            matches!(&reply, StoreReply::Read(stored) if stored.loss.is_some()),
            "{reply:?}"
        );
    }
}

#[test]
fn leases_of_another_release_are_not_overwritten() {
    for kind in KINDS {
        for (key, checksum) in [(BATCH_KEY.into(), 9..13), (delta_key(2), 5..9)] {
            let (store, epoch) = store_with_deltas();
            let known = state(&store);
            let mut value = store.get(&key, None).unwrap().unwrap().value.to_vec();
            // Give the value an unknown format version and a matching checksum, so that it looks
            // like the data of another release and not like damage.
            value[4] = 9;
            let checked = [&value[..checksum.start], &value[checksum.end..]].concat();
            value[checksum].copy_from_slice(&crc32fast::hash(&checked).to_le_bytes());
            write(&store, vec![Op::Put(key, value.into())]);
            let replies = [
                renew(&store, epoch + 7, known, kind),
                execute(&store, StoreRequest::Read),
            ];
            for reply in replies {
                assert!(matches!(reply, StoreReply::Unreadable(_)), "{reply:?}");
            }
        }
    }
}

#[test]
fn only_the_active_driver_merges_old_size_records() {
    let (store, epoch) = store_with_deltas();
    let rows = || store.range(&Range::prefix(SIZE_PREFIX)).unwrap();
    // `lost` imitates a driver that took over, after which a restore erased that takeover from the
    // store. Another driver's takeover then got the same revision. So `lost` differs from the
    // current epoch only in the id of the takeover.
    let lost = Epoch {
        revision: epoch,
        takeover: Some(takeover_by(2)),
    };
    for (epoch, left) in [(epoch_of(epoch + 100), 3), (lost, 3), (epoch_of(epoch), 0)] {
        let before = ClusterTime::MAX;
        execute(
            &store,
            StoreRequest::MergeSizes {
                limits: Box::default(),
                epoch,
                pack_before: before,
                merge_before: before,
            },
        );
        assert_eq!(rows().len(), left);
    }
}

#[test]
fn batch_that_the_format_cannot_encode_is_not_stored() {
    let (store, epoch) = store_with_deltas();
    let before = store.revision().unwrap();
    let mut lease = Workload::Steady
        .with_tables(1)
        .owned_leases()
        .next()
        .unwrap();
    lease.group = "zone/1/0".parse().unwrap();
    let batch = LeaseBatch::from_leases([&lease]).unwrap();
    let kind = RecordKind::Snapshot;
    let reply = write_batch(&store, epoch, state(&store), batch, kind, Format::Naive);
    let StoreReply::Unencodable(reason) = reply else {
        panic!("{reply:?}");
    };
    assert!(reason.contains("zone/1/0"), "{reason}");
    assert_eq!(store.revision(), Ok(before));
}

#[test]
fn driver_cannot_write_under_an_epoch_whose_revision_was_used_again() {
    let (store, revision) = store_with_deltas();
    let epoch = Epoch {
        revision,
        takeover: Some(takeover_by(2)),
    };
    let heartbeat = StoreRequest::Heartbeat {
        epoch,
        time: ts(3),
        reached_nodes: None,
    };
    assert!(is_conflict(&execute(&store, heartbeat)));
}

#[test]
fn nothing_continues_a_delta_that_is_gone() {
    for kind in KINDS {
        let (store, epoch) = store_with_deltas();
        let known = state(&store);
        write(&store, vec![Op::Delete(delta_key(2))]);
        assert!(is_conflict(&renew(&store, epoch, known, kind)), "{kind:?}");
    }
}

#[test]
fn remains_are_deleted_only_if_keys_are_missing() {
    for deleted in [None, Some(BATCH_KEY.into()), Some(delta_key(1))] {
        let (store, epoch) = store_with_deltas();
        write(&store, deleted.iter().cloned().map(Op::Delete).collect());
        let StoreReply::Read(stored) = execute(&store, StoreRequest::Read) else {
            panic!("the store must be readable")
        };
        assert_eq!(stored.loss.is_some(), deleted.is_some());
        assert!(is_conflict(&execute(
            &store,
            StoreRequest::DeleteRemains(epoch_of(epoch + 1))
        )));
        execute(&store, StoreRequest::DeleteRemains(epoch_of(epoch)));
        assert_eq!(
            records::read(&store, None).unwrap().is_none(),
            deleted.is_some()
        );
    }
}

#[test]
fn replaced_driver_can_not_store_its_view_of_the_members() {
    let (store, epoch) = store_with_deltas();
    let swap = |epoch| {
        let request = RecordSwap {
            expected: None,
            new: Arc::new(Scenario::default().catalog()),
            before_command: None,
            epoch: Some(epoch_of(epoch)),
        };
        execute(&store, StoreRequest::SwapRecord(request))
    };
    let StoreReply::Committed(next_epoch) = take_epoch(&store, epoch) else {
        panic!("the second driver must get the epoch");
    };
    assert!(matches!(swap(epoch), StoreReply::Record(None)));
    assert!(matches!(swap(next_epoch), StoreReply::Committed(_)));
}

#[test]
fn read_has_the_time_of_the_last_batch_of_the_epoch() {
    let (store, epoch) = store_with_deltas();
    let batch_time = || match execute(&store, StoreRequest::Read) {
        StoreReply::Read(contents) => contents.batch_time,
        reply => panic!("{reply:?}"),
    };
    let request = unchanged_delta(&store, epoch);
    let StoreRequest::Write(write) = &request else {
        unreachable!()
    };
    let time = write.time;
    assert!(is_written(&execute(&store, request)));
    assert_eq!(batch_time(), Some(time));
    take_epoch(&store, epoch);
    assert_eq!(batch_time(), None);
}
