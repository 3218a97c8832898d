//! Stored outages: their keys and values, and the queries on them.
//!
//! A value is the length of a JSON document, the [`OutageRecord`] as that document, the length of
//! the partitions' bitmaps, and these bitmaps as an LZ4 block. A bitmap has one bit for each of up
//! to 256 consecutive packed group ids. Before it are the difference of its first id from that of
//! the previous bitmap, and its length. All numbers are varints. A checksum follows.

use std::collections::BTreeMap;
use std::sync::Arc;

use leasehold_format::codec::DecodeError;
use leasehold_format::codec::reader::{Reader, invalid, put};
use leasehold_format::model::group_set::GroupSet;
use leasehold_format::model::hlc::MAX_PHYSICAL;
use leasehold_format::model::ids::{GroupId, GroupSelection, NodeName};
use leasehold_format::model::time::ClusterTime;
use leasehold_metastorage::store::{
    Bytes, Condition, Entry, Metastorage, Op, Range, StoreError, Transaction,
};

use crate::catalog::limits::FixedLimits;
use crate::catalog::record::ClusterKind;
use crate::json::{from_json_without_loss, to_json};
use crate::outages::{Outage, OutageProgress, OutageRecord, OutageWrite, StoredOutages};
use crate::records::checksum::with_checksum;
use crate::records::cluster::read_catalog;
use crate::records::keys::{RecordError, checked, unknown_length};
use crate::records::read::ReadError;
use crate::records::request::StoreReply;

/// Prefix of all keys of outages.
pub(crate) const OUTAGE_PREFIX: &[u8] = b"outage/";
const OPEN_PREFIX: &[u8] = b"outage/open/";
/// Prefix of the keys of the outages that have ended.
pub const ENDED_PREFIX: &[u8] = b"outage/ended/";
/// Key of the [`OutageProgress`]: four big-endian u64.
const LAST_KEY: &[u8] = b"outage/last";

/// Maximum size of the values of all ended outages, bytes.
const MAX_BYTES: usize = 16 << 20;

/// Each time this number of new outages has been recorded, the oldest ones above the limits are
/// deleted.
pub const PRUNE_EVERY: u64 = 64;

/// How often a write is tried while other writes change the log at the same moment.
const MAX_WRITE_ATTEMPTS: usize = 4;

/// Number of values that are read at a time.
const PAGE_SIZE: usize = 128;

/// LZ4 can't compress by more than this factor. It limits the memory that a damaged length can make
/// the decoder allocate.
const MAX_LZ4_RATIO: usize = 256;

fn key(prefix: &[u8], number: u64) -> Bytes {
    [prefix, format!("{number:016x}").as_bytes()]
        .concat()
        .into()
}

fn encode(record: &OutageRecord) -> Bytes {
    let groups: Vec<_> = record.groups.iter().collect();
    let (mut bitmaps, mut previous) = (Vec::new(), 0u64);
    for groups in groups.chunk_by(|a, b| a.packed() >> 8 == b.packed() >> 8) {
        let [.., last] = groups else { continue };
        let first = last.packed() & !0xFF;
        let mut bitmap = vec![0u8; (last.packed() - first) as usize / 8 + 1];
        for bit in groups.iter().map(|group| (group.packed() - first) as usize) {
            bitmap[bit / 8] |= 1 << (bit % 8);
        }
        put(&mut bitmaps, first.wrapping_sub(previous).cast_signed());
        put(&mut bitmaps, bitmap.len() as i64);
        bitmaps.extend(bitmap);
        previous = first;
    }
    let json = to_json(record);
    let mut value = Vec::new();
    put(&mut value, json.len() as i64);
    value.extend(json);
    put(&mut value, bitmaps.len() as i64);
    value.extend(lz4_flex::block::compress(&bitmaps));
    with_checksum(&value).into()
}

/// Decodes a stored outage record. If `with_groups` is false, its set of partitions is left empty,
/// which is much faster.
fn decode(entry: &Entry, with_groups: bool) -> Result<OutageRecord, RecordError> {
    decode_with(entry, with_groups, |json| serde_json::from_slice(json))
}

/// Like [`decode`], with `parse` for the JSON document.
fn decode_with(
    entry: &Entry,
    with_groups: bool,
    parse: fn(&[u8]) -> serde_json::Result<OutageRecord>,
) -> Result<OutageRecord, RecordError> {
    let revision = entry.mod_revision;
    let damaged = |error: DecodeError| RecordError::invalid("outage", revision, error);
    let mut reader = Reader::new(checked("outage", entry)?);
    let length = reader
        .count("document length", 0..=i64::MAX, 1)
        .map_err(damaged)?;
    let document = reader.take(length, "document").map_err(damaged)?;
    let mut record = parse(document).map_err(|error| {
        // Well-formed JSON that does not fit can have a cause or a step of a newer release.
        if error.is_data() {
            RecordError::unsupported("outage", revision, error)
        } else {
            RecordError::invalid("outage", revision, error)
        }
    })?;
    let times = record.timeline.iter().map(|step| step.time);
    if times
        .chain([record.outage.from])
        .any(|time| time.millis() > MAX_PHYSICAL)
    {
        let reason = "a time is out of range";
        return Err(RecordError::invalid("outage", revision, reason));
    }
    if with_groups {
        record.groups = Arc::new(decode_groups(&mut reader).map_err(damaged)?);
    }
    Ok(record)
}

fn decode_groups(reader: &mut Reader<'_>) -> Result<GroupSet, DecodeError> {
    let max_length = (reader.rest().len() * MAX_LZ4_RATIO).min(MAX_BYTES) as i64;
    let length = reader.ranged("bitmap length", 0..=max_length)? as usize;
    let offset = reader.offset();
    let bitmaps = lz4_flex::block::decompress(reader.rest(), length)
        .map_err(|error| invalid(offset, "bitmaps", error.to_string()))?;
    let mut reader = Reader::new(&bitmaps);
    let mut groups = GroupSet::default();
    let mut first = 0u64;
    while !reader.rest().is_empty() {
        first = first.wrapping_add_signed(reader.varint("first group id")?);
        let length = reader.count("bitmap", 0..=i64::MAX, 1)?;
        for (byte, index) in reader.take(length, "bitmap")?.iter().zip(0u64..) {
            for bit in (0..8).filter(|bit| byte >> bit & 1 == 1) {
                let group = GroupId::from_packed(first.wrapping_add(8 * index + bit));
                groups.insert(group.ok_or_else(|| invalid(offset, "bitmaps", "invalid group id"))?);
            }
        }
    }
    Ok(groups)
}

fn decode_progress(entry: &Entry) -> Result<OutageProgress, RecordError> {
    const WHAT: &str = "last outage";
    let [number, end, time, version] = match checked(WHAT, entry)?.as_chunks() {
        (&[number, end, time, version], []) => [number, end, time, version],
        // An earlier release has stored no version.
        (&[number, end, time], []) => [number, end, time, [0; 8]],
        _ => return Err(unknown_length(WHAT, entry)),
    }
    .map(u64::from_be_bytes);
    if end.max(time) > MAX_PHYSICAL {
        let reason = "a time is out of range";
        return Err(RecordError::invalid(WHAT, entry.mod_revision, reason));
    }
    Ok(OutageProgress {
        number,
        end: ClusterTime::from_millis(end),
        time: ClusterTime::from_millis(time),
        version,
    })
}

/// Checks the value of a key with [`OUTAGE_PREFIX`].
pub(super) fn check(entry: &Entry) -> Result<(), RecordError> {
    if *entry.key == *LAST_KEY {
        decode_progress(entry).map(drop)
    } else {
        decode(entry, true).map(drop)
    }
}

/// Checks that a driver can store the value of a key with [`OUTAGE_PREFIX`] again without losing a
/// part of it.
pub(super) fn check_replaceable(entry: &Entry) -> Result<(), RecordError> {
    if *entry.key == *LAST_KEY {
        return decode_progress(entry).map(drop);
    }
    let parse = |json: &[u8]| from_json_without_loss(json, &["is_preview"]);
    decode_with(entry, false, parse).map(drop)
}

fn write_operations(records: &[Arc<OutageRecord>], progress: OutageProgress) -> Vec<Op> {
    let numbers = [
        progress.number,
        progress.end.millis(),
        progress.time.millis(),
        progress.version,
    ];
    let mut operations = vec![Op::Put(
        LAST_KEY.into(),
        with_checksum(&numbers.map(u64::to_be_bytes).concat()).into(),
    )];
    for record in records {
        let [open, ended] =
            [OPEN_PREFIX, ENDED_PREFIX].map(|prefix| key(prefix, record.outage.number));
        match record.outage.to {
            None => operations.push(Op::Put(open, encode(record))),
            Some(_) => operations.extend([Op::Put(ended, encode(record)), Op::Delete(open)]),
        }
    }
    operations
}

/// Stores outage records and the [`OutageProgress`] without conditions. This is only for a store in
/// which no driver records outages, as in an import or a simulation. May block.
///
/// # Errors
/// If the store can't be written.
pub fn overwrite(
    store: &dyn Metastorage,
    records: &[Arc<OutageRecord>],
    progress: OutageProgress,
) -> Result<(), StoreError> {
    let mut rest = records;
    loop {
        let (page, later) = rest.split_at(rest.len().min(PAGE_SIZE));
        store.invoke(Transaction {
            success: write_operations(page, progress),
            ..Transaction::default()
        })?;
        if later.is_empty() {
            return Ok(());
        }
        rest = later;
    }
}

/// Stores the outages of an import, and keeps the newest of them. May block.
///
/// # Errors
/// If the store can't be read or written.
pub fn write_all(
    store: &dyn Metastorage,
    records: &[Arc<OutageRecord>],
    progress: OutageProgress,
) -> Result<(), StoreError> {
    if !records.is_empty() {
        overwrite(store, records, progress)?;
    }
    prune(store, FixedLimits::default().kept_outages).map(drop)
}

/// The version of the log according to its key `outage/last`. It is 0 if that key is missing or
/// damaged.
fn version_of(last: Option<&Entry>) -> u64 {
    last.and_then(|entry| decode_progress(entry).ok())
        .map_or(0, |progress| progress.version)
}

/// Stores outage records if the conditions hold and the stored outage log has the version
/// `write.previous_version`. If it has another version, the reply contains the stored outages, so
/// that the driver can catch up. An outage that is stored as ended is not changed.
pub(super) fn write(
    store: &dyn Metastorage,
    conditions: &[Condition],
    write: &OutageWrite,
) -> Result<StoreReply, StoreError> {
    let mut reads = vec![Op::Get(LAST_KEY.into())];
    for record in &write.records {
        reads.push(Op::Get(key(ENDED_PREFIX, record.outage.number)));
    }
    for _ in 0..MAX_WRITE_ATTEMPTS {
        let read = store.invoke(Transaction {
            conditions: conditions.to_vec(),
            success: reads.clone(),
            failure: Vec::new(),
        })?;
        let [last, ended @ ..] = &read.reads[..] else {
            return Ok(StoreReply::Unavailable(
                "another driver is active".to_owned(),
            ));
        };
        match version_of(last.as_ref()) {
            version if version == write.previous_version => {}
            // An earlier copy of this request was stored.
            version if version == write.progress.version => {
                return Ok(StoreReply::Committed(read.revision));
            }
            _ => return Ok(StoreReply::Outages(Some(read_stored(store)?.into()))),
        }
        let mut conditions = conditions.to_vec();
        conditions.push(match last {
            Some(entry) => Condition::Value(LAST_KEY.into(), entry.value.clone()),
            None => Condition::Absent(LAST_KEY.into()),
        });
        let records: Vec<_> = write
            .records
            .iter()
            .zip(ended)
            .filter(|(_, ended)| ended.is_none())
            .map(|(record, _)| record.clone())
            .collect();
        let outcome = store.invoke(Transaction {
            conditions,
            success: write_operations(&records, write.progress),
            failure: Vec::new(),
        })?;
        if outcome.succeeded {
            return Ok(StoreReply::Committed(outcome.revision));
        }
    }
    Ok(StoreReply::Unknown(
        "the outage log keeps changing".to_owned(),
    ))
}

/// Reads the stored outages, unless the log has the expected version.
pub(super) fn read_if_changed(
    store: &dyn Metastorage,
    expected_version: u64,
) -> Result<Option<Box<StoredOutages>>, StoreError> {
    if version_of(store.get(LAST_KEY, None)?.as_ref()) == expected_version {
        return Ok(None);
    }
    Ok(Some(read_stored(store)?.into()))
}

/// Deletes the oldest ended outages above the limits of their number and their size. Returns the
/// store's revision. May block.
///
/// # Errors
/// If the store can't be read or written.
pub fn prune(store: &dyn Metastorage, kept: usize) -> Result<u64, StoreError> {
    let (mut count, mut bytes, mut surplus) = (0, 0, Vec::new());
    scan_ended::<StoreError>(store, |entry| {
        count += 1;
        bytes += entry.value.len();
        if count > kept || (count > 1 && bytes > MAX_BYTES) {
            surplus.push(Op::Delete(entry.key.clone()));
        }
        Ok(())
    })?;
    for operations in surplus.rchunks(PAGE_SIZE) {
        store.invoke(Transaction {
            success: operations.to_vec(),
            ..Transaction::default()
        })?;
    }
    store.revision()
}

/// Visits the ended outages, newest first.
fn scan_ended<E: From<StoreError>>(
    store: &dyn Metastorage,
    mut visit: impl FnMut(&Entry) -> Result<(), E>,
) -> Result<(), E> {
    let mut range = Range::prefix(ENDED_PREFIX);
    range.reverse = true;
    range.limit = Some(PAGE_SIZE);
    loop {
        let entries = store.range(&range)?;
        entries.iter().try_for_each(&mut visit)?;
        match entries.last() {
            Some(last) if entries.len() == PAGE_SIZE => range.end = Some(last.key.to_vec()),
            _ => return Ok(()),
        }
    }
}

/// The reads whose results [`decode_stored`] decodes. Both read a prefix, so a missing key gives no
/// result at all instead of `None`.
pub(super) fn read_operations() -> [Op; 2] {
    [LAST_KEY, OPEN_PREFIX].map(|prefix| Op::GetPrefix(prefix.into()))
}

/// Decodes the open outages and the progress of the outage log. Damaged values are skipped, because
/// they must not keep a driver from renewing leases.
pub(super) fn decode_stored(
    store: &dyn Metastorage,
    entries: &[Option<Entry>],
) -> Result<StoredOutages, StoreError> {
    let mut stored = StoredOutages::default();
    let mut progress = None;
    for entry in entries.iter().flatten() {
        if *entry.key == *LAST_KEY {
            progress = decode_progress(entry).ok();
        } else {
            stored.open.extend(decode(entry, true));
        }
    }
    stored.progress = match progress {
        Some(progress) => progress,
        None => rebuild_progress(store, &stored.open)?,
    };
    Ok(stored)
}

/// Works out the highest outage number and the latest end from the outage records, when
/// `outage/last` is missing or damaged. Counting from 0 again would lose new outages, because a
/// number that is stored as ended is never overwritten.
fn rebuild_progress(
    store: &dyn Metastorage,
    open: &[OutageRecord],
) -> Result<OutageProgress, StoreError> {
    let mut range = Range::prefix(ENDED_PREFIX);
    range.reverse = true;
    range.limit = Some(PAGE_SIZE);
    let last = store
        .range(&range)?
        .iter()
        .find_map(|entry| decode(entry, false).ok());
    let (number, end) = last.map_or((0, ClusterTime::ZERO), |record| {
        (record.outage.number, record.outage.to.unwrap_or_default())
    });
    Ok(OutageProgress {
        number: open
            .iter()
            .map(|record| record.outage.number)
            .fold(number, u64::max),
        end,
        time: end,
        version: 0,
    })
}

/// Reads the open outages, and the highest number. May block.
///
/// # Errors
/// If the store can't be read.
pub fn read_stored(store: &dyn Metastorage) -> Result<StoredOutages, StoreError> {
    let outcome = store.invoke(Transaction {
        success: read_operations().into(),
        ..Transaction::default()
    })?;
    decode_stored(store, &outcome.reads)
}

/// Selects outages. The default selects all.
#[derive(Clone, Debug, Default)]
pub struct OutageFilter {
    /// Selects only outages that had not ended before this time.
    pub since: ClusterTime,
    /// Selects only outages that began before this time.
    pub until: Option<ClusterTime>,
    /// Selects only outages that affected leases of this node.
    pub node: Option<NodeName>,
    /// Selects only outages that affected this table, distribution zone or partition.
    pub group: Option<GroupSelection>,
}

impl OutageFilter {
    /// Whether the outage meets all conditions of the filter.
    pub fn matches(&self, record: &OutageRecord) -> bool {
        let outage = &record.outage;
        let has_group = |selection: GroupSelection| {
            let first = record.groups.iter_from(*selection.range().start()).next();
            first.is_some_and(|group| selection.range().contains(&group))
        };
        outage.to.is_none_or(|to| to >= self.since)
            && self.until.is_none_or(|until| outage.from < until)
            && self
                .node
                .as_ref()
                .is_none_or(|node| outage.nodes.contains(node))
            && self.group.is_none_or(has_group)
    }
}

/// The selected outages.
#[derive(Clone, PartialEq, Eq, Debug, Default, serde::Serialize, serde::Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct OutageList {
    /// The outages, ordered by their start.
    pub outages: Vec<Outage>,
    /// Number of older outages that were deleted or are damaged. At most 10,000 outages or 16 MiB
    /// are kept.
    pub deleted: u64,
    /// Why the store can't be read. The list then has only the open outages that the instance
    /// knows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// For an imported cluster: which of its outages the import could not find.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
}

/// Reads the selected outages. `unstored` are open outages that may be newer than the stored ones.
/// May block.
///
/// # Errors
/// If the store can't be read, or an outage is of a newer release. Damaged outages are left out.
pub fn list(
    store: &dyn Metastorage,
    filter: &OutageFilter,
    unstored: &[Arc<OutageRecord>],
) -> Result<OutageList, ReadError> {
    // Open outages are read before ended ones. An outage that ends between the two reads is then
    // found twice instead of never.
    let mut found = BTreeMap::new();
    let mut add = |record: &OutageRecord| {
        let outage = filter.matches(record).then(|| record.outage.clone());
        found.insert(record.outage.number, outage);
    };
    let with_groups = filter.group.is_some();
    let read = |entry: &Entry| RecordError::skip_lost(decode(entry, with_groups)).transpose();
    for entry in store.range(&Range::prefix(OPEN_PREFIX))? {
        read(&entry)?.iter().for_each(&mut add);
    }
    for record in unstored.iter() {
        add(record);
    }
    scan_ended::<ReadError>(store, |entry| {
        read(entry)?.iter().for_each(&mut add);
        Ok(())
    })?;
    let last = found.keys().next_back().copied().unwrap_or(0);
    let deleted = last.saturating_sub(found.len() as u64);
    let mut outages: Vec<_> = found.into_values().flatten().collect();
    outages.sort_by_key(|outage| outage.from);
    Ok(OutageList {
        outages,
        deleted,
        error: None,
        note: describe_import(store).map(str::to_owned),
    })
}

/// A note for the user about which outages the import of this cluster could not find. `None` if the
/// cluster was not imported, or its cluster record can't be read.
fn describe_import(store: &dyn Metastorage) -> Option<&'static str> {
    let catalog = read_catalog(store).ok()??;
    let record = catalog.record();
    (record.kind == ClusterKind::Imported).then_some(if record.ignite.has_assumed_holders { "Ignite's REST API shows no outages. To find them, import a dump too." } else { "A dump shows no pause of a node that is shorter than the detection, and no wait for an election: \
             the leases are renewed meanwhile. It shows a crash only after the detection and the rest of the lease." })
}

/// Reads the outage with this number. `unstored` are open outages that may be newer than the stored
/// ones, and take precedence. May block.
///
/// # Errors
/// If the store can't be read, or the outage is damaged.
pub fn get(
    store: &dyn Metastorage,
    number: u64,
    unstored: &[Arc<OutageRecord>],
) -> Result<Option<OutageRecord>, ReadError> {
    let unstored = unstored
        .iter()
        .find(|record| record.outage.number == number);
    if let Some(record) = unstored {
        return Ok(Some((**record).clone()));
    }
    let open = store.get(&key(OPEN_PREFIX, number), None)?;
    let entry = store.get(&key(ENDED_PREFIX, number), None)?.or(open);
    Ok(entry.map(|entry| decode(&entry, true)).transpose()?)
}

#[cfg(test)]
mod tests {
    use leasehold_format::model::ids::GroupKind;
    use leasehold_metastorage::memory::MemoryStore;
    use proptest::collection::{btree_set, vec};
    use proptest::prelude::*;

    use super::*;
    use crate::outages::OutageCause;

    fn record(number: u64, to_ms: Option<u64>, groups: GroupSet) -> OutageRecord {
        OutageRecord {
            outage: Outage {
                number,
                from: ClusterTime::from_millis(1_000),
                to: to_ms.map(ClusterTime::from_millis),
                partitions: groups.len() as u64,
                nodes: vec!["a".into()],
                cause: OutageCause::NodeLost,
                at_least: false,
                is_measured: false,
                unserved: 0,
            },
            timeline: Vec::new(),
            is_imported: false,
            groups: Arc::new(groups),
        }
    }

    fn entry(value: Bytes) -> Entry {
        Entry {
            key: key(OPEN_PREFIX, 1),
            value,
            create_revision: 1,
            mod_revision: 1,
            version: 1,
        }
    }

    fn group() -> impl Strategy<Value = GroupId> {
        let kind = prop_oneof![Just(GroupKind::Table), Just(GroupKind::Zone)];
        let object = prop_oneof![-3..5, any::<i32>()];
        (kind, object, 0..300i64)
            .prop_map(|(kind, id, partition)| GroupId::new(kind, id, partition).unwrap())
    }

    proptest! {
        #[test]
        fn records_round_trip_and_damage_does_not_panic(
            groups in btree_set(group(), 0..40),
            damage in vec(any::<(prop::sample::Index, u8)>(), 1..4),
        ) {
            let record = record(7, None, groups.into_iter().collect());
            let mut value = encode(&record).to_vec();
            prop_assert_eq!(decode(&entry(value.clone().into()), true).unwrap(), record);
            for (index, byte) in damage {
                *index.get_mut(&mut value) = byte;
            }
            let _ = check(&entry(with_checksum(&value[..value.len() - 4]).into()));
        }
    }

    /// Sends the write that raises the log to `version`. Returns whether the reply says that it is
    /// stored.
    fn is_stored(store: &MemoryStore, version: u64, number: u64, to_ms: Option<u64>) -> bool {
        let request = OutageWrite {
            previous_version: version - 1,
            records: vec![Arc::new(record(number, to_ms, GroupSet::default()))],
            progress: OutageProgress {
                version,
                ..OutageProgress::default()
            },
        };
        matches!(write(store, &[], &request), Ok(StoreReply::Committed(_)))
    }

    #[test]
    fn delayed_write_does_not_bring_back_a_deleted_outage() {
        let store = MemoryStore::new();
        assert!(is_stored(&store, 1, 1, None));
        assert!(is_stored(&store, 2, 1, Some(2_000)));
        assert!(is_stored(&store, 3, 2, Some(3_000)));
        let revision = prune(&store, 1).unwrap();
        assert!(!is_stored(&store, 1, 1, None));
        assert!(!is_stored(&store, 2, 1, Some(2_000)));
        assert!(is_stored(&store, 3, 2, Some(3_000)));
        assert_eq!(store.revision().unwrap(), revision);
    }

    #[test]
    fn lost_write_shows_at_the_next_write_or_check() {
        let store = MemoryStore::new();
        assert!(is_stored(&store, 1, 1, None));
        assert_eq!(read_if_changed(&store, 1).unwrap(), None);
        assert!(!is_stored(&store, 3, 2, None));
        assert_eq!(read_if_changed(&store, 2).unwrap().unwrap().open.len(), 1);
    }

    #[test]
    fn outage_that_is_stored_as_ended_is_not_listed_as_open() {
        let store = MemoryStore::new();
        assert!(is_stored(&store, 1, 1, Some(2_000)));
        assert!(is_stored(&store, 2, 1, None));
        assert_eq!(read_stored(&store).unwrap().open, []);
        let open = Arc::new(record(1, None, GroupSet::default()));
        let listed = list(&store, &OutageFilter::default(), &[open]).unwrap();
        assert_eq!(listed.outages[0].to, Some(ClusterTime::from_millis(2_000)));
    }

    #[test]
    fn damaged_or_missing_progress_is_taken_from_the_last_outages() {
        for loss in [
            Op::Put(LAST_KEY.into(), b"damaged".as_slice().into()),
            Op::Delete(LAST_KEY.into()),
        ] {
            let store = MemoryStore::new();
            assert!(is_stored(&store, 1, 7, Some(2_000)));
            assert!(is_stored(&store, 2, 8, None));
            store
                .invoke(Transaction {
                    success: vec![loss],
                    ..Transaction::default()
                })
                .unwrap();
            let progress = read_stored(&store).unwrap().progress;
            assert_eq!((progress.number, progress.end.millis()), (8, 2_000));
        }
    }

    #[test]
    fn only_the_newest_outages_are_kept() {
        let store = MemoryStore::new();
        let count = FixedLimits::default().kept_outages as u64 + 200;
        let records =
            (1..=count).map(|number| Arc::new(record(number, Some(2_000), GroupSet::default())));
        write_all(
            &store,
            &records.collect::<Vec<_>>(),
            OutageProgress::default(),
        )
        .unwrap();
        let listed = list(&store, &OutageFilter::default(), &[]).unwrap();
        assert_eq!((listed.deleted, listed.outages[0].number), (200, 201));
        assert_eq!(listed.outages.len(), FixedLimits::default().kept_outages);
    }
}
