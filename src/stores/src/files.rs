//! Operations on files and directories that the sled store and the commands share: durable
//! creation, owners and permissions, and symbolic links.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use leasehold_text::encoding::read_text;

/// Maximum number of symbolic links that are followed from one path.
const MAX_LINKS: usize = 40;

/// Maximum size of a file for [`read_small_file`], bytes.
const MAX_SMALL_FILE_BYTES: u64 = 4 << 20;

/// Reads a text file that is expected to be small, such as a certificate.
///
/// # Errors
/// If it can't be read, is not text, or has more than 4 MiB.
pub fn read_small_file(path: &Path) -> io::Result<String> {
    read_text(File::open(path)?, MAX_SMALL_FILE_BYTES)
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

/// Whether a file system has an entry with this name in the root of a new volume. A directory with
/// only such entries counts as empty.
pub fn is_part_of_empty_volume(name: &str) -> bool {
    ["lost+found", ".snapshot", ".zfs"].contains(&name)
}

/// Removes a file. A missing one is no error.
pub(crate) fn remove_if_exists(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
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
pub(crate) fn follow_links(path: &Path) -> io::Result<PathBuf> {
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
    fn new_directories_are_removed_unless_they_have_files() {
        let directory = tempfile::tempdir().unwrap();
        let new = NewDirectories::create(&directory.path().join("a/b/c")).unwrap();
        fs::write(directory.path().join("a/file"), "").unwrap();
        drop(new);
        assert!(directory.path().join("a/file").exists());
        assert!(!directory.path().join("a/b").exists());
    }
}
