//! Asks the nodes under which leases they serve, and checks the answers.
//!
//! An answer is compared only with those that had arrived before its request was sent, so a slow
//! test reports no false violation. If A serves, then B, and then A again under the same lease, one
//! of these answers has a token that is too low, or the token of another holder.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use leasehold_embed::statistics::ServedLeases;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::GroupId;
use leasehold_format::model::lease::Lease;

use crate::cluster::{Cluster, Kind, PARTITIONS, get};

/// Pause between two requests to a node. Unserved times include it.
const POLL_INTERVAL: Duration = Duration::from_millis(40);

/// One thread for each node, so that a stopped node hides no answers of the others. They end when
/// this is dropped.
pub struct Observer(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// For each partition the lease with the highest token, and when a node last served under it.
    served: BTreeMap<GroupId, (Lease, Instant)>,
    /// Number of leases in the last answer of each node.
    counts: [usize; 4],
    longest_gap: Duration,
    violation: Option<String>,
}

impl Observer {
    pub fn start(cluster: &Cluster) -> Self {
        let state = Arc::new(Mutex::new(State::default()));
        for node in 0..4 {
            let (state, address) = (Arc::downgrade(&state), cluster.address((Kind::Node, node)));
            thread::spawn(move || {
                while let Some(state) = state.upgrade() {
                    let before = state.lock().unwrap().served.clone();
                    let answer = get::<ServedLeases>(&address, "/v1/leases");
                    let leases = answer.map(|answer| answer.leases).unwrap_or_default();
                    state.lock().unwrap().record(node, leases, &before);
                    thread::sleep(POLL_INTERVAL);
                }
            });
        }
        Self(state)
    }

    /// Panics if an answer has violated safety.
    fn with_state<T>(&self, read: impl FnOnce(&mut State) -> T) -> T {
        let violation = self.0.lock().unwrap().violation.clone();
        if let Some(violation) = violation {
            panic!("{violation}");
        }
        read(&mut self.0.lock().unwrap())
    }

    pub fn busiest_node(&self) -> usize {
        self.with_state(|state| (0..4).max_by_key(|node| state.counts[*node]).unwrap())
    }

    pub fn latest_expiration(&self) -> Option<HybridTimestamp> {
        self.with_state(|state| {
            state
                .served
                .values()
                .map(|served| served.0.expiration)
                .max()
        })
    }

    /// Whether each partition has been served under a lease with a later expiration.
    pub fn are_all_served_beyond(&self, expiration: Option<HybridTimestamp>) -> bool {
        self.with_state(|state| {
            let expirations = state
                .served
                .values()
                .map(|served| Some(served.0.expiration));
            expirations
                .filter(|served_until| *served_until > expiration)
                .count()
                == PARTITIONS
        })
    }

    /// The longest time between two answers with the same partition, since the last call.
    pub fn take_longest_gap(&self) -> Duration {
        self.with_state(|state| std::mem::take(&mut state.longest_gap))
    }
}

impl State {
    /// `before` is what was served before the request was sent.
    fn record(
        &mut self,
        node: usize,
        leases: Vec<Lease>,
        before: &BTreeMap<GroupId, (Lease, Instant)>,
    ) {
        let now = Instant::now();
        self.counts[node] = leases.len();
        for lease in leases {
            if let Some((earlier, _)) = before.get(&lease.group)
                && lease.start <= earlier.start
                && (lease.start, lease.holder_id) != (earlier.start, earlier.holder_id)
            {
                self.violation.get_or_insert(format!(
                    "two servers, or a token went back: a node served under\n{earlier:?}\nand then one under\n{lease:?}"
                ));
            }
            let known = self.served.entry(lease.group);
            let (highest, served_at) = known.or_insert((lease.clone(), now));
            if lease.start >= highest.start {
                self.longest_gap = self.longest_gap.max(now - *served_at);
                *highest = lease;
                *served_at = now;
            }
        }
    }
}
