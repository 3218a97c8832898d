//! Judges the nodes that are up, so that leases go to those that will really serve them.
//!
//! A crash is detected in `membership.rs`. This file handles the faults of nodes that still send
//! heartbeats, and remembers which nodes have failed lately. Its results decide whose leases are
//! renewed, and which node is preferred for a new lease.
//!
//! **Wrong clocks.** A node whose clock differs from the driver's by more than the maximum skew
//! gets no new lease. What happens to the leases that it holds depends on the direction:
//!
//! * A node with a fast clock takes its leases for expired too early, and stops serving. So they
//!   are not renewed, and other replicas get the next ones. Several reports must confirm the fast
//!   clock first, because a node also looks fast to a driver that was busy for a moment, or if the
//!   first heartbeats on its connection were delayed. Until then, a single correct report clears
//!   the suspicion. If most nodes are fast, the driver's own clock is probably slow, and all leases
//!   are renewed.
//! * A node with a slow clock would serve beyond the end of its leases, when another node may be
//!   the holder already. So its leases are renewed, and don't end.
//!
//! **Absences.** A node is absent if it goes down without announcing it, as in a crash. For 1
//! minute after its return, healthy candidates are preferred to it. Each further absence
//! doubles this time, up to 16 minutes. If the node is the only candidate, it gets the lease at
//! once.
//!
//! **Planned stops** are not absences, but they start a *back-off*: leases move to the node for
//! balance only two lease intervals after its return, and each further stop doubles that time. The
//! same back-off applies to a node that did not get ready for such a move.
//!
//! **Stalled nodes.** A node can be up and still not serve, because renewals reach it late or
//! never. Its reports then show expired leases although the stored ones are valid. The node is
//! *suspected* after one such report, and *stalled* if that repeats or if its reports stop. The
//! leases of a stalled node are not renewed if another replica can serve, so no lease moves if all
//! replicas have the same fault. Offers use the same connection as renewals, so a node that gets no
//! offers is stalled too.
//!
//! **A node whose service is down** counts as stalled for that time, and afterwards as one that has
//! stopped as planned. The service is the program that answers requests under the node's leases.

use std::collections::BTreeMap;
use std::time::Duration;

use indexmap::IndexMap;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{NodeId, NodeName};
use leasehold_format::model::lease::{AppliedLeases, NodeReport};
use leasehold_format::model::time::{ClusterTime, DurationExt, LocalTime, SignedDuration};
use leasehold_format::model::topology::Topology;
use leasehold_injected_bugs::inject;
use leasehold_metadata::catalog::timings::Timings;
use rustc_hash::FxBuildHasher;

/// A node's clock counts as wrong for this long after the last message that showed the error.
const WRONG_CLOCK_DURATION: Duration = Duration::from_secs(5);

/// A node's reports must show a fast clock for this long before the driver stops renewing its
/// leases.
const FAST_CLOCK_CONFIRMATION: Duration = Duration::from_millis(1_500);

/// A node counts as stalled (up, but not serving) when it has reported expired leases twice
/// although the stored leases were valid, and the two reports are at least this far apart.
const STALL_CONFIRMATION: Duration = Duration::from_millis(1_500);

/// After a single crash or other unannounced absence, other nodes are preferred for this long,
/// counted from the node's return.
const ABSENCE_REMEMBERED_FOR: Duration = Duration::from_secs(60);

/// Each further crash or other unannounced absence of a node doubles [`ABSENCE_REMEMBERED_FOR`],
/// but at most this many times. The delay of a [`MoveBackoff`] doubles up to `2 * MAX_DOUBLINGS`
/// times.
const MAX_DOUBLINGS: u32 = 4;

/// What a driver has observed about each node: a wrong clock, recent failures, and whether renewals
/// reach it.
#[derive(Debug, Default)]
pub(crate) struct NodeHealth {
    wrong_clocks: BTreeMap<NodeId, WrongClock>,
    absences: BTreeMap<NodeName, Absences>,
    /// The nodes that get no leases for balance for a while, because they have stopped as planned
    /// or did not get ready for a move.
    move_backoffs: BTreeMap<NodeName, MoveBackoff>,
    /// The time until which each of these nodes gets no leases for balance. Only the simulator
    /// sets it: when it continues a stored simulation with a new driver, it passes on which nodes
    /// had failed recently.
    inherited_distrust: BTreeMap<NodeName, LocalTime>,
    /// For each node that is up, whether its reports arrive and show valid leases.
    progress: IndexMap<NodeId, Progress, FxBuildHasher>,
    /// The [`Progress`] of the nodes that went down shortly after reporting expired leases, each
    /// with the time at which it went down. A node gets its entry back if it returns within a
    /// lease interval.
    absent_progress: BTreeMap<NodeId, (Progress, LocalTime)>,
}

/// Tracks whether a node that is up really serves: whether its reports arrive, and whether they
/// show valid leases.
#[derive(Clone, Copy, Debug, Default)]
struct Progress {
    /// The number of ticks since the node's last report. Counting ticks instead of time keeps a
    /// pause of the driver from making all nodes look silent.
    silent_ticks: u64,
    expired: Option<ExpiredReports>,
    /// Whether the node's last report showed valid leases. A report of expired leases is ignored
    /// if the driver had stored no renewal that the node should have received.
    is_valid: bool,
    is_service_down: bool,
    state: ProgressState,
}

/// When the first and the last of a node's recent reports with expired leases arrived.
#[derive(Clone, Copy, Debug)]
struct ExpiredReports {
    first: LocalTime,
    last: LocalTime,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum ProgressState {
    #[default]
    Serving,
    /// A recent report of the node showed expired leases, or its next report is overdue. The node
    /// keeps its own leases, but is not used as the successor for those of other nodes.
    Suspected,
    /// The node has repeatedly reported expired leases, or has stopped reporting. It loses its
    /// leases if another replica can serve.
    Stalled,
}

impl Progress {
    /// The state with which a node continues after it was down for `absent_for`. Reports of expired
    /// leases are forgotten after a while, so their times are moved forward by `absent_for`.
    /// Otherwise a node could seem to have recovered just by being down.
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

    /// Forgets old reports of expired leases, and returns the node's new state. The node is
    /// *suspected* of not serving if it has recently reported expired leases, or if its next report
    /// is overdue. It is *stalled*, which means up but not serving, if it has reported expired
    /// leases repeatedly, or has stopped reporting.
    fn next_state(&mut self, now: LocalTime, timings: &Timings) -> ProgressState {
        let silent_for = timings.tick.times(self.silent_ticks);
        // A stalled node (one that is up, but does not serve) is losing its leases. Its reports of
        // expired leases are remembered until the stored leases have expired on every clock and
        // have been replaced. If it counted as recovered just before that, it could get the next
        // leases too. See the scenario `stalled-node-chosen-again`.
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
            // A stalled node has not recovered just because its reports of expired leases are old.
            // It must also have reported valid ones, or it could get leases that it can't serve.
            // The test `no_lease_moves_if_no_node_gets_renewals` reaches this.
            ProgressState::Stalled if !has_recovered => ProgressState::Stalled,
            _ if is_suspected => ProgressState::Suspected,
            _ => ProgressState::Serving,
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct WrongClock {
    /// How far the node's clock is ahead of the driver's. Negative if the node's clock is slow.
    ahead: SignedDuration,
    /// All reports of the node since this time have shown its clock to be wrong.
    since: LocalTime,
    /// When the last message arrived that showed the node's clock to be wrong.
    shown_at: LocalTime,
    /// Whether the clock had been [confirmed as fast](Self::is_fast) before a report showed it to
    /// be right. It then counts as wrong until [`WRONG_CLOCK_DURATION`] after `shown_at`, in spite
    /// of such reports.
    was_fast: bool,
    /// Whether the clock seemed fast only briefly, and a report then showed it to be right. The
    /// cause was probably network delay, so the next tick removes this entry.
    is_cleared: bool,
}

impl WrongClock {
    /// Whether the node's clock has been ahead for so long that it is confirmed as fast. Such a
    /// node takes its leases for expired too early and stops serving, so they should go to other
    /// nodes.
    fn is_fast(&self, timings: &Timings) -> bool {
        self.ahead.is_positive()
            && self.shown_at >= self.since + timings.scaled(FAST_CLOCK_CONFIRMATION)
    }
}

/// How often a node has recently gone down without announcing it, and when that is forgotten.
#[derive(Clone, Copy, Debug, Default)]
struct Absences {
    count: u32,
    forget_at: LocalTime,
}

impl Absences {
    /// How long these absences count against the node after its return. The time doubles with each
    /// absence.
    fn remembered_for(self) -> Duration {
        ABSENCE_REMEMBERED_FOR * (1 << self.count.saturating_sub(1).min(MAX_DOUBLINGS))
    }
}

/// Keeps a node from getting leases for balance for a while after one of these events: it has
/// stopped as planned, the program that answers its requests was down, or it did not answer Prepare
/// in time. `count` is the number of these events.
#[derive(Clone, Copy, Debug, Default)]
struct MoveBackoff {
    count: u32,
    /// The time from which the delay is measured: the last of these events, or the node's return
    /// after it.
    ended_at: LocalTime,
}

impl MoveBackoff {
    /// For how long after `ended_at` the node gets no leases for balance: two lease intervals if
    /// `count` is 1, and twice as long for each further count.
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
    // A report with an old timestamp may just have been delayed, so comparing it with the driver's
    // present time can't prove that the node's clock is slow. It is compared instead with the
    // latest timestamp that the node had received from a driver, which had certainly passed when
    // the report was sent. See the test
    // `node_with_a_slow_clock_keeps_its_leases_and_gets_no_new_ones`.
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

/// Says that the store has valid leases which the driver keeps renewing. Only then is it a node's
/// own fault if it reports expired leases.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Renewals {
    /// The common expiration of the stored leases.
    pub expiration: HybridTimestamp,
    /// When the first batch of the current, unbroken series of renewals was stored. Before that
    /// batch, the store had no valid leases to renew.
    pub since: HybridTimestamp,
}

/// Judges by the `leases` that a node has reported at `time` whether renewals reach it in time.
/// Returns `None` if the node has no valid leases but is not to blame, because there were no
/// renewals that it should have received.
pub(crate) fn has_valid_leases(
    leases: &AppliedLeases,
    time: HybridTimestamp,
    renewals: Option<Renewals>,
    timings: &Timings,
) -> Option<bool> {
    // When renewals begin or resume, reports that were sent before the first renewal reached the
    // node still show expired leases. So nodes are judged only half a lease interval after that
    // renewal was stored. Otherwise healthy nodes would lose their leases. See the test
    // `reports_that_cross_the_first_renewal_after_a_gap_stall_no_node`.
    let is_due = |renewals: &Renewals| renewals.since.plus(timings.due_within()) <= time;
    let Some(stored) = renewals.filter(is_due) else {
        return (leases.expiration > Some(time)).then_some(true);
    };
    let until = leases.valid_until(stored.expiration, timings.lease_interval);
    Some(until > Some(time))
}

impl NodeHealth {
    /// Records a message that has shown a node's clock to be wrong. Returns true unless the clock
    /// was already known to be wrong in the same direction.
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

    /// Records a report that has shown a node's clock to be right. Returns whether the clock is
    /// listed in `wrong_clocks` because of an earlier message. Such a clock still counts as wrong
    /// until [`expire`](Self::expire) removes it from that list.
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
        // A node's estimate of the cluster time is ahead by the network delay, which can be long on
        // a new connection. So if a clock has seemed fast only briefly, one report with the right
        // time ends the suspicion. Otherwise the node would get no leases for 5 s. See the test
        // `one_correct_report_clears_a_fast_clock_that_is_not_confirmed`.
        clock.is_cleared = clock.ahead.is_positive() && !clock.was_fast;
        clock.since = now;
        true
    }

    /// Forgets the crashes, stops and wrong clocks of nodes once they are too old to count against
    /// them. Returns the nodes whose clock counts as right again.
    pub(crate) fn expire(&mut self, now: LocalTime, timings: &Timings) -> Vec<NodeId> {
        self.absences.retain(|_, absences| absences.forget_at > now);
        self.move_backoffs.retain(|_, backoff| {
            now < backoff.ended_at + backoff.delay(timings) + ABSENCE_REMEMBERED_FOR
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

    /// Records which nodes have gone down or returned. If a node has gone down or restarted without
    /// announcing it, an absence is counted, and other nodes are preferred for new leases for a
    /// while. After an announced stop, the node only has to wait before it gets leases for balance.
    pub(crate) fn record_topology_change(
        &mut self,
        old: &Topology,
        new: &Topology,
        now: LocalTime,
    ) {
        // A node with a very slow link can go down and return between two renewals. Its reports of
        // expired leases are kept for its return. Otherwise the driver would never see that they
        // repeat, and the node would keep leases that it can't serve. See the scenario
        // `round-trip-at-the-limit`.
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
        self.progress.sort_unstable_keys();

        for node in old.nodes() {
            if new.is_leaving(&node) {
                self.back_off_moves_to(node.name, now);
            } else if new.id_of(&node.name) != Some(node.id) {
                let absences = self.absences.entry(node.name).or_default();
                absences.count = absences.count.saturating_add(1);
                // An absence counts against a node from its return, and the loop below sets
                // `forget_at` then. Until it returns, the entry is kept for the longest possible
                // time.
                absences.forget_at = now + ABSENCE_REMEMBERED_FOR * (1 << MAX_DOUBLINGS);
            }
        }
        for (name, absences) in self.absences.iter_mut() {
            let id = new.id_of(name);
            if id.is_some() && id != old.id_of(name) {
                absences.forget_at = now + absences.remembered_for();
            }
        }
        for (name, backoff) in self.move_backoffs.iter_mut() {
            if new.id_of(name) != old.id_of(name) {
                backoff.ended_at = now;
            }
        }
    }

    /// Keeps a node from getting leases for balance for a while, and for twice as long with each
    /// repetition. Call it after a planned stop, after the program that answers the node's requests
    /// was down, or when the node did not answer Prepare in time.
    pub(crate) fn back_off_moves_to(&mut self, name: NodeName, now: LocalTime) {
        let backoff = self.move_backoffs.entry(name).or_default();
        backoff.count = backoff.count.saturating_add(1);
        backoff.ended_at = now;
    }

    /// Keeps leases from moving to a node for balance before `time`.
    pub(crate) fn distrust_until(&mut self, name: NodeName, time: LocalTime) {
        self.inherited_distrust.insert(name, time);
    }

    /// Whether leases may move to a node just for balance. The node must be able to serve, and must
    /// not have failed or restarted recently.
    pub(crate) fn is_trusted(
        &self,
        name: &str,
        id: NodeId,
        now: LocalTime,
        timings: &Timings,
    ) -> bool {
        self.can_serve(id) && self.trusted_at(name, timings) <= now
    }

    /// The time from which leases may move to a node for balance again, after its recent failures
    /// and stops. The node must be up. Returns zero if nothing counts against it.
    pub(crate) fn trusted_at(&self, name: &str, timings: &Timings) -> LocalTime {
        let absences = self
            .absences
            .get(name)
            .filter(|_| self.absences(name, false) > 0);
        let backoff = self.move_backoffs.get(name);
        let after_backoff = backoff.map(|backoff| backoff.ended_at + backoff.delay(timings));
        absences
            .map(|absences| absences.forget_at)
            .max(after_backoff)
            .max(self.inherited_distrust.get(name).copied())
            .unwrap_or(LocalTime::ZERO)
    }

    /// Whether a node's clock is wrong, so that the node gets no new lease.
    pub(crate) fn has_wrong_clock(&self, node: NodeId) -> bool {
        self.wrong_clocks.contains_key(&node)
    }

    /// Removes the nodes with a confirmed fast clock from `topology`, so that their leases are not
    /// renewed.
    pub(crate) fn remove_fast_clocks(&self, topology: &mut Topology, timings: &Timings) {
        let is_fast = |id: NodeId| {
            self.wrong_clocks
                .get(&id)
                .is_some_and(|clock| clock.is_fast(timings))
        };
        let fast = topology.nodes().filter(|node| is_fast(node.id)).count();
        // If most nodes seem fast, it is probably the driver's own clock that is slow. Removing
        // them would end most leases for nothing. See the test
        // `no_lease_moves_if_all_clocks_are_ahead_of_the_driver`.
        if 2 * fast <= topology.len() {
            topology.retain_nodes(|id| !is_fast(id));
        }
    }

    /// How often a node has recently gone down without announcing it. Pass `is_preferred` if the
    /// node would be the first choice for a lease, for example as its previous holder. One absence
    /// is then not counted, so that a holder which was briefly away can get its leases back.
    pub(crate) fn absences(&self, name: &str, is_preferred: bool) -> u32 {
        inject!(FlappingNodeIgnored, return 0);
        self.absences.get(name).map_or(0, |absences| {
            absences.count.saturating_sub(is_preferred.into())
        })
    }

    /// Records a report or a heartbeat of a node. `has_valid_leases` says whether it shows that
    /// renewals reach the node. It is `None` if the node has no valid leases, but there was no
    /// renewal that it should have received.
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

    /// Judges from its recent reports whether each node is serving, is suspected of not serving, or
    /// is stalled (up, but not serving). Call it once at each tick. Returns the nodes whose state
    /// has changed, each with whether it was stalled before.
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

    /// Whether a node is up but does not serve, because renewals don't reach it, its reports have
    /// stopped, or the program that answers its requests is down.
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

    pub(crate) fn has_stalled_nodes(&self) -> bool {
        self.progress.keys().any(|node| self.is_stalled(*node))
    }

    /// Whether a node would serve a new lease, as far as the driver knows: it is up, its reports
    /// show no sign of missed renewals, the program that answers its requests is running, and its
    /// clock is right.
    pub(crate) fn can_serve(&self, node: NodeId) -> bool {
        self.progress.get(&node).is_some_and(|progress| {
            progress.state == ProgressState::Serving && !progress.is_service_down
        }) && !self.has_wrong_clock(node)
    }

    /// The number of nodes whose last report is at most `within` old.
    pub(crate) fn reached_nodes(&self, within: Duration, timings: &Timings) -> u32 {
        let is_heard = |progress: &&Progress| timings.tick.times(progress.silent_ticks) <= within;
        self.progress.values().filter(is_heard).count() as u32
    }

    /// Restarts the count of ticks since each node's last report. Call it when the tick interval
    /// has changed, because with longer ticks the old counts would make healthy nodes look silent.
    /// Nodes that already seem not to serve keep their counts. The scenario `timings-grow` reaches
    /// this.
    pub(crate) fn reset_ticks(&mut self) {
        let serving = self
            .progress
            .values_mut()
            .filter(|progress| progress.state == ProgressState::Serving);
        serving.for_each(|progress| progress.silent_ticks = 0);
    }
}
