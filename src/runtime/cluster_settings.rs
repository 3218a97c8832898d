//! The size of a stored cluster, and what happens if a start has another one.

use thiserror::Error;

use crate::counted::counted;
use crate::model::ids::GroupKind;
use crate::sim::cluster::catalog::Objects;
use crate::sim::scenario::{Process, Scenario};
use crate::sim::settings::Settings;

/// A setting of the cluster's size. A start changes it only on request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum KeptSetting {
    /// Number of tables.
    Tables,
    /// Partitions per table.
    Partitions,
    /// Number of distribution zones.
    Zones,
    /// Partitions per zone.
    ZonePartitions,
    /// Number of nodes.
    Nodes,
    /// Replicas per partition.
    Replicas,
    /// The seed, which determines the placement of replicas.
    Seed,
}

impl KeptSetting {
    /// All settings.
    pub const ALL: [Self; 7] = [
        Self::Tables,
        Self::Partitions,
        Self::Zones,
        Self::ZonePartitions,
        Self::Nodes,
        Self::Replicas,
        Self::Seed,
    ];

    /// Key in a scenario file.
    pub const fn key(self) -> &'static str {
        match self {
            Self::Tables => "tables",
            Self::Partitions => "partitions",
            Self::Zones => "zones",
            Self::ZonePartitions => "zone-partitions",
            Self::Nodes => "nodes",
            Self::Replicas => "replicas",
            Self::Seed => "seed",
        }
    }

    /// Those that the user has given.
    pub(super) fn given_in(settings: &Settings) -> Vec<Self> {
        Self::ALL
            .into_iter()
            .filter(|it| settings.is_given(it.key()))
            .collect()
    }

    fn value(self, scenario: &Scenario) -> u64 {
        let cluster = &scenario.cluster;
        match self {
            Self::Tables => cluster.tables.into(),
            Self::Partitions => cluster.partitions.into(),
            Self::Zones => cluster.zones.into(),
            Self::ZonePartitions => cluster.zone_partitions.into(),
            Self::Nodes => cluster.nodes.into(),
            Self::Replicas => cluster.replicas.into(),
            Self::Seed => scenario.seed,
        }
    }

    fn copy(self, from: &Scenario, to: &mut Scenario) {
        let (stored, cluster) = (&from.cluster, &mut to.cluster);
        match self {
            Self::Tables => cluster.tables = stored.tables,
            Self::Partitions => cluster.partitions = stored.partitions,
            Self::Zones => cluster.zones = stored.zones,
            Self::ZonePartitions => cluster.zone_partitions = stored.zone_partitions,
            Self::Nodes => cluster.nodes = stored.nodes,
            Self::Replicas => cluster.replicas = stored.replicas,
            Self::Seed => to.seed = from.seed,
        }
    }
}

/// The cluster in a store.
#[derive(Clone, PartialEq, Debug)]
pub struct StoredCluster {
    /// A scenario with the settings of the first start, or those to which the cluster was changed since.
    pub settings: Scenario,
    /// The present tables and zones. Operations may have created and dropped some.
    pub objects: Objects,
    /// Id of the last table that was created.
    pub last_table: i32,
}

/// The tables and zones to start with.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ResolvedObjects {
    /// Tables and zones by kind and id.
    pub objects: Objects,
    /// What the start changes in the stored cluster, such as `drops 980 tables with 24,500 partitions`.
    pub changes: Vec<String>,
}

impl StoredCluster {
    /// Replaces the settings of a scenario that the user has not `given` by those of this cluster.
    pub fn fill_in(&self, scenario: &mut Scenario, given: &[KeptSetting]) {
        // Numbered nodes stay unlisted: drivers of earlier releases refuse a scenario with names.
        let names = &self.settings.node_names;
        let is_numbered = (names.iter().enumerate())
            .all(|(index, name)| **name == Process::Node(index).to_string());
        scenario.node_names = if is_numbered {
            Vec::new()
        } else {
            names.clone()
        };
        for setting in KeptSetting::ALL {
            if !given.contains(&setting) {
                setting.copy(&self.settings, scenario);
            }
        }
        if !given.contains(&KeptSetting::Replicas) {
            let cluster = &mut scenario.cluster;
            cluster.replicas = cluster.replicas.min(cluster.nodes);
        }
    }

    /// The tables and zones to start with, for a valid scenario with all settings.
    ///
    /// A `given` setting fits if it has the value of the first start or the present one. Others change the cluster
    /// if `may_change`: the first tables are kept, and new ones get new ids.
    ///
    /// # Errors
    /// If a given setting does not fit, and the cluster may not be changed.
    pub fn resolve(
        &self,
        scenario: &Scenario,
        given: &[KeptSetting],
        may_change: bool,
    ) -> Result<ResolvedObjects, ClusterMismatch> {
        let does_not_fit = |setting: &KeptSetting| {
            let requested = setting.value(scenario);
            let stored = [self.present_value(*setting), setting.value(&self.settings)];
            given.contains(setting) && !stored.contains(&requested)
        };
        let unfit = KeptSetting::ALL.into_iter().filter(does_not_fit);
        let unfit: Vec<_> = unfit.collect();
        let objects = self.changed_objects(scenario, &unfit);
        let changes = self.describe_changes(scenario, &objects);
        if may_change || changes.is_empty() {
            return Ok(ResolvedObjects { objects, changes });
        }
        let describe = |value: &dyn Fn(KeptSetting) -> u64| {
            let values = unfit.iter();
            let values = values.map(|it| format!("{} = {}", it.key(), value(*it)));
            values.collect::<Vec<_>>().join(", ")
        };
        Err(ClusterMismatch {
            stored: describe(&|setting| self.present_value(setting)),
            requested: describe(&|setting| setting.value(scenario)),
            changes: changes.join(", "),
        })
    }

    /// The present value of a setting. If tables have different numbers of partitions, that of the first start.
    fn present_value(&self, setting: KeptSetting) -> u64 {
        let kind = match setting {
            KeptSetting::Tables | KeptSetting::Partitions => GroupKind::Table,
            KeptSetting::Zones | KeptSetting::ZonePartitions => GroupKind::Zone,
            _ => return setting.value(&self.settings),
        };
        let objects = of_kind(&self.objects, kind);
        let mut partitions: Vec<_> = objects.map(|(_, count)| count).collect();
        if matches!(setting, KeptSetting::Tables | KeptSetting::Zones) {
            return partitions.len() as u64;
        }
        partitions.dedup();
        match partitions[..] {
            [common] => common.into(),
            _ => setting.value(&self.settings),
        }
    }

    /// The tables and zones with the given settings of a scenario.
    fn changed_objects(&self, scenario: &Scenario, given: &[KeptSetting]) -> Objects {
        let if_given = |setting: KeptSetting| {
            let is_given = given.contains(&setting);
            is_given.then(|| setting.value(scenario))
        };
        let mut changed = Objects::new();
        for (kind, count, partitions) in [
            (
                GroupKind::Table,
                KeptSetting::Tables,
                KeptSetting::Partitions,
            ),
            (
                GroupKind::Zone,
                KeptSetting::Zones,
                KeptSetting::ZonePartitions,
            ),
        ] {
            let last_present = of_kind(&self.objects, kind).last().map_or(0, |(id, _)| id);
            let last_id = match kind {
                GroupKind::Table => last_present.max(self.last_table),
                GroupKind::Zone => last_present,
            };
            let present = of_kind(&self.objects, kind).map(|(id, stored)| {
                let partitions = if_given(partitions).map_or(stored, |given| given as u32);
                (id, partitions)
            });
            let new_partitions = partitions.value(scenario) as u32;
            let new = (last_id.saturating_add(1)..=i32::MAX).map(|id| (id, new_partitions));
            let count = if_given(count).unwrap_or_else(|| self.present_value(count));
            let all = present.chain(new).take(count as usize);
            changed.extend(all.map(|(id, partitions)| ((kind, id), partitions)));
        }
        changed
    }

    fn describe_changes(&self, scenario: &Scenario, objects: &Objects) -> Vec<String> {
        let kinds = [GroupKind::Table, GroupKind::Zone];
        let dropped = kinds.map(|kind| describe_missing("drops", kind, &self.objects, objects));
        let created = kinds.map(|kind| describe_missing("creates", kind, objects, &self.objects));
        let (dropped, created) = (dropped.into_iter().flatten(), created.into_iter().flatten());
        let others =
            [KeptSetting::Nodes, KeptSetting::Replicas, KeptSetting::Seed].map(|setting| {
                let (before, after) = (setting.value(&self.settings), setting.value(scenario));
                let name = setting.key();
                (before != after).then(|| format!("changes {name} from {before} to {after}"))
            });
        dropped
            .chain(created)
            .chain(others.into_iter().flatten())
            .collect()
    }
}

/// Ids and partitions of the tables or of the zones, ascending by id.
pub(super) fn of_kind(objects: &Objects, kind: GroupKind) -> impl Iterator<Item = (i32, u32)> {
    let range = objects.range((kind, i32::MIN)..=(kind, i32::MAX));
    range.map(|(&(_, id), &partitions)| (id, partitions))
}

/// Describes what `from` has and `to` has not: whole tables or zones, and partitions of those that both have.
fn describe_missing(verb: &str, kind: GroupKind, from: &Objects, to: &Objects) -> Vec<String> {
    let (mut objects, mut partitions, mut others) = (0, 0, 0);
    for (key, count) in from.iter().filter(|((it, _), _)| *it == kind) {
        match to.get(key) {
            Some(left) => others += u64::from(count.saturating_sub(*left)),
            None => {
                objects += 1;
                partitions += u64::from(*count);
            }
        }
    }
    let mut missing = Vec::new();
    if objects > 0 {
        let (objects, partitions) = (
            counted(objects, &kind.to_string()),
            counted(partitions, "partition"),
        );
        missing.push(format!("{verb} {objects} with {partitions}"));
    }
    if others > 0 {
        let others = counted(others, "partition");
        missing.push(format!("{verb} {others} of existing {kind}s"));
    }
    missing
}

/// The user has given settings that the stored cluster does not have.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error(
    "the requested settings do not fit the stored cluster; nothing was changed\n  \
     stored:    {stored}\n  \
     requested: {requested}\n\
     To start another cluster, choose another directory with --data, or another etcd prefix with --store.\n\
     To change the stored cluster, add --change-cluster: it {changes}."
)]
pub struct ClusterMismatch {
    /// The settings as stored, such as `tables = 1000, nodes = 3`.
    pub stored: String,
    /// The same settings as requested.
    pub requested: String,
    /// What the change would do.
    pub changes: String,
}
