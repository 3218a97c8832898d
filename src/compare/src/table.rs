//! [`TableRow`]: the table of bytes, times and ratios that all comparisons print.

use leasehold_text::duration::rounded_time;
use leasehold_text::numbers::{count, size_ratio, time_ratio};
use leasehold_text::table::{table, widest_that_fits};

use crate::timing::{Measurement, Timing};

/// The minimum width of the first column, which has the name and the size. It gives the tables of
/// small batches the same layout.
const NAME_AND_BYTES_WIDTH: usize = 21;

/// The cells of one row of the printed table. The cell of an unknown figure is empty.
#[derive(Clone, Debug, Default)]
pub struct TableRow {
    /// The name of the format or the encoding.
    pub name: String,
    /// The encoded size in bytes, with thousands separators.
    pub bytes: String,
    /// The size compared with the baseline, such as `37× smaller`.
    pub size_ratio: String,
    /// The time to encode.
    pub encode: TimeCells,
    /// The time to decode.
    pub decode: TimeCells,
}

/// The two cells that show the time to encode or to decode.
#[derive(Clone, Debug, Default)]
pub struct TimeCells {
    /// The median, with its unit.
    pub median: String,
    /// The median compared with the baseline, such as `16× slower`.
    pub ratio: String,
}

impl TimeCells {
    fn new(time: Timing, baseline: Option<Timing>) -> Self {
        let ratio = baseline.map(|baseline| time_ratio(time.median, baseline.median));
        Self {
            median: rounded_time(time.median),
            ratio: ratio.unwrap_or_default(),
        }
    }
}

impl TableRow {
    /// Formats a measurement, with its ratios to `baseline`. Without a baseline, the cells of the
    /// ratios stay empty.
    pub fn new(name: &str, measured: &Measurement, baseline: Option<&Measurement>) -> Self {
        let ratio = baseline.map(|baseline| size_ratio(measured.bytes, baseline.bytes));
        Self {
            name: name.to_owned(),
            bytes: count(measured.bytes as u64),
            size_ratio: ratio.unwrap_or_default(),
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

/// Formats the rows as a table. `heading` is the title of the first column, and `baseline` is the
/// name that the titles of the ratios show. The column with the size ratios is left out if the
/// table would otherwise be wider than 80 characters.
pub fn format_table(heading: &str, baseline: &str, rows: &[TableRow]) -> String {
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
    let first_header = first_cell(heading, "bytes");
    let ratio_header = format!("vs. {baseline}");
    widest_that_fits(|has_size_ratio| {
        let mut header = vec![first_header.as_str()];
        if has_size_ratio {
            header.push(&ratio_header);
        }
        header.extend(["encode", &ratio_header, "decode", &ratio_header]);
        let lines = rows.iter().map(|row| {
            let mut cells = vec![first_cell(&row.name, &row.bytes)];
            if has_size_ratio {
                cells.push(row.size_ratio.clone());
            }
            for time in [&row.encode, &row.decode] {
                cells.push(time.median.clone());
                cells.push(time.ratio.clone());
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
            p99: Some(0.95),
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
    fn ratios_compare_medians_and_say_their_direction() {
        let expected = "\
format            bytes    vs. naive  encode    vs. naive  decode    vs. naive
naive       185,000,000               400 ms               900 ms
compact+zstd  5,000,000  37× smaller  800 ms  2.0× slower  200 ms  4.5× faster
";
        let text = format_table("format", "naive", &rows(185_000_000, 5_000_000));
        assert_eq!(text, expected);
    }

    #[test]
    fn largest_figures_fit_80_columns() {
        for bytes in [711_680_764, 100_000_000, 10] {
            let text = format_table("format", "naive", &rows(711_680_764, bytes));
            let fits = text.lines().all(|line| line.chars().count() <= 80);
            assert!(fits, "{text}");
        }
    }
}
