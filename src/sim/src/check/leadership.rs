//! [`LeadershipCheck`]: checks the takeovers and heartbeats that the store commits.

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

/// A request that only the active driver may make, or that makes a driver active.
#[derive(Clone, Copy, Debug)]
pub(crate) enum DriverRequest {
    /// A takeover. It has the revision of the last heartbeat if it replaces a driver because that
    /// driver is silent.
    Takeover(Option<Revision>),
    Heartbeat(HybridTimestamp),
    Batch(HybridTimestamp),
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
            StoreRequest::Write(write) => Self::Batch(write.time),
            _ => return None,
        })
    }
}

#[derive(Debug, Default)]
pub(crate) struct LeadershipCheck {
    /// The revision and the driver of each takeover that the store has.
    takeovers: Vec<(Revision, usize)>,
    /// True time of the last heartbeat or batch, even if the store has lost it.
    heartbeat_at: Option<ClusterTime>,
    /// The last takeover, if it did not depend on the silence of the previous driver.
    early_takeover: Option<EarlyTakeover>,
    /// True time of the last request.
    written_at: Option<ClusterTime>,
    /// The latest time in a heartbeat of this epoch.
    heartbeat: Option<HybridTimestamp>,
    /// The latest time of a batch of each driver. After a restore, a copy of a lost batch can be
    /// stored again.
    batches: BTreeMap<usize, HybridTimestamp>,
    /// The highest revision so far.
    highest_revision: Revision,
    /// The highest revision that a restored store may use again.
    highest_reused_revision: Option<Revision>,
}

/// A takeover from a driver that may still have been writing.
#[derive(Clone, Copy, Debug)]
struct EarlyTakeover {
    driver: usize,
    epoch: Revision,
    /// True time of the last heartbeat or batch before it.
    heartbeat_at: ClusterTime,
}

/// Checks that the takeover time has passed since the true time of a heartbeat.
fn check_silence(cluster: &Cluster, driver: usize, heartbeat_at: ClusterTime) -> CheckResult {
    let scenario = cluster.first_scenario();
    // Drivers measure time in whole milliseconds, on clocks that can be fast.
    let error = MILLISECOND + scenario.takeover().times(scenario.clocks.drift_ppm) / 1_000_000;
    if cluster.now() + error >= heartbeat_at + scenario.takeover() {
        return Ok(());
    }
    check_failed(
        Invariant::HealthyDriverKept,
        None,
        format!("a heartbeat was stored at {}", format_clock(heartbeat_at)),
        format!("{} took over", Process::Driver(driver)),
    )
}

impl LeadershipCheck {
    /// Checks a driver that has read the leases and becomes active.
    pub(crate) fn on_active(
        &mut self,
        cluster: &Cluster,
        driver: usize,
        epoch: Revision,
    ) -> CheckResult {
        let is_own = |early: &mut EarlyTakeover| early.driver == driver && early.epoch == epoch;
        match self.early_takeover.take_if(is_own) {
            Some(early) if cluster.drivers().len() > 1 => {
                check_silence(cluster, driver, early.heartbeat_at)
            }
            _ => Ok(()),
        }
    }

    /// Records that the store has lost keys, or the revisions after `kept`.
    pub(crate) fn on_writes_lost(&mut self, kept: Revision) {
        self.takeovers.retain(|(revision, _)| *revision <= kept);
        self.written_at = None;
        self.heartbeat = None;
        self.highest_reused_revision = Some(self.highest_revision);
    }

    pub(crate) fn on_revision(&mut self, revision: Revision) {
        self.highest_revision = self.highest_revision.max(revision);
    }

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
                self.batches.remove(&driver);
                self.early_takeover =
                    self.heartbeat_at
                        .filter(|_| heartbeat.is_none())
                        .map(|heartbeat_at| EarlyTakeover {
                            driver,
                            epoch: revision,
                            heartbeat_at,
                        });
                // A standby can mistake a new heartbeat for a lost one that had its revision.
                let Some(last) = last.filter(|_| heartbeat > self.highest_reused_revision) else {
                    return Ok(());
                };
                counts.count(Invariant::HealthyDriverKept);
                check_silence(cluster, driver, last)?;
            }
            (_, Some(&(_, active))) if active != driver => {
                let first = format!("{} had taken over", Process::Driver(active));
                return check_failed(
                    Invariant::NoLostUpdate,
                    None,
                    first,
                    format!("{name} stored revision {revision}"),
                );
            }
            (DriverRequest::Heartbeat(time), _) => self.heartbeat = self.heartbeat.max(Some(time)),
            (DriverRequest::Batch(time), _) => {
                counts.count(Invariant::RightTime);
                let scenario = cluster.first_scenario();
                if time.time() > now + scenario.clock_bound() + longest_skew {
                    let first = format!("the true time is {}", format_clock(now));
                    return check_failed(
                        Invariant::RightTime,
                        None,
                        first,
                        format!("{name} stored a batch of {}", format_time(time)),
                    );
                }
                let is_new = Some(&time) > self.batches.get(&driver);
                if is_new {
                    self.batches.insert(driver, time);
                }
                if let Some(heartbeat) = self
                    .heartbeat
                    .filter(|heartbeat| is_new && *heartbeat > time)
                {
                    let first = format!(
                        "a heartbeat said that all batches before {} were stored",
                        format_time(heartbeat)
                    );
                    return check_failed(
                        Invariant::PrimaryKept,
                        None,
                        first,
                        format!("{name} stored a batch of {}", format_time(time)),
                    );
                }
            }
        }
        Ok(())
    }
}
