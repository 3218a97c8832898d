//! `leasehold import`: creates a data directory from the metastorage of Apache Ignite 3.

mod dump;
mod history;
mod importer;
mod metadata;
mod summary;

use std::io::{BufReader, Read};
use std::path::{Path, PathBuf};

use clap::Args;

use crate::cli::backup::NewDataDirectory;
use crate::cli::import::importer::Importer;
use crate::cli::input::Input;
use crate::cli::live;
use crate::cli::output::{self, CommandError, Context, StatusLineGuard};
use crate::metastorage::sled::{SledOptions, SledStore};

const READ_BUFFER_BYTES: usize = 64 << 10;

/// Create a data directory from the leases of an Apache Ignite 3 cluster
///
/// Reads a dump of a node's metastorage, as RocksDB's `ldb --hex scan` prints it. Each batch of
/// leases keeps its revision, its time and its bytes. Of the other keys only the replicas of the
/// partitions are kept. Dump a copy of the node's directory, with an ldb that reads table format 6.
///
/// Also reads files of one batch each, in any format, oldest first.
///
/// After an error or Ctrl-C nothing is left.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  cp -r /var/lib/ignite3db/metastorage/db copy
  ldb --db=copy --ignore_unknown_options --hex scan |
      leasehold import --data mine
  leasehold import dump.txt --data mine --skip-damaged
  leasehold import older.bin newer.bin --data mine")]
pub(crate) struct Import {
    /// One dump, or files of single batches. `-` is standard input
    #[arg(value_name = "FILE", default_value = "-")]
    files: Vec<PathBuf>,
    /// Data directory to create. An existing directory must be empty
    #[arg(long, value_name = "DIR", default_value = "leasehold-data")]
    data: PathBuf,
    /// Skip damaged lines of a dump with a warning, instead of failing at the first one
    #[arg(long)]
    skip_damaged: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl Import {
    pub(crate) fn run(self) -> Result<(), CommandError> {
        let directory = NewDataDirectory::prepare(&self.data)?;
        let summary = {
            let store = SledStore::open(directory.store(), SledOptions::create_if_missing())?;
            let mut importer = Importer::new(&store)?;
            for file in &self.files {
                self.read(file, &mut importer)?;
            }
            importer.finish(self.data.display().to_string())?
        };
        directory.finish()?;
        match self.json {
            true => output::print_json(&serde_json::json!(summary)),
            false => output::print(&summary.text()),
        }
    }

    fn read(&self, file: &Path, importer: &mut Importer<'_>) -> Result<(), CommandError> {
        let input = Input::new(file.to_owned());
        let name = input.name();
        if file.is_dir() {
            return Err(CommandError::Usage(format!(
                "{name} is a directory: use `ldb --db={name} --ignore_unknown_options --hex scan \
                 | leasehold import`"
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
        let read = (rest.by_ref().take(dump::DETECTION_BYTES)).read_to_end(&mut start);
        if read.context(&name)? == 0 {
            let why = "it is empty: check that `ldb --hex scan` prints lines and no error";
            return Err(CommandError::with_context(name, why));
        }
        let whole = BufReader::with_capacity(READ_BUFFER_BYTES, start.as_slice().chain(rest));
        match dump::is_dump(&start) {
            false => importer.read_batch(name, whole),
            true if self.files.len() == 1 => importer.read_dump(name, whole, self.skip_damaged),
            true => Err(CommandError::Usage(format!(
                "{name} is a dump: import it without other files"
            ))),
        }
    }
}
