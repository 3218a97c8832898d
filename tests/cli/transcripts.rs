//! The transcripts in `sims/transcripts/`. Each begins with the command that prints it, and must
//! match the current output exactly, on every machine.

use std::path::{Path, PathBuf};

use leasehold_test_util::golden::golden_file;

use crate::support::command::leasehold;

fn files() -> Vec<PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("sims/transcripts");
    let entries = std::fs::read_dir(folder).unwrap();
    let mut files: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    files.sort();
    files
}

/// Runs the command of a transcript. Returns the new transcript.
fn rerun(text: &str) -> String {
    let command = text.lines().next().unwrap();
    let arguments = command.strip_prefix("$ leasehold ").expect("a command");
    let output = leasehold(".", &arguments.split(' ').collect::<Vec<_>>()).expect_code(0);
    format!("{command}\n{}", output.stdout_text())
}

#[test]
fn transcripts_match_the_current_output() {
    let files = files();
    assert!(files.len() >= 4);
    for file in files {
        let found = rerun(&std::fs::read_to_string(&file).unwrap());
        let expected = golden_file(file.to_str().unwrap(), found.as_bytes());
        let expected = String::from_utf8(expected).unwrap();
        let name = file.display();
        let mut lines = expected.lines().zip(found.lines()).enumerate();
        if let Some((number, (expected, found))) = lines.find(|(_, (old, new))| old != new) {
            let line = number + 1;
            panic!("{name}, line {line}:\nexpected {expected}\nfound    {found}");
        }
        assert_eq!(expected.len(), found.len(), "{name} has another length");
    }
}
