//! [`Notes`]: what a report of `sizes` says besides the sizes. The terminal and the page share it.

use leasehold_daemon::server::api::outages::OutagesQuery;
use leasehold_input::time::PastTime;
use leasehold_metadata::catalog::record::ClusterKind;
use leasehold_metadata::records::cluster::read_catalog;
use leasehold_metadata::records::outages::OutageList;
use leasehold_metadata::reports::summary::SizeSummary;

use crate::args::source::Source;
use crate::output::counted;

const IMPORT_NOTE: &str =
    "\"Stored\" includes leasehold's heartbeats and size records. Ignite stores none.";

pub(super) struct Notes {
    /// The outages in the time of the report, or why they can't be read. The sizes don't
    /// reveal them: batches can be stored regularly while some partitions have no lease.
    pub outages: Result<OutageList, String>,
    /// Sentences on an imported cluster.
    pub import: Vec<String>,
}

impl Notes {
    /// If the selected range has no end, the outages include those after the last batch, because an
    /// outage can be the reason why no further batch was stored.
    pub(super) fn read(source: &Source, summary: &SizeSummary, has_end: bool) -> Self {
        let query = OutagesQuery {
            since: summary.first_time.map(PastTime::At),
            until: summary.last_time.filter(|_| has_end).map(PastTime::At),
            ..OutagesQuery::default()
        };
        let outages = match source.ask(&query) {
            Ok(OutageList {
                error: Some(error), ..
            }) => Err(error),
            Ok(list) => Ok(list),
            Err(error) => Err(error.message()),
        };
        let mut import = Vec::from_iter(source.assumed_ages().map(|ages| ages.to_string()));
        import.extend(source.imported_listings().as_ref().map(ToString::to_string));
        if let Source::Store(store) = source
            && let Ok(Some(catalog)) = read_catalog(&**store)
            && catalog.record().kind == ClusterKind::Imported
        {
            import.push(IMPORT_NOTE.to_owned());
        }
        Self { outages, import }
    }

    /// A sentence if there were outages, or if that is not known.
    pub(super) fn describe_outages(&self) -> Option<String> {
        match &self.outages {
            Ok(list) if list.outages.is_empty() => None,
            Ok(list) => Some(format!(
                "{} in this time: see `leasehold outages`.",
                counted(list.outages.len() as u64, "outage")
            )),
            Err(why) => Some(format!("The outages in this time can't be read: {why}")),
        }
    }
}
