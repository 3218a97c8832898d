//! The measured costs of each strategy, as tables or JSON.

use std::time::Duration;

use serde_json::{Value, json};

use crate::cli::output::{
    CommandError, Table, bytes, count, counted, decimal, print, print_json, short_duration,
};
use crate::cli::store_bench::OutputFormat;
use crate::cli::store_bench::batch::DEFAULT_STRATEGY;
use crate::cli::store_bench::measurement::{Abort, WriteLatency, millis};
use crate::cli::store_bench::session::{COMMIT_INTERVAL, Session, pause};
use crate::model::workload::RENEWAL_INTERVAL_MS;

pub(crate) struct StrategyResult {
    /// Name in JSON.
    pub id: String,
    /// Name in tables.
    pub name: String,
    /// Or why this etcd does not support the strategy.
    pub cost: Result<RenewalCost, String>,
}

pub(crate) struct Report {
    /// Whether all strategies were measured.
    pub is_complete: bool,
    max_txn_ops: usize,
    /// Number of leases, and the results with it.
    runs: Vec<(u32, Vec<StrategyResult>)>,
}

impl Report {
    pub const fn new(max_txn_ops: usize) -> Self {
        Self {
            is_complete: false,
            max_txn_ops,
            runs: Vec::new(),
        }
    }

    /// Starts the results for a number of leases.
    pub fn start_run(&mut self, leases: u32) {
        self.runs.push((leases, Vec::new()));
    }

    pub fn add(&mut self, result: StrategyResult) {
        if let Some((_, results)) = self.runs.last_mut() {
            results.push(result);
        }
    }

    pub fn is_empty(&self) -> bool {
        let mut results = self.runs.iter().flat_map(|(_, results)| results);
        !results.any(|result| result.cost.is_ok())
    }

    pub fn print(&self, format: OutputFormat) -> Result<(), CommandError> {
        let wide = match format {
            OutputFormat::Json => return print_json(&self.json()),
            OutputFormat::Table { wide } => wide,
        };
        let runs = self.runs.iter().filter(|(_, results)| !results.is_empty());
        let runs = runs.map(|(leases, results)| text(*leases, results, wide));
        print(&format!(
            "{}\nOne key per lease: {} per transaction, the limit of this etcd.\n",
            runs.collect::<Vec<_>>().join("\n"),
            counted(self.max_txn_ops as u64, "put"),
        ))
    }

    fn json(&self) -> Value {
        let runs = self.runs.iter().map(|(leases, results)| {
            let ways: Vec<_> = results.iter().map(strategy_json).collect();
            json!({"leases": leases, "ways": ways})
        });
        let largest = self.runs.iter().max_by_key(|(leases, _)| leases);
        let default = largest.and_then(|(_, all)| all.iter().find(|it| it.id == DEFAULT_STRATEGY));
        let cost = default.and_then(|result| result.cost.as_ref().ok());
        json!({
            "write_latency_us": cost.map(|cost| cost.latency),
            "complete": self.is_complete,
            "interval_ms": RENEWAL_INTERVAL_MS,
            "puts_per_transaction": self.max_txn_ops,
            "runs": runs.collect::<Vec<_>>(),
        })
    }
}

fn strategy_json(result: &StrategyResult) -> Value {
    let cost = match &result.cost {
        Ok(cost) => cost,
        Err(why) => return json!({"way": result.id, "unfit": why}),
    };
    let per_day = |amount: f64| (amount * RENEWALS_PER_DAY).round() as u64;
    let (cpu, grown) = (cost.cpu_ms.as_ref().ok(), cost.database_bytes.as_ref().ok());
    json!({
        "way": result.id,
        "renewals": cost.renewals,
        "keeps_up": cost.latency.keeps_up,
        "renewal": {
            "requests": cost.requests,
            "sent_bytes": cost.sent_bytes,
            "received_bytes": cost.received_bytes,
            "median_ms": millis(cost.latency.p50),
            "p99_ms": millis(cost.latency.p99),
            "etcd_cpu_ms": cpu,
            "database_bytes": grown,
        },
        "day": {
            "requests": per_day(cost.requests),
            "sent_bytes": per_day(cost.sent_bytes),
            "received_bytes": per_day(cost.received_bytes),
            "etcd_cpu_s": cpu.map(|cpu| cpu * RENEWALS_PER_DAY / 1e3),
            "database_bytes": grown.map(|grown| per_day(*grown)),
        },
        "unknown": cost.unknown().collect::<Vec<_>>(),
    })
}

fn text(leases: u32, results: &[StrategyResult], wide: bool) -> String {
    let mut notes: Vec<String> = Vec::new();
    for StrategyResult { name, cost, .. } in results {
        match cost {
            Ok(cost) => notes.extend(cost.unknown().map(|why| format!("n/a: {why}\n"))),
            Err(why) => notes.push(format!("{name}: {why}\n")),
        }
    }
    notes.dedup();
    format!(
        "{}, a renewal every {} s\n\n{}{}",
        counted(leases.into(), "lease"),
        decimal(RENEWAL_INTERVAL_MS as f64 / 1e3, 1),
        table(results, wide).text(),
        notes.concat(),
    )
}

fn whole(amount: f64) -> String {
    count(amount.round() as u64)
}

/// The bytes of one renewal for all renewals of a day.
fn per_day(amount: f64) -> String {
    bytes(amount * RENEWALS_PER_DAY)
}

fn table(results: &[StrategyResult], wide: bool) -> Table<'_, StrategyResult> {
    // Cells of a strategy that this etcd does not support are empty.
    let cell = |format: fn(&RenewalCost) -> String| {
        move |result: &StrategyResult| result.cost.as_ref().map_or_else(|_| String::new(), format)
    };
    Table::of(results)
        .left("", |result| result.name.clone())
        .right("requests", cell(|cost| whole(cost.requests)))
        .only_if(wide)
        .right("bytes\nsent", cell(|cost| whole(cost.sent_bytes)))
        .only_if(wide)
        .right("bytes\nreceived", cell(|cost| whole(cost.received_bytes)))
        .only_if(wide)
        .right(
            "median\nms",
            cell(|cost| decimal(millis(cost.latency.p50), 2)),
        )
        .right("p99\nms", cell(|cost| decimal(millis(cost.latency.p99), 2)))
        .only_if(wide)
        .right(
            "etcd's\nCPU ms",
            cell(|cost| cost.format_cpu(|ms| decimal(ms, 2))),
        )
        .only_if(wide)
        .right("database\nbytes", cell(|cost| cost.format_growth(whole)))
        .only_if(wide)
        .right(
            "keeps\nup",
            cell(|cost| if cost.latency.keeps_up { "yes" } else { "no" }.to_owned()),
        )
        .right(
            "per day:\ntraffic",
            cell(|cost| per_day(cost.sent_bytes + cost.received_bytes)),
        )
        .right(
            "\netcd's CPU",
            cell(|cost| {
                cost.format_cpu(|ms| {
                    let seconds = (ms * RENEWALS_PER_DAY / 1e3).ceil();
                    short_duration(Duration::from_secs(seconds as u64))
                })
            }),
        )
        .right("\ndatabase", cell(|cost| cost.format_growth(per_day)))
}

/// Resolution of the CPU time in the metrics of etcd.
const CPU_RESOLUTION_SECONDS: f64 = 0.01;

const RENEWALS_PER_DAY: f64 = 86_400_000.0 / RENEWAL_INTERVAL_MS as f64;

/// Counters at one point in time.
pub(crate) struct ResourceUsage {
    sent: u64,
    received: u64,
    /// CPU time of etcd, or why it is unknown.
    cpu_seconds: Result<f64, String>,
    database_bytes: u64,
}

impl ResourceUsage {
    /// Before the first renewal. Traffic is read last, so that the measurement itself does not
    /// count.
    pub async fn before(session: &Session) -> Result<Self, Abort> {
        session.settle().await?;
        let database_bytes = session.raw_etcd.database_bytes(&session.client).await?;
        let cpu_seconds = session.raw_etcd.cpu_seconds().await;
        let traffic = session.raw_etcd.traffic();
        Ok(Self {
            sent: traffic.sent(),
            received: traffic.received(),
            cpu_seconds,
            database_bytes,
        })
    }

    /// After the last renewal. Traffic is read first.
    pub async fn after(session: &Session) -> Result<Self, Abort> {
        let traffic = session.raw_etcd.traffic();
        let (sent, received) = (traffic.sent(), traffic.received());
        pause(COMMIT_INTERVAL).await;
        let cpu_seconds = session.raw_etcd.cpu_seconds().await;
        session.settle().await?;
        let database_bytes = session.raw_etcd.database_bytes(&session.client).await?;
        Ok(Self {
            sent,
            received,
            cpu_seconds,
            database_bytes,
        })
    }
}

/// The measured cost of the renewals of one strategy. Amounts are means per renewal.
pub(crate) struct RenewalCost {
    renewals: usize,
    requests: f64,
    sent_bytes: f64,
    received_bytes: f64,
    latency: WriteLatency,
    /// CPU time of etcd, or why it is unknown.
    cpu_ms: Result<f64, String>,
    /// The smallest measurable CPU time.
    cpu_resolution_ms: f64,
    /// Growth of the database, or why it is unknown.
    database_bytes: Result<f64, String>,
}

impl RenewalCost {
    /// `times` has the duration of each renewal. `requests` is their total.
    pub fn new(
        mut times: Vec<Duration>,
        requests: u64,
        before: ResourceUsage,
        after: ResourceUsage,
    ) -> Self {
        let latency = WriteLatency::of(&mut times);
        let mean = |total: f64| total / times.len().max(1) as f64;
        let cpu_seconds = before
            .cpu_seconds
            .and_then(|before| Ok(after.cpu_seconds? - before));
        let grown = after.database_bytes.checked_sub(before.database_bytes);
        Self {
            renewals: times.len(),
            requests: mean(requests as f64),
            sent_bytes: mean((after.sent - before.sent) as f64),
            received_bytes: mean((after.received - before.received) as f64),
            latency,
            cpu_ms: cpu_seconds.map(|seconds| mean(seconds * 1e3)),
            cpu_resolution_ms: mean(CPU_RESOLUTION_SECONDS * 1e3),
            database_bytes: grown
                .map(|bytes| mean(bytes as f64))
                .ok_or_else(|| "the database was compacted during the measurement".to_owned()),
        }
    }

    fn format_cpu(&self, format: fn(f64) -> String) -> String {
        match self.cpu_ms {
            Err(_) => "n/a".to_owned(),
            Ok(cpu) if cpu < self.cpu_resolution_ms => {
                format!("< {}", format(self.cpu_resolution_ms))
            }
            Ok(cpu) => format(cpu),
        }
    }

    fn format_growth(&self, format: fn(f64) -> String) -> String {
        match self.database_bytes {
            Err(_) => "n/a".to_owned(),
            Ok(bytes) => format(bytes),
        }
    }

    /// Why costs are unknown.
    fn unknown(&self) -> impl Iterator<Item = &String> {
        let errors = [
            self.cpu_ms.as_ref().err(),
            self.database_bytes.as_ref().err(),
        ];
        errors.into_iter().flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::output::assert_fits_80_columns;

    fn usage(sent: u64, cpu: f64, database: u64) -> ResourceUsage {
        ResourceUsage {
            sent,
            received: sent / 20,
            cpu_seconds: Ok(cpu),
            database_bytes: database,
        }
    }

    #[test]
    fn costs_are_per_renewal() {
        let times: Vec<_> = (1..=200).rev().map(Duration::from_millis).collect();
        let (before, after) = (usage(1000, 1.0, 500), usage(5000, 3.0, 400));
        let cost = RenewalCost::new(times, 400, before, after);
        assert_eq!((cost.renewals, cost.requests), (200, 2.0));
        assert_eq!((cost.sent_bytes, cost.received_bytes), (20.0, 1.0));
        assert_eq!(
            (millis(cost.latency.p50), millis(cost.latency.p99)),
            (100.0, 198.0)
        );
        assert_eq!(cost.cpu_ms, Ok(10.0));
        assert!(cost.database_bytes.is_err(), "it has shrunk");
        assert!(cost.latency.keeps_up);
    }

    #[test]
    fn slow_mean_does_not_keep_up() {
        let times = [1, 1, 6].map(Duration::from_secs).to_vec();
        let unchanged = || usage(0, 0.0, 0);
        let cost = RenewalCost::new(times, 3, unchanged(), unchanged());
        assert!(!cost.latency.keeps_up);
        assert_eq!(millis(cost.latency.p99), 6000.0);
    }

    #[test]
    fn default_table_fits_80_columns() {
        let times = vec![Duration::from_millis(12_345); 200];
        let mut cost = RenewalCost::new(times, 2_000_000, usage(0, 0.0, 0), usage(0, 0.0, 0));
        (cost.sent_bytes, cost.received_bytes) = (15_162_700.0, 55_010_800.0);
        (cost.cpu_ms, cost.database_bytes) = (Ok(12_600.0), Ok(177_920_194.0));
        let result = StrategyResult {
            id: String::new(),
            name: "one etcd lease per partition".to_owned(),
            cost: Ok(cost),
        };
        assert_fits_80_columns(&text(1_000_000, &[result], false));
    }
}
