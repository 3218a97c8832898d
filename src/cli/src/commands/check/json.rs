//! The document that `check --json` prints.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use leasehold_format::model::ids::GroupKind;
use leasehold_format::model::time::DurationExt;
use leasehold_metadata::outages::Outage;
use leasehold_scenario::StoreMajority;
use leasehold_sim::check::{Invariant, PartitionTime, Violation};
use leasehold_sim::expectations::ExpectationResult;
use leasehold_sim::explanation::TimelineEntry;
use leasehold_sim::measure::{Distribution, ObjectOutage, RunMetrics};
use leasehold_sim::outages::OutageScore;
use serde::Serialize;

use crate::build_info;
use crate::commands::check::args::Check;
use crate::commands::check::metrics::{distributions, fault_counts, p99, usual_counts};
use crate::commands::check::report::{CampaignReport, ViolationReport};
use crate::commands::check::verdict;
use crate::output::basis::{SIMULATED, SettingsJson};

#[derive(Serialize)]
pub(super) struct CampaignJson<'a> {
    scenario: &'a str,
    version: &'static str,
    commit: &'static str,
    passed: bool,
    interrupted: bool,
    seeds: u64,
    jobs: usize,
    real_us: u64,
    cluster_us: u64,
    events: u64,
    trace_hash: String,
    unchecked: Vec<String>,
    expectations: &'a [ExpectationResult],
    violation: Option<ViolationJson<'a>>,
    /// All violations, with `--keep-going`.
    #[serde(skip_serializing_if = "Option::is_none")]
    violations: Option<Vec<ViolationJson<'a>>>,
    operations: Vec<OperationCount>,
    checks: Vec<CheckCount>,
    partition_time: PartitionTime,
    /// The invariants that the model does not promise, each with the reason.
    not_kept: BTreeMap<&'static str, &'static str>,
    store_majority: StoreMajority,
    misread_batches: u64,
    first_misread_us: Option<u64>,
    measures: Measures,
    /// Outages are listed only for a single run.
    outages: Option<&'a [Outage]>,
    recorded_outages: Option<&'a [Outage]>,
    outage_score: &'a OutageScore,
    settings: SettingsJson,
}

#[derive(Serialize)]
struct OperationCount {
    r#do: &'static str,
    fault: bool,
    times: u64,
    seeds: u64,
}

#[derive(Serialize)]
struct CheckCount {
    invariant: Invariant,
    times: u64,
    seeds: u64,
}

impl<'a> CampaignJson<'a> {
    pub(super) fn of(report: &'a CampaignReport<'a>) -> Self {
        let summary = &report.summary;
        let measures = &summary.measures;
        let violation = |found| ViolationJson::of(found, report.args);
        let violations = report.violations.iter().map(violation);
        let operations = summary.operations.iter();
        let operations = operations.map(|(action, &(times, seeds))| OperationCount {
            r#do: action.name(),
            fault: action.is_fault(),
            times,
            seeds,
        });
        let checks = summary.checks.iter();
        let checks = checks.map(|(&invariant, &(times, seeds))| CheckCount {
            invariant,
            times,
            seeds,
        });
        Self {
            scenario: report.args.scenario_name(),
            version: env!("CARGO_PKG_VERSION"),
            commit: build_info::commit(),
            passed: report.violations.is_empty()
                && !report.is_interrupted
                && report.verdict.has_passed(),
            interrupted: report.is_interrupted,
            seeds: summary.seeds,
            jobs: report.jobs,
            real_us: report.elapsed.micros(),
            cluster_us: summary.elapsed.micros(),
            events: summary.events,
            trace_hash: format!("{:016x}", summary.trace_hash),
            unchecked: verdict::describe_unchecked(&report.verdict),
            expectations: &report.verdict.expectations,
            violation: report.violations.first().map(violation),
            violations: report.args.keep_going.then(|| violations.collect()),
            operations: operations.collect(),
            checks: checks.collect(),
            partition_time: summary.partition_time,
            not_kept: report.exemptions().collect(),
            store_majority: report.store_majority(),
            misread_batches: measures.misread_batches,
            first_misread_us: measures.first_misread.map(Duration::micros),
            measures: Measures::of(measures),
            outages: (summary.seeds == 1).then_some(&measures.outages),
            recorded_outages: (summary.seeds == 1).then_some(&measures.recorded_outages),
            outage_score: &measures.outage_score,
            settings: report.basis.to_json(SIMULATED),
        }
    }
}

#[derive(Serialize)]
struct ViolationJson<'a> {
    seed: u64,
    rule: Option<&'static str>,
    what: Option<&'a Violation>,
    faults: &'a [TimelineEntry],
    broken_assumptions: Vec<String>,
    timeline: &'a VecDeque<TimelineEntry>,
    /// The length of the shortened schedule.
    operations: Option<usize>,
    shrink_runs: Option<u32>,
    file: Option<String>,
    replay: String,
}

impl<'a> ViolationJson<'a> {
    fn of(found: &'a ViolationReport, args: &Check) -> Self {
        let file = found.scenario_file.iter().flatten().next();
        let shrunk = found.shrunk.as_ref();
        Self {
            seed: found.result.seed,
            rule: found.violation().map(|what| what.invariant.rule()),
            what: found.violation(),
            faults: &found.explanation.operations,
            broken_assumptions: found.explanation.broken_assumptions(),
            timeline: &found.explanation.timeline,
            operations: shrunk.map(|shrunk| shrunk.scenario.operations.len()),
            shrink_runs: shrunk.map(|shrunk| shrunk.runs),
            file: file.map(|file| file.display().to_string()),
            replay: found.replay_command(args),
        }
    }
}

/// The rows of the tables of `--all`, by their keys.
#[derive(Serialize)]
struct Measures {
    #[serde(flatten)]
    distributions: BTreeMap<&'static str, DistributionJson>,
    #[serde(flatten)]
    counts: BTreeMap<&'static str, u64>,
    affected_objects: Vec<AffectedObject>,
}

#[derive(Serialize)]
struct AffectedObject {
    kind: GroupKind,
    object_id: i32,
    #[serde(flatten)]
    outage: ObjectOutage,
}

impl Measures {
    fn of(measures: &RunMetrics) -> Self {
        let distributions =
            distributions(measures).map(|(_, key, values)| (key, DistributionJson::of(values)));
        let counts = usual_counts(measures)
            .into_iter()
            .chain(fault_counts(measures));
        let objects = measures.object_outages.iter();
        let objects = objects.map(|(&(kind, object_id), &outage)| AffectedObject {
            kind,
            object_id,
            outage,
        });
        Self {
            distributions: distributions.into(),
            counts: counts.map(|(_, key, value)| (key, value)).collect(),
            affected_objects: objects.collect(),
        }
    }
}

/// The times are in microseconds.
#[derive(Serialize)]
struct DistributionJson {
    count: u64,
    min: Option<u64>,
    mean: Option<f64>,
    p50: Option<u64>,
    p90: Option<u64>,
    p99: Option<u64>,
    max: Option<u64>,
    histogram: Vec<Bucket>,
}

#[derive(Serialize)]
struct Bucket {
    up_to: u64,
    count: u64,
}

impl DistributionJson {
    fn of(values: &Distribution) -> Self {
        let buckets = values.buckets().into_iter().map(|(bound, count)| Bucket {
            up_to: bound.micros(),
            count,
        });
        Self {
            count: values.count(),
            min: values.min().map(Duration::micros),
            mean: values.mean_micros(),
            p50: values.percentile(50.0).map(Duration::micros),
            p90: values.percentile(90.0).map(Duration::micros),
            p99: p99(values).map(Duration::micros),
            max: values.max().map(Duration::micros),
            histogram: buckets.collect(),
        }
    }
}
