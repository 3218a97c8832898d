//! The tables and the summary of `leasehold sizes`.
//!
//! `mod.rs` fetches the figures and chooses what to show. A *bucket* is the sum of all batches in a
//! span of time.

use std::io::{self, Write};
use std::time::Duration;

use leasehold_daemon::server::api::Formats;
use leasehold_format::codec::Format;
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::time::DurationExt;
use leasehold_metadata::records::SizeRecord;
use leasehold_metadata::records::sizes::{ByFormat, CommitFigures, FormatFigures};
use leasehold_metadata::reports::sizes::{DamagedRange, SizeBucket, SizeReport};
use leasehold_metadata::reports::summary::{RangeEnd, SizeSummary};
use leasehold_text::duration::{duration_text, short_duration};
use leasehold_text::numbers::share;

use crate::commands::sizes::peaks::{self, size};
use crate::output::format_table::{FormatTable, LatestBatch};
use crate::output::marks::{estimate_mark, marked};
use crate::output::stored_text::describe_stored;
use crate::output::{
    Table, count, counted, decimal, paragraph, renewals_among_them, table, utc, utc_seconds,
    wrapped_text,
};

const LINE_WIDTH: usize = 80;
const SCREEN_LINES: usize = 24;

/// The bars are left out if the other columns leave less room than this.
const MIN_BAR_WIDTH: usize = 4;

/// Writes an empty line and a table with one line for each size record. Writes nothing if there are
/// none.
pub(super) fn write_rows(out: &mut impl Write, rows: &[SizeRecord], wide: bool) -> io::Result<()> {
    if rows.is_empty() {
        return Ok(());
    }
    let time_text = if wide { utc } else { utc_seconds };
    writeln!(out)?;
    Table::of(rows)
        .right("revision", |row| row.revision.to_string())
        .only_if(wide)
        .left("time (UTC)", |row| time_text(row.time))
        .left("cause", |row| row.cause.clone())
        .only_if(wide)
        .right("leases", |row| count(row.leases))
        .right("changed", |row| count(row.changed))
        .left("record", |row| {
            let kind = if row.is_delta() {
                "delta"
            } else if row.is_snapshot {
                "snapshot"
            } else {
                "batch"
            };
            kind.to_owned()
        })
        .left("format", |row| row.format.clone())
        .only_if(wide)
        .right("record bytes", |row| count(row.record_bytes))
        .only_if(wide)
        .right("stored", |row| size(row.stored_bytes))
        .right("naive", |row| size(row.naive_bytes))
        .right("compact", |row| marked_size(row.formats[Format::Compact]))
        .only_if(wide)
        .right("columnar", |row| marked_size(row.formats[Format::Columnar]))
        .only_if(wide)
        .write(out)
}

/// Writes an empty line and a table with one line for each span of time in the report. Writes
/// nothing if there are none.
pub(super) fn write_buckets(
    out: &mut impl Write,
    report: &SizeReport,
    wide: bool,
) -> io::Result<()> {
    let buckets = &report.buckets;
    if buckets.is_empty() {
        return Ok(());
    }
    let time_width = match report.by.millis() {
        by if by.is_multiple_of(86_400_000) => "2026-03-20".len(),
        by if by.is_multiple_of(60_000) => "2026-03-20 09:46".len(),
        by if by.is_multiple_of(1_000) => "2026-03-20 09:46:40".len(),
        _ => usize::MAX,
    };
    let is_in_most_rows = |figure: fn(CommitFigures) -> Option<f64>| {
        let figures = buckets.iter().filter_map(|bucket| figure(bucket.commits?));
        2 * figures.count() > buckets.len()
    };
    let has_medians = is_in_most_rows(|commits| commits.median_us);
    let has_slowest = is_in_most_rows(|commits| commits.slowest_us);
    let table_with = |has_leases| {
        Table::of(buckets)
            .left("from (UTC)", move |bucket| {
                utc(bucket.from).chars().take(time_width).collect()
            })
            .right("batches", |bucket| count(bucket.batches))
            .only_if(wide)
            .right("leases", |bucket| count(bucket.leases))
            .only_if(has_leases)
            .right("stored", |bucket| size(bucket.stored_bytes))
            .right("naive", |bucket| size(bucket.naive_bytes))
            .right("compact", |bucket| {
                marked_size(bucket.formats[Format::Compact])
            })
            .only_if(wide)
            .right("columnar", |bucket| {
                marked_size(bucket.formats[Format::Columnar])
            })
            .only_if(wide)
            .right("bookkeeping", |bucket| size(bucket.bookkeeping_bytes))
            .only_if(wide)
            .right("largest", |bucket| size(bucket.largest_bytes))
            .right("commit", |bucket| peaks::median_commit(bucket.commits))
            .only_if(has_medians)
            .right("slowest", |bucket| peaks::slowest_commit(bucket.commits))
            .only_if(has_slowest)
    };
    let width_of = |table: &Table<'_, SizeBucket>| {
        let text = table.text();
        let widths = text.lines().map(|line| line.chars().count());
        widths.max().unwrap_or(0)
    };
    let mut table = table_with(true);
    let mut used = width_of(&table);
    if used > LINE_WIDTH && !wide {
        table = table_with(false);
        used = width_of(&table);
    }
    let bar_width = LINE_WIDTH.saturating_sub(used + 2);
    // The bars show bytes per millisecond and not bytes, because old sizes are merged into sums of
    // 10 minutes, which can span more time than the other buckets.
    let rate = |bucket: &SizeBucket| {
        bucket.stored_bytes as f64 / bucket_width(bucket).max(report.by).millis() as f64
    };
    let highest = buckets.iter().map(rate).fold(f64::MIN_POSITIVE, f64::max);
    let table = table.left("", |bucket| bar(rate(bucket) / highest, bar_width));
    let table = table.only_if(bar_width >= MIN_BAR_WIDTH);
    writeln!(out)?;
    table.write(out)?;
    if let Some(note) = describe_wider_buckets(report) {
        writeln!(out, "{note}")?;
    }
    Ok(())
}

/// A note if some lines of the report span more time than `--by` asks for. That happens for old
/// sizes, which are kept only as sums of 10 minutes.
pub(super) fn describe_wider_buckets(report: &SizeReport) -> Option<String> {
    let mut buckets = report.buckets.iter();
    let last = buckets.rfind(|bucket| bucket_width(bucket) > report.by)?;
    Some(format!(
        "Sizes until {} are merged, so buckets there span {}.",
        utc_seconds(report.merged.map_or(last.to, |merged| merged.last_time)),
        duration_text(bucket_width(last))
    ))
}

/// A note that the totals leave out the batches in a time range, because their size records were
/// damaged.
pub(super) fn describe_damage(damaged: DamagedRange) -> String {
    format!(
        "these figures lack batches whose size records were damaged,\nbetween {} and {} UTC",
        utc_seconds(damaged.from),
        utc_seconds(damaged.to)
    )
}

pub(super) fn bucket_width(bucket: &SizeBucket) -> Duration {
    bucket.to - bucket.from
}

/// A bar of `fraction` times `width` characters, in eighths of a character.
fn bar(fraction: f64, width: usize) -> String {
    let eighths = (fraction * (8 * width) as f64).ceil() as usize;
    let mut bar = "█".repeat(eighths / 8);
    if let Some(index) = (eighths % 8).checked_sub(1) {
        bar.extend("▏▎▍▌▋▊▉".chars().nth(index));
    }
    bar
}

/// The size of whole batches in a format, with a mark if it is an estimate.
fn marked_size(figures: FormatFigures) -> String {
    marked(estimate_mark(figures.is_estimate), figures.bytes.map(size))
}

/// The latest batch in the formats of the table.
fn latest_batch(formats: &Formats) -> ByFormat<LatestBatch> {
    let in_format = |format: Format| LatestBatch {
        format,
        bytes: formats.bytes.get(format.name()).copied().flatten(),
    };
    ByFormat::from_fn(|format| {
        let (latest, version_2) = (in_format(format), in_format(Format::CompactV2));
        if format == Format::Compact && latest.bytes.is_none() && version_2.bytes.is_some() {
            version_2
        } else {
            latest
        }
    })
}

/// Writes the headline, the table of formats and the largest of at least one batch, in about 15
/// lines.
pub(super) fn write_result(
    out: &mut impl Write,
    summary: &SizeSummary,
    latest: Option<&Formats>,
    wide: bool,
) -> io::Result<()> {
    let table = FormatTable {
        summary,
        latest: latest.map(latest_batch),
    };
    writeln!(out, "{}\n", describe_stored(summary, "in all"))?;
    write!(out, "{}", table.text(wide))?;
    write!(out, "{}", paragraph(&table.describe_deltas()))?;
    let method = table.describe_method(wide);
    if !method.is_empty() {
        write!(out, "{}", paragraph(&method))?;
    }
    let mut peaks = Vec::from_iter(summary.largest.as_ref().map(peaks::describe_largest));
    peaks.extend(peaks::describe_distribution(summary));
    write!(out, "\n{}", paragraph(&peaks.join(" ")))
}

/// The number of rows for which a screen has room below [`write_result`]. Four of its lines are
/// needed for an empty line, the header of the rows, the marks, and the number of outages.
pub(super) fn rows_on_screen(summary: &SizeSummary) -> u64 {
    let mut result = Vec::new();
    let latest = Formats::of(0, &LeaseBatch::default());
    // Writing to memory can't fail.
    let _ = write_result(&mut result, summary, Some(&latest), false);
    let lines = String::from_utf8_lossy(&result).lines().count();
    SCREEN_LINES.saturating_sub(lines + 4).max(1) as u64
}

/// Writes what `--all` adds, after an empty line. `disk_bytes` is the size of the store's
/// directory, if it is known.
pub(super) fn write_details(
    out: &mut impl Write,
    summary: &SizeSummary,
    disk_bytes: Option<u64>,
) -> io::Result<()> {
    writeln!(out, "\n{}", wrapped_text(&describe_batches(summary)))?;
    if let Some(second) = peaks::describe_busiest_second(summary) {
        write!(out, "{}", paragraph(&second))?;
    }
    if let Some(commits) = summary.commits {
        write!(out, "{}", paragraph(&peaks::describe_commits(commits)))?;
    }
    write!(out, "\n{}", purposes(summary))?;
    if let (Some(first), Some(last)) = (summary.first, summary.last) {
        write!(out, "\n{}", ends(first, last))?;
    }
    let note = "These are bytes of keys and values; a store writes more than that to its disk.";
    writeln!(out, "\n{note}")?;
    if let Some(size) = disk_bytes.map(size) {
        writeln!(
            out,
            "The directory takes {size} now, with its history and space for reuse."
        )?;
    }
    Ok(())
}

fn describe_batches(summary: &SizeSummary) -> String {
    let renewals = renewals_among_them(summary.renewals);
    let mut text = format!("{}, {renewals}", counted(summary.rows, "batch"));
    if let Some(gap) = summary.longest_renewal_gap {
        text += &format!(", at most {} apart", short_duration(gap));
    }
    text.push('.');
    if summary.deltas > 0 {
        text += &format!(
            " {} took {}, and {} took {}.",
            counted(summary.snapshots, "snapshot"),
            size(summary.snapshot_bytes),
            counted(summary.deltas, "delta"),
            size(summary.delta_bytes)
        );
    }
    text
}

fn purposes(summary: &SizeSummary) -> String {
    let parts = summary.bytes_by_purpose;
    let snapshots = if summary.deltas > 0 {
        "snapshots"
    } else {
        "other batches"
    };
    let bookkeeping = "keys, heartbeats, sizes, outages, cluster record";
    let rows = [
        ("renewals", parts.renewals),
        ("changes of holders", parts.holder_changes),
        ("new and dropped tables", parts.tables),
        (snapshots, parts.snapshots),
        (bookkeeping, parts.bookkeeping),
        ("all that was stored", summary.stored_bytes),
    ];
    let rows = rows.map(|(name, bytes)| {
        let share = share(bytes, summary.stored_bytes);
        vec![name.to_owned(), size(bytes), share]
    });
    table(&["written for", "bytes", "share"], rows)
}

fn ends(first: RangeEnd, last: RangeEnd) -> String {
    let leases = vec!["leases".to_owned(), count(first.leases), count(last.leases)];
    let per_lease = |name: &str, values: [Option<f64>; 2]| {
        let [first, last] =
            values.map(|value| value.map_or("-".to_owned(), |value| decimal(value, 2)));
        (values != [None, None]).then(|| vec![name.to_owned(), first, last])
    };
    let whole = [first, last].map(|end| end.bytes_per_lease);
    let naive = [first, last].map(|end| end.naive_bytes_per_lease);
    let rows = [
        Some(leases),
        per_lease("bytes per lease in a whole batch", whole),
        per_lease("bytes per lease, naive", naive),
    ];
    table(&["", "first", "last"], rows.into_iter().flatten())
}

#[cfg(test)]
mod tests {
    use leasehold_format::model::hlc::HybridTimestamp;
    use leasehold_format::model::time::ClusterTime;
    use leasehold_format::model::workload::Workload;
    use leasehold_metadata::records::request::{RecordKind, WriteCause};

    use super::*;
    use crate::output::assert_fits_80_columns;

    #[test]
    fn default_tables_fit_80_columns() {
        let figures = FormatFigures {
            bytes: Some(177_920_194),
            is_estimate: true,
            encode_us: Some(123_456.7),
            decode_us: Some(123_456.7),
            ..FormatFigures::default()
        };
        let cause = WriteCause {
            renewal: true,
            granted: 1_000_000,
            ..WriteCause::default()
        };
        let rows = [(0, RecordKind::Snapshot), (1, RecordKind::Delta)].map(|(index, kind)| {
            let time = HybridTimestamp::new(1_774_000_000_123 + index * 2_500_000_000, 0).unwrap();
            let form = (kind, Format::Columnar);
            let mut row = SizeRecord::new(time, cause, form, 1_000_000, 100, 177_920_194);
            row.set_formats([figures; 3].into());
            row
        });
        let summary = SizeSummary {
            rows: 12_614_400,
            renewals: 12_614_400,
            ..SizeSummary::of(&rows)
        };
        let bucket = SizeBucket {
            from: ClusterTime::from_millis(1_774_000_200_000),
            to: ClusterTime::from_millis(1_774_000_800_000),
            batches: 34_560,
            leases: 1_000_000,
            stored_bytes: 177_920_194,
            naive_bytes: 177_920_194_000,
            largest_bytes: 177_920_194,
            bookkeeping_bytes: 2_488_320,
            record_bytes: 175_431_874,
            formats: summary.formats,
            largest: None,
            commits: Some(CommitFigures {
                median_us: Some(123_456.7),
                median_is_estimate: true,
                slowest_us: Some(123_456.7),
                slowest_time: None,
                slowest_is_lower_bound: true,
            }),
        };
        let mut text = Vec::new();
        write_rows(&mut text, &rows, false).unwrap();
        let latest = Formats::of(1, &Workload::Steady.generate());
        write_result(&mut text, &summary, Some(&latest), false).unwrap();
        write_details(&mut text, &summary, Some(177_920_194_000)).unwrap();
        for by in [30, 3_600, 86_400].map(Duration::from_secs) {
            let report = SizeReport {
                by,
                buckets: vec![bucket.clone()],
                summary: summary.clone(),
                largest: Vec::new(),
                start: None,
                merged: None,
                damaged: None,
            };
            write_buckets(&mut text, &report, false).unwrap();
        }
        assert_fits_80_columns(&String::from_utf8(text).unwrap());
    }

    #[test]
    fn bar_shows_every_size_above_0() {
        let bars = [0.0, 0.001, 0.375, 1.0].map(|fraction| bar(fraction, 4));
        assert_eq!(bars, ["", "▏", "█▌", "████"]);
    }
}
