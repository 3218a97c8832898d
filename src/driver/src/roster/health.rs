//! Health of the nodes that are up: wrong clocks, recent absences, and whether renewals reach them.
//!
//! **Wrong clocks.** A node whose clock differs from the driver's by more than the maximum skew
//! gets no new lease. The leases that it holds depend on the direction:
//!
//! * A fast node takes its leases for expired too early and stops serving. They are not prolonged,
//!   so they expire and other replicas get the next ones. This needs several reports, because a
//!   driver that was busy for a moment is slow itself. If most nodes are fast, the driver's own
//!   clock is probably slow, and all leases are prolonged. A node's estimate of the time is also
//!   fast by the delay of its quickest heartbeat, which can be long on a new connection. So until a
//!   fast clock is confirmed, a single correct report clears it.
//! * A slow node would serve after the end of its leases, when another node may be the holder
//!   already. They are prolonged, so that they do not end.
//!
//! **Absences.** A node that was away is chosen after the other candidates for 1 minute after its
//! return. Each further absence doubles this time, up to 16 minutes. If the node is the only
//! candidate, it gets the lease at once.
//!
//! **Planned stops** are no absences. But leases move to a node for even shares only two lease
//! intervals after its return, twice as long after each further stop. The same holds for a node
//! that did not get ready for such a move.
//!
//! **Stalled nodes.** A node can be up and still not serve, because renewals reach it late or
//! never. Its reports then show expired or outdated leases while the stored ones are valid. It is
//! stalled if that repeats, or if its reports stop. Its leases are not prolonged if another replica
//! can serve. So no lease moves if all replicas have the same fault. Offers use the same connection
//! as renewals, so a node that gets no offers is stalled too.
//!
//! **A node whose service is down** counts as stalled for that time, and afterwards as one that has
//! stopped as planned.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{NodeId, NodeName};
use leasehold_format::model::lease::{AppliedLeases, NodeReport};
use leasehold_format::model::time::{ClusterTime, DurationExt, LocalTime, SignedDuration};
use leasehold_format::model::topology::Topology;
use leasehold_injected_bugs::inject;
use leasehold_metadata::catalog::timings::Timings;

/// A clock counts as wrong for this time after the last message that showed it.
const WRONG_CLOCK_DURATION: Duration = Duration::from_secs(5);

/// A clock must be fast for this time before leases are not prolonged.
const FAST_CLOCK_CONFIRMATION: Duration = Duration::from_millis(1_500);

/// Reports must show expired leases over this time before a node is stalled.
const STALL_CONFIRMATION: Duration = Duration::from_millis(1_500);

/// A single absence is remembered for this time after the node's return.
const ABSENCE_REMEMBERED_FOR: Duration = Duration::from_secs(60);

/// Each further absence doubles that time, at most this often.
const MAX_DOUBLINGS: u32 = 4;

/// Health of all nodes.
#[derive(Debug, Default)]
pub(crate) struct NodeHealth {
    wrong_clocks: BTreeMap<NodeId, WrongClock>,
    absences: BTreeMap<NodeName, Absences>,
    /// Planned stops, and moves for which the node did not get ready.
    interruptions: BTreeMap<NodeName, Interruptions>,
    /// When the distrust ends that this driver has taken over from an earlier process.
    inherited_distrust: BTreeMap<NodeName, LocalTime>,
    /// All nodes that are up.
    progress: BTreeMap<NodeId, Progress>,
    /// The nodes that have just left after reports with expired leases, and when. A node with a
    /// slow link can leave and return between two renewals.
    absent_progress: BTreeMap<NodeId, (Progress, LocalTime)>,
}

/// Whether a node's reports arrive, and whether they show valid leases.
#[derive(Clone, Copy, Debug, Default)]
struct Progress {
    /// Number of ticks since the last report.
    silent_ticks: u64,
    expired: Option<ExpiredReports>,
    /// Whether the last report that could be judged had valid leases.
    is_valid: bool,
    is_service_down: bool,
    state: ProgressState,
}

/// The times of the recent reports in which a node had expired leases.
#[derive(Clone, Copy, Debug)]
struct ExpiredReports {
    first: LocalTime,
    last: LocalTime,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum ProgressState {
    #[default]
    Serving,
    /// A recent report had expired leases, or is overdue. The node keeps its leases, but takes over
    /// none of a stalled node.
    Suspected,
    Stalled,
}

impl Progress {
    /// The time of an absence does not count as time without expired leases.
    fn after_absence(self, absent_for: Duration) -> Self {
        Self {
            silent_ticks: 0,
            expired: self.expired.map(|reports| ExpiredReports {
                first: reports.first + absent_for,
                last: reports.last + absent_for,
            }),
            ..self
        }
    }

    /// The state at a tick.
    fn next_state(&mut self, now: LocalTime, timings: &Timings) -> ProgressState {
        let silent_for = timings.tick.times(self.silent_ticks);
        // A stalled node stays so until its last leases are replaced. Otherwise it could get the
        // next ones.
        let remembered_for = timings.lease_interval
            + match self.state {
                ProgressState::Stalled => timings.max_skew + 2 * timings.tick,
                _ => Duration::ZERO,
            };
        self.expired = self
            .expired
            .filter(|reports| now < reports.last + remembered_for);
        let is_repeated = self.expired.is_some_and(|reports| {
            reports.last >= reports.first + timings.scaled(STALL_CONFIRMATION)
        });
        let is_suspected = self.expired.is_some() || 2 * silent_for > timings.unreachable_after();
        let has_recovered = self.is_valid && !is_suspected;
        match self.state {
            _ if is_repeated || silent_for > timings.unreachable_after() => ProgressState::Stalled,
            ProgressState::Stalled if !has_recovered => ProgressState::Stalled,
            _ if is_suspected => ProgressState::Suspected,
            _ => ProgressState::Serving,
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct WrongClock {
    /// Difference from the driver's clock. Negative if the node's clock is slow.
    ahead: SignedDuration,
    /// All reports since this time have shown the wrong clock.
    since: LocalTime,
    /// Time of the last message that has shown it.
    shown_at: LocalTime,
    /// Whether the clock has been [fast](Self::is_fast) at some time.
    was_fast: bool,
    /// Whether a correct report has shown that network delay may explain the difference.
    is_cleared: bool,
}

impl WrongClock {
    /// Whether the node's leases must not be prolonged.
    fn is_fast(&self, timings: &Timings) -> bool {
        self.ahead.is_positive()
            && self.shown_at >= self.since + timings.scaled(FAST_CLOCK_CONFIRMATION)
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Absences {
    count: u32,
    forget_at: LocalTime,
}

impl Absences {
    /// How long they are remembered after the node's return.
    fn remembered_for(self) -> Duration {
        ABSENCE_REMEMBERED_FOR * (1 << self.count.saturating_sub(1).min(MAX_DOUBLINGS))
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Interruptions {
    count: u32,
    /// When the last one has ended.
    ended_at: LocalTime,
}

impl Interruptions {
    /// Time from the last one until leases move to the node.
    fn delay(self, timings: &Timings) -> Duration {
        timings.lease_interval * (1 << self.count.min(2 * MAX_DOUBLINGS))
    }
}

/// Returns the difference between a node's clock and the driver's, if it is more than
/// `max_skew`. It is negative if the node's clock is slow. `physical` is the driver's
/// reading of cluster time. A delayed report does not make a correct clock look wrong.
pub(crate) fn clock_error(
    report: &NodeReport,
    physical: ClusterTime,
    max_skew: Duration,
) -> Option<SignedDuration> {
    let sent = report.sent.time();
    // The node has seen this time on a driver's clock before it sent the report.
    let seen = report
        .last_driver_time
        .map_or(ClusterTime::ZERO, HybridTimestamp::time);
    if sent > physical + max_skew {
        Some(sent.signed_duration_since(physical))
    } else if sent + max_skew < seen {
        Some(sent.signed_duration_since(seen))
    } else {
        None
    }
}

/// Stored leases that are renewed in time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Renewals {
    /// Their common expiration.
    pub expiration: HybridTimestamp,
    /// When the last batch was stored whose predecessor had no such leases.
    pub since: HybridTimestamp,
}

/// Whether a node's leases at a time show that renewals reach it in time. `None` if the node could
/// not have valid leases.
pub(crate) fn has_valid_leases(
    leases: &AppliedLeases,
    time: HybridTimestamp,
    renewals: Option<Renewals>,
    timings: &Timings,
) -> Option<bool> {
    // The first of these batches has as long to arrive as each later one.
    let is_due = |renewals: &Renewals| renewals.since.plus(timings.due_within()) <= time;
    let Some(stored) = renewals.filter(is_due) else {
        return (leases.expiration > Some(time)).then_some(true);
    };
    let until = leases.valid_until(stored.expiration, timings.lease_interval);
    Some(until > Some(time))
}

impl NodeHealth {
    /// Records a message that showed a wrong clock. Returns whether this is new.
    pub(crate) fn record_wrong_clock(
        &mut self,
        node: NodeId,
        ahead: SignedDuration,
        now: LocalTime,
    ) -> bool {
        let known = self.wrong_clocks.get(&node);
        let known = known.filter(|known| known.ahead.is_positive() == ahead.is_positive());
        let is_new = known.is_none();
        let clock = WrongClock {
            ahead,
            since: known.map_or(now, |known| known.since),
            shown_at: now,
            was_fast: known.is_some_and(|known| known.was_fast),
            is_cleared: false,
        };
        self.wrong_clocks.insert(node, clock);
        is_new
    }

    /// Records a correct clock. Returns whether it counts as wrong at least until the next tick.
    pub(crate) fn record_correct_clock(
        &mut self,
        node: NodeId,
        now: LocalTime,
        timings: &Timings,
    ) -> bool {
        let Some(clock) = self.wrong_clocks.get_mut(&node) else {
            return false;
        };
        clock.was_fast |= clock.is_fast(timings);
        clock.is_cleared = clock.ahead.is_positive() && !clock.was_fast;
        clock.since = now;
        true
    }

    /// Forgets old absences and wrong clocks. Returns the nodes of these clocks.
    pub(crate) fn expire(&mut self, now: LocalTime, timings: &Timings) -> Vec<NodeId> {
        self.absences.retain(|_, absences| absences.forget_at > now);
        self.interruptions.retain(|_, interruption| {
            now < interruption.ended_at + interruption.delay(timings) + ABSENCE_REMEMBERED_FOR
        });
        let mut corrected = Vec::new();
        self.wrong_clocks.retain(|node, clock| {
            let is_wrong =
                !clock.is_cleared && clock.shown_at + timings.scaled(WRONG_CLOCK_DURATION) > now;
            if !is_wrong {
                corrected.push(*node);
            }
            is_wrong
        });
        corrected
    }

    /// Counts an absence for each node that has left without an announcement, or has another id.
    pub(crate) fn record_topology_change(
        &mut self,
        old: &Topology,
        new: &Topology,
        now: LocalTime,
    ) {
        let absent = self
            .progress
            .iter()
            .filter(|(id, progress)| progress.expired.is_some() && !new.is_alive(**id));
        self.absent_progress
            .extend(absent.map(|(id, progress)| (*id, (*progress, now))));
        let mut known = |id| match self.absent_progress.remove(&id) {
            Some((progress, left_at)) => progress.after_absence(now - left_at),
            None => self.progress.get(&id).copied().unwrap_or_default(),
        };
        self.progress = new.nodes().map(|node| (node.id, known(node.id))).collect();

        for node in old.nodes() {
            if new.is_leaving(&node) {
                self.record_interruption(node.name, now);
            } else if new.id_of(&node.name) != Some(node.id) {
                let absences = self.absences.entry(node.name).or_default();
                absences.count = absences.count.saturating_add(1);
                absences.forget_at = now + ABSENCE_REMEMBERED_FOR * (1 << MAX_DOUBLINGS);
            }
        }
        for (name, absences) in self.absences.iter_mut() {
            let id = new.id_of(name);
            if id.is_some() && id != old.id_of(name) {
                absences.forget_at = now + absences.remembered_for();
            }
        }
        for (name, interruptions) in self.interruptions.iter_mut() {
            if new.id_of(name) != old.id_of(name) {
                interruptions.ended_at = now;
            }
        }
    }

    /// Records a planned stop, or that a node did not get ready for leases that were to move to it.
    pub(crate) fn record_interruption(&mut self, name: NodeName, now: LocalTime) {
        let interruptions = self.interruptions.entry(name).or_default();
        interruptions.count = interruptions.count.saturating_add(1);
        interruptions.ended_at = now;
    }

    /// Lets no leases move to a node for even shares before a time.
    pub(crate) fn distrust_until(&mut self, name: NodeName, time: LocalTime) {
        self.inherited_distrust.insert(name, time);
    }

    /// Whether leases may move to a node although their holder could keep them.
    pub(crate) fn is_trusted(
        &self,
        name: &str,
        id: NodeId,
        now: LocalTime,
        timings: &Timings,
    ) -> bool {
        self.can_serve(id) && self.trusted_at(name, timings) <= now
    }

    /// When the absences and interruptions of a node that is up stop counting against it.
    pub(crate) fn trusted_at(&self, name: &str, timings: &Timings) -> LocalTime {
        let absences = self
            .absences
            .get(name)
            .filter(|_| self.absences(name, false) > 0);
        let interruptions = self.interruptions.get(name);
        let after_interruptions = interruptions
            .map(|interruptions| interruptions.ended_at + interruptions.delay(timings));
        absences
            .map(|absences| absences.forget_at)
            .max(after_interruptions)
            .max(self.inherited_distrust.get(name).copied())
            .unwrap_or(LocalTime::ZERO)
    }

    /// Whether a node's clock is wrong, so that the node gets no new lease.
    pub(crate) fn has_wrong_clock(&self, node: NodeId) -> bool {
        self.wrong_clocks.contains_key(&node)
    }

    /// Removes the nodes whose leases must not be prolonged: those with a fast clock, unless most
    /// nodes have one.
    pub(crate) fn remove_fast_clocks(&self, topology: &mut Topology, timings: &Timings) {
        let is_fast = |id: NodeId| {
            self.wrong_clocks
                .get(&id)
                .is_some_and(|clock| clock.is_fast(timings))
        };
        let fast = topology.nodes().filter(|node| is_fast(node.id)).count();
        if 2 * fast <= topology.len() {
            topology.retain_nodes(|id| !is_fast(id));
        }
    }

    /// Number of recent absences; one less for a preferred node.
    pub(crate) fn absences(&self, name: &str, is_preferred: bool) -> u32 {
        inject!(FlappingNodeIgnored, return 0);
        self.absences.get(name).map_or(0, |absences| {
            absences.count.saturating_sub(is_preferred.into())
        })
    }

    /// Records that a node is heard. `has_valid_leases` is `None` if that can't be judged.
    pub(crate) fn record_progress(
        &mut self,
        node: NodeId,
        has_valid_leases: Option<bool>,
        now: LocalTime,
    ) {
        let Some(progress) = self.progress.get_mut(&node) else {
            return;
        };
        progress.silent_ticks = 0;
        progress.is_valid = has_valid_leases.unwrap_or(progress.is_valid);
        if has_valid_leases == Some(false) {
            let first = progress.expired.map_or(now, |reports| reports.first);
            progress.expired = Some(ExpiredReports { first, last: now });
        }
    }

    /// Counts a tick for all nodes. Returns those whose state has changed, each with whether it was
    /// stalled before.
    pub(crate) fn update_progress(
        &mut self,
        now: LocalTime,
        timings: &Timings,
    ) -> Vec<(NodeId, bool)> {
        self.absent_progress
            .retain(|_, (_, left_at)| now < *left_at + timings.lease_interval);
        let mut changed = Vec::new();
        for (node, progress) in self.progress.iter_mut() {
            progress.silent_ticks += 1;
            let state = progress.next_state(now, timings);
            if state != progress.state {
                changed.push((*node, progress.state == ProgressState::Stalled));
            }
            progress.state = state;
        }
        changed
    }

    /// Whether a node is up but does not serve.
    pub(crate) fn is_stalled(&self, node: NodeId) -> bool {
        inject!(StalledHolderKept, return false);
        self.progress.get(&node).is_some_and(|progress| {
            progress.state == ProgressState::Stalled || progress.is_service_down
        })
    }

    pub(crate) fn is_service_down(&self, node: NodeId) -> bool {
        self.progress
            .get(&node)
            .is_some_and(|progress| progress.is_service_down)
    }

    pub(crate) fn set_service_down(&mut self, node: NodeId, is_down: bool) {
        self.progress
            .entry(node)
            .and_modify(|progress| progress.is_service_down = is_down);
    }

    /// Whether any node is stalled.
    pub(crate) fn has_stalled_nodes(&self) -> bool {
        self.progress.keys().any(|node| self.is_stalled(*node))
    }

    /// Whether a node would serve a new lease, as far as the driver knows.
    pub(crate) fn can_serve(&self, node: NodeId) -> bool {
        self.progress.get(&node).is_some_and(|progress| {
            progress.state == ProgressState::Serving && !progress.is_service_down
        }) && !self.has_wrong_clock(node)
    }

    /// Number of nodes whose last report has arrived within this time.
    pub(crate) fn reached_nodes(&self, within: Duration, timings: &Timings) -> u32 {
        let is_heard = |progress: &&Progress| timings.tick.times(progress.silent_ticks) <= within;
        self.progress.values().filter(is_heard).count() as u32
    }

    /// Begins to count again, because ticks have another length now.
    pub(crate) fn reset_ticks(&mut self) {
        let serving = self
            .progress
            .values_mut()
            .filter(|progress| progress.state == ProgressState::Serving);
        serving.for_each(|progress| progress.silent_ticks = 0);
    }
}
