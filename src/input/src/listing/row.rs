//! One lease of a listing, and its missing values.

use leasehold_format::model::hlc::HybridTimestamp;

/// How programs print a missing value.
const NULLS: [&str; 8] = ["", "NULL", "\\N", "none", "<none>", "n/a", "#N/A", "-"];

pub(super) fn is_null(value: &str) -> bool {
    NULLS.iter().any(|null| value.eq_ignore_ascii_case(null))
}

/// How a listing identifies a partition within its table.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Partition {
    Number(u32),
    /// Any other text, such as a 64-bit id, by its index among those texts.
    Name(u32),
}

/// A lease, with its names replaced by their indexes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Row {
    pub line: u32,
    pub table: u32,
    pub partition: Partition,
    pub holder: u32,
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
