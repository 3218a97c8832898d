//! Helpers that edit leases and write delta frames.

use std::collections::BTreeMap;

use leasehold_format::codec::DeltaLog;
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupId, GroupKind, Incarnation, NodeId};
use leasehold_format::model::lease::Lease;
use leasehold_format::model::random::SplitMix64;

pub(super) type Changes = BTreeMap<GroupId, Option<Lease>>;

pub(super) fn ts(physical: u64) -> HybridTimestamp {
    HybridTimestamp::new(physical, 0).unwrap()
}

pub(super) fn table(object: i32, partition: i64) -> GroupId {
    GroupId::new(GroupKind::Table, object, partition).unwrap()
}

pub(super) fn incarnation(number: u64, restarts: u64) -> Incarnation {
    Incarnation {
        name: format!("node{number}").into(),
        id: NodeId::from_halves(number, restarts),
    }
}

/// Applies an edit. Returns the next log and its delta frame.
pub(super) fn advance(
    delta_log: &DeltaLog,
    common: HybridTimestamp,
    changes: &Changes,
) -> (DeltaLog, Vec<u8>) {
    let mut next = delta_log.batch().clone();
    next.set_common_expiration(common);
    next.apply(changes);
    let groups: Vec<GroupId> = changes.keys().copied().collect();
    delta_log.make_delta(next, &groups).unwrap()
}

/// The incarnations of a batch.
pub(super) fn nodes(batch: &LeaseBatch) -> Vec<Incarnation> {
    let dictionary = batch.dictionary();
    let node = |index| {
        let (id, name) = dictionary.node(index);
        let name = name.clone();
        Incarnation { name, id }
    };
    (0..dictionary.nodes().len() as u32).map(node).collect()
}

/// A new lease of a random node, not yet accepted. It starts within 50 ms after `now`.
pub(super) fn grant(
    random: &mut SplitMix64,
    group: GroupId,
    nodes: &[Incarnation],
    now: u64,
) -> Lease {
    let start = now + random.below(50);
    let holder = &nodes[random.below(nodes.len() as u64) as usize];
    Lease {
        accepted: false,
        ..Lease::new(group, holder, ts(start), ts(start + 120_000))
    }
}

/// Distinct random groups of a batch.
pub(super) fn random_groups(
    random: &mut SplitMix64,
    batch: &LeaseBatch,
    count: usize,
) -> Vec<GroupId> {
    let mut groups: Vec<GroupId> = batch.rows().iter().map(|row| row.group()).collect();
    for chosen in 0..count {
        let left = (groups.len() - chosen) as u64;
        groups.swap(chosen, chosen + random.below(left) as usize);
    }
    groups.truncate(count);
    groups
}
