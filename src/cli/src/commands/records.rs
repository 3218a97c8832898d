//! Reads what `decode` and `inspect` show of a data directory, either from its store or from the
//! instance that runs on it. A *record* in this file is the value that the driver stores at a
//! renewal: a snapshot or a delta.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;

use leasehold_daemon::api_client::Client;
use leasehold_format::codec::delta::{DeltaFrame, DeltaLog};
use leasehold_format::codec::is_delta;
use leasehold_format::codec::record::decode_record;
use leasehold_input::json_lines;
use leasehold_metadata::records;
use leasehold_metastorage::store::Revision;

use crate::args::input_file::read_line;
use crate::args::source::{Source, open_data, read_error};
use crate::output::{CommandError, Context, print_with, warn};

/// The last snapshot or delta that was stored at or before a given revision.
pub(crate) struct StoredRecord {
    pub revision: Revision,
    /// A snapshot or a delta.
    pub bytes: Vec<u8>,
    /// The leases that a delta applies to. `None` for a snapshot, and if a running instance has
    /// already deleted the snapshot or the deltas before this one.
    pub previous: Option<DeltaLog>,
}

/// Reads the last stored snapshot or delta, at the newest or the given revision. It asks the
/// instance that runs on the data directory, or else opens the directory.
pub(crate) fn read_last_record(
    data: &Path,
    revision: Option<Revision>,
) -> Result<StoredRecord, CommandError> {
    let store = match open_data(data)? {
        Source::Instance(client) => return fetch_last_record(&client, revision),
        Source::Store(store) => store,
    };
    let last = records::read_last_record(&*store, revision).map_err(read_error)?;
    let last = last.ok_or_else(|| no_batch_error(data, revision))?;
    Ok(StoredRecord {
        revision: last.entry.mod_revision,
        bytes: last.entry.value.to_vec(),
        previous: last.previous_state.map(|state| state.delta_log),
    })
}

/// Prints the leases of a data directory or of the instance that runs on it, at the newest or the
/// given revision: one JSON object per line. With `is_strict`, a doubt about them is an error.
pub(crate) fn print_leases(
    data: &Path,
    revision: Option<Revision>,
    is_strict: bool,
) -> Result<(), CommandError> {
    let check_doubt = |doubt: Option<String>| match doubt {
        Some(doubt) if is_strict => Err(CommandError::with_context(data.display(), doubt)),
        doubt => {
            warn_of_doubt(doubt.as_deref());
            Ok(())
        }
    };
    let client = match open_data(data)? {
        Source::Instance(client) => client,
        Source::Store(store) => {
            let state = records::read(&*store, revision).map_err(read_error)?;
            let state = state.ok_or_else(|| no_batch_error(data, revision))?;
            check_doubt(state.doubt.as_ref().map(ToString::to_string))?;
            return print_with(|out| json_lines::write(out, state.delta_log.batch()));
        }
    };
    let response = client.request(hyper::Method::GET, &batch_path(revision))?;
    check_doubt(response.header("leasehold-doubt").map(str::to_owned))?;
    let mut lines = BufReader::new(response);
    loop {
        let mut part = lines.fill_buf().context(client.url())?.to_vec();
        if part.is_empty() {
            return Ok(());
        }
        lines.consume(part.len());
        // Extend the part to the end of its line. Output to a terminal is escaped, which only works
        // on whole UTF-8 characters.
        read_line(&mut lines, &mut part).context(client.url())?;
        print_with(|out| out.write_all(&part))?;
    }
}

/// Warns if the leases that a command shows come from an imported batch that leaves a doubt.
pub(crate) fn warn_of_doubt(doubt: Option<&str>) {
    if let Some(doubt) = doubt {
        warn(format_args!("the imported leases can be wrong: {doubt}"));
    }
}

fn no_batch_error(data: &Path, revision: Option<Revision>) -> CommandError {
    let data = data.display();
    CommandError::Failed(match revision {
        None => format!("no batch is stored in {data}"),
        Some(revision) => format!("no batch was stored in {data} at or before revision {revision}"),
    })
}

fn batch_path(revision: Option<Revision>) -> String {
    let revision = revision.map_or("latest".to_owned(), |revision| revision.to_string());
    format!("/v1/batches/{revision}")
}

fn fetch_last_record(
    client: &Client,
    revision: Option<Revision>,
) -> Result<StoredRecord, CommandError> {
    let (revision, bytes) = fetch_record(client, revision, None)?;
    let previous = if is_delta(&bytes) {
        fetch_log_before(client, revision, &bytes)
    } else {
        None
    };
    Ok(StoredRecord {
        revision,
        bytes,
        previous,
    })
}

/// Fetches the last snapshot or delta that was stored at or before the revision `at`, and returns
/// it with its own revision. With `index`, it fetches an earlier part of the same series instead: 0
/// is the snapshot, and 1 is the first delta after it.
fn fetch_record(
    client: &Client,
    at: Option<Revision>,
    index: Option<u64>,
) -> Result<(Revision, Vec<u8>), CommandError> {
    let index = index.map_or(String::new(), |index| format!("&index={index}"));
    let path = format!("{}?format=stored{index}", batch_path(at));
    let response = client.request(hyper::Method::GET, &path)?;
    let revision = response.header("leasehold-revision");
    let revision = revision.and_then(|revision| revision.parse().ok());
    let revision = revision.ok_or("the response has no revision");
    let revision = revision.context(client.url())?;
    let bytes = client.read_body(response)?;
    Ok((revision, bytes))
}

/// Fetches the snapshot and all deltas before a delta. Returns `None` if one of them can't be read.
fn fetch_log_before(client: &Client, revision: Revision, delta: &[u8]) -> Option<DeltaLog> {
    let fetch = |index| fetch_record(client, Some(revision), Some(index)).ok();
    let (snapshot_revision, snapshot) = fetch(0)?;
    let snapshot = decode_record(&snapshot).ok()?.decode_lenient().ok()?;
    let log = DeltaLog::new(snapshot_revision, snapshot.batch);
    let mut earlier = 1..DeltaFrame::read(delta).ok()?.delta_index;
    earlier.try_fold(log, |log, index| Some(log.apply(&fetch(index)?.1).ok()?.0))
}
