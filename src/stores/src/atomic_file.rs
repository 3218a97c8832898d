//! Creates and replaces files so that a power failure leaves either the old file or the complete
//! new one. A replaced file keeps what the operator has set up for it: its owner, its permissions
//! and any symbolic link to it. The commands write their output files in this way.

use std::fs::File;
use std::io::{self, ErrorKind, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use tempfile::NamedTempFile;

use crate::files::{copy_access, directory_of, follow_links, sync_directory};
use crate::temporary::create_file;

/// Who may read a newly created file. A file that replaces another one keeps the permissions of the
/// old file instead. This has no effect on Windows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Readers {
    /// Only its owner.
    Owner,
    /// All users that the umask allows.
    All,
}

/// A file that gets its name only when it is complete and on disk. It is removed if it is dropped
/// before that.
///
/// If it replaces a file, it gets the owner, group, mode and extended attributes of that one. A
/// symbolic link stays, and its target is replaced.
///
/// A file that is mounted into a container can't be replaced, and its directory may be read-only.
/// The content for such a file is collected in memory, and then written over the old content. That
/// last step is not atomic.
#[derive(Debug)]
pub struct AtomicFile {
    content: Content,
    target: PathBuf,
}

/// Where the content of an [`AtomicFile`] is until it is complete.
#[derive(Debug)]
enum Content {
    Temporary(NamedTempFile),
    Memory { bytes: Vec<u8>, mounted: File },
}

impl AtomicFile {
    /// Begins an empty file that is to get the name `path`.
    ///
    /// # Errors
    /// If the file can't be created, or can't get the owner of the one that it is to replace.
    pub fn create(path: &Path, readers: Readers) -> io::Result<Self> {
        let target = follow_links(path)?;
        let content = if is_mount_point(&target) {
            Content::Memory {
                bytes: Vec::new(),
                mounted: File::options().write(true).open(&target)?,
            }
        } else {
            Content::Temporary(create_temporary(&target, readers)?)
        };
        Ok(Self { content, target })
    }

    /// The name of the file until it is complete, if it has one.
    pub fn temporary_path(&self) -> Option<&Path> {
        match &self.content {
            Content::Temporary(file) => Some(file.path()),
            Content::Memory { .. } => None,
        }
    }

    /// Syncs the file, gives it its name, and syncs its directory. Returns its size, bytes.
    ///
    /// # Errors
    /// If one of these steps fails. The error is [`ErrorKind::AlreadyExists`] if a file has that
    /// name already and `may_replace` is false.
    pub fn commit(self, may_replace: bool) -> io::Result<u64> {
        match self.content {
            Content::Temporary(file) => rename(file, &self.target, may_replace),
            Content::Memory { bytes, mounted } if may_replace => overwrite(&mounted, &bytes),
            Content::Memory { .. } => Err(ErrorKind::AlreadyExists.into()),
        }
    }
}

impl Write for AtomicFile {
    fn write(&mut self, part: &[u8]) -> io::Result<usize> {
        match &mut self.content {
            Content::Temporary(file) => file.as_file().write(part),
            Content::Memory { bytes, .. } => bytes.write(part),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Creates an empty temporary file in the directory of `target`.
fn create_temporary(target: &Path, readers: Readers) -> io::Result<NamedTempFile> {
    let is_replacement = target.exists();
    let mut builder = tempfile::Builder::new();
    if readers == Readers::All && !is_replacement {
        #[cfg(unix)]
        builder.permissions(std::os::unix::fs::PermissionsExt::from_mode(0o666));
    }
    let temporary = create_file(&mut builder, directory_of(target))?;
    if is_replacement {
        copy_access(target, temporary.path())?;
    }
    Ok(temporary)
}

/// Gives a complete temporary file its name, durably. Returns its size, bytes.
fn rename(temporary: NamedTempFile, target: &Path, may_replace: bool) -> io::Result<u64> {
    let file = temporary.as_file();
    file.sync_all()?;
    let size = file.metadata()?.len();
    // The open file holds the lock, but not every file system of Windows can rename an open file.
    let (file, path) = temporary.into_parts();
    let _lock = cfg!(unix).then_some(file);
    if may_replace {
        path.persist(target)?;
    } else {
        path.persist_noclobber(target)?;
    }
    sync_directory(directory_of(target)).map_err(|error| {
        io::Error::other(format!("the file is written, but a power failure may undo that, because its directory can't be synced: {error}"))
    })?;
    Ok(size)
}

/// Replaces the content of a file, durably. Returns its new size, bytes.
fn overwrite(mut file: &File, bytes: &[u8]) -> io::Result<u64> {
    let old_size = file.seek(SeekFrom::End(0))?;
    let size = bytes.len() as u64;
    let (start, end) = bytes.split_at(old_size.min(size) as usize);
    // Write the part that needs new space first, so that a full disk leaves the old content.
    if let Err(error) = file.write_all(end) {
        let _ = file.set_len(old_size);
        return Err(error);
    }
    file.rewind()?;
    file.write_all(start)?;
    file.set_len(size)?;
    file.sync_all()?;
    Ok(size)
}

/// Whether something is mounted on a path. Linux reports that since version 5.8.
#[cfg(target_os = "linux")]
fn is_mount_point(path: &Path) -> bool {
    use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};

    statx(CWD, path, AtFlags::empty(), StatxFlags::empty())
        .is_ok_and(|file| file.stx_attributes.contains(StatxAttributes::MOUNT_ROOT))
}

/// Returns false: other systems don't mount single files.
#[cfg(not(target_os = "linux"))]
fn is_mount_point(_path: &Path) -> bool {
    false
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn overwritten_file_has_exactly_the_new_content() {
        let file = NamedTempFile::new().unwrap();
        for content in ["first", "a longer one", "short", ""] {
            let size = overwrite(file.as_file(), content.as_bytes()).unwrap();
            assert_eq!(size, content.len() as u64);
            assert_eq!(fs::read_to_string(&file).unwrap(), content);
        }
    }

    #[test]
    #[cfg(unix)]
    fn replaced_file_keeps_its_mode_and_the_link_to_it() {
        use std::os::unix::fs::{PermissionsExt, symlink};

        let directory = tempfile::tempdir().unwrap();
        let [file, link] = ["file", "link"].map(|name| directory.path().join(name));
        symlink("file", &link).unwrap();
        let write = |bytes| {
            let mut file = AtomicFile::create(&link, Readers::All).unwrap();
            file.write_all(bytes).unwrap();
            file.commit(true).unwrap();
        };
        write(b"old");
        fs::set_permissions(&file, PermissionsExt::from_mode(0o640)).unwrap();
        write(b"new");
        assert!(link.is_symlink());
        assert_eq!(fs::read(&file).unwrap(), b"new");
        assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o640);
    }

    #[test]
    fn file_that_appears_meanwhile_is_replaced_only_if_that_is_allowed() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        let file = AtomicFile::create(&path, Readers::Owner).unwrap();
        fs::write(&path, "other").unwrap();
        assert_eq!(
            file.commit(false).unwrap_err().kind(),
            ErrorKind::AlreadyExists
        );
        assert_eq!(fs::read(&path).unwrap(), b"other");
        assert_eq!(fs::read_dir(&directory).unwrap().count(), 1);
    }
}
