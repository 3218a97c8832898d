//! The envelope in which a store request travels from a driver to the store, and its reply back.
//! The driver itself does not use these types. The daemon and the simulator wrap each of its
//! requests in a [`StoreCall`], and the simulator also notes in it which faults to inject.

use leasehold_format::model::time::ClusterTime;
use leasehold_metadata::records::request::StoreRequest;
use leasehold_metastorage::store::Revision;

use crate::messages::RequestId;

/// A request to the store, and the driver that has sent it. The sender is named because a simulated
/// cluster has several drivers in one process, and the reply must go to the right one.
#[derive(Clone, Debug)]
pub struct StoreCall {
    /// The index of the sender among the drivers of a simulated cluster. It is 0 in a real
    /// process.
    pub driver: usize,
    /// How often the sender has restarted, so that a reply from before a restart can be dropped.
    pub incarnation: u64,
    /// The id that the driver has given the request. A repeated request keeps it.
    pub id: RequestId,
    /// When the driver sent the request. If a simulated driver sends the write of a batch again,
    /// this stays the time of the first attempt.
    pub sent_at: ClusterTime,
    /// The read or write that the store is to execute.
    pub request: StoreRequest,
    /// An injected fault. If it is set, a read returns corrupted data, and a write sends a
    /// corrupted event to those who watch the store. The value is the random seed that chooses the
    /// corruption.
    pub corruption_seed: Option<u64>,
    /// An injected fault: whether the driver gets an unknown outcome instead of the reply.
    pub is_ack_dropped: bool,
}

impl StoreCall {
    /// Wraps a request of the only driver of a process, without injected faults.
    pub fn new(id: RequestId, sent_at: ClusterTime, request: StoreRequest) -> Self {
        Self {
            driver: 0,
            incarnation: 0,
            id,
            sent_at,
            request,
            corruption_seed: None,
            is_ack_dropped: false,
        }
    }

    /// Returns the parts of the call that are needed to deliver its reply, without the request,
    /// which can be large.
    pub fn call_id(&self) -> CallId {
        let compact_revision = match self.request {
            StoreRequest::Compact(revision) => Some(revision),
            _ => None,
        };
        CallId {
            driver: self.driver,
            incarnation: self.incarnation,
            id: self.id,
            is_record_swap: matches!(self.request, StoreRequest::SwapRecord(_)),
            compact_revision,
            is_ack_dropped: self.is_ack_dropped,
        }
    }
}

/// The parts of a [`StoreCall`] that are kept until its reply is delivered to the driver.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CallId {
    /// The index of the driver that gets the reply. It is 0 in a real process.
    pub driver: usize,
    /// How often that driver had restarted when it sent the request. If it has restarted again
    /// since, the reply is dropped.
    pub incarnation: u64,
    /// The id that the driver has given the request. A repeated request keeps it.
    pub id: RequestId,
    /// The revision up to which the request deletes the store's history. `None` unless the request
    /// is a history compaction.
    pub compact_revision: Option<Revision>,
    /// Whether the call replaces the cluster record. The simulator needs to know, because it
    /// delays later reads of the cluster record until this write is durable.
    pub is_record_swap: bool,
    /// An injected fault: whether the driver gets an unknown outcome instead of the reply.
    pub is_ack_dropped: bool,
}
