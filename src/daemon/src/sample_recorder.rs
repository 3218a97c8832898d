//! `SampleRecorder`: adds the times of three formats to some of the size records that this process
//! stores.
//!
//! The times are part of a size record, and not a write of their own. So they create no revision,
//! and no driver notices them.

use std::sync::Arc;
use std::time::{Duration, Instant};

use leasehold_embed::clock::monotonic as now;
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::time::{ClusterTime, DurationExt};
use leasehold_metadata::records::request::BatchWrite;
use leasehold_metadata::records::sizes::{ComparedFormats, FormatFigures};
use leasehold_metastorage::store::Revision;

use crate::clock::Speed;
use crate::format_sampler::{
    MEASUREMENTS_PER_SAMPLE, RecentMeasurements, is_similar, measure, pause_after,
};
use crate::status::FormatMeasurement;
use crate::view::View;

/// Above this speed, the samples of the thread would be minutes of cluster time apart.
const MAX_SPEED_FOR_THREAD: f64 = 25.0;

/// The pause after the first sample of a cluster with a new size. It then doubles with each sample.
const FIRST_PAUSE: Duration = Duration::from_secs(5);

/// Times take space in a size record. With this many renewals between two samples, they add about
/// 5 % to what a cluster with deltas stores.
const MIN_RENEWALS_PER_SAMPLE: u32 = 24;

/// Where the samples are taken.
enum SampleSource {
    /// On the thread of the `FormatSampler`, which puts the latest one into this view. It delays no
    /// renewal.
    Thread(Arc<View>),
    /// In the event loop, while the cluster time of a fast simulation waits.
    EventLoop(Box<EventLoopSampler>),
}

impl SampleSource {
    /// Each interval of cluster time with this length that has a batch gets a sample.
    fn interval(&self) -> Duration {
        match self {
            Self::Thread(view) => {
                let renewal = view.settings().cluster.timings.renewal_interval();
                (MIN_RENEWALS_PER_SAMPLE * renewal).max(Duration::from_secs(60))
            }
            Self::EventLoop(_) => Duration::from_secs(3_600),
        }
    }
}

/// Takes the samples of a fast simulation.
///
/// Which records get times must not depend on the machine, because they count as stored bytes. But
/// to measure for each of them would slow a quiet cluster with deltas by a fifth. So a sample is
/// repeated while few leases change, until the pause of the thread has passed in real time.
#[derive(Default)]
struct EventLoopSampler {
    recent: RecentMeasurements,
    latest: Option<LatestSample>,
    /// The number of changed leases, until they are more than a tenth of the batch.
    changed_leases: u64,
    /// The number of measurements since a tenth of the leases has changed.
    measurements: usize,
}

struct LatestSample {
    leases: u64,
    formats: [FormatMeasurement; 3],
    measure_again_at: Instant,
}

impl EventLoopSampler {
    fn count_changes(&mut self, changed: u64, leases: u64) {
        self.changed_leases += changed;
        if self.changed_leases > leases / 10 {
            self.changed_leases = 0;
            self.measurements = 0;
        }
    }

    /// The latest sample, if it can stand for a batch with this number of leases at a real time.
    fn repeatable(&self, leases: u64, time: Instant) -> Option<&LatestSample> {
        self.latest.as_ref().filter(|latest| {
            self.measurements >= MEASUREMENTS_PER_SAMPLE
                && is_similar(latest.leases, leases)
                && time < latest.measure_again_at
        })
    }

    fn sample(&mut self, batch: &LeaseBatch) -> [FormatMeasurement; 3] {
        let leases = batch.len() as u64;
        let start = now();
        if let Some(latest) = self.repeatable(leases, start) {
            return latest.formats.clone();
        }
        let formats = self.recent.add(leases, measure(batch));
        self.measurements += 1;
        self.latest = Some(LatestSample {
            leases,
            formats: formats.clone(),
            measure_again_at: now() + pause_after(start.elapsed()),
        });
        formats
    }
}

/// Chooses the size records that get times, and finds a sample for them.
pub(crate) struct SampleRecorder {
    source: SampleSource,
    last: Option<RecordedSample>,
}

/// The latest sample that was added to a size record.
#[derive(Clone, Copy)]
struct RecordedSample {
    /// Time of that record.
    time: ClusterTime,
    leases: u64,
    /// The revision of the sampled batch, if the sample is from the thread.
    revision: Option<Revision>,
    /// The time until the next sample.
    pause: Duration,
}

impl SampleRecorder {
    pub(crate) fn new(view: Arc<View>, speed: Speed) -> Self {
        let source = match speed {
            Speed::Times(factor) if factor <= MAX_SPEED_FOR_THREAD => SampleSource::Thread(view),
            _ => SampleSource::EventLoop(Box::default()),
        };
        Self { source, last: None }
    }

    /// The times for the size record of a write, without sizes. Most records get none.
    pub(crate) fn times_for(&mut self, write: &BatchWrite) -> Option<ComparedFormats> {
        let time = write.time.time();
        let leases = write.batch.len() as u64;
        if let SampleSource::EventLoop(sampler) = &mut self.source {
            sampler.count_changes(write.cause.changed().into(), leases);
        }
        let interval = self.source.interval();
        let mut pause = FIRST_PAUSE;
        if let Some(last) = self.last.filter(|last| is_similar(last.leases, leases)) {
            let is_new_interval =
                time.millis() / interval.millis() != last.time.millis() / interval.millis();
            if time < last.time + last.pause && !is_new_interval {
                return None;
            }
            pause = (2 * last.pause).min(interval);
        }
        let (measurements, revision) = match &mut self.source {
            SampleSource::Thread(view) => {
                let sample = view.format_sample()?;
                let revision = Some(sample.revision);
                // Times that were stored twice would count twice in the medians.
                let is_recorded = self.last.is_some_and(|last| last.revision == revision);
                if is_recorded || !is_similar(sample.leases, leases) {
                    return None;
                }
                (sample.formats, revision)
            }
            SampleSource::EventLoop(sampler) => (sampler.sample(&write.batch), None),
        };
        self.last = Some(RecordedSample {
            time,
            leases,
            revision,
            pause,
        });
        Some(measurements.map(times_of).into())
    }
}

fn times_of(measurement: FormatMeasurement) -> FormatFigures {
    FormatFigures {
        encode_us: measurement.encode_us,
        decode_us: measurement.decode_us,
        ..FormatFigures::default()
    }
}

#[cfg(test)]
mod tests {
    use leasehold_format::model::workload::Workload;

    use super::*;

    #[test]
    fn fast_simulation_measures_again_after_changes_or_a_pause() {
        let batch = Workload::Steady.with_tables(4);
        let start = now();
        let mut sampler = EventLoopSampler::default();
        for _ in 0..MEASUREMENTS_PER_SAMPLE {
            assert!(sampler.repeatable(100, start).is_none());
            sampler.sample(&batch);
        }
        let pause_end = sampler.repeatable(100, start).unwrap().measure_again_at;
        assert!(sampler.repeatable(100, pause_end).is_none());
        assert!(sampler.repeatable(200, start).is_none());
        sampler.count_changes(10, 100);
        assert!(sampler.repeatable(100, start).is_some());
        sampler.count_changes(1, 100);
        assert!(sampler.repeatable(100, start).is_none());
    }
}
