//! Measures what renewals cost in the layout `delta`, for `leasehold compare`. A [`DeltaSeries`]
//! encodes a batch as a snapshot, generates renewals that each replace some leases, and encodes
//! those as deltas.

use std::time::Duration;

use leasehold_format::codec::delta::{DeltaError, DeltaLog};
use leasehold_format::codec::{self, DecodeError, EncodeError, Format};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::workload::{GeneratedRenewal, RenewalGenerator};
use leasehold_metadata::records::renewals::renewal_delta_bytes;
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
    /// A delta can't be read back.
    #[error(transparent)]
    Delta(#[from] DeltaError),
}

/// A `columnar` snapshot, and the deltas of generated renewals after it.
pub struct DeltaSeries {
    /// Number of leases that the last renewal has granted.
    pub changed: usize,
    /// The size of the snapshot.
    pub snapshot_bytes: usize,
    /// The mean size of a delta.
    pub mean_delta_bytes: f64,
    /// The mean bytes per renewal, including the renewals that are stored as a snapshot.
    pub mean_renewal_bytes: f64,
    /// The time to make the last delta.
    pub make: Timing,
    /// The time to apply the last delta.
    pub apply: Timing,
    /// How many rounds were measured, and whether other load has distorted the times.
    pub rounds: Rounds,
}

impl DeltaSeries {
    /// Generates the deltas between two snapshots, each of which grants `changed` leases, and
    /// measures the times of the last one.
    pub fn measure(
        batch: &LeaseBatch,
        changed: usize,
        snapshot_every: u32,
        rounds: Option<u32>,
        on_progress: OnProgress<'_>,
    ) -> Result<Self, SeriesError> {
        let deltas = snapshot_every - 1;
        let snapshot = codec::encode(Format::Columnar, batch)?;
        // Deltas apply to the decoded snapshot, whose dictionary can have another order.
        let batch = codec::decode(&snapshot)?.batch;
        let mut writer = DeltaLog::new(1, batch.clone());
        let mut reader = writer.clone();
        let mut delta_bytes = 0;
        let renewals = RenewalGenerator::new(RENEWAL_SEED, batch, changed);
        let mut last = None;
        for renewal in renewals.take(deltas as usize) {
            let GeneratedRenewal { batch, changed } = &renewal;
            let (next_writer, frame) = writer.make_delta(batch.clone(), changed)?;
            let (next_reader, _) = reader.apply(&frame)?;
            delta_bytes += frame.len();
            last = Some((writer, reader, renewal, frame));
            writer = next_writer;
            reader = next_reader;
        }
        let (make, apply, rounds) = match &last {
            Some((writer, reader, GeneratedRenewal { batch, changed }, frame)) => {
                let tasks = vec![
                    task(|| writer.make_delta(batch.clone(), changed)),
                    task(|| reader.apply(frame)),
                ];
                let budget = Budget::of(MAX_SERIES_TIME, rounds);
                let (mut next, rounds) = measure_in_order(tasks, frame.len(), budget, on_progress);
                (next(), next(), rounds)
            }
            None => Default::default(),
        };
        let (mean_delta_bytes, mean_renewal_bytes) = match renewal_delta_bytes(writer.batch()) {
            // If no lease changes, each delta replaces the previous one. No snapshot is ever due,
            // so every renewal costs just one such delta.
            Some(bytes) if changed == 0 => (bytes as f64, bytes as f64),
            _ => (
                delta_bytes as f64 / f64::from(deltas),
                (snapshot.len() + delta_bytes) as f64 / f64::from(snapshot_every),
            ),
        };
        Ok(Self {
            changed: last.map_or(0, |(_, _, renewal, _)| renewal.changed.len()),
            snapshot_bytes: snapshot.len(),
            mean_delta_bytes,
            mean_renewal_bytes,
            make,
            apply,
            rounds,
        })
    }
}

/// Compares two series of deltas: one in which the renewals change no lease, and one in which each
/// renewal also grants some leases.
pub struct RenewalComparison {
    /// The number of renewals from one snapshot to the next.
    pub snapshot_every: u32,
    /// The results, first those of the series without changes.
    pub series: Result<Vec<DeltaSeries>, SeriesError>,
}

impl RenewalComparison {
    /// Measures one series after the other. The progress starts at 0 for each.
    pub fn measure(
        batch: &LeaseBatch,
        changed: usize,
        snapshot_every: u32,
        rounds: Option<u32>,
        on_progress: OnProgress<'_>,
    ) -> Self {
        let mut changes = vec![0, changed];
        changes.dedup();
        let series = changes.into_iter().map(|changed| {
            DeltaSeries::measure(batch, changed, snapshot_every, rounds, on_progress)
        });
        Self {
            snapshot_every,
            series: series.collect(),
        }
    }

    /// The rounds of each series.
    pub fn rounds(&self) -> Vec<Rounds> {
        let series = self.series.iter().flatten();
        series.map(|series| series.rounds).collect()
    }
}
