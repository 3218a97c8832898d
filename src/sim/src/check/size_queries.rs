//! Checks the answers of the command `sizes` against the checker's own list of batches.
//! `history.rs` calls this during each audit of the store.
//!
//! The store keeps size records in three forms. A new one has a key of its own. Older ones are
//! *packed* into one value without loss, and the oldest ones are *merged* into buckets that keep
//! only their sums. `sizes` has to add up all three forms. This module computes the same figures in
//! the simplest way, directly from the list of batches.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_format::codec::Format;
use leasehold_format::codec::record::header_size;
use leasehold_format::model::time::{ClusterTime, DurationExt, MILLISECOND};
use leasehold_metadata::records::{SizeRecord, sizes};
use leasehold_metadata::reports::sizes::{BucketWidth, SizeReport, SizeRequest};
use leasehold_metastorage::store::Metastorage;
use serde_json::{Value, json};

use crate::check::batch_log::{LoggedBatch, compare};
use crate::check::violation::{CheckFailure, CheckResult, Invariant, check_failed};
use crate::transcript::format_clock;

/// The checker asks `sizes` for sums over about this many time intervals, and reads the size
/// records in about this many pages. With more than one, it also finds mistakes at the boundaries
/// between intervals or pages.
const PARTS: usize = 5;

/// What the command `sizes` is allowed to report about damaged size records, and what it has to
/// report.
pub(crate) struct SizeRecordDamage {
    /// Whether a fault has damaged any stored value. If not, `sizes` must not report damage.
    pub is_possible: bool,
    /// The times of the batches whose size records are certainly damaged and still stored. `sizes`
    /// must report all of them.
    pub certain: Vec<ClusterTime>,
}

/// Queries the size records and their sums, first for the whole run and then for a part of it, and
/// compares the answers with `batches`. `batches` must contain all batches whose size record no
/// fault has deleted or damaged, ordered by time. Returns how many of the oldest size records the
/// store has replaced by sums.
pub(crate) fn check(
    store: &dyn Metastorage,
    batches: &[&LoggedBatch],
    damage: &SizeRecordDamage,
) -> Result<usize, CheckFailure> {
    let request = SizeRequest {
        width: BucketWidth::ForCount(PARTS as u64),
        ..SizeRequest::between(ClusterTime::ZERO, None)
    };
    let report = SizeReport::read(store, request).map_err(unreadable)?;
    check_report(&report, batches)?;
    check_damage(&report, damage)?;
    let merged = report
        .merged
        .map_or(0, |range| range.batches as usize)
        .min(batches.len());
    let unmerged = &batches[merged..];
    check_size_records(&read_in_pages(store, unmerged.len() / PARTS + 1)?, unmerged)?;
    // Repeats the queries for a part of the run. That part leaves out the oldest size records, of
    // which the store keeps only sums, because a query can't divide such a sum.
    if let [first, .., last] = unmerged[..unmerged.len() * 3 / 4] {
        let since = first.time + MILLISECOND + ((last.time - first.time) / 8).floor_millis();
        let until = last.time.max(since);
        let part = between(unmerged, since, until);
        let width = BucketWidth::Fixed(
            Duration::from_secs(1) + ((until - since) / PARTS as u32).floor_millis(),
        );
        let request = SizeRequest {
            width,
            ..SizeRequest::between(since, Some(until))
        };
        check_report(&SizeReport::read(store, request).map_err(unreadable)?, part)?;
        check_size_records(
            &sizes::read(store, since, Some(until), None).map_err(unreadable)?,
            part,
        )?;
    }
    Ok(merged)
}

/// A report of `sizes` names a time range in which size records are damaged. Checks that this range
/// includes each size record that is certainly damaged, and that there is no such range if no fault
/// has damaged anything. `report` must cover the whole run.
fn check_damage(report: &SizeReport, damage: &SizeRecordDamage) -> CheckResult {
    if report.damaged.is_some() && !damage.is_possible {
        let first = "no value was damaged";
        let second = "`sizes` reports damaged size records";
        return check_failed(Invariant::ExactSizes, None, first, second);
    }
    // `damage.certain` has the times of the batches whose size records a fault has damaged. These
    // batches are missing from the report's sums, so the report must include their times in its
    // damaged range. The scenario `damaged-size-record` reaches this.
    for time in &damage.certain {
        if !report
            .damaged
            .is_some_and(|range| (range.from..range.to).contains(time))
        {
            let first = format!("the size record of {} was damaged", format_clock(*time));
            let second = "`sizes` does not say that its sums lack this batch";
            return check_failed(Invariant::ExactSizes, None, first, second);
        }
    }
    Ok(())
}

fn read_in_pages(store: &dyn Metastorage, limit: usize) -> Result<Vec<SizeRecord>, CheckFailure> {
    let mut rows = Vec::new();
    let mut next = Some(ClusterTime::ZERO);
    while let Some(since) = next {
        let (page, after) = sizes::read_page(store, since, None, limit).map_err(unreadable)?;
        rows.extend(page);
        next = after.filter(|after| *after > since);
    }
    Ok(rows)
}

fn between<'a>(
    batches: &'a [&'a LoggedBatch],
    since: ClusterTime,
    until: ClusterTime,
) -> &'a [&'a LoggedBatch] {
    let later = &batches[batches.partition_point(|batch| batch.time < since)..];
    &later[..later.partition_point(|batch| batch.time < until)]
}

fn check_size_records(rows: &[SizeRecord], batches: &[&LoggedBatch]) -> CheckResult {
    check_fields("rows", batches, &json!(batches.len()), &json!(rows.len()))?;
    for (size_record, batch) in rows.iter().zip(batches) {
        let check = |field, actual: u64, recorded| compare(batch.revision, field, actual, recorded);
        check("revision", batch.revision, size_record.revision)?;
        check("time", batch.time.millis(), size_record.time.millis())?;
        check("stored_bytes", batch.stored_bytes, size_record.stored_bytes)?;
        check("naive_bytes", batch.naive_bytes, size_record.naive_bytes)?;
    }
    Ok(())
}

fn check_report(report: &SizeReport, batches: &[&LoggedBatch]) -> CheckResult {
    let shown = json!(report.summary);
    check_fields("summary", batches, &summary(batches), &shown)?;
    if !report.summary.percentiles_are_estimates {
        check_fields("summary", batches, &percentiles(batches), &shown)?;
    }
    let in_buckets: u64 = report.buckets.iter().map(|bucket| bucket.batches).sum();
    let expected = json!(batches.len());
    check_fields("batches", batches, &expected, &json!(in_buckets))?;
    for bucket in &report.buckets {
        let batches = between(batches, bucket.from, bucket.to);
        let expected = json!({
            "batches": batches.len(),
            "leases": batches.iter().map(|batch| batch.leases).max(),
            "largest_bytes": batches.iter().map(|batch| batch.record_bytes).max(),
            "largest": largest(batches),
            "stored_bytes": sum(batches, |batch| batch.stored_bytes),
            "record_bytes": sum(batches, |batch| batch.record_bytes),
            "bookkeeping_bytes": sum(batches, |batch| batch.stored_bytes - batch.record_bytes),
            "naive_bytes": sum(batches, |batch| batch.naive_bytes),
        });
        check_fields("bucket", batches, &expected, &json!(bucket))?;
    }
    Ok(())
}

/// The `summary` that `sizes --json` must print for these batches.
fn summary(batches: &[&LoggedBatch]) -> Value {
    let (Some(first), Some(last)) = (batches.first(), batches.last()) else {
        return json!({ "rows": 0, "stored_bytes": 0 });
    };
    let whole = select(batches, |batch| batch.whole.is_some());
    let deltas = select(batches, |batch| batch.whole.is_none());
    let renewals = select(batches, |batch| batch.is_renewal);
    let stored_bytes = sum(batches, |batch| batch.stored_bytes);
    let naive_bytes = sum(batches, |batch| batch.naive_bytes);
    let record_bytes = |batches| sum(batches, |batch| batch.record_bytes);
    let period_ms = Some(last.time - first.time)
        .filter(|period| *period >= Duration::from_secs(60))
        .map(Duration::millis);
    let per_day =
        |field| ratio(sum(&batches[1..], field), period_ms?).map(|per_ms| per_ms * 86_400_000.0);
    let end = |batch: &LoggedBatch| {
        json!({
            "leases": batch.leases,
            "bytes_per_lease": whole_bytes(batch, batches).and_then(|bytes| ratio(bytes, batch.leases)),
            "naive_bytes_per_lease": ratio(batch.naive_bytes, batch.leases),
        })
    };
    let forms = ["naive", "compact", "columnar", "delta"].into_iter();
    let stored_as: Vec<_> = forms
        .filter(|form| batches.iter().any(|batch| form_of(batch) == *form))
        .collect();
    json!({
        "rows": batches.len(),
        "renewals": renewals.len(),
        "first_time": first.time.millis(),
        "last_time": last.time.millis(),
        "longest_renewal_gap_ms": renewals.windows(2).map(|pair| (pair[1].time - pair[0].time).millis()).max(),
        "stored_bytes": stored_bytes,
        "record_bytes": record_bytes(batches),
        "stored_as": stored_as,
        "snapshots": whole.len(),
        "snapshot_bytes": record_bytes(&whole),
        "deltas": deltas.len(),
        "delta_bytes": record_bytes(&deltas),
        "bookkeeping_bytes": stored_bytes - record_bytes(batches),
        "naive_bytes": naive_bytes,
        "formats": {
            "naive": {
                "bytes": naive_bytes,
                "is_estimate": false,
                "bytes_with_deltas": naive_with_deltas(batches),
                "bytes_per_day": per_day(|batch| batch.naive_bytes),
            },
            "compact": size_in_form(batches, "compact"),
            "columnar": size_in_form(batches, "columnar"),
        },
        "mean_renewal_bytes": ratio(record_bytes(&renewals), renewals.len() as u64),
        "mean_stored_bytes": ratio(stored_bytes, batches.len() as u64),
        "largest": largest(batches),
        "busiest_second": busiest_second(batches),
        "ratio": ratio(naive_bytes, stored_bytes),
        "rate_period_ms": period_ms,
        "batches_per_day": per_day(|_| 1),
        "stored_bytes_per_day": per_day(|batch| batch.stored_bytes),
        "bookkeeping_bytes_per_day": per_day(|batch| batch.stored_bytes - batch.record_bytes),
        "naive_bytes_per_day": per_day(|batch| batch.naive_bytes),
        "bytes_by_purpose": bytes_by_purpose(batches),
        "first": end(first),
        "last": end(last),
    })
}

/// The first of the largest batches.
fn largest(batches: &[&LoggedBatch]) -> Value {
    let largest = batches.iter().rev().max_by_key(|batch| batch.record_bytes);
    json!(largest.map(|batch| json!({
        "time": batch.time.millis(),
        "revision": batch.revision,
        "record_bytes": batch.record_bytes,
        "stored_bytes": batch.stored_bytes,
    })))
}

/// What was written between two batches counts for the later one, unless they are more than 5 s
/// apart.
fn busiest_second(batches: &[&LoggedBatch]) -> Value {
    let mut seconds = BTreeMap::<u64, u64>::new();
    let mut previous: Option<ClusterTime> = None;
    for batch in batches {
        let is_soon = previous.is_some_and(|time| batch.time - time <= Duration::from_secs(5));
        let bytes = if is_soon {
            batch.stored_bytes
        } else {
            batch.own_bytes
        };
        *seconds
            .entry(batch.time.millis() / 1_000 * 1_000)
            .or_default() += bytes;
        previous = Some(batch.time);
    }
    let busiest = seconds.into_iter().rev().max_by_key(|(_, bytes)| *bytes);
    json!(busiest.map(|(time, bytes)| json!({ "time": time, "stored_bytes": bytes })))
}

/// The smallest sizes that half of the batches, and 99 % of them, don't exceed.
fn percentiles(batches: &[&LoggedBatch]) -> Value {
    let mut sizes: Vec<_> = batches.iter().map(|batch| batch.record_bytes).collect();
    sizes.sort_unstable();
    let covering = |percent: usize| {
        let is_enough = |index: &usize| 100 * (index + 1) >= percent * sizes.len();
        (0..sizes.len()).find(is_enough).map(|index| sizes[index])
    };
    json!({ "median_bytes": covering(50), "p99_bytes": covering(99).filter(|_| sizes.len() >= 100) })
}

/// The size of a batch if it is stored whole, in the format of the whole batches of its range. With
/// deltas, that needs a single such format. Only the daemon estimates a delta in another format
/// than `naive`.
fn whole_bytes(batch: &LoggedBatch, range: &[&LoggedBatch]) -> Option<u64> {
    let mut forms: Vec<_> = range.iter().map(|batch| form_of(batch)).collect();
    forms.sort_unstable();
    forms.dedup();
    let has_deltas = forms.contains(&"delta");
    match batch.whole {
        _ if has_deltas && forms.len() != 2 => None,
        Some(_) => Some(batch.record_bytes),
        None => forms
            .contains(&"naive")
            .then_some(batch.naive_bytes + header_size(Format::Naive) as u64),
    }
}

/// The bytes that these batches would take with snapshots in `naive`. `None` unless all have the
/// layout `delta`, because only the daemon estimates the deltas of other batches.
fn naive_with_deltas(batches: &[&LoggedBatch]) -> Option<u64> {
    let bytes = batches.iter().map(|batch| match batch.whole {
        None => Some(batch.record_bytes),
        Some(_) => batch
            .is_snapshot
            .then_some(batch.naive_bytes + header_size(Format::Naive) as u64),
    });
    bytes.sum()
}

fn form_of(batch: &LoggedBatch) -> &'static str {
    match batch.whole.map(|whole| whole.format) {
        None => "delta",
        Some(Format::Naive) => "naive",
        Some(Format::Columnar) => "columnar",
        Some(_) => "compact",
    }
}

/// The total size that `sizes` must show for these batches in the format `form`. The size of a
/// batch that was stored as a delta or in another format is an estimate: its size in the format
/// `naive`, scaled by the ratio of `form` to `naive` among the batches that were really stored in
/// `form`.
fn size_in_form(batches: &[&LoggedBatch], form: &str) -> Value {
    let stored = select(batches, |batch| form_of(batch) == form);
    let bytes = u128::from(sum(&stored, |batch| {
        batch.whole.map_or(0, |whole| whole.bytes)
    }));
    let naive_bytes = |batches| u128::from(sum(batches, |batch| batch.naive_bytes));
    let total = (bytes * naive_bytes(batches)).checked_div(naive_bytes(&stored));
    json!({ "bytes": total, "is_estimate": total.is_some() && stored.len() < batches.len() })
}

/// The field `bytes_by_purpose` that `sizes` must show for these batches: how many of the stored
/// bytes were written for renewals, snapshots, changes of holders, new or dropped tables, and
/// bookkeeping such as heartbeats.
fn bytes_by_purpose(batches: &[&LoggedBatch]) -> Value {
    let mut renewals = 0;
    let mut snapshots = 0;
    let mut changes = 0;
    let mut tables = 0;
    for batch in batches {
        if batch.is_snapshot || (batch.whole.is_some() && batch.changed == 0 && !batch.is_renewal) {
            snapshots += batch.record_bytes;
        } else if let Some(share) =
            (batch.record_bytes * batch.changed_for_tables).checked_div(batch.changed)
        {
            changes += batch.record_bytes;
            tables += share;
        } else {
            renewals += batch.record_bytes;
        }
    }
    json!({
        "renewals": renewals,
        "snapshots": snapshots,
        "holder_changes": changes - tables,
        "tables": tables,
        "bookkeeping": sum(batches, |batch| batch.stored_bytes - batch.record_bytes),
    })
}

fn select<'a>(
    batches: &[&'a LoggedBatch],
    matches: impl Fn(&LoggedBatch) -> bool,
) -> Vec<&'a LoggedBatch> {
    batches
        .iter()
        .copied()
        .filter(|batch| matches(batch))
        .collect()
}

fn sum(batches: &[&LoggedBatch], field: fn(&LoggedBatch) -> u64) -> u64 {
    batches.iter().map(|batch| field(batch)).sum()
}

fn ratio(dividend: u64, divisor: u64) -> Option<f64> {
    (divisor > 0).then(|| dividend as f64 / divisor as f64)
}

/// Checks that `shown`, a JSON value from the command `sizes`, has each field of `expected` with
/// the same value. Further fields in `shown` are ignored.
fn check_fields(
    name: &str,
    batches: &[&LoggedBatch],
    expected: &Value,
    shown: &Value,
) -> CheckResult {
    if expected == shown {
        return Ok(());
    }
    if let Value::Object(fields) = expected {
        let mut differing = fields
            .iter()
            .filter(|(field, value)| **value != shown[field]);
        return differing.try_for_each(|(field, value)| {
            check_fields(&format!("{name}.{field}"), batches, value, &shown[field])
        });
    }
    let time = |batch: Option<&&LoggedBatch>| {
        format_clock(batch.map_or(ClusterTime::ZERO, |batch| batch.time))
    };
    let first = format!(
        "the batches from {} to {} have {name} = {expected}",
        time(batches.first()),
        time(batches.last())
    );
    let second = format!("`sizes` shows {shown}");
    check_failed(Invariant::ExactSizes, None, first, second)
}

fn unreadable(error: impl std::fmt::Display) -> CheckFailure {
    CheckFailure {
        invariant: Invariant::ExactSizes,
        group: None,
        first: "size records were stored".to_owned(),
        second: format!("`sizes` fails: {error}"),
    }
}
