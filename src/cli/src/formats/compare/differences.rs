//! [`Differences`]: the report of `compare --baseline`, which compares new sizes and times with
//! saved ones.
//!
//! Sizes are exact, so each change of a size is *real*. A change of a time is real only if it
//! exceeds the *noise* of the two measurements.

use leasehold_compare::formats::FormatVariant;
use leasehold_compare::timing::{Measurement, Timing};
use serde_json::{Value, json};

use crate::args::threshold::Threshold;
use crate::formats::compare::baseline::Baseline;
use crate::formats::compare::sweep::Point;
use crate::formats::compare::times::processor;
use crate::output::{
    CommandError, Table, count, counted, decimal, escape_control, paragraph, rounded_time, warn,
};

/// The share of a median that always counts as noise. The rounds of one process can't show how much
/// the times vary from one process to the next, which is usually up to a tenth.
const NOISE_BETWEEN_PROCESSES: f64 = 0.1;

/// What is measured of each format.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Figure {
    Size,
    Encode,
    Decode,
}

impl Figure {
    const fn name(self) -> &'static str {
        match self {
            Self::Size => "bytes",
            Self::Encode => "encode",
            Self::Decode => "decode",
        }
    }

    /// Formats a number of bytes, or a time in seconds.
    fn text(self, value: f64) -> String {
        match self {
            Self::Size => count(value as u64),
            Self::Encode | Self::Decode => rounded_time(value),
        }
    }
}

/// One figure of one format in both measurements. The values are bytes or seconds.
struct Difference {
    format: String,
    figure: Figure,
    baseline: f64,
    value: f64,
    /// The largest change that says nothing about the format.
    noise: f64,
}

impl Difference {
    fn of_format(format: &str, baseline: &Measurement, now: &Measurement) -> [Self; 3] {
        let of_time = |figure, baseline: Timing, now: Timing| Self {
            format: format.to_owned(),
            figure,
            baseline: baseline.median,
            value: now.median,
            noise: noise(baseline, now),
        };
        let size = Self {
            format: format.to_owned(),
            figure: Figure::Size,
            baseline: baseline.bytes as f64,
            value: now.bytes as f64,
            noise: 0.0,
        };
        [
            size,
            of_time(Figure::Encode, baseline.encode, now.encode),
            of_time(Figure::Decode, baseline.decode, now.decode),
        ]
    }

    fn is_real(&self) -> bool {
        (self.value - self.baseline).abs() > self.noise
    }

    fn exceeds(&self, threshold: Threshold) -> bool {
        self.is_real() && threshold.is_exceeded_by(self.baseline, self.value)
    }

    /// An amount in percent of the baseline. `None` if the baseline is 0.
    fn percent(&self, amount: f64) -> Option<f64> {
        (self.baseline > 0.0).then(|| 100.0 * amount / self.baseline)
    }

    fn change_text(&self) -> String {
        let change = self.value - self.baseline;
        let sign = if change < 0.0 { '-' } else { '+' };
        match self.percent(change.abs()) {
            None => "-".to_owned(),
            Some(0.0) => "0 %".to_owned(),
            Some(percent @ ..0.1) => format!("{sign}{percent:.3} %"),
            Some(percent @ ..10.0) => format!("{sign}{percent:.1} %"),
            Some(percent) => format!("{sign}{} %", decimal(percent, 0)),
        }
    }

    fn noise_text(&self) -> String {
        match self.percent(self.noise) {
            Some(percent) if self.figure != Figure::Size => format!("{} %", decimal(percent, 0)),
            _ => String::new(),
        }
    }

    /// The word for a real change, or an empty text.
    fn verdict(&self) -> &'static str {
        match (self.figure, self.value > self.baseline) {
            _ if !self.is_real() => "",
            (Figure::Size, true) => "LARGER",
            (Figure::Size, false) => "smaller",
            (_, true) => "SLOWER",
            (_, false) => "faster",
        }
    }
}

/// The noise of a comparison of two medians, in seconds. Other load only ever adds time, so the
/// distance from the fastest round to the median shows how much a measurement was disturbed. The
/// 99th percentile would not do, because a few interruptions make it a hundred times larger.
fn noise(baseline: Timing, now: Timing) -> f64 {
    let spread = |timing: Timing| (timing.median - timing.min).max(0.0);
    spread(baseline) + spread(now) + NOISE_BETWEEN_PROCESSES * baseline.median.min(now.median)
}

/// The differences of one batch.
struct BatchDifferences {
    /// The value of the batch in a sweep.
    point: Option<Point>,
    leases: usize,
    rows: Vec<Difference>,
    /// The formats that have figures in the baseline, but can't store the batch now.
    failed: Vec<String>,
}

impl BatchDifferences {
    /// Tells the batches of a sweep apart in a sentence. Empty for a single batch.
    fn place(&self) -> String {
        self.point.map_or(String::new(), |point| {
            format!(" with --{} {}", point.flag(), point.text())
        })
    }
}

/// The differences of all batches from a baseline.
pub(super) struct Differences {
    pub baseline: Baseline,
    threshold: Option<Threshold>,
    /// Whether to compare the times of all codecs, and not only of those in the default table.
    has_all_times: bool,
    batches: Vec<BatchDifferences>,
}

impl Differences {
    pub(crate) const fn new(
        baseline: Baseline,
        threshold: Option<Threshold>,
        has_all_times: bool,
    ) -> Self {
        Self {
            baseline,
            threshold,
            has_all_times,
            batches: Vec::new(),
        }
    }

    /// Compares the codecs that have figures in both `saved` and `now`. A changed size is always
    /// kept, whichever codec has it.
    pub(crate) fn add(
        &mut self,
        point: Option<Point>,
        leases: usize,
        saved: &[(String, Measurement)],
        now: &[(String, Measurement)],
    ) {
        let main_names = FormatVariant::COMPARED.map(FormatVariant::name);
        let mut batch = BatchDifferences {
            point,
            leases,
            rows: Vec::new(),
            failed: Vec::new(),
        };
        for (name, before) in saved {
            let is_main = main_names.contains(name);
            let Some((_, after)) = now.iter().find(|(other, _)| other == name) else {
                if is_main {
                    batch.failed.push(name.clone());
                }
                continue;
            };
            let [size, encode, decode] = Difference::of_format(name, before, after);
            if is_main || self.has_all_times {
                batch.rows.extend([size, encode, decode]);
            } else if size.is_real() {
                batch.rows.push(size);
            }
        }
        self.batches.push(batch);
    }

    /// Warns if the baseline was measured on another kind of machine.
    pub(crate) fn warn_of_other_processor(&self) {
        let saved = &self.baseline.processor;
        if *saved != processor() {
            warn(format!(
                "the times of the baseline are from another processor, {:.80}.\nTo compare times, save a baseline on this machine. The sizes are exact.",
                escape_control(saved)
            ));
        }
    }

    /// A table for each batch, and then the result.
    pub(crate) fn text(&self) -> String {
        let Baseline {
            file,
            version,
            date,
            ..
        } = &self.baseline;
        let origin =
            format!("The baseline is {file}, which version {version:.40} wrote at {date:.40}.");
        let mut text = paragraph(&escape_control(&origin)) + "\n";
        for batch in &self.batches {
            if let Some(point) = batch.point {
                text += &format!("{}:\n", point.describe(batch.leases));
            }
            text += &Table::of(&batch.rows)
                .left("format", |row| {
                    if row.figure == Figure::Size {
                        row.format.clone()
                    } else {
                        String::new()
                    }
                })
                .left("", |row| row.figure.name().to_owned())
                .right("baseline", |row| row.figure.text(row.baseline))
                .right("now", |row| row.figure.text(row.value))
                .right("change", Difference::change_text)
                .right("noise", Difference::noise_text)
                .left("", |row| row.verdict().to_owned())
                .text();
            for name in &batch.failed {
                text += &format!("{name} can no longer store this batch.\n");
            }
            text.push('\n');
        }
        text + "The times are medians. A change of a time is real only if it exceeds the noise.\n"
            + &paragraph(&self.summary())
    }

    fn summary(&self) -> String {
        let rows = self.batches.iter().flat_map(|batch| &batch.rows);
        let real = rows.filter(|row| row.is_real());
        let sizes = real
            .clone()
            .filter(|row| row.figure == Figure::Size)
            .count();
        let describe = |number: usize, noun: &str| match number {
            0 => format!("no {noun} has"),
            1 => format!("1 {noun} has"),
            _ => format!("{} have", counted(number as u64, noun)),
        };
        format!(
            "Since the baseline, {} changed, and {} really changed.",
            describe(sizes, "size"),
            describe(real.count() - sizes, "time")
        )
    }

    /// The value of the field `baseline`.
    pub(crate) fn json(&self) -> Value {
        let mut differences = Vec::new();
        for batch in &self.batches {
            for row in &batch.rows {
                let (figure, factor) = match row.figure {
                    Figure::Size => ("bytes", 1.0),
                    Figure::Encode => ("encode_us", 1e6),
                    Figure::Decode => ("decode_us", 1e6),
                };
                let mut json = json!({
                    "leases": batch.leases,
                    "format": row.format,
                    "figure": figure,
                    "baseline": row.baseline * factor,
                    "value": row.value * factor,
                    "change_percent": row.percent(row.value - row.baseline),
                    "noise_percent": row.percent(row.noise),
                    "is_real": row.is_real(),
                    "exceeds_threshold": self.threshold.is_some_and(|threshold| row.exceeds(threshold)),
                });
                if let Some(point) = batch.point {
                    json[point.field()] = json!(point.number());
                }
                differences.push(json);
            }
        }
        let Baseline {
            file,
            version,
            date,
            processor,
            ..
        } = &self.baseline;
        json!({"file": file, "version": version, "date": date, "processor": processor, "differences": differences})
    }

    /// Fails with a line for each figure that has grown by more than `--fail-above` allows.
    pub(crate) fn to_result(&self) -> Result<(), CommandError> {
        let Some(threshold) = self.threshold else {
            return Ok(());
        };
        let mut lines = Vec::new();
        for batch in &self.batches {
            let place = batch.place();
            for row in batch.rows.iter().filter(|row| row.exceeds(threshold)) {
                let figure = match row.figure {
                    Figure::Size => "the size of",
                    Figure::Encode => "the time to encode",
                    Figure::Decode => "the time to decode",
                };
                lines.push(format!(
                    "{figure} {}{place}: {}",
                    row.format,
                    row.change_text()
                ));
            }
            for name in &batch.failed {
                lines.push(format!("{name}{place} can no longer store the batch"));
            }
        }
        if lines.is_empty() {
            return Ok(());
        }
        Err(CommandError::Failed(format!(
            "worse than the baseline by more than {threshold} (--fail-above):\n       {}",
            lines.join("\n       ")
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The change of the time to encode. Each pair is the fastest and the median round.
    fn encoding(baseline: (f64, f64), now: (f64, f64)) -> Difference {
        let measurement = |(min, median)| Measurement {
            bytes: 100,
            encode: Timing {
                min,
                median,
                p99: Some(1e9),
            },
            decode: Timing::default(),
        };
        let [_, encode, _] =
            Difference::of_format("compact", &measurement(baseline), &measurement(now));
        encode
    }

    #[test]
    fn change_of_a_time_is_real_only_beyond_the_noise_of_both_measurements() {
        let quiet = (98.0, 100.0);
        for (baseline, now, verdict) in [
            (quiet, (110.0, 113.0), ""),
            (quiet, (113.0, 116.0), "SLOWER"),
            ((113.0, 116.0), quiet, "faster"),
            (quiet, (105.0, 300.0), ""),
            ((60.0, 100.0), (140.0, 142.0), ""),
            ((60.0, 100.0), (160.0, 300.0), "SLOWER"),
        ] {
            assert_eq!(
                encoding(baseline, now).verdict(),
                verdict,
                "{baseline:?} {now:?}"
            );
        }
    }

    #[test]
    fn threshold_needs_a_real_growth_above_it() {
        let exceeds =
            |now, percent| encoding((98.0, 100.0), now).exceeds(Threshold::parse(percent).unwrap());
        assert!(exceeds((148.0, 150.0), "40"));
        assert!(!exceeds((148.0, 150.0), "60"));
        assert!(!exceeds((100.0, 150.0), "0"));
        assert!(!exceeds((48.0, 50.0), "0"));
    }
}
