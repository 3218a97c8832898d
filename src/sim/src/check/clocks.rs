//! Compares the times that nodes and drivers use with what the drivers' clocks really show. These
//! checks test the first lemmas of the safety argument in docs/ARCHITECTURE.md.
//!
//! A node's estimate of cluster time must never be behind its driver's clock, or the node would
//! serve for too long.
//!
//! A driver moves its timestamps forward when it receives a later timestamp from another process.
//! Even so, the driver's timestamps must not run ahead of the highest time that any driver's clock
//! has shown (the *physical* time), or the driver would replace leases too early.
//!
//! `true_time` in this file is the time on the simulator's own clock.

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

/// The error that the checker tolerates in a node's estimate of cluster time, which is rounded when
/// it is converted between clocks.
const ROUNDING: Duration = Duration::from_micros(10);

#[derive(Debug, Default)]
pub(crate) struct ClockCheck {
    /// For each driver, the lowest value that its clock minus the simulator's clock has ever had.
    /// A node's estimate of the driver's clock is checked against this offset instead of the
    /// current one, because a node can't know at once that the driver's clock has stepped forward.
    /// Such a step is safe if it stays within the maximum skew.
    lowest_offsets: BTreeMap<usize, SignedDuration>,
    /// For each driver, when the store last executed its request to read the leases.
    reads: BTreeMap<usize, ReadTime>,
}

#[derive(Clone, Copy, Debug)]
struct ReadTime {
    true_time: ClusterTime,
    driver_clock: ClusterTime,
}

impl ClockCheck {
    /// Updates `lowest_offsets`, which says how far each driver's clock has ever been behind the
    /// simulator's. Call it before each event: a slow clock falls further and further behind, so it
    /// is furthest behind just before an event corrects it or stops its driver.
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

    /// Records the time at which the store executes a driver's request to read the leases.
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

    /// Checks that a driver does not become active while a stored lease lasts too long. At the
    /// moment when the driver read the leases, each must have had at most the lease interval plus
    /// the maximum skew left on the driver's clock.
    ///
    /// The reason is that another driver can take over right after that read. In case the store has
    /// lost leases, the other driver waits before it grants new ones, but a lease with more time
    /// left could outlast that wait.
    ///
    /// `longest` has the longest timings that any driver can be using.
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
        // A driver can set its clock forward between reading the leases and becoming active, for
        // example after a freeze. Its nodes only ever follow the corrected clock, so the time of
        // the read is converted to that clock. See the scenario `clock-corrected-during-read`.
        let since_read = cluster.now() - read.true_time;
        let read_at = read.driver_clock.max(clock - since_read);
        if expiration.time() <= read_at + longest.lease_interval + longest.max_skew + MILLISECOND {
            return Ok(());
        }
        let first = format!(
            "{} read the leases when its clock showed {}",
            Process::Driver(index),
            format_clock(read_at)
        );
        let second = format!(
            "it became active with a lease that lasts until {}",
            format_time(expiration)
        );
        check_failed(Invariant::PhysicalTime, None, first, second)
    }

    /// Checks that no running node's estimate of cluster time is behind the clock of the driver
    /// that it follows.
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
                    let first = format!(
                        "the clock of {driver} shows at least {}",
                        format_clock(now + offset)
                    );
                    let second = format!("{} estimates {}", node.name, format_clock(estimate));
                    return check_failed(Invariant::EstimateNotBehind, None, first, second);
                }
            }
        }
        Ok(())
    }
}

/// Checks a batch against the highest time that any driver's clock had shown when the batch was
/// sent. The batch's timestamp must not be later than that time. The batch is allowed to replace an
/// accepted lease only if that time has reached the lease's expiration plus the maximum skew, or if
/// the holder has sent Done for the lease. `longest` has the longest timings that any driver can be
/// using.
pub(crate) fn check_physical_time(
    cluster: &Cluster,
    call: &StoreCall,
    write: &BatchWrite,
    longest: &Timings,
    counts: &CheckCounts,
) -> CheckResult {
    // `latest` becomes the highest time that any driver's clock has shown. It starts with the
    // simulator's own clock, because the fault `concurrent-write` stamps its batches with that
    // clock, and drivers continue from the last stored timestamp.
    let mut latest = call.sent_at;
    let mut sender_clock = None;
    for (index, driver) in cluster.drivers().iter().enumerate() {
        let is_sender = index == call.driver && driver.incarnation == call.incarnation;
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
        let first = format!("no driver's clock had passed {}", format_clock(latest));
        let second = format!("{} {action}", Process::Driver(call.driver));
        check_failed(Invariant::PhysicalTime, group, first, second)
    };
    counts.count(Invariant::PhysicalTime);
    // One millisecond more is allowed, because the logical counter of a hybrid timestamp can
    // overflow into the next millisecond.
    if write.time.time() > latest + MILLISECOND {
        return fail(
            None,
            format!("wrote a batch of {}", format_time(write.time)),
        );
    }
    // The batch's timestamp must also be at most the maximum skew ahead of the clock of the driver
    // that sends it. Nodes judge their leases by that clock, so with a later timestamp they would
    // still be serving when the next driver has ended its wait for these leases.
    if let Some(clock) = sender_clock
        && cluster.scenario().rules().waits_for_lost_leases
        && write.time.time() > clock + longest.max_skew + MILLISECOND
    {
        let sender = Process::Driver(call.driver);
        let first = format!("the clock of {sender} showed {}", format_clock(clock));
        let second = format!("it wrote a batch of {}", format_time(write.time));
        return check_failed(Invariant::PhysicalTime, None, first, second);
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
