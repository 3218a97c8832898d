//! `leasehold store-bench`: measures the cost of storing lease renewals in sled or etcd.
//!
//! `daemon/store_bench.rs` times the renewals, once for each number of leases and each format.
//! `plan` and `check` can read the JSON report as their `--store-latency`.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use clap::Args;
use leasehold_daemon::data_directory::check_outside_store;
use leasehold_daemon::store_bench::{self, BenchError, Cost, Target, WriteLatency};
use leasehold_format::model::time::DurationExt;
use leasehold_format::model::workload::RENEWAL_INTERVAL_MS;
use leasehold_metadata::records::renewals::{QuietRenewals, RenewalError, make_batch};
use leasehold_text::duration::{self, short_duration};
use leasehold_text::percentile::MIN_SAMPLES_FOR_P99;
use serde::Serialize;

use crate::args::store::BenchTarget;
use crate::output::{
    CommandError, StatusLineGuard, Table, count, counted, decimal, live, paragraph, print,
    print_json, print_message, warn,
};
use crate::signals::{EndSignal, Signals};

/// Measure the cost of lease renewals on your disk or etcd
///
/// The command renews leases as `leasehold run` does, with whole batches in each of the three
/// formats, and then with deltas. Afterwards it reads the leases back and verifies them. For
/// comparison, a cluster with the default timings needs a renewal every 2.5 s.
///
/// With sled, the command writes into temporary directories below --dir. With etcd, it writes keys
/// with the given prefix, which must be unused. It removes the directories and keys at the end, and
/// also after Ctrl-C. etcd keeps the old values until its next history compaction.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  leasehold store-bench --store sled --dir /var/lib/leasehold --json > disk.json
  leasehold store-bench --store etcd://127.0.0.1:2379/bench
  leasehold store-bench --store etcd://10.0.0.1,10.0.0.2/bench --leases 5000
  leasehold store-bench --store etcds://etcd.example/bench --etcd-cacert ca.pem")]
pub(crate) struct StoreBench {
    #[command(flatten)]
    target: BenchTarget,
    /// With sled: a directory on the disk to measure [default: the current directory]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Numbers of leases to measure
    #[arg(
        long,
        value_name = "N,…",
        value_delimiter = ',',
        default_value = "1000,10000,25000",
        value_parser = clap::value_parser!(u32).range(1..=1_000_000)
    )]
    leases: Vec<u32>,
    /// Minimum number of renewals for each row of the report. A 99th percentile needs 100
    #[arg(
        long,
        value_name = "N",
        default_value_t = 10,
        value_parser = clap::value_parser!(u32).range(1..=100_000)
    )]
    renewals: u32,
    /// Minimum time to measure each row of the report. A measurement can end earlier once it has
    /// written 8 MiB [default: 250ms with sled, 1s with etcd]
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    time: Option<Duration>,
    /// Also show the number of renewals
    #[arg(long, conflicts_with = "json")]
    wide: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl StoreBench {
    pub(crate) fn run(self) -> Result<(), CommandError> {
        let target = match (self.target.etcd_options()?, self.dir) {
            (None, directory) => {
                let directory = directory.unwrap_or_else(|| ".".into());
                check_outside_store(&directory)?;
                Target::Sled(directory)
            }
            (Some(options), None) => Target::open_etcd(options)?,
            (Some(_), Some(_)) => {
                let why = "--dir requires --store sled";
                return Err(CommandError::Usage(why.to_owned()));
            }
        };
        let stop = Arc::new(OnceLock::new());
        let (runtime, signals) = live::start_runtime(1)?;
        runtime.spawn(stop_on_signal(signals, stop.clone()));
        let bench = store_bench::StoreBench {
            target,
            min_renewals: self.renewals,
            min_time: self.time,
            is_stopped: &|| stop.get().is_some(),
        };
        let progress = live::progress_bar("{wide_msg}");
        let _status_line = StatusLineGuard::new(&progress);
        let mut rows = Vec::new();
        for &leases in &self.leases {
            for renewals in QuietRenewals::all(&make_batch(leases as usize)) {
                let (id, name) = renewals.id_and_name();
                let subject = format!("{}, {name}", counted(leases.into(), "lease"));
                if progress.is_hidden() {
                    print_message(&subject);
                } else {
                    progress.set_message(subject);
                }
                let is_default = renewals.is_default();
                let cost = bench.measure(renewals);
                if let Err(BenchError::Cleanup { prefix, .. }) = &cost {
                    warn(format_args!(
                        "can't remove all written keys: use `etcdctl del --prefix {prefix}/`"
                    ));
                }
                if let Some(signal) = stop.get() {
                    return Err(CommandError::Stopped(*signal));
                }
                let cost = match cost {
                    Err(BenchError::Renewal(RenewalError::Refused(why))) => Err(why),
                    cost => Ok(cost?),
                };
                rows.push(Row {
                    leases,
                    id,
                    name,
                    is_default,
                    cost,
                });
            }
        }
        progress.finish_and_clear();
        if self.json {
            print_json(&Report::of(&rows))
        } else {
            print(&to_text(&rows, self.wide))
        }
    }
}

impl From<BenchError> for CommandError {
    fn from(error: BenchError) -> Self {
        Self::Failed(error.to_string())
    }
}

/// Sets `stop` at the first signal. The second one ends the process without removing the data.
async fn stop_on_signal(mut signals: Signals, stop: Arc<OnceLock<EndSignal>>) {
    let signal = signals.wait().await;
    print_message(&format!("{signal}: removing all written keys"));
    let _ = stop.set(signal);
    let signal = signals.wait().await;
    print_message("ended before all written keys were removed");
    signal.exit()
}

/// The result for one number of leases, format and layout.
struct Row {
    leases: u32,
    id: String,
    name: String,
    is_default: bool,
    /// The measured cost, or the reason why the store refused the batch.
    cost: Result<Cost, String>,
}

fn millis(time: Duration) -> f64 {
    time.micros() as f64 / 1e3
}

fn time_text(time: Option<Duration>) -> String {
    time.map_or("-".to_owned(), |time| decimal(millis(time), 2))
}

/// The output of `--json`.
#[derive(Serialize)]
struct Report<'a> {
    interval_ms: u64,
    runs: Vec<Run<'a>>,
    /// The latency of the default layout with the most leases.
    write_latency_us: Option<&'a WriteLatency>,
}

/// The rows for one number of leases.
#[derive(Serialize)]
struct Run<'a> {
    leases: u32,
    ways: Vec<Way<'a>>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum Way<'a> {
    Refused {
        way: &'a str,
        unfit: &'a str,
    },
    Measured {
        way: &'a str,
        renewals: u64,
        keeps_up: bool,
        renewal: Renewal,
    },
}

#[derive(Serialize)]
struct Renewal {
    stored_bytes: u64,
    median_ms: f64,
    p99_ms: Option<f64>,
    max_ms: f64,
}

impl<'a> Report<'a> {
    fn of(rows: &'a [Row]) -> Self {
        let way = |row: &'a Row| match &row.cost {
            Err(unfit) => Way::Refused {
                way: &row.id,
                unfit,
            },
            Ok(cost) => Way::Measured {
                way: &row.id,
                renewals: cost.renewals,
                keeps_up: cost.keeps_up,
                renewal: Renewal {
                    stored_bytes: cost.stored_bytes,
                    median_ms: millis(cost.latency.p50),
                    p99_ms: cost.latency.p99.map(millis),
                    max_ms: millis(cost.latency.max),
                },
            },
        };
        let runs = rows.chunk_by(|a, b| a.leases == b.leases).map(|run| Run {
            leases: run[0].leases,
            ways: run.iter().map(way).collect(),
        });
        let defaults = rows.iter().filter(|row| row.is_default);
        let largest = defaults.max_by_key(|row| row.leases);
        Self {
            interval_ms: RENEWAL_INTERVAL_MS,
            runs: runs.collect(),
            write_latency_us: largest.and_then(|row| Some(&row.cost.as_ref().ok()?.latency)),
        }
    }
}

fn to_text(rows: &[Row], wide: bool) -> String {
    let cell = |format: fn(&Cost) -> String| {
        move |row: &Row| row.cost.as_ref().map_or(String::new(), format)
    };
    let costs = || rows.iter().flat_map(|row| &row.cost);
    let table = Table::of(rows)
        .right("leases", |row| count(row.leases.into()))
        .left("", |row| row.name.clone())
        .right("renewals", cell(|cost| count(cost.renewals)))
        .only_if(wide)
        .right("bytes", cell(|cost| count(cost.stored_bytes)))
        .right("median ms", cell(|cost| time_text(Some(cost.latency.p50))))
        .right("p99 ms", cell(|cost| time_text(cost.latency.p99)))
        .only_if(costs().any(|cost| cost.latency.p99.is_some()))
        .right("max ms", cell(|cost| time_text(Some(cost.latency.max))))
        .text();

    let mut text = describe_problems(rows) + &table;
    text.push_str("\nEach renewal is encoded, written and synced to disk.\n");
    if costs().any(|cost| cost.latency.p99.is_none()) {
        text += &format!(
            "To get a 99th percentile in each row, use --renewals {MIN_SAMPLES_FOR_P99}.\n"
        );
    }
    let refusals = rows.iter().filter_map(|row| row.cost.as_ref().err());
    text.extend(refusals.map(|why| format!("Not measured: {why}\n")));
    text
}

/// The paragraph that precedes the table if the store is too slow, or refuses a batch. Otherwise
/// empty.
fn describe_problems(rows: &[Row]) -> String {
    let total = counted(rows.len() as u64, "case");
    let mut sentences = Vec::new();
    let costs = rows.iter().flat_map(|row| &row.cost);
    if let slow @ 1.. = costs.filter(|cost| !cost.keeps_up).count() {
        sentences.push(format!(
            "The store is TOO SLOW in {slow} of {total}: the mean renewal takes longer than the {} \
             between two renewals.",
            short_duration(Duration::from_millis(RENEWAL_INTERVAL_MS))
        ));
    }
    if let refused @ 1.. = rows.iter().filter(|row| row.cost.is_err()).count() {
        sentences.push(format!(
            "The store REFUSES the batch in {refused} of {total}."
        ));
    }
    if sentences.is_empty() {
        return String::new();
    }
    paragraph(&sentences.join(" ")) + "\n"
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::output::assert_fits_80_columns;

    fn row(leases: u32, is_default: bool, step_ms: u64) -> Row {
        let times = (1..=200).map(|step| Duration::from_millis(step * step_ms));
        Row {
            leases,
            id: String::new(),
            name: "one batch, layout delta".to_owned(),
            is_default,
            cost: Ok(Cost::new(times.collect(), 200 * 60_000_000)),
        }
    }

    #[test]
    fn write_latency_is_that_of_the_default_layout_with_most_leases() {
        let rows = [row(9, true, 1), row(9, false, 2), row(5, true, 3)];
        let expected = json!({"p50": 100_000, "p99": 198_000, "max": 200_000});
        assert_eq!(json!(Report::of(&rows))["write_latency_us"], expected);
    }

    #[test]
    fn few_renewals_give_no_p99() {
        let mut rows = [row(9, true, 1)];
        assert!(to_text(&rows, false).contains("p99"));
        rows[0].cost = Ok(Cost::new(vec![Duration::from_millis(1); 99], 0));
        assert!(!to_text(&rows, false).contains("p99"));
        assert!(json!(Report::of(&rows))["runs"][0]["ways"][0]["renewal"]["p99_ms"].is_null());
    }

    #[test]
    fn slow_store_is_named_first() {
        let text = to_text(&[row(9, true, 1), row(9, false, 100)], false);
        assert!(
            text.starts_with("The store is TOO SLOW in 1 of 2"),
            "{text}"
        );
    }

    #[test]
    fn default_table_fits_80_columns() {
        assert_fits_80_columns(&to_text(&[row(1_000_000, true, 100)], false));
    }
}
