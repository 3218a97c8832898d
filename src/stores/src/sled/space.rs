//! Checks the free disk space before writes. sled hangs on a full disk, so the store refuses writes
//! while some space is still left. Compactions may go on for longer than transactions, because they
//! are the way to get space back.

use std::path::Path;
use std::{fs, io};

use leasehold_metastorage::store::{Reason, ReasonKind, StoreError};

use crate::sled::error::file_error;

/// Writes stop when fewer bytes are free.
const STOP_BELOW_BYTES: u64 = 64 << 20;

/// Writes resume when this many bytes are free again.
const RESUME_ABOVE_BYTES: u64 = 128 << 20;

/// Writes that reuse the space of deleted history inside sled's file stop when fewer bytes are free
/// on the disk. Their limit is lower than for other writes, because they hardly make the file grow.
const STOP_REFILL_BELOW_BYTES: u64 = 32 << 20;

/// Compactions, which free space later, stop when fewer bytes are free.
pub(crate) const STOP_COMPACTION_BELOW_BYTES: u64 = 16 << 20;

/// Maximum space in bytes that opening a store takes: sled fills its last segment of 512 KiB and
/// writes a snapshot of its page table.
pub(crate) const MIN_FREE_BYTES_TO_OPEN: u64 = 4 << 20;

/// Returns the number of free bytes on the disk of a directory.
pub(super) type FreeSpaceFn = fn(&Path) -> io::Result<u64>;

/// Decides whether there is enough space to write.
#[derive(Debug)]
pub(crate) struct SpaceChecker {
    free_space: FreeSpaceFn,
    is_stopped: bool,
}

impl SpaceChecker {
    pub(crate) const fn new(free_space: FreeSpaceFn) -> Self {
        Self {
            free_space,
            is_stopped: false,
        }
    }

    /// Checks that a transaction may be written.
    pub(crate) fn check_write(&mut self, path: &Path) -> Result<(), StoreError> {
        let needed = if self.is_stopped {
            RESUME_ABOVE_BYTES
        } else {
            STOP_BELOW_BYTES
        };
        let free = free_bytes(self.free_space, path)?;
        self.is_stopped = free < needed;
        if self.is_stopped {
            return Err(no_space(path, free, RESUME_ABOVE_BYTES));
        }
        Ok(())
    }

    /// Whether a transaction of this size may be written into the space of deleted history,
    /// although other writes have stopped.
    pub(crate) fn may_refill(&self, path: &Path, bytes: u64) -> bool {
        (self.free_space)(path).is_ok_and(|free| free >= STOP_REFILL_BELOW_BYTES + bytes)
    }

    /// Whether the disk is so full that writes have stopped or soon may, but still has enough space
    /// for writes that reuse the space of deleted history.
    pub(crate) fn is_short(&self, path: &Path) -> bool {
        (self.free_space)(path)
            .is_ok_and(|free| (STOP_REFILL_BELOW_BYTES..RESUME_ABOVE_BYTES).contains(&free))
    }

    /// Checks that a compaction may start.
    pub(crate) fn check_compaction(&self, path: &Path) -> Result<(), StoreError> {
        let free = free_bytes(self.free_space, path)?;
        if free < STOP_COMPACTION_BELOW_BYTES {
            return Err(no_space(path, free, STOP_COMPACTION_BELOW_BYTES));
        }
        Ok(())
    }
}

/// The error for a disk that has `free` bytes. `needed` is the number at which writing resumes.
fn no_space(path: &Path, free: u64, needed: u64) -> StoreError {
    let advice = if free >= STOP_REFILL_BELOW_BYTES {
        ", or start again with a shorter --retain"
    } else {
        ""
    };
    StoreError::Full(Reason::new(
        ReasonKind::Space,
        format!(
            "the disk of {} has {} MB free, and writing needs {} MB: free some space there{advice}",
            path.display(),
            free / 1_000_000,
            needed.div_ceil(1_000_000)
        ),
    ))
}

fn free_bytes(free_space: FreeSpaceFn, path: &Path) -> Result<u64, StoreError> {
    free_space(path).map_err(|error| file_error("determine the free space of", path, error))
}

/// Checks that sled can open a store without running out of space.
pub(crate) fn check_space_to_open(free_space: FreeSpaceFn, path: &Path) -> Result<(), StoreError> {
    match free_bytes(free_space, path)? {
        MIN_FREE_BYTES_TO_OPEN.. => Ok(()),
        free => Err(StoreError::Full(disk_full_reason(
            path,
            &format!("{free} bytes free"),
        ))),
    }
}

/// Why a store on a full disk can't be opened.
pub(crate) fn disk_full_reason(path: &Path, reason: &str) -> Reason {
    Reason::new(
        ReasonKind::Space,
        format!(
            "the disk of {} is full ({reason}), and opening a store writes to it: free {} MB there, or \
         copy the data directory to another disk and use the copy",
            path.display(),
            STOP_BELOW_BYTES.div_ceil(1_000_000)
        ),
    )
}

/// Free bytes on the disk of a directory.
///
/// # Errors
/// If the file system does not report it.
pub fn free_space(path: &Path) -> Result<u64, StoreError> {
    free_bytes(|path| fs2::available_space(path), path)
}

/// Bytes that the files in a directory and its subdirectories take on disk.
///
/// # Errors
/// If the directory can't be read.
pub fn disk_size(path: &Path) -> Result<u64, StoreError> {
    let read_error = |error| file_error("read", path, error);
    let mut total = 0;
    for file in fs::read_dir(path).map_err(read_error)? {
        let file = file.map_err(read_error)?;
        // The file may have vanished since it was listed, because sled renames and removes files at
        // any time.
        let Ok(metadata) = file.metadata() else {
            continue;
        };
        total += if metadata.is_dir() {
            disk_size(&file.path())?
        } else {
            allocated_bytes(&metadata)
        };
    }
    Ok(total)
}

#[cfg(unix)]
fn allocated_bytes(metadata: &fs::Metadata) -> u64 {
    std::os::unix::fs::MetadataExt::blocks(metadata) * 512
}

#[cfg(not(unix))]
fn allocated_bytes(metadata: &fs::Metadata) -> u64 {
    metadata.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_refusal_names_the_space_at_which_writes_resume() {
        let mut checker = SpaceChecker::new(|_| Ok(STOP_BELOW_BYTES - 1));
        let error = checker.check_write(Path::new("store")).unwrap_err();
        assert!(error.to_string().contains("needs 135 MB"), "{error}");
    }
}
