//! [`GuardedDb`]: the only way into sled. It turns the panics of sled into errors, and avoids a use
//! after free in sled.
//!
//! sled 0.34 panics on some kinds of damage. Each method here catches panics around one call of
//! sled, and runs no other code of this crate meanwhile. So a panic of this crate is never taken
//! for damage.
//!
//! In sled 0.34.7, `IoBufs::current_iobuf` loads the pointer to the write buffer, and only then
//! raises its reference count. Another thread can replace the buffer in between, and free it
//! through crossbeam-epoch. That is safe only if the first thread has pinned an epoch. sled does
//! not pin one in `flush`, which it also calls when it closes a database, or in its flusher thread.
//! So each call here pins an epoch, and the flusher is never started.
//!
//! The store does the flusher's work itself, in [`GuardedDb::clean_segments`]. `.ci/sanitize`
//! checks the store with AddressSanitizer. However, this bug shows reliably only with sleeps inside
//! sled, and that script adds none.

use std::any::Any;
use std::cell::Cell;
use std::io;
use std::ops::RangeBounds;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};

use ::sled::{Batch, Config, Db, IVec};
use thiserror::Error;

/// Size of a segment, the unit in which sled allocates and reuses the space of its file. It can't
/// change, because sled opens a database only with the size that it was created with.
const SEGMENT_BYTES: usize = 512 << 10;

/// Size of sled's page cache. It can take several times this amount of memory.
const CACHE_BYTES: u64 = 16 << 20;

/// The tree with the row that [`GuardedDb::clean_segments`] overwrites.
const SCRATCH_TREE: &str = "scratch";

/// sled first appends changes to a page, and writes the whole page again after this number of them.
const CHANGES_PER_REWRITE: usize = 10;

/// [`GuardedDb::clean_segments`] makes sled move one page out of a mostly free part of its file
/// each time that this many rows were written.
const ROWS_PER_MOVED_PAGE: usize = 4;

/// A key-value pair of sled. The value is called the *record* of the row.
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

/// Runs one call of sled, and turns a panic into an error. It pins an epoch of crossbeam-epoch
/// meanwhile, so that sled can't free a buffer that the call still uses. The call need not be
/// unwind-safe: reads change nothing, and after a failed write the store rejects all requests.
fn guard<T>(call: impl FnOnce() -> ::sled::Result<T>) -> Result<T, SledError> {
    IS_IN_SLED.set(true);
    let result = catch_unwind(AssertUnwindSafe(|| {
        // This is sled's own function, so it pins the version of crossbeam-epoch that sled uses.
        let _epoch = ::sled::pin();
        call()
    }));
    IS_IN_SLED.set(false);
    match result {
        Ok(result) => Ok(result?),
        Err(panic) => Err(SledError::Panicked(panic_message(&*panic).to_owned())),
    }
}

/// Like [`guard`], but repeats the call if it fails because of damage that is unrelated to it. The
/// call must have the same effect if it runs twice.
///
/// In any call, sled may also move an unrelated page to free a part of its file. If that page is
/// damaged, the call fails. sled tries each such page only once, so only damage that is reported
/// twice in succession is returned. See the test
/// `damage_fails_only_the_calls_that_need_the_damaged_page`.
fn guard_repeatable<T>(mut call: impl FnMut() -> ::sled::Result<T>) -> Result<T, SledError> {
    let mut last_damage = None;
    loop {
        match guard(&mut call) {
            Err(SledError::Failed(damage @ ::sled::Error::Corruption { .. }))
                if last_damage.as_ref() != Some(&damage) =>
            {
                last_damage = Some(damage);
            }
            result => return result,
        }
    }
}

fn panic_message(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
    text.unwrap_or("no reason given").trim()
}

/// An open database of sled. The methods are those of [`Db`].
#[derive(Debug)]
pub(crate) struct GuardedDb {
    /// `None` only during `drop`, which takes the database to close it.
    db: Option<Db>,
    /// Number of rows that were inserted or removed one by one since the last
    /// [`clean_segments`](Self::clean_segments).
    single_changes: AtomicUsize,
}

impl GuardedDb {
    /// Opens the database in a directory, or creates it.
    pub(crate) fn open(directory: &Path) -> Result<Self, SledError> {
        let config = Config::new()
            .path(directory)
            .cache_capacity(CACHE_BYTES)
            .segment_size(SEGMENT_BYTES)
            .flush_every_ms(None);
        let db = guard(|| config.open())?;
        Ok(Self {
            db: Some(db),
            single_changes: AtomicUsize::new(0),
        })
    }

    #[allow(clippy::expect_used, reason = "only `drop` takes the database")]
    fn db(&self) -> &Db {
        self.db.as_ref().expect("the database is open")
    }

    /// Fails if a write has failed on one of the threads that sled uses for its file.
    pub(crate) fn check_background_writes(&self) -> Result<(), SledError> {
        guard(|| self.db().context.global_error())
    }

    pub(crate) fn is_empty(&self) -> Result<bool, SledError> {
        guard(|| Ok(self.db().is_empty()))
    }

    /// Number of trees. A new store has only the default one.
    pub(crate) fn tree_count(&self) -> Result<usize, SledError> {
        guard(|| Ok(self.db().tree_names().len()))
    }

    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<IVec>, SledError> {
        guard_repeatable(|| self.db().get(key))
    }

    pub(crate) fn get_lt(&self, key: &[u8]) -> Result<Option<Row>, SledError> {
        guard_repeatable(|| self.db().get_lt(key))
    }

    /// The rows of a range of keys. sled reads nothing before the first row is taken.
    pub(crate) fn range<K: AsRef<[u8]>>(&self, keys: impl RangeBounds<K>) -> GuardedIter {
        GuardedIter(self.db().range(keys))
    }

    pub(crate) fn iter(&self) -> GuardedIter {
        GuardedIter(self.db().iter())
    }

    pub(crate) fn insert(&self, key: &[u8], record: impl Into<IVec>) -> Result<(), SledError> {
        let record = record.into();
        self.single_changes.fetch_add(1, Ordering::Relaxed);
        guard_repeatable(|| self.db().insert(key, record.clone()).map(drop))
    }

    pub(crate) fn remove(&self, key: &[u8]) -> Result<(), SledError> {
        self.single_changes.fetch_add(1, Ordering::Relaxed);
        guard_repeatable(|| self.db().remove(key).map(drop))
    }

    pub(crate) fn apply_batch(&self, batch: Batch) -> Result<(), SledError> {
        guard(|| self.db().apply_batch(batch))
    }

    /// Makes sled move pages out of mostly free segments of its file, so that it can reuse these
    /// segments. Call it after writing small rows, with their number.
    ///
    /// This is normally the job of sled's flusher thread, which we don't start. Without it, sled
    /// moves only one page each time that it writes another page again. That is enough for large
    /// values, but with many small rows the file would be 50 % larger. sled has no function for
    /// this work, so we cause it by repeatedly overwriting a row in a tiny page. The chunks and
    /// spacers of large values have the same effect, so their changes are subtracted.
    pub(crate) fn clean_segments(&self, written_rows: usize) -> Result<(), SledError> {
        let needed = written_rows / ROWS_PER_MOVED_PAGE * CHANGES_PER_REWRITE;
        let changes = needed.saturating_sub(self.single_changes.swap(0, Ordering::Relaxed));
        if changes == 0 {
            return Ok(());
        }
        let tree = guard_repeatable(|| self.db().open_tree(SCRATCH_TREE))?;
        // sled ignores a write that changes nothing, so the value alternates.
        for value in [0_u8, 1].into_iter().cycle().take(changes) {
            guard_repeatable(|| tree.insert([], &[value]))?;
        }
        Ok(())
    }

    pub(crate) fn flush(&self) -> Result<(), SledError> {
        guard(|| self.db().flush().map(drop))
    }
}

impl Drop for GuardedDb {
    fn drop(&mut self) {
        let db = self.db.take();
        // The store has synced all that it needs, so a failure of this last flush loses nothing.
        let _ = guard(|| {
            drop(db);
            Ok(())
        });
    }
}

/// The rows of a range of a [`GuardedDb`]. Drop it before the database, because sled's iterator
/// keeps the database open.
pub(crate) struct GuardedIter(::sled::Iter);

impl Iterator for GuardedIter {
    type Item = Result<Row, SledError>;

    fn next(&mut self) -> Option<Self::Item> {
        guard_repeatable(|| self.0.next().transpose()).transpose()
    }
}

impl DoubleEndedIterator for GuardedIter {
    fn next_back(&mut self) -> Option<Self::Item> {
        guard_repeatable(|| self.0.next_back().transpose()).transpose()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use leasehold_test_util::eventually;

    use super::*;

    #[test]
    fn panic_becomes_an_error_with_its_message() {
        let result = guard::<()>(|| panic!("no page {}", 7));
        let error = result.expect_err("it panics").to_string();
        assert!(error.contains("no page 7"), "{error}");
        assert!(!is_catching_panic());
        assert!(guard(|| Ok(is_catching_panic())).unwrap());
    }

    #[test]
    fn damage_fails_only_the_calls_that_need_the_damaged_page() {
        const KEYS: u32 = 4_000;
        const DAMAGED_KEY: u32 = 1_000;
        const DAMAGED_VALUE: [u8; 500] = [2; 500];
        /// A page has fewer rows than this.
        const MAX_PAGE_ROWS: u32 = 64;

        let directory = tempfile::tempdir().unwrap();
        let open = || eventually("the lock is released", || GuardedDb::open(directory.path()));
        let db = open();
        for key in 0..KEYS {
            let value = if key == DAMAGED_KEY {
                DAMAGED_VALUE
            } else {
                [1; 500]
            };
            db.insert(&key.to_be_bytes(), &value[..]).unwrap();
        }
        drop(db);
        // Opening makes sled write a snapshot of its page table. With that, the next opening does
        // not read the pages, and so does not notice the damage below.
        drop(open());
        let path = directory.path().join("db");
        let mut bytes = std::fs::read(&path).unwrap();
        for part in bytes.chunks_mut(100) {
            if *part == DAMAGED_VALUE[..100] {
                part.fill(0);
            }
        }
        std::fs::write(&path, bytes).unwrap();

        // These writes leave the damaged page almost alone in its segment, so sled tries to move
        // it.
        let db = open();
        for value in 3..6 {
            for key in (0..KEYS).filter(|key| key.abs_diff(DAMAGED_KEY) > MAX_PAGE_ROWS) {
                db.insert(&key.to_be_bytes(), vec![value; 500]).unwrap();
            }
        }
        assert!(db.get(&DAMAGED_KEY.to_be_bytes()).is_err());
    }

    #[test]
    fn calls_pin_an_epoch() {
        assert!(!crossbeam_epoch::is_pinned());
        assert!(guard(|| Ok(crossbeam_epoch::is_pinned())).unwrap());
    }

    #[test]
    fn sled_uses_the_same_crossbeam_epoch_as_these_tests() {
        let _epoch = ::sled::pin();
        assert!(crossbeam_epoch::is_pinned());
    }

    #[test]
    fn database_is_closed_with_a_pinned_epoch() {
        /// Reports whether its thread has pinned an epoch when it is dropped.
        struct PinProbe(mpsc::Sender<bool>);

        impl Drop for PinProbe {
            fn drop(&mut self) {
                self.0.send(crossbeam_epoch::is_pinned()).unwrap();
            }
        }

        let directory = tempfile::tempdir().unwrap();
        let db = GuardedDb::open(directory.path()).unwrap();
        let (sender, is_pinned) = mpsc::channel();
        let probe = PinProbe(sender);
        // The merge operator only serves to own the probe. sled drops it right after the flush with
        // which it closes the tree, so the probe sees whether an epoch is pinned then.
        db.db()
            .set_merge_operator(move |_: &_, _: Option<&_>, _: &_| {
                let _owned = &probe;
                None
            });
        drop(db);
        assert_eq!(is_pinned.try_recv(), Ok(true));
    }

    #[test]
    fn sled_runs_without_its_flusher() {
        let directory = tempfile::tempdir().unwrap();
        let db = GuardedDb::open(directory.path()).unwrap();
        assert_eq!(db.db().context.flush_every_ms, None);
    }
}
