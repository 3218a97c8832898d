//! [`GroupSet`]: an ordered set for millions of groups.

use std::fmt;

use crate::model::ids::GroupId;
use crate::model::pages::{Pages, bit};

/// A set of groups, in ascending order. It is a bitmap, and fastest if the groups are visited in
/// that order.
#[derive(Clone, Default)]
pub struct GroupSet {
    pages: Pages<()>,
    len: usize,
}

impl GroupSet {
    /// Number of groups.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there is no group.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Whether a group is in the set.
    #[inline]
    pub fn contains(&self, group: &GroupId) -> bool {
        self.pages
            .get(*group)
            .is_some_and(|page| page.contains(*group))
    }

    /// Adds a group. Returns whether it is new.
    #[inline]
    pub fn insert(&mut self, group: GroupId) -> bool {
        let page = self.pages.get_or_add(group, |_| ());
        if page.contains(group) {
            return false;
        }
        page.present |= bit(group);
        self.len += 1;
        true
    }

    /// Removes a group. Returns whether it was in the set.
    #[inline]
    pub fn remove(&mut self, group: &GroupId) -> bool {
        let Some(page) = self
            .pages
            .get_mut(*group)
            .filter(|page| page.contains(*group))
        else {
            return false;
        };
        page.present &= !bit(*group);
        self.len -= 1;
        if page.present == 0 {
            self.pages.remove(*group);
        }
        true
    }

    /// Adds or removes a group.
    #[inline]
    pub fn set(&mut self, group: GroupId, is_member: bool) {
        if is_member {
            self.insert(group);
        } else {
            self.remove(&group);
        }
    }

    /// Keeps the groups for which `is_kept` is true. Calls it in ascending order.
    pub fn retain(&mut self, mut is_kept: impl FnMut(&GroupId) -> bool) {
        self.pages.edit_all(|page| {
            for group in page.groups() {
                if !is_kept(&group) {
                    page.present &= !bit(group);
                    self.len -= 1;
                }
            }
        });
    }

    /// The groups, ascending.
    #[inline]
    pub fn iter(&self) -> impl Iterator<Item = GroupId> + Clone {
        self.pages.iter().flat_map(|page| page.groups())
    }

    /// The groups from `first` on, ascending.
    pub fn iter_from(&self, first: GroupId) -> impl Iterator<Item = GroupId> {
        let groups = self.pages.iter_from(first).flat_map(|page| page.groups());
        groups.filter(move |group| *group >= first)
    }
}

impl PartialEq for GroupSet {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.iter().eq(other.iter())
    }
}

impl Eq for GroupSet {}

impl fmt::Debug for GroupSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}

impl Extend<GroupId> for GroupSet {
    fn extend<I: IntoIterator<Item = GroupId>>(&mut self, groups: I) {
        for group in groups {
            self.insert(group);
        }
    }
}

impl FromIterator<GroupId> for GroupSet {
    fn from_iter<I: IntoIterator<Item = GroupId>>(groups: I) -> Self {
        let mut set = Self::default();
        set.extend(groups);
        set
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::collection::vec;
    use proptest::sample::select;
    use proptest::{prop_assert, prop_assert_eq, proptest};

    use super::*;
    use crate::model::ids::GroupKind;

    /// Partitions at both ends of a page.
    const PARTITIONS: &[u32] = &[0, 1, 62, 63, 64, 127, 128, GroupId::MAX_PARTITION];
    const OBJECTS: &[i32] = &[i32::MIN, -1, 0, i32::MAX];

    proptest! {
        #[test]
        fn set_behaves_like_a_btree_set(steps in vec((0..12_u8, select(OBJECTS), select(PARTITIONS)), 0..300)) {
            let mut set = GroupSet::default();
            let mut model = BTreeSet::new();
            for (action, object, partition) in steps {
                let group = GroupId::new(GroupKind::Zone, object, partition.into()).unwrap();
                prop_assert_eq!(set.contains(&group), model.contains(&group));
                match action {
                    0..7 => prop_assert_eq!(set.insert(group), model.insert(group)),
                    7..11 => prop_assert_eq!(set.remove(&group), model.remove(&group)),
                    _ => {
                        set.retain(|group| group.partition() != partition);
                        model.retain(|group| group.partition() != partition);
                    }
                }
                prop_assert!(set.iter().eq(model.iter().copied()));
                prop_assert!(set.iter_from(group).eq(model.range(group..).copied()));
                prop_assert!(set.pages.iter().all(|page| page.present != 0));
                prop_assert_eq!(&set, &model.iter().copied().collect());
            }
        }
    }
}
