//! [`FormatTimes`]: the size of one batch in several formats, and the times to encode and to decode it.

use std::hint::black_box;
use std::io;
use std::time::Duration;

use leasehold_format::codec::{self, EncodeError, Format};
use leasehold_format::model::batch::LeaseBatch;
use thiserror::Error;

use crate::gaps::{TooManyGaps, check_measurable};
use crate::rounds::Rounds;
use crate::timing::{OnProgress, Task, Timing, in_order, measure_rounds, task};

const ZSTD_LEVEL: i32 = 1;

/// The time for all rounds of a comparison. With 25,000 leases that gives about the 100 rounds that a 99th percentile needs.
const MEASURING_TIME: Duration = Duration::from_secs(3);

/// A format, with or without zstd compression.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct FormatVariant {
    /// The format of the payload.
    pub format: Format,
    /// Whether the payload is compressed with zstd.
    pub zstd: bool,
}

impl FormatVariant {
    /// The variants that reports show by default.
    pub const COMPARED: [Self; 4] = [
        Self::plain(Format::Naive),
        Self {
            format: Format::Naive,
            zstd: true,
        },
        Self::plain(Format::Compact),
        Self::plain(Format::Columnar),
    ];

    /// Each format, first without zstd and then with it.
    pub fn all() -> Vec<Self> {
        let both = |format| [false, true].map(|zstd| Self { format, zstd });
        Format::ALL.into_iter().flat_map(both).collect()
    }

    /// A format without zstd.
    pub const fn plain(format: Format) -> Self {
        Self {
            format,
            zstd: false,
        }
    }

    /// Its name in reports, such as `columnar+zstd`.
    pub fn name(self) -> String {
        format!("{}{}", self.format, if self.zstd { "+zstd" } else { "" })
    }

    fn encode(self, batch: &LeaseBatch) -> Result<Vec<u8>, VariantError> {
        let bytes = codec::encode(self.format, batch)?;
        if self.zstd {
            Ok(zstd::bulk::compress(&bytes, ZSTD_LEVEL)?)
        } else {
            Ok(bytes)
        }
    }

    /// `size` is that of the uncompressed payload.
    fn decode(self, bytes: &[u8], size: usize) -> Option<LeaseBatch> {
        let payload;
        let bytes = if self.zstd {
            payload = zstd::bulk::decompress(bytes, size).ok()?;
            &payload
        } else {
            bytes
        };
        Some(codec::decode_as(self.format, bytes).ok()?.batch)
    }
}

/// Why a variant is not measured.
#[derive(Debug, Error)]
pub enum VariantError {
    /// The format can't store the batch.
    #[error(transparent)]
    Encode(#[from] EncodeError),
    /// The measurement would take too long.
    #[error(transparent)]
    Gaps(#[from] TooManyGaps),
    /// zstd has failed.
    #[error(transparent)]
    Compression(#[from] io::Error),
}

/// The result of one variant.
#[derive(Clone, Copy)]
pub struct Entry {
    /// The size of the payload.
    pub bytes: usize,
    /// The time to encode it.
    pub encode: Timing,
    /// The time to decode it.
    pub decode: Timing,
}

/// The results of all variants, from the same rounds.
pub struct FormatTimes {
    /// One copy of the rows.
    pub copy: Timing,
    /// The rounds behind all times.
    pub rounds: Rounds,
    /// A format from a list of `Lease` values and back to one, as in Java.
    pub with_objects: Option<Entry>,
    /// Each variant with its result, or why it can't store the batch.
    pub entries: Vec<(FormatVariant, Result<Entry, VariantError>)>,
}

impl FormatTimes {
    /// Measures the variants. A variant with zstd must follow the same format without it. `objects_format` is the format of
    /// [`with_objects`](Self::with_objects), if that is to be measured.
    pub fn measure(
        batch: &LeaseBatch,
        variants: Vec<FormatVariant>,
        objects_format: Option<Format>,
        on_progress: OnProgress<'_>,
    ) -> Self {
        let encode = |variant: FormatVariant| {
            if variant.format.is_compact() {
                check_measurable(batch)?;
            }
            variant.encode(batch)
        };
        let encoded: Vec<_> = variants
            .into_iter()
            .map(|variant| (variant, encode(variant)))
            .collect();
        let mut tasks = vec![task(|| black_box(batch.rows()).contiguous().into_owned())];
        let mut size = 0;
        for (variant, bytes) in &encoded {
            let Ok(bytes) = bytes else { continue };
            if !variant.zstd {
                size = bytes.len();
            }
            // The choice of the variant of `compact` is not measured.
            let variant = FormatVariant {
                format: variant.format.variant_for(batch),
                ..*variant
            };
            tasks.push(task(move || variant.encode(black_box(batch))));
            tasks.push(task(move || variant.decode(black_box(bytes), size)));
        }
        let mut object_bytes = None;
        if let Some(format) = objects_format
            && let Ok(bytes) = codec::encode(format, batch)
        {
            object_bytes = Some(bytes.len());
            tasks.extend(tasks_with_objects(format, batch, bytes));
        }

        let (timings, rounds) = measure_rounds(tasks, MEASURING_TIME, on_progress);
        // The times are in the order of the tasks.
        let mut next_time = in_order(timings);
        let copy = next_time();
        let mut next_entry = |bytes| Entry {
            bytes,
            encode: next_time(),
            decode: next_time(),
        };
        let entries = encoded
            .into_iter()
            .map(|(variant, bytes)| (variant, bytes.map(|bytes| next_entry(bytes.len()))))
            .collect();
        Self {
            copy,
            rounds,
            with_objects: object_bytes.map(next_entry),
            entries,
        }
    }
}

/// Encodes the batch from a list of `Lease` values, and decodes its `bytes` into such a list.
fn tasks_with_objects(format: Format, batch: &LeaseBatch, bytes: Vec<u8>) -> [Task<'static>; 2] {
    let leases: Vec<_> = batch.leases().collect();
    let encode = move || {
        let batch = LeaseBatch::from_leases(black_box(&leases)).ok()?;
        codec::encode(format, &batch).ok()
    };
    let decode = move || {
        let batch = codec::decode_as(format, black_box(&bytes)).ok()?.batch;
        Some(batch.leases().collect::<Vec<_>>())
    };
    [task(encode), task(decode)]
}
