//! Finds the columns of a listing by their names.

use std::str::FromStr;

use leasehold_format::model::ids::shorten;
use thiserror::Error;

use crate::layout::is_same_name;

/// The fields of the shortest row in a file without a header: table, partition and holder.
pub(super) const MIN_FIELDS: usize = 3;

/// What a column says about a lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Column {
    Table,
    Partition,
    Holder,
    Start,
    Expiration,
    /// Whether a replica is the leader or a follower, in a listing with a row for each replica.
    Role,
}

impl Column {
    /// A file without a header has the columns in this order.
    pub(super) const ALL: [Self; 6] = [
        Self::Table,
        Self::Partition,
        Self::Holder,
        Self::Start,
        Self::Expiration,
        Self::Role,
    ];

    /// The names by which the column is found. If a header has several, the first one counts.
    ///
    /// `leader_id` is no holder, because TiDB uses it for a replica and not for its node.
    const fn known_names(self) -> &'static [&'static str] {
        match self {
            Self::Table => &["table", "table_name", "topic", "index", "namespace"],
            Self::Partition => &["partition", "range_id", "region_id", "shard", "name"],
            Self::Holder => &[
                "holder",
                "lease_holder",
                "leader_store_id",
                "store_id",
                "node",
                "leader",
            ],
            Self::Start => &["start"],
            Self::Expiration => &["expiration"],
            Self::Role => &["role", "is_leader", "prirep"],
        }
    }

    /// The name in messages and in `--columns`.
    pub(super) const fn name(self) -> &'static str {
        self.known_names()[0]
    }
}

/// The names that a user has chosen for columns, such as `table=db,holder=owner`. An empty name
/// means that the listing has no such column.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ColumnNames([Option<String>; Column::ALL.len()]);

/// A text that is no [`ColumnNames`].
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum InvalidColumnNames {
    /// A name is given for something else than a column, or there are too many names.
    #[error(
        "expected names like table=db,partition=id,holder=owner. The other columns are start, expiration and role"
    )]
    Unknown,
    /// A column is named twice.
    #[error("the {0} is named twice")]
    Repeated(&'static str),
    /// A column that each listing needs has an empty name.
    #[error("the {0} needs a column")]
    Required(&'static str),
}

impl FromStr for ColumnNames {
    type Err = InvalidColumnNames;

    /// A name without `=` stands for the column at its position in a file without a header.
    fn from_str(text: &str) -> Result<Self, InvalidColumnNames> {
        let mut names = Self::default();
        for (index, item) in text.split(',').enumerate() {
            let (column, name) = match item.split_once('=') {
                Some((key, name)) => {
                    let is_key = |column: &Column| is_same_name(key.trim(), column.name());
                    (Column::ALL.into_iter().find(is_key), name.trim())
                }
                None => (Column::ALL.get(index).copied(), item.trim()),
            };
            let column = column.ok_or(InvalidColumnNames::Unknown)?;
            if name.is_empty() && matches!(column, Column::Partition | Column::Holder) {
                return Err(InvalidColumnNames::Required(column.name()));
            }
            if names.0[column as usize].replace(name.to_owned()).is_some() {
                return Err(InvalidColumnNames::Repeated(column.name()));
            }
        }
        Ok(names)
    }
}

impl ColumnNames {
    /// Whether the user has chosen no name.
    pub fn is_empty(&self) -> bool {
        self.0.iter().all(Option::is_none)
    }

    fn chosen(&self, column: Column) -> Option<&str> {
        self.0[column as usize].as_deref()
    }

    /// The names by which a column is found. A name that the user has chosen for one column is not
    /// used for another.
    pub(super) fn candidates(&self, column: Column) -> impl Iterator<Item = &str> {
        let chosen = self.chosen(column);
        let is_free = |name: &&str| {
            let mut taken = self.0.iter().flatten();
            !taken.any(|other| is_same_name(other, name))
        };
        let known = column.known_names().iter().copied();
        let known = known.filter(move |name| chosen.is_none() && is_free(name));
        known.chain(chosen.filter(|name| !name.is_empty()))
    }

    /// Whether a field of a header has the name of any column.
    pub(super) fn is_known(&self, field: &str) -> bool {
        let mut names = Column::ALL
            .into_iter()
            .flat_map(|column| self.candidates(column));
        names.any(|name| is_same_name(name, field))
    }

    /// Finds the columns among the fields of a header. `None` if it lacks the partition or the
    /// holder.
    pub(super) fn find(&self, fields: &[String]) -> Result<Option<Positions>, String> {
        let positions = Positions(Column::ALL.map(|column| self.position(column, fields)));
        if positions.of(Column::Partition).is_none() || positions.of(Column::Holder).is_none() {
            return Ok(None);
        }
        if let Some(why) = self.describe_missing(fields) {
            return Err(why);
        }
        let used = positions.0.iter().flatten();
        for name in used.filter_map(|index| fields.get(*index)) {
            let namesakes = fields.iter().filter(|field| is_same_name(field, name));
            if namesakes.count() > 1 {
                let name = shorten(name);
                return Err(format!("two columns are named `{name}`: rename one"));
            }
        }
        Ok(Some(positions))
    }

    fn position(&self, column: Column, fields: &[String]) -> Option<usize> {
        self.candidates(column)
            .find_map(|name| fields.iter().position(|field| is_same_name(field, name)))
    }

    /// Says which columns a header lacks, which ones it has, and what to do. `None` if it has all
    /// that are required or chosen.
    pub(super) fn describe_missing(&self, fields: &[String]) -> Option<String> {
        const MAX_LISTED: usize = 20;
        let mut missing = Vec::new();
        let mut flag = Vec::new();
        for column in Column::ALL {
            let chosen = self.chosen(column).filter(|name| !name.is_empty());
            let is_needed =
                chosen.is_some() || matches!(column, Column::Partition | Column::Holder);
            if is_needed && self.position(column, fields).is_none() {
                missing.push(match chosen {
                    Some(name) => format!("`{}`", shorten(name)),
                    None => format!("for the {}", column.name()),
                });
                flag.push(format!("{}=NAME", column.name()));
            }
        }
        if missing.is_empty() {
            return None;
        }
        let named = fields.iter().filter(|field| !field.is_empty());
        let listed = named.take(MAX_LISTED + 1);
        let mut found: Vec<_> = listed.map(|field| shorten(field)).collect();
        if let Some(last) = found.get_mut(MAX_LISTED) {
            "…".clone_into(last);
        }
        Some(format!(
            "no column {}. The columns are: {}\nName the right ones with `--columns {}`, or export \
             a listing or a CSV whose header has table,partition,holder. docs/COMPARE.md has the \
             command for each database",
            missing.join(" or "),
            found.join(", "),
            flag.join(","),
        ))
    }
}

/// The runs of letters and digits in a text.
pub(super) fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric())
}

/// The index of the field of each [`Column`] that a listing has.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Positions([Option<usize>; Column::ALL.len()]);

impl Positions {
    /// The columns of a file without a header, if it can have this number of fields.
    pub(super) fn in_order(fields: usize) -> Option<Self> {
        let positions =
            Column::ALL.map(|column| Some(column as usize).filter(|index| *index < fields));
        let counts = MIN_FIELDS..=Column::Expiration as usize + 1;
        counts.contains(&fields).then_some(Self(positions))
    }

    pub(super) const fn of(&self, column: Column) -> Option<usize> {
        self.0[column as usize]
    }
}
