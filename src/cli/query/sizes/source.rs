//! Reads sizes from an instance or a store. Times are milliseconds since the Unix epoch.

use serde::de::DeserializeOwned;

use crate::cli::output::CommandError;
use crate::cli::query::{Client, Source, read_error};
use crate::records::SizeRow;
use crate::records::sizes::{self, BucketWidth, ReportError, SizeReport};
use crate::server::api::Batches;

/// Rows that are read at once. A response has no more.
const PAGE_ROWS: usize = 10_000;

impl Source {
    /// The sums of a range, single and merged rows.
    pub(crate) fn size_report(
        &self,
        since: u64,
        until: Option<u64>,
        width: BucketWidth,
    ) -> Result<SizeReport, CommandError> {
        let store = match self {
            Self::Store(store) => &**store,
            Self::Instance(client) => {
                let width = match width {
                    BucketWidth::Millis(by) => ("by", Some(by)),
                    BucketWidth::ForCount(count) => ("max_buckets", Some(count)),
                };
                let query = [("since", Some(since)), ("until", until), width];
                return get(client, "/v1/sizes", &query);
            }
        };
        SizeReport::read(store, since, until, width).map_err(|error| match error {
            ReportError::Read(error) => read_error(error),
            error => CommandError::Usage(error.to_string()),
        })
    }

    /// The newest single row before `until`.
    pub(crate) fn last_size_row(&self, until: u64) -> Result<Option<SizeRow>, CommandError> {
        Ok(self.last_size_rows(1, Some(until))?.pop())
    }

    /// The newest single rows before `until`, oldest first.
    pub(super) fn last_size_rows(
        &self,
        count: usize,
        until: Option<u64>,
    ) -> Result<Vec<SizeRow>, CommandError> {
        match self {
            Self::Store(store) => sizes::read(&**store, 0, until, Some(count)).map_err(read_error),
            Self::Instance(client) if count <= PAGE_ROWS => {
                let query = [("last", Some(count as u64)), ("until", until)];
                Ok(get::<Batches>(client, "/v1/batches", &query)?.rows)
            }
            Self::Instance(_) => {
                let mut rows = Vec::new();
                self.for_each_size_page(0, until, |page| {
                    rows.extend(page);
                    rows.drain(..rows.len().saturating_sub(count));
                    Ok(())
                })?;
                Ok(rows)
            }
        }
    }

    /// Visits the single rows of a range in pages, oldest first.
    pub(super) fn for_each_size_page(
        &self,
        since: u64,
        until: Option<u64>,
        mut visit: impl FnMut(Vec<SizeRow>) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        let mut next = Some(since);
        while let Some(since) = next {
            let rows;
            (rows, next) = match self {
                Self::Store(store) => {
                    sizes::read_page(&**store, since, until, PAGE_ROWS).map_err(read_error)?
                }
                Self::Instance(client) => {
                    let query = [("since", Some(since)), ("until", until)];
                    let page: Batches = get(client, "/v1/batches", &query)?;
                    (page.rows, page.next)
                }
            };
            next = next.filter(|next| *next > since);
            visit(rows)?;
        }
        Ok(())
    }
}

fn get<T: DeserializeOwned>(
    client: &Client,
    path: &str,
    query: &[(&str, Option<u64>)],
) -> Result<T, CommandError> {
    let texts = query.iter();
    let texts = texts.filter_map(|(name, value)| Some((*name, (*value)?.to_string())));
    let texts: Vec<_> = texts.collect();
    let query: Vec<_> = texts.iter().map(|(name, text)| (*name, &**text)).collect();
    client.get(path, &query)
}
