//! Leases as one JSON object per line, as `decode` prints them and `encode` reads them.

use std::io::{self, Write};

use leasehold_format::bom::strip_bom;
use leasehold_format::model::batch::{BatchError, LeaseBatch};
use leasehold_format::model::group_map::GroupMap;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupId, NodeId};
use leasehold_format::model::lease::Lease;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use thiserror::Error;

/// Why lines of JSON are not a batch.
#[derive(Debug, Error)]
pub enum JsonLinesError {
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

/// Writes the leases of a batch. Each call of `out` gets a whole line.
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

/// Reads leases, and skips empty lines. The dictionary of nodes follows the order of the lines.
pub fn parse(bytes: &[u8]) -> Result<LeaseBatch, JsonLinesError> {
    let at = |index: usize, reason: String| JsonLinesError::InvalidLine {
        line: index + 1,
        reason,
    };
    let mut leases = Vec::new();
    let mut lines = GroupMap::new();
    for (line, text) in bytes.split(|byte| *byte == b'\n').enumerate() {
        if text.iter().all(u8::is_ascii_whitespace) {
            continue;
        }
        // The deserializer would also accept an array of values.
        if text.trim_ascii_start().first() != Some(&b'{') {
            let why = if strip_bom(text) == text {
                "not a JSON object"
            } else {
                "a byte order mark within the file: remove it"
            };
            return Err(at(line, why.to_owned()));
        }
        let lease = serde_json::from_slice::<Lease>(text);
        let lease = lease.map_err(|error| at(line, diagnose(text, &error)))?;
        if let Some(first) = lines.insert(lease.group, line + 1) {
            let group = lease.group;
            let why = format!("group: {group} has a lease on line {first} already");
            return Err(at(line, why));
        }
        leases.push(lease);
    }
    Ok(LeaseBatch::from_leases(&leases)?)
}

/// Why a line is not a lease. Adds the name of the field to serde's message about a wrong value.
fn diagnose(text: &[u8], error: &serde_json::Error) -> String {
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
    let fields = serde_json::from_slice::<Map<String, Value>>(text).unwrap_or_default();
    for (name, validate) in FIELDS {
        if let Some(why) = fields.get(name).and_then(validate) {
            return format!("{name}: {why}");
        }
    }
    let message = error.to_string();
    let message = message.split(" at line ").next().unwrap_or_default();
    if error.is_data() {
        message.to_owned()
    } else {
        format!("column {}: {message}", error.column())
    }
}

fn field_error<T: DeserializeOwned>(value: &Value) -> Option<String> {
    let error = serde_json::from_value::<T>(value.clone()).err()?;
    Some(error.to_string())
}
