//! `leasehold compare --leases`: how size and times grow with the number of leases.

mod page;
mod report;

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::Args;
use leasehold_format::codec::samples::Sample;
use leasehold_format::model::workload::Workload;

use crate::args::files::NamedFiles;
use crate::args::leases::parse_count;
use crate::formats::compare::growth::report::Growth;
use crate::formats::compare::subject::{GENERATOR_FLAGS, MAX_LEASES};
use crate::formats::compare::times::print_results;
use crate::output::{CommandError, print, warn};
use crate::output_file;

const HEADING: &str = "Growth with the number of leases";

/// Each batch takes seconds to measure.
const MAX_BATCHES: usize = 20;

/// The arguments of the other reports, in addition to [`GENERATOR_FLAGS`].
const OTHER_REPORTS: [&str; 13] = [
    "file",
    "data",
    "url",
    "steps",
    "all",
    "changed",
    "exchange",
    "sketches",
    "config",
    "model",
    "lease-interval",
    "max-skew",
    "snapshot-every",
];

// Each flag has the conflicts, because clap ignores `requires` if the required flag would conflict with a given one.
#[derive(Debug, Args)]
pub(super) struct GrowthArgs {
    /// Measure the workload with each of these numbers of leases: up to 20 numbers from 1 to 4000000
    #[arg(long, help_heading = HEADING, value_name = "N,…", value_delimiter = ',', value_parser = parse_leases,
          conflicts_with_all = OTHER_REPORTS, conflicts_with_all = GENERATOR_FLAGS)]
    leases: Vec<u32>,
    /// Print CSV, with one line for each number of leases and each format
    #[arg(long, help_heading = HEADING, requires = "leases", conflicts_with = "json",
          conflicts_with_all = OTHER_REPORTS, conflicts_with_all = GENERATOR_FLAGS)]
    csv: bool,
    /// Also write a page with charts
    #[arg(long, help_heading = HEADING, value_name = "FILE", requires = "leases",
          conflicts_with_all = OTHER_REPORTS, conflicts_with_all = GENERATOR_FLAGS)]
    html: Option<PathBuf>,
    /// Let --html replace an existing file
    #[arg(long, hide_short_help = true, help_heading = HEADING, requires = "html",
          conflicts_with_all = OTHER_REPORTS, conflicts_with_all = GENERATOR_FLAGS)]
    force: bool,
}

impl GrowthArgs {
    pub(crate) fn is_requested(&self) -> bool {
        !self.leases.is_empty()
    }

    pub(crate) fn run(
        &self,
        sample: Sample,
        json: bool,
        files: &NamedFiles,
    ) -> Result<(), CommandError> {
        let Sample::Synthetic(workload) = sample else {
            let names = Workload::ALL.map(Workload::name).join(", ");
            return Err(CommandError::Usage(format!(
                "the workload {sample} has a fixed size: with --leases, choose one of {names}"
            )));
        };
        let leases: BTreeSet<_> = self.leases.iter().copied().collect();
        if leases.len() > MAX_BATCHES {
            return Err(CommandError::Usage(format!(
                "--leases has {} numbers: give at most {MAX_BATCHES}",
                leases.len()
            )));
        }
        if let Some(file) = &self.html {
            output_file::check(file, self.force, &files.except(&["html"]))?;
        }

        let growth = Growth::measure(workload, &leases)?;
        // Each output is made even if the other one fails.
        let written = match &self.html {
            Some(file) => output_file::write(file, page::to_html(&growth).as_bytes(), self.force),
            None => Ok(()),
        };
        let printed = if json {
            print_results(growth.json())
        } else if self.csv {
            print(&growth.csv())
        } else {
            print(&growth.text())
        };
        if let Some(warning) = growth.busy_warning() {
            warn(warning);
        }
        written.and(printed)
    }
}

fn parse_leases(text: &str) -> Result<u32, String> {
    parse_count(text, MAX_LEASES).ok_or_else(|| {
        format!("expected numbers from 1 to {MAX_LEASES} without thousands separators, such as 1000,25000")
    })
}
