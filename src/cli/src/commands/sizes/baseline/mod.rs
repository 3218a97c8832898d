//! Opens the two runs of `leasehold sizes --baseline`, and shows their comparison.

pub(super) mod page;
pub(super) mod text;

use std::path::Path;

use leasehold_daemon::recovery::store_path;
use leasehold_format::model::time::ClusterTime;
use leasehold_metadata::reports::baseline::Summarize;
use leasehold_metadata::reports::baseline::run::Run;
use leasehold_metadata::reports::baseline::runs::ComparisonError;
use leasehold_metadata::reports::baseline::spans::Span;
use leasehold_metadata::reports::export::SavedSizes;
use leasehold_metadata::reports::sizes::SizeRequest;
use leasehold_stores::sled::is_store;

use crate::args::baseline;
use crate::args::source::{Source, open_data};
use crate::output::CommandError;

/// A run, and the way to get the summary of a part of it.
type OpenRun = (Run, Box<Summarize<'static, CommandError>>);

impl From<ComparisonError> for CommandError {
    fn from(error: ComparisonError) -> Self {
        Self::Usage(error.to_string())
    }
}

/// Opens the baseline, which is a data directory or a saved `sizes --json`.
pub(super) fn open(path: &Path) -> Result<OpenRun, CommandError> {
    let refuse = |why: &str| CommandError::Usage(format!("--baseline {} {why}", path.display()));
    let run = if !path.is_dir() {
        let saved = baseline::read(path, SavedSizes::parse, |why| {
            refuse(&format!(
                "is not the output of `leasehold sizes --json` ({why}): give such a file, without \
                 --by table or --baseline, or give a data directory"
            ))
        })?;
        let summary = saved.summary.clone();
        Run::of_saved(saved).map(|run| -> OpenRun { (run, Box::new(move |_| Ok(summary.clone()))) })
    } else if is_store(&store_path(path)) {
        read_store(open_data(path).map_err(baseline::unusable)?)?
    } else {
        return Err(refuse("has no store: give the data directory of a run"));
    };
    run.ok_or_else(|| refuse("has no batches"))
}

/// Reads the run that is compared with the baseline.
pub(super) fn read_current(source: Source) -> Result<OpenRun, CommandError> {
    Ok(read_store(source)?.ok_or_else(ComparisonError::no_batches)?)
}

/// Reads the batches of a store. `None` if there are none.
fn read_store(source: Source) -> Result<Option<OpenRun>, CommandError> {
    // An instance goes on storing and merging. If the rows are read first, the buckets have all
    // that it merges in the meantime.
    let mut rows = Vec::new();
    source.for_each_size_page(ClusterTime::ZERO, None, |page| {
        rows.extend(page.iter().map(Span::of_row));
        Ok(())
    })?;
    let until = rows.last().map(|row| row.times.end);
    let mut report = source.size_report(SizeRequest::between(ClusterTime::ZERO, None))?;
    if until.is_some() && report.summary.last_time >= until {
        report = source.size_report(SizeRequest::between(ClusterTime::ZERO, until))?;
    }
    let run = Run::of_store(rows, &source.merged_buckets(report.merged)?, &report);
    let summarize = move |request| Ok(source.size_report(request)?.summary);
    Ok(run.map(|run| -> OpenRun { (run, Box::new(summarize)) }))
}
