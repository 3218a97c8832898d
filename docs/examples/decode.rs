//! Decodes a lease batch of Apache Ignite 3, and shows who holds its leases.
//!
//! `cargo run --no-default-features --example decode`

use std::collections::BTreeMap;
use std::error::Error;

use leasehold::{Format, decode, encode};

/// All leases of a cluster, in the format `compact-v2`, a proposed fix of Ignite's. Replace it by a dump of your own cluster.
const DUMP: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/tests/data/live/restart-storm.bin"
);

pub(crate) fn main() -> Result<(), Box<dyn Error>> {
    let bytes = std::fs::read(DUMP)?;

    // `decode` detects the format. Its errors contain the offset of the first wrong byte.
    let decoded = decode(&bytes)?;
    let batch = decoded.batch;
    println!(
        "{} leases in {} bytes, format {}",
        batch.len(),
        bytes.len(),
        decoded.format
    );

    let mut holders = BTreeMap::new();
    for lease in batch.leases() {
        *holders.entry(lease.holder_name).or_insert(0) += 1;
    }
    for (name, leases) in holders {
        println!("{name} holds {leases}");
    }

    if let Some(lease) = batch.leases().next() {
        println!(
            "{}: from {} to {}",
            lease.group, lease.start, lease.expiration
        );
    }

    for format in Format::ALL {
        match encode(format, &batch) {
            Ok(bytes) => println!("{format}: {} bytes", bytes.len()),
            Err(error) => println!("{format}: {error}"),
        }
    }
    Ok(())
}
