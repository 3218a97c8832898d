//! [`MemberChanges`]: the changes of the members that a driver makes without a command.
//!
//! | a node | change |
//! |---|---|
//! | is up, and has no replicas | it joins |
//! | is down for `replace-after` | it is *replaced*: its replicas go to other nodes |
//! | stops or its service is down, and no other replica of some group can serve | it is replaced at once |
//! | is replaced, is down for `replace-after`, and no lease names it | it is *forgotten* |
//! | is being removed, and no lease names it | it is removed |
//!
//! A replaced node may only be cut off, so it still counts in the wait for lost leases. Drivers can reach different nodes. So a
//! standby only adds new ones.

use std::borrow::Cow;
use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use leasehold_format::model::ids::NodeName;
use leasehold_format::model::topology::Topology;
use leasehold_injected_bugs::{Bug, bug_enabled};

use crate::catalog::Catalog;
use crate::catalog::members::MemberState::{Forgotten, Joining, Removed, Removing, Replaced};
use crate::catalog::members::MemberStates;
use crate::placement::PlacementDriver;

/// A driver that has reached no node replaces none for this time after the first one is back, milliseconds.
const RECONNECT_MS: u64 = 10_000;

/// Times are those of the monotonic clock, milliseconds.
#[derive(Debug, Default)]
pub(crate) struct MemberChanges {
    /// The members that are not up.
    down_since: BTreeMap<NodeName, u64>,
    /// The nodes with replicas that have announced their end, or whose service is down.
    handing_over: Vec<NodeName>,
    /// Since when some node with replicas can serve.
    can_replace_since: Option<u64>,
    /// The nodes that are replaced because of a stop. Finding them reads all groups.
    replaced_at_once: OnceCell<Vec<NodeName>>,
    /// The catalog that these fields and the placement driver have.
    catalog: Option<Arc<Catalog>>,
}

impl MemberChanges {
    /// Call it after each change of the record, the topology, or the health of a service.
    pub(crate) fn update(
        &mut self,
        now: u64,
        catalog: &Arc<Catalog>,
        topology: &Topology,
        placement: &PlacementDriver,
    ) {
        let is_service_down = |name: &NodeName| {
            topology
                .id_of(name)
                .is_some_and(|id| placement.is_service_down(id))
        };
        let is_up = |name: &NodeName| topology.id_of(name).is_some();
        let down = catalog
            .members()
            .iter()
            .filter(|(name, state)| state.is_in_cluster() && !is_up(name));
        let since = |name: &NodeName| self.down_since.get(name).copied().unwrap_or(now);
        *self = Self {
            down_since: down.map(|(name, _)| (name.clone(), since(name))).collect(),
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
            catalog: Some(catalog.clone()),
        };
    }

    /// The members of a catalog after the changes that are due. `None` if there are none.
    pub(crate) fn apply_due(
        &self,
        now: u64,
        catalog: &Catalog,
        topology: &Topology,
        placement: &PlacementDriver,
    ) -> Option<MemberStates> {
        let old = catalog.members();
        let is_active = placement.role().is_active();
        let mut members = Cow::Borrowed(old);
        for node in topology.nodes() {
            match old.get(&node.name) {
                None | Some(Joining) => members.to_mut().join(&node.name),
                Some(Replaced) if placement.is_service_down(node.id) => {}
                Some(Replaced | Forgotten)
                    if is_active && !bug_enabled(Bug::ReplacedNodeNotRestored) =>
                {
                    members.to_mut().join(&node.name);
                }
                _ => {}
            }
        }
        if is_active
            && self
                .catalog
                .as_deref()
                .is_some_and(|known| std::ptr::eq(known, catalog))
        {
            for name in old
                .with_state(Removing)
                .filter(|name| placement.holds_no_lease(name))
            {
                members.to_mut().set(name, Removed);
            }
            for name in self
                .replaced_at_once
                .get_or_init(|| self.to_replace_for_stops(catalog))
            {
                members.to_mut().replace(name);
            }
            for name in self.overdue(now, catalog) {
                match old.of(name) {
                    Replaced if placement.holds_no_lease(name) => members.to_mut().forget(name),
                    Replaced | Removing => {}
                    _ => members.to_mut().replace(name),
                }
            }
            if old.has_unknown_nodes && placement.knows_all_leases() {
                members.to_mut().has_unknown_nodes = false;
            }
        }
        match members {
            Cow::Borrowed(_) => None,
            Cow::Owned(members) => Some(members),
        }
    }

    /// The nodes that are down for `replace-after`, if others can take their replicas.
    fn overdue(&self, now: u64, catalog: &Catalog) -> impl Iterator<Item = &NodeName> {
        let limit = catalog
            .settings()
            .failures
            .replace_after_ms
            .filter(|limit| {
                self.can_replace_since
                    .is_some_and(|since| now >= since + RECONNECT_MS.min(*limit))
                    && !bug_enabled(Bug::DeadNodeKept)
            });
        self.down_since
            .iter()
            .filter_map(move |(name, since)| (now >= since + limit?).then_some(name))
    }

    /// The stopping nodes, if a group of theirs has no replica that is up. If it would then get only nodes that are down, these too.
    fn to_replace_for_stops(&self, catalog: &Catalog) -> Vec<NodeName> {
        let is_down = |name: &NodeName| {
            self.down_since.contains_key(name) || self.handing_over.contains(name)
        };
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
