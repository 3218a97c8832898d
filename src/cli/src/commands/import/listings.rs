//! `leasehold import --every`: imports successive listings as the history of a cluster.

use std::collections::BTreeSet;
use std::num::NonZero;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use leasehold_format::model::time::DurationExt;
use leasehold_import::{ChangeCounts, ListImporter};
use leasehold_input::lease_file::LeaseFile;
use leasehold_input::listing::{Listing, ListingSeries, ReadOptions};
use leasehold_stores::sled::SledStore;
use leasehold_text::duration::{duration_text, short_duration};

use crate::args::input_file::Input;
use crate::args::lease_file::ages_note;
use crate::args::usage::describe_source;
use crate::commands::import::imported::{Imported, ImportedList};
use crate::output::{self, CommandError, Context, StatusLineGuard, counted, live};

/// The shortest time between two listings.
const MIN_INTERVAL: Duration = Duration::from_secs(1);

/// The longest time from the first listing to the last. That takes about a million renewals.
const MAX_HISTORY: Duration = Duration::from_secs(31 * 86_400);

/// The most threads that read listings. Each keeps one of them in memory, and more threads would
/// only wait for the store.
const MAX_READERS: usize = 4;

pub(super) fn parse_every(text: &str) -> Result<Duration, String> {
    let every = leasehold_text::duration::parse(text).map_err(|error| describe_source(&error))?;
    if !(MIN_INTERVAL..=MAX_HISTORY).contains(&every) {
        let [least, most] = [MIN_INTERVAL, MAX_HISTORY].map(duration_text);
        return Err(format!("the time must be from {least} to {most}"));
    }
    Ok(every.floor_millis())
}

fn check_files(files: &[PathBuf], every: Duration) -> Result<(), CommandError> {
    let span = every.times(files.len().saturating_sub(1) as u64);
    let mut pairs = files.iter().zip(files.iter().skip(1));
    let why = if span > MAX_HISTORY {
        format!(
            "{} span {}, but the limit is {}: import fewer of them",
            counted(files.len() as u64, "listing"),
            short_duration(span),
            duration_text(MAX_HISTORY)
        )
    } else if files.iter().filter(|file| *file == Path::new("-")).count() > 1 {
        "standard input can be only one of the listings".to_owned()
    } else if let Some((first, second)) = pairs.find(|(a, b)| is_sorted_as_text(a, b)) {
        format!(
            "{} comes before {}: give the oldest listing first. A shell sorts numbers correctly \
             only if they have leading zeros, but `$(ls -v *.txt)` does so without them",
            first.display(),
            second.display()
        )
    } else {
        return Ok(());
    };
    Err(CommandError::Usage(why))
}

/// Whether two names are like `19.txt` and `2.txt`, which a shell puts into the wrong order.
fn is_sorted_as_text(first: &Path, second: &Path) -> bool {
    let [first, second] = [first, second].map(Path::to_string_lossy);
    let without_digits = |name: &str| name.replace(|c: char| c.is_ascii_digit(), "");
    first < second
        && first.len() > second.len()
        && without_digits(&first) == without_digits(&second)
}

/// The files of a history, and how to read them.
pub(super) struct Listings<'a> {
    files: &'a [PathBuf],
    every: Duration,
    options: ReadOptions,
    /// The highest age of the leases without a start in the first listing.
    max_age: Duration,
}

impl<'a> Listings<'a> {
    /// Refuses files that can't be a history, before any of them is read.
    pub(super) fn new(
        files: &'a [PathBuf],
        every: Duration,
        options: ReadOptions,
        max_age: Duration,
    ) -> Result<Self, CommandError> {
        check_files(files, every)?;
        Ok(Self {
            files,
            every,
            options,
            max_age,
        })
    }

    /// Reads the files on several threads, and stores them in their order.
    pub(super) fn import(&self, store: &SledStore) -> Result<Imported, CommandError> {
        let bar = live::progress_bar("{spinner} {human_pos} of {human_len} listings, {eta} left");
        bar.set_length(self.files.len() as u64);
        let _status_line = StatusLineGuard::new(&bar);
        let cores = thread::available_parallelism().map_or(1, NonZero::get);
        let readers = cores.min(MAX_READERS);
        thread::scope(|scope| {
            let start_reader = |first: usize| {
                let (sender, receiver) = mpsc::sync_channel(0);
                let mut indexes = (first..self.files.len()).step_by(readers);
                scope.spawn(move || {
                    indexes.all(|index| sender.send(self.read_listing(index)).is_ok())
                });
                receiver
            };
            let receivers: Vec<_> = (0..readers).map(start_reader).collect();
            let listings = receivers.iter().cycle();
            let listings = listings.map_while(|receiver| receiver.recv().ok());
            self.store_listings(store, &mut bar.wrap_iter(listings))
        })
    }

    /// Returns the name of a file, and its listing.
    fn read_listing(&self, index: usize) -> Result<(String, Box<Listing>), CommandError> {
        let input = Input::new(self.files[index].clone());
        let options = ReadOptions {
            allows_outage: index > 0,
            ..self.options.clone()
        };
        let name = input.name();
        let listing = LeaseFile::read_listing(&mut input.open_limited()?, &options);
        let listing = listing.context(&name)?;
        Ok((name, listing))
    }

    fn store_listings(
        &self,
        store: &SledStore,
        listings: &mut dyn Iterator<Item = Result<(String, Box<Listing>), CommandError>>,
    ) -> Result<Imported, CommandError> {
        // Most warnings hold for each of the files, so they are printed only for the first.
        let mut warnings = BTreeSet::new();
        let mut listings = listings.inspect(|read| {
            let Ok((name, listing)) = read else { return };
            for warning in listing.warnings() {
                if warnings.insert(warning.clone()) {
                    output::warn(format_args!("{name}: {warning}"));
                }
            }
        });
        let no_files = || CommandError::Usage("--every needs several listings".to_owned());
        let (name, first) = listings.next().ok_or_else(no_files)??;
        let (mut series, batch) = ListingSeries::new(&first, self.max_age).context(&name)?;
        let assumed_ages = first.assumed_ages(self.max_age);
        let mut how_read = first.summary().clone();
        drop(first);
        let mut importer = ListImporter::new(store, name, &batch, Some(self.every))?;
        let mut changes: Vec<ChangeCounts> = Vec::new();
        for read in listings {
            let (name, listing) = read?;
            if listing.summary().columns != how_read.columns {
                output::warn(format_args!(
                    "{name} has other columns than the first listing"
                ));
            }
            how_read.left_out += listing.summary().left_out;
            let new = series.add(&listing).context(&name)?;
            changes.push(importer.add_listing(name, &new.holders, &new.tables)?);
        }
        changes.retain(|listing| listing.changed() > 0);
        let (summary, listings) =
            importer.finish(assumed_ages, &|warning| output::warn(warning))?;
        let mut notes = how_read.notes();
        notes.extend(assumed_ages.map(|ages| ages_note("The first listing", ages)));
        let list = ImportedList {
            naive_bytes: 0,
            notes,
            listing: Some(how_read),
            listings,
            changes,
        };
        Ok(Imported {
            summary,
            list: Some(list),
        })
    }
}
