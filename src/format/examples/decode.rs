//! Decodes a lease batch of Apache Ignite 3, and shows who holds its leases.
//!
//! `cargo run -p leasehold-format --example decode`

use std::collections::BTreeMap;
use std::error::Error;
use std::io::{self, Write};

use leasehold_format::{Format, decode, encode};

/// All leases of a cluster, in the format `compact-v2`. Replace it by a dump of your own cluster.
const DUMP: &[u8] = include_bytes!("../samples/restart-storm.bin");

pub(crate) fn main() -> Result<(), Box<dyn Error>> {
    let mut out = io::stdout();

    // `decode` detects the format. Its errors contain the offset of the first wrong byte.
    let decoded = decode(DUMP)?;
    let batch = decoded.batch;
    writeln!(
        out,
        "{} leases in {} bytes, format {}",
        batch.len(),
        DUMP.len(),
        decoded.format
    )?;

    let mut holders = BTreeMap::new();
    for lease in batch.leases() {
        *holders.entry(lease.holder_name).or_insert(0) += 1;
    }
    for (name, leases) in holders {
        writeln!(out, "{name} holds {leases}")?;
    }

    if let Some(lease) = batch.leases().next() {
        writeln!(
            out,
            "{}: from {} to {}",
            lease.group, lease.start, lease.expiration
        )?;
    }

    for format in Format::ALL {
        match encode(format, &batch) {
            Ok(bytes) => writeln!(out, "{format}: {} bytes", bytes.len())?,
            Err(error) => writeln!(out, "{format}: {error}")?,
        }
    }
    Ok(())
}
