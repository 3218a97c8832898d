//! [`MemberStates`]: the nodes of a cluster, their states, and the commands that change these.
//!
//! ```text
//!           add            connects         drain
//! removed ───────► joining ───────► member ───────► draining
//!    ▲                                │  ▲──resume─────┤
//!    └──── no lease names it ──── removing ◄──remove───┘
//! ```
//!
//! The active driver changes a member or a draining node without a command (`member_changes.rs`):
//!
//! ```text
//! member ──is down──► replaced ──no lease names it──► forgotten
//!    ▲───────────────────┴──────────is up─────────────────┘
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use leasehold_exchange::message::{NAME_RULES, is_name};
use leasehold_format::model::ids::{AvailabilityZone, GroupId, NodeName};
use leasehold_format::model::time::as_millis;
use serde::{Deserialize, Serialize};

use crate::catalog::command::{AdminError, NodeCommand};

/// Maximum number of nodes of a cluster.
pub const MAX_NODES: usize = 1_000;

/// Maximum number of groups that a message names.
const MAX_LISTED_GROUPS: usize = 4;

/// A node's part in the cluster, whether it is up or not.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum MemberState {
    /// It has replicas, and gets leases.
    #[default]
    Member,
    /// It was added. It gets replicas when its process connects.
    Joining,
    /// It has replicas, but keeps only the leases that no other node can take.
    Draining,
    /// Its replicas are on other nodes. It is removed when no lease names it.
    Removing,
    /// It is not part of the cluster. A process with its name is refused.
    Removed,
    /// It is down or stopping, or its service is down. Its replicas are on other nodes until it can
    /// serve again. It may still hold leases.
    Replaced,
    /// It was down for `replace-after`, and holds no lease. It joins again if it returns.
    Forgotten,
}

impl MemberState {
    /// Whether the node may hold leases.
    pub const fn is_in_cluster(self) -> bool {
        !matches!(self, Self::Joining | Self::Removed | Self::Forgotten)
    }

    /// The name, as in JSON.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Member => "member",
            Self::Joining => "joining",
            Self::Draining => "draining",
            Self::Removing => "removing",
            Self::Removed => "removed",
            Self::Replaced => "replaced",
            Self::Forgotten => "forgotten",
        }
    }
}

/// How a driver judges a node at the moment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Availability {
    /// It is not running, or does not reach the driver.
    Down,
    /// It is running, but is draining or unable to serve.
    Up,
    /// It is running, and can take leases.
    TakesLeases,
}

/// The nodes of a cluster, and those that are joining or were removed.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct MemberStates {
    nodes: BTreeMap<NodeName, Entry>,
    /// How often the entries of forgotten nodes were deleted. A merge of two cluster records
    /// compares it, so that deleted entries don't come back.
    #[serde(default)]
    deletions: u32,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
struct Entry {
    /// The state that commands have set.
    state: MemberState,
    /// How often the node has joined.
    joins: u32,
    presence: Presence,
    /// For how long the node has been down while a driver was active. The driver stores it only
    /// now and then, so it can be less than the driver's own count.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "down_ms", with = "as_millis")]
    down: Option<Duration>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    availability_zone: Option<AvailabilityZone>,
    /// How often `presence`, `down` and `availability_zone` have changed. A merge of two cluster
    /// records uses it to find the newer entry.
    changes: u32,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Presence {
    #[default]
    Present,
    Replaced,
    Forgotten,
}

impl Entry {
    const fn effective_state(&self) -> MemberState {
        match (self.state, self.presence) {
            (MemberState::Member | MemberState::Draining, Presence::Replaced) => {
                MemberState::Replaced
            }
            (MemberState::Member | MemberState::Draining, Presence::Forgotten) => {
                MemberState::Forgotten
            }
            (state, _) => state,
        }
    }

    fn is_forgotten(&self) -> bool {
        self.effective_state() == MemberState::Forgotten
    }

    fn set_presence(&mut self, presence: Presence) {
        if self.presence != presence {
            self.presence = presence;
            self.count_change();
        }
    }

    fn count_change(&mut self) {
        self.changes = self.changes.saturating_add(1);
    }
}

impl MemberStates {
    /// These nodes as plain members.
    pub fn new(names: &[NodeName]) -> Self {
        let mut members = Self::default();
        for name in names {
            members.join(name);
        }
        members
    }

    /// The state of a node; `None` if the cluster has never had it.
    #[inline]
    pub fn get(&self, name: &str) -> Option<MemberState> {
        Some(self.nodes.get(name)?.effective_state())
    }

    /// The state of a node. An unknown node becomes a member as soon as it connects, so it counts
    /// as one.
    #[inline]
    pub fn of(&self, name: &str) -> MemberState {
        self.get(name).unwrap_or_default()
    }

    /// The state that commands have set for a node, regardless of whether it is replaced or
    /// forgotten because it is down. `None` for an unknown node.
    #[inline]
    pub fn state_when_up(&self, name: &str) -> Option<MemberState> {
        Some(self.nodes.get(name)?.state)
    }

    /// All nodes with their states.
    pub fn iter(&self) -> impl Iterator<Item = (&NodeName, MemberState)> {
        self.nodes
            .iter()
            .map(|(name, member)| (name, member.effective_state()))
    }

    /// The names of the nodes that are in this state.
    pub fn with_state(&self, state: MemberState) -> impl Iterator<Item = &NodeName> {
        self.iter()
            .filter_map(move |(name, own_state)| (own_state == state).then_some(name))
    }

    /// The nodes that may hold leases, with `node2` before `node10`.
    pub fn names(&self) -> Vec<NodeName> {
        let mut nodes: Vec<_> = self
            .iter()
            .filter(|(_, state)| state.is_in_cluster())
            .collect();
        nodes.sort_by_cached_key(|&(name, _)| natural_key(name));
        nodes.into_iter().map(|(name, _)| name.clone()).collect()
    }

    /// Number of the nodes that may hold leases.
    pub fn count(&self) -> usize {
        self.iter()
            .filter(|(_, state)| state.is_in_cluster())
            .count()
    }

    /// The availability zone of a node, if it has one.
    #[inline]
    pub fn availability_zone(&self, name: &str) -> Option<&AvailabilityZone> {
        self.nodes.get(name)?.availability_zone.as_ref()
    }

    /// The nodes of each availability zone, as [`names`](Self::names) lists them.
    pub fn availability_zones(&self) -> BTreeMap<AvailabilityZone, Vec<NodeName>> {
        let mut zones = BTreeMap::<_, Vec<_>>::new();
        for name in self.names() {
            if let Some(zone) = self.availability_zone(&name) {
                zones.entry(zone.clone()).or_default().push(name);
            }
        }
        zones
    }

    /// Whether any node has an availability zone.
    pub fn has_availability_zones(&self) -> bool {
        self.nodes
            .values()
            .any(|entry| entry.availability_zone.is_some())
    }

    /// The nodes that had another availability zone in `old`, or had none. That leaves out nodes
    /// that have connected for the first time since.
    pub fn zone_changes_since<'a>(&self, old: &'a Self) -> Vec<&'a NodeName> {
        let mut changed = Vec::new();
        for (name, before) in &old.nodes {
            let has_connected = before.joins > 0;
            let zone = self.nodes.get(name).map(|entry| &entry.availability_zone);
            if has_connected && zone.is_some_and(|zone| *zone != before.availability_zone) {
                changed.push(name);
            }
        }
        changed
    }

    /// Sets the availability zone of a node. It has no effect for an unknown node.
    pub fn set_availability_zone(&mut self, name: &str, zone: Option<AvailabilityZone>) {
        if let Some(entry) = self.nodes.get_mut(name)
            && entry.availability_zone != zone
        {
            entry.availability_zone = zone;
            entry.count_change();
        }
    }

    /// The stored time for which a node has been down.
    #[inline]
    pub fn downtime(&self, name: &str) -> Duration {
        self.nodes
            .get(name)
            .and_then(|entry| entry.down)
            .unwrap_or_default()
    }

    /// Sets for how long a node has been down. Zero means that it is up.
    pub fn set_downtime(&mut self, name: &str, down: Duration) {
        if let Some(entry) = self.nodes.get_mut(name) {
            entry.down = Some(down).filter(|down| !down.is_zero());
            entry.count_change();
        }
    }

    pub(super) fn has_valid_names(&self) -> bool {
        self.nodes.iter().all(|(name, entry)| {
            is_name(name) && entry.availability_zone.as_deref().is_none_or(is_name)
        })
    }

    /// The nodes whose leases move to others on command.
    pub fn draining(&self) -> BTreeSet<NodeName> {
        let states = [MemberState::Draining, MemberState::Removing].into_iter();
        states
            .flat_map(|state| self.with_state(state))
            .cloned()
            .collect()
    }

    /// The nodes that have replicas.
    pub(crate) fn with_replicas(&self) -> Vec<NodeName> {
        let nodes = self
            .iter()
            .filter(|(_, state)| matches!(state, MemberState::Member | MemberState::Draining));
        nodes.map(|(name, _)| name.clone()).collect()
    }

    /// Gives replicas to a node that is new or has returned. A drain continues.
    pub fn join(&mut self, name: &NodeName) {
        let is_new = !self.get(name).is_some_and(MemberState::is_in_cluster);
        let entry = self.nodes.entry(name.clone()).or_default();
        if is_new {
            entry.joins = entry.joins.saturating_add(1);
            entry.down = None;
        }
        entry.set_presence(Presence::Present);
        if entry.state == MemberState::Joining {
            entry.state = MemberState::Member;
        }
    }

    /// Moves the replicas of a node to the others, until it joins again.
    pub fn replace(&mut self, name: &NodeName) {
        if let Some(entry) = self.nodes.get_mut(name) {
            entry.set_presence(Presence::Replaced);
        }
    }

    /// Forgets a node that holds no lease. If `max_forgotten` others are forgotten already, their
    /// entries are deleted.
    pub fn forget(&mut self, name: &NodeName, max_forgotten: usize) {
        if self.with_state(MemberState::Forgotten).count() >= max_forgotten {
            self.nodes.retain(|_, member| !member.is_forgotten());
            self.deletions = self.deletions.saturating_add(1);
        }
        if let Some(entry) = self.nodes.get_mut(name) {
            entry.set_presence(Presence::Forgotten);
            entry.down = None;
        }
    }

    /// Sets the state of a node as a command does, and adds the node if it is unknown. Use
    /// [`replace`](Self::replace) and [`forget`](Self::forget) for the two states of a node that is
    /// down.
    pub fn set(&mut self, name: &NodeName, state: MemberState) {
        self.nodes.entry(name.clone()).or_default().state = state;
    }

    /// Merges the members of another version of the cluster record into these, after the store has
    /// lost writes. Nodes that have joined only in `other` are added, because they may hold leases.
    /// If both versions have the same commands, the removals that `other` has completed are taken
    /// too.
    pub(super) fn merge(&mut self, other: &Self, has_same_commands: bool) {
        use MemberState::{Joining, Member, Removed, Removing};

        let deletions = self.deletions.cmp(&other.deletions);
        if deletions.is_lt() {
            self.nodes
                .retain(|name, member| !member.is_forgotten() || other.nodes.contains_key(name));
            self.deletions = other.deletions;
        }
        for (name, other) in &other.nodes {
            if deletions.is_gt()
                && other.presence != Presence::Present
                && !self.nodes.contains_key(name)
            {
                continue;
            }
            let own = self
                .nodes
                .entry(name.clone())
                .or_insert_with(|| other.clone());
            // A node that returns after its entry was deleted counts from zero again, so the
            // counters are only comparable between versions with the same deletions. See the test
            // `node_that_has_returned_after_its_deletion_is_not_forgotten_by_a_merge`.
            let counters = (own.joins, own.changes).cmp(&(other.joins, other.changes));
            if deletions.then(counters).is_lt() {
                own.presence = other.presence;
                own.down = other.down;
                own.availability_zone.clone_from(&other.availability_zone);
                own.changes = other.changes;
            }
            if own.joins < other.joins {
                own.joins = other.joins;
                match own.state {
                    Joining => own.state = Member,
                    Removed => own.state = Removing,
                    _ => {}
                }
            }
            if has_same_commands
                && (own.state, other.state, own.joins) == (Removing, Removed, other.joins)
            {
                self.set(name, Removed);
            }
        }
    }

    /// Applies a command. Fails if the node is unknown, or if the cluster would have too many.
    pub(super) fn apply(
        &mut self,
        command: NodeCommand,
        name: &NodeName,
    ) -> Result<(), AdminError> {
        use MemberState::{Draining, Forgotten, Joining, Member, Removed, Removing};
        let conflict = |reason: String| Err(AdminError::Conflict(reason));
        let state = self.get(name).filter(|state| *state == Forgotten);
        let next = match (command, state.or(self.state_when_up(name))) {
            _ if !is_name(name) => return Err(AdminError::Invalid(NAME_RULES.to_owned())),
            (NodeCommand::Add, None | Some(Removed | Forgotten)) => {
                if self.with_replicas().len() + self.with_state(Joining).count() >= MAX_NODES {
                    return conflict(format!("a cluster has at most {MAX_NODES} nodes"));
                }
                Joining
            }
            (_, None) => {
                return Err(AdminError::NotFound(format!(
                    "there is no node `{name}`: `leasehold nodes` lists the nodes"
                )));
            }
            (NodeCommand::Add, Some(state @ (Member | Joining))) => state,
            (NodeCommand::Add | NodeCommand::Drain, Some(Removing)) => {
                return conflict(format!("{name} is being removed: resume it first"));
            }
            (NodeCommand::Add, _) => {
                return conflict(format!("{name} is draining: resume it instead"));
            }
            (NodeCommand::Remove, Some(Joining | Removed | Forgotten)) => Removed,
            (_, Some(Joining)) => {
                return conflict(format!("{name} has not connected yet: start it first"));
            }
            (_, Some(Removed)) => return conflict(format!("{name} was removed: add it first")),
            (NodeCommand::Drain, _) => Draining,
            (NodeCommand::Resume, _) => Member,
            (NodeCommand::Remove, _) => Removing,
        };
        self.set(name, next);
        Ok(())
    }
}

/// Lists the first few of `groups` for a message. `count` is the total number, and the list ends
/// with `…` if it shows fewer.
pub fn list_groups(groups: &[GroupId], count: usize) -> String {
    let listed = groups
        .iter()
        .take(MAX_LISTED_GROUPS)
        .map(GroupId::to_string);
    let mut listed: Vec<_> = listed.collect();
    if count > listed.len() {
        listed.push("…".to_owned());
    }
    listed.join(", ")
}

/// Sorts `node-2` before `node-10`: numbers compare by their length first.
fn natural_key(name: &str) -> Vec<(usize, &[u8])> {
    let parts = name
        .as_bytes()
        .chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit());
    let digits = |part: &[u8]| part.iter().filter(|byte| byte.is_ascii_digit()).count();
    parts.map(|part| (digits(part), part)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_that_has_returned_after_its_deletion_is_not_forgotten_by_a_merge() {
        let [first, second]: [NodeName; 2] = ["first".into(), "second".into()];
        let mut old = MemberStates::new(&[first.clone(), second.clone()]);
        old.replace(&first);
        old.forget(&first, 1);
        let mut new = old.clone();
        new.forget(&second, 1);
        assert_eq!(new.get(&first), None);
        new.join(&first);
        for (own, other) in [(&old, &new), (&new, &old)] {
            let mut merged = own.clone();
            merged.merge(other, true);
            assert_eq!(merged, new);
        }
    }

    #[test]
    fn zone_counts_as_changed_only_if_the_node_has_connected_before() {
        let mut old = MemberStates::new(&["dropped".into(), "moved".into(), "same".into()]);
        for name in ["dropped", "moved", "same"] {
            old.set_availability_zone(name, Some("east".into()));
        }
        old.set(&"added".into(), MemberState::Joining);
        let mut new = old.clone();
        for name in ["added", "new", "moved"] {
            new.join(&name.into());
            new.set_availability_zone(name, Some("west".into()));
        }
        new.set_availability_zone("dropped", None);
        let changed: Vec<&str> = new
            .zone_changes_since(&old)
            .into_iter()
            .map(|name| &**name)
            .collect();
        assert_eq!(changed, ["dropped", "moved"]);
    }

    #[test]
    fn merge_keeps_a_join_that_only_the_other_version_has() {
        let name = NodeName::from("node1");
        for (before, after) in [
            (MemberState::Joining, MemberState::Member),
            (MemberState::Removed, MemberState::Removing),
        ] {
            let mut members = MemberStates::default();
            members.set(&name, before);
            members.merge(&MemberStates::new(std::slice::from_ref(&name)), false);
            assert_eq!(members.get(&name), Some(after));
        }
    }

    #[test]
    fn merge_keeps_the_later_replacement_in_either_order() {
        let names = [NodeName::from("node1")];
        let old = MemberStates::new(&names);
        let mut new = old.clone();
        new.replace(&names[0]);
        for (mut merged, other) in [(old.clone(), &new), (new.clone(), &old)] {
            merged.merge(other, true);
            assert_eq!(merged, new);
        }
    }
}
