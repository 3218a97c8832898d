//! The rule for a store that may have lost writes.
//!
//! A store that was restored from a backup, or whose keys were deleted, has lost leases under which nodes still serve. It can
//! also accept an old write that prolongs a lease which was replaced meanwhile. A driver can see neither in the store. So
//! whenever it can't be sure that it knows every write, it begins a new **term**. Each batch for a node names its term.
//! Unlike the epoch, a term is not stored, and one epoch can have many terms.
//!
//! 1. **A node takes into another term only the leases that it is serving.** These have had no successor. It does not serve
//!    the other accepted leases of that batch, which are *stale*, and asks for new ones (`node/stale.rs`).
//! 2. **A driver begins a term with a wait**, in which it prolongs leases, but publishes no new one. The wait ends when all
//!    nodes have confirmed a batch of this term, or when the lease interval and twice the maximum skew have passed. It never
//!    ends before a lost lease that a node has reported has expired.
//!
//! New leases are granted and offered during the wait, but granted again if they start before the end of a lease that may be
//! lost. So fencing tokens still grow.
//!
//! tests/lost_writes_model.rs checks the rule exhaustively. docs/OPERATIONS.md lists what it assumes.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::driver::messages::DriverEvent;
use crate::model::hlc::HybridTimestamp;
use crate::model::ids::NodeName;
use crate::model::lease::AppliedLeases;
use crate::model::timings::Timings;

/// Number of gaps in the store's replies that may restart one wait.
const MAX_RESTARTS: u32 = 2;

/// The processes of a cluster, whether they are up or not.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Members {
    /// Names of the nodes.
    pub nodes: Arc<[NodeName]>,
    /// Number of nodes. It is above that of the names if nodes may exist whose names are not known.
    pub node_count: usize,
    /// The names of the nodes that were removed. The active driver refuses them.
    pub removed: Arc<[NodeName]>,
    /// How often a node was removed. With `node_count` it gives the number of additions, which never decreases.
    pub removals: usize,
    /// Whether other drivers may use the store.
    pub has_other_drivers: bool,
    /// The [`wait_ms`](Self::wait_ms) of timings that the cluster had before, or that other drivers have.
    pub min_wait_ms: u64,
}

impl Members {
    /// Length of the wait, milliseconds. After it, each lease that was stored before it has expired on every clock.
    pub const fn wait_ms(timings: &Timings) -> u64 {
        timings.lease_interval_ms + 2 * timings.max_skew_ms + 1
    }
}

/// Decides which accepted leases may be published. `now` is the driver's monotonic clock in milliseconds, `time` its hybrid clock.
#[derive(Debug, Default)]
pub(crate) struct LostLeases {
    /// `None` if the store is trusted never to lose a write. Then there is no wait.
    pub members: Option<Members>,
    /// The time at which the term began, packed.
    pub term: u64,
    /// When the last request was sent that has confirmed this driver's epoch, on the monotonic clock.
    epoch_requested_at: u64,
    /// When its reply arrived.
    epoch_confirmed_at: u64,
    /// The latest expiration of the leases that this driver has known in earlier terms.
    last_known_expiration: Option<HybridTimestamp>,
    /// Whether all nodes that have reported so far watch the store. `None` before the first report.
    do_all_nodes_watch: Option<bool>,
    wait: Option<Wait>,
    /// A lease that is lost may have lasted until this time.
    held_until: Option<HybridTimestamp>,
}

#[derive(Debug)]
struct Wait {
    /// Lost batches were written before this time, on the driver's clock.
    since: HybridTimestamp,
    /// The same on every clock.
    since_on_all_clocks: HybridTimestamp,
    /// End of the wait on the monotonic clock.
    ends_at: u64,
    /// Times of the batches that the driver has written since.
    batches: Vec<HybridTimestamp>,
    confirmed: BTreeSet<NodeName>,
    /// How often the wait has begun again after a gap in the store's replies.
    restarts: u32,
    /// When the first of these gaps ended, and the time from then until the end of the last.
    restarted: Option<(u64, u64)>,
    /// Whether [`LostLeases::take_warning`] has returned its event.
    is_reported: bool,
}

impl Wait {
    fn is_confirmed_by_all(&self, members: &Members) -> bool {
        self.confirmed.len() >= members.node_count
            && (members.nodes.iter()).all(|node| self.confirmed.contains(node))
    }
}

impl LostLeases {
    /// Begins a term and its wait. `time` reads the driver's clock.
    pub fn begin(&mut self, now: u64, time: impl FnOnce() -> HybridTimestamp, timings: &Timings) {
        let Some(members) = &self.members else { return };
        let time = time();
        (self.term, self.held_until) = (time.packed(), Some(time));
        // Known leases last longer than the wait if the lease interval was shortened.
        let known_ms = self.last_known_expiration.map_or(0, |it| {
            (it.physical() + timings.max_skew_ms + 1).saturating_sub(time.physical())
        });
        self.wait = Some(Wait {
            since: time,
            since_on_all_clocks: time.plus_millis(timings.max_skew_ms + 1),
            ends_at: now
                + Members::wait_ms(timings)
                    .max(members.min_wait_ms)
                    .max(known_ms),
            batches: Vec::new(),
            confirmed: BTreeSet::new(),
            restarts: self.wait.as_ref().map_or(0, |it| it.restarts),
            restarted: self.wait.as_ref().and_then(|it| it.restarted),
            is_reported: false,
        });
    }

    /// Ends the wait without a result, because the driver is no longer active. Its leases last until `last_expiration`.
    pub fn cancel(&mut self, last_expiration: Option<HybridTimestamp>) {
        self.last_known_expiration = self.last_known_expiration.max(last_expiration);
        (self.wait, self.held_until) = (None, None);
    }

    /// Whether the store has not confirmed the epoch for the takeover time. Another driver may have been active
    /// meanwhile, and the store may have lost its takeover.
    pub fn is_epoch_doubtful(&self, now: u64, timings: &Timings) -> bool {
        (self.members.as_ref()).is_some_and(|members| members.has_other_drivers)
            && now >= self.epoch_confirmed_at + timings.takeover_ms
    }

    /// Records a request that has confirmed the epoch. Returns whether the epoch was doubtful since the previous one. Replies can be
    /// held back, so the time between the requests counts too.
    pub fn confirm_epoch(&mut self, sent_at: u64, now: u64, timings: &Timings) -> bool {
        let between_requests = sent_at.saturating_sub(self.epoch_requested_at);
        let was_doubtful =
            self.is_epoch_doubtful(now.max(self.epoch_confirmed_at + between_requests), timings);
        self.epoch_requested_at += between_requests;
        self.epoch_confirmed_at = now;
        if let Some(wait) = self.wait.as_mut().filter(|_| was_doubtful) {
            let first = wait.restarted.map_or(now, |(first, _)| first);
            wait.restarted = Some((first, now - first));
            wait.restarts = wait.restarts.saturating_add(1);
        }
        was_doubtful
    }

    /// Whether lost replies restart the wait so often that this driver may never publish a lease.
    /// The end of a single outage can restart it several times too, but within a short time.
    pub fn is_wait_repeated(&self, timings: &Timings) -> bool {
        self.wait.as_ref().is_some_and(|it| {
            it.restarts > MAX_RESTARTS
                && it
                    .restarted
                    .is_some_and(|(_, span)| span >= timings.lease_interval_ms)
        })
    }

    /// Whether no lease may be published.
    pub fn is_waiting(&self) -> bool {
        self.wait.is_some()
    }

    /// Whether a lease with this start must be granted again, because it could overlap a lost one.
    pub fn is_too_early(&self, start: HybridTimestamp) -> bool {
        !self.is_waiting() && Some(start) <= self.held_until
    }

    /// Records the time of a batch that the driver writes.
    pub fn record_batch(&mut self, time: HybridTimestamp) {
        if let Some(wait) = &mut self.wait {
            wait.batches.push(time);
        }
    }

    /// Whether a batch of this time would be the first that all nodes can confirm.
    pub fn needs_batch(&self, time: HybridTimestamp) -> bool {
        self.wait.as_ref().is_some_and(|wait| {
            // Nodes that watch the store can confirm any batch.
            (wait.batches.is_empty() || self.do_all_nodes_watch != Some(true))
                && time >= wait.since_on_all_clocks
                && wait.batches.last() < Some(&wait.since_on_all_clocks)
        })
    }

    /// Records a node's report. Returns whether it is the node's first confirmation.
    pub fn record_report(
        &mut self,
        node: &NodeName,
        leases: &AppliedLeases,
        max_skew_ms: u64,
    ) -> bool {
        *self.do_all_nodes_watch.get_or_insert(true) &= leases.is_from_watch;
        let (Some(wait), Some(time)) = (&mut self.wait, leases.batch_time) else {
            return false;
        };
        let held_until = leases
            .held_until
            .map(|time| time.plus_millis(max_skew_ms + 1));
        self.held_until = self.held_until.max(held_until);
        // A lost batch may still be on its way from another driver. The node ignores it only if its time is earlier.
        let excludes_lost_batches = leases.is_from_watch || time >= wait.since_on_all_clocks;
        if !excludes_lost_batches || !wait.batches.contains(&time) {
            return false;
        }
        wait.confirmed.insert(node.clone())
    }

    /// Ends the wait if no lost lease can be valid any more. Returns whether it has.
    pub fn end_if_safe(&mut self, now: u64, time: impl FnOnce() -> HybridTimestamp) -> bool {
        let (Some(wait), Some(members)) = (&self.wait, &self.members) else {
            return false;
        };
        let time = time();
        if Some(time) <= self.held_until {
            return false;
        }
        if !wait.is_confirmed_by_all(members) {
            if now < wait.ends_at {
                return false;
            }
            self.held_until = Some(time);
        }
        self.wait = None;
        true
    }

    /// An event with the known nodes that have not confirmed. Returns it once in each wait, when the nodes have had the
    /// takeover time to confirm, unless all have.
    pub fn take_warning(
        &mut self,
        now: u64,
        time: HybridTimestamp,
        timings: &Timings,
    ) -> Option<DriverEvent> {
        let members = self.members.as_ref()?;
        let wait = self.wait.as_mut().filter(|wait| !wait.is_reported)?;
        wait.is_reported =
            time.after(wait.since, timings.takeover_ms) && !wait.is_confirmed_by_all(members);
        let is_missing = |node: &&NodeName| !wait.confirmed.contains(*node);
        wait.is_reported.then(|| DriverEvent::WaitingForNodes {
            nodes: members.nodes.iter().filter(is_missing).cloned().collect(),
            remaining_ms: wait.ends_at.saturating_sub(now),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unconfirmed_wait_lasts_the_lease_interval_and_twice_the_skew() {
        let members = Members {
            nodes: ["node1".into()].into(),
            node_count: 1,
            removed: [].into(),
            removals: 0,
            has_other_drivers: true,
            min_wait_ms: 0,
        };
        let mut lost = LostLeases {
            members: Some(members),
            ..LostLeases::default()
        };
        let time = |ms| HybridTimestamp::MIN.plus_millis(ms);
        lost.begin(0, || time(0), &Timings::default());
        assert!(!lost.end_if_safe(6_000, || time(6_000)));
        assert!(lost.end_if_safe(6_001, || time(6_001)));
        assert!(lost.is_too_early(time(6_001)) && !lost.is_too_early(time(6_002)));
    }
}
