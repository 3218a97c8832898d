//! Deliberate bugs that mishandle a reply of the store. Tests enable them to show that the
//! simulator's checker finds such mistakes. Only `inject!` statements call these functions, so you
//! can skip this file when you read how the driver works.

use leasehold_format::codec::delta::DeltaLog;
use leasehold_metadata::records;
use leasehold_metadata::records::request::{StoreReply, StoreRequest};

use crate::messages::RequestId;
use crate::step::Step;

/// The bug `UnknownOutcomeAsCommitted`: pretends that a batch is stored, although the store has
/// replied that the outcome of the write is unknown.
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

/// The bug `UpdateDropped`: after a write conflict, replaces the stored batch in the reply with the
/// driver's previous batch. The driver then overwrites the changes of the other writer.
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

/// The bug `LateReplyDropped`: repeats a request that has timed out under a new id, so that the
/// driver ignores a late reply to the first copy.
pub(crate) fn send_again(id: RequestId, reply: &StoreReply, step: &mut Step<'_>) {
    if let (Some(_), StoreReply::Unknown(_)) = (step.store.get(id), reply)
        && let Some(request) = step.store.finish(id)
    {
        step.send(request);
    }
}
