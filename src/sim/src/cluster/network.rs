//! The simulated network. It draws the delay of everything that one process sends to another, and
//! applies the faults that operations have put on the links. A *link* is the way from one process
//! to another, in one direction.
//!
//! There are two kinds of traffic:
//!
//! * A *message*, such as a request to the store or its reply, travels alone. It can be lost,
//!   duplicated or overtaken.
//! * A *stream* behaves like TCP: a fault can hold up its data, but the data arrives complete and
//!   in order. The store has a stream to each watcher. The packets in `connections.rs` are delayed
//!   by the same rules.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use leasehold_driver::messages::Input;
use leasehold_format::model::time::{ClusterTime, DurationExt};
use leasehold_metastorage::store::Revision;
use leasehold_scenario::{Process, ProcessSelector, RETRANSMIT_DELAY};
use rand::RngExt;
use rand::rngs::ChaCha8Rng;

use crate::cluster::context::Context;
use crate::cluster::event::{ClusterEvent, Event};

/// How often in a row the same data of a stream can be lost and sent again. The limit keeps the
/// delay finite even if a link loses 100 percent.
const MAX_RETRANSMITS: u32 = 10;

/// The longest delay that data in a stream can get from being lost and sent again on a link with
/// one `drop` fault. It also limits the random delay of a duplicated message.
const MAX_RETRANSMIT_DELAY: Duration = RETRANSMIT_DELAY.saturating_mul(MAX_RETRANSMITS);

/// The number of messages that get a network delay of their own when many are sent on one link at
/// the same instant. The further messages share their delays, in runs of [`MESSAGES_PER_DELAY`]
/// messages.
const MAX_INDIVIDUAL_DELAYS: usize = 64;

/// If more than [`MAX_INDIVIDUAL_DELAYS`] messages are sent on a link at the same instant, the
/// further ones share their network delays: this many consecutive messages get the same delay.
const MESSAGES_PER_DELAY: usize = 256;

/// The network between all processes.
#[derive(Debug, Default)]
pub(crate) struct Network {
    faults: Vec<LinkFault>,
    /// Link faults that are over, but whose delayed messages can still be on their way. In this
    /// list, `until` is the latest time at which such a message can arrive. Until then, the
    /// checker has to treat the link as faulty.
    ended_faults: Vec<LinkFault>,
    /// For each pair of a sender and a receiver, the latest *burst*, which is a series of messages
    /// that were sent at the same instant. The messages of a large burst share their network
    /// delays.
    bursts: BTreeMap<(Process, Process), Burst>,
    /// For each process, the ordered stream in which it receives events from the store, such as
    /// stored revisions.
    streams: BTreeMap<Process, OrderedStream>,
    pub counts: MessageCounts,
}

/// A fault of all links from some processes to others.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LinkFault {
    pub from: ProcessSelector,
    pub to: ProcessSelector,
    pub kind: FaultKind,
    pub until: ClusterTime,
}

/// The effect of a link fault. It differs between single messages, which can be lost or reordered,
/// and streams, which deliver all their data in order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum FaultKind {
    /// All messages are lost. Streams hold back their data until the fault ends.
    Cut,
    /// This percentage of the messages is lost. A stream sends lost data again, which delays it.
    Lose(u32),
    /// This percentage of the messages arrives twice. Streams are not affected.
    Duplicate(u32),
    /// Each message gets a random extra delay of up to this time, so messages overtake each other.
    Reorder(Duration),
    /// This percentage of the packets between drivers and nodes arrives corrupted.
    Corrupt(u32),
    /// Messages and streams have this extra delay.
    Slow(Duration),
    /// Messages and streams are held back until the fault ends. Nothing is lost.
    Clog,
    /// The store's streams to its watchers are held back until the fault ends. Requests and replies
    /// still get through.
    CutWatch,
    /// The store's streams to its watchers have this extra delay. Requests and replies are not
    /// affected.
    LagWatch(Duration),
}

impl FaultKind {
    /// The longest time by which this fault can delay a message, its duplicate or the data of a
    /// stream. It is zero for a fault such as `Clog`, which releases all data as soon as it ends.
    pub(crate) fn max_delay(self) -> Duration {
        match self {
            Self::Slow(delay) | Self::Reorder(delay) | Self::LagWatch(delay) => delay,
            Self::Lose(_) | Self::Duplicate(_) => MAX_RETRANSMIT_DELAY,
            _ => Duration::ZERO,
        }
    }
}

/// The messages that were sent on one link at the same instant. They are counted so that the
/// messages of a large burst can share their delays.
#[derive(Debug, Default)]
struct Burst {
    sent_at: ClusterTime,
    messages: usize,
    /// The delay that was drawn last. Later messages of the burst may reuse it.
    delay: Duration,
}

/// Events from the store to one process. They arrive in order and none is lost.
#[derive(Debug, Default)]
struct OrderedStream {
    /// The arrival time of the last event that was sent. Later events don't arrive before it,
    /// which keeps them in order.
    last_arrival: ClusterTime,
    /// Events that could not be sent, because a fault blocks the link or the store is down. They
    /// are sent later, in this order.
    waiting: VecDeque<Event>,
    /// The oldest revision of the store among the `waiting` events. If history compaction deletes
    /// it, the receiver can't resume its watch.
    first_revision: Option<Revision>,
}

/// Extra delays of a message and of its duplicate; `None` if that copy does not arrive.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Delivery {
    message: Option<Duration>,
    duplicate: Option<Duration>,
}

/// Number of messages that the network carried.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct MessageCounts {
    /// Messages sent: store requests and replies, offers, answers, reports.
    pub messages: u64,
    /// Messages that a `cut`, `partition` or `drop` fault has discarded.
    pub lost: u64,
    /// Messages that a `duplicate` fault has delivered twice.
    pub duplicated: u64,
    /// Events that were sent in ordered streams, such as stored revisions and changes of the
    /// topology. An event counts once for each receiver.
    pub streamed: u64,
}

impl MessageCounts {
    pub(crate) fn add(&mut self, other: &Self) {
        self.messages += other.messages;
        self.lost += other.lost;
        self.duplicated += other.duplicated;
        self.streamed += other.streamed;
    }
}

impl Network {
    /// A network without faults. `receivers` are the processes that the store streams to.
    pub(crate) fn new(receivers: impl IntoIterator<Item = Process>) -> Self {
        let stream = |process| (process, OrderedStream::default());
        Self {
            streams: receivers.into_iter().map(stream).collect(),
            ..Self::default()
        }
    }

    /// Opens a stream from the store to a process that was added after the start.
    pub(crate) fn add_receiver(&mut self, process: Process) {
        self.streams.entry(process).or_default();
    }

    pub(crate) fn add_fault(&mut self, fault: LinkFault) {
        self.faults.push(fault);
    }

    /// Ends the faults whose time is over. A fault that delays messages is remembered until the
    /// last of these messages can have arrived.
    pub(crate) fn expire_faults(&mut self, now: ClusterTime) {
        self.ended_faults.retain(|fault| fault.until > now);
        // One message can be delayed by several faults, so their delays add up.
        let delay: Duration = self.faults.iter().map(|fault| fault.kind.max_delay()).sum();
        let ended = self
            .faults
            .extract_if(.., |fault| fault.until <= now)
            .filter(|fault| !fault.kind.max_delay().is_zero());
        self.ended_faults.extend(ended.map(|fault| LinkFault {
            until: now + delay,
            ..fault
        }));
    }

    /// Ends all faults now. Messages that are already on their way keep their delays.
    pub(crate) fn heal(&mut self, now: ClusterTime) {
        self.faults.iter_mut().for_each(|fault| fault.until = now);
        self.expire_faults(now);
    }

    /// The faults that affect a link. This includes faults that have ended, as long as a message
    /// that they have delayed may still be on its way.
    pub(crate) fn effects_on(
        &self,
        from: Process,
        to: Process,
        now: ClusterTime,
    ) -> impl Iterator<Item = FaultKind> {
        let ended = self.ended_faults.iter().filter(move |fault| {
            fault.until > now && fault.from.covers(from) && fault.to.covers(to)
        });
        self.faults_on(from, to)
            .chain(ended)
            .map(|fault| fault.kind)
    }

    /// Whether no message gets from one process to another.
    pub(crate) fn is_cut(&self, from: Process, to: Process) -> bool {
        let mut faults = self.faults_on(from, to);
        faults.any(|fault| matches!(fault.kind, FaultKind::Cut | FaultKind::Clog))
    }

    /// Sends a message. The network may delay, lose or duplicate it.
    pub(crate) fn send(&mut self, ctx: &mut Context, from: Process, to: Process, event: Event) {
        let at = ctx.now + self.shared_delay(ctx, (from, to), Context::draw_delay);
        let delivery = self.draw_delivery(from, to, ctx.now, &mut ctx.rng);
        self.counts.messages += 1;
        let Some(delay) = delivery.message else {
            self.counts.lost += 1;
            return ctx.emit(ClusterEvent::MessageLost(from, to));
        };
        let duplicate = delivery.duplicate.map(|delay| (delay, event.clone()));
        ctx.schedule(at + delay, event);
        if let Some((delay, event)) = duplicate {
            self.counts.duplicated += 1;
            ctx.schedule(at + delay, event);
        }
    }

    /// Returns the delay of the next event that is sent on a link. Usually it calls `draw` for
    /// that. But if many events are sent on the link at the same instant, consecutive ones get the
    /// same delay from one call of `draw`, so they arrive together.
    pub(crate) fn shared_delay(
        &mut self,
        ctx: &mut Context,
        link: (Process, Process),
        draw: impl FnOnce(&mut Context) -> Duration,
    ) -> Duration {
        let burst = self.bursts.entry(link).or_default();
        if burst.sent_at != ctx.now {
            burst.sent_at = ctx.now;
            burst.messages = 0;
        }
        burst.messages += 1;
        let index_among_shared = burst.messages.checked_sub(MAX_INDIVIDUAL_DELAYS + 1);
        if index_among_shared.is_none_or(|index| index % MESSAGES_PER_DELAY == 0) {
            burst.delay = draw(ctx);
        }
        burst.delay
    }

    /// Sends an event in the store's ordered stream to a process. If the store is down or the link
    /// is blocked, the event waits for [`Self::resume_streams`].
    ///
    /// `revision` is the revision of the store that the event reports, if it reports one.
    pub(crate) fn stream(
        &mut self,
        ctx: &mut Context,
        is_store_up: bool,
        to: Process,
        revision: Option<Revision>,
        event: Event,
    ) {
        let extra_delay = if is_store_up {
            self.draw_stream_delay(Process::Store, to, &mut ctx.rng)
        } else {
            None
        };
        let arrival = ctx.now + ctx.draw_delay();
        self.counts.streamed += 1;
        let Some(stream) = self.streams.get_mut(&to) else {
            return;
        };
        match extra_delay {
            Some(delay) if stream.waiting.is_empty() => {
                stream.last_arrival = (arrival + delay).max(stream.last_arrival);
                ctx.schedule(stream.last_arrival, event);
            }
            // The link is blocked, the store is down, or earlier events still wait and must not be
            // overtaken. See the test `interrupted_watch_resumes_at_its_revision`.
            _ => {
                stream.first_revision = stream.first_revision.or(revision);
                stream.waiting.push_back(event);
            }
        }
    }

    /// Sends the waiting events of all streams whose link works again.
    ///
    /// `compacted` is the revision up to which the store has deleted its history. `reread` returns
    /// an event with the store's current state, for a receiver that has missed a deleted revision.
    pub(crate) fn resume_streams(
        &mut self,
        ctx: &mut Context,
        compacted: Revision,
        reread: impl Fn(Process) -> Option<Event>,
    ) {
        let receivers: Vec<Process> = self.streams.keys().copied().collect();
        for to in receivers {
            let delay = self.draw_stream_delay(Process::Store, to, &mut ctx.rng);
            let (Some(delay), Some(stream)) = (delay, self.streams.get_mut(&to)) else {
                continue;
            };
            if stream.waiting.is_empty() {
                continue;
            }
            let mut waiting = std::mem::take(&mut stream.waiting);
            let first_revision = stream.first_revision.take();
            // The history was compacted while this watcher was cut off. A real store could not send
            // the missed revisions any more, so the watcher gets only the current state. See the
            // test `watch_behind_a_compaction_rereads_the_leases`.
            if first_revision.is_some_and(|first| first <= compacted) {
                waiting.retain(|event| !is_watch_event(event));
                waiting.extend(reread(to));
                ctx.emit(ClusterEvent::WatchResynced(to));
            }
            let earliest = ctx.now + delay;
            stream.last_arrival = stream.last_arrival.max(earliest);
            for event in waiting {
                stream.last_arrival = stream.last_arrival.max(earliest + ctx.draw_delay());
                ctx.schedule(stream.last_arrival, event);
            }
        }
    }

    /// Drops all watch events that have not arrived yet. This is for a restore from a backup, after
    /// which the store must not report revisions that it has lost.
    pub(crate) fn drop_watch_events(&mut self, ctx: &mut Context) {
        ctx.queue.remove(is_watch_event);
        for stream in self.streams.values_mut() {
            stream.waiting.retain(|event| !is_watch_event(event));
            stream.first_revision = None;
        }
    }

    /// Drops the events that the store's stream to a process has held back. It is called when the
    /// process stops or starts, because the events were meant for its previous incarnation.
    pub(crate) fn reset_stream(&mut self, to: Process) {
        if let Some(stream) = self.streams.get_mut(&to) {
            stream.waiting.clear();
            stream.first_revision = None;
        }
    }

    /// The time by which all events have arrived that the store has sent in its streams so far.
    /// Events that are held back by a blocked link don't count.
    pub(crate) fn last_stream_arrival(&self) -> ClusterTime {
        let arrivals = self.streams.values().map(|stream| stream.last_arrival);
        arrivals.max().unwrap_or(ClusterTime::ZERO)
    }

    /// Draws whether a packet arrives corrupted.
    pub(crate) fn draw_corruption(&self, from: Process, to: Process, rng: &mut ChaCha8Rng) -> bool {
        let mut is_corrupted = false;
        for fault in self.faults_on(from, to) {
            if let FaultKind::Corrupt(percent) = fault.kind {
                is_corrupted |= rng.random_range(0..100) < percent;
            }
        }
        is_corrupted
    }

    /// Draws the delay that the faults of a link add to an event of a stream, or to a packet of a
    /// connection. `None` if the link is blocked, so that the data has to wait.
    pub(crate) fn draw_stream_delay(
        &self,
        from: Process,
        to: Process,
        rng: &mut ChaCha8Rng,
    ) -> Option<Duration> {
        let mut delay = Duration::ZERO;
        for fault in self.faults_on(from, to) {
            match fault.kind {
                FaultKind::Cut | FaultKind::Clog | FaultKind::CutWatch => return None,
                FaultKind::Lose(percent) => {
                    for _ in 0..MAX_RETRANSMITS {
                        if rng.random_range(0..100) >= percent {
                            break;
                        }
                        delay += RETRANSMIT_DELAY;
                    }
                }
                FaultKind::Slow(extra) | FaultKind::LagWatch(extra) => delay += extra,
                FaultKind::Duplicate(_) | FaultKind::Reorder(_) | FaultKind::Corrupt(_) => {}
            }
        }
        Some(delay)
    }

    /// Draws what the faults of a link do to one message.
    fn draw_delivery(
        &self,
        from: Process,
        to: Process,
        now: ClusterTime,
        rng: &mut ChaCha8Rng,
    ) -> Delivery {
        let (mut message, mut duplicate, mut slow) = (Some(Duration::ZERO), None, Duration::ZERO);
        for fault in self.faults_on(from, to) {
            match fault.kind {
                FaultKind::Cut => message = None,
                FaultKind::Lose(percent) => {
                    if rng.random_range(0..100) < percent {
                        message = None;
                    }
                }
                FaultKind::Duplicate(percent) => {
                    if rng.random_range(0..100) < percent {
                        duplicate = Some(Duration::from_micros(
                            rng.random_range(0..MAX_RETRANSMIT_DELAY.micros()),
                        ));
                    }
                }
                FaultKind::Reorder(max) => {
                    let extra = Duration::from_micros(rng.random_range(0..=max.micros()));
                    message = message.map(|delay| delay + extra);
                }
                FaultKind::Slow(extra) => {
                    slow += extra;
                    message = message.map(|delay| delay + extra);
                }
                FaultKind::Clog => {
                    let remaining = fault.until - now;
                    message = message.map(|delay| delay.max(remaining));
                    duplicate = duplicate.map(|delay| delay.max(remaining));
                }
                FaultKind::Corrupt(_) | FaultKind::CutWatch | FaultKind::LagWatch(_) => {}
            }
        }
        // A slow link also delays the duplicate, which could otherwise arrive long before the
        // message itself. See the scenario `duplicate-on-slow-link`.
        let duplicate = duplicate.map(|delay| delay + slow);
        Delivery {
            message,
            duplicate: message.and(duplicate),
        }
    }

    /// Whether two processes can't exchange messages, because none gets through in one direction.
    pub(crate) fn is_severed(&self, one: Process, other: Process) -> bool {
        let mut faults = self.faults_on(one, other).chain(self.faults_on(other, one));
        faults.any(|fault| {
            matches!(
                fault.kind,
                FaultKind::Cut | FaultKind::Clog | FaultKind::Lose(100..)
            )
        })
    }

    fn faults_on(&self, from: Process, to: Process) -> impl Iterator<Item = &LinkFault> {
        let affects = move |fault: &&LinkFault| fault.from.covers(from) && fault.to.covers(to);
        self.faults.iter().filter(affects)
    }
}

/// Whether an event reports a stored revision to a node or a driver. Streams also carry other
/// events, such as changes of the topology.
fn is_watch_event(event: &Event) -> bool {
    match event {
        Event::Watch { .. } => true,
        Event::Driver { input, .. } => matches!(input, Input::Observed { .. }),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use leasehold_format::model::time::MICROSECOND;

    use rand::SeedableRng;

    use super::*;

    const NODE: Process = Process::Node(2);
    const DRIVER: Process = Process::Driver(0);

    fn network_with(kind: FaultKind) -> Network {
        let mut network = Network::default();
        network.add_fault(LinkFault {
            from: ProcessSelector::Nodes,
            to: ProcessSelector::One(DRIVER),
            kind,
            until: ClusterTime::from_micros(1_000_000),
        });
        network
    }

    fn deliveries(kind: FaultKind) -> Vec<Delivery> {
        let network = network_with(kind);
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let draw =
            |_| network.draw_delivery(NODE, DRIVER, ClusterTime::from_micros(400_000), &mut rng);
        (0..1000).map(draw).collect()
    }

    #[test]
    fn cut_blocks_one_direction_until_it_expires() {
        let mut network = network_with(FaultKind::Cut);
        assert!(network.is_cut(NODE, DRIVER));
        assert!(!network.is_cut(DRIVER, NODE));
        assert!(!network.is_cut(NODE, Process::Driver(1)));
        network.expire_faults(ClusterTime::from_micros(999_999));
        assert!(network.is_cut(NODE, DRIVER));
        network.expire_faults(ClusterTime::from_micros(1_000_000));
        assert!(network.faults.is_empty());
    }

    #[test]
    fn faults_lose_duplicate_and_delay_messages() {
        let count = |kind, is_affected: fn(Option<Duration>) -> bool| {
            let delays = deliveries(kind)
                .into_iter()
                .map(|delivery| delivery.message);
            delays.filter(|delay| is_affected(*delay)).count()
        };
        assert_eq!(count(FaultKind::Cut, |delay| delay.is_none()), 1000);
        let lost = count(FaultKind::Lose(30), |delay| delay.is_none());
        assert!((250..350).contains(&lost), "{lost}");
        let copies = deliveries(FaultKind::Duplicate(30)).into_iter();
        let duplicated = copies.filter_map(|delivery| delivery.duplicate).count();
        assert!((250..350).contains(&duplicated), "{duplicated}");
        let reorder = FaultKind::Reorder(500 * MICROSECOND);
        assert!(count(reorder, |delay| delay > Some(400 * MICROSECOND)) > 0);
        assert!(count(reorder, |delay| delay < Some(100 * MICROSECOND)) > 0);
        let slow = FaultKind::Slow(500 * MICROSECOND);
        assert_eq!(count(slow, |delay| delay == Some(500 * MICROSECOND)), 1000);
        let clogged = count(FaultKind::Clog, |delay| {
            delay == Some(600_000 * MICROSECOND)
        });
        assert_eq!(clogged, 1000);
    }

    #[test]
    fn faults_block_or_delay_streams() {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let mut delay = |kind| network_with(kind).draw_stream_delay(NODE, DRIVER, &mut rng);
        assert_eq!(delay(FaultKind::Cut), None);
        assert_eq!(delay(FaultKind::CutWatch), None);
        assert_eq!(
            delay(FaultKind::LagWatch(7 * MICROSECOND)),
            Some(7 * MICROSECOND)
        );
        assert_eq!(delay(FaultKind::Lose(100)), Some(10 * RETRANSMIT_DELAY));
    }
}
