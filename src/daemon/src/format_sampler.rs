//! Measures from time to time how large the present leases are in the formats `naive`, `compact`
//! and `columnar`, and how long they take to encode and decode. The result is called a *sample*,
//! and the status and the metrics show the latest one.
//!
//! The [`FormatSampler`] has its own thread, and reads only the [`View`]. So it can't delay a
//! driver or change the events of a simulation. `SampleRecorder` puts the times of some samples
//! into the size records, where they outlast the process.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::Duration;

use leasehold_compare::codec::CodecTimes;
use leasehold_compare::formats::FormatVariant;
use leasehold_compare::timing::cpu_time_of;
use leasehold_embed::clock::monotonic as now;
use leasehold_format::codec::{self, Format};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::diff::LeaseUpdate;
use leasehold_text::percentile::median;

use crate::clock::Speed;
use crate::status::{FormatMeasurement, FormatSample};
use crate::view::View;

/// Shortest real time between two samples.
const MIN_PAUSE: Duration = Duration::from_millis(2_500);

/// Longest real time between two samples. The pause grows with the duration of a sample, and a
/// sample can seem to take hours if the process is suspended during it.
const MAX_PAUSE: Duration = Duration::from_secs(120);

/// Shortest real time between two samples at full speed. There the event loop takes its own samples
/// for the size records, so this thread only feeds the status.
const MIN_PAUSE_AT_FULL_SPEED: Duration = Duration::from_secs(30);

/// A pause is this many times as long as the sample before it, but between `MIN_PAUSE` and
/// `MAX_PAUSE`. So sampling takes about 1 % of a core.
const PAUSE_FACTOR: u32 = 100;

/// Real time between two looks for a new batch.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The times of a sample are the medians of this many measurements, so that a single slow one is
/// never shown or stored.
pub(crate) const MEASUREMENTS_PER_SAMPLE: usize = 3;

/// When the process ends, the last batch is sampled only if the previous sample took at most this
/// long.
const MAX_FINAL_SAMPLE_TIME: Duration = Duration::from_millis(500);

/// A larger `naive` batch is not encoded, because that would multiply the memory of the process.
const MAX_NAIVE_BYTES: usize = 64 << 20;

/// The thread that puts a new [`FormatSample`] into a view from time to time. It ends when the
/// sampler is dropped.
pub struct FormatSampler {
    finish: Sender<()>,
    thread: JoinHandle<()>,
}

impl FormatSampler {
    /// Starts the thread.
    ///
    /// # Errors
    /// If no thread can be started.
    pub fn start(view: Arc<View>) -> std::io::Result<Self> {
        let (finish, finished) = mpsc::channel();
        let builder = std::thread::Builder::new().name("format-sampler".to_owned());
        let thread = builder.spawn(move || run(&view, &finished))?;
        Ok(Self { finish, thread })
    }

    /// Samples the last batch, unless samples take long, and waits for the end of the thread.
    pub fn finish(self) {
        // These two calls fail only if the thread has panicked, and the panic has been printed
        // already.
        let _ = self.finish.send(());
        let _ = self.thread.join();
    }
}

fn run(view: &View, finished: &Receiver<()>) {
    let is_full_speed = view.status().speed == Speed::Max.to_string();
    let mut recent = RecentMeasurements::default();
    let mut sampled_revision = None;
    let mut sample_time = Duration::ZERO;
    let mut pause = POLL_INTERVAL;
    loop {
        let is_last = match finished.recv_timeout(pause) {
            Err(RecvTimeoutError::Timeout) => false,
            Ok(()) if sample_time <= MAX_FINAL_SAMPLE_TIME => true,
            Ok(()) | Err(RecvTimeoutError::Disconnected) => return,
        };
        pause = POLL_INTERVAL;
        let newest = view.leases();
        if let Some(update) = newest.filter(|update| Some(update.revision) != sampled_revision) {
            let start = now();
            let cpu_time = cpu_time_of(|| view.set_format_sample(sample(&update, &mut recent)));
            sampled_revision = Some(update.revision);
            sample_time = start.elapsed();
            // Waiting for a core costs nothing, so it must not make the samples rarer.
            pause = pause_after(cpu_time);
            if is_full_speed {
                pause = pause.max(MIN_PAUSE_AT_FULL_SPEED);
            }
        }
        if is_last {
            return;
        }
    }
}

/// The real time to wait after a sample that took `sample_time`.
pub(crate) fn pause_after(sample_time: Duration) -> Duration {
    sample_time
        .saturating_mul(PAUSE_FACTOR)
        .clamp(MIN_PAUSE, MAX_PAUSE)
}

fn sample(update: &LeaseUpdate, recent: &mut RecentMeasurements) -> FormatSample {
    let leases = update.batch.len() as u64;
    FormatSample {
        time: update.time.physical(),
        revision: update.revision,
        leases,
        formats: recent.add(leases, measure(&update.batch)),
    }
}

/// Whether the times of a batch with `sampled` leases can stand for a batch with `leases`. They may
/// differ by a tenth.
pub(crate) const fn is_similar(sampled: u64, leases: u64) -> bool {
    sampled.abs_diff(leases) <= leases / 10
}

/// The latest measurements of batches with a similar size, oldest first.
#[derive(Default)]
pub(crate) struct RecentMeasurements(VecDeque<BatchMeasurement>);

struct BatchMeasurement {
    leases: u64,
    formats: [FormatMeasurement; 3],
}

impl RecentMeasurements {
    /// Adds the measurement of a batch, and returns it with the median times of the recent ones.
    pub(crate) fn add(
        &mut self,
        leases: u64,
        mut formats: [FormatMeasurement; 3],
    ) -> [FormatMeasurement; 3] {
        self.0.retain(|earlier| is_similar(earlier.leases, leases));
        if self.0.len() == MEASUREMENTS_PER_SAMPLE {
            self.0.pop_front();
        }
        self.0.push_back(BatchMeasurement {
            leases,
            formats: formats.clone(),
        });
        for (index, format) in formats.iter_mut().enumerate() {
            if format.encode_us.is_some() {
                let recent = self.0.iter().filter_map(|batch| batch.formats.get(index));
                format.encode_us = median(recent.clone().filter_map(|recent| recent.encode_us));
                format.decode_us = median(recent.filter_map(|recent| recent.decode_us));
            }
        }
        formats
    }
}

/// A copy of a batch as a decoder builds it, which is what `compare` measures. The driver's own
/// batch takes up to a fifth longer to encode after its many edits, and its dictionary can have
/// nodes that no lease uses any more.
fn as_decoded(batch: &LeaseBatch) -> LeaseBatch {
    let batch = batch.clone().normalized();
    let bytes = codec::encode(Format::Columnar, &batch).ok();
    let decoded = bytes.and_then(|bytes| codec::decode(&bytes).ok());
    decoded.map_or(batch, |decoded| decoded.batch)
}

/// Measures a batch in the three formats, with the method of `leasehold compare`. That takes some
/// tens of milliseconds for 25,000 leases.
pub(crate) fn measure(batch: &LeaseBatch) -> [FormatMeasurement; 3] {
    let batch = as_decoded(batch);
    let naive_bytes = codec::naive_size(&batch);
    let naive_note = if batch.first_zone().is_some() {
        Some(
            "it can't store distribution zones, so it has no times, and its size counts them as tables",
        )
    } else if naive_bytes > MAX_NAIVE_BYTES {
        Some("above 64 MiB it is not encoded, to save memory")
    } else {
        None
    };
    let codecs = Format::COMPARED
        .into_iter()
        .filter(|format| *format != Format::Naive || naive_note.is_none())
        .map(|format| FormatVariant::plain(format).codec(&batch));
    let times = CodecTimes::sample(&batch, codecs.collect());
    Format::COMPARED.map(|format| {
        let mut measurement = FormatMeasurement {
            format: format.name().to_owned(),
            bytes: (format == Format::Naive).then_some(naive_bytes as u64),
            encode_us: None,
            decode_us: None,
            note: None,
        };
        match times.result_of(format.name()) {
            Some(Ok(measured)) => {
                measurement.bytes = Some(measured.bytes as u64);
                measurement.encode_us = Some(measured.encode.median * 1e6);
                measurement.decode_us = Some(measured.decode.median * 1e6);
                if format.variant_for(&batch) == Format::CompactV2 {
                    let note = "it is compact-v2 here, which no release of Ignite reads";
                    measurement.note = Some(note.to_owned());
                }
            }
            Some(Err(error)) => measurement.note = Some(format!("it {error}")),
            None => measurement.note = naive_note.map(str::to_owned),
        }
        measurement
    })
}

#[cfg(test)]
mod tests {
    use leasehold_format::codec::samples::Sample;
    use leasehold_format::model::workload::Workload;

    use super::*;

    #[test]
    fn measured_sizes_are_those_of_the_formats() {
        let batch = Workload::Reference.generate();
        let measurements = measure(&batch);
        let sizes = measurements.each_ref().map(|format| format.bytes);
        assert_eq!(sizes, [4_712_658, 126_503, 49_663].map(Some));
        for measurement in measurements {
            assert!(measurement.encode_us.is_some() && measurement.decode_us.is_some());
            assert_eq!(measurement.note, None);
        }
    }

    #[test]
    fn naive_has_a_size_but_no_times_if_it_is_not_encoded() {
        let zones = "zones".parse::<Sample>().unwrap().batch().unwrap();
        for (batch, reason) in [
            (zones, "zones"),
            (Workload::Steady.with_tables(16_000), "memory"),
        ] {
            let [naive, ..] = measure(&batch);
            assert_eq!(naive.bytes, Some(codec::naive_size(&batch) as u64));
            assert_eq!((naive.encode_us, naive.decode_us), (None, None));
            assert!(naive.note.unwrap().contains(reason));
        }
    }

    #[test]
    fn sample_leaves_out_a_slow_measurement_but_follows_a_lasting_change() {
        let mut recent = RecentMeasurements::default();
        let mut sample = |(leases, micros)| {
            let formats = Format::COMPARED.map(|format| FormatMeasurement {
                format: format.name().to_owned(),
                bytes: None,
                encode_us: Some(micros),
                decode_us: Some(micros),
                note: None,
            });
            let [.., columnar] = recent.add(leases, formats);
            assert_eq!(columnar.encode_us, columnar.decode_us);
            columnar.encode_us.unwrap()
        };
        let measured = [1.0, 90.0, 1.0, 1.0, 90.0, 1.0, 1.0, 2.0, 2.0];
        let shown = measured.map(|micros| sample((100, micros)));
        assert_eq!(shown, [1.0, 1.0, 1.0, 1.0, 1.0, 1.0, 1.0, 1.0, 2.0]);
        assert_eq!(sample((200, 4.0)), 4.0);
    }

    #[test]
    fn samples_take_at_most_2_percent_of_the_time_up_to_the_longest_pause() {
        for millis in [0, 1, 25, 100, 2_000] {
            let sample_time = Duration::from_millis(millis);
            assert!(pause_after(sample_time) >= 49 * sample_time, "{millis}");
        }
        assert_eq!(pause_after(Duration::MAX), MAX_PAUSE);
    }
}
