//! [`ForecastRules`]: how forecasts differ between the models.

use leasehold_metadata::catalog::rules::Model;

/// What forecasts assume about a model beyond what simulations show, and what they must say about
/// their limits.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ForecastRules {
    /// Detection and elections take random times. Simulations use their medians, and forecasts
    /// their [ranges](leasehold_metadata::catalog::ignite::IgniteTimers::detection_range).
    pub has_random_timers: bool,
    /// A group without a majority of its voters is not served.
    pub needs_group_majority: bool,
    /// The store also gets size records and heartbeats.
    pub stores_size_records: bool,
    /// A real driver refuses a cluster with too many partitions, although a simulated driver does
    /// not.
    pub has_partition_limit: bool,
    /// What a reader of the simulated times must know, in lines of at most 80 columns.
    pub caveat: Option<&'static str>,
    /// What real clusters did after failures, and simulations do not. Each is a line of at most 78
    /// columns. The source is `tests/data/ignite/cluster`.
    pub not_simulated: &'static [&'static str],
}

impl ForecastRules {
    /// The rules of a model.
    pub const fn of(model: Model) -> Self {
        match model {
            Model::Leasehold => Self {
                has_random_timers: false,
                needs_group_majority: false,
                stores_size_records: true,
                has_partition_limit: true,
                caveat: None,
                not_simulated: &[],
            },
            Model::Ignite3 => Self {
                has_random_timers: true,
                needs_group_majority: true,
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
