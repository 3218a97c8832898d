//! `leasehold store-bench`: measures the cost of storing lease renewals in sled or etcd.

mod batch;
mod measurement;
#[cfg(feature = "etcd")]
mod report;
#[cfg(feature = "etcd")]
mod run;
#[cfg(feature = "etcd")]
mod session;
mod sled;
#[cfg(feature = "etcd")]
mod strategies;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;

use crate::cli::args::store::BenchTarget;
use crate::cli::output::CommandError;
use crate::cli::store_bench::measurement::RunLength;

/// How to print the report.
#[derive(Debug, Clone, Copy)]
pub(crate) enum OutputFormat {
    Json,
    Table {
        /// Whether to show all columns.
        wide: bool,
    },
}

/// Measure the cost of lease renewals on your disk or etcd, with different ways to store them
///
/// Each strategy renews the same leases on the same store. The command then reads them back and
/// verifies them. The strategies are:
///
/// - one batch per renewal, as `leasehold run` stores it, in several formats and in the layout
///   delta;
///
/// - on etcd, one key per lease, in transactions with as many puts as it allows (--max-txn-ops);
///
/// - on etcd, native leases with keep-alives: one per partition, and one per leaseholder.
///
/// A renewal is due every 2.5 s. sled writes into temporary directories below --dir. They are
/// removed at the end and after Ctrl-C.
///
/// On etcd all keys have the given prefix, which must be unused. They are also
/// removed at the end and after Ctrl-C. With the default settings the database of etcd grows by
/// about 150 MB. To free this space, compact and defragment etcd.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  leasehold store-bench --store sled --dir /var/lib/leasehold --json > disk.json
  leasehold store-bench --store etcd://127.0.0.1:2379/bench
  leasehold store-bench --store etcd://10.0.0.1,10.0.0.2/bench --leases 5000
  leasehold store-bench --store etcds://etcd.example/bench --cacert ca.pem")]
pub(crate) struct StoreBench {
    #[command(flatten)]
    target: BenchTarget,
    /// With sled: a directory on the disk to measure [default: the current directory]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Numbers of leases to measure
    #[arg(
        long,
        value_name = "N,…",
        value_delimiter = ',',
        default_values_t = [1000, 10_000, 25_000],
        value_parser = clap::value_parser!(u32).range(1..=1_000_000)
    )]
    leases: Vec<u32>,
    /// Minimum number of renewals per strategy
    #[arg(
        long,
        value_name = "N",
        default_value_t = 10,
        value_parser = clap::value_parser!(u32).range(1..=100_000)
    )]
    renewals: u32,
    /// Minimum time per strategy. A strategy can end earlier after it has sent 8 MiB [default:
    /// 250ms with sled, 1s with etcd]
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration)]
    time: Option<Duration>,
    /// Show more columns: costs of one renewal
    #[arg(long, conflicts_with = "json")]
    wide: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl StoreBench {
    pub(crate) fn run(self) -> Result<(), CommandError> {
        let format = match (self.json, self.wide) {
            (true, _) => OutputFormat::Json,
            (false, wide) => OutputFormat::Table { wide },
        };
        let length = |default_ms| RunLength {
            min_renewals: self.renewals as usize,
            min_time: self.time.unwrap_or(Duration::from_millis(default_ms)),
        };
        // Without the feature `etcd` this fails for an etcd, and says how to build with it.
        match (self.target.etcd_options()?, self.dir.as_deref()) {
            (None, parent) => {
                let parent = parent.unwrap_or(Path::new("."));
                sled::run(parent, &self.leases, length(250), format)
            }
            #[cfg(feature = "etcd")]
            (Some(options), None) => run::run(options, &self.leases, length(1000), format),
            (Some(_), _) => Err(CommandError::Usage(
                "--dir requires --store sled".to_owned(),
            )),
        }
    }
}
