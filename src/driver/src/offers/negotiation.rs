//! Chooses the node that gets a new lease, and keeps the state of the negotiation with that node.
//!
//! The driver first **grants** a lease: it stores the lease with its holder, as not accepted yet.
//! Then it sends the holder an **offer** ([`LeaseGranted`]), and repeats it until the holder's
//! **answer** ([`LeaseGrantedResponse`]) arrives. The holder either accepts the lease, or declines
//! it and names the node that leads the group's replicas. The two messages have their names from
//! Ignite. In this crate, an *answer* comes from a node, and a *reply* from the store.
//!
//! The same choice, `choose_holder`, picks the successor for a handover. It prefers healthy nodes,
//! and then those with a small **share**, which is the number of leases that a node holds.

use indexmap::IndexMap;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupId, Incarnation, NodeId, NodeName, ObjectId};
use leasehold_format::model::lease::{GrantDecision, Lease, LeaseGranted, LeaseGrantedResponse};
use leasehold_format::model::random::SplitMix64;
use leasehold_format::model::topology::Assignment;
use leasehold_injected_bugs::inject;
use leasehold_metadata::catalog::rules::Rules;
use rustc_hash::FxBuildHasher;

use crate::roster::{Roster, eligible_holders};

/// The offer of one lease and its answer. It is kept from when the grant is stored until the lease
/// is published, replaced or removed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Negotiation {
    /// The node that was offered the lease.
    pub holder: Incarnation,
    /// The offer, as it was first made.
    pub offer: LeaseGranted,
    /// The nodes that have declined an offer since the group last had an accepted lease. A node
    /// that declines names another node, which gets the next offer. So that this can't go on for
    /// ever, a second offer to the same node is *forced*, and can't be declined.
    pub declined_by: Vec<NodeName>,
    /// Whether the group is new, and has had no accepted lease yet.
    pub is_first_lease: bool,
    /// The holder's answer; `None` until it arrives.
    pub answer: Option<GrantDecision>,
}

impl Negotiation {
    /// Reconstructs the negotiation for an unaccepted lease that the driver has found in the store,
    /// for example after a takeover.
    pub(crate) fn of_stored(lease: &Lease) -> Self {
        Self {
            holder: lease.holder(),
            offer: LeaseGranted {
                group: lease.group,
                start: lease.start,
                expiration: lease.expiration,
                // The store does not say when the group's previous lease expired. It expired before
                // this lease started, so the start is a safe substitute.
                predecessor_expiration: Some(lease.start),
                force: false,
                sent: lease.start,
            },
            declined_by: Vec::new(),
            is_first_lease: false,
            answer: None,
        }
    }

    /// Returns a copy of the offer with `time` as its time of sending.
    pub(crate) fn offer_at(&self, time: HybridTimestamp) -> LeaseGranted {
        LeaseGranted {
            sent: time,
            ..self.offer.clone()
        }
    }

    /// Records the answer and returns true, if it is the first one for this offer from the node
    /// that got the offer. Any other answer is ignored.
    pub(crate) fn apply_answer(&mut self, answer: &LeaseGrantedResponse) -> bool {
        // An answer can arrive late, when the group already has another offer, or can come from a
        // node that has restarted since. Counting it would publish a lease that its holder has
        // never accepted.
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

/// The *share* of each node, which is the number of leases that it holds. A lease that is being
/// handed over counts for its successor.
#[derive(Clone, Debug, Default)]
pub(crate) struct Shares {
    pub counts: IndexMap<NodeId, usize, FxBuildHasher>,
    /// The number of leases that each healthy node would have if all had equally many, rounded up.
    /// It stays 0 in a `Shares` that counts only one table.
    pub even: usize,
    /// How many leases each node has of the one table whose leases are currently being placed.
    /// These numbers serve to spread each single table over the nodes too.
    pub table: Option<TableShares>,
}

/// How many leases of one table each node holds.
#[derive(Clone, Debug)]
pub(crate) struct TableShares {
    pub table: ObjectId,
    pub shares: Box<Shares>,
}

impl Shares {
    pub(crate) fn of(&self, node: NodeId) -> usize {
        self.counts.get(&node).copied().unwrap_or(0)
    }

    /// Takes one lease from the count of `from` and adds it to the count of `to`, both in the
    /// totals and in `table`. If one of the two nodes is `None`, only the count of the other
    /// changes.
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

/// The node that is preferred for a group's next lease, such as the previous holder or the
/// successor that a denial names. [`choose_holder`] passes it over if another node is healthier.
#[derive(Debug)]
pub(crate) struct Proposal {
    pub name: NodeName,
    /// Whether the denial of the previous lease names this node as the successor. Otherwise the
    /// node held the previous lease itself, or a node that declined an offer has named it as the
    /// group's leader.
    pub is_named_successor: bool,
}

impl Proposal {
    /// The preferred holder of the lease that follows the accepted `lease`. If `lease` was denied,
    /// that is the successor which the denial names, or `None` if it names none. Otherwise it is
    /// the same holder again.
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

/// The inputs by which [`choose_holder`] decides between equally healthy nodes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Preference<'a> {
    pub proposal: Option<&'a Proposal>,
    /// The holder of the group's current lease, if that lease was denied. It is chosen last.
    pub resigned: Option<NodeId>,
    /// How many leases each node holds. `None` if the number of leases is not to be balanced.
    pub shares: Option<&'a Shares>,
}

/// Chooses the holder of a new lease among the [`eligible_holders`], or returns `None` if there are
/// none.
///
/// Each of these criteria decides only between nodes that are equal in the earlier ones:
///
/// 1. Nodes that are stalled (up, but not serving) come last.
/// 2. Nodes that are draining come last.
/// 3. Fewer recent absences, such as crashes, are better. A node that the next criterion prefers is
///    forgiven one absence.
/// 4. The node in `preference.proposal` comes first if a denial has named it as the successor. If
///    it is proposed for another reason, for example as the previous holder, it comes first only if
///    it has fewer leases than the average. The holder whose lease was denied comes last.
/// 5. Fewer leases of the group's table are better, and then fewer leases in all.
/// 6. The smallest hash of name and group wins, which spreads the leases over the nodes. Without
///    [`Rules::spreads_offers`], the smallest name wins.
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

/// The hash of a node's name and a group, which breaks ties between equally good nodes. It decides
/// which node gets a lease, so it must be the same in every release.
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
