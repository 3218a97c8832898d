//! Tells a spreadsheet's row of totals from a lease.
//!
//! Most totals have no holder, and so are no leases anyway. But `Total,30,3` could be partition 30
//! of the table `Total` on node 3. Such rows are judged after all others have been read, so that
//! the order of the rows does not matter.
//!
//! Such a row is a lease if its table has other leases. Otherwise it is a total if all holders have
//! names instead of numbers, or if 30 is the count or the sum of the partitions. If neither holds,
//! it is an error.

use crate::listing::columns::Column;
use crate::listing::error::ListingError;
use crate::listing::row::{Partition, Values, is_one_of, starts_with_digit};
use crate::listing::rows::Rows;

/// The words with which spreadsheets label a total.
const LABELS: [&str; 16] = [
    "Total",
    "Totals",
    "Subtotal",
    "Sum",
    "Summe",
    "Gesamt",
    "Ergebnis",
    "Gesamtergebnis",
    "Somme",
    "Suma",
    "Totale",
    "Totaal",
    "Итог",
    "Итого",
    "合計",
    "总计",
];

/// Whether a text is like `Total:` or `orders Total`. A word in lower case is no label, because
/// databases print their names so.
pub(super) fn is_label(text: &str) -> bool {
    let is_capital = |byte: u8| byte.is_ascii_uppercase() || !byte.is_ascii();
    text.bytes().any(is_capital)
        && text
            .split([' ', ':'])
            .any(|word| !word.starts_with(char::is_lowercase) && is_one_of(word, &LABELS))
}

/// A row with the label of a total, whose other values can be counts.
pub(super) struct PossibleTotal {
    line: u32,
    values: [String; Column::ALL.len()],
}

impl PossibleTotal {
    /// `None` if the row with this label can only be a lease.
    pub(super) fn new(line: u32, label: &str, values: Values<'_>) -> Option<Self> {
        let partition = &values[Column::Partition];
        let is_count = starts_with_digit(partition) && partition != "0";
        let may_be_total = starts_with_digit(&values[Column::Holder])
            && (is_count || partition == label || partition.is_empty());
        may_be_total.then(|| Self {
            line,
            values: values.0.map(str::to_owned),
        })
    }

    fn values(&self) -> Values<'_> {
        Values(self.values.each_ref().map(String::as_str))
    }
}

/// Adds those of the `candidates` to the `rows` that are leases, and returns the number of the
/// others. Fails if a row can be either.
pub(super) fn resolve(candidates: &[PossibleTotal], rows: &mut Rows) -> Result<u64, ListingError> {
    if candidates.is_empty() {
        return Ok(0);
    }
    let has_named_holders = !rows.rows.is_empty() && !rows.holders.iter().any(starts_with_digit);
    let numbers = rows.rows.iter().map(|row| match row.key.partition {
        Partition::Number(number) => u64::from(number),
        Partition::Name(_) => 0,
    });
    let count_and_sum = [rows.rows.len() as u64, numbers.sum()];
    let mut totals = 0;
    for candidate in candidates {
        let values = candidate.values();
        let (table, partition) = (&values[Column::Table], &values[Column::Partition]);
        let number = candidate.line;
        if is_label(table) && rows.keys.tables.contains(table) {
            let added = rows.add(number, values, 0);
            added.map_err(|why| ListingError::Line { number, why })?;
        } else if has_named_holders
            || partition.is_empty()
            || partition.parse().is_ok_and(|n| count_and_sum.contains(&n))
        {
            totals += 1;
        } else {
            let why = "it can be a total or a lease: remove a total, or write the name of a \
                       lease's table in lower case";
            let why = why.to_owned();
            return Err(ListingError::Line { number, why });
        }
    }
    Ok(totals)
}
