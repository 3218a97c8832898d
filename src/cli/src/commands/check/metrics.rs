//! Formats what `check` has measured, such as outages, margins and written bytes, as sentences,
//! tables and histograms. The values are the totals of a campaign, which is the set of runs
//! of one scenario with different seeds.

use std::cmp::Reverse;
use std::fmt::Write;
use std::time::Duration;

use leasehold_format::model::ids::GroupKind;
use leasehold_metadata::catalog::Catalog;
use leasehold_sim::measure::{Distribution, RunMetrics};
use leasehold_text::duration::{precise_duration, seconds};
use leasehold_text::percentile::MIN_SAMPLES_FOR_P99;

use crate::output::basis::object_noun;
use crate::output::{Table, count, counted, more_in_json, paragraph, wrapped_list};

/// Width of the longest bar of a histogram, in characters.
const MAX_BAR_WIDTH: u64 = 40;
/// Maximum number of affected tables and distribution zones that the report lists with their
/// figures.
const MAX_OBJECT_ROWS: usize = 10;

/// The label, the JSON key and the value of a measurement.
type Row<T> = (&'static str, &'static str, T);

/// The measured durations.
#[rustfmt::skip]
pub(super) fn distributions(measures: &RunMetrics) -> [Row<&Distribution>; 6] {
    [
        ("outage of a partition", "unserved_us", &measures.unserved),
        ("sum for each partition", "unserved_per_group_us", &measures.unserved_per_group),
        ("planned move of a lease", "planned_moves_us", &measures.planned_moves),
        ("wait for the first lease", "first_served_us", &measures.first_served),
        ("time between two leases", "lease_gaps_us", &measures.lease_gaps),
        ("margin of a renewal", "margins_us", &measures.renewal_margins),
    ]
}

/// The counts that are of interest even without faults, such as batches and messages.
#[rustfmt::skip]
pub(super) fn usual_counts(measures: &RunMetrics) -> [Row<u64>; 9] {
    [
        ("batches written", "batches", measures.batches),
        ("bytes of these batches", "written_bytes", measures.written_bytes),
        ("bytes in the naive format", "naive_bytes", measures.naive_bytes),
        ("messages", "messages", measures.traffic.messages),
        ("events streamed by the store", "streamed", measures.traffic.streamed),
        ("leases that went to another node", "holder_changes", measures.holder_changes),
        ("leases moved for balance or a drain", "moved", measures.moved_leases),
        ("load of the busiest node, % of average", "busiest_percent", measures.busiest_percent),
        ("its load at the end, % of average", "busiest_at_end", measures.busiest_at_end),
    ]
}

/// Counts that are 0 in a cluster without faults.
#[rustfmt::skip]
pub(super) fn fault_counts(measures: &RunMetrics) -> [Row<u64>; 13] {
    [
        ("partitions without a majority at the end", "without_majority", measures.without_majority),
        ("partitions not served at the end", "unserved_at_end", measures.unserved_at_end),
        ("client requests not served", "unserved_requests", measures.unserved_requests),
        ("leases that ended while their holder was up", "false_expiries", measures.false_expiries),
        ("leases that expired on a running holder", "expiries", measures.expiries),
        ("renewals that were missed or too late", "missed_renewals", measures.missed_renewals),
        ("other renewals without a margin", "close_renewals", measures.close_renewals),
        ("writes that another write had overtaken", "conflicts", measures.conflicts),
        ("writes with an unknown outcome", "unknown_outcomes", measures.unknown_outcomes),
        ("writes that the store refused", "failed_writes", measures.failed_writes),
        ("operations that were refused", "refusals", measures.refusals),
        ("messages lost", "messages_lost", measures.traffic.lost),
        ("messages duplicated", "messages_doubled", measures.traffic.duplicated),
    ]
}

/// The 99th percentile, if there are enough values for one.
pub(super) fn p99(values: &Distribution) -> Option<Duration> {
    values
        .percentile(99.0)
        .filter(|_| values.count() >= MIN_SAMPLES_FOR_P99 as u64)
}

/// A table of times and tables of counts. Rows without a value are left out.
pub(crate) fn to_text(measures: &RunMetrics) -> String {
    let time = |time: Option<Duration>| time.map_or("-".to_owned(), precise_duration);
    let distributions = distributions(measures);
    let measured = distributions.iter().filter(|(_, key, values)| {
        // A duration that was always 0 is left out of the table, except for the margin, where 0 is
        // the worst result.
        values
            .max()
            .is_some_and(|max| !max.is_zero() || *key == "margins_us")
    });
    let mut text = Table::of(&measured.collect::<Vec<_>>())
        .left("duration", |(name, ..)| (*name).to_owned())
        .right("count", |(.., values)| count(values.count()))
        .right("min", |(.., values)| time(values.min()))
        .right("p50", |(.., values)| time(values.percentile(50.0)))
        .right("p99", |(.., values)| time(p99(values)))
        .right("max", |(.., values)| time(values.max()))
        .text();
    for (title, counts) in [
        ("activity", &usual_counts(measures)[..]),
        ("effects of the faults", &fault_counts(measures)),
    ] {
        let counts: Vec<_> = counts.iter().filter(|(.., value)| *value > 0).collect();
        if !counts.is_empty() {
            let counts = Table::of(&counts)
                .left(title, |(name, ..)| format!("{name:<48}"))
                .right("count", |(.., value)| count(*value));
            let _ = write!(text, "\n{}", counts.text());
        }
    }
    text
}

/// Sentences on results that the author of a scenario may not expect: partitions without a
/// majority, and refused operations. They are not printed for random faults, where both are normal.
pub(crate) fn describe_surprises(measures: &RunMetrics) -> String {
    let mut text = String::new();
    if measures.without_majority > 0 {
        text += "Some partitions ended without a majority, so a database could not commit there.\n";
    }
    if let Some(first) = &measures.first_refusal {
        text.push_str(&paragraph(&format!(
            "The cluster refused {}. The first refusal was: {first}",
            counted(measures.refusals, "operation")
        )));
    }
    text
}

/// Sentences on the outages that the checker has observed. The drivers may have recorded others.
pub(crate) fn describe_outages(measures: &RunMetrics) -> String {
    let Some(longest) = measures.unserved.max() else {
        return paragraph(&describe_service_without_outage(measures));
    };
    let mut text = String::new();
    if measures.long_outages > 0 {
        let outages = counted(measures.long_outages, "outage");
        text += &format!("The checker saw {outages} of more than a second.\n");
    }
    let longest = precise_duration(longest);
    text += &format!("The longest outage of a partition lasted {longest}.\n");
    if measures.unserved_at_end > 0 {
        text.push_str(&paragraph(&format!(
            "The simulation ended with {} still not served, so an outage could have lasted longer.",
            counted(measures.unserved_at_end, "partition")
        )));
    }
    text
}

fn describe_service_without_outage(measures: &RunMetrics) -> String {
    const LONG_WAIT: Duration = Duration::from_secs(30);
    let long_wait = measures.first_served.max().filter(|wait| *wait > LONG_WAIT);
    if measures.unserved_at_end > 0 {
        let partitions = counted(measures.unserved_at_end, "partition");
        format!("When the simulation ended, {partitions} had not been served yet.")
    } else if let Some(wait) = long_wait {
        let wait = precise_duration(wait);
        format!("There was no outage, but new partitions waited up to {wait} for a lease.")
    } else if let Some(longest) = measures.planned_moves.max() {
        let longest = precise_duration(longest);
        format!("There was no outage. A planned move of a lease took at most {longest}.")
    } else {
        "All partitions were served all the time.".to_owned()
    }
}

/// The longest outage for each number of replicas. Empty if all tables and zones have the same
/// number.
pub(crate) fn describe_by_replicas(measures: &RunMetrics, catalog: &Catalog) -> String {
    let by_replicas = catalog.objects_by_replicas();
    let lines = by_replicas
        .iter()
        .rev()
        .filter(|_| by_replicas.len() > 1)
        .filter_map(|(replicas, objects)| {
            let outages = objects
                .iter()
                .filter_map(|object| measures.object_outages.get(object));
            let longest = precise_duration(outages.map(|outage| outage.longest).max()?);
            let note = match replicas {
                1 => ". They can't fail over to another node",
                2 => ". This assumes that one replica is enough, but Ignite needs both",
                _ => "",
            };
            Some(paragraph(&format!(
                "Partitions with {} were not served for up to {longest}{note}.",
                counted(*replicas as u64, "replica")
            )))
        });
    lines.collect()
}

/// The ids of all affected tables and zones, and a table of the most affected ones.
pub(crate) fn describe_objects(measures: &RunMetrics, catalog: Option<&Catalog>) -> String {
    let mut objects: Vec<_> = measures.object_outages.iter().collect();
    let mut text = String::new();
    for kind in [GroupKind::Table, GroupKind::Zone] {
        let of_kind = objects.iter().filter(|((own, _), _)| *own == kind);
        let ids: Vec<_> = of_kind.map(|((_, id), _)| *id).collect();
        let ranges = ids
            .chunk_by(|a, b| a + 1 == *b)
            .filter_map(|ids| match ids {
                [first, .., last] => Some(format!("{first}-{last}")),
                _ => ids.first().map(i32::to_string),
            });
        if !ids.is_empty() {
            let title = format!("{} affected:", counted(ids.len() as u64, object_noun(kind)));
            let list = wrapped_list([title].into_iter().chain(ranges));
            text += &format!("\n{list}\n");
        }
    }
    if objects.is_empty() {
        return text;
    }
    objects.sort_by_key(|(_, outage)| {
        Reverse((outage.unserved_at_end, outage.affected, outage.longest))
    });
    let (shown, others) = objects.split_at(objects.len().min(MAX_OBJECT_ROWS));
    let table = Table::of(shown)
        .left("most affected", |((kind, id), _)| match catalog {
            Some(catalog) => catalog.object_name((*kind, *id)),
            None => format!("{kind} {id}"),
        })
        .right("partitions", |(_, outage)| match outage.partitions {
            0 => "dropped".to_owned(),
            partitions => count(partitions.into()),
        })
        .right("not served", |(_, outage)| count(outage.affected.into()))
        .right("longest outage", |(_, outage)| {
            if outage.longest < Duration::from_secs(1) {
                precise_duration(outage.longest)
            } else {
                seconds(outage.longest, 1)
            }
        })
        .right("not recovered", |(_, outage)| {
            count(outage.unserved_at_end.into())
        })
        .only_if(measures.unserved_at_end > 0);
    let _ = write!(text, "\n{}", table.text());
    text + &more_in_json(others.len())
}

/// Histograms with a bucket per power of two.
pub(crate) fn histograms(measures: &RunMetrics) -> String {
    let mut text = String::new();
    for (name, _, values) in distributions(measures) {
        let buckets = values.buckets();
        let max = buckets.iter().map(|(_, count)| *count).max().unwrap_or(0);
        let _ = writeln!(text, " {name}: {}", counted(values.count(), "value"));
        let mut empty_buckets = 0;
        for (bound, number) in buckets {
            empty_buckets = if number == 0 { empty_buckets + 1 } else { 0 };
            if empty_buckets > 1 {
                if empty_buckets == 2 {
                    text.push_str("          …\n");
                }
                continue;
            }
            let length = (number * MAX_BAR_WIDTH).div_ceil(max.max(1)) as usize;
            let bound = precise_duration(bound);
            let bar = "#".repeat(length);
            let line = format!(" up to {bound:>9}  {bar:<40}  {}", count(number));
            let _ = writeln!(text, "{}", line.trim_end());
        }
        text.push('\n');
    }
    text
}
