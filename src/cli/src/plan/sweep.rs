//! The cells of a sweep as tables, JSON and CSV.

use std::collections::BTreeSet;
use std::fmt::Write;

use leasehold_sim::plan::sweep::{Cell, Setting, Sweep, Verdict};
use serde_json::{Value, json};

use crate::output::{bytes, paragraph, table};
use crate::plan::report::{heading, short_time};

/// Number of columns of values that fit 80 characters. Further ones get another table.
const MAX_COLUMNS: usize = 8;

/// The columns of the CSV after the settings, as named in JSON.
const FIELDS: [&str; 6] = [
    "verdict",
    "is_recommended",
    "margin_us",
    "unserved_percent",
    "node_outage_us",
    "bytes_per_day",
];

pub(crate) const TIGHT: &str = "leases can lapse if a write is a tick late and twice as slow";

/// What the recommended cells are.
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

pub(crate) fn to_text(sweep: &Sweep, cells: &[Cell]) -> String {
    let margin = |cell: &Cell| match (cell.verdict, cell.margin_us) {
        (Verdict::Lapses, _) => "lapses".to_owned(),
        (_, margin) => marked(
            cell,
            margin.map(|micros| format!("{:.2}", micros as f64 / 1e6)),
        ),
    };
    let outage = |cell: &Cell| match (cell.verdict, cell.node_outage_us) {
        (Verdict::Safe | Verdict::Tight, None) => "no end".to_owned(),
        (_, outage) => marked(
            cell,
            outage.map(|micros| format!("{:.1}", micros as f64 / 1e6)),
        ),
    };
    let mut text = grid(
        "Time to spare at each renewal (the margin), in seconds",
        sweep,
        cells,
        &margin,
    );
    text += &legend(sweep, cells);
    text += &grid(
        "Longest outage after the crash of a node, in seconds",
        sweep,
        cells,
        &outage,
    );
    text += "\nIf only some partitions can fail over, the table shows their outage.\n";
    // Only the lease interval changes the size, and it is the same in a row.
    let sizes = sweep
        .rows
        .values
        .iter()
        .zip(cells.chunks(sweep.width()))
        .filter_map(|(value, row)| {
            Some(vec![
                short_time(*value),
                bytes(row.iter().find_map(|cell| cell.bytes_per_day)? as f64),
            ])
        });
    let sizes = table(&[sweep.rows.setting.name(), "per day"], sizes);
    let _ = write!(text, "\n{}{sizes}", heading("Bytes stored"));
    text
}

/// Explains the marks in the tables.
fn legend(sweep: &Sweep, cells: &[Cell]) -> String {
    let mut text = format!(
        "\n! is tight: {TIGHT}.\n\
         * is recommended: it is {}.\n\
         \"lapses\" means that leases expire because their renewal comes too late.\n",
        recommendation(sweep)
    );
    for error in errors(cells) {
        text.push_str(&paragraph(&format!("- is invalid: {error}.")));
    }
    text
}

fn marked(cell: &Cell, value: Option<String>) -> String {
    let mark = match cell.verdict {
        Verdict::Tight => "!",
        _ if cell.is_recommended => "*",
        _ => "",
    };
    value.map_or("-".to_owned(), |value| format!("{mark}{value}"))
}

fn grid(title: &str, sweep: &Sweep, cells: &[Cell], value: &dyn Fn(&Cell) -> String) -> String {
    let mut text = format!("\n{}", heading(title));
    let names = match &sweep.columns {
        None => vec![String::new()],
        Some(axis) => {
            let _ = writeln!(
                text,
                "Each column is for one value of {}.",
                axis.setting.name()
            );
            axis.values.iter().map(|value| short_time(*value)).collect()
        }
    };
    for (part, names) in names.chunks(MAX_COLUMNS).enumerate() {
        let header: Vec<_> = [sweep.rows.setting.name()]
            .into_iter()
            .chain(names.iter().map(String::as_str))
            .collect();
        let rows = sweep
            .rows
            .values
            .iter()
            .zip(cells.chunks(sweep.width()))
            .map(|(name, row)| {
                [short_time(*name)]
                    .into_iter()
                    .chain(row.iter().skip(part * MAX_COLUMNS).map(value))
                    .collect()
            });
        let _ = write!(text, "\n{}", table(&header, rows));
    }
    text
}

pub(crate) fn to_json(settings: Value, cells: &[Cell]) -> Value {
    json!({ "settings": settings, "cells": cells.iter().map(cell_to_json).collect::<Value>() })
}

fn cell_to_json(cell: &Cell) -> Value {
    let mut object = json!(cell);
    for (setting, value) in &cell.point {
        object[field_name(*setting)] = json!(value);
    }
    object
}

fn field_name(setting: Setting) -> String {
    format!("{}_us", setting.name().replace('-', "_"))
}

/// No value contains a comma or a quote.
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
            value => value.to_string(),
        });
        let _ = writeln!(text, "{}", values.collect::<Vec<_>>().join(","));
    }
    text
}
