//! Moves leases from one node to another, and prepares the successors of leases that end.
//!
//! A **move** takes a lease from a holder that could have kept it. [`shares`] chooses such leases
//! for a drain, or so that all nodes have equally many, and [`balance`] chooses them by load.
//! [`handover`] then prepares a successor for each. It does the same for the leases that end
//! anyway, such as those of a crashed node. [`Moves::tick`] runs these three parts before the
//! driver plans its next batch.
//!
//! Nothing here changes a lease. `renewal.rs` reads the results, and the safety rules check each
//! change, so a mistake here costs time but not safety.

pub(crate) mod balance;
mod handover;
mod shares;

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_format::model::group_map::GroupMap;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::lease::{LeaseId, StopProlongation};
use leasehold_format::model::time::LocalTime;
use leasehold_metadata::catalog::settings::BalancePolicy;
use leasehold_metadata::records::facts::EndReason;

use crate::leases::LeaseTable;
use crate::messages::DriverEvent;
use crate::moves::balance::Balancer;
use crate::moves::handover::{Handovers, MAX_CHOICES_PER_STEP};
use crate::moves::shares::{Move, ShareBalancer, WaveInput};
use crate::roster::Roster;
use crate::step::Step;

/// If a slow store has kept leases from moving for balance for this long, the driver reports
/// [`DriverEvent::BalancingPaused`].
const REPORT_AFTER: Duration = Duration::from_secs(60);

/// Limits the work of a tick. The search for leases to move for balance reads at most about this
/// many times as many leases as fit into a wave, and then pauses until the next tick.
const LEASES_READ_PER_MOVE: usize = 8;

/// All that the active driver knows about leases that are to get another holder.
#[derive(Debug, Default)]
pub(crate) struct Moves {
    pub handovers: Handovers,
    /// The requests to stop renewing a lease, from its holder or from an operator. The next batch
    /// denies these leases.
    pub stops: GroupMap<StopProlongation>,
    /// Why the driver has begun to move these leases. It only serves to explain large batches.
    reasons: BTreeMap<LeaseId, EndReason>,
    pub by_load: Balancer,
    pub by_share: ShareBalancer,
    /// No lease moves for balance before this time, because the store was recently slow. Drains
    /// continue.
    balancing_paused_until: LocalTime,
    /// When to report that balancing is paused, if the store is still slow by then.
    report_at: Option<LocalTime>,
}

impl Moves {
    /// Why a lease is denied: because the driver moves it, or else on a request.
    pub(crate) fn reason_for_denial(&self, lease: LeaseId) -> EndReason {
        *self.reasons.get(&lease).unwrap_or(&EndReason::Released)
    }

    /// Notes how long a request to the store has taken, from `sent_at` until now. If that is too
    /// long, balancing pauses for a lease interval.
    pub(crate) fn record_store_call(&mut self, sent_at: LocalTime, step: &Step<'_>) {
        // A handover leaves its group unserved for one or two calls of the store. With a slow
        // store, a better balance is not worth that. See the test
        // `while_the_store_is_slow_only_a_drain_moves_leases`.
        if step.rules.hands_over_leases && step.now > sent_at + step.balance.max_latency {
            if step.now >= self.balancing_paused_until {
                self.report_at = Some(step.now + REPORT_AFTER);
            }
            self.balancing_paused_until = step.now + step.timings.lease_interval;
        }
    }

    /// Notes why a move begins, because a drain can be cancelled before its leases are denied.
    fn note_reason(&mut self, lease: LeaseId, leases: &LeaseTable, roster: &Roster) {
        let batch = leases.batch();
        let holder = batch
            .get(lease.group)
            .map(|row| batch.dictionary().node(row.holder()).1);
        let reason = if holder.is_some_and(|name| roster.draining.contains(name)) {
            EndReason::Draining
        } else {
            EndReason::Balancing
        };
        self.reasons.insert(lease, reason);
    }

    /// Chooses a successor for each lease that is left to expire, begins new moves for drains and
    /// for balance, and sends Prepare to the successors.
    ///
    /// No move begins if `would_be_slow` is set, which means that a handover would take long: the
    /// store is slow or failing, or the driver can't publish leases yet because the store may have
    /// lost some.
    pub(crate) fn tick(
        &mut self,
        time: HybridTimestamp,
        would_be_slow: bool,
        leases: &LeaseTable,
        roster: &mut Roster,
        step: &mut Step<'_>,
    ) {
        let (now, timings, rules) = (step.now, step.timings, step.rules);
        self.remove_obsolete(now, leases, roster);
        if !self.handovers.has_moves() && self.stops.is_empty() {
            self.reasons.clear();
        }
        if self.report_at.take_if(|at| now >= *at).is_some()
            && now < self.balancing_paused_until
            && step.balance.by != BalancePolicy::Off
        {
            step.emit(DriverEvent::BalancingPaused);
        }
        let mut moves = if now >= self.balancing_paused_until && !would_be_slow {
            self.by_load
                .next_moves(now, time, timings.tick, leases, roster)
        } else {
            Vec::new()
        };
        if rules.hands_over_leases {
            self.handovers
                .choose_successors(leases, roster, step.has_even_shares, rules);
            let is_busy =
                leases.ending.len() > MAX_CHOICES_PER_STEP || roster.has_outdated_replicas;
            // The next wave waits until the last one is over, and until more urgent work is done: a
            // large failover, a change of the replicas, or groups without a lease.
            if !would_be_slow
                && !is_busy
                && !self.handovers.has_moves()
                && leases.ungranted.is_empty()
            {
                moves.extend(self.next_wave(time, leases, roster, step));
            }
        }
        if !moves.is_empty() {
            step.emit(DriverEvent::Rebalancing(moves.len()));
        }
        for (lease, successor) in moves {
            self.note_reason(lease, leases, roster);
            if rules.hands_over_leases {
                // The successor gets as much time to catch up as a silent node gets before it
                // counts as unreachable.
                let ready_by = now + timings.unreachable_after();
                self.handovers.begin_move(lease, successor, ready_by);
            } else if let Some(row) = leases.batch().get(lease.group) {
                // The model `ignite-3` has no handover. The lease is denied at once, as if its
                // holder had asked for that and had named the successor.
                self.stops
                    .get_or_insert_with(lease.group, || StopProlongation {
                        group: lease.group,
                        start: Some(lease.start),
                        holder: leases.holder(row),
                        candidate: Some(successor.name),
                    });
            }
        }
        self.handovers
            .send_prepares(now, time, &timings, step.outputs);
    }

    /// Chooses further successors and sends them Prepare, if more leases needed one than
    /// [`MAX_CHOICES_PER_STEP`], as after the crash of a large node. The driver calls it as soon as
    /// the successors chosen so far are ready, because the remaining leases may expire before the
    /// next tick.
    pub(crate) fn prepare_more(
        &mut self,
        leases: &LeaseTable,
        roster: &mut Roster,
        step: &mut Step<'_>,
    ) {
        self.remove_obsolete(step.now, leases, roster);
        self.handovers
            .choose_successors(leases, roster, step.has_even_shares, step.rules);
        self.handovers
            .send_prepares(step.now, step.time(), &step.timings, step.outputs);
    }

    /// Forgets the handovers that are over or have failed. A node that did not get ready in time
    /// gets no leases for balance for a while, so that the same move is not tried again and again.
    fn remove_obsolete(&mut self, now: LocalTime, leases: &LeaseTable, roster: &mut Roster) {
        for node in self.handovers.remove_obsolete(now, leases, roster) {
            roster.health.back_off_moves_to(node, now);
        }
    }

    /// Returns the next wave of moves that drain a node or even out the numbers of leases.
    fn next_wave(
        &mut self,
        time: HybridTimestamp,
        leases: &LeaseTable,
        roster: &Roster,
        step: &Step<'_>,
    ) -> Vec<Move> {
        // These nodes are allowed to get leases so that all nodes have equally many. The list is
        // empty while leases are waiting to leave holders that have lost their replica, because
        // those moves will change the numbers again. A drain does not use this list, and so does
        // not wait.
        let trusted = roster.topology.iter().filter(|&(name, id)| {
            step.has_even_shares
                && leases.misplaced.is_empty()
                && step.now >= self.balancing_paused_until
                && roster.can_take_leases(name)
                && roster.health.is_trusted(name, id, step.now, &step.timings)
        });
        let mut trusted: Vec<_> = trusted.map(|(_, id)| id).collect();
        trusted.sort_unstable();
        let old_until = time.time() - step.balance.cooldown;
        self.by_share.next_wave(WaveInput {
            leases,
            roster,
            handovers: &self.handovers,
            trusted: &trusted,
            old_until: HybridTimestamp::from_time(old_until),
            max_moves: step.limits.wave_moves,
            max_leases_read: step.limits.wave_moves * LEASES_READ_PER_MOVE,
        })
    }
}
