//! Errors and panics of sled as [`StoreError`]s, and [`Health`], which blocks a store after a
//! failed write.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::OnceLock;

use leasehold_metastorage::store::StoreError;

use crate::sled::guarded::SledError;

/// Whether a write has failed. From then on memory and disk may differ and sled may hang, so the
/// store rejects all reads and writes until it is opened again.
#[derive(Debug, Default)]
pub(crate) struct Health(OnceLock<StoreError>);

impl Health {
    /// # Errors
    /// [`StoreError::Full`] or [`StoreError::Unavailable`] after a failed write.
    pub(crate) fn check_write(&self) -> Result<(), StoreError> {
        self.0.get().map_or(Ok(()), |error| Err(error.clone()))
    }

    /// # Errors
    /// [`StoreError::Unavailable`] after a failed write.
    pub(crate) fn check_read(&self) -> Result<(), StoreError> {
        self.check_write().map_err(|error| match error {
            StoreError::Full(message) => StoreError::Unavailable(message),
            error => error,
        })
    }

    /// Records that a write failed with an error of sled. Returns [`StoreError::UnknownOutcome`].
    pub(crate) fn record_error(&self, error: &SledError) -> StoreError {
        match error {
            SledError::Failed(::sled::Error::Io(error)) if is_disk_full(error) => {
                self.record_failure("the disk is full", StoreError::Full)
            }
            error => self.record_failure(&error.to_string(), StoreError::Unavailable),
        }
    }

    /// Records that a write failed. Returns [`StoreError::UnknownOutcome`]. Later writes fail with
    /// the result of `to_error`.
    pub(crate) fn record_failure(
        &self,
        reason: &str,
        to_error: fn(String) -> StoreError,
    ) -> StoreError {
        let message =
            format!("a write failed ({reason}): end this process and open the store again");
        // The first failure is the cause of later ones.
        let _ = self.0.set(to_error(message.clone()));
        StoreError::UnknownOutcome(message)
    }
}

/// Converts an error of sled during a read.
pub(crate) fn read_error(error: SledError) -> StoreError {
    match error {
        SledError::Failed(::sled::Error::Corruption { at: Some(at), .. }) => {
            // The offset is private, but its debug output contains it as the first number.
            let text = format!("{at:?}");
            let digits = text.trim_start_matches(|c: char| !c.is_ascii_digit());
            let offset = digits.split(|c: char| !c.is_ascii_digit()).next();
            StoreError::Damaged(format!(
                "sled found damage at byte {} of its file db",
                offset.unwrap_or_default()
            ))
        }
        SledError::Failed(::sled::Error::Corruption { .. }) => {
            StoreError::Damaged("sled found damage in its files".to_owned())
        }
        SledError::Panicked(_) => StoreError::Damaged(error.to_string()),
        SledError::Failed(_) => StoreError::Unavailable(error.to_string()),
    }
}

/// Converts an error of the file system: "cannot {action} {path}: …".
pub(crate) fn file_error(action: &str, path: &Path, error: &io::Error) -> StoreError {
    let message = format!("cannot {action} {}: {error}", path.display());
    if is_disk_full(error) {
        StoreError::Full(message)
    } else {
        StoreError::Unavailable(message)
    }
}

/// Whether the disk is full or the user's quota is exhausted.
pub(crate) fn is_disk_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded
    )
}
