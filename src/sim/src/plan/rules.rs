//! The differences between the models `leasehold` and `ignite-3` that matter only to forecasts. The
//! forecasts and their reports read [`ForecastRules`] instead of asking which model they have.

use leasehold_metadata::catalog::rules::Model;

/// What a forecast must know about a model (`leasehold` or `ignite-3`) in addition to what the
/// simulator does: behaviour of real clusters that the forecast has to add to the simulated
/// results, and warnings for its report.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ForecastRules {
    /// Whether the detection of a failed node and the elections take random times in a real
    /// cluster. A simulation uses the medians of these times, so a forecast also tries both ends
    /// of their [ranges](leasehold_metadata::catalog::ignite::IgniteTimers::detection_range).
    pub has_random_timers: bool,
    /// Whether the driver writes size records and heartbeats in addition to the batches. If not,
    /// the storage forecast counts only the batches.
    pub stores_size_records: bool,
    /// Whether a real driver refuses a cluster with too many partitions for its store. A simulated
    /// driver never does, so the storage forecast computes when this limit is reached.
    pub has_partition_limit: bool,
    /// A note that is printed with simulated times, and says how real times can differ from them.
    /// Its lines have at most 80 columns.
    pub caveat: Option<&'static str>,
    /// Problems that were observed in real clusters after failures, and that the simulator does
    /// not reproduce. `plan` prints each entry on one line, so an entry must not be longer than 78
    /// columns. The measurements are in `tests/data/ignite/cluster`.
    pub not_simulated: &'static [&'static str],
}

impl ForecastRules {
    /// Returns the rules for a model. If a forecast must treat the two models differently in a
    /// further way, add a field here instead of comparing the model elsewhere.
    pub const fn of(model: Model) -> Self {
        match model {
            Model::Leasehold => Self {
                has_random_timers: false,
                stores_size_records: true,
                has_partition_limit: true,
                caveat: None,
                not_simulated: &[],
            },
            Model::Ignite3 => Self {
                has_random_timers: true,
                stores_size_records: false,
                has_partition_limit: false,
                caveat: Some(
                    "Ignite's detection, election and takeover times vary. Simulations use the\n\
                     medians, and the outages in `plan` cover the ranges. In a real cluster, 2 % of\n\
                     renewals also come one tick late, which can use up a margin below 0.5 s.",
                ),
                not_simulated: &[
                    "In 22 of 41 trials, a request hung for 47 to 61 s, so clients need a time-out.",
                    "Both nodes that were paused beyond the detection time failed to join again.",
                    "Leases are not balanced: after restarts, one node held all 12 test leases.",
                ],
            },
        }
    }
}
