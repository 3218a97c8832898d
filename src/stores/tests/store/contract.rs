//! The contract of [`Metastorage`]: the same tests for all stores.

mod compaction;
mod large_values;
mod model;
#[cfg(feature = "etcd")]
mod on_etcd;
mod reads;
#[cfg(feature = "etcd")]
mod relative_revisions;
mod transactions;
mod watches;

use leasehold_metastorage::store::{
    Bytes, Condition, Entry, Metastorage, Op, Outcome, Revision, Transaction,
};

/// Makes a test of each case for each store.
macro_rules! suite {
    ($($module:ident::$case:ident),* $(,)?) => {
        mod memory {
            $(#[test] fn $case() {
                super::$module::$case(&leasehold_metastorage::memory::MemoryStore::new());
            })*
        }
        mod sled {
            $(#[test] fn $case() {
                let directory = tempfile::tempdir().unwrap();
                super::$module::$case(&crate::sled::open(directory.path()));
            })*
        }
        mod sled_deferred {
            $(#[test] fn $case() {
                let directory = tempfile::tempdir().unwrap();
                super::$module::$case(&crate::sled::open_deferred(directory.path()));
            })*
        }
        mod sled_logged {
            $(#[test] fn $case() {
                let directory = tempfile::tempdir().unwrap();
                super::$module::$case(&crate::sled::open_logged(directory.path()));
            })*
        }
        /// All test cases with their names. The module `on_etcd` runs them on one server.
        #[cfg(feature = "etcd")]
        const CASES: &[(&str, fn(&dyn Metastorage))] = &[$((stringify!($case), $module::$case)),*];
    };
}

suite![
    transactions::empty_store_is_at_revision_0,
    transactions::each_transaction_with_changes_is_one_revision,
    transactions::entry_has_its_revisions_and_version,
    transactions::absent_condition_requires_a_missing_key,
    transactions::mod_revision_condition_requires_the_last_change,
    transactions::value_condition_requires_the_present_value,
    transactions::transaction_succeeds_if_all_conditions_hold,
    transactions::failed_condition_selects_the_failure_branch,
    transactions::get_sees_earlier_operations_of_its_transaction,
    transactions::transaction_without_changes_makes_no_revision,
    transactions::transaction_that_writes_a_key_twice_is_refused,
    transactions::transaction_above_the_limits_is_refused,
    reads::range_includes_its_start_and_excludes_its_end,
    reads::range_can_be_reversed_and_limited,
    reads::keys_can_be_empty_and_contain_zeros,
    reads::earlier_revisions_are_readable,
    reads::read_of_a_future_revision_is_refused,
    compaction::read_of_a_compacted_revision_is_refused,
    compaction::compaction_keeps_the_newest_values,
    compaction::compaction_removes_deleted_keys,
    compaction::compaction_is_idempotent_and_refuses_future_revisions,
    watches::watch_delivers_each_revision_once_in_order,
    watches::watch_event_has_all_changes_of_a_revision,
    watches::watch_delivers_only_its_prefix,
    watches::watch_delivers_deletions,
    watches::watch_can_start_at_any_revision_not_compacted,
    watches::lagging_watch_fails_after_compaction,
    watches::watch_from_a_compacted_revision_is_refused,
    watches::write_wakes_waiting_watches,
    large_values::values_around_the_chunk_size_are_stored,
    large_values::transaction_can_have_several_large_values,
    large_values::compaction_keeps_the_newest_large_value,
    large_values::largest_value_is_stored,
];

pub(crate) fn bytes(text: &str) -> Bytes {
    text.as_bytes().into()
}

pub(crate) fn put(key: &str, value: &str) -> Op {
    Op::Put(bytes(key), bytes(value))
}

pub(crate) fn delete(key: &str) -> Op {
    Op::Delete(bytes(key))
}

fn get(key: &str) -> Op {
    Op::Get(bytes(key))
}

/// Executes operations without conditions.
pub(crate) fn run(store: &dyn Metastorage, ops: Vec<Op>) -> Outcome {
    let transaction = Transaction {
        success: ops,
        ..Transaction::default()
    };
    store.invoke(transaction).unwrap()
}

/// Whether all conditions hold.
pub(crate) fn holds(store: &dyn Metastorage, conditions: Vec<Condition>) -> bool {
    let transaction = Transaction {
        conditions,
        ..Transaction::default()
    };
    store.invoke(transaction).unwrap().succeeded
}

fn value(store: &dyn Metastorage, key: &str, at: Option<Revision>) -> Option<String> {
    let entry = store.get(key.as_bytes(), at).unwrap()?;
    Some(String::from_utf8(entry.value.to_vec()).unwrap())
}

pub(crate) fn entry(
    key: &str,
    value: &str,
    create: Revision,
    changed: Revision,
    version: u64,
) -> Entry {
    Entry {
        key: bytes(key),
        value: bytes(value),
        create_revision: create,
        mod_revision: changed,
        version,
    }
}
