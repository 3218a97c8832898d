//! Knows which files belong to a store, and checks before each opening that none of them is a link
//! to another user's file. Commands also use it to recognise a store, so that they don't write
//! their output into one.

use std::fs;
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};

use leasehold_metastorage::store::StoreError;

use crate::links::{check_regular, check_symlink};
use crate::sled::durability::{REVISION_FILE, StoreMarker};
use crate::sled::error::file_error;

/// The directory in which sled keeps very large pages.
pub(crate) const BLOBS: &str = "blobs";

/// Whether sled or the store uses this name in a store's directory.
pub(crate) fn is_own_name(name: &str) -> bool {
    name.starts_with("leasehold.")
        || name.starts_with("snap.")
        || ["db", "conf", BLOBS].contains(&name)
}

/// The files that sled or the store may open, relative to the directory. A link counts as a file.
pub(crate) fn own_files(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name();
        let is_directory = entry.file_type().is_ok_and(|kind| kind.is_dir());
        if is_directory && name == BLOBS {
            for blob in fs::read_dir(entry.path())? {
                files.push(Path::new(BLOBS).join(blob?.file_name()));
            }
        } else if !is_directory && is_own_name(&name.to_string_lossy()) {
            files.push(name.into());
        }
    }
    Ok(files)
}

/// Checks the links to and in a store's directory, which need not exist. sled follows every link,
/// so this must be called before sled opens the directory.
pub(crate) fn check_links(directory: &Path) -> Result<(), StoreError> {
    check_symlink(directory).map_err(|error| file_error("use", directory, error))?;
    let names = match own_files(directory) {
        Err(_) if !directory.exists() => return Ok(()),
        names => names.map_err(|error| file_error("read", directory, error))?,
    };
    for name in names {
        let path = directory.join(&name);
        // Only `db` may be a symbolic link, because only this file is large enough to be worth
        // keeping on another disk.
        let file = if name == Path::new("db") {
            check_symlink(&path).and_then(|()| fs::metadata(&path))
        } else {
            fs::symlink_metadata(&path)
        };
        match file.and_then(|file| check_regular(&path, &file)) {
            // The file has vanished since it was listed. That is no error, because a process that
            // has the store open removes files at any time.
            Err(error) if error.kind() == ErrorKind::NotFound && !path.is_symlink() => {}
            result => result.map_err(|error| file_error("use", &path, error))?,
        }
    }
    Ok(())
}

/// Whether a process has the store in this directory open, or is copying it.
///
/// # Errors
/// If the store's files can't be read, or a link in it is refused.
pub fn is_in_use(directory: &Path) -> Result<bool, StoreError> {
    check_links(directory)?;
    let path = directory.join("db");
    match fs::File::open(&path) {
        Ok(file) => Ok(fs2::FileExt::try_lock_shared(&file).is_err()),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        Err(error) => Err(file_error("open", &path, error)),
    }
}

/// Whether a directory contains a store. The store may be damaged, or may have lost its marker.
pub fn is_store(directory: &Path) -> bool {
    StoreMarker::new(directory).exists() || directory.join(REVISION_FILE).exists()
}

/// Whether a file looks like sled's data file `db`. That file can be a link to a place outside the
/// store's directory, so it is recognised by its content: sled 0.34 starts it with the inverted
/// CRC-32 of the next 16 bytes.
pub fn is_database_file(path: &Path) -> bool {
    let has_header = || -> io::Result<bool> {
        let mut file = fs::File::open(path)?;
        let mut checksum = [0; 4];
        let mut header = [0; 16];
        file.read_exact(&mut checksum)?;
        file.read_exact(&mut header)?;
        Ok(!u32::from_le_bytes(checksum) == crc32fast::hash(&header))
    };
    path.is_file() && has_header().unwrap_or(false)
}
