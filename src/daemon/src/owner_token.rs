//! The admin token that a driver creates for its own user, as Jupyter does.
//!
//! At each start, the driver writes two files that only its user can read. `ADDRESS.token` has a
//! new token. `ADDRESS.html` leads a browser to the dashboard with that token. The driver prints
//! only their paths, because a URL with the token would end up in logs, and in the command line of
//! the browser, which all users can see.
//!
//! The files are in the user's state directory, and are named after the address of the driver. So a
//! command with `--url` finds the token from any directory, and for any store. The driver holds a
//! lock on the page, which tells its files from those that a killed driver has left.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, Write};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use leasehold_embed::bearer::{BearerTokens, random_token};
use leasehold_embed::http_client::ServerUrl;
use leasehold_embed::sockets::host_name;
use leasehold_stores::files::file_id;
use leasehold_stores::temporary::TemporaryDirectory;
use maud::{DOCTYPE, html};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use tempfile::NamedTempFile;

/// An admin token that a driver has created, in a file that only its user can read.
#[derive(Clone, Debug)]
pub struct OwnerToken {
    /// The absolute path of the file.
    pub file: PathBuf,
    /// The present contents of the file.
    pub tokens: BearerTokens,
}

/// The token file and the page of a running driver. They are removed on drop.
pub struct OwnerFiles {
    token: PathBuf,
    page: PathBuf,
    /// The [`file_id`] of the page.
    page_id: String,
    _locked_page: File,
    /// The directory of the files, if it was created only for them.
    temporary: Option<TemporaryDirectory>,
}

impl OwnerFiles {
    /// Creates the files for the driver that listens at `url`. A service often has no home
    /// directory, so the next choices are the data directory and a temporary directory.
    pub fn create(url: &str, data: Option<&Path>) -> io::Result<(Self, OwnerToken)> {
        let server: ServerUrl = url.parse().map_err(io::Error::other)?;
        let address = server.socket_address();
        let files = address
            .ok_or_else(|| io::ErrorKind::InvalidInput.into())
            .and_then(|address| Self::create_in_state_directory(address, url))
            .or_else(|error| Self::create_in(data.ok_or(error)?, "admin", url))
            .or_else(|_| Self::create_in_temporary_directory(url))?;
        let token = OwnerToken {
            tokens: BearerTokens::load(&files.token).map_err(io::Error::other)?,
            file: files.token.clone(),
        };
        Ok((files, token))
    }

    fn create_in_state_directory(address: SocketAddr, url: &str) -> io::Result<Self> {
        let directory = state_directory()?;
        let mut builder = DirBuilder::new();
        #[cfg(unix)]
        std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
        builder.recursive(true).create(&directory)?;
        Self::create_in(&directory, &file_stem(address), url)
    }

    fn create_in_temporary_directory(url: &str) -> io::Result<Self> {
        let directory = TemporaryDirectory::create("leasehold-")?;
        let mut files = Self::create_in(directory.path(), "admin", url)?;
        files.temporary = Some(directory);
        Ok(files)
    }

    fn create_in(directory: &Path, stem: &str, url: &str) -> io::Result<Self> {
        let directory = std::path::absolute(directory)?;
        let (token, page) = paths(&directory, stem);
        let secret = random_token()?;
        // A temporary file is private from its creation on. Renaming it replaces an old file or a
        // link, instead of writing through it.
        let write = |path: &Path, text: String| -> io::Result<File> {
            let mut file = NamedTempFile::new_in(&directory)?;
            file.write_all(text.as_bytes())?;
            Ok(file.persist(path)?)
        };
        write(&token, format!("{secret}\n"))?;
        let locked_page = write(&page, redirecting_page(&format!("{url}/#token={secret}")))?;
        locked_page.lock_shared()?;
        Ok(Self {
            token,
            page_id: file_id(&page)?,
            page,
            _locked_page: locked_page,
            temporary: None,
        })
    }

    /// The lines that tell the user where the files are.
    pub fn describe(&self) -> String {
        const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
            .remove(b'/')
            .remove(b':')
            .remove(b'-')
            .remove(b'.')
            .remove(b'_');
        let page = self.page.to_string_lossy();
        let page = page.replace(std::path::MAIN_SEPARATOR, "/");
        format!(
            "the admin token is in\n  {}\nto open the dashboard with it, follow this link:\n  file:///{}",
            self.token.display(),
            utf8_percent_encode(page.trim_start_matches('/'), ESCAPED)
        )
    }
}

impl Drop for OwnerFiles {
    fn drop(&mut self) {
        // The port is free by now, so the next driver may have replaced the files with its own.
        if file_id(&self.page).is_ok_and(|id| id == self.page_id) {
            let _ = fs::remove_file(&self.token);
            let _ = fs::remove_file(&self.page);
        }
    }
}

/// The token of the running driver of this user that listens at `address`, if it has created one.
pub(crate) fn find(address: SocketAddr) -> Option<BearerTokens> {
    let (token, page) = paths(&state_directory().ok()?, &file_stem(address));
    let lock = File::open(page).ok()?.try_lock();
    if matches!(lock, Err(TryLockError::WouldBlock)) {
        BearerTokens::load(token).ok()
    } else {
        None
    }
}

/// The paths of the token file and of the page.
fn paths(directory: &Path, stem: &str) -> (PathBuf, PathBuf) {
    let path = |extension| directory.join(format!("{stem}.{extension}"));
    (path("token"), path("html"))
}

/// A file name for an address, such as `127.0.0.1-7117`. Windows allows no colons.
fn file_stem(address: SocketAddr) -> String {
    format!("{}-{}", address.ip(), address.port()).replace(':', "_")
}

fn redirecting_page(url: &str) -> String {
    let page = html! {
        (DOCTYPE)
        meta charset="utf-8";
        title { "leasehold" }
        meta http-equiv="refresh" content={ "0; url=" (url) };
        a href=(url) { "Open the dashboard" }
    };
    page.into_string()
}

/// The directory for the files, which may not exist yet. Its name has that of this machine, because
/// machines can share a home directory.
fn state_directory() -> io::Result<PathBuf> {
    let base = std::env::var_os("XDG_STATE_HOME")
        .map(PathBuf::from)
        .filter(|path| path.is_absolute())
        .or_else(|| Some(std::env::home_dir()?.join(".local/state")));
    let base = base.ok_or(io::ErrorKind::NotFound)?;
    let directory = base.join("leasehold").join(host_name());
    if is_writable_by_others(&directory) {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    Ok(directory)
}

/// Whether another user could put a token of their own into `directory`. That is the case after
/// `sudo` with the `HOME` of the calling user, for example.
#[cfg(unix)]
fn is_writable_by_others(directory: &Path) -> bool {
    use std::os::unix::fs::MetadataExt;

    use leasehold_stores::users::is_own_user;

    const WRITE_FOR_ALL: u32 = 0o002;
    /// In a directory with this bit, such as `/tmp`, only the owner of an entry can replace it.
    const STICKY: u32 = 0o1000;

    let mut existing = directory.ancestors().flat_map(fs::metadata);
    existing.any(|parent| {
        (parent.uid() != 0 && !is_own_user(parent.uid()))
            || parent.mode() & (WRITE_FOR_ALL | STICKY) == WRITE_FOR_ALL
    })
}

/// Returns false: on Windows, only its user can write to a home directory.
#[cfg(not(unix))]
fn is_writable_by_others(_directory: &Path) -> bool {
    false
}
