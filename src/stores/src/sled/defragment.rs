//! Defragmentation, which returns the space of deleted history to the file system.
//!
//! sled reuses free segments, but shortens its file only by about as much as it writes. A quiet
//! cluster writes little. So when a store is opened, a file that is mostly free is replaced with a
//! new one that has the same rows.

use std::path::{Path, PathBuf};
use std::{fs, io};

use leasehold_metastorage::store::StoreError;
use tracing::{info, warn};

use crate::files::{copy_access, create_with_mode_of};
use crate::sled::chunks::CHUNK_PREFIX;
use crate::sled::database::Database;
use crate::sled::durability::sync_directory;
use crate::sled::error::read_error;
use crate::sled::guarded::{GuardedDb, Row, SledError};
use crate::sled::rows::ROOM_ROW;
use crate::sled::space::STOP_COMPACTION_BELOW_BYTES;

/// The directory in which the new file is written.
const COPY_DIRECTORY: &str = "leasehold.defragment";

/// sled's file counts as mostly free if it is larger than this many times the size of the stored
/// data, plus [`MIN_FILE_BYTES`].
const MAX_SPACE_FACTOR: u64 = 3;

/// A file of at most this size is never defragmented, bytes.
const MIN_FILE_BYTES: u64 = 8 << 20;

/// During the copy, [`GuardedDb::clean_segments`] is called after this many rows, not counting
/// chunks and spacers. The number is large, so that the pages which sled moves in one call fill
/// whole segments of the new file.
const ROWS_PER_CLEANING: usize = 16_384;

/// Whether sled's file is mostly free, or an interrupted defragmentation has left its directory
/// behind.
pub(crate) fn is_due(database: &Database) -> Result<bool, StoreError> {
    Ok(file_bytes(database) > max_file_bytes(database)?
        || database.path.join(COPY_DIRECTORY).exists())
}

fn file_bytes(database: &Database) -> u64 {
    fs::metadata(database.path.join("db")).map_or(0, |file| file.len())
}

/// The size above which the file counts as mostly free.
fn max_file_bytes(database: &Database) -> Result<u64, StoreError> {
    let bytes = database.version_bytes()?.saturating_mul(MAX_SPACE_FACTOR);
    Ok(bytes.saturating_add(MIN_FILE_BYTES))
}

/// Replaces sled's file if it is mostly free. Returns whether it has done so: the database must
/// then be opened again. After a failure or a crash the store has the old file or the new one.
pub(crate) fn defragment_if_due(database: &Database) -> Result<bool, StoreError> {
    let path = &database.path;
    let copy = path.join(COPY_DIRECTORY);
    // A crash during an earlier defragmentation leaves the directory of the copy behind. See the
    // test `interrupted_defragmentation_leaves_a_complete_file`.
    let _ = fs::remove_dir_all(&copy);
    let file_bytes = file_bytes(database);
    let max_bytes = max_file_bytes(database)?;
    if file_bytes <= max_bytes {
        return Ok(false);
    }
    let megabytes = file_bytes / 1_000_000;
    if path.join("db").is_symlink() {
        warn!(
            "the store's file of {megabytes} MB is mostly free, but it is a symbolic link and is not replaced: link the whole directory instead"
        );
        return Ok(false);
    }
    let needed = max_bytes + STOP_COMPACTION_BELOW_BYTES;
    if !(database.options.free_space)(path).is_ok_and(|free| free >= needed) {
        warn!(
            "the store's file of {megabytes} MB is mostly free, but defragmenting it needs {} MB of free disk space",
            needed.div_ceil(1_000_000)
        );
        return Ok(false);
    }
    info!("defragmenting the store: its file of {megabytes} MB is mostly free");
    let result = copy_rows(database, &copy).and_then(|()| Ok(replace_file(path, &copy)?));
    let _ = fs::remove_dir_all(&copy);
    let error = match result {
        Ok(()) => return Ok(true),
        Err(error @ SledError::Panicked(_)) => return Err(read_error(error)),
        Err(SledError::Failed(error)) => io::Error::from(error),
    };
    warn!("the store was not defragmented, its file stays larger than needed: {error}");
    Ok(false)
}

fn copy_rows(database: &Database, directory: &Path) -> Result<(), SledError> {
    let db = &database.db;
    fs::create_dir(directory)?;
    // The store's user must be able to remove the directory after a crash.
    let _ = copy_access(&database.path, directory);
    // Create the file before sled does, because sled would make it readable for all users.
    create_with_mode_of(&database.path.join("db"), &directory.join("db"))?;
    let copy = GuardedDb::open(directory)?;
    copy_access(&database.path.join("db"), &directory.join("db"))?;
    // Each chunk is held back until the empty rows that follow it are inserted, as in
    // `ChunkedValue::insert`. Otherwise sled would write it again when its page splits.
    let mut last_chunk: Option<Row> = None;
    let mut small_rows = 0;
    for row in db.iter() {
        let (key, record) = row?;
        // This row says how much data fits into the old file without making it grow. That is not
        // true for the smaller new file.
        if key == ROOM_ROW {
            continue;
        }
        let is_of_large_value = key.first() == Some(&CHUNK_PREFIX);
        if is_of_large_value {
            // This extra access makes sled evict pages from its cache sooner. `ChunkedValue::read`
            // explains why that is needed.
            db.get(&key)?;
        } else {
            small_rows += 1;
        }
        if small_rows == ROWS_PER_CLEANING {
            copy.clean_segments(small_rows)?;
            small_rows = 0;
        }
        let is_chunk = is_of_large_value && !record.is_empty();
        let next = if is_chunk {
            last_chunk.replace((key, record))
        } else {
            Some((key, record))
        };
        if let Some((key, record)) = next {
            copy.insert(&key, record)?;
        }
    }
    if let Some((key, record)) = last_chunk {
        copy.insert(&key, record)?;
    }
    copy.flush()?;
    drop(copy);
    // Windows syncs only a file that is open for writing.
    let file = fs::File::options().write(true).open(directory.join("db"))?;
    Ok(file.sync_all()?)
}

/// Moves the file of the copy into the store. If this fails, the store still has its old file.
fn replace_file(path: &Path, copy: &Path) -> io::Result<()> {
    // sled keeps very large pages as separate files in `blobs`. One rename can't replace these
    // together with `db`, so give up. It happens only to index pages of very long keys.
    for directory in [path, copy] {
        if !files_in(&directory.join("blobs"))?.is_empty() {
            return Err(io::Error::other("sled keeps some pages in other files"));
        }
    }
    // sled's `snap.*` files say where the pages are in the old file, so they must go first. Without
    // them, sled reads the whole of `db` when it opens.
    for file in files_in(path)? {
        if is_snapshot(&file) {
            fs::remove_file(file)?;
        }
    }
    sync_directory(path).map_err(io::Error::other)?;
    fs::rename(copy.join("db"), path.join("db"))
}

/// Whether a file is a snapshot of sled's page table.
pub(crate) fn is_snapshot(file: &Path) -> bool {
    file.file_stem().is_some_and(|stem| stem == "snap")
}

pub(crate) fn files_in(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let files = fs::read_dir(directory)?;
    files.map(|file| Ok(file?.path())).collect()
}
