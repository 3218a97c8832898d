//! Checks of symbolic and hard links, which are made before a file of a store or a data directory
//! is opened. The owner of a directory can put any link there. If root then runs a command on that
//! directory, the link must not make the command read or change the file of another user.
//!
//! These are the rules, of which `sled/directory.rs` applies the last one:
//!
//! * A symbolic link that belongs neither to this user nor to root must have the same owner as its
//!   target.
//! * If a file of the store is a symbolic or a hard link, the linked file must belong to the owner
//!   of the directory.
//! * Among the files of the store, only `db` may be a symbolic link.
//!
//! Owners are compared only on Unix.

use std::fs::{self, File, Metadata, OpenOptions};
use std::io::{self, ErrorKind};
#[cfg(unix)]
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use crate::files::directory_of;
#[cfg(unix)]
use crate::users::{is_own_user, is_same_user};

/// Checks that a path is no symbolic link, or one that may be followed. A link of this user or of
/// root may lead anywhere. A link of another user must lead to something that this other user owns.
/// The rule applies to each further link too.
///
/// # Errors
/// If a link breaks this rule, or can't be followed.
pub fn check_symlink(path: &Path) -> io::Result<()> {
    let Some(link) = fs::symlink_metadata(path).ok().filter(Metadata::is_symlink) else {
        return Ok(());
    };
    // A loop of links is an error here, so the recursion ends.
    let owns_target = match fs::metadata(path) {
        Ok(target) => has_same_owner(&link, &target),
        Err(error) if error.kind() == ErrorKind::NotFound => false,
        Err(error) => return Err(error),
    };
    if !owns_target && !has_trusted_owner(&link) {
        return Err(io::Error::other(
            "it is a link.\nAnother user owns the link, but not its target. Remove the link, or give both\nthe same owner",
        ));
    }
    let mut next = directory_of(path).to_owned();
    for component in fs::read_link(path)?.components() {
        next.push(component);
        check_symlink(&next)?;
    }
    Ok(())
}

/// Opens a regular file without following a symbolic link. A hard link must belong to the owner of
/// its directory. `options` must not truncate, because the file is checked when it is open.
///
/// # Errors
/// If the file can't be opened, or is not such a file.
pub fn open_regular(path: &Path, options: &mut OpenOptions) -> io::Result<File> {
    #[cfg(unix)]
    {
        use std::os::unix::fs::OpenOptionsExt;

        use rustix::fs::OFlags;

        // Without NONBLOCK, opening a named pipe would wait for its other end.
        options.custom_flags((OFlags::NOFOLLOW | OFlags::NONBLOCK).bits().cast_signed());
    }
    let file = options.open(path)?;
    check_regular(path, &file.metadata()?)?;
    Ok(file)
}

/// Checks that `file`, which was found at `path`, is a regular file. If `path` is a link of either
/// kind, the file must belong to the owner of the link's directory.
pub(crate) fn check_regular(path: &Path, file: &Metadata) -> io::Result<()> {
    if file.is_symlink() {
        return Err(io::Error::other(
            "it is a link.\nRemove it, or put the real file there. To keep a store on another disk, link\nits whole directory",
        ));
    }
    if !file.is_file() {
        return Err(io::Error::other(
            "it is no file.\nRemove it, or put the real file there",
        ));
    }
    let is_link = has_several_names(file) || path.is_symlink();
    if is_link && !has_same_owner(file, &fs::metadata(directory_of(path))?) {
        return Err(io::Error::other(
            "it is a link.\nThe linked file does not belong to the owner of this directory. Remove the\nlink, or give both the same owner",
        ));
    }
    Ok(())
}

/// Whether this process may read `path`, which it has found in the content of another file, such as
/// the token file that `instance.json` names. `source` is the metadata of that other file.
///
/// The user who wrote the path could point it at a secret of another user, as with a link. So
/// unless `source` belongs to root or to the user of this process, the permissions of `path` and
/// its parents must show that the owner of `source` could read it too.
#[cfg(unix)]
pub fn may_read_for(source: &Metadata, path: &Path) -> bool {
    const READ: u32 = 0o4;
    const SEARCH: u32 = 0o1;

    let permits = |path: &Path, right: u32| {
        fs::metadata(path).is_ok_and(|file| {
            let shift = if file.gid() == source.gid() { 3 } else { 0 };
            has_same_owner(source, &file) || file.mode() & (right << shift) != 0
        })
    };
    has_trusted_owner(source)
        || fs::canonicalize(path).is_ok_and(|path| {
            permits(&path, READ)
                && path
                    .ancestors()
                    .skip(1)
                    .all(|parent| permits(parent, SEARCH))
        })
}

/// Returns true, because owners are compared only on Unix.
#[cfg(not(unix))]
pub fn may_read_for(_source: &Metadata, _path: &Path) -> bool {
    true
}

#[cfg(unix)]
fn has_same_owner(first: &Metadata, second: &Metadata) -> bool {
    is_same_user(first.uid(), second.uid())
}

/// Whether a file belongs to root or to the user of this process.
#[cfg(unix)]
fn has_trusted_owner(file: &Metadata) -> bool {
    file.uid() == 0 || is_own_user(file.uid())
}

#[cfg(unix)]
fn has_several_names(file: &Metadata) -> bool {
    file.nlink() > 1
}

#[cfg(not(unix))]
fn has_same_owner(_first: &Metadata, _second: &Metadata) -> bool {
    true
}

#[cfg(not(unix))]
fn has_trusted_owner(_file: &Metadata) -> bool {
    true
}

#[cfg(not(unix))]
fn has_several_names(_file: &Metadata) -> bool {
    false
}
