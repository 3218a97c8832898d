//! The size has no jumps where the writer changes its layout: over holders, ages and table sizes,
//! it stays near the number of random bits in the batch.

use leasehold_format::codec::{self, Format};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupId, GroupKind, Incarnation, NodeId};
use leasehold_format::model::lease::Lease;
use leasehold_format::model::random::SplitMix64;
use leasehold_format::model::shape::{Shape, Starts};

const LEASES: u64 = 12_000;
const NOW: u64 = 1_774_000_000_000;
const EVENTS: u64 = 200;

/// When the leases were granted.
#[derive(Clone, Copy, Debug)]
enum Grants {
    /// Each at its own time.
    Independent,
    /// All leases of a table at the same time.
    ByTable,
    /// All leases of a table at the same time, but a quarter of them were granted again later.
    PartlyMoved,
    /// At one of [`EVENTS`] times.
    ByEvent,
    /// When their holder started.
    ByHolder,
}

/// Generates a batch. Also returns about how many bytes it needs at least: the size of its
/// dictionary, plus the entropy of its random holders and starts.
fn generate(grants: Grants, holders: u64, age: u64, partitions: u64) -> (LeaseBatch, f64) {
    let mut random = SplitMix64::new(1);
    let node = |id| Incarnation {
        name: format!("{id:04}").into(),
        id: NodeId::from_halves(1, id),
    };
    let nodes: Vec<_> = (0..holders).map(node).collect();
    let time = |physical| HybridTimestamp::new(physical, 0).unwrap();
    let age_of = |id: u64| SplitMix64::new(id).below(age);
    let leases = (0..LEASES).map(|index| {
        let (table, holder) = (index / partitions, random.below(holders));
        let age = match grants {
            Grants::Independent => random.below(age),
            Grants::PartlyMoved if random.below(4) == 0 => random.below(age_of(table) + 1),
            Grants::ByTable | Grants::PartlyMoved => age_of(table),
            Grants::ByEvent => age_of(random.below(EVENTS)),
            Grants::ByHolder => age_of(holder),
        };
        let group = GroupId::new(GroupKind::Table, table as i32, (index % partitions) as i64);
        Lease::new(
            group.unwrap(),
            &nodes[holder as usize],
            time(NOW - age),
            time(NOW + 5000),
        )
    });
    let batch = LeaseBatch::from_leases(&leases.collect::<Vec<_>>()).unwrap();
    let nodes = batch.dictionary().nodes().len();
    let bits = |count: u64, choices: u64| count as f64 * (choices as f64).log2();
    let start_bits = match grants {
        Grants::Independent => bits(LEASES, age),
        Grants::ByTable => bits(LEASES / partitions, age),
        Grants::PartlyMoved => bits(LEASES / partitions + LEASES / 4, age) + bits(LEASES, 2),
        Grants::ByEvent => bits(EVENTS, age) + bits(LEASES, EVENTS),
        Grants::ByHolder => bits(holders, age),
    };
    (
        batch,
        23.0 * nodes as f64 + (bits(LEASES, holders) + start_bits) / 8.0,
    )
}

#[test]
fn size_is_near_the_entropy_for_all_holders_ages_and_table_sizes() {
    use Grants::*;
    let mut too_large = Vec::new();
    for grants in [Independent, ByTable, PartlyMoved, ByEvent, ByHolder] {
        for holders in [3, 128, 700, 800, 5000] {
            for age in [8000, 9000, 50_000, 864_000_000] {
                for partitions in [1, 4, 25, 1000] {
                    let case =
                        format!("{grants:?}, {holders} holders, {age} ms, tables of {partitions}");
                    let (batch, entropy) = generate(grants, holders, age, partitions);
                    let bytes = codec::encode(Format::Columnar, &batch).unwrap();
                    assert!(codec::decode(&bytes).unwrap().batch == batch, "{case}");
                    let ratio = bytes.len() as f64 / entropy;
                    if ratio > 1.25 {
                        too_large.push(format!("{case}: {ratio:.2}"));
                    }
                }
            }
        }
    }
    assert!(
        too_large.is_empty(),
        "{} cases: {too_large:#?}",
        too_large.len()
    );
}

/// Somewhere in this range of holder counts, the writer switches to separate columns for the
/// holders. The size must not jump there, once the dictionary and the entropy of the random holders
/// are subtracted.
#[test]
fn size_has_no_jump_with_the_number_of_holders() {
    for (starts, age, moved) in [
        (Starts::Independent, 50_000, 0),
        (Starts::ByTable, 3_600_000, 0),
        (Starts::ByTable, 3_600_000, 20),
    ] {
        let mut previous = None;
        for nodes in [
            20, 24, 25, 60, 120, 190, 200, 300, 500, 700, 1000, 1100, 2100,
        ] {
            let shape = Shape {
                nodes,
                starts,
                age,
                moved,
                ..Shape::PLAIN
            };
            let batch = shape.generate();
            let size = codec::encode(Format::Columnar, &batch).unwrap().len() as f64;
            let rest = size - 26.0 * f64::from(nodes) - 25_000.0 * f64::from(nodes).log2() / 8.0;
            let growth = (rest - previous.unwrap_or(rest)) / size;
            assert!(growth.abs() < 0.03, "{shape:?}: {growth:.3}");
            previous = Some(rest);
        }
    }
}
