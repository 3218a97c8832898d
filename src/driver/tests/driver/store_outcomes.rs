//! Tests how the driver handles each outcome of a store request: success, a conflict, an unknown
//! outcome, a refusal and unreadable data. Most tests hold back the driver's write, and then give
//! it the reply themselves.

use leasehold_driver::messages::{DriverEvent, Input};
use leasehold_format::codec::Format;
use leasehold_format::model::lease::{GrantDecision, StopProlongation};
use leasehold_metadata::catalog::storage_policy::StorageFormat;
use leasehold_metadata::records::request::{RecordKind, StoreReply, StoreRequest};

use crate::harness::{FIRST_GRANT, Harness, TICK, at, group, ms};

/// Returns the batch write among the requests that the harness has held back, and drops the others.
/// From now on, the harness executes requests at once again.
fn take_held_write(harness: &mut Harness) -> (u64, StoreRequest) {
    let held = harness.held_requests.take().unwrap();
    let is_write = |(_, request): &(u64, StoreRequest)| matches!(request, StoreRequest::Write(_));
    held.into_iter().find(is_write).expect("a write")
}

/// Returns a driver that has just granted the leases of `partitions` groups, and the id and the
/// request of that write. The store has not seen the write yet.
fn with_held_write(partitions: i64) -> (Harness, u64, StoreRequest) {
    let mut harness = Harness::new(partitions).started();
    harness.held_requests = Some(Vec::new());
    harness.advance(TICK);
    let (id, request) = take_held_write(&mut harness);
    (harness, id, request)
}

#[test]
fn leases_are_offered_only_after_the_batch_is_stored() {
    let (mut harness, id, request) = with_held_write(1);
    assert!(harness.offers.is_empty());
    harness.execute(id, request);
    assert_eq!(harness.offers.len(), 1);
}

#[test]
fn write_without_a_reply_is_repeated_and_no_other_write_starts() {
    let mut harness = Harness::with_leases(1);
    harness.advance(ms(1500));
    harness.held_requests = Some(Vec::new());
    harness.advance(ms(2000));
    let held = harness.held_requests.take().unwrap();
    let writes = held.into_iter();
    let writes = writes.filter(|(_, request)| matches!(request, StoreRequest::Write(_)));
    let writes: Vec<_> = writes.collect();
    assert_eq!(writes.len(), 3, "with an increasing back-off");
    let (id, _) = writes[0];
    assert!(writes.iter().all(|(other, _)| *other == id));
    // All three copies reach the store. Only the first is stored, and the driver ignores the
    // conflicts of the other two.
    let before = harness.store.writes.len();
    for (id, request) in writes {
        harness.execute(id, request);
    }
    assert_eq!(harness.store.writes.len(), before + 1);
    assert!(!harness.events.contains(&DriverEvent::WriteConflict));
}

#[test]
fn driver_adopts_the_stored_batch_after_a_conflict_and_grants_again() {
    let (mut harness, id, _) = with_held_write(2);
    // Another writer has stored a batch under the same epoch.
    harness.store.revision += 1;
    harness.store.stored.revision = harness.store.revision;
    let conflict = StoreReply::Conflict(harness.store.stored.clone().into());
    harness.reply(id, conflict);
    assert!(
        harness.offers.is_empty(),
        "the negotiations of the failed write are dropped"
    );
    assert!(harness.events.contains(&DriverEvent::WriteConflict));
    harness.advance(TICK);
    assert_eq!(harness.leases().len(), 2);
    assert_eq!(harness.offers.len(), 2);
}

#[test]
fn reply_after_the_timeout_counts() {
    let (mut harness, id, request) = with_held_write(1);
    harness.held_requests = Some(Vec::new());
    harness.reply(id, StoreReply::Unknown("timed out".into()));
    assert!(harness.offers.is_empty());
    harness.execute(id, request);
    assert_eq!(harness.offers.len(), 1);
}

#[test]
fn driver_recognizes_its_write_after_a_lost_acknowledgement() {
    let (mut harness, id, request) = with_held_write(1);
    harness.store.execute(request);
    harness.reply(id, StoreReply::Unknown("timed out".into()));
    assert_eq!(harness.offers.len(), 1, "the stored lease is offered");
    assert!(!harness.events.contains(&DriverEvent::WriteConflict));
    let (holder, offer) = harness.offers[0].clone();
    assert_eq!(offer.start, harness.lease(0).start);
    harness.answer(&offer, holder, GrantDecision::Accepted);
    harness.advance(TICK);
    assert!(harness.lease(0).accepted);
}

#[test]
fn lost_write_is_repeated_at_once_and_then_at_each_tick() {
    let (mut harness, id, _) = with_held_write(1);
    harness.held_requests = Some(Vec::new());
    let take_copies = |harness: &mut Harness| {
        let held = harness.held_requests.replace(Vec::new()).unwrap();
        held.iter()
            .filter(|(request_id, _)| *request_id == id)
            .count()
    };
    // The driver repeats an unanswered write with growing pauses. After 1.5 s the pause has grown
    // to 2 s, so any copy that is sent sooner below is a reaction to the reply `Unknown`.
    harness.advance(ms(1500));
    take_copies(&mut harness);
    for copies in [1, 0, 0] {
        harness.reply(id, StoreReply::Unknown("lost".into()));
        assert_eq!(take_copies(&mut harness), copies);
    }
    assert!(harness.offers.is_empty(), "no lease is stored");
    harness.held_requests = None;
    harness.advance(TICK);
    assert_eq!(harness.leases().len(), 1);
}

#[test]
fn stop_request_is_kept_if_its_write_is_refused() {
    let mut harness = Harness::with_leases(1);
    let lease = harness.lease(0);
    harness.held_requests = Some(Vec::new());
    harness.input(Input::StopProlongation(StopProlongation {
        start: Some(lease.start),
        group: group(0),
        holder: lease.holder_id,
        candidate: None,
    }));
    harness.advance(TICK);
    let (id, _) = take_held_write(&mut harness);
    harness.reply(id, StoreReply::Unavailable("full".to_owned()));
    harness.held_requests = None;
    harness.advance(TICK);
    assert!(!harness.lease(0).prolongable);
}

#[test]
fn stop_request_is_rejected_if_its_write_conflicts() {
    let mut harness = Harness::with_leases(1);
    let lease = harness.lease(0);
    harness.held_requests = Some(Vec::new());
    harness.input(Input::StopProlongation(StopProlongation {
        start: None,
        group: group(0),
        holder: lease.holder_id,
        candidate: None,
    }));
    harness.advance(TICK);
    let (id, _) = take_held_write(&mut harness);
    let conflict = StoreReply::Conflict(harness.store.stored.clone().into());
    harness.reply(id, conflict);
    harness.held_requests = None;
    harness.advance(TICK);
    harness.advance(TICK);
    assert!(harness.lease(0).prolongable);
}

#[test]
fn failed_writes_are_repeated_with_a_bounded_back_off() {
    let mut harness = Harness::with_leases(1);
    harness.held_requests = Some(Vec::new());
    let mut attempts = 0;
    for _ in 0..40 {
        harness.advance(TICK);
        for (id, request) in harness.held_requests.replace(Vec::new()).unwrap() {
            let reply = match request {
                StoreRequest::Write(_) => {
                    attempts += 1;
                    StoreReply::Unavailable("the disk is full".into())
                }
                other => harness.store.execute(other),
            };
            harness.reply(id, reply);
        }
    }
    assert!((15..=40).contains(&attempts), "{attempts}");
    harness.held_requests = None;
    // The store works again, and the driver's next attempt to write is at most two ticks away. But
    // the store has failed for so long that a standby could have taken over. So the driver waits
    // another 6.5 s for that driver's leases to expire, before it grants a new one.
    harness.advance(ms(1_000 + 6_500));
    assert!(
        harness.lease(0).expiration > at(harness.time),
        "it recovers"
    );
}

/// Starts a driver, and answers its reads of the store with unreadable data, `reads` times. Later
/// reads succeed.
fn with_unreadable_store(reads: usize) -> Harness {
    let mut harness = Harness::new(1);
    harness.held_requests = Some(Vec::new());
    harness.input(Input::Start);
    for _ in 0..reads {
        let (id, _) = harness.held_requests.as_mut().unwrap().remove(0);
        harness.reply(id, StoreReply::Unreadable("format 9".into()));
    }
    for (id, request) in harness.held_requests.take().unwrap() {
        harness.execute(id, request);
    }
    harness
}

#[test]
fn driver_halts_and_overwrites_nothing_after_four_unreadable_replies() {
    let mut harness = with_unreadable_store(4);
    harness.advance(ms(10_000));
    assert!(harness.store.writes.is_empty());
    assert_eq!(harness.store.revision, 0);
    assert!(
        harness
            .events
            .contains(&DriverEvent::Halted("format 9".into()))
    );
}

#[test]
fn driver_repeats_an_unreadable_read_three_times() {
    let mut harness = with_unreadable_store(3);
    harness.advance(FIRST_GRANT);
    assert_eq!(harness.leases().len(), 1);
}

#[test]
fn negotiations_of_leases_that_are_no_longer_stored_end() {
    let mut harness = Harness::new(2).started();
    harness.advance(TICK);
    assert_eq!(harness.driver.negotiation_count(), 2);
    harness.held_requests = Some(Vec::new());
    harness.accept_offers();
    let (id, _) = take_held_write(&mut harness);
    // Another writer has removed all leases under the same epoch.
    harness.store.revision += 1;
    harness.store.stored.revision = harness.store.revision;
    harness.store.stored.delta_log = leasehold_format::codec::delta::DeltaLog::default();
    let conflict = StoreReply::Conflict(harness.store.stored.clone().into());
    harness.reply(id, conflict);
    assert_eq!(harness.driver.negotiation_count(), 0);
    harness.advance(TICK);
    assert!(
        harness.leases().iter().all(|lease| !lease.accepted),
        "new leases are granted"
    );
}

#[test]
fn format_that_is_set_during_a_write_gets_a_snapshot_of_its_own() {
    let mut harness = Harness::with_leases(1);
    let set = |format| {
        Input::SetStorageFormat(StorageFormat {
            format,
            snapshot_every: 64,
        })
    };
    harness.held_requests = Some(Vec::new());
    harness.input(set(Format::CompactV2));
    harness.advance(TICK);
    let (id, request) = take_held_write(&mut harness);
    harness.input(set(Format::Naive));
    harness.execute(id, request);
    harness.advance(TICK);
    let last = harness.store.writes.last().unwrap();
    assert_eq!(last.format, Format::Naive);
    assert_eq!(last.record_kind, RecordKind::Snapshot);
}
