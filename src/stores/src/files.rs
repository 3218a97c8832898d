//! Creates and replaces files so that a power failure leaves either the old file or the complete
//! new one. A replaced file keeps what the operator has set up for it: its owner, its permissions
//! and any symbolic link to it. The sled store and the commands that write output files use these
//! functions.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};

use tempfile::{NamedTempFile, TempDir};

/// Maximum number of symbolic links that are followed from one path.
const MAX_LINKS: usize = 40;

/// Maximum size of a file for [`read_small_file`], bytes.
const MAX_SMALL_FILE_BYTES: u64 = 4 << 20;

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
#[derive(Debug)]
pub struct AtomicFile {
    temporary: NamedTempFile,
    target: PathBuf,
}

impl AtomicFile {
    /// Creates an empty temporary file in the directory of `path`.
    ///
    /// # Errors
    /// If the file can't be created, or can't get the owner of the one that it is to replace.
    pub fn create(path: &Path, readers: Readers) -> io::Result<Self> {
        let target = follow_links(path)?;
        let is_replacement = target.exists();
        let mut builder = tempfile::Builder::new();
        builder.prefix(".leasehold-").suffix(".part");
        if readers == Readers::All && !is_replacement {
            #[cfg(unix)]
            builder.permissions(std::os::unix::fs::PermissionsExt::from_mode(0o666));
        }
        let temporary = builder.tempfile_in(directory_of(&target))?;
        if is_replacement {
            copy_access(&target, temporary.path())?;
        }
        Ok(Self { temporary, target })
    }

    /// The name of the file until it is complete.
    pub fn temporary_path(&self) -> &Path {
        self.temporary.path()
    }

    /// Syncs the file, gives it its name, and syncs its directory. Returns its size, bytes.
    ///
    /// # Errors
    /// If one of these steps fails. The error is [`ErrorKind::AlreadyExists`] if a file has that
    /// name already and `may_replace` is false.
    pub fn commit(self, may_replace: bool) -> io::Result<u64> {
        let file = self.temporary.as_file();
        file.sync_all()?;
        let size = file.metadata()?.len();
        // Not every file system of Windows can rename an open file.
        let closed = self.temporary.into_temp_path();
        if may_replace {
            closed.persist(&self.target)?;
        } else {
            closed.persist_noclobber(&self.target)?;
        }
        sync_directory(directory_of(&self.target)).map_err(|error| {
            io::Error::other(format!("the file is written, but a power failure may undo that, because its directory can't be synced: {error}"))
        })?;
        Ok(size)
    }
}

impl Write for AtomicFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.temporary.as_file().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.temporary.as_file().flush()
    }
}

/// Creates or replaces a file through an [`AtomicFile`]. A device or a pipe is written to directly.
///
/// # Errors
/// If the file can't be written.
pub fn write_atomically(path: &Path, bytes: &[u8]) -> io::Result<()> {
    if fs::metadata(path).is_ok_and(|existing| !existing.is_file()) {
        return File::options().write(true).open(path)?.write_all(bytes);
    }
    let mut file = AtomicFile::create(path, Readers::All)?;
    file.write_all(bytes)?;
    file.commit(true).map(drop)
}

/// Reads a file that is expected to be small, such as a certificate.
///
/// # Errors
/// If it can't be read, or has more than 4 MiB.
pub fn read_small_file(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?
        .take(MAX_SMALL_FILE_BYTES + 1)
        .read_to_end(&mut bytes)?;
    if bytes.len() as u64 > MAX_SMALL_FILE_BYTES {
        return Err(io::Error::other(format!(
            "it has more than {MAX_SMALL_FILE_BYTES} bytes"
        )));
    }
    Ok(bytes)
}

/// A text that is the same for all paths to a file or a directory, but differs for a copy.
///
/// # Errors
/// If the path leads nowhere.
pub fn file_id(path: &Path) -> io::Result<String> {
    #[cfg(unix)]
    {
        use std::os::unix::fs::MetadataExt;

        fs::metadata(path).map(|file| format!("{}:{}", file.dev(), file.ino()))
    }
    #[cfg(not(unix))]
    {
        fs::canonicalize(path).map(|path| path.display().to_string())
    }
}

/// Creates a temporary directory in `parent`. On Unix, only its owner can enter it.
///
/// # Errors
/// If it can't be created.
pub fn create_private_directory(parent: &Path, prefix: &str) -> io::Result<TempDir> {
    let mut builder = tempfile::Builder::new();
    #[cfg(unix)]
    builder.permissions(std::os::unix::fs::PermissionsExt::from_mode(0o700));
    builder.prefix(prefix).tempdir_in(parent)
}

/// Creates a file that never has a more permissive mode than `model`. Fails if the name exists,
/// even as a link.
pub(crate) fn create_with_mode_of(model: &Path, path: &Path) -> io::Result<File> {
    let mut options = File::options();
    #[cfg(unix)]
    {
        use std::os::unix::fs::{MetadataExt, OpenOptionsExt};

        options.mode(fs::metadata(model).map_or(0o600, |model| model.mode() & 0o777));
    }
    #[cfg(not(unix))]
    let _ = model;
    options.write(true).create_new(true).open(path)
}

/// Gives a new file the owner, group, mode and extended attributes of another one. On Linux these
/// include its access control list.
#[cfg(unix)]
pub(crate) fn copy_access(from: &Path, to: &Path) -> io::Result<()> {
    use std::os::unix::fs::{MetadataExt, fchown};

    use xattr::FileExt;

    let old = fs::metadata(from)?;
    let file = File::open(to)?;
    let new = file.metadata()?;
    // The owner of the directory could have swapped the new file for a link to a file of another
    // user. Changing the owner would then hand that file over.
    let entry = fs::symlink_metadata(to)?;
    if entry.dev() != new.dev() || entry.ino() != new.ino() || (new.is_file() && new.nlink() > 1) {
        return Err(io::Error::other("the new file was replaced by a link"));
    }
    if old.uid() != new.uid() || old.gid() != new.gid() {
        fchown(&file, Some(old.uid()), Some(old.gid())).map_err(|error| {
            let message = format!(
                "a new file can't get the owner {}:{} of the old one: {error}",
                old.uid(),
                old.gid()
            );
            io::Error::new(error.kind(), message)
        })?;
    }
    // Errors are ignored, because some file systems have no attributes, and some attributes can be
    // set only by the system.
    for name in xattr::list_deref(from).into_iter().flatten() {
        if let Ok(Some(value)) = xattr::get_deref(from, &name) {
            let _ = file.set_xattr(&name, &value);
        }
    }
    if old.mode() != new.mode() {
        file.set_permissions(old.permissions())?;
    }
    Ok(())
}

/// Does nothing: on Windows, a new file has the rights that its directory passes on.
#[cfg(not(unix))]
pub(crate) fn copy_access(_from: &Path, _to: &Path) -> io::Result<()> {
    Ok(())
}

/// Gives a new directory and its entries to the owner of its parent, so that root can create a
/// store in the data directory of a service. Errors are ignored, because only root may give files
/// away.
#[cfg(unix)]
pub fn give_to_owner_of_parent(directory: &Path) {
    use std::os::unix::fs::{MetadataExt, lchown};

    let (Ok(parent), Ok(own)) = (
        fs::metadata(directory_of(directory)),
        fs::symlink_metadata(directory),
    ) else {
        return;
    };
    if !own.is_dir() || own.uid() == parent.uid() {
        return;
    }
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    for path in entries
        .map(|entry| entry.path())
        .chain([directory.to_owned()])
    {
        let _ = lchown(path, Some(parent.uid()), Some(parent.gid()));
    }
}

/// Does nothing: on Windows, a new file has the rights that its directory passes on.
#[cfg(not(unix))]
pub fn give_to_owner_of_parent(_directory: &Path) {}

/// Makes the creation and renaming of files in a directory durable, where the system allows that.
///
/// # Errors
/// If the disk fails.
pub fn sync_directory(path: &Path) -> io::Result<()> {
    if !cfg!(unix) {
        return Ok(());
    }
    let result = File::open(path).and_then(|directory| directory.sync_all());
    result.or_else(|error| match error.kind() {
        // A user may be allowed to write to a directory but not to read it, and some file systems
        // sync no directories.
        ErrorKind::PermissionDenied | ErrorKind::InvalidInput | ErrorKind::Unsupported => Ok(()),
        _ => Err(error),
    })
}

/// Directories that this process has created. Those that are still empty are removed on drop.
#[derive(Debug)]
pub struct NewDirectories {
    /// The created directories, from the innermost outwards, which is the order in which they can
    /// be removed.
    paths: Vec<PathBuf>,
}

impl NewDirectories {
    /// Creates a directory and its parents, as far as they are missing, and makes that durable.
    ///
    /// # Errors
    /// If one of them can't be created.
    pub fn create(path: &Path) -> io::Result<Self> {
        let is_missing = |path: &&Path| !path.as_os_str().is_empty() && !path.exists();
        let missing = path.ancestors().take_while(is_missing);
        let directories = Self {
            paths: missing.map(Path::to_owned).collect(),
        };
        fs::create_dir_all(path)?;
        for path in &directories.paths {
            sync_directory(directory_of(path))?;
        }
        Ok(directories)
    }

    /// Whether the directory existed already.
    pub fn existed_before(&self) -> bool {
        self.paths.is_empty()
    }
}

impl Drop for NewDirectories {
    fn drop(&mut self) {
        for path in &self.paths {
            // `remove_dir` fails for a directory that has files, so such a directory stays.
            let _ = fs::remove_dir(path);
        }
    }
}

/// The directory that contains a path. For a bare name it is `.`.
pub fn directory_of(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    }
}

/// A path, its target if it is a symbolic link, the target of that, and so on. A loop of links is
/// cut off.
pub fn link_chain(path: &Path) -> impl Iterator<Item = PathBuf> {
    let target_of = |link: &PathBuf| Some(directory_of(link).join(fs::read_link(link).ok()?));
    std::iter::successors(Some(path.to_owned()), target_of).take(MAX_LINKS)
}

/// The file that a path leads to. Unlike with [`fs::canonicalize`], it need not exist.
fn follow_links(path: &Path) -> io::Result<PathBuf> {
    link_chain(path)
        .find(|path| !path.is_symlink())
        .ok_or_else(|| io::Error::other("too many levels of symbolic links"))
}

/// Whether two paths lead to the same file, or would create the same file.
pub fn is_same_file(first: &Path, second: &Path) -> bool {
    if let (Ok(first), Ok(second)) = (file_id(first), file_id(second)) {
        return first == second;
    }
    let place = |path| {
        let target = follow_links(path).ok()?;
        let directory = fs::canonicalize(directory_of(&target)).ok()?;
        Some(directory.join(target.file_name()?))
    };
    place(first).is_some_and(|first| place(second) == Some(first))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(unix)]
    fn replaced_file_keeps_its_mode_and_the_link_to_it() {
        use std::os::unix::fs::{PermissionsExt, symlink};

        let directory = tempfile::tempdir().unwrap();
        let [file, link] = ["file", "link"].map(|name| directory.path().join(name));
        symlink("file", &link).unwrap();
        write_atomically(&link, b"old").unwrap();
        fs::set_permissions(&file, PermissionsExt::from_mode(0o640)).unwrap();
        write_atomically(&link, b"new").unwrap();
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

    #[test]
    fn new_directories_are_removed_unless_they_have_files() {
        let directory = tempfile::tempdir().unwrap();
        let new = NewDirectories::create(&directory.path().join("a/b/c")).unwrap();
        fs::write(directory.path().join("a/file"), "").unwrap();
        drop(new);
        assert!(directory.path().join("a/file").exists());
        assert!(!directory.path().join("a/b").exists());
    }
}
