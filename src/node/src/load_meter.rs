//! Measures the load of a node's groups, for load balancing and for key statistics.

use leasehold_format::model::group_map::GroupMap;
use leasehold_format::model::ids::{GroupId, Incarnation};
use leasehold_format::model::lease::LoadReport;
use leasehold_format::model::random::SplitMix64;
use leasehold_sketch::sampler::{KeySampler, divide_randomly};
use leasehold_sketch::statistics::KeySnapshot;

/// Measures the load of a node's groups: the cost of all requests, and the keys of a sample.
#[derive(Debug)]
pub struct LoadMeter {
    node: Incarnation,
    sample_every: u64,
    random: SplitMix64,
    sequence: u64,
    costs: GroupMap<u64>,
    keys: KeySampler,
}

impl LoadMeter {
    /// Creates the meter of a node. It samples the key of a request with the probability `cost /
    /// sample_every`. Most sampled keys then have the weight 1, for which the sketches are several
    /// times as fast as for larger weights.
    pub fn new(node: Incarnation, sample_every: u64) -> Self {
        let (first, second) = node.id.halves();
        Self {
            node,
            sample_every: sample_every.max(1),
            random: SplitMix64::new(first ^ second),
            sequence: 0,
            costs: GroupMap::new(),
            keys: KeySampler::default(),
        }
    }

    /// Records a request. Calls `key` only if the key is sampled.
    pub fn record<K: AsRef<[u8]>>(&mut self, group: GroupId, cost: u64, key: impl FnOnce() -> K) {
        let sum = self.costs.get_or_default(group);
        *sum = sum.saturating_add(cost);
        let weight = divide_randomly(cost, self.sample_every, &mut self.random);
        if weight > 0 {
            self.keys
                .add(group.into(), key().as_ref(), weight, &mut self.random);
        }
    }

    /// Returns the measurements of the window with this number, and begins the next window.
    pub fn close_window(&mut self, window: u64) -> KeySnapshot {
        self.sequence += 1;
        let costs = std::mem::take(&mut self.costs);
        KeySnapshot {
            load: LoadReport {
                node: self.node.clone(),
                window,
                sequence: self.sequence,
                costs: costs.iter().map(|(group, cost)| (*group, *cost)).collect(),
            },
            keys: std::mem::take(&mut self.keys).finish(),
        }
    }
}
