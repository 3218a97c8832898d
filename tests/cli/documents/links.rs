//! The links in the documentation lead to files and headings that exist.

use std::fs;
use std::path::{Path, PathBuf};

/// The lines of a document that are outside of code blocks.
fn prose(path: &Path) -> Vec<String> {
    let text = fs::read_to_string(path).unwrap();
    let outside_blocks = text.split("```").step_by(2);
    outside_blocks
        .flat_map(str::lines)
        .map(str::to_owned)
        .collect()
}

/// The anchor that GitHub gives a heading.
fn anchor_of(heading: &str) -> String {
    let title = heading.trim_start_matches('#').trim();
    let mut anchor = title.to_lowercase().replace(' ', "-");
    anchor.retain(|character| character.is_alphanumeric() || "-_".contains(character));
    anchor
}

fn target_exists(document: &Path, link: &str) -> bool {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() {
        document.to_owned()
    } else {
        document.with_file_name(file)
    };
    let is_heading = |line: &String| line.starts_with('#') && anchor_of(line) == anchor;
    target.exists() && (anchor.is_empty() || prose(&target).iter().any(is_heading))
}

#[test]
fn links_within_the_repository_work() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let documents: Vec<PathBuf> = [root.to_owned(), root.join("docs")]
        .iter()
        .flat_map(|folder| fs::read_dir(folder).unwrap())
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "md"))
        .collect();
    let mut broken = Vec::new();
    for document in documents {
        for rest in prose(&document).join("\n").split("](").skip(1) {
            let (link, _) = rest.split_once(')').unwrap();
            if !link.contains("://") && !target_exists(&document, link) {
                broken.push(format!("{}: {link}", document.display()));
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

#[test]
fn missing_files_and_headings_are_found() {
    let readme = Path::new(env!("CARGO_MANIFEST_DIR")).join("README.md");
    assert!(target_exists(&readme, "docs/HTTP.md#http-api"));
    for link in ["docs/MISSING.md", "docs/HTTP.md#missing", "#missing"] {
        assert!(!target_exists(&readme, link), "{link}");
    }
}
