//! Inputs and outputs of a placement driver.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use leasehold_format::model::ids::{GroupId, NodeId, NodeName};
use leasehold_format::model::lease::{
    LeaseGranted, LeaseGrantedResponse, LoadReport, NodeReport, Prepare, Ready, StopProlongation,
};
use leasehold_format::model::time::{ClusterTime, DurationExt, LocalTime, SignedDuration};
use leasehold_format::model::topology::{Assignment, Topology};
use leasehold_metadata::catalog::storage_policy::StorageFormat;
use leasehold_metadata::catalog::timings::Waits;
use leasehold_metadata::outages::OutageRecord;
use leasehold_metadata::records::request::{StoreReply, StoreRequest, WriteCause};
use leasehold_metadata::records::watch::WatchedRevision;
use leasehold_metastorage::store::Revision;

pub use crate::ledger::lost::WaitReason;

/// The clocks of a placement driver at one step. Both must be rounded down to a millisecond.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ClockReadings {
    /// The driver's reading of cluster time. It may step forwards and backwards.
    pub physical: ClusterTime,
    /// The monotonic clock.
    pub monotonic: LocalTime,
}

/// Input of a driver. Large and rare ones are boxed, because queues move each input several times.
#[derive(Clone, Debug)]
pub enum Input {
    /// The driver's process has started. The driver reads the store.
    Start,
    /// A tick, every `tick`. The driver plans and writes the next batch.
    Tick,
    /// The machine's clock has jumped ahead by this time, so the machine may have been frozen.
    ClockJumped(Duration),
    /// The nodes that are up have changed.
    Topology(Box<Topology>),
    /// Assignments have changed. `None` for a removed group.
    Assignments(Vec<(GroupId, Option<Assignment>)>),
    /// The store's reply to an [`Output::Store`] request.
    Reply(RequestId, StoreReply),
    /// The store's watch has delivered a new epoch or heartbeat.
    Observed {
        /// Revision of the new epoch.
        epoch: Option<Revision>,
        /// Revision of the active driver's new heartbeat.
        heartbeat: Option<Revision>,
        /// Number of nodes that the active driver reaches, if its heartbeat says that these are
        /// too few.
        reached_nodes: Option<u32>,
        /// The stored waits, if the watch has seen them.
        waits: Option<Waits>,
    },
    /// The store's watch has delivered the deletion or the damage of keys of the leases.
    KeysDeleted,
    /// The nodes that are draining have changed. They keep only the leases that no other node can
    /// take.
    Draining(BTreeSet<NodeName>),
    /// A node's answers to offered leases.
    Answers(Vec<LeaseGrantedResponse>),
    /// A node's answer to [`Output::Prepare`].
    Ready(Ready),
    /// A holder requests that its lease is not prolonged.
    StopProlongation(StopProlongation),
    /// Load of a node's leases in the last window.
    Load(LoadReport),
    /// A node's clock, and the last offer that reached it.
    NodeReport(NodeReport),
    /// The service of a node is down (true), or healthy again.
    ServiceDown(NodeId, bool),
    /// Change the preferred storage format, and write a snapshot at the next tick.
    SetStorageFormat(StorageFormat),
}

impl Input {
    /// The inputs for a revision that the store's watch has delivered.
    pub fn from_watch(event: &WatchedRevision) -> impl Iterator<Item = Self> + use<> {
        let observed = Self::Observed {
            epoch: event.is_new_epoch.then_some(event.revision),
            heartbeat: (event.heartbeat.is_some() && !event.is_new_epoch).then_some(event.revision),
            reached_nodes: event.reached_nodes,
            waits: event.waits,
        };
        [observed]
            .into_iter()
            .chain((event.has_deletions || event.damage.is_some()).then_some(Self::KeysDeleted))
    }
}

/// Output of a driver.
#[derive(Clone, Debug)]
pub enum Output {
    /// Send a request to the store. Its reply is [`Input::Reply`].
    Store(RequestId, StoreRequest),
    /// Offer leases to the node with this id.
    Offers(NodeId, Vec<LeaseGranted>),
    /// Prepare the node with this id for the leases that it gets next.
    Prepare(NodeId, Prepare),
    /// Record an event in logs and metrics.
    Event(DriverEvent),
}

/// Identifies a store request and its reply. A repeated request has the same id.
pub type RequestId = u64;

/// An event for logs and metrics.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum DriverEvent {
    /// This driver became active.
    Active {
        /// Its epoch.
        epoch: Revision,
    },
    /// This driver is no longer active.
    SteppedDown,
    /// A batch was stored.
    BatchStored {
        /// Its revision.
        revision: Revision,
        /// Reasons for the write.
        cause: WriteCause,
    },
    /// An outage has begun or changed, or it has ended and is stored.
    Outage(Arc<OutageRecord>),
    /// A batch was not stored, because another one had been stored before.
    WriteConflict,
    /// A batch may or may not have been stored. Contains the reason.
    WriteUnknown(String),
    /// The store has refused a batch, or one copy of it. Contains the reason.
    WriteFailed(String),
    /// A batch was not stored, because it is too large for the store or its format. The driver
    /// tries a smaller form.
    BatchTooLarge(String),
    /// This number of leases begins to move, for balance or because their holders are draining.
    Rebalancing(usize),
    /// For a minute the store has been too slow for leases to move for balance.
    BalancingPaused,
    /// A node declined a lease and named the group's leader.
    Redirected(GroupId),
    /// A node's clock differs from the driver's by more than the maximum skew.
    WrongClock {
        /// The node.
        node: NodeName,
        /// The difference. Negative if the node's clock is slow.
        ahead: SignedDuration,
    },
    /// A node's clock is correct again.
    ClockCorrected(NodeName),
    /// A node is up, but renewals do not reach it in time, or its reports do not arrive. Its leases
    /// go to other replicas.
    Stalled(NodeName),
    /// A stalled node gets its renewals in time again.
    Resumed(NodeName),
    /// The service of a node is down (true), or healthy again.
    ServiceDown(NodeName, bool),
    /// The store has lost writes that it had acknowledged. Contains the evidence.
    StateLost(String),
    /// A node holds leases that the stored batch lacks. Either the store has lost writes, or a
    /// driver whose clock went back has shortened these leases. Contains the node's report.
    UnstoredLeases(String),
    /// The stored epoch, heartbeat or waits are damaged. The active driver writes them again.
    Damaged(String),
    /// The store had lost tables, members or settings, and this driver has stored them again.
    RecordRestored,
    /// The store has lost commands, and has accepted others since. The lost ones are no longer in
    /// effect.
    CommandsLost,
    /// The stored cluster record can't be decoded. Contains the reason.
    RecordUnreadable(String),
    /// New leases wait, because nodes may hold leases that the store has lost.
    WaitingForLostLeases(LeaseWait),
    /// The store answers the active driver too late to renew leases in time (true), or in time
    /// again.
    StoreSlow(bool),
    /// A store call has taken half of the takeover time or more.
    LatencyNearTakeover {
        /// Its duration.
        latency: Duration,
        /// The takeover time.
        takeover: Duration,
    },
    /// The driver has taken the epoch, but stays a standby, because its clock is behind the stored
    /// leases by this time.
    ClockBehindLeases(Duration),
    /// This standby replaces the active driver, because it reaches more nodes.
    ReachesMoreNodes {
        /// Number of nodes that this driver reaches.
        own: u32,
        /// Number of nodes that the active driver reaches.
        active: u32,
    },
    /// The stored leases are unreadable, and the driver has stopped. Contains the reason.
    Halted(String),
}

/// Why new leases wait, and for how long.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LeaseWait {
    /// Why the driver suspects that the store has lost leases.
    pub reason: WaitReason,
    /// The longest time that the driver still waits unless it is disturbed again.
    pub remaining: Duration,
}

impl fmt::Display for LeaseWait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.remaining.millis() as f64 / 1e3;
        let reason = self.reason;
        write!(f, "new leases wait up to {seconds:.1} s, because {reason}")
    }
}
