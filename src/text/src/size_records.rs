//! Size records and buckets as CSV, and rows as JSON, for `sizes`. The rows arrive in pages, so a
//! function writes only a part of the output.

use std::io::{self, Write};

use leasehold_metadata::records::SizeRecord;
use leasehold_metadata::records::sizes::{ComparedFormats, SizeBucket};

use crate::time::rfc3339;

/// The last columns of both kinds of CSV.
const FORMAT_COLUMNS: &str = "compact_bytes,compact_is_estimate,columnar_bytes,columnar_is_estimate,\
    naive_encode_us,naive_decode_us,compact_encode_us,compact_decode_us,columnar_encode_us,columnar_decode_us";

/// The line that names the columns of [`write_csv`].
pub fn csv_header() -> String {
    format!(
        "revision,time,cause,leases,changed,format,stored_bytes,naive_bytes,record_bytes,{FORMAT_COLUMNS}\n"
    )
}

/// Writes one line of CSV for each row.
pub fn write_csv(out: &mut dyn Write, rows: &[SizeRecord]) -> io::Result<()> {
    let mut text = Vec::new();
    for row in rows {
        write!(
            text,
            "{},{},{},{},{},{},{},{},{}",
            row.revision,
            rfc3339(row.time),
            row.cause,
            row.leases,
            row.changed,
            row.format,
            row.stored_bytes,
            row.naive_bytes,
            row.record_bytes
        )?;
        write_format_columns(&mut text, row.formats)?;
    }
    out.write_all(&text)
}

/// Writes the names of the columns, and one line of CSV for each bucket.
pub fn write_bucket_csv(out: &mut dyn Write, buckets: &[SizeBucket]) -> io::Result<()> {
    let mut text = Vec::new();
    writeln!(
        text,
        "from,to,batches,leases,stored_bytes,naive_bytes,largest_bytes,bookkeeping_bytes,{FORMAT_COLUMNS}"
    )?;
    for bucket in buckets {
        write!(
            text,
            "{},{},{},{},{},{},{},{}",
            rfc3339(bucket.from),
            rfc3339(bucket.to),
            bucket.batches,
            bucket.leases,
            bucket.stored_bytes,
            bucket.naive_bytes,
            bucket.largest_bytes,
            bucket.bookkeeping_bytes
        )?;
        write_format_columns(&mut text, bucket.formats)?;
    }
    out.write_all(&text)
}

/// Writes the [`FORMAT_COLUMNS`], and ends the line. Unknown values are empty.
fn write_format_columns(text: &mut Vec<u8>, formats: ComparedFormats) -> io::Result<()> {
    for figures in [formats.compact, formats.columnar] {
        match figures.bytes {
            Some(bytes) => write!(text, ",{bytes},{}", figures.is_estimate)?,
            None => write!(text, ",,")?,
        }
    }
    for figures in formats.to_array() {
        match figures.encode_us.zip(figures.decode_us) {
            Some((encode_us, decode_us)) => write!(text, ",{encode_us},{decode_us}")?,
            None => write!(text, ",,")?,
        }
    }
    writeln!(text)
}

/// Writes the rows as elements of a JSON array, each on a new line. `is_first_page` says that the
/// array has no element yet.
pub fn write_json_elements(
    out: &mut dyn Write,
    rows: &[SizeRecord],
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
