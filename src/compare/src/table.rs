//! [`TableRow`]: the table of bytes, times and ratios that all comparisons print.

use leasehold_metadata::counted::count;
use leasehold_text::numbers::{factor, rounded_time};
use leasehold_text::table::{table, widest_that_fits};

use crate::timing::{Measurement, Timing};

/// The part of 80 columns that the ratios and the times leave for the name and the bytes.
const NAME_AND_BYTES_WIDTH: usize = 23;

/// The texts of one row. A figure that is unknown is empty.
#[derive(Clone, Debug, Default)]
pub struct TableRow {
    /// The name of the format or the encoding.
    pub name: String,
    /// The size.
    pub bytes: String,
    /// The size of the baseline, divided by the size of this row.
    pub smaller: String,
    /// The time to encode.
    pub encode: TimeCells,
    /// The time to decode.
    pub decode: TimeCells,
}

/// The texts of one time.
#[derive(Clone, Debug, Default)]
pub struct TimeCells {
    /// The median, with its unit.
    pub median: String,
    /// The 99th percentile, with its unit.
    pub p99: String,
    /// The median of the baseline, divided by this median.
    pub faster: String,
}

impl TimeCells {
    fn new(time: Timing, baseline: Option<Timing>) -> Self {
        let faster = baseline.map(|baseline| factor(baseline.median / time.median));
        Self {
            median: rounded_time(time.median),
            p99: rounded_time(time.p99),
            faster: faster.unwrap_or_default(),
        }
    }
}

impl TableRow {
    /// Without a baseline, the row has no ratios.
    pub fn new(name: &str, measured: &Measurement, baseline: Option<&Measurement>) -> Self {
        let smaller =
            baseline.map(|baseline| factor(baseline.bytes as f64 / measured.bytes as f64));
        Self {
            name: name.to_owned(),
            bytes: count(measured.bytes as u64),
            smaller: smaller.unwrap_or_default(),
            encode: TimeCells::new(measured.encode, baseline.map(|baseline| baseline.encode)),
            decode: TimeCells::new(measured.decode, baseline.map(|baseline| baseline.decode)),
        }
    }

    /// A row for each name and measurement. The first one is the baseline of the others.
    pub fn against_first(measured: impl IntoIterator<Item = (String, Measurement)>) -> Vec<Self> {
        let mut baseline = None;
        let mut rows = Vec::new();
        for (name, measurement) in measured {
            rows.push(Self::new(&name, &measurement, baseline.as_ref()));
            baseline.get_or_insert(measurement);
        }
        rows
    }
}

/// Formats the rows, with `heading` above their names. Leaves out the p99 if the table would not
/// fit 80 columns.
pub fn format_table(heading: &str, rows: &[TableRow]) -> String {
    // The name and the bytes share a column, so that the large size of `naive` can use the room
    // beside its short name.
    let mut width = NAME_AND_BYTES_WIDTH;
    for row in rows {
        width = width.max(row.name.chars().count() + 2 + row.bytes.len());
    }
    let first_cell = |name: &str, bytes: &str| {
        let rest = width.saturating_sub(name.chars().count());
        format!("{name}{bytes:>rest$}")
    };
    let first_header = format!("\n{}", first_cell(heading, "bytes"));
    widest_that_fits(|has_p99| {
        let mut header = vec![first_header.as_str(), "\nsmaller"];
        for median in ["encode\nmedian", "decode\nmedian"] {
            header.push(median);
            if has_p99 {
                header.push("\np99");
            }
            header.push("\nfaster");
        }
        let lines = rows.iter().map(|row| {
            let mut cells = vec![first_cell(&row.name, &row.bytes), row.smaller.clone()];
            for time in [&row.encode, &row.decode] {
                cells.push(time.median.clone());
                if has_p99 {
                    cells.push(time.p99.clone());
                }
                cells.push(time.faster.clone());
            }
            cells
        });
        table(&header, lines)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(naive_bytes: usize, bytes: usize) -> Vec<TableRow> {
        let timing = |median| Timing {
            min: 0.1,
            median,
            p99: 0.95,
        };
        let measured = |bytes, encode, decode| Measurement {
            bytes,
            encode: timing(encode),
            decode: timing(decode),
        };
        TableRow::against_first([
            ("naive".to_owned(), measured(naive_bytes, 0.4, 0.9)),
            ("compact+zstd".to_owned(), measured(bytes, 0.8, 0.2)),
        ])
    }

    #[test]
    fn ratios_compare_medians_and_are_below_1_for_a_slower_format() {
        let expected = "
format            bytes  smaller  median     p99  faster  median     p99  faster
naive       185,000,000           400 ms  950 ms          900 ms  950 ms
compact+zstd  5,000,000      37×  800 ms  950 ms   0.50×  200 ms  950 ms    4.5×
";
        let text = format_table("format", &rows(185_000_000, 5_000_000));
        assert!(text.ends_with(expected), "{text}");
    }

    #[test]
    fn largest_figures_fit_80_columns() {
        let text = format_table("format", &rows(711_680_764, 711_680_764));
        assert!(
            text.lines().all(|line| line.chars().count() <= 80),
            "{text}"
        );
    }
}
