//! Checks the rules in `ledger/lost.rs` on a small model, by trying every order of events in which
//! the store is restored from a backup. The model runs none of leasehold's real code. Some tests
//! show that the rules are safe. The others show that each rule is needed, because without it two
//! nodes can serve at the same time.
//!
//! The model has one partition, two drivers, two nodes, and one restore to any earlier contents. At
//! first node 0 serves a fresh lease of driver 0. Node 1 joins with its first lease, so a backup
//! may lack it. A driver that takes over has just started, and knows only the store. Batches to
//! nodes can be late, reordered or lost. Run the tests with `--nocapture` to see the numbers of
//! states and the counterexamples.
//!
//! Time passes in **ticks**. A **gap** is always an acknowledgement gap here: the store has
//! acknowledged no request of a driver for at least the takeover time. A gap is **long** if it
//! lasts for at least the takeover time plus one lease, and **short** otherwise. A node
//! **confirms** a batch by reporting that it has applied it. With that, it reports `held_until`,
//! the expiration of a lease that it was serving and that a later batch has removed or shortened.
//!
//! # Rules
//!
//! * A driver begins the **wait** for lost leases after a takeover, after a conflict, and during a
//!   long gap. During the wait it prolongs an unexpired lease, but grants none. The wait lasts for
//!   the longest lease that the driver knows of. In a new generation that is the longest possible
//!   one.
//! * After a conflict, the wait ends earlier: when the holders that the driver knows have confirmed
//!   a batch written since, and their `held_until` has passed.
//! * Each wait begins a **term**. In the first batch that a node applies of a term, it keeps only
//!   the lease that it is serving. It refuses any other lease, even if later batches prolong it.
//! * A short gap begins no term. The driver waits only if the lease was still valid when it sent
//!   the last acknowledged request. The holder's confirmation ends that wait too.
//! * A short gap does begin a term if a pending write replaces a lease that was still valid then.
//!   The race that needs this rule is shorter than a tick, so a unit test of the ledger covers it.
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

/// If the store acknowledges no request of a driver for this long, another driver can have taken
/// over, ended its wait for lost leases, and granted a lease.
const LONG_GAP_TICKS: u8 = TAKEOVER_TICKS + LEASE_TICKS;

/// A driver can have one read or write pending, and one heartbeat. This is the index of the read or
/// write in `Driver::pending`.
const READ_OR_WRITE: usize = 0;
const HEARTBEAT: usize = 1;

const ONE_SERVER: &str = "guards of two nodes are never valid together";
const TOKEN_ORDER: &str = "the served token never goes back";

/// Stands for a timestamp of cluster time. Only the order of timestamps matters in the model, so
/// each write and each takeover simply takes the next number.
type Timestamp = u8;

/// One variant of the model: which safety rules the drivers and nodes follow, how the store is
/// restored, and how far the search goes. Each test changes a few fields of [`PROTOCOL`].
#[derive(Clone, Copy)]
struct Protocol {
    /// Whether a node refuses a lease that it was not serving when the term changed.
    has_terms: bool,
    /// Whether a node reports until when it has held a lease that a later batch has removed or
    /// shortened.
    uses_held_until: bool,
    gap_detection: GapDetection,
    early_end: EarlyEnd,
    short_gap: ShortGap,
    restore: Restore,
    has_restarts: bool,
    may_lengthen_leases: bool,
    /// The largest timestamp that a run can reach. Each write and each takeover uses up one
    /// timestamp, so this limits their total number.
    max_timestamp: Timestamp,
    max_ticks: u8,
    /// The limit on slow requests in one run. The store executes a slow request late, repeatedly
    /// or never. It executes and acknowledges all other requests at once.
    max_slow_requests: u8,
}

/// How a driver notices that a standby may have replaced it, in a takeover that a restore has
/// erased. It suspects this if one of the times below is at least the takeover time.
#[derive(Clone, Copy, PartialEq)]
enum GapDetection {
    Never,
    /// The driver measures the time since the store's last acknowledgement arrived.
    AckGap,
    /// The driver measures the time since the store's last acknowledgement arrived, and also the
    /// time from sending one acknowledged request to sending the next.
    AckOrSendGap,
}

/// When a driver may end its wait for lost leases early, because certain nodes have confirmed a new
/// batch by reporting that they have applied it.
#[derive(Clone, Copy, PartialEq)]
enum EarlyEnd {
    /// Any wait ends when all nodes that the store lists have confirmed. This is unsafe, because a
    /// restore can remove a node from that list while it holds a lease.
    KnownNodes,
    /// A wait ends when the holders that the driver knows have confirmed, unless the driver has
    /// just taken over. This is unsafe if the store has acknowledged nothing for a long time.
    HoldersAfterAnyGap,
    /// A wait ends when the holders that the driver knows have confirmed, unless the driver has
    /// just taken over, or its last acknowledged request was sent at least [`LONG_GAP_TICKS`] ago.
    /// This is the rule that leasehold follows.
    HoldersAfterShortGap,
}

/// What a driver does if the store has acknowledged none of its requests for the takeover time, but
/// for less than [`LONG_GAP_TICKS`]. Another driver may then have prolonged the lease, but can't
/// have granted a new one.
#[derive(Clone, Copy, PartialEq)]
enum ShortGap {
    /// The driver always begins a term and its wait, even if the lease had expired long before.
    BeginsTerm,
    /// The driver delays the next lease only if the present one was still valid when the
    /// acknowledgements stopped, because only then can another driver have prolonged it. This is
    /// the rule that leasehold follows.
    DelaysValidLeases,
}

/// How the store is restored from the backup.
#[derive(Clone, Copy, PartialEq)]
enum Restore {
    /// The restore takes no time, and the replies that are on their way at that moment are lost. At
    /// other times, a reply can be delayed without limit.
    DropsReplies,
    /// The store is offline for at least one tick. Each reply, whenever it was sent, arrives within
    /// one tick or is lost.
    OutlastsReplies,
    /// The restore begins a new generation, as `leasehold restore` does, so all drivers end. With
    /// `waits_for_longest`, the next drivers wait for the longest possible lease, not just for the
    /// lease interval in the backup.
    NewGeneration { waits_for_longest: bool },
}

#[derive(Clone, Copy, Debug, Default, Hash, PartialEq)]
struct Lease {
    holder: u8,
    /// The fencing token, which is the timestamp of the grant. A renewal keeps it.
    token: Timestamp,
    ticks_left: u8,
}

#[derive(Clone, Copy, Debug, Default, Hash, PartialEq)]
struct StoreContents {
    epoch: Timestamp,
    written_at: Timestamp,
    lease: Lease,
    /// Whether the store lists node 1, which joins the cluster when it gets its first lease.
    has_node_1: bool,
    has_long_leases: bool,
    /// Whether a driver that takes over must wait for [`LONG_LEASE_TICKS`], because nodes could
    /// still hold so long a lease from the previous generation. The first grant clears this.
    waits_for_longest: bool,
}

#[derive(Clone, Copy, Debug, Default, Hash, PartialEq)]
struct Request {
    /// The contents that the request writes. `None` for a read or a heartbeat.
    write: Option<StoreContents>,
    /// The ticks since the driver first sent this request.
    age: u8,
    /// Whether the driver sent this request at least the takeover time after it had sent the last
    /// acknowledged one. A standby may have taken over between the two.
    has_send_gap: bool,
    /// The reply that is on its way to the driver, if there is one. It has the contents of the
    /// store after the request was executed.
    reply: Option<StoreContents>,
    /// Whether a tick has passed since the store sent the reply. If the reply has not arrived by
    /// the next tick, it is lost. This is only set with [`Restore::OutlastsReplies`].
    is_reply_late: bool,
}

/// A driver's wait for one holder after an acknowledgement gap that was shorter than
/// [`LONG_GAP_TICKS`]. During that gap, another driver may have prolonged this holder's lease. The
/// holder can shorten the remaining `ticks` by applying a batch that is later than `since`.
#[derive(Clone, Copy, Debug, Default, Hash, PartialEq)]
struct GapWait {
    since: Timestamp,
    ticks: u8,
}

#[derive(Clone, Copy, Debug, Default, Hash, PartialEq)]
struct Batch {
    time: Timestamp,
    /// The term in which the driver has sent this batch. No two terms have the same number, even
    /// if they are of different drivers.
    term: u8,
    lease: Lease,
}

#[derive(Clone, Copy, Debug, Default, Hash, PartialEq)]
struct Driver {
    /// The contents of the store, as this driver has last written or read them.
    known: StoreContents,
    batch_time: Timestamp,
    /// The number of the driver's current term. It is `None` from the start of a term until its
    /// first batch is sent, which takes the next free number.
    term: Option<u8>,
    /// When the wait for lost leases began. A node can shorten that wait only by applying a batch
    /// with a later timestamp.
    wait_since: Timestamp,
    /// For each node, the ticks for which the driver must still wait because that node could hold
    /// a lease that the store has lost. When the node applies a batch from after `wait_since`, its
    /// entry shrinks to the node's `held_ticks`.
    wait_ticks: [u8; 2],
    /// The ticks for which the driver must still wait because nodes that it does not know may hold
    /// a lost lease. No report of a node shortens them.
    unknown_ticks: u8,
    gap_waits: [GapWait; 2],
    /// The ticks since the lease in `known` has expired, or 0 while it is valid.
    expired_ticks: u8,
    ticks_since_ack: u8,
    /// The ticks since the driver sent the newest request that the store has acknowledged.
    ticks_since_acked_send: u8,
    pending: [Option<Request>; 2],
}

#[derive(Clone, Copy, Debug, Default, Hash, PartialEq)]
struct Node {
    batch: Batch,
    /// Whether the node refuses the lease in `batch`, because it was not serving that lease when
    /// the term changed.
    is_refused: bool,
    /// The ticks that are left of a lease which the node was serving when a batch removed or
    /// shortened it. A real node reports the end of this time as `held_until`.
    held_ticks: u8,
    /// The ticks until the deadline of the node's last guard. The model assumes the worst case, in
    /// which a node gives out a guard whenever it may, and each request runs until its deadline.
    guard_ticks: u8,
}

#[derive(Clone, Debug, Default, Hash, PartialEq)]
struct State {
    clock: Timestamp,
    last_term: u8,
    ticks: u8,
    slow_requests: u8,
    store: StoreContents,
    ticks_until_takeover: u8,
    backup: Option<StoreContents>,
    is_restored: bool,
    is_store_down: bool,
    /// A copy of a write that the network has duplicated, and can deliver after the restore. The
    /// driver sent the write when the store had the contents of the backup, so the restored store
    /// would accept it.
    late_write: Option<StoreContents>,
    /// The state of each driver that considers itself active. A standby is `None`.
    drivers: [Option<Driver>; 2],
    /// The batches that drivers have sent. Each node can receive each of them at any time, or
    /// never.
    batches: Vec<Batch>,
    nodes: [Node; 2],
    max_served_token: Timestamp,
}

/// The request that a driver decides to send to the store.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Plan {
    /// The driver becomes the owner of the epoch at once, and sends a request to read the lease.
    TakeOver,
    Heartbeat,
    /// Writes the lease unchanged, so that there is a new batch. By applying it, a node can shorten
    /// the driver's wait for lost leases.
    Rewrite,
    Prolong,
    /// Prolongs the lease, and makes all leases longer from now on.
    Lengthen,
    GrantTo(u8),
}

/// One step of the model. The first field is the index of the driver, or of the node for `Apply`.
/// The second field of `Execute` and `Reply` is the index of the request in `Driver::pending`.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Action {
    Tick,
    BackUp,
    Restore,
    ExecuteLateWrite,
    /// The process of a driver ends. It starts again as a standby.
    Restart(usize),
    /// A driver sends a slow request, which the store executes in a later step, or never.
    Send(usize, Plan),
    /// A driver sends a request, the store executes it, and the reply arrives, all in one step.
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

impl StoreContents {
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

    /// Whether the driver is waiting because a node could hold a lost lease, and has written no
    /// batch since that wait began. The node can only shorten the wait by applying a batch from
    /// after its beginning.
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
            .chain(&mut self.late_write)
            .for_each(|contents| visit(&mut contents.lease));
        self.batches
            .iter_mut()
            .for_each(|batch| visit(&mut batch.lease));
        self.nodes
            .iter_mut()
            .for_each(|node| visit(&mut node.batch.lease));
        for driver in self.drivers.iter_mut().flatten() {
            visit(&mut driver.known.lease);
            for request in driver.pending.iter_mut().flatten() {
                let copies = request.write.iter_mut().chain(&mut request.reply);
                copies.for_each(|contents| visit(&mut contents.lease));
            }
        }
    }

    /// Whether safety holds for the rest of the run if no driver writes again, whichever batches
    /// still reach the nodes. That is so if all unexpired leases in the store, the drivers, the
    /// nodes and the network have the same token, no later token was served, and only the holder of
    /// that lease has a guard left.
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

    /// Lets driver `index` send the request for `plan`. Returns the index of the request in
    /// `Driver::pending`, or `None` if the driver is a standby.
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
        let (mut contents, mut request) = (driver.known, Request::default());
        contents.written_at = self.clock;
        contents.has_long_leases |= plan == Plan::Lengthen;
        if plan != Plan::Rewrite {
            contents.lease.ticks_left = contents.lease_ticks();
        }
        if let Plan::GrantTo(holder) = plan {
            contents.lease.holder = holder;
            contents.lease.token = self.clock;
            contents.has_node_1 |= holder == 1;
            contents.waits_for_longest = false;
        }
        request.write = (!matches!(plan, Plan::TakeOver | Plan::Heartbeat)).then_some(contents);
        request.has_send_gap = driver.ticks_since_acked_send >= TAKEOVER_TICKS;
        if self.backup == Some(driver.known) {
            self.late_write = self.late_write.or(request.write);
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
            StoreContents::default()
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
    /// Begins a term and its wait for lost leases. A driver does that after a takeover, after a
    /// conflict, or because the store has acknowledged nothing for too long. `early_end` decides
    /// which nodes can shorten the wait.
    fn begin_wait(&self, driver: &mut Driver, clock: Timestamp, has_taken_over: bool) {
        driver.term = None;
        driver.wait_since = clock;
        let known = driver.known;
        let ticks = if has_taken_over && known.waits_for_longest {
            LONG_LEASE_TICKS
        } else {
            known.lease_ticks()
        };
        let is_whole_wait = match self.early_end {
            EarlyEnd::KnownNodes => false,
            EarlyEnd::HoldersAfterAnyGap => has_taken_over,
            EarlyEnd::HoldersAfterShortGap => {
                has_taken_over || driver.ticks_since_acked_send >= LONG_GAP_TICKS
            }
        };
        if is_whole_wait {
            driver.unknown_ticks = driver.unknown_ticks.max(ticks);
            driver.wait_ticks = [0; 2];
        } else if self.early_end == EarlyEnd::KnownNodes {
            driver.wait_ticks = [ticks, if known.has_node_1 { ticks } else { 0 }];
        } else {
            let written = driver.pending[READ_OR_WRITE].and_then(|request| request.write);
            for contents in written.into_iter().chain([known]) {
                driver.wait_ticks[usize::from(contents.lease.holder)] =
                    ticks.max(contents.lease_ticks());
            }
        }
    }

    /// Makes new leases wait, because the store has acknowledged no request of the driver for the
    /// takeover time. It is called after each step while this acknowledgement gap lasts, and can be
    /// called again by the reply that ends it.
    fn on_gap(&self, driver: &mut Driver, clock: Timestamp) {
        if self.short_gap == ShortGap::BeginsTerm
            || driver.ticks_since_acked_send >= LONG_GAP_TICKS
            || driver.may_pending_grant_overlap()
        {
            return self.begin_wait(driver, clock, false);
        }
        let known = driver.was_lease_valid().then_some(driver.known);
        let written = driver.pending[READ_OR_WRITE].and_then(|request| request.write);
        let written = written.filter(|contents| contents.lease.ticks_left > 0);
        for contents in known.into_iter().chain(written) {
            driver.gap_waits[usize::from(contents.lease.holder)] = GapWait {
                since: clock,
                ticks: contents.lease_ticks(),
            };
        }
    }

    /// Adds a tick to a counter, but stops at the largest threshold with which a driver compares
    /// such counters within `max_ticks`. Larger values would only add states that behave alike.
    fn count_up(&self, ticks: &mut u8) {
        let limit = if self.max_ticks >= LONG_GAP_TICKS {
            LONG_GAP_TICKS
        } else {
            TAKEOVER_TICKS
        };
        *ticks = limit.min(*ticks + 1);
    }

    fn has_gap_since_ack(&self, driver: &Driver) -> bool {
        match self.gap_detection {
            GapDetection::Never => false,
            GapDetection::AckGap | GapDetection::AckOrSendGap => {
                driver.ticks_since_ack >= TAKEOVER_TICKS
            }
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
        // The driver sent this request at least the takeover time after the previous acknowledged
        // one. A standby may have taken over between the two, even if their replies arrive close
        // together. The time since the last reply needs no check here, because `next_state` checks
        // it after each step.
        if self.gap_detection == GapDetection::AckOrSendGap && request.has_send_gap {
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
            // The write has conflicted: the store has other contents than the driver expected.
            Some(_) => {
                driver.batch_time = driver.batch_time.max(stored.written_at);
                self.begin_wait(driver, state.clock, false);
            }
            // The request was the read with which a driver learns the lease after its takeover.
            None => {
                driver.known = stored;
                self.begin_wait(driver, state.clock, true);
            }
        }
        if stored.lease.token != driver.known.lease.token {
            // The store has another lease than the one that the driver knew. A `GapWait` only
            // delays the replacement of its node's lease, so the driver drops it for the node that
            // does not hold the stored lease.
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

    /// Resets the fields that no later step can read. States that differ only in such fields then
    /// compare as equal, which keeps the search small.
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
                request.has_send_gap &= self.gap_detection == GapDetection::AckOrSendGap;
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
            state.late_write = None;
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
        // The node's report that it has applied this batch reaches the drivers at once. The model
        // leaves out late and lost reports, because they would only make a driver wait longer.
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
        let has_late_write = state.is_restored && state.late_write.is_some();
        allow(Action::ExecuteLateWrite, is_up && has_late_write);
        for (index, driver) in state.drivers.iter().enumerate() {
            allow(
                Action::Restart(index),
                self.has_restarts && driver.is_some(),
            );
            // The model lets the store execute no request of a driver that was replaced. A real
            // store would refuse the request, and the driver would step down. That needs no step of
            // its own, because any driver in the model is free to do nothing.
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
            Action::ExecuteLateWrite => {
                state.store = StoreContents {
                    // The late write leaves this flag as it is, because leasehold keeps it in the
                    // cluster record, which a write of leases does not touch.
                    waits_for_longest: state.store.waits_for_longest,
                    ..state.late_write?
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
            if self.has_gap_since_ack(driver) {
                self.on_gap(driver, state.clock);
            }
        }
        // After the one restore, or when no timestamp is left for a takeover, the model drops the
        // rule that a standby waits for the takeover time. That can't hide a violation, because it
        // only allows more steps, and it makes many states equal.
        if state.is_restored || state.clock == self.max_timestamp {
            state.ticks_until_takeover = 0;
        }
        // The restored store has changed, so it would refuse the late copy of a write, which is
        // conditional on the contents of the backup.
        if previous.is_restored && action != Action::Tick && state.store != previous.store {
            state.late_write = None;
        }
        self.forget_unused(&mut state);
        // When no write can follow and the existing leases can't cause a violation, the search need
        // not go on from here.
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
                // Node 1 serves a lease that was granted by the first write, at least a tick after
                // the lease of node 0 had expired.
                let is_fresh = |lease: Lease| (lease.token, lease.ticks_left) == (1, LEASE_TICKS);
                state.ticks > LEASE_TICKS && state.served(1).is_some_and(is_fresh)
            }));
        }
        properties
    }
}

/// The rules that leasehold follows, with the default bounds of the search.
///
/// The store is offline for only one tick during the restore, although docs/ARCHITECTURE.md demands
/// the takeover time plus a lease interval and the skew. One tick is enough here, because the model
/// has no paused driver, no deleted key and no second restore.
const PROTOCOL: Protocol = Protocol {
    has_terms: true,
    uses_held_until: true,
    gap_detection: GapDetection::AckOrSendGap,
    early_end: EarlyEnd::HoldersAfterShortGap,
    short_gap: ShortGap::DelaysValidLeases,
    restore: Restore::OutlastsReplies,
    has_restarts: false,
    may_lengthen_leases: false,
    max_timestamp: 4,
    max_ticks: 4,
    max_slow_requests: 1,
};

/// Applies `change` to [`PROTOCOL`], the rules that leasehold follows. Then searches the model
/// until it finds a violation or has seen all states.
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

/// Makes a run long enough for a standby to take over and finish its wait for lost leases, and for
/// a restore to give the epoch back to the first driver afterwards. Slow requests are left out,
/// which keeps the search small.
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

/// The first tick at which the driver may replace the lease of a crashed node, if the store
/// acknowledges only one heartbeat in each takeover time. `None` if it may not do so within 100
/// ticks.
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

/// The store acknowledges a heartbeat only at every second tick, so one short acknowledgement gap
/// follows another. If each gap began a term, the wait for lost leases would never end. With
/// leasehold's rule, only a gap in which the lease was still valid delays the next lease. The lease
/// expires in the second gap, so the failover comes one lease interval after the end of that gap.
#[test]
fn repeated_gaps_block_a_failover_only_if_each_begins_a_term() {
    assert_eq!(failover_tick(ShortGap::BeginsTerm), None);
    assert_eq!(
        failover_tick(ShortGap::DelaysValidLeases),
        Some(2 * TAKEOVER_TICKS + LEASE_TICKS)
    );
}

/// Node 1 joins and gets the lease, and then the store loses both the node and the lease. A
/// restarted driver knows only node 0. If the driver ended its wait for lost leases as soon as node
/// 0 reports that it has applied a new batch (a *confirmation*), it would grant a lease while node
/// 1 still serves.
#[test]
fn confirmations_of_the_known_nodes_do_not_suffice_after_a_restart() {
    assert_two_servers(|config| {
        config.early_end = EarlyEnd::KnownNodes;
        config.has_restarts = true;
        config.max_slow_requests = 0;
    });
}

/// A driver keeps running, but the store acknowledges none of its requests for a long time.
/// Meanwhile another driver gives the lease to node 1, and a restore erases that grant. The first
/// driver knows only node 0 as a holder. It must not end its wait for lost leases when node 0
/// reports that it has applied a new batch (a *confirmation*), because node 1 may still serve.
#[test]
fn confirmations_do_not_suffice_after_a_long_gap() {
    assert_two_servers(|config| {
        allow_long_gap(config);
        config.early_end = EarlyEnd::HoldersAfterAnyGap;
    });
}

/// The backup is from before the lease interval was raised, so a driver that starts on it waits too
/// briefly for the lost leases. Two nodes then serve at once, both after a plain restore, and in a
/// new generation whose drivers don't wait for the longest possible lease. That is why assumption 5
/// in docs/ARCHITECTURE.md forbids a plain restore of such a backup.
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

/// If replies can be delayed for longer than a restore takes, two slow heartbeats can hide a
/// takeover. The store executes the first heartbeat early, then a standby takes over, a restore
/// erases that takeover, and the store executes the second heartbeat. The first driver has sent the
/// two shortly after each other, and gets their replies shortly after each other, so it suspects
/// nothing.
#[test]
fn the_restore_must_outlast_each_reply() {
    assert_two_servers(|config| {
        config.restore = Restore::DropsReplies;
        config.max_ticks = 3;
        config.max_timestamp = 3;
        config.max_slow_requests = 2;
    });
}

/// The restored store accepts a late renewal of a lease that already has a successor. Without
/// terms, the old holder would serve under that lease again.
#[test]
#[ignore = "slow"]
fn terms_are_needed() {
    assert_two_servers(|config| {
        config.has_terms = false;
        config.gap_detection = GapDetection::AckGap;
    });
}

/// A restore can erase a standby's takeover, so the first driver finds its own epoch again. Unless
/// it waits after a time without acknowledgements, it replaces a lease that the standby has
/// prolonged.
#[test]
fn the_wait_on_a_doubtful_epoch_is_needed() {
    assert_two_servers(|config| {
        config.gap_detection = GapDetection::Never;
        config.max_slow_requests = 0;
    });
}

/// A node can have given out guards under a renewal that the store has lost. So when it reports
/// that it has applied a new batch, it must also report the expiration from that renewal
/// (`held_until`). Otherwise the driver would end its wait for lost leases while these guards are
/// still valid.
#[test]
fn held_until_is_needed() {
    assert_two_servers(|config| {
        config.uses_held_until = false;
        config.max_slow_requests = 0;
    });
}
