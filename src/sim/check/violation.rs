//! The invariants, and how the checks report a violation.

use std::cell::Cell;
use std::fmt;

use serde::{Serialize, Serializer};

use crate::cluster::context::Micros;
use crate::model::ids::GroupId;
use crate::model::lease::Lease;
use crate::placement::rules::Rules;
use crate::sim::transcript::{format_time, short_id};

/// Up to this number of leases, each check covers all of them. Above it, a check covers the leases
/// that an event concerns, and only samples the others.
pub(crate) const MAX_EXHAUSTIVE_LEASES: usize = 256;

macro_rules! invariants {
    ($($variant:ident $name:literal $rule:literal,)*) => {
        /// A property that must hold at every moment of a simulation.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub enum Invariant {
            $(#[doc = $rule] $variant,)*
        }

        impl Invariant {
            /// All invariants.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// Name in reports.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }

            /// The property, in one sentence.
            pub const fn rule(self) -> &'static str {
                match self { $(Self::$variant => $rule,)* }
            }
        }
    };
}

invariants! {
    DisjointLeases "disjoint-leases"
        "accepted leases of a group do not overlap: the time between them exceeds the maximum clock \
         skew, unless the first holder was done and that is stored",
    PrimaryKept "primary-kept"
        "no lease starts at a time for which `primary` can have named the previous holder",
    FinalDone "final-done"
        "a node is done with a lease only when no request runs under it, and no step of its clock can make it \
         valid again",
    OneServer "one-server"
        "at most one node serves a group at any true time",
    RightToServe "right-to-serve"
        "a node serves a group only by an accepted lease of its own id that it has received from the \
         store and that has started and not expired on its clock",
    Routed "routed"
        "while a node serves a group, the look-up for requests names that node",
    TokensGrow "tokens-grow"
        "the start of the lease under which a group is served never goes back",
    StartsIncrease "starts-increase"
        "each new lease of a group starts after the previous one, and the holder of a lease never \
         changes",
    MonotonicLeases "monotonic-leases"
        "an accepted lease stays accepted, its expiration never decreases, and a denied lease is never \
         prolonged",
    LegalProlongation "legal-prolongation"
        "only accepted, unexpired leases are prolonged, and only if the holder is up under the same id",
    RequestedDenial "requested-denial"
        "a driver denies a lease only if its holder has requested that or is draining, or if a successor is \
         ready",
    AnsweredAcceptance "answered-acceptance"
        "a lease is stored as accepted only after its holder has accepted the granted lease, or was ready \
         for it",
    AcceptanceWaits "acceptance-waits"
        "a node accepts a lease only after the group's previous lease has expired on every clock",
    NoLostUpdate "no-lost-update"
        "each stored batch derives from the previous one and is written by the active driver",
    EncodingRoundTrip "encoding-round-trip"
        "the stored records decode to the leases that the driver encoded",
    Readable "readable"
        "each stored batch has a format that all processes known to its writer can read, and new \
         leases go only to nodes that can read it",
    NodeViewMatchesStore "node-view-matches-store"
        "the leases that a driver sends to their holder are those stored at the same revision",
    ElectionsInOrder "elections-in-order"
        "each node reports a lease as elected once, after the end of the previous lease",
    NothingLost "nothing-lost"
        "a crash of the store loses no acknowledged write",
    RenewedInTime "renewed-in-time"
        "an accepted lease of a live holder is prolonged before it expires on any clock, while a \
         driver runs and the store replies within the bound",
    HealthyDriverKept "healthy-driver-kept"
        "a driver takes over only if no heartbeat was stored for the takeover time, or if it \
         reaches more nodes",
    ReliableHolder "reliable-holder"
        "a new lease goes to a node with a correct clock and without recent failures, if a replica is \
         on such a node",
    ReachableHolder "reachable-holder"
        "a lease offered to a node that the driver cannot reach is offered to another replica, and a \
         prepared successor gets its lease only while it is up",
    ServedInTime "served-in-time"
        "no group stays without a server beyond the bound, while a driver, the store and a replica \
         can work together",
    Liveness "liveness"
        "after the end of all faults, each group with a live candidate has an accepted lease within \
         the bound",
    NoFailure "no-failure"
        "the code does not panic and can read everything that is stored",
}

impl Invariant {
    /// Why these rules do not keep the invariant; `None` if they do. All rules keep the invariants of safety.
    pub const fn exemption(self, rules: Rules) -> Option<&'static str> {
        match self {
            Self::ReliableHolder if !rules.tracks_node_health => {
                Some("any node in the topology can get a lease")
            }
            Self::ServedInTime if !rules.tracks_node_health => {
                Some("a node in the topology keeps its leases, even if it can't serve")
            }
            Self::ReachableHolder if !rules.tracks_node_health => {
                Some("an unanswered offer stays until the acceptance limit")
            }
            Self::FinalDone | Self::RequestedDenial if !rules.hands_over_leases => {
                Some("there is no handover")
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

/// A violation of an invariant: two facts that contradict each other. Reports join them by "but".
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct Violation {
    /// The invariant.
    pub invariant: Invariant,
    /// Simulated time since the start, microseconds.
    pub elapsed_us: Micros,
    /// The group, if the violation concerns a single one.
    #[serde(serialize_with = "serialize_group")]
    pub group: Option<GroupId>,
    /// The expected state, or the earlier event.
    pub first: String,
    /// The event that contradicts it.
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

/// A [`Violation`] without its time.
pub(crate) struct CheckFailure {
    pub invariant: Invariant,
    pub group: Option<GroupId>,
    pub first: String,
    pub second: String,
}

/// The result of a check.
pub(crate) type CheckResult = Result<(), CheckFailure>;

/// Returns a failed check.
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

/// For each invariant, the number of checks that could have failed.
#[derive(Debug)]
pub(crate) struct CheckCounts([Cell<u64>; Invariant::ALL.len()]);

impl Default for CheckCounts {
    fn default() -> Self {
        Self([const { Cell::new(0) }; Invariant::ALL.len()])
    }
}

impl CheckCounts {
    /// Counts one check.
    pub fn count(&self, invariant: Invariant) {
        if let Some(count) = self.0.get(invariant as usize) {
            count.set(count.get() + 1);
        }
    }

    /// The counts of all invariants.
    pub fn counts(&self) -> impl Iterator<Item = (Invariant, u64)> {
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
        (false, true) => "a granted lease",
        (false, false) => "a granted, denied lease",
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
