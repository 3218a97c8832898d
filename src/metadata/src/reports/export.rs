//! Writes the CSV and JSON output of `leasehold sizes`. It lists either size records, one for each
//! batch, or *buckets*, which sum up the size records of a period.
//!
//! It also reads such JSON again, for `--baseline`.
//!
//! Size records are read in pages, so the functions for them write one page at a time.

use std::io::{self, Write};

use leasehold_format::codec::Format;
use leasehold_format::model::time::{ClusterTime, as_millis};
use leasehold_text::csv::write_csv;
use leasehold_text::time::rfc3339;
use serde::de::Error;
use serde::{Deserialize, Serialize};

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

/// The line that names the columns of [`write_rows_csv`].
pub fn csv_header() -> String {
    format!(
        "revision,time,cause,leases,changed,format,stored_bytes,naive_bytes,record_bytes,{FORMAT_COLUMNS},{DELTA_COLUMNS}\n"
    )
}

/// Writes one line of CSV for each size record.
pub fn write_rows_csv(out: &mut dyn Write, size_records: &[SizeRecord]) -> io::Result<()> {
    let rows = size_records.iter().map(|row| {
        let time = rfc3339(row.time).to_string();
        (
            (row.revision, time, &row.cause, row.leases, row.changed),
            (&row.format, row.stored_bytes, row.naive_bytes),
            row.record_bytes,
            format_cells(row.formats),
            delta_cells(row.formats),
        )
    });
    write_csv(out, "", rows)
}

/// Writes the names of the columns, and one line of CSV for each bucket.
pub fn write_bucket_csv(out: &mut dyn Write, buckets: &[SizeBucket]) -> io::Result<()> {
    let header = format!(
        "from,to,batches,leases,stored_bytes,naive_bytes,largest_bytes,bookkeeping_bytes,{FORMAT_COLUMNS},\
         largest_time,largest_revision,median_commit_us,median_commit_is_estimate,slowest_commit_us,slowest_commit_is_lower_bound,{DELTA_COLUMNS}"
    );
    let rows = buckets.iter().map(|bucket| {
        let (largest, commits) = (bucket.largest.as_ref(), bucket.commits);
        let median = commits.filter(|commits| commits.median_us.is_some());
        let slowest = commits.filter(|commits| commits.slowest_us.is_some());
        (
            [bucket.from, bucket.to].map(|time| rfc3339(time).to_string()),
            (bucket.batches, bucket.leases),
            (bucket.stored_bytes, bucket.naive_bytes),
            (bucket.largest_bytes, bucket.bookkeeping_bytes),
            format_cells(bucket.formats),
            largest.map(|batch| rfc3339(batch.time).to_string()),
            largest.and_then(|batch| batch.revision),
            median.and_then(|commits| commits.median_us.map(number)),
            median.map(|commits| commits.median_is_estimate),
            slowest.and_then(|commits| commits.slowest_us.map(number)),
            slowest.map(|commits| commits.slowest_is_lower_bound),
            delta_cells(bucket.formats),
        )
    });
    write_csv(out, &header, rows)
}

/// Writes the names of the columns, and one line of CSV for each of the largest batches.
pub fn write_largest_csv(out: &mut dyn Write, batches: &[ExplainedBatch]) -> io::Result<()> {
    let header = "time,revision,record_bytes,stored_bytes,leases,outage,explanation";
    let rows = batches.iter().map(|batch| {
        (
            rfc3339(batch.time).to_string(),
            batch.revision,
            batch.record_bytes,
            batch.stored_bytes,
            batch.leases,
            batch.outage,
            &batch.explanation,
        )
    });
    write_csv(out, header, rows)
}

/// A measured time, without the `.0` that the crate `csv` would add to a whole number.
fn number(micros: f64) -> String {
    micros.to_string()
}

/// The cells of the [`DELTA_COLUMNS`].
fn delta_cells(formats: ComparedFormats) -> impl Serialize {
    Format::COMPARED.map(|format| formats[format].bytes_with_deltas)
}

/// The cells of the [`FORMAT_COLUMNS`].
fn format_cells(formats: ComparedFormats) -> impl Serialize {
    let sizes = [formats[Format::Compact], formats[Format::Columnar]];
    let sizes = sizes.map(|size| (size.bytes, size.bytes.map(|_| size.is_estimate)));
    let times = Format::COMPARED.map(|format| {
        let times = formats[format].encode_us.zip(formats[format].decode_us);
        times
            .map(|(encode, decode)| (number(encode), number(decode)))
            .unzip()
    });
    (sizes, times)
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
