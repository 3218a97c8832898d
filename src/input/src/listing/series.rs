//! [`ListingSeries`] follows the partitions of a cluster through successive listings.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use foldhash::fast::RandomState;
use indexmap::IndexMap;
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::ids::{GroupId, GroupKind, Incarnation};
use leasehold_metadata::records::facts::TableChanges;

use crate::json_lines::MAX_LEASES;
use crate::listing::error::ListingError;
use crate::listing::leases::{Listing, made_up_holder};
use crate::listing::names::Names;
use crate::listing::row::Key;
use crate::listing::rows::{Keys, table_id};

/// How a listing differs from the one before it.
#[derive(Debug, Default)]
pub struct ListingChanges {
    /// The new holder of each partition that has another one. `None` if it has none any more.
    pub holders: BTreeMap<GroupId, Option<Incarnation>>,
    /// The tables with changed partitions that only one of the two listings has.
    pub tables: TableChanges,
}

/// Gives each table, partition and holder a number when it first appears, and keeps that number in
/// all later listings. The partitions of a table count from 0, including those without a holder.
#[derive(Default)]
pub struct ListingSeries {
    names: Keys,
    holders: Names,
    /// One for each name of a table.
    tables: Vec<Table>,
    table_ids: TableIds,
    /// By the [identity](Key::identity) of each partition.
    partitions: IndexMap<u64, PartitionState, RandomState>,
    /// The indexes of the partitions that have a holder in the last listing, in its order.
    held: Vec<usize>,
    /// The number of the last listing, from 1.
    listing: u64,
}

struct Table {
    id: i32,
    partitions: u32,
    /// Whether the last listing has a row of the table, with or without a holder.
    is_listed: bool,
}

struct PartitionState {
    group: GroupId,
    table: usize,
    holder: Option<u32>,
    /// The last listing in which the partition has a holder.
    held_in: u64,
}

/// Chooses the ids of new tables.
#[derive(Default)]
struct TableIds {
    /// Whether all tables of the first listing have numbers as their names.
    are_names: bool,
    used: HashSet<i32, RandomState>,
    /// All ids from 0 up to this one are used.
    next: i32,
}

impl TableIds {
    fn choose(&mut self, name: &str) -> i32 {
        if let Some(id) = table_id(name).filter(|id| self.are_names && self.used.insert(*id)) {
            return id;
        }
        while !self.used.insert(self.next) {
            self.next += 1;
        }
        self.next
    }
}

impl ListingSeries {
    /// Begins with the `first` listing, and returns its batch as [`Listing::to_batch`] would, but
    /// with the numbers of the series.
    pub fn new(first: &Listing, max_age: Duration) -> Result<(Self, LeaseBatch), ListingError> {
        let mut series = Self::default();
        let mut tables = first.rows.keys.tables.iter();
        series.table_ids.are_names = tables.all(|name| table_id(name).is_some());
        series.add(first)?;
        let groups = series.held.iter().map(|i| series.partitions[*i].group);
        let batch = first.to_batch_of(groups, max_age)?;
        Ok((series, batch))
    }

    /// Continues with the next listing. Its times are not used.
    pub fn add(&mut self, listing: &Listing) -> Result<ListingChanges, ListingError> {
        self.listing += 1;
        let mut listed = self.find_partitions(listing)?;
        let mut is_listed = vec![false; self.tables.len()];
        for index in &listed {
            is_listed[self.partitions[*index].table] = true;
        }
        listed.truncate(listing.rows.rows.len());

        let mut changes = ListingChanges::default();
        let holders = self.holders.merge(&listing.rows.holders);
        for (row, index) in listing.rows.rows.iter().zip(&listed) {
            let partition = &mut self.partitions[*index];
            let holder = holders[row.holder as usize];
            partition.held_in = self.listing;
            if partition.holder.replace(holder) != Some(holder) {
                let holder = made_up_holder(holder, self.holders.get(holder));
                changes.holders.insert(partition.group, Some(holder));
                if !self.tables[partition.table].is_listed {
                    changes.tables.created.insert(partition.group.into());
                }
            }
        }
        for index in std::mem::replace(&mut self.held, listed) {
            let partition = &mut self.partitions[index];
            if partition.held_in < self.listing {
                partition.holder = None;
                changes.holders.insert(partition.group, None);
                if !is_listed[partition.table] {
                    changes.tables.dropped.insert(partition.group.into());
                }
            }
        }
        for (table, is_listed) in self.tables.iter_mut().zip(is_listed) {
            table.is_listed = is_listed;
        }
        Ok(changes)
    }

    /// The index of the partition of each lease, followed by those of the rows without a holder.
    /// New partitions are added, in the order of their own numbers.
    fn find_partitions(&mut self, listing: &Listing) -> Result<Vec<usize>, ListingError> {
        let rows = &listing.rows;
        let held = rows.rows.iter().map(|row| row.key);
        let mut keys: Vec<_> = held.map(self.names.merge(&rows.keys)).collect();
        let vacant = rows.vacant.iter().copied();
        keys.extend(vacant.map(self.names.merge(&rows.vacant_keys)));
        for name in self.names.tables.iter().skip(self.tables.len()) {
            self.tables.push(Table {
                id: self.table_ids.choose(name),
                partitions: 0,
                is_listed: false,
            });
        }

        let identity = |key: &Key| key.identity(rows.has_cluster_wide_ids);
        let mut indexes = vec![0; keys.len()];
        let mut new = Vec::new();
        for (key, index) in keys.iter().zip(&mut indexes) {
            match self.partitions.get_index_of(&identity(key)) {
                Some(known) => *index = known,
                None => new.push((key, index)),
            }
        }
        new.sort_unstable();
        for (key, index) in new {
            let entry = self.partitions.entry(identity(key));
            *index = entry.index();
            entry.or_insert_with(|| {
                let table = &mut self.tables[key.table as usize];
                let first = GroupId::first_of(GroupKind::Table, table.id);
                table.partitions += 1;
                PartitionState {
                    group: first.with_partition(table.partitions - 1),
                    table: key.table as usize,
                    holder: None,
                    held_in: 0,
                }
            });
        }
        if self.partitions.len().max(self.holders.len()) as u64 > MAX_LEASES {
            return Err(ListingError::SeriesTooLarge);
        }
        Ok(indexes)
    }
}
