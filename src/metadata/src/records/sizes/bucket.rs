//! [`StoredBucket`]: the value that replaces the old size records of 10 minutes by their sums.
//! `earlier_buckets.rs` reads its earlier versions.
//!
//! A bucket has the version 5, a byte of flags, 45 varints (`bucket_numbers.rs`) and the samples of
//! each format, followed by added fields like those of a size record. Field 1 has its peaks
//! (`peaks.rs`). Field 2 has the entries of field 2 of its size records, counted back from its last
//! batch. Field 3 has 29 more varints: `bookkeeping`, and then `layouts` for each format.
//!
//! Versions 3 and 4 have only the sums of the measured times, so the mean of such a bucket counts
//! as one sample.

use std::time::Duration;

use leasehold_format::codec::DecodeError;
use leasehold_format::codec::reader::{self, Reader, invalid};
use leasehold_format::model::time::ClusterTime;
use leasehold_metastorage::store::Entry;

use crate::records::keys::{RecordError, SIZE_BUCKET_PREFIX, checked, time_in_key};
use crate::records::sizes::bucket_numbers::{
    bookkeeping, details, layouts, put_numbers, put_totals, read_details, read_numbers,
    read_totals, running, sizes,
};
use crate::records::sizes::commits::{self, CommitWindow};
use crate::records::sizes::earlier_buckets;
use crate::records::sizes::layout::{AddedFields, LayoutError, STORED_FORMATS};
use crate::records::sizes::peaks::Peaks;
use crate::records::sizes::row::SizeRecord;
use crate::records::sizes::samples::TimeSamples;
use crate::records::sizes::sums::SizeSums;

/// The time span of a stored bucket, the value that has the sums of old size records. Buckets begin
/// at multiples of this time.
pub const MERGED_BUCKET: Duration = Duration::from_secs(10 * 60);

/// The version that this release writes.
const VERSION: u8 = 5;

/// The bits in the second byte of a stored bucket.
const STARTUP_FLAG: u8 = 1;
const INCOMPLETE_FLAG: u8 = 2;

/// The numbers of the added fields.
const PEAKS_FIELD: i64 = 1;
const COMMITS_FIELD: i64 = 2;
const LAYOUTS_FIELD: i64 = 3;

/// Rounds a time down to the start of its 10 minutes, for which old size records are stored
/// together.
pub(crate) fn bucket_start(time: ClusterTime) -> ClusterTime {
    time.floor_to(MERGED_BUCKET)
}

/// The sums of the size records of 10 minutes, as the store has them.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct StoredBucket {
    /// The sums.
    pub sums: SizeSums,
    /// The times of commits that were stored with these size records. The first ones are usually
    /// those of the 10 minutes before.
    pub(crate) commits: Vec<CommitWindow>,
    pub(super) added: AddedFields,
}

impl From<SizeSums> for StoredBucket {
    fn from(sums: SizeSums) -> Self {
        Self {
            sums,
            ..Self::default()
        }
    }
}

impl StoredBucket {
    /// Adds a size record that is later than all those in the bucket.
    pub(super) fn add(&mut self, size_record: &SizeRecord) {
        self.sums.append(&size_record.into());
        self.commits.extend(&size_record.commits);
    }

    /// Decodes a stored value.
    ///
    /// # Errors
    /// If the value is damaged or of a newer release, or if its times are outside the 10 minutes of
    /// its key.
    pub(crate) fn from_entry(entry: &Entry) -> Result<Self, RecordError> {
        const WHAT: &str = "merged size records";
        let bucket =
            Self::decode(checked(WHAT, entry)?).map_err(|error| error.in_entry(WHAT, entry))?;
        let sums = &bucket.sums;
        let start = time_in_key(SIZE_BUCKET_PREFIX, &entry.key);
        let is_inside = |time| Some(bucket_start(time)) == start;
        if sums.totals.batches == 0 || (is_inside(sums.first.time) && is_inside(sums.last.time)) {
            Ok(bucket)
        } else {
            let reason = "the key has another time";
            Err(RecordError::invalid(WHAT, entry.mod_revision, reason))
        }
    }

    /// Returns the value to store, without a checksum.
    pub fn encode(mut self) -> Vec<u8> {
        let sums = &mut self.sums;
        let mut flags = 0;
        if sums.first_is_startup {
            flags |= STARTUP_FLAG;
        }
        if sums.is_incomplete {
            flags |= INCOMPLETE_FLAG;
        }
        let mut value = vec![VERSION, flags];
        put_totals(&mut value, sums);
        put_numbers(&mut value, running(&mut sums.running));
        put_numbers(&mut value, details(sums));
        for format in STORED_FORMATS {
            reader::put(&mut value, sums.formats[format].stored_whole as i64);
        }
        for format in STORED_FORMATS {
            put_numbers(&mut value, sizes(&mut sums.formats[format]));
        }
        for format in STORED_FORMATS {
            sums.formats[format].samples.encode(&mut value);
        }
        if let Some(peaks) = sums.peaks.take() {
            let start = bucket_start(sums.first.time);
            self.added.add(PEAKS_FIELD, peaks.encode(start));
        }
        let commits = commits::encode(&self.commits, sums.last.time);
        self.added.add(COMMITS_FIELD, commits);
        self.added.add(LAYOUTS_FIELD, encode_layouts(sums));
        self.added.encode(&mut value);
        value
    }

    /// Decodes a value of any version, without its checksum.
    ///
    /// # Errors
    /// If the bytes are not valid or of a newer release, or the sums contradict each other.
    pub fn decode(value: &[u8]) -> Result<Self, LayoutError> {
        let mut reader = Reader::new(value);
        let mut sums = match reader.u8("version")? {
            3 => earlier_buckets::read_version_3(&mut reader)?,
            4 => earlier_buckets::read_version_4(&mut reader)?,
            VERSION => read_fixed_part(&mut reader)?,
            version => return Err(LayoutError::Unknown("version", version)),
        };
        let mut added = AddedFields::decode(&mut reader)?;
        let start = bucket_start(sums.first.time);
        match added.take(LAYOUTS_FIELD, |reader| read_layouts(reader, sums.clone())) {
            Some(complete) => sums = complete,
            None => earlier_buckets::estimate_layouts(&mut sums),
        }
        let peaks = added.take(PEAKS_FIELD, |reader| Peaks::decode(reader, start));
        sums.peaks = peaks.or_else(|| earlier_buckets::estimate_peaks(&sums));
        let commits = added.take(COMMITS_FIELD, |reader| {
            commits::decode(reader, sums.last.time)
        });
        let purposes = sums.purposes.into_iter().fold(0, u64::saturating_add);
        let is_consistent = purposes == sums.totals.record_bytes
            && sums.totals.batches >= sums.whole.count.max(sums.renewals.count).max(1)
            && sums.first.time <= sums.last.time;
        // A bucket has no batches only if all its size records were damaged.
        if is_consistent || sums == SizeSums::of_damaged() {
            Ok(Self {
                sums,
                commits: commits.unwrap_or_default(),
                added,
            })
        } else {
            Err(invalid(2, "sums", "they contradict each other").into())
        }
    }
}

fn read_fixed_part(reader: &mut Reader<'_>) -> Result<SizeSums, LayoutError> {
    let flags = reader.u8("flags")?;
    if flags & !(STARTUP_FLAG | INCOMPLETE_FLAG) != 0 {
        return Err(LayoutError::Unknown("flags", flags));
    }
    let mut sums = SizeSums {
        first_is_startup: flags & STARTUP_FLAG != 0,
        is_incomplete: flags & INCOMPLETE_FLAG != 0,
        ..SizeSums::default()
    };
    read_totals(reader, &mut sums)?;
    read_numbers(reader, running(&mut sums.running))?;
    read_details(reader, &mut sums)?;
    for format in STORED_FORMATS {
        read_numbers(reader, sizes(&mut sums.formats[format]))?;
    }
    for format in STORED_FORMATS {
        sums.formats[format].samples = TimeSamples::decode(reader)?;
    }
    Ok(sums)
}

fn encode_layouts(sums: &mut SizeSums) -> Vec<u8> {
    let mut out = Vec::new();
    put_numbers(&mut out, bookkeeping(sums));
    for format in STORED_FORMATS {
        put_numbers(&mut out, layouts(sums, format));
    }
    out
}

/// Completes `sums` with the numbers of [`encode_layouts`].
fn read_layouts(reader: &mut Reader<'_>, mut sums: SizeSums) -> Result<SizeSums, DecodeError> {
    read_numbers(reader, bookkeeping(&mut sums))?;
    for format in STORED_FORMATS {
        read_numbers(reader, layouts(&mut sums, format))?;
    }
    Ok(sums)
}
