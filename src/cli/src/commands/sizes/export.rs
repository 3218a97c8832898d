//! The JSON and CSV documents of `leasehold sizes`.

use std::io::{self, Write};

use leasehold_daemon::server::api::Formats;
use leasehold_format::model::time::{ClusterTime, DurationExt};
use leasehold_metadata::records::SizeRecord;
use leasehold_metadata::reports::export as size_records;
use leasehold_metadata::reports::sizes::{SizeBucket, SizeReport};
use serde::Serialize;

use crate::output::{CommandError, print, print_with, write_json_array};

/// Prints size records as JSON or CSV, page by page as they are read.
pub(super) struct RowExport {
    is_json: bool,
    /// The number of size records printed so far.
    pub rows: u64,
}

impl RowExport {
    pub(super) fn begin(is_json: bool) -> Result<Self, CommandError> {
        if is_json {
            print("{\"rows\":[")?;
        } else {
            print(&size_records::csv_header())?;
        }
        Ok(Self { is_json, rows: 0 })
    }

    pub(super) fn write(&mut self, rows: &[SizeRecord]) -> Result<(), CommandError> {
        let is_first_page = self.rows == 0;
        self.rows += rows.len() as u64;
        print_with(|out| {
            if self.is_json {
                size_records::write_json_elements(out, rows, is_first_page)
            } else {
                size_records::write_rows_csv(out, rows)
            }
        })
    }

    /// Ends the document. JSON also gets the buckets of the merged batches, the summary of
    /// `report`, and the result of `formats`.
    pub(super) fn finish(
        self,
        report: &SizeReport,
        merged_buckets: &[SizeBucket],
        formats: impl FnOnce() -> Option<Formats>,
    ) -> Result<(), CommandError> {
        if !self.is_json {
            return Ok(());
        }
        let formats = formats();
        print_with(|out| {
            write!(out, "\n]")?;
            if !merged_buckets.is_empty() {
                write!(out, ",\"merged_buckets\":")?;
                write_json_array(out, merged_buckets)?;
            }
            write_json_end(out, report, formats.as_ref())
        })
    }
}

/// Prints the same JSON as `GET /v1/sizes`, with one bucket per line. The additional field
/// `formats` has the response of `GET /v1/formats`.
pub(super) fn print_report_json(
    report: &SizeReport,
    formats: Option<Formats>,
) -> Result<(), CommandError> {
    print_with(|out| {
        write!(out, "{{\"by_ms\":{},\"buckets\":", report.by.millis())?;
        write_json_array(out, &report.buckets)?;
        if !report.largest.is_empty() {
            write!(out, ",\"largest\":")?;
            write_json_array(out, &report.largest)?;
        }
        write_json_end(out, report, formats.as_ref())
    })
}

fn write_json_end(
    out: &mut impl Write,
    report: &SizeReport,
    formats: Option<&Formats>,
) -> io::Result<()> {
    write_field(out, "formats", &formats)?;
    write_field(out, "summary", &report.summary)?;
    write_field(out, "start_ms", &report.start.map(ClusterTime::millis))?;
    if let Some(merged) = &report.merged {
        write_field(out, "merged", merged)?;
    }
    if let Some(damaged) = &report.damaged {
        write_field(out, "damaged", damaged)?;
    }
    writeln!(out, "}}")
}

fn write_field(out: &mut impl Write, name: &str, value: &impl Serialize) -> io::Result<()> {
    write!(out, ",\"{name}\":{}", serde_json::to_string(value)?)
}
