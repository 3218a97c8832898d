//! Measures what renewals cost in the layout `delta`, for `leasehold compare`. A [`DeltaSeries`]
//! encodes a batch as a snapshot, generates renewals that each replace some leases, and encodes
//! those as deltas.

use std::time::Duration;

use leasehold_format::codec::delta::DeltaLog;
use leasehold_format::codec::{self, DecodeError, EncodeError, Format};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::workload::{GeneratedRenewal, RenewalGenerator};
use thiserror::Error;

use crate::rounds::Rounds;
use crate::timing::{Budget, OnProgress, Timing, measure_in_order, task};

/// The time budget for measuring one [`DeltaSeries`].
const MAX_SERIES_TIME: Duration = Duration::from_millis(500);

/// The random seed that selects which leases change in each renewal.
const RENEWAL_SEED: u64 = 64;

/// Why the renewals of a batch can't be stored as deltas.
#[derive(Debug, Error)]
pub enum SeriesError {
    /// The snapshot or a delta can't be written.
    #[error(transparent)]
    Encode(#[from] EncodeError),
    /// The snapshot can't be read back.
    #[error(transparent)]
    Decode(#[from] DecodeError),
}

/// A `columnar` snapshot, and the deltas of generated renewals after it.
pub struct DeltaSeries {
    /// Number of leases that the last renewal has granted.
    pub changed: usize,
    /// The size of the snapshot.
    pub snapshot_bytes: usize,
    /// The size of all deltas together.
    pub delta_bytes: usize,
    /// The leases after the last delta.
    pub last_batch: LeaseBatch,
    /// The time to make the last delta.
    pub make: Timing,
    /// The time to apply the last delta.
    pub apply: Timing,
    /// How many rounds were measured, and whether other load has distorted the times.
    pub rounds: Rounds,
}

impl DeltaSeries {
    /// Generates this number of `deltas`, each of which grants `changed` leases, and measures the
    /// times of the last one.
    pub fn measure(
        batch: &LeaseBatch,
        changed: usize,
        deltas: u32,
        rounds: Option<u32>,
        on_progress: OnProgress<'_>,
    ) -> Result<Self, SeriesError> {
        let snapshot = codec::encode(Format::Columnar, batch)?;
        // Deltas apply to the decoded snapshot, whose dictionary can have another order.
        let batch = codec::decode(&snapshot)?.batch;
        let mut delta_log = DeltaLog::new(1, batch.clone());
        let mut delta_bytes = 0;
        let renewals = RenewalGenerator::new(RENEWAL_SEED, batch, changed);
        let mut last = None;
        for renewal in renewals.take(deltas as usize) {
            let GeneratedRenewal { batch, changed } = &renewal;
            let (next, frame) = delta_log.make_delta(batch.clone(), changed)?;
            delta_bytes += frame.len();
            last = Some((delta_log, renewal, frame));
            delta_log = next;
        }
        let (make, apply, rounds) = match &last {
            Some((delta_log, GeneratedRenewal { batch, changed }, frame)) => {
                let tasks = vec![
                    task(|| delta_log.make_delta(batch.clone(), changed)),
                    task(|| delta_log.apply(frame)),
                ];
                let (mut next, rounds) = measure_in_order(
                    tasks,
                    frame.len(),
                    Budget::of(MAX_SERIES_TIME, rounds),
                    on_progress,
                );
                (next(), next(), rounds)
            }
            None => Default::default(),
        };
        Ok(Self {
            changed: last.map_or(0, |(_, renewal, _)| renewal.changed.len()),
            snapshot_bytes: snapshot.len(),
            delta_bytes,
            last_batch: delta_log.batch().clone(),
            make,
            apply,
            rounds,
        })
    }
}
