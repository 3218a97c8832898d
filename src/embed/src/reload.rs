//! Keeps tokens and certificates up to date while a process runs, so that an operator can replace
//! them without a restart. A `Reloaded` value is parsed from some files, and a thread parses them
//! again whenever they change. The caller decides which value is in use if the new contents are
//! invalid.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock};
use std::thread;
use std::time::Duration;

use leasehold_text::encoding::read_text;
use thiserror::Error;
use tracing::{info, warn};

/// Time between two reads of the files.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Changed contents are used after this many reads even if they keep changing. Otherwise a program
/// that rewrites a file all the time would keep a removed token valid.
const MAX_UNSTABLE_READS: u32 = 4;

/// Maximum size of a file. A system's list of all public authorities has about 200 kB.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// A file with tokens or certificates is missing or invalid.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("{}: {reason}", path.display())]
pub struct CredentialsError {
    /// The file.
    pub path: PathBuf,
    /// What is wrong. It has no part of the file's contents.
    pub reason: String,
}

impl CredentialsError {
    pub(crate) fn new(path: &Path, reason: impl ToString) -> Self {
        Self {
            path: path.to_owned(),
            reason: reason.to_string(),
        }
    }
}

/// The contents of some files, in the order of their paths.
type Contents = Vec<Result<Vec<u8>, CredentialsError>>;

/// The value that was last parsed from some files, and how often it has been replaced.
/// Clones share both.
#[derive(Clone, Debug)]
pub(crate) struct Reloaded<T>(Arc<RwLock<(T, u64)>>);

impl<T: Clone + Send + Sync + 'static> Reloaded<T> {
    /// A value that comes from no file, and never changes.
    pub(crate) fn fixed(value: T) -> Self {
        Self(Arc::new(RwLock::new((value, 0))))
    }

    /// Reads the files, and then polls them until all clones are dropped. That has its own thread,
    /// so a file system that hangs delays no request. `on_poll` gets the value in use at each poll.
    ///
    /// If a file becomes unreadable or invalid, `on_invalid` gets the error, the contents of all
    /// files and the value in use. An unreadable file counts as empty. `on_invalid` must log a
    /// warning, and returns the new value.
    #[allow(clippy::disallowed_methods, reason = "files change in real time")]
    pub(crate) fn load(
        paths: Vec<PathBuf>,
        parse: impl Fn(&[Vec<u8>]) -> Result<T, CredentialsError> + Send + 'static,
        on_invalid: impl Fn(CredentialsError, &[Vec<u8>], T) -> T + Send + 'static,
        mut on_poll: impl FnMut(&T) + Send + 'static,
    ) -> Result<Self, CredentialsError> {
        let parse = move |contents: &Contents| {
            parse(&contents.iter().cloned().collect::<Result<Vec<_>, _>>()?)
        };
        let contents: Contents = paths.iter().map(|path| read(path)).collect();
        let value = Self::fixed(parse(&contents)?);
        let shared = Arc::downgrade(&value.0);
        let mut changes = ChangeDetector::new(contents);
        // If a path is a pipe, it can be read only once, so the value is never reloaded.
        let are_files = paths.iter().all(|path| path.is_file());
        let poll = move || {
            while let Some(value) = shared.upgrade().map(Self) {
                on_poll(&value.get());
                thread::sleep(POLL_INTERVAL);
                if are_files && let Some(contents) = changes.observe(read_again(&paths)) {
                    match parse(&contents) {
                        Ok(new) => {
                            value.set(new);
                            info!(files = ?paths, "changed credentials are in use");
                        }
                        Err(error) => {
                            let readable = contents.into_iter().map(Result::unwrap_or_default);
                            value.set(on_invalid(error, &Vec::from_iter(readable), value.get()));
                        }
                    }
                }
            }
        };
        if let Err(error) = thread::Builder::new().name("reload".to_owned()).spawn(poll) {
            warn!("can't start a thread, so changed credentials need a restart: {error}");
        }
        Ok(value)
    }

    fn set(&self, value: T) {
        let mut current = self.0.write().unwrap_or_else(PoisonError::into_inner);
        *current = (value, current.1 + 1);
    }

    pub(crate) fn get(&self) -> T {
        self.0
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .0
            .clone()
    }

    #[cfg(feature = "tls")]
    pub(crate) fn reloads(&self) -> u64 {
        self.0.read().unwrap_or_else(PoisonError::into_inner).1
    }
}

fn read(path: &Path) -> Result<Vec<u8>, CredentialsError> {
    let text = File::open(path).and_then(|file| read_text(file, MAX_FILE_BYTES));
    text.map(String::into_bytes)
        .map_err(|error| CredentialsError::new(path, error))
}

/// Reads paths that were regular files at the start. If one has become a named pipe, opening it
/// would block, and no later change would be noticed.
fn read_again(paths: &[PathBuf]) -> Contents {
    let read = |path: &PathBuf| {
        if path.exists() && !path.is_file() {
            return Err(CredentialsError::new(path, "it is no longer a file"));
        }
        read(path)
    };
    paths.iter().map(read).collect()
}

/// Reports changed contents when two successive reads agree. A single read could catch a file
/// that is half written, and the first half alone can look valid.
struct ChangeDetector {
    last_read: Contents,
    reported: Contents,
    /// The number of successive reads that have differed from `reported`.
    changed_reads: u32,
}

impl ChangeDetector {
    fn new(contents: Contents) -> Self {
        Self {
            last_read: contents.clone(),
            reported: contents,
            changed_reads: 0,
        }
    }

    fn observe(&mut self, contents: Contents) -> Option<Contents> {
        let previous = std::mem::replace(&mut self.last_read, contents);
        if self.last_read == self.reported {
            self.changed_reads = 0;
            return None;
        }
        self.changed_reads += 1;
        if previous != self.last_read && self.changed_reads < MAX_UNSTABLE_READS {
            return None;
        }
        self.changed_reads = 0;
        self.reported.clone_from(&self.last_read);
        Some(self.reported.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_and_certificates_are_read_without_a_byte_order_mark() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "\u{feff}secret").unwrap();
        assert_eq!(read(file.path()).unwrap(), b"secret");
    }

    #[test]
    fn only_stable_contents_are_reported_and_only_once() {
        let contents = |text: &str| vec![Ok(text.into())];
        let mut changes = ChangeDetector::new(contents("old"));
        let reads = ["old", "", "old", "old", "ne", "new", "new", "new"];
        let reported = reads
            .iter()
            .filter_map(|text| changes.observe(contents(text)));
        assert_eq!(reported.collect::<Vec<_>>(), [contents("new")]);
    }

    #[test]
    fn contents_that_keep_changing_are_reported() {
        let contents = |number: u8| vec![Ok(vec![number])];
        let mut changes = ChangeDetector::new(contents(0));
        let reported = (1..=9).filter_map(|number| changes.observe(contents(number)));
        assert_eq!(reported.collect::<Vec<_>>(), [4, 8].map(contents));
    }
}
