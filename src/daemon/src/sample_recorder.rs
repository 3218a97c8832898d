//! `SampleRecorder`: adds the sizes and times of three formats to the size records that this process stores.
//!
//! A sample is part of a size record, and not a write of its own. So it creates no revision, and no driver notices it.

use std::sync::Arc;

use leasehold_format::codec::Format;
use leasehold_metadata::records::request::BatchWrite;
use leasehold_metadata::records::sizes::{ComparedFormats, FormatFigures, SampleSchedule};
use leasehold_metastorage::store::Revision;

use crate::clock::Speed;
use crate::format_sampler::measure;
use crate::view::{FormatMeasurement, View};

/// Above this speed, the samples of the thread would be minutes of cluster time apart.
const MAX_SPEED_FOR_THREAD: f64 = 25.0;

/// Where the samples are taken.
enum SampleSource {
    /// On the thread of the `FormatSampler`, which puts the latest one into this view. It delays no renewal.
    Thread(Arc<View>),
    /// In the event loop, while the cluster time of a fast simulation waits.
    EventLoop,
}

/// The first round warms the caches. Each further round would slow a simulation by more than 1 %.
const ROUNDS_IN_EVENT_LOOP: u32 = 2;

/// Estimates the sizes of each batch from the latest sample, and adds the times of that sample to some of the batches.
pub(crate) struct SampleRecorder {
    source: SampleSource,
    schedule: SampleSchedule,
    sample: ComparedFormats,
    sampled_leases: u64,
    /// The revision of the last sample that was taken from the view.
    sampled_revision: Option<Revision>,
    /// Whether the next stored row gets the times of the sample.
    are_times_due: bool,
}

impl SampleRecorder {
    pub(crate) fn new(view: Arc<View>, speed: Speed) -> Self {
        let (source, schedule) = match speed {
            Speed::Times(factor) if factor <= MAX_SPEED_FOR_THREAD => {
                (SampleSource::Thread(view), SampleSchedule::each_minute())
            }
            _ => (SampleSource::EventLoop, SampleSchedule::each_hour()),
        };
        Self {
            source,
            schedule,
            sample: ComparedFormats::default(),
            sampled_leases: 0,
            sampled_revision: None,
            are_times_due: false,
        }
    }

    /// The figures for the size record of a write.
    pub(crate) fn figures_for(&mut self, write: &BatchWrite) -> ComparedFormats {
        let leases = write.batch.len();
        let is_due = self
            .schedule
            .on_batch(write.time.physical(), write.cause, leases);
        self.are_times_due |= is_due;
        if let SampleSource::Thread(view) = &self.source {
            if let Some(sample) = view.format_sample()
                && self.sampled_revision != Some(sample.revision)
            {
                self.sampled_revision = Some(sample.revision);
                self.set_sample(sample.leases, &sample.formats);
            }
        } else if is_due {
            let measurements =
                Format::COMPARED.map(|format| measure(format, &write.batch, ROUNDS_IN_EVENT_LOOP));
            self.set_sample(leases as u64, &measurements);
        }
        let figures = self.sample.scaled(self.sampled_leases, leases as u64);
        if self.are_times_due {
            figures
        } else {
            figures.without_times()
        }
    }

    /// Takes the figures of a row that was stored.
    pub(crate) fn on_stored(&mut self, figures: &ComparedFormats) {
        if figures.has_times() {
            self.are_times_due = false;
            // Times that were stored twice would count twice in the means.
            self.sample = self.sample.without_times();
        }
    }

    fn set_sample(&mut self, leases: u64, measurements: &[FormatMeasurement; 3]) {
        let figures = measurements.each_ref().map(|measurement| FormatFigures {
            bytes: measurement.bytes,
            is_estimate: false,
            encode_us: measurement.encode_us,
            decode_us: measurement.decode_us,
        });
        self.sample = figures.into();
        self.sampled_leases = leases;
    }
}
