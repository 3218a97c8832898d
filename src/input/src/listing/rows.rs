//! Collects the rows that are leases, and gives numbers to their tables and partitions.

use leasehold_format::model::ids::{GroupId, GroupKind, shorten};
use leasehold_text::numbers::count;
use unicode_normalization::UnicodeNormalization;

use crate::json_lines::MAX_LEASES;
use crate::listing::columns::Column;
use crate::listing::error::ListingError;
use crate::listing::names::Names;
use crate::listing::row::{Key, Partition, Row, Values, is_null, starts_with_digit};
use crate::listing::times::TimeReader;

/// The names to which some [`Key`]s refer.
#[derive(Debug, Default)]
pub(super) struct Keys {
    pub tables: Names,
    partitions: Names,
}

impl Keys {
    fn add(&mut self, values: Values<'_>) -> Result<Key, String> {
        let text = &values[Column::Partition];
        let partition = match parse_partition(text) {
            Some(number) => Partition::Number(number),
            // A lease of Kubernetes can be called `none` or `null`.
            None if is_null(text) && !matches!(text, "none" | "null") => {
                let why = "partition: it is empty or NULL: fill it in, or remove the line";
                return Err(why.to_owned());
            }
            None => Partition::Name(self.partitions.add(Column::Partition, text)?),
        };
        let table = self.tables.add(Column::Table, &values[Column::Table])?;
        Ok(Key { table, partition })
    }

    /// Adds the names of another listing, and returns a function that converts its keys.
    pub(super) fn merge(&mut self, other: &Self) -> impl Fn(Key) -> Key + use<> {
        let tables = self.tables.merge(&other.tables);
        let names = self.partitions.merge(&other.partitions);
        move |key| Key {
            table: tables[key.table as usize],
            partition: match key.partition {
                Partition::Name(name) => Partition::Name(names[name as usize]),
                number => number,
            },
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Rows {
    pub rows: Vec<Row>,
    pub keys: Keys,
    pub holders: Names,
    pub times: TimeReader,
    /// The partitions without a holder. They may get one in a later listing.
    pub vacant: Vec<Key>,
    /// The names in `vacant`. They are separate, so that the numbers of the tables in a single
    /// listing depend only on its leases.
    pub vacant_keys: Keys,
    /// Whether the ids of the partitions count through the whole cluster.
    pub has_cluster_wide_ids: bool,
}

/// Fails if a listing that has this number of `leases` can't have another one.
pub(super) fn check_limit(leases: usize) -> Result<(), String> {
    if leases as u64 >= MAX_LEASES {
        return Err(format!(
            "more than {} leases, the limit of a listing: export fewer tables",
            count(MAX_LEASES)
        ));
    }
    Ok(())
}

impl Rows {
    pub(super) fn new(has_cluster_wide_ids: bool) -> Self {
        Self {
            has_cluster_wide_ids,
            ..Self::default()
        }
    }

    pub(super) fn add(&mut self, line: u32, values: Values<'_>, unused: u32) -> Result<(), String> {
        let index = self.rows.len();
        check_limit(index)?;
        if values.is_leader().is_none() {
            return Err(format!(
                "role: `{}` is no known word for a leader or a follower: replace it by `leader` or \
                 `follower`. If each row is a lease, add `--columns role=`",
                shorten(&values[Column::Role])
            ));
        }
        // A partition that is moving has the form `source -> target`.
        let holder = &values[Column::Holder];
        let source = holder
            .find('>')
            .and_then(|at| holder[..at].strip_suffix(" -"));
        let mut time = |column| self.times.read(column, &values[column], index);
        let row = Row {
            line,
            unused,
            key: self.keys.add(values)?,
            holder: self.holders.add(Column::Holder, source.unwrap_or(holder))?,
            start: time(Column::Start)?,
            expiration: time(Column::Expiration)?,
        };
        self.rows.push(row);
        Ok(())
    }

    /// Adds a row without a holder, unless its names are invalid. It is no lease, so that is no
    /// error.
    pub(super) fn add_vacant(&mut self, values: Values<'_>) {
        if check_limit(self.vacant.len()).is_ok() {
            self.vacant.extend(self.vacant_keys.add(values));
        }
    }

    /// Fails if the first row may be a second line of the header, such as one with units: only it
    /// has no number as its partition, and only it has its holder.
    pub(super) fn check_first(&self) -> Result<(), ListingError> {
        let Some(first) = self.rows.first() else {
            return Ok(());
        };
        let Partition::Name(name) = first.key.partition else {
            return Ok(());
        };
        let name = self.keys.partitions.get(name);
        let others = self.rows.iter();
        let mut others = others
            .filter(|row| row.key.partition != first.key.partition)
            .peekable();
        let is_unlike = |row: &Row| {
            matches!(row.key.partition, Partition::Number(_)) && row.holder != first.holder
        };
        if others.peek().is_none() || starts_with_digit(name) || !others.all(is_unlike) {
            return Ok(());
        }
        let why = format!(
            "partition: only `{}` is no number, so the line may belong to the header: remove it, or \
             move it below the next line if it is a lease",
            shorten(name)
        );
        let number = first.line;
        Err(ListingError::Line { number, why })
    }

    /// Drops each row that repeats an earlier one, and returns their number. Fails if a partition
    /// has two different rows.
    pub(super) fn remove_repeated(&mut self) -> Result<u64, ListingError> {
        self.remove_repeated_by_identity().or_else(|error| {
            // If an id has different leases, the ids must start again in each table after all.
            if std::mem::take(&mut self.has_cluster_wide_ids) {
                self.remove_repeated_by_identity()
            } else {
                Err(error)
            }
        })
    }

    /// Changes nothing if a partition has two different rows.
    fn remove_repeated_by_identity(&mut self) -> Result<u64, ListingError> {
        let key = |row: &Row| row.key.identity(self.has_cluster_wide_ids);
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
            let is_same_row = self.has_cluster_wide_ids || row.unused == earlier.unused;
            if !(is_same_row && row.has_same_lease(earlier)) {
                let why = format!(
                    "this partition is also on line {}, with other values: remove one of the two lines. If \
                     they belong to different tables, name that column with `--columns table=NAME`. If one \
                     is a follower, mark it as `follower` in a column `role`",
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
        let ids: Option<Vec<i32>> = self.keys.tables.iter().map(table_id).collect();
        let ids = ids.unwrap_or_default();
        let mut next_numbers = vec![None; self.keys.tables.len()];
        for row in &self.rows {
            if matches!(row.key.partition, Partition::Name(_)) {
                next_numbers[row.key.table as usize] = Some(0);
            }
        }
        self.rows.iter().map(move |row| {
            let table = row.key.table as usize;
            let partition = match (&mut next_numbers[table], row.key.partition) {
                (Some(next), _) => std::mem::replace(next, *next + 1),
                (None, Partition::Number(number) | Partition::Name(number)) => number,
            };
            let id = ids.get(table).copied().unwrap_or(row.key.table as i32);
            GroupId::first_of(GroupKind::Table, id).with_partition(partition)
        })
    }
}

/// The id of a table whose name is a number. That must be written in the normal way, because the
/// tables `07` and `7` would otherwise get the same id.
pub(super) fn table_id(name: &str) -> Option<i32> {
    name.parse().ok().filter(|id: &i32| id.to_string() == name)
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
