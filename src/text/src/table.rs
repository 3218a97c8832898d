//! Lays out the tables that the commands print. Each column is as wide as its widest cell, and is
//! aligned left or right.

use std::borrow::Cow;
use std::io::{self, Write};

use leasehold_format::quoting::escape_control;

/// A column of a table.
pub struct Column<'a> {
    /// The header. It can have several lines.
    pub name: &'a str,
    /// Whether the cells are aligned right, as numbers are.
    pub is_aligned_right: bool,
    /// The text for the row with this index.
    pub cell: Box<dyn Fn(usize) -> String + 'a>,
}

/// Writes the header and this number of rows, with columns two spaces apart.
pub fn write_columns(out: &mut dyn Write, columns: &[Column<'_>], rows: usize) -> io::Result<()> {
    let names = columns.iter().map(|column| column.name);
    let header_lines = names.clone().map(|name| name.lines().count()).max();
    let header = (0..header_lines.unwrap_or(0)).map(|line| {
        let names = names.clone().map(|name| name.lines().nth(line));
        names
            .map(|name| name.unwrap_or_default().to_owned())
            .collect()
    });
    let cells = |row| {
        columns
            .iter()
            .map(|column| escape_cell((column.cell)(row)))
            .collect()
    };
    let lines: Vec<Vec<String>> = header.chain((0..rows).map(cells)).collect();
    let mut widths = vec![0; columns.len()];
    for line in &lines {
        for (width, cell) in widths.iter_mut().zip(line) {
            *width = cell.chars().count().max(*width);
        }
    }
    let mut text = String::new();
    for line in &lines {
        text.clear();
        for ((cell, width), column) in line.iter().zip(&widths).zip(columns) {
            let padding = " ".repeat(width - cell.chars().count());
            if column.is_aligned_right {
                text.extend([&padding, cell, "  "]);
            } else {
                text.extend([cell, &padding, "  "]);
            }
        }
        writeln!(out, "{}", text.trim_end())?;
    }
    Ok(())
}

/// Escapes the control characters in a cell, so that a name with a line break can't break the
/// layout.
fn escape_cell(cell: String) -> String {
    match escape_control(&cell, &[]) {
        Cow::Borrowed(_) => cell,
        Cow::Owned(escaped) => escaped,
    }
}

/// Formats a table of texts. The first column is aligned left, the others right.
pub fn table(header: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let rows: &Vec<_> = &rows.into_iter().collect();
    let mut columns = Vec::new();
    for (index, name) in header.iter().enumerate() {
        columns.push(Column {
            name,
            is_aligned_right: index > 0,
            cell: Box::new(move |row| rows[row].get(index).cloned().unwrap_or_default()),
        });
    }
    let mut text = Vec::new();
    // Writing to memory can't fail.
    let _ = write_columns(&mut text, &columns, rows.len());
    String::from_utf8_lossy(&text).into_owned()
}

/// Returns `table(true)`, the table with its optional columns, if that is at most 80 characters
/// wide. Otherwise returns `table(false)`.
pub fn widest_that_fits(table: impl Fn(bool) -> String) -> String {
    let wide = table(true);
    if wide.lines().all(|line| line.chars().count() <= 80) {
        wide
    } else {
        table(false)
    }
}
