//! Reads the system calls of a process from the output of strace.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};

/// The options with which strace writes a trace for [`read`]. They select the calls that change or
/// sync files, and show each string whole and in hexadecimal.
pub(super) const STRACE_OPTIONS: [&str; 6] = [
    "-f",
    "-xx",
    "-s",
    "8000000",
    "-e",
    "trace=/^(open|rename|unlink)(at2?)?$,lseek,write,pwrite64,ftruncate,ioctl,fsync,fdatasync",
];

/// A position in the trace, as the number of a line.
pub(super) type Moment = usize;

/// A system call that has succeeded. Calls of other threads can lie between its start and its end.
pub(super) struct Call {
    pub name: String,
    pub arguments: Vec<String>,
    pub result: usize,
    pub start: Moment,
    pub end: Moment,
}

impl Call {
    pub(super) fn number(&self, index: usize) -> usize {
        self.arguments[index].parse().unwrap()
    }

    /// The arguments that are strings, such as the data of a write.
    pub(super) fn strings(&self) -> impl Iterator<Item = Vec<u8>> {
        let quoted = self.arguments.iter().filter(|text| text.starts_with('"'));
        quoted.map(|text| decode_string(text))
    }

    pub(super) fn paths(&self) -> Vec<PathBuf> {
        let to_path = |bytes| String::from_utf8(bytes).unwrap().into();
        self.strings().map(to_path).collect()
    }

    pub(super) fn has_flag(&self, flag: &str) -> bool {
        self.arguments.iter().any(|text| text.contains(flag))
    }
}

/// Returns the successful calls, in the order in which they have ended.
pub(super) fn read(path: &Path) -> impl Iterator<Item = Call> {
    // strace divides a call into two lines if another thread makes a call meanwhile.
    let mut unfinished: BTreeMap<String, (Moment, String)> = BTreeMap::new();
    let lines = BufReader::new(File::open(path).unwrap()).lines();
    lines.zip(1..).filter_map(move |(line, now)| {
        let line = line.unwrap();
        let (thread, text) = line.split_once(' ')?;
        let text = text.trim_start();
        if let Some(first_part) = text.strip_suffix(" <unfinished ...>") {
            unfinished.insert(thread.to_owned(), (now, first_part.to_owned()));
            return None;
        }
        let Some((start, first_part)) = unfinished.remove(thread) else {
            return parse_call(text, now, now);
        };
        let (_, second_part) = text.split_once(" resumed>")?;
        parse_call(&(first_part + second_part), start, now)
    })
}

/// Parses `name(arguments) = result`. Returns `None` for a failed call, and for other lines.
fn parse_call(text: &str, start: Moment, end: Moment) -> Option<Call> {
    let (call, result) = text.rsplit_once(" = ")?;
    let (name, arguments) = call.trim_end().strip_suffix(')')?.split_once('(')?;
    let arguments = arguments.split(',').map(|text| text.trim().to_owned());
    Some(Call {
        name: name.to_owned(),
        arguments: arguments.collect(),
        result: result.parse().ok()?,
        start,
        end,
    })
}

/// Decodes a string such as `"\x64\x62"`.
fn decode_string(quoted: &str) -> Vec<u8> {
    assert!(quoted.ends_with('"'), "strace has shortened a string");
    let digit = |byte: u8| char::from(byte).to_digit(16).unwrap() as u8;
    let escapes = quoted.trim_matches('"').as_bytes().chunks(4);
    escapes
        .map(|escape| digit(escape[2]) << 4 | digit(escape[3]))
        .collect()
}
