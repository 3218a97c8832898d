//! Makes each write of sled durable before it returns, because sled's recovery depends on that.
//!
//! On Linux, sled 0.34 follows a write with `sync_file_range`, which saves neither the length of
//! the file nor the cache of the disk. sled then takes the write for durable. It says so in the
//! header of its next segment, and reuses the segments that the write has replaced. If a loss of
//! power keeps these later writes but not the first one, sled loses even data that was synced long
//! before.
//!
//! The store can't sync between two writes of sled, because they run on sled's threads. So it sets
//! the attribute `S` (see `man chattr`), with which the kernel syncs each write to a file. On other
//! systems, sled syncs each write itself. See the test `power_loss_keeps_logged_commits`.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::Path;

use fs2::FileExt;
use rustix::fs::{
    FsWord, IFlags, StatVfsMountFlags, fstatfs, fstatvfs, ioctl_getflags, ioctl_setflags,
};
use tracing::warn;

use crate::files::sync_directory;
use crate::sled::directory::BLOBS;
use crate::sled::sync_filter;

/// The type that `statfs` reports for tmpfs.
const TMPFS_MAGIC: FsWord = 0x0102_1994;

/// Prepares sled's file for being opened. Does nothing if there is no such file, or if another
/// process has it open.
pub(crate) fn before_open(directory: &Path) -> io::Result<()> {
    let db = match File::options().write(true).open(directory.join("db")) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        db => db?,
    };
    if db.try_lock_exclusive().is_err() {
        return Ok(());
    }
    // While sled opens a database, it adds nothing to its log, but overwrites every free segment.
    // With the attribute, each of them would take a sync. So an error here only costs time.
    if let Ok(flags) = ioctl_getflags(&db)
        && flags.contains(IFlags::SYNC)
    {
        let _ = ioctl_setflags(&db, flags - IFlags::SYNC);
    }
    // sled takes all that it finds in the file for durable, but a process that was killed may have
    // left writes that are not.
    db.sync_all()
}

/// Makes all that sled has written durable, and each of its later writes too. Call it when sled has
/// opened a database, before the first read or write.
pub(crate) fn after_open(directory: &Path) -> io::Result<()> {
    let path = directory.join("db");
    let db = File::options().write(true).open(&path)?;
    if let Err(error) = set_sync_attribute(&db)
        && needs_sync_attribute(&db)?
        && let Err(filter_error) = sync_filter::install()
    {
        warn!(
            "a loss of power can damage the store, because {} can't get the attribute S ({error}) and no seccomp filter can replace it ({filter_error}): mount its file system with the option `sync`, or keep the store on ext4 or XFS and run as its owner",
            path.display()
        );
    }
    // sled never syncs the files in which it keeps very large pages. On ext4 and XFS, they inherit
    // the attribute from their directory. An error is ignored, because only very long keys lead to
    // such pages.
    let _ = File::open(directory.join(BLOBS)).and_then(|blobs| set_sync_attribute(&blobs));
    // sled has renamed a new snapshot of its page table. It must be durable before the segments
    // that only the old one needs are overwritten on the disk.
    sync_directory(directory)?;
    db.sync_all()
}

/// Fails if the file system has no such attribute, or if the file lacks it and belongs to another
/// user.
fn set_sync_attribute(file: &File) -> io::Result<()> {
    let flags = ioctl_getflags(file)?;
    if flags.contains(IFlags::SYNC) {
        return Ok(());
    }
    ioctl_setflags(file, flags | IFlags::SYNC)?;
    // A file system may ignore an attribute without an error.
    if !ioctl_getflags(file)?.contains(IFlags::SYNC) {
        return Err(ErrorKind::Unsupported.into());
    }
    Ok(())
}

/// False for a file in memory, which no sync can save, and on a file system that syncs all writes.
fn needs_sync_attribute(file: &File) -> io::Result<bool> {
    let is_in_memory = fstatfs(file)?.f_type == TMPFS_MAGIC;
    let mount_flags = fstatvfs(file)?.f_flag;
    Ok(!is_in_memory && !mount_flags.contains(StatVfsMountFlags::SYNCHRONOUS))
}
