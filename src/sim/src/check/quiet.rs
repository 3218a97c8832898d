//! [`QuietCheck`]: once the faults explain nothing more, drains end, and the cluster changes
//! nothing without a reason.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_driver::store_call::StoreCall;
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::diff::LeaseUpdate;
use leasehold_format::model::group_map::GroupMap;
use leasehold_format::model::ids::{NodeId, ObjectId};
use leasehold_format::model::lease::Lease;
use leasehold_format::model::time::{ClusterTime, DurationExt};
use leasehold_metadata::catalog::settings::BalancePolicy;
use leasehold_metadata::records::request::BatchWrite;
use leasehold_scenario::{Action, Operation, Parameter, Process};

use crate::check::availability::replicas_of;
use crate::check::fault_model::FaultModel;
use crate::check::messages::MessageLog;
use crate::check::violation::{CheckCounts, CheckResult, Invariant, check_failed};
use crate::cluster::Cluster;
use crate::transcript::format_clock;

/// No lease may move for even shares to a node for this time after its crash.
const DISTRUST: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(crate) struct QuietCheck {
    /// Time of the last operation or command.
    changed_at: ClusterTime,
    /// How often each lease has moved since the last operation or command.
    moves: GroupMap<usize>,
    /// The last crash of each node that all drivers have seen.
    crashes: BTreeMap<usize, ClusterTime>,
    moves_checked_at: ClusterTime,
    /// The last batch whose tables were checked for even shares.
    even_tables: LeaseBatch,
    /// How often each node has stopped. Each stop doubles the time until it gets its share again.
    stops: BTreeMap<usize, u32>,
    /// Whether a fault has occurred that drivers may have taken for any number of stops.
    has_unknown_stops: bool,
}

impl QuietCheck {
    pub(crate) fn on_operation(&mut self, now: ClusterTime, operation: &Operation) {
        self.has_unknown_stops |=
            operation.action.is_fault() && operation.action.takes(Parameter::For);
        self.on_change(now);
    }

    /// Records that an operation has run, or that a command has taken effect.
    pub(crate) fn on_change(&mut self, now: ClusterTime) {
        self.changed_at = now;
        self.moves.clear();
    }

    /// Records the stop of a node. Call it before `fault_model` has seen the event.
    pub(crate) fn on_node_down(&mut self, cluster: &Cluster, name: &str, fault_model: &FaultModel) {
        if let Some(node) = cluster.node(name) {
            *self.stops.entry(node.index).or_default() += 1;
        }
        let drivers = cluster.drivers();
        let was_working = |index: usize| {
            fault_model
                .faults
                .nodes
                .get(index)
                .is_some_and(|node| !node.is_paused)
        };
        let is_seen = fault_model
            .quiet_since()
            .is_some_and(|since| since <= cluster.now())
            && drivers.iter().all(|driver| !driver.mailbox.is_paused());
        if let Some(node) = cluster.node(name).filter(|node| {
            is_seen
                && was_working(node.index)
                && node.leaving_since.is_none()
                && cluster.is_member(node.index)
        }) {
            self.crashes.insert(node.index, cluster.now());
        }
    }

    pub(crate) fn on_driver_up(&mut self) {
        self.crashes.clear();
    }

    pub(crate) fn on_takeover(
        &self,
        cluster: &Cluster,
        driver: usize,
        fault_model: &FaultModel,
        counts: &CheckCounts,
    ) -> CheckResult {
        counts.count(Invariant::Quiet);
        match fault_model.quiet_since() {
            Some(since) if since < cluster.now() => not_quiet(
                since,
                None,
                format!("{} took over", Process::Driver(driver)),
            ),
            _ => Ok(()),
        }
    }

    /// Checks that a renewal is sent at the first tick after half of the lease interval.
    pub(crate) fn on_write(
        &self,
        cluster: &Cluster,
        call: &StoreCall,
        write: &BatchWrite,
        fault_model: &FaultModel,
        counts: &CheckCounts,
    ) -> CheckResult {
        // The store refuses the write of a driver that was replaced while it was paused.
        if call.driver != fault_model.active {
            return Ok(());
        }
        let old = write.delta_log.batch();
        let timings = &cluster.first_scenario().timings;
        if !old.shares_rows_with(&write.batch)
            || write.batch.common_expiration() <= old.common_expiration()
            || fault_model
                .quiet_since()
                .is_none_or(|since| call.sent_at <= since)
        {
            return Ok(());
        }
        counts.count(Invariant::RenewedInTime);
        let left = old.common_expiration().time() - write.time.time();
        let ticks = 1 + u32::from(
            cluster
                .scenario()
                .has_any(&[Action::DriftClock, Action::StepClock]),
        );
        if left + ticks * timings.tick > timings.lease_interval / 2 {
            return Ok(());
        }
        check_failed(
            Invariant::RenewedInTime,
            None,
            format!(
                "a renewal is due {} ms before the expiration",
                (timings.lease_interval / 2).millis()
            ),
            format!("the driver sent it {} ms before", left.millis()),
        )
    }

    /// Checks the leases that a driver has denied in order to move them.
    pub(crate) fn on_stored(
        &mut self,
        cluster: &Cluster,
        update: &LeaseUpdate,
        fault_model: &FaultModel,
        log: &MessageLog,
        counts: &CheckCounts,
    ) -> CheckResult {
        let now = cluster.now();
        let scenario = cluster.scenario();
        if update.changes.is_empty() || scenario.balance.by == BalancePolicy::Load {
            return Ok(());
        }
        // A move is planned before its successor prepares.
        let planning = fault_model.budgets.grant;
        let since = fault_model
            .quiet_since()
            .map(|since| since.max(self.changed_at) + planning);
        let quiet_since = since.filter(|since| now >= *since);
        let shares: BTreeMap<_, _> = update
            .batch
            .lease_counts()
            .map(|(node, count)| (node.id, count))
            .collect();
        let share = |id| shares.get(&id).copied().unwrap_or(0);
        let ids: Vec<_> = cluster
            .nodes()
            .iter()
            .filter_map(|node| node.id())
            .collect();
        let up = ids.iter().copied().map(share);
        let are_even = up.clone().max() <= up.min().map(|lowest| lowest + 1);
        let lease_interval = fault_model.timings.lease_interval;
        let is_settled = quiet_since.is_some_and(|since| now - since > lease_interval);
        for change in update.changes.iter() {
            let (Some(old), Some(new)) = (&change.old, &change.new) else {
                continue;
            };
            if !old.prolongable
                || new.prolongable
                || log.is_stop_requested(old)
                || log.has_drained(&old.holder_name)
            {
                continue;
            }
            counts.count(Invariant::Quiet);
            let moves = self.moves.get_or_default(new.group);
            if quiet_since.is_some() {
                *moves += 1;
            }
            let successor = new
                .proposed_candidate
                .as_ref()
                .and_then(|name| cluster.node(name));
            let crash = successor.and_then(|node| self.crashes.get(&node.index));
            if let Some((node, at)) = successor.zip(crash).filter(|(_, at)| now < **at + DISTRUST)
                && node
                    .id()
                    .is_some_and(|id| log.ready_after(old).any(|successor| successor == id))
            {
                let first = format!("{} crashed at {}", node.name, format_clock(*at));
                return check_failed(
                    Invariant::Quiet,
                    Some(new.group),
                    first,
                    format!("the lease of {} moves to it", new.group),
                );
            }
            let Some(since) = quiet_since else {
                continue;
            };
            let why = if scenario.balance.by == BalancePolicy::Off {
                "although balancing is off"
            } else if are_even && is_settled && is_table_even(&update.batch, new.group.into(), &ids)
            {
                "although the shares are even"
            } else if *moves > cluster.nodes().len() {
                "more often than there are nodes"
            } else {
                continue;
            };
            return not_quiet(
                since,
                Some(new),
                format!("the lease of {} moves {why}", new.group),
            );
        }
        Ok(())
    }

    /// Checks that a draining or stopping node serves only groups that no other node can take, and
    /// that shares become even.
    pub(crate) fn check_moves(
        &mut self,
        cluster: &Cluster,
        fault_model: &FaultModel,
        counts: &CheckCounts,
    ) -> CheckResult {
        let now = cluster.now();
        let states = cluster.member_states();
        let budgets = &fault_model.budgets;
        if now < self.moves_checked_at + budgets.grant {
            return Ok(());
        }
        self.moves_checked_at = now;
        self.has_unknown_stops |= fault_model.faults.has_old_release;
        // A node of an older release never gets ready, which only a time-out shows.
        let wave = if fault_model.faults.has_old_release {
            budgets.slow_recovery
        } else {
            budgets.recovery
        };
        // Another wave may have begun just before.
        let waves = 1 + cluster
            .group_count()
            .div_ceil(cluster.scenario().limits.wave_moves as u64);
        let budget = wave.times(waves);
        let Some(quiet_since) = fault_model.quiet_since() else {
            return Ok(());
        };
        let since = quiet_since.max(self.changed_at);
        if now < since + budget {
            return Ok(());
        }
        let can_take = |index: &usize| fault_model.can_take_leases(cluster, *index);
        let stopping = cluster.nodes().iter().filter(|node| {
            node.id().is_some()
                && (node.is_service_down(now)
                    || node.leaving_since.is_some_and(|at| at + budget < now))
        });
        for name in states
            .draining()
            .into_iter()
            .chain(stopping.map(|node| node.name.clone()))
        {
            counts.count(Invariant::DrainsEnd);
            let replica = cluster
                .node(&name)
                .filter(|node| !node.is_paused())
                .and_then(|node| node.replica(now));
            let mut served = replica
                .into_iter()
                .flat_map(|(replica, time)| replica.served_rows(time))
                .map(|row| row.group());
            if let Some(group) =
                served.find(|group| replicas_of(cluster, *group).iter().any(can_take))
            {
                let first = format!(
                    "{name} is to hand its leases over, without faults since {}",
                    format_clock(since)
                );
                return check_failed(
                    Invariant::DrainsEnd,
                    Some(group),
                    first,
                    format!("it still serves {group}, which another node could take"),
                );
            }
        }
        let scenario = cluster.scenario();
        let stops = self.stops.values().max().map_or(0, |stops| *stops.min(&16));
        let distrust = DISTRUST.max(2 * fault_model.timings.lease_interval) / 2 * (1 << stops);
        let can_be_even = scenario.balance.by == BalancePolicy::Count
            && scenario.cluster.replicas as usize >= cluster.catalog().nodes().len()
            && scenario.initial_state.is_none()
            && budgets.request < scenario.balance.max_latency
            && budgets.handover < budgets.grant;
        let Some(stored) = cluster
            .watched_batch()
            .filter(|_| can_be_even && !self.has_unknown_stops && now > since + budget + distrust)
        else {
            return Ok(());
        };
        counts.count(Invariant::EvenShares);
        let share = |id| {
            stored
                .update
                .batch
                .lease_counts()
                .filter(|(node, _)| node.id == id)
                .map(|(_, count)| count)
                .sum::<usize>()
        };
        let ids: Vec<_> = cluster
            .nodes()
            .iter()
            .filter(|node| can_take(&node.index))
            .filter_map(|node| node.id())
            .collect();
        let batch = &stored.update.batch;
        if !std::mem::replace(&mut self.even_tables, batch.clone()).shares_rows_with(batch)
            && let Some(row) = batch.rows().iter().find(|row| {
                row.group().partition() == 0 && !is_table_even(batch, row.group().into(), &ids)
            })
        {
            return check_failed(
                Invariant::EvenShares,
                None,
                format!("there has been no fault since {}", format_clock(since)),
                format!("the shares of {} are not even", ObjectId::from(row.group())),
            );
        }
        let shares = ids.iter().copied().map(share);
        match shares.clone().min().zip(shares.max()) {
            Some((min, max)) if max - min > (max / 50).max(1) => check_failed(
                Invariant::EvenShares,
                None,
                format!("there has been no fault since {}", format_clock(since)),
                format!("nodes have from {min} to {max} leases"),
            ),
            _ => Ok(()),
        }
    }
}

fn not_quiet(since: ClusterTime, lease: Option<&Lease>, what: String) -> CheckResult {
    let first = format!(
        "the cluster has had no reason to change since {}",
        format_clock(since)
    );
    check_failed(
        Invariant::Quiet,
        lease.map(|lease| lease.group),
        first,
        what,
    )
}

/// Whether the shares of these nodes in a table differ by at most two leases, or by a quarter.
fn is_table_even(batch: &LeaseBatch, table: ObjectId, nodes: &[NodeId]) -> bool {
    let mut shares: BTreeMap<_, _> = nodes.iter().map(|id| (*id, 0_usize)).collect();
    for row in batch
        .rows()
        .iter_from_group(table.first_group())
        .take_while(|row| ObjectId::from(row.group()) == table)
    {
        shares
            .entry(batch.holder_id(row))
            .and_modify(|share| *share += 1);
    }
    shares
        .values()
        .min()
        .zip(shares.values().max())
        .is_none_or(|(min, max)| max - min <= (min / 4).max(2))
}
