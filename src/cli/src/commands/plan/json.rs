//! What `plan` prints with `--json` and `--csv`.

use std::fmt::Write;

use leasehold_format::model::time::DurationExt;
use leasehold_sim::plan::rules::ForecastRules;
use leasehold_sim::plan::sweep::{Cell, Setting};
use leasehold_sim::plan::trial::Trial;
use serde_json::{Value, json};

use crate::commands::plan::report::Report;
use crate::commands::plan::sweep_report::SweepReport;
use crate::commands::plan::verdict;
use crate::output::basis::SIMULATED;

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

impl Report<'_> {
    pub(crate) fn to_json(&self) -> Value {
        let report = json!({
            "settings": settings_to_json(self.trial),
            "time_ms": self.now.millis(),
            "margin": self.margin,
            "tolerances": self.tolerances,
            "failures": self.failures,
            "configuration_keys": self.trial.scenario.model.configuration_keys(),
            "not_simulated": ForecastRules::of(self.trial.scenario.model).not_simulated,
            "restarts_until_misread": self.trial.restarts_until_misread(),
            "storage": self.storage,
        });
        self.basis.add_to_json(SIMULATED, report)
    }
}

impl SweepReport<'_> {
    pub(crate) fn to_json(&self) -> Value {
        let json = json!({
            "settings": settings_to_json(self.trial),
            "storage": self.capacity,
            "cells": self.cells.iter().map(cell_to_json).collect::<Value>(),
            "problems": self.statements().problems(),
        });
        self.basis.add_to_json(&self.fixed, json)
    }
}

/// The JSON of a report, with the problems that its verdict names.
pub(super) fn report_json(report: &Report<'_>) -> Value {
    let mut json = report.to_json();
    json["problems"] = json!(verdict::of_report(report).problems());
    json
}

pub(crate) fn settings_to_json(trial: &Trial) -> Value {
    let scenario = &trial.scenario;
    json!({
        "leases": trial.state.leases.len(),
        "tables_and_zones": trial.state.catalog.tables().iter().count(),
        "nodes": scenario.process_names().nodes(),
        "drivers": scenario.cluster.drivers,
        "clock_skew_ms": trial.clock_skew().millis(),
        "timings": scenario.timings,
        "network": scenario.network,
        "failures": scenario.failures,
        "store": scenario.store,
    })
}

pub(crate) fn cell_to_json(cell: &Cell) -> Value {
    let mut object = json!(cell);
    for (setting, value) in &cell.point {
        object[field_name(*setting)] = json!(value.number());
    }
    object
}

fn field_name(setting: Setting) -> String {
    let unit = if setting.is_count() { "" } else { "_us" };
    format!("{}{unit}", setting.name().replace('-', "_"))
}

/// The sweep as CSV, with a line for each combination. Nothing is quoted, because no value contains
/// a comma or a quote.
pub(crate) fn to_csv(cells: &[Cell]) -> String {
    let settings = cells
        .iter()
        .take(1)
        .flat_map(|cell| &cell.point)
        .map(|(setting, _)| field_name(*setting));
    let names: Vec<_> = settings.chain(FIELDS.map(str::to_owned)).collect();
    let mut text = names.join(",") + "\n";
    for cell in cells.iter().map(cell_to_json) {
        let values = names.iter().map(|name| match &cell[name] {
            Value::Null => String::new(),
            Value::String(text) => text.clone(),
            Value::Object(_) => cell[name]["kind"].as_str().unwrap_or_default().to_owned(),
            Value::Array(items) => {
                let names: Vec<_> = items.iter().filter_map(Value::as_str).collect();
                names.join(" ")
            }
            value => value.to_string(),
        });
        let _ = writeln!(text, "{}", values.collect::<Vec<_>>().join(","));
    }
    text
}
