//! The stored bytes of a [`SizeRecord`].
//!
//! 1. The first byte is the version, 4. Version 3 has the same structure.
//! 2. The second byte says why the batch was written. It has one bit for each cause in the table
//!    below. The highest bit is set if the record includes a sample, which is a measurement of the
//!    batch in all three formats.
//! 3. The third byte is the code of the format, or 0 for a delta. For a snapshot in the layout
//!    `delta`, 128 is added to the code. If the process had not stored a renewal yet, 64 is added,
//!    so that the rates per day can leave out its start.
//! 4. Three varints count leases. The first counts all leases in the batch. The second counts the
//!    changed leases, where a renewal is not a change. The third says how many of the changed
//!    leases belong to new or dropped tables.
//! 5. Three varints give the size of the stored snapshot or delta, the size of the batch in
//!    `naive`, and the other bytes.
//! 6. Two varints give the estimated sizes in `compact` and `columnar`. A size is 0 if there is no
//!    estimate, or if the batch was stored whole in that format.
//! 7. If there is a sample, six little-endian u32 numbers follow. They are the times to encode and
//!    to decode `naive`, `compact` and `columnar`, in tenths of a microsecond.
//! 8. Any number of *added fields* can follow. Each has two varints, its number and its length, and
//!    then its content. The numbers begin at 1 and ascend. A field whose content a release can't
//!    decode counts as unknown to it.
//!
//! | bit | cause | meaning |
//! |---|---|---|
//! | 0 (lowest) | `renewal` | Leases were renewed. |
//! | 1 | `grant` | New leases were granted. |
//! | 2 | `publish` | Nodes have accepted their new leases. |
//! | 3 | `deny` | Some leases will no longer be renewed. |
//! | 4 | `remove` | Leases were removed. |
//! | 5 | `snapshot` | An administrator asked for a snapshot. |
//! | 6 | `confirmation` | The timings have changed, or the driver suspects lost writes and checks that the nodes receive its batches. |
//!
//! Field 1 has the facts that explain a large batch (`facts.rs`), and is absent if the batch only
//! renews all leases. Field 2 has the times of earlier commits (`commits.rs`). Field 3 says how the
//! batch would be stored in the layout `delta` (`deltas.rs`), and is absent if it is stored so. A
//! little-endian CRC-32 ends the value.
//!
//! The *other bytes* are the keys and values that were written since the previous batch, such as
//! heartbeats. So the size records add up to all that was written, apart from the keys below
//! `scenario/`. A deletion counts as 0 bytes.

use leasehold_format::codec::Format;
use leasehold_format::codec::reader::{self, Reader, invalid};
use leasehold_format::codec::record::format_code;
use leasehold_format::model::time::ClusterTime;
use leasehold_metastorage::store::Entry;

use crate::records::checksum::{CHECKSUM_BYTES, with_checksum};
use crate::records::facts::BatchFacts;
use crate::records::keys::{RecordError, SIZE_PREFIX, checked, time_in_key};
use crate::records::request::WriteCause;
use crate::records::sizes::commits;
use crate::records::sizes::deltas::DeltaPosition;
use crate::records::sizes::formats::ComparedFormats;
use crate::records::sizes::layout::{AddedFields, LayoutError, STORED_FORMATS};
use crate::records::sizes::row::{DELTA_FORMAT, SizeRecord};
use crate::records::sizes::samples::{decode_micros, encode_micros};

/// The version that this release writes.
const VERSION: u8 = 4;

/// The version before [`VERSION`]. It has the same bytes, but its times were measured with another
/// method.
const EARLIER_VERSION: u8 = 3;

/// Stands for a delta in place of the code of a format.
const DELTA_CODE: u8 = 0;

/// Added to the code of a format for a snapshot of the layout `delta`.
const SNAPSHOT_FLAG: u8 = 0x80;

/// Added to the code of the format if the process was still starting.
const STARTUP_FLAG: u8 = 0x40;

/// Set in the byte of the causes if the size record has measured times to encode and decode.
const TIMES_FLAG: u8 = 0x80;

/// The numbers of the added fields.
const FACTS_FIELD: i64 = 1;
const COMMITS_FIELD: i64 = 2;
const DELTA_FIELD: i64 = 3;

/// The formats whose sizes can be estimates, in their stored order.
const ESTIMATED_FORMATS: [Format; 2] = [Format::Compact, Format::Columnar];

impl SizeRecord {
    /// The length of the value that [`encode`](Self::encode) returns.
    pub(super) fn encoded_len(&self) -> usize {
        self.encode_content().len() + CHECKSUM_BYTES
    }

    /// Returns the value to store. The time is in the key.
    pub fn encode(&self) -> Vec<u8> {
        with_checksum(&self.encode_content())
    }

    /// Decodes a stored size record of any version. Its totals count the bytes that were really
    /// stored, so they don't change with the encoder.
    ///
    /// # Errors
    /// If the key or the value is not valid, or the value is of a newer release.
    pub fn from_entry(entry: &Entry) -> Result<Self, RecordError> {
        const WHAT: &str = "size record";
        let time = time_in_key(SIZE_PREFIX, &entry.key)
            .ok_or_else(|| RecordError::invalid(WHAT, entry.mod_revision, "the key has no time"))?;
        let mut size_record = Self::decode_content(checked(WHAT, entry)?, time)
            .map_err(|error| error.in_entry(WHAT, entry))?;
        size_record.revision = entry.mod_revision;
        size_record.set_totals(entry.value.len());
        Ok(size_record)
    }

    /// Returns the value without a checksum.
    pub(super) fn encode_content(&self) -> Vec<u8> {
        let has_times = self.formats.has_times();
        let mut causes = if has_times { TIMES_FLAG } else { 0 };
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
        value.extend([VERSION, causes, code]);
        for number in [
            self.leases,
            self.changed,
            self.changed_for_tables,
            self.record_bytes,
            self.naive_bytes,
            self.other_bytes,
        ] {
            reader::put(&mut value, number as i64);
        }
        for format in ESTIMATED_FORMATS {
            // A size that is exact or unknown is stored as 0.
            let figures = self.formats[format];
            let estimate = figures.bytes.filter(|_| figures.is_estimate);
            reader::put(&mut value, estimate.unwrap_or(0) as i64);
        }
        // Times have a fixed length, so that a simulation stores as many bytes on a slow machine as
        // on a fast one.
        if has_times {
            for format in STORED_FORMATS {
                let figures = self.formats[format];
                value.extend(encode_micros(figures.encode_us).to_le_bytes());
                value.extend(encode_micros(figures.decode_us).to_le_bytes());
            }
        }
        let mut added = self.added.clone();
        if self.facts != BatchFacts::default() {
            added.add(FACTS_FIELD, self.facts.encode());
        }
        added.add(COMMITS_FIELD, commits::encode(&self.commits, self.time));
        if let Some(position) = self.delta_position {
            added.add(DELTA_FIELD, position.encode());
        }
        added.encode(&mut value);
        value
    }

    /// Decodes the value of the size record of this time, without its checksum. The caller sets the
    /// revision and the totals.
    pub(super) fn decode_content(value: &[u8], time: ClusterTime) -> Result<Self, LayoutError> {
        let mut reader = Reader::new(value);
        match reader.u8("version")? {
            VERSION | EARLIER_VERSION => {}
            version => return Err(LayoutError::Unknown("version", version)),
        }
        let [causes, flags_and_code] = reader.array("header")?;
        let code = flags_and_code & !(SNAPSHOT_FLAG | STARTUP_FLAG);
        let mut formats = Format::ALL.into_iter();
        let format = match formats.find(|format| format_code(*format) == code) {
            Some(format) => format.name(),
            None if code == DELTA_CODE => DELTA_FORMAT,
            None => return Err(LayoutError::Unknown("format code", code)),
        };
        let mut number = |field| reader.varint(field).map(|number| number as u64);
        let mut record = Self {
            revision: 0,
            time,
            cause: WriteCause::describe(std::array::from_fn(|bit| causes >> bit & 1 == 1)),
            leases: number("leases")?,
            changed: number("changed")?,
            changed_for_tables: number("changed for tables")?,
            format: format.to_owned(),
            is_snapshot: flags_and_code & SNAPSHOT_FLAG != 0,
            is_startup: flags_and_code & STARTUP_FLAG != 0,
            record_bytes: number("record bytes")?,
            naive_bytes: number("naive bytes")?,
            other_bytes: number("other bytes")?,
            delta_position: None,
            stored_bytes: 0,
            bookkeeping_bytes: 0,
            formats: ComparedFormats::default(),
            facts: BatchFacts::default(),
            commits: Vec::new(),
            added: AddedFields::default(),
        };
        for format in ESTIMATED_FORMATS {
            record.formats[format].bytes = Some(number("estimated bytes")?);
        }
        if causes & TIMES_FLAG != 0 {
            for format in STORED_FORMATS {
                let figures = &mut record.formats[format];
                figures.encode_us = decode_micros(u32::from_le_bytes(reader.array("encode time")?));
                figures.decode_us = decode_micros(u32::from_le_bytes(reader.array("decode time")?));
            }
        }
        record.added = AddedFields::decode(&mut reader)?;
        let facts = record.added.take(FACTS_FIELD, BatchFacts::decode);
        record.facts = facts.unwrap_or_default();
        let commits = record
            .added
            .take(COMMITS_FIELD, |reader| commits::decode(reader, time));
        record.commits = commits.unwrap_or_default();
        record.delta_position = record.added.take(DELTA_FIELD, DeltaPosition::decode);
        record.set_exact_sizes();
        if record.changed_for_tables > record.changed {
            return Err(invalid(3, "changes", "there are more for tables than in all").into());
        }
        Ok(record)
    }
}
