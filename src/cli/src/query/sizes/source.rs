//! Reads sizes from an instance or a store.

use std::num::NonZero;

use leasehold_daemon::server::api::Formats;
use leasehold_daemon::server::api::batches::{BatchesQuery, MAX_ROWS};
use leasehold_daemon::server::api::sizes::SizesQuery;
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::time::{ClusterTime, DurationExt};
use leasehold_metadata::records;
use leasehold_metadata::records::SizeRecord;
use leasehold_metadata::records::sizes::{BucketWidth, SizeReport};
use leasehold_text::time::PastTime;

use crate::output::CommandError;
use crate::query::{Source, read_error};

impl Source {
    /// The sums of a range, single and merged rows.
    pub(crate) fn size_report(
        &self,
        since: ClusterTime,
        until: Option<ClusterTime>,
        width: BucketWidth,
    ) -> Result<SizeReport, CommandError> {
        let (by, max_buckets) = match width {
            BucketWidth::Fixed(by) => (Some(by.millis().to_string()), None),
            BucketWidth::ForCount(count) => (None, NonZero::new(count)),
        };
        self.ask(&SizesQuery {
            since: Some(PastTime::At(since)),
            until: until.map(PastTime::At),
            by,
            max_buckets,
        })
    }

    /// The size of the latest batch in each format.
    pub(super) fn format_sizes(&self) -> Result<Formats, CommandError> {
        match self {
            Self::Instance(client) => client.get("/v1/formats", &[]),
            Self::Store(store) => Ok(match records::read(&**store, None).map_err(read_error)? {
                Some(state) => Formats::of(state.revision, state.batch()),
                None => Formats::of(0, &LeaseBatch::default()),
            }),
        }
    }

    /// The newest single row before `until`.
    pub(crate) fn last_size_record(
        &self,
        until: ClusterTime,
    ) -> Result<Option<SizeRecord>, CommandError> {
        Ok(self.last_size_records(1, Some(until))?.pop())
    }

    /// The newest single rows before `until`, oldest first.
    pub(super) fn last_size_records(
        &self,
        count: usize,
        until: Option<ClusterTime>,
    ) -> Result<Vec<SizeRecord>, CommandError> {
        if count <= MAX_ROWS {
            let last = NonZero::new(count);
            let since = None;
            let until = until.map(PastTime::At);
            return Ok(self.ask(&BatchesQuery { last, since, until })?.rows);
        }
        let mut rows = Vec::new();
        self.for_each_size_page(ClusterTime::ZERO, until, |page| {
            rows.extend(page);
            rows.drain(..rows.len().saturating_sub(count));
            Ok(())
        })?;
        Ok(rows)
    }

    /// Visits the single rows of a range in pages, oldest first.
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
            next = page
                .next
                .map(ClusterTime::from_millis)
                .filter(|next| *next > since);
            visit(page.rows)?;
        }
        Ok(())
    }
}
