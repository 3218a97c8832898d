//! [`Differences`]: the report of `compare --baseline`, which compares new sizes and times with
//! saved ones, and the verdict of `--fail-above`.

use leasehold_compare::formats::FormatVariant;
use leasehold_format::model::batch::LeaseBatch;
use leasehold_metadata::reports::gate::{Limits, Threshold, Verdict};
use serde_json::{Value, json};

use crate::commands::compare::baseline::Baseline;
use crate::commands::compare::difference::{Difference, Figure, Finding, Obstacle, percent_text};
use crate::commands::compare::entry::{Entry, Figures};
use crate::commands::compare::new_process::Job;
use crate::commands::compare::reading::{Drift, MIN_NOISE, Reading};
use crate::commands::compare::sweep::Point;
use crate::commands::compare::times::processor;
use crate::output::page::{escape, table_row};
use crate::output::{CommandError, Table, counted, escape_control, paragraph, print_message};

/// The most processes that measure one batch, including this one.
const MAX_PROCESSES: usize = 6;

/// No further process is started after this many in a row have found the machine busy.
const MAX_BUSY_PROCESSES: usize = 3;

const TIMES_NOTE: &str = "Each time is that of the fastest round. Its change is real only if it \
    exceeds the noise.";

/// The differences of one batch.
struct BatchDifferences {
    /// The value of the batch in a sweep.
    point: Option<Point>,
    leases: usize,
    rows: Vec<Difference>,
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

    fn describe_failed(&self) -> impl Iterator<Item = String> {
        let place = self.place();
        let names = self.failed.iter();
        names.map(move |name| format!("{name} can no longer store the batch{place}."))
    }

    fn describe_missing(&self) -> Option<String> {
        let names = self.missing.join(", ");
        (!names.is_empty()).then(|| {
            format!(
                "The baseline lacks {names}{}. Save a new one, or repeat its flags.",
                self.place()
            )
        })
    }
}

/// The differences of all batches from a baseline.
pub(super) struct Differences {
    pub baseline: Baseline,
    limits: Option<Limits>,
    /// Whether to compare the times of all codecs, and not only of those in the default table.
    has_all_times: bool,
    batches: Vec<BatchDifferences>,
}

impl Differences {
    pub(crate) const fn new(
        baseline: Baseline,
        limits: Option<Limits>,
        has_all_times: bool,
    ) -> Self {
        Self {
            baseline,
            limits,
            has_all_times,
            batches: Vec::new(),
        }
    }

    /// Compares the entries of this process, `now`, with the `saved` ones. While a time seems to
    /// have grown, it runs `job` in new processes.
    pub(crate) fn add(
        &mut self,
        batch: &LeaseBatch,
        point: Option<Point>,
        saved: &[Entry],
        now: Vec<Entry>,
        job: Job,
    ) -> Result<(), CommandError> {
        let mut differences = BatchDifferences {
            point,
            leases: batch.len(),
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
            let is_open = differences
                .rows
                .iter()
                .any(|row| row.is_worth_measuring_again(self.limit_of(row)));
            let busy = processes
                .iter()
                .rev()
                .take_while(|entries| was_busy(entries));
            if !is_open || processes.len() == MAX_PROCESSES || busy.count() == MAX_BUSY_PROCESSES {
                break;
            }
            if processes.len() == 1 {
                print_message("To be sure of the times, new processes measure them again.");
            }
            processes.push(job.run_in_new_process(batch)?);
        }
        self.batches.push(differences);
        Ok(())
    }

    /// The rows of the codecs that have figures in the baseline and now. A changed size always gets
    /// a row, whichever codec has it.
    fn compare(&self, saved: &[Entry], processes: &[Vec<Entry>]) -> Vec<Difference> {
        let main_names = FormatVariant::COMPARED.map(FormatVariant::name);
        let has_times = self.limits.is_none_or(|limits| limits.time.is_some());
        let is_other_processor = self.baseline.processor != processor();
        let drifts: Vec<_> = processes
            .iter()
            .map(|now| Drift::between(saved, now))
            .collect();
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
                if let Some(mut row) =
                    Difference::of_time(name, figure, read(before, Drift::default()), &readings)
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

    fn rows(&self) -> impl Iterator<Item = &Difference> + Clone {
        self.batches.iter().flat_map(|batch| &batch.rows)
    }

    fn limit_of(&self, row: &Difference) -> Option<Threshold> {
        match row.figure {
            Figure::Size => self.limits?.size,
            Figure::Encode | Figure::Decode => self.limits?.time,
        }
    }

    /// A sentence for each reason why times could not be compared.
    pub(crate) fn describe_obstacles(&self) -> Vec<String> {
        let mut sentences = Vec::new();
        for obstacle in self.rows().filter_map(|row| row.obstacle) {
            let sentence = match obstacle {
                Obstacle::OtherProcessor => format!(
                    "The times of the baseline are from another processor, {:.80}. Save a baseline on this machine.",
                    escape_control(&self.baseline.processor)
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
    pub(crate) fn verdict(&self) -> Option<Verdict> {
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

    fn origin(&self) -> String {
        let Baseline {
            file,
            version,
            date,
            ..
        } = &self.baseline;
        let origin =
            format!("The baseline is {file}, which version {version:.40} wrote at {date:.40}.");
        escape_control(&origin).into_owned()
    }

    /// Says by how much the times are corrected. `None` if that is within the least noise.
    fn describe_drift(&self) -> Option<String> {
        let drifts = self.rows().map(|row| row.drift);
        let drift = drifts.max_by(|a, b| a.abs().total_cmp(&b.abs()))?;
        (drift.abs() > MIN_NOISE).then(|| {
            format!(
                "The whole machine was up to {} {} than for the baseline, and the new times are corrected for that.",
                percent_text(100.0 * drift.abs()),
                if drift > 0.0 { "slower" } else { "faster" }
            )
        })
    }

    /// The sentences below the tables.
    fn notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        for batch in &self.batches {
            notes.extend(batch.describe_failed().chain(batch.describe_missing()));
        }
        let changed = |is_size: bool, noun: &str| {
            let rows = self.rows().filter(|row| row.is_real());
            match rows
                .filter(|row| (row.figure == Figure::Size) == is_size)
                .count()
            {
                0 => format!("no {noun} has"),
                1 => format!("1 {noun} has"),
                number => format!("{} have", counted(number as u64, noun)),
            }
        };
        let sizes = format!("Since the baseline, {} changed", changed(true, "size"));
        let mut times = self.rows().filter(|row| row.figure != Figure::Size);
        if times.any(|row| row.obstacle.is_none()) {
            notes.push(TIMES_NOTE.to_owned());
            notes.extend(self.describe_drift());
            notes.push(format!(
                "{sizes}, and {} really changed.",
                changed(false, "time")
            ));
        } else {
            notes.push(format!("{sizes}. The times were not compared."));
        }
        notes
    }

    /// A table for each batch, and then the result.
    pub(crate) fn text(&self) -> String {
        let mut text = paragraph(&self.origin()) + "\n";
        for batch in &self.batches {
            if let Some(point) = batch.point {
                text += &format!("{}:\n", point.describe(batch.leases));
            }
            let mut table = Table::of(&batch.rows);
            for column in COLUMNS {
                table = if column.is_number {
                    table.right(column.title, column.cell)
                } else {
                    table.left(column.title, column.cell)
                };
            }
            text += &format!("{}\n", table.text());
        }
        text.extend(self.notes().iter().map(|note| paragraph(note)));
        text.extend(self.verdict().as_ref().map(Verdict::text));
        text
    }

    /// The section of a page that has the same as [`text`](Self::text), apart from the verdict.
    pub(crate) fn html(&self) -> String {
        let mut sentences = vec![self.origin()];
        sentences.extend(self.notes());
        sentences.extend(self.describe_obstacles());
        let mut html = format!(
            "<section id='baseline'>\n<h2>Changes since the baseline</h2>\n<p>{}</p>\n",
            escape(&sentences.join(" "))
        );
        for batch in &self.batches {
            if let Some(point) = batch.point {
                html += &format!("<h3>{}</h3>\n", point.describe(batch.leases));
            }
            html += "<div class='scroll'><table class='figures'>\n";
            html += &table_row("th", &COLUMNS.map(|column| column.title));
            for row in &batch.rows {
                html += &table_row("td", &COLUMNS.map(|column| (column.cell)(row)));
            }
            html += "</table></div>\n";
        }
        html + "</section>\n"
    }

    /// The value of the field `baseline`.
    pub(crate) fn json(&self) -> Value {
        let mut differences = Vec::new();
        for batch in &self.batches {
            for row in &batch.rows {
                let finding = self.limit_of(row).map(|limit| row.judge(limit));
                let mut json = json!({
                    "leases": batch.leases,
                    "format": row.format,
                    "figure": row.figure.field(),
                    "baseline": row.baseline,
                    "value": row.value,
                    "change_percent": row.percent(row.value - row.baseline),
                    "noise_percent": row.percent(row.noise),
                    "is_real": row.is_real(),
                    "exceeds_threshold": finding == Some(Finding::Above),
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
}

/// Whether the machine was busy while a process measured any of these entries.
fn was_busy(entries: &[Entry]) -> bool {
    let mut figures = entries.iter().flat_map(|entry| &entry.figures);
    figures.any(|figures| figures.conditions.was_busy())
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

/// A column of the table, in the terminal and on the page.
struct Column {
    title: &'static str,
    is_number: bool,
    cell: fn(&Difference) -> String,
}

const COLUMNS: [Column; 7] = {
    const fn word(title: &'static str, cell: fn(&Difference) -> String) -> Column {
        Column {
            title,
            is_number: false,
            cell,
        }
    }
    const fn number(title: &'static str, cell: fn(&Difference) -> String) -> Column {
        Column {
            title,
            is_number: true,
            cell,
        }
    }
    [
        word("format", |row| match row.figure {
            Figure::Size => row.format.clone(),
            Figure::Encode | Figure::Decode => String::new(),
        }),
        word("", |row| row.figure.name().to_owned()),
        number("baseline", |row| row.figure.text(row.baseline)),
        number("now", |row| row.figure.text(row.value)),
        number("change", Difference::change_text),
        number("noise", Difference::noise_text),
        word("", |row| row.word().to_owned()),
    ]
};
