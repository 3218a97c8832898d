//! Size rows as CSV and as JSON, for `sizes`. The rows arrive in pages, so a function writes only a part of the output.

use std::io::{self, Write};

use leasehold_metadata::records::SizeRow;

/// The line that names the columns of [`write_csv`].
pub const CSV_HEADER: &str = "revision,time,cause,leases,changed,format,stored_bytes,naive_bytes\n";

/// Writes one line of CSV for each row.
pub fn write_csv(out: &mut dyn Write, rows: &[SizeRow]) -> io::Result<()> {
    let mut text = Vec::new();
    for row in rows {
        writeln!(
            text,
            "{},{},{},{},{},{},{},{}",
            row.revision,
            row.time,
            row.cause,
            row.leases,
            row.changed,
            row.format,
            row.stored_bytes,
            row.naive_bytes
        )?;
    }
    out.write_all(&text)
}

/// Writes the rows as elements of a JSON array, each on a new line. `is_first_page` says that the array has no element yet.
pub fn write_json_elements(
    out: &mut dyn Write,
    rows: &[SizeRow],
    is_first_page: bool,
) -> io::Result<()> {
    let mut text = Vec::new();
    for (index, row) in rows.iter().enumerate() {
        if index > 0 || !is_first_page {
            text.push(b',');
        }
        text.push(b'\n');
        serde_json::to_writer(&mut text, row)?;
    }
    out.write_all(&text)
}
