//! Leases as one JSON object per line, as `decode` prints them and `encode` reads them.

use std::io::{self, Write};

use leasehold_format::model::batch::{BatchError, LeaseBatch};
use leasehold_format::model::group_map::GroupMap;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupId, NodeId};
use leasehold_format::model::lease::Lease;
use leasehold_format::quoting::escape_control;
use leasehold_text::message::limit_message;
use leasehold_text::numbers::count;
use leasehold_text::time::utc_seconds;
use serde::de::DeserializeOwned;
use serde_json::{Deserializer, Value};
use thiserror::Error;

use crate::time::plausible_time;

/// The largest number of leases that [`parse`] reads.
pub const MAX_LEASES: u64 = 4_000_000;

/// The largest invalid object whose wrong field is searched. The search needs many times as much
/// memory.
const MAX_DIAGNOSED_BYTES: usize = 1 << 20;

/// Why lines of JSON are not a batch.
#[derive(Debug, Error)]
pub enum JsonLinesError {
    /// There is no text, probably because an earlier command of a pipeline has failed.
    #[error("it is empty: for a batch without leases, write []")]
    Empty,
    /// A line is not a lease, or its group has one already.
    #[error("line {line}, {reason}")]
    InvalidLine {
        /// The number of the line, from 1.
        line: usize,
        /// The field or the column, and what is wrong there.
        reason: String,
    },
    /// The leases don't fit into one batch.
    #[error(transparent)]
    Batch(#[from] BatchError),
}

/// Writes each lease of a batch as one line of JSON. Each write to `out` is a whole line.
pub fn write(out: &mut dyn Write, batch: &LeaseBatch) -> io::Result<()> {
    let mut line = Vec::new();
    for lease in batch.leases() {
        line.clear();
        serde_json::to_writer(&mut line, &lease)?;
        line.push(b'\n');
        out.write_all(&line)?;
    }
    Ok(())
}

/// Reads leases from objects or arrays of objects, in a text that has passed
/// [`to_utf8`](leasehold_text::encoding::to_utf8). An object can have several lines, as `jq`
/// prints it. The dictionary of nodes follows the order of the leases.
pub fn parse(text: &[u8]) -> Result<LeaseBatch, JsonLinesError> {
    parse_at_most(text, MAX_LEASES)
}

fn parse_at_most(text: &[u8], max_leases: u64) -> Result<LeaseBatch, JsonLinesError> {
    let mut parser = Parser {
        max_leases,
        text,
        rest: text.trim_ascii_start(),
        leases: Vec::new(),
        offsets: GroupMap::new(),
    };
    if parser.rest.is_empty() {
        return Err(JsonLinesError::Empty);
    }
    while !parser.rest.is_empty() {
        if parser.skip(b"[") {
            parser.read_array()?;
        } else {
            parser.read_lease()?;
        }
    }
    Ok(LeaseBatch::from_leases(&parser.leases)?)
}

/// A warning if the parsed batch is empty, or has a time outside the years 2000 to 2099. That is
/// probably a mistake, but no error, because `encode` must accept everything that `decode` prints.
pub fn warning(batch: &LeaseBatch) -> Option<String> {
    if batch.is_empty() {
        return Some("there are no leases".to_owned());
    }
    batch.leases().find_map(|lease| {
        let (field, time) = [("start", lease.start), ("expiration", lease.expiration)]
            .into_iter()
            .find(|(_, time)| plausible_time(time.physical()).is_none())?;
        Some(format!(
            "the {field} of {} is {} UTC:\ncheck that `physical` is in milliseconds since 1970",
            lease.group,
            utc_seconds(time.time())
        ))
    })
}

struct Parser<'a> {
    text: &'a [u8],
    /// The part of `text` that is not read yet. It never begins with white space.
    rest: &'a [u8],
    leases: Vec<Lease>,
    max_leases: u64,
    /// Where in `text` the lease of each partition begins, so that the error for a duplicate can
    /// name its first line.
    offsets: GroupMap<usize>,
}

impl Parser<'_> {
    /// Reads the rest of an array after its `[`.
    fn read_array(&mut self) -> Result<(), JsonLinesError> {
        if self.skip(b"]") {
            return Ok(());
        }
        self.read_lease()?;
        while !self.skip(b"]") {
            if !self.skip(b",") {
                return Err(self.error("expected `,` or `]` after a lease".to_owned()));
            }
            self.read_lease()?;
        }
        Ok(())
    }

    fn read_lease(&mut self) -> Result<(), JsonLinesError> {
        let mut values = Deserializer::from_slice(self.rest).into_iter::<Lease>();
        // We require a `{`, because serde would also accept a lease as an array of its field
        // values.
        let (Some(b'{'), Some(lease)) = (self.rest.first(), values.next()) else {
            let why = if !self.rest.starts_with("\u{feff}".as_bytes()) {
                "not a JSON object: write the leases as `leasehold decode` does"
            } else {
                "a byte order mark within the file: remove it"
            };
            return Err(self.error(why.to_owned()));
        };
        let lease = lease.map_err(|error| self.json_error(&error))?;
        if self.leases.len() as u64 == self.max_leases {
            let limit = count(self.max_leases);
            let why = format!("more than {limit} leases, the limit of this command");
            return Err(self.error(why));
        }
        let group = lease.group;
        if let Some(first) = self.offsets.insert(group, self.offset()) {
            let first = line_at(self.text, first);
            let why = format!("group: {group} has a lease on line {first} already");
            return Err(self.error(why));
        }
        self.leases.push(lease);
        self.advance(values.byte_offset());
        Ok(())
    }

    /// Skips a token if it is the next one, and returns whether it was.
    fn skip(&mut self, token: &[u8]) -> bool {
        let is_next = self.rest.starts_with(token);
        if is_next {
            self.advance(token.len());
        }
        is_next
    }

    fn advance(&mut self, bytes: usize) {
        let rest = self.rest.get(bytes..).unwrap_or_default();
        self.rest = rest.trim_ascii_start();
    }

    fn offset(&self) -> usize {
        self.text.len() - self.rest.len()
    }

    fn error(&self, reason: String) -> JsonLinesError {
        let line = line_at(self.text, self.offset());
        let reason = limit_message(&escape_control(&reason, &[]));
        JsonLinesError::InvalidLine { line, reason }
    }

    /// Converts serde's error about the lease at the start of `rest`. The result names the line on
    /// which that lease begins, and for a syntax error also the exact position.
    fn json_error(&self, error: &serde_json::Error) -> JsonLinesError {
        let message = error.to_string();
        let message = message.split(" at line ").next().unwrap_or_default();
        if error.is_data() {
            return self.error(diagnose(self.rest).unwrap_or_else(|| message.to_owned()));
        }
        // The position in `error` counts from the start of the lease.
        let mut column = error.column();
        if error.line() > 1 {
            let line = line_at(self.text, self.offset()) + error.line() - 1;
            return self.error(format!("{message} at line {line}, column {column}"));
        }
        let before = self.text.iter().take(self.offset()).rev();
        column += before.take_while(|byte| **byte != b'\n').count();
        self.error(format!("column {column}: {message}"))
    }
}

/// The number of the line that has this byte, from 1. A line ends with LF, CR or both.
fn line_at(text: &[u8], offset: usize) -> usize {
    let ends_line = |index: &usize| match text.get(*index) {
        Some(b'\r') => text.get(index + 1) != Some(&b'\n'),
        byte => byte == Some(&b'\n'),
    };
    1 + (0..offset).filter(ends_line).count()
}

/// Names the wrong value in the object at the start of `text`, because serde's message does not
/// name the field.
fn diagnose(text: &[u8]) -> Option<String> {
    type Validator = fn(&Value) -> Option<String>;
    const FIELDS: [(&str, Validator); 8] = [
        ("group", field_error::<GroupId>),
        ("holder_name", field_error::<String>),
        ("holder_id", field_error::<NodeId>),
        ("start", field_error::<HybridTimestamp>),
        ("expiration", field_error::<HybridTimestamp>),
        ("accepted", field_error::<bool>),
        ("prolongable", field_error::<bool>),
        ("proposed_candidate", field_error::<Option<String>>),
    ];
    let text = text.get(..MAX_DIAGNOSED_BYTES).unwrap_or(text);
    let fields: Value = Deserializer::from_slice(text).into_iter().next()?.ok()?;
    FIELDS.into_iter().find_map(|(name, validate)| {
        let why = validate(fields.get(name)?)?;
        Some(format!("{name}: {why}"))
    })
}

fn field_error<T: DeserializeOwned>(value: &Value) -> Option<String> {
    let error = serde_json::from_value::<T>(value.clone()).err()?;
    Some(error.to_string())
}

#[cfg(test)]
mod tests {
    use leasehold_format::codec::decode;

    use super::*;

    #[test]
    fn reading_stops_at_the_first_lease_above_the_limit() {
        let sample = include_bytes!("../../format/samples/restart-storm.bin");
        let batch = decode(sample).unwrap().batch;
        let mut text = Vec::new();
        write(&mut text, &batch).unwrap();
        let parsed = parse_at_most(&text, batch.len() as u64).unwrap();
        assert_eq!(parsed.len(), batch.len());
        assert_eq!(
            parse_at_most(&text, 2).unwrap_err().to_string(),
            "line 3, more than 2 leases, the limit of this command"
        );
    }
}
