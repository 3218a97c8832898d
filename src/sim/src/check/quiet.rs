//! Checks how a cluster behaves when it has recovered from all faults.
//!
//! Such a cluster is *quiet* (see `FaultModel::quiet_since`). It must renew its leases on time,
//! finish its drains, and even out the *shares*, which are the numbers of leases that the nodes
//! hold. Apart from that it must leave things alone: no driver may take over, and no lease may move
//! without a reason.
//!
//! These are the invariants `renewed-in-time`, `drains-end`, `even-shares` and `quiet`.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_driver::store_call::StoreCall;
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::diff::LeaseUpdate;
use leasehold_format::model::group_map::GroupMap;
use leasehold_format::model::ids::{GroupId, NodeId, ObjectId};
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

/// For this time after the crash of a node, the driver must not move leases to that node merely to
/// balance the load, because the node could crash again.
const MOVE_DELAY_AFTER_CRASH: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(crate) struct QuietCheck {
    /// The last time at which an operation ran, or the nodes, replicas or tables changed. Each of
    /// these can be a reason to move leases.
    changed_at: ClusterTime,
    /// How often the lease of each partition has moved since `changed_at`, while no fault could
    /// explain it. A high count shows that the driver keeps moving the lease back and forth.
    moves: GroupMap<usize>,
    /// The time of each node's last crash, by the index of the node. Crashes that some driver may
    /// not know about are left out.
    crashes: BTreeMap<usize, ClusterTime>,
    moves_checked_at: ClusterTime,
    /// The batch for which `check_shares` has last checked that the leases of each table are
    /// spread evenly over the nodes. That check reads all leases, so it is repeated only when
    /// they differ from this batch.
    even_tables: LeaseBatch,
    /// How often each node has stopped, by its index. Each stop doubles the time for which the
    /// driver waits before it moves leases back to that node.
    stops: BTreeMap<usize, u32>,
    /// Whether the drivers may have counted more failures of a node than `stops` has, for example
    /// because a lossy link made the node seem down. Each failure makes a driver wait longer
    /// before it moves leases back to the node. The checker then does not know that waiting time,
    /// so it does not demand an even spread of the leases.
    has_unknown_stops: bool,
}

impl QuietCheck {
    pub(crate) fn on_operation(&mut self, now: ClusterTime, operation: &Operation) {
        self.has_unknown_stops |=
            operation.action.is_fault() && operation.action.takes(Parameter::For);
        self.on_change(now);
    }

    /// Records that the cluster has a new reason to move leases, because an operation has run, or
    /// the nodes, replicas or tables have changed.
    pub(crate) fn on_change(&mut self, now: ClusterTime) {
        self.changed_at = now;
        self.moves.clear();
    }

    /// Records that a node has crashed or stopped. Call it before `fault_model` has seen the event,
    /// because it matters whether the cluster was free of faults before.
    pub(crate) fn on_node_down(&mut self, cluster: &Cluster, name: &str, fault_model: &FaultModel) {
        let Some(node) = cluster.node(name) else {
            return;
        };
        *self.stops.entry(node.index).or_default() += 1;
        let faults = fault_model.faults.nodes.get(node.index);
        let drivers = cluster.drivers();
        // A driver must not move leases to a node that has recently crashed, but that can only be
        // demanded if it has noticed the crash. It can miss the crash while it is paused, or during
        // another fault.
        let is_seen_by_all_drivers = fault_model
            .quiet_since()
            .is_some_and(|since| since <= cluster.now())
            && drivers.iter().all(|driver| !driver.mailbox.is_paused());
        if is_seen_by_all_drivers
            && faults.is_some_and(|faults| !faults.is_paused)
            && node.leaving_since.is_none()
            && cluster.is_member(node.index)
        {
            self.crashes.insert(node.index, cluster.now());
        }
    }

    /// Forgets the crashes of nodes, because a driver that has just started does not know about
    /// them.
    pub(crate) fn on_driver_up(&mut self) {
        self.crashes.clear();
    }

    /// Checks that the driver has a reason for each lease that it stops renewing in a stored batch,
    /// which is the first visible step of a move.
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
        // Only batches that change a lease can start a move. And if the driver balances by load,
        // the clients' requests can justify a move at any time, so moves are not checked at all.
        if update.changes.is_empty() || scenario.balance.by == BalancePolicy::Load {
            return Ok(());
        }
        // The driver decides on a move first, and stores it only when the successor is ready. So a
        // justified move can be stored up to `planning` after the cluster has recovered or last
        // changed.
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
        let is_quiet_for_a_lease = quiet_since.is_some_and(|since| now - since > lease_interval);
        for change in update.changes.iter() {
            let (Some(old), Some(new)) = (&change.old, &change.new) else {
                continue;
            };
            // Only leases that the driver stops renewing with this batch need a reason. The driver
            // has one if the holder has asked it to stop, or if the holder has been drained at any
            // time in this run.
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
            // The driver must not prepare a move to a node that has crashed recently. This rule
            // also applies while the cluster is still recovering from that crash.
            if let Some(successor) = &new.proposed_candidate
                && let Some(node) = cluster.node(successor)
                && let Some(at) = self.crashes.get(&node.index)
                && now < *at + MOVE_DELAY_AFTER_CRASH
                && log.ready_after(old).any(|ready| Some(ready) == node.id())
            {
                let first = format!("{} crashed at {}", node.name, format_clock(*at));
                let second = format!("the lease of {} moves to it", new.group);
                return check_failed(Invariant::Quiet, Some(new.group), first, second);
            }
            let Some(since) = quiet_since else {
                continue;
            };
            let why = if scenario.balance.by == BalancePolicy::Off {
                "although balancing is off"
            } else if are_even
                && is_quiet_for_a_lease
                && is_table_even(&update.batch, new.group.into(), &ids)
            {
                "although the shares are even"
            } else if *moves > cluster.nodes().len() {
                "more often than there are nodes"
            } else {
                continue;
            };
            let what = format!("the lease of {} moves {why}", new.group);
            return not_quiet(since, Some(new.group), what);
        }
        Ok(())
    }

    /// Checks that the moves which are due have happened, once the cluster has had enough time
    /// without faults.
    pub(crate) fn check_moves(
        &mut self,
        cluster: &Cluster,
        fault_model: &FaultModel,
        counts: &CheckCounts,
    ) -> CheckResult {
        let now = cluster.now();
        let budgets = &fault_model.budgets;
        if now < self.moves_checked_at + budgets.grant {
            return Ok(());
        }
        self.moves_checked_at = now;
        self.has_unknown_stops |= fault_model.faults.has_old_release;
        // `wave` is the time that one wave of moves is allowed to take. It is longer if a node has
        // an old version of the protocol, because that node never answers Prepare with Ready, and
        // the driver has to wait for a time-out.
        let wave = if fault_model.faults.has_old_release {
            budgets.slow_recovery
        } else {
            budgets.recovery
        };
        let budget = wave.times(max_waves(cluster));
        let Some(quiet_since) = fault_model.quiet_since() else {
            return Ok(());
        };
        let since = quiet_since.max(self.changed_at);
        if now < since + budget {
            return Ok(());
        }
        check_drains(cluster, fault_model, since, budget, counts)?;
        self.check_shares(cluster, fault_model, since, budget, counts)
    }

    /// Checks that the leases are spread evenly over the nodes, in total and for each table. The
    /// cluster has been quiet from `since`, and its moves may take `budget`.
    fn check_shares(
        &mut self,
        cluster: &Cluster,
        fault_model: &FaultModel,
        since: ClusterTime,
        budget: Duration,
        counts: &CheckCounts,
    ) -> CheckResult {
        let now = cluster.now();
        let budgets = &fault_model.budgets;
        let scenario = cluster.scenario();
        // The driver waits before it moves leases back to a node that has stopped, and each further
        // stop doubles that wait.
        let stops = self.stops.values().max().map_or(0, |stops| *stops.min(&16));
        let move_delay =
            MOVE_DELAY_AFTER_CRASH.max(2 * fault_model.timings.lease_interval) / 2 * (1 << stops);
        // An even spread of the leases is only demanded if nothing can prevent it. Each node must
        // have a replica of every partition, which is not certain if the scenario starts from an
        // existing cluster. The store must answer faster than `max_latency`, above which the driver
        // stops balancing. And the timings must leave enough time to prepare a successor.
        let can_be_even = scenario.balance.by == BalancePolicy::Count
            && scenario.cluster.replicas as usize >= cluster.catalog().nodes().len()
            && scenario.initial_state.is_none()
            && budgets.request < scenario.balance.max_latency
            && budgets.handover < budgets.grant;
        let Some(stored) = cluster.watched_batch().filter(|_| {
            can_be_even && !self.has_unknown_stops && now > since + budget + move_delay
        }) else {
            return Ok(());
        };
        counts.count(Invariant::EvenShares);
        let batch = &stored.batch;
        let share = |id| {
            let counts = batch.lease_counts().filter(|(node, _)| node.id == id);
            counts.map(|(_, count)| count).sum::<usize>()
        };
        let fail = |what: String| {
            let first = format!("there has been no fault since {}", format_clock(since));
            check_failed(Invariant::EvenShares, None, first, what)
        };
        let ids: Vec<_> = cluster
            .nodes()
            .iter()
            .filter(|node| fault_model.can_take_leases(cluster, node.index))
            .filter_map(|node| node.id())
            .collect();
        if !std::mem::replace(&mut self.even_tables, batch.clone()).shares_rows_with(batch)
            && let Some(row) = batch.rows().iter().find(|row| {
                row.group().partition() == 0 && !is_table_even(batch, row.group().into(), &ids)
            })
        {
            let table = ObjectId::from(row.group());
            return fail(format!("the shares of {table} are not even"));
        }
        let shares = ids.iter().copied().map(share);
        match shares.clone().min().zip(shares.max()) {
            Some((min, max)) if max - min > (max / 50).max(1) => {
                fail(format!("nodes have from {min} to {max} leases"))
            }
            _ => Ok(()),
        }
    }
}

pub(crate) fn check_takeover(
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

/// Checks that the driver sends a renewal to the store no later than at the first tick after
/// half of the lease interval has passed. The check applies only if the cluster has recovered
/// from all faults, and only to writes that change nothing but the common expiration.
pub(crate) fn check_renewal(
    cluster: &Cluster,
    call: &StoreCall,
    write: &BatchWrite,
    fault_model: &FaultModel,
    counts: &CheckCounts,
) -> CheckResult {
    // A driver that was replaced during a pause sends its overdue renewal when it continues.
    // That is harmless, because the store refuses the write. See the scenario
    // `replaced-driver-renews-late`.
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
    // If the driver's clock can jump or drift, the renewal can slip to the following tick.
    let ticks = 1 + u32::from(cluster.has_any(&[Action::DriftClock, Action::StepClock]));
    if left + ticks * timings.tick > timings.lease_interval / 2 {
        return Ok(());
    }
    let first = format!(
        "a renewal is due {} ms before the expiration",
        (timings.lease_interval / 2).millis()
    );
    let second = format!("the driver sent it {} ms before", left.millis());
    check_failed(Invariant::RenewedInTime, None, first, second)
}

/// Checks that a draining or stopping node serves only partitions that no other node can take. The
/// cluster has been quiet from `since`, and its moves may take `budget`.
fn check_drains(
    cluster: &Cluster,
    fault_model: &FaultModel,
    since: ClusterTime,
    budget: Duration,
    counts: &CheckCounts,
) -> CheckResult {
    let now = cluster.now();
    let draining = cluster.member_states().draining().into_iter();
    let stopping = cluster.nodes().iter().filter(|node| {
        node.id().is_some()
            && (node.is_service_down(now) || node.leaving_since.is_some_and(|at| at + budget < now))
    });
    for name in draining.chain(stopping.map(|node| node.name.clone())) {
        counts.count(Invariant::DrainsEnd);
        if let Some(group) = movable_lease(cluster, fault_model, &name) {
            let first = format!(
                "{name} is to hand its leases over, without faults since {}",
                format_clock(since)
            );
            let second = format!("it still serves {group}, which another node could take");
            return check_failed(Invariant::DrainsEnd, Some(group), first, second);
        }
    }
    Ok(())
}

/// The number of waves of moves that a drain or the balancing may need. One wave is added, because
/// the moves may have to wait for a wave of other moves that had just begun.
pub(super) fn max_waves(cluster: &Cluster) -> u64 {
    let wave_moves = cluster.scenario().limits.wave_moves as u64;
    1 + cluster.group_count().div_ceil(wave_moves)
}

/// A partition that the node with this name serves, although another node could take it.
pub(super) fn movable_lease(
    cluster: &Cluster,
    fault_model: &FaultModel,
    name: &str,
) -> Option<GroupId> {
    // A paused node still has its leases in memory, but serves nothing, so its drain is not late.
    // See the scenario `frozen-during-drain`.
    let node = cluster.node(name).filter(|node| !node.is_paused())?;
    let (replica, time) = node.replica(cluster.now())?;
    let mut served = replica.served_rows(time).map(|row| row.group());
    served.find(|group| has_successor(cluster, fault_model, *group))
}

/// Whether some node could take the lease of a partition: it has a replica, has no fault, and is
/// not draining.
pub(super) fn has_successor(cluster: &Cluster, fault_model: &FaultModel, group: GroupId) -> bool {
    replicas_of(cluster, group)
        .into_iter()
        .any(|index| fault_model.can_take_leases(cluster, index))
}

fn not_quiet(since: ClusterTime, group: Option<GroupId>, what: String) -> CheckResult {
    let since = format_clock(since);
    let first = format!("the cluster has had no reason to change since {since}");
    check_failed(Invariant::Quiet, group, first, what)
}

/// Whether the leases of a table are spread evenly over these nodes. The highest and the lowest
/// number of leases may differ by two, or by a quarter of the lowest number if that is more.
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
