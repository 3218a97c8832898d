//! Breaks paragraphs and lists into lines that fit a terminal.

/// The width of a terminal.
const COLUMNS: usize = 80;

/// The indentation of the lines that [`wrapped_message`] adds.
const CONTINUATION: &str = "    ";

/// Items in lines of less than 80 columns, two spaces apart.
pub fn wrapped_list(items: impl Iterator<Item = String>) -> String {
    wrap(items, "  ")
}

/// A paragraph in lines of less than 80 columns. Text in backticks stays on one line, so that a
/// command can be copied.
pub fn wrapped_text(text: &str) -> String {
    wrap(words(text).into_iter(), " ")
}

/// An error or a warning in lines of at most 80 columns. It keeps its line breaks, and the rest of
/// a longer line is indented. Only a path, text in backticks or a command on a line of its own can
/// be wider.
pub fn wrapped_message(message: &str) -> String {
    let mut lines = Vec::new();
    for line in message.split('\n') {
        let is_command = line.starts_with("  leasehold ") || line.starts_with("  --");
        if is_command || line.chars().count() <= COLUMNS {
            lines.push(line.to_owned());
            continue;
        }
        let mut words = words(line).into_iter();
        let mut current = words.next().unwrap_or_default();
        for word in words {
            let fits = current.chars().count() + 1 + word.chars().count() <= COLUMNS;
            // The label `error:` is not left alone before a long path.
            if fits || current.trim().is_empty() || current == "error:" {
                current = format!("{current} {word}");
            } else {
                lines.push(current);
                current = format!("{CONTINUATION}{word}");
            }
        }
        lines.push(current);
    }
    lines.join("\n")
}

/// Splits a text at the spaces that are not between two backticks.
fn words(text: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut start = 0;
    let mut is_quoted = false;
    for (index, character) in text.char_indices() {
        if character == '`' {
            is_quoted = !is_quoted && text[index + 1..].contains('`');
        } else if character == ' ' && !is_quoted {
            words.push(text[start..index].to_owned());
            start = index + 1;
        }
    }
    words.push(text[start..].to_owned());
    words
}

/// A paragraph as in [`wrapped_text`], with a line break at its end. A number stays on the line of
/// its unit, and a date on that of its time of day.
pub fn paragraph(text: &str) -> String {
    const UNITS: [&str; 7] = ["µs", "ms", "s", "%", "kB", "MB", "GB"];
    let is_time_of_day =
        |word: &str| matches!(word.as_bytes(), [b'0'..=b'2', _, b':', _, _, b':', ..]);
    let is_attached = |word: &str| UNITS.contains(&word) || is_time_of_day(word);
    let mut items: Vec<String> = Vec::new();
    for word in words(text) {
        match items.last_mut() {
            Some(number) if is_attached(word.trim_end_matches(['.', ','])) => {
                number.push(' ');
                number.push_str(&word);
            }
            _ => items.push(word),
        }
    }
    wrap(items.into_iter(), " ") + "\n"
}

/// Each of the texts as a [`paragraph`].
pub fn paragraphs(texts: &[String]) -> String {
    texts.iter().map(|text| paragraph(text)).collect()
}

fn wrap(items: impl Iterator<Item = String>, separator: &str) -> String {
    const MAX_WIDTH: usize = 78;
    let mut text = String::new();
    let mut width = 0;
    for item in items {
        let item_width = item.chars().count();
        if width > 0 {
            let fits = width + separator.len() + item_width <= MAX_WIDTH;
            text.push_str(if fits { separator } else { "\n" });
            width = if fits { width + separator.len() } else { 0 };
        }
        text.push_str(&item);
        width += item_width;
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_in_backticks_is_never_broken() {
        let command = "`leasehold run --data 'my data'`";
        for length in 0..100 {
            let text = format!("{}use {command}, or a ` alone", "a ".repeat(length));
            for wrapped in [
                wrapped_text(&text),
                paragraph(&text),
                wrapped_message(&text),
            ] {
                assert!(wrapped.contains(command), "{wrapped}");
                assert!(wrapped.lines().all(|line| line.len() <= 80), "{wrapped}");
            }
        }
    }

    #[test]
    fn message_keeps_its_lines_and_its_commands() {
        let command = format!("  leasehold check{}", " --do 'crash-node at 1m'".repeat(5));
        let long = "word ".repeat(16);
        assert_eq!(
            wrapped_message(&format!("short\n{long}end\n{command}")),
            format!("short\n{}\n    end\n{command}", long.trim_end())
        );
    }
}
