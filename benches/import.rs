//! Time and memory of `leasehold import` for a dump of 1 GB, and of commands on the result.
//!
//! `cargo bench --bench import [-- TABLES…]`; a table has 25 leases. Only for Linux. Needs 10 GB in
//! the temporary directory.

#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "a benchmark, not a library"
)]

#[allow(dead_code, reason = "the time is real time")]
#[path = "support/process.rs"]
mod process;
#[allow(dead_code, reason = "each command runs once")]
mod support;

use std::error::Error;
use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::Path;
use std::process::Command;

use leasehold_format::codec::{Format, encode};
use leasehold_format::model::workload::{RENEWAL_INTERVAL_MS, Workload};
use leasehold_stores::sled::disk_size;
use serde_json::json;
use support::{Options, number};

const DUMP_BYTES: usize = 1_000_000_000;

const COMMANDS: [&str; 6] = [
    "import dump",
    "verify",
    "sizes --last 20",
    "sizes --csv",
    "leases",
    "leases --revision 1000",
];

fn main() -> Result<(), Box<dyn Error>> {
    let mut sizes: Vec<u32> = std::env::args()
        .flat_map(|argument| argument.parse())
        .collect();
    if sizes.is_empty() {
        sizes = vec![1000, 10];
    }
    let (mut rows, mut results) = (Vec::new(), Vec::new());
    for tables in sizes {
        let folder = tempfile::tempdir()?;
        let batches = write_dump(&folder.path().join("dump"), tables)?;
        let leases = tables * 25;
        for command in COMMANDS {
            let mut program = Command::new(env!("CARGO_BIN_EXE_leasehold"));
            let cost = process::measure(program.args(command.split(' ')).current_dir(&folder));
            let disk_bytes = disk_size(&folder.path().join("leasehold-data/store"))?;
            rows.push(vec![
                format!("`{command}`"),
                number(batches as f64, 0),
                number(leases.into(), 0),
                number(cost.real_seconds, 1),
                number(cost.megabytes, 0),
                number(disk_bytes as f64 / 1e6, 0),
            ]);
            results.push(json!({
                "command": command,
                "batches": batches,
                "leases": leases,
                "real_s": cost.real_seconds,
                "megabytes": cost.megabytes,
                "disk_bytes": disk_bytes,
            }));
        }
    }
    let header = [
        "command",
        "batches",
        "leases",
        "real s",
        "memory MB",
        "on disk MB",
    ];
    Options::from_args().print(&header, rows.into_iter(), &results.into());
    Ok(())
}

/// Writes renewals, each with the result of its command, as Ignite stores it. Returns their number.
fn write_dump(path: &Path, tables: u32) -> Result<u64, Box<dyn Error>> {
    let mut out = BufWriter::new(File::create(path)?);
    let mut batch = Workload::Steady.with_tables(tables);
    let mut time = batch.common_expiration();
    let (mut revision, mut bytes) = (0_u64, 0);
    while bytes < DUMP_BYTES {
        revision += 1;
        time = time.plus_millis(RENEWAL_INTERVAL_MS);
        batch.set_common_expiration(time.plus_millis(2 * RENEWAL_INTERVAL_MS));
        let result = format!("icp.{:036}_cnt_{revision}", 0);
        let leases = encode(Format::CompactV1, &batch)?;
        for (key, value) in [(&*result, vec![1]), ("placementdriver.leases", leases)] {
            let (key, value) = (hex::encode_upper(key), hex::encode_upper(value));
            let time = time.packed();
            let line = format!("0x{revision:016X}{key} ==> 0x{time:016X}01{value}\n");
            out.write_all(line.as_bytes())?;
            bytes += line.len();
        }
    }
    out.into_inner()?.sync_all()?;
    Ok(revision)
}
