//! Reads size records and their totals for `leasehold sizes` and `leases --at`, from a running
//! instance or from a store.

use std::num::NonZero;

use leasehold_daemon::server::api::Formats;
use leasehold_daemon::server::api::batches::{BatchesQuery, MAX_ROWS};
use leasehold_daemon::server::api::sizes::SizesQuery;
use leasehold_daemon::status::Status;
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::time::{ClusterTime, DurationExt, MILLISECOND};
use leasehold_input::time::PastTime;
use leasehold_metadata::catalog::assumed_ages::AssumedAges;
use leasehold_metadata::catalog::imported_listings::ImportedListings;
use leasehold_metadata::records::cluster::read_catalog;
use leasehold_metadata::records::{self, SizeRecord};
use leasehold_metadata::reports::sizes::{
    BucketWidth, MAX_BUCKETS, MergedRange, SizeBucket, SizeReport, SizeRequest,
};

use crate::args::source::{Source, read_error};
use crate::output::CommandError;

impl Source {
    /// The totals of the batches in a time range. They include old batches
    /// whose size records have been merged into sums.
    pub(crate) fn size_report(&self, request: SizeRequest) -> Result<SizeReport, CommandError> {
        let (by, max_buckets) = match request.width {
            BucketWidth::Fixed(by) => (Some(by.millis().to_string()), None),
            BucketWidth::ForCount(count) => (None, NonZero::new(count)),
        };
        self.ask(&SizesQuery {
            since: Some(PastTime::At(request.since)),
            until: request.until.map(PastTime::At),
            by,
            max_buckets,
            largest: NonZero::new(request.largest),
        })
    }

    /// The sums of the `merged` batches, in buckets that are as short as possible.
    pub(super) fn merged_buckets(
        &self,
        merged: Option<MergedRange>,
    ) -> Result<Vec<SizeBucket>, CommandError> {
        let Some(merged) = merged else {
            return Ok(Vec::new());
        };
        let report = self.size_report(SizeRequest {
            width: BucketWidth::ForCount(MAX_BUCKETS),
            ..SizeRequest::between(merged.first_time, Some(merged.last_time + MILLISECOND))
        })?;
        Ok(report.buckets)
    }

    /// The ages that an import has made up for the leases of the cluster. `None` also if that can't
    /// be read, because a note must not keep a report from being shown.
    pub(crate) fn assumed_ages(&self) -> Option<AssumedAges> {
        match self {
            Self::Instance(client) => client.get::<Status>("/v1/status", &[]).ok()?.assumed_starts,
            Self::Store(store) => read_catalog(&**store).ok()??.record().assumed_ages,
        }
    }

    /// The listings from which an import has made the first batches of the cluster. `None` also if
    /// that can't be read.
    pub(super) fn imported_listings(&self) -> Option<ImportedListings> {
        match self {
            Self::Instance(client) => client.get::<Status>("/v1/status", &[]).ok()?.listings,
            Self::Store(store) => read_catalog(&**store).ok()??.record().listings,
        }
    }

    /// The size of the latest batch in each format.
    pub(super) fn format_sizes(&self) -> Result<Formats, CommandError> {
        match self {
            Self::Instance(client) => Ok(client.get("/v1/formats", &[])?),
            Self::Store(store) => Ok(match records::read(&**store, None).map_err(read_error)? {
                Some(state) => Formats::of(state.revision, state.batch()),
                None => Formats::of(0, &LeaseBatch::default()),
            }),
        }
    }

    /// The size record of the newest batch before `until`. Old size records that have been merged
    /// into sums are not found.
    pub(crate) fn last_size_record(
        &self,
        until: ClusterTime,
    ) -> Result<Option<SizeRecord>, CommandError> {
        let mut rows = self.last_size_records(1, ClusterTime::ZERO, Some(until))?;
        Ok(rows.pop())
    }

    /// The size records of the newest `count` batches from `since` until before `until`, oldest
    /// first. Old size records that have been merged into sums are not included.
    pub(super) fn last_size_records(
        &self,
        count: usize,
        since: ClusterTime,
        until: Option<ClusterTime>,
    ) -> Result<Vec<SizeRecord>, CommandError> {
        if count <= MAX_ROWS {
            let last = NonZero::new(count);
            let since = Some(PastTime::At(since));
            let until = until.map(PastTime::At);
            return Ok(self.ask(&BatchesQuery { last, since, until })?.rows);
        }
        let mut rows = Vec::new();
        self.for_each_size_page(since, until, |page| {
            rows.extend(page);
            rows.drain(..rows.len().saturating_sub(count));
            Ok(())
        })?;
        Ok(rows)
    }

    /// Calls `visit` with each page of the size records in a time range, oldest first. Old size
    /// records that have been merged into sums are not included.
    pub(super) fn for_each_size_page(
        &self,
        since: ClusterTime,
        until: Option<ClusterTime>,
        mut visit: impl FnMut(Vec<SizeRecord>) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        let mut next = Some(since);
        while let Some(since) = next {
            let page = self.ask(&BatchesQuery {
                last: None,
                since: Some(PastTime::At(since)),
                until: until.map(PastTime::At),
            })?;
            next = page.next.map(ClusterTime::from_millis);
            next = next.filter(|next| *next > since);
            visit(page.rows)?;
        }
        Ok(())
    }
}
