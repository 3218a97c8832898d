//! Checks and measures [`Codec`]s. A codec is a pair of functions that encode and decode a batch.
//!
//! leasehold's formats and the codecs of a library user take the same path: each codec must first
//! return the leases unchanged, and is then timed in the same rounds as the others. A round runs
//! each encoder and each decoder once.

use std::cell::OnceCell;
use std::error::Error;
use std::fmt;
use std::hint::black_box;
use std::time::Duration;

use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::GroupId;
use leasehold_format::model::lease::LeaseRef;
use leasehold_format::model::row::Row;
use thiserror::Error;

use crate::rounds::Rounds;
use crate::stopwatch::Stopwatch;
use crate::timing::{Budget, MIN_ROUNDS, Measurement, OnProgress, Timing, measure_in_order, task};

/// The time for all rounds of a comparison. With 25,000 leases that gives about the 100 rounds that
/// a 99th percentile needs.
const MEASURING_TIME: Duration = Duration::from_millis(2_950);

/// In a running cluster, a batch with more leases is measured in a single round. Its times vary
/// little, because each is several milliseconds long.
const MAX_LEASES_FOR_ROUNDS: usize = 200_000;

/// The budget of a measurement in a running cluster. Only small batches get more than the minimum
/// number of rounds.
fn sample_budget(batch: &LeaseBatch) -> Budget {
    let is_large = batch.len() > MAX_LEASES_FOR_ROUNDS;
    Budget {
        time: Duration::from_millis(3),
        min_rounds: if is_large { 1 } else { MIN_ROUNDS },
        // With less room than the codecs need, their times would include page faults.
        heap_bytes: (2 * size_of::<Row>() * batch.len()).max(128 << 20),
        rounds: None,
        stopwatch: Stopwatch::Thread,
    }
}

type Encoder<'a> = Box<dyn FnMut(&LeaseBatch) -> Result<Vec<u8>, Box<dyn Error>> + 'a>;
type Decoder<'a> = Box<dyn FnMut(&[u8]) -> Result<LeaseBatch, Box<dyn Error>> + 'a>;

/// A format to measure: its name, and the functions that encode and decode a batch.
pub struct Codec<'a> {
    pub(crate) name: String,
    pub(crate) encode: Encoder<'a>,
    pub(crate) decode: Decoder<'a>,
}

impl<'a> Codec<'a> {
    /// Creates a codec. A name of up to 12 characters fits the table.
    ///
    /// `decode` gets the bytes of the first call of `encode`, and must return the same leases, in
    /// any order. Both functions are called many times, and all that they do is measured. They may
    /// keep buffers between the calls. A call counts with the CPU time of its thread, or with its
    /// elapsed time if it waits or uses other threads.
    pub fn new(
        name: impl Into<String>,
        encode: impl FnMut(&LeaseBatch) -> Result<Vec<u8>, Box<dyn Error>> + 'a,
        decode: impl FnMut(&[u8]) -> Result<LeaseBatch, Box<dyn Error>> + 'a,
    ) -> Self {
        Self {
            name: name.into(),
            encode: Box::new(encode),
            decode: Box::new(decode),
        }
    }

    /// Encodes the batch, and checks that the bytes are decoded to the same leases.
    fn encode_checked(&mut self, batch: &LeaseBatch) -> Result<Vec<u8>, CodecErrorKind> {
        let bytes =
            (self.encode)(batch).map_err(|error| CodecErrorKind::Encode(error.to_string()))?;
        let decoded =
            (self.decode)(&bytes).map_err(|error| CodecErrorKind::Decode(error.to_string()))?;
        check_equal(batch, &decoded)?;
        Ok(bytes)
    }
}

impl fmt::Debug for Codec<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Codec")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

/// Why a codec has no result.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("{codec} {kind}")]
pub struct CodecError {
    /// The name of the codec.
    pub codec: String,
    /// What went wrong.
    pub kind: CodecErrorKind,
}

/// What went wrong with a codec. The message continues a sentence that begins with the codec's
/// name.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[non_exhaustive]
pub enum CodecErrorKind {
    /// Another codec or one of leasehold's formats has the same name.
    #[error("is the name of two codecs: choose another name")]
    DuplicateName,
    /// The encoder has returned an error with this message.
    #[error("can't encode this batch: {0}")]
    Encode(String),
    /// The decoder has returned an error with this message.
    #[error("can't decode its own bytes: {0}")]
    Decode(String),
    /// The decoded batch lacks the lease of this partition.
    #[error("loses the lease of {0}")]
    LostLease(GroupId),
    /// The decoded batch has a lease for this partition, but the original has none.
    #[error("adds a lease for {0}, which the batch does not have")]
    AddedLease(GroupId),
    /// A decoded lease differs from the original.
    #[error("changes the lease of {group}: {field} was {expected}, but is decoded as {found}")]
    ChangedLease {
        /// The partition of the lease.
        group: GroupId,
        /// The first field that differs.
        field: &'static str,
        /// The original value.
        expected: String,
        /// The decoded value.
        found: String,
    },
}

/// Checks that both batches have the same leases, in any order. The error describes the lowest
/// partition in which they differ.
fn check_equal(original: &LeaseBatch, decoded: &LeaseBatch) -> Result<(), CodecErrorKind> {
    if original == decoded {
        return Ok(());
    }
    let mut decoded = sorted_leases(decoded).into_iter();
    for lease in sorted_leases(original) {
        let group = lease.group;
        let Some(other) = decoded.next().filter(|other| other.group <= group) else {
            return Err(CodecErrorKind::LostLease(group));
        };
        if other.group < group {
            return Err(CodecErrorKind::AddedLease(other.group));
        }
        for ((field, expected), (_, found)) in fields(lease).into_iter().zip(fields(other)) {
            if expected != found {
                return Err(CodecErrorKind::ChangedLease {
                    group,
                    field,
                    expected,
                    found,
                });
            }
        }
    }
    match decoded.next() {
        Some(lease) => Err(CodecErrorKind::AddedLease(lease.group)),
        None => Ok(()),
    }
}

fn sorted_leases(batch: &LeaseBatch) -> Vec<LeaseRef<'_>> {
    let mut leases: Vec<_> = batch.leases().collect();
    leases.sort_by_key(|lease| lease.group);
    leases
}

/// The name and the value of each field of a lease, except for its group id. The values are texts
/// that lose no detail, so they can be compared as well as printed.
fn fields(lease: LeaseRef<'_>) -> [(&'static str, String); 7] {
    let LeaseRef {
        group: _,
        holder_name,
        holder_id,
        start,
        expiration,
        accepted,
        prolongable,
        proposed_candidate,
    } = lease;
    let time =
        |time: HybridTimestamp| format!("{} ms (logical {})", time.physical(), time.logical());
    [
        ("holder_name", format!("{holder_name:?}")),
        ("holder_id", holder_id.to_string()),
        ("start", time(start)),
        ("expiration", time(expiration)),
        ("accepted", accepted.to_string()),
        ("prolongable", prolongable.to_string()),
        ("proposed_candidate", format!("{proposed_candidate:?}")),
    ]
}

/// The result of one codec.
#[derive(Clone, Debug)]
pub struct CodecResult {
    /// The name of the codec.
    pub name: String,
    /// The codec's size and times, or the reason why it could not be measured.
    pub result: Result<Measurement, CodecErrorKind>,
}

/// The results of several codecs, from the same rounds.
#[derive(Clone, Debug)]
pub struct CodecTimes {
    /// The time that it takes just to copy the leases in memory, as a yardstick for the codecs.
    pub copy: Timing,
    /// How many rounds were measured, and whether other load has distorted the times.
    pub rounds: Rounds,
    /// The results, in the order of the codecs.
    pub results: Vec<CodecResult>,
}

struct CheckedCodec<'a> {
    codec: Codec<'a>,
    bytes: Result<Vec<u8>, CodecErrorKind>,
    /// The first error that the codec has returned while it was timed. It replaces the times,
    /// because a function that gives up early would otherwise look fast.
    late_error: OnceCell<CodecErrorKind>,
}

impl CodecTimes {
    /// Checks that each codec returns the leases unchanged, and measures those that do. The others
    /// get an error as their result. Without a number of `rounds`, it measures for about 3 s.
    pub fn measure(
        batch: &LeaseBatch,
        codecs: Vec<Codec<'_>>,
        rounds: Option<u32>,
        on_progress: OnProgress<'_>,
    ) -> Self {
        let budget = Budget::of(MEASURING_TIME, rounds);
        Self::measure_within(batch, codecs, budget, on_progress)
    }

    /// Measures as [`measure`](Self::measure) does, but with few rounds, for a process that has
    /// other work.
    pub fn sample(batch: &LeaseBatch, codecs: Vec<Codec<'_>>) -> Self {
        Self::measure_within(batch, codecs, sample_budget(batch), &mut |_| {})
    }

    /// Measures as [`measure`](Self::measure) does, but the codecs may wait or use other threads.
    pub(crate) fn measure_foreign(batch: &LeaseBatch, codecs: Vec<Codec<'_>>) -> Self {
        let budget = Budget {
            stopwatch: Stopwatch::Checked,
            ..Budget::of(MEASURING_TIME, None)
        };
        Self::measure_within(batch, codecs, budget, &mut |_| {})
    }

    fn measure_within(
        batch: &LeaseBatch,
        codecs: Vec<Codec<'_>>,
        budget: Budget,
        on_progress: OnProgress<'_>,
    ) -> Self {
        let mut checked = Vec::new();
        for mut codec in codecs {
            checked.push(CheckedCodec {
                bytes: codec.encode_checked(batch),
                codec,
                late_error: OnceCell::new(),
            });
        }

        let encodings = checked.iter().flat_map(|entry| &entry.bytes);
        let largest = encodings
            .map(Vec::len)
            .fold(batch.len() * size_of::<Row>(), usize::max);
        let mut tasks = vec![task(|| black_box(batch.rows()).contiguous().into_owned())];
        for entry in &mut checked {
            let Ok(bytes) = &entry.bytes else { continue };
            let Codec { encode, decode, .. } = &mut entry.codec;
            let late_error = &entry.late_error;
            tasks.push(task(move || {
                encode(black_box(batch)).inspect_err(|error| {
                    late_error.get_or_init(|| CodecErrorKind::Encode(error.to_string()));
                })
            }));
            tasks.push(task(move || {
                decode(black_box(bytes)).inspect_err(|error| {
                    late_error.get_or_init(|| CodecErrorKind::Decode(error.to_string()));
                })
            }));
        }

        let (mut next_time, rounds) = measure_in_order(tasks, largest, budget, on_progress);
        let copy = next_time();
        let mut results = Vec::new();
        for entry in checked {
            let measured = entry.bytes.map(|bytes| Measurement {
                bytes: bytes.len(),
                encode: next_time(),
                decode: next_time(),
            });
            results.push(CodecResult {
                name: entry.codec.name,
                result: entry.late_error.into_inner().map_or(measured, Err),
            });
        }
        Self {
            copy,
            rounds,
            results,
        }
    }

    /// The result of the codec with this name.
    pub fn result_of(&self, name: &str) -> Option<&Result<Measurement, CodecErrorKind>> {
        let found = self.results.iter().find(|codec| codec.name == name)?;
        Some(&found.result)
    }

    /// A sentence that says why this codec could not be measured, or `None` if it was measured.
    ///
    /// A variant such as `compact+zstd` or `compact (owned)` also gives `None` if `compact` itself
    /// has the same error, so that a report does not repeat the sentence.
    pub fn describe_failure(&self, name: &str) -> Option<String> {
        let error = self.result_of(name)?.as_ref().err()?;
        if let Some((format, _)) = name.split_once(['+', ' '])
            && let Some(Err(error_of_format)) = self.result_of(format)
            && error_of_format == error
        {
            return None;
        }
        Some(format!("{name} {error}."))
    }

    /// The figures of the codec with this name, if it has any.
    pub fn get(&self, name: &str) -> Option<&Measurement> {
        self.result_of(name)?.as_ref().ok()
    }
}
