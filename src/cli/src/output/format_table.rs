//! The table that shows each format both whole and with deltas. `sizes`, its page and the summary
//! of a run share it.

use std::time::Duration;

use leasehold_format::codec::Format;
use leasehold_format::codec::record::header_size;
use leasehold_format::model::time::DurationExt;
use leasehold_metadata::records::sizes::{ByFormat, FormatFigures};
use leasehold_metadata::reports::summary::SizeSummary;
use leasehold_text::duration::{rounded_micros, short_duration};
use leasehold_text::numbers::share;

use crate::output::marks::{UNKNOWN, estimate_mark, marked};
use crate::output::{Table, bytes};

/// A row of the table. Each size of a batch includes the header that the store adds.
#[derive(Default)]
pub(crate) struct FormatRow {
    pub name: &'static str,
    latest: String,
    pub whole: String,
    pub with_deltas: String,
    pub whole_per_day: String,
    pub with_deltas_per_day: String,
    pub encode: String,
    pub decode: String,
}

/// The latest batch in one of the three formats.
#[derive(Clone, Copy)]
pub(crate) struct LatestBatch {
    /// The format, or the variant of it that can store the batch.
    pub format: Format,
    /// The size without a header. `None` if the format can't store the batch.
    pub bytes: Option<u64>,
}

/// The figures of the formats for at least one batch.
pub(crate) struct FormatTable<'a> {
    pub summary: &'a SizeSummary,
    pub latest: Option<ByFormat<LatestBatch>>,
}

impl FormatTable<'_> {
    /// A row for each format, one for the bookkeeping that comes on top of each, and one for all
    /// that was stored.
    pub(crate) fn rows(&self) -> Vec<FormatRow> {
        let summary = self.summary;
        let formats = summary.formats.iter();
        let mut rows: Vec<_> = formats
            .map(|(format, figures)| self.row_of(format, figures))
            .collect();
        let bookkeeping = cell(Some(summary.bookkeeping_bytes as f64), false);
        let per_day = cell(summary.bookkeeping_bytes_per_day, false);
        rows.push(FormatRow {
            name: "bookkeeping",
            whole: bookkeeping.clone(),
            with_deltas: bookkeeping,
            whole_per_day: per_day.clone(),
            with_deltas_per_day: per_day,
            ..FormatRow::default()
        });
        let mut stored = FormatRow {
            name: "stored",
            ..FormatRow::default()
        };
        let (total, per_day) = if self.stores_deltas() {
            (&mut stored.with_deltas, &mut stored.with_deltas_per_day)
        } else {
            (&mut stored.whole, &mut stored.whole_per_day)
        };
        *total = cell(Some(summary.stored_bytes as f64), false);
        *per_day = cell(summary.stored_bytes_per_day, false);
        rows.push(stored);
        rows
    }

    fn row_of(&self, format: Format, figures: &FormatFigures) -> FormatRow {
        let header = header_size(format) as f64;
        let with_headers =
            |bytes: Option<f64>, batches: Option<f64>| Some(bytes? + header * batches?);
        let latest = self.latest.map(|latest| latest[format]);
        let latest_bytes = latest.and_then(|latest| Some(latest.bytes? as f64));
        let whole = figures.bytes.map(|bytes| bytes as f64);
        let whole = with_headers(whole, Some(self.summary.rows as f64));
        let whole_per_day = with_headers(figures.bytes_per_day, self.summary.batches_per_day);
        let with_deltas = figures.bytes_with_deltas.map(|bytes| bytes as f64);
        let time = |micros: Option<f64>| micros.map_or(UNKNOWN.to_owned(), rounded_micros);
        FormatRow {
            name: latest.map_or(format, |latest| latest.format).name(),
            latest: cell(with_headers(latest_bytes, Some(1.0)), false),
            whole: cell(whole, figures.is_estimate),
            with_deltas: cell(with_deltas, figures.is_estimate_with_deltas),
            whole_per_day: cell(whole_per_day, figures.is_estimate),
            with_deltas_per_day: cell(
                figures.bytes_per_day_with_deltas,
                figures.is_estimate_with_deltas,
            ),
            encode: time(figures.encode_us),
            decode: time(figures.decode_us),
        }
    }

    /// Whether the batches had the layout `delta`. After a change of the layout, most of them
    /// decide.
    fn stores_deltas(&self) -> bool {
        let summary = self.summary;
        2 * summary.deltas > summary.rows
            || (summary.deltas > 0 && summary.bytes_by_purpose.snapshots == summary.snapshot_bytes)
    }

    /// The table. It has room for one column per day, which is that of the stored layout, unless it
    /// may be `wide`.
    pub(crate) fn text(&self, wide: bool) -> String {
        let has_rates = self.summary.rate_period.is_some();
        let has_times = self.summary.formats.has_times();
        let [whole_per_day, with_deltas_per_day] = if wide {
            ["whole per day", "with deltas per day"]
        } else {
            ["per day"; 2]
        };
        Table::of(&self.rows())
            .left("", |row| row.name.to_owned())
            .right("latest batch", |row| row.latest.clone())
            .only_if(self.latest.is_some())
            .right("whole", |row| row.whole.clone())
            .right("with deltas", |row| row.with_deltas.clone())
            .right(whole_per_day, |row| row.whole_per_day.clone())
            .only_if(has_rates && (wide || !self.stores_deltas()))
            .right(with_deltas_per_day, |row| row.with_deltas_per_day.clone())
            .only_if(has_rates && (wide || self.stores_deltas()))
            .right("encode", |row| row.encode.clone())
            .only_if(has_times)
            .right("decode", |row| row.decode.clone())
            .only_if(has_times)
            .text()
    }

    /// Says what deltas save with the bookkeeping, which they don't shrink.
    pub(crate) fn describe_deltas(&self) -> String {
        let summary = self.summary;
        if self.stores_deltas() {
            let share = share(summary.bookkeeping_bytes, summary.stored_bytes);
            return format!(
                "Bookkeeping is {share} of the stored bytes, and no format reduces it."
            );
        }
        let mut formats = summary.formats.iter();
        let stored =
            formats.find(|(format, _)| summary.stored_as.iter().any(|name| name == format.name()));
        let Some((format, figures, total)) = stored
            .and_then(|(format, figures)| Some((format, figures, figures.bytes_with_deltas?)))
        else {
            return "Sizes with deltas are known only for the batches of release 0.7.0 and later: \
                    select them with --since."
                .to_owned();
        };
        let per_day = figures
            .bytes_per_day_with_deltas
            .zip(summary.bookkeeping_bytes_per_day);
        let (leases, bookkeeping) =
            per_day.unwrap_or((total as f64, summary.bookkeeping_bytes as f64));
        format!(
            "With deltas, {format} would store {}{}, {} of it bookkeeping.",
            cell(Some(leases + bookkeeping), true),
            if per_day.is_some() { " a day" } else { "" },
            share(bookkeeping as u64, (leases + bookkeeping) as u64)
        )
    }

    /// Says how the rates and the times were found. `wide` is that of [`text`](Self::text).
    pub(crate) fn describe_method(&self, wide: bool) -> String {
        let mut sentences = Vec::new();
        if let Some(period) = self.summary.rate_period {
            let layout = match (wide, self.stores_deltas()) {
                (true, _) => "",
                (false, true) => ", with deltas",
                (false, false) => ", with whole batches",
            };
            let period = round_period(period);
            sentences.push(format!(
                "Per day is the mean of the {period} that the cluster ran{layout}."
            ));
        }
        if self.latest.is_some() && self.stores_deltas() {
            sentences.push("The latest batch is shown whole.".to_owned());
        }
        if self.summary.formats.has_times() {
            sentences.push("Times are medians for a whole batch, without a store.".to_owned());
        }
        sentences.join(" ")
    }
}

fn cell(size: Option<f64>, is_estimate: bool) -> String {
    marked(estimate_mark(is_estimate), size.map(bytes))
}

/// Formats a rounded duration. The first and the last batch of an hour are slightly less than an
/// hour apart, but should be shown as `1h`.
fn round_period(time: Duration) -> String {
    let millis = time.millis();
    let unit = match millis {
        ..1_000 => 1,
        1_000..570_000 => 1_000,
        _ => 60_000,
    };
    let rounded = millis.saturating_add(unit / 2) / unit * unit;
    short_duration(Duration::from_millis(rounded))
}
