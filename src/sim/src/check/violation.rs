//! The list of invariants, and the types with which the checks report that one is broken.
//!
//! Each check returns a `CheckResult`. The checker adds the time to the first failure of a run, and
//! so turns it into the [`Violation`] that the user sees. To add an invariant, add an entry to
//! `invariants!`. Its name and its rule are printed in reports.
//!
//! [`Invariant::exemption`] says which invariants don't apply to the model `ignite-3`. Some rules
//! also have exceptions that their texts leave out:
//!
//! * `legal-prolongation` allows the renewal for a stopping node only while the driver waits for
//!   lost leases. In the model `ignite-3`, a driver may renew a lease up to `max-skew` after its
//!   expiration.
//! * `renewed-in-time`, `drains-end` and `even-shares` apply only while there is no fault, and
//!   `even-shares` only if each node has a replica of every partition.
//! * `quiet` allows leases to move during any fault. It allows a takeover unless the fault is small
//!   (see `single_fault.rs`).
//! * `commands-kept` allows the loss of tables and settings that no driver can repair after a
//!   restore.

use std::cell::Cell;
use std::fmt;
use std::time::Duration;

use leasehold_format::model::ids::GroupId;
use leasehold_format::model::lease::Lease;
use leasehold_format::model::time::as_micros;
use leasehold_metadata::catalog::rules::Rules;
use leasehold_metadata::records::ReadError;
use leasehold_metastorage::store::StoreError;
use serde::{Serialize, Serializer};

use crate::transcript::{format_time, short_id};

/// In a cluster with at most this many leases, each check looks at all leases. That would be too
/// slow in a larger cluster, so there a check looks at the leases that an event concerns, and only
/// at samples of the others.
pub(crate) const MAX_EXHAUSTIVE_LEASES: usize = 256;

macro_rules! invariants {
    ($($variant:ident $name:literal $rule:literal,)*) => {
        /// A property that must hold at every moment of a simulation.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub enum Invariant {
            $(#[doc = $rule] $variant,)*
        }

        impl Invariant {
            /// All invariants, in the order of their declaration.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// The name that reports use for the invariant, such as `one-server`.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }

            /// The text with which reports explain what the invariant demands.
            pub const fn rule(self) -> &'static str {
                match self { $(Self::$variant => $rule,)* }
            }
        }
    };
}

invariants! {
    OneServer "one-server"
        "two nodes never serve the same partition at the same time",
    TokensGrow "tokens-grow"
        "each new fencing token is later than the previous token, and later than the last write \
         that used the previous token",
    NotFenced "not-fenced"
        "a write that meets the deadline of its guard is never refused because of its token",
    ServedInTime "served-in-time"
        "a partition is always served, except while faults leave it without a working driver, \
         store or replica, and for a limited time (the budget) afterwards",
    OneCluster "one-cluster"
        "a node never follows a driver of another cluster or of an earlier generation",
    ReplicasKept "replicas-kept"
        "a node is replaced and forgotten soon after it has been down for replace-after. It is \
         only replaced earlier if its stop would leave a partition without a replica. Each \
         running member has replicas, and the replicas are spread over the availability zones",
    DrainsEnd "drains-end"
        "without faults, a draining or stopping node gives up all leases that another node can take",
    EvenShares "even-shares"
        "without faults, nodes that have all replicas get even shares of the leases",
    Quiet "quiet"
        "without faults or with a small one, no driver takes over or counts a node as down. Without faults, leases move only on request or for even shares, and drivers don't keep writing what has not changed",
    EstimateNotBehind "estimate-not-behind"
        "a node's estimate of cluster time is never behind the clock of its driver",
    PhysicalTime "physical-time"
        "the time of a batch is not ahead of the physical clocks of all drivers. Without Done, a \
         lease is replaced only when such a clock has passed its expiration plus the maximum skew",
    EpochConfirmed "epoch-confirmed"
        "a driver measures a gap from a takeover, heartbeat or batch that was really stored, and \
         from the acknowledgement of such a write",
    LostLeasesAwaited "lost-leases-awaited"
        "no node gets a new lease while the store may have lost a valid one. This applies after a \
         takeover, in a new generation, and after a long gap in a driver's writes. After a short \
         gap, it applies to each lease that was valid then, until its holder has a later batch",
    DisjointLeases "disjoint-leases"
        "the accepted leases of a partition do not overlap. The time between them exceeds the \
         maximum clock skew, unless the store has recorded that the first holder was done",
    PrimaryKept "primary-kept"
        "`primary` names a holder if and only if its lease is valid on every clock. No lease \
         starts at a time for which `primary` may already have given another answer",
    FinalDone "final-done"
        "a node is done with a lease only when no request runs under it, and no step of its clock can make it \
         valid again",
    RightToServe "right-to-serve"
        "a node gives a guard only under its own accepted lease, after it has received the lease \
         and the lease has started. It never again uses a lease that had expired when the \
         driver's term changed. The guard's deadline is not after the expiration on any clock",
    RightTime "right-time"
        "a wrong wall clock neither moves the stored time ahead nor turns a running node's time back. \
         That time goes back only as far as a frozen driver has fallen behind",
    Routed "routed"
        "while a node serves a partition, the look-up for requests names that node",
    StartsIncrease "starts-increase"
        "each new lease of a partition starts after the previous one, and the holder of a lease never \
         changes",
    MonotonicLeases "monotonic-leases"
        "an accepted lease stays accepted, its expiration never decreases, and a denied lease is never \
         renewed",
    LegalProlongation "legal-prolongation"
        "only accepted, unexpired leases are renewed, and only if the holder is up or stopping \
         under the same id",
    RequestedDenial "requested-denial"
        "a driver denies a lease only if its holder has requested that or is draining, or if a successor is \
         ready",
    AnsweredAcceptance "answered-acceptance"
        "a lease is stored as accepted only after its holder has accepted the offer, or was ready \
         for it and is still up",
    AcceptanceWaits "acceptance-waits"
        "a node accepts a lease only after the partition's previous lease has expired on every clock",
    NoLostUpdate "no-lost-update"
        "each stored batch derives from the previous one and is written by the active driver",
    EncodingRoundTrip "encoding-round-trip"
        "the stored records decode to the leases that the driver encoded",
    NodeViewMatchesStore "node-view-matches-store"
        "the leases that a driver sends to their holder are those stored at the same revision",
    ElectionsInOrder "elections-in-order"
        "each node reports a lease as elected once, after the end of the previous lease",
    NothingLost "nothing-lost"
        "a crash of the store loses no acknowledged write",
    CommandsKept "commands-kept"
        "a refused command is not applied. An acknowledged command is applied once and stays in \
         effect, and no table id is used twice. The exception is a restored store that gets a \
         new command before a driver has stored the lost command again",
    RenewedInTime "renewed-in-time"
        "without faults, a renewal is sent at the first tick after half of the lease interval",
    HealthyDriverKept "healthy-driver-kept"
        "a driver takes over only if no heartbeat was stored for the takeover time, or if it \
         reaches more nodes or finds no epoch. In those cases it waits the takeover time first",
    ExactSizes "exact-sizes"
        "each size record, and each sum that `sizes` shows, has the bytes and the changes that were really stored",
    TrueCauses "true-causes"
        "each event with which `sizes` would explain a batch has happened in the simulation, to at \
         least that many leases",
    SnapshotsWhenDue "snapshots-when-due"
        "a batch is stored whole, in the chosen format, if and only if the layout, snapshot-every or the number of changes \
         requires that, or a snapshot was requested",
    HistoryRetained "history-retained"
        "batches and size records are kept for their retention time, and without faults they are compacted and merged soon after it",
    StoreVerified "store-verified"
        "`verify` finds damage if and only if a fault has damaged the store",
    ServedCounted "served-counted"
        "the number of served partitions that a driver reports follows what the nodes serve",
    OutagesRecorded "outages-recorded"
        "the outage log lists the partitions and the times that were not served, as far as a driver can observe them, and no others",
    NoFailure "no-failure"
        "the code does not panic, and can read everything that is stored and each packet that is not damaged",
}

impl Invariant {
    /// The reason why the invariant does not apply to a model with these rules, or `None` if it
    /// applies. For example, `drains-end` does not apply to a model without handovers. No model is
    /// exempt from `one-server` or `tokens-grow`.
    pub const fn exemption(self, rules: Rules) -> Option<&'static str> {
        match self {
            Self::DrainsEnd | Self::EvenShares | Self::FinalDone | Self::RequestedDenial
                if !rules.hands_over_leases =>
            {
                Some("leases are never handed over")
            }
            Self::EpochConfirmed | Self::LostLeasesAwaited if !rules.waits_for_lost_leases => {
                Some("the store loses no writes")
            }
            Self::OneCluster | Self::ReplicasKept if !rules.hands_over_leases => {
                Some("the members are fixed")
            }
            Self::EstimateNotBehind if !rules.waits_for_lost_leases => {
                Some("nodes use their own clocks")
            }
            Self::ServedCounted if !rules.tracks_node_health => {
                Some("nodes don't report how many partitions they serve")
            }
            _ => None,
        }
    }
}

impl fmt::Display for Invariant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl Serialize for Invariant {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

/// A violation of an invariant, described by two facts that contradict each other. Reports print it
/// as "`first`, but `second`".
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct Violation {
    /// The invariant that was broken.
    pub invariant: Invariant,
    /// The simulated time from the start of the run until the violation.
    #[serde(rename = "elapsed_us", with = "as_micros")]
    pub elapsed: Duration,
    /// The partition, if the violation concerns a single one.
    #[serde(serialize_with = "serialize_group")]
    pub group: Option<GroupId>,
    /// The expected state, or the earlier event.
    pub first: String,
    /// The event that contradicts `first`.
    pub second: String,
}

fn serialize_group<S: Serializer>(
    group: &Option<GroupId>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    match group {
        Some(group) => serializer.collect_str(group),
        None => serializer.serialize_none(),
    }
}

/// A failed check. The checker adds the current time to turn it into a [`Violation`].
pub(crate) struct CheckFailure {
    pub invariant: Invariant,
    pub group: Option<GroupId>,
    pub first: String,
    pub second: String,
}

/// Lets a check use `?` on the result of a request to the store. Simulated faults don't affect the
/// checker's own requests, so any error of the store fails the run.
impl From<StoreError> for CheckFailure {
    fn from(error: StoreError) -> Self {
        ReadError::Store(error).into()
    }
}

impl From<ReadError> for CheckFailure {
    fn from(error: ReadError) -> Self {
        Self {
            invariant: Invariant::NoFailure,
            group: None,
            first: "the checker was reading the store".to_owned(),
            second: format!("it failed: {error}"),
        }
    }
}

/// Turns the error for a damaged or incomplete stored value into `None`, because an injected fault
/// can leave such values. Errors of the store itself remain errors.
pub(crate) fn if_intact<T>(result: Result<T, ReadError>) -> Result<Option<T>, StoreError> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(ReadError::Record(_)) => Ok(None),
        Err(ReadError::Store(error)) => Err(error),
    }
}

pub(crate) type CheckResult = Result<(), CheckFailure>;

/// Returns the failure of a check. `first` is the expected state or the earlier event, and `second`
/// is the event that contradicts it.
pub(crate) fn check_failed(
    invariant: Invariant,
    group: Option<GroupId>,
    first: impl Into<String>,
    second: impl Into<String>,
) -> CheckResult {
    Err(CheckFailure {
        invariant,
        group,
        first: first.into(),
        second: second.into(),
    })
}

/// How often each invariant was checked in a situation in which it could have failed. A count of
/// zero shows that a run has not tested the invariant.
#[derive(Debug)]
pub(crate) struct CheckCounts([Cell<u64>; Invariant::ALL.len()]);

impl Default for CheckCounts {
    fn default() -> Self {
        Self([const { Cell::new(0) }; Invariant::ALL.len()])
    }
}

impl CheckCounts {
    pub(crate) fn count(&self, invariant: Invariant) {
        if let Some(count) = self.0.get(invariant as usize) {
            count.set(count.get() + 1);
        }
    }

    pub(crate) fn counts(&self) -> impl Iterator<Item = (Invariant, u64)> {
        let counts = self.0.iter().map(Cell::get);
        Invariant::ALL.iter().copied().zip(counts)
    }
}

/// Describes a lease in the text of a violation.
pub(crate) fn describe_lease(lease: Option<&Lease>) -> String {
    let Some(lease) = lease else {
        return "no lease".to_owned();
    };
    let state = match (lease.accepted, lease.prolongable) {
        (true, true) => "an accepted lease",
        (true, false) => "an accepted, denied lease",
        (false, true) => "an offered lease",
        (false, false) => "an offered, denied lease",
    };
    format!(
        "{state} of {} held by {} (id {}) from {} to {}",
        lease.group,
        lease.holder_name,
        short_id(lease.holder_id),
        format_time(lease.start),
        format_time(lease.expiration)
    )
}
