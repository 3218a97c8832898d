//! Measures renewals on sled, each strategy in a new temporary directory.

use std::path::Path;

use serde_json::{Value, json};

use crate::cli::live;
use crate::cli::output::{
    CommandError, StatusLineGuard, Table, count, counted, decimal, print, print_json, print_message,
};
use crate::cli::store_bench::OutputFormat;
use crate::cli::store_bench::batch::{BatchStrategy, DEFAULT_STRATEGY, make_batch};
use crate::cli::store_bench::measurement::{Abort, RunLength, StopSignal, WriteLatency, millis};
use crate::daemon::clock::monotonic as now;
use crate::metastorage::sled::{SledOptions, SledStore};
use crate::model::workload::RENEWAL_INTERVAL_MS;

struct SledResult {
    leases: u32,
    id: String,
    name: String,
    /// Or why the store refuses the batch.
    cost: Result<SledCost, String>,
}

struct SledCost {
    renewals: u64,
    /// Mean size of a record.
    stored_bytes: u64,
    latency: WriteLatency,
}

/// Measures all strategies with each number of leases below `parent`, and prints the report.
pub(crate) fn run(
    parent: &Path,
    numbers_of_leases: &[u32],
    length: RunLength,
    format: OutputFormat,
) -> Result<(), CommandError> {
    let (runtime, signals) = live::start_runtime(1)?;
    let stop = runtime.block_on(async { StopSignal::on_signals(signals) });
    let progress = live::progress_bar("{wide_msg}");
    let _status_line = StatusLineGuard::new(&progress);
    let mut results = Vec::new();
    for &leases in numbers_of_leases {
        for strategy in BatchStrategy::all(&make_batch(leases as usize)) {
            let (id, name) = strategy.id_and_name();
            let subject = format!("{}, {name}", counted(leases.into(), "lease"));
            match progress.is_hidden() {
                true => print_message(&subject),
                false => progress.set_message(subject),
            }
            let cost = match measure(parent, strategy, length, &stop) {
                Err(Abort::Unsupported(why)) => Err(why),
                cost => Ok(cost?),
            };
            results.push(SledResult {
                leases,
                id,
                name,
                cost,
            });
        }
    }
    progress.finish_and_clear();
    match format {
        OutputFormat::Json => print_json(&to_json(&results)),
        OutputFormat::Table { wide } => print(&to_text(&results, wide)),
    }
}

fn measure(
    parent: &Path,
    mut strategy: BatchStrategy,
    length: RunLength,
    stop: &StopSignal,
) -> Result<SledCost, Abort> {
    let directory = tempfile::TempDir::with_prefix_in("leasehold-bench-", parent);
    let directory = directory.map_err(|error| {
        let (parent, why) = (parent.display(), error.kind());
        Abort::Failed(format!(
            "can't create a directory in {parent} ({why}): choose another one with --dir"
        ))
    })?;
    let mut options = SledOptions::create_if_missing();
    options.log_small_commits = true;
    let store = SledStore::open(&directory, options)?;
    strategy.write_first(&store)?;
    let (mut times, mut bytes, begin) = (Vec::new(), 0, now());
    while !length.is_reached(times.len(), begin, bytes) {
        stop.check()?;
        let renewal = now();
        bytes += strategy.write_renewal(&store)?;
        times.push(renewal.elapsed());
    }
    strategy.read_back(&store)?;
    let renewals = times.len() as u64;
    Ok(SledCost {
        renewals,
        stored_bytes: bytes / renewals.max(1),
        latency: WriteLatency::of(&mut times),
    })
}

/// Has the structure of the report for etcd.
fn to_json(results: &[SledResult]) -> Value {
    let way = |result: &SledResult| match &result.cost {
        Err(why) => json!({"way": result.id, "unfit": why}),
        Ok(cost) => json!({
            "way": result.id,
            "renewals": cost.renewals,
            "keeps_up": cost.latency.keeps_up,
            "renewal": {
                "stored_bytes": cost.stored_bytes,
                "median_ms": millis(cost.latency.p50),
                "p99_ms": millis(cost.latency.p99),
            },
        }),
    };
    let runs = results.chunk_by(|a, b| a.leases == b.leases).map(|run| {
        let ways: Vec<_> = run.iter().map(way).collect();
        json!({"leases": run.first().map(|it| it.leases), "ways": ways})
    });
    let defaults = results.iter().filter(|it| it.id == DEFAULT_STRATEGY);
    let largest = defaults.max_by_key(|it| it.leases);
    json!({
        "complete": true,
        "interval_ms": RENEWAL_INTERVAL_MS,
        "runs": runs.collect::<Vec<_>>(),
        "write_latency_us": largest.and_then(|it| Some(it.cost.as_ref().ok()?.latency)),
    })
}

fn to_text(results: &[SledResult], wide: bool) -> String {
    let cell = |format: fn(&SledCost) -> String| {
        move |result: &SledResult| result.cost.as_ref().map_or(String::new(), format)
    };
    let mut text = Table::of(results)
        .right("leases", |result| count(result.leases.into()))
        .left("", |result| result.name.clone())
        .right("renewals", cell(|it| count(it.renewals)))
        .only_if(wide)
        .right("bytes", cell(|it| count(it.stored_bytes)))
        .right("median ms", cell(|it| decimal(millis(it.latency.p50), 2)))
        .right("p99 ms", cell(|it| decimal(millis(it.latency.p99), 2)))
        .right("max ms", cell(|it| decimal(millis(it.latency.max), 2)))
        .text();
    text.push_str("\nEach renewal is encoded, written and synced to disk.\n");
    let refusals = results.iter().filter_map(|it| it.cost.as_ref().err());
    text.extend(refusals.map(|why| format!("Not measured: {why}\n")));
    text
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::cli::output::assert_fits_80_columns;

    fn result(leases: u32, id: &str, step_ms: u64) -> SledResult {
        let times = (1..=200).map(|step| Duration::from_millis(step * step_ms));
        let latency = WriteLatency::of(&mut times.collect::<Vec<_>>());
        SledResult {
            leases,
            id: id.to_owned(),
            name: "one batch, layout delta".to_owned(),
            cost: Ok(SledCost {
                renewals: 200,
                stored_bytes: 60_000_000,
                latency,
            }),
        }
    }

    #[test]
    fn write_latency_is_that_of_the_default_layout_with_most_leases() {
        let results = [
            result(9, DEFAULT_STRATEGY, 1),
            result(9, "batch-naive", 2),
            result(5, DEFAULT_STRATEGY, 3),
        ];
        let expected = json!({"p50": 100_000, "p99": 198_000, "max": 200_000});
        assert_eq!(to_json(&results)["write_latency_us"], expected);
    }

    #[test]
    fn default_table_fits_80_columns() {
        assert_fits_80_columns(&to_text(&[result(1_000_000, "", 100)], false));
    }
}
