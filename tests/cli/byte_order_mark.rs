//! A text file has the same effect with and without a byte order mark.

use std::fs;

use crate::support::command::{leasehold, stdout_of};
use crate::support::folders::folder;

#[test]
fn all_readers_of_text_skip_the_mark() {
    let here = std::path::Path::new(".");
    let lines = stdout_of(here, 0, "decode src/format/samples/restart-storm.bin");
    let dump = fs::read_to_string("tests/data/metastorage/head-tables.ldb.txt").unwrap();
    let latency = r#"{"write_latency_us": {"p50": 1000, "p99": 2000, "max": 3000}}"#;
    for (command, content) in [
        ("hot --file input --json", "a\na\n"),
        ("encode input --format compact", &lines),
        ("compare input --steps", &lines),
        ("compare input --steps", "1,0,a,2026-03-20,\n"),
        ("compare --config input --steps", "tables = 2\n"),
        (
            "check ./input --replay 1 --trace --until 1s",
            "tables = 1\nduration = '5s'\n",
        ),
        (
            "check small.toml --store-latency input --replay 1 --trace --until 1s",
            latency,
        ),
        ("import input --json", &dump),
    ] {
        let [plain, marked] = ["", "\u{feff}"].map(|mark| {
            let folder = folder();
            fs::write(folder.path().join("input"), format!("{mark}{content}")).unwrap();
            let output = leasehold(folder.path(), command);
            assert_eq!(output.code, 0, "{command}: {output:?}");
            output.stdout
        });
        assert!(!plain.is_empty() && plain == marked, "{command}");
    }
}
