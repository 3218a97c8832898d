//! `SampleRecorder`: adds the times of three formats to some of the size records that this process
//! stores.
//!
//! The times are part of a size record, and not a write of their own. So they create no revision,
//! and no driver notices them.

use std::sync::Arc;
use std::time::Duration;

use leasehold_format::codec::Format;
use leasehold_format::model::time::{ClusterTime, DurationExt};
use leasehold_metadata::records::request::BatchWrite;
use leasehold_metadata::records::sizes::{ComparedFormats, FormatFigures};
use leasehold_metastorage::store::Revision;

use crate::clock::Speed;
use crate::format_sampler::measure;
use crate::status::FormatMeasurement;
use crate::view::View;

/// Above this speed, the samples of the thread would be minutes of cluster time apart.
const MAX_SPEED_FOR_THREAD: f64 = 25.0;

/// The first round warms the caches. Each further round would slow a simulation by more than 1 %.
const ROUNDS_IN_EVENT_LOOP: u32 = 2;

/// The pause after the first sample of a cluster with a new size. It then doubles with each sample.
const FIRST_PAUSE: Duration = Duration::from_secs(5);

/// Times take space in a size record. With this many renewals between two samples, they add less
/// than 4 % to what a cluster with deltas stores.
const MIN_RENEWALS_PER_SAMPLE: u32 = 24;

/// Where the samples are taken.
enum SampleSource {
    /// On the thread of the `FormatSampler`, which puts the latest one into this view. It delays no
    /// renewal.
    Thread(Arc<View>),
    /// In the event loop, while the cluster time of a fast simulation waits.
    EventLoop,
}

impl SampleSource {
    /// Each interval of cluster time with this length that has a batch gets a sample.
    fn interval(&self) -> Duration {
        match self {
            Self::Thread(view) => {
                let renewal = view.settings().cluster.timings.renewal_interval();
                (MIN_RENEWALS_PER_SAMPLE * renewal).max(Duration::from_secs(60))
            }
            Self::EventLoop => Duration::from_secs(3_600),
        }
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
            _ => SampleSource::EventLoop,
        };
        Self { source, last: None }
    }

    /// The times for the size record of a write, without sizes. Most records get none.
    pub(crate) fn times_for(&mut self, write: &BatchWrite) -> Option<ComparedFormats> {
        let time = write.time.time();
        let leases = write.batch.len() as u64;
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
        let (measurements, revision) = match &self.source {
            SampleSource::Thread(view) => {
                let sample = view.format_sample()?;
                let revision = Some(sample.revision);
                // Times that were stored twice would count twice in the means.
                let is_recorded = self.last.is_some_and(|last| last.revision == revision);
                if is_recorded || !is_similar(sample.leases, leases) {
                    return None;
                }
                (sample.formats, revision)
            }
            SampleSource::EventLoop => {
                let measure = |format| measure(format, &write.batch, ROUNDS_IN_EVENT_LOOP);
                (Format::COMPARED.map(measure), None)
            }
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

/// Whether the times of a batch with `sampled` leases can stand for a batch with `leases`. They may
/// differ by a tenth.
const fn is_similar(sampled: u64, leases: u64) -> bool {
    sampled.abs_diff(leases) <= leases / 10
}

fn times_of(measurement: FormatMeasurement) -> FormatFigures {
    FormatFigures {
        encode_us: measurement.encode_us,
        decode_us: measurement.decode_us,
        ..FormatFigures::default()
    }
}
