//! [`LeaseEntry`]: a lease in the JSON of `GET /v1/leases` and of `leasehold leases`.

use std::io::{self, Write};

use leasehold_format::model::lease::{Lease, LeaseState};
use serde::{Deserialize, Serialize};

/// A lease and its state.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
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
