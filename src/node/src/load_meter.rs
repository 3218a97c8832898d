//! Measures the load of the requests that a node serves. The driver uses the cost of each group to
//! balance leases by load, and the sampled keys become the key statistics.
//!
//! The load is measured in *windows* of cluster time. `Node` records each request that it serves,
//! and closes a window when its time is over. The *cost* of a request is a number that the caller
//! chooses, which says how much work the request is.

use leasehold_format::model::group_map::GroupMap;
use leasehold_format::model::ids::{GroupId, Incarnation};
use leasehold_format::model::lease::LoadReport;
use leasehold_format::model::random::SplitMix64;
use leasehold_sketch::sampler::{KeySampler, divide_randomly};
use leasehold_sketch::statistics::KeySnapshot;

/// Measures the load of a node. It adds up the costs of all requests to each group, and records the
/// keys of a random sample of the requests for the key statistics.
#[derive(Debug)]
pub struct LoadMeter {
    node: Incarnation,
    sample_every: u64,
    random: SplitMix64,
    /// How often [`close_window`](Self::close_window) was called. Each load report has this count
    /// as its sequence number.
    sequence: u64,
    costs: GroupMap<u64>,
    keys: KeySampler,
}

impl LoadMeter {
    /// Creates the meter of a node.
    ///
    /// The meter samples the key of a request with the probability `cost / sample_every`, instead
    /// of recording each key with its cost as the weight. Most sampled keys then have the weight 1,
    /// which the sketches add several times as fast as a larger weight.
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

    /// Adds the cost of a request to its group, and perhaps samples its key. `key` is called only
    /// for a sampled request, so the others need not compute their key.
    pub fn record<K: AsRef<[u8]>>(&mut self, group: GroupId, cost: u64, key: impl FnOnce() -> K) {
        let sum = self.costs.get_or_default(group);
        *sum = sum.saturating_add(cost);
        let weight = divide_randomly(cost, self.sample_every, &mut self.random);
        if weight > 0 {
            self.keys
                .add(group.into(), key().as_ref(), weight, &mut self.random);
        }
    }

    /// Returns the costs and keys that were recorded since the last call, and starts again from
    /// zero. `window` is the number of the period of cluster time in which they were recorded.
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
