//! [`GuardedDb`]: the only way into sled. It turns the panics of sled into errors.
//!
//! sled 0.34 panics on some kinds of damage. Each method here catches panics around one call of
//! sled, and runs no other code of this crate meanwhile. So a panic of this crate is never taken
//! for damage.

use std::any::Any;
use std::cell::Cell;
use std::io;
use std::ops::RangeBounds;
use std::panic::{AssertUnwindSafe, catch_unwind};

use ::sled::{Batch, Config, Db, IVec};
use thiserror::Error;

/// A row's key and record.
pub(crate) type Row = (IVec, IVec);

/// Why a call of sled failed.
#[derive(Debug, Error)]
pub(crate) enum SledError {
    /// sled has returned an error, or an operation on a file has failed.
    #[error(transparent)]
    Failed(#[from] ::sled::Error),
    /// sled has panicked with this message.
    #[error("sled failed to read its files: {0}")]
    Panicked(String),
}

impl From<io::Error> for SledError {
    fn from(error: io::Error) -> Self {
        Self::Failed(error.into())
    }
}

thread_local! {
    static IS_IN_SLED: Cell<bool> = const { Cell::new(false) };
}

/// Whether this thread is in a call of sled whose panic a store would return as an error.
///
/// sled panics on some kinds of damage. The panic hook of the process runs before the store catches
/// such a panic, and the default hook prints it. The store never changes the hook. A program that
/// wants to show only the error can set a hook that prints nothing while this function returns
/// true.
pub fn is_catching_panic() -> bool {
    IS_IN_SLED.get()
}

/// Runs one call of sled. The call need not be unwind-safe: reads change nothing, and after a
/// failed write the store rejects all requests.
fn guard<T>(call: impl FnOnce() -> ::sled::Result<T>) -> Result<T, SledError> {
    IS_IN_SLED.set(true);
    let result = catch_unwind(AssertUnwindSafe(call));
    IS_IN_SLED.set(false);
    match result {
        Ok(result) => Ok(result?),
        Err(panic) => Err(SledError::Panicked(panic_message(&*panic).to_owned())),
    }
}

fn panic_message(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
    text.unwrap_or("no reason given").trim()
}

/// An open database of sled. The methods are those of [`Db`].
#[derive(Debug)]
pub(crate) struct GuardedDb(Db);

impl GuardedDb {
    pub(crate) fn open(config: &Config) -> Result<Self, SledError> {
        guard(|| config.open()).map(Self)
    }

    pub(crate) fn is_empty(&self) -> Result<bool, SledError> {
        guard(|| Ok(self.0.is_empty()))
    }

    /// Number of trees. A store has only the default one.
    pub(crate) fn tree_count(&self) -> Result<usize, SledError> {
        guard(|| Ok(self.0.tree_names().len()))
    }

    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<IVec>, SledError> {
        guard(|| self.0.get(key))
    }

    pub(crate) fn get_lt(&self, key: &[u8]) -> Result<Option<Row>, SledError> {
        guard(|| self.0.get_lt(key))
    }

    /// The rows of a range of keys. sled reads nothing before the first row is taken.
    pub(crate) fn range<K: AsRef<[u8]>>(&self, keys: impl RangeBounds<K>) -> GuardedIter {
        GuardedIter(self.0.range(keys))
    }

    pub(crate) fn iter(&self) -> GuardedIter {
        GuardedIter(self.0.iter())
    }

    pub(crate) fn insert(&self, key: &[u8], record: impl Into<IVec>) -> Result<(), SledError> {
        let record = record.into();
        guard(|| self.0.insert(key, record).map(drop))
    }

    pub(crate) fn remove(&self, key: &[u8]) -> Result<(), SledError> {
        guard(|| self.0.remove(key).map(drop))
    }

    pub(crate) fn apply_batch(&self, batch: Batch) -> Result<(), SledError> {
        guard(|| self.0.apply_batch(batch))
    }

    pub(crate) fn flush(&self) -> Result<(), SledError> {
        guard(|| self.0.flush().map(drop))
    }
}

/// The rows of a range of a [`GuardedDb`].
pub(crate) struct GuardedIter(::sled::Iter);

impl Iterator for GuardedIter {
    type Item = Result<Row, SledError>;

    fn next(&mut self) -> Option<Self::Item> {
        guard(|| self.0.next().transpose()).transpose()
    }
}

impl DoubleEndedIterator for GuardedIter {
    fn next_back(&mut self) -> Option<Self::Item> {
        guard(|| self.0.next_back().transpose()).transpose()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn panic_becomes_an_error_with_its_message() {
        let result = guard::<()>(|| panic!("no page {}", 7));
        let error = result.expect_err("it panics").to_string();
        assert!(error.contains("no page 7"), "{error}");
        assert!(!is_catching_panic());
        assert!(guard(|| Ok(is_catching_panic())).unwrap());
    }
}
