//! The events that the daemon sends to the clients of `GET /v1/events`, such as the dashboard. The
//! `ViewUpdater` creates them, and the view passes them to its subscribers and to the timeline.

use leasehold_format::model::ids::{GroupId, NodeId, NodeName};
use leasehold_format::model::lease::Lease;
use leasehold_metadata::outages::Outage;
use leasehold_metadata::records::SizeRecord;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// An event for subscribers. Times are cluster time in milliseconds since the Unix epoch.
///
/// Its schema describes the events in the timeline.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(tag = "event", rename_all = "kebab-case")]
pub enum LiveEvent {
    /// A lease was accepted.
    #[schemars(skip)]
    Elected(LeaseInfo),
    /// An accepted lease ended.
    #[schemars(skip)]
    Expired(LeaseInfo),
    /// A lease was granted and is offered to its holder.
    #[schemars(skip)]
    Granted(LeaseInfo),
    /// An accepted lease will not be renewed any more.
    #[schemars(skip)]
    Denied(LeaseInfo),
    /// An outage was detected, has got another cause, or has ended.
    Outage(Outage),
    /// A batch was stored.
    #[schemars(skip)]
    Stored(Box<BatchStats>),
    /// A batch was not stored, or the outcome is unknown.
    WriteUnconfirmed {
        /// Time of the event.
        time: u64,
        /// The reason.
        reason: String,
    },
    /// An operation was executed, from the scenario or from an admin command.
    Operation {
        /// Time of the event.
        time: u64,
        /// Description of the operation.
        operation: String,
        /// Whether it is a fault.
        fault: bool,
    },
    /// Another driver has become active.
    DriverActive {
        /// Time of the event.
        time: u64,
        /// Number of the driver, from 1.
        driver: usize,
    },
    /// A node has started.
    NodeUp {
        /// Time of the event.
        time: u64,
        /// Name of the node.
        name: NodeName,
        /// Its new id.
        id: NodeId,
    },
    /// A node has stopped.
    NodeDown {
        /// Time of the event.
        time: u64,
        /// Name of the node.
        name: NodeName,
    },
    /// A node was removed from the cluster.
    NodeRemoved {
        /// Time of the event.
        time: u64,
        /// Name of the node.
        name: NodeName,
    },
    /// Settings of the cluster have changed, such as the stored format.
    SettingsChanged {
        /// Time of the event.
        time: u64,
        /// The new values, by the names that the settings have in a settings file.
        settings: Map<String, Value>,
    },
}

impl LiveEvent {
    /// The value of `event` in its JSON form.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Elected(_) => "elected",
            Self::Expired(_) => "expired",
            Self::Granted(_) => "granted",
            Self::Denied(_) => "denied",
            Self::Outage(_) => "outage",
            Self::Stored(_) => "stored",
            Self::WriteUnconfirmed { .. } => "write-unconfirmed",
            Self::Operation { .. } => "operation",
            Self::DriverActive { .. } => "driver-active",
            Self::NodeUp { .. } => "node-up",
            Self::NodeDown { .. } => "node-down",
            Self::NodeRemoved { .. } => "node-removed",
            Self::SettingsChanged { .. } => "settings-changed",
        }
    }

    /// The group of an event about a lease.
    pub(crate) fn group(&self) -> Option<GroupId> {
        match self {
            Self::Elected(info)
            | Self::Expired(info)
            | Self::Granted(info)
            | Self::Denied(info) => Some(info.lease.group),
            _ => None,
        }
    }

    /// Whether the timeline contains the event.
    pub(crate) fn is_in_timeline(&self) -> bool {
        self.group().is_none() && !matches!(self, Self::Stored(_))
    }

    /// The reason of a `WriteUnconfirmed` event, or `None` for any other event.
    pub(crate) fn write_error(&self) -> Option<&str> {
        match self {
            Self::WriteUnconfirmed { reason, .. } => Some(reason),
            _ => None,
        }
    }
}

/// The data of an event about one lease: the lease, and the batch that has changed it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LeaseInfo {
    /// Revision of the batch.
    pub revision: u64,
    /// Cluster time of the batch, in milliseconds since the Unix epoch.
    pub time: u64,
    /// The lease that the event is about.
    pub lease: Lease,
}

/// Size and timing of a stored batch.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct BatchStats {
    /// The size record that was stored with the batch.
    #[serde(flatten)]
    pub row: SizeRecord,
    /// The margin and the lateness of the batch, if it is a renewal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub renewal: Option<Renewal>,
}

/// The timing of a renewal.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Renewal {
    /// Revision of the batch.
    pub revision: u64,
    /// Cluster time at which it was stored, milliseconds since the Unix epoch.
    pub time: u64,
    /// Time left on the leases then, minus the maximum clock skew, milliseconds. If it is
    /// negative, a holder may have stopped serving.
    pub margin_ms: i64,
    /// Cluster time from when it was due until it was stored, milliseconds.
    pub late_ms: u64,
    /// Time to encode the batch, microseconds.
    pub encode_us: u64,
    /// Time of the store to write it, microseconds.
    pub store_us: u64,
}
