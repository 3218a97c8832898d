//! [`Peaks`]: the figures of successive size records that don't follow from their sums. These are
//! the largest batch, the distribution of the sizes, and the busiest second.

use leasehold_format::codec::DecodeError;
use leasehold_format::codec::reader::{self, Reader, invalid};
use leasehold_format::model::time::ClusterTime;

use crate::records::sizes::layout::{put_time, read_time};
use crate::records::sizes::row::SizeRecord;
use crate::records::sizes::seconds::Seconds;
use crate::records::sizes::size_counts::SizeCounts;

/// The bits in the first byte of the stored peaks.
const ESTIMATED_SIZES_FLAG: u8 = 1;
const PARTLY_UNKNOWN_FLAG: u8 = 2;
const SIZE_RECORD_FLAG: u8 = 4;

/// The peaks of at least one batch.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Peaks {
    /// The first of the batches with the most `record_bytes`.
    pub largest: Peak,
    pub sizes: SizeCounts,
    pub seconds: Seconds,
    /// Whether some of the batches were merged by a release that kept no peaks. Their busiest
    /// second is then unknown.
    pub is_partly_unknown: bool,
}

/// A batch that may be the largest.
#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Peak {
    Known(Box<SizeRecord>),
    /// A release that kept no peaks has merged this batch with the others from the time `from` on.
    OnlySize {
        from: ClusterTime,
        bytes: u64,
    },
}

impl Peak {
    pub(crate) fn of(size_record: &SizeRecord) -> Self {
        Self::Known(Box::new(size_record.without_measurements()))
    }

    pub(crate) const fn bytes(&self) -> u64 {
        match self {
            Self::Known(size_record) => size_record.record_bytes,
            Self::OnlySize { bytes, .. } => *bytes,
        }
    }

    pub(crate) const fn time(&self) -> ClusterTime {
        match self {
            Self::Known(size_record) => size_record.time,
            Self::OnlySize { from, .. } => *from,
        }
    }
}

impl Peaks {
    pub(crate) fn of(size_record: &SizeRecord) -> Self {
        let mut sizes = SizeCounts::default();
        sizes.add(size_record.record_bytes, 1);
        let own_bytes = size_record
            .stored_bytes
            .saturating_sub(size_record.other_bytes);
        Self {
            largest: Peak::of(size_record),
            sizes,
            seconds: Seconds::of_batch(size_record.time, own_bytes),
            is_partly_unknown: false,
        }
    }

    /// Adds later batches. `bytes_between` count for the second of the first of them.
    pub(super) fn append(&mut self, later: &Self, bytes_between: u64) {
        if later.largest.bytes() > self.largest.bytes() {
            self.largest = later.largest.clone();
        }
        self.sizes.append(&later.sizes);
        self.seconds.append(&later.seconds, bytes_between);
        self.is_partly_unknown |= later.is_partly_unknown;
    }

    /// The stored bytes. Times count from `base`, the start of the stored bucket.
    ///
    /// All numbers are varints:
    ///
    /// 1. A byte of flags. 1 says that the sizes are estimates, 2 that an earlier release has
    ///    merged some of the batches, and 4 that the size record of the largest batch is known.
    /// 2. The number of different sizes. Each size then has its distance from the previous one, and
    ///    its number of batches.
    /// 3. The first, the busiest and the last second, each with its time and its stored bytes.
    /// 4. The time of the largest batch. With the flag 4, its revision, its bookkeeping bytes and
    ///    its size record follow, without measured times and checksum. Otherwise only its size
    ///    follows.
    pub(super) fn encode(mut self, base: ClusterTime) -> Vec<u8> {
        self.sizes.round_if_many();
        let mut flags = 0;
        for (flag, is_set) in [
            (ESTIMATED_SIZES_FLAG, self.sizes.is_estimate),
            (PARTLY_UNKNOWN_FLAG, self.is_partly_unknown),
            (SIZE_RECORD_FLAG, matches!(self.largest, Peak::Known(_))),
        ] {
            if is_set {
                flags |= flag;
            }
        }
        let mut out = vec![flags];
        self.sizes.encode(&mut out);
        self.seconds.encode(&mut out, base);
        put_time(&mut out, self.largest.time(), base);
        match &self.largest {
            Peak::Known(size_record) => {
                reader::put(&mut out, size_record.revision as i64);
                reader::put(&mut out, size_record.bookkeeping_bytes as i64);
                out.extend(size_record.encode_content());
            }
            Peak::OnlySize { bytes, .. } => reader::put(&mut out, *bytes as i64),
        }
        out
    }

    /// The inverse of [`encode`](Self::encode).
    pub(super) fn decode(reader: &mut Reader<'_>, base: ClusterTime) -> Result<Self, DecodeError> {
        let flags = reader.u8("flags")?;
        if flags & !(ESTIMATED_SIZES_FLAG | PARTLY_UNKNOWN_FLAG | SIZE_RECORD_FLAG) != 0 {
            return Err(invalid(0, "flags", "some are unknown"));
        }
        let sizes = SizeCounts::decode(reader, flags & ESTIMATED_SIZES_FLAG != 0)?;
        let seconds = Seconds::decode(reader, base)?;
        let time = read_time(reader, base)?;
        let largest = if flags & SIZE_RECORD_FLAG == 0 {
            let bytes = reader.varint("largest size")? as u64;
            Peak::OnlySize { from: time, bytes }
        } else {
            Peak::Known(Box::new(read_size_record(reader, time)?))
        };
        Ok(Self {
            largest,
            sizes,
            seconds,
            is_partly_unknown: flags & PARTLY_UNKNOWN_FLAG != 0,
        })
    }
}

fn read_size_record(reader: &mut Reader<'_>, time: ClusterTime) -> Result<SizeRecord, DecodeError> {
    const FIELD: &str = "largest batch";
    let revision = reader.varint("revision")? as u64;
    let bookkeeping_bytes = reader.varint("bookkeeping bytes")? as u64;
    let offset = reader.offset();
    let content = reader.take(reader.rest().len(), FIELD)?;
    let mut size_record = SizeRecord::decode_content(content, time)
        .map_err(|error| invalid(offset, FIELD, error.to_string()))?;
    size_record.revision = revision;
    size_record.set_bookkeeping(bookkeeping_bytes);
    Ok(size_record)
}
