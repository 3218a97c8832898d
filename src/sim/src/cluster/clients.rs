//! Simulated clients. They request keys from leaseholders, some tables and keys more often than
//! others.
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

/// Time between two rounds of requests.
const REQUEST_INTERVAL: Duration = Duration::from_millis(100);

/// Cost of reading a key.
pub const READ_COST: u64 = 1;

/// Cost of writing a key.
pub const WRITE_COST: u64 = 4;

/// One of this many requests is a write.
const REQUESTS_PER_WRITE: u32 = 5;

/// All clients.
#[derive(Debug)]
pub(crate) struct Clients {
    /// A generator of their own, so that clients don't change other draws.
    rng: ChaCha8Rng,
    /// Number of requests that were due so far.
    due_requests: u64,
    /// Number of requests that no node served.
    pub unserved: u64,
    /// Number of the current load window.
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

    /// Starts a new load window if the current one has ended. Returns the number of the ended
    /// window.
    pub(crate) fn close_window(&mut self, now: ClusterTime) -> Option<u64> {
        let window = window_at(now);
        let previous = std::mem::replace(&mut self.window, window);
        (previous != window).then_some(previous)
    }

    /// Draws the requests that are due since the last call. After a gap, for example while the
    /// daemon was suspended, only those of the last second.
    pub(crate) fn draw_requests(&mut self, ctx: &Context, objects: &Tables) -> Vec<Request> {
        self.hotspots.retain(|hotspot| hotspot.until > ctx.now);
        let load = &ctx.scenario.load;
        let elapsed = ctx.now - ctx.started_at;
        let due = (elapsed.as_micros() * u128::from(load.requests) / 1_000_000) as u64;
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

    /// Draws a request. `tables` are all tables and zones, with their number of partitions.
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

    /// Directs a percentage of requests to some of a node's groups for the duration of an
    /// operation.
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

/// The key with a number, as text that sorts like the number.
fn key_text(number: u64) -> Vec<u8> {
    format!("user{number:012}").into_bytes()
}

/// Draws a number below `count` with a Zipf distribution. `seed` decides which numbers are
/// frequent.
fn sample_zipf(rng: &mut ChaCha8Rng, count: u64, skew: f64, seed: u64) -> Option<u64> {
    let rank = Zipf::new(count as f64, skew).ok()?.sample(rng) as u64;
    Some(permute_rank(rank, count, seed))
}

/// Maps ranks one-to-one to numbers below `count`, neighbours far apart. It steps by a prime that
/// is larger than any count.
fn permute_rank(rank: u64, count: u64, seed: u64) -> u64 {
    const STEP: u128 = 0x9E37_79B1_85EB_CA87;
    let first = SplitMix64::new(seed).below(count);
    ((u128::from(rank) * STEP + u128::from(first)) % u128::from(count)) as u64
}

/// Numbers of the keys of a partition: the first, and the one after the last.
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
