//! Makes each write of sled durable before sled goes on, because its recovery depends on that.
//!
//! On Linux, sled 0.34 follows a write with `sync_file_range`, which saves neither the length of
//! the file nor the cache of the disk. sled then takes the write for durable. It says so in the
//! header of its next segment, and reuses the segments that the write has replaced. If a loss of
//! power keeps these later writes but not the first one, sled loses even data that was synced long
//! before.
//!
//! sled has no option for this, and the store can't sync between two writes, because they run on
//! sled's threads. So this module defines `sync_file_range` as a real sync, and the linker prefers
//! that to the function of the C library. On other systems, sled syncs each write itself. See the
//! test `power_loss_keeps_logged_commits`.
//!
//! The replacement is an `fdatasync`, which works on every file system and in every container. Each
//! 512 KiB that sled writes then takes at least one sync. `benches/slow-disk.sh` measures what that
//! costs on a slow disk.
//!
//! sled never syncs the separate files in which it keeps pages of more than 128 KiB, so the store
//! gives them the attribute `S` of ext4 and XFS. The keys of leasehold are too short to fill such a
//! page. On other file systems, a loss of power can lose very long keys of another program.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::Path;

use fs2::FileExt;
use rustix::fs::{IFlags, ioctl_getflags, ioctl_setflags};

use crate::files::sync_directory;
use crate::sled::directory::BLOBS;

// With the feature `etcd`, the unit tests also link the library, so the symbol would exist twice.
#[cfg(not(test))]
#[allow(unsafe_code, reason = "only a symbol can replace sled's call")]
mod replacement {
    use std::ffi::{c_int, c_uint};

    // SAFETY: This is the signature of POSIX. The function takes no pointer, and an invalid
    // descriptor only makes it fail.
    unsafe extern "C" {
        safe fn fdatasync(descriptor: c_int) -> c_int;
    }

    // SAFETY: This has the signature of the C library's function, and reports errors in `errno` as
    // that does. It does all that a caller can ask for, because it syncs the whole file.
    #[unsafe(no_mangle)]
    extern "C" fn sync_file_range(
        descriptor: c_int,
        _offset: i64,
        _bytes: i64,
        _flags: c_uint,
    ) -> c_int {
        fdatasync(descriptor)
    }

    // In a shared library, the loader would bind sled's call to the C library, which it has loaded
    // earlier. A hidden symbol is bound by the linker. Assembly is not stable for every processor.
    #[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
    std::arch::global_asm!(".hidden sync_file_range");
}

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
    // Releases up to 0.8 gave the file the attribute. With it, sled would wait for a sync for each
    // free segment that it overwrites while it opens the file. So an error here only costs time.
    let _ = set_sync_attribute(&db, false);
    // sled takes all that it finds in the file for durable, but a process that was killed may have
    // left writes that are not.
    db.sync_all()
}

/// Makes all that sled has written while it opened a database durable. Call it before the first
/// read or write.
pub(crate) fn after_open(directory: &Path) -> io::Result<()> {
    // sled never syncs the files in which it keeps very large pages. On ext4 and XFS, they inherit
    // the attribute from their directory. An error is ignored, because only very long keys lead to
    // such pages.
    let _ = File::open(directory.join(BLOBS)).and_then(|blobs| set_sync_attribute(&blobs, true));
    // sled has renamed a new snapshot of its page table. It must be durable before the segments
    // that only the old one needs are overwritten on the disk.
    sync_directory(directory)?;
    let db = File::options().write(true).open(directory.join("db"))?;
    db.sync_all()
}

/// Sets or removes the attribute `S` (see `man chattr`), with which the kernel syncs each write to
/// a file.
fn set_sync_attribute(file: &File, is_set: bool) -> io::Result<()> {
    let mut flags = ioctl_getflags(file)?;
    if flags.contains(IFlags::SYNC) != is_set {
        flags.toggle(IFlags::SYNC);
        ioctl_setflags(file, flags)?;
    }
    Ok(())
}
