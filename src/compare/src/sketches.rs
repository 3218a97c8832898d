//! Measures the size and the speed of the two encodings of key statistics, JSON and binary
//! ("octets"), for `leasehold compare`.

use std::time::Duration;

use leasehold_sketch::benchmark::{SketchSample, SketchTransfer};
use leasehold_sketch::encoding::{Encoding, SketchError};
use thiserror::Error;

use crate::rounds::Rounds;
use crate::timing::{Budget, Measurement, OnProgress, measure_in_order, task};

/// The time budget for measuring both encodings of one sample.
const MAX_SAMPLE_TIME: Duration = Duration::from_millis(700);

/// The result of one sample in one encoding.
pub struct Entry {
    /// The statistics that are encoded.
    pub sample: SketchSample,
    /// The name of the encoding.
    pub encoding: &'static str,
    /// The size of all chunks, and the times to encode and to decode them.
    pub measured: Measurement,
    /// The size divided by the size as JSON.
    pub ratio_to_json: f64,
    /// How many rounds were measured, and whether other load has distorted the times.
    pub rounds: Rounds,
}

/// The decoder of an encoding refuses what its encoder has written.
#[derive(Debug, Error)]
#[error("{encoding}: {source}")]
pub struct UnreadableSample {
    encoding: &'static str,
    source: SketchError,
}

/// Measures a sample in both encodings. The first entry is JSON, and the second is the binary
/// encoding.
pub fn compare(
    sample: SketchSample,
    rounds: Option<u32>,
    on_progress: OnProgress<'_>,
) -> Result<[Entry; 2], UnreadableSample> {
    let snapshot = sample.collect();
    let transfers =
        [Encoding::Json, Encoding::Binary].map(|encoding| SketchTransfer::new(&snapshot, encoding));
    let mut tasks = Vec::new();
    for transfer in &transfers {
        transfer.read().map_err(|source| UnreadableSample {
            encoding: transfer.name(),
            source,
        })?;
        tasks.extend([task(|| transfer.write()), task(|| transfer.read())]);
    }
    let json_bytes = transfers[0].write();
    let budget = Budget::of(MAX_SAMPLE_TIME, rounds);
    let (mut next, rounds) = measure_in_order(tasks, json_bytes, budget, on_progress);
    Ok(transfers.map(|transfer| {
        let bytes = transfer.write();
        Entry {
            sample,
            encoding: transfer.name(),
            measured: Measurement {
                bytes,
                encode: next(),
                decode: next(),
            },
            ratio_to_json: bytes as f64 / json_bytes as f64,
            rounds,
        }
    }))
}
