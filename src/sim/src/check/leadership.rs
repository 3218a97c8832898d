//! Checks which driver is allowed to write, by following the takeovers, heartbeats and batches that
//! the store commits.
//!
//! Only the driver that has taken over last may store heartbeats and batches, and the times in them
//! must be plausible. A standby normally takes over only after the active driver has been silent
//! for the takeover time. In an *early takeover*, a driver takes the epoch without such a silence,
//! for example because the epoch key was deleted. It must then wait for the takeover time before it
//! becomes active.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_driver::store_call::StoreCall;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::time::{ClusterTime, DurationExt, MILLISECOND};
use leasehold_metadata::records::request::StoreRequest;
use leasehold_metastorage::store::Revision;
use leasehold_scenario::Process;

use crate::check::violation::{CheckCounts, CheckResult, Invariant, check_failed};
use crate::cluster::Cluster;
use crate::transcript::{format_clock, format_time};

/// A request to the store that makes a driver active, or that only the active driver is allowed to
/// send.
#[derive(Clone, Copy, Debug)]
pub(crate) enum DriverRequest {
    /// A request to take over. If the standby takes over because the active driver is silent, the
    /// value is the revision of the last heartbeat that the standby has seen. It is `None` for any
    /// other reason, such as a missing epoch key.
    Takeover(Option<Revision>),
    Heartbeat(HybridTimestamp),
    /// The time of a batch, and the time of the takeover that has begun its epoch.
    Batch(HybridTimestamp, Option<HybridTimestamp>),
}

impl DriverRequest {
    pub(crate) fn of(call: &StoreCall) -> Option<Self> {
        Some(match &call.request {
            StoreRequest::TakeEpoch {
                expected_epoch,
                heartbeat,
                ..
            } => Self::Takeover(heartbeat.filter(|_| *expected_epoch > 0)),
            StoreRequest::Heartbeat { time, .. } => Self::Heartbeat(*time),
            StoreRequest::Write(write) => {
                Self::Batch(write.time, write.epoch.takeover.map(|id| id.time))
            }
            _ => return None,
        })
    }
}

#[derive(Debug, Default)]
pub(crate) struct LeadershipCheck {
    /// The revision and the driver's index of each takeover that the store has not lost, oldest
    /// first.
    takeovers: Vec<(Revision, usize)>,
    /// When the store last committed a heartbeat or a batch, even if it has lost that write since.
    heartbeat_at: Option<ClusterTime>,
    /// The last takeover, if it was made without waiting for the previous driver to fall silent,
    /// and its driver has not become active yet.
    early_takeover: Option<EarlyTakeover>,
    /// When the store last committed a takeover, a heartbeat or a batch. A standby must wait for
    /// the takeover time after this. Reset to `None` when the store loses writes, because a
    /// standby can't be expected to have seen a lost write.
    written_at: Option<ClusterTime>,
    /// The latest timestamp in a heartbeat of the current epoch. A heartbeat promises that all
    /// batches before its timestamp are stored.
    heartbeat: Option<HybridTimestamp>,
    /// For each driver and the time of each of its takeovers, the latest timestamp of a batch that
    /// it has stored in that epoch. If another batch of the epoch has this timestamp or an earlier
    /// one, that batch is a delayed copy of an old request, which a restored store has accepted
    /// again.
    latest_batch_times: BTreeMap<(usize, Option<HybridTimestamp>), HybridTimestamp>,
    /// The highest revision of any takeover, heartbeat or batch so far, including lost ones.
    highest_revision: Revision,
    /// The value of `highest_revision` when the store last lost writes. A revision up to this one
    /// may have been used for two different writes. `None` if no writes were lost.
    highest_reused_revision: Option<Revision>,
}

/// A takeover for which the new driver did not wait until the active one had fallen silent, for
/// example because the epoch key was deleted. The new driver must wait for the takeover time before
/// it becomes active.
#[derive(Clone, Copy, Debug)]
struct EarlyTakeover {
    driver: usize,
    epoch: Revision,
    /// When the store committed the last heartbeat or batch before this takeover.
    heartbeat_at: ClusterTime,
}

/// Checks that the takeover time has passed since `heartbeat_at`, the time at which the previous
/// driver's last write was stored.
fn check_silence(cluster: &Cluster, driver: usize, heartbeat_at: ClusterTime) -> CheckResult {
    let scenario = cluster.first_scenario();
    // The checker accepts a takeover that is slightly early, because a driver measures time in
    // whole milliseconds, and its clock can run fast.
    let error = MILLISECOND + scenario.takeover().times(scenario.clocks.drift_ppm) / 1_000_000;
    if cluster.now() + error >= heartbeat_at + scenario.takeover() {
        return Ok(());
    }
    let first = format!("a heartbeat was stored at {}", format_clock(heartbeat_at));
    let second = format!("{} took over", Process::Driver(driver));
    check_failed(Invariant::HealthyDriverKept, None, first, second)
}

impl LeadershipCheck {
    /// Checks a driver that becomes active. If it took the epoch without waiting for the previous
    /// driver to fall silent, it must have waited for the takeover time by now.
    pub(crate) fn on_active(
        &mut self,
        cluster: &Cluster,
        driver: usize,
        epoch: Revision,
    ) -> CheckResult {
        let is_own = |early: &mut EarlyTakeover| early.driver == driver && early.epoch == epoch;
        match self.early_takeover.take_if(is_own) {
            // This driver has taken the epoch without waiting for the previous driver to fall
            // silent, for example because the epoch key was deleted. So it must have waited since.
            // A cluster with a single driver is exempt, because no other driver can have been
            // active. See the scenario `deleted-epoch-taken-late-1`.
            Some(early) if cluster.drivers().len() > 1 => {
                check_silence(cluster, driver, early.heartbeat_at)
            }
            _ => Ok(()),
        }
    }

    /// Records that the store has lost writes. After a crash or a restore, `kept` is the last
    /// revision that has survived. If keys were deleted or damaged instead, no revision is lost,
    /// and `kept` is the store's current revision.
    pub(crate) fn on_writes_lost(&mut self, kept: Revision) {
        self.takeovers.retain(|(revision, _)| *revision <= kept);
        self.written_at = None;
        self.heartbeat = None;
        self.highest_reused_revision = Some(self.highest_revision);
    }

    pub(crate) fn on_revision(&mut self, revision: Revision) {
        self.highest_revision = self.highest_revision.max(revision);
    }

    /// Checks a takeover, a heartbeat or a batch that the store has just committed at `revision`.
    pub(crate) fn on_committed(
        &mut self,
        cluster: &Cluster,
        (driver, request): (usize, DriverRequest),
        revision: Revision,
        longest_skew: Duration,
        counts: &CheckCounts,
    ) -> CheckResult {
        let now = cluster.now();
        let name = Process::Driver(driver);
        let last = self.written_at.replace(now);
        self.on_revision(revision);
        if !matches!(request, DriverRequest::Takeover(_)) {
            self.heartbeat_at = Some(now);
        }
        match (request, self.takeovers.last()) {
            (DriverRequest::Takeover(heartbeat), _) => {
                self.takeovers.push((revision, driver));
                self.heartbeat = None;
                let unawaited = self.heartbeat_at.filter(|_| heartbeat.is_none());
                self.early_takeover = unawaited.map(|heartbeat_at| EarlyTakeover {
                    driver,
                    epoch: revision,
                    heartbeat_at,
                });
                // Checks that the standby has waited for the takeover time, with two exceptions.
                // First, the last heartbeat that it saw can have a revision which a restored store
                // has used again. The standby then can't tell a new heartbeat from that one, and
                // rightly believes that the active driver is silent. Second, a takeover that names
                // no heartbeat is checked later, in `on_active`.
                let Some(last) = last.filter(|_| heartbeat > self.highest_reused_revision) else {
                    return Ok(());
                };
                counts.count(Invariant::HealthyDriverKept);
                check_silence(cluster, driver, last)?;
            }
            (_, Some(&(_, active))) if active != driver => {
                let first = format!("{} had taken over", Process::Driver(active));
                let second = format!("{name} stored revision {revision}");
                return check_failed(Invariant::NoLostUpdate, None, first, second);
            }
            (DriverRequest::Heartbeat(time), _) => self.heartbeat = self.heartbeat.max(Some(time)),
            (DriverRequest::Batch(time, takeover), _) => {
                counts.count(Invariant::RightTime);
                let scenario = cluster.first_scenario();
                if time.time() > now + scenario.clock_bound() + longest_skew {
                    let first = format!("the true time is {}", format_clock(now));
                    let second = format!("{name} stored a batch of {}", format_time(time));
                    return check_failed(Invariant::RightTime, None, first, second);
                }
                // A heartbeat promises that all batches before its timestamp are stored, so a new
                // batch must not have an earlier timestamp. A delayed copy of an old request is
                // exempt: a restored store can accept it again, but it only brings back a batch
                // that was stored before. See the scenarios `old-batch-after-heartbeat` and
                // `late-batch-after-heartbeat`.
                let is_new = Some(&time) > self.latest_batch_times.get(&(driver, takeover));
                if is_new {
                    self.latest_batch_times.insert((driver, takeover), time);
                }
                if is_new && let Some(heartbeat) = self.heartbeat.filter(|at| *at > time) {
                    let first = format!(
                        "a heartbeat said that all batches before {} were stored",
                        format_time(heartbeat)
                    );
                    let second = format!("{name} stored a batch of {}", format_time(time));
                    return check_failed(Invariant::PrimaryKept, None, first, second);
                }
            }
        }
        Ok(())
    }
}
