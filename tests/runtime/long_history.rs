//! Work that grows with the history is done in slices, between which renewals are stored. The sled
//! store counts the rows that it handles at a time.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use leasehold_daemon::clock::Speed;
use leasehold_format::model::time::ClusterTime;
use leasehold_metadata::catalog::limits::FixedLimits;
use leasehold_metadata::records::request::{StoreReply, StoreRequest};
use leasehold_metadata::records::verify::verify;
use leasehold_metadata::records::{EPOCH_KEY, decode_epoch, execute_request, sizes};
use leasehold_metastorage::store::{Metastorage, Op, Range, Transaction};
use leasehold_stores::backup::{BackupReader, export};
use leasehold_stores::sled::{SledOptions, SledStore};

use crate::event_loop::{open_store, run};

const SCENARIO: &str = "[cluster]\ntables = 2\npartitions = 5\n[store]\nretain = '30d'";

/// Each of the keys that a renewal writes gets 11,520 versions.
const HISTORY_SECONDS: u64 = 8 * 3_600;

/// A slice ends after 2,048 rows, with the revision that it is at. Of those here, the deletion of a
/// merge is the largest, with 4,000 rows. The deletions of an earlier slice can move to sled with
/// it.
const MAX_ROWS: usize = 2_048 + 4_000 + 2_048;

fn options() -> SledOptions {
    SledOptions {
        lock_timeout: Duration::from_secs(20),
        ..SledOptions::create_if_missing()
    }
}

/// Opens the store for some work, and checks the largest slice of both.
fn assert_bounded(name: &str, path: &Path, work: impl FnOnce(&Arc<SledStore>)) {
    let options = SledOptions {
        log_small_commits: true,
        ..options()
    };
    let store = Arc::new(SledStore::open(path, options).unwrap());
    work(&store);
    let rows = store.max_slice_rows();
    assert!((1..=MAX_ROWS).contains(&rows), "{name}: {rows} rows");
}

fn execute(store: &SledStore, request: StoreRequest) {
    let reply = execute_request(store, request, None);
    assert!(matches!(reply, StoreReply::Committed(_)), "{reply:?}");
}

fn write_history(path: &Path) {
    let options = SledOptions {
        defer_sync: true,
        ..options()
    };
    let store = Arc::new(SledStore::open(path, options).unwrap());
    run(&open_store(store), SCENARIO, Speed::Max, HISTORY_SECONDS);
}

#[test]
#[ignore = "slow"]
fn all_work_on_a_long_history_is_done_in_slices() {
    let folder = tempfile::tempdir().unwrap();
    let path = &folder.path().join("store");
    write_history(path);

    assert_bounded("start", path, |store| {
        let status = run(&open_store(store.clone()), SCENARIO, Speed::Max, 70);
        assert_eq!((status.accepted, status.expired), (10, 0));
    });
    assert_bounded("verify", path, |store| {
        let report = verify(&**store, Duration::ZERO).unwrap();
        assert_eq!(report.damage, []);
        assert!(report.batches > MAX_ROWS as u64, "{report:?}");
    });
    let mut backup = Vec::new();
    assert_bounded("backup", path, |store| {
        export(&**store, &mut backup, |_, _| {}).unwrap();
    });
    let reader = BackupReader::new(&*backup).unwrap();
    let restored = folder.path().join("restored");
    let (restored, summary) = SledStore::restore(restored, options(), reader, |_, _| {}).unwrap();
    assert!(summary.keys > MAX_ROWS as u64, "{summary:?}");
    assert!(restored.max_slice_rows() <= MAX_ROWS, "restore");

    assert_bounded("merging of size records", path, |store| {
        let epoch = decode_epoch(&store.get(EPOCH_KEY, None).unwrap().unwrap());
        while !sizes::read(&**store, ClusterTime::ZERO, None, Some(1))
            .unwrap()
            .is_empty()
        {
            let before = ClusterTime::MAX;
            execute(
                store,
                StoreRequest::MergeSizes {
                    limits: Box::default(),
                    epoch,
                    pack_before: before,
                    merge_before: before,
                },
            );
        }
    });
    let max_outages = FixedLimits::default().kept_outages;
    let outages = 2 * max_outages;
    let store = SledStore::open(path, options()).unwrap();
    for first in (0..outages).step_by(1_000) {
        let key = |number| format!("outage/ended/{number:016x}").into_bytes();
        let put = |number| Op::Put(key(number).into(), [0].into());
        let transaction = Transaction {
            success: (first..first + 1_000).map(put).collect(),
            ..Transaction::default()
        };
        store.invoke(transaction).unwrap();
    }
    drop(store);
    assert_bounded("old outages", path, |store| {
        execute(store, StoreRequest::PruneOutages(max_outages));
        let kept = store.range(&Range::prefix(b"outage/ended/")).unwrap();
        assert_eq!(kept.len(), max_outages);
    });
    assert_bounded("compaction", path, |store| {
        execute(store, StoreRequest::Compact(store.revision().unwrap()));
        store.finish_compaction().unwrap();
    });
}
