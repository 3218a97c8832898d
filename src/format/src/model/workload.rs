//! Reproducible batches and renewals for tests and measurements: the same on all machines and in
//! all releases.

use std::collections::BTreeMap;
use std::fmt;

use crate::model::batch::LeaseBatch;
use crate::model::dictionary::DictionaryBuilder;
use crate::model::hlc::HybridTimestamp;
use crate::model::ids::{GroupId, GroupKind, Incarnation, NodeId};
use crate::model::lease::{Lease, LeaseRef};
use crate::model::random::SplitMix64;
use crate::model::row::Row;

/// A named batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Workload {
    /// 25,000 leases at most 5 s old, half of them with a candidate. Apache Ignite's ticket
    /// IGNITE-23496 gives the size of a batch in two formats, but not its leases. This batch is
    /// constructed to have the same two sizes.
    Reference,
    /// 25,000 leases at most ten days old, all accepted and on the common expiration.
    Steady,
    /// Like `Steady`, with recent grants, own expirations, denials and logical parts of starts.
    Churn,
    /// Like `Steady`, an hour after one of three nodes failed.
    Failover,
    /// Like `Steady`, with one million leases on 100 nodes.
    Large,
}

impl Workload {
    /// All workloads.
    pub const ALL: [Self; 5] = [
        Self::Reference,
        Self::Steady,
        Self::Churn,
        Self::Failover,
        Self::Large,
    ];

    /// The name of the workload on the command line and in reports.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Reference => "reference",
            Self::Steady => "steady",
            Self::Churn => "churn",
            Self::Failover => "failover",
            Self::Large => "large",
        }
    }

    /// Generates the batch.
    pub fn generate(self) -> LeaseBatch {
        self.config().generate()
    }

    /// Generates the batch with another number of tables. Each has 25 partitions.
    pub fn with_tables(self, tables: u32) -> LeaseBatch {
        let mut config = self.config();
        config.tables = tables;
        config.generate()
    }

    /// The parameters that generate the batch.
    pub const fn config(self) -> WorkloadConfig {
        match self {
            Self::Reference => WorkloadConfig {
                is_like_reference: true,
                age: LEASE_INTERVAL,
                start_spread: LEASE_INTERVAL,
                ..WorkloadConfig::new(FITTED_SEED)
            },
            Self::Steady => WorkloadConfig::new(43),
            Self::Churn => WorkloadConfig {
                churn: Some(50),
                ..WorkloadConfig::new(44)
            },
            Self::Failover => WorkloadConfig {
                failover: true,
                ..WorkloadConfig::new(46)
            },
            Self::Large => WorkloadConfig {
                tables: 40_000,
                nodes: 100,
                ..WorkloadConfig::new(45)
            },
        }
    }
}

impl fmt::Display for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// We searched for this seed, and chose the names, ages and candidates of [`Workload::Reference`],
/// so that the batch has exactly the two sizes in IGNITE-23496. The equal sizes are therefore no
/// evidence that our formats are Ignite's. That evidence is in the test vectors, which Ignite's
/// code wrote.
const FITTED_SEED: u64 = 35_750;

/// The times at which [`Workload::Reference`] and the other batches are taken, milliseconds
/// since 1970.
const REFERENCE_NOW: u64 = 1_729_500_000_000;
const NOW: u64 = 1_774_000_000_000;

const LEASE_INTERVAL: u64 = 5_000;
const MINUTE: u64 = 60_000;
const HOUR: u64 = 60 * MINUTE;
const DEFAULT_AGE: u64 = 240 * HOUR;

/// Parameters of a generated batch.
#[derive(Clone, Debug)]
pub struct WorkloadConfig {
    /// Seed of the random numbers.
    pub seed: u64,
    /// Number of tables.
    pub tables: u32,
    /// Partitions of each table.
    pub partitions: u32,
    /// Number of nodes.
    pub nodes: u32,
    /// Whether the batch has the node names and the candidates of [`Workload::Reference`]. All its
    /// tables then have the same age. Otherwise they were created at random times.
    pub is_like_reference: bool,
    /// Age of the oldest leases, milliseconds.
    pub age: u64,
    /// The leases of a table start within this time, milliseconds. With 1 they start together.
    /// If it is not less than `age`, each lease has a random age of its own.
    pub start_spread: u64,
    /// How many leases in a thousand are irregular: new, not accepted, denied, with an own
    /// expiration, or with a logical part in their start.
    pub churn: Option<u64>,
    /// Whether node1 failed an hour ago.
    pub failover: bool,
}

impl WorkloadConfig {
    /// 1,000 tables of 25 partitions on three nodes, at most ten days old.
    pub const fn new(seed: u64) -> Self {
        Self {
            seed,
            tables: 1000,
            partitions: 25,
            nodes: 3,
            is_like_reference: false,
            age: DEFAULT_AGE,
            start_spread: 50,
            churn: None,
            failover: false,
        }
    }

    /// Generates the batch.
    pub fn generate(&self) -> LeaseBatch {
        let now = if self.is_like_reference {
            REFERENCE_NOW
        } else {
            NOW
        };
        let mut random = SplitMix64::new(self.seed);
        let common = timestamp(now + LEASE_INTERVAL, 0);
        let nodes: Vec<_> = (1..=self.nodes)
            .map(|number| self.node(number, &mut random))
            .collect();
        let node_count = u64::from(self.nodes);
        // The newest tables are a minute old, or less in a younger cluster.
        let min_age = MINUTE * self.age.min(DEFAULT_AGE) / DEFAULT_AGE;
        let mut dictionary = DictionaryBuilder::default();
        let mut rows = Vec::new();
        for table in 1..=self.tables {
            let created = (!self.is_like_reference).then(|| {
                if self.start_spread < self.age {
                    now - min_age - random.below(self.age)
                } else {
                    now - self.age
                }
            });
            for partition in 0..self.partitions {
                let Grant {
                    mut holder,
                    mut start,
                    mut candidate,
                } = match created {
                    Some(created) => Grant {
                        holder: random.below(node_count),
                        start: now.min(created + random.below(self.start_spread)),
                        candidate: None,
                    },
                    None => self.reference_grant(&mut random),
                };
                let is_before_failure = created.is_some() && start < now - HOUR;
                let mut start_logical = 0;
                let mut expiration = common;
                let mut accepted = true;
                if let Some(churn) = self.churn {
                    let draw =
                        |random: &mut SplitMix64, share| random.below(1000) < share * churn / 50;
                    if draw(&mut random, 20) {
                        start = start.max(now - random.below(MINUTE));
                    }
                    if draw(&mut random, 10) {
                        expiration = timestamp(now.max(start) + 1 + random.below(4999), 0);
                    }
                    if draw(&mut random, 5) {
                        candidate = Some(random.below(node_count));
                    }
                    accepted = !draw(&mut random, 5);
                    if draw(&mut random, 10) {
                        start_logical = 1 + random.below(16) as u16;
                    }
                }
                if self.failover && node_count > 1 && holder == 0 && is_before_failure {
                    holder = 1 + random.below(node_count - 1);
                    start = now - HOUR + random.below(500);
                }
                let group = group(table, partition);
                let start = timestamp(start, start_logical);
                let lease = Lease {
                    accepted,
                    prolongable: candidate.is_none(),
                    proposed_candidate: candidate.map(|node| nodes[node as usize].name.clone()),
                    ..Lease::new(group, &nodes[holder as usize], start, expiration)
                };
                rows.push(Row::of(LeaseRef::from(&lease), common, &mut dictionary));
            }
        }
        LeaseBatch::from_checked(common, dictionary.finish(), rows)
    }

    /// The node with this number, which counts from 1.
    fn node(&self, number: u32, random: &mut SplitMix64) -> Incarnation {
        if self.is_like_reference {
            let high = u64::from(number).wrapping_mul(0x1111_1111_1111_1111);
            Incarnation {
                name: format!("metanode-{number:02}").into(),
                id: NodeId::from_halves(high, 0xA0A0_A0A0_A0A0_A0A0 + u64::from(number)),
            }
        } else {
            Incarnation {
                name: format!("node{number}").into(),
                id: NodeId::from_halves(random.next(), random.next()),
            }
        }
    }

    /// Draws a lease of [`Workload::Reference`].
    fn reference_grant(&self, random: &mut SplitMix64) -> Grant {
        let holder = random.next() % u64::from(self.nodes);
        let has_candidate = random.next() & 1 == 1;
        let candidate = random.next() % u64::from(self.nodes);
        // The fitted batch counts the age of a lease up to its expiration, so its leases start
        // within the last lease interval.
        let first_start = if self.age > LEASE_INTERVAL {
            REFERENCE_NOW - self.age
        } else {
            REFERENCE_NOW
        };
        let spread = self.start_spread.min(self.age).max(1);
        Grant {
            holder,
            start: first_start + spread - 1 - random.next() % spread,
            candidate: has_candidate.then_some(candidate),
        }
    }
}

/// A generated lease before churn and failover change it. Nodes are indexes, and the start is in
/// milliseconds.
struct Grant {
    holder: u64,
    start: u64,
    candidate: Option<u64>,
}

fn group(table: u32, partition: u32) -> GroupId {
    GroupId::first_of(GroupKind::Table, table as i32).with_partition(partition)
}

/// The timestamp of a generated time, which is always in range.
pub(crate) fn timestamp(physical: u64, logical: u16) -> HybridTimestamp {
    HybridTimestamp::new(physical, logical).unwrap_or(HybridTimestamp::MIN)
}

/// Interval between two generated renewals, in milliseconds.
pub const RENEWAL_INTERVAL_MS: u64 = 2_500;

/// Maximum age of a lease at the renewal that grants it, in milliseconds.
const MAX_GRANT_AGE_MS: u64 = 50;

/// An endless sequence of renewals. Each moves the common expiration by [`RENEWAL_INTERVAL_MS`] and
/// replaces some random leases by new ones, which are accepted already.
#[derive(Clone, Debug)]
pub struct RenewalGenerator {
    random: SplitMix64,
    batch: LeaseBatch,
    changes_per_renewal: usize,
}

/// A renewal.
#[derive(Clone, Debug)]
pub struct GeneratedRenewal {
    /// The leases after the renewal.
    pub batch: LeaseBatch,
    /// The groups whose row has changed, ascending.
    pub changed: Vec<GroupId>,
}

impl RenewalGenerator {
    /// Starts from a batch. Each renewal replaces `changes` leases, or all if there are fewer.
    pub fn new(seed: u64, batch: LeaseBatch, changes: usize) -> Self {
        Self {
            random: SplitMix64::new(seed),
            changes_per_renewal: changes.min(batch.len()),
            batch,
        }
    }

    fn draw_grants(&mut self) -> BTreeMap<GroupId, Option<Lease>> {
        let mut granted = BTreeMap::new();
        let dictionary = self.batch.dictionary();
        let nodes = dictionary.nodes().len() as u64;
        let expiration = self.batch.common_expiration();
        let now = expiration
            .physical()
            .saturating_sub(2 * RENEWAL_INTERVAL_MS);
        while granted.len() < self.changes_per_renewal {
            let position = self.random.below(self.batch.len() as u64) as usize;
            let row = self.batch.rows().get(position);
            let Some(row) = row.filter(|row| !granted.contains_key(&row.group())) else {
                continue;
            };
            let (id, name) = dictionary.node(self.random.below(nodes) as u32);
            let name = name.clone();
            let start = now.saturating_sub(self.random.below(MAX_GRANT_AGE_MS));
            let start = row.start().max(timestamp(start, 0));
            let lease = Lease::new(row.group(), &Incarnation { name, id }, start, expiration);
            granted.insert(row.group(), Some(lease));
        }
        granted
    }
}

impl Iterator for RenewalGenerator {
    type Item = GeneratedRenewal;

    fn next(&mut self) -> Option<GeneratedRenewal> {
        let common = self.batch.common_expiration();
        let common = common.plus_millis(RENEWAL_INTERVAL_MS);
        self.batch.set_common_expiration(common);
        let mut changes = self.draw_grants();
        // Rows whose own expiration is now the common one must be rewritten; see
        // `set_common_expiration`.
        for row in self.batch.rows() {
            if row.own_expiration() == Some(common) {
                let unchanged = || Some(self.batch.lease(row));
                changes.entry(row.group()).or_insert_with(unchanged);
            }
        }
        self.batch.apply(&changes);
        Some(GeneratedRenewal {
            batch: self.batch.clone(),
            changed: changes.into_keys().collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::{self, Format};

    #[test]
    fn saving_of_reference_does_not_depend_on_the_fitted_seed() {
        for seed in 1..=20 {
            let mut config = Workload::Reference.config();
            config.seed = seed;
            let batch = config.generate();
            let compact = codec::encode(Format::Compact, &batch).unwrap().len();
            let saving = codec::naive_size(&batch) as f64 / compact as f64;
            assert_eq!(saving.round(), 37.0, "seed {seed}");
        }
    }

    #[test]
    fn reference_has_the_counts_that_it_was_fitted_to() {
        let batch = Workload::Reference.generate();
        assert_eq!(batch.len(), 25_000);
        let candidates = batch.rows().iter().filter(|row| row.candidate().is_some());
        assert_eq!(candidates.count(), 12_514);
        let common = batch.common_expiration().physical();
        let durations = batch.rows().iter().map(|row| common - row.physical_start());
        assert_eq!(durations.filter(|duration| *duration <= 126).count(), 600);
    }
}
