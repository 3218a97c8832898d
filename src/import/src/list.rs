//! [`ListImporter`] imports the leases of any system, such as a CSV file, or the history that
//! successive listings show. They become a simulated cluster with leasehold's own driver, because a
//! list says nothing about the driver that gave them.
//!
//! A history begins one lease interval before the median expiration of the first listing, but not
//! before its latest start. If the listing has no times, it begins at the fixed time that the crate
//! `input` assumes, 2026-03-20 09:46:40 UTC.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use leasehold_format::codec::Format;
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupId, Incarnation};
use leasehold_format::model::lease::Lease;
use leasehold_format::model::topology::Assignments;
use leasehold_metadata::catalog::assumed_ages::AssumedAges;
use leasehold_metadata::catalog::ignite::IgniteCluster;
use leasehold_metadata::catalog::imported_listings::ImportedListings;
use leasehold_metadata::catalog::members::MAX_NODES;
use leasehold_metadata::catalog::storage_policy::StorageFormat;
use leasehold_metadata::catalog::timings::Timings;
use leasehold_metadata::config::Origin;
use leasehold_metadata::config::stored::to_stored;
use leasehold_metadata::records::capacity::check_name_bytes;
use leasehold_metadata::records::facts::TableChanges;
use leasehold_stores::sled::SledStore;
use leasehold_text::numbers::count;

use crate::error::{ImportError, input_error};
use crate::list_writer::ListWriter;
use crate::record::{derive_shape, store_record};
use crate::summary::{ChangeCounts, Summary};
use crate::writer::renewal_time;

/// The most leases of an imported list. No forecast can have more, and the cluster record of three
/// million would not fit into the store.
const MAX_LIST_LEASES: usize = 2_000_000;

/// An import of a list in progress. Discard the store unless [`finish`](Self::finish) has
/// succeeded.
#[doc(hidden)]
pub struct ListImporter<'a> {
    store: &'a SledStore,
    writer: ListWriter<'a>,
    /// The time from one listing to the next. Zero for a single list.
    every: Duration,
    listings: u64,
    /// The time of the last listing.
    time: HybridTimestamp,
    next_renewal: HybridTimestamp,
    /// The expiration that the last renewal has given.
    expiration: HybridTimestamp,
}

impl<'a> ListImporter<'a> {
    /// Stores the `leases` into an empty store, as the only batch in `compact`. If further listings
    /// follow at the interval `every`, the batches are stored in `columnar` with deltas instead,
    /// because a day of whole ones would take gigabytes. `name` is used in messages.
    ///
    /// # Errors
    /// If the store can't be written, or there are too many leases or holders.
    pub fn new(
        store: &'a SledStore,
        name: String,
        leases: &LeaseBatch,
        every: Option<Duration>,
    ) -> Result<Self, ImportError> {
        let checked = check_limits(leases)
            .and_then(|()| check_name_bytes(leases).map_err(|error| error.to_string()));
        checked.map_err(|why| input_error(name.clone(), why))?;
        let timings = Timings::default();
        let time = renewal_time(leases).unwrap_or(HybridTimestamp::MIN);
        let storage = match every {
            Some(_) => StorageFormat::default(),
            None => StorageFormat {
                format: Format::Compact,
                snapshot_every: 1,
            },
        };
        let expiration = time.plus(timings.lease_interval);
        let leases = renewed(leases, expiration);
        Ok(Self {
            store,
            writer: ListWriter::new(name, store, storage, leases, time)?,
            every: every.unwrap_or_default(),
            listings: 1,
            time,
            next_renewal: time.plus(timings.renewal_interval()),
            expiration,
        })
    }

    /// Stores the renewals up to the next listing, and then one batch with all its changes.
    /// `holders` has the new holder of each partition that has another one, or none any more.
    ///
    /// # Errors
    /// As for [`new`](Self::new).
    pub fn add_listing(
        &mut self,
        name: String,
        holders: &BTreeMap<GroupId, Option<Incarnation>>,
        tables: &TableChanges,
    ) -> Result<ChangeCounts, ImportError> {
        self.writer.name.clone_from(&name);
        self.listings += 1;
        self.time = self.time.plus(self.every);
        while self.next_renewal < self.time {
            let time = self.renew();
            let (no_changes, no_tables) = (BTreeMap::new(), TableChanges::default());
            self.writer
                .append(time, self.expiration, &no_changes, &no_tables)?;
        }
        let is_renewal = self.next_renewal == self.time;
        if is_renewal {
            self.renew();
        }
        let expiration = self.expiration;
        let mut summary = ChangeCounts {
            file: name,
            time: self.time.time(),
            ..ChangeCounts::default()
        };
        let mut changes = BTreeMap::new();
        for (group, holder) in holders {
            match (self.writer.leases().get(*group), holder) {
                (Some(_), Some(_)) => summary.moved += 1,
                (None, Some(_)) => summary.added += 1,
                (_, None) => summary.removed += 1,
            }
            let lease = |holder| Lease::new(*group, holder, self.time, expiration);
            changes.insert(*group, holder.as_ref().map(lease));
        }
        if is_renewal || !changes.is_empty() {
            self.writer
                .append(self.time, expiration, &changes, tables)?;
        }
        check_limits(self.writer.leases()).map_err(|why| input_error(summary.file.clone(), why))?;
        Ok(summary)
    }

    /// Moves the expiration as the next renewal does, and returns the time of that renewal.
    fn renew(&mut self) -> HybridTimestamp {
        let (time, timings) = (self.next_renewal, Timings::default());
        self.expiration = time.plus(timings.lease_interval);
        self.next_renewal = time.plus(timings.renewal_interval());
        time
    }

    /// Stores the record of a simulated cluster that has the last leases. The record has no id,
    /// because `driver` and `restore` would take a cluster with an id for a real one.
    /// `assumed_ages` says which starts the caller has made up.
    ///
    /// # Errors
    /// If the store can't be written.
    pub fn finish(
        self,
        assumed_ages: Option<AssumedAges>,
        on_warning: &dyn Fn(&str),
    ) -> Result<(Summary, Option<ImportedListings>), ImportError> {
        let (name, batches) = (self.writer.name, self.writer.batches);
        let (mut record, mut settings) = derive_shape(
            &batches.leases,
            &Assignments::new(),
            BTreeSet::new(),
            IgniteCluster::default(),
        );
        let listings = (self.listings > 1).then_some(ImportedListings {
            count: self.listings,
            every: self.every,
            last_revision: batches.last_revision,
        });
        if listings.is_some() {
            settings.set("format", batches.format.as_str(), Origin::Stored);
            settings.set("layout", "delta", Origin::Stored);
        }
        let config = settings.to_config();
        let config = config.map_err(|error| input_error(name, error))?;
        // An unknown retention keeps all history, but a single list has none that is worth it.
        let is_unknown = |name: &str| name != "retain" || listings.is_some();
        record.settings = to_stored(&config, &settings, is_unknown);
        record.assumed_ages = assumed_ages;
        record.listings = listings;
        record.add_version(0, &[]);
        let (mut summary, warnings) = store_record(self.store, record, batches)?;
        for warning in warnings {
            summary.warnings += 1;
            on_warning(&warning);
        }
        Ok((summary, listings))
    }
}

fn check_limits(leases: &LeaseBatch) -> Result<(), String> {
    if leases.len() > MAX_LIST_LEASES {
        return Err(format!(
            "more than {} leases, the limit of an import: import fewer tables. `leasehold \
             compare` measures the whole file",
            count(MAX_LIST_LEASES as u64)
        ));
    }
    let nodes: BTreeSet<_> = leases.lease_counts().map(|(node, _)| node.name).collect();
    if nodes.len() > MAX_NODES {
        return Err(format!(
            "the leases have {} holders, but a cluster can have at most {} nodes: import fewer \
             of them. `leasehold compare` measures the whole file",
            count(nodes.len() as u64),
            count(MAX_NODES as u64)
        ));
    }
    Ok(())
}

/// The `leases` after a renewal by our driver, which gives one expiration to all that it may renew.
/// With the expirations of another system, they would lapse before its first renewal.
fn renewed(leases: &LeaseBatch, expiration: HybridTimestamp) -> LeaseBatch {
    let rows = leases.rows().iter().map(|row| {
        if row.is_accepted() && row.is_prolongable() {
            row.with_expiration(expiration, expiration)
        } else {
            row.with_expiration(row.expiration(leases.common_expiration()), expiration)
        }
    });
    LeaseBatch::from_checked(expiration, leases.dictionary().clone(), rows.collect())
}
