//! Direct access to the files of a store, so that tests can damage them.

use std::path::Path;

use crate::wait::eventually;

/// Opens the database of a closed store. Use it on one thread only: with a second thread, such as
/// its own flusher, sled can use a buffer after it is freed.
pub fn open_database(store: &Path) -> sled::Db {
    let config = sled::Config::new()
        .path(store)
        .segment_size(512 << 10)
        .flush_every_ms(None);
    // sled can release its lock some time after it is closed.
    eventually("the lock is released", || config.open())
}

/// Damages a closed store so that sled panics when it opens the store. The damage is a snapshot
/// with a valid checksum, in which the first page has a negative position in the log.
pub fn make_sled_panic(store: &Path) {
    let end_of_log = (1_i64 << 40).to_le_bytes();
    let no_active_segment = [0];
    // The number of the page's parts, their position in the log, and their place and size in the
    // file.
    let page = [&[1][..], &(-1_i64).to_le_bytes(), &[0, 20, 1]].concat();
    let content = [&end_of_log[..], &no_active_segment, &page].concat();
    let length = (content.len() as u64).to_le_bytes();
    let checksum = crc32fast::hash(&content).to_le_bytes();
    let snapshot = [&content[..], &length, &checksum].concat();
    std::fs::write(store.join("snap.00FFFFFFFFFFFFFF"), snapshot).unwrap();
}
