//! A single lease, the messages about it between driver and nodes, and the load of its holder.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::model::hlc::HybridTimestamp;
use crate::model::ids::{GroupId, Incarnation, NodeId, NodeName};
use crate::model::time::{ClusterTime, DurationExt, as_millis};

/// The right of one node to serve a partition until the expiration.
///
/// This form owns its names. A batch stores leases as [rows](crate::model::row::Row), and yields
/// them as [`LeaseRef`]. `leasehold decode` prints this form and `leasehold encode` reads it.
///
/// # Examples
///
/// ```
/// use leasehold_format::{HybridTimestamp, Incarnation, Lease, NodeId};
///
/// let holder = Incarnation { name: "node1".into(), id: NodeId::from_halves(1, 2) };
/// let start = HybridTimestamp::new(1_700_000_000_000, 0)?;
/// let lease = Lease::new("table/1/0".parse()?, &holder, start, start.plus_millis(5_000));
/// assert_eq!(lease.holder(), holder);
/// assert!(lease.accepted && lease.prolongable);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Lease {
    /// The partition.
    pub group: GroupId,
    /// Name of the leaseholder.
    pub holder_name: NodeName,
    /// Incarnation of the leaseholder. After a restart, the node does not hold the lease any more.
    pub holder_id: NodeId,
    /// Time of the grant. It is the fencing token and does not change when the lease is renewed.
    pub start: HybridTimestamp,
    /// End of the lease.
    pub expiration: HybridTimestamp,
    /// Whether the holder has accepted the lease.
    pub accepted: bool,
    /// Whether the driver may renew the lease.
    pub prolongable: bool,
    /// Proposed holder of the partition's next lease.
    pub proposed_candidate: Option<NodeName>,
}

impl Lease {
    /// An accepted lease that may be prolonged.
    pub fn new(
        group: GroupId,
        holder: &Incarnation,
        start: HybridTimestamp,
        expiration: HybridTimestamp,
    ) -> Self {
        Self {
            group,
            holder_name: holder.name.clone(),
            holder_id: holder.id,
            start,
            expiration,
            accepted: true,
            prolongable: true,
            proposed_candidate: None,
        }
    }

    /// The leaseholder.
    pub fn holder(&self) -> Incarnation {
        Incarnation {
            name: self.holder_name.clone(),
            id: self.holder_id,
        }
    }
}

/// A complete lease that borrows its names, usually from a [`LeaseBatch`](crate::LeaseBatch).
///
/// It has the fields of a [`Lease`], and is serialized in the same way. Creating, copying and
/// dropping it is cheaper, because no references are counted.
///
/// # Examples
///
/// ```
/// use leasehold_format::{LeaseBatch, LeaseRef};
///
/// # use leasehold_format::{HybridTimestamp, Incarnation, Lease, NodeId};
/// # let holder = Incarnation { name: "node1".into(), id: NodeId::from_halves(1, 2) };
/// # let start = HybridTimestamp::new(1_700_000_000_000, 0)?;
/// # let lease = Lease::new("table/1/0".parse()?, &holder, start, start.plus_millis(5_000));
/// # let batch = LeaseBatch::from_leases([&lease])?;
/// let leases = batch.leases().map(|lease| LeaseRef {
///     proposed_candidate: Some("node2"),
///     ..lease
/// });
/// let changed = LeaseBatch::from_leases(leases)?;
/// assert!(changed.leases().all(|lease| lease.proposed_candidate == Some("node2")));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename = "Lease")]
pub struct LeaseRef<'a> {
    /// The partition.
    pub group: GroupId,
    /// Name of the leaseholder.
    pub holder_name: &'a str,
    /// Incarnation of the leaseholder. After a restart, the node does not hold the lease any more.
    pub holder_id: NodeId,
    /// Time of the grant. It is the fencing token and does not change when the lease is renewed.
    pub start: HybridTimestamp,
    /// End of the lease.
    pub expiration: HybridTimestamp,
    /// Whether the holder has accepted the lease.
    pub accepted: bool,
    /// Whether the driver may renew the lease.
    pub prolongable: bool,
    /// Proposed holder of the partition's next lease.
    pub proposed_candidate: Option<&'a str>,
}

impl LeaseRef<'_> {
    /// Copies the names into an owned lease. For all leases of a batch,
    /// [`owned_leases`](crate::LeaseBatch::owned_leases) is faster, because it shares the names.
    pub fn to_lease(self) -> Lease {
        Lease {
            group: self.group,
            holder_name: self.holder_name.into(),
            holder_id: self.holder_id,
            start: self.start,
            expiration: self.expiration,
            accepted: self.accepted,
            prolongable: self.prolongable,
            proposed_candidate: self.proposed_candidate.map(NodeName::from),
        }
    }
}

impl<'a> From<&'a Lease> for LeaseRef<'a> {
    #[inline]
    fn from(lease: &'a Lease) -> Self {
        Self {
            group: lease.group,
            holder_name: &lease.holder_name,
            holder_id: lease.holder_id,
            start: lease.start,
            expiration: lease.expiration,
            accepted: lease.accepted,
            prolongable: lease.prolongable,
            proposed_candidate: lease.proposed_candidate.as_deref(),
        }
    }
}

impl From<&Self> for LeaseRef<'_> {
    #[inline]
    fn from(lease: &Self) -> Self {
        *lease
    }
}

impl PartialEq<Lease> for LeaseRef<'_> {
    fn eq(&self, other: &Lease) -> bool {
        *self == LeaseRef::from(other)
    }
}

/// State of a lease at a certain time, for display.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum LeaseState {
    /// The holder may serve, and the lease will be renewed.
    Accepted,
    /// The holder has not accepted the lease yet.
    Waiting,
    /// The holder may serve until the expiration. The lease will not be renewed.
    Denied,
    /// The lease has expired.
    Expired,
}

impl LeaseState {
    /// Returns the state of a lease at a time.
    pub fn at<'a>(lease: impl Into<LeaseRef<'a>>, time: ClusterTime) -> Self {
        let lease = lease.into();
        Self::of(lease.expiration, lease.accepted, lease.prolongable, time)
    }

    pub(crate) fn of(
        expiration: HybridTimestamp,
        accepted: bool,
        prolongable: bool,
        time: ClusterTime,
    ) -> Self {
        if expiration.time() <= time {
            Self::Expired
        } else if !accepted {
            Self::Waiting
        } else if !prolongable {
            Self::Denied
        } else {
            Self::Accepted
        }
    }

    /// Whether the holder may serve.
    pub const fn is_valid(self) -> bool {
        matches!(self, Self::Accepted | Self::Denied)
    }

    /// The name, as in JSON.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Accepted => "accepted",
            Self::Waiting => "waiting",
            Self::Denied => "denied",
            Self::Expired => "expired",
        }
    }
}

impl fmt::Display for LeaseState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// Driver → node: offers a stored lease. Repeated until the node answers, and idempotent by group
/// and start.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[doc(hidden)]
pub struct LeaseGranted {
    /// The group.
    pub group: GroupId,
    /// Start of the lease.
    pub start: HybridTimestamp,
    /// Latest time for accepting the lease.
    pub expiration: HybridTimestamp,
    /// Latest time at which another node may have held the group. A driver that did not grant the
    /// lease itself sends the lease's start, as a lease is granted only after the previous one has
    /// expired.
    pub predecessor_expiration: Option<HybridTimestamp>,
    /// Whether the node should accept even if it is not the group's leader, and take the
    /// leadership.
    pub force: bool,
    /// Time of sending on the driver's clock.
    pub sent: HybridTimestamp,
}

/// Node → driver: the answer to [`LeaseGranted`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[doc(hidden)]
pub struct LeaseGrantedResponse {
    /// The group.
    pub group: GroupId,
    /// Start of the offered lease.
    pub start: HybridTimestamp,
    /// The sender.
    pub node: NodeId,
    /// Whether the node accepts.
    pub decision: GrantDecision,
    /// Time of sending on the node's clock.
    pub sent: HybridTimestamp,
}

/// The decision of a node about an offered lease.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[doc(hidden)]
pub enum GrantDecision {
    /// The node accepts. It may serve the group only after the accepted lease is stored.
    Accepted,
    /// The node declines because this other node leads the group.
    Redirect(NodeName),
}

/// Identifies a lease.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct LeaseId {
    /// The group.
    pub group: GroupId,
    /// Start of the lease.
    pub start: HybridTimestamp,
}

/// Driver → node: announces a handover in which the node is the successor, so that it can catch up
/// before it is offered the leases. The driver repeats it until the node answers [`Ready`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[doc(hidden)]
pub struct Prepare {
    /// The current leases that are to be handed over to the node.
    pub leases: Arc<[LeaseId]>,
    /// Time of sending on the driver's clock.
    pub sent: HybridTimestamp,
}

/// Node → driver: the answer to [`Prepare`]. The node has caught up, and will accept the next lease
/// of each listed group. This message gives it no right to serve.
#[derive(Clone, PartialEq, Eq, Debug)]
#[doc(hidden)]
pub struct Ready {
    /// The sender.
    pub node: NodeId,
    /// The leases of a [`Prepare`].
    pub leases: Arc<[LeaseId]>,
}

/// Node → all drivers, at least every second. From it, a driver detects that the node's clock is
/// wrong, or that offers or renewals do not arrive.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[doc(hidden)]
pub struct NodeReport {
    /// The sender.
    pub node: NodeId,
    /// Time of sending on the node's clock.
    pub sent: HybridTimestamp,
    /// The latest time of a driver's clock that the node has seen in an offer or a stored batch.
    /// That time has already passed, so a driver whose clock shows less knows that its clock is
    /// slow.
    pub last_driver_time: Option<HybridTimestamp>,
    /// Time of sending, on the driver's clock, of the latest offer that has reached the node.
    pub last_offer_time: Option<HybridTimestamp>,
    /// The leases that the node has applied.
    pub leases: AppliedLeases,
    /// Whether the node has announced that it is shutting down.
    pub is_leaving: bool,
    /// A recent time in which the node's process did not run.
    pub pause: Option<Pause>,
    /// **Done**: the node will never again act under a lease whose expiration is at most this
    /// time. That stays true, so a late or repeated report is harmless.
    pub done_until: Option<HybridTimestamp>,
}

/// A time in which a node's process did not run, as part of a [`NodeReport`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[doc(hidden)]
pub struct Pause {
    /// The duration of the pause.
    #[serde(rename = "duration_ms", with = "as_millis")]
    pub duration: Duration,
    /// Time from the end of the pause until the report.
    #[serde(rename = "ended_ms_ago", with = "as_millis")]
    pub ended_ago: Duration,
}

/// The leases that a node has applied, as part of a [`NodeReport`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[doc(hidden)]
pub struct AppliedLeases {
    /// Time of the newest batch. The node ignores batches with an earlier time.
    pub batch_time: Option<HybridTimestamp>,
    /// The common expiration of the newest batch, or the latest expiration of the node's own
    /// leases if that is later. The second case occurs while most leases of the cluster are
    /// ending, because their earlier expiration is then the common one.
    pub expiration: Option<HybridTimestamp>,
    /// Until this time the node may have served under leases that are not in the newest batch,
    /// such as leases that the store has lost.
    pub held_until: Option<HybridTimestamp>,
}

impl AppliedLeases {
    /// Until when the node can serve if it receives no newer batch. `stored` is the common
    /// expiration of the latest batch in the store.
    ///
    /// If the node reports another expiration than `stored`, the result is at most one lease
    /// interval after the time of the node's batch. The reason is that a batch without accepted
    /// leases has the expiration of its offers, which can be minutes ahead.
    pub fn valid_until(
        &self,
        stored: HybridTimestamp,
        lease_interval: Duration,
    ) -> Option<HybridTimestamp> {
        match (self.expiration?, self.batch_time) {
            (expiration, Some(time)) if expiration != stored => {
                Some(expiration.min(time.plus(lease_interval)))
            }
            (expiration, _) => Some(expiration),
        }
    }
}

/// Leaseholder → driver: requests that a lease is not prolonged any more.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[doc(hidden)]
pub struct StopProlongation {
    /// The group.
    pub group: GroupId,
    /// The start of the lease, so that a delayed request does not stop a later lease of the same
    /// group. `None` in versions 0 and 1 of the exchange protocol, which don't send it.
    pub start: Option<HybridTimestamp>,
    /// The sender, which must be the leaseholder.
    pub holder: NodeId,
    /// Proposed holder of the next lease.
    pub candidate: Option<NodeName>,
}

impl StopProlongation {
    /// Builds the request with which a holder gives up a lease that it considers stale and will not
    /// serve. The holder names itself as the candidate, which distinguishes this request from all
    /// others.
    pub fn of_stale(lease: LeaseId, holder: &Incarnation) -> Self {
        Self {
            group: lease.group,
            start: Some(lease.start),
            holder: holder.id,
            candidate: Some(holder.name.clone()),
        }
    }
}

/// Length of a load window, in cluster time.
#[doc(hidden)]
pub const WINDOW: Duration = Duration::from_secs(10);

/// Number of the load window that contains a time. Windows are counted from the Unix epoch.
#[doc(hidden)]
#[inline]
pub fn window_at(time: ClusterTime) -> u64 {
    time.micros() / WINDOW.micros()
}

/// The start of the load window with this number.
#[doc(hidden)]
pub fn window_start(window: u64) -> ClusterTime {
    ClusterTime::ZERO + WINDOW.times(window)
}

/// The cost of all requests that a node served in one window, by group.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[doc(hidden)]
pub struct LoadReport {
    /// The sender.
    pub node: Incarnation,
    /// Number of the window, which ends at `(window + 1) * WINDOW`.
    pub window: u64,
    /// Number of the report, counted from 1 in each incarnation. The latest report replaces
    /// earlier ones.
    pub sequence: u64,
    /// The groups with requests, ascending, and the total cost of each group's requests.
    pub costs: Arc<[(GroupId, u64)]>,
}

impl LoadReport {
    /// Total cost of all requests.
    pub fn total(&self) -> u64 {
        let costs = self.costs.iter().map(|(_, cost)| *cost);
        costs.fold(0, u64::saturating_add)
    }
}

/// A client's request to a leaseholder.
#[derive(Clone, PartialEq, Eq, Debug)]
#[doc(hidden)]
pub struct Request<K = Vec<u8>> {
    /// The group of the key.
    pub group: GroupId,
    /// The key.
    pub key: K,
    /// Cost of serving the request, in any unit.
    pub cost: u64,
}
