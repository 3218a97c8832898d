//! Transactions: conditions, branches, revisions.

use leasehold_metastorage::store::{Condition, Metastorage, Op, Outcome, StoreError, Transaction};

use super::{bytes, delete, entry, get, holds, put, run, value};

pub(super) fn empty_store_is_at_revision_0(store: &dyn Metastorage) {
    assert_eq!(store.revision(), Ok(0));
    assert_eq!(store.compacted_revision(), Ok(0));
    assert_eq!(store.get(b"a", None), Ok(None));
    assert_eq!(store.get(b"a", Some(0)), Ok(None));
}

pub(super) fn each_transaction_with_changes_is_one_revision(store: &dyn Metastorage) {
    assert_eq!(run(store, vec![put("a", "1")]).revision, 1);
    assert_eq!(run(store, vec![put("b", "1"), put("c", "1")]).revision, 2);
    assert_eq!(run(store, vec![delete("a"), put("b", "2")]).revision, 3);
    assert_eq!(store.revision(), Ok(3));
}

pub(super) fn entry_has_its_revisions_and_version(store: &dyn Metastorage) {
    run(store, vec![put("other", "")]);
    run(store, vec![put("a", "1")]);
    assert_eq!(store.get(b"a", None), Ok(Some(entry("a", "1", 2, 2, 1))));
    run(store, vec![put("a", "2")]);
    assert_eq!(store.get(b"a", None), Ok(Some(entry("a", "2", 2, 3, 2))));
    run(store, vec![delete("a")]);
    assert_eq!(store.get(b"a", None), Ok(None));
    run(store, vec![put("a", "3")]);
    assert_eq!(store.get(b"a", None), Ok(Some(entry("a", "3", 5, 5, 1))));
}

pub(super) fn absent_condition_requires_a_missing_key(store: &dyn Metastorage) {
    run(store, vec![put("a", "1"), put("gone", "")]);
    run(store, vec![delete("gone")]);
    for (key, exists) in [("a", true), ("b", false), ("gone", false)] {
        assert_eq!(holds(store, vec![Condition::Absent(bytes(key))]), !exists);
    }
}

pub(super) fn mod_revision_condition_requires_the_last_change(store: &dyn Metastorage) {
    run(store, vec![put("a", "1"), put("gone", "")]);
    run(store, vec![put("a", "2"), delete("gone")]);
    let at = |key: &str, revision| vec![Condition::ModRevision(bytes(key), revision)];
    assert!(holds(store, at("a", 2)));
    for other in [0, 1, 3] {
        assert!(!holds(store, at("a", other)));
    }
    assert!(holds(store, at("b", 0)));
    assert!(!holds(store, at("b", 1)));
    assert!(holds(store, at("gone", 0)));
    assert!(!holds(store, at("gone", 2)));
}

pub(super) fn value_condition_requires_the_present_value(store: &dyn Metastorage) {
    run(
        store,
        vec![put("a", "1"), put("empty", ""), put("gone", "1")],
    );
    run(store, vec![put("a", "22"), delete("gone")]);
    let has = |key, value| holds(store, vec![Condition::Value(bytes(key), bytes(value))]);
    assert!(has("a", "22") && has("empty", ""));
    for (key, value) in [
        ("a", "1"),
        ("a", "2"),
        ("a", ""),
        ("b", ""),
        ("gone", "1"),
        ("gone", ""),
    ] {
        assert!(!has(key, value), "{key} = {value}");
    }
}

pub(super) fn transaction_succeeds_if_all_conditions_hold(store: &dyn Metastorage) {
    run(store, vec![put("a", "1")]);
    let good = Condition::ModRevision(bytes("a"), 1);
    let bad = Condition::Absent(bytes("a"));
    assert!(holds(store, vec![]));
    assert!(holds(store, vec![good.clone(), good.clone()]));
    assert!(!holds(store, vec![good.clone(), bad.clone()]));
    assert!(!holds(store, vec![bad, good]));
}

pub(super) fn failed_condition_selects_the_failure_branch(store: &dyn Metastorage) {
    let create = |value: &str| Transaction {
        conditions: vec![Condition::Absent(bytes("a"))],
        success: vec![put("a", value)],
        failure: vec![get("a"), get("b")],
    };
    let first = store.invoke(create("one")).unwrap();
    let expected = Outcome {
        succeeded: true,
        revision: 1,
        reads: vec![],
    };
    assert_eq!(first, expected);
    let second = store.invoke(create("two")).unwrap();
    let expected = Outcome {
        succeeded: false,
        revision: 1,
        reads: vec![Some(entry("a", "one", 1, 1, 1)), None],
    };
    assert_eq!(second, expected);
    // The failure branch can write.
    let overwrite = Transaction {
        conditions: vec![Condition::Absent(bytes("a"))],
        success: vec![],
        failure: vec![put("a", "two")],
    };
    let outcome = store.invoke(overwrite).unwrap();
    assert_eq!((outcome.succeeded, outcome.revision), (false, 2));
    assert_eq!(value(store, "a", None).as_deref(), Some("two"));
}

pub(super) fn get_sees_earlier_operations_of_its_transaction(store: &dyn Metastorage) {
    run(store, vec![put("a", "1"), put("b", "1")]);
    let ops = vec![
        get("a"),
        put("a", "2"),
        get("a"),
        delete("b"),
        get("b"),
        get("c"),
        put("c", "1"),
        get("c"),
    ];
    let expected = vec![
        Some(entry("a", "1", 1, 1, 1)),
        Some(entry("a", "2", 1, 2, 2)),
        None,
        None,
        Some(entry("c", "1", 2, 2, 1)),
    ];
    assert_eq!(run(store, ops).reads, expected);
}

pub(super) fn transaction_without_changes_makes_no_revision(store: &dyn Metastorage) {
    assert_eq!(run(store, vec![]).revision, 0);
    assert_eq!(run(store, vec![delete("a"), get("a")]).revision, 0);
    run(store, vec![put("a", "1")]);
    assert_eq!(run(store, vec![get("a")]).revision, 1);
    assert_eq!(run(store, vec![delete("b")]).revision, 1);
    // Writing the same value again is a change.
    assert_eq!(run(store, vec![put("a", "1")]).revision, 2);
}

pub(super) fn transaction_that_writes_a_key_twice_is_refused(store: &dyn Metastorage) {
    let branches = [
        vec![put("a", "1"), put("a", "2")],
        vec![put("a", "1"), get("a"), delete("a")],
        vec![delete("a"), delete("a")],
    ];
    for branch in branches {
        let in_success = Transaction {
            success: branch.clone(),
            ..Transaction::default()
        };
        let in_failure = Transaction {
            failure: branch,
            ..Transaction::default()
        };
        for transaction in [in_success, in_failure] {
            let refused = store.invoke(transaction);
            assert!(
                matches!(&refused, Err(StoreError::Invalid(error)) if error.message().contains("`a`")),
                "{refused:?}"
            );
        }
    }
    // Both branches can write the same key.
    let transaction = Transaction {
        success: vec![put("a", "1")],
        failure: vec![put("a", "2")],
        ..Transaction::default()
    };
    assert_eq!(store.invoke(transaction).unwrap().revision, 1);
}

pub(super) fn transaction_above_the_limits_is_refused(store: &dyn Metastorage) {
    let limits = leasehold_metastorage::mvcc::Limits::default();
    let key = vec![b'k'; limits.max_key_bytes + 1];
    let value = vec![0; limits.max_value_bytes + 1];
    let half = vec![0; limits.max_transaction_bytes / 2];
    let refused = [
        vec![Op::Put(key.clone().into(), bytes(""))],
        vec![Op::Get(key.clone().into())],
        vec![Op::GetPrefix(key.clone().into())],
        vec![Op::Put(bytes("a"), value.into())],
        vec![
            Op::Put(bytes("a"), half.clone().into()),
            Op::Put(bytes("b"), half.into()),
        ],
    ];
    for success in refused {
        let transaction = Transaction {
            success,
            ..Transaction::default()
        };
        let refused = store.invoke(transaction);
        let Err(StoreError::TooLarge { size, limit, .. }) = refused else {
            panic!("{refused:?}");
        };
        assert!(size > limit);
    }
    let many = Transaction {
        success: vec![get("a"); limits.max_operations + 1],
        ..Transaction::default()
    };
    assert!(matches!(store.invoke(many), Err(StoreError::Invalid(_))));
    assert_eq!(store.revision(), Ok(0));
    run(store, vec![Op::Put(key[1..].into(), bytes("fits"))]);
    assert_eq!(store.revision(), Ok(1));
}
