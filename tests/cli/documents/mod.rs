//! The commands in the documentation, typed as they stand there. docs/CONTRIBUTING.md has the rules
//! for documents.

mod comments;
mod comparison;
mod links;
mod session;

use std::collections::BTreeSet;
use std::fs;
use std::ops::Range;
use std::path::Path;
use std::time::Instant;

use session::{Failure, Session};

/// A command in a document, and its output there.
struct Step {
    command: String,
    expected: Vec<String>,
    /// Line numbers of the output, from 0.
    lines: Range<usize>,
}

/// The commands of all `console` blocks.
fn steps(document: &str) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    let mut is_in_block = false;
    for (number, line) in document.lines().enumerate() {
        if line.starts_with("```") {
            is_in_block = line == "```console";
        } else if let (true, Some(command)) = (is_in_block, line.strip_prefix("$ ")) {
            steps.push(Step {
                command: command.to_owned(),
                expected: Vec::new(),
                lines: number + 1..number + 1,
            });
        } else if let (true, Some(step)) = (is_in_block, steps.last_mut()) {
            step.expected.push(line.to_owned());
            step.lines.end = number + 1;
        }
    }
    for step in &mut steps {
        while step.expected.pop_if(|line| line.is_empty()).is_some() {
            step.lines.end -= 1;
        }
    }
    steps
}

/// Runs the commands of a document. If `LEASEHOLD_WRITE_GOLDEN` is set, writes new output into the
/// document.
fn check(name: &str) {
    check_steps(name, |steps| steps);
}

/// Runs the commands of a document after `shorten` has changed their list.
fn check_steps(name: &str, shorten: impl FnOnce(Vec<Step>) -> Vec<Step>) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(name);
    let document = fs::read_to_string(&path).unwrap();
    let is_writing = std::env::var_os("LEASEHOLD_WRITE_GOLDEN").is_some();
    let mut session = Session::new(is_writing);
    let mut corrections = Vec::new();
    let mut report = String::new();
    for step in shorten(steps(&document)) {
        let start = Instant::now();
        let result = session.run(&step.command, &step.expected);
        println!("{:.1} s: {}", start.elapsed().as_secs_f64(), step.command);
        let Err(failure) = result else {
            continue;
        };
        if is_writing && failure.exit_code_is_right {
            corrections.push((step.lines, failure.output));
        } else {
            report += &describe(name, &step, &failure);
        }
    }
    if !corrections.is_empty() {
        let mut lines: Vec<_> = document.lines().map(str::to_owned).collect();
        for (place, output) in corrections.into_iter().rev() {
            lines.splice(place, output);
        }
        fs::write(path, lines.join("\n") + "\n").unwrap();
    }
    assert!(report.is_empty(), "{report}");
}

/// The first line that differs, and the command with its output, to paste into the document.
fn describe(name: &str, step: &Step, failure: &Failure) -> String {
    let Failure { reason, output, .. } = failure;
    let (line, command) = (step.lines.start, &step.command);
    let mut text = format!("\n{name}:{line}: {reason}\n");
    let line_of = |lines: &[String], index| lines.get(index).cloned().unwrap_or_default();
    let lines = (0..step.expected.len())
        .map(|index| (line_of(&step.expected, index), line_of(output, index)));
    if let Some((expected, found)) = lines
        .into_iter()
        .find(|(expected, found)| expected != found)
    {
        text += &format!("  expected: {expected}\n  found:    {found}\n");
    }
    text + &format!("$ {command}\n{}\n", output.join("\n"))
}

/// A test for each document.
macro_rules! documents {
    ($($(#[$attribute:meta])* $test:ident: $file:literal,)*) => {
        $(#[test]
        $(#[$attribute])*
        fn $test() {
            check($file);
        })*

        #[test]
        fn all_documents_are_tested() {
            let root = Path::new(env!("CARGO_MANIFEST_DIR"));
            let docs = fs::read_dir(root.join("docs")).unwrap();
            let names = docs.map(|entry| entry.unwrap().file_name().into_string().unwrap());
            let names = names.filter(|name| name.ends_with(".md")).map(|name| format!("docs/{name}"));
            let tested = BTreeSet::from([$($file.to_owned()),*]);
            let untested: Vec<_> = names.filter(|name| !tested.contains(name)).collect();
            assert!(untested.is_empty(), "{untested:?}");
        }
    };
}

documents! {
    #[ignore = "needs curl"]
    readme: "README.md",
    architecture: "docs/ARCHITECTURE.md",
    #[ignore = "slow"]
    benchmarks: "docs/BENCHMARKS.md",
    compare: "docs/COMPARE.md",
    contributing: "docs/CONTRIBUTING.md",
    evidence: "docs/EVIDENCE.md",
    formats: "docs/FORMATS.md",
    glossary: "docs/GLOSSARY.md",
    #[ignore = "needs curl"]
    http: "docs/HTTP.md",
    limits: "docs/LIMITS.md",
    #[ignore = "needs curl"]
    operations: "docs/OPERATIONS.md",
    #[ignore = "slow"]
    planning: "docs/PLANNING.md",
    run: "docs/RUN.md",
    scenarios: "docs/SCENARIOS.md",
    #[ignore = "slow"]
    simulation: "docs/SIMULATION.md",
    sizes: "docs/SIZES.md",
    store: "docs/STORE.md",
}

#[test]
fn planning_without_forecasts() {
    check_steps("docs/PLANNING.md", |mut steps| {
        steps.retain(|step| !step.command.starts_with("leasehold plan "));
        steps
    });
}
