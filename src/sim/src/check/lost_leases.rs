//! [`WaitCheck`]: a driver publishes no lease while the store may have lost a valid one.
//!
//! A wait that is too short gives two servers only in rare races. So this check judges each wait, also if nothing was lost. It takes
//! the times from the replies that reach a driver, and the confirmations from the batches that reach the nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use leasehold_driver::messages::RequestId;
use leasehold_driver::store_call::StoreCall;
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupId, NodeId};
use leasehold_format::model::time::{ClusterTime, DurationExt, MILLISECOND};
use leasehold_metadata::catalog::record::ClusterRecord;
use leasehold_metadata::catalog::timings::Timings;
use leasehold_metadata::records::request::{BatchWrite, StoreReply, StoreRequest};
use leasehold_scenario::Process;

use crate::check::fault_model::FaultModel;
use crate::check::violation::{CheckCounts, CheckResult, Invariant, check_failed};
use crate::cluster::Cluster;
use crate::transcript::format_clock;

/// Drivers store the progress of the wait for an earlier generation in steps of at most this length.
const STORED_STEP: Duration = Duration::from_secs(2);

/// All times are true time, unless their comment names another clock.
#[derive(Debug, Default)]
pub(crate) struct WaitCheck {
    /// By the index of each driver that has sent a heartbeat or become active.
    drivers: BTreeMap<usize, ActiveDriver>,
    has_had_active_driver: bool,
    /// Until this time, leases of an earlier generation may be valid.
    earlier_generation_until: ClusterTime,
}

/// A driver since it has last become active.
#[derive(Debug, Default)]
struct ActiveDriver {
    generation: u64,
    /// `None` before it becomes active.
    active_since: Option<ClusterTime>,
    /// The heartbeats and batches that the store has received, and whose reply has not arrived.
    pending: BTreeMap<RequestId, PendingRequest>,
    /// The last batch that has got a final reply. Replies to further copies of it don't count.
    finished_write: RequestId,
    /// The request of the last refusal. It need not have reached the store.
    last_refused: RequestId,
    /// When the newest request with a reply was sent.
    sent_at: ClusterTime,
    answered_at: ClusterTime,
    /// The last batch that the store has received, and the one before it. After a conflict, both are the stored batch.
    batches: [LeaseBatch; 2],
    /// Until this time, any process may hold leases.
    unknown_until: ClusterTime,
    gaps: Vec<Gap>,
}

#[derive(Clone, Copy, Debug)]
struct PendingRequest {
    sent_at: ClusterTime,
    is_write: bool,
}

/// A gap in the store's replies, in which another driver may have prolonged leases.
#[derive(Debug)]
struct Gap {
    ended_at: ClusterTime,
    /// The store had one of these batches during the gap.
    batches: [LeaseBatch; 2],
    /// The other driver can have prolonged the leases that expire after this time on the driver's clock.
    lost_from: ClusterTime,
    /// The other driver's batches can have times up to this one, on the driver's clock.
    lost_until: ClusterTime,
    /// The holders that have received no later batch.
    unconfirmed: BTreeSet<NodeId>,
}

impl Gap {
    /// Whether a node may still hold a prolonged lease of this group.
    fn may_have_prolonged(&self, group: GroupId) -> bool {
        self.batches.iter().all(|batch| {
            batch.get(group).is_some_and(|row| {
                row.is_accepted()
                    && row.expiration(batch.common_expiration()).time() > self.lost_from
                    && self.unconfirmed.contains(&batch.holder_id(row))
            })
        })
    }
}

/// The time after which a lease with the shortest timings of a run has expired on every clock.
fn expiry(cluster: &Cluster) -> Duration {
    let timings = &cluster.first_scenario().timings;
    timings.lease_interval + 2 * timings.max_skew
}

impl WaitCheck {
    pub(crate) fn on_active(&mut self, cluster: &Cluster, index: usize) {
        let now = cluster.now();
        let has_past = std::mem::replace(&mut self.has_had_active_driver, true);
        let generation = cluster.drivers()[index].generation;
        // A driver sends heartbeats already while it reads the leases.
        let mut pending = std::mem::take(&mut self.driver_mut(index, generation).pending);
        pending.retain(|_, request| !request.is_write);
        let driver = ActiveDriver {
            generation,
            pending,
            active_since: Some(now),
            sent_at: now,
            answered_at: now,
            unknown_until: if has_past {
                now + expiry(cluster)
            } else {
                ClusterTime::ZERO
            },
            ..ActiveDriver::default()
        };
        self.drivers.insert(index, driver);
    }

    fn driver_mut(&mut self, index: usize, generation: u64) -> &mut ActiveDriver {
        let driver = self.drivers.entry(index).or_default();
        if driver.generation < generation {
            *driver = ActiveDriver {
                generation,
                ..ActiveDriver::default()
            };
        }
        driver
    }

    /// Records that all drivers were stopped for a new generation.
    pub(crate) fn on_new_generation(&mut self, cluster: &Cluster) {
        self.drivers.clear();
        if self.has_had_active_driver {
            self.earlier_generation_until = cluster.now() + cluster.longest_lease();
        }
    }

    /// Checks that the cluster record has the progress of the wait for an earlier generation, so that the next driver does not
    /// begin it again. Call it at the periodic event.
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
        // The whole wait is a quarter longer than the leases, because their maximum skew is not known.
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

    /// Records that a node has received a batch of this time.
    pub(crate) fn on_applied(&mut self, node: NodeId, time: HybridTimestamp) {
        for gap in self
            .drivers
            .values_mut()
            .flat_map(|driver| &mut driver.gaps)
        {
            if time.time() > gap.lost_until {
                gap.unconfirmed.remove(&node);
            }
        }
    }

    /// Records a reply that a driver is about to handle. `longest` has the longest timings that may be in force.
    pub(crate) fn on_reply(
        &mut self,
        cluster: &Cluster,
        index: usize,
        id: RequestId,
        reply: &StoreReply,
        longest: &Timings,
    ) {
        let now = cluster.now();
        let Some(driver) = self.drivers.get_mut(&index) else {
            return;
        };
        // A refusal is not final while the driver waits for the reply to another copy of the request.
        if matches!(reply, StoreReply::Unavailable(_)) {
            driver.last_refused = id;
            return;
        }
        let Some(&request) = driver.pending.get(&id) else {
            return;
        };
        let is_success = match reply {
            StoreReply::Committed(_) | StoreReply::Written { .. } => true,
            StoreReply::Conflict(stored) => {
                if request.is_write && id > driver.finished_write {
                    driver.batches.fill(stored.delta_log.batch().clone());
                }
                false
            }
            StoreReply::Unknown(_) => return,
            _ => {
                if request.is_write {
                    driver.finished_write = driver.finished_write.max(id);
                }
                return;
            }
        };
        driver.pending.remove(&id);
        let first = &cluster.first_scenario().timings;
        // After half a lease interval, a driver may no longer wait for the reply to a heartbeat.
        let is_expected = if request.is_write {
            id > driver.finished_write
        } else {
            now < request.sent_at + first.lease_interval / 2
        };
        // Drivers measure time in whole milliseconds.
        let takeover = longest.takeover + MILLISECOND;
        let has_gap = now >= driver.answered_at + takeover
            || (is_expected && request.sent_at >= driver.sent_at + takeover);
        let process = &cluster.drivers()[index];
        if let Some(running) = process.running.as_ref().filter(|_| process.is_active())
            && is_success
            && has_gap
            && cluster.drivers().len() > 1
        {
            if now >= driver.sent_at + takeover + longest.lease_interval {
                driver.unknown_until = now + expiry(cluster);
            }
            let time = running
                .cluster_time(process.clocks(now).wall_clock)
                .floor_millis();
            let since_takeover = now - (driver.sent_at + takeover);
            driver
                .gaps
                .retain(|gap| now < gap.ended_at + expiry(cluster));
            driver.gaps.push(Gap {
                ended_at: now,
                batches: driver.batches.clone(),
                lost_from: time - since_takeover.floor_millis(),
                lost_until: time + first.max_skew,
                unconfirmed: driver.batches.iter().flat_map(holders).collect(),
            });
        }
        if request.is_write {
            driver.finished_write = driver.finished_write.max(id);
        }
        driver.answered_at = now;
        driver.sent_at = driver.sent_at.max(request.sent_at);
    }

    /// Records that a driver has given up a write, after the refusal that it has just received.
    pub(crate) fn on_write_failed(&mut self, index: usize) {
        if let Some(driver) = self.drivers.get_mut(&index) {
            driver.finished_write = driver.finished_write.max(driver.last_refused);
        }
    }

    /// Checks a request that arrives at the store.
    pub(crate) fn on_request(
        &mut self,
        cluster: &Cluster,
        call: &StoreCall,
        counts: &CheckCounts,
    ) -> CheckResult {
        let write = match &call.request {
            StoreRequest::Write(write) => Some(write),
            StoreRequest::Heartbeat { .. } => None,
            _ => return Ok(()),
        };
        let earlier_generation_until = self.earlier_generation_until;
        let driver = self.driver_mut(call.driver, call.generation);
        if driver.generation != call.generation {
            return Ok(());
        }
        let request = PendingRequest {
            sent_at: call.sent_at,
            is_write: write.is_some(),
        };
        driver.pending.insert(call.id, request);
        let is_of_tenure = driver
            .active_since
            .is_some_and(|since| call.sent_at > since);
        let Some(write) = write.filter(|_| is_of_tenure && call.id > driver.finished_write) else {
            return Ok(());
        };
        driver.batches = [write.delta_log.batch().clone(), write.batch.clone()];
        let sent_at = call.sent_at;
        // Such a write was sent before the driver could know of the gap.
        if driver
            .gaps
            .last()
            .is_some_and(|gap| sent_at <= gap.ended_at)
        {
            return Ok(());
        }
        for group in published_groups(write) {
            let gap = driver.gaps.iter().find(|gap| {
                sent_at < gap.ended_at + expiry(cluster) && gap.may_have_prolonged(group)
            });
            let reason = if sent_at < earlier_generation_until {
                let until = format_clock(earlier_generation_until);
                format!("leases of an earlier generation may last until {until}")
            } else if sent_at < driver.unknown_until {
                let until = format_clock(driver.unknown_until);
                format!("unknown processes may hold leases until {until}")
            } else if let Some(gap) = gap {
                format!(
                    "the store's replies paused until {}, and the previous holder has not yet \
                     received a batch that rules out lost leases",
                    format_clock(gap.ended_at)
                )
            } else {
                continue;
            };
            let name = Process::Driver(call.driver);
            let published = format!("{name} published a lease at {}", format_clock(sent_at));
            return check_failed(Invariant::LostLeasesAwaited, Some(group), reason, published);
        }
        if published_groups(write).next().is_some() {
            counts.count(Invariant::LostLeasesAwaited);
        }
        Ok(())
    }
}

fn holders(batch: &LeaseBatch) -> BTreeSet<NodeId> {
    batch.lease_counts().map(|(node, _)| node.id).collect()
}

/// The groups that get a new accepted lease by a write.
fn published_groups(write: &BatchWrite) -> impl Iterator<Item = GroupId> {
    let accepted_start = |batch: &LeaseBatch, group| {
        let row = batch.get(group).filter(|row| row.is_accepted());
        row.map(|row| row.start())
    };
    write.changed.iter().copied().filter(move |group| {
        let start = accepted_start(&write.batch, *group);
        start.is_some() && start != accepted_start(write.delta_log.batch(), *group)
    })
}
