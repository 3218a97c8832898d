//! Adds the times to encode and decode the leases in three formats to some of the size records that
//! this process stores, so that `leasehold sizes` can show them later. The store client asks the
//! `SampleRecorder` before each batch write. One measurement of these times is called a *sample*
//! (see `format_sampler.rs`).
//!
//! The times are part of a size record, and not a write of their own. So they create no revision,
//! and no driver notices them.

use std::sync::Arc;
use std::time::{Duration, Instant};

use leasehold_embed::clock::monotonic as now;
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::time::{ClusterTime, DurationExt};
use leasehold_metadata::records::request::BatchWrite;
use leasehold_metadata::records::sizes::{ComparedFormats, FormatFigures, MIN_BULK_CHANGES};
use leasehold_metastorage::store::Revision;

use crate::clock::Speed;
use crate::format_sampler::{
    MEASUREMENTS_PER_SAMPLE, RecentMeasurements, is_similar, measure, pause_after,
};
use crate::status::FormatMeasurement;
use crate::view::View;

/// The highest speed at which the samples come from the thread of the `FormatSampler`. At higher
/// speeds, that thread's samples would be minutes of cluster time apart.
const MAX_SPEED_FOR_THREAD: f64 = 25.0;

/// The cluster time between the first two recorded samples, after a start or after the number of
/// leases has changed much. The pause then doubles with each sample.
const FIRST_PAUSE: Duration = Duration::from_secs(5);

/// The number of renewals that the longest pause between two recorded samples covers at least. The
/// times of a sample take space in a size record. At this rate, they add about 5 % to what a
/// cluster with deltas stores.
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
    /// The longest pause between two recorded samples. Cluster time is divided into intervals of
    /// this length, and each interval in which a batch is stored gets a sample.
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

/// Takes the samples of a fast simulation, in the event loop.
///
/// The choice of the size records that get times must not depend on the speed of the machine,
/// because the times count as stored bytes. But a new measurement for each of those records would
/// slow a quiet cluster with deltas by a fifth. So while few leases change, the last sample is
/// reused until `pause_after` has passed in real time.
#[derive(Default)]
struct EventLoopSampler {
    recent: RecentMeasurements,
    latest: Option<LatestSample>,
    /// The number of leases that have changed. When it exceeds a tenth of the batch, it starts
    /// again at 0, and so does `measurements`.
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

    /// The latest sample, if it may be reused at the real time `time` for a batch with this number
    /// of leases.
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
    /// Cluster time of the size record to which the sample was added.
    time: ClusterTime,
    leases: u64,
    /// The revision of the sampled batch, if the sample is from the thread.
    revision: Option<Revision>,
    /// The cluster time after `time` at which the next sample is due.
    pause: Duration,
}

impl RecordedSample {
    /// The pause after a sample of a batch that has `leases` leases and changes `changed` of them.
    /// `None` if no sample is due at `time`.
    fn next_pause(
        self,
        time: ClusterTime,
        leases: u64,
        changed: u32,
        interval: Duration,
    ) -> Option<Duration> {
        // In the middle of a very large change, a sample for the new size would soon be outdated.
        if changed < MIN_BULK_CHANGES && !is_similar(self.leases, leases) {
            return Some(FIRST_PAUSE);
        }
        let is_new_interval =
            time.millis() / interval.millis() != self.time.millis() / interval.millis();
        let is_due = is_new_interval || time >= self.time + self.pause;
        is_due.then(|| (2 * self.pause).min(interval))
    }
}

impl SampleRecorder {
    pub(crate) fn new(view: Arc<View>, speed: Speed) -> Self {
        let source = match speed {
            Speed::Times(factor) if factor <= MAX_SPEED_FOR_THREAD => SampleSource::Thread(view),
            _ => SampleSource::EventLoop(Box::default()),
        };
        Self { source, last: None }
    }

    /// Whether real time decides which size records get a sample.
    pub(crate) const fn is_in_real_time(&self) -> bool {
        matches!(self.source, SampleSource::Thread(_))
    }

    /// The times to encode and decode in three formats, to be added to the size record of `write`.
    /// The sizes in the result are not set. Returns `None` for most writes, because no sample is
    /// due.
    pub(crate) fn times_for(&mut self, write: &BatchWrite) -> Option<ComparedFormats> {
        let time = write.time.time();
        let leases = write.batch.len() as u64;
        let changed = write.cause.changed();
        if let SampleSource::EventLoop(sampler) = &mut self.source {
            sampler.count_changes(changed.into(), leases);
        }
        let pause = match self.last {
            Some(last) => last.next_pause(time, leases, changed, self.source.interval())?,
            None => FIRST_PAUSE,
        };
        let (measurements, revision) = match &mut self.source {
            SampleSource::Thread(view) => {
                let sample = view.format_sample()?;
                let revision = Some(sample.revision);
                // Don't store the same sample twice, because it would count twice in the medians of
                // a report.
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
    fn new_size_is_sampled_at_once_except_in_the_middle_of_a_large_change() {
        let last = RecordedSample {
            time: ClusterTime::from_millis(0),
            leases: 100_000,
            revision: None,
            pause: Duration::from_secs(20),
        };
        let pause_at = |seconds: u64, leases, changed| {
            let time = ClusterTime::from_millis(1_000 * seconds);
            let pause = last.next_pause(time, leases, changed, Duration::from_secs(60));
            pause.map(|pause| pause.as_secs())
        };
        assert_eq!(pause_at(1, 100_000, 0), None);
        assert_eq!(pause_at(1, 200_000, 49_999), Some(5));
        assert_eq!(pause_at(1, 200_000, 50_000), None);
        assert_eq!(pause_at(20, 200_000, 50_000), Some(40));
    }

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
