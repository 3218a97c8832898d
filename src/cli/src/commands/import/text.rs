//! The summary of `leasehold import` for a terminal.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use leasehold_format::model::ids::GroupKind;
use leasehold_format::model::time::DurationExt;
use leasehold_import::{ChangeCounts, ObjectSummary, Summary};
use leasehold_metadata::catalog::imported_listings::ImportedListings;
use leasehold_text::duration::short_duration;

use crate::args::shell;
use crate::commands::import::imported::ImportedList;
use crate::output::{self, Table, against_naive, bytes, count, counted, paragraph, utc_seconds};

/// Maximum number of rows in the list of zones and tables, and in that of changes.
const MAX_ROWS: usize = 12;

const OUR_DRIVER: &str = "The replicas and the settings are assumed, with leasehold's own driver.";

pub(super) fn describe_list(summary: &Summary, list: &ImportedList, data: &str) -> String {
    let mut objects = counted(summary.tables, "table");
    if summary.zones > 0 {
        objects += &format!(" and {}", counted(summary.zones, "distribution zone"));
    }
    let size = bytes(summary.batch_bytes as f64);
    let saving = against_naive(summary.batch_bytes, list.naive_bytes);
    let lines = [
        ("leases", format!("{} of {objects}", count(summary.leases))),
        ("nodes", count(summary.nodes.len() as u64)),
        ("batch", format!("{size} in compact, {saving}")),
    ];
    let lines = labelled(lines);
    let notes = list.notes.iter().map(String::as_str).chain([OUR_DRIVER]);
    let notes: String = notes.map(paragraph).collect();
    let objects = list_objects(&summary.objects);
    let data = shell::flag("data", data);
    let next = paragraph(&format!(
        "Continue with `leasehold plan{data}` or `leasehold run{data}`."
    ));
    format!("{lines}\n{objects}\n{notes}{next}")
}

pub(super) fn describe_history(
    summary: &Summary,
    list: &ImportedList,
    listings: ImportedListings,
    data: &str,
) -> String {
    let sum = |part: fn(&ChangeCounts) -> u64| count(list.changes.iter().map(part).sum());
    let changes = format!(
        "{} moved, {} added, {} removed",
        sum(|listing| listing.moved),
        sum(|listing| listing.added),
        sum(|listing| listing.removed)
    );
    let span = short_duration(summary.last_time - summary.first_time);
    let batches = counted(summary.batches, "batch");
    let (leases, tables) = (count(summary.leases), counted(summary.tables, "table"));
    let nodes = counted(summary.nodes.len() as u64, "node");
    let lines = labelled([
        (
            "history",
            format!("{batches} in {span}, as columnar with deltas"),
        ),
        ("changes", changes),
        ("last leases", format!("{leases} of {tables} on {nodes}")),
    ]);
    let start = format!(
        "The history is assumed to begin at {} UTC.",
        utc_seconds(summary.first_time)
    );
    let data = shell::flag("data", data);
    let next = format!("To see what it costs, continue with `leasehold sizes{data}`.");
    let last_notes = [listings.to_string(), start, OUR_DRIVER.to_owned(), next];
    let notes = list.notes.iter().chain(&last_notes);
    let notes: String = notes.map(|note| paragraph(note)).collect();
    format!("{lines}\n{}{notes}", list_changes(&list.changes))
}

fn labelled(lines: [(&str, String); 3]) -> String {
    let lines = lines.map(|(name, value)| format!("{name:16}{value}\n"));
    lines.concat()
}

/// The table of the listings with the most changes, in the order of their times, and an empty line.
fn list_changes(changes: &[ChangeCounts]) -> String {
    const MAX_NAME_CHARS: usize = 24;
    if changes.is_empty() {
        return String::new();
    }
    let mut rows: Vec<_> = changes.iter().collect();
    rows.sort_by_key(|listing| Reverse(listing.changed()));
    rows.truncate(MAX_ROWS);
    rows.sort_by_key(|listing| listing.time);
    // The files usually differ only at the end of their paths.
    let end_of = |name: &str| match name.char_indices().nth_back(MAX_NAME_CHARS) {
        Some(_) => {
            let skipped = name.chars().count() + 1 - MAX_NAME_CHARS;
            "…".chars().chain(name.chars().skip(skipped)).collect()
        }
        None => name.to_owned(),
    };
    let table = Table::of(&rows)
        .left("listing", |listing| end_of(&listing.file))
        .left("time (UTC)", |listing| utc_seconds(listing.time))
        .right("moved", |listing| count(listing.moved))
        .right("added", |listing| count(listing.added))
        .right("removed", |listing| count(listing.removed));
    let more = output::more_in_json(changes.len() - rows.len());
    format!("{}{more}\n", table.text())
}

pub(super) fn describe(summary: &Summary, data: &str) -> String {
    let mut text = match summary.dump.as_ref().map(|dump| dump.damaged_lines) {
        Some(damaged @ 1..) => format!(
            "The import is INCOMPLETE, because it skipped {}.\n\n",
            counted(damaged, "damaged line")
        ),
        _ => String::new(),
    };
    let mut line = |name: &str, value: String| text += &format!("{name:16}{value}\n");
    if !summary.has_assumed_holders {
        let span = short_duration(summary.last_time - summary.first_time);
        let batches = counted(summary.batches, "batch");
        let size = bytes(summary.batch_bytes as f64);
        let imported = format!("{batches} with {size}, written within {span}");
        line("imported", imported);
        let [first, last] = [summary.first_revision, summary.last_revision].map(count);
        line("revisions", format!("{first} to {last}"));
        let time = utc_seconds(summary.last_time);
        let written = format!("written {time} UTC, {}", summary.format);
        line("last batch", written);
    }
    let tables = counted(summary.tables, "table");
    let zones = counted(summary.zones, "distribution zone");
    let leases = count(summary.leases);
    line("leases", format!("{leases} of {tables} and {zones}"));
    line("nodes", count(summary.nodes.len() as u64));
    if !summary.voters.is_empty() {
        line("metastorage", counted(summary.voters.len() as u64, "voter"));
    }
    if let unknown @ 1.. = summary.leases.saturating_sub(summary.assignments) {
        let partitions = counted(unknown, "partition");
        line("replicas", format!("assumed for {partitions}"));
    }
    let estimate = match summary.configured.lease_interval {
        Some(_) => "",
        None => ", estimated from the renewals",
    };
    let median = ", the median that follows from this node's timers";
    for (name, time, note) in [
        ("lease interval", summary.lease_interval, estimate),
        ("max. skew", summary.configured.max_skew, ""),
        ("detection", summary.detection, median),
    ] {
        let value = time.map(|time| format!("{} s{note}", time.millis() as f64 / 1e3));
        let unknown = "unknown: --ignite reads it";
        line(name, value.unwrap_or(unknown.to_owned()));
    }
    if let Some(number) = summary.outages {
        let found = match number {
            0 => "none, as far as the batches show them".to_owned(),
            _ => format!("{number} found in the batches: see `leasehold outages`"),
        };
        line("outages", found);
    }
    let note = match &summary.dump {
        Some(dump) => {
            let [other, damaged] = [dump.other_lines, dump.damaged_lines].map(count);
            let skipped = format!("{other} with other keys, {damaged} damaged");
            line("skipped lines", skipped);
            "A dump can be stale: Ignite flushes about once an hour, and at a graceful stop."
        }
        None if summary.has_assumed_holders => {
            "The REST API shows neither the leaseholders nor the ids of distribution zones,\n\
             so both are assumed, with the leases spread evenly. Import a dump to get the\n\
             real values and the history."
        }
        None => "Single batches have no times, so the times above are derived from the leases.",
    };
    let objects = list_objects(&summary.objects);
    let data = shell::flag("data", data);
    let ages = summary
        .assumed_starts
        .map(|ages| paragraph(&ages.to_string()));
    let ages = ages.unwrap_or_default();
    format!("{text}\n{objects}\n{note}\n{ages}Continue with `leasehold plan{data}`.\n")
}

/// The printed list of what was imported. Each distribution zone gets its own line, and tables with
/// equal numbers of partitions and replicas share one.
fn list_objects(objects: &[ObjectSummary]) -> String {
    let mut rows = Vec::new();
    let mut tables = BTreeMap::new();
    for object in objects {
        let id = object.id;
        let size = [object.partitions, object.replicas];
        match (object.kind, &object.name) {
            (GroupKind::Table, _) => *tables.entry(size).or_insert(0) += 1,
            (GroupKind::Zone, Some(name)) => rows.push((format!("zone {id}: {name:.36}"), size)),
            (GroupKind::Zone, None) => rows.push((format!("zone {id}"), size)),
        }
    }
    for (size, tables) in tables {
        rows.push((counted(tables, "table"), size));
    }
    let more = output::more_in_json(rows.len().saturating_sub(MAX_ROWS));
    let rows = rows.into_iter().take(MAX_ROWS);
    let rows = rows.map(|(name, [partitions, replicas])| {
        vec![name, count(partitions.into()), count(replicas.into())]
    });
    output::table(&["", "partitions", "replicas"], rows) + &more
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use leasehold_format::model::time::ClusterTime;
    use leasehold_import::DumpCounts;

    use super::*;
    use crate::output::assert_fits_80_columns;

    #[test]
    fn text_fits_80_columns() {
        for dump in [None, Some(DumpCounts::default())] {
            let summary = Summary {
                batches: 12_345_678,
                batch_bytes: 123_456_789_012,
                last_time: ClusterTime::from_millis(45_678_901_234),
                format: "compact-v1-tables-only".to_owned(),
                leases: 10_000_000,
                tables: 100_000,
                zones: 100_000,
                nodes: vec!["a".into(); 1000],
                objects: vec![
                    ObjectSummary {
                        kind: GroupKind::Zone,
                        id: i32::MIN,
                        name: Some("z".repeat(255)),
                        partitions: u32::MAX,
                        replicas: 1000
                    };
                    100
                ],
                outages: Some(1_000_000),
                detection: Some(Duration::from_millis(123_456)),
                dump,
                ..Summary::default()
            };
            assert_fits_80_columns(&describe(&summary, "mine"));
        }
    }
}
