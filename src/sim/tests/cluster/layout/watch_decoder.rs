//! Tests `WatchDecoder`, which follows the stored leases by applying the deltas from a watch. If a
//! delta is corrupted, missing or repeated, it must read the leases from the store again.

use leasehold_metadata::records::watch::{WatchDecoder, WatchedRevision};
use leasehold_metadata::records::{self, BATCH_KEY, DELTA_PREFIX, ReadError, delta_key};
use leasehold_metastorage::memory::MemoryStore;
use leasehold_metastorage::store::{Change, Metastorage, Op, WatchEvent};

use super::support::{SCENARIO, delta, events, run, run_scenario, run_until_deltas, write};

/// Returns a decoder that has decoded all watch events of the store except the last `count`,
/// together with these remaining events.
fn decoder_before_last(store: &MemoryStore, count: usize) -> (WatchDecoder, Vec<WatchEvent>) {
    let mut events = events(store);
    let rest = events.split_off(events.len() - count);
    let mut decoder = WatchDecoder::default();
    for event in &events {
        assert_eq!(decoder.decode(store, event).unwrap().reread_reason, None);
    }
    (decoder, rest)
}

/// Asserts that a decoded watch event contains the latest leases of the store, with their revision.
#[track_caller]
fn assert_has_stored_leases(store: &MemoryStore, event: &WatchedRevision) {
    let state = records::read(store, None).unwrap().unwrap();
    let update = event.update.as_ref().unwrap();
    assert_eq!(update.batch, *state.delta_log.batch());
    assert_eq!(update.revision, state.revision);
}

/// Counts the watch events at the end of the store's history, starting with the last event that
/// writes a delta.
fn count_from_last_delta(store: &MemoryStore) -> usize {
    let events = events(store);
    let last = events.iter().rposition(|event| delta(event).is_some());
    events.len() - last.unwrap()
}

/// Returns a copy of a watch event in which `alter` was applied to the bytes of each delta.
fn alter_delta(event: &WatchEvent, alter: impl Fn(&mut Vec<u8>)) -> WatchEvent {
    let mut event = event.clone();
    for change in &mut event.changes {
        if change.key.starts_with(DELTA_PREFIX)
            && let Some(entry) = &mut change.entry
        {
            let mut value = entry.value.to_vec();
            alter(&mut value);
            entry.value = value.into();
        }
    }
    event
}

#[test]
fn corrupted_delta_triggers_a_reread() {
    let (store, _) = run(60);
    let (_, rest) = decoder_before_last(&store, count_from_last_delta(&store));
    let len = delta(&rest[0]).unwrap().entry.as_ref().unwrap().value.len();
    for byte in 0..len {
        let (mut decoder, rest) = decoder_before_last(&store, count_from_last_delta(&store));
        let decoded = decoder
            .decode(&store, &alter_delta(&rest[0], |value| value[byte] ^= 4))
            .unwrap();
        assert!(decoded.reread_reason.is_some(), "byte {byte}");
        assert_has_stored_leases(&store, &decoded);
        // Because of the corrupted delta, the decoder has read the latest leases directly from the
        // store. The events in `rest` are not newer than that read, so it must ignore them.
        for event in &rest {
            let decoded = decoder.decode(&store, event).unwrap();
            assert!(decoded.update.is_none() && decoded.reread_reason.is_none());
        }
    }
}

#[test]
fn missed_delta_triggers_a_reread() {
    let (store, _) = run(60);
    let events = events(&store);
    let deltas: Vec<_> = (1..events.len())
        .filter(|at| delta(&events[*at]).is_some() && delta(&events[*at - 1]).is_some())
        .collect();
    assert!(!deltas.is_empty());
    for at in deltas {
        let mut decoder = WatchDecoder::default();
        for event in &events[..at - 1] {
            decoder.decode(&store, event).unwrap();
        }
        let decoded = decoder.decode(&store, &events[at]).unwrap();
        assert!(decoded.reread_reason.is_some(), "event {at}");
        assert_has_stored_leases(&store, &decoded);
    }
}

#[test]
fn repeated_delta_is_not_applied_twice() {
    let (store, _) = run(60);
    let (mut decoder, rest) = decoder_before_last(&store, count_from_last_delta(&store));
    decoder.decode(&store, &rest[0]).unwrap();
    assert!(decoder.decode(&store, &rest[0]).unwrap().update.is_none());
    // If the delta that was just applied arrives again with a later revision, the decoder must read
    // the store again.
    let mut repeated = rest[0].clone();
    repeated.revision += 1000;
    let decoded = decoder.decode(&store, &repeated).unwrap();
    assert!(decoded.reread_reason.is_some());
    // The decoder must also read the store again if the repeated delta arrives under the key of the
    // next delta.
    let (mut decoder, _) = decoder_before_last(&store, count_from_last_delta(&store) - 1);
    let state = records::read(&store, Some(rest[0].revision))
        .unwrap()
        .unwrap();
    let next = delta_key(state.delta_log.delta_index() + 1);
    for change in &mut repeated.changes {
        if change.key.starts_with(DELTA_PREFIX) {
            change.key = next.clone();
        }
    }
    let decoded = decoder.decode(&store, &repeated).unwrap();
    assert!(decoded.reread_reason.is_some());
}

#[test]
fn decoder_continues_from_the_state_that_was_read() {
    let (store, updates) = run(60);
    let events = events(&store);
    for (at, event) in events.iter().enumerate().skip(events.len() / 2) {
        let state = records::read(&store, Some(event.revision))
            .unwrap()
            .unwrap();
        let mut decoder = WatchDecoder::from_state(&state);
        let mut last = state.delta_log.batch().clone();
        for event in &events[at + 1..] {
            let decoded = decoder.decode(&store, event).unwrap();
            assert_eq!(decoded.reread_reason, None);
            last = decoded.update.map_or(last, |update| update.batch.clone());
        }
        assert_eq!(last, updates.last().unwrap().batch);
    }
}

#[test]
fn damaged_or_missing_keys_give_no_leases() {
    let (store, _) = run_until_deltas();
    let state = records::read(&store, None).unwrap().unwrap();
    assert!(state.delta_log.delta_index() > 1);
    let key = delta_key(1);
    let mut value = store.get(&key, None).unwrap().unwrap().value.to_vec();
    let last = value.len() - 1;
    value[last] ^= 1;
    let corrupted = vec![Op::Put(key.clone(), value.into())];
    let missing_delta = vec![Op::Delete(key)];
    let missing_snapshot = vec![Op::Delete(BATCH_KEY.into())];
    for (fault, is_damage) in [
        (corrupted, true),
        (missing_delta, false),
        (missing_snapshot, false),
    ] {
        write(&store, fault);
        assert!(matches!(
            records::read(&store, None),
            Err(ReadError::Record(_))
        ));
        let last = events(&store).pop().unwrap();
        let mut decoder = WatchDecoder::from_state(&state);
        let next = WatchEvent {
            revision: last.revision + 1,
            changes: vec![Change {
                key: delta_key(state.delta_log.delta_index() + 2),
                entry: store.get(&delta_key(2), None).unwrap(),
            }],
        };
        let event = decoder.decode(&store, &next).unwrap();
        assert!(event.update.is_none());
        assert_eq!(event.damage.is_some(), is_damage);
    }
}

#[test]
fn expected_snapshot_is_decoded_unless_it_only_renews() {
    let (store, _) = run_scenario(&SCENARIO.replace("\"delta\"", "\"full\""), 60);
    let (mut plain, mut informed) = <(WatchDecoder, WatchDecoder)>::default();
    let (mut renewals, mut others) = (0, 0);
    for event in events(&store) {
        let Some(expected) = plain.decode(&store, &event).unwrap().update else {
            continue;
        };
        informed.expect_snapshot(event.revision, expected.batch.clone());
        let watched = informed.decode(&store, &event).unwrap();
        let update = watched.update.unwrap();
        assert_eq!(update.batch, expected.batch);
        assert_eq!(update.previous_revision, expected.previous_revision);
        assert_eq!(update.changes[..], expected.changes[..]);
        renewals += usize::from(watched.is_undecoded);
        others += usize::from(!watched.is_undecoded);
    }
    assert!(renewals > 3 && others > 3, "{renewals} and {others}");
}

#[test]
fn damage_of_an_expected_renewal_is_noticed() {
    let (store, updates) = run_scenario("tables = 2\nformat = 'compact'", 30);
    let last = updates.last().unwrap();
    for is_damaged in [false, true] {
        let all = events(&store);
        let later = all.iter().filter(|event| event.revision >= last.revision);
        let (mut decoder, mut rest) = decoder_before_last(&store, later.count());
        let mut changes = rest[0].changes.to_vec();
        let snapshot = changes.iter_mut().find(|change| *change.key == *BATCH_KEY);
        let entry = snapshot.unwrap().entry.as_mut().unwrap();
        let mut value = entry.value.to_vec();
        value[20] ^= u8::from(is_damaged);
        entry.value = value.into();
        rest[0].changes = changes;

        decoder.expect_snapshot(last.revision, last.batch.clone());
        let watched = decoder.decode(&store, &rest[0]).unwrap();
        assert_eq!(watched.is_undecoded, !is_damaged);
        assert_eq!(watched.reread_reason.is_some(), is_damaged);
        assert_has_stored_leases(&store, &watched);
    }
}
