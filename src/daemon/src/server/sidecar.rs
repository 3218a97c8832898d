//! The routes with which a service uses the `leasehold node` that runs next to it, as a *sidecar*.
//! They offer over HTTP what [`EmbeddedNode`] offers to a Rust program: the fencing token of a
//! partition, the node that holds a partition, and a stream of lease events.

use axum::Extension;
use axum::extract::State;
use axum::response::IntoResponse;
use axum::response::sse::{Event, KeepAlive, Sse};
use leasehold_embed::embedded::{EmbeddedNode, Route};
use leasehold_embed::events::LeaseEvent;
use leasehold_embed::handle::NodeHandle;
use leasehold_format::model::ids::GroupId;
use leasehold_format::model::lease::{Lease, LeaseId};
use leasehold_format::model::time::DurationExt;
use schemars::JsonSchema;
use serde::Serialize;
use tokio::sync::Semaphore;
use tokio_stream::StreamExt;

use crate::server::auth::Permission;
use crate::server::connections::ConnectionSlot;
use crate::server::extract::{ApiError, IdPath, Json, NoParameters, Query};

/// Limits the number of open event streams. Each stream is costly, because after every change the
/// node's thread compares all its leases with those that the stream has reported.
static STREAMS: Semaphore = Semaphore::const_new(16);

/// A lease under which the node serves.
#[derive(Serialize, JsonSchema)]
struct LeaseToken {
    /// The partition, such as `table/7/3`.
    group: String,
    /// The fencing token: a decimal number below 2^63, greater for each later lease of the
    /// partition. It is a string, because many JSON parsers round such numbers. Compare tokens as
    /// integers.
    token: String,
}

impl From<LeaseId> for LeaseToken {
    fn from(lease: LeaseId) -> Self {
        Self {
            group: lease.group.to_string(),
            token: lease.start.packed().to_string(),
        }
    }
}

/// The data of an event in the stream.
#[derive(Serialize)]
struct EventData {
    event: &'static str,
    leases: Vec<LeaseToken>,
}

/// The right to serve a partition for some time.
#[derive(Serialize, JsonSchema)]
pub(crate) struct HeldLease {
    #[serde(flatten)]
    lease: LeaseToken,
    /// No other node serves the partition for this time. Count it from before the request was
    /// sent.
    remaining_ms: u64,
}

pub(crate) async fn lease(
    State(node): State<NodeHandle>,
    IdPath(group): IdPath<GroupId>,
    Query(NoParameters {}): Query<NoParameters>,
) -> Result<Json<HeldLease>, ApiError> {
    let held = node.call(|node, now| {
        let (Lease { start, .. }, deadline) = node.begin_timed_request(now, group)?;
        Some(HeldLease {
            lease: LeaseId { group, start }.into(),
            remaining_ms: (deadline - now).millis(),
        })
    });
    held.map(Json).ok_or_else(|| {
        ApiError::not_found(format!(
            "this node does not serve {group}: see /v1/route/{group}"
        ))
    })
}

pub(crate) async fn route(
    State(node): State<Option<EmbeddedNode>>,
    IdPath(group): IdPath<GroupId>,
) -> Result<Json<Route>, ApiError> {
    let node = node.ok_or_else(|| ApiError::unavailable("the node has no drivers"))?;
    let route = node
        .find_holder(group)
        .await
        .map_err(|error| ApiError::unavailable(error.to_string()))?;
    route
        .map(Json)
        .ok_or_else(|| ApiError::not_found(format!("{group} has no lease, or does not exist")))
}

pub(crate) async fn events(
    State(node): State<NodeHandle>,
    Extension(slot): Extension<ConnectionSlot>,
    Extension(permission): Extension<Permission>,
    Query(NoParameters {}): Query<NoParameters>,
) -> Result<impl IntoResponse, ApiError> {
    let permit = STREAMS
        .try_acquire()
        .map_err(|_| ApiError::unavailable("too many event streams are open: close one first"))?;
    let events = node.subscribe().filter_map(move |event| {
        let _permit = &permit;
        let (name, leases) = match event {
            LeaseEvent::Acquired(leases) => ("acquired", leases),
            LeaseEvent::Ending(leases) => ("ending", leases),
            LeaseEvent::Ended(leases) => ("ended", leases),
            LeaseEvent::Preparing(_) => return None,
        };
        let data = EventData {
            event: name,
            leases: leases.into_iter().map(LeaseToken::from).collect(),
        };
        Some(Event::default().event(name).json_data(data))
    });
    Ok((
        slot.release(),
        Sse::new(permission.limit(events)).keep_alive(KeepAlive::default()),
    ))
}
