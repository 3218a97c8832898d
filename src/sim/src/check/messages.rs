//! [`MessageLog`]: the messages that have reached each process, and the check of answers to offers.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use leasehold_format::model::group_map::GroupMap;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupId, Incarnation, NodeId, NodeName};
use leasehold_format::model::lease::{GrantDecision, Lease, LeaseGranted, LeaseGrantedResponse};
use leasehold_format::model::time::ClusterTime;
use leasehold_format::model::topology::Topology;
use leasehold_metadata::catalog::members::MemberState;
use leasehold_node::replica;
use leasehold_scenario::Process;

use crate::check::violation::{CheckCounts, CheckResult, Invariant, check_failed, describe_lease};
use crate::cluster::Cluster;
use crate::cluster::event::{ClusterEvent, Event};
use crate::transcript::format_time;

/// How long a topology is kept after the driver has received the next one. Requests
/// that the driver sent before have arrived by then, or never will.
const TOPOLOGY_RETENTION: Duration = Duration::from_secs(600);

/// How long an offer is kept after its expiration. The clock of its node may be behind.
const OFFER_RETENTION: Duration = Duration::from_secs(60);

/// Number of acceptances and of Ready messages that are kept for each group: those with the latest
/// starts. More than one is needed, because a restored store brings earlier leases back.
const MAX_ANSWERS: usize = 64;

/// The messages that have reached each process.
#[derive(Debug, Default)]
pub(crate) struct MessageLog {
    /// For each driver, its latest topologies and their times of arrival.
    topologies: BTreeMap<usize, VecDeque<(ClusterTime, Topology)>>,
    /// For each node and group, the offers that the node can still accept.
    offers: BTreeMap<(usize, GroupId), Vec<LeaseGranted>>,
    /// For each group, the start and the holder of the latest accepted leases, ascending.
    accepted: GroupMap<Vec<(HybridTimestamp, NodeId)>>,
    /// For each group: the starts of the latest leases for which a successor was ready, each with
    /// that successor. Ascending.
    ready: GroupMap<Vec<(HybridTimestamp, NodeId)>>,
    done_until: BTreeMap<NodeId, HybridTimestamp>,
    /// The requests not to prolong a lease: group, holder and start. Without a start, one applies
    /// to any lease.
    stops: BTreeSet<(GroupId, NodeId, Option<HybridTimestamp>)>,
    /// The nodes that have ever been draining.
    drained: BTreeSet<NodeName>,
    /// The names of the nodes that have been ready.
    names: BTreeMap<NodeId, NodeName>,
}

impl MessageLog {
    pub(crate) fn before_event(&mut self, event: &Event) {
        if let Event::Node { index, inputs, .. } = event {
            for input in inputs {
                if let replica::Input::Offered { offer, .. } = input {
                    self.on_offer(*index, offer);
                }
            }
        }
    }

    pub(crate) fn on_cluster_event(
        &mut self,
        cluster: &Cluster,
        event: &ClusterEvent,
        has_old_release: bool,
    ) {
        match event {
            ClusterEvent::Topology(index, topology) => {
                let received = self.topologies.entry(*index).or_default();
                received.push_back((cluster.now(), topology.clone()));
                let oldest = cluster.now() - TOPOLOGY_RETENTION;
                while received.get(1).is_some_and(|(at, _)| *at < oldest) {
                    received.pop_front();
                }
            }
            ClusterEvent::OfferReceived(index, offer) => self.on_offer(*index, offer),
            ClusterEvent::Ready(ready) => {
                let node = cluster
                    .nodes()
                    .iter()
                    .find(|node| node.id() == Some(ready.node));
                self.names
                    .extend(node.map(|node| (ready.node, node.name.clone())));
                for lease in ready.leases.iter() {
                    let known = self.ready.get_or_insert_with(lease.group, Vec::new);
                    insert_latest(known, (lease.start, ready.node));
                }
            }
            ClusterEvent::Done(_, id, until) => {
                self.done_until.insert(*id, *until);
            }
            ClusterEvent::StopRequested(stop) => {
                // Packets of older versions have no start.
                let is_old = !cluster.scenario().world_rules().nodes_watch_store && has_old_release;
                self.stops
                    .insert((stop.group, stop.holder, stop.start.filter(|_| !is_old)));
            }
            ClusterEvent::MemberState(name, MemberState::Draining | MemberState::Removing) => {
                self.drained.insert(name.clone());
            }
            _ => {}
        }
    }

    fn on_offer(&mut self, node: usize, offer: &LeaseGranted) {
        let offers = self.offers.entry((node, offer.group)).or_default();
        offers.retain(|known| known.expiration.plus(OFFER_RETENTION) > offer.sent);
        match offers.iter_mut().find(|known| known.start == offer.start) {
            // A driver that has taken over may repeat the offer with a later time than the
            // driver that made it. The earlier time is exact.
            Some(known) => {
                known.predecessor_expiration = known
                    .predecessor_expiration
                    .min(offer.predecessor_expiration);
            }
            None => offers.push(offer.clone()),
        }
    }

    /// Whether a driver's topology at true time `at` contained a node with this id.
    pub(crate) fn topology_contained(
        &self,
        driver: usize,
        at: ClusterTime,
        name: &str,
        id: NodeId,
    ) -> bool {
        let mut topologies = self.topologies_at(driver, at);
        topologies.any(|topology| topology.id_of(name) == Some(id))
    }

    /// Whether a driver knew at true time `at` that a node had announced its end.
    pub(crate) fn was_leaving(&self, driver: usize, at: ClusterTime, node: &Incarnation) -> bool {
        let mut topologies = self.topologies_at(driver, at);
        topologies.any(|topology| topology.is_leaving(node))
    }

    /// The topologies that a driver may have used at true time `at`: the last one that arrived
    /// before, and those that arrived at this very time.
    fn topologies_at(&self, driver: usize, at: ClusterTime) -> impl Iterator<Item = &Topology> {
        let received = self.topologies.get(&driver).into_iter();
        received.flat_map(move |received| {
            let before = received.partition_point(|(time, _)| *time < at);
            let possible = received.range(before.saturating_sub(1)..);
            let possible = possible.take_while(move |(time, _)| *time <= at);
            possible.map(|(_, topology)| topology)
        })
    }

    /// Whether the holder has accepted a lease.
    pub(crate) fn has_accepted(
        &self,
        group: GroupId,
        start: HybridTimestamp,
        holder: NodeId,
    ) -> bool {
        let accepted = self.accepted.get(&group);
        accepted.is_some_and(|accepted| accepted.contains(&(start, holder)))
    }

    /// The nodes that have been ready for the lease after this one.
    pub(crate) fn ready_after(&self, lease: &Lease) -> impl Iterator<Item = NodeId> {
        let ready = self.ready.get(&lease.group).into_iter().flatten();
        ready.filter_map(|(start, node)| (*start == lease.start).then_some(*node))
    }

    /// Whether the holder of a lease has sent a Done that covers it.
    pub(crate) fn is_done(&self, lease: &Lease) -> bool {
        self.done_until.get(&lease.holder_id) >= Some(&lease.expiration)
    }

    /// Whether the holder of a lease has requested that it is not prolonged.
    pub(crate) fn is_stop_requested(&self, lease: &Lease) -> bool {
        let starts = [None, Some(lease.start)].into_iter();
        starts
            .map(|start| (lease.group, lease.holder_id, start))
            .any(|stop| self.stops.contains(&stop))
    }

    /// The name of a node that has been ready.
    pub(crate) fn name_of(&self, id: NodeId) -> Option<&NodeName> {
        self.names.get(&id)
    }

    /// Whether a node is or was draining.
    pub(crate) fn has_drained(&self, name: &NodeName) -> bool {
        self.drained.contains(name)
    }

    /// Checks a node's answer to an offer. `previous` is the group's last accepted lease that has
    /// ended, according to the store.
    pub(crate) fn on_answer(
        &mut self,
        cluster: &Cluster,
        node: usize,
        answer: &LeaseGrantedResponse,
        previous: Option<&Lease>,
        counts: &CheckCounts,
    ) -> CheckResult {
        if answer.decision != GrantDecision::Accepted {
            return Ok(());
        }
        let group = answer.group;
        let fail = |invariant, first: String| {
            let second = format!(
                "{} accepted the lease of {group} from {} at {} on its clock",
                cluster.name_of(Process::Node(node)),
                format_time(answer.start),
                format_time(answer.sent)
            );
            check_failed(invariant, Some(group), first, second)
        };
        let offers = self.offers.get(&(node, group));
        let offers = offers.map_or(&[][..], Vec::as_slice);
        let Some(offer) = offers.iter().find(|offer| offer.start == answer.start) else {
            let first = "the node received no offer of this lease".to_owned();
            return fail(Invariant::AnsweredAcceptance, first);
        };
        // `previous` is not the predecessor of this lease if a later lease was offered since, or if
        // the offer was repeated and `previous` is this lease itself or a later one.
        let is_latest = offers.iter().all(|other| other.start <= offer.start);
        let previous = previous.filter(|lease| is_latest && lease.start < answer.start);
        let expiration = previous.map(|lease| lease.expiration);
        if let Some(until) = expiration.max(offer.predecessor_expiration) {
            counts.count(Invariant::AcceptanceWaits);
            if answer.sent.time() <= until.time() + cluster.first_scenario().timings.max_skew {
                let first = match previous.filter(|lease| lease.expiration == until) {
                    Some(lease) => {
                        format!("the previous lease was {}", describe_lease(Some(lease)))
                    }
                    None => format!(
                        "the previous lease may have lasted until {}",
                        format_time(until)
                    ),
                };
                return fail(Invariant::AcceptanceWaits, first);
            }
        }
        let accepted = self.accepted.get_or_insert_with(group, Vec::new);
        insert_latest(accepted, (answer.start, answer.node));
        Ok(())
    }
}

/// Inserts a value into an ascending list, and keeps the last [`MAX_ANSWERS`].
fn insert_latest<T: Ord>(list: &mut Vec<T>, value: T) {
    if let Err(position) = list.binary_search(&value) {
        list.insert(position, value);
    }
    if list.len() > MAX_ANSWERS {
        list.remove(0);
    }
}
