//! [`Report`]: the forecast for one cluster, and the words and formats that its outputs share.

use std::time::Duration;

use leasehold_format::model::ids::NodeName;
use leasehold_format::model::time::ClusterTime;
use leasehold_sim::plan::failures::{DRIVER_DOWNTIME, Failure, FailureCost};
use leasehold_sim::plan::margin::Margin;
use leasehold_sim::plan::storage::StorageForecast;
use leasehold_sim::plan::tolerances::Tolerance;
use leasehold_sim::plan::trial::Trial;
use leasehold_text::duration::{in_seconds, short_duration};
use leasehold_text::numbers::percent;

use crate::commands::plan::settings::ListedSettings;
use crate::output::basis::Basis;
use crate::output::{counted, paragraph, utc};

/// 100 years. If a limit is exceeded only after more days than this, the report gives no date for
/// it.
pub(crate) const MAX_DAYS: f64 = 36_525.0;

const DAY_MS: f64 = 86_400_000.0;

/// The longest node name that fits into the table of failures. Longer names are printed below the
/// table.
const MAX_NAME_WIDTH: usize = 14;

pub(crate) struct Report<'a> {
    pub basis: &'a Basis,
    pub trial: &'a Trial,
    /// The time from which the dates of the forecast count: the time of the existing cluster, or
    /// the present time for a new one.
    pub now: ClusterTime,
    pub margin: Margin,
    /// How far each disturbance can grow before a lease lapses. This takes many simulations, so it
    /// is empty without `--all` or `--json`.
    pub tolerances: Vec<Tolerance>,
    /// The outage that each failure causes. Empty if leases can lapse even without
    /// a failure, because failures are then not simulated.
    pub failures: Vec<FailureCost>,
    pub storage: StorageForecast,
    pub settings: ListedSettings,
}

impl Report<'_> {
    /// The name of the model.
    pub(crate) fn model(&self) -> &'static str {
        self.trial.scenario.model.name()
    }

    /// The failures with their names in tables.
    pub(crate) fn named_failures(&self) -> impl Iterator<Item = (String, &FailureCost)> {
        self.failures.iter().enumerate().map(|(index, cost)| {
            let name = match &cost.failure {
                Failure::DriverWithStandby => "driver, with a standby".to_owned(),
                Failure::OnlyDriver => format!("only driver down {} s", DRIVER_DOWNTIME.as_secs()),
                Failure::Pause { pause, .. } => {
                    format!("node paused for {} s", in_seconds(*pause))
                }
                Failure::PlannedStop { .. } => "planned stop of a node".to_owned(),
                Failure::Nodes { nodes } => match short_name(nodes) {
                    Some(node) => format!("crash of {node}"),
                    None if index == 0 => "crash of a node".to_owned(),
                    None => match nodes
                        .first()
                        .and_then(|node| self.trial.scenario.availability_zone_of(node))
                    {
                        Some(zone) => format!("availability zone {zone}"),
                        None => format!("availability zone {index}"),
                    },
                },
            };
            (name, cost)
        })
    }

    /// The date some days after the time of the cluster's state.
    pub(crate) fn date_after(&self, days: f64) -> String {
        let time = utc(self.now + Duration::from_millis((days * DAY_MS) as u64));
        time.split(' ').next().unwrap_or_default().to_owned()
    }
}

/// The name of a single node, if it fits into a table.
pub(super) fn short_name(nodes: &[NodeName]) -> Option<&NodeName> {
    nodes
        .first()
        .filter(|node| nodes.len() == 1 && node.len() <= MAX_NAME_WIDTH)
}

/// An underlined title.
pub(crate) fn heading(title: &str) -> String {
    format!("{title}\n{}\n", "-".repeat(title.len()))
}

/// The size of the cluster, in one sentence.
pub(crate) fn describe_cluster(trial: &Trial) -> String {
    paragraph(&format!("The cluster has {}.", describe_size(trial)))
}

/// The leases, tables, nodes and drivers of the cluster, as the object of a sentence.
pub(crate) fn describe_size(trial: &Trial) -> String {
    let cluster = &trial.scenario.cluster;
    let noun = match (cluster.tables, cluster.zones) {
        (_, 0) => "table",
        (0, _) => "distribution zone",
        _ => "tables and distribution zone",
    };
    format!(
        "{} of {}, with {} and {}",
        counted(trial.state.leases.len() as u64, "lease"),
        counted(trial.state.catalog.tables().iter().count() as u64, noun),
        counted(cluster.nodes.into(), "node"),
        counted(cluster.drivers.into(), "driver"),
    )
}

/// The kind of object with which the cluster gets more leases, in the plural.
pub(crate) fn growing_objects(trial: &Trial) -> &'static str {
    if trial.scenario.cluster.tables == 0 {
        "distribution zones"
    } else {
        "tables"
    }
}

/// The percentage of the time that lapses have left unserved. It never reads as 0, however short
/// they were.
pub(crate) fn lapse_share(unserved_percent: f64) -> String {
    percent(unserved_percent.max(f64::MIN_POSITIVE))
}

/// A number of days as a duration: `3h 20m`.
pub(crate) fn days_text(days: f64) -> String {
    short_duration(Duration::from_secs((days * DAY_MS / 1e3).round() as u64))
}
