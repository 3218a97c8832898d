//! The [`Importer`], which `leasehold import` uses to fill a new store from an Apache Ignite
//! cluster.
//!
//! It has three kinds of input: a *dump* of Ignite's metastorage, which has a line for each version
//! of each key; files with a single batch each; and the REST API of a running cluster, which shows
//! nodes and replicas but no leases. It also takes a list of the leases of any other system. The
//! importer passes the batches to `history.rs` and `outages.rs`, and finally stores the cluster
//! record that `record.rs` derives.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::io::{BufRead, BufReader, Read};
use std::sync::Arc;
use std::time::Duration;

use leasehold_embed::clock::wall_clock;
use leasehold_exchange::message::{NAME_RULES, is_name};
use leasehold_format::codec::{self, Decoded, Format};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupId, GroupKind, shorten};
use leasehold_format::model::row::Row;
use leasehold_format::model::time::DurationExt;
use leasehold_format::model::topology::{AssignedReplica, Assignment, Assignments};
use leasehold_metadata::catalog::Catalog;
use leasehold_metadata::catalog::assumed_ages::{AssumedAges, DEFAULT_AGE};
use leasehold_metadata::catalog::members::MAX_NODES;
use leasehold_metadata::catalog::timings::Timings;
use leasehold_metadata::records::capacity::check_name_bytes;
use leasehold_metadata::records::cluster::swap_record;
use leasehold_metastorage::store::{Revision, StoreError};
use leasehold_scenario::load_scenario;
use leasehold_stores::sled::SledStore;
use leasehold_text::encoding::to_utf8;
use leasehold_text::numbers::{count, counted};
use leasehold_text::percentile::percentile;
use thiserror::Error;
use uuid::Uuid;

use crate::history::History;
use crate::ignite::configuration::LeaseSettings;
use crate::ignite::dump::{self, CLUSTER_ID_KEY, DumpEntry, INVOKE_PREFIX, LEASES_KEY, Line};
use crate::ignite::outages::DumpOutages;
use crate::ignite::rest::RestApi;
use crate::ignite::running::RunningCluster;
use crate::record;
use crate::summary::{DumpCounts, Summary};

/// Maximum size of a batch, bytes. It is below the store's limit for a value: about 8,000,000
/// leases in a compact format.
pub const MAX_BATCH_BYTES: u64 = 60 << 20;

/// The longest line of a dump. It must hold the largest batch, with two hexadecimal digits for each
/// byte.
const MAX_LINE_BYTES: u64 = 2 * MAX_BATCH_BYTES;

/// Bytes of a dump that are read at once.
const READ_BUFFER_BYTES: usize = 64 << 10;

/// How many partitions a dump may assign or drop. The largest batch has about as many leases.
const MAX_PARTITIONS: usize = 8_000_000;

/// The most leases of an imported list. No forecast can have more, and the cluster record of three
/// million would not fit into the store.
const MAX_LIST_LEASES: usize = 2_000_000;

/// How many distinct lists of replicas are kept for sharing. A long history can have any number.
const MAX_SHARED_REPLICA_SETS: usize = 100_000;

/// How many revisions a dump may skip after its first batch. We store a heartbeat for each skipped
/// revision, so without this limit one damaged revision number could fill the disk.
const MAX_MISSING_REVISIONS: u64 = 1_000_000;

/// The number of warnings that are passed to the caller. Further ones are only counted.
const MAX_REPORTED_WARNINGS: u64 = 100;

const LOST_ZONES: &str =
    "it is cut off before its distribution zones, which the previous batch has";

/// Why a dump can be empty or lack the leases, and what to do.
pub const NOT_FLUSHED: &str = "Ignite flushes its metastorage only about once an hour, and at a \
    graceful stop. Import the running cluster without a dump (`leasehold import --ignite \
    http://HOST:10300`), or stop a node of the metastorage group and dump its metastorage/db";

/// Why an import has failed. `place` is the name of the input, with the line of a dump.
#[derive(Debug, Error)]
#[allow(missing_docs)] // Fields have the same meaning in all variants.
pub enum ImportError {
    /// The input can't be read, or is not usable.
    #[error("{place}: {reason}")]
    Input { place: String, reason: String },
    /// A line of a dump is damaged. The others may be valid.
    #[error("{place}: {reason}")]
    DamagedLine { place: String, reason: String },
    /// The store can't be written.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Why a line was not imported.
enum LineError {
    Damaged(String),
    Store(StoreError),
}

/// An import in progress. Discard the store unless [`finish`](Self::finish) has succeeded.
pub struct Importer<'a> {
    store: &'a SledStore,
    on_warning: &'a dyn Fn(&str),
    history: History,
    outages: DumpOutages,
    /// Whether the current revision has so far only the key that each of Ignite's conditional
    /// writes (invokes) stores. If no other key follows, the condition of that write has failed.
    is_failed_invoke: bool,
    /// Name of the current input.
    name: String,
    /// Counts the lines of a dump. All counts stay 0 for other inputs.
    counts: DumpCounts,
    /// Revision of the last line or file.
    revision: Revision,
    /// Time of the last line.
    time: HybridTimestamp,
    batch_revision: Revision,
    missing_revisions: u64,
    assignments: Assignments,
    /// Distinct lists of replicas, so that partitions with equal lists share one allocation.
    replica_sets: BTreeSet<Arc<[AssignedReplica]>>,
    /// The settings in the dump so far, or else those of the running cluster.
    settings: LeaseSettings,
    /// The id of the Ignite cluster, if the dump contains it.
    cluster_id: Option<Uuid>,
    running: Option<RunningCluster>,
    /// Whether the leases come from a list, which says nothing about the driver that gave them.
    is_list: bool,
    /// The highest age of the leases that are made up for a running cluster.
    max_age: Duration,
    assumed_ages: Option<AssumedAges>,
    /// Whether a batch of the dump is imported even if its bytes leave a doubt.
    is_lenient: bool,
    /// Number of batches of the dump that were imported despite a doubt.
    doubtful_batches: u64,
    warnings: u64,
}

impl<'a> Importer<'a> {
    /// Begins an import. `on_warning` gets the first 100 warnings.
    ///
    /// # Errors
    /// If the store is not empty.
    pub fn new(store: &'a SledStore, on_warning: &'a dyn Fn(&str)) -> Result<Self, StoreError> {
        Ok(Self {
            store,
            on_warning,
            outages: DumpOutages::new(),
            is_failed_invoke: false,
            history: History::new(store)?,
            name: String::new(),
            counts: DumpCounts::default(),
            revision: 0,
            time: HybridTimestamp::MIN,
            batch_revision: 0,
            missing_revisions: 0,
            assignments: Assignments::new(),
            replica_sets: BTreeSet::new(),
            settings: LeaseSettings::default(),
            cluster_id: None,
            running: None,
            is_list: false,
            max_age: DEFAULT_AGE,
            assumed_ages: None,
            is_lenient: false,
            doubtful_batches: 0,
            warnings: 0,
        })
    }

    /// Makes [`read_dump`](Self::read_dump) accept a batch whose bytes leave open which leases were
    /// written, with a warning. By default, the line of such a batch counts as damaged.
    pub fn set_lenient(&mut self, is_lenient: bool) {
        self.is_lenient = is_lenient;
    }

    /// Sets the highest age of the leases that are made up for a running cluster.
    #[doc(hidden)]
    pub fn set_max_age(&mut self, max_age: Duration) {
        self.max_age = max_age;
    }

    /// Reads the nodes, replicas and settings of a running cluster, and blocks until it has
    /// answered.
    ///
    /// The API does not show leases. They can come from a later call of
    /// [`read_dump`](Self::read_dump), but not from single batches. Without a dump,
    /// [`finish`](Self::finish) makes up a holder for each partition.
    ///
    /// # Errors
    /// If the API can't be reached, gives an invalid answer, or shows a node that is down.
    #[doc(hidden)]
    pub fn read_cluster(&mut self, api: &RestApi) -> Result<(), ImportError> {
        self.name = api.url.to_string();
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime
            .enable_all()
            .build()
            .map_err(|why| input_error(self.place(), why))?;
        let cluster = runtime.block_on(api.read(|warning| self.warn(warning)));
        // Dropping the runtime would wait for a lookup of the host name, which can outlast the
        // time-out.
        runtime.shutdown_background();
        let cluster = cluster.map_err(|why| input_error(self.place(), why))?;
        self.settings = cluster.settings;
        self.running = Some(cluster);
        Ok(())
    }

    /// Stores a batch of made-up leases. This is for an import without a dump,
    /// because Ignite's REST API does not show the real leases.
    fn add_assumed_batch(&mut self, cluster: &mut RunningCluster) -> Result<(), ImportError> {
        let failed = |why: &dyn Display| input_error(self.place(), why);
        let time = HybridTimestamp::new(wall_clock().to_cluster_time().millis(), 0)
            .map_err(|error| failed(&error))?;
        let batch = LeaseBatch::from_leases(&cluster.assume_leases(time, self.max_age))
            .map_err(|error| failed(&error))?;
        let payload = codec::encode(Format::CompactV1, &batch).map_err(|error| failed(&error))?;
        let decoded = codec::decode(&payload).map_err(|error| failed(&error))?;
        cluster.ignite.has_assumed_holders = true;
        self.assumed_ages = Some(AssumedAges {
            leases: batch.len() as u64,
            max_age: self.max_age,
        });
        self.assignments = std::mem::take(&mut cluster.assignments);
        self.revision += 1;
        Ok(self.add_batch(time, &payload, decoded)?)
    }

    /// Imports a single batch as the next revision. `name` is used in messages, `decoded` is the
    /// result of decoding `payload`.
    ///
    /// # Errors
    /// If the store can't be written, or the node names of all leases together take more than
    /// 256 MB. Unless the importer is lenient, also if the batch has lost the distribution zones
    /// that the previous one had.
    pub fn add_single_batch(
        &mut self,
        name: String,
        payload: &[u8],
        decoded: Decoded,
    ) -> Result<(), ImportError> {
        self.name = name;
        check_name_bytes(&decoded.batch).map_err(|why| input_error(self.place(), why))?;
        // If the batch has a doubt of its own, the caller has already dealt with that.
        if decoded.doubt.is_none() && self.has_lost_zones(&decoded) {
            if !self.is_lenient {
                let why = format!("{LOST_ZONES} (--lenient accepts that)");
                return Err(input_error(self.place(), why));
            }
            self.warn(LOST_ZONES);
        }
        self.revision += 1;
        let time = renewal_time(&decoded.batch).unwrap_or(self.history.time());
        Ok(self.add_batch(time, payload, decoded)?)
    }

    /// Imports the leases of any system, as a simulated cluster with leasehold's own driver and
    /// default settings. They must be the only input. `name` is used in messages. `assumed_ages`
    /// says which starts the caller has made up.
    ///
    /// # Errors
    /// If the store can't be written, or there are too many leases or holders.
    #[doc(hidden)]
    pub fn add_list(
        &mut self,
        name: String,
        leases: &LeaseBatch,
        assumed_ages: Option<AssumedAges>,
    ) -> Result<(), ImportError> {
        let failed = |why: &dyn Display| input_error(name.clone(), why);
        if leases.len() > MAX_LIST_LEASES {
            return Err(failed(&format_args!(
                "more than {} leases, the limit of an import: import fewer tables. `leasehold \
                 compare` measures the whole file",
                count(MAX_LIST_LEASES as u64)
            )));
        }
        let nodes: BTreeSet<_> = leases.leases().map(|lease| lease.holder_name).collect();
        if nodes.len() > MAX_NODES {
            return Err(failed(&format_args!(
                "the leases have {} holders, but a cluster can have at most {} nodes: import fewer \
                 of them. `leasehold compare` measures the whole file",
                count(nodes.len() as u64),
                count(MAX_NODES as u64)
            )));
        }
        let format = Format::Compact.variant_for(leases);
        let payload = codec::encode(format, leases).map_err(|error| failed(&error))?;
        if payload.len() as u64 > MAX_BATCH_BYTES {
            let limit = MAX_BATCH_BYTES >> 20;
            return Err(failed(&format_args!(
                "the batch would have more than {limit} MiB: import fewer tables"
            )));
        }
        let decoded =
            codec::decode_lenient(Some(format), &payload).map_err(|error| failed(&error))?;
        self.is_list = true;
        self.assumed_ages = assumed_ages;
        self.add_single_batch(name, &payload, decoded)
    }

    /// Imports a whole dump, as `ldb --hex scan` prints it. It must be the only input.
    ///
    /// # Errors
    /// If the input can't be read, the store can't be written, or a line is damaged and
    /// `skip_damaged` is false.
    pub fn read_dump(
        &mut self,
        name: String,
        input: impl Read,
        skip_damaged: bool,
    ) -> Result<(), ImportError> {
        self.name = name;
        let mut input = BufReader::with_capacity(READ_BUFFER_BYTES, to_utf8(input));
        let mut line = Vec::new();
        loop {
            line.clear();
            let read = input
                .by_ref()
                .take(MAX_LINE_BYTES + 1)
                .read_until(b'\n', &mut line);
            if read.map_err(|error| input_error(self.name.clone(), error))? == 0 {
                break;
            }
            self.counts.lines += 1;
            if line.len() as u64 > MAX_LINE_BYTES {
                let limit = MAX_LINE_BYTES >> 20;
                let why = format!("the line is longer than {limit} MiB: remove it from the dump");
                return Err(input_error(self.place(), why));
            }
            match self.add_line(&line) {
                Ok(()) => {}
                Err(LineError::Store(error)) => return Err(error.into()),
                Err(LineError::Damaged(why)) if skip_damaged => {
                    self.counts.damaged_lines += 1;
                    self.outages.mark_missing_lines();
                    self.warn(why);
                }
                Err(LineError::Damaged(reason)) => {
                    let place = self.place();
                    return Err(ImportError::DamagedLine { place, reason });
                }
            }
            if self.assignments.len() + self.outages.dropped.len() > MAX_PARTITIONS {
                let limit = count(MAX_PARTITIONS as u64);
                let why =
                    format!("the dump has more than {limit} partitions, the limit of an import");
                return Err(input_error(self.place(), why));
            }
        }
        let last = self.revision;
        // The dump ends before the newest revision. That is only a warning, because the user may
        // have selected a part of the dump on purpose.
        if let Some(latest) = self
            .counts
            .latest_revision
            .filter(|revision| *revision > last)
        {
            self.warn(format_args!(
                "the dump ends at revision {last}, but the metastorage was at revision {latest}: \
                 the newest leases may be missing"
            ));
        }
        Ok(self.complete_revision(last)?)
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
        self.is_failed_invoke &= entry.key.starts_with(INVOKE_PREFIX);
        if entry.key == LEASES_KEY {
            return self.add_leases(entry);
        }
        if entry.key == CLUSTER_ID_KEY {
            self.cluster_id = entry
                .value
                .as_deref()
                .and_then(|value| Uuid::from_slice(value).ok());
        }
        if let Err(why) = self.settings.read_entry(&entry.key, entry.value.as_deref()) {
            self.warn(why);
        }
        match dump::assigned_group(&entry.key) {
            Some(group) => self.set_assignment(group, entry.value.as_deref()),
            None => self.counts.other_lines += 1,
        }
        Ok(())
    }

    /// Moves on to the next revision of the dump, and completes the previous one, because only now
    /// all its keys are known. Fails if the revision goes back, or if too many revisions are
    /// missing.
    fn start_revision(&mut self, revision: Revision) -> Result<(), LineError> {
        let last = self.revision;
        let damaged = |why| {
            LineError::Damaged(format!(
                "revision {revision} follows revision {last}: {why}"
            ))
        };
        let skipped = revision.checked_sub(last + 1);
        let skipped = skipped.ok_or_else(|| damaged("revisions must ascend".to_owned()))?;
        if !self.history.is_empty() {
            if self.missing_revisions + skipped > MAX_MISSING_REVISIONS {
                let limit = count(MAX_MISSING_REVISIONS);
                return Err(damaged(format!("over {limit} revisions are missing")));
            }
            self.missing_revisions += skipped;
        }
        if skipped > 0 {
            self.outages.mark_missing_lines();
        }
        self.revision = revision;
        self.complete_revision(last).map_err(LineError::Store)
    }

    fn complete_revision(&mut self, revision: Revision) -> Result<(), StoreError> {
        if std::mem::replace(&mut self.is_failed_invoke, true) {
            self.outages.add_failed_invoke(self.time.time());
        }
        self.history.advance(revision, self.time)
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
            // Ignite has deleted the key of the leases. We store an empty batch instead, because
            // readers of our store would take a missing batch for damage.
            None => codec::encode(Format::CompactV1, &LeaseBatch::default())
                .map_err(|error| damaged(&error))?,
        };
        let decoded = codec::decode_lenient(None, &payload).map_err(|error| damaged(&error))?;
        check_name_bytes(&decoded.batch).map_err(|error| damaged(&error))?;
        if self.has_lost_zones(&decoded) {
            return Err(damaged(&LOST_ZONES));
        }
        if let Some(doubt) = &decoded.doubt {
            if !self.is_lenient {
                return Err(damaged(&format_args!("{doubt} (--lenient accepts that)")));
            }
            self.doubtful_batches += 1;
            if self.doubtful_batches == 1 {
                self.warn(format_args!("the batch of revision {revision}: {doubt}"));
            }
        }
        let batch = decoded.batch.clone();
        self.add_batch(entry.time, &payload, decoded)
            .map_err(LineError::Store)?;
        self.outages
            .set_timings(self.settings.timings(self.history.lease_interval()));
        self.outages
            .add_batch(batch, self.history.time().time(), &self.assignments);
        Ok(())
    }

    /// Whether the previous batch shows that this one is cut off. A batch that ends after its
    /// tables can be valid, but a cluster with leases of zones never returns to that format of
    /// Ignite 3.0.
    fn has_lost_zones(&self, decoded: &Decoded) -> bool {
        decoded.format == Format::CompactV1TablesOnly && self.history.has_zone_leases()
    }

    fn add_batch(
        &mut self,
        time: HybridTimestamp,
        payload: &[u8],
        decoded: Decoded,
    ) -> Result<(), StoreError> {
        let behind = self.history.time().time() - time.time();
        if !behind.is_zero() {
            self.warn(format_args!(
                "the batch is {} ms older than the revision before it, and gets the time of that \
                 revision",
                count(behind.millis())
            ));
        }
        self.batch_revision = self.revision;
        self.history
            .add_batch(self.revision, time, payload, decoded)
    }

    fn set_assignment(&mut self, group: GroupId, value: Option<&[u8]>) {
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
                self.warn(format_args!(
                    "the assignment of {group} is skipped: {error}"
                ));
            }
            _ => {}
        }
    }

    /// The name of the current input and, in a dump, the line number, for use in messages.
    fn place(&self) -> String {
        match self.counts.lines {
            0 => self.name.clone(),
            line => format!("{}, line {line}", self.name),
        }
    }

    fn warn(&mut self, message: impl Display) {
        self.warnings += 1;
        if self.warnings <= MAX_REPORTED_WARNINGS {
            (self.on_warning)(&format!("{}: {message}", self.place()));
        }
    }

    /// Completes the history and stores the outages and the description of the cluster.
    ///
    /// # Errors
    /// If there was no batch, the dump is not of the running cluster, or the store can't be
    /// written.
    pub fn finish(mut self) -> Result<Summary, ImportError> {
        if self.warnings > MAX_REPORTED_WARNINGS {
            let more = count(self.warnings - MAX_REPORTED_WARNINGS);
            (self.on_warning)(&format!("and {more} more"));
        }
        let mut running = self.running.take();
        if let Some(cluster) = running.as_mut().filter(|_| self.counts.lines == 0) {
            self.add_assumed_batch(cluster)?;
        }
        let none = format!("the dump has no leases (key placementdriver.leases). {NOT_FLUSHED}");
        let batches = self.history.finish()?;
        let batches = batches.ok_or_else(|| input_error(self.name.clone(), none))?;
        let dump = (self.counts.lines > 0).then_some(self.counts);
        let outages = self.outages.finish(self.store, &self.assignments)?;
        self.assignments
            .retain(|group, _| batches.leases.get(*group).is_some());
        let stale = match running.as_mut().filter(|_| dump.is_some()) {
            Some(cluster) => {
                cluster.match_dump(self.cluster_id, &batches.leases, &self.assignments)
            }
            None => Ok(None),
        };
        let stale = stale.map_err(|why| input_error(self.name.clone(), why))?;
        let configured = running
            .as_ref()
            .map_or(self.settings, |cluster| cluster.settings);
        // Only a dump has real write times. The times of single batches were derived from the
        // default lease interval, so an estimate would just return that default.
        let estimate = batches.lease_interval().filter(|_| dump.is_some());
        let lease_interval = configured.lease_interval.or(estimate);
        let record = if self.is_list {
            record::derive_from_list(&batches.leases)
        } else {
            let timings = LeaseSettings {
                lease_interval,
                ..configured
            };
            record::derive(
                &batches.leases,
                &self.assignments,
                &batches.last.format,
                timings,
                running.as_ref(),
            )
        };
        let mut record = record.map_err(|error| input_error(self.name, error))?;
        record.assumed_ages = self.assumed_ages;
        let catalog = Catalog::new(record);
        swap_record(self.store, None, &catalog)?;
        let partitions = catalog.tables().group_count();
        let gaps = (partitions > batches.last.leases).then(|| {
            let missing = counted(partitions - batches.last.leases, "partition");
            format!("the last batch has gaps of {missing}: simulations give them leases")
        });
        let unusable = check_simulation(self.store)
            .err()
            .map(|why| format!("the history can be read, but not simulated: {why}"));
        let unknown = Some(self.outages.unknown_periods).filter(|periods| *periods > 0).map(|periods| {
            format!("{} without a batch may be missing lines of the dump, or outages: these are not listed", counted(periods, "interval"))
        });
        let doubts = (self.doubtful_batches > 1).then(|| {
            let batches = counted(self.doubtful_batches, "batch");
            format!("the leases of {batches} may differ from those that Ignite has written")
        });
        let nodes = catalog.record().members.names();
        let misnamed = nodes.iter().find(|name| !is_name(name)).map(|name| {
            let name = shorten(name);
            format!("the node `{name}` can't connect in a simulation: {NAME_RULES}")
        });
        for warning in [doubts, stale, gaps, misnamed, unusable, unknown]
            .into_iter()
            .flatten()
        {
            self.warnings += 1;
            (self.on_warning)(&warning);
        }
        let record = catalog.record();
        let objects = record::summarize_objects(record);
        let replicas = objects.first().map(|object| object.replicas);
        Ok(Summary {
            batches: batches.count,
            batch_bytes: batches.bytes,
            first_revision: batches.first.revision,
            last_revision: batches.last.revision,
            first_time: batches.first.time,
            last_time: batches.last.time,
            format: batches.last.format,
            leases: batches.last.leases,
            tables: catalog.tables().count(GroupKind::Table),
            zones: catalog.tables().count(GroupKind::Zone),
            nodes: catalog.members().names(),
            voters: record.ignite.voters.clone(),
            has_assumed_holders: record.ignite.has_assumed_holders,
            assumed_starts: record.assumed_ages,
            replicas: replicas
                .filter(|first| objects.iter().all(|object| object.replicas == *first)),
            objects,
            configured,
            detection: running.as_ref().map(RunningCluster::detection),
            assignments: self.assignments.len() as u64,
            lease_interval,
            outages: dump.is_some().then_some(outages),
            warnings: self.warnings,
            dump,
        })
    }
}

/// Fails if `run`, `check` and `plan` can't continue from the imported cluster.
fn check_simulation(store: &SledStore) -> Result<(), String> {
    match load_scenario(store).map_err(|error| error.to_string())? {
        Some((scenario, _)) => scenario.validate().map_err(|error| error.to_string()),
        None => Err("the last batch has no leases".to_owned()),
    }
}

fn input_error(place: String, reason: impl Display) -> ImportError {
    let reason = reason.to_string();
    ImportError::Input { place, reason }
}

/// Guesses when a single batch was written, because its file has no time. The guess is one default
/// lease interval before the median expiration of the accepted leases, but not before the latest
/// start. `None` without leases.
fn renewal_time(batch: &LeaseBatch) -> Option<HybridTimestamp> {
    let accepted = batch.rows().iter().filter(|row| row.is_accepted());
    let expirations = accepted.map(|row| row.expiration(batch.common_expiration()).time());
    let mut expirations: Vec<_> = expirations.collect();
    expirations.sort_unstable();
    let renewed = percentile(&expirations, 50)
        .map(|expiration| expiration - Timings::default().lease_interval)
        .map(HybridTimestamp::from_time);
    batch.rows().iter().map(Row::start).max().max(renewed)
}
