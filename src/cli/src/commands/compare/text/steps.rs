//! `leasehold compare --steps`: what each step from `naive` to `compact` saves.

use leasehold_compare::overview::COMPACT_V2_NOTE;
use leasehold_compare::steps::{StepSize, StepSizes};
use leasehold_format::codec::Format;
use leasehold_text::numbers::percent;
use leasehold_text::table::widest_that_fits;

use crate::output::{Table, count, decimal, wrapped_text};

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

pub(crate) fn text(sizes: &StepSizes) -> String {
    let format = |name: &str, bytes: usize| Line {
        name: name.to_owned(),
        bytes: count(bytes as u64),
        ..Line::default()
    };
    let mut lines = vec![format(Format::Naive.name(), sizes.naive)];
    lines.extend(sizes.steps.iter().map(|size| line(sizes, size)));
    lines.push(format(Format::Compact.name(), sizes.compact()));
    lines.push(format(Format::Columnar.name(), sizes.columnar));
    lines.extend(sizes.delta.map(|bytes| format("renewal as a delta", bytes)));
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
    if sizes.has_zones {
        notes += "naive can't store distribution zones. For this table, their leases were added\nafter those of \
                 the tables, with a count of 4 bytes.\n";
    }
    if sizes.variant == Format::CompactV2 {
        notes += &(wrapped_text(COMPACT_V2_NOTE) + "\n");
    }
    format!(
        "{table}\n\
             What a step saves depends on the steps before it, so the last two columns show\n\
             how large compact would be if only that step were left out. The step marked +\n\
             is in Ignite's code, but not in the ticket. Each size is that of a real\n\
             encoding, which was read back to the same leases.\n{notes}"
    )
}

fn line(sizes: &StepSizes, size: &StepSize) -> Line {
    let number = size.step.number();
    let number = number.map_or("+".to_owned(), |number| number.to_string());
    let sign = if size.saved() < 0 { "-" } else { "" };
    // Gaps between partitions can make compact larger than naive.
    let total = sizes.naive.saturating_sub(sizes.compact());
    let share = (total > 0).then(|| 100.0 * size.saved() as f64 / total as f64);
    Line {
        name: format!("{number:>2} {}", size.step.name()),
        bytes: count(size.after as u64),
        saved: format!("{sign}{}", count(size.saved().unsigned_abs())),
        share: share.map_or("-".to_owned(), percent),
        without: count(size.without as u64),
        factor: decimal(size.without as f64 / sizes.compact() as f64, 2),
    }
}

#[cfg(test)]
mod tests {
    use leasehold_format::codec::steps::LayoutStep;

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
        assert_fits_80_columns(&text(&sizes));
    }
}
