//! Writes the CSV and JSON output of `leasehold sizes`. It lists either size records, one for each
//! batch, or *buckets*, which sum up the size records of a period.
//!
//! Size records are read in pages, so the functions for them write one page at a time.

use std::io::{self, Write};

use leasehold_format::codec::Format;
use leasehold_metadata::records::SizeRecord;
use leasehold_metadata::records::sizes::{ComparedFormats, SizeBucket};

use crate::time::rfc3339;

/// The columns that compare the formats. Both the CSV of size records and that of buckets end with
/// them.
const FORMAT_COLUMNS: &str = "compact_bytes,compact_is_estimate,columnar_bytes,columnar_is_estimate,\
    naive_encode_us,naive_decode_us,compact_encode_us,compact_decode_us,columnar_encode_us,columnar_decode_us";

/// The line that names the columns of [`write_csv`].
pub fn csv_header() -> String {
    format!(
        "revision,time,cause,leases,changed,format,stored_bytes,naive_bytes,record_bytes,{FORMAT_COLUMNS}\n"
    )
}

/// Writes one line of CSV for each size record.
pub fn write_csv(out: &mut dyn Write, size_records: &[SizeRecord]) -> io::Result<()> {
    let mut text = Vec::new();
    for size_record in size_records {
        write!(
            text,
            "{},{},{},{},{},{},{},{},{}",
            size_record.revision,
            rfc3339(size_record.time),
            size_record.cause,
            size_record.leases,
            size_record.changed,
            size_record.format,
            size_record.stored_bytes,
            size_record.naive_bytes,
            size_record.record_bytes
        )?;
        write_format_columns(&mut text, size_record.formats)?;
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
    for figures in [formats[Format::Compact], formats[Format::Columnar]] {
        match figures.bytes {
            Some(bytes) => write!(text, ",{bytes},{}", figures.is_estimate)?,
            None => write!(text, ",,")?,
        }
    }
    for (_, figures) in formats.iter() {
        match figures.encode_us.zip(figures.decode_us) {
            Some((encode_us, decode_us)) => write!(text, ",{encode_us},{decode_us}")?,
            None => write!(text, ",,")?,
        }
    }
    writeln!(text)
}

/// Writes size records as elements of a JSON array, each on a new line. `is_first_page` says that
/// the array has no element yet.
pub fn write_json_elements(
    out: &mut dyn Write,
    size_records: &[SizeRecord],
    is_first_page: bool,
) -> io::Result<()> {
    let mut text = Vec::new();
    for (index, size_record) in size_records.iter().enumerate() {
        if index > 0 || !is_first_page {
            text.push(b',');
        }
        text.push(b'\n');
        serde_json::to_writer(&mut text, size_record)?;
    }
    out.write_all(&text)
}
