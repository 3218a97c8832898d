//! The [`Importer`]: the interface of an import from Apache Ignite 3.
//!
//! It passes each input to the module for its kind, and at the end stores the cluster record and
//! sums up what was imported.

use std::io::Read;
use std::time::Duration;

use leasehold_format::codec::Decoded;
use leasehold_metadata::catalog::assumed_ages::DEFAULT_AGE;
use leasehold_metastorage::store::StoreError;
use leasehold_stores::sled::SledStore;
use tokio::runtime::Builder;

use crate::error::{ImportError, input_error};
use crate::ignite;
use crate::ignite::configuration::LeaseSettings;
use crate::ignite::dump::NOT_FLUSHED;
use crate::ignite::dump_reader::DumpReader;
use crate::ignite::rest::RestApi;
use crate::ignite::running::RunningCluster;
use crate::record::store_record;
use crate::summary::Summary;
use crate::writer::Writer;

/// An import in progress. Discard the store unless [`finish`](Self::finish) has succeeded.
pub struct Importer<'a> {
    store: &'a SledStore,
    writer: Writer<'a>,
    /// It stays empty if the input is not a dump.
    dump: DumpReader,
    running: Option<RunningCluster>,
    /// The highest age of the leases that are made up for a running cluster.
    max_age: Duration,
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
            max_age: DEFAULT_AGE,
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
    pub fn finish(self) -> Result<Summary, ImportError> {
        let (mut writer, mut dump, mut running) = (self.writer, self.dump, self.running);
        writer.report_omitted_warnings();
        let has_dump = dump.counts.lines > 0;
        let mut assumed_ages = None;
        if let Some(cluster) = running.as_mut().filter(|_| !has_dump) {
            assumed_ages = Some(cluster.write_assumed_batch(&mut writer, self.max_age)?);
            dump.assignments = std::mem::take(&mut cluster.assignments);
        }
        let failed = |why: String| input_error(writer.name.clone(), why);
        let none = format!("the dump has no leases (key placementdriver.leases). {NOT_FLUSHED}");
        // Only a dump has real write times. The times of single batches were derived from the
        // default lease interval, so an estimate would just return that default.
        let estimate = writer.history.lease_interval().filter(|_| has_dump);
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
        let timings = LeaseSettings {
            lease_interval: configured.lease_interval.or(estimate),
            ..configured
        };
        let (leases, format) = (&batches.leases, &batches.format);
        let mut record =
            ignite::record::derive(leases, &dump.assignments, format, timings, running)
                .map_err(|error| failed(error.to_string()))?;
        record.assumed_ages = assumed_ages;
        let (stored, of_simulations) = store_record(self.store, record, batches)?;
        let warnings = dump.describe_doubts().into_iter().chain(stale);
        for warning in warnings
            .chain(of_simulations)
            .chain(dump.describe_unknown_periods())
        {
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
            ..stored
        })
    }
}
