//! [`Shape`]: generated batches with the features of real ones, to find where a format is slow or
//! large.

use std::collections::BTreeMap;

use crate::model::batch::LeaseBatch;
use crate::model::hlc::HybridTimestamp;
use crate::model::ids::{GroupId, GroupKind, Incarnation, NodeId};
use crate::model::lease::Lease;
use crate::model::random::SplitMix64;
use crate::model::workload::timestamp;

/// The time of the batch, milliseconds since 1970.
const NOW: u64 = 1_774_000_000_000;
const MINUTE: u64 = 60_000;
const HOUR: u64 = 60 * MINUTE;
const LEASE_INTERVAL: u64 = 5_000;

/// Parameters of a generated batch. Holders are random. Shares are percentages of all leases.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    /// Number of tables.
    pub tables: u32,
    /// Partitions of each table.
    pub partitions: u32,
    /// Number of node names.
    pub nodes: u32,
    /// Number of ids of each node. A node gets a new id when it restarts.
    pub ids_per_node: u32,
    /// The physical parts of the starts.
    pub starts: Starts,
    /// Maximum age of a lease, milliseconds.
    pub age: u64,
    /// Share of leases that were granted again, each at a random time of the last minute.
    pub moved: u64,
    /// The logical parts of the starts.
    pub start_logicals: Logicals,
    /// Share of leases that have a random expiration of their own.
    pub own_expirations: u64,
    /// The logical parts of the own expirations.
    pub expiration_logicals: Logicals,
    /// Share of offers: leases that are a second old and not accepted, and expire in two minutes.
    pub offers: u64,
    /// Share of leases that have a candidate and can't be prolonged.
    pub candidates: u64,
    /// Share of partitions without a lease.
    pub gaps: u64,
}

/// When leases were granted.
#[derive(Clone, Copy, Debug)]
pub enum Starts {
    /// The leases of a table were granted together, when it was created.
    ByTable,
    /// The leases of a node were granted together, when it started.
    ByHolder,
    /// Each at a random time.
    Independent,
    /// In the order of their groups, about this many in a millisecond.
    InOrder(u64),
    /// [`InOrder`](Self::InOrder), but the leases of the first node later than the others.
    AfterRestart(u64),
}

/// How the logical parts of timestamps are generated, going through the leases in the order of
/// their groups.
#[derive(Clone, Copy, Debug)]
pub enum Logicals {
    /// All have this value.
    Constant(u16),
    /// All leases take their value from one counter.
    Counter {
        /// What the counter adds for each lease.
        step: u64,
        /// The counter wraps around after this value.
        max: u16,
    },
    /// One counter that adds a random number from 1 to this one.
    RandomSteps(u64),
    /// A counter for each table.
    PerTable,
    /// A counter for each millisecond, as in a hybrid clock.
    PerMillisecond,
    /// A counter for each holder.
    PerHolder,
    /// Random numbers up to this one.
    Random(u16),
}

impl Shape {
    /// 1,000 tables of 25 partitions on three nodes, at most an hour old, without any other
    /// feature.
    pub const PLAIN: Self = Self {
        tables: 1000,
        partitions: 25,
        nodes: 3,
        ids_per_node: 1,
        starts: Starts::ByTable,
        age: HOUR,
        moved: 0,
        start_logicals: Logicals::Constant(0),
        own_expirations: 0,
        expiration_logicals: Logicals::Constant(0),
        offers: 0,
        candidates: 0,
        gaps: 0,
    };

    /// Like the dumps of Apache Ignite 3 after the restart of a node. Its driver reads the hybrid
    /// clock for each lease.
    pub const IGNITE: Self = Self {
        starts: Starts::AfterRestart(200),
        start_logicals: Logicals::PerMillisecond,
        offers: 1,
        ..Self::PLAIN
    };

    /// Generates the batch: the same on all machines.
    pub fn generate(&self) -> LeaseBatch {
        let mut random = SplitMix64::new(1);
        let holders = self.holders(&mut random);
        let mut start_logicals = LogicalGenerator::new(self.start_logicals);
        let mut expiration_logicals = LogicalGenerator::new(self.expiration_logicals);
        let mut elapsed = 0;
        let mut leases = Vec::new();
        for group in self.groups() {
            if random.below(100) < self.gaps {
                continue;
            }
            let holder = random.below(holders.len() as u64);
            if let Starts::InOrder(rate) | Starts::AfterRestart(rate) = self.starts
                && random.below(rate) == 0
            {
                elapsed += 1;
            }
            let age_of = |seed| SplitMix64::new(seed).below(self.age);
            let mut start = match self.starts {
                Starts::ByTable => NOW - age_of(group.object() as u64),
                Starts::ByHolder => NOW - age_of(holder),
                Starts::Independent => NOW - random.below(self.age),
                Starts::AfterRestart(_) if holder == 0 => NOW - self.age / 4 + elapsed,
                Starts::InOrder(_) | Starts::AfterRestart(_) => NOW - self.age + elapsed,
            };
            if random.below(100) < self.moved {
                start = NOW - random.below(MINUTE.min(self.age));
            }
            let mut expiration = timestamp(NOW + LEASE_INTERVAL, 0);
            if random.below(100) < self.own_expirations {
                let physical = NOW + random.below(LEASE_INTERVAL);
                expiration = expiration_logicals.next(physical, group, holder);
            }
            let is_offer = random.below(100) < self.offers;
            if is_offer {
                start = NOW - 1000 + elapsed;
                expiration = timestamp(start + 2 * MINUTE, 0);
            }
            let start = start_logicals.next(start, group, holder);
            let mut lease = Lease::new(group, &holders[holder as usize], start, expiration);
            lease.accepted = !is_offer;
            if random.below(100) < self.candidates {
                let candidate = random.below(holders.len() as u64);
                lease.proposed_candidate = Some(holders[candidate as usize].name.clone());
                lease.prolongable = false;
            }
            leases.push(lease);
        }
        #[expect(clippy::expect_used, reason = "`groups` yields each group once")]
        LeaseBatch::from_leases(&leases).expect("the groups are distinct")
    }

    fn holders(&self, random: &mut SplitMix64) -> Vec<Incarnation> {
        let holder = |index| Incarnation {
            name: format!("node{}", 1 + index % self.nodes).into(),
            id: NodeId::from_halves(random.next(), random.next()),
        };
        (0..self.nodes * self.ids_per_node).map(holder).collect()
    }

    fn groups(&self) -> impl Iterator<Item = GroupId> {
        (1..=self.tables).flat_map(|table| {
            let first = GroupId::first_of(GroupKind::Table, table as i32);
            (0..self.partitions).map(move |partition| first.with_partition(partition))
        })
    }
}

/// Adds logical parts to physical times.
struct LogicalGenerator {
    logicals: Logicals,
    random: SplitMix64,
    /// The next value of each counter, by its table, millisecond or holder.
    counters: BTreeMap<u64, u64>,
}

impl LogicalGenerator {
    fn new(logicals: Logicals) -> Self {
        Self {
            logicals,
            random: SplitMix64::new(2),
            counters: BTreeMap::new(),
        }
    }

    fn next(&mut self, physical: u64, group: GroupId, holder: u64) -> HybridTimestamp {
        let logical = match self.logicals {
            Logicals::Constant(value) => value.into(),
            Logicals::Counter { step, max } => self.advance(0, step) % (u64::from(max) + 1),
            Logicals::RandomSteps(max) => {
                let step = 1 + self.random.below(max);
                self.advance(0, step)
            }
            Logicals::PerTable => self.advance(group.object() as u64, 1),
            Logicals::PerMillisecond => self.advance(physical, 1),
            Logicals::PerHolder => self.advance(holder, 1),
            Logicals::Random(max) => self.random.below(u64::from(max) + 1),
        };
        timestamp(physical, logical as u16)
    }

    /// Returns the value of a counter, then adds `step` to it.
    fn advance(&mut self, counter: u64, step: u64) -> u64 {
        let next = self.counters.entry(counter).or_default();
        let value = *next;
        *next += step;
        value
    }
}
