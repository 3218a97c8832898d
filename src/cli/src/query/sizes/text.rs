//! The tables and the summary of `leasehold sizes`.

use std::io::{self, Write};
use std::time::Duration;

use leasehold_daemon::server::api::Formats;
use leasehold_format::codec::Format;
use leasehold_metadata::catalog::duration::millis_text;
use leasehold_metadata::records::SizeRow;
use leasehold_metadata::records::sizes::{RangeEnd, SizeBucket, SizeReport, SizeSummary};

use crate::output::{
    Table, bytes, count, counted, decimal, fraction_of_naive, renewals_among_them, short_duration,
    sizes_by_format, table, utc, utc_seconds,
};

const LINE_WIDTH: usize = 80;

/// A line becomes longer than [`LINE_WIDTH`] rather than its bar shorter than this.
const MIN_BAR_WIDTH: usize = 4;

/// Writes a table of single rows and an empty line, or nothing.
pub(super) fn write_rows(out: &mut impl Write, rows: &[SizeRow], wide: bool) -> io::Result<()> {
    if rows.is_empty() {
        return Ok(());
    }
    Table::of(rows)
        .right("revision", |row| row.revision.to_string())
        .only_if(wide)
        .left("time (UTC)", |row| {
            if wide {
                utc(row.time)
            } else {
                utc_seconds(row.time)
            }
        })
        .left("cause", |row| row.cause.clone())
        .only_if(wide)
        .right("leases", |row| count(row.leases))
        .right("changed", |row| count(row.changed))
        .left("record", |row| {
            if row.is_delta() {
                "delta".to_owned()
            } else {
                "snapshot".to_owned()
            }
        })
        .left("format", |row| row.format.clone())
        .only_if(wide)
        .right("bytes", |row| count(row.stored_bytes))
        .right("naive bytes", |row| count(row.naive_bytes))
        .only_if(wide)
        .right("of naive", |row| {
            fraction_of_naive(row.stored_bytes, row.naive_bytes)
        })
        .write(out)?;
    writeln!(out)
}

/// Writes a table of buckets and an empty line, or nothing.
pub(super) fn write_buckets(
    out: &mut impl Write,
    report: &SizeReport,
    wide: bool,
) -> io::Result<()> {
    let buckets = &report.buckets;
    if buckets.is_empty() {
        return Ok(());
    }
    let time_width = match report.by_ms {
        by if by.is_multiple_of(86_400_000) => "2026-03-20".len(),
        by if by.is_multiple_of(60_000) => "2026-03-20 09:46".len(),
        by if by.is_multiple_of(1_000) => "2026-03-20 09:46:40".len(),
        _ => usize::MAX,
    };
    let table = Table::of(buckets)
        .left("from (UTC)", |bucket| {
            utc(bucket.from_ms).chars().take(time_width).collect()
        })
        .right("batches", |bucket| count(bucket.batches))
        .right("leases", |bucket| count(bucket.leases))
        .right("stored", |bucket| size(bucket.stored_bytes))
        .right("naive", |bucket| size(bucket.naive_bytes))
        .right("largest", |bucket| size(bucket.largest_bytes))
        .right("bookkeeping", |bucket| size(bucket.bookkeeping_bytes))
        .only_if(wide);
    let used = table.text().lines().map(str::len).max().unwrap_or(0);
    let bar_width = LINE_WIDTH.saturating_sub(used + 2).max(MIN_BAR_WIDTH);
    // Bytes per time, because merged buckets can be wider than the others.
    let width = |bucket: &SizeBucket| bucket.to_ms.saturating_sub(bucket.from_ms);
    let rate =
        |bucket: &SizeBucket| bucket.stored_bytes as f64 / width(bucket).max(report.by_ms) as f64;
    let highest = buckets.iter().map(rate).fold(f64::MIN_POSITIVE, f64::max);
    let table = table.left("", |bucket| bar(rate(bucket) / highest, bar_width));
    table.write(out)?;
    if let Some(last) = buckets.iter().rfind(|bucket| width(bucket) > report.by_ms) {
        writeln!(
            out,
            "Until {} the rows are merged, and a bucket has {}.",
            utc_seconds(report.merged.map_or(last.to_ms, |merged| merged.last_time)),
            millis_text(width(last))
        )?;
    }
    writeln!(out)
}

/// A bar of `fraction` times `width` characters, in eighths of a character.
fn bar(fraction: f64, width: usize) -> String {
    let eighths = (fraction * (8 * width) as f64).ceil() as usize;
    let mut bar = "█".repeat(eighths / 8);
    bar.extend(
        (eighths % 8)
            .checked_sub(1)
            .and_then(|index| "▏▎▍▌▋▊▉".chars().nth(index)),
    );
    bar
}

fn size(number: u64) -> String {
    bytes(number as f64)
}

fn duration(millis: u64) -> String {
    short_duration(Duration::from_millis(millis))
}

/// Writes the summary of at least one batch.
pub(super) fn write_summary(out: &mut impl Write, summary: &SizeSummary) -> io::Result<()> {
    write_totals(out, summary)?;
    write!(out, "\n{}", purposes(summary))?;
    if summary.bytes_by_purpose.snapshots != summary.snapshot_bytes {
        writeln!(
            out,
            "Without deltas each batch is a snapshot, and counts for what it has changed."
        )?;
    }
    if let (Some(first), Some(last)) = (summary.first, summary.last) {
        write!(out, "\n{}", ends(first, last))?;
    }
    writeln!(out)?;
    write_rates(out, summary)
}

/// Writes the size of the present leases in three formats, after an empty line.
pub(super) fn write_formats(out: &mut impl Write, formats: &Formats) -> io::Result<()> {
    let sizes = Format::COMPARED.into_iter().map(|format| {
        let size = formats.bytes.get(format.name());
        (format.name(), size.copied().flatten())
    });
    let leases = counted(formats.leases, "lease");
    let sizes = sizes_by_format(sizes);
    writeln!(out, "\nthe latest batch, whole, with {leases}:\n{sizes}")
}

/// Writes what the sizes include, after an empty line. `disk_bytes` is the size of the store's directory, if it is known.
pub(super) fn write_disk(out: &mut impl Write, disk_bytes: Option<u64>) -> io::Result<()> {
    writeln!(
        out,
        "\nThese are bytes of keys and values; a store writes more than that to its disk."
    )?;
    if let Some(disk_bytes) = disk_bytes {
        writeln!(
            out,
            "sled writes a whole batch less than twice, and about 1 kB for a small delta.\n\
             The directory takes {} now, with its history and space for reuse.",
            size(disk_bytes)
        )?;
    }
    Ok(())
}

fn write_totals(out: &mut impl Write, summary: &SizeSummary) -> io::Result<()> {
    let times = summary.first_time.zip(summary.last_time);
    let batches = format!(
        "{} in {}, {}",
        counted(summary.rows, "batch"),
        duration(times.map_or(0, |(first, last)| last.saturating_sub(first))),
        renewals_among_them(summary.renewals),
    );
    match summary
        .longest_renewal_gap_ms
        .map(|gap| format!("at most {} apart", duration(gap)))
    {
        None => writeln!(out, "{batches}")?,
        Some(gap) if batches.len() + 2 + gap.len() > LINE_WIDTH => {
            writeln!(out, "{batches},\n{gap}")?;
        }
        Some(gap) => writeln!(out, "{batches}, {gap}")?,
    }
    let records = [
        (summary.snapshots, "snapshot", summary.snapshot_bytes),
        (summary.deltas, "delta", summary.delta_bytes),
    ];
    let records = records.into_iter().filter(|(count, ..)| *count > 0);
    let records =
        records.map(|(count, name, bytes)| format!("{} in {}", size(bytes), counted(count, name)));
    writeln!(out, "stored: {}", records.collect::<Vec<_>>().join(", "))?;
    let bookkeeping = size(summary.bookkeeping_bytes);
    writeln!(out, "  and {bookkeeping} in keys, size rows and heartbeats")?;
    writeln!(
        out,
        "in the naive format: {}{}",
        size(summary.naive_bytes),
        match summary.ratio {
            Some(ratio) => format!(
                ", {} times as much as all that was stored",
                decimal(ratio, 1)
            ),
            None => String::new(),
        }
    )
}

fn purposes(summary: &SizeSummary) -> String {
    let parts = summary.bytes_by_purpose;
    let total = summary
        .stored_bytes
        .saturating_add(summary.bookkeeping_bytes);
    let rows = [
        ("renewals", parts.renewals),
        ("snapshots", parts.snapshots),
        ("changes of holders", parts.holder_changes),
        ("new and dropped tables", parts.tables),
        ("keys, size rows and heartbeats", parts.bookkeeping),
        ("total", total),
    ];
    let rows = rows.map(|(name, bytes)| {
        let percent = 100.0 * bytes as f64 / total.max(1) as f64;
        vec![name.to_owned(), size(bytes), format!("{percent:.1} %")]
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
        per_lease("bytes per lease in a snapshot", whole),
        per_lease("bytes per lease, naive", naive),
    ];
    table(&["", "first", "last"], rows.into_iter().flatten())
}

fn write_rates(out: &mut impl Write, summary: &SizeSummary) -> io::Result<()> {
    let bookkeeping = summary.bookkeeping_bytes as f64 / summary.rows.max(1) as f64;
    match (
        summary.rate_period_ms,
        summary.batches_per_day,
        summary.stored_bytes_per_day,
        summary.naive_bytes_per_day,
    ) {
        (Some(period), Some(batches), Some(stored), Some(naive)) => writeln!(
            out,
            "per day, at the rate of these {}:\n\
             {} for records, and {} for keys, size rows and heartbeats\n\
             {} in the naive format",
            duration(period),
            bytes(stored),
            bytes(batches * bookkeeping),
            bytes(naive)
        ),
        _ => writeln!(
            out,
            "per day: needs the batches of at least a minute, such as --since 1h"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::assert_fits_80_columns;

    #[test]
    fn default_tables_fit_80_columns() {
        let rows = (0..3_u64).map(|index| SizeRow {
            revision: 87_654_321 + index,
            time: 1_774_000_000_123 + index * 2_500_000_000,
            cause: "renewal+grant+publish+deny+remove".to_owned(),
            leases: 1_000_000,
            changed: 1_000_000,
            changed_for_tables: 1_000,
            format: "compact-v1-tables-only".to_owned(),
            is_snapshot: false,
            stored_bytes: 177_920_194 - 177_920_172 * (index % 2),
            naive_bytes: 177_920_194,
            bookkeeping_bytes: 72,
        });
        let rows: Vec<_> = rows.collect();
        let summary = SizeSummary {
            rows: 12_614_400,
            renewals: 12_614_400,
            ..SizeSummary::of(&rows)
        };
        let bucket = SizeBucket {
            from_ms: 1_774_000_200_000,
            to_ms: 1_774_000_800_000,
            batches: 34_560,
            leases: 1_000_000,
            stored_bytes: 177_920_194,
            naive_bytes: 177_920_194_000,
            largest_bytes: 177_920_194,
            bookkeeping_bytes: 2_488_320,
        };
        let mut text = Vec::new();
        write_rows(&mut text, &rows, false).unwrap();
        write_summary(&mut text, &summary).unwrap();
        write_disk(&mut text, Some(177_920_194_000)).unwrap();
        for by_ms in [30_000, 3_600_000, 86_400_000] {
            let report = SizeReport {
                by_ms,
                buckets: vec![bucket],
                summary: summary.clone(),
                merged: None,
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
