//! Builds the command lines that reports suggest to the user, such as the command that replays a
//! seed. Values are quoted and long lines are wrapped, so that the user can paste the text into a
//! shell.

use std::path::Path;

/// The directory that commands use without `--data`.
pub(crate) const DEFAULT_DATA: &str = "leasehold-data";

/// Formats ` --data DIR` for a suggested command, with a leading space. Returns an empty text for
/// the default directory.
pub(crate) fn data_flag(data: &Path) -> String {
    if data == Path::new(DEFAULT_DATA) {
        String::new()
    } else {
        flag("data", &data.to_string_lossy())
    }
}

/// Formats ` --name value` for a suggested command, with a leading space, so that the result can be
/// appended.
pub(crate) fn flag(name: &str, value: &str) -> String {
    // A value that begins with `-` needs the `=`, because it would otherwise be taken for another
    // flag.
    let separator = if value.starts_with('-') { '=' } else { ' ' };
    format!(" --{name}{separator}{}", quoted(value))
}

/// An argument for a shell command. It is in quotes if it has special characters.
pub(crate) fn quoted(argument: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./:,".contains(c);
    if !argument.is_empty() && argument.chars().all(is_plain) {
        argument.to_owned()
    } else {
        format!("'{}'", argument.replace('\'', r"'\''"))
    }
}

/// A command in lines of at most 80 columns that a shell joins again. A line breaks only before a
/// flag, and never within quotes.
pub(crate) fn wrapped_command(command: &str) -> String {
    /// 80 columns, minus the space and the backslash that continue a line.
    const MAX_WIDTH: usize = 78;
    let mut lines = vec![String::new()];
    for part in split_before_flags(command) {
        match lines.last_mut() {
            Some(line) if line.is_empty() || line.len() + part.len() <= MAX_WIDTH => {
                line.push_str(part);
            }
            _ => lines.push(part.trim_start().to_owned()),
        }
    }
    lines.join(" \\\n")
}

/// Splits a command of [`quoted`] arguments before the space that precedes each flag.
fn split_before_flags(command: &str) -> Vec<&str> {
    let mut parts = Vec::new();
    let mut start = 0;
    let mut is_quoted = false;
    for (index, character) in command.char_indices() {
        let (before, rest) = command.split_at(index);
        if character == '\'' {
            is_quoted = !is_quoted && !before.ends_with('\\');
        } else if !is_quoted && rest.starts_with(" --") {
            parts.push(&command[start..index]);
            start = index;
        }
    }
    parts.push(&command[start..]);
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_breaks_only_between_flags() {
        let flags = [
            flag("data", "it's --not a flag\\"),
            flag("do", "crash-node node3 at 100s"),
            flag("replay", "1"),
        ];
        for length in 1..60 {
            let command = format!("leasehold check {}{}", "x".repeat(length), flags.concat());
            let wrapped = wrapped_command(&command);
            assert_eq!(wrapped.replace("\\\n", ""), command);
            assert!(wrapped.lines().all(|line| line.len() <= 80), "{wrapped}");
            assert!(flags.iter().all(|flag| wrapped.contains(flag.trim_start())));
        }
    }
}
