//! Parses and writes the large JSON documents of the API for the commands in the crate `cli`.
//!
//! That crate is compiled without optimisation, and generic code is compiled in the crate that
//! calls it. These functions are not generic, so serde's work for each lease is compiled here
//! instead.

use std::io::{self, Write};

use leasehold_text::lease_entries;
use serde::Deserialize;

use crate::live_event::LeaseInfo;
use crate::server::api::{Leases, Tables};

/// The events of `/v1/events` that `leases --watch` prints.
#[derive(Debug, Deserialize)]
#[serde(tag = "event", rename_all = "kebab-case")]
pub enum WatchEvent {
    /// A lease was accepted.
    Elected(LeaseInfo),
    /// An accepted lease has ended.
    Expired(LeaseInfo),
    /// The client has read the stream too slowly.
    Lagged {
        /// Number of skipped events.
        lost: u64,
    },
    /// Any other event.
    #[serde(other)]
    Other,
}

/// Parses the data of an event of `GET /v1/events`.
pub fn parse_event(data: &str) -> serde_json::Result<WatchEvent> {
    serde_json::from_slice(data.as_bytes())
}

/// Parses the response of `GET /v1/tables`.
pub fn parse_tables(body: &[u8]) -> serde_json::Result<Tables> {
    serde_json::from_slice(body)
}

/// Writes the response of `GET /v1/leases` without `next`, and with one lease per line.
pub fn write_leases(out: &mut dyn Write, listing: &Leases) -> io::Result<()> {
    let Leases { revision, time, .. } = listing;
    write!(
        out,
        "{{\"revision\":{revision},\"time\":{time},\"leases\":["
    )?;
    lease_entries::write_elements(out, &listing.leases)?;
    out.write_all(b"\n]")?;
    if let Some(doubt) = &listing.doubt {
        out.write_all(b",\"doubt\":")?;
        serde_json::to_writer(&mut *out, doubt)?;
    }
    out.write_all(b"}\n")
}
