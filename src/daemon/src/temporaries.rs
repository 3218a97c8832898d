//! [`Temporaries`]: the files that this process must remove if a signal ends it, because no
//! destructor runs then.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// How often [`Temporaries::remove_all`] tries to remove a temporary directory. An attempt can fail
/// because another thread is still creating files in it.
const MAX_REMOVE_ATTEMPTS: u32 = 10;

/// A temporary file or directory, which may be gone already.
struct Temporary {
    path: PathBuf,
    /// The parent of `path`, if it is to be removed too when it is empty.
    parent: Option<PathBuf>,
}

/// The files and directories that a signal removes before it ends the process.
pub struct Temporaries(MutexGuard<'static, Vec<Temporary>>);

impl Temporaries {
    /// Locks the list. A signal has to wait for the lock, so a path that is created and added
    /// meanwhile can't be left behind.
    pub fn lock() -> Self {
        static LIST: Mutex<Vec<Temporary>> = Mutex::new(Vec::new());
        Self(LIST.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// From now on, a signal removes this file or directory, and then `parent` if that is empty.
    pub fn add(&mut self, path: &Path, parent: Option<&Path>) {
        self.0.push(Temporary {
            path: path.to_owned(),
            parent: parent.map(Path::to_owned),
        });
    }

    /// Removes the paths. Returns whether any of them still existed.
    pub fn remove_all(&self) -> bool {
        let mut has_removed = false;
        for Temporary { path, parent } in self.0.iter() {
            if path.exists() {
                let remove = || fs::remove_dir_all(path).or_else(|_| fs::remove_file(path));
                let _ = (0..MAX_REMOVE_ATTEMPTS).find(|_| remove().is_ok());
                has_removed = true;
            }
            let _ = parent.as_ref().map(fs::remove_dir);
        }
        has_removed
    }
}
