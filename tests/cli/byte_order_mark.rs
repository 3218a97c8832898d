//! A text file has the same effect in UTF-8, with and without a byte order mark, and in UTF-16.

use std::fs;

use crate::support::command::{leasehold, stdout_of};
use crate::support::folders::folder;

#[test]
fn all_readers_of_text_follow_the_mark() {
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
        let marked = format!("\u{feff}{content}");
        let utf16 = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let [plain, marked, utf16] = [content.into(), marked.into_bytes(), utf16].map(|bytes| {
            let folder = folder();
            fs::write(folder.path().join("input"), bytes).unwrap();
            let output = leasehold(folder.path(), command);
            assert_eq!(output.code, 0, "{command}: {output:?}");
            output.stdout
        });
        assert!(!plain.is_empty() && plain == marked, "{command}");
        assert!(plain == utf16, "{command}");
    }
}

#[test]
fn other_encodings_are_refused_with_file_line_and_cause() {
    let folder = folder();
    for command in [
        "hot --file input",
        "check ./input",
        "plan --config input",
        "check --store-latency input",
        "sizes --baseline input --url http://127.0.0.1:1",
        "leases --token-file input --url http://127.0.0.1:1",
    ] {
        for (bytes, expected) in [
            (&b"\n# Zo\xeb\n"[..], "line 2: the text is not UTF-8: save"),
            (b"a\0\n\0", "line 1: a zero byte"),
        ] {
            fs::write(folder.path().join("input"), bytes).unwrap();
            let output = leasehold(folder.path(), command);
            assert_ne!(output.code, 0, "{output:?}");
            assert!(output.stderr.contains("input"), "{output:?}");
            assert!(output.stderr.contains(expected), "{output:?}");
        }
    }
}
