//! [`Gaps`]: what the partitions without a lease add to a batch.
//!
//! The compact formats number the partitions of a table by position. Ids that count through a whole
//! cluster, such as range ids, leave many gaps, and would make these formats look much larger than
//! they are.

use std::collections::BTreeMap;

use leasehold_format::codec::breakdown::count_gaps;
use leasehold_format::codec::{self, Format};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::lease::LeaseId;
use leasehold_text::numbers::{count, counted};
use leasehold_text::table::table;
use leasehold_text::wrap::wrapped_text;
use serde::Serialize;
use thiserror::Error;

/// The sizes of a batch with gaps, and without them.
#[derive(Clone, Debug, Serialize)]
pub struct Gaps {
    /// Number of partitions without a lease, below the highest one of their table or zone.
    pub partitions: usize,
    /// The sizes in `compact` and `columnar`, by the name of the format. `naive` is left out,
    /// because gaps don't change its size.
    pub formats: BTreeMap<&'static str, Sizes>,
    /// Whether the gaps were removed, so that all other measurements are of consecutive
    /// partitions.
    pub is_renumbered: bool,
}

/// The sizes in one format. Each size is `None` if the format can't store that batch.
#[derive(Clone, Debug, Serialize)]
pub struct Sizes {
    /// The size with the original partition numbers, including their gaps.
    pub bytes: Option<usize>,
    /// The size after the partitions of each table and zone are renumbered from 0, without gaps.
    pub consecutive_bytes: Option<usize>,
}

/// The formats whose size depends on the gaps.
const FORMATS: [Format; 2] = [Format::Compact, Format::Columnar];

/// With more gaps, the rounds of a measurement would take minutes and gigabytes.
const MAX_MEASURED_GAPS: usize = 10_000_000;

/// The error for a batch with too many gaps to be measured in a compact format. It contains the
/// number of gaps.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error(
    "{} partitions without a lease are too many to measure (the limit is {}): number the \
     partitions of each table from 0",
    count(*.0 as u64),
    count(MAX_MEASURED_GAPS as u64)
)]
pub struct TooManyGaps(usize);

/// Checks that a batch has few enough gaps to be written and read many times in a compact format.
pub fn check_measurable(batch: &LeaseBatch) -> Result<(), TooManyGaps> {
    match count_gaps(batch) {
        ..=MAX_MEASURED_GAPS => Ok(()),
        gaps => Err(TooManyGaps(gaps)),
    }
}

impl Gaps {
    /// Counts the gaps of a batch, and encodes it with and without them. `None` if the batch has no
    /// gaps.
    pub fn of(batch: &LeaseBatch) -> Option<Self> {
        let partitions = count_gaps(batch);
        if partitions == 0 {
            return None;
        }
        let consecutive = with_consecutive_partitions(batch);
        let formats = FORMATS.map(|format| {
            let size = |batch| Some(codec::encode(format.variant_for(batch), batch).ok()?.len());
            let sizes = Sizes {
                bytes: size(batch),
                consecutive_bytes: size(&consecutive),
            };
            (format.name(), sizes)
        });
        Some(Self {
            partitions,
            formats: formats.into(),
            is_renumbered: false,
        })
    }

    /// Numbers the partitions of each table and zone from 0. Returns the gaps that the batch had,
    /// if any.
    pub fn remove_from(batch: &mut LeaseBatch) -> Option<Self> {
        let gaps = Self::of(batch)?;
        *batch = with_consecutive_partitions(batch);
        Some(Self {
            is_renumbered: true,
            ..gaps
        })
    }
}

/// The section of a report that says what the gaps cost: an empty line, a paragraph, and a table of
/// the sizes with and without gaps.
pub(crate) fn describe_gaps(gaps: &Gaps) -> String {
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
    let size = |bytes: Option<usize>| {
        bytes.map_or("can't be stored".to_owned(), |bytes| count(bytes as u64))
    };
    let rows = FORMATS.iter().filter_map(|format| {
        let sizes = gaps.formats.get(format.name())?;
        let cells = [sizes.consecutive_bytes, sizes.bytes].map(size);
        Some([&[format.to_string()], &cells[..]].concat())
    });
    let header = ["format", "bytes without gaps", "with gaps"];
    format!("\n{}\n\n{}", wrapped_text(&paragraph), table(&header, rows))
}

/// A copy of a batch in which the partitions of each table and zone are numbered from 0.
pub fn with_consecutive_partitions(batch: &LeaseBatch) -> LeaseBatch {
    let rows = batch.rows().contiguous();
    let mut renumbered = Vec::with_capacity(rows.len());
    for object in rows.chunk_by(|a, b| a.group().same_object(b.group())) {
        for (row, partition) in object.iter().zip(0..) {
            let group = row.group().with_partition(partition);
            let start = row.start();
            renumbered.push(row.with_id(LeaseId { group, start }));
        }
    }
    LeaseBatch::from_checked(
        batch.common_expiration(),
        batch.dictionary().clone(),
        renumbered,
    )
}
