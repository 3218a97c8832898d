//! Simulated clients. They draw the requests that the leaseholders serve, so that the nodes have a
//! load and key statistics to report. As in a real database, some tables and keys get far more
//! requests than others.
//!
//! Requests don't change leases, unless the scenario balances leases by load.

use std::time::Duration;

use leasehold_format::model::ids::{GroupId, ObjectId};
use leasehold_format::model::lease::{Request, window_at};
use leasehold_format::model::random::SplitMix64;
use leasehold_format::model::time::ClusterTime;
use leasehold_metadata::catalog::tables::Tables;
use leasehold_scenario::{Load, Operation};
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};
use rand_distr::{Distribution, Zipf};

use crate::cluster::context::Context;
use crate::cluster::event::Event;

/// The simulated clients send their requests in rounds. This is the time between two rounds.
const REQUEST_INTERVAL: Duration = Duration::from_millis(100);

/// The load that a simulated read adds to its partition. The unit is arbitrary.
pub const READ_COST: u64 = 1;

/// The load that a simulated write adds to its partition, in the same unit as [`READ_COST`].
pub const WRITE_COST: u64 = 4;

/// On average, one in this many requests is a write.
const REQUESTS_PER_WRITE: u32 = 5;

/// Draws the requests of all clients together, at the rate that the scenario sets.
#[derive(Debug)]
pub(crate) struct Clients {
    /// The clients have a random generator of their own. Changing the rate of requests therefore
    /// changes no other random choice of the simulation, such as a network delay.
    rng: ChaCha8Rng,
    /// The number of requests that were due by the time of the last round: the scenario's rate of
    /// requests, times the time since the start.
    due_requests: u64,
    /// Number of requests that no node served.
    pub unserved: u64,
    /// Nodes add up their load in periods of fixed length, called windows, and report it at the
    /// end of each. This is the sequence number of the current window.
    window: u64,
    hotspots: Vec<Hotspot>,
}

/// Groups that get a percentage of all requests for a while.
#[derive(Debug)]
struct Hotspot {
    groups: Vec<GroupId>,
    percent: u32,
    until: ClusterTime,
}

impl Clients {
    pub(crate) fn new(seed: u64, started_at: ClusterTime, salt: u64) -> Self {
        Self {
            rng: ChaCha8Rng::seed_from_u64(!seed ^ salt.rotate_left(32)),
            due_requests: 0,
            unserved: 0,
            window: window_at(started_at),
            hotspots: Vec::new(),
        }
    }

    /// Schedules the next round of requests, if the scenario has clients.
    pub(crate) fn schedule_requests(&self, ctx: &mut Context) {
        if ctx.scenario.load.requests > 0 {
            ctx.schedule(ctx.now + REQUEST_INTERVAL, Event::ClientRequests);
        }
    }

    /// Nodes add up their load in periods of fixed length, called windows. If a new window has
    /// begun since the last call, returns the sequence number of the window that has ended.
    pub(crate) fn close_window(&mut self, now: ClusterTime) -> Option<u64> {
        let window = window_at(now);
        let previous = std::mem::replace(&mut self.window, window);
        (previous != window).then_some(previous)
    }

    /// Draws the requests that have become due since the last call.
    pub(crate) fn draw_requests(&mut self, ctx: &Context, objects: &Tables) -> Vec<Request> {
        self.hotspots.retain(|hotspot| hotspot.until > ctx.now);
        let load = &ctx.scenario.load;
        let elapsed = ctx.now - ctx.started_at;
        let due = (elapsed.as_micros() * u128::from(load.requests) / 1_000_000) as u64;
        // If a long time has passed since the last call, for example because `leasehold run` was
        // suspended, a huge number of requests is due. To avoid drawing them all, only the requests
        // of the last second are drawn. See the test `only_the_last_second_is_due_after_a_gap`.
        let last_second = due.saturating_sub(load.requests.into());
        let first = self.due_requests.max(last_second);
        self.due_requests = due;
        let tables: Vec<_> = objects
            .iter()
            .map(|((kind, id), partitions)| (ObjectId { kind, id }, partitions))
            .collect();
        (first..due)
            .filter_map(|_| self.draw(load, &tables))
            .collect()
    }

    /// Draws the group, the key and the cost of one request. `tables` lists all tables and
    /// distribution zones, each with its number of partitions. Returns `None` if there is no table,
    /// or if the request is for a hotspot whose table was dropped.
    fn draw(&mut self, load: &Load, tables: &[(ObjectId, u32)]) -> Option<Request> {
        let rng = &mut self.rng;
        let cost = match rng.random_range(0..REQUESTS_PER_WRITE) {
            0 => WRITE_COST,
            _ => READ_COST,
        };
        let mut drawn = rng.random_range(0..100);
        for hotspot in &self.hotspots {
            if drawn < hotspot.percent {
                let index = rng.random_range(0..hotspot.groups.len().max(1));
                let group = *hotspot.groups.get(index)?;
                let object = ObjectId::from(group);
                let at = tables.binary_search_by_key(&object, |(table, _)| *table);
                let (_, partitions) = tables.get(at.ok()?)?;
                let (first, end) = key_range(load.keys, *partitions, group.partition());
                let key = first + rng.random_range(0..(end - first).max(1));
                let key = key_text(key);
                return Some(Request { group, key, cost });
            }
            drawn -= hotspot.percent;
        }
        let table = sample_zipf(rng, tables.len() as u64, load.skew, 0)?;
        let (object, partitions) = tables.get(table as usize)?;
        let group = object.first_group();
        let key = sample_zipf(rng, load.keys, load.skew, group.packed())?;
        let partition = u128::from(key) * u128::from(*partitions) / u128::from(load.keys);
        Some(Request {
            group: group.with_partition(partition as u32),
            key: key_text(key),
            cost,
        })
    }

    /// Starts a `hotspot` operation: for its duration, a percentage of all requests goes to a few
    /// groups of one node. `held` lists all groups of that node, and the busy groups are picked
    /// from that list at equal distances.
    pub(crate) fn add_hotspot(
        &mut self,
        now: ClusterTime,
        held: &[GroupId],
        operation: &Operation,
    ) {
        let count = (operation.count() as usize).min(held.len());
        if count > 0 {
            self.hotspots.push(Hotspot {
                groups: (0..count)
                    .map(|index| held[index * held.len() / count])
                    .collect(),
                percent: operation.percent(),
                until: now + operation.duration(),
            });
        }
    }
}

/// Formats the number of a key with leading zeros, so that keys sort in the order of their numbers.
fn key_text(number: u64) -> Vec<u8> {
    format!("user{number:012}").into_bytes()
}

/// Draws a number below `count` with a Zipf distribution, in which a few numbers are far more
/// frequent than the rest. `seed` decides which numbers these are. `skew` is the exponent of the
/// distribution, and has nothing to do with clocks.
fn sample_zipf(rng: &mut ChaCha8Rng, count: u64, skew: f64, seed: u64) -> Option<u64> {
    let rank = Zipf::new(count as f64, skew).ok()?.sample(rng) as u64;
    Some(permute_rank(rank, count, seed))
}

/// Maps a rank of popularity to a number below `count`, so that the popular keys or tables are
/// spread out instead of being neighbours. The step between two ranks is a prime that is larger
/// than any `count`, so no two ranks get the same number.
fn permute_rank(rank: u64, count: u64, seed: u64) -> u64 {
    const STEP: u128 = 0x9E37_79B1_85EB_CA87;
    let first = SplitMix64::new(seed).below(count);
    ((u128::from(rank) * STEP + u128::from(first)) % u128::from(count)) as u64
}

/// Splits the key numbers below `keys` evenly among the partitions of a table. Returns the first
/// number of `partition`, and the number after its last one.
fn key_range(keys: u64, partitions: u32, partition: u32) -> (u64, u64) {
    let bound = |partition: u64| {
        let bound = u128::from(partition) * u128::from(keys);
        bound.div_ceil(u128::from(partitions.max(1))) as u64
    };
    (bound(partition.into()), bound(u64::from(partition) + 1))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use leasehold_format::model::ids::GroupKind;
    use leasehold_scenario::Scenario;

    use super::*;

    #[test]
    fn ranks_map_to_distinct_numbers() {
        for count in [1, 2, 20, 25, 1_000, 65_536, 100_003] {
            let numbers: BTreeSet<_> = (1..=count)
                .map(|rank| permute_rank(rank, count, 7))
                .collect();
            assert_eq!(numbers.len() as u64, count);
            assert!(numbers.last() < Some(&count));
        }
    }

    #[test]
    fn only_the_last_second_is_due_after_a_gap() {
        let text = "[cluster]\ntables = 1\n[load]\nrequests = 1000";
        let start = ClusterTime::from_millis(1_774_000_000_000);
        let mut ctx = Context::new(Scenario::parse(text).unwrap(), start, start.micros());
        let mut objects = Tables::default();
        objects.set(&[((GroupKind::Table, 1), 25)].into());
        let mut clients = Clients::new(1, start, start.micros());
        ctx.now += Duration::from_secs(3_600);
        assert_eq!(clients.draw_requests(&ctx, &objects).len(), 1_000);
        ctx.now += REQUEST_INTERVAL;
        assert_eq!(clients.draw_requests(&ctx, &objects).len(), 100);
    }

    #[test]
    fn key_ranges_match_the_partition_of_each_key() {
        for (keys, partitions) in [(1_000_000, 25), (10, 3), (7, 7), (3, 25)] {
            let mut next = 0;
            for partition in 0..partitions {
                let (first, end) = key_range(keys, partitions, partition);
                assert_eq!(first, next);
                for key in (first..end).take(1).chain((first..end).last()) {
                    assert_eq!(key * u64::from(partitions) / keys, u64::from(partition));
                }
                next = end;
            }
            assert_eq!(next, keys);
        }
    }
}
