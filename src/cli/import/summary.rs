//! What `leasehold import` prints at its end.

use std::time::Duration;

use serde::Serialize;

use crate::cli::output::{bytes, count, counted, short_duration, utc_seconds};
use crate::metastorage::store::Revision;
use crate::model::ids::NodeName;

/// The result of an import. Times are milliseconds since the Unix epoch.
#[derive(Default, Serialize)]
pub(crate) struct Summary {
    pub data: String,
    pub batches: u64,
    pub batch_bytes: u64,
    pub first_revision: Revision,
    pub last_revision: Revision,
    pub first_time: u64,
    pub last_time: u64,
    /// This and the following fields describe the last batch.
    pub format: String,
    pub leases: u64,
    pub tables: u64,
    pub zones: u64,
    pub nodes: Vec<NodeName>,
    pub replicas: u32,
    /// Number of leased groups whose replicas are known.
    pub assignments: u64,
    pub lease_interval_ms: Option<u64>,
    pub warnings: u64,
    /// `None` for files of single batches.
    pub dump: Option<DumpCounts>,
}

/// Counts of the lines of a dump.
#[derive(Default, Serialize)]
pub(crate) struct DumpCounts {
    pub lines: u64,
    /// Lines with neither leases nor a stable assignment.
    pub other_lines: u64,
    pub damaged_lines: u64,
    /// The newest revision of the metastorage, if the dump names it.
    pub latest_revision: Option<Revision>,
}

impl Summary {
    pub fn text(&self) -> String {
        let duration = |ms| short_duration(Duration::from_millis(ms));
        let replicas = match self.assignments {
            0 => "assumed".to_owned(),
            known => format!("from {}", counted(known, "assignment")),
        };
        let interval = match self.lease_interval_ms {
            Some(ms) => format!("{} s, estimated from the renewals", ms as f64 / 1e3),
            None => "unknown".to_owned(),
        };
        let origin = match &self.dump {
            Some(dump) => format!(
                "skipped lines   {} with other keys, {} damaged\n\n\
                 A dump can be stale: Ignite flushes its metastorage about once an hour.",
                count(dump.other_lines),
                count(dump.damaged_lines),
            ),
            None => "\nSingle batches have no times: these are derived from the leases.".to_owned(),
        };
        format!(
            "imported        {} with {}, written within {}\n\
             revisions       {} to {}\n\
             last batch      written {} UTC, {}\n\
             leases          {} of {} and {}, on {}\n\
             replicas        {}, {replicas}\n\
             lease interval  {interval}\n\
             {origin}\n\
             Continue with `leasehold sizes --data {}`.\n",
            counted(self.batches, "batch"),
            bytes(self.batch_bytes as f64),
            duration(self.last_time.saturating_sub(self.first_time)),
            count(self.first_revision),
            count(self.last_revision),
            utc_seconds(self.last_time),
            self.format,
            count(self.leases),
            counted(self.tables, "table"),
            counted(self.zones, "zone"),
            counted(self.nodes.len() as u64, "node"),
            self.replicas,
            self.data,
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::output::assert_fits_80_columns;

    #[test]
    fn text_fits_80_columns() {
        for dump in [None, Some(DumpCounts::default())] {
            let summary = Summary {
                batches: 12_345_678,
                batch_bytes: 123_456_789_012,
                last_time: 45_678_901_234,
                format: "compact-v1-tables-only".to_owned(),
                leases: 10_000_000,
                tables: 100_000,
                zones: 100_000,
                nodes: vec!["a".into(); 1000],
                dump,
                ..Summary::default()
            };
            assert_fits_80_columns(&summary.text());
        }
    }
}
