//! The [`DumpReader`], which follows a dump line by line. It passes the batches to the writer and
//! to the search for outages, and collects the replicas and the settings.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::io::{BufRead, BufReader, Read};
use std::sync::Arc;

use leasehold_format::codec::{self, Format};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::GroupId;
use leasehold_format::model::topology::{AssignedReplica, Assignment, Assignments};
use leasehold_metadata::records::capacity::check_name_bytes;
use leasehold_metastorage::store::{Revision, StoreError};
use leasehold_text::encoding::to_utf8;
use leasehold_text::numbers::{count, counted};
use uuid::Uuid;

use crate::error::{ImportError, input_error};
use crate::ignite::configuration::LeaseSettings;
use crate::ignite::dump::{self, CLUSTER_ID_KEY, DumpEntry, INVOKE_PREFIX, LEASES_KEY, Line};
use crate::ignite::outages::DumpOutages;
use crate::summary::DumpCounts;
use crate::writer::{LOST_ZONES, MAX_BATCH_BYTES, Writer};

/// The longest line of a dump. It must hold the largest batch, with two hexadecimal digits for each
/// byte.
const MAX_LINE_BYTES: u64 = 2 * MAX_BATCH_BYTES;

/// Bytes of a dump that are read at once.
const READ_BUFFER_BYTES: usize = 64 << 10;

/// How many partitions a dump may assign or drop. The largest batch has about as many leases.
const MAX_PARTITIONS: usize = 8_000_000;

/// How many distinct lists of replicas are kept for sharing. A long history can have any number.
const MAX_SHARED_REPLICA_SETS: usize = 100_000;

/// How many revisions a dump may skip after its first batch. We store a heartbeat for each skipped
/// revision, so without this limit one damaged revision number could fill the disk.
const MAX_MISSING_REVISIONS: u64 = 1_000_000;

/// Why a line was not imported.
enum LineError {
    Damaged(String),
    Store(StoreError),
}

/// What the lines of a dump have shown so far.
pub(crate) struct DumpReader {
    pub counts: DumpCounts,
    pub assignments: Assignments,
    /// The settings in the dump so far, or else those of the running cluster.
    pub settings: LeaseSettings,
    /// The id of the Ignite cluster, if the dump contains it.
    pub cluster_id: Option<Uuid>,
    pub outages: DumpOutages,
    /// Whether the current revision has so far only the key that each of Ignite's conditional
    /// writes (invokes) stores. If no other key follows, the condition of that write has failed.
    is_failed_invoke: bool,
    /// Time of the last line.
    time: HybridTimestamp,
    missing_revisions: u64,
    /// Distinct lists of replicas, so that partitions with equal lists share one allocation.
    replica_sets: BTreeSet<Arc<[AssignedReplica]>>,
    /// Number of batches that were imported despite a doubt.
    doubtful_batches: u64,
}

impl DumpReader {
    pub(crate) fn new() -> Self {
        Self {
            counts: DumpCounts::default(),
            assignments: Assignments::new(),
            settings: LeaseSettings::default(),
            cluster_id: None,
            outages: DumpOutages::new(),
            is_failed_invoke: false,
            time: HybridTimestamp::MIN,
            missing_revisions: 0,
            replica_sets: BTreeSet::new(),
            doubtful_batches: 0,
        }
    }

    /// Reads a whole dump. With `skip_damaged`, a damaged line is only a warning.
    pub(crate) fn read(
        &mut self,
        writer: &mut Writer<'_>,
        input: impl Read,
        skip_damaged: bool,
    ) -> Result<(), ImportError> {
        let mut input = BufReader::with_capacity(READ_BUFFER_BYTES, to_utf8(input));
        let mut line = Vec::new();
        loop {
            line.clear();
            let mut limited = input.by_ref().take(MAX_LINE_BYTES + 1);
            let read = limited.read_until(b'\n', &mut line);
            if read.map_err(|error| input_error(writer.name.clone(), error))? == 0 {
                break;
            }
            self.counts.lines += 1;
            writer.line = self.counts.lines;
            if line.len() as u64 > MAX_LINE_BYTES {
                let limit = MAX_LINE_BYTES >> 20;
                let why = format!("the line is longer than {limit} MiB: remove it from the dump");
                return Err(writer.error(why));
            }
            match self.add_line(writer, &line) {
                Ok(()) => {}
                Err(LineError::Store(error)) => return Err(error.into()),
                Err(LineError::Damaged(why)) if skip_damaged => {
                    self.counts.damaged_lines += 1;
                    self.outages.mark_missing_lines();
                    writer.warn(why);
                }
                Err(LineError::Damaged(reason)) => {
                    let place = writer.place();
                    return Err(ImportError::DamagedLine { place, reason });
                }
            }
            if self.assignments.len() + self.outages.dropped.len() > MAX_PARTITIONS {
                let limit = count(MAX_PARTITIONS as u64);
                let why =
                    format!("the dump has more than {limit} partitions, the limit of an import");
                return Err(writer.error(why));
            }
        }
        let last = writer.revision;
        // The dump ends before the newest revision. That is only a warning, because the user may
        // have selected a part of the dump on purpose.
        if let Some(latest) = self.counts.latest_revision
            && latest > last
        {
            writer.warn(format_args!(
                "the dump ends at revision {last}, but the metastorage was at revision {latest}: \
                 the newest leases may be missing"
            ));
        }
        Ok(self.complete_revision(writer, last)?)
    }

    fn add_line(&mut self, writer: &mut Writer<'_>, line: &[u8]) -> Result<(), LineError> {
        match dump::parse_line(line).map_err(LineError::Damaged)? {
            Line::Entry(entry) => return self.add_entry(writer, entry),
            Line::LatestRevision(revision) => self.counts.latest_revision = Some(revision),
            Line::Other => {}
        }
        self.counts.other_lines += 1;
        Ok(())
    }

    fn add_entry(&mut self, writer: &mut Writer<'_>, entry: DumpEntry) -> Result<(), LineError> {
        if entry.revision != writer.revision {
            self.start_revision(writer, entry.revision)?;
        }
        self.time = entry.time;
        self.is_failed_invoke &= entry.key.starts_with(INVOKE_PREFIX);
        if entry.key == LEASES_KEY {
            return self.add_leases(writer, entry);
        }
        let value = entry.value.as_deref();
        if entry.key == CLUSTER_ID_KEY {
            self.cluster_id = value.and_then(|value| Uuid::from_slice(value).ok());
        }
        if let Err(why) = self.settings.read_entry(&entry.key, value) {
            writer.warn(why);
        }
        match dump::assigned_group(&entry.key) {
            Some(group) => self.set_assignment(writer, group, value),
            None => self.counts.other_lines += 1,
        }
        Ok(())
    }

    /// Moves on to the next revision of the dump, and completes the previous one, because only now
    /// all its keys are known. Fails if the revision goes back, or if too many revisions are
    /// missing.
    fn start_revision(
        &mut self,
        writer: &mut Writer<'_>,
        revision: Revision,
    ) -> Result<(), LineError> {
        let last = writer.revision;
        let damaged = |why| {
            LineError::Damaged(format!(
                "revision {revision} follows revision {last}: {why}"
            ))
        };
        let skipped = revision.checked_sub(last + 1);
        let skipped = skipped.ok_or_else(|| damaged("revisions must ascend".to_owned()))?;
        if !writer.history.is_empty() {
            if self.missing_revisions + skipped > MAX_MISSING_REVISIONS {
                let limit = count(MAX_MISSING_REVISIONS);
                return Err(damaged(format!("over {limit} revisions are missing")));
            }
            self.missing_revisions += skipped;
        }
        if skipped > 0 {
            self.outages.mark_missing_lines();
        }
        writer.revision = revision;
        self.complete_revision(writer, last)
            .map_err(LineError::Store)
    }

    fn complete_revision(
        &mut self,
        writer: &mut Writer<'_>,
        revision: Revision,
    ) -> Result<(), StoreError> {
        if std::mem::replace(&mut self.is_failed_invoke, true) {
            self.outages.add_failed_invoke(self.time.time());
        }
        writer.history.advance(revision, self.time)
    }

    fn add_leases(&mut self, writer: &mut Writer<'_>, entry: DumpEntry) -> Result<(), LineError> {
        let revision = entry.revision;
        let damaged = |why: &dyn Display| {
            LineError::Damaged(format!("the batch of revision {revision}: {why}"))
        };
        if Some(revision) == writer.history.last_batch_revision() {
            return Err(damaged(&"it appears twice"));
        }
        let payload = match entry.value {
            Some(payload) => payload,
            // Ignite has deleted the key of the leases. We store an empty batch instead, because
            // readers of our store would take a missing batch for damage.
            None => codec::encode(Format::CompactV1, &LeaseBatch::default())
                .map_err(|error| damaged(&error))?,
        };
        let decoded = codec::decode_lenient(None, &payload).map_err(|error| damaged(&error))?;
        check_name_bytes(&decoded.batch).map_err(|error| damaged(&error))?;
        if writer.has_lost_zones(&decoded) {
            return Err(damaged(&LOST_ZONES));
        }
        if let Some(doubt) = &decoded.doubt {
            if !writer.is_lenient {
                return Err(damaged(&format_args!("{doubt} (--lenient accepts that)")));
            }
            self.doubtful_batches += 1;
            if self.doubtful_batches == 1 {
                writer.warn(format_args!("the batch of revision {revision}: {doubt}"));
            }
        }
        let batch = decoded.batch.clone();
        writer
            .add_batch(entry.time, &payload, decoded)
            .map_err(LineError::Store)?;
        self.outages
            .set_timings(self.settings.timings(writer.history.lease_interval()));
        self.outages
            .add_batch(batch, writer.history.time().time(), &self.assignments);
        Ok(())
    }

    fn set_assignment(&mut self, writer: &mut Writer<'_>, group: GroupId, value: Option<&[u8]>) {
        self.assignments.remove(&group);
        match value {
            Some(_) => self.outages.dropped.remove(&group),
            None => self.outages.dropped.insert(group),
        };
        match value.map(dump::decode_replicas) {
            Some(Ok(replicas)) if replicas.iter().any(|replica| replica.is_voter) => {
                let known = self.replica_sets.get(&*replicas).cloned();
                let stable = known.unwrap_or_else(|| replicas.into());
                if self.replica_sets.len() == MAX_SHARED_REPLICA_SETS {
                    self.replica_sets.clear();
                }
                self.replica_sets.insert(stable.clone());
                let pending = Arc::default();
                self.assignments
                    .insert(group, Assignment { stable, pending });
            }
            Some(Err(error)) => {
                writer.warn(format_args!(
                    "the assignment of {group} is skipped: {error}"
                ));
            }
            _ => {}
        }
    }

    /// A warning if several batches were imported despite a doubt. The first one has had its own.
    pub(crate) fn describe_doubts(&self) -> Option<String> {
        (self.doubtful_batches > 1).then(|| {
            let batches = counted(self.doubtful_batches, "batch");
            format!("the leases of {batches} may differ from those that Ignite has written")
        })
    }

    /// A warning if the leases seem to have expired in parts of the dump that lack lines.
    pub(crate) fn describe_unknown_periods(&self) -> Option<String> {
        (self.outages.unknown_periods > 0).then(|| {
            let periods = counted(self.outages.unknown_periods, "interval");
            format!("{periods} without a batch may be missing lines of the dump, or outages: these are not listed")
        })
    }
}
