//! Collects the rows that are leases, and gives numbers to their tables and partitions.

use std::borrow::Cow;
use std::collections::HashMap;

use foldhash::fast::RandomState;
use indexmap::IndexSet;
use leasehold_exchange::message::{NAME_RULES, is_name};
use leasehold_format::model::ids::{GroupId, GroupKind, shorten};
use leasehold_text::numbers::count;
use unicode_normalization::UnicodeNormalization;

use crate::json_lines::MAX_LEASES;
use crate::listing::columns::Column;
use crate::listing::error::ListingError;
use crate::listing::lines::UNCLOSED_QUOTE;
use crate::listing::row::{Partition, Row, is_null};
use crate::listing::times::TimeReader;

/// The fields of a lease, as the listing has them.
pub(super) struct Values<'a> {
    pub table: &'a str,
    pub partition: &'a str,
    pub holder: &'a str,
    pub start: &'a str,
    pub expiration: &'a str,
}

#[derive(Default)]
pub(super) struct Rows {
    pub rows: Vec<Row>,
    pub tables: Names,
    partitions: Names,
    pub holders: Names,
    pub times: TimeReader,
    /// Whether the ids of the partitions count through the whole cluster.
    pub has_cluster_wide_ids: bool,
}

impl Rows {
    pub(super) fn add(&mut self, line: u32, values: &Values<'_>) -> Result<(), String> {
        if self.rows.len() as u64 >= MAX_LEASES {
            return Err(format!(
                "more than {} leases, the limit of a listing: export fewer tables",
                count(MAX_LEASES)
            ));
        }
        if is_null(values.partition) {
            let why = "partition: it is empty or NULL: fill it in, or remove the line";
            return Err(why.to_owned());
        }
        let partition = match parse_partition(values.partition) {
            Some(number) => Partition::Number(number),
            None => Partition::Name(self.partitions.add(Column::Partition, values.partition)?),
        };
        let index = self.rows.len();
        let row = Row {
            line,
            table: self.tables.add(Column::Table, values.table)?,
            partition,
            holder: self.holders.add(Column::Holder, values.holder)?,
            start: self.times.read(Column::Start, values.start, index)?,
            expiration: self
                .times
                .read(Column::Expiration, values.expiration, index)?,
        };
        self.rows.push(row);
        Ok(())
    }

    /// Drops each row that repeats an earlier one, and returns their number. Fails if a partition
    /// has two different leases.
    pub(super) fn remove_repeated(&mut self) -> Result<u64, ListingError> {
        // A range that spans several tables has one lease, but is listed once for each table. If
        // an id has different leases, the ids must start again in each table after all.
        if self.has_cluster_wide_ids
            && let Ok(removed) = self.remove_repeated_by(|row| (0, row.partition))
        {
            return Ok(removed);
        }
        self.remove_repeated_by(|row| (row.table, row.partition))
    }

    /// Changes nothing if two rows with the same key have different leases.
    fn remove_repeated_by(
        &mut self,
        key: impl Fn(&Row) -> (u32, Partition),
    ) -> Result<u64, ListingError> {
        if self.rows.is_sorted_by(|a, b| key(a) < key(b)) {
            return Ok(0);
        }
        let mut sorted: Vec<_> = self.rows.iter().map(key).zip(0_u32..).collect();
        sorted.sort_unstable();
        let mut is_kept = vec![true; self.rows.len()];
        for pair in sorted.windows(2) {
            let [(first_key, first), (second_key, second)] = *pair else {
                continue;
            };
            if first_key != second_key {
                continue;
            }
            let (earlier, row) = (&self.rows[first as usize], &self.rows[second as usize]);
            if !row.has_same_lease(earlier) {
                let why = format!(
                    "this partition has a different lease on line {}: remove one of the two lines. If they \
                     belong to different tables, name that column with `--columns table=NAME`. If one is a \
                     follower, mark it as `follower` in a column `role`",
                    earlier.line
                );
                let number = row.line;
                return Err(ListingError::Line { number, why });
            }
            is_kept[second as usize] = false;
        }
        let before = self.rows.len();
        let mut is_kept = is_kept.into_iter();
        self.rows.retain(|_| is_kept.next().unwrap_or(true));
        Ok((before - self.rows.len()) as u64)
    }

    /// The group of each row. The listing's own numbers are kept if possible.
    ///
    /// If any table has a name, all tables are numbered in the order in which they first appear,
    /// and likewise the partitions of a table if any of them has a name.
    pub(super) fn groups(&self) -> impl Iterator<Item = GroupId> {
        // A table keeps its number only if that is written in the normal way. Otherwise the tables
        // `07` and `7` would get the same id.
        let id = |name: &str| name.parse().ok().filter(|id: &i32| id.to_string() == name);
        let ids: Option<Vec<i32>> = self.tables.iter().map(id).collect();
        let ids = ids.unwrap_or_default();
        let mut next_numbers = vec![None; self.tables.0.len()];
        for row in &self.rows {
            if matches!(row.partition, Partition::Name(_)) {
                next_numbers[row.table as usize] = Some(0);
            }
        }
        self.rows.iter().map(move |row| {
            let table = row.table as usize;
            let partition = match (&mut next_numbers[table], row.partition) {
                (Some(next), _) => std::mem::replace(next, *next + 1),
                (None, Partition::Number(number) | Partition::Name(number)) => number,
            };
            let id = ids.get(table).copied().unwrap_or(row.table as i32);
            GroupId::first_of(GroupKind::Table, id).with_partition(partition)
        })
    }
}

/// Parses a number as it is, or as a spreadsheet has formatted it: `1200`, `1200.0`, `1,200` or
/// `1.2E+03`. `None` for any other text, which is then the name of the partition.
fn parse_partition(text: &str) -> Option<u32> {
    let formatted = || {
        if !text.starts_with(char::is_numeric) {
            return None;
        }
        let text: String = text.nfkc().collect();
        if text.contains("E+") || text.contains("e+") {
            let number: f64 = text.parse().ok()?;
            return (number.fract() == 0.0).then_some(number as u32);
        }
        let mut groups = text
            .strip_suffix(".0")
            .unwrap_or(&text)
            .split([',', '.', ' ', '\'']);
        let first = groups.next()?;
        let digits = groups.try_fold(first.to_owned(), |digits, group| {
            (group.len() == 3).then(|| digits + group)
        });
        digits?.parse().ok()
    };
    let number = text.parse().ok().or_else(formatted)?;
    (number <= GroupId::MAX_PARTITION).then_some(number)
}

/// The distinct names of a column, in the order in which they first appear.
#[derive(Default)]
pub(super) struct Names(IndexSet<Box<str>, RandomState>);

impl Names {
    pub(super) fn iter(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|name| &**name)
    }

    pub(super) fn contains(&self, name: &str) -> bool {
        self.0.contains(name)
    }

    /// Returns the index of a name, after adding it if it is new.
    fn add(&mut self, column: Column, name: &str) -> Result<u32, String> {
        if let Some(index) = self.0.get_index_of(name) {
            return Ok(index as u32);
        }
        let column = column.name();
        if name.contains('\n') {
            return Err(format!("{column}: {UNCLOSED_QUOTE}"));
        }
        if name.contains(char::REPLACEMENT_CHARACTER) {
            let name = shorten(name);
            return Err(format!(
                "{column}: `{name}` is not UTF-8: save the file as UTF-8"
            ));
        }
        if !name.is_empty() && !is_name(name) {
            let name = shorten(name);
            return Err(format!("{column}: found `{name}`, but {NAME_RULES}"));
        }
        // macOS writes an accent as a character of its own.
        let name = if name.is_ascii() {
            name.into()
        } else {
            name.nfc().collect::<String>().into()
        };
        Ok(self.0.insert_full(name).0 as u32)
    }

    /// Two names that a person may have meant as one, such as `Orders` and `orders`.
    pub(super) fn find_similar(&self) -> Option<[&str; 2]> {
        let mut seen = HashMap::with_hasher(RandomState::default());
        self.iter().find_map(|name| {
            let Cow::Owned(plain) = simplify(name) else {
                return None;
            };
            let other = match self.0.get(plain.as_str()) {
                Some(other) if **other != *name => &**other,
                _ => seen.insert(plain, name)?,
            };
            Some([other, name])
        })
    }
}

/// A name in lower case and in the usual form of its characters, without a period at its end.
fn simplify(name: &str) -> Cow<'_, str> {
    let is_plain = |byte: u8| byte.is_ascii() && !byte.is_ascii_uppercase();
    if name.bytes().all(is_plain) && !name.ends_with('.') {
        return Cow::Borrowed(name);
    }
    let normal = name.trim_end_matches('.').nfkc();
    Cow::Owned(normal.flat_map(char::to_lowercase).collect())
}
