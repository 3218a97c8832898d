//! `leasehold import`: creates a data directory from a list of leases, from successive
//! [`listings`], or from a cluster of Apache Ignite 3.
//!
//! The crate `leasehold-import` does the conversion. This module opens the inputs, tells a dump
//! from other files, and prints the summary. Afterwards, commands such as `plan`, `sizes` and
//! `outages` work on the imported cluster.

mod imported;
mod listings;
mod text;

use std::io::{BufReader, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use leasehold_daemon::data_directory::NewDataDirectory;
use leasehold_format::codec::naive_size;
use leasehold_import::{
    DETECTION_BYTES, ImportError, Importer, ListImporter, MAX_BATCH_BYTES, NOT_FLUSHED, RestApi,
    Summary, is_dump,
};
use leasehold_input::lease_file::LeaseFile;
use leasehold_metastorage::store::StoreError;
use leasehold_stores::sled::SledStore;
use serde::Serialize;

use crate::args::ignite::IgniteArgs;
use crate::args::input_file::{Input, Payload, check_doubt};
use crate::args::lease_file::{AgeArgs, ColumnArgs, batch_of_listing, warn_of_json};
use crate::args::shell;
use crate::commands::import::imported::{Imported, ImportedList};
use crate::commands::import::listings::Listings;
use crate::commands::import::text::{describe, describe_history, describe_list};
use crate::output::{self, CommandError, Context, StatusLineGuard, live};

const READ_BUFFER_BYTES: usize = 64 << 10;

/// Bytes at the start of a file that show what kind of file it is.
const START_BYTES: u64 = 1 << 10;

/// Create a data directory from the leases of your cluster
///
/// FILE can be a CSV, the listing of another database, or any other file that `leasehold compare`
/// reads. `plan`, `check` and `run` can then simulate a cluster with these tables, nodes and
/// leases.
///
/// With --every, several listings become a history, with leasehold's renewals between them.
/// `leasehold sizes` then says what it costs in each format and layout.
///
/// With --ignite, the command reads the nodes, distribution zones, replicas and settings of a
/// running cluster of Apache Ignite 3. It sends only GET requests, and all nodes must be up.
/// Ignite's REST API does not show the leaseholders, so the import assumes that the leases are
/// spread evenly, and gives them random ages.
///
/// To get the real leases with their history and outages, import a dump of a node's metastorage,
/// either alone or together with --ignite. You can make the dump with RocksDB's `ldb --hex scan`,
/// or with docs/examples/Dump.java from leasehold's repository. A dump contains the passwords of
/// the cluster in clear text, but they are not imported.
///
/// You can also import files that contain one batch of Ignite each, in any format. Give the oldest
/// file first.
///
/// If the import fails or you press Ctrl-C, it removes what it has written.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  leasehold import topics.txt --data mine
  leasehold import 00.txt 01.txt 02.txt --every 1m --data mine
  leasehold import --ignite http://127.0.0.1:10300 --data mine
  leasehold import --ignite https://db1:10400 --trusted-ca-file ca.pem \\
      --user admin --password-file password.txt --data mine
  leasehold import --ignite http://127.0.0.1:10300 dump.txt --data mine
  leasehold import dump.txt --data mine --skip-damaged
  leasehold import older.bin newer.bin --data mine")]
pub(crate) struct Import {
    /// One list of leases, successive listings, one dump, or files of single batches. `-` is
    /// standard input, the default without --ignite
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
    /// The time from one listing to the next. Give the oldest file first
    #[arg(long, value_name = "DURATION", value_parser = listings::parse_every,
          conflicts_with_all = ["ignite", "skip_damaged"])]
    every: Option<Duration>,
    #[command(flatten)]
    columns: ColumnArgs,
    #[command(flatten)]
    age: AgeArgs,
    /// Data directory to create. An existing directory must be empty
    #[arg(long, value_name = "DIR", default_value = shell::DEFAULT_DATA)]
    data: PathBuf,
    /// Skip damaged lines of a dump with a warning, instead of failing at the first one
    #[arg(long)]
    skip_damaged: bool,
    /// Also accept a listing that lacks rows, or a batch of Ignite that lacks its distribution
    /// zones or has ambiguous holders. The leases can then be wrong
    #[arg(long)]
    lenient: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    ignite: IgniteArgs,
}

impl Import {
    pub(crate) fn run(mut self) -> Result<(), CommandError> {
        // The message does not show the URL, which can have a password.
        let is_url = |file: &PathBuf| file.to_string_lossy().contains("://");
        if self.files.iter().any(is_url) {
            return Err(CommandError::Usage(
                "a URL is not a file: use --ignite URL".to_owned(),
            ));
        }
        let api = self.ignite.api()?;
        if self.files.is_empty() && api.is_none() {
            self.files.push("-".into());
        } else if self.files.is_empty() && is_stdin_redirected() {
            output::warn("standard input is not read: if it has a dump, add the argument `-`");
        }
        if self.every.take_if(|_| self.files.len() < 2).is_some() {
            output::warn("--every has no effect, because there is only one file");
        }
        let (options, max_age) = (self.columns.options(self.lenient), self.age.max_age());
        let listings = self
            .every
            .map(|every| Listings::new(&self.files, every, options, max_age));
        let listings = listings.transpose()?;
        let directory = NewDataDirectory::prepare(&self.data)?;
        let store = directory.create_store(true)?;
        let Imported { summary, list } = match listings {
            Some(listings) => listings.import(&store)?,
            None => self.import_files(&store, api.as_ref())?,
        };
        drop(store);
        directory.finish(output::warn)?;
        self.age.warn_if_unused(summary.assumed_starts);
        let data = self.data.display().to_string();
        if !self.json {
            return output::print(&match &list {
                Some(list) => match list.listings {
                    Some(listings) => describe_history(&summary, list, listings, &data),
                    None => describe_list(&summary, list, &data),
                },
                None => describe(&summary, &data),
            });
        }
        output::print_json(&ImportJson {
            summary,
            data,
            list: list.unwrap_or_default(),
        })
    }

    /// Imports one list of leases, or the files and the API of Ignite.
    fn import_files(
        &self,
        store: &SledStore,
        api: Option<&RestApi>,
    ) -> Result<Imported, CommandError> {
        let mut importer = Importer::new(store, &|warning| output::warn(warning))?;
        importer.set_lenient(self.lenient);
        importer.set_max_age(self.age.max_age());
        if let Some(api) = api {
            importer.read_cluster(api)?;
        }
        for file in &self.files {
            if let Some(list) = self.read(file, api.is_some(), store, &mut importer)? {
                return Ok(list);
            }
        }
        Ok(Imported {
            summary: importer.finish()?,
            list: None,
        })
    }

    /// Passes a file of Ignite to the importer. A list of leases must be the only file, and so
    /// completes the import.
    fn read(
        &self,
        file: &Path,
        must_be_dump: bool,
        store: &SledStore,
        importer: &mut Importer<'_>,
    ) -> Result<Option<Imported>, CommandError> {
        let input = Input::new(file.to_owned());
        let name = input.name();
        if file.is_dir() {
            return Err(CommandError::Usage(format!(
                "{name} is a directory: import a dump of it, as `leasehold import --help` describes"
            )));
        }
        let size = file.metadata().map_or(0, |file| file.len());
        let bar = live::progress_bar(match size {
            0 => "{spinner} {decimal_bytes} read in {elapsed}",
            _ => "{spinner} {decimal_bytes} of {decimal_total_bytes} read, {eta} left",
        });
        bar.set_length(size);
        let _status_line = StatusLineGuard::new(&bar);
        let mut rest = bar.wrap_read(input.open()?);
        let mut start = Vec::new();
        let mut head = rest.by_ref().take(START_BYTES.max(DETECTION_BYTES));
        if head.read_to_end(&mut start).context(&name)? == 0 {
            let why = format!("it is empty. {NOT_FLUSHED}");
            return Err(CommandError::with_context(name, why));
        }
        let mut whole = BufReader::with_capacity(READ_BUFFER_BYTES, start.as_slice().chain(rest));
        if is_dump(&start) {
            self.check_only_file(&name, "a dump")?;
            self.columns.warn_if_given();
            importer.read_dump(name, whole, self.skip_damaged)?;
            return Ok(None);
        }
        if must_be_dump {
            return Err(CommandError::Usage(format!(
                "{name} is not a dump, because it does not start with 0x: import other files without --ignite"
            )));
        }
        let file = self
            .columns
            .read(&name, &mut whole, MAX_BATCH_BYTES, self.lenient);
        let mut assumed_ages = None;
        let (batch, notes, listing) = match file.map_err(|error| hint_at_hex(error, &start))? {
            LeaseFile::Binary(bytes) => {
                add_batch(name, bytes, self.lenient, importer)?;
                return Ok(None);
            }
            LeaseFile::Json(batch) => {
                self.check_only_file(&name, "a list of leases")?;
                warn_of_json(&name, &batch);
                (batch, Vec::new(), None)
            }
            LeaseFile::Listing(_) if self.files.len() > 1 => {
                return Err(CommandError::Usage(format!(
                    "{name} is a listing: to import several as a history, give the time between \
                     them, as in --every 1m"
                )));
            }
            LeaseFile::Listing(listing) => {
                let max_age = self.age.max_age();
                assumed_ages = listing.assumed_ages(max_age);
                let (batch, notes) = batch_of_listing(&name, &listing, max_age)?;
                (batch, notes, Some(listing.summary().clone()))
            }
        };
        let list = Some(ImportedList {
            naive_bytes: naive_size(&batch) as u64,
            notes,
            listing,
            ..ImportedList::default()
        });
        let importer = ListImporter::new(store, name, &batch, None)?;
        drop(batch);
        let (summary, _) = importer.finish(assumed_ages, &|warning| output::warn(warning))?;
        Ok(Some(Imported { summary, list }))
    }

    fn check_only_file(&self, name: &str, kind: &str) -> Result<(), CommandError> {
        if self.files.len() > 1 {
            return Err(CommandError::Usage(format!(
                "{name} is {kind}: import it without other files"
            )));
        }
        Ok(())
    }
}

#[derive(Serialize)]
struct ImportJson {
    #[serde(flatten)]
    summary: Summary,
    data: String,
    #[serde(flatten)]
    list: ImportedList,
}

/// Extends the error for a file that `ldb` may have printed without `--hex`, as `key : value`.
fn hint_at_hex(error: CommandError, start: &[u8]) -> CommandError {
    if !String::from_utf8_lossy(start).contains(" : ") {
        return error;
    }
    CommandError::Failed(format!(
        "{}. For a dump of Ignite, give the output of `ldb --hex scan`",
        error.message()
    ))
}

/// Whether standard input is a pipe, or a file with content.
fn is_stdin_redirected() -> bool {
    let input = std::fs::metadata("/dev/stdin");
    #[cfg(unix)]
    if input
        .iter()
        .any(|metadata| std::os::unix::fs::FileTypeExt::is_fifo(&metadata.file_type()))
    {
        return true;
    }
    input.is_ok_and(|metadata| metadata.is_file() && metadata.len() > 0)
}

fn add_batch(
    name: String,
    bytes: Vec<u8>,
    is_lenient: bool,
    importer: &mut Importer<'_>,
) -> Result<(), CommandError> {
    let with_hint = |error: CommandError| {
        CommandError::Failed(format!(
            "{}. {}, or give the output of `ldb --hex scan`, which starts with 0x",
            error.message(),
            LeaseFile::OTHER_FORMS
        ))
    };
    let payload = Payload::new(name.clone(), bytes, None)?;
    let decoded = payload.decode_lenient().map_err(with_hint)?;
    check_doubt(&name, decoded.doubt.as_ref(), is_lenient)?;
    Ok(importer.add_single_batch(name, payload.payload(), decoded)?)
}

impl From<ImportError> for CommandError {
    fn from(error: ImportError) -> Self {
        Self::Failed(match error {
            ImportError::DamagedLine { .. } => {
                format!("{error}. Make a new dump, or import the other lines with --skip-damaged")
            }
            ImportError::Store(StoreError::TooLarge { .. }) => {
                format!("{error}. Nothing was imported: import fewer tables")
            }
            ImportError::Store(_) => format!(
                "{error}. Nothing was imported: free some space, or choose another disk with --data"
            ),
            ImportError::Input { .. } => error.to_string(),
        })
    }
}
