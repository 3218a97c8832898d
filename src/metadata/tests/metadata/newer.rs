//! Values of a newer release are kept, or the store is refused before anything is written.

use std::time::Duration;

use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::time::{ClusterTime, DEFAULT_MAX_SKEW};
use leasehold_metadata::catalog::Catalog;
use leasehold_metadata::catalog::command::RecordChange;
use leasehold_metadata::catalog::members::Availability;
use leasehold_metadata::outages::{OutageCause, OutageRecord};
use leasehold_metadata::records::checksum::with_checksum;
use leasehold_metadata::records::cluster::RECORD_KEY;
use leasehold_metadata::records::copy::{PrefixError, copy_cluster};
use leasehold_metadata::records::outages::{self, OutageFilter};
use leasehold_metadata::records::verify::verify;
use leasehold_metadata::records::{
    SIZE_BUCKET_PREFIX, SIZE_PACK_PREFIX, SIZE_PREFIX, size_key, sizes,
};
use leasehold_metadata::reports::sizes::{SizeReport, SizeRequest};
use leasehold_metadata::start::{StartError, Started, start_driver};
use leasehold_metastorage::memory::MemoryStore;
use leasehold_metastorage::store::{Entry, Metastorage, Range};
use serde_json::{Value, json};

use crate::sizes::{START, merge, pack_and_merge, renewal, renewals};
use crate::support::{
    TestEnvironment, catalog, flags, init, put, real_cluster, refusal, request_for,
};

const MINUTE: Duration = Duration::from_secs(60);

/// Field 9, with 200 bytes.
fn added_field() -> Vec<u8> {
    [&[10, 0xC9, 1][..], &[0xAB; 200]].concat()
}

fn entries(store: &MemoryStore, prefix: &[u8]) -> Vec<Entry> {
    store.range(&Range::prefix(prefix)).unwrap()
}

/// Stores a value again, with a change of its content and the right checksum. Returns the new
/// content.
fn edit(store: &MemoryStore, entry: &Entry, change: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut content = entry.value[..entry.value.len() - 4].to_vec();
    change(&mut content);
    put(store, &entry.key, &with_checksum(&content));
    content
}

fn contains(store: &MemoryStore, content: &[u8]) -> bool {
    let has_content = |entry: &Entry| {
        entry
            .value
            .windows(content.len())
            .any(|part| part == content)
    };
    entries(store, b"size").iter().any(has_content)
}

fn report(store: &MemoryStore) -> Result<SizeReport, String> {
    SizeReport::read(store, SizeRequest::between(ClusterTime::ZERO, None))
        .map_err(|error| error.to_string())
}

/// An hour of size records. The first 10 minutes are merged, and the next 20 are packed.
fn three_stages() -> MemoryStore {
    let store = renewals(60, MINUTE);
    for _ in 0..2 {
        pack_and_merge(&store, START + 30 * MINUTE, START + 10 * MINUTE);
    }
    store
}

/// Adds a size record to the 10 minutes that have a bucket already, and merges everything.
fn merge_all(store: &MemoryStore) {
    let late = renewal(START + 10 * MINUTE - Duration::from_secs(1));
    let key = size_key(HybridTimestamp::from_time(late.time));
    put(store, &key, &late.encode());
    merge(store, ClusterTime::MAX);
}

#[test]
fn added_field_of_a_size_record_is_skipped_counted_and_kept() {
    let store = three_stages();
    let before = report(&store).unwrap().summary;
    let entry = &entries(&store, SIZE_PREFIX)[15];
    let content = edit(&store, entry, |content| content.extend(added_field()));
    merge(&store, ClusterTime::MAX);
    assert!(contains(&store, &content));
    // Merging has gone on up to the 10 minutes of that size record.
    assert_eq!(entries(&store, SIZE_BUCKET_PREFIX).len(), 4);
    let after = report(&store).unwrap();
    assert_eq!((after.summary.rows, after.damaged), (60, None));
    let added_bytes = added_field().len() as u64;
    assert_eq!(
        after.summary.stored_bytes,
        before.stored_bytes + added_bytes
    );

    let target = MemoryStore::new();
    let copied = copy_cluster(&store, &catalog(&real_cluster().0), &target);
    assert!(matches!(copied, Err(PrefixError::NewerSizes)), "{copied:?}");
    assert_eq!(target.revision().unwrap(), 0);
}

#[test]
fn added_field_of_a_bucket_is_skipped_and_kept() {
    let store = three_stages();
    let before = report(&store);
    let entry = &entries(&store, SIZE_BUCKET_PREFIX)[0];
    let content = edit(&store, entry, |content| content.extend(added_field()));
    assert_eq!(report(&store), before);
    merge_all(&store);
    assert!(contains(&store, &content));
    assert_eq!(report(&store).unwrap().summary.rows, 61);
}

#[test]
fn unknown_version_code_or_flag_is_kept_and_not_called_damaged() {
    for (prefix, position) in [
        (SIZE_PREFIX, 0),
        (SIZE_PREFIX, 2),
        (SIZE_PACK_PREFIX, 0),
        (SIZE_BUCKET_PREFIX, 0),
        (SIZE_BUCKET_PREFIX, 1),
    ] {
        let store = three_stages();
        let entry = &entries(&store, prefix)[0];
        let content = edit(&store, entry, |content| content[position] = 0x3F);
        merge_all(&store);
        assert!(contains(&store, &content), "{}", entry.key.escape_ascii());
        let mut errors = vec![
            report(&store).unwrap_err(),
            verify(&store, DEFAULT_MAX_SKEW).unwrap_err().to_string(),
        ];
        if prefix != SIZE_BUCKET_PREFIX {
            let read = sizes::read(&store, ClusterTime::ZERO, None, None);
            errors.push(read.unwrap_err().to_string());
        }
        for error in errors {
            assert!(error.contains("needs a newer release"), "{error}");
        }
    }
}

fn start(store: &MemoryStore) -> Result<Started, StartError> {
    let given = flags(json!({"retain": "1h"}));
    start_driver(store, false, &given, None, &TestEnvironment::default())
}

/// The cluster record without its envelope.
fn record_json(encoded: &[u8]) -> Value {
    serde_json::from_slice::<Value>(encoded).unwrap()["record"].take()
}

fn edit_record(store: &MemoryStore, change: impl FnOnce(&mut Value)) {
    let mut record = record_json(catalog(store).encoded());
    change(&mut record);
    let rest = &record.to_string()[1..];
    let checksum = crc32fast::hash(rest.as_bytes());
    let value = format!(r#"{{"crc32":"{checksum:08x}",{rest}"#);
    put(store, RECORD_KEY, value.as_bytes());
}

#[test]
fn unknown_fields_and_settings_of_the_cluster_record_survive_a_start_and_a_command() {
    let (store, _) = real_cluster();
    edit_record(&store, |record| {
        record["later"] = json!({"a": [1]});
        record["settings"]["chosen"]["later-choice"] = json!(2);
        record["settings"]["defaults"]["later-default"] = json!("3s");
    });
    let started: &Catalog = &start(&store).unwrap().catalog;
    let change = RecordChange::DropTables(1..=1);
    let changed = started.apply(1, &change, &|_| Availability::Down).unwrap();
    let record = record_json(changed.encoded());
    assert_eq!(record["settings"]["chosen"]["retain"], "1h");
    assert_eq!(record["later"], json!({"a": [1]}));
    assert_eq!(record["settings"]["chosen"]["later-choice"], 2);
    assert_eq!(record["settings"]["defaults"]["later-default"], "3s");
}

#[test]
fn cluster_record_that_would_lose_a_part_is_refused() {
    let newer = "needs a newer release";
    for (object, field, value, expected) in [
        (
            "",
            "needs",
            json!("7.1.0"),
            "needs leasehold 7.1.0 or newer",
        ),
        ("", "kind", json!("later"), newer),
        ("/identity", "later", json!(1), "`identity.later`"),
        ("/tables/ranges/0", "later", json!(1), newer),
        ("/history/0", "later", json!(1), newer),
        ("/settings/chosen", "format", json!("later"), newer),
    ] {
        let (store, id) = real_cluster();
        edit_record(&store, |record| {
            record.pointer_mut(object).unwrap()[field] = value;
        });
        for error in [
            refusal(&store, || start(&store)),
            refusal(&store, || init(&store, &request_for(id))),
        ] {
            let error = error.to_string();
            assert!(error.contains(expected), "{error}");
            assert!(!error.contains("damage"), "{error}");
        }
    }
}

#[test]
fn small_value_with_another_length_is_refused_unless_it_is_damaged() {
    let keys = ["lease/beat", "lease/epoch", "lease/reach", "lease/waits"];
    for key in keys.into_iter().chain(["lease/done", "outage/last"]) {
        let (store, _) = real_cluster();
        put(&store, key.as_bytes(), &with_checksum(&[0; 40]));
        let error = refusal(&store, || start(&store));
        assert!(matches!(error, StartError::Newer(_)), "{key}: {error}");
        put(&store, key.as_bytes(), &[1; 44]);
        assert!(start(&store).is_ok(), "{key}");
    }
}

#[test]
fn value_that_is_cut_to_four_zero_bytes_is_damaged() {
    for key in [
        "lease/beat",
        "lease/done",
        "lease/epoch",
        "lease/reach",
        "lease/waits",
        "outage/last",
        "scenario/progress",
    ] {
        let (store, _) = real_cluster();
        put(&store, key.as_bytes(), &[0; 4]);
        let report = verify(&store, DEFAULT_MAX_SKEW).unwrap();
        assert_eq!(report.damage.len(), 1, "{key}");
        assert!(start(&store).is_ok(), "{key}");
    }
}

#[test]
fn open_outage_with_an_unknown_field_or_cause_is_refused() {
    for (known, unknown, is_listed) in [
        ("is_measured", "is_averaged", true),
        ("node-lost", "node-gone", false),
    ] {
        let (store, _) = real_cluster();
        let record = OutageRecord::new(OutageCause::NodeLost);
        outages::overwrite(&store, &[record.into()], Default::default()).unwrap();
        edit(&store, &entries(&store, b"outage/open/")[0], |content| {
            let mut parts = content.windows(known.len());
            let at = parts.position(|part| part == known.as_bytes()).unwrap();
            content.splice(at..at + known.len(), unknown.bytes());
        });
        let error = refusal(&store, || start(&store));
        assert!(error.to_string().contains(unknown), "{error}");
        let list = outages::list(&store, &OutageFilter::default(), &[]);
        assert_eq!(list.is_ok(), is_listed, "{list:?}");
    }
}
