//! The errors of settings and of stored cluster records.

use thiserror::Error;

/// Why the value of a setting is invalid. The message says what to write instead.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("{0}")]
pub struct SettingError(pub String);

/// Why bytes are not a cluster record that a driver can follow.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("{0}")]
pub struct InvalidRecord(pub String);

impl From<SettingError> for InvalidRecord {
    fn from(error: SettingError) -> Self {
        Self(error.0)
    }
}
