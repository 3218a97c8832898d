//! A set of names with their types, and its comparison with a snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use leasehold_test_util::golden::golden_file;

/// The folder of the snapshots.
pub const SNAPSHOTS: &str = "tests/data/interface";

/// Names, each with the types that it can have. A snapshot has one line for each name, in the form
/// `name: type | type`, or only `name` if its type is not known.
#[derive(Default)]
pub struct Names(BTreeMap<String, BTreeSet<String>>);

impl Names {
    pub fn add(&mut self, name: &str) {
        self.0.entry(name.to_owned()).or_default();
    }

    pub fn add_typed(&mut self, name: &str, type_name: &str) {
        let types = self.0.entry(name.to_owned()).or_default();
        types.insert(type_name.to_owned());
    }

    /// Fails the test if a name in the snapshot `file` is missing here, or has another type.
    #[track_caller]
    pub fn assert_keeps_snapshot(&self, file: &str) {
        let path = format!("{SNAPSHOTS}/{file}");
        let snapshot = golden_file(&path, self.to_string().as_bytes());
        let snapshot = Self::parse(&String::from_utf8(snapshot).unwrap());
        assert!(!snapshot.0.is_empty(), "{path} has no names");
        let breaks = self.breaks_since(&snapshot);
        assert!(
            breaks.is_empty(),
            "This change breaks programs that rely on {path}:\n\n{}\n\n\
             Keep each name and its type. If users gain from the break, add the upgrade step to\n\
             CHANGELOG.md, and then regenerate the snapshot:\n\n\
             LEASEHOLD_WRITE_GOLDEN=1 cargo test --test cli interface -- --include-ignored\n",
            breaks.join("\n")
        );
    }

    fn parse(text: &str) -> Self {
        let mut names = Self::default();
        for line in text.lines() {
            match line.split_once(": ") {
                Some((name, types)) => {
                    for type_name in types.split(" | ") {
                        names.add_typed(name, type_name);
                    }
                }
                None => names.add(line),
            }
        }
        names
    }

    /// Describes each name of `earlier` that is gone or has changed its type.
    fn breaks_since(&self, earlier: &Self) -> Vec<String> {
        let mut breaks = Vec::new();
        for (name, earlier_types) in &earlier.0 {
            match self.0.get(name) {
                None => breaks.push(format!("`{name}` is gone")),
                Some(types) if !earlier_types.is_empty() && types != earlier_types => {
                    let before = join(earlier_types);
                    let now = if types.is_empty() {
                        "null".to_owned()
                    } else {
                        join(types)
                    };
                    breaks.push(format!("`{name}` was {before}, and is now {now}"));
                }
                Some(_) => {}
            }
        }
        breaks
    }
}

impl fmt::Display for Names {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, types) in &self.0 {
            if types.is_empty() {
                writeln!(f, "{name}")?;
            } else {
                writeln!(f, "{name}: {}", join(types))?;
            }
        }
        Ok(())
    }
}

fn join(types: &BTreeSet<String>) -> String {
    Vec::from_iter(types.iter().map(String::as_str)).join(" | ")
}

#[test]
fn only_a_missing_name_or_another_type_is_a_break() {
    let earlier = "gone\nkept: null | string\nnulled: number\nretyped: number\nuntyped\n";
    assert_eq!(Names::parse(earlier).to_string(), earlier);
    let now = "added: string\nkept: null | string\nnulled\nretyped: object\nuntyped: string\n";
    assert_eq!(
        Names::parse(now).breaks_since(&Names::parse(earlier)),
        [
            "`gone` is gone",
            "`nulled` was number, and is now null",
            "`retyped` was number, and is now object",
        ]
    );
}
