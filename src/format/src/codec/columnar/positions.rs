//! [`Positions`]: which items of a list have a property, such as the leases with an own expiration.

use std::ops::Range;

use crate::codec::columnar::column::{self, Column};
use crate::codec::columnar::series::Series;
use crate::codec::format::DecodeError;
use crate::codec::reader::{self, Reader};

/// Appends ascending positions.
pub(crate) fn write(positions: &[u32], out: &mut Vec<u8>) {
    let mut next = 0;
    let gaps = positions.iter().map(|position| {
        let gap = position - next;
        next = position + 1;
        u64::from(gap)
    });
    reader::put(out, positions.len() as i64);
    column::write(&gaps.collect::<Vec<_>>(), out);
}

/// Appends the positions of the first `count` items.
pub(crate) fn write_first(count: usize, out: &mut Vec<u8>) {
    reader::put(out, count as i64);
    if count > 0 {
        column::write_constant(0, out);
    }
}

/// Encoded positions: their number, and a column with the number of items between each and the
/// previous one.
#[derive(Clone, Debug)]
pub(crate) struct Positions<'a> {
    gaps: Column<'a>,
    /// Number of items of the list.
    item_count: usize,
}

impl<'a> Positions<'a> {
    /// Locates the positions in a list of `item_count` items, and moves the reader behind them. For
    /// an empty list they take no bytes.
    pub(crate) fn find(
        reader: &mut Reader<'a>,
        field: &'static str,
        item_count: usize,
    ) -> Result<Self, DecodeError> {
        let count = match item_count {
            0 => 0,
            _ => reader.ranged(field, 0..=item_count as i64)? as usize,
        };
        let gaps = Column::find(reader, field, count, 1)?;
        Ok(Self { gaps, item_count })
    }

    /// Number of positions.
    pub(crate) fn len(&self) -> usize {
        self.gaps.len()
    }

    /// Whether each item of the list is selected.
    pub(crate) fn are_all(&self) -> bool {
        self.len() == self.item_count && self.gaps.constant() == Some(0)
    }

    /// Decodes the positions in a range of items. Returns how many positions are before the range,
    /// and those in it, relative to its start.
    pub(crate) fn read(
        &self,
        items: Range<usize>,
    ) -> Result<(usize, impl ExactSizeIterator<Item = usize>), DecodeError> {
        // The column has the number of skipped items before each position. In the running sum,
        // entry i + 1 is therefore the i-th position plus 1.
        let ends = Series::prefix_sums(0, &self.gaps, 0..self.len() + 1, |gap| gap + 1)?;
        if !ends.is_ascending() || ends.get(self.len()) > self.item_count as u64 {
            let what = format!("a position after the last of {} items", self.item_count);
            return Err(self.gaps.error(&what));
        }
        let count_before = |item: usize| ends.count_below(item as u64 + 1) - 1;
        let indexes = count_before(items.start)..count_before(items.end);
        let before = indexes.start;
        Ok((
            before,
            indexes.map(move |index| ends.get(index + 1) as usize - 1 - items.start),
        ))
    }
}
