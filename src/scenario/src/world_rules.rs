//! [`WorldRules`]: how the simulated nodes and the store differ between the models.

use leasehold_metadata::catalog::rules::Model;
use serde::Serialize;

/// The behaviour in which the surroundings of the drivers differ between the models.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WorldRules {
    /// Whether any replica can become the leader of a partition's replicas, even before the
    /// failure of the previous leader is detected. Otherwise the first replica that is up becomes
    /// the leader.
    pub elects_any_replica: bool,
    /// The voters of the store are nodes of the cluster, one for each driver. See
    /// [`StoreMajority`]. A driver crashes and pauses with its node. Until the store has a leader
    /// again, all requests wait.
    pub store_runs_on_nodes: bool,
    /// Whether the real system serves a partition only while a majority of its voting replicas is
    /// up. The simulated nodes ignore this rule, so measurements and forecasts have to apply it.
    pub needs_group_majority: bool,
}

impl WorldRules {
    /// The rules of a model.
    pub const fn of(model: Model) -> Self {
        match model {
            Model::Leasehold => Self {
                elects_any_replica: false,
                store_runs_on_nodes: false,
                needs_group_majority: false,
            },
            Model::Ignite3 => Self {
                elects_any_replica: true,
                store_runs_on_nodes: true,
                needs_group_majority: true,
            },
        }
    }

    /// Whether the store can write while `down` of the cluster's nodes are down.
    pub fn store_majority(self, nodes: u32, drivers: u32, down: usize) -> StoreMajority {
        let voters = drivers.min(nodes) as usize;
        let other_nodes = nodes as usize - voters;
        if !self.store_runs_on_nodes || 2 * down < voters {
            StoreMajority::Kept
        } else if 2 * down.saturating_sub(other_nodes) < voters {
            StoreMajority::Uncertain
        } else {
            StoreMajority::Lost
        }
    }
}

/// Whether a majority of the store's voters is up. Without one, no lease is granted or renewed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum StoreMajority {
    /// A majority of the voters is certainly up.
    Kept,
    /// The answer depends on which nodes are the voters. That is only known if the cluster was
    /// imported from Ignite's REST API.
    Uncertain,
    /// Too many nodes are down for a majority, whichever nodes are the voters.
    Lost,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn store_on_the_nodes_needs_more_than_half_of_its_voters() {
        use StoreMajority::{Kept, Lost, Uncertain};
        for (nodes, drivers, down, expected) in [
            (3, 3, 1, Kept),
            (3, 3, 2, Lost),
            (2, 2, 1, Lost),
            (3, 1, 1, Uncertain),
            (12, 5, 2, Kept),
            (12, 5, 3, Uncertain),
            (12, 5, 9, Uncertain),
            (12, 5, 10, Lost),
        ] {
            let majority = |model| WorldRules::of(model).store_majority(nodes, drivers, down);
            assert_eq!(majority(Model::Ignite3), expected, "{down} of {nodes}");
            assert_eq!(majority(Model::Leasehold), Kept);
        }
    }
}
