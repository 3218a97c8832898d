//! The note of `compare` on the partitions without a lease.

use leasehold_compare::gaps::{FORMATS, Gaps};

use crate::output::{count, counted, table, wrapped_text};

/// A paragraph and a table, after an empty line.
pub(super) fn describe_gaps(gaps: &Gaps) -> String {
    let partitions = counted(gaps.partitions as u64, "partition");
    let paragraph = if gaps.is_renumbered {
        format!(
            "The figures above number the partitions of each table from 0. The file's own numbers \
             leave gaps of {partitions}, which would take a byte each in compact:"
        )
    } else {
        format!(
            "The figures above include gaps of {partitions} without a lease, which take a byte each in compact:"
        )
    };
    let size = |bytes: Option<usize>| bytes.map_or("-".to_owned(), |bytes| count(bytes as u64));
    let rows = FORMATS.iter().filter_map(|format| {
        let sizes = gaps.formats.get(format.name())?;
        let cells = [sizes.consecutive_bytes, sizes.bytes].map(size);
        Some([&[format.to_string()], &cells[..]].concat())
    });
    let header = ["format", "bytes without gaps", "with gaps"];
    format!("\n{}\n\n{}", wrapped_text(&paragraph), table(&header, rows))
}
