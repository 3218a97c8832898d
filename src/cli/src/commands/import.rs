//! `leasehold import`: creates a data directory from a list of leases, or from a cluster of Apache
//! Ignite 3.
//!
//! The crate `leasehold-import` does the conversion. This module opens the inputs, tells a dump
//! from other files, and prints the summary. Afterwards, commands such as `plan`, `sizes` and
//! `outages` work on the imported cluster.

use std::collections::BTreeMap;
use std::io::{BufReader, Read};
use std::path::{Path, PathBuf};

use clap::Args;
use leasehold_daemon::data_directory::NewDataDirectory;
use leasehold_format::codec::naive_size;
use leasehold_format::model::ids::GroupKind;
use leasehold_format::model::time::DurationExt;
use leasehold_import::{
    self as ignite, ImportError, Importer, MAX_BATCH_BYTES, NOT_FLUSHED, ObjectSummary, Summary,
};
use leasehold_input::lease_file::LeaseFile;
use leasehold_input::listing::ListingSummary;
use leasehold_metastorage::store::StoreError;
use leasehold_text::numbers::against_naive;
use leasehold_text::wrap::paragraph;

use crate::args::ignite::IgniteArgs;
use crate::args::input_file::{Input, Payload, check_doubt};
use crate::args::lease_file::{AgeArgs, ColumnArgs, batch_of_listing, warn_of_json};
use crate::args::shell;
use crate::output::{
    self, CommandError, Context, StatusLineGuard, bytes, count, counted, live, short_duration,
    utc_seconds,
};

const READ_BUFFER_BYTES: usize = 64 << 10;

/// Bytes at the start of a file that show what kind of file it is.
const START_BYTES: u64 = 1 << 10;

/// Maximum number of rows in the list of zones and tables.
const MAX_ROWS: usize = 12;

/// Create a data directory from the leases of your cluster
///
/// FILE can be a CSV, the listing of another database, or any other file that `leasehold compare`
/// reads. `plan`, `check` and `run` can then simulate a cluster with these tables, nodes and
/// leases.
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
  leasehold import --ignite http://127.0.0.1:10300 --data mine
  leasehold import --ignite https://db1:10400 --trusted-ca-file ca.pem \\
      --user admin --password-file password.txt --data mine
  leasehold import --ignite http://127.0.0.1:10300 dump.txt --data mine
  leasehold import dump.txt --data mine --skip-damaged
  leasehold import older.bin newer.bin --data mine")]
pub(crate) struct Import {
    /// One list of leases, one dump, or files of single batches. `-` is standard input, the
    /// default without --ignite
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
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
    /// Also accept a batch of Ignite that lacks its distribution zones or leaves a holder open.
    /// The leases can then be wrong, and commands that show them say so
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
        if self
            .files
            .iter()
            .any(|file| file.to_string_lossy().contains("://"))
        {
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
        let directory = NewDataDirectory::prepare(&self.data)?;
        let mut list = None;
        let summary = {
            let store = directory.create_store()?;
            let mut importer = Importer::new(&store, &|warning| output::warn(warning))?;
            importer.set_lenient(self.lenient);
            importer.set_max_age(self.age.max_age());
            if let Some(api) = &api {
                importer.read_cluster(api)?;
            }
            for file in &self.files {
                list = self.read(file, api.is_some(), &mut importer)?;
            }
            importer.finish()?
        };
        directory.finish(output::warn)?;
        self.age.warn_if_unused(summary.assumed_starts);
        let data = self.data.display().to_string();
        if !self.json {
            return output::print(&match &list {
                Some(list) => describe_list(&summary, list, &data),
                None => describe(&summary, &data),
            });
        }
        let mut document = serde_json::json!(summary);
        document["data"] = data.into();
        document["listing"] = serde_json::json!(list.and_then(|list| list.listing));
        output::print_json(&document)
    }

    /// Passes a file to the importer. Returns more about it if it is a list of leases.
    fn read(
        &self,
        file: &Path,
        must_be_dump: bool,
        importer: &mut Importer<'_>,
    ) -> Result<Option<ImportedList>, CommandError> {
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
        let read = rest
            .by_ref()
            .take(START_BYTES.max(ignite::DETECTION_BYTES))
            .read_to_end(&mut start);
        if read.context(&name)? == 0 {
            let why = format!("it is empty. {NOT_FLUSHED}");
            return Err(CommandError::with_context(name, why));
        }
        let mut whole = BufReader::with_capacity(READ_BUFFER_BYTES, start.as_slice().chain(rest));
        if ignite::is_dump(&start) {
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
        let file = self.columns.read(&name, &mut whole, MAX_BATCH_BYTES);
        let mut assumed_ages = None;
        let (batch, notes, listing) = match file.map_err(|error| hint_at_hex(error, &start))? {
            LeaseFile::Binary(bytes) => {
                add_batch(name, bytes, self.lenient, importer)?;
                return Ok(None);
            }
            LeaseFile::Json(batch) => {
                warn_of_json(&name, &batch);
                (batch, Vec::new(), None)
            }
            LeaseFile::Listing(listing) => {
                let max_age = self.age.max_age();
                assumed_ages = listing.assumed_ages(max_age);
                let (batch, notes) = batch_of_listing(&name, &listing, max_age)?;
                (batch, notes, Some(listing.summary().clone()))
            }
        };
        self.check_only_file(&name, "a list of leases")?;
        importer.add_list(name, &batch, assumed_ages)?;
        Ok(Some(ImportedList {
            naive_bytes: naive_size(&batch) as u64,
            notes,
            listing,
        }))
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

/// What the summary says about a list of leases, in addition to the [`Summary`].
struct ImportedList {
    naive_bytes: u64,
    /// Sentences on how the list was read.
    notes: Vec<String>,
    /// `None` for JSON lines.
    listing: Option<ListingSummary>,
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

fn describe_list(summary: &Summary, list: &ImportedList, data: &str) -> String {
    let mut objects = counted(summary.tables, "table");
    if summary.zones > 0 {
        objects += &format!(" and {}", counted(summary.zones, "distribution zone"));
    }
    let size = bytes(summary.batch_bytes as f64);
    let saving = against_naive(summary.batch_bytes, list.naive_bytes);
    let lines = [
        ("leases", format!("{} of {objects}", count(summary.leases))),
        ("nodes", count(summary.nodes.len() as u64)),
        ("batch", format!("{size} in compact, {saving}")),
    ];
    let lines = lines
        .map(|(name, value)| format!("{name:16}{value}\n"))
        .concat();
    let assumptions = "The replicas and the settings are assumed, with leasehold's own driver.";
    let notes = list.notes.iter().map(String::as_str).chain([assumptions]);
    let notes: String = notes.map(paragraph).collect();
    let objects = list_objects(&summary.objects);
    let data = shell::flag("data", data);
    let next = paragraph(&format!(
        "Continue with `leasehold plan{data}` or `leasehold run{data}`."
    ));
    format!("{lines}\n{objects}\n{notes}{next}")
}

fn describe(summary: &Summary, data: &str) -> String {
    let mut text = match summary.dump.as_ref().map(|dump| dump.damaged_lines) {
        Some(damaged @ 1..) => format!(
            "The import is INCOMPLETE, because it skipped {}.\n\n",
            counted(damaged, "damaged line")
        ),
        _ => String::new(),
    };
    let mut line = |name: &str, value: String| text += &format!("{name:16}{value}\n");
    if !summary.has_assumed_holders {
        let span = summary.last_time - summary.first_time;
        let batches = counted(summary.batches, "batch");
        let size = bytes(summary.batch_bytes as f64);
        line(
            "imported",
            format!(
                "{batches} with {size}, written within {}",
                short_duration(span)
            ),
        );
        let [first, last] = [summary.first_revision, summary.last_revision].map(count);
        line("revisions", format!("{first} to {last}"));
        let time = utc_seconds(summary.last_time);
        line(
            "last batch",
            format!("written {time} UTC, {}", summary.format),
        );
    }
    let tables = counted(summary.tables, "table");
    let zones = counted(summary.zones, "distribution zone");
    let leases = count(summary.leases);
    line("leases", format!("{leases} of {tables} and {zones}"));
    line("nodes", count(summary.nodes.len() as u64));
    if !summary.voters.is_empty() {
        line("metastorage", counted(summary.voters.len() as u64, "voter"));
    }
    if let unknown @ 1.. = summary.leases.saturating_sub(summary.assignments) {
        line(
            "replicas",
            format!("assumed for {}", counted(unknown, "partition")),
        );
    }
    let estimate = match summary.configured.lease_interval {
        Some(_) => "",
        None => ", estimated from the renewals",
    };
    for (name, time, note) in [
        ("lease interval", summary.lease_interval, estimate),
        ("max. skew", summary.configured.max_skew, ""),
        (
            "detection",
            summary.detection,
            ", the median that follows from this node's timers",
        ),
    ] {
        let value = time.map(|time| format!("{} s{note}", time.millis() as f64 / 1e3));
        line(
            name,
            value.unwrap_or_else(|| "unknown: --ignite reads it".to_owned()),
        );
    }
    match summary.outages {
        None => {}
        Some(0) => line(
            "outages",
            "none, as far as the batches show them".to_owned(),
        ),
        Some(number) => line(
            "outages",
            format!("{number} found in the batches: see `leasehold outages`"),
        ),
    }
    let note = match &summary.dump {
        Some(dump) => {
            let [other, damaged] = [dump.other_lines, dump.damaged_lines].map(count);
            line(
                "skipped lines",
                format!("{other} with other keys, {damaged} damaged"),
            );
            "A dump can be stale: Ignite flushes about once an hour, and at a graceful stop."
        }
        None if summary.has_assumed_holders => {
            "The REST API shows neither the leaseholders nor the ids of distribution zones,\n\
             so both are assumed, with the leases spread evenly. Import a dump to get the\n\
             real values and the history."
        }
        None => "Single batches have no times, so the times above are derived from the leases.",
    };
    let objects = list_objects(&summary.objects);
    let data = shell::flag("data", data);
    let ages = summary
        .assumed_starts
        .map(|ages| paragraph(&ages.to_string()));
    let ages = ages.unwrap_or_default();
    format!("{text}\n{objects}\n{note}\n{ages}Continue with `leasehold plan{data}`.\n")
}

/// The printed list of what was imported. Each distribution zone gets its own line, and tables with
/// equal numbers of partitions and replicas share one.
fn list_objects(objects: &[ObjectSummary]) -> String {
    let mut rows = Vec::new();
    let mut tables = BTreeMap::new();
    for object in objects {
        let id = object.id;
        let size = [object.partitions, object.replicas];
        match (object.kind, &object.name) {
            (GroupKind::Table, _) => *tables.entry(size).or_insert(0) += 1,
            (GroupKind::Zone, Some(name)) => rows.push((format!("zone {id}: {name:.36}"), size)),
            (GroupKind::Zone, None) => rows.push((format!("zone {id}"), size)),
        }
    }
    rows.extend(
        tables
            .into_iter()
            .map(|(size, tables)| (counted(tables, "table"), size)),
    );
    let more = output::more_in_json(rows.len().saturating_sub(MAX_ROWS));
    let rows = rows.into_iter().take(MAX_ROWS);
    let rows = rows.map(|(name, [partitions, replicas])| {
        vec![name, count(partitions.into()), count(replicas.into())]
    });
    output::table(&["", "partitions", "replicas"], rows) + &more
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use leasehold_format::model::time::ClusterTime;
    use leasehold_import::DumpCounts;

    use super::*;
    use crate::output::assert_fits_80_columns;

    #[test]
    fn text_fits_80_columns() {
        for dump in [None, Some(DumpCounts::default())] {
            let summary = Summary {
                batches: 12_345_678,
                batch_bytes: 123_456_789_012,
                last_time: ClusterTime::from_millis(45_678_901_234),
                format: "compact-v1-tables-only".to_owned(),
                leases: 10_000_000,
                tables: 100_000,
                zones: 100_000,
                nodes: vec!["a".into(); 1000],
                objects: vec![
                    ObjectSummary {
                        kind: GroupKind::Zone,
                        id: i32::MIN,
                        name: Some("z".repeat(255)),
                        partitions: u32::MAX,
                        replicas: 1000
                    };
                    100
                ],
                outages: Some(1_000_000),
                detection: Some(Duration::from_millis(123_456)),
                dump,
                ..Summary::default()
            };
            assert_fits_80_columns(&describe(&summary, "mine"));
        }
    }
}
