//! An exhaustive model of leases when the store is restored from a backup. It runs no code of the
//! product.
//!
//! The model has one partition, two drivers, two nodes, and one restore to any earlier contents. At
//! first node 0 serves a fresh lease of driver 0. Node 1 joins with its first lease, so a backup
//! may lack it. A driver that takes over has just started, and knows only the store. Batches to
//! nodes can be late, reordered or lost. Run the tests with `--nocapture` to see the numbers of
//! states and the counterexamples.
//!
//! # Rules
//!
//! * A driver begins the **wait** for lost leases after a takeover, after a conflict, and during a
//!   long gap in the store's replies. During the wait it prolongs an unexpired lease, but grants
//!   none. The wait lasts for the longest lease that the driver knows of. In a new generation that
//!   is the longest possible one.
//! * After a conflict, the wait ends earlier: when the holders that the driver knows have confirmed
//!   a batch written since, and their `held_until` has passed.
//! * Each wait begins a **term**. In the first batch that a node applies of a term, it keeps only
//!   the lease that it is serving. It refuses any other lease, even if later batches prolong it.
//! * A **short gap** is shorter than a takeover and a lease. It begins no term. The driver waits
//!   only if the lease was still valid when it sent the last acknowledged request. The holder's
//!   confirmation ends that wait too.
//! * A short gap does begin a term if a pending write replaces such a lease. The race that needs
//!   this rule is shorter than a tick, so a unit test of the ledger covers it.
//!
//! # Bounds
//!
//! A lease lasts 3 ticks, a longer one 5, and a takeover needs 2 ticks of silence. Any number of
//! steps fit in a tick. Each test allows 3 to 6 ticks, 3 or 4 writes and takeovers in total, and up
//! to 2 **slow** requests. The store executes a slow request at any time, repeatedly or never, and
//! its reply can be late or lost. Heartbeats are not limited.
//!
//! # Left out
//!
//! * Clock skew. Done only saves the wait for the skew, so a handover and a replacement are the
//!   same write here: at the expiration, or later. Offers, Ready and denials are left out too.
//! * Takeovers from a driver that still sends heartbeats, and late copies of a takeover request.
//! * Restarts of nodes, nodes that watch the store, and a second restore.
//! * Revisions that a restored store uses again: a write compares the whole contents.

use stateright::{Checker, HasDiscoveries, Model, Property};

const LEASE_TICKS: u8 = 3;
const TAKEOVER_TICKS: u8 = 2;
const LONG_LEASE_TICKS: u8 = 5;

/// In a gap of this length, another driver can take over and end its wait.
const LONG_GAP_TICKS: u8 = TAKEOVER_TICKS + LEASE_TICKS;

/// The slots of a driver's pending requests.
const READ_OR_WRITE: usize = 0;
const HEARTBEAT: usize = 1;

const ONE_SERVER: &str = "guards of two nodes are never valid together";
const TOKEN_ORDER: &str = "the served token never goes back";

/// A hybrid timestamp. Only the order matters, so each write and each takeover takes the next
/// number.
type Timestamp = u8;

/// The rules, the assumption about the store, and the bounds.
#[derive(Clone, Copy)]
struct Protocol {
    has_terms: bool,
    uses_held_until: bool,
    doubt: Doubt,
    early_end: EarlyEnd,
    short_gap: ShortGap,
    restore: Restore,
    has_restarts: bool,
    may_lengthen_leases: bool,
    max_timestamp: Timestamp,
    max_ticks: u8,
    /// The store executes and acknowledges all other requests at once.
    max_slow_requests: u8,
}

/// The epoch is doubtful if this interval is at least the takeover time.
#[derive(Clone, Copy, PartialEq)]
enum Doubt {
    Never,
    /// From the last acknowledgement until now.
    AckGap,
    /// From the last acknowledgement until now, or between the sending of two requests that are
    /// acknowledged in succession.
    AckOrSendGap,
}

/// The confirmations that end a wait early.
#[derive(Clone, Copy, PartialEq)]
enum EarlyEnd {
    /// The confirmations of the nodes in the store, in any wait.
    KnownNodes,
    /// The confirmations of the known holders, except after a takeover.
    HoldersAfterAnyGap,
    /// The confirmations of the known holders, except after a takeover or a gap of
    /// [`LONG_GAP_TICKS`].
    HoldersAfterShortGap,
}

/// What a driver does about a gap that is shorter than [`LONG_GAP_TICKS`].
#[derive(Clone, Copy, PartialEq)]
enum ShortGap {
    /// It begins a term and its wait, whatever the lease is.
    BeginsTerm,
    /// It waits if another driver may have found a valid lease in the store.
    DelaysValidLeases,
}

#[derive(Clone, Copy, PartialEq)]
enum Restore {
    /// Takes no time. Replies of the old store that are in flight are lost.
    DropsReplies,
    /// Takes at least one tick. Each reply, also an earlier one, takes at most one tick or is lost.
    OutlastsReplies,
    /// `leasehold restore`: all drivers end. The next ones may wait for the longest possible lease.
    NewGeneration { waits_for_longest: bool },
}

#[derive(Clone, Copy, Debug, Default, Hash, PartialEq)]
struct Lease {
    holder: u8,
    token: Timestamp,
    ticks_left: u8,
}

/// The contents of the store.
#[derive(Clone, Copy, Debug, Default, Hash, PartialEq)]
struct Record {
    epoch: Timestamp,
    written_at: Timestamp,
    lease: Lease,
    has_node_1: bool,
    has_long_leases: bool,
    /// Whether a driver must still wait for the longest leases of an earlier generation.
    waits_for_longest: bool,
}

#[derive(Clone, Copy, Debug, Default, Hash, PartialEq)]
struct Request {
    write: Option<Record>,
    /// Ticks since the first copy was sent.
    age: u8,
    /// Whether it was sent at least the takeover time after the last acknowledged request.
    has_send_gap: bool,
    /// The reply in flight: the contents of the store after the request.
    reply: Option<Record>,
    is_reply_late: bool,
}

/// The wait for one node after a short gap.
#[derive(Clone, Copy, Debug, Default, Hash, PartialEq)]
struct GapWait {
    since: Timestamp,
    ticks: u8,
}

#[derive(Clone, Copy, Debug, Default, Hash, PartialEq)]
struct Batch {
    time: Timestamp,
    /// Unique among all drivers.
    term: u8,
    lease: Lease,
}

#[derive(Clone, Copy, Debug, Default, Hash, PartialEq)]
struct Driver {
    known: Record,
    batch_time: Timestamp,
    /// A term gets its number with its first batch.
    term: Option<u8>,
    wait_since: Timestamp,
    /// Remaining ticks of the wait for each node. A confirmation shortens them to the node's
    /// `held_until`.
    wait_ticks: [u8; 2],
    /// Remaining ticks of the wait that no confirmation shortens.
    unknown_ticks: u8,
    gap_waits: [GapWait; 2],
    /// Ticks since the known lease has expired.
    expired_ticks: u8,
    ticks_since_ack: u8,
    ticks_since_acked_send: u8,
    pending: [Option<Request>; 2],
}

#[derive(Clone, Copy, Debug, Default, Hash, PartialEq)]
struct Node {
    batch: Batch,
    is_refused: bool,
    /// Ticks until `held_until`.
    held_ticks: u8,
    /// Ticks until the last guard ends. A node gives a guard whenever it can.
    guard_ticks: u8,
}

#[derive(Clone, Debug, Default, Hash, PartialEq)]
struct State {
    clock: Timestamp,
    last_term: u8,
    ticks: u8,
    slow_requests: u8,
    store: Record,
    ticks_until_takeover: u8,
    backup: Option<Record>,
    is_restored: bool,
    is_store_down: bool,
    /// A copy of the write whose conditions hold in the backup. It stays in flight after the
    /// reply.
    stale_write: Option<Record>,
    /// `None` is a standby.
    drivers: [Option<Driver>; 2],
    /// Each node can receive each of these at any time, or never.
    batches: Vec<Batch>,
    nodes: [Node; 2],
    max_served_token: Timestamp,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Plan {
    /// Takes the epoch at once, and sends a read.
    TakeOver,
    Heartbeat,
    /// Writes the lease unchanged, so that the nodes have a batch to confirm.
    Rewrite,
    Prolong,
    /// Prolongs the lease, and makes all leases longer from now on.
    Lengthen,
    GrantTo(u8),
}

/// The first field is the index of the driver, or of the node for `Apply`.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Action {
    Tick,
    BackUp,
    Restore,
    ExecuteStaleWrite,
    /// The process of a driver ends. It starts again as a standby.
    Restart(usize),
    /// Sends a slow request.
    Send(usize, Plan),
    /// `Send`, `Execute` and `Reply` in one step.
    Call(usize, Plan),
    /// The store executes a copy of a pending request.
    Execute(usize, usize),
    Reply(usize, usize),
    /// The store refuses a copy of a pending write, and the driver gives it up. Another copy may
    /// have been executed.
    Refuse(usize),
    Apply(usize, Batch),
}

fn count_down(ticks: &mut u8) {
    *ticks = ticks.saturating_sub(1);
}

impl Record {
    fn lease_ticks(&self) -> u8 {
        if self.has_long_leases {
            LONG_LEASE_TICKS
        } else {
            LEASE_TICKS
        }
    }
}

impl Driver {
    fn is_waiting(&self) -> bool {
        self.wait_ticks != [0; 2]
            || self.unknown_ticks > 0
            || self.gap_waits.iter().any(|wait| wait.ticks > 0)
    }

    /// Whether a wait can't end early until the driver writes a batch.
    fn needs_batch_to_confirm(&self) -> bool {
        let lacks_batch = |wait: &GapWait| wait.ticks > 0 && self.batch_time <= wait.since;
        (self.wait_ticks != [0; 2] && self.batch_time <= self.wait_since)
            || self.gap_waits.iter().any(lacks_batch)
    }

    /// Whether the known lease was still valid when the last acknowledged request was sent.
    fn was_lease_valid(&self) -> bool {
        self.known.lease.ticks_left > 0 || self.expired_ticks < self.ticks_since_acked_send
    }

    /// Whether the pending write replaces a lease that another driver may have prolonged.
    fn may_pending_grant_overlap(&self) -> bool {
        let Some(request) = self.pending[READ_OR_WRITE] else {
            return false;
        };
        let is_grant = request
            .write
            .is_some_and(|write| write.lease.token != self.known.lease.token);
        is_grant && self.was_lease_valid()
    }
}

impl State {
    fn for_each_lease(&mut self, mut visit: impl FnMut(&mut Lease)) {
        visit(&mut self.store.lease);
        self.backup
            .iter_mut()
            .chain(&mut self.stale_write)
            .for_each(|record| visit(&mut record.lease));
        self.batches
            .iter_mut()
            .for_each(|batch| visit(&mut batch.lease));
        self.nodes
            .iter_mut()
            .for_each(|node| visit(&mut node.batch.lease));
        for driver in self.drivers.iter_mut().flatten() {
            visit(&mut driver.known.lease);
            for request in driver.pending.iter_mut().flatten() {
                let records = request.write.iter_mut().chain(&mut request.reply);
                records.for_each(|record| visit(&mut record.lease));
            }
        }
    }

    /// Whether the existing leases can't violate a property, whichever of them are served.
    fn has_no_rival_leases(&mut self) -> bool {
        let (nodes, min_token) = (self.nodes, self.max_served_token);
        let (mut token, mut is_safe) = (None, true);
        self.for_each_lease(|lease| {
            is_safe &= lease.ticks_left == 0
                || (lease.token == *token.get_or_insert(lease.token)
                    && lease.token >= min_token
                    && nodes[1 - usize::from(lease.holder)].guard_ticks == 0);
        });
        is_safe && nodes.iter().any(|node| node.guard_ticks == 0)
    }

    /// Returns the slot of the request.
    fn send(&mut self, index: usize, plan: Plan) -> Option<usize> {
        self.clock += u8::from(plan != Plan::Heartbeat);
        if plan == Plan::TakeOver {
            self.store.epoch = self.clock;
            self.ticks_until_takeover = TAKEOVER_TICKS;
            let driver = self.drivers[index].insert(Driver::default());
            driver.known.epoch = self.clock;
            driver.batch_time = self.clock;
        }
        let driver = self.drivers[index].as_mut()?;
        let (mut record, mut request) = (driver.known, Request::default());
        record.written_at = self.clock;
        record.has_long_leases |= plan == Plan::Lengthen;
        if plan != Plan::Rewrite {
            record.lease.ticks_left = record.lease_ticks();
        }
        if let Plan::GrantTo(holder) = plan {
            record.lease.holder = holder;
            record.lease.token = self.clock;
            record.has_node_1 |= holder == 1;
            record.waits_for_longest = false;
        }
        request.write = (!matches!(plan, Plan::TakeOver | Plan::Heartbeat)).then_some(record);
        request.has_send_gap = driver.ticks_since_acked_send >= TAKEOVER_TICKS;
        if self.backup == Some(driver.known) {
            self.stale_write = self.stale_write.or(request.write);
        }
        let slot = usize::from(plan == Plan::Heartbeat);
        driver.pending[slot] = Some(request);
        Some(slot)
    }

    fn execute(&mut self, index: usize, slot: usize) -> Option<()> {
        let driver = self.drivers[index].as_mut()?;
        let request = driver.pending[slot].as_mut()?;
        let write = request.write.filter(|_| self.store == driver.known);
        if write.is_some() || slot == HEARTBEAT {
            self.store = write.unwrap_or(self.store);
            self.ticks_until_takeover = TAKEOVER_TICKS;
        }
        let contents = if slot == HEARTBEAT {
            Record::default()
        } else {
            self.store
        };
        request.reply = Some(contents);
        request.is_reply_late = false;
        Some(())
    }

    fn served(&self, index: usize) -> Option<Lease> {
        let (node, lease) = (&self.nodes[index], self.nodes[index].batch.lease);
        let is_valid = usize::from(lease.holder) == index && lease.ticks_left > 0;
        (is_valid && !node.is_refused).then_some(lease)
    }
}

impl Protocol {
    /// Begins a wait after a takeover, after a conflict, or because of a gap.
    fn begin_wait(&self, driver: &mut Driver, clock: Timestamp, has_taken_over: bool) {
        driver.term = None;
        driver.wait_since = clock;
        let known = driver.known;
        let ticks = if has_taken_over && known.waits_for_longest {
            LONG_LEASE_TICKS
        } else {
            known.lease_ticks()
        };
        let is_whole = match self.early_end {
            EarlyEnd::KnownNodes => false,
            EarlyEnd::HoldersAfterAnyGap => has_taken_over,
            EarlyEnd::HoldersAfterShortGap => {
                has_taken_over || driver.ticks_since_acked_send >= LONG_GAP_TICKS
            }
        };
        if is_whole {
            driver.unknown_ticks = driver.unknown_ticks.max(ticks);
            driver.wait_ticks = [0; 2];
        } else if self.early_end == EarlyEnd::KnownNodes {
            driver.wait_ticks = [ticks, if known.has_node_1 { ticks } else { 0 }];
        } else {
            let written = driver.pending[READ_OR_WRITE].and_then(|request| request.write);
            for record in written.into_iter().chain([known]) {
                driver.wait_ticks[usize::from(record.lease.holder)] =
                    ticks.max(record.lease_ticks());
            }
        }
    }

    /// Handles a gap in the store's replies, while it lasts and when it ends.
    fn on_gap(&self, driver: &mut Driver, clock: Timestamp) {
        if self.short_gap == ShortGap::BeginsTerm
            || driver.ticks_since_acked_send >= LONG_GAP_TICKS
            || driver.may_pending_grant_overlap()
        {
            return self.begin_wait(driver, clock, false);
        }
        let known = driver.was_lease_valid().then_some(driver.known);
        let written = driver.pending[READ_OR_WRITE].and_then(|request| request.write);
        let written = written.filter(|record| record.lease.ticks_left > 0);
        for record in known.into_iter().chain(written) {
            driver.gap_waits[usize::from(record.lease.holder)] = GapWait {
                since: clock,
                ticks: record.lease_ticks(),
            };
        }
    }

    /// Counts a tick, but only as far as any rule can tell the difference.
    fn count_up(&self, ticks: &mut u8) {
        let limit = if self.max_ticks >= LONG_GAP_TICKS {
            LONG_GAP_TICKS
        } else {
            TAKEOVER_TICKS
        };
        *ticks = limit.min(*ticks + 1);
    }

    fn is_doubtful(&self, driver: &Driver) -> bool {
        match self.doubt {
            Doubt::Never => false,
            Doubt::AckGap | Doubt::AckOrSendGap => driver.ticks_since_ack >= TAKEOVER_TICKS,
        }
    }

    fn tick(&self, state: &mut State) {
        state.ticks += 1;
        state.is_store_down = false;
        count_down(&mut state.ticks_until_takeover);
        for driver in state.drivers.iter_mut().flatten() {
            if driver.known.lease.ticks_left == 0 {
                driver.expired_ticks += 1;
            }
        }
        state.for_each_lease(|lease| count_down(&mut lease.ticks_left));
        for node in &mut state.nodes {
            count_down(&mut node.held_ticks);
            count_down(&mut node.guard_ticks);
        }
        for driver in state.drivers.iter_mut().flatten() {
            driver.wait_ticks.iter_mut().for_each(count_down);
            count_down(&mut driver.unknown_ticks);
            for wait in &mut driver.gap_waits {
                count_down(&mut wait.ticks);
            }
            driver.ticks_since_ack = TAKEOVER_TICKS.min(driver.ticks_since_ack + 1);
            self.count_up(&mut driver.ticks_since_acked_send);
            for request in driver.pending.iter_mut().flatten() {
                self.count_up(&mut request.age);
                if self.restore == Restore::OutlastsReplies {
                    request.reply.take_if(|_| request.is_reply_late);
                    request.is_reply_late = request.reply.is_some();
                }
            }
        }
    }

    fn on_reply(&self, state: &mut State, index: usize, slot: usize) -> Option<()> {
        let driver = state.drivers[index].as_mut()?;
        let request = driver.pending[slot]?;
        let stored = request.reply?;
        // `next_state` has checked the other conditions after the previous step.
        if self.doubt == Doubt::AckOrSendGap && request.has_send_gap {
            self.on_gap(driver, state.clock);
        }
        driver.ticks_since_ack = 0;
        driver.ticks_since_acked_send = driver.ticks_since_acked_send.min(request.age);
        if slot == HEARTBEAT {
            driver.pending[slot] = None;
            return Some(());
        }
        match request.write {
            Some(write) if write == stored => driver.batch_time = stored.written_at,
            // A conflict.
            Some(_) => {
                driver.batch_time = driver.batch_time.max(stored.written_at);
                self.begin_wait(driver, state.clock, false);
            }
            // The read after a takeover.
            None => {
                driver.known = stored;
                self.begin_wait(driver, state.clock, true);
            }
        }
        if stored.lease.token != driver.known.lease.token {
            // A gap delays only the successor of the lease that it concerns.
            driver.gap_waits[1 - usize::from(stored.lease.holder)] = GapWait::default();
        }
        if stored.lease != driver.known.lease {
            driver.expired_ticks = request.age.saturating_sub(stored.lease_ticks());
        }
        driver.pending[slot] = None;
        driver.known = stored;
        state.last_term += u8::from(driver.term.is_none());
        state.batches.push(Batch {
            time: driver.batch_time,
            term: *driver.term.get_or_insert(state.last_term),
            lease: stored.lease,
        });
        Some(())
    }

    /// Clears what no later step reads, so that equivalent states are equal.
    fn forget_unused(&self, state: &mut State) {
        let is_last = state.clock == self.max_timestamp;
        let epochs = [
            Some(state.store.epoch),
            state.backup.map(|backup| backup.epoch),
        ];
        for slot in &mut state.drivers {
            let Some(driver) = slot else { continue };
            let request = driver.pending[READ_OR_WRITE];
            if is_last {
                driver.unknown_ticks = 0;
            }
            for wait in &mut driver.gap_waits {
                if is_last || wait.ticks == 0 {
                    *wait = GapWait::default();
                }
            }
            if is_last || driver.wait_ticks == [0; 2] {
                driver.wait_ticks = [0; 2];
                driver.wait_since = 0;
            } else if request.is_none() {
                driver.wait_since = driver.wait_since.min(driver.batch_time);
            }
            for request in driver.pending.iter_mut().flatten() {
                request.has_send_gap &= self.doubt == Doubt::AckOrSendGap;
            }
            let has_reply = request.is_some_and(|request| request.reply.is_some());
            let is_replaced = !has_reply && !epochs.contains(&Some(driver.known.epoch));
            slot.take_if(|_| is_replaced || (is_last && request.is_none()));
        }
        for (index, node) in state.nodes.iter_mut().enumerate() {
            if usize::from(node.batch.lease.holder) != index {
                node.batch.lease = Lease::default();
            }
        }
        if is_last && state.drivers == [None; 2] {
            state.store = Default::default();
            state.backup = None;
            state.stale_write = None;
            state.is_restored = true;
            state.is_store_down = false;
        }
        let applied_by_all = state.nodes[0].batch.time.min(state.nodes[1].batch.time);
        state.batches.retain(|batch| batch.time > applied_by_all);
    }

    fn apply(&self, state: &mut State, index: usize, batch: Batch) {
        let (lease, served) = (batch.lease, state.served(index));
        let node = &mut state.nodes[index];
        let old = std::mem::replace(&mut node.batch, batch);
        let is_same = old.lease.token == lease.token;
        node.is_refused &= is_same;
        if self.has_terms && old.term != batch.term && usize::from(lease.holder) == index {
            node.is_refused = !is_same || served.is_none();
        }
        let is_shortened = !is_same || lease.ticks_left < old.lease.ticks_left;
        if self.uses_held_until && served.is_some() && is_shortened {
            node.held_ticks = node.held_ticks.max(old.lease.ticks_left);
        }
        // The report arrives at once. A late or lost one would only make the wait longer.
        for driver in state.drivers.iter_mut().flatten() {
            if driver.term == Some(batch.term) && batch.time > driver.wait_since {
                driver.wait_ticks[index] = driver.wait_ticks[index].min(node.held_ticks);
            }
            let wait = &mut driver.gap_waits[index];
            if driver.term == Some(batch.term) && batch.time > wait.since {
                wait.ticks = wait.ticks.min(node.held_ticks);
            }
        }
        if state.served(index).is_some() {
            state.nodes[index].guard_ticks = state.nodes[index].guard_ticks.max(lease.ticks_left);
            state.max_served_token = state.max_served_token.max(lease.token);
        }
    }
}

impl Model for Protocol {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let (mut state, mut driver) = (State::default(), Driver::default());
        state.store.lease.ticks_left = LEASE_TICKS;
        state.ticks_until_takeover = TAKEOVER_TICKS;
        driver.known = state.store;
        driver.term = Some(0);
        state.drivers[0] = Some(driver);
        state.nodes[0].batch.lease = state.store.lease;
        state.nodes[0].guard_ticks = LEASE_TICKS;
        vec![state]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        let mut allow = |action, is_allowed: bool| {
            if is_allowed {
                actions.push(action);
            }
        };
        let (is_up, has_timestamp) = (!state.is_store_down, state.clock < self.max_timestamp);
        allow(Action::Tick, state.ticks < self.max_ticks);
        allow(Action::BackUp, !state.is_restored && state.backup.is_none());
        allow(
            Action::Restore,
            state.backup.is_some_and(|backup| backup != state.store),
        );
        let has_stale_write = state.is_restored && state.stale_write.is_some();
        allow(Action::ExecuteStaleWrite, is_up && has_stale_write);
        for (index, driver) in state.drivers.iter().enumerate() {
            allow(
                Action::Restart(index),
                self.has_restarts && driver.is_some(),
            );
            // A replaced driver gets no replies. It could only step down, which equals doing
            // nothing.
            let has_epoch = driver.is_some_and(|driver| driver.known.epoch == state.store.epoch);
            for (slot, request) in driver.iter().flat_map(|driver| driver.pending).enumerate() {
                let Some(request) = request else { continue };
                allow(Action::Execute(index, slot), is_up && has_epoch);
                allow(Action::Reply(index, slot), request.reply.is_some());
                allow(
                    Action::Refuse(index),
                    request.write.is_some() && request.reply.is_none(),
                );
            }
            let mut allow_plan = |plan, is_allowed| {
                let may_be_slow = state.slow_requests < self.max_slow_requests;
                let is_answered = is_up && (has_epoch || plan == Plan::TakeOver);
                allow(Action::Send(index, plan), is_allowed && may_be_slow);
                allow(Action::Call(index, plan), is_allowed && is_answered);
            };
            let is_due = !has_epoch && state.ticks_until_takeover == 0;
            allow_plan(Plan::TakeOver, is_up && has_timestamp && is_due);
            let Some(driver) = driver else { continue };
            allow_plan(Plan::Heartbeat, driver.pending[HEARTBEAT].is_none());
            if driver.pending[READ_OR_WRITE].is_none() && has_timestamp {
                let has_expired = driver.known.lease.ticks_left == 0;
                let is_waiting = driver.is_waiting();
                allow_plan(Plan::Rewrite, driver.needs_batch_to_confirm());
                allow_plan(Plan::Prolong, !has_expired);
                allow_plan(
                    Plan::Lengthen,
                    self.may_lengthen_leases && !has_expired && !driver.known.has_long_leases,
                );
                allow_plan(Plan::GrantTo(0), has_expired && !is_waiting);
                allow_plan(Plan::GrantTo(1), has_expired && !is_waiting);
            }
        }
        for (index, node) in state.nodes.iter().enumerate() {
            for batch in &state.batches {
                allow(Action::Apply(index, *batch), batch.time > node.batch.time);
            }
        }
    }

    fn next_state(&self, previous: &State, action: Action) -> Option<State> {
        let mut state = previous.clone();
        match action {
            Action::Tick => self.tick(&mut state),
            Action::BackUp => state.backup = Some(state.store),
            Action::Restore => {
                state.store = state.backup.take()?;
                state.is_restored = true;
                state.is_store_down = self.restore == Restore::OutlastsReplies;
                if let Restore::NewGeneration { waits_for_longest } = self.restore {
                    state.store.waits_for_longest = waits_for_longest;
                    state.drivers = [None; 2];
                }
                let drivers = state.drivers.iter_mut().flatten();
                for request in drivers.flat_map(|driver| &mut driver.pending).flatten() {
                    request
                        .reply
                        .take_if(|_| self.restore == Restore::DropsReplies);
                }
            }
            Action::ExecuteStaleWrite => {
                state.store = Record {
                    // It is in the cluster record, which is another key.
                    waits_for_longest: state.store.waits_for_longest,
                    ..state.stale_write?
                };
            }
            Action::Refuse(index) => {
                let driver = state.drivers[index].as_mut()?;
                driver.pending[READ_OR_WRITE] = None;
            }
            Action::Restart(index) => state.drivers[index] = None,
            Action::Send(index, plan) => {
                state.slow_requests += 1;
                state.send(index, plan)?;
            }
            Action::Call(index, plan) => {
                let slot = state.send(index, plan)?;
                state.execute(index, slot)?;
                self.on_reply(&mut state, index, slot)?;
            }
            Action::Execute(index, slot) => state.execute(index, slot)?,
            Action::Reply(index, slot) => self.on_reply(&mut state, index, slot)?,
            Action::Apply(index, batch) => self.apply(&mut state, index, batch),
        }
        for driver in state.drivers.iter_mut().flatten() {
            if self.is_doubtful(driver) {
                self.on_gap(driver, state.clock);
            }
        }
        // An early takeover is allowed where no restore can lose it. This merges states.
        if state.is_restored || state.clock == self.max_timestamp {
            state.ticks_until_takeover = 0;
        }
        // The conditions of the stale write no longer hold.
        if previous.is_restored && action != Action::Tick && state.store != previous.store {
            state.stale_write = None;
        }
        self.forget_unused(&mut state);
        let is_finished = state.clock == self.max_timestamp && state.has_no_rival_leases();
        (!is_finished).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties = vec![
            Property::always(ONE_SERVER, |_, state: &State| {
                state.nodes.iter().any(|node| node.guard_ticks == 0)
            }),
            Property::always(TOKEN_ORDER, |_, state: &State| {
                let mut served = (0..2).filter_map(|index| state.served(index));
                served.all(|lease| lease.token == state.max_served_token)
            }),
            Property::sometimes("handover at the expiration", |_, state: &State| {
                state.ticks == LEASE_TICKS && state.served(1).is_some()
            }),
            Property::sometimes("takeover without a lapse", |_, state: &State| {
                state.ticks == LEASE_TICKS
                    && state.served(0).is_some_and(|lease| lease.token == 0)
                    && state.drivers[1]
                        .is_some_and(|driver| driver.term == Some(state.nodes[0].batch.term))
            }),
            Property::sometimes("new lease after the restore", |_, state: &State| {
                let lease = state.store.lease;
                state.is_restored && lease.token == state.clock && state.served(1) == Some(lease)
            }),
        ];
        if self.max_ticks > LEASE_TICKS {
            properties.push(Property::sometimes("replacement", |_, state: &State| {
                // The first write is a grant, a tick or more after the expiration.
                let is_fresh = |lease: Lease| (lease.token, lease.ticks_left) == (1, LEASE_TICKS);
                state.ticks > LEASE_TICKS && state.served(1).is_some_and(is_fresh)
            }));
        }
        properties
    }
}

/// The rules of the product. The restore can be shorter than docs/ARCHITECTURE.md assumes, because
/// the model has no paused driver, no deleted key and no second restore.
const PROTOCOL: Protocol = Protocol {
    has_terms: true,
    uses_held_until: true,
    doubt: Doubt::AckOrSendGap,
    early_end: EarlyEnd::HoldersAfterShortGap,
    short_gap: ShortGap::DelaysValidLeases,
    restore: Restore::OutlastsReplies,
    has_restarts: false,
    may_lengthen_leases: false,
    max_timestamp: 4,
    max_ticks: 4,
    max_slow_requests: 1,
};

/// Searches until the first violation, or through all states.
fn check(change: impl FnOnce(&mut Protocol)) -> impl Checker<Protocol> {
    let mut protocol = PROTOCOL;
    change(&mut protocol);
    let builder = protocol.checker().finish_when(HasDiscoveries::AnyFailures);
    let checker = builder.threads(1).spawn_bfs().join();
    println!("{} states", checker.unique_state_count());
    checker
}

fn assert_two_servers(change: impl FnOnce(&mut Protocol)) {
    let path = check(change).assert_any_discovery(ONE_SERVER);
    println!("{:?}", path.into_actions());
}

#[test]
fn the_rules_are_safe() {
    check(|_| {}).assert_properties();
}

#[test]
#[ignore = "slow"]
fn the_rules_are_safe_with_two_slow_requests() {
    check(|config| {
        config.max_timestamp = 3;
        config.max_slow_requests = 2;
    })
    .assert_properties();
}

/// Time for a takeover, a whole wait, a restore, and the return of the first driver.
fn allow_long_gap(config: &mut Protocol) {
    config.has_restarts = true;
    config.max_ticks = 6;
    config.max_slow_requests = 0;
}

fn allow_longer_leases(config: &mut Protocol) {
    config.has_restarts = true;
    config.may_lengthen_leases = true;
    config.max_ticks = 5;
    config.max_timestamp = 3;
    config.max_slow_requests = 0;
}

#[test]
fn the_rules_are_safe_with_restarts_long_gaps_and_longer_leases() {
    check(allow_long_gap).assert_properties();
    let checker = check(|config| {
        allow_longer_leases(config);
        config.restore = Restore::NewGeneration {
            waits_for_longest: true,
        };
    });
    checker.assert_properties();
}

#[test]
#[ignore = "slow"]
fn the_rules_are_safe_with_a_slow_request_and_a_gap_after_the_expiration() {
    check(|config| config.max_ticks = LEASE_TICKS + TAKEOVER_TICKS).assert_properties();
}

/// The tick at which the driver may replace the lease of a crashed node, if the store answers only
/// once in each takeover time.
fn failover_tick(short_gap: ShortGap) -> Option<u8> {
    let protocol = Protocol {
        short_gap,
        max_ticks: 100,
        ..PROTOCOL
    };
    let mut state = protocol.init_states().pop()?;
    while state.ticks < protocol.max_ticks {
        state = protocol.next_state(&state, Action::Tick)?;
        if state.ticks % TAKEOVER_TICKS == 0 {
            state = protocol.next_state(&state, Action::Call(0, Plan::Heartbeat))?;
        }
        let mut actions = Vec::new();
        protocol.actions(&state, &mut actions);
        if actions.contains(&Action::Call(0, Plan::GrantTo(1))) {
            return Some(state.ticks);
        }
    }
    None
}

/// The lease expires during the second gap, so the wait counts from the end of that gap.
#[test]
fn repeated_gaps_block_a_failover_only_if_each_begins_a_term() {
    assert_eq!(failover_tick(ShortGap::BeginsTerm), None);
    assert_eq!(
        failover_tick(ShortGap::DelaysValidLeases),
        Some(2 * TAKEOVER_TICKS + LEASE_TICKS)
    );
}

/// Node 1 joins and gets the lease. The store loses both, and only node 0 confirms to the next
/// driver.
#[test]
fn confirmations_of_the_known_nodes_do_not_suffice_after_a_restart() {
    assert_two_servers(|config| {
        config.early_end = EarlyEnd::KnownNodes;
        config.has_restarts = true;
        config.max_slow_requests = 0;
    });
}

/// The driver has never stopped. But during its gap, another one has given the lease to node 1.
#[test]
fn confirmations_do_not_suffice_after_a_long_gap() {
    assert_two_servers(|config| {
        allow_long_gap(config);
        config.early_end = EarlyEnd::HoldersAfterAnyGap;
    });
}

/// The backup is from before the leases became longer. docs/ARCHITECTURE.md has the second case as
/// an assumption.
#[test]
fn longer_leases_need_a_new_generation_that_waits_for_the_longest() {
    for restore in [
        Restore::NewGeneration {
            waits_for_longest: false,
        },
        Restore::OutlastsReplies,
    ] {
        assert_two_servers(|config| {
            allow_longer_leases(config);
            config.restore = restore;
        });
    }
}

/// Two slow heartbeats hide a takeover: the store executes the first one early and the second one
/// late.
#[test]
fn the_restore_must_outlast_each_reply() {
    assert_two_servers(|config| {
        config.restore = Restore::DropsReplies;
        config.max_ticks = 3;
        config.max_timestamp = 3;
        config.max_slow_requests = 2;
    });
}

/// The restored store accepts a late renewal of a lease that has a successor.
#[test]
#[ignore = "slow"]
fn terms_are_needed() {
    assert_two_servers(|config| {
        config.has_terms = false;
        config.doubt = Doubt::AckGap;
    });
}

#[test]
fn the_wait_on_a_doubtful_epoch_is_needed() {
    assert_two_servers(|config| {
        config.doubt = Doubt::Never;
        config.max_slow_requests = 0;
    });
}

#[test]
fn held_until_is_needed() {
    assert_two_servers(|config| {
        config.uses_held_until = false;
        config.max_slow_requests = 0;
    });
}
