//! `--leases`: the size of a cluster as one number.
//!
//! The settings of a cluster have no such number, so this module turns it into a number of tables
//! and of partitions per table. An *object* here is a table or a distribution zone.

use leasehold_format::model::ids::GroupKind;
use leasehold_metadata::catalog::Catalog;
use leasehold_metadata::catalog::tables::{MAX_GROUPS, Tables};
use leasehold_metadata::config::{ClusterConfig, Origin, Settings, stored};

use crate::args::settings::HEADING;
use crate::output::basis::object_noun;
use crate::output::{CommandError, count, counted, wrapped_text};

/// The flag `--leases` of `run` and `plan`.
#[derive(Debug, clap::Args)]
pub(crate) struct LeasesArgs {
    /// Number of leases, instead of --tables. The cluster gets the number of tables that comes
    /// nearest. With --tables, it gets the nearest number of partitions per table instead
    #[arg(long, help_heading = HEADING, value_name = "N", value_parser = parse_leases)]
    leases: Option<u32>,
}

/// The objects whose number or size `--leases` changes: the tables, or the distribution zones if
/// only those have leases.
struct Objects {
    kind: GroupKind,
    /// Name of the setting for their number.
    count_key: &'static str,
    /// Name of the setting for the partitions of each.
    partitions_key: &'static str,
    count: u64,
    partitions: u64,
    /// The leases of the distribution zones, if these objects are the tables.
    other_leases: u64,
}

impl Objects {
    fn of(config: &ClusterConfig) -> Self {
        let cluster = &config.cluster;
        if cluster.has_only_zone_leases(config.model) {
            return Self {
                kind: GroupKind::Zone,
                count_key: "zones",
                partitions_key: "zone-partitions",
                count: cluster.zones.into(),
                partitions: cluster.zone_partitions.into(),
                other_leases: 0,
            };
        }
        Self {
            kind: GroupKind::Table,
            count_key: "tables",
            partitions_key: "partitions",
            count: cluster.tables.into(),
            partitions: cluster.partitions.into(),
            other_leases: u64::from(cluster.zones) * u64::from(cluster.zone_partitions),
        }
    }

    /// Changes the number or the size of the objects, so that the cluster has about this number of
    /// leases.
    fn resize(&mut self, leases: u64, given: &Settings) -> Result<(), String> {
        let (count_key, partitions_key) = (self.count_key, self.partitions_key);
        let is_flag = |name| given.origin(name) == Origin::Flag;
        if is_flag(count_key) && is_flag(partitions_key) {
            return Err(format!(
                "--leases, --{count_key} and --{partitions_key} all set the size: remove one"
            ));
        }
        let own = leases.saturating_sub(self.other_leases);
        if own == 0 {
            return Err(format!(
                "--leases {leases} leaves no lease for the tables: the distribution zones\nhave {}. Give more leases, or fewer zones",
                count(self.other_leases)
            ));
        }
        let nearest = |divisor: u64| match (own + divisor / 2).checked_div(divisor) {
            Some(quotient) => Ok(quotient.max(1)),
            None => Err(format!(
                "--leases needs {count_key} and {partitions_key} of at least 1"
            )),
        };
        if is_flag(count_key) {
            self.partitions = nearest(self.count)?;
        } else {
            if !is_flag(partitions_key) {
                self.partitions = self.partitions.min(own);
            }
            self.count = nearest(self.partitions)?;
        }
        Ok(())
    }
}

impl LeasesArgs {
    pub(crate) const fn is_given(&self) -> bool {
        self.leases.is_some()
    }

    /// Turns `--leases` into a number of tables and of partitions, and adds both to `given` as if
    /// they were flags. Settings that the user has not given are taken from the `stored` cluster,
    /// if there is one.
    pub(crate) fn apply(
        &self,
        given: &mut Settings,
        stored: Option<&Catalog>,
    ) -> Result<(), CommandError> {
        let Some(leases) = self.leases.map(u64::from) else {
            return Ok(());
        };
        let mut settings = stored.map_or_else(Settings::default, |catalog| {
            stored::to_layer(catalog.record())
        });
        let before = Objects::of(&settings.to_config()?);
        let mut layer = given.clone();
        // The stored cluster may have been created with another number of partitions than its
        // scenario names. The stored number then takes precedence over the scenario's.
        if stored.is_some() && given.origin(before.partitions_key) <= Origin::File {
            layer.remove(before.partitions_key);
        }
        settings.add_layer(&layer)?;
        let mut objects = Objects::of(&settings.to_config()?);
        objects.resize(leases, given).map_err(CommandError::Usage)?;

        // The stored cluster already has the requested number of leases, so keep its size. Its
        // tables can differ in size, so the division above could have given another number of
        // tables.
        if let Some(tables) = stored.map(Catalog::tables)
            && tables.group_count() == leases
            && given.origin(objects.count_key) < Origin::Flag
            && given.origin(objects.partitions_key) < Origin::Config
        {
            objects.count = tables.count(objects.kind);
            objects.partitions = before.partitions;
        }
        given.set(objects.count_key, objects.count, Origin::Flag);
        given.set(objects.partitions_key, objects.partitions, Origin::Flag);
        Ok(())
    }

    /// The note that a cluster with these tables has another number of leases than the flag asks
    /// for.
    pub(crate) fn describe_difference(&self, tables: &Tables) -> Option<String> {
        let leases = u64::from(self.leases?);
        if tables.group_count() == leases {
            return None;
        }
        let objects: Vec<_> = [GroupKind::Table, GroupKind::Zone]
            .into_iter()
            .filter(|kind| tables.count(*kind) > 0)
            .map(|kind| counted(tables.count(kind), object_noun(kind)))
            .collect();
        Some(wrapped_text(&format!(
            "--leases {leases} is not met exactly: the cluster has {} in {}",
            counted(tables.group_count(), "lease"),
            objects.join(" and ")
        )))
    }
}

/// Parses a number of leases from 1 to `max`, in plain digits.
pub(crate) fn parse_count(text: &str, max: u64) -> Option<u32> {
    let leases: u32 = text.trim().parse().ok()?;
    // A leading zero is the rest of a number with thousands separators, such as 25,050.
    ((1..=max).contains(&u64::from(leases)) && !text.starts_with('0')).then_some(leases)
}

fn parse_leases(text: &str) -> Result<u32, String> {
    parse_count(text, MAX_GROUPS).ok_or_else(|| {
        format!("expected a number from 1 to {MAX_GROUPS} in plain digits, such as 25000")
    })
}
