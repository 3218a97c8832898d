//! [`SizeRow`]: how many bytes one stored batch took. docs/STORE.md describes its bytes.

use leasehold_format::codec::reader::{self, Reader, invalid};
use leasehold_format::codec::record::format_code;
use leasehold_format::codec::{DecodeError, Format, naive_size};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_metastorage::store::{Entry, Revision};
use serde::{Deserialize, Serialize};

use crate::records::checksum::with_checksum;
use crate::records::keys::{
    BATCH_KEY, DELTA_KEY_BYTES, HEARTBEAT_BYTES, RecordError, SIZE_KEY_BYTES, SIZE_PREFIX, checked,
    time_in_key,
};
use crate::records::request::{BatchWrite, RecordKind, WriteCause};

/// The `format` of a delta's size row.
pub(crate) const DELTA_FORMAT: &str = "delta";

/// First byte of a stored row.
const TAG: u8 = 2;

/// First byte of a row that a build without checksums has stored.
const EARLIER_TAG: u8 = 1;

/// Stands for a delta in place of the code of a format.
const DELTA_CODE: u8 = 0;

/// Added to the code of a format for a snapshot of the layout `delta`.
const SNAPSHOT_FLAG: u8 = 0x80;

/// Size of one stored batch.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct SizeRow {
    /// Revision of the batch; 0 until it is stored.
    #[serde(default, skip_serializing_if = "is_unknown")]
    pub revision: Revision,
    /// The driver's clock at the write, milliseconds since the Unix epoch.
    pub time: u64,
    /// Reasons for the write: `renewal`, `grant`, `publish`, `deny`, `remove`,
    /// `snapshot`, `confirmation`, joined by `+`.
    pub cause: String,
    /// Number of leases.
    pub leases: u64,
    /// Number of leases that changed other than by being prolonged.
    pub changed: u64,
    /// Number of these that belong to new or dropped tables.
    pub changed_for_tables: u64,
    /// Format of a whole batch, or `delta`.
    pub format: String,
    /// Whether the batch was stored whole in the layout `delta`.
    pub is_snapshot: bool,
    /// Size of the stored record, bytes.
    pub stored_bytes: u64,
    /// Size of the whole batch in the naive format, bytes.
    pub naive_bytes: u64,
    /// Size of what was stored besides the record, bytes: this row, the heartbeat, and all three keys.
    pub bookkeeping_bytes: u64,
}

fn is_unknown(revision: &Revision) -> bool {
    *revision == 0
}

impl SizeRow {
    /// Creates the row of a batch. `format` is that of whole batches.
    pub fn new(
        time: HybridTimestamp,
        cause: WriteCause,
        (kind, format): (RecordKind, Format),
        leases: usize,
        stored_bytes: u64,
        naive_bytes: u64,
    ) -> Self {
        let format = match kind {
            RecordKind::Full | RecordKind::Snapshot => format.name(),
            RecordKind::Delta => DELTA_FORMAT,
        };
        let mut row = Self {
            revision: 0,
            time: time.physical(),
            cause: cause.to_string(),
            leases: leases as u64,
            changed: cause.changed().into(),
            changed_for_tables: cause.for_tables.into(),
            format: format.to_owned(),
            is_snapshot: kind == RecordKind::Snapshot,
            stored_bytes,
            naive_bytes,
            bookkeeping_bytes: 0,
        };
        row.set_bookkeeping_bytes(&row.encode());
        row
    }

    /// Creates the row of a write. `format` is that of whole batches.
    pub fn of(write: &BatchWrite, format: Format, stored_bytes: u64) -> Self {
        Self::new(
            write.time,
            write.cause,
            (write.record_kind, format),
            write.batch.len(),
            stored_bytes,
            write.naive_bytes,
        )
    }

    /// Estimates the `bookkeeping_bytes` of a delta that only renews these leases.
    pub fn bookkeeping_of_renewal(batch: &LeaseBatch) -> u64 {
        let cause = WriteCause {
            renewal: true,
            ..WriteCause::default()
        };
        let time = HybridTimestamp::MIN;
        let record = (RecordKind::Delta, Format::Naive);
        let naive_bytes = naive_size(batch) as u64;
        Self::new(time, cause, record, batch.len(), 0, naive_bytes).bookkeeping_bytes
    }

    /// Whether the batch was stored as a delta.
    pub fn is_delta(&self) -> bool {
        self.format == DELTA_FORMAT
    }

    /// Whether the batch prolonged leases.
    pub fn is_renewal(&self) -> bool {
        self.cause.starts_with("renewal")
    }

    fn set_bookkeeping_bytes(&mut self, value: &[u8]) {
        let record_key = if self.is_delta() {
            DELTA_KEY_BYTES
        } else {
            BATCH_KEY.len()
        };
        self.bookkeeping_bytes =
            (record_key + SIZE_KEY_BYTES + value.len() + HEARTBEAT_BYTES) as u64;
    }

    /// Returns the value to store. The time is in the key.
    pub fn encode(&self) -> Vec<u8> {
        let causes = WriteCause::NAMES.iter().enumerate();
        let causes = causes.filter(|(_, name)| self.cause.split('+').any(|cause| cause == **name));
        let code = self.format.parse().map_or(DELTA_CODE, format_code);
        let flag = if self.is_snapshot { SNAPSHOT_FLAG } else { 0 };
        let mut value = vec![TAG, causes.map(|(bit, _)| 1 << bit).sum(), code | flag];
        for number in [
            self.leases,
            self.changed,
            self.changed_for_tables,
            self.stored_bytes,
            self.naive_bytes,
        ] {
            reader::put(&mut value, number as i64);
        }
        with_checksum(&value)
    }

    /// Decodes a stored row.
    ///
    /// # Errors
    /// If the key or the value is not valid.
    pub fn from_entry(entry: &Entry) -> Result<Self, RecordError> {
        let invalid = |reason: String| RecordError::invalid("size row", entry.mod_revision, reason);
        let time = time_in_key(SIZE_PREFIX, &entry.key);
        let time = time.ok_or_else(|| invalid("the key has no time".to_owned()))?;
        if entry.value.first() == Some(&EARLIER_TAG) {
            let reason = "an earlier build wrote it: use that build, or import the dump again";
            return Err(RecordError::unsupported(
                "size row",
                entry.mod_revision,
                reason,
            ));
        }
        let mut row = Self::decode(checked("size row", entry)?)
            .map_err(|error| invalid(error.to_string()))?;
        if row.changed_for_tables > row.changed {
            let reason = "it has more changes for tables than changes";
            return Err(invalid(reason.to_owned()));
        }
        row.revision = entry.mod_revision;
        row.time = time;
        row.set_bookkeeping_bytes(&entry.value);
        Ok(row)
    }

    fn decode(value: &[u8]) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(value);
        let [tag, causes, code] = reader.array("header")?;
        if tag != TAG {
            return Err(invalid(0, "tag", format!("{tag} instead of {TAG}")));
        }
        let has_code = |format: &Format| format_code(*format) == code & !SNAPSHOT_FLAG;
        let format = match Format::ALL.into_iter().find(has_code) {
            Some(format) => format.name(),
            None if code == DELTA_CODE => DELTA_FORMAT,
            None => return Err(invalid(2, "format", format!("unknown code {code}"))),
        };
        let mut number = |field| reader.varint(field).map(|number| number as u64);
        let row = Self {
            revision: 0,
            time: 0,
            cause: WriteCause::describe(std::array::from_fn(|bit| causes >> bit & 1 == 1)),
            leases: number("leases")?,
            changed: number("changed")?,
            changed_for_tables: number("changed for tables")?,
            format: format.to_owned(),
            is_snapshot: code & SNAPSHOT_FLAG != 0,
            stored_bytes: number("stored bytes")?,
            naive_bytes: number("naive bytes")?,
            bookkeeping_bytes: 0,
        };
        reader.finish("size row")?;
        Ok(row)
    }
}
