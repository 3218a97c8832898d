//! Limits whole messages that may quote text from outside.
//!
//! Our own code calls [`shorten`](leasehold_format::model::ids::shorten) on a value that it quotes.
//! The messages of libraries quote values too, so the commands, the log and the HTTP API also pass
//! each whole message through [`limit_message`].

use std::borrow::Cow;

use leasehold_format::quoting::escape_control;

/// The longest word or quotation in a message, bytes. It leaves room for a command with paths.
const MAX_QUOTATION_BYTES: usize = 600;

/// The longest message, bytes.
const MAX_MESSAGE_BYTES: usize = 2_400;

/// Limits a message that may quote input. It escapes control characters, and leaves out the middle
/// of a long word, of a long text in backticks, and of a long message. Line breaks are kept, except
/// between backticks.
pub fn limit_message(message: &str) -> String {
    let mut limited = String::new();
    let mut rest = message;
    while let Some((before, quotation, after)) = split_at_quotation(rest) {
        push_words(&mut limited, before);
        let quotation = escape_control(quotation, &[]);
        limited.push('`');
        limited.push_str(&cut_middle(&quotation, MAX_QUOTATION_BYTES));
        limited.push('`');
        rest = after;
    }
    push_words(&mut limited, rest);
    cut_middle(&limited, MAX_MESSAGE_BYTES).into_owned()
}

/// Limits a text like [`limit_message`], and also joins its lines, so that none can pass for a
/// message of its own. An indented line, such as a command to copy, keeps its line break. This is
/// for log entries, and for the text of another process.
pub fn limit_to_one_entry(text: &str) -> String {
    let mut entry = String::new();
    for line in limit_message(text).split('\n') {
        if !entry.is_empty() {
            entry.push(if line.starts_with("  ") { '\n' } else { ' ' });
        }
        entry.push_str(line);
    }
    entry
}

/// Splits a text at its first two backticks.
fn split_at_quotation(text: &str) -> Option<(&str, &str, &str)> {
    let (before, rest) = text.split_once('`')?;
    let (quotation, after) = rest.split_once('`')?;
    Some((before, quotation, after))
}

fn push_words(message: &mut String, text: &str) {
    for word in escape_control(text, &['\n', '\t']).split_inclusive([' ', '\n']) {
        message.push_str(&cut_middle(word, MAX_QUOTATION_BYTES));
    }
}

/// If a text has more than `max_bytes`, keeps a quarter of that limit at each end. The end matters,
/// because it has the name of a file or the advice of a message.
fn cut_middle(text: &str, max_bytes: usize) -> Cow<'_, str> {
    if text.len() <= max_bytes {
        return Cow::Borrowed(text);
    }
    let kept = max_bytes / 4;
    let start = (0..=kept).rev().find_map(|length| text.get(..length));
    let end = (text.len() - kept..text.len()).find_map(|offset| text.get(offset..));
    Cow::Owned(format!(
        "{}…{}",
        start.unwrap_or_default(),
        end.unwrap_or_default()
    ))
}

#[cfg(test)]
mod tests {
    use leasehold_format::model::ids::shorten;

    use super::*;

    #[test]
    fn ordinary_message_is_unchanged() {
        let message = "there is no `a b`, or a ` alone\n  leasehold check --do 'cut a'\n";
        assert_eq!(limit_message(message), message);
    }

    #[test]
    fn long_values_lose_their_middle() {
        let kept = "€".repeat(50);
        let huge = "€".repeat(10_000);
        assert_eq!(
            limit_message(&format!("`{huge}` is not {huge}")),
            format!("`{kept}…{kept}` is not {kept}…{kept}")
        );
        let limited = limit_message(&format!("got {}: remove it", "` \u{1b}".repeat(10_000)));
        assert!(limited.len() <= MAX_MESSAGE_BYTES, "{limited}");
        assert!(limited.starts_with("got ") && limited.ends_with(": remove it"));
        assert_eq!(shorten(&huge), format!("{}…", "€".repeat(64)));
    }

    #[test]
    fn input_cannot_begin_a_line() {
        assert_eq!(shorten("a\r\nb"), r"a\r\nb");
        assert_eq!(limit_message("`a\nb` \r\nnext"), "`a\\nb` \\r\nnext");
        assert_eq!(
            limit_to_one_entry("a\nerror: b\n  leasehold verify"),
            "a error: b\n  leasehold verify"
        );
    }
}
