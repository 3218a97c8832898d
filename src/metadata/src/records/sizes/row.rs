//! [`SizeRecord`]: how many bytes one stored batch took, and why it was written. `write.rs` stores
//! it in the transaction of its batch. docs/STORE.md describes its bytes.
//!
//! In the names of the fields, *record* alone is the encoded batch (a snapshot or a delta), and
//! *bookkeeping* is everything else that the cluster stores.

use leasehold_format::codec::reader::{self, Reader, invalid};
use leasehold_format::codec::record::{format_code, header_size};
use leasehold_format::codec::{DecodeError, Format};
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::time::{ClusterTime, as_millis};
use leasehold_metastorage::store::{Entry, Revision};
use serde::{Deserialize, Serialize};

use crate::records::checksum::{CHECKSUM_BYTES, with_checksum};
use crate::records::keys::{
    BATCH_KEY, DELTA_KEY_BYTES, HEARTBEAT_BYTES, RecordError, SIZE_KEY_BYTES, SIZE_PREFIX, checked,
    time_in_key,
};
use crate::records::request::{BatchWrite, RecordKind, WriteCause};
use crate::records::sizes::formats::{ComparedFormats, FormatFigures};
use crate::records::sizes::samples::{decode_micros, encode_micros};

/// The `format` of a delta's size record.
pub(crate) const DELTA_FORMAT: &str = "delta";

/// First byte of a stored size record. Earlier builds have written lower ones.
const TAG: u8 = 4;

/// A size record begins with one byte each for its tag, the causes of the write, and the format.
const HEADER_BYTES: usize = 3;

/// Stands for a delta in place of the code of a format.
const DELTA_CODE: u8 = 0;

/// Added to the code of a format for a snapshot of the layout `delta`.
const SNAPSHOT_FLAG: u8 = 0x80;

/// Added to the code of the format if the process was still starting.
const STARTUP_FLAG: u8 = 0x40;

/// Set in the byte of the causes if the size record ends with measured times to encode and decode.
const TIMES_FLAG: u8 = 0x80;

/// Size of one stored batch.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct SizeRecord {
    /// Revision of the batch; 0 until it is stored.
    #[serde(default, skip_serializing_if = "is_unknown")]
    pub revision: Revision,
    /// The driver's clock at the write, milliseconds since the Unix epoch.
    #[serde(with = "as_millis")]
    #[cfg_attr(feature = "schemars", schemars(with = "u64"))]
    pub time: ClusterTime,
    /// Reasons for the write: `renewal`, `grant`, `publish`, `deny`, `remove`,
    /// `snapshot`, `confirmation`, joined by `+`.
    pub cause: String,
    /// Number of leases.
    pub leases: u64,
    /// Number of leases that changed other than by being renewed.
    pub changed: u64,
    /// Number of these that belong to new or dropped tables.
    pub changed_for_tables: u64,
    /// Format of a whole batch, or `delta`.
    pub format: String,
    /// Whether the batch was stored whole in the layout `delta`.
    pub is_snapshot: bool,
    /// Whether the process that stored the batch was still starting: it had not stored a renewal
    /// before. The rates per day leave out such a batch and the time before it, in which the
    /// cluster may have been stopped.
    pub is_startup: bool,
    /// Size of all keys and values that were stored with the batch and since the previous one,
    /// bytes: the sum of `record_bytes` and `bookkeeping_bytes`.
    pub stored_bytes: u64,
    /// Size of the record, bytes: the whole batch or the delta, with its header.
    pub record_bytes: u64,
    /// Size of everything else, bytes: keys, heartbeats, size records, outages and the cluster
    /// record.
    pub bookkeeping_bytes: u64,
    /// Size of the whole batch in the naive format, bytes.
    pub naive_bytes: u64,
    /// The whole batch in three formats. It has times only if a sample was stored with this size
    /// record.
    pub formats: ComparedFormats,
    /// The part of `bookkeeping_bytes` that is not the batch's key, this size record, or the
    /// heartbeat of its transaction.
    #[serde(skip)]
    other_bytes: u64,
}

fn is_unknown(revision: &Revision) -> bool {
    *revision == 0
}

impl SizeRecord {
    /// Creates the size record of a batch. `format` is that of whole batches.
    pub fn new(
        time: HybridTimestamp,
        cause: WriteCause,
        (kind, format): (RecordKind, Format),
        leases: usize,
        record_bytes: u64,
        naive_bytes: u64,
    ) -> Self {
        let format = (kind != RecordKind::Delta).then_some(format);
        let mut size_record = Self {
            revision: 0,
            time: time.time(),
            cause: cause.to_string(),
            leases: leases as u64,
            changed: cause.changed().into(),
            changed_for_tables: cause.for_tables.into(),
            format: format.map_or(DELTA_FORMAT, Format::name).to_owned(),
            is_snapshot: kind == RecordKind::Snapshot,
            is_startup: false,
            stored_bytes: 0,
            record_bytes,
            bookkeeping_bytes: 0,
            naive_bytes,
            formats: ComparedFormats::default(),
            other_bytes: 0,
        };
        size_record.set_formats(ComparedFormats::default());
        size_record
    }

    /// Creates the size record of a write. `format` is that of whole batches.
    pub fn of(write: &BatchWrite, format: Format, record_bytes: u64) -> Self {
        Self::new(
            write.time,
            write.cause,
            (write.record_kind, format),
            write.batch.len(),
            record_bytes,
            write.naive_bytes,
        )
    }

    /// Counts further keys and values as part of this write, such as the heartbeats since the
    /// previous batch. No other size record may count the same bytes.
    pub fn add_bookkeeping(&mut self, bytes: u64) {
        self.other_bytes = self.other_bytes.saturating_add(bytes);
        self.set_totals();
    }

    /// Sets the estimated sizes of the batch in the formats that are not stored, and any measured
    /// times to encode and decode. Sizes that are known exactly are not replaced.
    pub fn set_formats(&mut self, estimates: ComparedFormats) {
        self.formats = estimates;
        self.set_exact_sizes();
        self.set_totals();
    }

    /// Whether the batch was stored as a delta.
    pub fn is_delta(&self) -> bool {
        self.format == DELTA_FORMAT
    }

    /// Whether the batch prolonged leases.
    pub fn is_renewal(&self) -> bool {
        self.cause.starts_with("renewal")
    }

    /// The format of a whole batch; `None` for a delta.
    pub(super) fn whole_format(&self) -> Option<Format> {
        Format::NAMED
            .into_iter()
            .find(|format| format.name() == self.format)
    }

    /// Sets the sizes that follow from the other fields, and marks the remaining ones as estimates.
    fn set_exact_sizes(&mut self) {
        let stored_format = self.whole_format();
        let ComparedFormats {
            naive,
            compact,
            columnar,
        } = &mut self.formats;
        naive.bytes = Some(self.naive_bytes);
        naive.is_estimate = false;
        for figures in [&mut *compact, &mut *columnar] {
            figures.bytes = figures.bytes.filter(|bytes| *bytes > 0);
            figures.is_estimate = figures.bytes.is_some();
        }
        let (figures, format) = match stored_format {
            Some(format) if format.is_compact() => (compact, format),
            Some(Format::Columnar) => (columnar, Format::Columnar),
            _ => return,
        };
        figures.bytes = Some(self.record_bytes.saturating_sub(header_size(format) as u64));
        figures.is_estimate = false;
    }

    /// Sets `bookkeeping_bytes` and `stored_bytes`, which include this size record itself.
    fn set_totals(&mut self) {
        let record_key = if self.is_delta() {
            DELTA_KEY_BYTES
        } else {
            BATCH_KEY.len()
        };
        let with_batch =
            (record_key + SIZE_KEY_BYTES + self.encoded_len() + HEARTBEAT_BYTES) as u64;
        self.bookkeeping_bytes = self.other_bytes.saturating_add(with_batch);
        self.stored_bytes = self.record_bytes.saturating_add(self.bookkeeping_bytes);
    }

    /// The numbers that are stored as varints, in their order. A size that is exact or unknown has
    /// no estimate, and is 0.
    fn numbers(&self) -> [u64; 8] {
        let estimate =
            |figures: FormatFigures| figures.bytes.filter(|_| figures.is_estimate).unwrap_or(0);
        [
            self.leases,
            self.changed,
            self.changed_for_tables,
            self.record_bytes,
            self.naive_bytes,
            self.other_bytes,
            estimate(self.formats.compact),
            estimate(self.formats.columnar),
        ]
    }

    /// The length of the value that [`encode`](Self::encode) returns.
    fn encoded_len(&self) -> usize {
        let numbers: usize = self
            .numbers()
            .into_iter()
            .map(|number| reader::varint_len(number as i64))
            .sum();
        let times = if self.formats.has_times() {
            6 * size_of::<u32>()
        } else {
            0
        };
        HEADER_BYTES + numbers + times + CHECKSUM_BYTES
    }

    /// Returns the value to store. The time is in the key.
    pub fn encode(&self) -> Vec<u8> {
        let mut causes = if self.formats.has_times() {
            TIMES_FLAG
        } else {
            0
        };
        for cause in self.cause.split('+') {
            if let Some(bit) = WriteCause::NAMES.iter().position(|name| *name == cause) {
                causes |= 1 << bit;
            }
        }
        let mut code = self.whole_format().map_or(DELTA_CODE, format_code);
        if self.is_snapshot {
            code |= SNAPSHOT_FLAG;
        }
        if self.is_startup {
            code |= STARTUP_FLAG;
        }
        let mut value = Vec::with_capacity(64);
        value.extend([TAG, causes, code]);
        for number in self.numbers() {
            reader::put(&mut value, number as i64);
        }
        // Times have a fixed length, so that a simulation stores as many bytes on a slow machine as
        // on a fast one.
        if self.formats.has_times() {
            for figures in self.formats.to_array() {
                value.extend(encode_micros(figures.encode_us).to_le_bytes());
                value.extend(encode_micros(figures.decode_us).to_le_bytes());
            }
        }
        with_checksum(&value)
    }

    /// Decodes a stored size record.
    ///
    /// # Errors
    /// If the key or the value is not valid.
    pub fn from_entry(entry: &Entry) -> Result<Self, RecordError> {
        let invalid =
            |reason: String| RecordError::invalid("size record", entry.mod_revision, reason);
        let time = time_in_key(SIZE_PREFIX, &entry.key);
        let time = time.ok_or_else(|| invalid("the key has no time".to_owned()))?;
        let value = checked("size record", entry)?;
        check_not_earlier("size record", entry, TAG)?;
        let mut size_record = Self::decode(value).map_err(|error| invalid(error.to_string()))?;
        if size_record.changed_for_tables > size_record.changed {
            let reason = "it has more changes for tables than changes";
            return Err(invalid(reason.to_owned()));
        }
        size_record.revision = entry.mod_revision;
        size_record.time = time;
        size_record.set_exact_sizes();
        size_record.set_totals();
        Ok(size_record)
    }

    fn decode(value: &[u8]) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(value);
        let [tag, causes, code] = reader.array("header")?;
        if tag != TAG {
            return Err(invalid(0, "tag", format!("{tag} instead of {TAG}")));
        }
        let is_startup = code & STARTUP_FLAG != 0;
        let code = code & !STARTUP_FLAG;
        let has_code = |format: &Format| format_code(*format) == code & !SNAPSHOT_FLAG;
        let format = Format::ALL.into_iter().find(has_code);
        if format.is_none() && code != DELTA_CODE {
            return Err(invalid(2, "format", format!("unknown code {code}")));
        }
        let mut number = |field| reader.varint(field).map(|number| number as u64);
        let mut size_record = Self {
            revision: 0,
            time: ClusterTime::ZERO,
            cause: WriteCause::describe(std::array::from_fn(|bit| causes >> bit & 1 == 1)),
            leases: number("leases")?,
            changed: number("changed")?,
            changed_for_tables: number("changed for tables")?,
            format: format.map_or(DELTA_FORMAT, Format::name).to_owned(),
            is_snapshot: code & SNAPSHOT_FLAG != 0,
            is_startup,
            record_bytes: number("record bytes")?,
            naive_bytes: number("naive bytes")?,
            other_bytes: number("other bytes")?,
            stored_bytes: 0,
            bookkeeping_bytes: 0,
            formats: ComparedFormats::default(),
        };
        let ComparedFormats {
            naive,
            compact,
            columnar,
        } = &mut size_record.formats;
        compact.bytes = Some(number("compact bytes")?);
        columnar.bytes = Some(number("columnar bytes")?);
        if causes & TIMES_FLAG != 0 {
            for figures in [naive, compact, columnar] {
                figures.encode_us = decode_micros(u32::from_le_bytes(reader.array("encode time")?));
                figures.decode_us = decode_micros(u32::from_le_bytes(reader.array("decode time")?));
            }
        }
        reader.finish("size record")?;
        Ok(size_record)
    }
}

/// Fails if the first byte of a size record or bucket is a tag below `present_tag`. An earlier
/// build has written such a value, so it is reported as unsupported and not as damaged. The error
/// calls the value `what`.
pub(super) fn check_not_earlier(
    what: &'static str,
    entry: &Entry,
    present_tag: u8,
) -> Result<(), RecordError> {
    if entry
        .value
        .first()
        .is_some_and(|tag| (1..present_tag).contains(tag))
    {
        let reason = "an earlier build wrote it: use that build, or a new data directory";
        return Err(RecordError::unsupported(what, entry.mod_revision, reason));
    }
    Ok(())
}
