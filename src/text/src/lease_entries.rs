//! [`LeaseEntry`]: a lease in the JSON of `GET /v1/leases` and of `leasehold leases`.

use std::io::{self, Write};

use leasehold_format::model::lease::{Lease, LeaseState};
use schemars::JsonSchema;
use serde::ser::Error as _;
use serde::{Deserialize, Serialize, Serializer};
use serde_json::value::{RawValue, to_raw_value};

/// A lease and its state.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct LeaseEntry {
    /// State at the time of the response.
    pub state: LeaseState,
    /// Revision of the last change other than a renewal. For a lease that has not changed since
    /// the server started, the first revision that the server read. Absent if the request
    /// names a revision, or if the lease was read from a store without a server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changed: Option<u64>,
    /// The lease.
    pub lease: Lease,
}

/// Serializes entries as a JSON array, for `#[serde(serialize_with)]`. It works only with a
/// serializer of `serde_json`.
///
/// # Errors
/// If the serializer fails.
pub fn serialize<S: Serializer>(entries: &[LeaseEntry], to: S) -> Result<S::Ok, S::Error> {
    to_array(entries).map_err(S::Error::custom)?.serialize(to)
}

/// The work of [`serialize`]. It is not generic, so that it is compiled in this crate.
fn to_array(entries: &[LeaseEntry]) -> serde_json::Result<Box<RawValue>> {
    to_raw_value(entries)
}

/// Writes the entries as elements of a JSON array, each on a new line.
///
/// # Errors
/// If `out` fails.
pub fn write_elements(out: &mut dyn Write, entries: &[LeaseEntry]) -> io::Result<()> {
    let mut line = Vec::new();
    for (index, entry) in entries.iter().enumerate() {
        line.clear();
        line.extend_from_slice(if index == 0 { b"\n" } else { b",\n" });
        serde_json::to_writer(&mut line, entry)?;
        out.write_all(&line)?;
    }
    Ok(())
}
