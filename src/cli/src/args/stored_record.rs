//! Reads the record that `--data` and `--revision` select, either from the store of the directory
//! or from the instance that runs on it. A *record* in this file is the value that the driver
//! stores at a renewal: a snapshot or a delta.

use std::path::Path;

use leasehold_daemon::api_client::Client;
use leasehold_format::codec::delta::{DeltaFrame, DeltaLog};
use leasehold_format::codec::is_delta;
use leasehold_format::codec::record::decode_record;
use leasehold_metadata::records;
use leasehold_metastorage::store::Revision;

use crate::args::source::{Source, open_data, read_error};
use crate::output::{CommandError, Context};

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

/// The error for a data directory that has no batch at this revision.
pub(crate) fn no_batch_error(data: &Path, revision: Option<Revision>) -> CommandError {
    let data = data.display();
    CommandError::Failed(match revision {
        None => format!("no batch is stored in {data}"),
        Some(revision) => format!("no batch was stored in {data} at or before revision {revision}"),
    })
}

/// The path at which an instance serves the batch of this revision, or the newest one.
pub(crate) fn batch_path(revision: Option<Revision>) -> String {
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
