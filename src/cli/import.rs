//! `leasehold import`: creates a data directory from the metastorage of Apache Ignite 3.

use std::io::{BufReader, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;

use crate::cli::backup::NewDataDirectory;
use crate::cli::input::{Input, Payload, read_limited};
use crate::cli::live;
use crate::cli::output::{
    self, CommandError, Context, StatusLineGuard, bytes, count, counted, short_duration,
    utc_seconds,
};
use crate::import::{self, ImportError, Importer, MAX_BATCH_BYTES, Summary};
use crate::metastorage::sled::{SledOptions, SledStore};

const READ_BUFFER_BYTES: usize = 64 << 10;

/// Create a data directory from the leases of Apache Ignite 3
///
/// Reads a dump of a node's metastorage, as RocksDB's `ldb --hex scan` prints it. Each batch of
/// leases keeps its revision, its time and its bytes. Of the other keys only the replicas of the
/// partitions are kept. Dump a copy of the node's directory, with an ldb that reads table format 6.
///
/// Finds the outages in the batches: `leasehold outages` lists them.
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
            let mut importer = Importer::new(&store, &|warning| output::warn(warning))?;
            for file in &self.files {
                self.read(file, &mut importer)?;
            }
            importer.finish()?
        };
        directory.finish()?;
        let data = self.data.display().to_string();
        if !self.json {
            return output::print(&describe(&summary, &data));
        }
        let mut document = serde_json::json!(summary);
        document["data"] = data.into();
        output::print_json(&document)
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
        let read = (rest.by_ref().take(import::DETECTION_BYTES)).read_to_end(&mut start);
        if read.context(&name)? == 0 {
            let why = "it is empty: check that `ldb --hex scan` prints lines and no error";
            return Err(CommandError::with_context(name, why));
        }
        let whole = BufReader::with_capacity(READ_BUFFER_BYTES, start.as_slice().chain(rest));
        match import::is_dump(&start) {
            false => read_batch(name, whole, importer),
            true if self.files.len() == 1 => {
                Ok(importer.read_dump(name, whole, self.skip_damaged)?)
            }
            true => Err(CommandError::Usage(format!(
                "{name} is a dump: import it without other files"
            ))),
        }
    }
}

fn read_batch(
    name: String,
    input: impl Read,
    importer: &mut Importer<'_>,
) -> Result<(), CommandError> {
    let with_hint = |error: CommandError| {
        CommandError::Failed(format!(
            "{}. Expected a lease batch, or the output of `ldb --hex scan`, which starts with 0x",
            error.message()
        ))
    };
    let bytes = read_limited(input, MAX_BATCH_BYTES).context(&name);
    let payload = Payload::new(name.clone(), bytes.map_err(with_hint)?, None)?;
    let decoded = payload.decode(false).map_err(with_hint)?;
    Ok(importer.add_single_batch(name, payload.payload(), decoded)?)
}

impl From<ImportError> for CommandError {
    fn from(error: ImportError) -> Self {
        Self::Failed(match error {
            ImportError::DamagedLine { .. } => {
                format!("{error}. Make a new dump, or import the other lines with --skip-damaged")
            }
            ImportError::Store(_) => format!(
                "{error}. Nothing was imported: free some space, or choose another disk with --data"
            ),
            ImportError::Input { .. } => error.to_string(),
        })
    }
}

fn describe(summary: &Summary, data: &str) -> String {
    let duration = |ms| short_duration(Duration::from_millis(ms));
    let replicas = match summary.assignments {
        0 => "assumed".to_owned(),
        known => format!("from {}", counted(known, "assignment")),
    };
    let interval = match summary.lease_interval_ms {
        Some(ms) => format!("{} s, estimated from the renewals", ms as f64 / 1e3),
        None => "unknown".to_owned(),
    };
    let (outages, next) = match summary.outages {
        None => ("unknown".to_owned(), "sizes"),
        Some(0) => ("none, as far as the batches show them".to_owned(), "sizes"),
        Some(outages) => (
            format!("{}, as far as the batches show them", count(outages)),
            "outages",
        ),
    };
    let origin = match &summary.dump {
        Some(dump) => format!(
            "skipped lines   {} with other keys, {} damaged\n\n\
                 A dump can be stale: Ignite flushes its metastorage about once an hour.",
            count(dump.other_lines),
            count(dump.damaged_lines),
        ),
        None => "\nSingle batches have no times: these are derived from the leases.".to_owned(),
    };
    format!(
        "imported        {} with {}, written within {}\n\
             revisions       {} to {}\n\
             last batch      written {} UTC, {}\n\
             leases          {} of {} and {}, on {}\n\
             replicas        {}, {replicas}\n\
             lease interval  {interval}\n\
             outages         {outages}\n\
             {origin}\n\
             Continue with `leasehold {next} --data {data}`.\n",
        counted(summary.batches, "batch"),
        bytes(summary.batch_bytes as f64),
        duration(summary.last_time.saturating_sub(summary.first_time)),
        count(summary.first_revision),
        count(summary.last_revision),
        utc_seconds(summary.last_time),
        summary.format,
        count(summary.leases),
        counted(summary.tables, "table"),
        counted(summary.zones, "zone"),
        counted(summary.nodes.len() as u64, "node"),
        summary.replicas,
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::output::assert_fits_80_columns;
    use crate::import::DumpCounts;

    #[test]
    fn text_fits_80_columns() {
        for dump in [None, Some(DumpCounts::default())] {
            let summary = Summary {
                batches: 12_345_678,
                batch_bytes: 123_456_789_012,
                last_time: 45_678_901_234,
                format: "compact-v1-tables-only".to_owned(),
                leases: 10_000_000,
                tables: 100_000,
                zones: 100_000,
                nodes: vec!["a".into(); 1000],
                dump,
                ..Summary::default()
            };
            assert_fits_80_columns(&describe(&summary, "mine"));
        }
    }
}
