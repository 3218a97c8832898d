//! Ids of nodes, tables, distribution zones and replication groups.

use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use thiserror::Error;
use uuid::Uuid;

use crate::quoting::escape_control;

/// The name of a node. It stays the same when the node restarts.
pub type NodeName = Arc<str>;

/// The name of an availability zone: a set of nodes that can fail together. It is unrelated to
/// Ignite's distribution zones, which are sets of partitions.
#[doc(hidden)]
pub type AvailabilityZone = Arc<str>;

/// The id of an incarnation. A node draws a new one at each start.
///
/// # Examples
///
/// ```
/// use leasehold_format::NodeId;
///
/// let id: NodeId = "00000000-0000-0001-0000-000000000002".parse()?;
/// assert_eq!(id, NodeId::from_halves(1, 2));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(transparent)]
pub struct NodeId(Uuid);

impl NodeId {
    /// An id from its most and its least significant 64 bits.
    #[inline]
    pub const fn from_halves(high: u64, low: u64) -> Self {
        Self(Uuid::from_u64_pair(high, low))
    }

    /// The most and the least significant 64 bits.
    #[inline]
    pub fn halves(self) -> (u64, u64) {
        self.0.as_u64_pair()
    }

    /// The id that a node takes when it gives up its leases and its process keeps running. Only the
    /// low half is new, so that a driver can tell this from a restart.
    #[doc(hidden)]
    #[must_use]
    pub fn next_in_process(self, random: u64) -> Self {
        Self::from_halves(self.halves().0, random)
    }

    /// Whether two ids are of the same process; see [`next_in_process`](Self::next_in_process).
    #[doc(hidden)]
    pub fn is_same_process(self, other: Self) -> bool {
        self.halves().0 == other.halves().0
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.hyphenated().fmt(f)
    }
}

impl FromStr for NodeId {
    type Err = IdError;

    /// Accepts only the lower-case form with hyphens.
    fn from_str(text: &str) -> Result<Self, IdError> {
        match Uuid::try_parse(text) {
            Ok(id) if id.hyphenated().to_string() == text => Ok(Self(id)),
            _ => Err(IdError::InvalidNodeId(shorten(text))),
        }
    }
}

/// One run of a node, from a start to the next.
///
/// # Examples
///
/// ```
/// use leasehold_format::{Incarnation, NodeId};
///
/// let first = Incarnation { name: "node1".into(), id: NodeId::from_halves(0, 1) };
/// let restarted = Incarnation { name: "node1".into(), id: NodeId::from_halves(0, 2) };
/// assert_ne!(first, restarted);
/// ```
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Incarnation {
    /// Name of the node.
    pub name: NodeName,
    /// Id of this incarnation.
    pub id: NodeId,
}

/// Whether a partition belongs to a table or to a distribution zone.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum GroupKind {
    /// A table.
    Table,
    /// A distribution zone.
    Zone,
}

impl GroupKind {
    fn parse(text: &str) -> Option<Self> {
        match text {
            "table" => Some(Self::Table),
            "zone" => Some(Self::Zone),
            _ => None,
        }
    }
}

impl fmt::Display for GroupKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Table => "table",
            Self::Zone => "zone",
        })
    }
}

/// The id of a partition, written as `table/7/3` or `zone/1/0`. It consists of a kind, an object id
/// (signed 32 bits) and a partition number (0 to 2^31 − 2). Ignite calls the replicas of a
/// partition a replication group.
///
/// The id is packed into 64 bits, so that the packed numbers are ordered by kind, object id and
/// partition.
///
/// # Examples
///
/// ```
/// use leasehold_format::GroupId;
///
/// let group: GroupId = "table/7/3".parse()?;
/// assert_eq!(group.object(), 7);
/// assert_eq!(group.with_partition(4).to_string(), "table/7/4");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(try_from = "GroupJson", into = "GroupJson")]
pub struct GroupId(u64);

impl GroupId {
    /// Maximum partition. The number of partitions, one more, still fits 31 bits.
    pub const MAX_PARTITION: u32 = i32::MAX as u32 - 1;

    const KIND_BIT: u32 = 63;
    const OBJECT_BIT: u32 = 31;
    const SIGN: u32 = 1 << 31;

    /// The group of a partition. Fails if the partition is negative or above
    /// [`MAX_PARTITION`](Self::MAX_PARTITION).
    pub const fn new(kind: GroupKind, object: i32, partition: i64) -> Result<Self, IdError> {
        if partition < 0 || partition > Self::MAX_PARTITION as i64 {
            return Err(IdError::PartitionOutOfRange(partition));
        }
        Ok(Self::first_of(kind, object).with_partition(partition as u32))
    }

    /// Partition 0 of an object.
    pub const fn first_of(kind: GroupKind, object: i32) -> Self {
        let kind = match kind {
            GroupKind::Table => 0,
            GroupKind::Zone => 1 << Self::KIND_BIT,
        };
        let object = (object as u32 ^ Self::SIGN) as u64;
        Self(kind | object << Self::OBJECT_BIT)
    }

    /// Table or zone.
    #[inline]
    pub const fn kind(self) -> GroupKind {
        if self.0 >> Self::KIND_BIT == 0 {
            GroupKind::Table
        } else {
            GroupKind::Zone
        }
    }

    /// Id of the table or zone.
    #[inline]
    pub const fn object(self) -> i32 {
        ((self.0 >> Self::OBJECT_BIT) as u32 ^ Self::SIGN) as i32
    }

    /// Partition, at most [`MAX_PARTITION`](Self::MAX_PARTITION).
    #[inline]
    pub const fn partition(self) -> u32 {
        self.0 as u32 & !Self::SIGN
    }

    /// The packed form.
    #[inline]
    pub const fn packed(self) -> u64 {
        self.0
    }

    /// Converts the packed form. `None` if its partition is above the maximum.
    #[inline]
    pub const fn from_packed(packed: u64) -> Option<Self> {
        let group = Self(packed);
        if group.partition() > Self::MAX_PARTITION {
            return None;
        }
        Some(group)
    }

    /// Whether both are partitions of the same table or zone.
    #[inline]
    pub const fn same_object(self, other: Self) -> bool {
        self.0 >> Self::OBJECT_BIT == other.0 >> Self::OBJECT_BIT
    }

    /// Another partition of the same object. The caller guarantees that it is at most
    /// [`MAX_PARTITION`](Self::MAX_PARTITION).
    #[inline]
    pub const fn with_partition(self, partition: u32) -> Self {
        Self(self.0 & !(Self::SIGN as u64 - 1) | (partition & !Self::SIGN) as u64)
    }

    /// Adds to the partition. The caller guarantees that the sum is at most
    /// [`MAX_PARTITION`](Self::MAX_PARTITION).
    #[inline]
    pub(crate) const fn plus_partitions(self, partitions: u64) -> Self {
        Self(self.0 + partitions)
    }
}

impl fmt::Display for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.kind(), self.object(), self.partition())
    }
}

impl fmt::Debug for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for GroupId {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        let parse = || {
            let (kind, numbers) = text.split_once('/')?;
            let (object, partition) = numbers.split_once('/')?;
            let object = object.parse::<i64>().ok()?;
            Some((GroupKind::parse(kind)?, object, partition.parse().ok()?))
        };
        let (kind, object, partition) =
            parse().ok_or_else(|| IdError::InvalidGroup(shorten(text)))?;
        let object = i32::try_from(object).map_err(|_| IdError::ObjectOutOfRange(object))?;
        Self::new(kind, object, partition)
    }
}

/// The JSON form of a group id.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct GroupJson {
    kind: GroupKind,
    /// Id of the table or distribution zone.
    object_id: i32,
    /// Number of the partition.
    partition_id: i64,
}

impl From<GroupId> for GroupJson {
    fn from(group: GroupId) -> Self {
        Self {
            kind: group.kind(),
            object_id: group.object(),
            partition_id: i64::from(group.partition()),
        }
    }
}

impl TryFrom<GroupJson> for GroupId {
    type Error = IdError;

    fn try_from(json: GroupJson) -> Result<Self, IdError> {
        Self::new(json.kind, json.object_id, json.partition_id)
    }
}

/// A table or a distribution zone. In text `table/7` or `zone/1`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
#[cfg_attr(
    feature = "schemars",
    derive(schemars::JsonSchema),
    schemars(extend("pattern" = "^(table|zone)/-?[0-9]{1,9}$", "examples" = ["table/7"]))
)]
#[doc(hidden)]
pub struct ObjectId {
    /// Table or distribution zone.
    pub kind: GroupKind,
    /// Its number.
    pub id: i32,
}

impl ObjectId {
    /// A table.
    pub const fn table(id: i32) -> Self {
        Self {
            kind: GroupKind::Table,
            id,
        }
    }

    /// The group of partition 0.
    #[inline]
    pub fn first_group(self) -> GroupId {
        GroupId::first_of(self.kind, self.id)
    }
}

impl From<GroupId> for ObjectId {
    fn from(group: GroupId) -> Self {
        Self {
            kind: group.kind(),
            id: group.object(),
        }
    }
}

impl fmt::Display for ObjectId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.kind, self.id)
    }
}

impl FromStr for ObjectId {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        let parse = || {
            let (kind, id) = text.split_once('/')?;
            let kind = GroupKind::parse(kind)?;
            let id = id.parse().ok()?;
            Some(Self { kind, id })
        };
        parse().ok_or_else(|| IdError::InvalidObject(shorten(text)))
    }
}

impl From<ObjectId> for String {
    fn from(object: ObjectId) -> Self {
        object.to_string()
    }
}

impl TryFrom<String> for ObjectId {
    type Error = IdError;

    fn try_from(text: String) -> Result<Self, IdError> {
        text.parse()
    }
}

/// A table, a zone or one partition: `table/7`, `zone/1` or `table/7/3`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[doc(hidden)]
pub enum GroupSelection {
    /// All partitions of a table or zone.
    Object(ObjectId),
    /// One partition.
    Group(GroupId),
}

impl GroupSelection {
    /// The selected groups.
    pub fn range(self) -> RangeInclusive<GroupId> {
        match self {
            Self::Group(group) => group..=group,
            Self::Object(object) => {
                let first = object.first_group();
                first..=first.with_partition(GroupId::MAX_PARTITION)
            }
        }
    }
}

impl fmt::Display for GroupSelection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Object(object) => object.fmt(f),
            Self::Group(group) => group.fmt(f),
        }
    }
}

impl FromStr for GroupSelection {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        match text.matches('/').count() {
            2.. => text.parse().map(Self::Group),
            _ => text.parse().map(Self::Object),
        }
    }
}

/// Why a text or number is not an id.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum IdError {
    /// The text is not a lower-case UUID.
    #[error(
        "`{0}` is not a node id: expected lower-case hexadecimal like 11111111-1111-1111-a0a0-a0a0a0a0a0a1"
    )]
    InvalidNodeId(String),
    /// The text does not have the form `table/7` or `zone/1`.
    #[error(
        "`{0}` is neither a table nor a distribution zone: expected an id like table/7 or zone/1"
    )]
    InvalidObject(String),
    /// The text does not have the form `table/7/3` or `zone/1/0`.
    #[error(
        "`{0}` is not a group id: expected KIND/OBJECT/PARTITION, for example table/7/3 or zone/1/0"
    )]
    InvalidGroup(String),
    /// The id of a table or zone does not fit 32 bits.
    #[error("table or distribution zone {0} is outside -2147483648..=2147483647")]
    ObjectOutOfRange(i64),
    /// The partition is negative or above [`GroupId::MAX_PARTITION`].
    #[error("partition {0} is outside 0..=2147483646")]
    PartitionOutOfRange(i64),
}

/// A text for an error to quote: at most its first 64 characters, with control characters escaped.
#[doc(hidden)]
pub fn shorten(text: &str) -> String {
    let mut characters = text.chars();
    let mut start: String = characters.by_ref().take(64).collect();
    if characters.next().is_some() {
        start.push('…');
    }
    escape_control(&start, &[]).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packed_groups_keep_their_order() {
        let mut last = None;
        for kind in [GroupKind::Table, GroupKind::Zone] {
            for object in [i32::MIN, -1, 0, 1, i32::MAX] {
                for partition in [0, 1, i64::from(GroupId::MAX_PARTITION)] {
                    let group = GroupId::new(kind, object, partition).unwrap();
                    assert_eq!(
                        (kind, object, partition),
                        (group.kind(), group.object(), i64::from(group.partition()))
                    );
                    assert!(Some(group) > last);
                    assert_eq!(group.to_string().parse(), Ok(group));
                    assert_eq!(
                        GroupId::first_of(kind, object).with_partition(partition as u32),
                        group
                    );
                    last = Some(group);
                }
            }
        }
    }

    #[test]
    fn invalid_groups_are_refused() {
        for bad in [
            "",
            "table",
            "table/1",
            "table/1/-1",
            "zone/1/2147483647",
            "table/1/2/3",
            "Table/1/2",
            "table/4294967296/0",
        ] {
            assert!(bad.parse::<GroupId>().is_err(), "{bad}");
        }
    }

    #[test]
    fn node_ids_have_one_text_form() {
        let text = "11111111-1111-1111-a0a0-a0a0a0a0a0a1";
        let id: NodeId = text.parse().unwrap();
        assert_eq!(id.halves(), (0x1111_1111_1111_1111, 0xA0A0_A0A0_A0A0_A0A1));
        assert_eq!(id.to_string(), text);
        for bad in [
            "11111111-1111-1111-A0A0-a0a0a0a0a0a1",
            "111111111111111 1a0a0a0a0a0a0a0a1",
            "11111111111111111a0a0a0a0a0a0a0a1",
            "",
        ] {
            assert!(bad.parse::<NodeId>().is_err(), "{bad}");
        }
    }

    #[test]
    fn object_text_round_trips() {
        for text in ["table/7", "zone/-1"] {
            assert_eq!(text.parse::<ObjectId>().unwrap().to_string(), text);
        }
        for text in [
            "",
            "table",
            "table/",
            "row/1",
            "table/1/2",
            "table/3000000000",
        ] {
            let error = text.parse::<ObjectId>().unwrap_err().to_string();
            assert!(error.contains("table/7"), "{error}");
        }
        let group: GroupId = "zone/3/9".parse().unwrap();
        assert_eq!(ObjectId::from(group).to_string(), "zone/3");
    }
}
