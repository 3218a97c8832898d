//! The errors of settings and of stored cluster records.

use semver::Version;
use thiserror::Error;

use crate::release::this_release;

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

/// Why this release can't use a stored cluster record.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum UnreadableRecord {
    /// The checksum is missing or wrong.
    #[error(
        "the cluster record (key cluster/identity) is damaged: a running driver repairs it. Without one, use `leasehold restore` or `leasehold init --cluster-id`"
    )]
    Damaged,
    /// The record says that only this release and later ones may use the store.
    #[error("the store needs leasehold {0} or newer, but this is {own}", own = this_release())]
    Needs(Version),
    /// The checksum is right, but the content is not understood, for this reason.
    #[error("the cluster record needs a newer release than leasehold {own} ({0})", own = this_release())]
    Unknown(String),
}

impl From<InvalidRecord> for UnreadableRecord {
    fn from(error: InvalidRecord) -> Self {
        Self::Unknown(error.0)
    }
}

/// Rewrites a message of serde about a setting, without serde's terms and Rust's types. Other
/// messages stay as they are.
pub fn plain_message(message: &str) -> String {
    if let Some(name) = message.strip_prefix("missing field ") {
        return format!("{name} is missing");
    }
    let parts = message.split_once(", expected ");
    let Some((problem, expected)) = parts else {
        return message.to_owned();
    };
    let names = || {
        let names: Vec<_> = expected.split('`').skip(1).step_by(2).collect();
        format!("`{}`", names.join("`, `"))
    };
    if let Some(name) = problem.strip_prefix("unknown variant ") {
        return format!("{name} is not one of {}", names());
    }
    if let Some(name) = problem.strip_prefix("unknown field ") {
        return format!("there is no setting {name}; the settings are {}", names());
    }
    let found = problem.strip_prefix("invalid type: ");
    let Some(found) = found.or(problem.strip_prefix("invalid value: ")) else {
        return message.to_owned();
    };
    let value = found.find(['`', '"']).map(|start| &found[start..]);
    format!(
        "expected {}, got {}",
        plain_type(expected),
        value.unwrap_or(plain_type(found))
    )
}

/// What a user calls the type that has this name in serde's messages.
fn plain_type(name: &str) -> &str {
    match name {
        "u8" => "a whole number from 0 to 255",
        "u16" => "a whole number from 0 to 65535",
        "u32" => "a whole number from 0 to 4294967295",
        "u64" | "usize" => "a whole number from 0",
        "i32" => "a whole number from -2147483648 to 2147483647",
        "i64" => "a whole number",
        "f64" => "a number",
        "a boolean" => "true or false",
        "string or map" => "a name in quotes",
        "sequence" | "a sequence" => "a list",
        "map" | "a map" => "a table",
        _ if name.starts_with("struct ") => "a table",
        _ => name,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;
    use crate::catalog::settings::Layout;

    #[test]
    fn messages_of_serde_lose_its_terms() {
        let plain = |error: serde_json::Error| plain_message(&error.to_string());
        assert_eq!(
            plain(from_value::<Layout>(json!("mid")).unwrap_err()),
            "`mid` is not one of `full`, `delta`"
        );
        assert_eq!(
            plain(from_value::<u8>(json!(-1)).unwrap_err()),
            "expected a whole number from 0 to 255, got `-1`"
        );
        assert_eq!(
            plain(from_value::<bool>(json!([])).unwrap_err()),
            "expected true or false, got a list"
        );
    }
}
