//! [`GroupMap`] and [`GroupSet`]: ordered collections for millions of groups.
//!
//! Groups are mostly visited in ascending order, and the partitions of a table together. So up to 64 neighbouring partitions
//! share a page, and the page that was used last is found without a search.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};

use crate::model::ids::GroupId;

/// A page has the groups whose packed forms differ only in this number of low bits.
const PAGE_BITS: u32 = 6;

/// No page has this number.
const NO_PAGE: u64 = u64::MAX;

/// A map from groups to values, ordered by group. Its methods are those of a [`BTreeMap`].
pub struct GroupMap<V> {
    /// Position in `pages` by page number. No page is empty.
    positions: BTreeMap<u64, usize>,
    pages: Vec<Page<V>>,
    /// Position of the page that was used last. It is only a hint.
    recent: AtomicUsize,
    /// Number of the page that was last found to be missing.
    missing: AtomicU64,
    len: usize,
}

#[derive(Clone)]
struct Page<V> {
    number: u64,
    /// A bit for each group that is present.
    present: u64,
    /// The groups of the page and their values, ascending by group.
    entries: Vec<(GroupId, V)>,
}

fn page_number(group: GroupId) -> u64 {
    group.packed() >> PAGE_BITS
}

fn bit(group: GroupId) -> u64 {
    1 << (group.packed() % (1 << PAGE_BITS))
}

impl<V> Page<V> {
    /// The index of a group in `entries`, or the index at which it belongs.
    #[inline]
    fn search(&self, group: GroupId) -> Result<usize, usize> {
        let index = (self.present & (bit(group) - 1)).count_ones() as usize;
        match self.present & bit(group) {
            0 => Err(index),
            _ => Ok(index),
        }
    }
}

impl<V> GroupMap<V> {
    /// An empty map.
    pub const fn new() -> Self {
        Self {
            positions: BTreeMap::new(),
            pages: Vec::new(),
            recent: AtomicUsize::new(0),
            missing: AtomicU64::new(NO_PAGE),
            len: 0,
        }
    }

    /// Number of groups.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there is no group.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Removes all groups.
    pub fn clear(&mut self) {
        *self = Self::new();
    }

    #[inline]
    fn find_page(&self, group: GroupId) -> Option<usize> {
        let recent = self.recent.load(Relaxed);
        match self.pages.get(recent) {
            Some(page) if page.number == page_number(group) => Some(recent),
            _ if self.missing.load(Relaxed) == page_number(group) => None,
            _ => self.search_page(page_number(group), recent + 1),
        }
    }

    /// Pages that were added in ascending order follow each other, so `likely` is often right.
    fn search_page(&self, number: u64, likely: usize) -> Option<usize> {
        let position = match self.pages.get(likely) {
            Some(page) if page.number == number => Some(likely),
            _ => self.positions.get(&number).copied(),
        };
        match position {
            Some(position) => self.recent.store(position, Relaxed),
            None => self.missing.store(number, Relaxed),
        }
        position
    }

    fn find_or_add_page(&mut self, group: GroupId) -> usize {
        self.find_page(group).unwrap_or_else(|| {
            let number = page_number(group);
            let position = self.pages.len();
            // Tables often have the same number of partitions.
            let capacity = self.pages.last().map_or(0, |page| page.entries.len());
            self.pages.push(Page {
                number,
                present: 0,
                entries: Vec::with_capacity(capacity.max(1)),
            });
            self.positions.insert(number, position);
            *self.recent.get_mut() = position;
            *self.missing.get_mut() = NO_PAGE;
            position
        })
    }

    /// The value of a group.
    #[inline]
    pub fn get(&self, group: &GroupId) -> Option<&V> {
        let page = self.pages.get(self.find_page(*group)?)?;
        Some(&page.entries.get(page.search(*group).ok()?)?.1)
    }

    /// The value of a group.
    #[inline]
    pub fn get_mut(&mut self, group: &GroupId) -> Option<&mut V> {
        let position = self.find_page(*group)?;
        let page = self.pages.get_mut(position)?;
        let index = page.search(*group).ok()?;
        Some(&mut page.entries.get_mut(index)?.1)
    }

    /// Whether a group has a value.
    #[inline]
    pub fn contains_key(&self, group: &GroupId) -> bool {
        self.get(group).is_some()
    }

    /// The value of a group. If it has none, it gets that of `default` first.
    pub fn get_or_insert_with(&mut self, group: GroupId, default: impl FnOnce() -> V) -> &mut V {
        let position = self.find_or_add_page(group);
        let page = &mut self.pages[position];
        let index = page.search(group).unwrap_or_else(|index| {
            page.entries.insert(index, (group, default()));
            page.present |= bit(group);
            self.len += 1;
            index
        });
        &mut page.entries[index].1
    }

    /// The value of a group. If it has none, it gets the default value first.
    pub fn get_or_default(&mut self, group: GroupId) -> &mut V
    where
        V: Default,
    {
        self.get_or_insert_with(group, V::default)
    }

    /// Sets the value of a group. Returns the previous one.
    pub fn insert(&mut self, group: GroupId, value: V) -> Option<V> {
        let position = self.find_or_add_page(group);
        let page = &mut self.pages[position];
        match page.search(group) {
            Ok(index) => return Some(std::mem::replace(&mut page.entries[index].1, value)),
            Err(index) => page.entries.insert(index, (group, value)),
        }
        page.present |= bit(group);
        self.len += 1;
        None
    }

    /// Removes a group. Returns its value.
    pub fn remove(&mut self, group: &GroupId) -> Option<V> {
        let position = self.find_page(*group)?;
        let page = &mut self.pages[position];
        let (_, value) = page.entries.remove(page.search(*group).ok()?);
        page.present &= !bit(*group);
        self.len -= 1;
        if page.present == 0 {
            self.remove_page(position);
        }
        Some(value)
    }

    fn remove_page(&mut self, position: usize) {
        let removed = self.pages.swap_remove(position);
        self.positions.remove(&removed.number);
        if let Some(moved) = self.pages.get(position) {
            self.positions.insert(moved.number, position);
        }
    }

    /// Keeps the groups for which `is_kept` is true. Calls it in ascending order.
    pub fn retain(&mut self, mut is_kept: impl FnMut(&GroupId, &mut V) -> bool) {
        let mut emptied = Vec::new();
        for position in self.positions.values() {
            let page = &mut self.pages[*position];
            page.entries.retain_mut(|(group, value)| {
                let is_kept = is_kept(group, value);
                if !is_kept {
                    page.present &= !bit(*group);
                    self.len -= 1;
                }
                is_kept
            });
            if page.present == 0 {
                emptied.push(*position);
            }
        }
        // Removing a page moves only a page that is further back, so they are removed from the last to the first.
        emptied.sort_unstable();
        emptied
            .into_iter()
            .rev()
            .for_each(|position| self.remove_page(position));
    }

    /// The groups and their values, ascending.
    pub fn iter(&self) -> impl Iterator<Item = (&GroupId, &V)> + Clone {
        let pages = self
            .positions
            .values()
            .map(|page| &self.pages[*page].entries);
        pages.flatten().map(|(group, value)| (group, value))
    }

    /// The groups, ascending.
    pub fn keys(&self) -> impl Iterator<Item = &GroupId> + Clone {
        self.iter().map(|(group, _)| group)
    }

    /// The values, ascending by group.
    pub fn values(&self) -> impl Iterator<Item = &V> + Clone {
        self.iter().map(|(_, value)| value)
    }
}

impl<V> Default for GroupMap<V> {
    fn default() -> Self {
        Self::new()
    }
}

impl<V: Clone> Clone for GroupMap<V> {
    fn clone(&self) -> Self {
        Self {
            positions: self.positions.clone(),
            pages: self.pages.clone(),
            recent: AtomicUsize::new(0),
            missing: AtomicU64::new(NO_PAGE),
            len: self.len,
        }
    }
}

impl<V: PartialEq> PartialEq for GroupMap<V> {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.iter().eq(other.iter())
    }
}

impl<V: Eq> Eq for GroupMap<V> {}

impl<V: fmt::Debug> fmt::Debug for GroupMap<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

impl<V> Extend<(GroupId, V)> for GroupMap<V> {
    fn extend<I: IntoIterator<Item = (GroupId, V)>>(&mut self, entries: I) {
        entries
            .into_iter()
            .for_each(|(group, value)| drop(self.insert(group, value)));
    }
}

impl<V> FromIterator<(GroupId, V)> for GroupMap<V> {
    fn from_iter<I: IntoIterator<Item = (GroupId, V)>>(entries: I) -> Self {
        let mut map = Self::new();
        map.extend(entries);
        map
    }
}

/// A set of groups, in ascending order.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct GroupSet(GroupMap<()>);

impl GroupSet {
    /// Number of groups.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there is no group.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a group is in the set.
    #[inline]
    pub fn contains(&self, group: &GroupId) -> bool {
        self.0.contains_key(group)
    }

    /// Adds a group. Returns whether it is new.
    pub fn insert(&mut self, group: GroupId) -> bool {
        self.0.insert(group, ()).is_none()
    }

    /// Removes a group. Returns whether it was in the set.
    pub fn remove(&mut self, group: &GroupId) -> bool {
        self.0.remove(group).is_some()
    }

    /// Adds or removes a group.
    #[inline]
    pub fn set(&mut self, group: GroupId, is_member: bool) {
        if is_member {
            self.0.insert(group, ())
        } else {
            self.0.remove(&group)
        };
    }

    /// Keeps the groups for which `is_kept` is true. Calls it in ascending order.
    pub fn retain(&mut self, mut is_kept: impl FnMut(&GroupId) -> bool) {
        self.0.retain(|group, ()| is_kept(group));
    }

    /// The groups, ascending.
    pub fn iter(&self) -> impl Iterator<Item = &GroupId> + Clone {
        self.0.keys()
    }

    /// The groups from `first` on, ascending.
    pub fn iter_from(&self, first: GroupId) -> impl Iterator<Item = GroupId> {
        let positions = self.0.positions.range(page_number(first)..);
        let entries = positions.flat_map(|(_, page)| &self.0.pages[*page].entries);
        entries
            .map(|(group, ())| *group)
            .filter(move |group| *group >= first)
    }
}

impl Extend<GroupId> for GroupSet {
    fn extend<I: IntoIterator<Item = GroupId>>(&mut self, groups: I) {
        self.0.extend(groups.into_iter().map(|group| (group, ())));
    }
}

impl FromIterator<GroupId> for GroupSet {
    fn from_iter<I: IntoIterator<Item = GroupId>>(groups: I) -> Self {
        Self(groups.into_iter().map(|group| (group, ())).collect())
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::{prop_assert, prop_assert_eq, proptest};

    use super::*;
    use crate::model::ids::GroupKind;

    proptest! {
        #[test]
        fn map_behaves_like_a_btree_map(steps in vec((0..12_u8, -2..3_i32, 0..20_i64, 1..5_u32), 0..300)) {
            let (mut map, mut model) = (GroupMap::new(), BTreeMap::new());
            for (action, object, partition, value) in steps {
                // Three pages for each object.
                let group = GroupId::new(GroupKind::Table, object, partition * 9).unwrap();
                match action {
                    0..4 => prop_assert_eq!(map.insert(group, value), model.insert(group, value)),
                    4..6 => prop_assert_eq!(map.get_or_insert_with(group, || value), model.entry(group).or_insert(value)),
                    6..10 => prop_assert_eq!(map.remove(&group), model.remove(&group)),
                    10 => prop_assert_eq!(map.get_mut(&group), model.get_mut(&group)),
                    _ => {
                        map.retain(|_, stored| *stored != value);
                        model.retain(|_, stored| *stored != value);
                    }
                }
                prop_assert!(map.iter().eq(model.iter()));
                prop_assert!(model.iter().all(|(group, value)| map.get(group) == Some(value)));
                prop_assert!(map.pages.iter().all(|page| page.present != 0));
                prop_assert_eq!(map.len(), model.len());
                let set: GroupSet = map.keys().copied().collect();
                prop_assert!(set.iter_from(group).eq(model.range(group..).map(|(key, _)| *key)));
            }
        }
    }
}
