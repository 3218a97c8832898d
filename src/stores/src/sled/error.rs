//! Errors and panics of sled as [`StoreError`]s, and [`Health`], which blocks a store after a
//! failed write.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::OnceLock;

use leasehold_metastorage::store::{Reason, ReasonKind, StoreError};

use crate::sled::guarded::SledError;

/// What to do if sled's file is damaged, but the store still opens. A backup reads only the current
/// values.
pub const REPAIR_ADVICE: &str = "To repair the store, copy its current values into a new directory:\n  \
    leasehold backup --data DIR FILE\n  \
    leasehold restore FILE --data NEW_DIR\n\
    This drops the history. If the backup fails, restore an earlier backup.";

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
            StoreError::Full(reason) => StoreError::Unavailable(reason),
            error => error,
        })
    }

    /// Records that a write failed with an error of sled. Returns [`StoreError::UnknownOutcome`].
    pub(crate) fn record_error(&self, error: SledError) -> StoreError {
        match error {
            SledError::Failed(::sled::Error::Io(error)) if is_disk_full(&error) => {
                let reason = Reason::new(ReasonKind::Space, "the disk is full");
                self.record_failure(reason.with_source(error), StoreError::Full)
            }
            // sled's file is damaged. The message must not advise opening the store again, as
            // `record_failure` does, because the same write would meet the same damage.
            error @ (SledError::Failed(::sled::Error::Corruption { .. })
            | SledError::Panicked(_)) => self.block(reason_of(error), StoreError::Unavailable),
            error => self.record_failure(reason_of(error), StoreError::Unavailable),
        }
    }

    /// Records that a write failed. Returns [`StoreError::UnknownOutcome`]. Later writes fail with
    /// the result of `to_error`.
    pub(crate) fn record_failure(
        &self,
        reason: Reason,
        to_error: fn(Reason) -> StoreError,
    ) -> StoreError {
        let message =
            format!("a write failed ({reason}): end this process and open the store again");
        self.block(reason.with_message(message), to_error)
    }

    fn block(&self, reason: Reason, to_error: fn(Reason) -> StoreError) -> StoreError {
        // Only the first failure is kept, because it is the cause of later ones.
        let _ = self.0.set(to_error(reason.clone()));
        StoreError::UnknownOutcome(reason)
    }
}

/// Converts an error of sled during a read.
pub(crate) fn read_error(error: SledError) -> StoreError {
    match &error {
        SledError::Failed(::sled::Error::Corruption { .. }) | SledError::Panicked(_) => {
            StoreError::Damaged(reason_of(error))
        }
        SledError::Failed(_) => StoreError::Unavailable(reason_of(error)),
    }
}

/// Describes an error of sled. If the error means that its files are damaged, the reason includes
/// the [`REPAIR_ADVICE`].
fn reason_of(error: SledError) -> Reason {
    let message = error.to_string();
    match error {
        SledError::Failed(::sled::Error::Io(error)) => {
            Reason::new(ReasonKind::Io, message).with_source(error)
        }
        SledError::Failed(error @ ::sled::Error::Corruption { .. }) => {
            Reason::new(ReasonKind::Backend, describe_corruption(&error))
                .with_advice(REPAIR_ADVICE)
                .with_source(error)
        }
        SledError::Failed(error) => Reason::new(ReasonKind::Backend, message).with_source(error),
        SledError::Panicked(_) => {
            Reason::new(ReasonKind::Panic, message).with_advice(REPAIR_ADVICE)
        }
    }
}

/// A message about damage in sled's file, with the byte offset if sled's error contains one.
pub(crate) fn describe_corruption(error: &::sled::Error) -> String {
    let ::sled::Error::Corruption { at: Some(at), .. } = error else {
        return "sled found damage in its files".to_owned();
    };
    // The offset is private, but its debug output contains it as the first number.
    let text = format!("{at:?}");
    let digits = text.trim_start_matches(|c: char| !c.is_ascii_digit());
    let offset = digits.split(|c: char| !c.is_ascii_digit()).next();
    format!(
        "sled found damage at byte {} of its file db",
        offset.unwrap_or_default()
    )
}

/// Converts an error of the file system: "cannot {action} {path}: …".
pub(crate) fn file_error(action: &str, path: &Path, error: io::Error) -> StoreError {
    let message = format!("cannot {action} {}: {error}", path.display());
    if is_disk_full(&error) {
        StoreError::Full(Reason::new(ReasonKind::Space, message).with_source(error))
    } else {
        StoreError::Unavailable(Reason::new(ReasonKind::Io, message).with_source(error))
    }
}

/// Whether the disk is full or the user's quota is exhausted.
pub(crate) fn is_disk_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded
    )
}
