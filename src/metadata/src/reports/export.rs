//! Writes the CSV and JSON output of `leasehold sizes`. It lists either size records, one for each
//! batch, or *buckets*, which sum up the size records of a period.
//!
//! It also reads such JSON again, for `--baseline`.
//!
//! Size records are read in pages, so the functions for them write one page at a time.

use std::io::{self, Write};

use leasehold_format::codec::Format;
use leasehold_format::model::time::{ClusterTime, as_millis};
use leasehold_text::time::rfc3339;
use serde::Deserialize;
use serde::de::Error;

use crate::records::SizeRecord;
use crate::records::sizes::ComparedFormats;
use crate::reports::explanation::ExplainedBatch;
use crate::reports::sizes::{DamagedRange, SizeBucket};
use crate::reports::summary::SizeSummary;

/// The columns that compare the formats. The CSV of size records and that of buckets have them.
const FORMAT_COLUMNS: &str = "compact_bytes,compact_is_estimate,columnar_bytes,columnar_is_estimate,\
    naive_encode_us,naive_decode_us,compact_encode_us,compact_decode_us,columnar_encode_us,columnar_decode_us";

/// The last columns of both kinds of CSV.
const DELTA_COLUMNS: &str =
    "naive_bytes_with_deltas,compact_bytes_with_deltas,columnar_bytes_with_deltas";

/// The line that names the columns of [`write_csv`].
pub fn csv_header() -> String {
    format!(
        "revision,time,cause,leases,changed,format,stored_bytes,naive_bytes,record_bytes,{FORMAT_COLUMNS},{DELTA_COLUMNS}\n"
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
        writeln!(text, ",{}", delta_cells(size_record.formats))?;
    }
    out.write_all(&text)
}

/// Writes the names of the columns, and one line of CSV for each bucket.
pub fn write_bucket_csv(out: &mut dyn Write, buckets: &[SizeBucket]) -> io::Result<()> {
    let mut text = Vec::new();
    writeln!(
        text,
        "from,to,batches,leases,stored_bytes,naive_bytes,largest_bytes,bookkeeping_bytes,{FORMAT_COLUMNS},\
         largest_time,largest_revision,median_commit_us,median_commit_is_estimate,slowest_commit_us,slowest_commit_is_lower_bound,{DELTA_COLUMNS}"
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
        let (largest, commits) = (bucket.largest.as_ref(), bucket.commits);
        let median = commits.filter(|commits| commits.median_us.is_some());
        let slowest = commits.filter(|commits| commits.slowest_us.is_some());
        let cells = [
            cell(largest.map(|batch| rfc3339(batch.time))),
            cell(largest.and_then(|batch| batch.revision)),
            cell(median.and_then(|commits| commits.median_us)),
            cell(median.map(|commits| commits.median_is_estimate)),
            cell(slowest.and_then(|commits| commits.slowest_us)),
            cell(slowest.map(|commits| commits.slowest_is_lower_bound)),
            delta_cells(bucket.formats),
        ];
        writeln!(text, ",{}", cells.join(","))?;
    }
    out.write_all(&text)
}

/// Writes the names of the columns, and one line of CSV for each of the largest batches.
pub fn write_largest_csv(out: &mut dyn Write, batches: &[ExplainedBatch]) -> io::Result<()> {
    let mut csv = csv::Writer::from_writer(Vec::new());
    csv.write_record([
        "time",
        "revision",
        "record_bytes",
        "stored_bytes",
        "leases",
        "outage",
        "explanation",
    ])?;
    for batch in batches {
        csv.write_record([
            &rfc3339(batch.time).to_string(),
            &cell(batch.revision),
            &batch.record_bytes.to_string(),
            &cell(batch.stored_bytes),
            &cell(batch.leases),
            &cell(batch.outage),
            &batch.explanation,
        ])?;
    }
    out.write_all(&csv.into_inner().map_err(csv::IntoInnerError::into_error)?)
}

/// A cell of CSV, which is empty if the value is unknown.
fn cell(value: Option<impl ToString>) -> String {
    value.map_or(String::new(), |value| value.to_string())
}

/// The cells of the [`DELTA_COLUMNS`].
fn delta_cells(formats: ComparedFormats) -> String {
    let cells = Format::COMPARED.map(|format| cell(formats[format].bytes_with_deltas));
    cells.join(",")
}

/// Writes the [`FORMAT_COLUMNS`]. Unknown values are empty.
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
    Ok(())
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

/// A document that `leasehold sizes --json` has printed, or a response of `GET /v1/sizes`.
#[derive(Debug, Deserialize)]
pub struct SavedSizes {
    /// The size records, if the document lists them. They lack the batches that were merged.
    pub rows: Option<Vec<SizeRecord>>,
    /// The buckets of the batches that `rows` lacks. Releases up to 0.7.0 don't print them.
    pub merged_buckets: Option<Vec<SizeBucket>>,
    /// The buckets, if the document lists them instead.
    pub buckets: Option<Vec<SizeBucket>>,
    /// The sums of all batches.
    pub summary: SizeSummary,
    /// The time of the first batch of the cluster. Releases before 0.4.0 don't print it.
    #[serde(rename = "start_ms", default, with = "as_millis")]
    pub start: Option<ClusterTime>,
    /// Where size records were damaged.
    pub damaged: Option<DamagedRange>,
}

impl SavedSizes {
    /// Parses a document.
    ///
    /// # Errors
    /// If it is no JSON, or not such a document.
    pub fn parse(json: &[u8]) -> serde_json::Result<Self> {
        let saved: Self = serde_json::from_slice(json)?;
        let is_sorted = match (&saved.rows, &saved.buckets) {
            (Some(rows), _) => rows.is_sorted_by_key(|row| row.time),
            (None, Some(buckets)) => buckets.is_sorted_by_key(|bucket| bucket.from),
            (None, None) => return Err(Error::custom("it has neither `rows` nor `buckets`")),
        };
        let merged = saved.merged_buckets.as_deref().unwrap_or_default();
        if is_sorted && merged.is_sorted_by_key(|bucket| bucket.from) {
            Ok(saved)
        } else {
            Err(Error::custom("its batches are not in the order of time"))
        }
    }
}
