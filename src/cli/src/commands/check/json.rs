//! The document that `check --json` prints.

use std::time::Duration;

use leasehold_format::model::time::DurationExt;
use leasehold_sim::campaign::CampaignSummary;
use leasehold_sim::measure::RunMetrics;
use leasehold_sim::outages::{OutageScore, fits};
use serde_json::{Value, json};

use crate::build_info;
use crate::commands::check::metrics::{distributions, fault_counts, p99, usual_counts};
use crate::commands::check::report::{CampaignInfo, ViolationReport};
use crate::commands::check::text::exemptions;
use crate::commands::check::verdict;

pub(crate) fn to_json(
    info: &CampaignInfo<'_>,
    summary: &CampaignSummary,
    found: Option<&ViolationReport>,
) -> Value {
    let operations: Vec<Value> = summary
        .operations
        .iter()
        .map(|(action, (times, seeds))| {
            json!({
                "do": action.name(),
                "fault": action.is_fault(),
                "times": times,
                "seeds": seeds,
            })
        })
        .collect();
    let checks: Vec<Value> = summary.checks.iter()
        .map(|(invariant, (times, seeds))| {
            json!({ "invariant": invariant, "times": times, "seeds": seeds })
        })
        .collect();
    json!({
        "scenario": info.scenario,
        "version": env!("CARGO_PKG_VERSION"),
        "commit": build_info::commit(),
        "seeds": summary.seeds,
        "jobs": info.jobs,
        "interrupted": info.is_interrupted,
        "real_us": info.elapsed.micros(),
        "cluster_us": summary.elapsed.micros(),
        "events": summary.events,
        "trace_hash": format!("{:016x}", summary.trace_hash),
        "operations": operations,
        "checks": checks,
        "partition_time": summary.partition_time,
        "not_kept": exemptions(info.model).collect::<Value>(),
        "store_majority": info.store_majority,
        "misread_batches": summary.measures.misread_batches,
        "first_misread_us": summary.measures.first_misread.map(Duration::micros),
        "measures": measures_to_json(&summary.measures),
        "outages": (summary.seeds == 1).then_some(&summary.measures.outages),
        "recorded_outages": (summary.seeds == 1).then_some(&summary.measures.recorded_outages),
        "outage_score": score_to_json(&summary.measures.outage_score),
        "expectations": info.verdict.expectations,
        "unchecked": verdict::describe_unchecked(&info.verdict),
        "passed": found.is_none() && !info.is_interrupted && info.verdict.has_passed(),
        "violation": found.map(|found| report_to_json(info, found)),
    })
}

pub(crate) fn report_to_json(info: &CampaignInfo<'_>, found: &ViolationReport) -> Value {
    let file = found
        .scenario_file
        .as_ref()
        .and_then(|file| file.as_ref().ok());
    let violation = found.violation();
    json!({
        "seed": found.result.seed,
        "rule": violation.map(|violation| violation.invariant.rule()),
        "what": violation,
        "faults": found.explanation.operations,
        "broken_assumptions": found.explanation.broken_assumptions(),
        "timeline": found.explanation.timeline,
        "operations": found.shrunk.as_ref().map(|shrunk| shrunk.scenario.operations.len()),
        "shrink_runs": found.shrunk.as_ref().map(|shrunk| shrunk.runs),
        "file": file.map(|file| file.display().to_string()),
        "replay": found.replay_command(info),
    })
}

fn measures_to_json(measures: &RunMetrics) -> Value {
    let mut document = serde_json::Map::new();
    for (_, name, values) in distributions(measures) {
        let buckets: Vec<Value> = values
            .buckets()
            .into_iter()
            .map(|(bound, count)| json!({ "up_to": bound.micros(), "count": count }))
            .collect();
        let distribution = json!({
            "count": values.count(),
            "min": values.min().map(Duration::micros),
            "mean": values.mean_micros(),
            "p50": values.percentile(50.0).map(Duration::micros),
            "p90": values.percentile(90.0).map(Duration::micros),
            "p99": p99(values).map(Duration::micros),
            "max": values.max().map(Duration::micros),
            "histogram": buckets,
        });
        document.insert(name.to_owned(), distribution);
    }
    for (_, name, value) in usual_counts(measures)
        .into_iter()
        .chain(fault_counts(measures))
    {
        document.insert(name.to_owned(), value.into());
    }
    let objects = measures.object_outages.iter().map(|((kind, id), outage)| {
        json!({
            "kind": kind,
            "object_id": id,
            "partitions": outage.partitions,
            "affected": outage.affected,
            "unserved_at_end": outage.unserved_at_end,
            "longest_us": outage.longest.micros(),
        })
    });
    document.insert("affected_objects".to_owned(), objects.collect());
    document.into()
}

fn score_to_json(score: &OutageScore) -> Value {
    let causes = score.causes.iter().map(|((action, cause), periods)| {
        let fits = cause.is_some_and(|cause| fits(*action, cause));
        json!({ "operation": action, "cause": cause, "fits": fits, "periods": periods })
    });
    json!({
        "recorded": score.recorded,
        "spurious": score.spurious,
        "without_operation": score.without_operation,
        "long_periods": score.long_periods,
        "listed": score.listed,
        "causes": causes.collect::<Vec<_>>(),
    })
}
