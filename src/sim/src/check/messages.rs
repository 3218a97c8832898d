//! A log of the messages that entitle a driver to change a lease, and the check of each node's
//! answer to an offer.
//!
//! For example, a driver may store a lease as accepted only after its holder has accepted the
//! offer. `transitions.rs` looks in the [`MessageLog`] to see whether that has really happened.
//!
//! Two of the messages belong to a handover. With *Ready*, the successor says that it can take the
//! next lease. With *Done*, a holder says that it has stopped using all its leases that expire up
//! to a given time. A *topology* is the list of the nodes that a driver considers to be up.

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

/// How long a [`RecentValues`] keeps a value after a newer one has replaced it. Old values are
/// needed because a write that reaches the store late is checked against the state that its driver
/// had when it sent the write. No write is delayed for this long.
const STATE_RETENTION: Duration = Duration::from_secs(600);

/// How long the message log keeps an offer after the offer has expired. Expired offers are kept
/// because a node whose clock is behind can still accept them.
const OFFER_RETENTION: Duration = Duration::from_secs(60);

/// How many acceptances of offers, and how many Ready messages, the message log keeps for each
/// partition. It keeps those of the newest leases. The last one alone is not enough, because a
/// restored store can bring back an earlier offer or handover, which a driver then completes.
const MAX_ANSWERS: usize = 64;

/// The recent values of a part of a driver's state, each with the time from which the driver had
/// that value. Oldest first.
#[derive(Debug, Default)]
struct RecentValues<T>(VecDeque<(ClusterTime, T)>);

impl<T> RecentValues<T> {
    fn push(&mut self, now: ClusterTime, value: T) {
        self.0.push_back((now, value));
        let oldest = now - STATE_RETENTION;
        while self.0.get(1).is_some_and(|(at, _)| *at < oldest) {
            self.0.pop_front();
        }
    }

    fn latest(&self) -> Option<&T> {
        self.0.back().map(|(_, value)| value)
    }

    /// Whether any value that the driver can have had at the time `at` meets the condition. The
    /// state can change several times within one simulated instant, so these are the last value
    /// from before `at`, and all values from exactly that time.
    fn any_at(&self, at: ClusterTime, condition: impl Fn(&T) -> bool) -> bool {
        let before = self.0.partition_point(|(time, _)| *time < at);
        self.0
            .range(before.saturating_sub(1)..)
            .take_while(|(time, _)| *time <= at)
            .any(|(_, value)| condition(value))
    }
}

/// What the nodes have been offered and have answered, which nodes each driver has considered to
/// be up, and when it has held back new leases.
#[derive(Debug, Default)]
pub(crate) struct MessageLog {
    /// For each driver, its lists of running nodes.
    topologies: BTreeMap<usize, RecentValues<Topology>>,
    /// For each driver, whether it was waiting for leases that the store may have lost.
    waits: BTreeMap<usize, RecentValues<bool>>,
    /// For each node index and partition, the offers that the node has received and can still
    /// accept.
    offers: BTreeMap<(usize, GroupId), Vec<LeaseGranted>>,
    /// For each partition, the start and the holder of the latest leases whose offers were
    /// accepted, ordered by start.
    accepted: GroupMap<Vec<(HybridTimestamp, NodeId)>>,
    /// For each partition, the latest Ready messages of handovers, in ascending order. Each has
    /// the start of the lease that is to be replaced, and the id of the successor.
    ready: GroupMap<Vec<(HybridTimestamp, NodeId)>>,
    /// Each node's last Done message: it has stopped using the leases that expire up to this time.
    done_until: BTreeMap<NodeId, HybridTimestamp>,
    /// The requests of holders not to renew a lease, as partition, holder and start of the lease.
    /// A request without a start applies to any lease that the holder has of this partition.
    stops: BTreeSet<(GroupId, NodeId, Option<HybridTimestamp>)>,
    /// The nodes that have ever been draining.
    drained: BTreeSet<NodeName>,
    /// The name of each node that has sent Ready for a handover. Ready identifies the successor by
    /// id and a stored lease identifies it by name, so this map is needed to compare the two.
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
                received.push(cluster.now(), topology.clone());
            }
            ClusterEvent::OfferReceived(index, offer) => self.on_offer(*index, offer),
            ClusterEvent::Ready(ready) => {
                if let Some(node) = cluster.node_with_id(ready.node) {
                    self.names.insert(ready.node, node.name.clone());
                }
                for lease in ready.leases.iter() {
                    let known = self.ready.get_or_insert_with(lease.group, Vec::new);
                    insert_latest(known, (lease.start, ready.node));
                }
            }
            ClusterEvent::Done(_, id, until) => {
                self.done_until.insert(*id, *until);
            }
            ClusterEvent::StopRequested(stop) => {
                // A request not to renew a lease normally identifies the lease by its start. An old
                // version of the exchange protocol can't transmit the start, so a driver can
                // rightly apply a late request to a newer lease of the same holder. While any
                // process uses such a version, the request is therefore logged without a start.
                let may_lose_start =
                    !cluster.scenario().rules().nodes_watch_store && has_old_release;
                let start = if may_lose_start { None } else { stop.start };
                self.stops.insert((stop.group, stop.holder, start));
            }
            ClusterEvent::MemberState(name, MemberState::Draining | MemberState::Removing) => {
                self.drained.insert(name.clone());
            }
            _ => {}
        }
    }

    /// Records which drivers have begun or ended a wait for lost leases. Call it after each event.
    pub(crate) fn record_waits(&mut self, cluster: &Cluster) {
        for (index, driver) in cluster.drivers().iter().enumerate() {
            let running = driver.running.as_ref();
            let is_waiting =
                running.is_some_and(|driver| driver.placement().lease_wait().is_some());
            let waits = self.waits.entry(index).or_default();
            if waits.latest() != Some(&is_waiting) {
                waits.push(cluster.now(), is_waiting);
            }
        }
    }

    fn on_offer(&mut self, node: usize, offer: &LeaseGranted) {
        let offers = self.offers.entry((node, offer.group)).or_default();
        offers.retain(|known| known.expiration.plus(OFFER_RETENTION) > offer.sent);
        match offers.iter_mut().find(|known| known.start == offer.start) {
            // The node has received this offer before. Each copy says when the partition's previous
            // lease expires, which the node must wait for. A driver that has taken over does not
            // know that time, and names a later one to be safe. The checker demands only the
            // earliest time that any copy has named. The test
            // `offers_that_a_crashed_driver_leaves_open_are_an_outage` reaches this.
            Some(known) => {
                known.predecessor_expiration = known
                    .predecessor_expiration
                    .min(offer.predecessor_expiration);
            }
            None => offers.push(offer.clone()),
        }
    }

    /// Whether a driver considered the node with this name and id to be up at the time `at`.
    pub(crate) fn topology_contained(
        &self,
        driver: usize,
        at: ClusterTime,
        name: &str,
        id: NodeId,
    ) -> bool {
        self.topologies.get(&driver).is_some_and(|topologies| {
            topologies.any_at(at, |topology| topology.id_of(name) == Some(id))
        })
    }

    /// Whether a driver knew at the time `at` that a node had announced its planned stop.
    pub(crate) fn was_leaving(&self, driver: usize, at: ClusterTime, node: &Incarnation) -> bool {
        self.topologies
            .get(&driver)
            .is_some_and(|topologies| topologies.any_at(at, |topology| topology.is_leaving(node)))
    }

    /// Whether a driver was holding back new leases at the time `at`, because it was waiting for
    /// leases that the store may have lost.
    pub(crate) fn was_waiting(&self, driver: usize, at: ClusterTime) -> bool {
        self.waits
            .get(&driver)
            .is_some_and(|waits| waits.any_at(at, |is_waiting| *is_waiting))
    }

    /// Whether `holder` has accepted the offer of the lease with this start.
    pub(crate) fn has_accepted(
        &self,
        group: GroupId,
        start: HybridTimestamp,
        holder: NodeId,
    ) -> bool {
        let accepted = self.accepted.get(&group);
        accepted.is_some_and(|accepted| accepted.contains(&(start, holder)))
    }

    /// The nodes that have sent Ready for a handover of this lease. Only they are allowed to get
    /// the next lease without an offer.
    pub(crate) fn ready_after(&self, lease: &Lease) -> impl Iterator<Item = NodeId> {
        let ready = self.ready.get(&lease.group).into_iter().flatten();
        ready.filter_map(|(start, node)| (*start == lease.start).then_some(*node))
    }

    /// Whether a holder has reported, with a Done message, that it has stopped using its leases
    /// with this expiration.
    pub(crate) fn is_done(&self, holder: NodeId, expiration: HybridTimestamp) -> bool {
        self.done_until.get(&holder) >= Some(&expiration)
    }

    /// Whether the holder has asked the driver not to renew this lease.
    pub(crate) fn is_stop_requested(&self, lease: &Lease) -> bool {
        let starts = [None, Some(lease.start)].into_iter();
        starts
            .map(|start| (lease.group, lease.holder_id, start))
            .any(|stop| self.stops.contains(&stop))
    }

    /// The name of a node. `None` unless the node has sent Ready for a handover.
    pub(crate) fn name_of(&self, id: NodeId) -> Option<&NodeName> {
        self.names.get(&id)
    }

    /// Whether a node has been draining at any time in this run. A driver is allowed to deny the
    /// leases of such a node.
    pub(crate) fn has_drained(&self, name: &NodeName) -> bool {
        self.drained.contains(name)
    }

    /// Checks that a node accepts only a lease that it was offered, and only after the previous
    /// lease has expired on every clock. Then logs the acceptance. `previous` is the partition's
    /// last accepted lease that the store has replaced or removed.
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
        // Normally the node must wait until the stored lease `previous` has expired. But if it
        // answers an old offer late, or answers an offer a second time, `previous` can be the
        // offered lease itself or a later one. The node then only has to wait for the
        // `predecessor_expiration` in the offer.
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

/// Inserts a value into a sorted list without duplicates, and keeps only the [`MAX_ANSWERS`]
/// largest values.
fn insert_latest<T: Ord>(list: &mut Vec<T>, value: T) {
    if let Err(position) = list.binary_search(&value) {
        list.insert(position, value);
    }
    if list.len() > MAX_ANSWERS {
        list.remove(0);
    }
}
