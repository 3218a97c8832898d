//! `leasehold sizes`: prints the size of each stored batch.

use std::io::{self, Write};
use std::time::Duration;

use clap::Args;

use crate::cli::output::{
    CommandError, Table, bytes, count, counted, decimal, fraction_of_naive, print_with,
    renewals_among_them, short_duration, stdout_is_terminal, utc, utc_seconds, write_json_array,
};
use crate::cli::query::{Client, Source, SourceArgs, read_error};
use crate::daemon::imported::ImportedCluster;
use crate::placement::record::SizeRow;
use crate::placement::record::sizes;
use crate::server::api::Batches;

/// Rows on a terminal without `--last` or `--since`.
const MAX_TERMINAL_ROWS: usize = 20;

/// Show the size of each stored batch
///
/// Prints one row per batch, also for batches of earlier runs. Queries the instance that runs on
/// the data directory. If there is none, reads the directory itself. Without --last and --since, a
/// terminal shows the last 20 rows, and a pipe or file gets all rows.
///
/// A snapshot has all leases, a delta the changes since the previous batch. "changed" counts the
/// leases that changed other than by being prolonged. "of naive" compares the stored bytes with the
/// naive format. The sums and the rates per day are those of the rows that are shown.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    leasehold sizes --last 100\n  \
    leasehold sizes --since 1h --csv > sizes.csv\n  \
    leasehold sizes --url http://127.0.0.1:7117 --json")]
pub(crate) struct Sizes {
    #[command(flatten)]
    source: SourceArgs,
    /// Show the newest N rows
    #[arg(
        long,
        value_name = "N",
        conflicts_with = "since",
        value_parser = clap::value_parser!(u64).range(1..=1_000_000)
    )]
    last: Option<u64>,
    /// Show the newest row and the rows up to this time before it, for example 90s, 1h or 2d
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration)]
    since: Option<Duration>,
    /// Show more columns: revision, cause, format and size in the naive format
    #[arg(long, conflicts_with_all = ["json", "csv"])]
    wide: bool,
    /// Print JSON
    #[arg(long, conflicts_with = "csv")]
    json: bool,
    /// Print comma-separated values
    #[arg(long)]
    csv: bool,
}

impl Sizes {
    pub(crate) fn run(self) -> Result<(), CommandError> {
        let is_table = !self.json && !self.csv;
        let is_unlimited = self.last.is_none() && self.since.is_none();
        let shorten = is_table && is_unlimited && stdout_is_terminal();
        let last = match self.last {
            Some(last) => Some(usize::try_from(last).unwrap_or(usize::MAX)),
            None => shorten.then_some(MAX_TERMINAL_ROWS),
        };
        let since = (self.since).map(|it| u64::try_from(it.as_millis()).unwrap_or(u64::MAX));
        let mut is_imported = false;
        let batches = match self.source.open()? {
            Source::Instance(client) => fetch_rows(&client, last, since)?,
            Source::Store(store) => {
                is_imported = matches!(ImportedCluster::read(&*store), Ok(Some(_)));
                let rows = match since {
                    Some(span) => sizes::read_span(&*store, span),
                    None => sizes::read(&*store, 0, None, last),
                };
                Batches::from(rows.map_err(read_error)?)
            }
        };
        print_with(|out| {
            if self.json {
                print_json(out, &batches)
            } else if self.csv {
                print_csv(out, &batches.rows)
            } else {
                print_table(out, &batches, self.wide)?;
                if is_imported {
                    writeln!(
                        out,
                        "Size rows and heartbeats are leasehold's: Ignite stores none."
                    )?;
                }
                if shorten && batches.rows.len() == MAX_TERMINAL_ROWS {
                    writeln!(
                        out,
                        "\nThese are the last {MAX_TERMINAL_ROWS} batches. Select others with --last N or \
                         --since DURATION."
                    )?;
                }
                Ok(())
            }
        })
    }
}

fn fetch_rows(
    client: &Client,
    last: Option<usize>,
    since: Option<u64>,
) -> Result<Batches, CommandError> {
    const PATH: &str = "/v1/batches";
    /// Maximum number of rows per response.
    const PAGE_SIZE: usize = 10_000;
    if let Some(last) = last
        && last <= PAGE_SIZE
    {
        return client.get(PATH, &[("last", &last.to_string())]);
    }
    let mut next_time = match since {
        None => Some(0),
        Some(span) => {
            let newest: Batches = client.get(PATH, &[("last", "1")])?;
            let newest = newest.summary.last_time.unwrap_or(0);
            Some(newest.saturating_sub(span))
        }
    };
    let mut rows = Vec::new();
    while let Some(since) = next_time {
        let page: Batches = client.get(PATH, &[("since", &since.to_string())])?;
        rows.extend(page.rows);
        next_time = page.next;
    }
    let surplus = rows.len().saturating_sub(last.unwrap_or(usize::MAX));
    rows.drain(..surplus);
    Ok(Batches::from(rows))
}

fn print_json(out: &mut impl Write, batches: &Batches) -> io::Result<()> {
    write!(out, "{{\"rows\":")?;
    write_json_array(out, &batches.rows)?;
    write!(out, ",\"summary\":")?;
    serde_json::to_writer(&mut *out, &batches.summary)?;
    writeln!(out, "}}")
}

fn print_csv(out: &mut impl Write, rows: &[SizeRow]) -> io::Result<()> {
    writeln!(
        out,
        "revision,time,cause,leases,changed,format,stored_bytes,naive_bytes"
    )?;
    for row in rows {
        writeln!(
            out,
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
    Ok(())
}

fn print_table(out: &mut impl Write, batches: &Batches, wide: bool) -> io::Result<()> {
    Table::of(&batches.rows)
        .right("revision", |row| row.revision.to_string())
        .only_if(wide)
        .left("time (UTC)", |row| match wide {
            true => utc(row.time),
            false => utc_seconds(row.time),
        })
        .left("cause", |row| row.cause.clone())
        .only_if(wide)
        .right("leases", |row| count(row.leases))
        .right("changed", |row| count(row.changed))
        .left("record", |row| match row.is_delta() {
            true => "delta".to_owned(),
            false => "snapshot".to_owned(),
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
    writeln!(out)?;
    print_summary(out, batches)
}

fn print_summary(out: &mut impl Write, batches: &Batches) -> io::Result<()> {
    let summary = &batches.summary;
    let (Some(first), Some(last)) = (summary.first_time, summary.last_time) else {
        return writeln!(out, "No batch is stored.");
    };
    let duration = |ms| short_duration(Duration::from_millis(ms));
    writeln!(
        out,
        "{} in {}, {}{}",
        counted(summary.rows, "batch"),
        duration(last.saturating_sub(first)),
        renewals_among_them(summary.renewals),
        match summary.longest_renewal_gap_ms {
            Some(gap) => format!(", at most {} apart", duration(gap)),
            None => String::new(),
        }
    )?;
    let records = [
        (summary.snapshots, "snapshot", summary.snapshot_bytes),
        (summary.deltas, "delta", summary.delta_bytes),
    ];
    let records = records.into_iter().filter(|(count, ..)| *count > 0);
    let records = records
        .map(|(count, name, size)| format!("{} in {}", bytes(size as f64), counted(count, name)));
    writeln!(out, "stored: {}", records.collect::<Vec<_>>().join(", "))?;
    writeln!(
        out,
        "in the naive format: {}{}",
        bytes(summary.naive_bytes as f64),
        match summary.ratio {
            Some(ratio) => format!(", {} times as much", decimal(ratio, 1)),
            None => String::new(),
        }
    )?;
    let total = (summary.stored_bytes).saturating_add(summary.bookkeeping_bytes);
    writeln!(
        out,
        "with keys, size rows and heartbeats: {} per batch",
        bytes(total as f64 / summary.rows.max(1) as f64)
    )?;
    let bookkeeping = summary.bookkeeping_bytes as f64 / summary.rows.max(1) as f64;
    // The rates do not include the first row.
    let has_snapshots = batches.rows.iter().skip(1).any(|row| !row.is_delta());
    match (
        summary.rate_period_ms,
        summary.batches_per_day,
        summary.stored_bytes_per_day,
        summary.naive_bytes_per_day,
    ) {
        (Some(period), Some(batches), Some(stored), Some(naive)) => writeln!(
            out,
            "\nper day, at the rate of these {}:\n\
             {} {} snapshots, and {} for keys, size rows and heartbeats\n\
             {} in the naive format",
            duration(period),
            bytes(stored),
            if has_snapshots { "with" } else { "without" },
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
    use crate::cli::output::assert_fits_80_columns;

    #[test]
    fn default_table_fits_80_columns() {
        let rows = (0..3_u64).map(|index| SizeRow {
            revision: 87_654_321 + index,
            time: 1_774_000_000_123 + index * 2_500_000_000,
            cause: "renewal+grant+publish+deny+remove".to_owned(),
            leases: 1_000_000,
            changed: 1_000_000,
            format: "compact-v1-tables-only".to_owned(),
            stored_bytes: 177_920_194 - 177_920_172 * (index % 2),
            naive_bytes: 177_920_194,
        });
        let batches = Batches::from(rows.collect::<Vec<_>>());
        let mut text = Vec::new();
        print_table(&mut text, &batches, false).unwrap();
        assert_fits_80_columns(&String::from_utf8(text).unwrap());
    }
}
