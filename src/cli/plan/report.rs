//! [`Report`]: the forecast for one cluster as text and JSON.

use std::fmt::Write;
use std::time::Duration;

use serde_json::{Value, json};

use crate::cli::output::{
    Table, bytes, count, counted, decimal, short_duration, table, utc, wrapped_list,
};
use crate::cluster::context::{MICROS_PER_MILLI, Micros};
use crate::cluster::scenario::Layout;
use crate::plan::cliffs::{Cause, Cliff};
use crate::plan::failures::{DRIVER_DOWNTIME, Failure, FailureCost, largest_object};
use crate::plan::margin::{Margin, Term};
use crate::plan::storage::{Crossing, DAY_MS, FormatCost, StorageForecast};
use crate::plan::sweep::{Setting, Sweep};
use crate::plan::trial::Trial;

/// No date is printed for a limit that is further away: 100 years.
const MAX_DAYS: f64 = 36_525.0;

/// Longer node names are printed below the table of failures.
const MAX_NAME_WIDTH: usize = 18;

pub(crate) struct Report<'a> {
    pub trial: &'a Trial,
    /// Time of the cluster's state, milliseconds since the Unix epoch.
    pub now_ms: u64,
    /// Whether the user has named the availability zones.
    pub has_given_zones: bool,
    pub margin: Margin,
    pub cliffs: Vec<Cliff>,
    /// Empty if leases lapse without a failure.
    pub failures: Vec<FailureCost>,
    pub storage: StorageForecast,
}

impl Report<'_> {
    pub fn to_json(&self) -> Value {
        json!({
            "settings": settings_to_json(self.trial),
            "time_ms": self.now_ms,
            "margin": self.margin,
            "cliffs": self.cliffs,
            "failures": self.failures,
            "storage": self.storage,
        })
    }

    pub fn to_text(&self) -> String {
        [
            describe_settings(self.trial, None),
            self.margin(),
            self.cliffs(),
            self.failures(),
            self.sizes(),
            self.limits(),
        ]
        .join("\n")
    }

    fn margin(&self) -> String {
        let (margin, timings) = (&self.margin, &self.trial.scenario.timings);
        let mut rows = vec![(
            "  lease interval".to_owned(),
            (timings.lease_interval_ms * MICROS_PER_MILLI) as i64,
            "",
        )];
        for (term, time) in margin.terms_us {
            let name = match term {
                Term::RenewalPoint => "renewal point, half of it",
                Term::Tick => "next tick, at most",
                Term::Network => "network, driver to store to node",
                Term::Store => "store, p99",
                Term::ClockSkew => "clock skew",
            };
            rows.push((
                format!("- {name}"),
                time as i64,
                if term == margin.largest_term {
                    "<- costs most"
                } else {
                    ""
                },
            ));
        }
        rows.push((
            "= margin".to_owned(),
            margin.left_us,
            if margin.left_us < 0 {
                "leases can lapse"
            } else {
                ""
            },
        ));
        let sum = Table::of(&rows)
            .left("MARGIN of a renewal", |(name, ..)| name.clone())
            .right("", |(_, time, _)| format!("{:.3} s", *time as f64 / 1e6))
            .left("", |(.., note)| (*note).to_owned());
        let result = match margin.simulated_min_us {
            Some(min) => format!("no lease lapsed; the lowest margin was {}", seconds(min)),
            None => format!(
                "leases LAPSED: not served for {} of the time",
                percent(margin.unserved_percent)
            ),
        };
        let has_slow_tail =
            self.trial.scenario.network.store_max_us() > self.trial.scenario.network.store_p99_us();
        let reason = match margin.simulated_min_us {
            None if margin.left_us >= 0 && has_slow_tail => {
                "The store's slowest requests, above its p99, use up the margin.\n"
            }
            _ => "",
        };
        format!("{}In a simulated hour {result}.\n{reason}", sum.text())
    }

    fn cliffs(&self) -> String {
        let network = &self.trial.scenario.network;
        let row = |cliff: &Cliff| {
            let (name, now) = match cliff.cause {
                Cause::StoreLatency => ("store latency", Some(network.store_p99_us())),
                Cause::DriverPause => ("pause of the driver", None),
                Cause::NetworkDelay => ("network delay, one way", Some(network.max_us)),
                Cause::ClockSkew => (
                    "clock skew of a node",
                    Some(self.trial.clock_skew_ms() * MICROS_PER_MILLI),
                ),
                Cause::MessageLoss => ("messages lost, for an hour", None),
            };
            let value = |value| match cliff.cause {
                Cause::MessageLoss => format!("{value} %"),
                _ => seconds(value * MICROS_PER_MILLI),
            };
            let cliff = match cliff.lapses_at {
                Some(0) => "lapses even at 0".to_owned(),
                Some(cliff) => value(cliff),
                None => format!("none up to {}", value(cliff.searched_up_to)),
            };
            vec![name.to_owned(), now.map(seconds).unwrap_or_default(), cliff]
        };
        table(
            &["CLIFFS", "assumed", "first lease lapses at"],
            self.cliffs.iter().map(row),
        ) + "A clock skew above max-skew is unsafe, even if no lease lapses.\n"
    }

    fn failures(&self) -> String {
        let Some((kind, id)) = largest_object(self.trial).filter(|_| !self.failures.is_empty())
        else {
            return "FAILURES are not simulated: at the store's p99, leases lapse without any.\n"
                .to_owned();
        };
        let (mut rows, mut notes) = (Vec::new(), String::new());
        for (
            index,
            FailureCost {
                failure,
                best,
                worst,
                without_majority,
            },
        ) in self.failures.iter().enumerate()
        {
            let name = match failure {
                Failure::DriverWithStandby => "driver, with a standby".to_owned(),
                Failure::OnlyDriver => format!("only driver, for {} s", DRIVER_DOWNTIME.as_secs()),
                Failure::Nodes(nodes) => match &nodes[..] {
                    [node] if node.len() <= MAX_NAME_WIDTH => format!("node {node}"),
                    _ => {
                        let name = if index == 0 {
                            "node".to_owned()
                        } else {
                            format!("availability zone {index}")
                        };
                        let items = [format!("{name}:")]
                            .into_iter()
                            .chain(nodes.iter().map(|it| it.to_string()));
                        let _ = writeln!(notes, "{}", wrapped_list(items));
                        name
                    }
                },
            };
            for (partitions, what) in [
                (worst.lost, "without any replica"),
                (*without_majority, "without a majority of replicas"),
            ] {
                if partitions > 0 {
                    let _ = writeln!(
                        notes,
                        "{name} leaves {} {what}",
                        counted(partitions as u64, "partition")
                    );
                }
            }
            let time = |time: Option<Micros>| match time {
                None => "never".to_owned(),
                Some(0) => "-".to_owned(),
                Some(time) => format!("{:.2} s", time as f64 / 1e6),
            };
            let times = [
                Some(best.unserved_us),
                Some(worst.unserved_us),
                worst.all_back_us,
                worst.largest_back_us,
            ];
            rows.push(
                [name, count(worst.affected as u64)]
                    .into_iter()
                    .chain(times.map(time))
                    .collect(),
            );
        }
        if self.failures.iter().any(|it| it.without_majority > 0) {
            notes.push_str(
                "Partitions without a majority get a lease here, but can't commit in a database.\n",
            );
        }
        let cluster = self.trial.scenario.cluster;
        if !self.has_given_zones {
            let zone = if cluster.nodes > 3 {
                "every third node"
            } else {
                "one node"
            };
            let _ = writeln!(
                notes,
                "Assumed: an availability zone has {zone} (see --availability-zone)."
            );
        }
        if !self.trial.has_known_replicas && cluster.replicas < cluster.nodes {
            let replicas = counted(cluster.replicas.into(), "replica");
            let _ = writeln!(
                notes,
                "Assumed: {replicas} per partition, placed regardless of availability zones."
            );
        }
        let largest = format!("{kind} {id}\nback after");
        let header = [
            "FAILURES\ncrash of",
            "partitions\nnot served",
            "outage\nat best",
            "outage\nat worst",
            "all back\nafter",
            &largest,
        ];
        format!(
            "{}Shown are the node with the most leases and the largest {kind}.\n{notes}",
            table(&header, rows)
        )
    }

    fn sizes(&self) -> String {
        let (storage, store) = (&self.storage, &self.trial.scenario.store);
        let retained = format!("history\nof {}", short_duration(store.retain));
        let row = |it: &FormatCost| {
            let sizes = [
                it.bytes_per_renewal,
                it.bytes_per_day,
                it.bytes_per_month,
                it.bytes_retained,
            ];
            [format_name(it)]
                .into_iter()
                .chain(sizes.map(|size| bytes(size as f64)))
                .collect()
        };
        format!(
            "{}{} renewals a day. The store grows until its history is complete.\n\
             Keys, size rows and heartbeats add {} a day, up to {} after {}.\n",
            table(
                &[
                    "BYTES\n* is in use",
                    "renewal,\nnow",
                    "next\nday",
                    "next\n30 days",
                    &retained
                ],
                storage.formats.iter().map(row)
            ),
            decimal(storage.renewals_per_day, 0),
            bytes(storage.overhead_bytes_per_day as f64),
            bytes(storage.overhead_bytes_retained as f64),
            short_duration(store.retain_sizes.max(store.retain)),
        )
    }

    fn limits(&self) -> String {
        let capacity = &self.storage.capacity;
        let columns = if capacity.tables_per_day.is_some() {
            "tables, date"
        } else {
            "tables"
        };
        let request = format!(
            "request of {}\n{columns}",
            bytes(capacity.max_request_bytes as f64)
        );
        let quota = format!("quota of {}\n{columns}", bytes(capacity.quota_bytes as f64));
        let row = |it: &FormatCost| {
            vec![
                format_name(it),
                self.crossing(it.request_limit),
                self.crossing(it.quota),
            ]
        };
        let growth = match capacity.tables_per_day {
            Some(rate) => format!(
                "Dates count from {}. New tables per day: {rate}.",
                date(self.now_ms)
            ),
            None => "For dates, add --tables-per-day N.".to_owned(),
        };
        format!(
            "{}{growth}\n",
            table(
                &["LIMITS of the store\nare exceeded with", &request, &quota],
                self.storage.formats.iter().map(row)
            )
        )
    }

    fn crossing(&self, crossing: Crossing) -> String {
        match (crossing.tables.map(count), crossing.after_days) {
            (None, None | Some(0.0)) => "ALREADY".to_owned(),
            (None, Some(days)) => format!(
                "FULL after {}",
                short_duration(Duration::from_secs((days * DAY_MS / 1e3).ceil() as u64))
            ),
            (Some(tables), None) => tables,
            (Some(tables), Some(days)) if days > MAX_DAYS => format!("{tables}, >100 years"),
            (Some(tables), Some(days)) => {
                format!("{tables}, {}", date(self.now_ms + (days * DAY_MS) as u64))
            }
        }
    }
}

/// The cluster and its settings, except those that a sweep changes.
pub(crate) fn describe_settings(trial: &Trial, sweep: Option<&Sweep>) -> String {
    let (cluster, timings, network) = (
        &trial.scenario.cluster,
        &trial.scenario.timings,
        &trial.scenario.network,
    );
    let store = match [
        network.store_us,
        network.store_p99_us(),
        network.store_max_us(),
    ]
    .map(short_time)
    {
        [p50, _, max] if p50 == max => p50,
        [p50, p99, max] => format!("p50={p50},p99={p99},max={max}"),
    };
    let axes = sweep
        .iter()
        .flat_map(|sweep| sweep.columns.iter().chain([&sweep.rows]));
    let settings = [
        (
            Setting::LeaseInterval,
            short_time(timings.lease_interval_ms * MICROS_PER_MILLI),
        ),
        (
            Setting::MaxSkew,
            short_time(timings.max_skew_ms * MICROS_PER_MILLI),
        ),
        (Setting::StoreLatency, store),
        (Setting::NetworkDelay, short_time(network.max_us)),
    ];
    let fixed = settings
        .iter()
        .filter(|(setting, _)| axes.clone().all(|axis| axis.setting != *setting));
    let (store, skew) = (&trial.scenario.store, trial.clock_skew_ms());
    let skew = (skew != timings.max_skew_ms)
        .then(|| format!("clock-skew {}", short_time(skew * MICROS_PER_MILLI)));
    let others = skew.into_iter().chain([
        format!("format {}", store.format),
        format!("layout {}", store.layout.name()),
    ]);
    format!(
        "{} of {} on {}, {}\n{}\n",
        counted(trial.state.leases.len() as u64, "lease"),
        counted(
            trial.state.objects.len() as u64,
            match (cluster.tables, cluster.zones) {
                (_, 0) => "table",
                (0, _) => "zone",
                _ => "tables and zone",
            }
        ),
        counted(cluster.nodes.into(), "node"),
        counted(cluster.drivers.into(), "driver"),
        wrapped_list(
            fixed
                .map(|(setting, value)| format!("{} {value}", setting.name()))
                .chain(others)
        ),
    )
}

pub(crate) fn settings_to_json(trial: &Trial) -> Value {
    let scenario = &trial.scenario;
    json!({
        "leases": trial.state.leases.len(),
        "tables_and_zones": trial.state.objects.len(),
        "nodes": scenario.process_names().nodes(),
        "drivers": scenario.cluster.drivers,
        "clock_skew_ms": trial.clock_skew_ms(),
        "timings": scenario.timings,
        "network": scenario.network,
        "failures": scenario.failures,
        "store": scenario.store,
    })
}

fn format_name(cost: &FormatCost) -> String {
    let deltas = if cost.layout == Layout::Delta {
        ", deltas"
    } else {
        ""
    };
    format!(
        "{}{deltas}{}",
        cost.format,
        if cost.is_chosen { " *" } else { "" }
    )
}

fn date(time_ms: u64) -> String {
    utc(time_ms)
        .split(' ')
        .next()
        .unwrap_or_default()
        .to_owned()
}

fn seconds(time: Micros) -> String {
    format!("{:.3} s", time as f64 / 1e6)
}

/// A time as on the command line: `8.8ms`, `2.9s`.
pub(crate) fn short_time(time: Micros) -> String {
    match time {
        ..1_000_000 => format!("{}ms", time as f64 / 1e3),
        _ => format!("{}s", time as f64 / 1e6),
    }
}

/// A percentage that is more than 0.
pub(crate) fn percent(value: f64) -> String {
    match value {
        ..0.01 => "<0.01 %".to_owned(),
        ..1.0 => format!("{value:.2} %"),
        _ => format!("{value:.0} %"),
    }
}
