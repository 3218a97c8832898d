//! Finds the two ways in which valid bytes of `compact-v1` can be ambiguous: a packed number with
//! several readings, and a batch that is cut off after its tables.

use crate::codec::format::{MAX_PACKED, PACKED_SHIFT};
use crate::model::dictionary::Dictionary;
use crate::model::hlc::{HybridTimestamp, MAX_PHYSICAL};
use crate::model::ids::GroupId;
use crate::model::row::Row;

/// The indexes of each holder and candidate that a writer packs into `number`, for a dictionary of
/// this size. If the pair that Ignite reads is among them, it comes first.
///
/// There is more than one pair only with more than 8 nodes, because the index of the holder then
/// overlaps the bits of the candidate.
pub(super) fn readings(
    number: u32,
    names: usize,
    nodes: usize,
) -> impl Iterator<Item = (u32, u32)> {
    let indexes = 0..names.min(MAX_PACKED) as u32;
    indexes.rev().flat_map(move |candidate| {
        let candidate_bits = candidate << PACKED_SHIFT;
        // The holder has all other bits of the number, and can share any bits with the candidate.
        (0..=candidate)
            .filter(move |shared| shared & !candidate == 0)
            .map(move |shared| number & !candidate_bits | shared << PACKED_SHIFT)
            .filter(move |holder| holder | candidate_bits == number && (*holder as usize) < nodes)
            .map(move |holder| (holder, candidate))
    })
}

/// The groups whose lease has more than one reading, in a batch with packed nodes.
pub(super) fn find_ambiguous(dictionary: &Dictionary, rows: &[Row]) -> Vec<GroupId> {
    let names = dictionary.names().len();
    let nodes = dictionary.nodes().len();
    if nodes <= MAX_PACKED {
        return Vec::new();
    }
    let is_ambiguous = |row: &&Row| {
        row.candidate().is_some_and(|candidate| {
            let number = row.holder() | candidate << PACKED_SHIFT;
            readings(number, names, nodes).nth(1).is_some()
        })
    };
    rows.iter().filter(is_ambiguous).map(Row::group).collect()
}

/// Whether the header or the dictionary was written for more leases than `rows`. A writer lists
/// only the nodes and names of its leases. It also takes both times in the header from them: the
/// `minimum` of their expirations, and the most `common` one.
pub(super) fn lacks_leases(
    minimum: i64,
    common: HybridTimestamp,
    dictionary: &Dictionary,
    rows: &[Row],
) -> bool {
    let nodes = dictionary.nodes();
    let names = dictionary.names().len();
    if rows.is_empty() {
        let is_header_empty = minimum == MAX_PHYSICAL as i64 && common == HybridTimestamp::MIN;
        return names > 0 || !is_header_empty;
    }
    let mut is_node_used = vec![false; nodes.len()];
    let mut is_name_used = vec![false; names];
    let mut is_minimum_used = false;
    let mut is_common_used = false;
    let mut unused = nodes.len() + names + 2;
    // In a whole batch, the first few leases usually use everything, so the loop ends early.
    for row in rows {
        let mut mark = |is_used: &mut bool| {
            if !std::mem::replace(is_used, true) {
                unused -= 1;
            }
        };
        let holder = row.holder() as usize;
        mark(&mut is_node_used[holder]);
        mark(&mut is_name_used[nodes[holder].name as usize]);
        if let Some(candidate) = row.candidate() {
            mark(&mut is_name_used[candidate as usize]);
        }
        let expiration = row.expiration(common);
        if expiration.physical() as i64 == minimum {
            mark(&mut is_minimum_used);
        }
        if expiration == common {
            mark(&mut is_common_used);
        }
        if unused == 0 {
            return false;
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readings_are_the_pairs_that_a_writer_packs_into_the_number() {
        for (names, nodes) in [(0, 0), (1, 20), (2, 9), (3, 5), (8, 8), (8, 9), (5, 70)] {
            for number in 0..128 {
                let mut expected = Vec::new();
                for holder in 0..nodes as u32 {
                    for candidate in 0..names as u32 {
                        if holder | candidate << 3 == number {
                            expected.push((holder, candidate));
                        }
                    }
                }
                let mut found: Vec<_> = readings(number, names, nodes).collect();
                let read_by_ignite = (number % 8, number / 8);
                if expected.contains(&read_by_ignite) {
                    assert_eq!(found[0], read_by_ignite);
                }
                found.sort_unstable();
                assert_eq!(found, expected, "{number}, {names} names, {nodes} nodes");
            }
        }
    }
}
