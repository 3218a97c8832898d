//! What `plan` prints with `--json` and `--csv`.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::time::Duration;

use leasehold_format::model::ids::NodeName;
use leasehold_format::model::time::{DurationExt, SignedDuration};
use leasehold_metadata::catalog::rules::ConfigurationKeys;
use leasehold_metadata::catalog::settings::{Failures, StoreSettings};
use leasehold_metadata::catalog::timings::Timings;
use leasehold_scenario::NetworkSettings;
use leasehold_sim::plan::failures::FailureCost;
use leasehold_sim::plan::margin::{Margin, Verdict};
use leasehold_sim::plan::rules::ForecastRules;
use leasehold_sim::plan::storage::{Capacity, StorageForecast};
use leasehold_sim::plan::sweep::{Cell, Setting, Value, verdict_or_invalid};
use leasehold_sim::plan::tolerances::Tolerance;
use leasehold_sim::plan::trial::Trial;
use leasehold_text::csv;
use serde::Serialize;

use crate::commands::plan::report::Report;
use crate::commands::plan::sweep_report::SweepReport;
use crate::commands::plan::verdict;
use crate::output::basis::{SIMULATED, SettingsJson};

/// The CSV columns that follow the swept settings. They have the names of the JSON fields.
/// `exceeded_limit` is an object in JSON, of which the CSV has only the `kind`. The `problems` are
/// separated by spaces.
const FIELDS: [&str; 8] = [
    "verdict",
    "is_recommended",
    "margin_us",
    "unserved_percent",
    "node_outage_us",
    "bytes_per_day",
    "exceeded_limit",
    "problems",
];

#[derive(Serialize)]
pub(super) struct ReportJson<'a> {
    /// The statements of the verdict that report a problem.
    problems: Vec<String>,
    time_ms: u64,
    margin: &'a Margin,
    tolerances: &'a [Tolerance],
    failures: &'a [FailureCost],
    configuration_keys: ConfigurationKeys,
    not_simulated: &'static [&'static str],
    restarts_until_misread: Option<u32>,
    storage: &'a StorageForecast,
    settings: ClusterJson<'a>,
}

impl<'a> ReportJson<'a> {
    pub(super) fn of(report: &'a Report<'_>) -> Self {
        let model = report.trial.scenario.model;
        Self {
            problems: verdict::of_report(report).problems(),
            time_ms: report.now.millis(),
            margin: &report.margin,
            tolerances: &report.tolerances,
            failures: &report.failures,
            configuration_keys: model.configuration_keys(),
            not_simulated: ForecastRules::of(model).not_simulated,
            restarts_until_misread: report.trial.restarts_until_misread(),
            storage: &report.storage,
            settings: ClusterJson::of(report.trial, report.basis.to_json(SIMULATED)),
        }
    }
}

/// The document if `--model` has several values.
#[derive(Serialize)]
pub(super) struct ModelsJson<'a> {
    pub models: Vec<ReportJson<'a>>,
}

#[derive(Serialize)]
struct ClusterJson<'a> {
    leases: usize,
    tables_and_zones: usize,
    nodes: Vec<NodeName>,
    drivers: u32,
    clock_skew_ms: u64,
    timings: &'a Timings,
    network: &'a NetworkSettings,
    failures: &'a Failures,
    store: &'a StoreSettings,
    #[serde(flatten)]
    listed: SettingsJson,
}

impl<'a> ClusterJson<'a> {
    fn of(trial: &'a Trial, listed: SettingsJson) -> Self {
        let scenario = &trial.scenario;
        Self {
            leases: trial.state.leases.len(),
            tables_and_zones: trial.state.catalog.tables().iter().count(),
            nodes: scenario.process_names().nodes().to_vec(),
            drivers: scenario.cluster.drivers,
            clock_skew_ms: trial.clock_skew().millis(),
            timings: &scenario.timings,
            network: &scenario.network,
            failures: &scenario.failures,
            store: &scenario.store,
            listed,
        }
    }
}

#[derive(Serialize)]
pub(super) struct SweepJson<'a> {
    problems: Vec<String>,
    cells: Vec<CellJson<'a>>,
    storage: Capacity,
    settings: ClusterJson<'a>,
}

#[derive(Serialize)]
struct CellJson<'a> {
    #[serde(flatten)]
    point: BTreeMap<String, u64>,
    #[serde(flatten)]
    cell: &'a Cell,
}

impl<'a> SweepJson<'a> {
    pub(super) fn of(report: &'a SweepReport<'_>) -> Self {
        let field = |&(setting, value): &(_, Value)| (field_name(setting), value.number());
        let cells = report.cells.iter().map(|cell| CellJson {
            point: cell.point.iter().map(field).collect(),
            cell,
        });
        Self {
            problems: report.statements().problems(),
            cells: cells.collect(),
            storage: report.capacity,
            settings: ClusterJson::of(report.trial, report.basis.to_json(&report.fixed)),
        }
    }
}

fn field_name(setting: Setting) -> String {
    let unit = if setting.is_count() { "" } else { "_us" };
    format!("{}{unit}", setting.name().replace('-', "_"))
}

#[derive(Serialize)]
struct VerdictField(#[serde(serialize_with = "verdict_or_invalid")] Option<Verdict>);

/// Writes the sweep as CSV, with a line for each combination.
pub(super) fn write_csv(out: &mut impl Write, report: &SweepReport<'_>) -> io::Result<()> {
    let settings = report.sweep.axes().map(|axis| field_name(axis.setting));
    let header: Vec<_> = settings.chain(FIELDS.map(str::to_owned)).collect();
    let rows = report.cells.iter().map(|cell| {
        let point: Vec<_> = cell.point.iter().map(|(_, value)| value.number()).collect();
        let problems: Vec<_> = cell.problems.iter().map(|problem| problem.name()).collect();
        (
            point,
            VerdictField(cell.verdict),
            cell.is_recommended,
            cell.margin.map(SignedDuration::micros),
            cell.unserved_percent,
            cell.node_outage.map(Duration::micros),
            cell.bytes_per_day,
            cell.exceeded_limit.map(|crossing| crossing.kind),
            problems.join(" "),
        )
    });
    csv::write_csv(out, &header.join(","), rows)
}
