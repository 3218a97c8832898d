//! The [`Writer`], to which every kind of input from Ignite gives its batches and its warnings. It
//! knows the current place in the input, so that each message can name that place.

use std::fmt::Display;

use leasehold_format::codec::{Decoded, Format};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::row::Row;
use leasehold_format::model::time::DurationExt;
use leasehold_metadata::catalog::timings::Timings;
use leasehold_metadata::records::capacity::check_name_bytes;
use leasehold_metastorage::store::{Revision, StoreError};
use leasehold_stores::sled::SledStore;
use leasehold_text::numbers::count;
use leasehold_text::percentile::percentile;

use crate::error::{ImportError, input_error};
use crate::history::History;

/// Maximum size of a batch, bytes. It is below the store's limit for a value: about 8,000,000
/// leases in a compact format.
pub const MAX_BATCH_BYTES: u64 = 60 << 20;

/// The number of warnings that are passed to the caller. Further ones are only counted.
const MAX_REPORTED_WARNINGS: u64 = 100;

/// What is wrong with a batch for which [`Writer::has_lost_zones`] is true.
pub(crate) const LOST_ZONES: &str =
    "it is cut off before its distribution zones, which the previous batch has";

/// The history of an import in progress, with the place that its input has reached.
pub(crate) struct Writer<'a> {
    pub history: History,
    /// Name of the current input.
    pub name: String,
    /// Number of the current line, or 0 if the input has no lines.
    pub line: u64,
    /// Revision of the last line or file.
    pub revision: Revision,
    /// Whether a batch is imported even if its bytes leave a doubt.
    pub is_lenient: bool,
    /// Number of warnings so far.
    pub warnings: u64,
    pub on_warning: &'a dyn Fn(&str),
}

impl<'a> Writer<'a> {
    pub(crate) fn new(store: &SledStore, on_warning: &'a dyn Fn(&str)) -> Result<Self, StoreError> {
        Ok(Self {
            history: History::new(store)?,
            name: String::new(),
            line: 0,
            revision: 0,
            is_lenient: false,
            warnings: 0,
            on_warning,
        })
    }

    /// Stores a batch that has neither a revision nor a time, as the next revision.
    pub(crate) fn add_single_batch(
        &mut self,
        payload: &[u8],
        decoded: Decoded,
    ) -> Result<(), ImportError> {
        check_name_bytes(&decoded.batch).map_err(|why| self.error(why))?;
        // If the batch has a doubt of its own, the caller has already dealt with that.
        if decoded.doubt.is_none() && self.has_lost_zones(&decoded) {
            if !self.is_lenient {
                let why = format!("{LOST_ZONES} (--lenient accepts that)");
                return Err(self.error(why));
            }
            self.warn(LOST_ZONES);
        }
        self.revision += 1;
        let time = renewal_time(&decoded.batch).unwrap_or(self.history.time());
        Ok(self.add_batch(time, payload, decoded)?)
    }

    /// Whether the previous batch shows that this one is cut off. A batch that ends after its
    /// tables can be valid, but a cluster with leases of zones never returns to that format of
    /// Ignite 3.0.
    pub(crate) fn has_lost_zones(&self, decoded: &Decoded) -> bool {
        decoded.format == Format::CompactV1TablesOnly && self.history.has_zone_leases()
    }

    /// Stores a batch at the current revision.
    pub(crate) fn add_batch(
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
        self.history
            .add_batch(self.revision, time, payload, decoded)
    }

    /// The name of the current input and, in a dump, the line number, for use in messages.
    pub(crate) fn place(&self) -> String {
        match self.line {
            0 => self.name.clone(),
            line => format!("{}, line {line}", self.name),
        }
    }

    /// An error at the current place.
    pub(crate) fn error(&self, why: impl Display) -> ImportError {
        input_error(self.place(), why)
    }

    pub(crate) fn warn(&mut self, message: impl Display) {
        self.warnings += 1;
        if self.warnings <= MAX_REPORTED_WARNINGS {
            (self.on_warning)(&format!("{}: {message}", self.place()));
        }
    }

    /// Says how many warnings were only counted, if there were any.
    pub(crate) fn report_omitted_warnings(&self) {
        if self.warnings > MAX_REPORTED_WARNINGS {
            let more = count(self.warnings - MAX_REPORTED_WARNINGS);
            (self.on_warning)(&format!("and {more} more"));
        }
    }
}

/// Guesses when a single batch was written, because its file has no time. The guess is one default
/// lease interval before the median expiration of the accepted leases, but not before the latest
/// start. `None` without leases.
pub(crate) fn renewal_time(batch: &LeaseBatch) -> Option<HybridTimestamp> {
    let accepted = batch.rows().iter().filter(|row| row.is_accepted());
    let expirations = accepted.map(|row| row.expiration(batch.common_expiration()).time());
    let mut expirations: Vec<_> = expirations.collect();
    expirations.sort_unstable();
    let renewed = percentile(&expirations, 50)
        .map(|expiration| expiration - Timings::default().lease_interval)
        .map(HybridTimestamp::from_time);
    batch.rows().iter().map(Row::start).max().max(renewed)
}
