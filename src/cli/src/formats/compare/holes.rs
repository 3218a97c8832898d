//! The note of `compare` on the partitions without a lease.

use leasehold_compare::holes::{FORMATS, Holes};

use crate::output::{count, counted, table, wrapped_text};

/// A paragraph and a table, after an empty line.
pub(super) fn describe_holes(holes: &Holes) -> String {
    let paragraph = format!(
        "The numbers of the partitions have gaps: {} without a lease, each a byte in compact. \
             If these numbers count through the whole cluster, as range ids do, use the last column. \
             It numbers the partitions of each table from 0.",
        counted(holes.partitions as u64, "partition"),
    );
    let size = |bytes: Option<usize>| bytes.map_or("-".to_owned(), |bytes| count(bytes as u64));
    let rows = FORMATS.iter().filter_map(|format| {
        let sizes = holes.formats.get(format.name())?;
        let both = sizes.bytes.zip(sizes.consecutive_bytes);
        let cost = both.map(|(bytes, consecutive)| bytes.saturating_sub(consecutive));
        let cells = [sizes.bytes, cost, sizes.consecutive_bytes].map(size);
        Some([&[format.to_string()], &cells[..]].concat())
    });
    let header = ["format", "bytes", "for gaps", "with consecutive numbers"];
    format!("\n{}\n\n{}", wrapped_text(&paragraph), table(&header, rows))
}
