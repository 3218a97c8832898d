//! The flags of `leasehold plan`, and how they change the settings of the cluster.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use leasehold_format::model::ids::{AvailabilityZone, NodeName};
use leasehold_format::model::time::MILLISECOND;
use leasehold_metadata::catalog::duration::parse_millis;
use leasehold_metadata::catalog::setting::parse_bytes;
use leasehold_metadata::config::Origin;
use leasehold_scenario::{ProcessNames, Scenario};
use leasehold_sim::plan::storage::Capacity;
use leasehold_sim::plan::sweep::{Setting, Sweep, to_flags};
use leasehold_text::duration;

use crate::args::cluster::ClusterArgs;
use crate::args::leases::LeasesArgs;
use crate::args::user_settings::UserSettings;
use crate::output::{CommandError, print_message};

const STORAGE: &str = "Stored bytes";
const SWEEP: &str = "Sweep";

const MAX_PAUSE: Duration = Duration::from_secs(600);

/// Forecast late renewals, outages after failures, and stored bytes
///
/// The answer fits on one screen. It says whether leases are renewed in time, how long the crash of
/// a node interrupts the service, how much is stored in a day, and when a limit is exceeded. The
/// worst problem comes first.
///
/// With --all, the details follow. They show how much latency, clock skew and message loss the
/// cluster tolerates, what each failure costs, and what each format stores. To compare many values
/// of a setting instead, use --sweep.
///
/// You can describe the cluster with flags, or read it from a data directory, a running driver or a
/// scenario. The operations of a scenario are left out, including those that create tables. To
/// forecast growth, use --tables-per-day.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  leasehold plan                                   a cluster with 25,000 leases
  leasehold plan --all                             the same, with all details
  leasehold plan --data mine --tables-per-day 20   a stored cluster that grows
  leasehold plan --model ignite-3,leasehold        two models side by side
  leasehold plan --model ignite-3 --sweep detection=2s..30s
  leasehold plan --sweep tables=100..10000:5,nodes=3..48:3
  leasehold plan --store-latency p50=8ms,p99=900ms,max=3s --clock-skew 50ms
  leasehold store-bench --store sled --json > disk.json
  leasehold plan --store-latency disk.json
  leasehold plan --sweep lease-interval=2s..30s,store-latency=1ms..2s \\
      --html plan.html")]
pub(crate) struct Plan {
    /// Take the settings from this scenario: a built-in name (see `leasehold scenarios`) or a file
    pub scenario: Option<String>,
    #[command(flatten)]
    pub cluster: ClusterArgs,
    /// Nodes that form an availability zone and fail together. Repeat the flag for each
    /// availability zone. A stored cluster keeps its replicas where they are, and a new cluster
    /// spreads them [default: the cluster's availability zones, if it has any]
    #[arg(long, value_name = "NODE,…", conflicts_with = "sweep")]
    pub availability_zone: Vec<String>,
    /// Also simulate a node that pauses for this long [default with ignite-3: 10s]
    #[arg(long, value_name = "DURATION", value_parser = parse_pause, conflicts_with = "sweep")]
    pub pause: Option<Duration>,
    /// Also show the tolerances, each failure, each format and all settings. With --sweep, show
    /// all tables
    #[arg(long)]
    pub all: bool,
    /// Print JSON, which includes everything that --all shows
    #[arg(long)]
    pub json: bool,

    /// Give each lease a random age of up to this time. By default the cluster is new, as in
    /// `run`. Leases of different ages take more bytes
    #[arg(long, hide_short_help = true, help_heading = STORAGE, value_name = "DURATION", value_parser = duration::parse,
          default_value = "0s", conflicts_with_all = ["data", "url"])]
    pub age: Duration,
    /// Number of new tables per day. The forecast then includes their bytes, and says on which
    /// date a limit is exceeded
    #[arg(long, help_heading = STORAGE, value_name = "N", value_parser = parse_rate)]
    pub tables_per_day: Option<f64>,
    /// Number of new distribution zones per day, for a cluster in which only distribution zones
    /// have leases
    #[arg(long, hide_short_help = true, help_heading = STORAGE, value_name = "N", value_parser = parse_rate)]
    pub zones_per_day: Option<f64>,
    /// Largest request that the store accepts [default: etcd's 1.5MiB, or no limit with ignite-3]
    #[arg(long, hide_short_help = true, help_heading = STORAGE, value_name = "SIZE", value_parser = parse_bytes)]
    pub max_request_bytes: Option<u64>,
    /// Largest size of the store [default: etcd's 2GiB, or no limit with ignite-3]
    #[arg(long, hide_short_help = true, help_heading = STORAGE, value_name = "SIZE", value_parser = parse_bytes)]
    pub quota_bytes: Option<u64>,

    /// Compare many values of one or two settings. NAME is lease-interval, max-skew, detection,
    /// store-latency, network-delay, nodes or tables. Each range has N values (8 by default),
    /// which grow by a constant factor
    #[arg(long, help_heading = SWEEP, value_name = "NAME=FROM..TO[:N],…")]
    pub sweep: Option<Sweep>,
    /// Print CSV, with one line for each combination
    #[arg(long, help_heading = SWEEP, requires = "sweep", conflicts_with = "json")]
    pub csv: bool,
    /// Also write an HTML page with a heat map and a chart
    #[arg(long, help_heading = SWEEP, value_name = "FILE", requires = "sweep")]
    pub html: Option<PathBuf>,
    /// Let --html replace an existing file
    #[arg(long, hide_short_help = true, help_heading = SWEEP, requires = "html")]
    pub force: bool,
    #[command(flatten)]
    pub leases: LeasesArgs,
}

impl Plan {
    /// Refuses the flags that contradict `--sweep`, and gives the cluster the largest of the swept
    /// sizes. That cluster is validated before any simulation, and decides how many of them fit
    /// into memory at a time.
    pub(super) fn apply_sweep(&self, models: &mut [UserSettings]) -> Result<(), CommandError> {
        for axis in self.sweep.iter().flat_map(Sweep::axes) {
            let name = axis.setting.name();
            let is_flag = |given: &UserSettings| given.settings.origin(name) == Origin::Flag;
            if models.iter().any(is_flag) {
                return Err(CommandError::Usage(format!(
                    "--{name} is also in --sweep: remove one"
                )));
            }
            let Some(largest) = axis.values.last().filter(|_| axis.setting.is_count()) else {
                continue;
            };
            if let Some((flag, _)) = self.cluster.flag() {
                return Err(CommandError::Usage(format!(
                    "--sweep can't change the {name} of the cluster of --{flag}: remove --{flag}, and describe the cluster with flags"
                )));
            }
            if axis.setting == Setting::Tables && self.leases.is_given() {
                return Err(CommandError::Usage(
                    "--leases and the tables of --sweep both set the size: remove one".to_owned(),
                ));
            }
            let size = to_flags(&[(axis.setting, *largest)]);
            for given in &mut *models {
                given.settings.add_layer(&size)?;
            }
        }
        Ok(())
    }

    /// Gives the cluster of each model the size of `--leases`.
    pub(super) fn apply_leases(&self, models: &mut [UserSettings]) -> Result<(), CommandError> {
        if !self.leases.is_given() {
            return Ok(());
        }
        if let Some((flag, _)) = self.cluster.flag() {
            return Err(CommandError::Usage(format!(
                "--leases can't change the cluster of --{flag}: remove one of the two"
            )));
        }
        // Compute the size once for all models. If one model has leases only for distribution
        // zones, use that one, because the others then lose their tables too.
        let has_only_zones = |given: &&UserSettings| {
            Scenario::from_settings(&given.settings)
                .is_ok_and(|scenario| scenario.has_only_zone_leases())
        };
        let Some(sized) = models.iter().find(has_only_zones).or(models.first()) else {
            return Ok(());
        };
        let mut sized = sized.settings.clone();
        self.leases.apply(&mut sized, None)?;
        let config = sized.to_config()?;
        // Build the list of tables only for a valid size, because an invalid one could be huge.
        // `Self::basis` reports an invalid size later.
        if config.validate().is_ok()
            && let Some(note) = self.leases.describe_difference(&config.new_record().tables)
        {
            print_message(&note);
        }
        sized.remove("model");
        for given in models {
            given.settings.add_layer(&sized)?;
        }
        Ok(())
    }

    /// The availability zones that the user has given with `--availability-zone`. They are named 1,
    /// 2 and so on.
    pub(super) fn given_zones(
        &self,
        names: &ProcessNames,
    ) -> Result<BTreeMap<AvailabilityZone, Vec<NodeName>>, CommandError> {
        let mut zones = BTreeMap::new();
        for (zone, number) in self.availability_zone.iter().zip(1..) {
            let indexes: Result<Vec<_>, _> = zone.split(',').map(|name| names.node(name)).collect();
            let indexes = indexes
                .map_err(|why| CommandError::Usage(format!("--availability-zone: {why}")))?;
            let nodes = names.nodes().iter().enumerate();
            let nodes = nodes.filter(|(index, _)| indexes.contains(index));
            let nodes = nodes.map(|(_, name)| name.clone()).collect();
            zones.insert(number.to_string().into(), nodes);
        }
        Ok(zones)
    }

    /// The limits of the store and the daily growth of the cluster, for the forecast of when a
    /// limit is exceeded. A limit that the user has not given is the model's default.
    pub(super) fn capacity(&self, scenario: &Scenario) -> Result<Capacity, CommandError> {
        if self.zones_per_day.is_some() && scenario.cluster.tables > 0 {
            let why = "--zones-per-day needs a cluster in which only distribution zones have leases: use --tables-per-day";
            return Err(CommandError::Usage(why.to_owned()));
        }
        let defaults = scenario.model.defaults(scenario.cluster.nodes);
        let tables_per_day = self
            .tables_per_day
            .filter(|_| !scenario.has_only_zone_leases());
        Ok(Capacity {
            max_request_bytes: self.max_request_bytes.or(defaults.max_request_bytes),
            quota_bytes: self.quota_bytes.or(defaults.quota_bytes),
            tables_per_day: self.zones_per_day.or(tables_per_day),
        })
    }
}

fn parse_rate(text: &str) -> Result<f64, String> {
    let rate = text.parse().ok().filter(|rate| (0.1..=1e6).contains(rate));
    rate.ok_or_else(|| "expected a number from 0.1 to 1000000".to_owned())
}

fn parse_pause(text: &str) -> Result<Duration, String> {
    let pause = parse_millis(text)
        .ok()
        .filter(|pause| (MILLISECOND..=MAX_PAUSE).contains(pause));
    pause.ok_or_else(|| "expected a time from 1ms to 10m, in whole milliseconds".to_owned())
}
