//! One row of a listing: its values as text, and the lease that they give.

use std::ops::Index;

use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::GroupId;

use crate::listing::columns::Column;

/// How programs print a missing value.
const NULLS: [&str; 8] = ["", "NULL", "\\N", "none", "<none>", "n/a", "#N/A", "-"];

/// The types that DuckDB, Polars and R print below the name of a column.
const TYPE_NAMES: [&str; 18] = [
    "int", "int16", "int32", "int64", "integer", "bigint", "uint32", "uint64", "i32", "i64", "u32",
    "u64", "dbl", "varchar", "text", "str", "string", "chr",
];

/// The words for a leader in the column [`Column::Role`].
const LEADERS: [&str; 10] = [
    "leader",
    "leaseholder",
    "primary",
    "master",
    "p",
    "true",
    "t",
    "yes",
    "y",
    "1",
];

/// The words for a follower in the column [`Column::Role`]. OpenSearch prints `s` for a search
/// replica, and Vitess has `rdonly`.
const FOLLOWERS: [&str; 14] = [
    "follower",
    "replica",
    "learner",
    "observer",
    "secondary",
    "standby",
    "rdonly",
    "r",
    "s",
    "false",
    "f",
    "no",
    "n",
    "0",
];

pub(super) fn is_null(value: &str) -> bool {
    is_one_of(value, &NULLS)
}

pub(super) fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

pub(super) fn starts_with_digit(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_digit())
}

pub(super) fn is_one_of(value: &str, words: &[&str]) -> bool {
    words.iter().any(|word| value.eq_ignore_ascii_case(word))
}

/// The text that a row has in each [`Column`]. It is empty if the listing has no such column.
#[derive(Clone, Copy)]
pub(super) struct Values<'a>(pub [&'a str; Column::ALL.len()]);

impl Index<Column> for Values<'_> {
    type Output = str;

    fn index(&self, column: Column) -> &str {
        self.0[column as usize]
    }
}

impl Values<'_> {
    /// Whether the row has the types of the columns instead of values.
    pub(super) fn are_types(&self) -> bool {
        let is_type = |column| is_one_of(self[column].trim_matches(['<', '>']), &TYPE_NAMES);
        !starts_with_digit(&self[Column::Partition])
            && is_type(Column::Partition)
            && is_type(Column::Holder)
    }

    /// Whether the row is that of a leader, as each row without a role is. `None` if its role is
    /// unknown.
    pub(super) fn is_leader(&self) -> Option<bool> {
        // A script or a spreadsheet may have written 1 as 1.0.
        let role = &self[Column::Role];
        let role = role.strip_suffix(".0").unwrap_or(role);
        if role.is_empty() || is_one_of(role, &LEADERS) {
            Some(true)
        } else {
            is_one_of(role, &FOLLOWERS).then_some(false)
        }
    }
}

/// How a listing identifies a partition within its table.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Partition {
    Number(u32),
    /// Any other text, such as a 64-bit id, by its index among those texts.
    Name(u32),
}

/// A partition, with the index of its table's name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Key {
    pub table: u32,
    pub partition: Partition,
}

impl Key {
    /// What tells this partition from all others. A range that spans several tables is listed once
    /// for each of them, so the table does not count if the ids are `cluster_wide`. It is one
    /// number, because that is much faster to sort and to hash.
    pub(super) fn identity(self, cluster_wide: bool) -> u64 {
        let table = if cluster_wide { 0 } else { self.table + 1 };
        let partition = match self.partition {
            Partition::Number(number) => number,
            Partition::Name(index) => GroupId::MAX_PARTITION + 1 + index,
        };
        u64::from(table) << 32 | u64::from(partition)
    }
}

/// A lease, with its names replaced by their indexes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Row {
    pub line: u32,
    pub key: Key,
    pub holder: u32,
    /// A hash of the columns that are not used. One of them may be what tells two tables apart.
    pub unused: u32,
    pub start: Option<HybridTimestamp>,
    /// `None` if the listing gives none, for example because the other system ends its leases by
    /// an epoch instead of a time.
    pub expiration: Option<HybridTimestamp>,
}

impl Row {
    pub(super) fn has_same_lease(&self, other: &Self) -> bool {
        (self.holder, self.start, self.expiration) == (other.holder, other.start, other.expiration)
    }
}
