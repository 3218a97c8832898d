//! The injected bugs that mishandle a reply of the store. Only `inject!` statements call these
//! functions.

use leasehold_format::codec::delta::DeltaLog;
use leasehold_metadata::records;
use leasehold_metadata::records::request::{StoreReply, StoreRequest};

use crate::messages::RequestId;
use crate::step::Step;

/// Turns the unknown outcome of a write into a commit.
pub(crate) fn assume_committed(id: RequestId, reply: StoreReply, step: &Step<'_>) -> StoreReply {
    match (step.store.get(id), reply) {
        (Some(StoreRequest::Write(write)), StoreReply::Unknown(_)) => StoreReply::Written {
            revision: 0,
            delta_log: records::encode(write)
                .map(|encoded| Box::new(encoded.delta_log(0)))
                .unwrap_or_default(),
        },
        (_, reply) => reply,
    }
}

/// Replaces the stored batch in the reply to a conflicting write with the driver's own batch.
pub(crate) fn keep_own_batch(id: RequestId, reply: StoreReply, step: &Step<'_>) -> StoreReply {
    match (step.store.get(id), reply) {
        (Some(StoreRequest::Write(write)), StoreReply::Conflict(mut stored))
            if *stored.delta_log.batch() != write.batch =>
        {
            let own = write.delta_log.batch().clone();
            stored.delta_log = DeltaLog::new(stored.delta_log.snapshot_revision(), own);
            StoreReply::Conflict(stored)
        }
        (_, reply) => reply,
    }
}

/// Repeats a request with an unknown outcome under a new id, so that a late reply is dropped.
pub(crate) fn send_again(id: RequestId, reply: &StoreReply, step: &mut Step<'_>) {
    if let (Some(_), StoreReply::Unknown(_)) = (step.store.get(id), reply)
        && let Some(request) = step.store.finish(id)
    {
        step.send(request);
    }
}
