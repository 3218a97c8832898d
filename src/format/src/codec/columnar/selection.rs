//! Finds the items of a list that have a property.

/// Adds the positions of the items that are `selected` to a list. `first` is the position of the
/// first item.
#[inline]
pub(crate) fn select<T>(
    items: &[T],
    mut first: u32,
    selected: impl Fn(&T) -> bool,
    positions: &mut Vec<u32>,
) {
    for chunk in items.chunks(u64::BITS as usize) {
        // The matches are first collected in a bit mask, which avoids a branch for each item that
        // the CPU would often mispredict.
        let mut bits = chunk
            .iter()
            .rfold(0, |bits, item| bits << 1 | u64::from(selected(item)));
        while bits != 0 {
            positions.push(first + bits.trailing_zeros());
            bits &= bits - 1;
        }
        first += u64::BITS;
    }
}
