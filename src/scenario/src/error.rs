//! The errors that parsing and validating a scenario return. Their messages are shown to the user
//! as they are.

use leasehold_metadata::catalog::error::SettingError;
use leasehold_metadata::start::StartError;
use thiserror::Error;

/// Reason why a scenario is invalid. Each message says what to write instead.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ScenarioError {
    /// The scenario file can't be parsed.
    #[error(transparent)]
    File(#[from] FileError),
    /// A setting has the wrong type or range, or does not fit the other settings.
    #[error(transparent)]
    Setting(#[from] SettingError),
    /// An operation is invalid, or does not fit the settings.
    #[error("{0}")]
    Operation(String),
    /// Another part of the simulated world is invalid, such as a name or an expectation.
    #[error("{0}")]
    Invalid(String),
}

impl From<ScenarioError> for StartError {
    fn from(error: ScenarioError) -> Self {
        Self::Setting(SettingError(error.to_string()))
    }
}

/// Why a file can't be parsed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("line {line}: {reason}")]
pub struct FileError {
    /// The line, from 1.
    pub line: usize,
    /// What is wrong.
    pub reason: String,
}
