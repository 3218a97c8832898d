//! `leasehold verify`: checks everything in a store.
//!
//! The checks themselves are in other crates. This module opens the store, adds sled's check of its
//! own file, and prints the findings with advice on how to recover.

use std::io::{self, Write};
use std::time::Duration;

use clap::Args;
use leasehold_daemon::store_client::OpenStore;
use leasehold_metadata::catalog::duration::parse_millis;
use leasehold_metadata::catalog::timings::Timings;
use leasehold_metadata::records::cluster::read_catalog;
use leasehold_metadata::records::verify::{Finding, VerifyReport, verify};
use leasehold_metastorage::store::{Metastorage, StoreError};
use leasehold_stores::backup::{RESTORE_ADVICE, export};
use leasehold_stores::sled::REPAIR_ADVICE;

use crate::args::source::{DataArgs, OpenStoreError};
use crate::output::{CommandError, count, counted, print_with, wrapped_message, write_json};

/// Check all stored data for damage
///
/// The command reads the whole store. It reports wrong checksums, unreadable batches and leases
/// that violate the protocol. It also checks that the recorded sizes match their batches, and that
/// the sums of older sizes are valid. The exit code is 1 if anything is wrong.
///
/// No instance may be running on the directory or writing to the etcd. The command changes nothing,
/// because it reads a temporary copy of the directory.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    leasehold verify --data leasehold-data\n  \
    leasehold verify --store etcd://127.0.0.1:2379/prod")]
pub(crate) struct Verify {
    #[command(flatten)]
    data: DataArgs,
    /// Maximum clock skew of the cluster. Successive accepted leases of a partition must be at
    /// least this far apart [default: the lowest value with which the cluster has run, or 500ms]
    #[arg(long, value_name = "DURATION", value_parser = parse_millis)]
    max_skew: Option<Duration>,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// The lowest maximum skew with which the cluster has run. If the cluster record is missing or
/// damaged, this is the default skew, so that the rest of the store can still be verified.
fn lowest_max_skew(store: &dyn Metastorage) -> Duration {
    match read_catalog(store) {
        Ok(Some(catalog)) => catalog.record().settings.lowest_max_skew,
        _ => Timings::default().max_skew,
    }
}

impl Verify {
    pub(crate) fn run(self) -> Result<(), CommandError> {
        let mut advice = String::new();
        let report = match self.data.open() {
            Ok(OpenStore { store, sled, .. }) => {
                let max_skew = self.max_skew.unwrap_or_else(|| lowest_max_skew(&*store));
                let mut report = verify(&*store, max_skew)
                    .map_err(|error| CommandError::Failed(error.to_string()))?;
                match sled.map_or(Ok(()), |sled| sled.check_pages()) {
                    Err(StoreError::Damaged(why)) => {
                        add_unless_listed(&mut report, why.message().to_owned());
                        advice = format!(".\n{}", repair_advice(&*store));
                    }
                    result => result?,
                }
                report
            }
            Err(OpenStoreError::Damaged(why)) => {
                if let Some(text) = why.advice() {
                    advice = format!(".\n{text}");
                }
                let mut report = VerifyReport::default();
                add_unless_listed(&mut report, why.message().to_owned());
                report
            }
            Err(error) => return Err(error.into()),
        };
        let printed = print_with(|out| {
            if self.json {
                write_json(out, &report)
            } else {
                print_report(out, &report)
            }
        });
        match report.damaged {
            0 => printed,
            damaged => Err(CommandError::Failed(format!(
                "{} found{advice}",
                counted(damaged, "problem")
            ))),
        }
    }
}

/// Adds damage in sled's file to a report, unless it is listed already. It is listed if a value
/// that was verified lies in the damaged part of the file.
fn add_unless_listed(report: &mut VerifyReport, what: String) {
    if !report.damage.iter().any(|finding| finding.what == what) {
        report.damaged += 1;
        report.damage.push(Finding {
            revision: None,
            key: None,
            what,
        });
    }
}

/// What to do about damage of sled's file. That depends on whether a backup can still be made.
fn repair_advice(store: &dyn Metastorage) -> &'static str {
    match export(store, io::sink(), |_, _| ()) {
        Ok(_) => REPAIR_ADVICE,
        Err(_) => RESTORE_ADVICE,
    }
}

fn print_report(out: &mut impl Write, report: &VerifyReport) -> io::Result<()> {
    for finding in &report.damage {
        let place = match (finding.revision, finding.key.as_deref()) {
            (Some(revision), Some(key)) => format!("revision {revision}, {key}: "),
            (Some(revision), None) => format!("revision {revision}: "),
            (None, Some(key)) => format!("{key}: "),
            (None, None) => String::new(),
        };
        writeln!(out, "{}", wrapped_message(&(place + &finding.what)))?;
    }
    let more = report.damaged.saturating_sub(report.damage.len() as u64);
    if more > 0 {
        writeln!(out, "and {} more", count(more))?;
    }
    if report.damaged > 0 {
        writeln!(out)?;
    }
    if report.unchecked > 0 {
        writeln!(
            out,
            "The leases of {} could not be checked: an earlier record is damaged.",
            counted(report.unchecked, "delta")
        )?;
    }
    if report.has_unread_size_records {
        writeln!(
            out,
            "Not all size records were read: reading ended at a damaged one."
        )?;
    }
    write!(out, "{}", counted(report.batches, "batch"))?;
    if report.size_buckets > 0 {
        write!(out, ", {}", counted(report.size_buckets, "size bucket"))?;
    }
    let records = counted(report.size_records, "size record");
    write!(out, " and {records} read")?;
    if report.damaged == 0 {
        write!(out, ": no damage found")?;
    }
    writeln!(out)?;
    let first = report.compacted.saturating_add(1);
    let last = report.revision;
    let last_text = count(last);
    match first {
        // The store could not be opened.
        _ if last == 0 => Ok(()),
        1 => writeln!(out, "Checked all changes up to revision {last_text}."),
        first if first <= last => writeln!(
            out,
            "Checked all changes from revision {} to {last_text}. Earlier ones are deleted.",
            count(first)
        ),
        _ => writeln!(
            out,
            "Checked the values at revision {last_text}. After a restore there is no history."
        ),
    }
}
