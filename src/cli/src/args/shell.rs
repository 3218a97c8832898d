//! Arguments for the commands that a report suggests.

/// A flag and its value for a shell command, after a space.
pub(crate) fn flag(name: &str, value: &str) -> String {
    format!(" --{name} {}", quoted(value))
}

/// An argument for a shell command. It is in quotes if it has special characters.
pub(crate) fn quoted(argument: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./".contains(c);
    if argument.chars().all(is_plain) {
        argument.to_owned()
    } else {
        format!("'{}'", argument.replace('\'', r"'\''"))
    }
}
