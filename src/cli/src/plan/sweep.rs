//! Prints the result of `plan --sweep` as tables, JSON or CSV. A sweep varies one or two settings,
//! and a *cell* is the forecast for one combination of their values.

use std::collections::BTreeSet;
use std::fmt::Write;

use leasehold_format::model::time::DurationExt;
use leasehold_sim::plan::margin::Verdict;
use leasehold_sim::plan::storage::LimitKind;
use leasehold_sim::plan::sweep::{Cell, Setting, Sweep};
use serde_json::{Value, json};

use crate::output::{Table, bytes, paragraph, table};
use crate::plan::report::{heading, in_seconds, short_time};
use crate::plan::verdict::TIGHT;

/// The width of a standard terminal. A wider table is split into several.
const MAX_WIDTH: usize = 80;

const SHORT_LEGEND: &str = "* is recommended, ! is tight, ? may lapse, and - has no figure.\n";

/// The CSV columns that follow the swept settings. They have the names of the JSON fields.
/// `exceeded_limit` is an object in JSON, of which the CSV has only the `kind`.
const FIELDS: [&str; 7] = [
    "verdict",
    "is_recommended",
    "margin_us",
    "unserved_percent",
    "node_outage_us",
    "bytes_per_day",
    "exceeded_limit",
];

/// The rule by which combinations are recommended, as words for the legend.
pub(crate) fn recommendation(sweep: &Sweep) -> &'static str {
    match sweep.rows.setting {
        Setting::LeaseInterval => "the shortest lease interval that is not tight",
        _ => "not tight",
    }
}

/// The different reasons why cells are invalid.
pub(crate) fn errors(cells: &[Cell]) -> BTreeSet<&String> {
    cells
        .iter()
        .filter_map(|cell| cell.error.as_ref())
        .collect()
}

/// The table that `--sweep` prints without `--all`. If one setting is swept, it has all figures. If
/// two are swept, it has only the margins.
pub(crate) fn overview(sweep: &Sweep, cells: &[Cell]) -> String {
    let Some(columns) = &sweep.columns else {
        let rows: Vec<_> = sweep.rows.values.iter().zip(cells).collect();
        let table = Table::of(&rows)
            .left(sweep.rows.setting.name(), |(value, _)| short_time(**value))
            .right("margin, s", |(_, cell)| margin(cell))
            .right("longest outage, s", |(_, cell)| outage(cell))
            .right("stored in the next day", |(_, cell)| stored(cell))
            .right("exceeded", |(_, cell)| exceeded_limit(cell))
            .only_if(cells.iter().any(|cell| cell.exceeded_limit.is_some()));
        return table.text() + SHORT_LEGEND;
    };
    format!(
        "The margin of a renewal in seconds, with a column for each {}:\n{}{SHORT_LEGEND}",
        columns.setting.name(),
        grid(sweep, cells, &margin)
    )
}

/// The tables that `--sweep --all` prints: margins, outages, stored bytes and exceeded limits.
pub(crate) fn to_text(sweep: &Sweep, cells: &[Cell]) -> String {
    let section = |title: &str, value: &dyn Fn(&Cell) -> String| {
        let columns = sweep.columns.as_ref().map_or(String::new(), |axis| {
            format!("Each column is for one value of {}.\n", axis.setting.name())
        });
        let grid = grid(sweep, cells, value);
        format!("\n{}{columns}\n{grid}", heading(title))
    };
    let mut text = section(
        "Margin of a renewal before its delivery to the holder, in seconds",
        &margin,
    );
    text += &legend(sweep, cells);
    text += &section(
        "Longest outage after the crash of a node, in seconds",
        &outage,
    );
    text += "\nIf only some partitions can fail over, the table shows their outage.\n";
    text += &section("Bytes stored in the next day", &stored);
    if cells.iter().any(|cell| cell.exceeded_limit.is_some()) {
        text += &section(
            "The first limit that is exceeded within a year",
            &exceeded_limit,
        );
    }
    text
}

/// Explains the marks in the tables.
fn legend(sweep: &Sweep, cells: &[Cell]) -> String {
    let mut text = format!(
        "\n* is recommended: it is {}.\n\
         ! is tight: {TIGHT}.\n\
         ? may lapse: the slowest writes and messages leave no time to spare.\n\
         \"lapses\" means that leases expire because their renewal comes too late.\n",
        recommendation(sweep)
    );
    for error in errors(cells) {
        text.push_str(&paragraph(&format!("- is invalid: {error}.")));
    }
    text
}

fn margin(cell: &Cell) -> String {
    match (cell.verdict, cell.margin) {
        (Some(Verdict::Lapses), _) => "lapses".to_owned(),
        (_, Some(margin)) => marked(cell, format!("{:.2}", in_seconds(margin))),
        (_, None) => "-".to_owned(),
    }
}

fn outage(cell: &Cell) -> String {
    match cell.node_outage {
        Some(outage) => marked(cell, format!("{:.1}", in_seconds(outage))),
        None if cell.is_in_time() => "no end".to_owned(),
        None => "-".to_owned(),
    }
}

fn stored(cell: &Cell) -> String {
    match (cell.verdict, cell.bytes_per_day) {
        (_, None) => "-".to_owned(),
        (Some(Verdict::Lapses), Some(size)) => format!("≥{}", bytes(size as f64)),
        (_, Some(size)) => bytes(size as f64),
    }
}

fn exceeded_limit(cell: &Cell) -> String {
    let name = match cell.exceeded_limit.map(|crossing| crossing.kind) {
        None => "-",
        Some(LimitKind::Request) => "request",
        Some(LimitKind::Quota) => "quota",
        Some(LimitKind::Partitions) => "partitions",
    };
    name.to_owned()
}

fn marked(cell: &Cell, value: String) -> String {
    let mark = match cell.verdict {
        Some(Verdict::MayLapse) => "?",
        Some(Verdict::Tight) => "!",
        _ if cell.is_recommended => "*",
        _ => "",
    };
    format!("{mark}{value}")
}

/// A table with one value for each cell, or several tables if its columns don't fit on a line.
fn grid(sweep: &Sweep, cells: &[Cell], value: &dyn Fn(&Cell) -> String) -> String {
    let names = match &sweep.columns {
        None => vec![String::new()],
        Some(axis) => axis.values.iter().map(|value| short_time(*value)).collect(),
    };
    let tables = |columns: usize| {
        let tables = names.chunks(columns).enumerate().map(|(part, names)| {
            let header: Vec<_> = [sweep.rows.setting.name()]
                .into_iter()
                .chain(names.iter().map(String::as_str))
                .collect();
            let rows = sweep.rows.values.iter().zip(cells.chunks(sweep.width()));
            let rows = rows.map(|(name, row)| {
                let values = row.iter().skip(part * columns).take(columns).map(value);
                [short_time(*name)].into_iter().chain(values).collect()
            });
            table(&header, rows)
        });
        tables.collect::<Vec<_>>().join("\n")
    };
    (1..=names.len())
        .rev()
        .map(tables)
        .find(|text| text.lines().all(|line| line.chars().count() <= MAX_WIDTH))
        .unwrap_or_default()
}

pub(crate) fn to_json(settings: Value, cells: &[Cell]) -> Value {
    json!({ "settings": settings, "cells": cells.iter().map(cell_to_json).collect::<Value>() })
}

fn cell_to_json(cell: &Cell) -> Value {
    let mut object = json!(cell);
    for (setting, value) in &cell.point {
        object[field_name(*setting)] = json!(value.micros());
    }
    object
}

fn field_name(setting: Setting) -> String {
    format!("{}_us", setting.name().replace('-', "_"))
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
            value => value.to_string(),
        });
        let _ = writeln!(text, "{}", values.collect::<Vec<_>>().join(","));
    }
    text
}
