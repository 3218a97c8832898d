//! Decides `--fail-above` for two runs.
//!
//! A growth counts only if it is certain, and the gate passes only if a growth is ruled out for the
//! whole time. Everything in between is a doubt.

use std::ops::Range;
use std::time::Duration;

use leasehold_text::duration::elapsed_text;

use crate::reports::baseline::elapsed::{change, describe_period};
use crate::reports::baseline::runs::Runs;
use crate::reports::baseline::spans::Bounds;
use crate::reports::gate::{Threshold, Verdict};

/// The sentences of a [`Verdict`].
#[derive(Default)]
struct Findings {
    growths: Vec<String>,
    doubts: Vec<String>,
}

/// Whether the figures of `period` rule out a growth above `limit`.
pub(super) fn rules_out_growth(runs: &Runs, period: &Range<Duration>, limit: Threshold) -> bool {
    let findings = compare(runs, period, limit);
    findings.growths.is_empty() && findings.doubts.is_empty()
}

/// Judges two runs that were compared in the part `compared` of their common time.
pub(super) fn judge(runs: &Runs, compared: &Range<Duration>, limit: Threshold) -> Verdict {
    let mut doubts = check_coverage(runs);
    if *compared != runs.common {
        doubts.push(format!(
            "The runs are compared only from {}, and not from {}, because one of them has only sums \
             over a longer time. Save the baseline again, or raise retain-sizes.",
            describe_period(compared),
            describe_period(&runs.common)
        ));
    }
    // The figures say nothing about a growth after the first flaw in one of the runs.
    let mut sound_end = compared.end;
    for name in runs.damaged() {
        doubts.push(format!(
            "The figures of {name} lack batches whose size records were damaged. Repeat that run, \
             or choose another range."
        ));
    }
    if let Some(damaged) = &runs.baseline.damaged
        && runs.is_damaged(&runs.baseline)
    {
        sound_end = sound_end.min(damaged.start);
    }
    let rules_out_growth = rules_out_growth(runs, compared, limit);
    for (name, stop) in runs.unmatched_stops() {
        if stop.length > runs.negligible_time() || !rules_out_growth {
            // The leases are granted anew after a stop, which changes the sizes of later batches.
            sound_end = sound_end.min(stop.period.start);
            doubts.push(format!(
                "{} Repeat that run, or choose a range without the stop.",
                describe_stop(name, &stop.period, stop.length)
            ));
        }
    }
    let sound = if sound_end < compared.end {
        runs.align(compared.start..sound_end)
    } else {
        compared.clone()
    };
    let mut findings = Findings::default();
    if !sound.is_empty() {
        findings = compare(runs, &sound, limit);
    }
    if sound == *compared {
        doubts.extend(findings.doubts);
    }
    if doubts.is_empty() && findings.growths.is_empty() {
        doubts.extend(check_last_batches(runs, limit));
    }
    Verdict::new(findings.growths, doubts)
}

pub(super) fn describe_stop(name: &str, period: &Range<Duration>, length: Duration) -> String {
    format!(
        "Unlike the other run, {name} was stopped for about {} between {} and {}.",
        elapsed_text(length.max(Duration::from_secs(1))),
        elapsed_text(period.start),
        elapsed_text(period.end)
    )
}

/// Names each run that lacks a part of the time that should be compared.
fn check_coverage(runs: &Runs) -> Vec<String> {
    let (wanted, tolerance) = (&runs.wanted, runs.negligible_time());
    let lacking = runs.named().into_iter().filter(|(_, run)| {
        run.period.start.saturating_sub(wanted.start) > tolerance
            || wanted.end.saturating_sub(run.period.end) > tolerance
    });
    let doubts = lacking.map(|(name, run)| {
        format!(
            "The time to compare is {}, but {name} has batches only from {}. Compare runs of the \
             same length, or give a range that both have with --since and --until.",
            describe_period(wanted),
            describe_period(&run.period)
        )
    });
    doubts.collect()
}

/// This run may last a little longer than the baseline, but must not have its largest batch there.
fn check_last_batches(runs: &Runs, limit: Threshold) -> Option<String> {
    let old = runs.baseline.figures(&runs.common).largest_bounds;
    let new = runs.current.figures(&runs.wanted).largest_bounds;
    limit.is_exceeded_by(old.low, new.high).then(|| {
        "This run has a larger batch in a moment that the baseline lacks. Compare runs of the same \
         length."
            .to_owned()
    })
}

/// Compares the stored bytes and the largest batch of a period.
fn compare(runs: &Runs, period: &Range<Duration>, limit: Threshold) -> Findings {
    let (old, new) = (runs.baseline.figures(period), runs.current.figures(period));
    let mut old_stored = old.stored_bounds;
    if old.totals.batches != new.totals.batches {
        // If one run was running a little longer, its further batches can fake a growth or hide
        // one.
        let old_time = runs.baseline.running_seconds(period);
        let new_time = runs.current.running_seconds(period);
        old_stored.low *= (new_time.low / old_time.high).min(1.0);
        old_stored.high *= (new_time.high / old_time.low).max(1.0);
    }
    let during = describe_period(period);
    let mut findings = Findings::default();
    let mut check = |name: &str, old: Bounds, new: Bounds, change: String| {
        if limit.is_exceeded_by(old.high, new.low) {
            findings.growths.push(format!(
                "From {during}, {name} ({change}) grew by more than {limit}."
            ));
        } else if limit.is_exceeded_by(old.low, new.high) {
            findings.doubts.push(format!(
                "From {during}, {name} can't be compared to within {limit}, because a run has only \
                 sums over a longer time, or was running a little longer. Choose a longer range or \
                 a higher limit."
            ));
        }
    };
    let stored = change(Some(old.stored_bytes), Some(new.stored_bytes));
    check("the stored bytes", old_stored, new.stored_bounds, stored);
    let (old_largest, new_largest) = (old.largest_bounds, new.largest_bounds);
    let largest = change(Some(old_largest.high as u64), Some(new_largest.low as u64));
    check("the largest batch", old_largest, new_largest, largest);
    if old.largest_bytes.is_none() || new.largest_bytes.is_none() {
        findings.doubts.push(format!(
            "From {during}, the largest batch is not known for both runs. Save the baseline again, \
             or choose a longer range."
        ));
    }
    findings
}
