//! Choice of the node that gets a new lease, and the negotiation with that node.
//!
//! The driver **grants** a lease: it stores the lease with its holder, not accepted yet. Then it
//! sends the holder an **offer** ([`LeaseGranted`]), and repeats it until the holder's **answer**
//! ([`LeaseGrantedResponse`]) arrives: the holder accepts the lease, or declines it and names the
//! node that leads the group. Both messages have their names from Ignite. A **reply** is always one
//! of the store.

use std::collections::BTreeMap;

use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupId, Incarnation, NodeId, NodeName, ObjectId};
use leasehold_format::model::lease::{GrantDecision, Lease, LeaseGranted, LeaseGrantedResponse};
use leasehold_format::model::random::SplitMix64;
use leasehold_format::model::topology::Assignment;
use leasehold_injected_bugs::inject;
use leasehold_metadata::catalog::rules::Rules;

use crate::roster::{Roster, eligible_holders};

/// The negotiation about one granted lease.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Negotiation {
    /// The node that was offered the lease.
    pub holder: Incarnation,
    /// The offer, as it was first made.
    pub offer: LeaseGranted,
    /// Nodes that have declined since the group last had an accepted lease. A second offer to one
    /// of them is forced, so that two nodes can't redirect to each other for ever.
    pub declined_by: Vec<NodeName>,
    /// Whether the group is new, and has had no accepted lease yet.
    pub is_first_lease: bool,
    /// The holder's answer; `None` until it arrives.
    pub answer: Option<GrantDecision>,
}

impl Negotiation {
    /// The negotiation about a stored lease that another driver has granted.
    pub(crate) fn of_stored(lease: &Lease) -> Self {
        Self {
            holder: lease.holder(),
            offer: LeaseGranted {
                group: lease.group,
                start: lease.start,
                expiration: lease.expiration,
                // The exact time is unknown, but it was before this start.
                predecessor_expiration: Some(lease.start),
                force: false,
                sent: lease.start,
            },
            declined_by: Vec::new(),
            is_first_lease: false,
            answer: None,
        }
    }

    /// Returns the offer to send at this time.
    pub(crate) fn offer_at(&self, time: HybridTimestamp) -> LeaseGranted {
        LeaseGranted {
            sent: time,
            ..self.offer.clone()
        }
    }

    /// Applies the holder's first answer and returns true. Ignores later answers, answers about
    /// another start, and answers of another incarnation.
    pub(crate) fn apply_answer(&mut self, answer: &LeaseGrantedResponse) -> bool {
        let is_same_start = answer.start == self.offer.start;
        inject!(ReplyMatchedByGroup, let is_same_start = true);
        let is_valid = is_same_start && answer.node == self.holder.id;
        if !is_valid || self.answer.is_some() {
            return false;
        }
        let name = &self.holder.name;
        if answer.decision != GrantDecision::Accepted && !self.declined_by.contains(name) {
            self.declined_by.push(name.clone());
        }
        self.answer = Some(answer.decision.clone());
        true
    }
}

/// The number of leases of each node. Those that are moving count for their next holder.
#[derive(Clone, Debug, Default)]
pub(crate) struct Shares {
    pub counts: BTreeMap<NodeId, usize>,
    /// The number that each node has if the shares are even, rounded up.
    pub even: usize,
    /// The shares within the table whose leases are being placed.
    pub table: Option<TableShares>,
}

/// The shares of the nodes within one table.
#[derive(Clone, Debug)]
pub(crate) struct TableShares {
    pub table: ObjectId,
    pub shares: Box<Shares>,
}

impl Shares {
    pub(crate) fn of(&self, node: NodeId) -> usize {
        self.counts.get(&node).copied().unwrap_or(0)
    }

    /// Counts a lease for one node instead of another.
    pub(crate) fn transfer(&mut self, from: Option<NodeId>, to: Option<NodeId>) {
        if let Some(table) = &mut self.table {
            table.shares.transfer(from, to);
        }
        if let Some(count) = from.and_then(|from| self.counts.get_mut(&from)) {
            *count = count.saturating_sub(1);
        }
        if let Some(to) = to {
            *self.counts.entry(to).or_default() += 1;
        }
    }
}

/// A node proposed for a new lease.
#[derive(Debug)]
pub(crate) struct Proposal {
    pub name: NodeName,
    /// Whether the previous holder named this node when it gave up the lease. Otherwise the node
    /// held the previous lease itself, or was named as the group's leader.
    pub is_named_successor: bool,
}

impl Proposal {
    /// The node proposed after an accepted lease: its holder, or the successor that its denial
    /// names.
    pub(crate) fn after(lease: &Lease) -> Option<Self> {
        let name = if lease.prolongable {
            lease.holder_name.clone()
        } else {
            lease.proposed_candidate.clone()?
        };
        Some(Self {
            name,
            is_named_successor: !lease.prolongable,
        })
    }
}

/// What the choice of a lease's holder depends on, apart from the nodes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Preference<'a> {
    pub proposal: Option<&'a Proposal>,
    /// A node that has given up the group's lease.
    pub resigned: Option<NodeId>,
    /// The shares of the nodes, if they are to be even.
    pub shares: Option<&'a Shares>,
}

/// Chooses the holder of a new lease among the [`eligible_holders`].
///
/// The order of preference is:
/// 1. nodes that are not stalled;
/// 2. nodes that are not draining;
/// 3. nodes with the fewest recent absences. One absence is not counted for the proposed node and a
///    named successor;
/// 4. the named successor, the proposed node, any other, the node that has resigned. The proposed
///    node counts as any other if it has its even share already;
/// 5. the node with the smallest share of the table, and then of all leases;
/// 6. the smallest hash of (name, group), which spreads the leases over the nodes. Without
///    [`Rules::spreads_offers`], the smallest name.
pub(crate) fn choose_holder(
    group: GroupId,
    assignment: &Assignment,
    roster: &Roster,
    preference: Preference<'_>,
    rules: Rules,
) -> Option<Incarnation> {
    let health = &roster.health;
    let table = preference.shares.and_then(|shares| shares.table.as_ref());
    let (name, id) = eligible_holders(assignment, roster).min_by_key(|(name, id)| {
        let proposal = preference
            .proposal
            .filter(|proposal| proposal.name == **name);
        let share = preference.shares.map_or(0, |shares| shares.of(*id));
        let has_room = preference.shares.is_none_or(|shares| share < shares.even);
        let (absences, order) = match proposal {
            Some(proposal) if proposal.is_named_successor => (health.absences(name, true), 0),
            _ if preference.resigned == Some(*id) => (health.absences(name, false), 3),
            Some(_) if has_room => (health.absences(name, true), 1),
            _ => (health.absences(name, false), 2),
        };
        (
            health.is_stalled(*id),
            roster.draining.contains(*name),
            absences,
            order,
            table.map(|table| table.shares.of(*id)),
            share,
            rules.spreads_offers.then(|| hash(name, group)),
            *name,
        )
    })?;
    Some(Incarnation {
        name: name.clone(),
        id,
    })
}

/// A hash of (name, group). Must be the same in every release: it decides which node gets a lease.
pub fn hash(name: &str, group: GroupId) -> u64 {
    SplitMix64::new(SplitMix64::hash(group.packed(), name)).next()
}

#[cfg(test)]
mod tests {
    use leasehold_format::model::ids::GroupKind;
    use leasehold_format::model::topology::{AssignedReplica, Topology};

    use super::*;

    fn node(name: &str) -> Incarnation {
        Incarnation {
            name: name.into(),
            id: NodeId::from_halves(7, name.len() as u64),
        }
    }

    fn choose(
        partition: i64,
        assignment: &Assignment,
        topology: &Topology,
        proposed: Option<&str>,
    ) -> Option<Incarnation> {
        let group = GroupId::new(GroupKind::Table, 1, partition).unwrap();
        let roster = Roster {
            topology: topology.clone(),
            ..Roster::default()
        };
        let proposal = proposed.map(|name| Proposal {
            name: name.into(),
            is_named_successor: false,
        });
        choose_holder(
            group,
            assignment,
            &roster,
            Preference {
                proposal: proposal.as_ref(),
                ..Preference::default()
            },
            Rules::default(),
        )
    }

    #[test]
    fn pending_replica_is_candidate_only_without_stable_ones() {
        let mut assignment = Assignment::stable(["a".into(), "b".into()]);
        assignment.pending = [AssignedReplica {
            name: "c".into(),
            is_voter: true,
        }]
        .into();
        let all = Topology::new([node("a"), node("b"), node("c")]);
        let chosen = choose(0, &assignment, &all, Some("c")).unwrap();
        assert_ne!(&*chosen.name, "c");
        let only_c = Topology::new([node("c")]);
        let chosen = choose(0, &assignment, &only_c, Some("c"));
        assert_eq!(chosen, Some(node("c")));
    }

    #[test]
    fn learner_is_no_candidate() {
        let mut assignment = Assignment::stable([]);
        assignment.stable = [AssignedReplica {
            name: "a".into(),
            is_voter: false,
        }]
        .into();
        let topology = Topology::new([node("a")]);
        assert_eq!(choose(0, &assignment, &topology, Some("a")), None);
    }

    #[test]
    fn proposed_node_is_chosen_and_other_leases_spread() {
        let names = ["node1", "node2", "node3"];
        let assignment = Assignment::stable(names.map(Into::into));
        let topology = Topology::new(names.map(node));
        for name in names {
            let chosen = choose(0, &assignment, &topology, Some(name)).unwrap();
            assert_eq!(&*chosen.name, name);
        }
        for name in names {
            let holds = |partition: &i64| {
                let chosen = choose(*partition, &assignment, &topology, None);
                chosen.is_some_and(|node| *node.name == *name)
            };
            let count = (0..3000).filter(holds).count();
            assert!((900..1100).contains(&count), "{name}: {count}");
        }
    }
}
