//! `Moves`: the leases that are to get another holder. These are only proposals, so a mistake here
//! costs time, not safety.

pub(crate) mod balance;
mod handover;
mod shares;

use std::time::Duration;

use leasehold_format::model::group_map::GroupMap;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::lease::StopProlongation;
use leasehold_format::model::time::LocalTime;
use leasehold_metadata::catalog::settings::BalancePolicy;

use crate::leases::LeaseTable;
use crate::messages::DriverEvent;
use crate::moves::balance::Balancer;
use crate::moves::handover::{Handovers, MAX_CHOICES_PER_STEP};
use crate::moves::shares::{Move, ShareBalancer, WaveInput};
use crate::roster::Roster;
use crate::step::Step;

/// Time after which it is reported that a slow store prevents balancing.
const REPORT_AFTER: Duration = Duration::from_secs(60);

/// At one tick, the search for even shares reads this many leases for each move that a wave may
/// have.
const ROWS_PER_MOVE: usize = 8;

/// The moves of an active driver.
#[derive(Debug, Default)]
pub(crate) struct Moves {
    pub handovers: Handovers,
    /// Requests to stop prolongation, for the next batch.
    pub stops: GroupMap<StopProlongation>,
    pub by_load: Balancer,
    pub by_share: ShareBalancer,
    /// No lease moves for balance before this time, because the store was slow.
    balances_from: LocalTime,
    /// When that is reported, if it lasts.
    report_at: Option<LocalTime>,
}

impl Moves {
    /// Records a call that has lasted until now. A handover interrupts its group for the time of
    /// one or two calls.
    pub(crate) fn record_store_call(&mut self, sent_at: LocalTime, step: &Step<'_>) {
        if step.rules.hands_over_leases && step.now > sent_at + step.balance.max_latency {
            if step.now >= self.balances_from {
                self.report_at = Some(step.now + REPORT_AFTER);
            }
            self.balances_from = step.now + step.timings.lease_interval;
        }
    }

    /// Prepares the successors of the leases that end, and of those that begin to move. No move
    /// begins while handovers `would_be_slow`.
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
        if self.report_at.take_if(|at| now >= *at).is_some()
            && now < self.balances_from
            && step.balance.by != BalancePolicy::Off
        {
            step.emit(DriverEvent::BalancingPaused);
        }
        let mut moves = if now >= self.balances_from && !would_be_slow {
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
            if rules.hands_over_leases {
                // A successor may need as long to catch up as the driver waits for a sign of a
                // node.
                let ready_by = now + timings.unreachable_after();
                self.handovers.begin_move(lease, successor, ready_by);
            } else if let Some(row) = leases.batch().get(lease.group) {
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

    /// Prepares more successors, if too many leases were ending for one step. That can't wait for
    /// the next tick, because those leases may expire soon.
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

    fn remove_obsolete(&mut self, now: LocalTime, leases: &LeaseTable, roster: &mut Roster) {
        for node in self.handovers.remove_obsolete(now, leases, roster) {
            roster.health.record_interruption(node, now);
        }
    }

    /// The next moves for drains and even shares.
    fn next_wave(
        &mut self,
        time: HybridTimestamp,
        leases: &LeaseTable,
        roster: &Roster,
        step: &Step<'_>,
    ) -> Vec<Move> {
        // The shares are not known until the misplaced leases have their successors. A drain does
        // not wait for that.
        let trusted = roster.topology.iter().filter(|&(name, id)| {
            step.has_even_shares
                && leases.misplaced.is_empty()
                && step.now >= self.balances_from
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
            max_rows: step.limits.wave_moves * ROWS_PER_MOVE,
        })
    }
}
