//! The tests and scenarios that comments in the source code refer to exist.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// All files with this extension in a folder and below it, apart from build output.
fn find_files(folder: &Path, extension: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() && !path.ends_with("target") {
            found.extend(find_files(&path, extension));
        } else if path.extension().is_some_and(|actual| actual == extension) {
            found.push(path);
        }
    }
    found
}

/// The names in backticks in each sentence of the comments that starts with `phrase`.
fn names_after(phrase: &str, source: &str) -> Vec<String> {
    let comments: Vec<_> = source
        .lines()
        .filter_map(|line| line.trim().strip_prefix("//"))
        .map(|line| line.trim_start_matches(['/', '!']).trim())
        .collect();
    let mut names = Vec::new();
    for rest in comments.join(" ").split(phrase).skip(1) {
        let sentence = rest.split('.').next().unwrap();
        names.extend(sentence.split('`').skip(1).step_by(2).map(str::to_owned));
    }
    names
}

#[test]
fn comments_name_tests_and_scenarios_that_exist() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut functions = BTreeSet::new();
    let mut scenarios = BTreeSet::new();
    for folder in ["sims", "src", "tests"] {
        for path in find_files(&root.join(folder), "rs") {
            for rest in fs::read_to_string(path).unwrap().split("fn ").skip(1) {
                functions.insert(rest.split('(').next().unwrap().to_owned());
            }
        }
        for path in find_files(&root.join(folder), "toml") {
            scenarios.insert(path.file_stem().unwrap().to_str().unwrap().to_owned());
        }
    }
    let mut missing = Vec::new();
    for path in find_files(&root.join("src"), "rs") {
        let source = fs::read_to_string(&path).unwrap();
        for (phrase, known) in [
            ("See the test", &functions),
            ("See the scenario", &scenarios),
        ] {
            for name in names_after(phrase, &source) {
                if !known.contains(&name) {
                    missing.push(format!("{}: {name}", path.display()));
                }
            }
        }
    }
    assert!(missing.is_empty(), "{missing:#?}");
}

#[test]
fn names_are_found_in_a_wrapped_comment() {
    let source = "// `x` is late. See the\n    // tests `a` and\n// `b`. Then `y` ends.";
    assert_eq!(names_after("See the test", source), ["a", "b"]);
}
