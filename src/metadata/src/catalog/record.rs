//! [`ClusterRecord`]: the tables, members and settings of a cluster, as the store keeps them.
//! "Record" in this file always means this cluster record.
//!
//! Each command of an administrator makes a new *version* of it. The record lists its latest
//! versions, so that a driver can notice when the store has lost some, and repair it with
//! [`ClusterRecord::merge`].

use std::cmp::Ordering;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use indexmap::IndexMap;
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::identity::ClusterIdentity;
use leasehold_format::model::ids::{GroupId, GroupKind};
use leasehold_format::model::time::{MAX_LEASE_INTERVAL, WallTime, as_millis};
use leasehold_format::model::topology::{AssignedReplica, Assignment, Assignments};
use leasehold_injected_bugs::inject;
use rustc_hash::FxBuildHasher;
use semver::Version;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Map, Value, json};

use crate::catalog::assumed_ages::AssumedAges;
use crate::catalog::command::CommandId;
use crate::catalog::error::InvalidRecord;
use crate::catalog::ignite::IgniteCluster;
use crate::catalog::imported_listings::ImportedListings;
use crate::catalog::limits::FixedLimits;
use crate::catalog::members::{MAX_NODES, MemberStates};
use crate::catalog::placement::Placement;
use crate::catalog::rules::Model;
use crate::catalog::setting::check_ranges;
use crate::catalog::settings::{ClusterSettings, StoredSettings};
use crate::catalog::tables::Tables;
use crate::catalog::timings::{ReplacedTimings, Waits};

/// Everything that the drivers of a cluster share, except the leases. It is stored as JSON.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct ClusterRecord {
    /// The cluster's id and generation.
    pub identity: ClusterIdentity,
    /// Whether the cluster is simulated, real or imported.
    pub kind: ClusterKind,
    /// Determines the placement of replicas.
    pub seed: u64,
    /// Replicas of each group, if there are enough nodes.
    pub replicas: u32,
    /// Whether the replicas are a guess, because a dump has none.
    pub has_assumed_replicas: bool,
    /// For a cluster that was imported without the starts of its leases: the ages that they got.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub assumed_ages: Option<AssumedAges>,
    /// For a cluster that was imported from several listings: the history that they have become.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listings: Option<ImportedListings>,
    /// For a cluster that was imported from Ignite: its zone names, voters and timers.
    #[serde(default, skip_serializing_if = "IgniteCluster::is_unknown")]
    pub ignite: IgniteCluster,
    /// The tables and zones.
    pub tables: Tables,
    /// All nodes with their states, including those that are joining or were removed.
    pub members: MemberStates,
    /// While nodes may hold leases of an earlier generation: the longest lease interval that those
    /// can have. The active driver lowers it while it waits for them, so that the next one waits
    /// only for the rest, and then removes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "earlier_lease_ms", with = "as_millis")]
    pub earlier_lease: Option<Duration>,
    /// After the lease interval or the maximum skew was lowered: the previous values, while leases
    /// that were given with them may still be valid. The key `lease/waits` has them too, but it
    /// can be deleted with the leases. The active driver removes them when those leases have
    /// expired.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaced_timings: Option<ReplacedTimings>,
    /// Whether this is a restored copy with a new id, on which no real driver has started yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unused_copy: bool,
    /// The settings that are stored with the cluster, not yet parsed.
    pub settings: StoredSettings,
    /// Limits that are the same in every real cluster. They are stored only if a simulation has
    /// lowered them.
    #[serde(default, skip_serializing_if = "FixedLimits::are_default")]
    pub limits: FixedLimits,
    /// The groups whose replicas are not placed by hash, because they were imported or moved.
    #[serde(serialize_with = "pack", deserialize_with = "unpack")]
    pub pinned: Arc<Assignments>,
    /// The latest versions, oldest first. Each command makes one; a node that joins or leaves does
    /// not.
    pub history: VecDeque<RecordVersion>,
    /// The oldest release that may use the store, because earlier ones would lose some of its
    /// data. `None` if no such release is known. It is never lowered.
    #[serde(skip)]
    pub needs: Option<Version>,
    /// The fields of newer releases. They are stored again with each change of the record.
    #[serde(flatten)]
    pub unknown: Map<String, Value>,
}

/// Where the nodes of a cluster come from.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ClusterKind {
    /// The nodes are simulated, as a scenario describes them.
    #[default]
    Simulated,
    /// The nodes are real processes, which join when they connect.
    Real,
    /// The nodes were imported from a cluster of Ignite, or from its dump.
    Imported,
}

/// Identifies a version of the cluster record. The store's revision can't do that, because a
/// restored store uses revisions again.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub struct RecordVersion {
    /// Number of commands since the creation.
    pub number: u64,
    /// The command that made it.
    pub command: CommandId,
    /// CRC-32 of the record that it replaced.
    pub parent: u32,
    /// Id of the last table after the command.
    pub last_table: i32,
}

impl ClusterRecord {
    /// Keeps release 0.1.0 from using the store, because it would delete size records that have
    /// added fields, and would drop the settings that it does not know.
    pub fn exclude_lossy_releases(&mut self) {
        self.needs = self.needs.take().max(Some(Version::new(0, 2, 0)));
    }

    /// Begins a new generation at `time`, for a cluster that is restored or created again. Its
    /// first driver will wait for the leases of the old generation. `longest_lease` is the longest
    /// lease interval that the cluster has had since this record was stored. Without it, the
    /// longest valid one is assumed. New tables get none of the ids of the old generation.
    pub fn begin_generation(&mut self, time: WallTime, longest_lease: Option<Duration>) {
        self.identity.generation = time
            .millis()
            .max(self.identity.generation.saturating_add(1));
        self.is_unused_copy = false;
        self.tables.skip_ids(time);
        // The generation before may not have finished its own wait.
        let lease = longest_lease.unwrap_or(MAX_LEASE_INTERVAL);
        self.earlier_lease = self.earlier_lease.max(Some(lease));
        inject!(EarlierGenerationIgnored, self.earlier_lease = None);
    }

    /// If the `new` settings lower the lease interval or the maximum skew, notes the `old` values
    /// in `replaced_timings`, because leases that were given with them are still valid.
    pub(crate) fn keep_replaced_timings(&mut self, old: &ClusterSettings, new: &ClusterSettings) {
        let is_lowered = new.timings.lease_interval < old.timings.lease_interval
            || new.timings.max_skew < old.timings.max_skew;
        if is_lowered && old.model.rules().waits_for_lost_leases {
            let kept = self.replaced_timings.map(ReplacedTimings::waits);
            let waits = Waits::of(old.timings).max(kept);
            self.replaced_timings = Some(ReplacedTimings {
                lease_interval: waits.lease_interval,
                max_skew: waits.max_skew,
                version: self.version().number,
            });
        }
    }

    /// Whether this cluster belongs to real drivers and nodes, so that a simulation must not change
    /// its store.
    ///
    /// Simulated time can pass faster than real time. The next driver would continue from that
    /// time, and would take a wait that has passed in the simulation for one that has passed for
    /// the real nodes.
    pub fn is_for_real_processes(&self) -> bool {
        let is_real = self.kind == ClusterKind::Real && !self.is_unused_copy;
        let has_earlier_generation = self.identity.is_initialized() && self.earlier_lease.is_some();
        is_real || has_earlier_generation
    }

    /// Whether no process has started on this cluster since it was imported. Its settings are then
    /// those of Ignite, and no user has chosen them.
    pub(crate) fn is_new_import(&self) -> bool {
        self.kind == ClusterKind::Imported && self.version().number == 0
    }

    /// Whether the cluster is imported, and has a retention that no user has chosen.
    pub(crate) fn has_retention_of_import(&self) -> bool {
        let is_chosen = self.settings.chosen.contains_key("retain") && !self.is_new_import();
        self.settings.keeps_history() || (self.kind == ClusterKind::Imported && !is_chosen)
    }

    /// The latest version.
    pub fn version(&self) -> RecordVersion {
        self.history.back().copied().unwrap_or_default()
    }

    /// Appends a version for `command` to the history. `parent` is the encoded cluster record that
    /// this one replaces, and is empty for a new cluster.
    pub fn add_version(&mut self, command: CommandId, parent: &[u8]) {
        self.history.push_back(RecordVersion {
            number: self
                .history
                .back()
                .map_or(0, |version| version.number.saturating_add(1)),
            command,
            parent: crc32fast::hash(parent),
            last_table: self.tables.last_id,
        });
        if self.history.len() > self.limits.record_versions {
            self.history.pop_front();
        }
    }

    /// Checks that a driver can follow a cluster record that was read from the store.
    pub(super) fn validate(&self) -> Result<(), InvalidRecord> {
        self.tables.validate()?;
        let numbers = self.history.iter().map(|version| version.number);
        if self.history.is_empty() || !numbers.chain([u64::MAX]).is_sorted_by(|a, b| a < b) {
            return Err(InvalidRecord(
                "its history is empty or not in ascending order".to_owned(),
            ));
        }
        if self.earlier_lease > Some(MAX_LEASE_INTERVAL) {
            return Err(InvalidRecord("`earlier_lease_ms` is not valid".to_owned()));
        }
        if let Some(timings) = self.replaced_timings
            && timings.lease_interval.max(timings.max_skew) > MAX_LEASE_INTERVAL
        {
            return Err(InvalidRecord("`replaced_timings` is not valid".to_owned()));
        }
        if !self.limits.are_default() {
            check_ranges(FixedLimits::KEYS.iter(), &json!({ "limits": self.limits }))?;
        }
        // The remaining checks are only for real clusters. An imported cluster may have settings
        // that no driver accepts, and its batches must still be readable.
        if self.kind != ClusterKind::Real {
            return Ok(());
        }
        let settings = self.settings.parse()?;
        let field = if settings.model != Model::Leasehold {
            "model"
        } else if !(1..=MAX_NODES).contains(&(self.replicas as usize)) {
            "replicas"
        } else if !self.limits.are_default() {
            "limits"
        } else if !self.members.has_valid_names() {
            "members"
        } else {
            return Ok(settings.validate(self.tables.count(GroupKind::Zone) as usize)?);
        };
        Err(InvalidRecord(format!("`{field}` is not valid")))
    }

    /// Whether this record has all commands of another, and more.
    pub fn supersedes(&self, other: &Self) -> bool {
        let other = other.version();
        self.version().number > other.number
            && self
                .history
                .iter()
                .all(|version| version.number != other.number || *version == other)
    }

    /// Repairs the cluster record after the store may have lost writes. `self` is the record that a
    /// driver has seen in the store earlier, and `stored` is the one that it finds now. Returns the
    /// record that the store should have. It has the commands of `self` if `is_stored_outdated`,
    /// and otherwise those of `stored`.
    ///
    /// The table ids and the nodes of both are kept in any case. A later generation takes nothing
    /// from an earlier one.
    #[must_use]
    pub fn merge(&self, stored: &Self, is_stored_outdated: bool) -> Self {
        match self.identity.generation.cmp(&stored.identity.generation) {
            Ordering::Less => return stored.clone(),
            Ordering::Greater => return self.clone(),
            Ordering::Equal => {}
        }
        let (mut merged, other) = if is_stored_outdated {
            (self.clone(), stored)
        } else {
            (stored.clone(), self)
        };
        merged.tables.last_id = merged.tables.last_id.max(other.tables.last_id);
        merged.needs = merged.needs.max(other.needs.clone());
        merged.earlier_lease = merged.earlier_lease.min(other.earlier_lease);
        let mut members = merged.members.clone();
        members.merge(&other.members, self.version() == stored.version());
        merged.set_members(members);
        merged
    }

    /// Replaces the members, and adapts the replicas of the pinned groups (those not placed by
    /// hash) to them. A group that is left without replicas is placed by hash again.
    pub(super) fn set_members(&mut self, members: MemberStates) {
        if self.pinned.is_empty() || self.members == members {
            self.members = members;
            return;
        }
        let before = self.placement();
        self.members = members;
        let placement = self.placement();
        Arc::make_mut(&mut self.pinned).retain(|group, assignment| {
            placement.refit(*group, &mut assignment.stable, &before);
            placement.refit(*group, &mut assignment.pending, &before);
            !assignment.stable.is_empty()
        });
    }

    pub(super) fn placement(&self) -> Placement {
        let nodes = self.members.with_replicas();
        let is_spread = self.members.has_availability_zones()
            && self
                .settings
                .parse()
                .is_ok_and(|settings| settings.model.rules().spreads_replicas);
        let zones: Vec<_> = nodes
            .iter()
            .map(|name| self.members.availability_zone(name).filter(|_| is_spread))
            .collect();
        Placement::new(self.seed, nodes, &zones, self.replicas)
    }

    /// Gives each leaseholder a replica of its group, unless the group is pinned already.
    pub fn pin_holders(&mut self, leases: &LeaseBatch) {
        let placement = self.placement();
        let pinned = Arc::make_mut(&mut self.pinned);
        for row in leases.rows() {
            let (group, (_, holder)) = (row.group(), leases.dictionary().node(row.holder()));
            let hashed = placement
                .replicas(group)
                .iter()
                .map(|replica| &replica.name);
            if hashed.clone().all(|name| name != holder)
                && placement.nodes.binary_search(holder).is_ok()
            {
                pinned.get_or_insert_with(group, || {
                    Assignment::stable([holder].into_iter().chain(hashed.skip(1)).cloned())
                });
            }
        }
    }
}

/// Each distinct pair of stable and pending replicas, with the packed ids of its groups.
type Packed = Vec<([Arc<[AssignedReplica]>; 2], Vec<u64>)>;

fn pack<S: Serializer>(pinned: &Assignments, to: S) -> Result<S::Ok, S::Error> {
    let mut sets = IndexMap::<_, Vec<_>, FxBuildHasher>::default();
    for (group, assignment) in pinned.iter() {
        sets.entry([&assignment.stable, &assignment.pending])
            .or_default()
            .push(group.packed());
    }
    sets.sort_unstable_keys();
    to.collect_seq(sets)
}

fn unpack<'de, D: Deserializer<'de>>(from: D) -> Result<Arc<Assignments>, D::Error> {
    let mut pinned = Vec::new();
    for ([stable, pending], groups) in Packed::deserialize(from)? {
        let assignment = Assignment { stable, pending };
        for group in groups {
            let group = GroupId::from_packed(group)
                .ok_or_else(|| serde::de::Error::custom("invalid group id"))?;
            pinned.push((group, assignment.clone()));
        }
    }
    pinned.sort_by_key(|(group, _)| *group);
    Ok(Arc::new(pinned.into_iter().collect()))
}
