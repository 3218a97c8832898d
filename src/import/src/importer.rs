//! The [`Importer`]: the interface of an import.
//!
//! It passes each input to the module for its kind, and at the end stores the cluster record and
//! sums up what was imported.

use std::io::Read;
use std::time::Duration;

use leasehold_exchange::message::{NAME_RULES, is_name};
use leasehold_format::codec::Decoded;
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::ids::{GroupKind, shorten};
use leasehold_metadata::catalog::Catalog;
use leasehold_metadata::catalog::assumed_ages::{AssumedAges, DEFAULT_AGE};
use leasehold_metadata::catalog::record::ClusterRecord;
use leasehold_metadata::records::cluster::swap_record;
use leasehold_metastorage::store::StoreError;
use leasehold_scenario::load_scenario;
use leasehold_stores::sled::SledStore;
use leasehold_text::numbers::counted;
use tokio::runtime::Builder;

use crate::error::{ImportError, input_error};
use crate::history::ImportedBatches;
use crate::ignite::configuration::LeaseSettings;
use crate::ignite::dump::NOT_FLUSHED;
use crate::ignite::dump_reader::DumpReader;
use crate::ignite::rest::RestApi;
use crate::ignite::running::RunningCluster;
use crate::record::summarize_objects;
use crate::summary::Summary;
use crate::writer::Writer;
use crate::{ignite, list};

/// An import in progress. Discard the store unless [`finish`](Self::finish) has succeeded.
pub struct Importer<'a> {
    store: &'a SledStore,
    writer: Writer<'a>,
    /// It stays empty if the input is not a dump.
    dump: DumpReader,
    running: Option<RunningCluster>,
    /// The cluster record, if the input has settled it. That of Ignite is derived at the end.
    record: Option<ClusterRecord>,
    /// The highest age of the leases that are made up for a running cluster.
    max_age: Duration,
    assumed_ages: Option<AssumedAges>,
}

impl<'a> Importer<'a> {
    /// Begins an import. `on_warning` gets the first 100 warnings.
    ///
    /// # Errors
    /// If the store is not empty.
    pub fn new(store: &'a SledStore, on_warning: &'a dyn Fn(&str)) -> Result<Self, StoreError> {
        Ok(Self {
            store,
            writer: Writer::new(store, on_warning)?,
            dump: DumpReader::new(),
            running: None,
            record: None,
            max_age: DEFAULT_AGE,
            assumed_ages: None,
        })
    }

    /// Makes [`read_dump`](Self::read_dump) accept a batch whose bytes leave open which leases were
    /// written, with a warning. By default, the line of such a batch counts as damaged.
    pub fn set_lenient(&mut self, is_lenient: bool) {
        self.writer.is_lenient = is_lenient;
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
        self.writer.name = api.url.to_string();
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|why| self.writer.error(why))?;
        let cluster = runtime.block_on(api.read(|warning| self.writer.warn(warning)));
        // Dropping the runtime would wait for a lookup of the host name, which can outlast the
        // time-out.
        runtime.shutdown_background();
        let cluster = cluster.map_err(|why| self.writer.error(why))?;
        self.dump.settings = cluster.settings;
        self.running = Some(cluster);
        Ok(())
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
        self.writer.name = name;
        self.writer.add_single_batch(payload, decoded)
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
        self.writer.name = name;
        self.record = Some(list::import(leases, &mut self.writer)?);
        self.assumed_ages = assumed_ages;
        Ok(())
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
        self.writer.name = name;
        self.dump.read(&mut self.writer, input, skip_damaged)
    }

    /// Completes the history and stores the outages and the description of the cluster.
    ///
    /// # Errors
    /// If there was no batch, the dump is not of the running cluster, or the store can't be
    /// written.
    pub fn finish(mut self) -> Result<Summary, ImportError> {
        let (mut writer, mut dump, mut running) = (self.writer, self.dump, self.running);
        writer.report_omitted_warnings();
        let has_dump = dump.counts.lines > 0;
        if let Some(cluster) = running.as_mut().filter(|_| !has_dump) {
            self.assumed_ages = Some(cluster.write_assumed_batch(&mut writer, self.max_age)?);
            dump.assignments = std::mem::take(&mut cluster.assignments);
        }
        let failed = |why: String| input_error(writer.name.clone(), why);
        let none = format!("the dump has no leases (key placementdriver.leases). {NOT_FLUSHED}");
        let batches = writer.history.finish()?.ok_or_else(|| failed(none))?;
        let outages = dump.outages.finish(self.store, &dump.assignments)?;
        dump.assignments
            .retain(|group, _| batches.leases.get(*group).is_some());
        let stale = match running.as_mut().filter(|_| has_dump) {
            Some(cluster) => cluster
                .match_dump(dump.cluster_id, &batches.leases, &dump.assignments)
                .map_err(failed)?,
            None => None,
        };
        let running = running.as_ref();
        let configured = running.map_or(dump.settings, |cluster| cluster.settings);
        // Only a dump has real write times. The times of single batches were derived from the
        // default lease interval, so an estimate would just return that default.
        let estimate = batches.lease_interval().filter(|_| has_dump);
        let timings = LeaseSettings {
            lease_interval: configured.lease_interval.or(estimate),
            ..configured
        };
        let format = &batches.last.format;
        let mut record = match self.record {
            Some(record) => record,
            None => {
                ignite::record::derive(&batches.leases, &dump.assignments, format, timings, running)
                    .map_err(|error| failed(error.to_string()))?
            }
        };
        record.assumed_ages = self.assumed_ages;
        let catalog = Catalog::new(record);
        swap_record(self.store, None, &catalog)?;
        let [gaps, misnamed, unusable] =
            simulation_warnings(self.store, &catalog, batches.last.leases);
        let (doubts, unknown) = (dump.describe_doubts(), dump.describe_unknown_periods());
        let warnings = [doubts, stale, gaps, misnamed, unusable, unknown];
        for warning in warnings.into_iter().flatten() {
            writer.warnings += 1;
            (writer.on_warning)(&warning);
        }
        Ok(Summary {
            configured,
            detection: running.map(RunningCluster::detection),
            assignments: dump.assignments.len() as u64,
            lease_interval: timings.lease_interval,
            outages: has_dump.then_some(outages),
            warnings: writer.warnings,
            dump: has_dump.then_some(dump.counts),
            ..summarize_store(batches, &catalog)
        })
    }
}

/// The part of the summary that describes the stored batches and the cluster record.
fn summarize_store(batches: ImportedBatches, catalog: &Catalog) -> Summary {
    let record = catalog.record();
    let objects = summarize_objects(record);
    let replicas = objects.first().map(|object| object.replicas);
    Summary {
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
        replicas: replicas.filter(|first| objects.iter().all(|object| object.replicas == *first)),
        objects,
        ..Summary::default()
    }
}

/// The ways in which a simulation can't continue from the imported cluster as it is. `leases` is
/// the number of leases in the last batch.
fn simulation_warnings(store: &SledStore, catalog: &Catalog, leases: u64) -> [Option<String>; 3] {
    let partitions = catalog.tables().group_count();
    let gaps = (partitions > leases).then(|| {
        let missing = counted(partitions - leases, "partition");
        format!("the last batch has gaps of {missing}: simulations give them leases")
    });
    let unusable = check_simulation(store)
        .err()
        .map(|why| format!("the history can be read, but not simulated: {why}"));
    let nodes = catalog.record().members.names();
    let misnamed = nodes.iter().find(|name| !is_name(name)).map(|name| {
        let name = shorten(name);
        format!("the node `{name}` can't connect in a simulation: {NAME_RULES}")
    });
    [gaps, misnamed, unusable]
}

/// Fails if `run`, `check` and `plan` can't continue from the imported cluster.
fn check_simulation(store: &SledStore) -> Result<(), String> {
    match load_scenario(store).map_err(|error| error.to_string())? {
        Some((scenario, _)) => scenario.validate().map_err(|error| error.to_string()),
        None => Err("the last batch has no leases".to_owned()),
    }
}
