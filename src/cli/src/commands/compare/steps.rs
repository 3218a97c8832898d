//! `leasehold compare --steps`: what each step from `naive` to `compact` saves.
//!
//! A step is one change to the encoding, as listed in Ignite's ticket IGNITE-23496 or found in
//! Ignite's code. The batch is really encoded after each step, and once more with only that step
//! left out.

use indicatif::ProgressBar;
use leasehold_compare::gaps::check_measurable;
use leasehold_compare::overview::COMPACT_V2_NOTE;
use leasehold_compare::steps::verified_size;
use leasehold_compare::subject::Subject;
use leasehold_format::codec::steps::{LayoutStep, LayoutSteps};
use leasehold_format::codec::{self, Format};
use leasehold_sim::plan::batch_sizes::renewal_delta_bytes;
use leasehold_text::table::widest_that_fits;
use serde_json::{Value, json};

use crate::output::{CommandError, Context, Table, count, decimal, wrapped_text};

/// The size of a batch after each step, bytes.
pub(super) struct StepSizes {
    leases: usize,
    has_zones: bool,
    /// The variant of `compact` that the steps lead to.
    variant: Format,
    naive: usize,
    steps: Vec<StepSize>,
    columnar: usize,
    /// The size of the delta for a renewal that changes no holder. `None` if no such delta can be
    /// encoded.
    delta: Option<usize>,
}

struct StepSize {
    step: LayoutStep,
    /// The size in bytes with only the earlier steps applied.
    before: usize,
    /// The size in bytes with the earlier steps and this one applied.
    after: usize,
    /// The size in bytes with all steps applied except this one.
    without: usize,
}

impl StepSize {
    /// Negative if the step makes the batch larger.
    fn saved(&self) -> i64 {
        self.before as i64 - self.after as i64
    }
}

/// The texts of a line of the table.
#[derive(Default)]
struct Line {
    name: String,
    bytes: String,
    saved: String,
    share: String,
    without: String,
    factor: String,
}

impl StepSizes {
    /// Encodes the batch after each step, and with each single step left out. Verifies that each of
    /// these encodings is read back unchanged.
    pub(crate) fn measure(subject: &Subject) -> Result<Self, CommandError> {
        let batch = subject.batch();
        check_measurable(batch).context(subject.name())?;
        let progress = ProgressBar::new(2 * LayoutStep::ALL.len() as u64 + 1);
        let size = |layout: LayoutSteps| {
            let bytes = verified_size(layout, batch).context(subject.name())?;
            progress.inc(1);
            Ok::<_, CommandError>(bytes)
        };
        let naive = size(LayoutSteps::NONE)?;
        let mut sizes: Vec<StepSize> = Vec::new();
        for step in LayoutStep::ALL {
            sizes.push(StepSize {
                step,
                before: sizes.last().map_or(naive, |previous| previous.after),
                after: size(LayoutSteps::through(step))?,
                without: size(LayoutSteps::ALL.without(step))?,
            });
        }
        progress.finish_and_clear();
        Ok(Self {
            leases: batch.len(),
            has_zones: batch.first_zone().is_some(),
            variant: Format::Compact.variant_for(batch),
            naive,
            steps: sizes,
            columnar: codec::encode(Format::Columnar, batch)
                .context(subject.name())?
                .len(),
            delta: renewal_delta_bytes(batch),
        })
    }

    fn compact(&self) -> usize {
        self.steps.last().map_or(self.naive, |last| last.after)
    }

    pub(crate) fn json(&self) -> Value {
        let steps = self.steps.iter().map(|size| {
            json!({
                "number": size.step.number(),
                "step": size.step.name(),
                "bytes": size.after,
                "saved_bytes": size.saved(),
                "bytes_without": size.without,
            })
        });
        json!({
            "leases": self.leases,
            "naive_bytes": self.naive,
            "steps": steps.collect::<Value>(),
            "compact_bytes": self.compact(),
            "compact_variant": self.variant.name(),
            "columnar_bytes": self.columnar,
            "delta_bytes": self.delta,
        })
    }

    pub(crate) fn text(&self) -> String {
        let format = |name: &str, bytes: usize| Line {
            name: name.to_owned(),
            bytes: count(bytes as u64),
            ..Line::default()
        };
        let mut lines = vec![format(Format::Naive.name(), self.naive)];
        lines.extend(self.steps.iter().map(|size| self.line(size)));
        lines.push(format(Format::Compact.name(), self.compact()));
        lines.push(format(Format::Columnar.name(), self.columnar));
        lines.extend(self.delta.map(|bytes| format("renewal as a delta", bytes)));
        let table = widest_that_fits(|is_wide| {
            Table::of(&lines)
                .left("\nstep", |line| line.name.clone())
                .right("bytes\nafter it", |line| line.bytes.clone())
                .right("\nsaved", |line| line.saved.clone())
                .right("share of\nsaving", |line| line.share.clone())
                .right("compact\nwithout it", |line| line.without.clone())
                .only_if(is_wide)
                .right("\nfactor", |line| line.factor.clone())
                .text()
        });
        let mut notes = String::new();
        if self.has_zones {
            notes += "naive can't store distribution zones. For this table, their leases were added\nafter those of \
                 the tables, with a count of 4 bytes.\n";
        }
        if self.variant == Format::CompactV2 {
            notes += &wrapped_text(COMPACT_V2_NOTE);
            notes.push('\n');
        }
        format!(
            "{table}\n\
             What a step saves depends on the steps before it, so the last two columns show\n\
             how large compact would be if only that step were left out. The step marked +\n\
             is in Ignite's code, but not in the ticket. Each size is that of a real\n\
             encoding, which was read back to the same leases.\n{notes}"
        )
    }

    fn line(&self, size: &StepSize) -> Line {
        let number = size
            .step
            .number()
            .map_or("+".to_owned(), |number| number.to_string());
        let sign = if size.saved() < 0 { "-" } else { "" };
        // Gaps between partitions can make compact larger than naive.
        let total = self
            .naive
            .checked_sub(self.compact())
            .filter(|total| *total > 0);
        let percent = total.map(|total| 100.0 * size.saved() as f64 / total as f64);
        Line {
            name: format!("{number:>2} {}", size.step.name()),
            bytes: count(size.after as u64),
            saved: format!("{sign}{}", count(size.saved().unsigned_abs())),
            share: percent.map_or("-".to_owned(), |percent| format!("{percent:.1} %")),
            without: count(size.without as u64),
            factor: decimal(size.without as f64 / self.compact() as f64, 2),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::assert_fits_80_columns;

    #[test]
    fn largest_figures_fit_80_columns() {
        let size = |step| StepSize {
            step,
            before: 711_680_764,
            after: 211_680_764,
            without: 711_680_764,
        };
        let sizes = StepSizes {
            leases: 4_000_000,
            has_zones: true,
            variant: Format::CompactV2,
            naive: 711_680_764,
            steps: LayoutStep::ALL.map(size).into(),
            columnar: 1,
            delta: Some(24),
        };
        assert_fits_80_columns(&sizes.text());
    }
}
