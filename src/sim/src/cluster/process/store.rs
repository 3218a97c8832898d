//! The simulated store process. It serves requests one after the other, syncs, and can crash.
//!
//! The stored data is elsewhere: the caller of the [`Cluster`](crate::cluster::Cluster) executes
//! the requests.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use leasehold_driver::messages::Input;
use leasehold_driver::store_call::{CallId, StoreCall};
use leasehold_format::model::time::ClusterTime;
use leasehold_injected_bugs::inject;
use leasehold_metadata::records::request::{StoreReply, StoreRequest};
use leasehold_metadata::records::watch::WatchedRevision;
use leasehold_metastorage::store::Revision;
use leasehold_scenario::{Action, Process};
use rand::RngExt;

use crate::cluster::context::Context;
use crate::cluster::event::{ClusterOutput, Event, WatchedBatch};
use crate::cluster::network::Network;
use crate::cluster::process::Mailbox;

#[derive(Debug, Default)]
pub(crate) struct StoreProcess {
    /// Number of crashes so far.
    incarnation: u64,
    is_down: bool,
    /// When the last crash ends.
    up_at: ClusterTime,
    /// Time at which all accepted requests have been served.
    busy_until: ClusterTime,
    durable_revision: Revision,
    /// Time at which the last change of the cluster record is durable.
    record_durable_at: ClusterTime,
    compacted_revision: Revision,
    /// When revisions became durable, oldest first. Kept only if the scenario restores a backup.
    synced: VecDeque<(ClusterTime, Revision)>,
    /// Revisions of the changes of the epoch, ascending.
    epochs: Vec<Revision>,
    /// The last batch that watchers were sent.
    latest: Option<WatchedBatch>,
    pub mailbox: Mailbox,
    pub faults: ActiveFaults,
    /// Number of takeovers, heartbeats and batches whose outcome was lost so far.
    pub dropped_acks: u64,
}

/// Faults of the store, other than a pause or a crash.
#[derive(Debug, Default)]
pub(crate) struct ActiveFaults {
    /// Extra time for each request.
    pub delay: Duration,
    /// When that delay ends.
    pub delay_until: ClusterTime,
    /// Writes fail until this time.
    pub full_until: ClusterTime,
    /// For each kind, the number of writes whose outcome is still to be lost.
    pub acks_to_drop: BTreeMap<WriteKind, u32>,
    /// Number of reads that are still to be corrupted.
    pub corrupt_reads: u32,
}

/// The writes whose outcome a driver needs to know.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum WriteKind {
    Takeover,
    Heartbeat,
    Batch,
    Record,
    Outage,
}

impl WriteKind {
    const ALL: [Self; 5] = [
        Self::Takeover,
        Self::Heartbeat,
        Self::Batch,
        Self::Record,
        Self::Outage,
    ];

    fn of(request: &StoreRequest) -> Option<Self> {
        match request {
            StoreRequest::TakeEpoch { .. } => Some(Self::Takeover),
            StoreRequest::Heartbeat { .. } => Some(Self::Heartbeat),
            StoreRequest::Write(_) | StoreRequest::DeleteRemains(_) => Some(Self::Batch),
            StoreRequest::SwapRecord(_) => Some(Self::Record),
            StoreRequest::WriteOutages { .. } => Some(Self::Outage),
            _ => None,
        }
    }
}

impl ActiveFaults {
    /// Loses the outcome of `count` more batches, and of the next `count` writes of each other
    /// kind. Most of those are rare, so their counts would pile up under a fault that repeats.
    pub(crate) fn drop_acks(&mut self, count: u32) {
        for kind in WriteKind::ALL {
            let left = self.acks_to_drop.entry(kind).or_default();
            *left = match kind {
                WriteKind::Batch => count.saturating_add(*left),
                _ => count.max(*left),
            };
        }
    }

    /// Whether a fault still waits for a read or a batch. The rarer kinds of writes don't count,
    /// because they may never come.
    pub(crate) fn is_armed(&self) -> bool {
        let batches = self.acks_to_drop.get(&WriteKind::Batch);
        self.corrupt_reads > 0 || batches.is_some_and(|left| *left > 0)
    }
}

impl StoreProcess {
    pub(crate) fn is_up(&self) -> bool {
        !self.is_down
    }

    /// Whether the store has not crashed since it had this incarnation.
    pub(crate) fn is_incarnation(&self, incarnation: u64) -> bool {
        self.incarnation == incarnation
    }

    pub(crate) fn busy_until(&self) -> ClusterTime {
        self.busy_until
    }

    pub(crate) fn epoch(&self) -> Revision {
        self.epochs.last().copied().unwrap_or(0)
    }

    pub(crate) fn compacted_revision(&self) -> Revision {
        self.compacted_revision
    }

    /// The last batch that watchers were sent.
    pub(crate) fn latest(&self) -> Option<&WatchedBatch> {
        self.latest.as_ref()
    }

    /// Whether it would accept a write now.
    pub(crate) fn accepts_writes(&self, now: ClusterTime) -> bool {
        self.is_up() && !self.mailbox.is_paused() && now >= self.faults.full_until
    }

    /// The time that a fault adds to each request.
    pub(crate) fn injected_delay(&self, now: ClusterTime) -> Duration {
        let delay = self.faults.delay;
        if now < self.faults.delay_until {
            delay
        } else {
            Duration::ZERO
        }
    }

    /// Whether the store is up and has served all accepted requests.
    pub(crate) fn is_idle(&self, now: ClusterTime) -> bool {
        self.is_up() && !self.mailbox.is_paused() && self.busy_until <= now
    }

    /// A request arrives. The caller of the cluster executes it unless a fault prevents that.
    pub(crate) fn on_request(&mut self, ctx: &mut Context, mut call: StoreCall) {
        if self.is_down {
            // As after an election in etcd: the client finds that a write is lost when a later one
            // gets a reply.
            if matches!(call.request, StoreRequest::Write(_)) {
                let lost = Event::Replied {
                    incarnation: self.incarnation,
                    call: call.call_id(),
                    reply: connection_lost(),
                };
                ctx.schedule(self.up_at, lost);
            }
            return;
        }
        let is_batch = matches!(call.request, StoreRequest::Write(_));
        let is_write = is_batch
            || matches!(
                call.request,
                StoreRequest::Heartbeat { .. }
                    | StoreRequest::TakeEpoch { .. }
                    | StoreRequest::Probe
                    | StoreRequest::SwapRecord(_)
                    | StoreRequest::WriteOutages { .. }
            );
        let latency = ctx.scenario.network.store_latency;
        if is_write && ctx.now < self.faults.full_until {
            let reply = StoreReply::Unavailable("no space is left".to_owned());
            self.complete(ctx, latency, call.call_id(), reply);
            return;
        }
        if let Some(kind) = WriteKind::of(&call.request)
            && let Some(left @ 1..) = self.faults.acks_to_drop.get_mut(&kind)
        {
            *left -= 1;
            if !matches!(kind, WriteKind::Record | WriteKind::Outage) {
                self.dropped_acks += 1;
            }
            call.is_ack_dropped = true;
            let is_request_lost = ctx.rng.random::<bool>();
            if is_request_lost {
                self.complete(ctx, latency, call.call_id(), connection_lost());
                return;
            }
        }
        let is_read = is_batch || matches!(call.request, StoreRequest::Read);
        if is_read && self.faults.corrupt_reads > 0 {
            self.faults.corrupt_reads -= 1;
            call.corruption_seed = Some(ctx.rng.random());
        }
        ctx.outputs.push(ClusterOutput::Store(call));
    }

    /// Takes the reply to an executed request. Returns when the request is durable, which is when
    /// the reply is sent.
    pub(crate) fn complete(
        &mut self,
        ctx: &mut Context,
        duration: Duration,
        call: CallId,
        reply: StoreReply,
    ) -> ClusterTime {
        let revision = match &reply {
            StoreReply::Committed(revision) if call.compact_revision.is_none() => Some(*revision),
            StoreReply::Written { revision, .. } => Some(*revision),
            _ => None,
        };
        let done = match reply {
            // Polls and the writes of leases don't wait for each other.
            StoreReply::Record(_) | StoreReply::Outages(None) => self
                .record_durable_at
                .max(ctx.now + duration + self.injected_delay(ctx.now)),
            _ => self.occupy(ctx, duration, revision),
        };
        if call.is_record_swap {
            self.record_durable_at = done;
        }
        let sent_at = done;
        inject!(AckBeforeFlush, let sent_at = ctx.now);
        let replied = Event::Replied {
            incarnation: self.incarnation,
            call,
            reply: if call.is_ack_dropped {
                connection_lost()
            } else {
                reply
            },
        };
        ctx.schedule(sent_at, replied);
        done
    }

    /// Keeps the store busy for a duration, after which `revision` is durable. Returns when that
    /// is.
    pub(crate) fn occupy(
        &mut self,
        ctx: &mut Context,
        duration: Duration,
        revision: Option<Revision>,
    ) -> ClusterTime {
        let delay = self.injected_delay(ctx.now);
        self.busy_until = self.busy_until.max(ctx.now + duration + delay);
        if let Some(revision) = revision {
            let synced = Event::Synced {
                incarnation: self.incarnation,
                revision,
            };
            ctx.schedule(self.busy_until, synced);
        }
        self.busy_until
    }

    /// Schedules when watchers are sent a revision.
    pub(crate) fn schedule_watch_event(
        &self,
        ctx: &mut Context,
        at: ClusterTime,
        event: &WatchedRevision,
    ) {
        let sent = Event::WatchSent {
            incarnation: self.incarnation,
            event: Box::new(event.clone()),
        };
        ctx.schedule(at.max(ctx.now), sent);
    }

    /// All revisions up to this one are durable.
    pub(crate) fn on_sync(&mut self, ctx: &Context, revision: Revision) {
        self.durable_revision = self.durable_revision.max(revision);
        if ctx
            .scenario
            .operations
            .iter()
            .any(|operation| operation.action == Action::RestoreStore)
        {
            self.synced.push_back((ctx.now, self.durable_revision));
            while self
                .synced
                .front()
                .is_some_and(|(_, revision)| *revision < self.compacted_revision)
            {
                self.synced.pop_front();
            }
        }
    }

    /// Sends a reply to its driver.
    pub(crate) fn on_reply(
        &mut self,
        ctx: &mut Context,
        network: &mut Network,
        call: CallId,
        reply: StoreReply,
    ) {
        if let (Some(revision), StoreReply::Committed(_)) = (call.compact_revision, &reply) {
            self.compacted_revision = self.compacted_revision.max(revision);
        }
        let event = Event::Driver {
            index: call.driver,
            generation: call.generation,
            input: Input::Reply(call.id, reply),
        };
        network.send(ctx, Process::Store, Process::Driver(call.driver), event);
    }

    /// Takes note of a revision that watchers are sent now. Returns its batch, if it has one.
    pub(crate) fn on_watch(&mut self, event: &WatchedRevision) -> Option<WatchedBatch> {
        self.durable_revision = self.durable_revision.max(event.revision);
        if event.is_new_epoch {
            self.epochs.push(event.revision);
        }
        let batch = WatchedBatch {
            update: event.update.clone()?,
        };
        self.latest = Some(batch.clone());
        Some(batch)
    }

    /// Crashes. Revisions that are not durable are lost, and so are all pending replies.
    pub(crate) fn crash(&mut self, ctx: &mut Context, downtime: Duration) {
        if !self.is_down {
            self.incarnation += 1;
            self.is_down = true;
            self.up_at = ctx.now + downtime;
            self.busy_until = ClusterTime::ZERO;
            self.record_durable_at = ClusterTime::ZERO;
            self.mailbox = Mailbox::default();
            let crashed = ClusterOutput::StoreCrashed(self.durable_revision);
            ctx.outputs.push(crashed);
            ctx.schedule(ctx.now + downtime, Event::StoreUp);
        }
    }

    /// Stops, and comes back with the state of an earlier time, but not with one that is compacted.
    pub(crate) fn restore(&mut self, ctx: &mut Context, age: Duration, downtime: Duration) {
        if self.is_down {
            return;
        }
        self.crash(ctx, downtime);
        self.synced.retain(|(at, _)| *at + age <= ctx.now);
        let revision = self.synced.back().map_or(0, |(_, revision)| *revision);
        self.durable_revision = revision
            .max(self.compacted_revision)
            .min(self.durable_revision);
        self.epochs
            .retain(|revision| *revision <= self.durable_revision);
        ctx.outputs
            .push(ClusterOutput::RestoreStore(self.durable_revision));
    }

    /// Restarts after a crash. Returns whether it was down.
    pub(crate) fn start(&mut self) -> bool {
        std::mem::take(&mut self.is_down)
    }

    /// Compacts the history up to the last durable revision.
    pub(crate) fn compact(&mut self, ctx: &mut Context) {
        if self.is_up() && self.durable_revision > self.compacted_revision {
            self.compacted_revision = self.durable_revision;
            ctx.outputs
                .push(ClusterOutput::Compact(self.durable_revision));
        }
    }
}

fn connection_lost() -> StoreReply {
    StoreReply::Unknown("the connection was lost".to_owned())
}
