//! Finds the second in which the most bytes were stored.

use std::time::Duration;

use leasehold_format::codec::DecodeError;
use leasehold_format::codec::reader::{self, Reader};
use leasehold_format::model::time::{ClusterTime, as_millis};
use serde::{Deserialize, Serialize};

use crate::records::sizes::layout::{put_time, read_time};

const SECOND: Duration = Duration::from_secs(1);

/// The bytes that were written between two batches have no time, so they count for the second of
/// the later batch. After a longer pause than this they count for no second, because they can be
/// the heartbeats of hours.
pub(super) const MAX_COUNTED_PAUSE: Duration = Duration::from_secs(5);

/// The second in which the most bytes were stored. If several are equal, it is the first.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct BusiestSecond {
    /// Its start, milliseconds since the Unix epoch.
    #[serde(with = "as_millis")]
    #[cfg_attr(feature = "schemars", schemars(with = "u64"))]
    pub time: ClusterTime,
    /// The sum of `stored_bytes` of its batches. It leaves out the `other_bytes` of the first
    /// batch of the range, and of a batch that follows a pause of more than 5 s.
    pub stored_bytes: u64,
    /// Whether a busier second is possible, among size records that an earlier release has merged.
    pub is_lower_bound: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Second {
    start: ClusterTime,
    stored_bytes: u64,
}

/// The bytes per second of at least one batch. The first and the last second are kept too, because
/// earlier or later batches can add to them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Seconds {
    first: Second,
    busiest: Second,
    last: Second,
}

impl Seconds {
    pub(super) fn of_batch(time: ClusterTime, stored_bytes: u64) -> Self {
        let second = Second {
            start: time.floor_to(SECOND),
            stored_bytes,
        };
        Self {
            first: second,
            busiest: second,
            last: second,
        }
    }

    /// Adds later batches, and the `bytes_between` that count for the first of them.
    pub(super) fn append(&mut self, later: &Self, bytes_between: u64) {
        let mut later = *later;
        let start = later.first.start;
        for second in [&mut later.first, &mut later.last] {
            if second.start == start {
                second.stored_bytes = second.stored_bytes.saturating_add(bytes_between);
            }
        }
        if self.last.start == later.first.start {
            let bytes = self.last.stored_bytes;
            let joined = Second {
                start: self.last.start,
                stored_bytes: bytes.saturating_add(later.first.stored_bytes),
            };
            for second in [&mut self.first, &mut later.first, &mut later.last] {
                if second.start == joined.start {
                    *second = joined;
                }
            }
        }
        for second in [later.first, later.busiest] {
            if second.stored_bytes > self.busiest.stored_bytes {
                self.busiest = second;
            }
        }
        self.last = later.last;
    }

    pub(crate) const fn busiest(&self, is_lower_bound: bool) -> BusiestSecond {
        BusiestSecond {
            time: self.busiest.start,
            stored_bytes: self.busiest.stored_bytes,
            is_lower_bound,
        }
    }

    /// Appends the three seconds, none of which is before `base`.
    pub(super) fn encode(&self, out: &mut Vec<u8>, base: ClusterTime) {
        for second in [self.first, self.busiest, self.last] {
            put_time(out, second.start, base);
            reader::put(out, second.stored_bytes as i64);
        }
    }

    /// The inverse of [`encode`](Self::encode).
    pub(super) fn decode(reader: &mut Reader<'_>, base: ClusterTime) -> Result<Self, DecodeError> {
        let mut second = || {
            Ok::<_, DecodeError>(Second {
                start: read_time(reader, base)?,
                stored_bytes: reader.varint("bytes of a second")? as u64,
            })
        };
        Ok(Self {
            first: second()?,
            busiest: second()?,
            last: second()?,
        })
    }
}
