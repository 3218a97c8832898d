//! Direct access to the files of a store, so that tests can damage them.

use std::path::Path;

use crate::wait::eventually;

/// Opens the database of a closed store.
pub fn open_database(store: &Path) -> sled::Db {
    let config = sled::Config::new().path(store).segment_size(512 << 10);
    // sled can release its lock some time after it is closed.
    eventually("the lock is released", || config.open())
}
