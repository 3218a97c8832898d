//! The output of `leasehold sizes --by table`.

use std::io::{self, Write};

use leasehold_daemon::server::api::table_sizes::{BatchPart, TableSizes};
use leasehold_format::codec::Format;
use leasehold_text::csv;
use leasehold_text::numbers::share;

use crate::output::{Table, against_naive, bytes, count, counted};

/// Writes the headline, and a table of the parts of the batch with their sum.
pub(super) fn write_text(out: &mut impl Write, sizes: &TableSizes) -> io::Result<()> {
    let batch = sizes.batch;
    // `compact` stands for the variants that Ignite reads.
    let format = match sizes.variant.parse() {
        Ok(Format::CompactV2) => Format::CompactV2,
        _ => Format::Compact,
    };
    writeln!(
        out,
        "The batch of revision {} takes {} as {format}: {}\n",
        sizes.revision,
        bytes(batch.compact_bytes as f64),
        against_naive(batch.compact_bytes, batch.naive_bytes)
    )?;
    let mut rows = named_parts(sizes, counted(sizes.other_tables, "other"));
    rows.push(("whole batch".to_owned(), batch));
    Table::of(&rows)
        .left("part", |(name, _)| name.clone())
        .right("leases", |(_, part)| count(part.leases))
        .right("naive bytes", |(_, part)| count(part.naive_bytes))
        .right("compact bytes", |(_, part)| count(part.compact_bytes))
        .right("share", |(_, part)| {
            share(part.compact_bytes, batch.compact_bytes)
        })
        .write(out)
}

/// Writes one line for each part, so that each column adds up to the batch.
pub(super) fn write_csv(out: &mut impl Write, sizes: &TableSizes) -> io::Result<()> {
    let parts = named_parts(sizes, "others".to_owned()).into_iter();
    let rows = parts.map(|(name, part)| (name, part.leases, part.naive_bytes, part.compact_bytes));
    csv::write_csv(out, "part,leases,naive_bytes,compact_bytes", rows)
}

fn named_parts(sizes: &TableSizes, name_of_others: String) -> Vec<(String, BatchPart)> {
    let tables = sizes.tables.iter();
    let mut parts: Vec<_> = tables
        .map(|table| (table.table.to_string(), table.size))
        .collect();
    if sizes.other_tables > 0 {
        parts.push((name_of_others, sizes.others));
    }
    parts.push(("dictionary".to_owned(), sizes.dictionary));
    parts.push(("header".to_owned(), sizes.header));
    parts
}
