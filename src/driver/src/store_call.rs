//! [`StoreCall`]: a request of a driver on its way to the store and back.

use leasehold_format::model::time::ClusterTime;
use leasehold_metadata::records::request::StoreRequest;
use leasehold_metastorage::store::Revision;

use crate::messages::RequestId;

/// A request to the store, and the driver that has sent it. A simulated cluster has several drivers
/// in one process.
#[derive(Clone, Debug)]
pub struct StoreCall {
    /// Index of the driver.
    pub driver: usize,
    /// How often that driver has restarted. A reply for an earlier generation is dropped.
    pub generation: u64,
    /// The id that the driver has given the request. A repeated request keeps it.
    pub id: RequestId,
    /// Time of the first attempt.
    pub sent_at: ClusterTime,
    /// The request.
    pub request: StoreRequest,
    /// An injected fault: if set, a read returns corrupted data, drawn with this seed. For a
    /// write, the event that watchers receive is corrupted.
    pub corruption_seed: Option<u64>,
    /// An injected fault: whether the driver gets an unknown outcome instead of the reply.
    pub is_ack_dropped: bool,
}

impl StoreCall {
    /// A request of the only driver of a process.
    pub fn new(id: RequestId, sent_at: ClusterTime, request: StoreRequest) -> Self {
        Self {
            driver: 0,
            generation: 0,
            id,
            sent_at,
            request,
            corruption_seed: None,
            is_ack_dropped: false,
        }
    }

    /// Identifies the call in its reply.
    pub fn call_id(&self) -> CallId {
        let compact_revision = match self.request {
            StoreRequest::Compact(revision) => Some(revision),
            _ => None,
        };
        CallId {
            driver: self.driver,
            generation: self.generation,
            id: self.id,
            is_record_swap: matches!(self.request, StoreRequest::SwapRecord(_)),
            compact_revision,
            is_ack_dropped: self.is_ack_dropped,
        }
    }
}

/// Identifies a [`StoreCall`] until its reply is delivered.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CallId {
    /// Index of the driver.
    pub driver: usize,
    /// How often that driver has restarted. A reply for an earlier generation is dropped.
    pub generation: u64,
    /// The id that the driver has given the request. A repeated request keeps it.
    pub id: RequestId,
    /// For a compaction: its revision.
    pub compact_revision: Option<Revision>,
    /// Whether the call replaces the cluster record.
    pub is_record_swap: bool,
    /// As in [`StoreCall::is_ack_dropped`].
    pub is_ack_dropped: bool,
}
