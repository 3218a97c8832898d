//! [`ClockCheck`]: compares the times that nodes and drivers use with the clocks of the drivers.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_driver::store_call::StoreCall;
use leasehold_format::model::time::{ClusterTime, MILLISECOND, SignedDuration};
use leasehold_metadata::catalog::timings::Timings;
use leasehold_metadata::records::request::BatchWrite;
use leasehold_scenario::Process;

use crate::check::violation::{CheckCounts, CheckResult, Invariant, check_failed};
use crate::cluster::Cluster;
use crate::transcript::{format_clock, format_time};

/// An estimate is converted between clocks, and may be behind by this rounding error.
const ROUNDING: Duration = Duration::from_micros(10);

#[derive(Debug, Default)]
pub(crate) struct ClockCheck {
    /// The lowest offset from true time that the clock of each driver has had. A node can't know
    /// of a step forwards until its next heartbeat, so such a step counts as skew.
    lowest_offsets: BTreeMap<usize, SignedDuration>,
    /// When the store last read the leases for each driver.
    reads: BTreeMap<usize, ReadTime>,
}

#[derive(Clone, Copy, Debug)]
struct ReadTime {
    true_time: ClusterTime,
    driver_clock: ClusterTime,
}

impl ClockCheck {
    /// Reads the clocks of the drivers. Call it before each event, because that can set a clock or
    /// stop its driver.
    pub(crate) fn record_offsets(&mut self, cluster: &Cluster) {
        let now = cluster.now();
        for (index, driver) in cluster.drivers().iter().enumerate() {
            if let Some(time) = driver.cluster_time(now) {
                let offset = time.signed_duration_since(now);
                let lowest = self.lowest_offsets.entry(index).or_insert(offset);
                *lowest = offset.min(*lowest);
            }
        }
    }

    /// Records that the store reads the leases for a driver.
    pub(crate) fn on_read(&mut self, cluster: &Cluster, index: usize) {
        let true_time = cluster.now();
        if let Some(driver_clock) = cluster.drivers()[index].cluster_time(true_time) {
            let read = ReadTime {
                true_time,
                driver_clock,
            };
            self.reads.insert(index, read);
        }
    }

    /// Checks that the leases of a driver that becomes active don't last too long on its clock. The
    /// next driver can begin its wait right after the read. `longest` has the longest timings that
    /// may be in force.
    pub(crate) fn on_active(
        &self,
        cluster: &Cluster,
        index: usize,
        longest: &Timings,
    ) -> CheckResult {
        if !cluster.scenario().rules().waits_for_lost_leases {
            return Ok(());
        }
        let running = cluster.drivers()[index].running.as_ref();
        let leases = running.and_then(|driver| driver.placement().stored_leases());
        let expiration = leases.and_then(|(.., batch)| batch.expirations().max());
        let clock = cluster.drivers()[index].cluster_time(cluster.now());
        let (Some(expiration), Some(clock), Some(read)) =
            (expiration, clock, self.reads.get(&index))
        else {
            return Ok(());
        };
        // If the driver has set its clock forwards since the read, the leases expire that much
        // sooner.
        let since_read = cluster.now() - read.true_time;
        let read_at = read.driver_clock.max(clock - since_read);
        if expiration.time() <= read_at + longest.lease_interval + longest.max_skew + MILLISECOND {
            return Ok(());
        }
        check_failed(
            Invariant::PhysicalTime,
            None,
            format!(
                "{} read the leases when its clock showed {}",
                Process::Driver(index),
                format_clock(read_at)
            ),
            format!(
                "it became active with a lease that lasts until {}",
                format_time(expiration)
            ),
        )
    }

    /// Checks the estimates of all running nodes.
    pub(crate) fn check_estimates(
        &mut self,
        cluster: &Cluster,
        counts: &CheckCounts,
    ) -> CheckResult {
        self.record_offsets(cluster);
        let now = cluster.now();
        for node in cluster.nodes().iter().filter(|node| !node.is_paused()) {
            if let Some((driver, estimate)) = node.estimate(now)
                && let Some(&offset) = self.lowest_offsets.get(&driver)
            {
                counts.count(Invariant::EstimateNotBehind);
                if estimate + ROUNDING < now + offset {
                    let driver = Process::Driver(driver);
                    return check_failed(
                        Invariant::EstimateNotBehind,
                        None,
                        format!(
                            "the clock of {driver} shows at least {}",
                            format_clock(now + offset)
                        ),
                        format!("{} estimates {}", node.name, format_clock(estimate)),
                    );
                }
            }
        }
        Ok(())
    }
}

/// Checks a write that arrives at the store against the physical clocks at the time of its sending.
/// `longest` has the longest timings that may be in force.
pub(crate) fn check_physical_time(
    cluster: &Cluster,
    call: &StoreCall,
    write: &BatchWrite,
    longest: &Timings,
    counts: &CheckCounts,
) -> CheckResult {
    // A writer that is no driver uses true time.
    let mut latest = call.sent_at;
    let mut sender_clock = None;
    for (index, driver) in cluster.drivers().iter().enumerate() {
        let is_sender = index == call.driver && driver.generation == call.generation;
        let attempt = driver
            .last_write
            .filter(|attempt| is_sender && attempt.id == call.id);
        if let Some(attempt) = attempt {
            sender_clock = attempt.reading;
        }
        latest =
            latest.max(attempt.map_or(driver.latest_reading, |attempt| attempt.latest_reading));
    }
    let fail = |group, action: String| {
        check_failed(
            Invariant::PhysicalTime,
            group,
            format!("no driver's clock had passed {}", format_clock(latest)),
            format!("{} {action}", Process::Driver(call.driver)),
        )
    };
    counts.count(Invariant::PhysicalTime);
    // The counter of a timestamp can overflow into the next millisecond.
    if write.time.time() > latest + MILLISECOND {
        return fail(
            None,
            format!("wrote a batch of {}", format_time(write.time)),
        );
    }
    // The nodes follow the sender's clock, and the next driver waits only for leases of normal
    // length.
    if let Some(clock) = sender_clock
        && cluster.scenario().rules().waits_for_lost_leases
        && write.time.time() > clock + longest.max_skew + MILLISECOND
    {
        let sender = Process::Driver(call.driver);
        return check_failed(
            Invariant::PhysicalTime,
            None,
            format!("the clock of {sender} showed {}", format_clock(clock)),
            format!("it wrote a batch of {}", format_time(write.time)),
        );
    }
    let old = write.delta_log.batch();
    let skew = cluster.first_scenario().timings.max_skew;
    for row in write.changed.iter().filter_map(|group| old.get(*group)) {
        let expiration = row.expiration(old.common_expiration());
        if row.is_accepted()
            && latest < expiration.time() + skew
            && write.done_until.get(&old.holder_id(row)) < Some(&expiration)
            && write
                .batch
                .get(row.group())
                .is_none_or(|new| new.start() != row.start())
        {
            let expiration = format_time(expiration);
            return fail(
                Some(row.group()),
                format!("replaced a lease that lasts until {expiration}, without Done"),
            );
        }
    }
    Ok(())
}
