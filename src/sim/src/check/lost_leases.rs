//! Checks that no node gets a new lease while the store may have lost a lease that is still valid
//! (lemmas 4 to 6 in docs/ARCHITECTURE.md).
//!
//! A driver must wait before it publishes new leases after a takeover, in a new generation, and
//! after an *acknowledgement gap*: a time in which the store acknowledged none of its writes.
//! During such a gap, another driver may have been active, and a restore may have erased all traces
//! of that. After a *long* gap, the other driver may have published leases of its own. After a
//! *short* gap, it can only have renewed existing leases, so the wait applies only to new leases
//! that would replace those.
//!
//! If a wait is too short, two nodes can serve one partition, but only in rare races. So this check
//! judges each wait, even if nothing was lost. It does not ask the driver, but goes by when the
//! store has really executed the driver's writes, and by the leases that the nodes really take.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use leasehold_driver::messages::RequestId;
use leasehold_driver::store_call::StoreCall;
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::diff::LeaseChanges;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupId, NodeId};
use leasehold_format::model::lease::LeaseId;
use leasehold_format::model::time::{ClusterTime, DurationExt, LocalTime};
use leasehold_metadata::catalog::record::ClusterRecord;
use leasehold_metadata::catalog::timings::Timings;
use leasehold_metadata::records::request::{BatchWrite, StoreRequest};
use leasehold_scenario::{Action, Process};

use crate::check::fault_model::FaultModel;
use crate::check::messages::MessageLog;
use crate::check::violation::{CheckCounts, CheckResult, Invariant, check_failed};
use crate::cluster::Cluster;
use crate::transcript::format_clock;

/// In a new generation, the driver waits for the leases of the previous generation to expire, and
/// regularly stores how much of that wait is left. The checker accepts a stored value that is out
/// of date by this much.
const MAX_UNSTORED_PROGRESS: Duration = Duration::from_secs(2);

/// Checks the invariants `lost-leases-awaited` and `epoch-confirmed`. All times are on the
/// simulator's own clock, unless their type or their comment names another clock.
#[derive(Debug, Default)]
pub(crate) struct LostLeaseCheck {
    /// For each running driver by index: when its writes were stored and acknowledged, and how
    /// long it must wait before it publishes new leases.
    drivers: BTreeMap<usize, DriverWrites>,
    pub has_had_active_driver: bool,
    /// Until this time, nodes can still hold valid leases of an earlier generation, so no driver
    /// is allowed to publish new ones.
    earlier_generation_until: ClusterTime,
    /// The leases that a driver has published too early, while it should still have waited for
    /// leases that the store can have lost. Each has the text that explains why the driver had to
    /// wait. Publishing alone is no violation, because a write that was already on its way can be
    /// stored late. The violation is reported when the holder takes such a lease instead of
    /// refusing to serve it.
    early_leases: BTreeMap<LeaseId, String>,
    /// When a batch with a newly accepted lease was last stored.
    published_at: ClusterTime,
}

/// The stored takeovers, heartbeats and batches of one driver process.
#[derive(Debug, Default)]
struct DriverWrites {
    /// When the store last committed a takeover, a heartbeat or a batch of this driver.
    stored_at: Moment,
    /// When the driver last received the acknowledgement of a takeover, a heartbeat or a batch.
    acknowledged_at: Moment,
    /// The writes that are stored, but whose acknowledgement has not reached the driver.
    unacknowledged: BTreeSet<RequestId>,
    /// The id of the request that has stored the driver's newest batch.
    last_batch: RequestId,
    /// Until this time, nodes can hold valid leases that this driver does not know, so the driver
    /// must not publish new ones.
    unknown_until: ClusterTime,
    short_gaps: Vec<ShortGap>,
}

/// One moment, as the simulator's own clock (`time`) and a driver's monotonic clock (`local`) show
/// it.
#[derive(Clone, Copy, Debug, Default)]
struct Moment {
    time: ClusterTime,
    local: LocalTime,
}

impl Moment {
    fn now(cluster: &Cluster, driver: usize) -> Self {
        Self {
            time: cluster.now(),
            local: cluster.drivers()[driver].monotonic.read(cluster.now()),
        }
    }
}

/// A short acknowledgement gap: a time in which the store acknowledged no write of a driver. It was
/// long enough for another driver to take over and renew leases, but too short for that other
/// driver to publish new ones. If the store was restored meanwhile, nodes can have renewals of
/// which the store has no trace.
#[derive(Debug)]
struct ShortGap {
    ended_at: ClusterTime,
    /// During the acknowledgement gap, another driver can only have renewed the leases that expire
    /// after this cluster time. All other leases had expired before that driver could take over.
    lost_from: ClusterTime,
    /// The latest cluster time that a lost batch of another driver can have.
    lost_until: ClusterTime,
    /// The leases that the driver knew during its acknowledgement gap. The checker copies them
    /// from the driver's next request that stores a batch, so this is `None` until then.
    leases: Option<LeaseBatch>,
    /// The nodes that have applied a batch with a time after `lost_until`. Such a node is not
    /// serving under a renewal that the store has lost, because the later batch has overwritten
    /// it.
    updated_nodes: BTreeSet<NodeId>,
}

impl ShortGap {
    /// Whether it is possible that another driver has renewed this partition's lease during the
    /// acknowledgement gap, and that the holder still serves under that renewal.
    fn may_have_prolonged(&self, group: GroupId, log: &MessageLog) -> bool {
        let Some(batch) = &self.leases else {
            return false;
        };
        batch.get(group).is_some_and(|row| {
            let holder = batch.holder_id(row);
            let expiration = row.expiration(batch.common_expiration());
            // A denied lease can still have been renewed, because the store can lose the denial
            // before another driver reads the lease. A renewal is harmless only if the holder has
            // also sent Done for the lease. See the scenario `deleted-denial`.
            let is_released = !row.is_prolongable() && log.is_done(holder, expiration);
            row.is_accepted()
                && !is_released
                && expiration.time() > self.lost_from
                && !self.updated_nodes.contains(&holder)
        })
    }
}

impl DriverWrites {
    /// Measures the time between the previous stored write of the driver `index` and the write that
    /// is being stored. After a long enough time, a standby can have taken over and stored leases
    /// which a restore has erased since. In that case, this function records which leases the
    /// driver `index` must not publish yet. `longest` has the longest timings that any driver can
    /// be using.
    fn record_gap_since_last_write(&mut self, cluster: &Cluster, index: usize, longest: &Timings) {
        let now = cluster.now();
        let scenario = cluster.first_scenario();
        let silence = now - self.stored_at.time.max(self.acknowledged_at.time);
        // A driver does not notice a freeze of its machine that is shorter than the maximum skew,
        // so it can underestimate the time since its last write by that much. In scenarios with
        // freezes, the checker therefore demands a wait only after a correspondingly longer time.
        // See the scenario `repeated-short-freezes`.
        let mut takeover = longest.takeover;
        if cluster.has_any(&[Action::FreezeDriver]) {
            takeover += longest.max_skew;
        }
        if cluster.drivers().len() == 1 {
            return;
        }
        // This driver has stored nothing for so long that another driver can have taken over and
        // published leases, which a restore has then erased. So this driver must publish no lease
        // until those would have expired. See the scenario `hole-split-then-restore`.
        if now >= self.stored_at.time + takeover + longest.lease_interval {
            self.unknown_until = self.unknown_until.max(now + wait_length(cluster));
            return;
        }
        if silence < takeover {
            return;
        }
        // This driver's writes have paused for long enough that another driver can have taken over
        // and renewed leases, but not published new ones. So this driver only has to wait before it
        // replaces a lease that can have been renewed. See the scenario `repeated-stalls`.
        let skew = scenario.timings.max_skew;
        let reading = cluster.drivers()[index].cluster_time(now).unwrap_or(now);
        self.short_gaps.push(ShortGap {
            ended_at: now,
            lost_from: self.stored_at.time + scenario.clock_bound().saturating_sub(skew),
            lost_until: reading.min(now).floor_millis() + skew,
            leases: None,
            updated_nodes: BTreeSet::new(),
        });
    }
}

/// How long a driver must at least wait for the expiration of leases that the store can have lost:
/// the lease interval plus twice the maximum skew. These are the timings from the start of the run,
/// because a scenario never changes them to shorter ones than that.
fn wait_length(cluster: &Cluster) -> Duration {
    let timings = &cluster.first_scenario().timings;
    timings.lease_interval + 2 * timings.max_skew
}

/// The longest time that is left on any lease which a running, unpaused node is serving.
fn longest_time_left(cluster: &Cluster) -> Duration {
    let running = cluster.nodes().iter().filter(|node| !node.is_paused());
    let mut longest = Duration::ZERO;
    for (replica, time) in running.filter_map(|node| node.replica(cluster.now())) {
        let common = replica.batch().common_expiration();
        for row in replica.served_rows(time) {
            longest = longest.max(row.expiration(common).time() - time);
        }
    }
    longest
}

impl LostLeaseCheck {
    /// Records how long a driver that becomes active must wait before it publishes new leases. The
    /// first active driver of a run need not wait, because no leases can have been lost.
    pub(crate) fn on_active(&mut self, cluster: &Cluster, index: usize) {
        if std::mem::replace(&mut self.has_had_active_driver, true) {
            let wait = wait_length(cluster).max(longest_time_left(cluster));
            self.drivers.entry(index).or_default().unknown_until = cluster.now() + wait;
        }
    }

    pub(crate) fn on_driver_down(&mut self, index: usize) {
        self.drivers.remove(&index);
    }

    /// Records that all drivers were stopped for a new generation.
    pub(crate) fn on_new_generation(&mut self, cluster: &Cluster) {
        if self.has_had_active_driver {
            self.earlier_generation_until = cluster.now() + cluster.longest_lease();
        }
    }

    /// In a new generation, the driver waits for the leases of the previous one to expire. Checks
    /// that it stores the progress of this wait in the cluster record, so that the next driver does
    /// not have to begin again. Call it periodically.
    pub(crate) fn check_progress(
        cluster: &Cluster,
        stored: &ClusterRecord,
        fault_model: &FaultModel,
    ) -> CheckResult {
        let (Some(earlier_lease), Some(since)) =
            (stored.earlier_lease, fault_model.generation_wait_since())
        else {
            return Ok(());
        };
        // The cluster record's `earlier_lease` starts as the longest lease interval of the previous
        // generation, and the driver lowers it while it waits. This converts the decrease into the
        // time waited. The whole wait lasts 5/4 of that lease interval, where the extra quarter
        // stands for the previous generation's unknown maximum skew.
        let stored_progress = cluster.longest_lease().saturating_sub(earlier_lease) * 5 / 4;
        // `earlier_lease` tells the next driver how long the previous generation's leases can still
        // last. Once it is down to one lease interval, the driver does not have to lower it
        // further, because each driver waits that long after a takeover anyway.
        if earlier_lease <= fault_model.timings.lease_interval
            || cluster.now()
                <= since + stored_progress + MAX_UNSTORED_PROGRESS + fault_model.record_write_time()
        {
            return Ok(());
        }
        let first = format!(
            "the driver has waited for an earlier generation since {}",
            format_clock(since)
        );
        let second = format!(
            "the next driver would still wait for leases of {} ms",
            earlier_lease.millis()
        );
        check_failed(Invariant::LostLeasesAwaited, None, first, second)
    }

    /// Records a takeover, a heartbeat or a batch that the store has committed. If a batch
    /// publishes leases while its driver should still be waiting for leases that the store can have
    /// lost, the published leases are added to `early_leases`. `longest` has the longest timings
    /// that any driver can be using.
    pub(crate) fn on_committed(
        &mut self,
        cluster: &Cluster,
        call: &StoreCall,
        longest: &Timings,
        log: &MessageLog,
        counts: &CheckCounts,
    ) {
        // The driver has restarted since it sent this request, so the request says nothing about
        // what its new process knows. See the test
        // `standby_replaces_a_driver_that_crashes_at_any_step_of_a_write`.
        if cluster.drivers()[call.driver].incarnation != call.incarnation {
            return;
        }
        let driver = self.drivers.entry(call.driver).or_default();
        // Another driver has published a lease since this driver's last stored write. This driver
        // possibly does not know that lease, even if its own writes have paused only briefly. So it
        // must publish nothing until such a lease would have expired. See the scenario
        // `replayed-takeover`.
        if self.published_at > driver.stored_at.time {
            driver.unknown_until = driver
                .unknown_until
                .max(cluster.now() + wait_length(cluster));
        }
        if !matches!(call.request, StoreRequest::TakeEpoch { .. }) {
            driver.record_gap_since_last_write(cluster, call.driver, longest);
        }
        driver.stored_at = Moment::now(cluster, call.driver);
        driver.unacknowledged.insert(call.id);

        // The rest looks for leases that a batch publishes too early. It skips a late copy of an
        // old request, which a restored store can accept again, because that batch was judged when
        // it was first stored. See the scenario `old-batch-after-heartbeat`.
        let write = match &call.request {
            StoreRequest::Write(write) if call.id > driver.last_batch => write,
            _ => return,
        };
        driver.last_batch = call.id;
        let gaps = &mut driver.short_gaps;
        gaps.retain(|gap| call.sent_at < gap.ended_at + wait_length(cluster));
        for gap in gaps.iter_mut() {
            gap.leases
                .get_or_insert_with(|| write.delta_log.batch().clone());
        }
        for lease in published_leases(write) {
            counts.count(Invariant::LostLeasesAwaited);
            self.published_at = cluster.now();
            let reason = if call.sent_at < self.earlier_generation_until {
                let until = format_clock(self.earlier_generation_until);
                format!("leases of an earlier generation may last until {until}")
            } else if call.sent_at < driver.unknown_until {
                let until = format_clock(driver.unknown_until);
                format!("unknown processes may hold leases until {until}")
            } else if let Some(gap) = gaps
                .iter()
                .find(|gap| gap.may_have_prolonged(lease.group, log))
            {
                format!(
                    "another driver may have prolonged the previous lease before {}, and its \
                     holder had no later batch",
                    format_clock(gap.ended_at)
                )
            } else {
                continue;
            };
            self.early_leases.insert(lease, reason);
        }
    }

    /// Records that the acknowledgement of a stored write has reached its driver.
    pub(crate) fn on_acknowledged(&mut self, cluster: &Cluster, index: usize, id: RequestId) {
        if let Some(driver) = self.drivers.get_mut(&index)
            && driver.unacknowledged.remove(&id)
        {
            driver.acknowledged_at = Moment::now(cluster, index);
        }
    }

    /// Checks that a driver does not underestimate an acknowledgement gap. To measure such gaps,
    /// the driver keeps two times: when it sent its last successful write, and when it got the
    /// answer. The first must not be after the moment at which the store really last stored a write
    /// of this driver. The second must not be after both that moment and the arrival of the last
    /// real acknowledgement.
    ///
    /// Call this function after the driver has handled a reply of the store.
    pub(crate) fn check_confirmation(
        &self,
        cluster: &Cluster,
        index: usize,
        counts: &CheckCounts,
    ) -> CheckResult {
        let running = cluster.drivers()[index].running.as_ref();
        let confirmation = running.and_then(|driver| driver.placement().epoch_confirmation());
        let (Some(believed), Some(writes)) = (confirmation, self.drivers.get(&index)) else {
            return Ok(());
        };
        counts.count(Invariant::EpochConfirmed);
        let stored_at = writes.stored_at;
        let acknowledged_at = writes.acknowledged_at;
        let (event, moment, claim) = if believed.sent_at > stored_at.local {
            ("stored", stored_at, believed.sent_at)
        } else if believed.answered_at > stored_at.local.max(acknowledged_at.local) {
            ("acknowledged", acknowledged_at, believed.answered_at)
        } else {
            return Ok(());
        };
        let first = format!(
            "a write of {} was last {event} at {}",
            Process::Driver(index),
            format_clock(moment.time)
        );
        let second = format!(
            "that driver measures a gap from {}",
            format_clock(moment.time + (claim - moment.local))
        );
        check_failed(Invariant::EpochConfirmed, None, first, second)
    }

    /// Checks that a node which has applied a batch takes none of the `early_leases`: those that a
    /// driver has published while it should still have waited for leases that the store can have
    /// lost. `time` is the timestamp of the batch. `changes` are the batch's changes, without the
    /// stale leases that the node refuses to serve.
    pub(crate) fn on_applied(
        &mut self,
        node: NodeId,
        time: HybridTimestamp,
        changes: &LeaseChanges,
    ) -> CheckResult {
        let drivers = self.drivers.values_mut();
        for gap in drivers.flat_map(|driver| &mut driver.short_gaps) {
            if time.time() > gap.lost_until {
                gap.updated_nodes.insert(node);
            }
        }
        for lease in &changes.of_holder(node).new {
            let id = LeaseId {
                group: lease.group,
                start: lease.start,
            };
            if let Some(reason) = self.early_leases.get(&id) {
                let second = "a node has taken a new lease that was published before then";
                return check_failed(Invariant::LostLeasesAwaited, Some(id.group), reason, second);
            }
        }
        Ok(())
    }
}

/// The leases that become accepted by a write.
fn published_leases(write: &BatchWrite) -> impl Iterator<Item = LeaseId> {
    let accepted =
        |batch: &LeaseBatch, group| Some(batch.get(group).filter(|row| row.is_accepted())?.id());
    write.changed.iter().filter_map(move |group| {
        accepted(&write.batch, *group)
            .filter(|new| Some(*new) != accepted(write.delta_log.batch(), *group))
    })
}
