//! `leasehold store-bench`: measures the cost of storing lease renewals in sled or etcd.
//!
//! It writes renewals to a real store, for each number of leases and each format, and times them.
//! `plan` and `check` can read the JSON report as their `--store-latency`.

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use clap::Args;
use leasehold_daemon::clock::Speed;
use leasehold_daemon::data_directory::check_outside_store;
use leasehold_daemon::recovery::{self, StoreKind};
use leasehold_embed::clock::monotonic as now;
use leasehold_format::model::time::{DurationExt, as_micros};
use leasehold_format::model::workload::RENEWAL_INTERVAL_MS;
use leasehold_metadata::records::renewals::{QuietRenewals, RenewalError, make_batch};
use leasehold_metastorage::store::{Metastorage, Op, Range, StoreError, Transaction};
use leasehold_stores::etcd_options::EtcdOptions;
use leasehold_stores::temporary::TemporaryDirectory;
use leasehold_text::duration;
use leasehold_text::percentile::MIN_SAMPLES_FOR_P99;
use serde::Serialize;
use serde_json::{Value, json};

use crate::args::store::BenchTarget;
use crate::output::{
    CommandError, Context, StatusLineGuard, Table, count, counted, decimal, live, paragraph, print,
    print_json, print_message, short_duration, warn,
};
use crate::signals::{EndSignal, Signals};

/// A measurement may end before its minimum time once it has written this many bytes, because a
/// store keeps all written data until its history is compacted.
const MAX_WRITTEN_BYTES: u64 = 8 << 20;

/// All keys on etcd begin with the user's prefix and then this name. The cleanup removes only such
/// keys, in case another program has started to use the user's prefix.
const BENCH_PREFIX: &str = "store-bench";

/// How many keys the cleanup deletes in one transaction. etcd allows 128 operations by default.
const MAX_DELETES_PER_TRANSACTION: usize = 64;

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
        let etcd = match (self.target.etcd_options()?, &self.dir) {
            (None, _) => None,
            (Some(options), None) => Some(open_unused_prefix(options)?),
            (Some(_), Some(_)) => {
                let why = "--dir requires --store sled";
                return Err(CommandError::Usage(why.to_owned()));
            }
        };
        let stop = Arc::new(OnceLock::new());
        let (runtime, signals) = live::start_runtime(1)?;
        runtime.spawn(stop_on_signal(signals, stop.clone()));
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
                let cost = match &etcd {
                    Some(etcd) => self.measure_on_etcd(etcd, renewals, &stop),
                    None => self.measure_on_sled(renewals, &stop)?,
                };
                if let Some(signal) = stop.get() {
                    return Err(CommandError::Stopped(*signal));
                }
                if let Err(RenewalError::Failed(why)) = cost {
                    return Err(CommandError::Failed(why));
                }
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
            print_json(&to_json(&rows))
        } else {
            print(&to_text(&rows, self.wide))
        }
    }

    fn measure_on_sled(
        &self,
        renewals: QuietRenewals,
        stop: &OnceLock<EndSignal>,
    ) -> Result<Result<Cost, RenewalError>, CommandError> {
        let parent = self.dir.as_deref().unwrap_or(Path::new("."));
        check_outside_store(parent)?;
        let directory = TemporaryDirectory::create_in(parent, "leasehold-bench-");
        let directory = directory.map_err(|error| {
            let parent = parent.display();
            let why = error.kind();
            CommandError::Failed(format!(
                "can't create a directory in {parent} ({why}): choose another one with --dir"
            ))
        })?;
        let store = open(&StoreKind::Sled(directory.path().join("store")))?;
        Ok(self.measure(&*store, renewals, Duration::from_millis(250), stop))
    }

    fn measure_on_etcd(
        &self,
        etcd: &EtcdTarget,
        renewals: QuietRenewals,
        stop: &OnceLock<EndSignal>,
    ) -> Result<Cost, RenewalError> {
        let cost = self.measure(&*etcd.store, renewals, Duration::from_secs(1), stop);
        // Remove the written keys, even if the measurement has failed or was interrupted.
        let Err(error) = delete_all(&*etcd.store) else {
            return cost;
        };
        let prefix = &etcd.prefix;
        warn(format_args!(
            "can't remove all written keys: use `etcdctl del --prefix {prefix}/`"
        ));
        Err(RenewalError::Failed(error.to_string()))
    }

    /// Writes renewals to the store and times each of them. It checks `stop` only between writes,
    /// so that no write is in flight when the caller removes the data.
    fn measure(
        &self,
        store: &dyn Metastorage,
        mut renewals: QuietRenewals,
        default_time: Duration,
        stop: &OnceLock<EndSignal>,
    ) -> Result<Cost, RenewalError> {
        renewals.write_first(store)?;
        let (mut times, mut bytes, begin) = (Vec::new(), 0, now());
        let min_time = self.time.unwrap_or(default_time);
        while stop.get().is_none()
            && (times.len() < self.renewals as usize
                || (begin.elapsed() < min_time && bytes < MAX_WRITTEN_BYTES))
        {
            let start = now();
            bytes += renewals.write_renewal(store)?;
            times.push(start.elapsed());
        }
        renewals.read_back(store)?;
        Ok(Cost::new(times, bytes))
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

fn open(kind: &StoreKind) -> Result<Arc<dyn Metastorage>, CommandError> {
    Ok(recovery::open(kind, Speed::Times(1.0))?.store)
}

/// The part of an etcd that the command writes to.
struct EtcdTarget {
    store: Arc<dyn Metastorage>,
    prefix: String,
}

fn open_unused_prefix(mut options: EtcdOptions) -> Result<EtcdTarget, CommandError> {
    let given = options.address.prefix.clone();
    let prefix = format!("{given}/{BENCH_PREFIX}");
    let first_key = Range {
        limit: Some(1),
        ..Range::default()
    };
    let found = open(&StoreKind::Etcd(Box::new(options.clone())))?.range(&first_key);
    if !found.context("can't read the prefix")?.is_empty() {
        return Err(CommandError::Failed(format!(
            "the prefix {given}/ is in use: choose another one, as in --store \
             etcd://HOST:PORT/PREFIX. If an earlier store-bench was killed, remove its keys with \
             `etcdctl del --prefix {prefix}/`"
        )));
    }
    options.address.prefix.clone_from(&prefix);
    let store = open(&StoreKind::Etcd(Box::new(options)))?;
    Ok(EtcdTarget { store, prefix })
}

fn delete_all(store: &dyn Metastorage) -> Result<(), StoreError> {
    let entries = store.range(&Range::default())?;
    for entries in entries.chunks(MAX_DELETES_PER_TRANSACTION) {
        let deletes = entries.iter().map(|entry| Op::Delete(entry.key.clone()));
        store.invoke(Transaction {
            success: deletes.collect(),
            ..Transaction::default()
        })?;
    }
    Ok(())
}

/// The result for one number of leases, format and layout.
struct Row {
    leases: u32,
    id: String,
    name: String,
    is_default: bool,
    /// The measured cost, or the reason why the store refused the batch.
    cost: Result<Cost, RenewalError>,
}

struct Cost {
    renewals: u64,
    /// The mean number of bytes that one renewal stored.
    stored_bytes: u64,
    latency: WriteLatency,
    /// Whether the mean time is less than the renewal interval.
    keeps_up: bool,
}

/// Durations of renewals.
#[derive(Serialize)]
struct WriteLatency {
    #[serde(with = "as_micros")]
    p50: Duration,
    /// `None` if there were too few renewals.
    #[serde(with = "as_micros")]
    p99: Option<Duration>,
    #[serde(with = "as_micros")]
    max: Duration,
}

impl Cost {
    /// `times` has the duration of each renewal, and `bytes` is the number of bytes that all of
    /// them stored together.
    fn new(mut times: Vec<Duration>, bytes: u64) -> Self {
        times.sort_unstable();
        let percentile = |percent: usize| {
            let rank = (percent * times.len()).div_ceil(100);
            let time = times.get(rank.saturating_sub(1));
            time.copied().unwrap_or_default()
        };
        let renewals = times.len() as u64;
        let total: Duration = times.iter().sum();
        Self {
            renewals,
            stored_bytes: bytes / renewals.max(1),
            latency: WriteLatency {
                p50: percentile(50),
                p99: (times.len() >= MIN_SAMPLES_FOR_P99).then(|| percentile(99)),
                max: percentile(100),
            },
            keeps_up: total < Duration::from_millis(RENEWAL_INTERVAL_MS).times(renewals),
        }
    }
}

fn millis(time: Duration) -> f64 {
    time.micros() as f64 / 1e3
}

fn to_json(rows: &[Row]) -> Value {
    let way = |row: &Row| match &row.cost {
        Err(why) => json!({"way": row.id, "unfit": why.to_string()}),
        Ok(cost) => json!({
            "way": row.id,
            "renewals": cost.renewals,
            "keeps_up": cost.keeps_up,
            "renewal": {
                "stored_bytes": cost.stored_bytes,
                "median_ms": millis(cost.latency.p50),
                "p99_ms": cost.latency.p99.map(millis),
                "max_ms": millis(cost.latency.max),
            },
        }),
    };
    let runs = rows.chunk_by(|a, b| a.leases == b.leases).map(|run| {
        let ways: Vec<_> = run.iter().map(way).collect();
        json!({"leases": run.first().map(|row| row.leases), "ways": ways})
    });
    let defaults = rows.iter().filter(|row| row.is_default);
    let largest = defaults.max_by_key(|row| row.leases);
    json!({
        "interval_ms": RENEWAL_INTERVAL_MS,
        "runs": runs.collect::<Vec<_>>(),
        "write_latency_us": largest.and_then(|row| Some(&row.cost.as_ref().ok()?.latency)),
    })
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
        .right(
            "median ms",
            cell(|cost| decimal(millis(cost.latency.p50), 2)),
        )
        .right(
            "p99 ms",
            cell(|cost| match cost.latency.p99 {
                Some(p99) => decimal(millis(p99), 2),
                None => "-".to_owned(),
            }),
        )
        .only_if(costs().any(|cost| cost.latency.p99.is_some()))
        .right("max ms", cell(|cost| decimal(millis(cost.latency.max), 2)))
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
        assert_eq!(to_json(&rows)["write_latency_us"], expected);
    }

    #[test]
    fn slow_mean_does_not_keep_up() {
        let cost = |seconds: [u64; 3]| Cost::new(seconds.map(Duration::from_secs).into(), 0);
        assert!(cost([1, 1, 5]).keeps_up && !cost([1, 1, 6]).keeps_up);
    }

    #[test]
    fn few_renewals_give_no_p99() {
        let mut rows = [row(9, true, 1)];
        assert!(to_text(&rows, false).contains("p99"));
        rows[0].cost = Ok(Cost::new(vec![Duration::from_millis(1); 99], 0));
        assert!(!to_text(&rows, false).contains("p99"));
        assert!(to_json(&rows)["runs"][0]["ways"][0]["renewal"]["p99_ms"].is_null());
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
