//! Arguments for the commands that a report suggests.

use std::path::Path;

/// The directory that commands use without `--data`.
pub(crate) const DEFAULT_DATA: &str = "leasehold-data";

/// The flag that selects a data directory, after a space. It is empty for the default directory.
pub(crate) fn data_flag(data: &Path) -> String {
    if data == Path::new(DEFAULT_DATA) {
        String::new()
    } else {
        flag("data", &data.to_string_lossy())
    }
}

/// A flag and its value for a shell command, after a space.
pub(crate) fn flag(name: &str, value: &str) -> String {
    // As an argument of its own, such a value would be taken for another flag.
    let separator = if value.starts_with('-') { '=' } else { ' ' };
    format!(" --{name}{separator}{}", quoted(value))
}

/// An argument for a shell command. It is in quotes if it has special characters.
pub(crate) fn quoted(argument: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./:,".contains(c);
    if argument.chars().all(is_plain) {
        argument.to_owned()
    } else {
        format!("'{}'", argument.replace('\'', r"'\''"))
    }
}
