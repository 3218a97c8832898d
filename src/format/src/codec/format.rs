//! What all byte formats share: their names, the decoded batch, limits and errors.

use std::fmt;
use std::str::FromStr;

use thiserror::Error;

use crate::model::batch::LeaseBatch;
use crate::model::ids::{GroupId, NodeId, NodeName};

/// In the compact formats, the indexes of holder and candidate share one number if the dictionary
/// has at most this many names and ids.
pub const MAX_PACKED: usize = 8;

/// If the indexes of holder and candidate share one number: the position of the candidate's index
/// in it, in bits.
pub(crate) const PACKED_SHIFT: u32 = 3;

/// Whether `compact-v1` would pack holder indexes that don't fit their 3 bits.
pub(crate) fn is_ambiguous_in_v1(names: usize, ids: usize) -> bool {
    names <= MAX_PACKED && ids > MAX_PACKED
}

/// A byte format of a batch.
///
/// # Examples
///
/// ```
/// use leasehold_format::{Format, LeaseBatch, decode, encode};
///
/// # use leasehold_format::{HybridTimestamp, Incarnation, Lease, NodeId};
/// # let holder = Incarnation { name: "node1".into(), id: NodeId::from_halves(1, 2) };
/// # let start = HybridTimestamp::new(1_700_000_000_000, 0)?;
/// # let lease = Lease::new("table/1/0".parse()?, &holder, start, start.plus_millis(5_000));
/// let format: Format = "columnar".parse()?;
/// let bytes = encode(format, &LeaseBatch::from_leases([&lease])?)?;
/// assert_eq!(decode(&bytes)?.format, Format::Columnar);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[non_exhaustive]
pub enum Format {
    /// One self-contained record per lease.
    Naive,
    /// The oldest format of a release of Ignite that can store the batch: `compact-v1`, with a
    /// section for zones only if it needs one. Decoders report the variant, never this value.
    Compact,
    /// `compact-v1` without the section for zones, as Ignite 3.0 writes it.
    CompactV1TablesOnly,
    /// Leases grouped by table, with a dictionary of nodes, as Ignite 3.1 writes them.
    CompactV1,
    /// `compact-v1` that also supports more than 8 node ids under at most 8 names. Ignite's main
    /// branch has had it since 2026-04-08 (IGNITE-28013), but no release has it yet.
    CompactV2,
    /// One column per field with an entropy coder.
    Columnar,
}

impl Format {
    /// All formats that bytes can have, oldest first.
    pub const ALL: [Self; 5] = [
        Self::Naive,
        Self::CompactV1TablesOnly,
        Self::CompactV1,
        Self::CompactV2,
        Self::Columnar,
    ];

    /// All formats that a user can name: [`ALL`](Self::ALL) and `compact`.
    pub const NAMED: [Self; 6] = [
        Self::Naive,
        Self::Compact,
        Self::CompactV1TablesOnly,
        Self::CompactV1,
        Self::CompactV2,
        Self::Columnar,
    ];

    /// The formats that reports show side by side.
    #[doc(hidden)]
    pub const COMPARED: [Self; 3] = [Self::Naive, Self::Compact, Self::Columnar];

    /// For [`Compact`](Self::Compact), the oldest variant that can store the batch. That can be
    /// [`CompactV2`](Self::CompactV2), which no release of Ignite reads, so use this only for bytes
    /// that are not meant for Ignite. Any other format is returned unchanged.
    pub fn variant_for(self, batch: &LeaseBatch) -> Self {
        if self != Self::Compact {
            return self;
        }
        // Only a dictionary with more than `MAX_PACKED` nodes can need version 2, so the rows of
        // other batches need not be scanned.
        if batch.dictionary().nodes().len() > MAX_PACKED {
            let used = batch.used_entries().build_dictionary();
            if is_ambiguous_in_v1(used.names().len(), used.nodes().len()) {
                return Self::CompactV2;
            }
        }
        if batch.first_zone().is_some() {
            Self::CompactV1
        } else {
            Self::CompactV1TablesOnly
        }
    }

    /// Whether this is `compact` or one of its variants.
    pub const fn is_compact(self) -> bool {
        matches!(
            self,
            Self::Compact | Self::CompactV1TablesOnly | Self::CompactV1 | Self::CompactV2
        )
    }

    /// The name of the format on the command line and in reports.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Naive => "naive",
            Self::Compact => "compact",
            Self::CompactV1TablesOnly => "compact-v1-tables-only",
            Self::CompactV1 => "compact-v1",
            Self::CompactV2 => "compact-v2",
            Self::Columnar => "columnar",
        }
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

impl FromStr for Format {
    type Err = UnknownFormat;

    fn from_str(text: &str) -> Result<Self, UnknownFormat> {
        let found = Self::NAMED
            .into_iter()
            .find(|format| format.name().eq_ignore_ascii_case(text));
        found.ok_or_else(|| UnknownFormat(text.to_owned()))
    }
}

/// A text that is not the name of a [`Format`].
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error(
    "`{0}` is not a format: expected naive, compact, compact-v1-tables-only, compact-v1, \
     compact-v2 or columnar"
)]
pub struct UnknownFormat(String);

/// A decoded batch and facts about its encoding.
#[derive(Debug, Clone)]
pub struct Decoded {
    /// The leases.
    pub batch: LeaseBatch,
    /// The format of the bytes.
    pub format: Format,
    /// Whether the bytes have a section for zones, empty or not. `columnar` always has one.
    pub has_zones_section: bool,
    /// Number of leases whose holder and candidate can be read in more than one way. Only
    /// `compact-v1` with more than 8 node ids under at most 8 names has such leases, and only a
    /// lenient decoder accepts them.
    pub ambiguous_leases: usize,
    /// Why `batch` may differ from the leases that were written. This is the error that a strict
    /// decoder returns for the same bytes, so only a lenient decoder sets it.
    pub doubt: Option<DecodeError>,
}

impl Decoded {
    /// Turns the [`doubt`](Self::doubt) of a lenient decoder into an error.
    pub fn without_doubt(self) -> Result<Self, DecodeError> {
        match self.doubt {
            Some(doubt) => Err(doubt),
            None => Ok(self),
        }
    }
}

/// Limits of a decoder.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DecodeLimits {
    /// Maximum number of leases in a `columnar` batch. Equal leases take no bytes there, so a
    /// batch of a few bytes can decode to any number of leases, each 32 to 80 bytes in memory.
    /// In the other formats the size of the input limits the number of leases.
    pub max_leases: usize,
}

impl Default for DecodeLimits {
    /// 16 Mi leases, which take 512 MiB in memory. Encoders refuse larger batches.
    fn default() -> Self {
        Self {
            max_leases: 16 << 20,
        }
    }
}

/// The purpose of some bytes in an encoded batch.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Purpose {
    /// Magic, version and shared timestamps; in `naive`, the number of leases.
    Header,
    /// Names in the dictionary, with their lengths and their number.
    Names,
    /// Node ids in the dictionary, with their name indexes and their number.
    NodeIds,
    /// Numbers of objects and of their partitions.
    Counts,
    /// Ids of tables and zones.
    ObjectIds,
    /// Complete group ids.
    GroupIds,
    /// Flags of leases.
    Flags,
    /// Partitions without a lease.
    Gaps,
    /// Indexes of holders and candidates.
    Nodes,
    /// Complete names of holders.
    HolderNames,
    /// Complete ids of holders.
    HolderIds,
    /// Complete names of candidates, or the mark that there is none.
    Candidates,
    /// Complete start times.
    Starts,
    /// Times that starts are relative to.
    StartBases,
    /// Starts, stored as the time from start to expiration.
    Durations,
    /// Logical parts of starts.
    StartLogicals,
    /// The distinct combinations of holder, flags and candidate.
    Assignments,
    /// Assignment and start of each lease, coded together.
    Leases,
    /// Expirations; in the compact formats only those that differ from the common one.
    Expirations,
}

impl Purpose {
    /// The name of the purpose in reports.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Header => "header",
            Self::Names => "dictionary: names",
            Self::NodeIds => "dictionary: node ids",
            Self::Counts => "counts",
            Self::ObjectIds => "object ids",
            Self::GroupIds => "group ids",
            Self::Flags => "flags",
            Self::Gaps => "gaps",
            Self::Nodes => "holders and candidates",
            Self::HolderNames => "holder names",
            Self::HolderIds => "holder ids",
            Self::Candidates => "candidates",
            Self::Starts => "starts",
            Self::StartBases => "starts: bases",
            Self::Durations => "durations",
            Self::StartLogicals => "start logicals",
            Self::Assignments => "assignments",
            Self::Leases => "leases",
            Self::Expirations => "expirations",
        }
    }
}

/// An error in encoded bytes, with its position.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("byte {offset}, {field}: {kind}")]
pub struct DecodeError {
    /// Offset of the first byte of the invalid field, or the end of the data if bytes are missing.
    pub offset: usize,
    /// Name of the field, such as `minimum expiration`.
    pub field: &'static str,
    /// What is wrong with the field.
    pub kind: DecodeErrorKind,
}

/// What is wrong with a field.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum DecodeErrorKind {
    /// The bytes end before or within the field.
    #[error("the data ends here ({missing} more byte(s) needed)")]
    Truncated {
        /// Minimum number of missing bytes.
        missing: usize,
    },
    /// A number outside the field's range.
    #[error("{value} is outside {low}..={high}")]
    OutOfRange {
        /// The number.
        value: i128,
        /// Smallest valid number.
        low: i128,
        /// Largest valid number.
        high: i128,
    },
    /// More items than the remaining bytes can hold.
    #[error("{count} is more than the remaining {left} byte(s) can hold")]
    CountTooLarge {
        /// Number of items.
        count: u64,
        /// Number of remaining bytes.
        left: usize,
    },
    /// More leases than [`DecodeLimits`] allows.
    #[error("more than {limit} leases, the limit of this reader")]
    TooManyLeases {
        /// Maximum number of leases.
        limit: usize,
    },
    /// The bytes of some leases stand for more than one pair of holder and candidate.
    #[error(
        "{leases} lease(s) can be decoded in more than one way, the first of them {first}: \
         compact-v1 was written with more than 8 node ids for at most 8 names"
    )]
    Ambiguous {
        /// Number of such leases.
        leases: usize,
        /// The group of the first one.
        first: GroupId,
    },
    /// A `compact-v1` batch ends after its tables, like one of Ignite 3.0, but its header or its
    /// dictionary describes leases that it does not have.
    #[error(
        "the batch is cut off before its distribution zones: it lists nodes or expirations that \
         none of its leases has"
    )]
    MissingZones,
    /// Any other error. The text says what was found and what was expected.
    #[error("{0}")]
    Invalid(String),
}

/// Why a batch can't be encoded in a format.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum EncodeError {
    /// The format supports tables only, but the batch has a lease of a zone.
    #[error(
        "{group}: {format} supports tables only, not distribution zones; use compact-v1, compact-v2 or columnar"
    )]
    ZonesNotSupported {
        /// The format.
        format: Format,
        /// First group of a zone.
        group: GroupId,
    },
    /// More than 8 node ids under at most 8 names, which `compact-v1` can't represent.
    #[error(
        "{ids} node ids under {names} node names: with at most 8 names, compact-v1 supports at most \
         8 ids; use compact-v2, which no release of Ignite reads"
    )]
    TooManyIdsForV1 {
        /// Number of names, at most 8.
        names: usize,
        /// Number of ids, more than 8.
        ids: usize,
    },
    /// The same node id under two names. Only `naive` supports that.
    #[error(
        "{group}: node id {id} has two names, `{first}` and `{second}`; only naive supports that"
    )]
    IdWithTwoNames {
        /// First group that uses the second name, or any group if none does.
        group: GroupId,
        /// The id.
        id: NodeId,
        /// One name.
        first: NodeName,
        /// The other name.
        second: NodeName,
    },
    /// A size above the format's limit, such as the length of a name or the number of leases.
    #[error("{what} of {size} is above the format's limit of {limit}")]
    TooLarge {
        /// What is too large.
        what: &'static str,
        /// Its size.
        size: u64,
        /// Maximum size.
        limit: u64,
    },
    /// The list of changed groups of a delta is not strictly ascending.
    #[error("{group}: the changed partitions of a delta must be strictly ascending")]
    ChangesNotAscending {
        /// First group that is not above its predecessor.
        group: GroupId,
    },
    /// A lease was added or removed, but the delta's list of changed groups does not contain its
    /// group.
    #[error(
        "the listed changes lead to {expected} leases, but the next batch has {found}: \
         a partition that changed is not listed"
    )]
    UnlistedChange {
        /// Number of leases according to the list.
        expected: usize,
        /// Number of leases in the next batch.
        found: usize,
    },
    /// A changed row has an own expiration that equals the common one. After decoding, it could not
    /// be distinguished from a row without an own expiration.
    #[error(
        "{group}: the own expiration equals the common one; call `apply` after changing the \
         common expiration"
    )]
    OwnExpirationIsCommon {
        /// The group.
        group: GroupId,
    },
}
