//! Reads the pages of `--html`, and compares them with what their command has printed.

use std::fs;
use std::path::Path;

use serde_json::Value;

use crate::support::browser::Browser;
use crate::support::command::Outcome;

/// The text with a single space in place of each line break or run of spaces.
pub fn in_one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// The source of `page.html` in one line, with its texts unescaped.
pub fn read_page(folder: &Path) -> String {
    let page = fs::read_to_string(folder.join("page.html")).unwrap();
    let page = page.replace("&lt;", "<").replace("&gt;", ">");
    in_one_line(&page.replace("&quot;", "\"").replace("&amp;", "&"))
}

/// Asserts that `page.html` has each sentence of `text`.
#[track_caller]
pub fn assert_page_has_sentences(folder: &Path, text: &str) {
    let page = read_page(folder);
    for sentence in in_one_line(text).split(". ") {
        let sentence = sentence.trim_end_matches('.');
        assert!(page.contains(sentence), "the page lacks: {sentence}");
    }
}

/// Asserts that the command has printed the warning `expected`, and that `page.html` has the first
/// line of each of its warnings.
#[track_caller]
pub fn assert_page_has_warnings(folder: &Path, outcome: &Outcome, expected: &str) {
    assert!(outcome.stderr.contains(expected), "{}", outcome.stderr);
    let page = read_page(folder);
    let lines = outcome.stderr.lines();
    for warning in lines.filter_map(|line| line.strip_prefix("warning: ")) {
        let warning = format!("Warning:</strong> {}", in_one_line(warning));
        assert!(page.contains(&warning), "the page lacks: {warning}");
    }
}

/// Opens `page.html` in a browser.
pub fn open_page(folder: &Path) -> Browser {
    let browser = Browser::open();
    browser.visit(&format!("file://{}/page.html", folder.display()));
    browser
}

/// The visible text of the first element that a selector matches, in one line.
pub fn visible_text(browser: &Browser, selector: &str) -> String {
    let text = browser.value(&format!("document.querySelector('{selector}').innerText"));
    in_one_line(text.as_str().unwrap())
}

/// The text of each element that a selector matches.
pub fn texts(browser: &Browser, selector: &str) -> Value {
    browser.value(&format!(
        "[...document.querySelectorAll('{selector}')].map(element => element.textContent)"
    ))
}

/// An expression that says whether any two texts of the charts overlap, or one is outside the
/// window.
pub const HAS_COVERED_TEXT: &str = "[...document.querySelectorAll('svg text')]
    .map(text => text.getBoundingClientRect())
    .some((a, index, all) => a.left < 0 || a.right > innerWidth || all.slice(index + 1).some(
        b => a.left < b.right && b.left < a.right && a.top < b.bottom && b.top < a.bottom))";
