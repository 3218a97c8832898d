//! [`ImportError`]: why an import has failed.

use std::fmt::Display;

use leasehold_metastorage::store::StoreError;
use thiserror::Error;

/// Why an import has failed. `place` is the name of the input, with the line of a dump.
#[derive(Debug, Error)]
#[allow(missing_docs)] // Fields have the same meaning in all variants.
pub enum ImportError {
    /// The input can't be read, or is not usable.
    #[error("{place}: {reason}")]
    Input { place: String, reason: String },
    /// A line of a dump is damaged. The others may be valid.
    #[error("{place}: {reason}")]
    DamagedLine { place: String, reason: String },
    /// The store can't be written.
    #[error(transparent)]
    Store(#[from] StoreError),
}

pub(crate) fn input_error(place: String, reason: impl Display) -> ImportError {
    let reason = reason.to_string();
    ImportError::Input { place, reason }
}
