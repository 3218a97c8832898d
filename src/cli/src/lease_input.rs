//! The file of leases that `compare`, `encode` and `import` read, and its flag `--columns`.

use std::io::Read;

use leasehold_compare::gaps::with_consecutive_partitions;
use leasehold_compare::lease_file::LeaseFile;
use leasehold_compare::listing::{ColumnNames, DEFAULT_AGE, Listing};
use leasehold_format::codec::breakdown::count_gaps;
use leasehold_format::model::batch::LeaseBatch;
use leasehold_text::json_lines;

use crate::input::refuse_delta_or_backup;
use crate::output::{CommandError, Context, counted, short_duration, warn};

#[derive(Debug, clap::Args)]
pub(crate) struct ColumnArgs {
    /// The header's names for the columns of a CSV or listing, such as
    /// table=db,partition=id,holder=owner. The other columns are start, expiration and role
    /// [default: the names that common databases use]
    #[arg(long, value_name = "COLUMN=NAME,…")]
    columns: Option<ColumnNames>,
}

impl ColumnArgs {
    /// Reads the file `name` from `input`. If it is binary, it may have `max_binary_bytes`.
    pub(crate) fn read(
        &self,
        name: &str,
        input: &mut dyn Read,
        max_binary_bytes: u64,
    ) -> Result<LeaseFile, CommandError> {
        let columns = self.columns.clone().unwrap_or_default();
        let file = LeaseFile::read(input, &columns, max_binary_bytes).context(name)?;
        if let LeaseFile::Binary(bytes) = &file {
            refuse_delta_or_backup(name, bytes)?;
        }
        if !matches!(file, LeaseFile::Listing(_)) {
            self.warn_if_given();
        }
        Ok(file)
    }

    /// Call this if the input has no columns.
    pub(crate) fn warn_if_given(&self) {
        if self.columns.is_some() {
            warn("--columns has no effect, because the input is no CSV or listing");
        }
    }
}

/// Warns if the JSON lines of the file `name` have probably not given the intended batch.
pub(crate) fn warn_of_json(name: &str, batch: &LeaseBatch) {
    if let Some(problem) = json_lines::warning(batch) {
        warn(format_args!("{name}: {problem}"));
    }
}

/// The batch that `compare` measures for a listing, and sentences on how it was made. Prints the
/// warnings for the file `name`.
pub(crate) fn batch_of_listing(
    name: &str,
    listing: &Listing,
) -> Result<(LeaseBatch, Vec<String>), CommandError> {
    for problem in listing.warnings() {
        warn(format_args!("{name}: {problem}"));
    }
    let mut batch = listing.to_batch(DEFAULT_AGE).context(name)?;
    let mut notes = listing.summary().notes();
    if let leases @ 1.. = listing.count_without_start() {
        notes.push(format!(
            "The file has no `start` for {}, so the ages are random, up to {}.",
            counted(leases as u64, "lease"),
            short_duration(DEFAULT_AGE)
        ));
    }
    if count_gaps(&batch) > 0 {
        batch = with_consecutive_partitions(&batch);
        notes.push("The partitions of each table are numbered from 0, without gaps.".to_owned());
    }
    Ok((batch, notes))
}
