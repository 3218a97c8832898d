//! The store as a simulated process. It decides when each request of a driver is durable and
//! answered, and it injects the faults of the store: crashes, restores from a backup, a full disk,
//! lost acknowledgements and corrupted reads. Requests can overlap, but writes become durable in
//! the order of their arrival.
//!
//! This process holds no keys or values. [`StoreProcess::on_request`] passes each request on to the
//! caller of the [`Cluster`](crate::cluster::Cluster), which executes it on the stored data and
//! hands the reply to [`StoreProcess::complete`].

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use leasehold_driver::messages::{Input, Reconnects};
use leasehold_driver::store_call::{CallId, StoreCall};
use leasehold_format::model::diff::LeaseUpdate;
use leasehold_format::model::time::ClusterTime;
use leasehold_injected_bugs::inject;
use leasehold_metadata::records::request::{StoreReply, StoreRequest};
use leasehold_metadata::records::watch::WatchedRevision;
use leasehold_metastorage::store::Revision;
use leasehold_scenario::{Action, Process};
use rand::RngExt;

use crate::cluster::context::Context;
use crate::cluster::event::{ClusterOutput, Event};
use crate::cluster::network::Network;
use crate::cluster::process::Mailbox;

/// Simulates how long the store takes for each request, and which faults hit it. The keys and
/// values are not here, but in a real store that belongs to [`Simulation`](crate::Simulation) or to
/// `leasehold run`.
#[derive(Debug, Default)]
pub(crate) struct StoreProcess {
    /// How often the store has crashed. The store's events in the queue, such as replies, carry
    /// this number, so that those from before a crash can be dropped.
    pub incarnation: u64,
    is_down: bool,
    /// When the store starts again after its most recent crash.
    up_at: ClusterTime,
    /// When the store will have finished all requests that it has received so far.
    pub busy_until: ClusterTime,
    durable_revision: Revision,
    /// When the most recent write of the cluster record is durable. A read of the cluster record
    /// is not answered before then.
    record_durable_at: ClusterTime,
    pub compacted_revision: Revision,
    /// The time at which each revision became durable, oldest first. A restore looks up here which
    /// revision a backup of a given age contains. The list stays empty in a scenario without a
    /// restore.
    synced: VecDeque<(ClusterTime, Revision)>,
    /// The revisions at which a driver began a new epoch, in ascending order. The old ones are
    /// kept because a restore can bring an earlier epoch back.
    epochs: Vec<Revision>,
    /// The newest batch that the store has sent to the processes that watch it.
    pub latest: Option<Arc<LeaseUpdate>>,
    pub mailbox: Mailbox,
    pub faults: ActiveFaults,
    /// How many acknowledgements the fault `drop-ack` has lost so far, counting only those for
    /// takeovers, heartbeats and batches. When this count grows, the checker gives the driver
    /// extra time to repeat its write.
    pub dropped_acks: u64,
}

/// The injected faults that affect a running store. Pauses and crashes are tracked in
/// [`StoreProcess`] itself.
#[derive(Debug, Default)]
pub(crate) struct ActiveFaults {
    /// The time that the fault `slow-store` adds to each request.
    pub delay: Duration,
    /// When the fault `slow-store` ends, so that `delay` stops counting.
    pub delay_until: ClusterTime,
    /// When the fault `fill-store` ends. Until then, the store refuses writes because it has no
    /// space.
    pub full_until: ClusterTime,
    /// For each kind of write, how many more replies the fault `drop-ack` will replace with
    /// "connection lost".
    pub acks_to_drop: BTreeMap<WriteKind, u32>,
    /// How many more times the fault `corrupt-reads` will damage leases that leave the store. It
    /// hits both the replies to reads, and the new batches that the store sends to the processes
    /// that watch it.
    pub corrupt_reads: u32,
}

/// The kinds of writes whose acknowledgement the fault `drop-ack` can lose. Each kind has its own
/// count, so that frequent heartbeats can't use up the fault before a rarer write arrives.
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
    /// Starts a `drop-ack` fault, which loses the acknowledgements of the next `count` writes of
    /// each kind.
    ///
    /// If an earlier `drop-ack` is not used up yet, `count` is added to the remaining number of
    /// batches. For the other kinds, the larger of the two numbers is kept: most of these writes
    /// are rare, so a sum would grow without limit.
    pub(crate) fn drop_acks(&mut self, count: u32) {
        for kind in WriteKind::ALL {
            let left = self.acks_to_drop.entry(kind).or_default();
            *left = match kind {
                WriteKind::Batch => count.saturating_add(*left),
                _ => count.max(*left),
            };
        }
    }

    /// Whether a fault is still waiting to strike: `corrupt-reads` for a read, or `drop-ack` for
    /// the write of a batch. A `drop-ack` that only waits for other writes, such as a takeover,
    /// does not count, because those may never happen.
    pub(crate) fn is_armed(&self) -> bool {
        let batches = self.acks_to_drop.get(&WriteKind::Batch);
        self.corrupt_reads > 0 || batches.is_some_and(|left| *left > 0)
    }
}

impl StoreProcess {
    pub(crate) fn is_up(&self) -> bool {
        !self.is_down
    }

    pub(crate) fn epoch(&self) -> Revision {
        self.epochs.last().copied().unwrap_or(0)
    }

    /// Whether the store is up, not stalled and not full.
    pub(crate) fn accepts_writes(&self, now: ClusterTime) -> bool {
        self.is_up() && !self.mailbox.is_paused() && now >= self.faults.full_until
    }

    /// The time that the fault `slow-store` adds to a request that arrives at `now`.
    pub(crate) fn injected_delay(&self, now: ClusterTime) -> Duration {
        if now < self.faults.delay_until {
            self.faults.delay
        } else {
            Duration::ZERO
        }
    }

    /// Whether the store is running, and has finished all requests that it has received.
    pub(crate) fn is_idle(&self, now: ClusterTime) -> bool {
        self.is_up() && !self.mailbox.is_paused() && self.busy_until <= now
    }

    /// Handles the arrival of a driver's request. Unless a fault refuses or loses the request, this
    /// emits a [`ClusterOutput::Store`]. The owner of the stored data then executes the request,
    /// and passes the reply to [`complete`](Self::complete).
    pub(crate) fn on_request(&mut self, ctx: &mut Context, mut call: StoreCall) {
        let is_batch = matches!(call.request, StoreRequest::Write(_));
        if self.is_down {
            // The store is down, so the request is lost. If the request was the write of a batch,
            // report the loss to the driver as soon as the store is back. Without that report, the
            // driver would wait for its whole time-out, and leases could expire. The real client
            // for etcd is just as quick: it notices a lost write when a later write gets a reply.
            // See the test
            // `store_that_loses_or_refuses_writes_for_less_than_the_margin_costs_no_lease`.
            if is_batch {
                let lost = Event::Replied {
                    incarnation: self.incarnation,
                    call: call.call_id(),
                    reply: connection_lost(),
                };
                ctx.schedule(self.up_at, lost);
            }
            return;
        }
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
        // During a `fill-store` fault, the store refuses writes without executing them, but still
        // answers reads. See the test
        // `leases_expire_only_if_the_store_is_full_for_longer_than_a_lease`.
        if is_write && ctx.now < self.faults.full_until {
            let reply = StoreReply::Unavailable("no space is left".to_owned());
            self.complete(ctx, latency, call.call_id(), reply);
            return;
        }
        // A `drop-ack` fault hits this write. Half of these writes are executed and half are not,
        // but the driver gets the same reply for both, and must find out which has happened. See
        // the test `lost_acknowledgements_cost_no_lease`.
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
        // A `corrupt-reads` fault damages leases on their way out of the store. The write of a
        // batch counts as a read here, because the store sends the new batch to the processes that
        // watch it, and that copy is damaged. See the test
        // `corrupted_reads_are_repeated_and_cost_no_lease`.
        let is_read = is_batch || matches!(call.request, StoreRequest::Read);
        if is_read && self.faults.corrupt_reads > 0 {
            self.faults.corrupt_reads -= 1;
            call.corruption_seed = Some(ctx.rng.random());
        }
        ctx.outputs.push(ClusterOutput::Store(call));
    }

    /// Schedules the reply to a request that takes `duration`. Returns the time at which the
    /// request is durable, which is also when the reply is sent.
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
            // These replies answer the drivers' periodic reads of the cluster record and of the
            // outage log. Such a read neither waits for writes of leases nor delays them. It only
            // waits until the last write of the cluster record is durable.
            StoreReply::Record(_) | StoreReply::Outages(None) => self
                .record_durable_at
                .max(ctx.now + duration + self.injected_delay(ctx.now)),
            _ => self.occupy(ctx, duration, revision),
        };
        if call.is_record_swap {
            self.record_durable_at = done;
        }
        // Send the reply only when the write is durable. Otherwise a crash of the store could lose
        // a write that the driver has already acted on.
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

    /// Keeps the store busy with a request that takes `duration`. Returns the time at which the
    /// request will finish, which is never before all earlier requests have finished. If the
    /// request has written `revision`, that revision becomes durable at the returned time.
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

    /// Schedules that the store sends a revision to its watchers at the time `at`. The event is
    /// lost if the store crashes before then.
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

    /// Records that all revisions up to `revision` are durable, so that a crash can't lose them.
    pub(crate) fn on_sync(&mut self, ctx: &Context, revision: Revision) {
        self.durable_revision = self.durable_revision.max(revision);
        if ctx.actions.contains(&Action::RestoreStore) {
            self.synced.push_back((ctx.now, self.durable_revision));
            while let Some((_, oldest)) = self.synced.front()
                && *oldest < self.compacted_revision
            {
                self.synced.pop_front();
            }
        }
    }

    /// Sends a reply over the network to the driver that made the request. If the reply confirms a
    /// history compaction, the store also remembers the compacted revision.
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
            incarnation: call.incarnation,
            // Each crash or restore breaks all connections to the store.
            input: Input::Reply(call.id, reply, Reconnects(self.incarnation)),
        };
        network.send(ctx, Process::Store, Process::Driver(call.driver), event);
    }

    /// Records the epoch and the batch of a revision that the store is sending to its watchers.
    /// Returns the batch, or `None` if the revision has changed only other keys.
    pub(crate) fn on_watch(&mut self, event: &WatchedRevision) -> Option<Arc<LeaseUpdate>> {
        self.durable_revision = self.durable_revision.max(event.revision);
        if event.is_new_epoch {
            self.epochs.push(event.revision);
        }
        self.latest = Some(event.update.clone()?);
        self.latest.clone()
    }

    /// Crashes the store, and schedules its restart after `downtime`. It loses the revisions that
    /// are not durable yet, and the replies that it has not sent.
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

    /// Simulates a restore from a backup: the store is down for `downtime`, and comes back with the
    /// data that it had `age` ago. It can't go back beyond the last history compaction, because
    /// those revisions are deleted. Does nothing if the store is already down.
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

    /// Starts the store again after a crash. Returns false if it was already up.
    pub(crate) fn start(&mut self) -> bool {
        std::mem::take(&mut self.is_down)
    }

    /// Deletes the history up to the last durable revision, for the fault `compact-history`.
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
