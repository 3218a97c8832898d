//! The changes that a driver makes to the stored list of members on its own, without a command.
//!
//! After a crash, the leases of a node move to other replicas within seconds, and this file has no
//! part in that. It handles the slower step: if the node stays down, its replicas go to other
//! nodes, so that its groups survive the next crash too. The changes are written to the cluster
//! record by `record_sync.rs`.
//!
//! | a node | change |
//! |---|---|
//! | is up, and has no replicas | it joins |
//! | is up, and names another availability zone | it gets that zone |
//! | is down for `replace-after` | it is *replaced*: its replicas go to other nodes |
//! | stops or its service is down, and no other replica of some group can serve | it is replaced at once |
//! | is replaced, is down for `replace-after`, and no lease names it | it is *forgotten*, and joins again if it returns |
//! | is being removed, and no lease names it | it is removed |
//! | has had a lease of a table that the store has lost | new tables skip that id |
//!
//! Two drivers may reach different nodes. So a standby only adds new nodes, and only the active
//! driver counts for how long a node is down. It stores that *downtime* now and then, and the next
//! active driver continues from there. In the same way, it stores how much is left of its wait for
//! the leases of an earlier generation.
//!
//! If a node is replaced at once, nodes that are down may be replaced along with it, so that they
//! don't get the freed replica.

use std::borrow::Cow;
use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_exchange::endpoint::Endpoint;
use leasehold_format::model::ids::NodeName;
use leasehold_format::model::time::{DurationExt, LocalTime};
use leasehold_format::model::topology::Topology;
use leasehold_injected_bugs::inject;
use leasehold_metadata::catalog::Catalog;
use leasehold_metadata::catalog::members::MemberState::{
    Forgotten, Joining, Removed, Removing, Replaced,
};
use leasehold_metadata::catalog::members::MemberStates;
use leasehold_metadata::catalog::record::ClusterRecord;
use leasehold_metadata::catalog::timings::earlier_lease_left;

use crate::placement::PlacementDriver;

/// After a time in which no node could serve, the driver waits this long from the return of the
/// first node before it gives the replicas of any absent node to others. That gives the absent
/// nodes time to reconnect.
const RECONNECT_DURATION: Duration = Duration::from_secs(10);

/// The time for which a node has been down is written to the cluster record, normally whenever it
/// has grown by this much. So a shorter failure causes no write.
const DOWNTIME_STEP: Duration = Duration::from_secs(10);

/// If a node was already down when the driver became active, its downtime is first written to the
/// cluster record after this time. The driver may be restarting every few seconds, and would then
/// never count as far as [`DOWNTIME_STEP`].
const FIRST_DOWNTIME_STEP: Duration = Duration::from_secs(2);

/// In a new generation, the driver must wait until the leases of the previous one have expired. It
/// stores the remaining time in [`ClusterRecord::earlier_lease`] whenever that has fallen by this
/// much, so that a restarted driver need not wait from the beginning.
const GENERATION_STEP: Duration = Duration::from_millis(1_500);

/// In a new generation, the active driver must wait until the leases of the previous generation
/// have expired. This says when that wait began, and how long it was then.
#[derive(Clone, Copy, Debug)]
struct GenerationWait {
    /// The new generation, in which the driver is waiting.
    generation: u64,
    /// The time of the first tick of the wait.
    began_at: LocalTime,
    /// The longest lease interval that leases of the previous generation could have, as
    /// [`ClusterRecord::earlier_lease`] gave it when the wait began.
    lease_interval: Duration,
}

/// For how long a member has been down, as the active driver counts it.
#[derive(Clone, Copy, Debug, Default)]
struct Downtime {
    is_down: bool,
    /// Whether this driver has seen the node up.
    was_up: bool,
    /// The downtime that earlier drivers have stored in the cluster record.
    inherited: Duration,
    /// The downtime that this driver has counted while some other node was up.
    counted: Duration,
    /// The downtime during which this driver reached no node at all. The fault may have been on
    /// the driver's side, so this is reset when any member returns. It therefore leads to a
    /// replacement only if all old nodes stay away and new ones join.
    isolated: Duration,
}

impl Downtime {
    /// The downtime to store in the cluster record. It leaves out the time in which the driver
    /// reached no node.
    fn total(self) -> Duration {
        inject!(DowntimeNotContinued, return self.counted);
        self.inherited.saturating_add(self.counted)
    }

    /// Whether this downtime differs enough from the `stored` one to be written to the cluster
    /// record. The longer a node is down, the rarer the writes become, and they end when the stored
    /// downtime has reached `replace_after`.
    fn must_be_stored(self, stored: Duration, replace_after: Duration) -> bool {
        let shortest = if self.was_up {
            DOWNTIME_STEP
        } else {
            // The node was already down when this driver became active. If the driver restarts
            // every few seconds, each run must store the few seconds that it has counted, or the
            // downtime would never reach `replace-after`. See the test
            // `downtime_grows_although_the_driver_restarts_every_few_seconds`.
            (self.counted / 2).clamp(FIRST_DOWNTIME_STEP, DOWNTIME_STEP)
        };
        let step = shortest
            .min(replace_after / 4)
            .max(self.counted / 20)
            .floor_millis();
        let has_returned = self.total() < stored;
        has_returned || (stored < replace_after && self.total() >= stored + step)
    }
}

/// Watches which members are down or stopping, and works out the changes of the cluster record that
/// follow from it.
#[derive(Debug, Default)]
pub(crate) struct MemberChanges {
    /// The downtime of each member. Empty while the driver is a standby.
    downtimes: BTreeMap<NodeName, Downtime>,
    /// When the downtimes were last updated.
    counted_at: LocalTime,
    /// Whether the driver reached no node at all when the downtimes were last updated.
    is_isolated: bool,
    /// The nodes with replicas that have to hand over their leases, because they are stopping or
    /// their service is down.
    handing_over: Vec<NodeName>,
    /// Since when at least one node with replicas has been able to serve. While this is `None`, no
    /// node is replaced, because no other could take its replicas.
    can_replace_since: Option<LocalTime>,
    /// The nodes whose replicas go to other nodes without waiting for `replace-after`, because a
    /// stop would otherwise leave some group without a working replica. Finding these nodes reads
    /// all groups, so the result is cached until the next [`update`](Self::update).
    replaced_at_once: OnceCell<Vec<NodeName>>,
    generation_wait: Option<GenerationWait>,
}

impl MemberChanges {
    /// Finds out again which nodes are stopping, and whether any node can serve. Call it after each
    /// change of the cluster record, of the topology, or of the health of a node's service.
    pub(crate) fn update(
        &mut self,
        now: LocalTime,
        catalog: &Catalog,
        topology: &Topology,
        placement: &PlacementDriver,
    ) {
        let is_service_down = |name: &NodeName| {
            topology
                .id_of(name)
                .is_some_and(|id| placement.is_service_down(id))
        };
        let is_up = |name: &NodeName| topology.id_of(name).is_some();
        self.count_downtimes(now, catalog, topology, placement);
        *self = Self {
            downtimes: std::mem::take(&mut self.downtimes),
            handing_over: topology
                .leaving()
                .filter(|name| catalog.nodes().binary_search(name).is_ok())
                .chain(catalog.nodes().iter().filter(|name| is_service_down(name)))
                .cloned()
                .collect(),
            can_replace_since: catalog
                .nodes()
                .iter()
                .any(|name| is_up(name) && !is_service_down(name))
                .then(|| self.can_replace_since.unwrap_or(now)),
            replaced_at_once: OnceCell::new(),
            ..*self
        };
    }

    /// Adds the time since the last call to the downtime of each member that is down. Call it at
    /// each tick.
    pub(crate) fn count_downtimes(
        &mut self,
        now: LocalTime,
        catalog: &Catalog,
        topology: &Topology,
        placement: &PlacementDriver,
    ) {
        // If the driver was paused, it could not see whether nodes were up, so at most two ticks of
        // that time count as downtime. See the test
        // `time_in_which_no_driver_could_reach_a_node_does_not_count`.
        let elapsed = (now - self.counted_at).min(2 * placement.tick_interval());
        self.counted_at = now;
        let was_isolated = std::mem::replace(&mut self.is_isolated, topology.is_empty());
        if !placement.role().is_active() {
            self.downtimes.clear();
            return;
        }
        self.follow_members(catalog.members());
        let mut has_any_returned = false;
        for (name, downtime) in &mut self.downtimes {
            if topology.id_of(name).is_some() {
                has_any_returned |= downtime.is_down;
                *downtime = Downtime {
                    was_up: true,
                    ..Downtime::default()
                };
            } else if !downtime.is_down {
                downtime.is_down = true;
            } else if was_isolated {
                // No node at all was up, so the driver itself may have been cut off. The time is
                // kept apart, and counts only if none of the old nodes returns. See the test
                // `nodes_with_new_names_replace_a_cluster_that_has_long_been_down`.
                downtime.isolated += elapsed;
            } else {
                downtime.counted += elapsed;
            }
        }
        // If a member returns after a time in which no node was reachable, the other members are
        // probably about to return too. So that time stops counting as their downtime, or they
        // would lose their replicas. See the test
        // `no_node_is_replaced_while_all_return_from_a_long_outage`.
        if has_any_returned {
            for downtime in self.downtimes.values_mut() {
                downtime.isolated = Duration::ZERO;
            }
        }
    }

    /// In a new generation, records since when the active driver has been waiting for the leases of
    /// the previous generation to expire. Call it at each tick.
    pub(crate) fn track_generation_wait(
        &mut self,
        now: LocalTime,
        catalog: &Catalog,
        placement: &PlacementDriver,
    ) {
        let record = catalog.record();
        let generation = record.identity.generation;
        self.generation_wait
            .take_if(|wait| wait.generation != generation);
        match record.earlier_lease {
            Some(lease_interval) if placement.role().is_active() => {
                self.generation_wait.get_or_insert(GenerationWait {
                    generation,
                    began_at: now,
                    lease_interval,
                });
            }
            _ => self.generation_wait = None,
        }
    }

    /// Makes `downtimes` have exactly the current members. A member that is new to this driver
    /// begins with the downtime in the cluster record.
    fn follow_members(&mut self, members: &MemberStates) {
        let names = || {
            let in_cluster = members.iter().filter(|(_, state)| state.is_in_cluster());
            in_cluster.map(|(name, _)| name)
        };
        if names().eq(self.downtimes.keys()) {
            return;
        }
        let downtime = |name: &NodeName| {
            self.downtimes.get(name).copied().unwrap_or(Downtime {
                inherited: members.downtime(name),
                ..Downtime::default()
            })
        };
        self.downtimes = names().map(|name| (name.clone(), downtime(name))).collect();
    }

    /// Returns the cluster record with all changes that are due, or `None` if nothing needs to
    /// change.
    ///
    /// `catalog` is the version of the cluster record to change, and must be the one of the last
    /// [`update`](Self::update). `followed` is the version by which the driver is granting leases,
    /// which can be older.
    pub(crate) fn apply_due(
        &self,
        now: LocalTime,
        catalog: &Catalog,
        followed: &Catalog,
        topology: &Topology,
        placement: &PlacementDriver,
        endpoint: &Endpoint,
    ) -> Option<ClusterRecord> {
        let old = catalog.members();
        let is_active = placement.role().is_active();
        // The active driver may have given the replicas of a node to others because it can't reach
        // that node, while a standby still can. If the standby let the node join again, the two
        // drivers would keep undoing each other's change. See the test
        // `standby_does_not_undo_a_replacement`.
        let may_rejoin = is_active;
        inject!(ReplacedNodeNotRestored, let may_rejoin = false);
        let mut members = Cow::Borrowed(old);
        for (name, id) in topology.iter() {
            match old.get(name) {
                None | Some(Joining) => members.to_mut().join(name),
                // The node has lost its replicas, and is connected. But the program that answers
                // requests on it is still down, so it does not get its replicas back yet. See the
                // test `only_replica_moves_while_its_service_is_down`.
                Some(Replaced) if placement.is_service_down(id) => {}
                Some(Replaced | Forgotten) if may_rejoin => members.to_mut().join(name),
                _ => {}
            }
            if let Some(peer) = endpoint.last_peer(name)
                && (is_active || old.get(name).is_none_or(|state| state == Joining))
                && old.availability_zone(name) != peer.availability_zone.as_ref()
            {
                members
                    .to_mut()
                    .set_availability_zone(name, peer.availability_zone.clone());
            }
        }
        if is_active && let Some(limit) = catalog.settings().failures.replace_after {
            for (name, downtime) in &self.downtimes {
                if old.get(name).is_some_and(|state| state.is_in_cluster())
                    && downtime.must_be_stored(old.downtime(name), limit)
                {
                    members.to_mut().set_downtime(name, downtime.total());
                }
            }
        }
        let mut earlier_lease = catalog.record().earlier_lease;
        if is_active {
            // A node is removed or forgotten only when it holds no lease and can't be granted one.
            // Leases are granted by `followed`, which can be an older cluster record in which the
            // node still has replicas. So `followed` must already show the node's present state.
            let is_unused = |name: &NodeName| {
                followed.members().of(name) == old.of(name) && placement.holds_no_lease(name)
            };
            for name in old.with_state(Removing).filter(|name| is_unused(name)) {
                members.to_mut().set(name, Removed);
            }
            for name in self
                .replaced_at_once
                .get_or_init(|| self.to_replace_for_stops(catalog, topology))
            {
                members.to_mut().replace(name);
            }
            for name in self.overdue(now, catalog) {
                match old.of(name) {
                    Replaced if is_unused(name) => {
                        members
                            .to_mut()
                            .forget(name, catalog.record().limits.forgotten_nodes);
                    }
                    Replaced | Removing => {}
                    _ => members.to_mut().replace(name),
                }
            }
            // In a new generation, the driver waits until the leases of the previous one have
            // expired, which can take minutes. The remaining time is stored, because a driver that
            // keeps restarting would otherwise never finish waiting. See the test
            // `wait_for_an_earlier_generation_continues_after_each_restart`.
            if let Some(wait) = self.generation_wait
                && wait.generation == catalog.record().identity.generation
            {
                let left = earlier_lease_left(wait.lease_interval, now - wait.began_at);
                if placement.knows_all_leases() {
                    earlier_lease = None;
                } else if Some(left + GENERATION_STEP) <= earlier_lease {
                    earlier_lease = Some(left);
                }
            }
        }
        // After the lease interval or the maximum skew was lowered, the cluster record keeps the
        // old values until all leases that used them have expired.
        let recorded = catalog.record().replaced_timings;
        let replaced_timings = recorded.filter(|timings| !placement.has_outlasted(*timings));
        // The record may only be outdated, but then the store refuses the change. See the test
        // `id_of_a_lost_table_is_not_used_again_if_only_a_node_remembers_it`.
        let lost_table = topology
            .iter()
            .filter_map(|(name, _)| endpoint.last_peer(name)?.highest_table)
            .filter(|id| *id > catalog.tables().last_id)
            .max();
        if matches!(members, Cow::Borrowed(_))
            && lost_table.is_none()
            && earlier_lease == catalog.record().earlier_lease
            && replaced_timings == recorded
        {
            return None;
        }
        let mut record = ClusterRecord {
            earlier_lease,
            replaced_timings,
            ..catalog.with_members(members.into_owned())
        };
        if let Some(id) = lost_table {
            record.tables.skip_lost_ids(id);
        }
        Some(record)
    }

    /// The nodes that have been down for at least the setting `replace-after`.
    ///
    /// The result is empty while no node of the cluster can serve. It stays empty for a short time
    /// after the first node has come back from such an outage, because the other nodes may be about
    /// to reconnect.
    fn overdue(&self, now: LocalTime, catalog: &Catalog) -> impl Iterator<Item = &NodeName> {
        let limit = catalog.settings().failures.replace_after.filter(|limit| {
            self.can_replace_since
                .is_some_and(|since| now >= since + RECONNECT_DURATION.min(*limit))
        });
        inject!(DeadNodeKept, let limit = None);
        self.downtimes.iter().filter_map(move |(name, downtime)| {
            let down = downtime.total().saturating_add(downtime.isolated);
            inject!(ReplacedTooEarly, let down = 2 * down);
            (downtime.is_down && down >= limit?).then_some(name)
        })
    }

    /// The nodes whose replicas must go to other nodes at once, so that a planned stop causes no
    /// outage.
    ///
    /// Normally there are none, because the leases of a stopping node go to other replicas. But if
    /// one of its groups has no other replica that is up, all stopping nodes are returned, so that
    /// this group gets a replica elsewhere. A node counts as stopping too if its service (the
    /// program that answers requests) is down.
    fn to_replace_for_stops(&self, catalog: &Catalog, topology: &Topology) -> Vec<NodeName> {
        let is_down =
            |name: &NodeName| topology.id_of(name).is_none() || self.handing_over.contains(name);
        let down: Vec<_> = catalog
            .nodes()
            .iter()
            .filter(|name| is_down(name))
            .cloned()
            .collect();
        let record = catalog.record();
        // If fewer nodes are down than each group has replicas, each group still has a replica that
        // is up, and the groups need not be read. This shortcut is not safe with pinned groups,
        // whose replicas were imported or moved and need not follow the setting `replicas`.
        let has_each_group_a_replica =
            down.len() < record.replicas as usize && record.pinned.is_empty();
        if self.handing_over.is_empty()
            || self.can_replace_since.is_none()
            || has_each_group_a_replica
        {
            return Vec::new();
        }
        let has_no_voter_up = |catalog: &Catalog, group| {
            catalog
                .assignment(group)
                .stable
                .iter()
                .all(|replica| !replica.is_voter || is_down(&replica.name))
        };
        let lost: Vec<_> = catalog
            .groups()
            .filter(|group| {
                has_no_voter_up(catalog, *group)
                    && self
                        .handing_over
                        .iter()
                        .any(|name| catalog.has_replica_on(*group, name))
            })
            .collect();
        if lost.is_empty() {
            return Vec::new();
        }
        let mut members = catalog.members().clone();
        self.handing_over
            .iter()
            .for_each(|name| members.replace(name));
        let after = catalog.with_record(catalog.with_members(members));
        // The new replica of a group may be on a node that has crashed and is not replaced yet.
        // Then all nodes that are down are replaced too, so that the group ends up on a working
        // one. See the test `last_replica_is_handed_on_at_a_stop_also_past_dead_nodes`.
        if lost.iter().any(|group| has_no_voter_up(&after, *group)) {
            down
        } else {
            self.handing_over.clone()
        }
    }
}
