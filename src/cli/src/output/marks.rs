//! The marks on figures that are not exact, and the sentence that explains those of a report.

/// Stands for a figure that is not known.
pub(crate) const UNKNOWN: &str = "-";

/// Each mark, and what it stands before or for.
const MEANINGS: [(&str, &str); 3] = [
    ("≈", "an estimate"),
    ("≥", "a lower bound"),
    (UNKNOWN, "an unknown figure"),
];

pub(crate) const fn estimate_mark(is_estimate: bool) -> &'static str {
    if is_estimate { "≈ " } else { "" }
}

pub(crate) const fn lower_bound_mark(is_lower_bound: bool) -> &'static str {
    if is_lower_bound { "≥ " } else { "" }
}

/// A figure after its mark, or [`UNKNOWN`].
pub(crate) fn marked(mark: &str, figure: Option<String>) -> String {
    figure.map_or(UNKNOWN.to_owned(), |figure| format!("{mark}{figure}"))
}

/// A sentence that explains each mark in `text`. `None` if it has none.
pub(crate) fn explain_marks(text: &str) -> Option<String> {
    let words = || text.split(|c: char| c.is_whitespace() || c == '<' || c == '>');
    let mut used = MEANINGS
        .into_iter()
        .filter(|(mark, _)| words().any(|word| word == *mark));
    let (mark, meaning) = used.next()?;
    let others: String = used
        .map(|(mark, meaning)| format!(", {mark} {meaning}"))
        .collect();
    Some(format!("{mark} marks {meaning}{others}."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_printed_marks_are_explained() {
        for (text, expected) in [
            ("2026-03-20  compact-v2  1 kB", None),
            ("a  ≥ 1 ms\n", Some("≥ marks a lower bound.")),
            (
                "<td>-</td><td>≈ 1 kB</td>",
                Some("≈ marks an estimate, - an unknown figure."),
            ),
        ] {
            assert_eq!(explain_marks(text).as_deref(), expected);
        }
    }
}
