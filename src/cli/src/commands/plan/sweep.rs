//! Prints the result of `plan --sweep` as tables. A sweep varies one or two settings,
//! and a *cell* is the forecast for one combination of their values.

use std::collections::BTreeSet;

use leasehold_format::model::time::SHORT_LEASE;
use leasehold_metadata::config::Settings;
use leasehold_sim::plan::margin::Verdict;
use leasehold_sim::plan::problem::Problem;
use leasehold_sim::plan::storage::LimitKind;
use leasehold_sim::plan::sweep::{Cell, Setting, Sweep, Value, to_flags};
use leasehold_text::duration::in_seconds;

use crate::commands::plan::problems::describe_lapse_causes;
use crate::commands::plan::report::heading;
use crate::output::basis::{Basis, SIMULATED};
use crate::output::{CommandError, Table, bytes, count, paragraph, table};

/// Why a margin is [tight](Verdict::Tight).
pub(crate) const TIGHT: &str = "leases can lapse if a write is a tick late and twice as slow";

/// What the outages of a sweep leave out.
pub(crate) const OUTAGE_NOTE: &str = "If only some partitions can fail over, the outage is that of \
    those partitions. A sweep simulates no other failure than this crash.";

/// The width of a standard terminal. A wider table is split into several.
const MAX_WIDTH: usize = 80;

const SHORT_LEGEND: &str = "* is recommended, ! is tight, ? may lapse, and - has no figure.\n";

/// The settings that have the same value in all combinations, which are the only ones that a report
/// lists. `basis` has the largest of the swept sizes.
pub(crate) fn fixed_settings(
    basis: &Basis,
    sweep: &Sweep,
) -> Result<Vec<&'static str>, CommandError> {
    // Some defaults follow a swept setting. For example, a short lease interval also shortens the
    // detection and the election.
    let has_short_leases = sweep.varies("lease-interval")
        && sweep.rows.values.first() < Some(&Value::Time(SHORT_LEASE));
    let mut fixed = SIMULATED.to_vec();
    fixed.retain(|name| match *name {
        "tick" | "takeover" => !sweep.varies("lease-interval") && !sweep.varies("max-skew"),
        "detection" | "election" if has_short_leases => false,
        "clock-skew" if basis.settings.is_assumed(name) => !sweep.varies("max-skew"),
        name => !sweep.varies(name),
    });
    // Other defaults follow the number of nodes, such as the number of replicas.
    if let Some(axis) = sweep.axes().find(|axis| axis.setting == Setting::Nodes)
        && let Some(fewest) = axis.values.first()
    {
        let largest = basis.with(&Settings::default())?;
        let smallest = basis.with(&to_flags(&[(axis.setting, *fewest)]))?;
        fixed.retain(|name| largest.values(&[name]).eq(smallest.values(&[name])));
    }
    Ok(fixed)
}

/// The words for one value of a setting in a sentence.
pub(crate) const fn noun(setting: Setting) -> &'static str {
    match setting {
        Setting::Nodes => "number of nodes",
        Setting::Tables => "number of tables",
        _ => setting.name(),
    }
}

/// A swept value in a table or a label: `2.9s` or `1,000`.
pub(crate) fn value_text(value: Value) -> String {
    match value {
        Value::Time(time) if time.as_secs() == 0 => format!("{}ms", time.as_micros() as f64 / 1e3),
        Value::Time(time) => format!("{}s", in_seconds(time)),
        Value::Count(number) => count(number),
    }
}

/// The rule by which combinations are recommended, as words for the legend.
pub(crate) fn recommendation(sweep: &Sweep) -> String {
    let subject = match sweep.rows.setting {
        Setting::LeaseInterval => "the shortest lease interval",
        _ => "each setting",
    };
    format!("{subject} that is not tight, exceeds no limit, and recovers from the crash of a node")
}

pub(crate) fn exceeds_any_limit(cells: &[Cell]) -> bool {
    cells.iter().any(|cell| cell.exceeded_limit.is_some())
}

/// The different reasons why cells are invalid.
pub(crate) fn errors(cells: &[Cell]) -> BTreeSet<&String> {
    cells.iter().flat_map(|cell| &cell.error).collect()
}

/// The table that `--sweep` prints without `--all`. If one setting is swept, it has all figures. If
/// two are swept, it has only the margins.
pub(crate) fn overview(sweep: &Sweep, cells: &[Cell]) -> String {
    let Some(columns) = &sweep.columns else {
        let rows: Vec<_> = sweep.rows.values.iter().zip(cells).collect();
        let table = Table::of(&rows)
            .left(sweep.rows.setting.name(), |(value, _)| value_text(**value))
            .right("margin, s", |(_, cell)| margin(cell))
            .right("longest outage, s", |(_, cell)| outage(cell))
            .right("stored in the next day", |(_, cell)| stored(cell))
            .right("exceeded", |(_, cell)| exceeded_limit(cell))
            .only_if(exceeds_any_limit(cells));
        return table.text() + SHORT_LEGEND + problem_legend(cells);
    };
    format!(
        "The margin of a renewal in seconds, with a column for each {}:\n{}{SHORT_LEGEND}{}{}",
        noun(columns.setting),
        grid(sweep, cells, &margin_and_limit),
        limit_legend(cells),
        problem_legend(cells)
    )
}

/// The tables that `--sweep --all` prints: margins, outages, stored bytes and exceeded limits.
pub(crate) fn to_text(sweep: &Sweep, cells: &[Cell]) -> String {
    let section = |title: &str, value: &dyn Fn(&Cell) -> String| {
        let columns = sweep.columns.as_ref().map_or(String::new(), |axis| {
            format!("Each column is for one {}.\n", noun(axis.setting))
        });
        let grid = grid(sweep, cells, value);
        format!("\n{}{columns}\n{grid}", heading(title))
    };
    let title = "Margin of a renewal before its delivery to the holder, in seconds";
    let mut text = section(title, &margin_and_limit) + &legend(sweep, cells);
    let title = "Longest outage after the crash of a node, in seconds";
    text += &(section(title, &outage) + "\n" + &paragraph(OUTAGE_NOTE));
    text += &section("Bytes stored in the next day", &stored);
    if exceeds_any_limit(cells) {
        let title = "The first limit that is exceeded within a year";
        text += &section(title, &exceeded_limit);
    }
    text
}

/// Explains the marks in the tables.
fn legend(sweep: &Sweep, cells: &[Cell]) -> String {
    let recommended = paragraph(&format!("* is recommended: {}.", recommendation(sweep)));
    let mut text = format!("\n{recommended}! is tight: {TIGHT}.\n");
    if let Some(causes) = describe_lapse_causes(cells, Verdict::MayLapse) {
        text += &paragraph(&format!("? may lapse: {causes}."));
    }
    if let Some(causes) = describe_lapse_causes(cells, Verdict::Lapses) {
        text += &paragraph(&format!(
            "\"lapses\" means that leases expire, because {causes}."
        ));
    }
    text += limit_legend(cells);
    text += problem_legend(cells);
    for error in errors(cells) {
        text.push_str(&paragraph(&format!("- is invalid: {error}.")));
    }
    text
}

/// Explains the mark of [`margin_and_limit`]. Empty if no cell has that mark.
fn limit_legend(cells: &[Cell]) -> &'static str {
    if exceeds_any_limit(cells) {
        "# exceeds a limit within a year, so it is not recommended.\n"
    } else {
        ""
    }
}

/// Explains the mark for [other problems](has_other_problem). Empty if no cell has that mark.
fn problem_legend(cells: &[Cell]) -> &'static str {
    if cells.iter().any(has_other_problem) {
        "x has one of the problems that are named above.\n"
    } else {
        ""
    }
}

/// Whether a cell has a problem for which the tables have no mark of its own.
fn has_other_problem(cell: &Cell) -> bool {
    let mut problems = cell.problems.iter();
    problems.any(|problem| !matches!(problem, Problem::Lapse(_) | Problem::ExceededLimit))
}

/// The margin in a table that has no column for the exceeded limits.
fn margin_and_limit(cell: &Cell) -> String {
    match cell.exceeded_limit {
        Some(_) => format!("#{}", margin(cell)),
        None => margin(cell),
    }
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
    let problem = if has_other_problem(cell) { "x" } else { "" };
    format!("{problem}{mark}{value}")
}

/// A table with one value for each cell, or several tables if its columns don't fit on a line.
fn grid(sweep: &Sweep, cells: &[Cell], value: &dyn Fn(&Cell) -> String) -> String {
    let names = match &sweep.columns {
        None => vec![String::new()],
        Some(axis) => axis.values.iter().map(|value| value_text(*value)).collect(),
    };
    let tables = |columns: usize| {
        let tables = names.chunks(columns).enumerate().map(|(part, names)| {
            let mut header = vec![sweep.rows.setting.name()];
            header.extend(names.iter().map(String::as_str));
            let rows = sweep.rows.values.iter().zip(cells.chunks(sweep.width()));
            let rows = rows.map(|(name, row)| {
                let values = row.iter().skip(part * columns).take(columns).map(value);
                [value_text(*name)].into_iter().chain(values).collect()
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
