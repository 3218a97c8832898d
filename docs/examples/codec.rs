//! Measures a format of your own beside leasehold's formats. Here that format is JSON.
//!
//! Run it with `cargo run --release --example codec`. To measure other leases, add the name of a
//! workload such as `month`, or of a file. In your own project, it needs these dependencies, where
//! `path` leads to your clone of this repository:
//!
//! ```toml
//! leasehold = { path = "../leasehold", default-features = false, features = ["compare"] }
//! serde_json = "1"
//! ```

use std::error::Error;
use std::path::Path;
use std::process::ExitCode;

use leasehold::compare::{Codec, Report, Subject, measure};
use leasehold::{Lease, LeaseBatch};

fn encode(batch: &LeaseBatch) -> Result<Vec<u8>, Box<dyn Error>> {
    Ok(serde_json::to_vec(&batch.leases().collect::<Vec<_>>())?)
}

fn decode(bytes: &[u8]) -> Result<LeaseBatch, Box<dyn Error>> {
    let leases: Vec<Lease> = serde_json::from_slice(bytes)?;
    Ok(LeaseBatch::from_leases(&leases)?)
}

pub(crate) fn compare(name: &str) -> Result<Report, Box<dyn Error>> {
    let subject = if name.contains(['.', '/']) || Path::new(name).is_file() {
        Subject::read(name)?
    } else {
        Subject::workload(name)?
    };
    Ok(measure(&subject, vec![Codec::new("json", encode, decode)])?)
}

fn main() -> ExitCode {
    let name = std::env::args().nth(1);
    match compare(name.as_deref().unwrap_or("reference")) {
        Ok(report) => {
            print!("{report}");
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}
