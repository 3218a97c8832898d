//! Reads a dump or single batches into a new store.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::io::{BufRead, Read};
use std::sync::Arc;

use crate::cli::import::dump::{self, DumpEntry, LEASES_KEY, Line};
use crate::cli::import::history::History;
use crate::cli::import::metadata;
use crate::cli::import::summary::{DumpCounts, Summary};
use crate::cli::input::{Payload, read_limited};
use crate::cli::output::{self, CommandError, Context, count, counted};
use crate::cluster::scenario::Scenario;
use crate::codec::{self, Decoded, Format};
use crate::daemon::imported::{ImportedCluster, PackedAssignments};
use crate::daemon::recovery::load_initial_state;
use crate::metastorage::sled::SledStore;
use crate::metastorage::store::{Revision, StoreError};
use crate::model::batch::{LeaseBatch, Row};
use crate::model::hlc::HybridTimestamp;
use crate::model::ids::{GroupId, GroupKind};
use crate::model::timings::Timings;
use crate::model::topology::{Assignment, Assignments, Replica};

/// Below the store's limit for a value. About 8,000,000 leases in a compact format.
const MAX_BATCH_BYTES: u64 = 60 << 20;

/// A byte takes two digits.
const MAX_LINE_BYTES: u64 = 2 * MAX_BATCH_BYTES;

/// Revisions after the first batch that a dump may lack. Each is stored as a heartbeat, so a
/// damaged revision could otherwise fill the disk.
const MAX_MISSING_REVISIONS: u64 = 1_000_000;

/// Further warnings are only counted.
const MAX_PRINTED_WARNINGS: u64 = 100;

/// Why a line was not imported.
enum LineError {
    Damaged(String),
    Store(StoreError),
}

/// An import in progress.
pub(crate) struct Importer<'a> {
    store: &'a SledStore,
    history: History,
    /// Name of the current input.
    name: String,
    /// Stays empty for single batches.
    counts: DumpCounts,
    /// Revision of the last line or file.
    revision: Revision,
    /// Time of the last line.
    time: HybridTimestamp,
    batch_revision: Revision,
    missing_revisions: u64,
    assignments: Assignments,
    /// Groups with equal replicas share them.
    replica_sets: BTreeSet<Arc<[Replica]>>,
    has_ambiguous_leases: bool,
    warnings: u64,
}

impl<'a> Importer<'a> {
    pub fn new(store: &'a SledStore) -> Result<Self, StoreError> {
        Ok(Self {
            store,
            history: History::new(store)?,
            name: String::new(),
            counts: DumpCounts::default(),
            revision: 0,
            time: HybridTimestamp::MIN,
            batch_revision: 0,
            missing_revisions: 0,
            assignments: Assignments::new(),
            replica_sets: BTreeSet::new(),
            has_ambiguous_leases: false,
            warnings: 0,
        })
    }

    /// Imports a single batch as the next revision.
    pub fn read_batch(&mut self, name: String, input: impl Read) -> Result<(), CommandError> {
        self.name.clone_from(&name);
        let with_hint = |error: CommandError| {
            CommandError::Failed(format!(
                "{}. Expected a lease batch, or the output of `ldb --hex scan`, which starts with 0x",
                error.message()
            ))
        };
        let bytes = read_limited(input, MAX_BATCH_BYTES).context(&name);
        let payload = Payload::new(name, bytes.map_err(with_hint)?, None)?;
        let decoded = payload.decode(false).map_err(with_hint)?;
        self.revision += 1;
        let time = renewal_time(&decoded.batch).unwrap_or(self.history.time());
        (self.add_batch(time, payload.payload(), decoded)).map_err(write_error)
    }

    /// Imports a whole dump. It must be the only input.
    pub fn read_dump(
        &mut self,
        name: String,
        mut input: impl BufRead,
        skip_damaged: bool,
    ) -> Result<(), CommandError> {
        self.name = name;
        let mut line = Vec::new();
        loop {
            line.clear();
            let read = (input.by_ref().take(MAX_LINE_BYTES + 1)).read_until(b'\n', &mut line);
            if read.context(&self.name)? == 0 {
                break;
            }
            self.counts.lines += 1;
            if line.len() as u64 > MAX_LINE_BYTES {
                let limit = MAX_LINE_BYTES >> 20;
                let why = format!("the line is longer than {limit} MiB: remove it from the dump");
                return Err(CommandError::with_context(self.place(), why));
            }
            match self.add_line(&line) {
                Ok(()) => {}
                Err(LineError::Store(error)) => return Err(write_error(error)),
                Err(LineError::Damaged(why)) if skip_damaged => {
                    self.counts.damaged_lines += 1;
                    self.warn(why);
                }
                Err(LineError::Damaged(why)) => {
                    let why = format!(
                        "{why}. Make a new dump, or import the other lines with --skip-damaged"
                    );
                    return Err(CommandError::with_context(self.place(), why));
                }
            }
        }
        let last = self.revision;
        // Not an error: the user may have selected a part of the dump.
        if let Some(latest) = self.counts.latest_revision.filter(|it| *it > last) {
            self.warn(format_args!(
                "the dump ends at revision {last}, but the metastorage was at revision {latest}: \
                 the newest leases may be missing"
            ));
        }
        self.history.advance(last, self.time).map_err(write_error)
    }

    fn add_line(&mut self, line: &[u8]) -> Result<(), LineError> {
        match dump::parse_line(line).map_err(LineError::Damaged)? {
            Line::Entry(entry) => return self.add_entry(entry),
            Line::LatestRevision(revision) => self.counts.latest_revision = Some(revision),
            Line::Other => {}
        }
        self.counts.other_lines += 1;
        Ok(())
    }

    fn add_entry(&mut self, entry: DumpEntry) -> Result<(), LineError> {
        if entry.revision != self.revision {
            self.start_revision(entry.revision)?;
        }
        self.time = entry.time;
        if entry.key == LEASES_KEY {
            return self.add_leases(entry);
        }
        match dump::assigned_group(&entry.key) {
            Some(group) => self.set_assignment(group, entry.value.as_deref()),
            None => self.counts.other_lines += 1,
        }
        Ok(())
    }

    /// Completes the previous revision: only now it is known whether it has a batch.
    fn start_revision(&mut self, revision: Revision) -> Result<(), LineError> {
        let last = self.revision;
        let damaged = |why| {
            LineError::Damaged(format!(
                "revision {revision} follows revision {last}: {why}"
            ))
        };
        let gap = revision.checked_sub(last + 1);
        let gap = gap.ok_or_else(|| damaged("revisions must ascend".to_owned()))?;
        if !self.history.is_empty() {
            if self.missing_revisions + gap > MAX_MISSING_REVISIONS {
                let limit = count(MAX_MISSING_REVISIONS);
                return Err(damaged(format!("over {limit} revisions are missing")));
            }
            self.missing_revisions += gap;
        }
        self.revision = revision;
        (self.history.advance(last, self.time)).map_err(LineError::Store)
    }

    fn add_leases(&mut self, entry: DumpEntry) -> Result<(), LineError> {
        let revision = entry.revision;
        let damaged = |why: &dyn Display| {
            LineError::Damaged(format!("the batch of revision {revision}: {why}"))
        };
        if revision == self.batch_revision {
            return Err(damaged(&"it appears twice"));
        }
        let payload = match entry.value {
            Some(payload) => payload,
            // Readers would take a deleted snapshot for damage.
            None => codec::encode(Format::CompactV1, &LeaseBatch::default())
                .map_err(|error| damaged(&error))?,
        };
        let decoded = codec::decode(&payload).map_err(|error| damaged(&error))?;
        if decoded.ambiguous_leases > 0 && !self.has_ambiguous_leases {
            self.has_ambiguous_leases = true;
            self.warn(
                "holders in this batch, and maybe in later ones, can be decoded in more than one \
                 way: compact-v1 was written with more than 8 node ids for at most 8 names",
            );
        }
        (self.add_batch(entry.time, &payload, decoded)).map_err(LineError::Store)
    }

    fn add_batch(
        &mut self,
        time: HybridTimestamp,
        payload: &[u8],
        decoded: Decoded,
    ) -> Result<(), StoreError> {
        let behind = (self.history.time().physical()).saturating_sub(time.physical());
        if behind > 0 {
            self.warn(format_args!(
                "the batch is {} ms older than the revision before it, and gets the time of that \
                 revision",
                count(behind)
            ));
        }
        self.batch_revision = self.revision;
        (self.history).add_batch(self.revision, time, payload, decoded)
    }

    fn set_assignment(&mut self, group: GroupId, value: Option<&[u8]>) {
        self.assignments.remove(&group);
        match value.map(dump::decode_replicas) {
            Some(Ok(replicas)) if replicas.iter().any(|replica| replica.is_voter) => {
                let known = self.replica_sets.get(&*replicas).cloned();
                let stable = known.unwrap_or_else(|| replicas.into());
                self.replica_sets.insert(stable.clone());
                let pending = Arc::default();
                (self.assignments).insert(group, Assignment { stable, pending });
            }
            Some(Err(error)) => {
                self.warn(format_args!(
                    "the assignment of {group} is skipped: {error}"
                ));
            }
            _ => {}
        }
    }

    /// The current input and line.
    fn place(&self) -> String {
        match self.counts.lines {
            0 => self.name.clone(),
            line => format!("{}, line {line}", self.name),
        }
    }

    fn warn(&mut self, message: impl Display) {
        self.warnings += 1;
        if self.warnings <= MAX_PRINTED_WARNINGS {
            output::warn(format_args!("{}: {message}", self.place()));
        }
    }

    /// Completes the history and stores the description of the cluster. `data` is the name of the
    /// data directory.
    pub fn finish(mut self, data: String) -> Result<Summary, CommandError> {
        if self.warnings > MAX_PRINTED_WARNINGS {
            let more = count(self.warnings - MAX_PRINTED_WARNINGS);
            output::warn(format_args!("and {more} more"));
        }
        let none = "the dump has no leases (key placementdriver.leases): dump metastorage/db of a \
                    node of the metastorage group. Ignite flushes it about once an hour";
        let batches = self.history.finish().map_err(write_error)?;
        let batches = batches.ok_or(none).context(&self.name)?;
        let dump = (self.counts.lines > 0).then_some(self.counts);
        (self.assignments).retain(|group, _| batches.leases.get(*group).is_some());
        let (metadata, objects) = metadata::derive(&batches.leases, &self.assignments);
        metadata.write(self.store)?;
        let imported = ImportedCluster {
            assignments: PackedAssignments::new(&self.assignments),
            // The times of single batches are derived from an assumed interval.
            lease_interval_ms: batches.lease_interval_ms().filter(|_| dump.is_some()),
        };
        imported.write(self.store)?;
        let partitions: u64 = objects.values().copied().map(u64::from).sum();
        let gaps = (partitions > batches.last.leases).then(|| {
            let missing = counted(partitions - batches.last.leases, "partition");
            format!("the last batch has gaps of {missing}: simulations give them leases")
        });
        let unusable = check_simulation(self.store)
            .err()
            .map(|why| format!("the history can be read, but not simulated: {why}"));
        for warning in gaps.into_iter().chain(unusable) {
            self.warnings += 1;
            output::warn(warning);
        }
        let count_of = |kind| objects.keys().filter(|(it, _)| *it == kind).count() as u64;
        Ok(Summary {
            data,
            batches: batches.count,
            batch_bytes: batches.bytes,
            first_revision: batches.first.revision,
            last_revision: batches.last.revision,
            first_time: batches.first.time,
            last_time: batches.last.time,
            format: batches.last.format,
            leases: batches.last.leases,
            tables: count_of(GroupKind::Table),
            zones: count_of(GroupKind::Zone),
            nodes: metadata.nodes.into_iter().map(|node| node.name).collect(),
            replicas: metadata.replicas.unwrap_or(0),
            assignments: self.assignments.len() as u64,
            lease_interval_ms: imported.lease_interval_ms,
            warnings: self.warnings,
            dump,
        })
    }
}

/// Fails if `run`, `check` and `plan` can't continue from the imported cluster.
fn check_simulation(store: &SledStore) -> Result<(), String> {
    let mut scenario = Scenario::default();
    match load_initial_state(store, &mut scenario).map_err(|error| error.to_string())? {
        true => scenario.validate().map_err(|error| error.to_string()),
        false => Err("the last batch has no leases".to_owned()),
    }
}

fn write_error(error: StoreError) -> CommandError {
    CommandError::Failed(format!(
        "{error}. Nothing was imported: free some space, or choose another disk with --data"
    ))
}

/// A time at which all leases have started, and most accepted ones are just renewed for the default
/// interval. `None` without leases.
fn renewal_time(batch: &LeaseBatch) -> Option<HybridTimestamp> {
    let accepted = batch.rows().iter().filter(|row| row.is_accepted());
    let expirations = accepted.map(|row| row.expiration(batch.common_expiration()).physical());
    let mut expirations: Vec<_> = expirations.collect();
    expirations.sort_unstable();
    let median = expirations.get(expirations.len() / 2);
    let renewed = median.and_then(|it| it.checked_sub(Timings::default().lease_interval_ms));
    let renewed = renewed.and_then(|time| HybridTimestamp::new(time, 0).ok());
    batch.rows().iter().map(Row::start).max().max(renewed)
}
