//! [`GroupMap`]: an ordered map for millions of groups.

use std::fmt;

use crate::model::ids::GroupId;
use crate::model::pages::{Page, Pages, bit};

/// A map from groups to values, ordered by group. Its methods are those of a
/// [`BTreeMap`](std::collections::BTreeMap), and they are fastest if the groups are visited in
/// ascending order.
#[derive(Clone)]
pub struct GroupMap<V> {
    pages: Pages<Entries<V>>,
    len: usize,
}

/// The groups of a page and their values, ascending by group.
type Entries<V> = Vec<(GroupId, V)>;

/// The entries of a new page. Tables often have the same number of partitions, so it gets as much
/// room as another page needs.
fn new_entries<V>(other: Option<&Entries<V>>) -> Entries<V> {
    Vec::with_capacity(other.map_or(1, Vec::len))
}

impl<V> Page<Entries<V>> {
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
            pages: Pages::new(),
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

    /// The value of a group.
    #[inline]
    pub fn get(&self, group: &GroupId) -> Option<&V> {
        let page = self.pages.get(*group)?;
        Some(&page.entries.get(page.search(*group).ok()?)?.1)
    }

    /// The value of a group.
    #[inline]
    pub fn get_mut(&mut self, group: &GroupId) -> Option<&mut V> {
        let page = self.pages.get_mut(*group)?;
        let index = page.search(*group).ok()?;
        Some(&mut page.entries.get_mut(index)?.1)
    }

    /// Whether a group has a value.
    #[inline]
    pub fn contains_key(&self, group: &GroupId) -> bool {
        self.pages
            .get(*group)
            .is_some_and(|page| page.contains(*group))
    }

    /// The value of a group. If it has none, it gets that of `default` first.
    pub fn get_or_insert_with(&mut self, group: GroupId, default: impl FnOnce() -> V) -> &mut V {
        let page = self.pages.get_or_add(group, new_entries);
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
        let page = self.pages.get_or_add(group, new_entries);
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
        let page = self.pages.get_mut(*group)?;
        let (_, value) = page.entries.remove(page.search(*group).ok()?);
        page.present &= !bit(*group);
        self.len -= 1;
        if page.present == 0 {
            self.pages.remove(*group);
        }
        Some(value)
    }

    /// Keeps the groups for which `is_kept` is true. Calls it in ascending order.
    pub fn retain(&mut self, mut is_kept: impl FnMut(&GroupId, &mut V) -> bool) {
        self.pages.edit_all(|page| {
            page.entries.retain_mut(|(group, value)| {
                let is_kept = is_kept(group, value);
                if !is_kept {
                    page.present &= !bit(*group);
                    self.len -= 1;
                }
                is_kept
            });
        });
    }

    /// The groups and their values, ascending.
    pub fn iter(&self) -> impl Iterator<Item = (&GroupId, &V)> + Clone {
        let entries = self.pages.iter().flat_map(|page| &page.entries);
        entries.map(|(group, value)| (group, value))
    }

    /// The groups from `first` on and their values, ascending.
    pub fn iter_from(&self, first: GroupId) -> impl Iterator<Item = (&GroupId, &V)> {
        let entries = self.pages.iter_from(first).flat_map(|page| &page.entries);
        entries
            .filter(move |(group, _)| *group >= first)
            .map(|(group, value)| (group, value))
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

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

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
                prop_assert!(map.iter_from(group).eq(model.range(group..)));
            }
        }
    }
}
