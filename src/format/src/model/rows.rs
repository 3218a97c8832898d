//! [`Rows`] stores the leases of a batch, one row for each. They are divided into *chunks* of up to
//! 256 neighbouring rows, which successive batches share. So changing one lease copies one chunk,
//! and comparing two batches skips the chunks that they share.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::{Index, Range};
use std::slice;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};

use crate::model::hlc::HybridTimestamp;
use crate::model::ids::GroupId;
use crate::model::row::Row;

/// Maximum number of rows in a chunk. An edit copies the rows of one chunk, and a reference to each
/// of the others.
const MAX_CHUNK: usize = if cfg!(test) { 8 } else { 256 };

/// An edit joins a chunk with fewer rows to the next one.
const MIN_CHUNK: usize = MAX_CHUNK / 4;

/// The row of one group in an old and in a new batch. `None` if that batch has no lease for the
/// group.
pub type RowPair<'a> = (Option<&'a Row>, Option<&'a Row>);

/// The rows of a [`LeaseBatch`](crate::LeaseBatch), ascending by group.
#[derive(Debug, Default)]
pub struct Rows {
    /// The chunks, ascending by group. Each has at least one row.
    chunks: Vec<Chunk>,
    len: usize,
    /// Whether all chunks are consecutive slices of one vector and cover it, so that the rows can
    /// be borrowed as a single slice.
    is_undivided: bool,
    /// Where the last search has ended: index of the chunk × [`MAX_CHUNK`] + index in the chunk.
    /// Most searches are for ascending groups. It is only a hint.
    recent: AtomicUsize,
    /// The summary of the rows. It is computed on first use, and an edit then updates it.
    summary: OnceLock<Summary>,
}

#[derive(Clone, Debug)]
struct Chunk {
    /// The vector that contains this chunk's rows. All chunks of a decoded batch share one vector,
    /// so that dividing it copies nothing.
    vector: Arc<Vec<Row>>,
    range: Range<usize>,
    first_group: GroupId,
    /// Number of rows in the previous chunks.
    position: usize,
}

impl Chunk {
    #[inline]
    fn rows(&self) -> &[Row] {
        self.vector.get(self.range.clone()).unwrap_or_default()
    }

    /// The index of a group's row, if it is where it would be with consecutive tables of equal
    /// size. That is the usual case, and reads two rows instead of the eight of a binary search.
    fn guess_index(&self, group: GroupId) -> Option<usize> {
        let rows = self.rows();
        let first = self.first_group;
        let tables_to = |group: GroupId| i64::from(group.object()) - i64::from(first.object());
        let partitions_to =
            |group: GroupId| i64::from(group.partition()) - i64::from(first.partition());
        let last = rows.last()?.group();
        let table_size = (rows.len() as i64 - 1 - partitions_to(last)).checked_div(tables_to(last));
        let index = tables_to(group)
            .saturating_mul(table_size.unwrap_or(0))
            .saturating_add(partitions_to(group));
        let index = usize::try_from(index).ok()?;
        (rows.get(index)?.group() == group).then_some(index)
    }

    fn is_shared_with(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.vector, &other.vector) && self.range == other.range
    }
}

impl From<Vec<Row>> for Rows {
    fn from(vector: Vec<Row>) -> Self {
        let mut rows = Self {
            is_undivided: true,
            ..Self::default()
        };
        rows.push_vector(vector);
        rows
    }
}

impl Rows {
    /// Appends rows, in chunks of about equal size.
    fn push_vector(&mut self, vector: Vec<Row>) {
        let size = vector
            .len()
            .div_ceil(vector.len().div_ceil(MAX_CHUNK).max(1));
        let vector = Arc::new(vector);
        for (start, first) in vector.iter().enumerate().step_by(size.max(1)) {
            self.push_chunk(Chunk {
                vector: Arc::clone(&vector),
                range: start..vector.len().min(start + size),
                first_group: first.group(),
                position: 0,
            });
        }
    }

    fn push_chunk(&mut self, chunk: Chunk) {
        let position = self.len;
        self.len += chunk.range.len();
        self.chunks.push(Chunk { position, ..chunk });
    }

    /// Number of rows.
    #[inline]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there is no row.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// All rows.
    pub fn iter(&self) -> Iter<'_> {
        Iter {
            rows: [].iter(),
            chunks: self.chunks.iter(),
            end: self.len,
        }
    }

    /// The rows from a position on.
    pub fn iter_from(&self, position: usize) -> Iter<'_> {
        let index = self
            .chunks
            .partition_point(|chunk| chunk.position <= position);
        let (before, chunks) = self.chunks.split_at(index);
        let rows = before
            .last()
            .and_then(|chunk| chunk.rows().get(position - chunk.position..));
        Iter {
            rows: rows.unwrap_or_default().iter(),
            chunks: chunks.iter(),
            end: self.len,
        }
    }

    /// The rows of a group and of all later ones.
    pub fn iter_from_group(&self, group: GroupId) -> Iter<'_> {
        self.iter_from(self.search(group).map_or_else(|at| at, |(at, _)| at))
    }

    /// The row at a position.
    #[inline]
    pub fn get(&self, position: usize) -> Option<&Row> {
        match self.as_slice() {
            Some(rows) => rows.get(position),
            None => self.iter_from(position).next(),
        }
    }

    /// All rows, as the slices in which they are stored.
    #[inline]
    pub(crate) fn chunks(&self) -> impl Iterator<Item = &[Row]> {
        self.chunks.iter().map(Chunk::rows)
    }

    /// The rows in one piece, if no edit has divided them.
    #[inline]
    pub(crate) fn as_slice(&self) -> Option<&[Row]> {
        self.is_undivided
            .then(|| self.chunks.first().map_or(&[][..], |chunk| &chunk.vector))
    }

    /// The rows in one piece. They are copied if the batch was changed after it was built or
    /// decoded.
    pub fn contiguous(&self) -> Cow<'_, [Row]> {
        match self.as_slice() {
            Some(rows) => Cow::Borrowed(rows),
            None => Cow::Owned(self.chunks().collect::<Vec<_>>().concat()),
        }
    }

    /// The position and the row of a group, or the position at which it belongs.
    #[inline]
    pub(crate) fn search(&self, group: GroupId) -> Result<(usize, &Row), usize> {
        let recent = self.recent.load(Relaxed);
        if let Some(chunk) = self.chunks.get(recent / MAX_CHUNK)
            && let Some(rows) = chunk.rows().get(recent % MAX_CHUNK..)
            && let Some(first) = rows.first()
        {
            // Guesses that no partition in between is missing, or that the group is the first one
            // of the next table.
            let distance = group.packed().wrapping_sub(first.group().packed());
            let steps = if distance < MAX_CHUNK as u64 {
                distance as usize
            } else {
                1
            };
            if let Some(row) = rows.get(steps).filter(|row| row.group() == group) {
                self.recent.store(recent + steps, Relaxed);
                return Ok((chunk.position + recent % MAX_CHUNK + steps, row));
            }
        }
        self.search_slowly(group, (recent / MAX_CHUNK, recent % MAX_CHUNK))
    }

    fn search_slowly(
        &self,
        group: GroupId,
        (likely_chunk, likely_index): (usize, usize),
    ) -> Result<(usize, &Row), usize> {
        let has_begun = |index| {
            self.chunks
                .get(index)
                .is_some_and(|chunk: &Chunk| chunk.first_group <= group)
        };
        let is_near = has_begun(likely_chunk) && !has_begun(likely_chunk + 1);
        let number = if is_near {
            likely_chunk
        } else {
            self.chunks
                .partition_point(|chunk| chunk.first_group <= group)
                .saturating_sub(1)
        };
        let Some(chunk) = self.chunks.get(number) else {
            return Err(0);
        };
        let rows = chunk.rows();
        let is_before = |row: &Row| row.group() < group;
        let index = match rows.get(likely_index..) {
            Some(after @ [first, ..]) if is_near && is_before(first) => {
                likely_index + near_partition_point(after, is_before)
            }
            _ => chunk
                .guess_index(group)
                .unwrap_or_else(|| rows.partition_point(is_before)),
        };
        self.recent
            .store(number * MAX_CHUNK + index.min(MAX_CHUNK - 1), Relaxed);
        match rows.get(index) {
            Some(row) if row.group() == group => Ok((chunk.position + index, row)),
            _ => Err(chunk.position + index),
        }
    }

    /// The rows after some were replaced or added (`Some`) or removed (`None`). `edits` must ascend
    /// by group.
    pub(crate) fn edited(&self, edits: &[(GroupId, Option<Row>)]) -> Self {
        let mut edited = Self::default();
        edited.chunks.reserve(self.chunks.len() + 1);
        let (mut left, mut copied) = (edits, Vec::new());
        for (index, chunk) in self.chunks.iter().enumerate() {
            let end = self.chunks.get(index + 1).map(|next| next.first_group);
            let is_within = |edit: &&(GroupId, _)| end.is_none_or(|end| edit.0 < end);
            let within;
            (within, left) = left.split_at(left.iter().take_while(is_within).count());
            if within.is_empty() && copied.is_empty() {
                edited.push_chunk(chunk.clone());
                continue;
            }
            merge(chunk.rows(), within, &mut copied);
            if copied.len() >= MIN_CHUNK {
                edited.push_vector(std::mem::take(&mut copied));
            }
        }
        merge(&[], left, &mut copied);
        edited.push_vector(copied);
        if let Some(summary) = self.summary.get() {
            edited.summary = summary.edited(self, edits).into();
        }
        edited
    }

    /// The rows that differ between two batches, ascending by group. Rows of the same group are a
    /// pair, which is left out if `is_same` is true for it. Does not read the chunks that both
    /// share.
    #[doc(hidden)]
    pub fn differences<'a>(
        &'a self,
        new: &'a Self,
        is_same: impl Fn(&Row, &Row) -> bool,
    ) -> impl Iterator<Item = RowPair<'a>> {
        let mut old_chunks = self.not_shared_with(new);
        let mut new_chunks = new.not_shared_with(self);
        let (mut old, mut new) = (&[][..], &[][..]);
        std::iter::from_fn(move || {
            loop {
                if old.is_empty() {
                    old = old_chunks.next().unwrap_or_default();
                }
                if new.is_empty() {
                    new = new_chunks.next().unwrap_or_default();
                }
                let pairs = old.iter().zip(new);
                match pairs
                    .take_while(|(a, b)| a.group() == b.group() && is_same(a, b))
                    .count()
                {
                    0 => break,
                    same => {
                        old = old.split_at(same).1;
                        new = new.split_at(same).1;
                    }
                }
            }
            let group = old
                .first()
                .into_iter()
                .chain(new.first())
                .map(Row::group)
                .min()?;
            let take = |rows: &mut &'a [Row]| {
                rows.first().filter(|row| row.group() == group)?;
                rows.split_off_first()
            };
            Some((take(&mut old), take(&mut new)))
        })
    }

    fn not_shared_with<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a [Row]> {
        let chunks = if std::ptr::eq(self, other) {
            &[][..]
        } else {
            &self.chunks
        };
        let mut others = other.chunks.iter().peekable();
        let unshared = chunks.iter().filter(move |chunk| {
            while others
                .next_if(|other| other.first_group < chunk.first_group)
                .is_some()
            {}
            !others
                .peek()
                .is_some_and(|other| other.is_shared_with(chunk))
        });
        unshared.map(Chunk::rows)
    }

    /// Whether there are rows, and all are accepted and have the common expiration, as after most
    /// renewals of a driver. It reads no row, so it is false if there is no summary yet.
    pub(crate) fn are_known_to_be_on_common(&self) -> bool {
        let holders = self
            .summary
            .get()
            .into_iter()
            .flat_map(|summary| &summary.holders);
        !self.is_empty() && holders.map(|counts| counts.on_common).sum::<usize>() == self.len
    }

    pub(crate) fn summary(&self) -> &Summary {
        self.summary.get_or_init(|| {
            let mut summary = Summary::default();
            let mut listed = Vec::new();
            // Most leases are steady: accepted, prolongable and on the common expiration. They all
            // add to the same counts, so the loop keeps only one number for each holder.
            let mut steady = Vec::new();
            self.iter().for_each(|row| {
                let is_steady =
                    row.is_accepted() && row.is_prolongable() && row.own_expiration().is_none();
                match steady.get_mut(row.holder() as usize) {
                    Some(count) if is_steady => *count += 1,
                    _ => {
                        summary.count(row, 1);
                        steady.resize(summary.holders.len(), 0);
                        if is_accepted_with_own_expiration(row) {
                            listed.push(*row);
                        }
                    }
                }
            });
            for (counts, steady) in summary.holders.iter_mut().zip(steady) {
                counts.leases += steady;
                counts.on_common += steady;
                counts.prolongable_on_common += steady;
            }
            summary.with_own_expiration = Arc::new(listed.into());
            summary
        })
    }
}

/// [`slice::partition_point`] for a point that is probably near the start.
#[doc(hidden)]
pub fn near_partition_point<T>(items: &[T], is_before: impl Fn(&T) -> bool) -> usize {
    let mut end = 4;
    while items.get(end).is_some_and(&is_before) {
        end *= 4;
    }
    items.get(..end).unwrap_or(items).partition_point(is_before)
}

/// Appends the rows that result from edits.
fn merge(mut rows: &[Row], edits: &[(GroupId, Option<Row>)], out: &mut Vec<Row>) {
    let replaced = rows.len().min(edits.len());
    out.reserve_exact(rows.len() + edits.len() - replaced);
    for (group, edit) in edits {
        let (before, rest) = rows.split_at(near_partition_point(rows, |row| row.group() < *group));
        out.extend_from_slice(before);
        rows = match rest {
            [replaced, after @ ..] if replaced.group() == *group => after,
            _ => rest,
        };
        out.extend(edit);
    }
    out.extend_from_slice(rows);
}

impl Index<usize> for Rows {
    type Output = Row;

    /// The row at a position. Panics if the position is not below the number of rows, as a slice
    /// does.
    #[inline]
    fn index(&self, position: usize) -> &Row {
        match self.as_slice() {
            Some(rows) => &rows[position],
            None => &self.iter_from(position).rows.as_slice()[0],
        }
    }
}

impl PartialEq for Rows {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.iter().eq(other.iter())
    }
}

impl<'a> IntoIterator for &'a Rows {
    type Item = &'a Row;
    type IntoIter = Iter<'a>;

    fn into_iter(self) -> Iter<'a> {
        self.iter()
    }
}

/// An iterator over [`Rows`].
#[derive(Clone, Debug)]
pub struct Iter<'a> {
    rows: slice::Iter<'a, Row>,
    chunks: slice::Iter<'a, Chunk>,
    /// The position after the last row.
    end: usize,
}

impl<'a> Iterator for Iter<'a> {
    type Item = &'a Row;

    #[inline]
    fn next(&mut self) -> Option<&'a Row> {
        self.rows.next().or_else(|| {
            self.rows = self.chunks.next()?.rows().iter();
            self.rows.next()
        })
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        let next = self.chunks.as_slice().first();
        let len = self.rows.len() + next.map_or(0, |chunk| self.end - chunk.position);
        (len, Some(len))
    }

    /// Folds chunk by chunk. The closure is called in one place only, so that the compiler inlines
    /// it.
    fn fold<B, F: FnMut(B, &'a Row) -> B>(mut self, mut value: B, mut fold: F) -> B {
        loop {
            for row in self.rows {
                value = fold(value, row);
            }
            match self.chunks.next() {
                Some(chunk) => self.rows = chunk.rows().iter(),
                None => return value,
            }
        }
    }
}

impl ExactSizeIterator for Iter<'_> {}

/// Counts of a batch's leases by holder, and a list of those with an own expiration. Drivers, nodes
/// and observers need these for each new batch, and would otherwise have to read all its rows.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Summary {
    /// The counts of each node, by its index in the dictionary. Nodes without leases may be
    /// missing at the end.
    pub holders: Vec<HolderCounts>,
    /// The accepted leases with an own expiration, ascending by group.
    pub with_own_expiration: Arc<Rows>,
    /// The number of accepted leases with an own expiration, by the index of the holder and the
    /// expiration. No number is 0.
    pub own_expirations: BTreeMap<(u32, HybridTimestamp), usize>,
}

/// The numbers of a node's leases.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
#[doc(hidden)]
pub struct HolderCounts {
    /// Number of the node's leases, accepted or not.
    pub leases: usize,
    /// Number of its accepted leases that have the common expiration.
    pub on_common: usize,
    /// Number of its accepted, prolongable leases that have the common expiration.
    pub prolongable_on_common: usize,
}

fn is_accepted_with_own_expiration(row: &Row) -> bool {
    row.is_accepted() && row.own_expiration().is_some()
}

impl Summary {
    /// Adds 1 or −1 to the counts that include a row.
    #[inline]
    fn count(&mut self, row: &Row, step: isize) {
        let holder = row.holder() as usize;
        if holder >= self.holders.len() {
            self.holders.resize(holder + 1, HolderCounts::default());
        }
        let add = |count: &mut usize, is_included: bool| {
            *count = count.wrapping_add_signed(step * isize::from(is_included));
        };
        let is_on_common = row.is_accepted() && row.own_expiration().is_none();
        let counts = &mut self.holders[holder];
        add(&mut counts.leases, true);
        add(&mut counts.on_common, is_on_common);
        add(
            &mut counts.prolongable_on_common,
            is_on_common && row.is_prolongable(),
        );
        if let Some(own) = row.own_expiration().filter(|_| row.is_accepted()) {
            let key = (row.holder(), own);
            let count = self.own_expirations.entry(key).or_default();
            add(count, true);
            if *count == 0 {
                self.own_expirations.remove(&key);
            }
        }
    }

    fn edited(&self, rows: &Rows, edits: &[(GroupId, Option<Row>)]) -> Self {
        let (mut summary, mut listed) = (self.clone(), Vec::new());
        for (group, new) in edits {
            let old = rows.search(*group).ok().map(|(_, row)| row);
            old.inspect(|row| summary.count(row, -1));
            new.inspect(|row| summary.count(row, 1));
            if old
                .into_iter()
                .chain(new)
                .any(is_accepted_with_own_expiration)
            {
                listed.push((*group, new.filter(is_accepted_with_own_expiration)));
            }
        }
        if !listed.is_empty() {
            summary.with_own_expiration = Arc::new(self.with_own_expiration.edited(&listed));
        }
        summary
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_map, vec};
    use proptest::{option, prop_assert, prop_assert_eq, proptest};

    use super::*;
    use crate::model::ids::GroupKind;

    fn group(number: u8) -> GroupId {
        GroupId::new(GroupKind::Table, (number / 10).into(), (number % 10).into()).unwrap()
    }

    /// Builds a test row. The bits of `kind` select its flags, whether it has an own expiration,
    /// and its holder.
    fn row(number: u8, kind: u8) -> Row {
        let time = HybridTimestamp::MIN;
        let own = (kind & 4 > 0).then_some(time);
        let holder = (kind >> 3).into();
        Row::new(
            group(number),
            time,
            own,
            holder,
            None,
            kind & 1 > 0,
            kind & 2 > 0,
        )
    }

    proptest! {
        #[test]
        fn edited_rows_are_those_of_a_map(
            first in btree_map(0..120_u8, 0..24_u8, 0..120),
            steps in vec(btree_map(0..120_u8, option::of(0..24_u8), 0..40), 1..8),
        ) {
            let mut model: BTreeMap<_, _> = first.iter().map(|(number, kind)| (group(*number), row(*number, *kind))).collect();
            let mut rows = Rows::from(model.values().copied().collect::<Vec<_>>());
            rows.summary();
            for step in steps {
                let edits: Vec<_> = step.iter().map(|(number, kind)| (group(*number), kind.map(|kind| row(*number, kind)))).collect();
                let differing: Vec<_> = edits.iter().filter_map(|(group, new)| {
                    let old = match new {
                        Some(row) => model.insert(*group, *row),
                        None => model.remove(group),
                    };
                    (old != *new).then_some((old, *new))
                }).collect();
                let (edited, expected) = (rows.edited(&edits), model.values().copied().collect::<Vec<_>>());
                prop_assert_eq!(&edited.contiguous()[..], &expected[..]);
                let pairs = rows.differences(&edited, |a, b| a == b).map(|(old, new)| (old.copied(), new.copied()));
                prop_assert_eq!(pairs.collect::<Vec<_>>(), differing);
                for position in 0..=expected.len() {
                    prop_assert!(edited.iter_from(position).eq(&expected[position..]));
                    prop_assert_eq!(edited.iter_from(position).len(), expected.len() - position);
                }
                for number in (0..120).chain((0..120).step_by(7).rev()) {
                    let found = expected.binary_search_by_key(&group(number), Row::group);
                    prop_assert_eq!(edited.search(group(number)), found.map(|at| (at, &expected[at])));
                }
                let (updated, mut counted) = (edited.summary(), Rows::from(expected).summary().clone());
                counted.holders.resize(updated.holders.len(), HolderCounts::default());
                prop_assert_eq!(updated, &counted);
                rows = edited;
            }
        }
    }

    #[test]
    fn an_edit_copies_one_chunk() {
        let rows = Rows::from((0..200).map(|number| row(number, 0)).collect::<Vec<_>>());
        let edited = rows.edited(&[(group(77), Some(row(77, 1)))]);
        assert_eq!(rows.differences(&edited, |_, _| false).count(), MAX_CHUNK);
        assert!(matches!(rows.contiguous(), Cow::Borrowed(_)));
    }
}
