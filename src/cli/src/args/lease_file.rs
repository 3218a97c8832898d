//! The file of leases that `compare`, `encode` and `import` read, and its flags `--columns` and
//! `--age`.

use std::io::Read;
use std::time::Duration;

use leasehold_compare::gaps::with_consecutive_partitions;
use leasehold_format::codec::breakdown::count_gaps;
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::time::DurationExt;
use leasehold_input::json_lines;
use leasehold_input::lease_file::{LeaseFile, MAX_FILE_BYTES};
use leasehold_input::listing::{ColumnNames, Listing, ReadOptions};
use leasehold_metadata::catalog::assumed_ages::{AssumedAges, DEFAULT_AGE};
use leasehold_text::duration::short_duration;

use crate::args::input_file::{Input, refuse_delta_or_backup};
use crate::args::usage::describe_source;
use crate::output::{CommandError, Context, counted, warn};

/// The length of the unit `y` of a duration: 365.25 days.
const SECONDS_PER_YEAR: u64 = 31_557_600;

/// The highest `--age`, 50 years. The timestamps of leases count from 1970, so a lease can't be
/// much older.
const MAX_AGE: Duration = Duration::from_secs(50 * SECONDS_PER_YEAR);

#[derive(Debug, clap::Args)]
pub(crate) struct ColumnArgs {
    /// The header's names for the columns of a CSV or listing, such as
    /// table=db,partition=id,holder=owner. The other columns are start, expiration and role
    /// [default: the names that common databases use]
    #[arg(long, value_name = "COLUMN=NAME,…")]
    columns: Option<ColumnNames>,
}

impl ColumnArgs {
    pub(crate) fn options(&self, is_lenient: bool) -> ReadOptions {
        ReadOptions {
            columns: self.columns.clone().unwrap_or_default(),
            is_lenient,
            allows_outage: false,
        }
    }

    /// Opens and reads a file of any form.
    pub(crate) fn read_input(
        &self,
        input: &Input,
        is_lenient: bool,
    ) -> Result<LeaseFile, CommandError> {
        let mut file = input.open_limited()?;
        self.read(&input.name(), &mut file, MAX_FILE_BYTES, is_lenient)
    }

    /// Reads the file `name` from `input`. If it is binary, it may have `max_binary_bytes`.
    pub(crate) fn read(
        &self,
        name: &str,
        input: &mut dyn Read,
        max_binary_bytes: u64,
        is_lenient: bool,
    ) -> Result<LeaseFile, CommandError> {
        let options = self.options(is_lenient);
        let file = LeaseFile::read(input, &options, max_binary_bytes).context(name)?;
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

/// The flag `--age` of `encode` and `import`.
#[derive(Debug, clap::Args)]
pub(crate) struct AgeArgs {
    /// Give each lease without a start a random age of up to this time [default: 30d]
    #[arg(long, value_name = "DURATION", value_parser = parse_age)]
    age: Option<Duration>,
}

impl AgeArgs {
    pub(crate) fn max_age(&self) -> Duration {
        self.age.unwrap_or(DEFAULT_AGE)
    }

    /// Warns if the flag is given, although no age has been `assumed`.
    pub(crate) fn warn_if_unused(&self, assumed: Option<AssumedAges>) {
        if self.age.is_some() && assumed.is_none() {
            warn("--age has no effect, because each lease has a start");
        }
    }
}

pub(crate) fn parse_age(text: &str) -> Result<Duration, String> {
    let age = leasehold_text::duration::parse(text).map_err(|error| describe_source(&error))?;
    if age > MAX_AGE {
        return Err("the age must be at most 50 years".to_owned());
    }
    // Round down to milliseconds, the resolution of lease times. Otherwise two different ages in a
    // list could give the same batch.
    Ok(Duration::from_millis(age.millis()))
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
    max_age: Duration,
) -> Result<(LeaseBatch, Vec<String>), CommandError> {
    for problem in listing.warnings() {
        warn(format_args!("{name}: {problem}"));
    }
    let mut batch = listing.to_batch(max_age).context(name)?;
    let mut notes = listing.summary().notes();
    let ages = listing.assumed_ages(max_age);
    notes.extend(ages.map(|ages| ages_note("The file", ages)));
    if count_gaps(&batch) > 0 {
        batch = with_consecutive_partitions(&batch);
        notes.push("The partitions of each table are numbered from 0, without gaps.".to_owned());
    }
    Ok((batch, notes))
}

/// A sentence on the `ages` that were made up for the leases of a `file`.
pub(crate) fn ages_note(file: &str, ages: AssumedAges) -> String {
    format!(
        "{file} has no `start` for {}, so the ages are assumed to be random, up to {} (--age).",
        counted(ages.leases, "lease"),
        short_duration(ages.max_age)
    )
}
