//! Errors and panics of sled as [`StoreError`]s, and [`Health`], which blocks a store after a
//! failed write.

use std::any::Any;
use std::cell::Cell;
use std::io::{self, ErrorKind};
use std::panic::{self, AssertUnwindSafe};
use std::path::Path;
use std::sync::{Once, OnceLock};

use leasehold_metastorage::store::StoreError;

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
    pub(crate) fn record_error(&self, error: &::sled::Error) -> StoreError {
        match error {
            ::sled::Error::Io(error) if is_disk_full(error) => {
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
pub(crate) fn read_error(error: ::sled::Error) -> StoreError {
    match error {
        ::sled::Error::Corruption { at: Some(at), .. } => {
            // The offset is private, but its debug output contains it as the first number.
            let text = format!("{at:?}");
            let digits = text.trim_start_matches(|c: char| !c.is_ascii_digit());
            let offset = digits.split(|c: char| !c.is_ascii_digit()).next();
            StoreError::Damaged(format!(
                "sled found damage at byte {} of its file db",
                offset.unwrap_or_default()
            ))
        }
        ::sled::Error::Corruption { .. } => {
            StoreError::Damaged("sled found damage in its files".to_owned())
        }
        _ => StoreError::Unavailable(error.to_string()),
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

/// Runs code that calls sled, and converts a panic into [`StoreError::Damaged`]: sled 0.34 panics
/// on some kinds of damage.
pub(crate) fn catch_panic<T>(
    work: impl FnOnce() -> Result<T, StoreError>,
) -> Result<T, StoreError> {
    catch_panic_message(work).unwrap_or_else(|message| Err(StoreError::Damaged(message)))
}

/// Runs code that calls sled. If it panics, returns the message as `Err`.
///
/// The data that `work` uses need not be unwind-safe: reads change nothing, and after a failed
/// write the store rejects all requests.
pub(crate) fn catch_panic_message<T>(work: impl FnOnce() -> T) -> Result<T, String> {
    thread_local! {
        static IS_CATCHING: Cell<bool> = const { Cell::new(false) };
    }
    static SET_HOOK: Once = Once::new();

    // Without this the default hook would print a stack trace before the error is reported.
    SET_HOOK.call_once(|| {
        let default_hook = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            if !IS_CATCHING.get() {
                default_hook(panic);
            }
        }));
    });
    let was_catching = IS_CATCHING.replace(true);
    let result = panic::catch_unwind(AssertUnwindSafe(work));
    IS_CATCHING.set(was_catching);
    result.map_err(|panic| panic_message(&*panic))
}

fn panic_message(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
    format!(
        "sled failed to read its files: {}",
        text.unwrap_or("no reason given").trim()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn panic_becomes_an_error_with_its_message() {
        let result = catch_panic::<()>(|| panic!("no page {}", 7));
        let error = result.expect_err("it panics").to_string();
        assert!(error.contains("no page 7"), "{error}");
        assert_eq!(catch_panic(|| Ok(1)), Ok(1));
    }
}
