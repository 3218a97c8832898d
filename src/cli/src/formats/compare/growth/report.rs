//! [`Growth`]: the measurements of one workload with several numbers of leases, as text, CSV and JSON.

use std::collections::BTreeSet;

use leasehold_compare::formats::{Entry, FormatTimes, FormatVariant};
use leasehold_compare::rounds::Rounds;
use leasehold_compare::scaled::{PARTITIONS_PER_TABLE, with_leases};
use leasehold_format::model::workload::Workload;
use serde_json::{Value, json};

use crate::formats::compare::ratios::Ratios;
use crate::formats::compare::times::{busy_warning, micros_json};
use crate::live::progress_bar;
use crate::output::{CommandError, Context, StatusLineGuard, count, counted, rounded_time, table};

/// The names of the columns of [`Growth::table_rows`].
pub(super) const HEADER: [&str; 8] = [
    "format", "leases", "bytes", "smaller", "encode", "faster", "decode", "faster",
];

const CSV_HEADER: &str = "leases,format,bytes,encode_min_us,encode_median_us,encode_p99_us,\
    decode_min_us,decode_median_us,decode_p99_us,rounds,machine_was_busy\n";

/// The result of one format with one number of leases.
pub(super) struct Point {
    pub leases: u32,
    pub variant: FormatVariant,
    pub entry: Entry,
    rounds: Rounds,
}

/// The results of all batches.
pub(super) struct Growth {
    workload: Workload,
    /// Ascending by leases, and then in the order of [`FormatVariant::COMPARED`].
    pub points: Vec<Point>,
}

impl Growth {
    /// Measures one batch after the other, so that only one is in memory.
    pub(crate) fn measure(
        workload: Workload,
        lease_counts: &BTreeSet<u32>,
    ) -> Result<Self, CommandError> {
        let bar = progress_bar("{msg} {wide_bar} {percent:>3} %");
        bar.set_length(100);
        let _status_line = StatusLineGuard::new(&bar);
        let mut points = Vec::new();
        for (index, &leases) in lease_counts.iter().enumerate() {
            let name = counted(leases.into(), "lease");
            bar.set_position(0);
            bar.set_message(format!("{} of {}: {name}", index + 1, lease_counts.len()));
            // The bar limits its rate of drawing, and the first round of a large batch is seconds away.
            bar.force_draw();
            let batch = with_leases(workload, leases);
            let on_progress = &mut |done| bar.set_position((done * 100.0) as u64);
            let times =
                FormatTimes::measure(&batch, FormatVariant::COMPARED.into(), None, on_progress);
            for (variant, result) in times.entries {
                points.push(Point {
                    leases,
                    variant,
                    entry: result.context(&name)?,
                    rounds: times.rounds,
                });
            }
        }
        Ok(Self { workload, points })
    }

    /// The points of each number of leases. The first one is that of `naive`.
    fn batches(&self) -> impl Iterator<Item = &[Point]> {
        self.points.chunk_by(|a, b| a.leases == b.leases)
    }

    pub(crate) fn title(&self) -> String {
        format!(
            "The generated workload {}, in tables of {PARTITIONS_PER_TABLE} partitions.",
            self.workload
        )
    }

    /// Says what the times and the ratios are.
    pub(crate) fn note(&self) -> String {
        let counts = self.points.iter().map(|point| point.rounds.count);
        let fewest = counts.clone().min().unwrap_or_default();
        let most = counts.max().unwrap_or_default();
        let rounds = if fewest == most {
            most.to_string()
        } else {
            format!("{fewest} to {most}")
        };
        format!("The times are medians of {rounds} rounds. The ratios are relative to naive.")
    }

    /// The warning for the first batch during which the machine was busy.
    pub(crate) fn busy_warning(&self) -> Option<String> {
        self.points
            .iter()
            .find_map(|point| busy_warning(point.rounds))
    }

    /// The cells below [`HEADER`]. An empty row separates the batches.
    pub(crate) fn table_rows(&self) -> Vec<Vec<String>> {
        let mut rows = Vec::new();
        for points in self.batches() {
            let Some(naive) = points.first() else {
                continue;
            };
            if !rows.is_empty() {
                rows.push(Vec::new());
            }
            for point in points {
                let ratios = Ratios::of(point.variant, &point.entry, &naive.entry);
                rows.push(vec![
                    point.variant.name(),
                    count(point.leases.into()),
                    count(point.entry.bytes as u64),
                    ratios.size,
                    rounded_time(point.entry.encode.median),
                    ratios.encode,
                    rounded_time(point.entry.decode.median),
                    ratios.decode,
                ]);
            }
        }
        rows
    }

    pub(crate) fn text(&self) -> String {
        let table = table(&HEADER, self.table_rows());
        format!("{}\n\n{table}\n{}\n", self.title(), self.note())
    }

    pub(crate) fn csv(&self) -> String {
        let mut csv = CSV_HEADER.to_owned();
        for point in &self.points {
            let entry = point.entry;
            csv += &format!("{},{},{}", point.leases, point.variant.name(), entry.bytes);
            for timing in [entry.encode, entry.decode] {
                for seconds in [timing.min, timing.median, timing.p99] {
                    csv += &format!(",{:.3}", seconds * 1e6);
                }
            }
            let was_busy = point.rounds.interference.is_some();
            csv += &format!(",{},{was_busy}\n", point.rounds.count);
        }
        csv
    }

    pub(crate) fn json(&self) -> Value {
        let results = self.points.iter().map(|point| {
            json!({
                "leases": point.leases,
                "format": point.variant.name(),
                "bytes": point.entry.bytes,
                "encode_us": micros_json(point.entry.encode),
                "decode_us": micros_json(point.entry.decode),
                "rounds": point.rounds.count,
                "machine_was_busy": point.rounds.interference.is_some(),
            })
        });
        json!({"workload": self.workload.name(), "results": results.collect::<Value>()})
    }
}
