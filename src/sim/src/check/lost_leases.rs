//! [`WaitCheck`]: no node gets a new lease while the store may have lost a valid one.
//!
//! A wait that is too short gives two servers only in rare races. So this check judges each wait,
//! also if nothing was lost. It goes by the times at which the store has really executed a driver's
//! writes, and by the leases that the nodes really take.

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
use crate::check::violation::{CheckCounts, CheckResult, Invariant, check_failed};
use crate::cluster::Cluster;
use crate::transcript::format_clock;

/// Drivers store the progress of the wait for an earlier generation in steps of at most this
/// length.
const STORED_STEP: Duration = Duration::from_secs(2);

/// All times are true time, unless their type or their comment names another clock.
#[derive(Debug, Default)]
pub(crate) struct WaitCheck {
    /// By the index of each running driver that has stored something.
    drivers: BTreeMap<usize, DriverWrites>,
    pub has_had_active_driver: bool,
    /// Until this time, leases of an earlier generation may be valid.
    earlier_generation_until: ClusterTime,
    /// The leases that were stored too early, each with the reason. That can happen to a pending
    /// write, so it is a violation only if the holder does not treat the lease as stale.
    early_leases: BTreeMap<LeaseId, String>,
    /// When a batch with a newly accepted lease was last stored.
    published_at: ClusterTime,
    /// The last Done of each node.
    done_until: BTreeMap<NodeId, HybridTimestamp>,
}

/// The stored takeovers, heartbeats and batches of one driver process.
#[derive(Debug, Default)]
struct DriverWrites {
    /// When the store has last executed such a write.
    stored_at: Moment,
    /// When the driver has last got the acknowledgement of such a write.
    acknowledged_at: Moment,
    unacknowledged: BTreeSet<RequestId>,
    /// The request of the newest stored batch.
    last_batch: RequestId,
    /// Until this time, any process may hold leases that the driver does not know.
    unknown_until: ClusterTime,
    short_gaps: Vec<ShortGap>,
}

/// A true time, and what a driver's monotonic clock showed then.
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

/// A time between two stored writes of a driver, in which another driver may have prolonged leases.
#[derive(Debug)]
struct ShortGap {
    ended_at: ClusterTime,
    /// The other driver can have prolonged the leases that expire after this cluster time.
    lost_from: ClusterTime,
    /// The other driver's batches can have cluster times up to this one.
    lost_until: ClusterTime,
    /// The leases during the gap, which the next stored batch continues.
    leases: Option<LeaseBatch>,
    /// The nodes that have applied a batch after `lost_until`.
    updated_nodes: BTreeSet<NodeId>,
}

impl ShortGap {
    /// Whether a node may still hold a prolonged lease of this group.
    fn may_have_prolonged(
        &self,
        group: GroupId,
        done_until: &BTreeMap<NodeId, HybridTimestamp>,
    ) -> bool {
        let Some(batch) = &self.leases else {
            return false;
        };
        batch.get(group).is_some_and(|row| {
            let holder = batch.holder_id(row);
            let expiration = row.expiration(batch.common_expiration());
            let is_released = !row.is_prolongable() && done_until.get(&holder) >= Some(&expiration);
            row.is_accepted()
                && !is_released
                && expiration.time() > self.lost_from
                && !self.updated_nodes.contains(&holder)
        })
    }
}

impl DriverWrites {
    /// Records a gap if a restore fits between the last stored write and the one that is stored
    /// now. `longest` has the longest timings that may be in force.
    fn find_gap(&mut self, cluster: &Cluster, index: usize, longest: &Timings) {
        let now = cluster.now();
        let scenario = cluster.first_scenario();
        let silence = now - self.stored_at.time.max(self.acknowledged_at.time);
        // A driver does not notice a freeze that is shorter than the maximum skew.
        let mut takeover = longest.takeover;
        if scenario.has_any(&[Action::FreezeDriver]) {
            takeover += longest.max_skew;
        }
        if cluster.drivers().len() == 1 {
            return;
        }
        if now >= self.stored_at.time + takeover + longest.lease_interval {
            self.unknown_until = self.unknown_until.max(now + expiry(cluster));
            return;
        }
        if silence < takeover {
            return;
        }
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

/// The time after which a lease with the shortest timings of a run has expired on every clock.
fn expiry(cluster: &Cluster) -> Duration {
    let timings = &cluster.first_scenario().timings;
    timings.lease_interval + 2 * timings.max_skew
}

/// For how long the running nodes will still serve if they get no further batch.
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

impl WaitCheck {
    pub(crate) fn on_active(&mut self, cluster: &Cluster, index: usize) {
        if std::mem::replace(&mut self.has_had_active_driver, true) {
            let wait = expiry(cluster).max(longest_time_left(cluster));
            self.drivers.entry(index).or_default().unknown_until = cluster.now() + wait;
        }
    }

    pub(crate) fn on_done(&mut self, node: NodeId, until: HybridTimestamp) {
        self.done_until.insert(node, until);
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

    /// Checks that the cluster record has the progress of the wait for an earlier generation, so
    /// that the next driver does not begin it again. Call it at the periodic event.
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
        // The whole wait is a quarter longer than the leases, because their maximum skew is not
        // known.
        let stored_progress = cluster.longest_lease().saturating_sub(earlier_lease) * 5 / 4;
        // The wait ends with the usual one for lost leases, which each driver makes in full.
        if earlier_lease <= fault_model.timings.lease_interval
            || cluster.now()
                <= since + stored_progress + STORED_STEP + fault_model.record_write_time()
        {
            return Ok(());
        }
        check_failed(
            Invariant::LostLeasesAwaited,
            None,
            format!(
                "the driver has waited for an earlier generation since {}",
                format_clock(since)
            ),
            format!(
                "the next driver would still wait for leases of {} ms",
                earlier_lease.millis()
            ),
        )
    }

    /// Records a takeover, a heartbeat or a batch that the store has committed. `longest` has the
    /// longest timings that may be in force.
    pub(crate) fn on_committed(
        &mut self,
        cluster: &Cluster,
        call: &StoreCall,
        longest: &Timings,
        counts: &CheckCounts,
    ) {
        if cluster.drivers()[call.driver].generation != call.generation {
            return;
        }
        let driver = self.drivers.entry(call.driver).or_default();
        // Only another driver can have published a lease since this driver's last write.
        if self.published_at > driver.stored_at.time {
            driver.unknown_until = driver.unknown_until.max(cluster.now() + expiry(cluster));
        }
        if !matches!(call.request, StoreRequest::TakeEpoch { .. }) {
            driver.find_gap(cluster, call.driver, longest);
        }
        driver.stored_at = Moment::now(cluster, call.driver);
        driver.unacknowledged.insert(call.id);

        // After a restore, a late copy of a batch can be stored a second time.
        let write = match &call.request {
            StoreRequest::Write(write) if call.id > driver.last_batch => write,
            _ => return,
        };
        driver.last_batch = call.id;
        let gaps = &mut driver.short_gaps;
        gaps.retain(|gap| call.sent_at < gap.ended_at + expiry(cluster));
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
                .find(|gap| gap.may_have_prolonged(lease.group, &self.done_until))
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

    /// Records that a driver is about to handle the reply that the store has committed a request.
    pub(crate) fn on_acknowledged(&mut self, cluster: &Cluster, index: usize, id: RequestId) {
        if let Some(driver) = self.drivers.get_mut(&index)
            && driver.unacknowledged.remove(&id)
        {
            driver.acknowledged_at = Moment::now(cluster, index);
        }
    }

    /// Checks the times from which a driver measures a gap. Call it when it has handled a reply.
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
        let DriverWrites {
            stored_at,
            acknowledged_at,
            ..
        } = writes;
        let (event, moment, claim) = if believed.sent_at > stored_at.local {
            ("stored", stored_at, believed.sent_at)
        } else if believed.answered_at > stored_at.local.max(acknowledged_at.local) {
            ("acknowledged", acknowledged_at, believed.answered_at)
        } else {
            return Ok(());
        };
        check_failed(
            Invariant::EpochConfirmed,
            None,
            format!(
                "a write of {} was last {event} at {}",
                Process::Driver(index),
                format_clock(moment.time)
            ),
            format!(
                "that driver measures a gap from {}",
                format_clock(moment.time + (claim - moment.local))
            ),
        )
    }

    /// Checks the leases that a node has taken from a batch of this time. `changes` leaves out the
    /// stale ones.
    pub(crate) fn on_applied(
        &mut self,
        node: NodeId,
        time: HybridTimestamp,
        changes: &LeaseChanges,
    ) -> CheckResult {
        for gap in self
            .drivers
            .values_mut()
            .flat_map(|driver| &mut driver.short_gaps)
        {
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
