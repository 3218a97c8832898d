//! Options and output of the benches that print a table.

use serde_json::Value;

/// Arguments of a bench.
pub struct Options {
    /// Print JSON instead of a table.
    pub json: bool,
    /// Check the results of a single, short round. This is the default under `cargo test`, as in
    /// criterion.
    pub test: bool,
}

impl Options {
    pub fn from_args() -> Self {
        let has = |option: &str| std::env::args().any(|argument| argument == option);
        Self {
            json: has("--json"),
            test: has("--test") || !has("--bench"),
        }
    }

    /// Prints the results: a Markdown table, or JSON.
    pub fn print(&self, header: &[&str], rows: impl Iterator<Item = Vec<String>>, json: &Value) {
        if self.json {
            println!("{json:#}");
            return;
        }
        let header = header.iter().map(|text| (*text).to_owned()).collect();
        let table: Vec<Vec<String>> = std::iter::once(header).chain(rows).collect();
        let width = |column: usize| table.iter().map(|row| row[column].chars().count()).max();
        let widths: Vec<usize> = (0..table[0].len()).filter_map(width).collect();
        for (index, row) in table.iter().enumerate() {
            print!("| {:<1$} |", row[0], widths[0]);
            for (cell, width) in row.iter().zip(&widths).skip(1) {
                print!(" {cell:>width$} |");
            }
            println!();
            if index == 0 {
                print!("|-{}-|", "-".repeat(widths[0]));
                for width in &widths[1..] {
                    print!("-{}:|", "-".repeat(*width));
                }
                println!();
            }
        }
    }
}

pub fn median(times: &mut [f64]) -> f64 {
    times.sort_by(f64::total_cmp);
    leasehold_text::percentile::percentile(times, 50).unwrap()
}

/// Formats a number with thousands separators.
pub fn number(value: f64, digits: usize) -> String {
    let text = format!("{value:.digits$}");
    let whole = text.find('.').unwrap_or(text.len());
    let mut separated = String::new();
    for (position, digit) in text.chars().enumerate() {
        if (1..whole).contains(&position) && (whole - position).is_multiple_of(3) {
            separated.push(',');
        }
        separated.push(digit);
    }
    separated
}
