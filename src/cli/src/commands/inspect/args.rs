//! The flags of `leasehold inspect`.

use std::path::PathBuf;

use clap::Args;
use leasehold_format::codec::Format;

use crate::args::{name_parser, parse_revision};

/// Show the parts of a stored batch or delta, and their sizes
///
/// The command reads a batch in any format, with or without the header that leasehold stores before
/// it. It also reads a delta, which contains only the changes since the previous batch.
///
/// The source is a file or a data directory, on which an instance may be running. With a data
/// directory, the report also names the partitions and nodes that a delta refers to.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  leasehold inspect batch.bin
  leasehold inspect --data mine                      the last stored record
  leasehold inspect --data mine --revision 1200      an earlier record
  leasehold inspect --data mine --raw > record.bin   saves the record")]
pub(crate) struct Inspect {
    /// File with the stored batch or delta. `-` is standard input
    #[arg(default_value = "-")]
    pub file: PathBuf,
    /// Format of the batch [default: detected]
    #[arg(long, value_parser = name_parser(Format::NAMED, Format::name))]
    pub format: Option<Format>,
    /// Also accept a batch of Ignite that lacks its distribution zones or has ambiguous holders.
    /// The leases can then be wrong
    #[arg(long)]
    pub lenient: bool,
    /// Read from this data directory instead of a file
    #[arg(long, value_name = "DIR", conflicts_with_all = ["file", "format"])]
    pub data: Option<PathBuf>,
    /// Show the last record at or before this revision [default: the newest]
    #[arg(long, value_name = "R", value_parser = parse_revision, conflicts_with_all = ["file", "format"])]
    pub revision: Option<u64>,
    /// Write the unmodified bytes of the record to standard output
    #[arg(long, conflicts_with_all = ["file", "format", "json"])]
    pub raw: bool,
    /// Show more columns for the changes of a delta: rows, starts and expirations
    #[arg(long, conflicts_with_all = ["raw", "json"])]
    pub wide: bool,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

impl Inspect {
    /// Whether the command prints a report, and not the bytes of a record.
    pub(crate) const fn only_prints(&self) -> bool {
        !self.raw
    }
}
