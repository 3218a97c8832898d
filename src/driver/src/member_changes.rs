//! [`MemberChanges`]: the changes of the members that a driver makes without a command.
//!
//! | a node | change |
//! |---|---|
//! | is up, and has no replicas | it joins |
//! | is up, and names another availability zone | it gets that zone |
//! | is down for `replace-after` | it is *replaced*: its replicas go to other nodes |
//! | stops or its service is down, and no other replica of some group can serve | it is replaced at once |
//! | is replaced, is down for `replace-after`, and no lease names it | it is *forgotten* |
//! | is being removed, and no lease names it | it is removed |
//!
//! Drivers can reach different nodes. So a standby only adds new ones, and only the active driver
//! counts for how long a node is down. It stores that time now and then, and the next active driver
//! continues from there. It stores the progress of its wait for the leases of an earlier generation
//! in the same way.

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

/// A driver that has reached no node replaces none for this time after the first one is back.
const RECONNECT_DURATION: Duration = Duration::from_secs(10);

/// Shortest time that a node is down before that is stored, or stored again.
const MIN_STORED: Duration = Duration::from_secs(10);

/// The first step instead of [`MIN_STORED`] for a node that a driver has never seen up. That driver
/// may end again soon.
const FIRST_STORED: Duration = Duration::from_secs(2);

/// The progress of the wait for an earlier generation is stored whenever its leases count as
/// shorter by this time.
const GENERATION_STEP: Duration = Duration::from_millis(1_500);

/// The active driver's wait for the leases of an earlier generation.
#[derive(Clone, Copy, Debug)]
struct GenerationWait {
    /// The generation that waits.
    generation: u64,
    /// The time of the first tick of the wait.
    began_at: LocalTime,
    /// The [`ClusterRecord::earlier_lease`] at the start of the wait.
    lease_interval: Duration,
}

/// For how long a member has been down, as the active driver counts it.
#[derive(Clone, Copy, Debug, Default)]
struct Downtime {
    is_down: bool,
    /// Whether this driver has seen the node up.
    was_up: bool,
    /// The part that earlier drivers have stored.
    inherited: Duration,
    /// The part that this driver has counted.
    counted: Duration,
    /// Further time in which no node at all was up. It is dropped when a member returns: then the
    /// driver was cut off.
    isolated: Duration,
}

impl Downtime {
    fn total(self) -> Duration {
        inject!(DowntimeNotContinued, return self.counted);
        self.inherited.saturating_add(self.counted)
    }

    /// Whether the record must get this time instead of `stored`. The steps grow, so a long
    /// `replace-after` takes few writes.
    fn must_replace(self, stored: Duration, replace_after: Duration) -> bool {
        let shortest = if self.was_up {
            MIN_STORED
        } else {
            (self.counted / 2).clamp(FIRST_STORED, MIN_STORED)
        };
        let step = shortest
            .min(replace_after / 4)
            .max(self.counted / 20)
            .floor_millis();
        self.total() < stored || (stored < replace_after && self.total() >= stored + step)
    }
}

#[derive(Debug, Default)]
pub(crate) struct MemberChanges {
    /// Each member, while the driver is active.
    downtimes: BTreeMap<NodeName, Downtime>,
    counted_at: LocalTime,
    /// Whether no node is up.
    is_isolated: bool,
    /// The nodes with replicas that have announced their end, or whose service is down.
    handing_over: Vec<NodeName>,
    /// Since when some node with replicas can serve.
    can_replace_since: Option<LocalTime>,
    /// The nodes that are replaced because of a stop. Finding them reads all groups.
    replaced_at_once: OnceCell<Vec<NodeName>>,
    generation_wait: Option<GenerationWait>,
}

impl MemberChanges {
    /// Call it after each change of the record, the topology, or the health of a service.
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

    /// Adds the time since the last call to the members that were down. Call it at each tick.
    pub(crate) fn count_downtimes(
        &mut self,
        now: LocalTime,
        catalog: &Catalog,
        topology: &Topology,
        placement: &PlacementDriver,
    ) {
        // A paused driver receives no heartbeats.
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
                downtime.isolated += elapsed;
            } else {
                downtime.counted += elapsed;
            }
        }
        if has_any_returned {
            for downtime in self.downtimes.values_mut() {
                downtime.isolated = Duration::ZERO;
            }
        }
    }

    /// Records since when the active driver waits for the leases of an earlier generation. Call it
    /// at each tick.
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

    /// Adds the downtimes of new members, and drops those of former ones.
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

    /// The record after the changes that are due. `None` if there are none.
    ///
    /// `catalog` must be the version of the last [`update`](Self::update). `followed` is the
    /// version that the placement driver has, which can be older.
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
        let may_rejoin = is_active;
        inject!(ReplacedNodeNotRestored, let may_rejoin = false);
        let mut members = Cow::Borrowed(old);
        for (name, id) in topology.iter() {
            match old.get(name) {
                None | Some(Joining) => members.to_mut().join(name),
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
                    && downtime.must_replace(old.downtime(name), limit)
                {
                    members.to_mut().set_downtime(name, downtime.total());
                }
            }
        }
        let mut earlier_lease = catalog.record().earlier_lease;
        if is_active {
            // A node can still get a lease until the placement driver knows its new state.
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
        let recorded = catalog.record().replaced_timings;
        let replaced_timings = recorded.filter(|timings| !placement.has_outlasted(*timings));
        if matches!(members, Cow::Borrowed(_))
            && earlier_lease == catalog.record().earlier_lease
            && replaced_timings == recorded
        {
            return None;
        }
        Some(ClusterRecord {
            earlier_lease,
            replaced_timings,
            ..catalog.with_members(members.into_owned())
        })
    }

    /// The nodes that are down for `replace-after`, if others can take their replicas.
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

    /// The stopping nodes, if a group of theirs has no replica that is up. If it would then get
    /// only nodes that are down, these too.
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
        if self.handing_over.is_empty()
            || self.can_replace_since.is_none()
            || (down.len() < record.replicas as usize && record.pinned.is_empty())
        {
            return Vec::new();
        }
        let is_lost = |catalog: &Catalog, group| {
            catalog
                .assignment(group)
                .stable
                .iter()
                .all(|replica| !replica.is_voter || is_down(&replica.name))
        };
        let lost: Vec<_> = catalog
            .groups()
            .filter(|group| {
                is_lost(catalog, *group)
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
        if lost.iter().any(|group| is_lost(&after, *group)) {
            down
        } else {
            self.handing_over.clone()
        }
    }
}
