//! [`Pages`]: the storage of a [`GroupMap`](super::group_map::GroupMap) or
//! [`GroupSet`](super::group_set::GroupSet).
//!
//! Groups are mostly visited in ascending order, and the partitions of a table together. So up to
//! 64 neighbouring partitions share a page, and the page that was used last is found without a
//! search.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};

use crate::model::ids::GroupId;

/// Number of groups that fit into a page.
const PAGE_SIZE: u32 = u64::BITS;

/// A value for [`Pages::missing`] that matches no page, because no page begins at this packed group
/// id.
const NO_PAGE: u64 = u64::MAX;

/// Neighbouring partitions of one table or zone.
#[derive(Clone)]
pub(super) struct Page<T> {
    /// The first group that fits into this page. It corresponds to bit 0 of `present`.
    first: GroupId,
    /// A [`bit`] for each group that is present.
    pub present: u64,
    pub entries: T,
}

impl<T> Page<T> {
    #[inline]
    pub(super) fn contains(&self, group: GroupId) -> bool {
        self.present & bit(group) != 0
    }

    /// The groups that are present, ascending.
    #[inline]
    pub(super) fn groups(&self) -> impl Iterator<Item = GroupId> + Clone + use<T> {
        let first = self.first;
        let mut left = self.present;
        std::iter::from_fn(move || {
            if left == 0 {
                return None;
            }
            let offset = left.trailing_zeros();
            left &= left - 1;
            Some(first.plus_partitions(offset.into()))
        })
    }
}

/// The bit of a group in its page.
#[inline]
pub(super) fn bit(group: GroupId) -> u64 {
    1 << (group.partition() % PAGE_SIZE)
}

#[inline]
fn first_of_page(group: GroupId) -> GroupId {
    group.with_partition(group.partition() / PAGE_SIZE * PAGE_SIZE)
}

/// Pages, ordered by their groups. The owner must remove a page that has become empty.
pub(super) struct Pages<T> {
    /// The position in `pages`, by the first group of the page.
    positions: BTreeMap<GroupId, usize>,
    pages: Vec<Page<T>>,
    /// Position of the page that was used last. It is only a hint.
    recent: AtomicUsize,
    /// Caches the last failed search: the packed id of the first group of a page that does not
    /// exist.
    missing: AtomicU64,
}

impl<T> Pages<T> {
    pub(super) const fn new() -> Self {
        Self {
            positions: BTreeMap::new(),
            pages: Vec::new(),
            recent: AtomicUsize::new(0),
            missing: AtomicU64::new(NO_PAGE),
        }
    }

    #[inline]
    fn position(&self, group: GroupId) -> Option<usize> {
        let first = first_of_page(group);
        let recent = self.recent.load(Relaxed);
        match self.pages.get(recent) {
            Some(page) if page.first == first => Some(recent),
            _ if self.missing.load(Relaxed) == first.packed() => None,
            _ => self.search(first, recent + 1),
        }
    }

    /// Returns the position in `pages` of the page that begins at `first`, and remembers the
    /// result. It tries the position `likely` before the map. That guess is often right, because
    /// pages that were added in ascending order follow each other.
    fn search(&self, first: GroupId, likely: usize) -> Option<usize> {
        let position = match self.pages.get(likely) {
            Some(page) if page.first == first => Some(likely),
            _ => self.positions.get(&first).copied(),
        };
        match position {
            Some(position) => self.recent.store(position, Relaxed),
            None => self.missing.store(first.packed(), Relaxed),
        }
        position
    }

    /// The page to which a group belongs.
    #[inline]
    pub(super) fn get(&self, group: GroupId) -> Option<&Page<T>> {
        self.pages.get(self.position(group)?)
    }

    /// The page to which a group belongs.
    #[inline]
    pub(super) fn get_mut(&mut self, group: GroupId) -> Option<&mut Page<T>> {
        let position = self.position(group)?;
        self.pages.get_mut(position)
    }

    /// Returns the page to which a group belongs, and adds it if it is missing. `new` creates the
    /// entries of an added page. It is passed the entries of another page, as a hint for the
    /// capacity.
    #[inline]
    pub(super) fn get_or_add(
        &mut self,
        group: GroupId,
        new: impl FnOnce(Option<&T>) -> T,
    ) -> &mut Page<T> {
        let position = self.position(group).unwrap_or_else(|| {
            let entries = new(self.pages.last().map(|page| &page.entries));
            self.add(first_of_page(group), entries)
        });
        &mut self.pages[position]
    }

    fn add(&mut self, first: GroupId, entries: T) -> usize {
        let position = self.pages.len();
        self.pages.push(Page {
            first,
            present: 0,
            entries,
        });
        self.positions.insert(first, position);
        *self.recent.get_mut() = position;
        *self.missing.get_mut() = NO_PAGE;
        position
    }

    /// Removes the page to which a group belongs.
    pub(super) fn remove(&mut self, group: GroupId) {
        if let Some(position) = self.positions.remove(&first_of_page(group)) {
            self.pages.swap_remove(position);
            if let Some(moved) = self.pages.get(position) {
                self.positions.insert(moved.first, position);
            }
        }
    }

    /// Edits each page in ascending order, and removes the pages that have become empty.
    pub(super) fn edit_all(&mut self, mut edit: impl FnMut(&mut Page<T>)) {
        for position in self.positions.values() {
            edit(&mut self.pages[*position]);
        }
        self.pages.retain(|page| page.present != 0);
        if self.pages.len() < self.positions.len() {
            let firsts = self.pages.iter().map(|page| page.first);
            self.positions = firsts.zip(0..).collect();
        }
    }

    /// All pages, ascending.
    #[inline]
    pub(super) fn iter(&self) -> impl Iterator<Item = &Page<T>> + Clone {
        self.positions
            .values()
            .map(|position| &self.pages[*position])
    }

    /// The page to which a group belongs and all later ones, ascending.
    pub(super) fn iter_from(&self, group: GroupId) -> impl Iterator<Item = &Page<T>> {
        let positions = self.positions.range(first_of_page(group)..);
        positions.map(|(_, position)| &self.pages[*position])
    }
}

impl<T> Default for Pages<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T: Clone> Clone for Pages<T> {
    fn clone(&self) -> Self {
        Self {
            positions: self.positions.clone(),
            pages: self.pages.clone(),
            ..Self::new()
        }
    }
}
