//! Finds the idioms that "Style" in docs/CONTRIBUTING.md excludes, and for which clippy has no lint.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::fs;
use std::path::Path;

/// What is wrong with a line, if anything is.
fn find_idiom(line: &str) -> Option<&'static str> {
    let line = line.trim();
    let comment = line.trim_start_matches(['/', '!', ' ']);
    if line.starts_with("///")
        && ["The same.", "The same,", "Those ", "That of "]
            .iter()
            .any(|start| comment.starts_with(start))
    {
        return Some("repeat the noun, so that the comment can be read alone");
    }
    let code = line.split("//").next().unwrap();
    if code.contains("match () {") {
        Some("write `if` and `else if`")
    } else if code.starts_with("(self.") && code.contains(") = (") {
        Some("write one assignment for each field")
    } else if code.contains(".extend(") && code.contains(".then_some(") && !code.contains('|') {
        Some("write an `if`")
    } else if has_needless_parentheses(code) {
        Some("remove the parentheses around the receiver")
    } else {
        None
    }
}

/// Whether code has something like `(self.leases).get(…)`.
fn has_needless_parentheses(code: &str) -> bool {
    code.match_indices("(self.").any(|(at, _)| {
        let is_call =
            code[..at].ends_with(|last: char| last.is_alphanumeric() || "_!>)]".contains(last));
        let path_end = code[at + 1..]
            .trim_start_matches(|next: char| next.is_alphanumeric() || "_.".contains(next));
        !is_call && path_end.starts_with(").")
    })
}

fn check_folder(folder: &Path, found: &mut Vec<String>) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            check_folder(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(&path).unwrap();
            let mut previous = "";
            for (line, number) in text.lines().zip(1..) {
                let continues_comment = previous.trim_start().starts_with("///")
                    && line.trim_start().starts_with("///");
                if let Some(advice) = find_idiom(line).filter(|_| !continues_comment) {
                    found.push(format!("{}:{number}: {advice}", path.display()));
                }
                previous = line;
            }
        }
    }
}

#[test]
fn code_has_none_of_the_excluded_idioms() {
    let mut found = Vec::new();
    check_folder(
        &Path::new(env!("CARGO_MANIFEST_DIR")).join("src"),
        &mut found,
    );
    assert!(found.is_empty(), "\n{}", found.join("\n"));
}

#[test]
fn idioms_are_found() {
    for line in [
        "/// The same, in microseconds.",
        "let kind = match () {",
        "(self.a, self.b) = (x, y);",
        "map.extend(is_new.then_some(entry));",
        "if (self.leases).is_empty() {",
    ] {
        assert!(find_idiom(line).is_some(), "{line}");
    }
    for line in [
        "Some(self.leases).filter(is_new)",
        "(self.a + 1).min(b)",
        "(self.callback)(1)",
    ] {
        assert_eq!(find_idiom(line), None, "{line}");
    }
}
