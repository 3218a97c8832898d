//! The words for the [`Verdict`] of a check, which the text, the JSON and the page share.

use leasehold_sim::cluster::outcomes::MissedOperation;
use leasehold_sim::verdict::{Unchecked, Verdict};
use leasehold_text::duration::short_duration;

use crate::commands::check::expectations;
use crate::output::{CommandError, counted, first_names};

/// The most operations that the verdict names one by one.
const MAX_NAMED_OPERATIONS: usize = 5;

/// The most important reason why the result is not good, for a title.
pub(crate) fn reservation(verdict: &Verdict) -> Option<&'static str> {
    if verdict.has_failed_expectation() {
        return Some("an expectation is NOT MET");
    }
    Some(match verdict.unchecked.first()? {
        Unchecked::Recovery(_) => "partitions ended NOT SERVED",
        Unchecked::AssumedVoters(_) => "the real store can STOP",
        Unchecked::Misread => "Ignite would MISREAD a batch",
        _ => "a part was NOT CHECKED",
    })
}

/// What the runs have left open, each as a sentence with its remedy.
pub(crate) fn describe_unchecked(verdict: &Verdict) -> Vec<String> {
    let mut texts: Vec<_> = verdict.unchecked.iter().map(describe).collect();
    let operations = verdict.unchecked.partition_point(|unchecked| {
        matches!(
            unchecked,
            Unchecked::MissedOperation(_) | Unchecked::LimitedClockStep(..)
        )
    });
    if let more @ 2.. = operations.saturating_sub(MAX_NAMED_OPERATIONS) {
        let more = counted(more as u64, "operation");
        let rest = format!("The same goes for {more} more.");
        texts.splice(MAX_NAMED_OPERATIONS..operations, [rest]);
    }
    texts
}

fn describe(unchecked: &Unchecked) -> String {
    let text = match unchecked {
        Unchecked::MissedOperation(MissedOperation { operation, reason }) => match reason {
            Some(reason) => &format!("`{operation}` never happened: {reason}."),
            None => &format!(
                "The run ended too soon after `{operation}` to show its effect: simulate for \
                 longer."
            ),
        },
        Unchecked::LimitedClockStep(operation, bound) => &format!(
            "`{operation}` moved the clock by at most {}: set `clock-bound` in a scenario.",
            short_duration(*bound)
        ),
        Unchecked::Availability => {
            "No seed could check availability: use a longer lease-interval or detection, or a \
             faster store or network."
        }
        Unchecked::Recovery(partitions) => &format!(
            "No recovery was seen for {}. If the cluster can recover, simulate it for longer, or \
             end the faults earlier with `heal`.",
            counted(*partitions, "partition")
        ),
        Unchecked::GroupMajority => {
            "A partition lost the majority of its replicas. The simulated nodes served it, but \
             Ignite would not: `leasehold plan` gives the length of that outage."
        }
        Unchecked::AssumedVoters(nodes) => &format!(
            "The store kept its majority only if its voters are as assumed ({}). `leasehold \
             import --ignite` reads the real ones.",
            first_names(&nodes.iter().map(ToString::to_string).collect::<Vec<_>>())
        ),
        Unchecked::Misread => {
            "Ignite would read wrong holders from a batch, and what follows from that is not \
             simulated."
        }
        Unchecked::OpenOutage => {
            "A run ended during an outage, which could have exceeded the limit for `unserved`."
        }
    };
    text.to_owned()
}

/// An error that says why the check has not passed.
pub(crate) fn to_result(verdict: &Verdict) -> Result<(), CommandError> {
    expectations::to_result(&verdict.expectations)?;
    match verdict.unchecked.first() {
        Some(first) if !verdict.has_passed() => Err(CommandError::Failed(format!(
            "the check is incomplete. {} To accept that, add --allow-unchecked",
            describe(first)
        ))),
        _ => Ok(()),
    }
}
