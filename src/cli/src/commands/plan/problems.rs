//! The words for each [`Problem`]. The verdicts, the legends and the page share them.

use std::collections::BTreeSet;

use leasehold_format::model::time::MAX_DRIFT_PPM;
use leasehold_metadata::catalog::rules::MISREAD_EXPLANATION;
use leasehold_sim::plan::margin::{LapseCause, Verdict};
use leasehold_sim::plan::problem::Problem;
use leasehold_sim::plan::sweep::Cell;

/// Why leases lapse, as a clause that can follow "because".
pub(super) const fn describe_lapse_cause(cause: LapseCause) -> &'static str {
    match cause {
        LapseCause::SlowRenewals => "the slowest writes and messages leave no time to spare",
        LapseCause::ShortDetection => "the detection time is too short for the network delay",
        LapseCause::SlowNetwork => "the network is too slow for the lease interval",
    }
}

/// The causes of the lapses in the cells with this verdict, as a clause that can follow "because".
/// `None` if no cell has that verdict.
pub(super) fn describe_lapse_causes(cells: &[Cell], verdict: Verdict) -> Option<String> {
    let causes: BTreeSet<_> = cells
        .iter()
        .filter(|cell| cell.verdict == Some(verdict))
        .filter_map(Cell::lapse_cause)
        .collect();
    let clauses: Vec<_> = causes.into_iter().map(describe_lapse_cause).collect();
    (!clauses.is_empty()).then(|| clauses.join(", or "))
}

/// A clause that can follow "In 2 cases,". It has no full stop at its end.
pub(super) fn describe(problem: Problem) -> String {
    let text = match problem {
        Problem::UnsafeDrift => &format!(
            "the settings are UNSAFE: with a clock-drift above {MAX_DRIFT_PPM} ppm, two nodes can \
             serve the same partition"
        ),
        Problem::Misread => {
            &format!("the present batch is MISREAD BY IGNITE. {MISREAD_EXPLANATION}")
        }
        Problem::UnfitFormat => "the chosen format can NOT store the leases",
        Problem::Lapse(cause) => describe_lapse_cause(cause),
        Problem::NoRecovery => "the cluster does NOT recover by itself if the busiest node crashes",
        Problem::ExceededLimit => "a limit is EXCEEDED within a year",
        Problem::NoFailover => {
            "some partitions will NOT be served after a crash of the busiest node, until it is back"
        }
        Problem::UncertainStore => "the store may lose its majority if the busiest node crashes",
        Problem::NoStandby => {
            "the driver has NO STANDBY, because the store has fewer than 3 voters"
        }
        Problem::LateTick => {
            "the time to spare is not enough for a real cluster, in which some renewals come one \
             tick late"
        }
        Problem::MisreadAfterRestarts => {
            &format!("a batch can be MISREAD BY IGNITE after restarts. {MISREAD_EXPLANATION}")
        }
    };
    text.trim_end_matches('.').to_owned()
}

/// A few words for a cell of a table.
pub(super) const fn label(problem: Problem) -> &'static str {
    match problem {
        Problem::UnsafeDrift => "unsafe drift",
        Problem::Misread => "misread by Ignite",
        Problem::UnfitFormat => "unfit format",
        Problem::Lapse(LapseCause::SlowRenewals) => "slow renewals",
        Problem::Lapse(LapseCause::ShortDetection) => "detection too short",
        Problem::Lapse(LapseCause::SlowNetwork) => "network too slow",
        Problem::NoRecovery => "never recovers",
        Problem::ExceededLimit => "exceeds a limit",
        Problem::NoFailover => "no failover",
        Problem::UncertainStore => "store may stop",
        Problem::NoStandby => "no standby",
        Problem::LateTick => "no time for a late tick",
        Problem::MisreadAfterRestarts => "misread after restarts",
    }
}
