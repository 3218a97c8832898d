//! What all drivers of a cluster share: tables, members, replicas and settings. From these, a
//! driver knows which partitions need a lease, and which nodes may get it.
//!
//! The store keeps them in one value, the [`ClusterRecord`]. A [`Catalog`] is one version of that
//! record in decoded form, and [`Catalog::apply`] gives the next version after a command. Only
//! drivers store such a version, by compare-and-set (`record_sync.rs` of the driver), in the
//! simulator as in a real process.

pub mod assumed_ages;
pub mod change;
pub mod command;
pub mod duration;
pub mod error;
pub mod ignite;
pub mod imported_listings;
pub mod limits;
pub mod members;
pub mod node_names;
mod placement;
pub mod record;
pub mod rules;
pub mod setting;
pub mod settings;
pub mod storage_policy;
mod stored_record;
pub mod tables;
pub mod timings;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use leasehold_format::model::ids::{GroupId, GroupKind, NodeName};
use leasehold_format::model::time::DurationExt;
use leasehold_format::model::topology::{AssignedReplica, Assignment, Assignments};

use crate::catalog::command::{AdminError, CommandId, NodeCommand, RecordChange};
use crate::catalog::error::{InvalidRecord, SettingError, UnreadableRecord};
use crate::catalog::members::{Availability, MemberState, MemberStates};
use crate::catalog::placement::Placement;
use crate::catalog::record::ClusterRecord;
use crate::catalog::settings::ClusterSettings;
use crate::catalog::storage_policy::RetentionConfig;
use crate::catalog::tables::Tables;
use crate::catalog::timings::{Waits, earlier_generation_wait};

/// One version of the cluster record, together with what is derived from it: its encoding, its
/// parsed settings, and the replicas of its groups.
#[derive(PartialEq, Debug)]
pub struct Catalog {
    record: ClusterRecord,
    encoded: Arc<[u8]>,
    settings: ClusterSettings,
    placement: Arc<Placement>,
}

impl Catalog {
    /// Creates the catalog of a cluster record that was decoded before, or built from a valid
    /// configuration.
    ///
    /// The record is not validated, so use [`decode`](Self::decode) for one from outside.
    ///
    /// # Panics
    /// If its settings can't be parsed. Those of a decoded record or a valid configuration always
    /// can.
    #[expect(
        clippy::expect_used,
        reason = "settings are parsed before they enter a record"
    )]
    pub fn new(record: ClusterRecord) -> Self {
        let settings = record
            .settings
            .parse()
            .expect("the settings were validated");
        Self::with_settings(record, settings)
    }

    /// `settings` are the parsed settings of the record.
    fn with_settings(record: ClusterRecord, settings: ClusterSettings) -> Self {
        Self {
            encoded: record.encode().into(),
            settings,
            placement: Arc::new(record.placement()),
            record,
        }
    }

    /// Decodes and validates a stored cluster record.
    ///
    /// # Errors
    /// If it is damaged, or of a newer release.
    pub fn decode(encoded: Arc<[u8]>) -> Result<Self, UnreadableRecord> {
        let record = ClusterRecord::decode(&encoded)?;
        record.validate()?;
        let settings = record.settings.parse().map_err(InvalidRecord::from)?;
        Ok(Self {
            encoded,
            settings,
            placement: Arc::new(record.placement()),
            record,
        })
    }

    /// Creates the catalog of another version of the cluster record. It shares the computed
    /// replicas with `self` if their placement is unchanged.
    #[must_use]
    pub fn with_record(&self, record: ClusterRecord) -> Self {
        // Most versions differ only in their members or tables, and parsing the settings takes
        // longer than comparing them.
        let mut next = if record.settings == self.record.settings {
            Self::with_settings(record, self.settings)
        } else {
            Self::new(record)
        };
        if next.placement == self.placement {
            next.placement = self.placement.clone();
        }
        next
    }

    /// The cluster record from which this catalog was made.
    pub const fn record(&self) -> &ClusterRecord {
        &self.record
    }

    /// The cluster record as the store has it. A compare-and-set expects these bytes.
    pub const fn encoded(&self) -> &Arc<[u8]> {
        &self.encoded
    }

    /// The parsed settings, which all drivers of the cluster follow.
    pub const fn settings(&self) -> &ClusterSettings {
        &self.settings
    }

    /// How long the next active driver must wait for the leases of an earlier generation to expire.
    /// `None` if there is no such generation, or a driver has completed that wait.
    pub fn earlier_generation_wait(&self) -> Option<Duration> {
        let timings = self.settings.timings;
        let wait = earlier_generation_wait(self.record.earlier_lease?, timings.max_skew);
        Some(wait.max(Waits::of(timings).expiry()))
    }

    /// How long history is kept.
    pub fn retention(&self) -> RetentionConfig {
        let store = &self.settings.store;
        let batches = if self.record.settings.keeps_history() {
            Duration::MAX
        } else {
            store.retain.floor_millis()
        };
        RetentionConfig {
            batches,
            sizes: store.retain_sizes.floor_millis(),
            cleanup_interval: self.record.limits.cleanup_interval,
        }
    }

    /// The tables and zones.
    pub const fn tables(&self) -> &Tables {
        &self.record.tables
    }

    /// All nodes with their states, including those that are joining or were removed.
    pub const fn members(&self) -> &MemberStates {
        &self.record.members
    }

    /// The nodes that have replicas.
    pub fn nodes(&self) -> &[NodeName] {
        &self.placement.nodes
    }

    /// Whether a group exists.
    pub fn contains(&self, group: GroupId) -> bool {
        self.tables().contains(group)
    }

    /// All groups, ascending.
    pub fn groups(&self) -> impl Iterator<Item = GroupId> {
        self.tables().groups_not_in(None)
    }

    /// The replicas of a group.
    pub fn assignment(&self, group: GroupId) -> Assignment {
        let pinned = self.record.pinned.get(&group).cloned();
        pinned.unwrap_or_else(|| Assignment {
            stable: self.placement.replicas(group).clone(),
            pending: Arc::default(),
        })
    }

    /// The replicas of all groups.
    pub fn assignments(&self) -> Assignments {
        self.groups()
            .map(|group| (group, self.assignment(group)))
            .collect()
    }

    /// Whether a node has a replica of a group, or is getting one.
    pub fn has_replica_on(&self, group: GroupId, name: &NodeName) -> bool {
        if let Some(assignment) = self.record.pinned.get(&group) {
            return assignment.has_replica_on(name);
        }
        let replicas = self.placement.replicas(group);
        replicas.iter().any(|replica| replica.name == *name)
    }

    /// A table or zone as reports name it: `table 7`, or `zone Default` if its name is known.
    pub fn object_name(&self, (kind, id): (GroupKind, i32)) -> String {
        match (kind, self.record.ignite.zone_names.get(&id)) {
            (GroupKind::Zone, Some(name)) => format!("{kind} {name}"),
            _ => format!("{kind} {id}"),
        }
    }

    /// The tables and zones by their number of voting replicas, which is that of their first
    /// partition.
    pub fn objects_by_replicas(&self) -> BTreeMap<usize, Vec<(GroupKind, i32)>> {
        let mut objects = BTreeMap::<_, Vec<_>>::new();
        for ((kind, id), _) in self.tables().iter() {
            let replicas = self.assignment(GroupId::first_of(kind, id)).stable;
            let voters = replicas.iter().filter(|replica| replica.is_voter).count();
            objects.entry(voters).or_default().push((kind, id));
        }
        objects
    }

    /// Whether both catalogs place replicas in the same way, so that each group which exists in
    /// both has the same replicas.
    pub fn has_placement_of(&self, other: &Self) -> bool {
        self.placement == other.placement && self.record.pinned == other.record.pinned
    }

    /// The groups that are new, with their replicas, and with `None` the groups that were dropped.
    pub fn table_changes_since(&self, old: &Self) -> Vec<(GroupId, Option<Assignment>)> {
        let added = self.tables().groups_not_in(Some(old.tables()));
        let dropped = old.tables().groups_not_in(Some(self.tables()));
        added
            .map(|group| (group, Some(self.assignment(group))))
            .chain(dropped.map(|group| (group, None)))
            .collect()
    }

    /// A copy of the cluster record with these members. Replicas that are not placed by hash are
    /// adapted to them.
    pub fn with_members(&self, members: MemberStates) -> ClusterRecord {
        let mut record = self.record.clone();
        record.set_members(members);
        record
    }

    /// Returns the version of the cluster record after a command. `availability` is the driver's
    /// judgement of each node. Each partition of a new table or of a removed node gets a replica
    /// that can take its lease.
    ///
    /// # Errors
    /// If the command is invalid, or not possible in this version.
    pub fn apply(
        &self,
        id: CommandId,
        change: &RecordChange,
        availability: &dyn Fn(&NodeName) -> Availability,
    ) -> Result<Self, AdminError> {
        let mut record = self.record.clone();
        let rules = self.settings.model.rules();
        let zones = record.tables.count(GroupKind::Zone) as usize;
        match change {
            RecordChange::CreateTables { tables, partitions } => {
                record.tables.create(*tables, *partitions)?;
            }
            RecordChange::DropTables(ids) => {
                record.tables.remove(ids)?;
                Arc::make_mut(&mut record.pinned).retain(|group, _| record.tables.contains(*group));
            }
            RecordChange::Node(command, _) if !rules.hands_over_leases => {
                return Err(AdminError::Conflict(format!(
                    "`{command}` needs --model leasehold: it is not simulated for Ignite"
                )));
            }
            RecordChange::Node(command, name) => {
                record.members.apply(*command, name)?;
                record = self.with_members(record.members);
            }
            RecordChange::Configure(values) => {
                let invalid = |error: SettingError| AdminError::Invalid(error.to_string());
                record.settings.choose(values).map_err(invalid)?;
                let settings = record.settings.parse().map_err(invalid)?;
                settings.validate(zones).map_err(invalid)?;
                record.keep_replaced_timings(self.settings(), &settings);
            }
            RecordChange::StartMoves(groups) => {
                let groups = groups.iter().filter(|group| self.contains(**group));
                Arc::make_mut(&mut record.pinned)
                    .extend(groups.map(|group| (*group, self.moving(*group))));
            }
            RecordChange::FinishMoves => {
                Arc::make_mut(&mut record.pinned).retain(|_, assignment| {
                    if !assignment.pending.is_empty() {
                        assignment.stable = std::mem::take(&mut assignment.pending);
                    }
                    true
                });
            }
        }
        record.add_version(id, &self.encoded);
        let next = self.with_record(record);
        match change {
            RecordChange::CreateTables { .. } if rules.hands_over_leases => {
                let groups = next.tables().groups_not_in(Some(self.tables())).collect();
                Ok(next.with_usable_replicas(groups, availability))
            }
            RecordChange::Node(NodeCommand::Remove, name) => {
                let groups: Vec<_> = self
                    .groups()
                    .filter(|group| self.has_replica_on(*group, name))
                    .collect();
                if availability(name) != Availability::Down {
                    self.check_removal(name, &groups, &next, availability)?;
                }
                Ok(next.with_usable_replicas(groups, availability))
            }
            _ => Ok(next),
        }
    }

    /// The nodes with replicas that can take leases, ascending.
    fn usable_nodes(&self, availability: &dyn Fn(&NodeName) -> Availability) -> Vec<NodeName> {
        // The member state is checked too, because `availability` may not reflect a drain that the
        // driver has only just read.
        let is_usable = |node: &&NodeName| {
            availability(node) == Availability::TakesLeases
                && self.members().of(node) == MemberState::Member
        };
        self.nodes().iter().filter(is_usable).cloned().collect()
    }

    /// Makes sure that each of these groups has a replica that can take its lease. If the hash has
    /// chosen only other nodes, one replica is replaced by a usable node, and the group is pinned
    /// to that choice. Nothing changes if no node is usable.
    fn with_usable_replicas(
        self,
        groups: Vec<GroupId>,
        availability: &dyn Fn(&NodeName) -> Availability,
    ) -> Self {
        let usable = self.usable_nodes(availability);
        if usable.is_empty() || usable.len() == self.nodes().len() {
            return self;
        }
        let zones = vec![None; usable.len()];
        let substitutes = Placement::new(self.record.seed, usable, &zones, 1);
        let is_usable = |node: &NodeName| substitutes.nodes.binary_search(node).is_ok();
        let mut record = self.record.clone();
        for group in groups {
            let mut assignment = self.assignment(group);
            if !assignment.has_voter(is_usable)
                && let Some(substitute) = substitutes.replicas(group).first()
            {
                assignment.stable = self.placement.substitute(&assignment.stable, substitute);
                Arc::make_mut(&mut record.pinned).insert(group, assignment);
            }
        }
        self.with_record(record)
    }

    /// The replicas of a group while each moves to the next node of its availability zone.
    fn moving(&self, group: GroupId) -> Assignment {
        let stable = self.assignment(group).stable;
        let zone_of = |name: &NodeName| self.members().availability_zone(name);
        let next = |replica: &AssignedReplica| {
            let mut nodes = self
                .nodes()
                .iter()
                .filter(|node| zone_of(node) == zone_of(&replica.name));
            let first = nodes.clone().next();
            nodes.find(|node| **node > replica.name).or(first).cloned()
        };
        Assignment {
            pending: Assignment::stable(stable.iter().filter_map(next)).stable,
            stable,
        }
    }

    /// Refuses to remove a running node if no other node could take the leases of its `groups`.
    fn check_removal(
        &self,
        name: &NodeName,
        groups: &[GroupId],
        after: &Self,
        availability: &dyn Fn(&NodeName) -> Availability,
    ) -> Result<(), AdminError> {
        if after.nodes().is_empty() && !self.nodes().is_empty() {
            return Err(AdminError::Conflict(format!(
                "{name} is the last node, so no partition would have a replica: add another node first"
            )));
        }
        if groups.is_empty() || !after.usable_nodes(availability).is_empty() {
            return Ok(());
        }
        Err(AdminError::Conflict(format!(
            "no other node could take the leases of {name}, because all are down, draining or unable to serve: first start or resume a node"
        )))
    }
}

#[cfg(test)]
mod tests {
    use leasehold_format::model::time::{DEFAULT_MAX_SKEW, WallTime};

    use super::*;
    use crate::catalog::node_names::numbered_nodes;
    use crate::catalog::record::{ClusterKind, RecordVersion};

    /// A new cluster with 40 tables.
    fn catalog_with(nodes: u32, replicas: u32, partitions: u32) -> Catalog {
        let mut record = ClusterRecord {
            seed: 1,
            replicas,
            members: MemberStates::new(&numbered_nodes(&[], nodes)),
            history: [RecordVersion::default()].into(),
            ..ClusterRecord::default()
        };
        let tables = (1..=40).map(|id| ((GroupKind::Table, id), partitions));
        record.tables.set(&tables.collect());
        record
            .settings
            .chosen
            .insert("model".to_owned(), "leasehold".into());
        record.settings.lowest_max_skew = DEFAULT_MAX_SKEW;
        Catalog::new(record)
    }

    fn catalog() -> Catalog {
        catalog_with(3, 3, 25)
    }

    fn node(
        catalog: &Catalog,
        command: NodeCommand,
        name: &str,
        down: &str,
    ) -> Result<Catalog, AdminError> {
        catalog.apply(1, &RecordChange::Node(command, name.into()), &|node| {
            if **node == *down {
                Availability::Down
            } else {
                Availability::TakesLeases
            }
        })
    }

    fn with_state(catalog: &Catalog, name: &str, state: MemberState) -> Catalog {
        let mut members = catalog.members().clone();
        match state {
            MemberState::Member => members.join(&name.into()),
            MemberState::Replaced => members.replace(&name.into()),
            MemberState::Forgotten => {
                members.forget(&name.into(), limits::FixedLimits::default().forgotten_nodes);
            }
            _ => members.set(&name.into(), state),
        }
        catalog.with_record(catalog.with_members(members))
    }

    /// Puts the nodes into availability zones, whose names are one letter each.
    fn with_zones(catalog: &Catalog, zones: &str) -> Catalog {
        let mut members = catalog.members().clone();
        for (name, zone) in catalog.nodes().iter().zip(zones.chars()) {
            members.set_availability_zone(name, Some(zone.to_string().into()));
        }
        catalog.with_record(catalog.with_members(members))
    }

    fn groups_with_other_replicas(old: &Catalog, new: &Catalog) -> Vec<GroupId> {
        old.groups()
            .filter(|group| old.assignment(*group) != new.assignment(*group))
            .collect()
    }

    #[test]
    fn only_the_replicas_of_an_added_or_removed_node_move() {
        let hashed = catalog_with(6, 3, 25);
        let all_up = |_: &NodeName| Availability::TakesLeases;
        let start = RecordChange::StartMoves(hashed.groups().collect());
        let moving = hashed.apply(1, &start, &all_up).unwrap();
        let finish = RecordChange::FinishMoves;
        let pinned = moving.apply(2, &finish, &all_up).unwrap();
        assert_eq!(Catalog::decode(moving.encoded().clone()).unwrap(), moving);
        for old in [hashed, pinned] {
            for (name, state) in [
                ("node2", MemberState::Removing),
                ("new", MemberState::Member),
            ] {
                let new = with_state(&old, name, state);
                let name = name.into();
                let changes = groups_with_other_replicas(&old, &new);
                assert!((350..600).contains(&changes.len()), "{}", changes.len());
                for group in changes {
                    assert_ne!(
                        old.has_replica_on(group, &name),
                        new.has_replica_on(group, &name)
                    );
                    let stable = new.assignment(group).stable;
                    let is_kept =
                        |replica: &&AssignedReplica| old.has_replica_on(group, &replica.name);
                    let kept = stable.iter().filter(is_kept).count();
                    assert_eq!((stable.len(), kept), (3, 2));
                }
            }
        }
    }

    #[test]
    fn replicas_are_spread_over_availability_zones_and_few_move() {
        for (replicas, expected) in [(2, [0, 1, 1]), (3, [1, 1, 1]), (5, [1, 2, 2])] {
            let spread = with_zones(&catalog_with(9, replicas, 500), "aaaabbbcc");
            let without = with_state(&spread, "node1", MemberState::Removing);
            for catalog in [&spread, &without] {
                for assignment in catalog.assignments().values() {
                    let zones = assignment
                        .stable
                        .iter()
                        .map(|replica| catalog.members().availability_zone(&replica.name));
                    let mut counts = ["a", "b", "c"].map(|name| {
                        zones
                            .clone()
                            .filter(|zone| *zone == Some(&name.into()))
                            .count()
                    });
                    counts.sort_unstable();
                    assert_eq!(counts, expected);
                }
            }
            for group in groups_with_other_replicas(&spread, &without) {
                assert!(spread.has_replica_on(group, &"node1".into()));
            }
        }
    }

    #[test]
    fn only_the_removal_of_a_running_node_needs_another_to_take_its_leases() {
        let pair = catalog_with(2, 1, 25);
        for (down, is_accepted) in [("", true), ("node1", true), ("node2", false)] {
            let result = node(&pair, NodeCommand::Remove, "node1", down);
            assert_eq!(result.is_ok(), is_accepted);
        }
        let single = catalog_with(1, 1, 25);
        assert!(node(&single, NodeCommand::Remove, "node1", "node1").is_ok());
    }

    #[test]
    fn new_tables_and_removals_give_each_partition_a_replica_that_can_take_its_lease() {
        let spread = with_zones(&catalog_with(6, 2, 25), "ababab");
        let old = with_state(&spread, "node1", MemberState::Draining);
        let availability = |node: &NodeName| match &**node {
            "node2" => Availability::Down,
            _ => Availability::TakesLeases,
        };
        let create = RecordChange::CreateTables {
            tables: 10,
            partitions: 25,
        };
        let remove = RecordChange::Node(NodeCommand::Remove, "node3".into());
        for change in [create, remove] {
            let new = old.apply(1, &change, &availability).unwrap();
            assert_eq!(Catalog::decode(new.encoded().clone()).unwrap(), new);
            assert!(!new.record().pinned.is_empty());
            for group in new.groups() {
                let assignment = new.assignment(group);
                let is_untouched = old.contains(group) && old.assignment(group) == assignment;
                let is_usable = |node: &NodeName| !["node1", "node2"].contains(&&**node);
                assert!(is_untouched || assignment.has_voter(is_usable), "{group}");
                let zone_of = |index: usize| {
                    new.members()
                        .availability_zone(&assignment.stable[index].name)
                };
                assert!(assignment.stable.len() == 2 && zone_of(0) != zone_of(1));
            }
        }
    }

    #[test]
    fn node_commands_can_be_repeated() {
        use NodeCommand::{Add, Drain, Remove, Resume};
        for (command, name) in [
            (Drain, "node1"),
            (Resume, "node1"),
            (Remove, "node1"),
            (Add, "new"),
        ] {
            let once = node(&catalog(), command, name, "").unwrap();
            let twice = node(&once, command, name, "").unwrap();
            assert_eq!(twice.members(), once.members());
            assert_eq!(once.members().count(), 3);
        }
    }

    #[test]
    fn lost_command_is_replaced_by_a_new_generation_but_not_by_a_joining_node() {
        let first = catalog();
        let mut recreated = catalog_with(3, 3, 1).record().clone();
        let drained = node(&first, NodeCommand::Drain, "node1", "").unwrap();
        let [joined, both] =
            [&first, &drained].map(|catalog| with_state(catalog, "new", MemberState::Member));
        assert_eq!(
            drained.record().merge(joined.record(), true),
            *both.record()
        );
        assert_eq!(
            joined.record().merge(drained.record(), false),
            *both.record()
        );
        recreated.begin_generation(WallTime::ZERO, None);
        for known in [first.record(), drained.record()] {
            assert_eq!(known.merge(&recreated, true), recreated);
            assert_eq!(recreated.merge(known, false), recreated);
        }
    }

    #[test]
    fn new_generation_keeps_the_unfinished_wait_of_the_previous_one() {
        let mut record = catalog().record().clone();
        record.begin_generation(WallTime::ZERO, Some(Duration::from_secs(60)));
        record.begin_generation(WallTime::ZERO, Some(Duration::from_secs(5)));
        assert_eq!(record.earlier_lease, Some(Duration::from_secs(60)));
    }

    #[test]
    fn record_that_no_driver_could_follow_is_refused() {
        let changes: [fn(&mut ClusterRecord); 4] = [
            |record| record.replicas = 0,
            |record| record.history.clear(),
            |record| record.earlier_lease = Some(Duration::MAX),
            |record| record.members.set(&"".into(), MemberState::Member),
        ];
        for change in changes {
            let mut record = ClusterRecord {
                kind: ClusterKind::Real,
                ..catalog().record().clone()
            };
            assert_eq!(record.validate(), Ok(()));
            change(&mut record);
            assert!(Catalog::decode(Catalog::new(record).encoded).is_err());
        }
    }

    #[test]
    fn any_flipped_bit_of_a_record_is_found() {
        let encoded = catalog().encoded().clone();
        for bit in 0..8 * encoded.len() {
            let mut damaged = encoded.to_vec();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(Catalog::decode(damaged.into()).is_err(), "{bit}");
        }
    }

    #[test]
    fn any_record_with_the_right_checksum_is_refused_or_usable() {
        let encoded = catalog().encoded().clone();
        for (index, byte) in
            (0..encoded.len()).flat_map(|index| [b'0', b'9', b'-'].map(|byte| (index, byte)))
        {
            let mut changed = encoded.to_vec();
            changed[index] = byte;
            if let Ok(record) = serde_json::from_slice::<ClusterRecord>(&changed)
                && let Ok(catalog) = Catalog::decode(record.encode().into())
            {
                assert_eq!(
                    catalog.assignments().len() as u64,
                    catalog.tables().group_count()
                );
            }
        }
    }

    #[test]
    fn record_stays_small_while_names_change_and_each_version_wins_over_the_last() {
        let mut last = catalog();
        for number in 0..600 {
            for state in [
                MemberState::Member,
                MemberState::Replaced,
                MemberState::Forgotten,
            ] {
                let next = with_state(&last, &format!("pod-{number}"), state);
                assert_eq!(last.record().merge(next.record(), false), *next.record());
                assert_eq!(next.record().merge(last.record(), false), *next.record());
                last = next;
            }
        }
        assert_eq!(last.members().count(), 3);
        assert!(last.members().iter().count() < 300);
    }
}
