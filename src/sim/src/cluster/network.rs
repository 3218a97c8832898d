//! The simulated network: link faults, delays of messages, and ordered streams from the store.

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

/// A part of a stream is lost at most this often.
const MAX_RETRANSMITS: u32 = 10;

/// The longest delay that retransmissions add.
const MAX_RETRANSMIT_DELAY: Duration = RETRANSMIT_DELAY.saturating_mul(MAX_RETRANSMITS);

/// Number of messages sent at the same time on one link that each draw a delay of their own.
const MAX_INDIVIDUAL_DELAYS: usize = 64;

/// Number of further messages that share a delay.
const MESSAGES_PER_DELAY: usize = 256;

/// The network between all processes.
#[derive(Debug, Default)]
pub(crate) struct Network {
    faults: Vec<LinkFault>,
    /// Faults that have ended. `until` is when the last message that they have delayed arrives.
    ended: Vec<LinkFault>,
    /// By sender and receiver.
    bursts: BTreeMap<(Process, Process), Burst>,
    /// Streams from the store, by receiver.
    streams: BTreeMap<Process, OrderedStream>,
    counts: MessageCounts,
}

/// A fault of all links from some processes to others.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LinkFault {
    pub from: ProcessSelector,
    pub to: ProcessSelector,
    pub kind: FaultKind,
    pub until: ClusterTime,
}

/// Effect of a link fault. Percentages are of messages, or of packets.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum FaultKind {
    /// Messages are lost; streams wait.
    Cut,
    /// A percentage is lost. Streams send it again.
    Lose(u32),
    /// A percentage arrives twice.
    Duplicate(u32),
    /// Each message has an extra delay of up to this.
    Reorder(Duration),
    /// A percentage of packets arrives corrupted.
    Corrupt(u32),
    /// Messages and streams have this extra delay.
    Slow(Duration),
    /// Messages arrive when the fault ends; streams wait.
    Clog,
    /// Streams from the store wait.
    CutWatch,
    /// Streams from the store have this extra delay.
    LagWatch(Duration),
}

impl FaultKind {
    /// The longest delay that it adds to a message or to its copy.
    pub(crate) fn max_delay(self) -> Duration {
        match self {
            Self::Slow(delay) | Self::Reorder(delay) | Self::LagWatch(delay) => delay,
            Self::Lose(_) | Self::Duplicate(_) => MAX_RETRANSMIT_DELAY,
            _ => Duration::ZERO,
        }
    }
}

/// The last messages that were sent on a link at the same time.
#[derive(Debug, Default)]
struct Burst {
    sent_at: ClusterTime,
    messages: usize,
    /// Delay of the last one.
    delay: Duration,
}

/// Events from the store to one process. They arrive in order and none is lost.
#[derive(Debug, Default)]
struct OrderedStream {
    /// Arrival time of the last event that was sent.
    last_arrival: ClusterTime,
    /// Events that wait until the link works.
    waiting: VecDeque<Event>,
    /// The first revision in `waiting`.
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
    /// Messages that were lost.
    pub lost: u64,
    /// Messages that arrived twice.
    pub duplicated: u64,
    /// Events of ordered streams: revisions, progress, topologies, assignments. Counted per
    /// receiver.
    pub streamed: u64,
}

impl MessageCounts {
    /// Adds other counts.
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

    /// Adds a receiver of streams.
    pub(crate) fn add_receiver(&mut self, process: Process) {
        self.streams.entry(process).or_default();
    }

    pub(crate) fn add_fault(&mut self, fault: LinkFault) {
        self.faults.push(fault);
    }

    /// Removes faults that have ended.
    pub(crate) fn expire_faults(&mut self, now: ClusterTime) {
        self.ended.retain(|fault| fault.until > now);
        let delay: Duration = self.faults.iter().map(|fault| fault.kind.max_delay()).sum();
        let ended = self
            .faults
            .extract_if(.., |fault| fault.until <= now)
            .filter(|fault| !fault.kind.max_delay().is_zero());
        self.ended.extend(ended.map(|fault| LinkFault {
            until: now + delay,
            ..fault
        }));
    }

    /// Removes all faults.
    pub(crate) fn heal(&mut self, now: ClusterTime) {
        self.faults.iter_mut().for_each(|fault| fault.until = now);
        self.expire_faults(now);
    }

    /// The faults of a link, and those whose delayed messages may still be on their way.
    pub(crate) fn effects_on(
        &self,
        from: Process,
        to: Process,
        now: ClusterTime,
    ) -> impl Iterator<Item = FaultKind> {
        let ended = self.ended.iter().filter(move |fault| {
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

    /// Number of messages so far.
    pub(crate) fn counts(&self) -> MessageCounts {
        self.counts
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

    /// Delay of an event on a link. If thousands start at the same time, groups of them share a
    /// delay, which keeps the event queue small.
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
        let further = burst.messages.checked_sub(MAX_INDIVIDUAL_DELAYS + 1);
        if further.is_none_or(|further| further % MESSAGES_PER_DELAY == 0) {
            burst.delay = draw(ctx);
        }
        burst.delay
    }

    /// Streams an event from the store to a process. It waits if the store is down or the link is
    /// cut. `revision` is that of a watched change.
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
            _ => {
                stream.first_revision = stream.first_revision.or(revision);
                stream.waiting.push_back(event);
            }
        }
    }

    /// Sends the waiting events of all streams whose link works again.
    ///
    /// A receiver that missed revisions up to `compacted` can't resume its watch. Instead it gets
    /// `reread`: the event with what is stored now.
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

    /// Drops the watch events that have not arrived: a restored store sends nothing of what it has
    /// lost.
    pub(crate) fn drop_watch_events(&mut self, ctx: &mut Context) {
        ctx.queue.remove(is_watch_event);
        for stream in self.streams.values_mut() {
            stream.waiting.retain(|event| !is_watch_event(event));
            stream.first_revision = None;
        }
    }

    /// Drops the waiting events of a process that restarts.
    pub(crate) fn reset_stream(&mut self, to: Process) {
        if let Some(stream) = self.streams.get_mut(&to) {
            stream.waiting.clear();
            stream.first_revision = None;
        }
    }

    /// Time at which the last streamed event arrives.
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

    /// Draws the extra delay of ordered data; `None` if it has to wait.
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
        // A copy takes the same slow link.
        let duplicate = duplicate.map(|delay| delay + slow);
        Delivery {
            message,
            duplicate: message.and(duplicate),
        }
    }

    fn faults_on(&self, from: Process, to: Process) -> impl Iterator<Item = &LinkFault> {
        let affects = move |fault: &&LinkFault| fault.from.covers(from) && fault.to.covers(to);
        self.faults.iter().filter(affects)
    }
}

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
        let count = |kind, affected: fn(&Delivery) -> bool| {
            deliveries(kind).into_iter().filter(affected).count()
        };
        assert_eq!(
            count(FaultKind::Cut, |delivery| delivery.message.is_none()),
            1000
        );
        let lost = count(FaultKind::Lose(30), |delivery| delivery.message.is_none());
        assert!((250..350).contains(&lost), "{lost}");
        let duplicated = count(FaultKind::Duplicate(30), |delivery| {
            delivery.duplicate.is_some()
        });
        assert!((250..350).contains(&duplicated), "{duplicated}");
        assert!(
            count(FaultKind::Reorder(500 * MICROSECOND), |delivery| delivery
                .message
                > Some(400 * MICROSECOND))
                > 0
        );
        assert!(
            count(FaultKind::Reorder(500 * MICROSECOND), |delivery| delivery
                .message
                < Some(100 * MICROSECOND))
                > 0
        );
        let slow = count(FaultKind::Slow(500 * MICROSECOND), |delivery| {
            delivery.message == Some(500 * MICROSECOND)
        });
        assert_eq!(slow, 1000);
        let clogged = count(FaultKind::Clog, |delivery| {
            delivery.message == Some(600_000 * MICROSECOND)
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
