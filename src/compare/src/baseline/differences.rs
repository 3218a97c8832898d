//! [`Differences`]: compares all new sizes and times with the saved ones, and decides the verdict
//! of `--fail-above`.

use leasehold_format::quoting::escape_control;
use leasehold_metadata::reports::gate::{Limits, Threshold, Verdict};
use leasehold_text::numbers::growth;

use crate::baseline::difference::{Difference, Figure, Finding, Obstacle};
use crate::baseline::entry::{Entry, Figures, processor};
use crate::baseline::reading::{Drift, MIN_NOISE, Reading};
use crate::baseline::saved::Baseline;
use crate::formats::FormatVariant;
use crate::sweep::Point;

/// The most processes that measure one batch, including this one.
const MAX_PROCESSES: usize = 6;

/// No further process is started after this many in a row have found the machine busy.
const MAX_BUSY_PROCESSES: usize = 3;

/// The differences of one batch.
pub struct BatchDifferences {
    /// The value of the batch in a sweep.
    pub point: Option<Point>,
    /// The number of leases.
    pub leases: usize,
    /// The size and the times of each codec that is compared.
    pub rows: Vec<Difference>,
    /// The formats that have figures in the baseline, but can't store the batch now.
    failed: Vec<String>,
    /// The formats and the series of deltas of which the baseline says nothing.
    missing: Vec<String>,
}

impl BatchDifferences {
    /// Tells the batches of a sweep apart in a sentence. Empty for a single batch.
    fn place(&self) -> String {
        self.point.map_or(String::new(), |point| {
            format!(" with --{} {}", point.flag(), point.text())
        })
    }

    fn describe(&self, row: &Difference) -> String {
        format!("{} {}{}", row.figure.phrase(), row.format, self.place())
    }

    fn describe_unconfirmed(&self, row: &Difference, limit: Threshold) -> String {
        format!(
            "The {} may have grown by more than {limit}: its fastest round has changed by {}, and its median by {}. Chance or other programs could explain that, so try again when the machine is idle, or raise the limit for times.",
            self.describe(row),
            row.change_text(),
            growth(row.baseline, row.by_lowest_median)
        )
    }

    /// A sentence for each format that can no longer store the batch.
    pub fn describe_failed(&self) -> impl Iterator<Item = String> {
        let place = self.place();
        let names = self.failed.iter();
        names.map(move |name| format!("{name} can no longer store the batch{place}."))
    }

    /// A sentence that names the codecs which the baseline lacks, if there are any.
    pub fn describe_missing(&self) -> Option<String> {
        let names = self.missing.join(", ");
        let place = self.place();
        let advice = "Save a new one, or repeat its flags.";
        (!names.is_empty()).then(|| format!("The baseline lacks {names}{place}. {advice}"))
    }
}

/// The differences of all batches from a baseline.
pub struct Differences {
    /// The saved report.
    pub baseline: Baseline,
    limits: Option<Limits>,
    /// Whether to compare the times of all codecs, and not only of those in the default table.
    has_all_times: bool,
    /// The batches that were added so far.
    pub batches: Vec<BatchDifferences>,
}

impl Differences {
    /// Starts a comparison. Without `limits`, it has no verdict.
    pub const fn new(baseline: Baseline, limits: Option<Limits>, has_all_times: bool) -> Self {
        Self {
            baseline,
            limits,
            has_all_times,
            batches: Vec::new(),
        }
    }

    /// Compares the entries of this process, `now`, with the `saved` ones. While a time seems to
    /// have grown, it calls `measure_again`, which must return the entries of a new process.
    pub fn add<E>(
        &mut self,
        leases: usize,
        point: Option<Point>,
        saved: &[Entry],
        now: Vec<Entry>,
        mut measure_again: impl FnMut() -> Result<Vec<Entry>, E>,
    ) -> Result<(), E> {
        let mut differences = BatchDifferences {
            point,
            leases,
            rows: Vec::new(),
            failed: Vec::new(),
            missing: Vec::new(),
        };
        for entry in &now {
            match Entry::find(saved, &entry.name) {
                None if entry.figures.is_some() => differences.missing.push(entry.name.clone()),
                Some(before) if before.figures.is_some() && entry.figures.is_none() => {
                    differences.failed.push(entry.name.clone());
                }
                _ => {}
            }
        }
        let mut processes = vec![now];
        loop {
            differences.rows = self.compare(saved, &processes);
            let mut rows = differences.rows.iter();
            let is_open = rows.any(|row| row.is_worth_measuring_again(self.limit_of(row)));
            let busy = processes.iter().rev().take_while(|now| was_busy(now));
            if !is_open || processes.len() == MAX_PROCESSES || busy.count() == MAX_BUSY_PROCESSES {
                break;
            }
            processes.push(measure_again()?);
        }
        self.batches.push(differences);
        Ok(())
    }

    /// The rows of the codecs that have figures in the baseline and now. A changed size always gets
    /// a row, whichever codec has it.
    fn compare(&self, saved: &[Entry], processes: &[Vec<Entry>]) -> Vec<Difference> {
        let main_names = FormatVariant::COMPARED.map(FormatVariant::name);
        let has_times = self.limits.is_none_or(|limits| limits.time.is_some());
        let time_limit = self.limits.and_then(|limits| limits.time);
        let is_other_processor = self.baseline.processor != processor();
        let drift_of = |now: &Vec<Entry>| Drift::between(saved, now);
        let drifts: Vec<_> = processes.iter().map(drift_of).collect();
        let mut rows = Vec::new();
        for Entry { name, figures } in saved {
            let now: Vec<_> = processes
                .iter()
                .zip(&drifts)
                .filter_map(|(entries, drift)| Some((Entry::find(entries, name)?.figures?, *drift)))
                .collect();
            let Some((before, (first, _))) = figures.as_ref().zip(now.first()) else {
                continue;
            };
            let is_shown = self.has_all_times || main_names.contains(name);
            let size = Difference::of_size(name, before, first);
            if is_shown || size.is_real() {
                rows.push(size);
            }
            if !is_shown || !has_times {
                continue;
            }
            for figure in [Figure::Encode, Figure::Decode] {
                let read = |figures: &Figures, drift| {
                    let time = if figure == Figure::Encode {
                        figures.encode
                    } else {
                        figures.decode
                    };
                    Reading::new(time, figures.conditions, drift)
                };
                let readings: Vec<_> = now
                    .iter()
                    .map(|(figures, drift)| read(figures, *drift))
                    .collect();
                let before = read(before, Drift::default());
                if let Some(mut row) =
                    Difference::of_time(name, figure, before, &readings, time_limit)
                {
                    if is_other_processor {
                        row.obstacle = Some(Obstacle::OtherProcessor);
                    }
                    rows.push(row);
                }
            }
        }
        rows
    }

    /// The rows of all batches.
    pub fn rows(&self) -> impl Iterator<Item = &Difference> {
        self.batches.iter().flat_map(|batch| &batch.rows)
    }

    fn limit_of(&self, row: &Difference) -> Option<Threshold> {
        match row.figure {
            Figure::Size => self.limits?.size,
            Figure::Encode | Figure::Decode => self.limits?.time,
        }
    }

    /// A sentence for each reason why times could not be compared.
    pub fn describe_obstacles(&self) -> Vec<String> {
        let mut sentences = Vec::new();
        for obstacle in self.rows().filter_map(|row| row.obstacle) {
            let sentence = match obstacle {
                Obstacle::OtherProcessor => format!(
                    "The times of the baseline are from another processor, {:.80}. Save a baseline on this machine.",
                    escape_control(&self.baseline.processor, &['\n', '\t'])
                ),
                Obstacle::BusyBaseline => "The times of the baseline are from a busy machine. Save it again when the machine is idle.".to_owned(),
                Obstacle::Busy => "The machine is too busy to compare times. Try again when it is idle.".to_owned(),
            };
            if !sentences.contains(&sentence) {
                sentences.push(sentence);
            }
        }
        sentences
    }

    /// The result of `--fail-above`. `None` without that flag.
    pub fn verdict(&self) -> Option<Verdict> {
        self.limits?;
        let mut growths = Vec::new();
        let mut doubts = self.describe_obstacles();
        let mut noisy = Vec::new();
        for batch in &self.batches {
            for row in &batch.rows {
                let Some(limit) = self.limit_of(row) else {
                    continue;
                };
                match row.judge(limit) {
                    Finding::Above => growths.push(format!(
                        "The {} has grown: {}, with a limit of {limit}.",
                        batch.describe(row),
                        row.change_text()
                    )),
                    Finding::Unconfirmed => doubts.push(batch.describe_unconfirmed(row, limit)),
                    Finding::TooNoisy => noisy.push((batch, row, limit)),
                    Finding::Within | Finding::Incomparable(_) => {}
                }
            }
            growths.extend(batch.describe_failed());
            doubts.extend(batch.describe_missing());
        }
        doubts.extend(describe_noise(&noisy));
        if self.rows().any(|row| row.obstacle.is_some()) || !noisy.is_empty() {
            doubts.push("To check only the sizes, write --fail-above size=0%.".to_owned());
        }
        Some(Verdict::new(growths, doubts))
    }

    /// Whether the gate fails because of this row.
    pub fn exceeds_limit(&self, row: &Difference) -> bool {
        self.limit_of(row)
            .is_some_and(|limit| row.judge(limit) == Finding::Above)
    }

    /// Whether any time could be compared with the baseline.
    pub fn has_compared_times(&self) -> bool {
        self.rows()
            .any(|row| row.figure != Figure::Size && row.obstacle.is_none())
    }

    /// The largest share by which the whole machine was slower than for the baseline. It is
    /// negative for a faster machine, and `None` if it is within the least noise.
    pub fn drift(&self) -> Option<f64> {
        let drifts = self.rows().map(|row| row.drift);
        let drift = drifts.max_by(|a, b| a.abs().total_cmp(&b.abs()))?;
        (drift.abs() > MIN_NOISE).then_some(drift)
    }
}

/// Whether the machine was busy while a process measured any of these entries.
fn was_busy(entries: &[Entry]) -> bool {
    let mut figures = entries.iter().flat_map(|entry| &entry.figures);
    figures.any(|figures| figures.conditions.machine_was_busy == Some(true))
}

/// Says how many times were too noisy for their limit, and why. `None` if there are none.
fn describe_noise(noisy: &[(&BatchDifferences, &Difference, Threshold)]) -> Option<String> {
    let reach = |row: &Difference| (row.value + row.noise) / row.baseline;
    let (batch, row, limit) = noisy
        .iter()
        .max_by(|(_, a, _), (_, b, _)| reach(a).total_cmp(&reach(b)))?;
    let advice = if row.is_baseline_too_noisy(*limit) {
        "Raise the limit for times, or save the baseline with more --rounds on an idle machine."
    } else {
        "Raise the limit for times, or try again when the machine is as steady as it was for the baseline."
    };
    Some(format!(
        "The noise could hide a growth in {} of the times. The {} has changed by {}, with a noise of {}. {advice}",
        noisy.len(),
        batch.describe(row),
        row.change_text(),
        row.noise_text()
    ))
}
