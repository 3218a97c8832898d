//! Writes the CSV that commands print.

use std::io::{self, Write};

use serde::Serialize;

/// Writes a line for each row, after a line with the names in `header`, unless that is empty. A row
/// is a list, a tuple or a struct, and those within it are flattened. `None` is an empty field.
///
/// # Errors
/// If `out` fails, or the rows differ in their number of fields.
pub fn write_csv(
    out: &mut dyn Write,
    header: &str,
    rows: impl IntoIterator<Item: Serialize>,
) -> io::Result<()> {
    // The errors of the crate `csv` would hide that a pipe is closed, so it writes into memory.
    let mut csv = csv::WriterBuilder::new()
        .has_headers(false)
        .from_writer(Vec::new());
    if !header.is_empty() {
        csv.write_record(header.split(','))?;
    }
    for row in rows {
        csv.serialize(row)?;
    }
    out.write_all(&csv.into_inner().map_err(csv::IntoInnerError::into_error)?)
}
