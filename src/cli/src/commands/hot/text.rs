//! The report of `leasehold hot` for a terminal.

use std::io::{self, Write};
use std::time::Duration;

use leasehold_daemon::server::api::{
    HotPartition, HotTable, HotTableDetails, HotTables, KeyDistribution, NodeCost, Window,
};
use leasehold_format::model::time::{ClusterTime, DurationExt};
use leasehold_sim::cluster::{READ_COST, WRITE_COST};
use leasehold_sketch::key::MAX_KEY_LEN;
use leasehold_text::duration::short_duration;
use leasehold_text::numbers::percent;

use crate::commands::hot::key_file::KeyFileStatistics;
use crate::output::{Table, count, counted, decimal, utc_seconds};

/// Keys with more characters than this are shortened in the list of hot keys.
const MAX_KEY_CHARS: usize = 40;

/// Keys with more characters than this are shortened in the overview of all tables, unless `--wide`
/// is given.
const MAX_SHORT_KEY_CHARS: usize = 15;

/// Prints the nodes and the tables with the highest cost.
pub(super) fn print_all(out: &mut impl Write, hot: &HotTables, wide: bool) -> io::Result<()> {
    let when = describe_window(hot.window, ClusterTime::from_millis(hot.time));
    let cost = count(hot.cost);
    if hot.tables.is_empty() {
        return writeln!(
            out,
            "{when}no requests\nNo earlier window had any.\n\n\
             To simulate clients, use `leasehold run --requests 2000`, or send requests to\n\
             node processes with `leasehold replay`."
        );
    }
    let note = match hot.next_report_in_ms {
        Some(millis) => format!(
            "Requests of the present window are reported in {} s.",
            millis.div_ceil(1_000)
        ),
        None => {
            format!("With simulated clients, a read costs {READ_COST} and a write {WRITE_COST}.")
        }
    };
    writeln!(out, "{when}cost {cost}\n{note}\n")?;
    print_nodes(out, &hot.nodes)?;
    writeln!(out)?;
    print_tables(out, &hot.tables, wide)?;
    let with_cost = hot.tables.iter().filter(|table| table.cost > 0);
    let mut lines = accuracy_notes(&Vec::from_iter(with_cost.map(|table| &table.keys)));
    for table in &hot.tables {
        lines.extend(overloaded_partitions(table));
    }
    if let Some(table) = hot.tables.first().filter(|table| table.cost > 0) {
        lines.push(format!(
            "`leasehold hot {}` shows where to split this table.",
            table.table
        ));
    }
    writeln!(out)?;
    lines.iter().try_for_each(|line| writeln!(out, "{line}"))
}

/// Prints the partitions and keys of one table.
pub(super) fn print_one(out: &mut impl Write, hot: &HotTableDetails, parts: u64) -> io::Result<()> {
    let table = &hot.table;
    let cost = count(table.cost);
    let share = percent(100.0 * table.share);
    let when = describe_window(hot.window, ClusterTime::from_millis(hot.time));
    writeln!(out, "{}", when.trim_end())?;
    writeln!(out, "{} cost {cost}, {share} of the total", table.table)?;
    if table.cost == 0 {
        return Ok(());
    }
    writeln!(out)?;
    Table::of(&table.partitions)
        .right("partition", |partition| partition.partition.to_string())
        .right("cost", |partition| count(partition.cost))
        .right("share", |partition| percent(100.0 * partition.share))
        .left("holder", holder)
        .right("times average node", |partition| {
            decimal(partition.times_average, 2)
        })
        .write(out)?;
    for line in overloaded_partitions(table) {
        writeln!(out, "{line}")?;
    }
    writeln!(out)?;
    print_keys(out, &table.keys, parts)
}

/// Prints the statistics of `--file`.
pub(super) fn print_key_file(
    out: &mut impl Write,
    statistics: &KeyFileStatistics,
    parts: u64,
) -> io::Result<()> {
    let lines = counted(statistics.lines, "key");
    let weight = count(statistics.weight);
    writeln!(out, "{lines}, total weight {weight}\n")?;
    if statistics.truncated > 0 {
        let truncated = count(statistics.truncated);
        let limit = count(MAX_KEY_LEN as u64);
        writeln!(
            out,
            "{truncated} keys are longer than {limit} bytes: only their beginnings are compared.\n"
        )?;
    }
    if statistics.weight == 0 {
        return writeln!(
            out,
            "Without any weight, no key is hot, and no split helps."
        );
    }
    print_keys(out, &statistics.keys, parts)
}

/// The length, the end and the age of a window.
fn describe_window(window: Option<Window>, now: ClusterTime) -> String {
    let Some(Window { begin, end }) = window else {
        return String::new();
    };
    let [begin, end] = [begin, end].map(ClusterTime::from_millis);
    let length = short_duration(end - begin);
    let age = short_duration((now - end).next_multiple_of(Duration::from_secs(1)));
    let end = utc_seconds(end);
    format!("In the {length} until {end} UTC ({age} ago): ")
}

fn print_nodes(out: &mut impl Write, nodes: &[NodeCost]) -> io::Result<()> {
    let or_dash = |text: Option<String>| text.unwrap_or_else(|| "–".to_owned());
    Table::of(nodes)
        .left("node", |node| node.name.to_string())
        .right("leases", |node| count(node.leases))
        .right("cost", |node| or_dash(node.cost.map(count)))
        .right("share", |node| {
            or_dash(node.share.map(|share| percent(100.0 * share)))
        })
        .right("times average", |node| {
            or_dash(node.times_average.map(|times| decimal(times, 2)))
        })
        .right("reported", |node| {
            let age = node.age_ms.map(|age| Duration::from_secs(age / 1_000));
            or_dash(age.map(|age| format!("{} ago", short_duration(age))))
        })
        .write(out)?;
    for node in nodes {
        match (&node.error, node.cost) {
            (Some(why), _) => writeln!(out, "{}: {why}", node.name)?,
            (None, None) => writeln!(out, "{}: has not reported yet", node.name)?,
            (None, Some(_)) => {}
        }
    }
    Ok(())
}

fn print_tables(out: &mut impl Write, tables: &[HotTable], wide: bool) -> io::Result<()> {
    let max_key_chars = if wide {
        MAX_KEY_CHARS
    } else {
        MAX_SHORT_KEY_CHARS
    };
    Table::of(tables)
        .left("table", |table| table.table.to_string())
        .right("cost", |table| count(table.cost))
        .right("share", |table| percent(100.0 * table.share))
        .left("hottest\npartition", |table| {
            let hottest = table.partitions.first();
            hottest.map_or_else(String::new, |partition| {
                let share = percent(100.0 * partition.share);
                format!("{} ({share})", partition.partition)
            })
        })
        .left("its holder", |table| {
            table.partitions.first().map_or_else(String::new, holder)
        })
        .only_if(wide)
        .left("hottest\nkey", |table| {
            let hottest = table.keys.hot.first();
            hottest.map_or_else(String::new, |hot| {
                let key = shorten_key(&hot.key, max_key_chars);
                format!("{key} ({})", percent(100.0 * hot.share))
            })
        })
        .right("hot keys", |table| count(table.keys.hot.len() as u64))
        .only_if(wide)
        .write(out)
}

/// A line for each partition whose load alone exceeds the average load of a node.
fn overloaded_partitions(table: &HotTable) -> impl Iterator<Item = String> {
    let partitions = table.partitions.iter();
    let overloaded = partitions.filter(|partition| partition.exceeds_node);
    overloaded.map(|partition| {
        format!(
            "{}/{} alone has {} times the average load of a node,\nso moving its lease can't help.",
            table.table,
            partition.partition,
            decimal(partition.times_average, 2)
        )
    })
}

/// Prints the hot keys and the split points.
fn print_keys(out: &mut impl Write, keys: &KeyDistribution, parts: u64) -> io::Result<()> {
    let Some(evenness) = keys.evenness else {
        return writeln!(
            out,
            "There are no key statistics, because there were too few samples or too many\ntables, or because the \
             costs were too high."
        );
    };
    if !keys.hot.is_empty() {
        Table::of(&keys.hot)
            .left("hot key", |key| shorten_key(&key.key, MAX_KEY_CHARS))
            .right("share", |key| percent(100.0 * key.share))
            .left("", |key| {
                if keys.unsplittable.contains(key) {
                    "exceeds one part".to_owned()
                } else {
                    String::new()
                }
            })
            .write(out)?;
        if !keys.unsplittable.is_empty() {
            writeln!(
                out,
                "A split can't help with a key that has more load than a whole part should get."
            )?;
        }
        writeln!(out)?;
    }
    let mut rows = Vec::new();
    let (mut key, mut begin) = ("", 0.0);
    for boundary in &keys.boundaries {
        rows.push((rows.len() + 1, key, boundary.position - begin));
        key = &boundary.key;
        begin = boundary.position;
    }
    rows.push((rows.len() + 1, key, 1.0 - begin));
    Table::of(&rows)
        .right("part", |(number, ..)| count(*number as u64))
        .right("share", |(.., share)| percent(100.0 * *share))
        .left("from key", |(_, key, _)| (*key).to_owned())
        .write(out)?;
    writeln!(
        out,
        "\nThe largest part has {} times the load of one of {parts} equal parts.",
        decimal(evenness, 2)
    )?;
    if (rows.len() as u64) < parts && keys.unsplittable.is_empty() {
        writeln!(out, "There are too few sampled keys for more parts.")?;
    }
    for line in accuracy_notes(&[keys]) {
        writeln!(out, "{line}")?;
    }
    Ok(())
}

/// A line for each reason why the hot keys of these tables may be missing or inexact.
fn accuracy_notes(tables: &[&KeyDistribution]) -> Vec<String> {
    let mut notes = Vec::new();
    let known = tables.iter().map(|keys| keys.known).fold(1.0, f64::min);
    if known < 0.995 {
        notes.push(format!(
            "Keys are known for as little as {} of a table's cost.",
            percent(100.0 * known)
        ));
    }
    let resolutions = tables.iter().map(|keys| keys.resolution);
    let resolution = resolutions.fold(0.0, f64::max);
    if resolution > 0.01 {
        let share = percent(100.0 * (2.0 * resolution).min(1.0));
        notes.push(format!(
            "Few keys were kept: shares are rough, and hot keys below {share} may be missing."
        ));
    }
    if tables.iter().any(|keys| keys.has_truncated_key) {
        let length = count(MAX_KEY_LEN as u64);
        notes.push(format!(
            "Keys whose first {length} bytes are equal count as one hot key."
        ));
    }
    notes
}

fn holder(partition: &HotPartition) -> String {
    partition.holder.as_deref().unwrap_or("none").to_owned()
}

/// Shortens a key in the middle: long keys often have the same beginning.
fn shorten_key(key: &str, max: usize) -> String {
    let length = key.chars().count();
    if length <= max {
        return key.to_owned();
    }
    let begin: String = key.chars().take(max / 2).collect();
    let end: String = key.chars().skip(length - (max - max / 2 - 1)).collect();
    format!("{begin}…{end}")
}

#[cfg(test)]
mod tests {
    use leasehold_daemon::server::api::KeyCost;
    use leasehold_format::model::ids::ObjectId;

    use super::*;
    use crate::output::assert_fits_80_columns;

    #[test]
    fn default_tables_fit_80_columns() {
        let key = KeyCost {
            key: "user000000049979".repeat(4),
            share: 1.0,
        };
        let node = NodeCost {
            name: "cache-node-0012.rack".into(),
            leases: 1_000_000,
            cost: Some(98_765_432),
            share: Some(1.0),
            times_average: Some(100.0),
            age_ms: Some(725_000),
            error: None,
        };
        let table = HotTable {
            table: ObjectId::table(123_456_789),
            cost: 98_765_432,
            share: 1.0,
            partitions: vec![HotPartition {
                partition: 10_000,
                cost: 98_765_432,
                share: 1.0,
                holder: Some("cache-node-0012.rack".into()),
                times_average: 100.0,
                exceeds_node: false,
            }],
            keys: KeyDistribution {
                known: 0.5,
                resolution: 0.25,
                has_truncated_key: true,
                evenness: Some(100.0),
                hot: vec![key.clone()],
                unsplittable: vec![key],
                boundaries: Vec::new(),
            },
        };
        let window = Some(Window {
            begin: 1_774_000_000_000,
            end: 1_774_000_010_000,
        });
        let mut text = Vec::new();
        let all = HotTables {
            time: 1_774_000_012_000,
            window,
            next_report_in_ms: Some(10_800),
            cost: 98_765_432,
            nodes: vec![node],
            tables: vec![table.clone()],
        };
        print_all(&mut text, &all, false).unwrap();
        let one = HotTableDetails {
            time: all.time,
            window,
            next_report_in_ms: Some(10_800),
            table,
        };
        print_one(&mut text, &one, 100).unwrap();
        let text = String::from_utf8(text).unwrap();
        assert_fits_80_columns(&text);
        for note in ["below 50.0 %", "first 1,024 bytes", "Keys are known for"] {
            assert_eq!(text.matches(note).count(), 2, "{text}");
        }
    }
}
