//! A delta log rejects frames that are damaged or made for another state, and stays unchanged.

use leasehold_format::codec::delta::update_checksum;
use leasehold_format::codec::{DeltaError, DeltaLog, EncodeError};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::random::SplitMix64;
use leasehold_format::model::workload::Workload;

use crate::delta::support::{Changes, advance, grant, incarnation, nodes, random_groups, table};

/// A delta log and its next two frames.
fn frames() -> (DeltaLog, Vec<u8>, Vec<u8>) {
    let mut random = SplitMix64::new(1);
    let delta_log = DeltaLog::new(7, Workload::Churn.with_tables(4));
    let nodes = nodes(delta_log.batch());
    let common = delta_log.batch().common_expiration();
    let now = common.physical();
    let mut changes = Changes::new();
    for group in random_groups(&mut random, delta_log.batch(), 9) {
        changes.insert(group, Some(grant(&mut random, group, &nodes, now)));
    }
    changes.insert(table(2, 3), None);
    let mut added = grant(&mut random, table(9, 0), &[incarnation(9, 9)], now);
    added.proposed_candidate = Some("node8".into());
    changes.insert(table(9, 0), Some(added));
    let (next, first) = advance(&delta_log, common.plus_millis(2500), &changes);
    let (_, second) = advance(&next, common.plus_millis(5000), &Changes::new());
    (delta_log, first, second)
}

fn rejection(delta_log: &DeltaLog, frame: &[u8]) -> DeltaError {
    let before = delta_log.batch().clone();
    let digest = delta_log.digest();
    let error = delta_log.apply(frame).unwrap_err();
    assert!(delta_log.batch().shares_rows_with(&before) && *delta_log.batch() == before);
    assert_eq!(delta_log.digest(), digest);
    error
}

#[test]
fn delta_for_another_snapshot_is_rejected() {
    let (delta_log, first, _) = frames();
    let other = DeltaLog::new(8, delta_log.batch().clone());
    let error = rejection(&other, &first);
    let (expected, found) = (8, 7);
    assert_eq!(error, DeltaError::WrongSnapshot { expected, found });
    assert!(error.to_string().contains("read again from the snapshot"));
}

#[test]
fn repeated_or_skipped_delta_is_rejected() {
    let (delta_log, first, second) = frames();
    let (once, _) = delta_log.apply(&first).unwrap();
    let replayed = rejection(&once, &first);
    let (expected, found) = (2, 1);
    assert_eq!(replayed, DeltaError::WrongDeltaIndex { expected, found });
    assert!(replayed.to_string().contains("applied already"));
    let skipped = rejection(&delta_log, &second);
    let (expected, found) = (1, 2);
    assert_eq!(skipped, DeltaError::WrongDeltaIndex { expected, found });
    assert!(skipped.to_string().contains("missing"), "{skipped}");
    once.apply(&second).unwrap();
}

#[test]
fn delta_for_another_state_is_rejected() {
    let (delta_log, first, second) = frames();
    let mut other = delta_log.batch().clone();
    let group = other.rows().get(0).unwrap().group();
    other.apply(&Changes::from([(group, None)]));
    let other = DeltaLog::new(7, other);
    assert!(matches!(
        rejection(&other, &first),
        DeltaError::DigestMismatch { .. } | DeltaError::Decode(_)
    ));
    // Only the common expiration differs.
    let mut later = delta_log.batch().clone();
    later.set_common_expiration(later.common_expiration().plus_millis(1));
    let error = rejection(&DeltaLog::new(7, later), &first);
    assert!(
        matches!(error, DeltaError::DigestMismatch { .. }),
        "{error}"
    );
    // The digest covers all rows, even if the delta changes none.
    let (once, _) = delta_log.apply(&first).unwrap();
    let mut without = once.batch().clone();
    without.apply(&Changes::from([(group, None)]));
    let mut without = DeltaLog::new(7, without);
    let common = without.batch().common_expiration();
    (without, _) = advance(&without, common, &Changes::new());
    let error = rejection(&without, &second);
    assert!(
        matches!(error, DeltaError::DigestMismatch { .. }),
        "{error}"
    );
}

#[test]
fn damaged_delta_is_rejected_with_the_reason() {
    let (delta_log, first, _) = frames();
    let flipped = |at: usize| {
        let mut damaged = first.clone();
        damaged[at] ^= 1;
        rejection(&delta_log, &damaged)
    };
    assert_eq!(flipped(0), DeltaError::NotADelta);
    let mut newer = first.clone();
    newer[4] = 9;
    update_checksum(&mut newer);
    assert_eq!(rejection(&delta_log, &newer), DeltaError::UnknownVersion(9));
    for at in 4..first.len() {
        let error = flipped(at);
        assert!(
            matches!(error, DeltaError::Checksum { .. }),
            "{at}: {error}"
        );
    }
    let mut longer = first.clone();
    longer.push(0);
    update_checksum(&mut longer);
    let error = rejection(&delta_log, &longer).to_string();
    assert!(error.contains("1 trailing byte(s)"), "{error}");
}

#[test]
fn writer_rejects_inconsistent_changes() {
    let (delta_log, ..) = frames();
    let groups: Vec<_> = delta_log
        .batch()
        .rows()
        .iter()
        .map(|row| row.group())
        .collect();
    let next = || delta_log.batch().clone();
    let twice = delta_log.make_delta(next(), &[groups[1], groups[1]]);
    let group = groups[1];
    assert_eq!(
        twice.unwrap_err(),
        EncodeError::ChangesNotAscending { group }
    );
    let mut smaller = next();
    smaller.apply(&Changes::from([(groups[0], None)]));
    // A listed lease that the removal has shifted must not be taken for the removed one.
    for listed in [&[][..], &groups[1..2]] {
        assert_eq!(
            delta_log.make_delta(smaller.clone(), listed).unwrap_err(),
            EncodeError::UnlistedChange {
                expected: groups.len(),
                found: groups.len() - 1
            }
        );
    }
    // A decoded snapshot would not preserve a row whose own expiration equals the common one.
    let mut pinned = next();
    let mut random = SplitMix64::new(3);
    let group = groups[2];
    let lease = grant(&mut random, group, &nodes(&pinned), 1000);
    let own = lease.expiration;
    pinned.apply(&Changes::from([(group, Some(lease))]));
    pinned.set_common_expiration(own);
    assert_eq!(
        delta_log.make_delta(pinned, &[group]).unwrap_err(),
        EncodeError::OwnExpirationIsCommon { group }
    );
}

#[test]
fn delta_of_an_empty_batch_is_applied() {
    let delta_log = DeltaLog::new(1, LeaseBatch::default());
    let common = delta_log.batch().common_expiration().plus_millis(10);
    let (_, frame) = advance(&delta_log, common, &Changes::new());
    let (read, _) = delta_log.apply(&frame).unwrap();
    assert!(read.batch().is_empty());
    assert_eq!(read.batch().common_expiration(), common);
}
