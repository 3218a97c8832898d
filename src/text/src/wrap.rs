//! Breaks paragraphs and lists into lines that fit a terminal.

/// Items in lines of less than 80 columns, two spaces apart.
pub fn wrapped_list(items: impl Iterator<Item = String>) -> String {
    wrap(items, "  ")
}

/// A paragraph in lines of less than 80 columns.
pub fn wrapped_text(text: &str) -> String {
    wrap(text.split(' ').map(str::to_owned), " ")
}

/// A paragraph as in [`wrapped_text`], with a line break at its end. A number stays on the line of
/// its unit.
pub fn paragraph(text: &str) -> String {
    const UNITS: [&str; 7] = ["µs", "ms", "s", "%", "kB", "MB", "GB"];
    let mut words: Vec<String> = Vec::new();
    for word in text.split(' ') {
        match words.last_mut() {
            Some(number) if UNITS.contains(&word.trim_end_matches(['.', ','])) => {
                number.push(' ');
                number.push_str(word);
            }
            _ => words.push(word.to_owned()),
        }
    }
    wrap(words.into_iter(), " ") + "\n"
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
