//! Flags for the size of a cluster and its timings. `run`, `check`, `plan` and `compare` have them.

use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use humantime::format_duration;

use crate::cli::output::CommandError;
use crate::cluster::scenario::{ClusterShape, Scenario};
use crate::daemon::cluster_settings::KeptSetting;
use crate::model::timings::{MAX_LEASE_INTERVAL_MS, MIN_LEASE_INTERVAL_MS, Timings};

/// The size of a cluster and its timings.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct ClusterArgs {
    /// Number of tables [default: the scenario's, or 1000]
    #[arg(long, value_name = "N")]
    tables: Option<u32>,
    /// Partitions per table [default: the scenario's, or 25]
    #[arg(long, value_name = "N")]
    partitions: Option<u32>,
    /// Number of nodes [default: the scenario's, or 3]
    #[arg(long, value_name = "N")]
    nodes: Option<u32>,
    /// Replicas per partition, at most the number of nodes [default: the scenario's, or 3]
    #[arg(long, value_name = "N")]
    replicas: Option<u32>,
    /// Number of placement drivers. One is active, the others are on standby [default: the
    /// scenario's, or 1]
    #[arg(long, value_name = "N")]
    drivers: Option<u32>,
    /// Duration of a lease. Leases are renewed when half of it has passed [default: the scenario's,
    /// or 5s]
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration)]
    lease_interval: Option<Duration>,
    /// Maximum difference between two clocks of the cluster [default: the scenario's, or 500ms]
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration)]
    max_skew: Option<Duration>,
}

impl ClusterArgs {
    /// The same flags, with this lease interval if they have none.
    pub(crate) fn or_lease_interval(self, default: Option<Duration>) -> Self {
        Self {
            lease_interval: self.lease_interval.or(default),
            ..self
        }
    }

    /// Overrides the settings of a scenario with the given flags. The scenario must be validated
    /// afterwards.
    ///
    /// # Errors
    /// If the lease interval is too short for the clock skew.
    pub(crate) fn apply(&self, scenario: &mut Scenario) -> Result<(), CommandError> {
        let cluster = &mut scenario.cluster;
        cluster.tables = self.tables.unwrap_or(cluster.tables);
        cluster.partitions = self.partitions.unwrap_or(cluster.partitions);
        cluster.drivers = self.drivers.unwrap_or(cluster.drivers);
        if let Some(nodes) = self.nodes {
            cluster.nodes = nodes;
            scenario.exchange.nodes = scenario.exchange.nodes.min(nodes);
        }
        // A scenario with the default number of replicas may have fewer nodes.
        if self.nodes.is_some() || cluster.replicas == ClusterShape::default().replicas {
            cluster.replicas = cluster.replicas.min(cluster.nodes);
        }
        if let Some(replicas) = self.replicas {
            cluster.replicas = replicas;
            if let Some(state) = &mut scenario.initial_state {
                Arc::make_mut(state).assignments = Arc::default();
            }
            if let Some(swarm) = &mut scenario.swarm {
                swarm.are_replicas_fixed = true;
            }
        }
        self.apply_timings(&mut scenario.timings)
    }

    /// Sets the lease interval and the clock skew if they are given, and fits the other timings to them.
    pub(crate) fn apply_timings(&self, timings: &mut Timings) -> Result<(), CommandError> {
        if self.lease_interval.is_none() && self.max_skew.is_none() {
            return Ok(());
        }
        let interval = self
            .lease_interval
            .map_or(timings.lease_interval_ms, millis);
        let max_skew = self.max_skew.map_or(timings.max_skew_ms, millis);
        *timings = timings.with_lease_interval(interval, max_skew);
        let min = Timings::min_lease_interval_ms(max_skew);
        if interval < min && timings.validate().is_err() {
            let text = |time| format_duration(Duration::from_millis(time));
            let longer = format!("set --lease-interval to at least {}", text(min));
            let remedy = match min {
                MIN_LEASE_INTERVAL_MS => longer,
                min if min > MAX_LEASE_INTERVAL_MS => "set a lower --max-skew".to_owned(),
                _ => format!("{longer}, or a lower --max-skew"),
            };
            let (interval, max_skew) = (text(interval), text(max_skew));
            return Err(CommandError::Usage(format!(
                "a lease interval of {interval} is too short for clocks that differ by {max_skew}: {remedy}"
            )));
        }
        Ok(())
    }

    /// The given flags for settings that a store keeps.
    pub(crate) fn kept_settings(&self) -> impl Iterator<Item = KeptSetting> {
        let given = [
            (KeptSetting::Tables, self.tables),
            (KeptSetting::Partitions, self.partitions),
            (KeptSetting::Nodes, self.nodes),
            (KeptSetting::Replicas, self.replicas),
        ];
        (given.into_iter()).filter_map(|(setting, value)| value.map(|_| setting))
    }

    /// The given flags as on the command line, each after a space.
    pub(crate) fn command_line(&self) -> String {
        let numbers = [
            ("tables", self.tables),
            ("partitions", self.partitions),
            ("nodes", self.nodes),
            ("replicas", self.replicas),
            ("drivers", self.drivers),
        ];
        let times = [
            ("lease-interval", self.lease_interval),
            ("max-skew", self.max_skew),
        ];
        let numbers = numbers.map(|(name, value)| (name, value.map(|it| it.to_string())));
        let times = times.map(|(name, value)| (name, value.map(|it| format!("{}ms", millis(it)))));
        command_line(numbers.into_iter().chain(times))
    }
}

/// The flags that have a value as on the command line, each after a space.
pub(crate) fn command_line(
    flags: impl IntoIterator<Item = (&'static str, Option<String>)>,
) -> String {
    let flags = flags.into_iter();
    let given = flags.filter_map(|(name, value)| Some(format!(" --{name} {}", value?)));
    given.collect()
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
