//! [`FormatSampler`]: encodes and decodes the present leases in three formats, from time to time.
//!
//! The sampler has its own thread, and reads only the [`View`]. So it can't delay a driver or
//! change a trace. `SampleRecorder` puts the times of some samples into the size records, where
//! they outlast the process.

use std::hint::black_box;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::Duration;

use leasehold_embed::clock::monotonic as now;
use leasehold_format::codec::{self, Format};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::diff::LeaseUpdate;

use crate::clock::Speed;
use crate::status::{FormatMeasurement, FormatSample};
use crate::view::View;

/// Shortest real time between two samples.
const MIN_PAUSE: Duration = Duration::from_millis(2_500);

/// Longest real time between two samples. A sample can take any time if the process is suspended
/// during it.
const MAX_PAUSE: Duration = Duration::from_secs(120);

/// Shortest real time between two samples at full speed, where the event loop takes the samples for
/// the history.
const MIN_PAUSE_AT_FULL_SPEED: Duration = Duration::from_secs(30);

/// Within these limits, a pause is this many times as long as the sample before it. So samples take
/// 1 % of a core.
const PAUSE_FACTOR: u32 = 100;

/// Real time between two looks for a new batch.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A time is the minimum of this many rounds. The first ones are slowed by cold caches and page
/// faults.
const MAX_ROUNDS: u32 = 5;

/// No further round of a format starts after this time.
const MAX_ROUNDS_TIME: Duration = Duration::from_millis(100);

/// If a sample has taken longer, the end of the process does not wait for another one.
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
        // Both fail only after a panic of the thread, which is printed already.
        let _ = self.finish.send(());
        let _ = self.thread.join();
    }
}

fn run(view: &View, finished: &Receiver<()>) {
    let is_full_speed = view.status().speed == Speed::Max.to_string();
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
            view.set_format_sample(sample(&update));
            sampled_revision = Some(update.revision);
            sample_time = start.elapsed();
            pause = pause_after(sample_time);
            if is_full_speed {
                pause = pause.max(MIN_PAUSE_AT_FULL_SPEED);
            }
        }
        if is_last {
            return;
        }
    }
}

fn pause_after(sample_time: Duration) -> Duration {
    sample_time
        .saturating_mul(PAUSE_FACTOR)
        .clamp(MIN_PAUSE, MAX_PAUSE)
}

fn sample(update: &LeaseUpdate) -> FormatSample {
    // After deltas, the dictionary can have nodes that a whole batch would leave out.
    let batch = update.batch.clone().normalized();
    let measurements = Format::COMPARED.map(|format| measure(format, &batch, MAX_ROUNDS));
    FormatSample {
        time: update.time.physical(),
        revision: update.revision,
        leases: update.batch.len() as u64,
        formats: measurements,
    }
}

/// Encodes and decodes a batch in a format, up to `max_rounds` times. A round takes some
/// milliseconds for 25,000 leases.
pub(crate) fn measure(format: Format, batch: &LeaseBatch, max_rounds: u32) -> FormatMeasurement {
    let mut measurement = FormatMeasurement {
        format: format.name().to_owned(),
        bytes: None,
        encode_us: None,
        decode_us: None,
        rounds: 0,
        note: None,
    };
    if format == Format::Naive {
        let size = codec::naive_size(batch);
        measurement.bytes = Some(size as u64);
        if batch.first_zone().is_some() {
            measurement.note = Some(
                "it can't store distribution zones, so it has no times, and its size counts them as tables"
                    .to_owned(),
            );
        } else if size > MAX_NAIVE_BYTES {
            measurement.note = Some("above 64 MiB it is not encoded, to save memory".to_owned());
        }
    }
    if measurement.note.is_some() {
        return measurement;
    }
    match run_rounds(format.variant_for(batch), batch, max_rounds) {
        Ok((round, rounds)) => {
            measurement.rounds = rounds;
            measurement.bytes = Some(round.bytes as u64);
            measurement.encode_us = Some(round.encode.as_secs_f64() * 1e6);
            measurement.decode_us = Some(round.decode.as_secs_f64() * 1e6);
        }
        Err(error) => measurement.note = Some(error),
    }
    measurement
}

/// The result of encoding a batch and decoding it again.
struct Round {
    bytes: usize,
    encode: Duration,
    decode: Duration,
}

/// Returns the shortest times of some rounds and the number of these rounds, or why the format
/// can't store the batch.
fn run_rounds(format: Format, batch: &LeaseBatch, max_rounds: u32) -> Result<(Round, u32), String> {
    let start = now();
    let mut fastest = run_round(format, batch)?;
    let mut rounds = 1;
    while rounds < max_rounds && start.elapsed() <= MAX_ROUNDS_TIME {
        rounds += 1;
        let round = run_round(format, batch)?;
        fastest.encode = fastest.encode.min(round.encode);
        fastest.decode = fastest.decode.min(round.decode);
    }
    Ok((fastest, rounds))
}

fn run_round(format: Format, batch: &LeaseBatch) -> Result<Round, String> {
    let start = now();
    let bytes = codec::encode(format, batch).map_err(|error| error.to_string())?;
    let encoded_at = now();
    black_box(codec::decode_as(format, &bytes)).map_err(|error| error.to_string())?;
    Ok(Round {
        bytes: bytes.len(),
        encode: encoded_at - start,
        decode: encoded_at.elapsed(),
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
        let measurements = Format::COMPARED.map(|format| measure(format, &batch, MAX_ROUNDS));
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
            let naive = measure(Format::Naive, &batch, MAX_ROUNDS);
            assert_eq!(naive.bytes, Some(codec::naive_size(&batch) as u64));
            assert_eq!((naive.encode_us, naive.decode_us), (None, None));
            assert!(naive.note.unwrap().contains(reason));
        }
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
