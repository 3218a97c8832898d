//! [`Assumptions`]: finds the assumptions of the safety argument that a run breaks.
//!
//! docs/ARCHITECTURE.md lists them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use leasehold_driver::messages::{DriverEvent, Input, RequestId};
use leasehold_format::model::time::{ClusterTime, DurationExt, MAX_DRIFT_PPM, SignedDuration};
use leasehold_metadata::catalog::duration::duration_text;
use leasehold_metadata::catalog::timings::Waits;
use leasehold_metadata::records::request::StoreReply::{Committed, Written};
use leasehold_scenario::assumptions::{may_hide_freeze, may_lose_cluster_time, may_lose_timings};
use leasehold_scenario::{Action, Operation};

use crate::check::Budgets;
use crate::cluster::Cluster;
use crate::cluster::event::{ClusterEvent, Event};

/// The index of a driver, how often it has restarted, and the id of its request.
type ReplyId = (usize, u64, RequestId);

/// Follows the clocks, the operations and the replies of the store in one run.
#[derive(Debug, Default)]
pub struct Assumptions {
    /// The offsets of the clocks on which leases have expired.
    offsets: Option<OffsetRange>,
    max_skew: Duration,
    drift_ppm: u64,
    /// The operations that were executed. One that repeats is listed once.
    operations: Vec<Operation>,
    /// The acknowledgements that the store has sent, and that no driver has handled yet.
    open_replies: BTreeSet<ReplyId>,
    /// The acknowledgements that were still open at the start of a restore.
    late_replies: BTreeMap<ReplyId, Restore>,
    /// Describes the first restore that was too short.
    fast_restore: Option<String>,
    /// Until this time, a restored store must lose no more writes.
    no_loss_until: ClusterTime,
    has_second_loss: bool,
    has_hidden_freeze: bool,
    has_lost_timings: bool,
    has_lost_cluster_time: bool,
    is_latency_unsteady: bool,
}

/// The lowest and the highest offset of several clocks.
#[derive(Clone, Copy, Debug)]
struct OffsetRange {
    min: SignedDuration,
    max: SignedDuration,
}

#[derive(Clone, Copy, Debug)]
struct Restore {
    began_at: ClusterTime,
    downtime: Duration,
    takeover: Duration,
    /// The longest freeze that a driver would not notice. Zero if no driver is frozen before the
    /// store is back.
    hidden_freeze: Duration,
}

impl Assumptions {
    /// Describes each assumption that the run has broken.
    pub fn broken(&self) -> Vec<String> {
        let mut broken = Vec::new();
        let spread = self.offsets.map_or(Duration::ZERO, |range| {
            (range.max - range.min).unsigned_abs().floor_millis()
        });
        if spread > self.max_skew {
            broken.push(format!(
                "clocks differ by {}, more than max-skew = {}",
                duration_text(spread),
                duration_text(self.max_skew)
            ));
        }
        if self.drift_ppm > MAX_DRIFT_PPM {
            broken.push(format!(
                "clock-drift = {} is more than {MAX_DRIFT_PPM} ppm",
                self.drift_ppm
            ));
        }
        if self.has_hidden_freeze {
            broken.push("the wall clock of a frozen machine is changed".to_owned());
        }
        broken.extend(self.fast_restore.clone());
        if self.has_second_loss {
            broken.push(
                "a restored store loses writes again within three times the wait for lost leases"
                    .to_owned(),
            );
        }
        if self.has_lost_timings {
            broken.push("a driver may run on a store that has lost longer timings".to_owned());
        }
        if self.has_lost_cluster_time {
            broken.push("the store loses writes while a driver's clock may be behind".to_owned());
        }
        if self.is_latency_unsteady {
            broken.push(
                "the latency of store calls varies by more than the takeover time allows"
                    .to_owned(),
            );
        }
        broken
    }

    /// Takes an event that the cluster has reported.
    pub fn on_cluster_event(&mut self, cluster: &Cluster, event: &ClusterEvent) {
        match event {
            ClusterEvent::OperationExecuted(operation) => self.on_operation(cluster, operation),
            ClusterEvent::Driver(_, DriverEvent::Active { .. }) => {
                self.is_latency_unsteady = !Budgets::of(cluster.first_scenario()).is_latency_steady;
            }
            _ => {}
        }
    }

    fn on_operation(&mut self, cluster: &Cluster, operation: &Operation) {
        let scenario = cluster.scenario();
        for earlier in &self.operations {
            self.has_lost_timings |=
                earlier.action == Action::ScaleTimings && may_lose_timings([earlier, operation]);
            // Unlike a freeze, setting the clocks back can also take them behind an earlier loss.
            self.has_lost_cluster_time |= may_lose_cluster_time(earlier, operation)
                || (operation.action == Action::WrongClock
                    && may_lose_cluster_time(operation, earlier));
        }
        if !self.operations.contains(operation) {
            self.operations.push(operation.clone());
            let names = scenario.all_process_names();
            let mut others = scenario.operations.iter();
            self.has_hidden_freeze |= others.any(|other| may_hide_freeze(operation, other, &names));
        }
        if matches!(
            operation.action,
            Action::RestoreStore | Action::DeleteKeys | Action::DamageKey
        ) {
            self.has_second_loss |= cluster.now() < self.no_loss_until;
        }
        if operation.action == Action::RestoreStore && cluster.drivers().len() > 1 {
            let wait = Waits::of(scenario.timings).expiry();
            self.no_loss_until = cluster.now() + operation.down() + 3 * wait;
            // During a change of the timings, a driver may still use the earlier ones.
            let running = cluster.drivers().iter().flat_map(|driver| &driver.running);
            let takeover = running
                .map(|driver| driver.placement().timings().takeover)
                .fold(scenario.timings.takeover, Duration::max);
            let back_after = (cluster.now() - cluster.started_at()) + operation.down();
            let mut others = scenario.operations.iter();
            let may_be_frozen =
                others.any(|other| other.action == Action::FreezeDriver && other.at < back_after);
            let hidden_freeze = if may_be_frozen {
                scenario.timings.max_skew
            } else {
                Duration::ZERO
            };
            let restore = Restore {
                began_at: cluster.now(),
                downtime: operation.down(),
                takeover,
                hidden_freeze,
            };
            self.check_restore(restore, scenario.network.max_request());
            for reply in std::mem::take(&mut self.open_replies) {
                self.late_replies.insert(reply, restore);
            }
        }
    }

    /// Compares a restore with the time that a reply has taken or can take.
    fn check_restore(&mut self, restore: Restore, reply: Duration) {
        let needed = restore.takeover + reply + restore.hidden_freeze;
        if restore.downtime >= needed || self.fast_restore.is_some() {
            return;
        }
        let mut text = format!(
            "a restored store is offline for {}, less than takeover = {} plus its slowest reply of {}",
            duration_text(restore.downtime),
            duration_text(restore.takeover),
            duration_text(reply.ceil_millis())
        );
        if !restore.hidden_freeze.is_zero() {
            let skew = duration_text(restore.hidden_freeze);
            text += &format!(", plus max-skew = {skew} for a frozen driver");
        }
        self.fast_restore = Some(text);
    }

    pub(crate) fn before_event(&mut self, cluster: &Cluster, event: &Event) {
        match event {
            Event::Replied {
                call,
                reply: Committed(_) | Written { .. },
                ..
            } => {
                let reply = (call.driver, call.generation, call.id);
                self.late_replies.remove(&reply);
                self.open_replies.insert(reply);
            }
            Event::Driver {
                index,
                generation,
                input: Input::Reply(id, Committed(_) | Written { .. }),
            } => {
                let reply = (*index, *generation, *id);
                self.open_replies.remove(&reply);
                if let Some(restore) = self.late_replies.remove(&reply) {
                    self.check_restore(restore, cluster.now() - restore.began_at);
                }
            }
            _ => {}
        }
    }

    /// Looks at the clocks of the cluster.
    pub fn after_step(&mut self, cluster: &Cluster) {
        let now = cluster.now();
        let scenario = cluster.scenario();
        self.max_skew = scenario.timings.max_skew;
        self.drift_ppm = scenario.clocks.drift_ppm;

        // A freeze puts cluster time behind without breaking an assumption.
        let has_freeze = scenario.has_any(&[Action::FreezeDriver]);
        let active = cluster.drivers().iter().filter(|driver| driver.is_active());
        let drivers = active.filter_map(|driver| {
            if has_freeze {
                Some(driver.clock.ahead(now))
            } else {
                Some(driver.cluster_time(now)?.signed_duration_since(now))
            }
        });
        let watchers = cluster.nodes().iter().filter(|node| !node.uses_push());
        for offset in drivers.chain(watchers.map(|node| node.clock.ahead(now))) {
            let range = self.offsets.get_or_insert(OffsetRange {
                min: offset,
                max: offset,
            });
            range.min = range.min.min(offset);
            range.max = range.max.max(offset);
        }
    }
}
