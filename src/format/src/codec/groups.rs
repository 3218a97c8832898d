//! Columns of group ids in a bit stream, as delta frames and exchange packets contain them.
//!
//! Within a table or zone, a partition takes 1 bit if it follows the previous one, and a few bits
//! otherwise. That is close to the entropy of partitions chosen at random. Columns of
//! [`integers`](crate::codec::integers) would take 5 bits or more.

use crate::codec::bits::{BitReader, BitWriter};
use crate::codec::format::DecodeError;
use crate::codec::reader::invalid;
use crate::model::ids::{GroupId, GroupKind};

const FIELD: &str = "group";

/// Writes the number of groups, at least 1, then the groups in the given order. Ascending groups
/// take the fewest bits.
pub fn write(bits: &mut BitWriter, groups: impl ExactSizeIterator<Item = GroupId>) {
    bits.write_number(groups.len() as u64 - 1);
    let mut previous = GroupId::first_of(GroupKind::Table, 0);
    for group in groups {
        let gap = group
            .partition()
            .checked_sub(previous.partition() + 1)
            .filter(|_| previous.same_object(group));
        match gap {
            Some(0) => bits.write_bit(false),
            Some(gap) => {
                bits.write_bits(0b01, 2);
                bits.write_number(u64::from(gap) - 1);
            }
            None => {
                bits.write_bits(0b11 | u64::from(previous.kind() != group.kind()) << 2, 3);
                bits.write_signed(i64::from(group.object()) - i64::from(previous.object()) - 1);
                bits.write_number(group.partition().into());
            }
        }
        previous = group;
    }
}

/// Reads at most `max` groups.
pub fn read(bits: &mut BitReader<'_>, max: usize) -> Result<Vec<GroupId>, DecodeError> {
    let count = bits.count(max, 1, "group count")?;
    let mut groups = Vec::with_capacity(count);
    let mut previous = GroupId::first_of(GroupKind::Table, 0);
    for _ in 0..count {
        let offset = bits.offset();
        previous = read_group(bits, previous)?
            .ok_or_else(|| invalid(offset, FIELD, "an object or a partition out of range"))?;
        groups.push(previous);
    }
    Ok(groups)
}

/// Returns `None` if the object or the partition is out of range.
fn read_group(bits: &mut BitReader<'_>, previous: GroupId) -> Result<Option<GroupId>, DecodeError> {
    let mut kind = previous.kind();
    let mut object = Some(previous.object());
    let partition = if !bits.bit(FIELD)? {
        u64::from(previous.partition()) + 1
    } else if !bits.bit(FIELD)? {
        bits.number(FIELD)?
            .saturating_add(u64::from(previous.partition()) + 2)
    } else {
        if bits.bit(FIELD)? {
            kind = match kind {
                GroupKind::Table => GroupKind::Zone,
                GroupKind::Zone => GroupKind::Table,
            };
        }
        let step = bits.signed(FIELD)?;
        object = step
            .checked_add(i64::from(previous.object()) + 1)
            .and_then(|object| object.try_into().ok());
        bits.number(FIELD)?
    };
    let partition = i64::try_from(partition).ok();
    Ok(object
        .zip(partition)
        .and_then(|(object, partition)| GroupId::new(kind, object, partition).ok()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Writes and reads groups. Returns their size in bytes.
    fn round_trip(groups: &[GroupId]) -> usize {
        let mut bits = BitWriter::default();
        write(&mut bits, groups.iter().copied());
        let bytes = bits.finish();
        let mut bits = BitReader::at(&bytes, 0);
        assert_eq!(read(&mut bits, groups.len()).unwrap(), groups);
        assert_eq!(bits.finish(), Ok(()));
        bytes.len()
    }

    #[test]
    fn groups_round_trip_in_any_order() {
        let mut groups = Vec::new();
        for kind in [GroupKind::Table, GroupKind::Zone] {
            for object in [i32::MIN, -7, 0, 1, 2, i32::MAX] {
                let last = i64::from(GroupId::MAX_PARTITION);
                for partition in [0, 1, 2, 9, 10, last - 2, last] {
                    groups.push(GroupId::new(kind, object, partition).unwrap());
                }
            }
        }
        for first in 0..groups.len() {
            round_trip(&groups[first..]);
        }
        let descending = groups.iter().rev().flat_map(|group| [*group; 2]);
        round_trip(&descending.collect::<Vec<_>>());
    }

    #[test]
    fn table_of_25_partitions_takes_four_bytes() {
        let groups = (1..=100).flat_map(|table| {
            (0..25).map(move |partition| GroupId::new(GroupKind::Table, table, partition).unwrap())
        });
        assert!(round_trip(&groups.collect::<Vec<_>>()) < 400);
    }
}
