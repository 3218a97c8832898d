//! The steps from `naive` to `compact`, and a writer and a reader for any set of them.
//!
//! The first ten steps are those of IGNITE-23496. The last one is in Ignite's code, but not in the
//! ticket's list. Without any step the bytes are those of `naive`, and with all steps those of
//! `compact`. The layouts between exist only to measure what a step saves: they are not stored,
//! and no other decoder reads them. [`LayoutStep`] describes each step.

use crate::codec::compact::{
    self, ACCEPTED, GAP, HAS_CANDIDATE, Header, LOGICAL, OWN_EXPIRATION, PROLONGABLE,
};
use crate::codec::format::{DecodeError, EncodeError, Format, PACKED_SHIFT};
use crate::codec::reader::{Reader, invalid, put};
use crate::codec::{mutf8, naive};
use crate::model::batch::LeaseBatch;
use crate::model::dictionary::{Dictionary, DictionaryNode, UsedEntries};
use crate::model::hlc::HybridTimestamp;
use crate::model::ids::{GroupId, GroupKind, NodeId, NodeName};
use crate::model::lease::Lease;
use crate::model::row::Row;

/// One change of the format.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LayoutStep {
    /// A group id is two numbers instead of a serialized Java object. Without this step, each lease
    /// has the whole object, even if other steps make it redundant.
    PlainGroupIds,
    /// Numbers have a variable length. Without this step, a number takes 4 bytes, a physical time
    /// 6, and a logical time 2.
    Varints,
    /// Names and ids of nodes are written once. Leases refer to them by index. Without this step,
    /// each lease has the names, and the id as 36 characters.
    Dictionary,
    /// An expiration is the time since the earliest one, and a start the time until the expiration.
    TimeDifferences,
    /// The most frequent expiration is written once, and a flag marks the leases with another one.
    CommonExpiration,
    /// The logical part of an expiration is left out if it is 0. A flag says whether it follows.
    NoLogicalPart,
    /// The booleans of a lease share one byte. Without this step, each takes a byte, and −1 stands
    /// for a missing candidate.
    FlagsByte,
    /// The position of a lease gives its partition. A partition without a lease takes one byte.
    PartitionsByPosition,
    /// The id of a table is written once, before its leases.
    GroupByTable,
    /// The id of a table is the difference from the previous one.
    TableIdDifferences,
    /// With at most 8 nodes, the indexes of holder and candidate share one number.
    PackedNodes,
}

impl LayoutStep {
    /// All steps, in the order in which IGNITE-23496 lists them.
    pub const ALL: [Self; 11] = [
        Self::PlainGroupIds,
        Self::Varints,
        Self::Dictionary,
        Self::TimeDifferences,
        Self::CommonExpiration,
        Self::NoLogicalPart,
        Self::FlagsByte,
        Self::PartitionsByPosition,
        Self::GroupByTable,
        Self::TableIdDifferences,
        Self::PackedNodes,
    ];

    /// The number of the step in IGNITE-23496, from 1. `None` if that ticket does not list the
    /// step.
    pub const fn number(self) -> Option<u32> {
        match self {
            Self::PackedNodes => None,
            step => Some(step as u32 + 1),
        }
    }

    /// The name of the step in reports.
    pub const fn name(self) -> &'static str {
        match self {
            Self::PlainGroupIds => "no Java serialization",
            Self::Varints => "varints",
            Self::Dictionary => "dictionary of nodes",
            Self::TimeDifferences => "times as differences",
            Self::CommonExpiration => "one common expiration",
            Self::NoLogicalPart => "no logical part if 0",
            Self::FlagsByte => "flags in one byte",
            Self::PartitionsByPosition => "partitions by position",
            Self::GroupByTable => "grouped by table",
            Self::TableIdDifferences => "table ids as differences",
            Self::PackedNodes => "two nodes in one byte",
        }
    }
}

/// A set of steps.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LayoutSteps {
    bits: u16,
}

impl LayoutSteps {
    /// The layout of `naive`.
    pub const NONE: Self = Self { bits: 0 };

    /// The layout of `compact`.
    pub const ALL: Self = Self::through(LayoutStep::PackedNodes);

    /// A step and all steps before it.
    pub const fn through(last: LayoutStep) -> Self {
        Self {
            bits: (2 << last as u16) - 1,
        }
    }

    /// This set of steps without `step`.
    #[must_use]
    pub const fn without(self, step: LayoutStep) -> Self {
        Self {
            bits: self.bits & !(1 << step as u16),
        }
    }

    const fn has(self, step: LayoutStep) -> bool {
        self.bits & 1 << step as u16 != 0
    }

    /// Whether the leases of a table follow each other, after their number.
    const fn has_table_lists(self) -> bool {
        self.has(LayoutStep::GroupByTable) || self.has(LayoutStep::PartitionsByPosition)
    }
}

/// Writes a batch with some of the steps.
///
/// The leases of zones follow those of tables in a second section. So for a batch with zones,
/// which `naive` can't store, the layout without any step is an extension of `naive`.
///
/// # Errors
/// If `compact` can't store the batch, or it is too large for `naive`.
pub fn encode(steps: LayoutSteps, batch: &LeaseBatch) -> Result<Vec<u8>, EncodeError> {
    naive::checked_size(batch)?;
    let variant = Format::Compact.variant_for(batch);
    crate::codec::encode(variant, batch)?;
    let version = if variant == Format::CompactV2 { 2 } else { 1 };
    let used = batch.used_entries().in_dictionary_order();
    let dictionary = used.build_dictionary();
    let mut writer = Writer {
        steps,
        batch,
        header: Header::of(batch, version),
        packs_nodes: packs_nodes(steps, &dictionary),
        used,
        previous_table: 0,
        out: Vec::new(),
    };
    writer.write_header();
    if steps.has(LayoutStep::Dictionary) {
        writer.write_dictionary(&dictionary);
    }
    writer.write_section(GroupKind::Table);
    if batch.first_zone().is_some() || (steps != LayoutSteps::NONE && variant == Format::CompactV2)
    {
        writer.write_section(GroupKind::Zone);
    }
    Ok(writer.out)
}

/// Reads the bytes that [`encode`] has written with the same steps.
///
/// # Errors
/// If the bytes do not have that layout.
pub fn decode(steps: LayoutSteps, bytes: &[u8]) -> Result<LeaseBatch, DecodeError> {
    let mut reader = LayoutReader {
        steps,
        bytes: Reader::new(bytes),
        minimum: 0,
        common: HybridTimestamp::MIN,
        dictionary: Dictionary::default(),
        previous_table: 0,
        leases: Vec::new(),
    };
    reader.read_header()?;
    if steps.has(LayoutStep::Dictionary) {
        reader.read_dictionary()?;
    }
    reader.read_section(GroupKind::Table)?;
    if !reader.bytes.rest().is_empty() {
        reader.read_section(GroupKind::Zone)?;
    }
    reader.bytes.finish("end")?;
    LeaseBatch::from_leases(&reader.leases).map_err(|error| invalid(0, "lease", error.to_string()))
}

/// Whether the indexes of holder and candidate share one number.
fn packs_nodes(steps: LayoutSteps, dictionary: &Dictionary) -> bool {
    let names = dictionary.names().len();
    let ids = dictionary.nodes().len();
    steps.has(LayoutStep::Dictionary)
        && steps.has(LayoutStep::PackedNodes)
        && compact::is_packed(2, names, ids)
}

/// Bytes of a length, a count, an index or an id without [`LayoutStep::Varints`].
const INTEGER_BYTES: usize = 4;

/// Bytes of the physical part of a time without [`LayoutStep::Varints`].
const PHYSICAL_BYTES: usize = 6;

/// Written in place of a candidate's index or the length of its name, if no flag says that there is
/// none.
const NO_CANDIDATE: i64 = -1;

struct Writer<'a> {
    steps: LayoutSteps,
    batch: &'a LeaseBatch,
    header: Header,
    used: UsedEntries<'a>,
    packs_nodes: bool,
    previous_table: i32,
    out: Vec<u8>,
}

impl Writer<'_> {
    fn write_header(&mut self) {
        if self.steps != LayoutSteps::NONE {
            self.out.push(self.header.version);
            self.out.extend_from_slice(&compact::MAGIC);
        }
        if self.steps.has(LayoutStep::TimeDifferences) {
            self.write_number(self.header.minimum, PHYSICAL_BYTES);
        }
        if self.steps.has(LayoutStep::CommonExpiration) {
            self.write_expiration(self.header.common, true);
        }
    }

    fn write_dictionary(&mut self, dictionary: &Dictionary) {
        self.write_integer(dictionary.names().len() as i64);
        for name in dictionary.names() {
            self.write_integer(mutf8::len(name) as i64);
            mutf8::encode(name, &mut self.out);
        }
        self.write_integer(dictionary.nodes().len() as i64);
        for node in dictionary.nodes() {
            let (high, low) = node.id.halves();
            self.out.extend_from_slice(&high.to_le_bytes());
            self.out.extend_from_slice(&low.to_le_bytes());
            self.write_integer(node.name.into());
        }
    }

    /// Writes the leases of all tables, or of all zones.
    fn write_section(&mut self, kind: GroupKind) {
        self.previous_table = 0;
        let rows = self.batch.rows_in_arrival_order();
        let mut rows: Vec<_> = rows.filter(|row| row.group().kind() == kind).collect();
        if !self.steps.has_table_lists() {
            self.write_integer(rows.len() as i64);
            for row in rows {
                self.write_lease(row);
            }
            return;
        }
        rows.sort_by_key(|row| row.group());
        let tables = rows.chunk_by(|a, b| a.group().same_object(b.group()));
        self.write_integer(tables.clone().count() as i64);
        for table in tables {
            self.write_table(table);
        }
    }

    fn write_table(&mut self, rows: &[&Row]) {
        let Some(last) = rows.last().map(|row| row.group()) else {
            return;
        };
        if self.steps.has(LayoutStep::GroupByTable) {
            self.write_table_id(last.object());
        }
        let is_by_position = self.steps.has(LayoutStep::PartitionsByPosition);
        if is_by_position {
            self.write_integer(i64::from(last.partition()) + 1);
        } else {
            self.write_integer(rows.len() as i64);
        }
        let mut next_partition = 0;
        for row in rows {
            if is_by_position {
                let gaps = (row.group().partition() - next_partition) as usize;
                self.out.resize(self.out.len() + gaps, GAP);
                next_partition = row.group().partition() + 1;
            }
            self.write_lease(row);
        }
    }

    fn write_lease(&mut self, row: &Row) {
        let expiration = row.expiration(self.batch.common_expiration());
        self.write_flags(row, expiration);
        if self.steps.has(LayoutStep::Dictionary) {
            self.write_node_indexes(row);
        }
        if self.steps.has(LayoutStep::TimeDifferences) {
            self.write_own_expiration(expiration);
            let duration = expiration.physical() as i64 - row.start().physical() as i64;
            self.write_time(duration, Some(row.start().logical()));
        } else {
            self.write_time(row.start().physical() as i64, Some(row.start().logical()));
            self.write_own_expiration(expiration);
        }
        if !self.steps.has(LayoutStep::Dictionary) {
            self.write_node_texts(row);
        }
        self.write_group(row.group());
    }

    fn write_flags(&mut self, row: &Row, expiration: HybridTimestamp) {
        let all = [
            (ACCEPTED, row.is_accepted()),
            (PROLONGABLE, row.is_prolongable()),
            (HAS_CANDIDATE, row.candidate().is_some()),
            (OWN_EXPIRATION, self.has_own(expiration)),
            (LOGICAL, expiration.logical() != 0),
        ];
        let set = all.into_iter().filter(|(_, is_set)| *is_set);
        let flags = set.fold(0, |flags, (flag, _)| flags | flag);
        if self.steps.has(LayoutStep::FlagsByte) {
            self.out.push(flags);
            return;
        }
        for (flag, is_set) in all {
            if has_own_byte(flag, flags, self.steps, self.packs_nodes) {
                self.out.push(is_set.into());
            }
        }
    }

    fn write_node_indexes(&mut self, row: &Row) {
        let holder = i64::from(self.used.node(row.holder()));
        let candidate = row.candidate().map(|name| i64::from(self.used.name(name)));
        if self.packs_nodes {
            self.write_integer(holder | candidate.unwrap_or(0) << PACKED_SHIFT);
            return;
        }
        self.write_integer(holder);
        match candidate {
            Some(candidate) => self.write_integer(candidate),
            None => self.write_no_candidate(),
        }
    }

    fn write_node_texts(&mut self, row: &Row) {
        let lease = self.batch.lease(row);
        self.write_text(&lease.holder_name);
        self.write_text(&lease.holder_id.to_string());
        match lease.proposed_candidate {
            Some(candidate) => self.write_text(&candidate),
            None => self.write_no_candidate(),
        }
    }

    fn write_no_candidate(&mut self) {
        if !self.steps.has(LayoutStep::FlagsByte) {
            self.write_integer(NO_CANDIDATE);
        }
    }

    fn write_group(&mut self, group: GroupId) {
        if !self.steps.has(LayoutStep::PlainGroupIds) {
            self.write_integer(naive::GROUP_SIZE as i64);
            self.out.extend_from_slice(naive::GROUP_PREFIX);
            self.out.extend_from_slice(&group.partition().to_be_bytes());
            self.out.extend_from_slice(&group.object().to_be_bytes());
            return;
        }
        if !self.steps.has(LayoutStep::PartitionsByPosition) {
            self.write_integer(group.partition().into());
        }
        if !self.steps.has(LayoutStep::GroupByTable) {
            self.write_table_id(group.object());
        }
    }

    fn write_table_id(&mut self, id: i32) {
        self.write_integer(id.wrapping_sub(self.previous_table).into());
        if self.steps.has(LayoutStep::TableIdDifferences) {
            self.previous_table = id;
        }
    }

    /// Whether a lease with this expiration must store it, because the layout has no common
    /// expiration or another one.
    fn has_own(&self, expiration: HybridTimestamp) -> bool {
        !self.steps.has(LayoutStep::CommonExpiration) || expiration != self.header.common
    }

    fn write_own_expiration(&mut self, expiration: HybridTimestamp) {
        if self.has_own(expiration) {
            let has_logical =
                !self.steps.has(LayoutStep::NoLogicalPart) || expiration.logical() != 0;
            self.write_expiration(expiration, has_logical);
        }
    }

    fn write_expiration(&mut self, expiration: HybridTimestamp, has_logical: bool) {
        let mut physical = expiration.physical() as i64;
        if self.steps.has(LayoutStep::TimeDifferences) {
            physical -= self.header.minimum;
        }
        self.write_time(physical, has_logical.then_some(expiration.logical()));
    }

    /// Writes the physical part of a time, and its logical part if one is given. Without varints,
    /// the two together form the little-endian number of a hybrid timestamp.
    fn write_time(&mut self, physical: i64, logical: Option<u16>) {
        if self.steps.has(LayoutStep::Varints) {
            put(&mut self.out, physical);
            if let Some(logical) = logical {
                put(&mut self.out, logical.into());
            }
        } else {
            if let Some(logical) = logical {
                self.out.extend_from_slice(&logical.to_le_bytes());
            }
            self.write_number(physical, PHYSICAL_BYTES);
        }
    }

    fn write_text(&mut self, text: &str) {
        self.write_integer(text.len() as i64);
        self.out.extend_from_slice(text.as_bytes());
    }

    fn write_integer(&mut self, value: i64) {
        self.write_number(value, INTEGER_BYTES);
    }

    /// Writes a varint, or a signed little-endian number of `fixed_bytes`.
    fn write_number(&mut self, value: i64, fixed_bytes: usize) {
        if self.steps.has(LayoutStep::Varints) {
            put(&mut self.out, value);
        } else {
            self.out
                .extend(value.to_le_bytes().iter().take(fixed_bytes));
        }
    }
}

/// Whether `flag` is stored as a byte of its own, in a layout without [`LayoutStep::FlagsByte`].
/// Otherwise it is not stored at all. `flags` must contain the lease's flags that are written
/// before this one.
fn has_own_byte(flag: u8, flags: u8, steps: LayoutSteps, packs_nodes: bool) -> bool {
    match flag {
        HAS_CANDIDATE => packs_nodes,
        OWN_EXPIRATION => steps.has(LayoutStep::CommonExpiration),
        LOGICAL => steps.has(LayoutStep::NoLogicalPart) && flags & OWN_EXPIRATION != 0,
        _ => true,
    }
}

/// The counterpart of [`Writer`], method by method.
struct LayoutReader<'a> {
    steps: LayoutSteps,
    bytes: Reader<'a>,
    /// The time to which expirations are relative, milliseconds.
    minimum: i64,
    common: HybridTimestamp,
    dictionary: Dictionary,
    previous_table: i32,
    leases: Vec<Lease>,
}

/// The holder of a lease, and its proposed candidate.
struct LeaseNodes {
    holder_name: NodeName,
    holder_id: NodeId,
    candidate: Option<NodeName>,
}

impl LayoutReader<'_> {
    fn read_header(&mut self) -> Result<(), DecodeError> {
        if self.steps != LayoutSteps::NONE {
            self.bytes.array::<4>("magic")?;
        }
        if self.steps.has(LayoutStep::TimeDifferences) {
            self.minimum = self.read_number("minimum expiration", PHYSICAL_BYTES)?;
        }
        if self.steps.has(LayoutStep::CommonExpiration) {
            self.common = self.read_expiration(true)?;
        }
        Ok(())
    }

    fn read_dictionary(&mut self) -> Result<(), DecodeError> {
        let mut names = Vec::new();
        for _ in 0..self.read_integer("name count")? {
            let len = self.read_integer("name length")?;
            let name = mutf8::decode(self.bytes.take(len as usize, "name")?);
            names.push(name.map_err(|_| self.error("name"))?.into());
        }
        let mut nodes = Vec::new();
        for _ in 0..self.read_integer("node count")? {
            let id = NodeId::from_halves(self.bytes.u64("node id")?, self.bytes.u64("node id")?);
            let name = self.read_integer("name index of a node")? as u32;
            if name as usize >= names.len() {
                return Err(self.error("name index of a node"));
            }
            nodes.push(DictionaryNode { id, name });
        }
        self.dictionary = Dictionary::from_parts(names, nodes);
        Ok(())
    }

    fn read_section(&mut self, kind: GroupKind) -> Result<(), DecodeError> {
        self.previous_table = 0;
        for _ in 0..self.read_integer("count")? {
            if self.steps.has_table_lists() {
                self.read_table(kind)?;
            } else {
                self.read_lease(kind, None, None)?;
            }
        }
        Ok(())
    }

    fn read_table(&mut self, kind: GroupKind) -> Result<(), DecodeError> {
        let mut table = None;
        if self.steps.has(LayoutStep::GroupByTable) {
            table = Some(self.read_table_id()?);
        }
        for position in 0..self.read_integer("partition count")? {
            if !self.steps.has(LayoutStep::PartitionsByPosition) {
                self.read_lease(kind, table, None)?;
            } else if self.bytes.rest().first() == Some(&GAP) {
                self.bytes.u8("gap")?;
            } else {
                self.read_lease(kind, table, Some(position))?;
            }
        }
        Ok(())
    }

    /// Reads one lease. `table` and `partition` are given if the position of the lease determines
    /// them.
    fn read_lease(
        &mut self,
        kind: GroupKind,
        table: Option<i32>,
        partition: Option<i64>,
    ) -> Result<(), DecodeError> {
        let flags = self.read_flags()?;
        let mut indexed_nodes = None;
        if self.steps.has(LayoutStep::Dictionary) {
            indexed_nodes = Some(self.read_node_indexes(flags)?);
        }
        let (start, expiration);
        if self.steps.has(LayoutStep::TimeDifferences) {
            expiration = self.read_own_expiration(flags)?;
            let (duration, logical) = self.read_time(true)?;
            let physical = (expiration.physical() as i64).saturating_sub(duration);
            start = self.timestamp(physical, logical)?;
        } else {
            let (physical, logical) = self.read_time(true)?;
            start = self.timestamp(physical, logical)?;
            expiration = self.read_own_expiration(flags)?;
        }
        let nodes = match indexed_nodes {
            Some(nodes) => nodes,
            None => self.read_node_texts(flags)?,
        };
        let group = self.read_group(kind, table, partition)?;
        self.leases.push(Lease {
            group,
            holder_name: nodes.holder_name,
            holder_id: nodes.holder_id,
            start,
            expiration,
            accepted: flags & ACCEPTED != 0,
            prolongable: flags & PROLONGABLE != 0,
            proposed_candidate: nodes.candidate,
        });
        Ok(())
    }

    /// Returns the flags of a lease. A flag that is not written is set, except [`LOGICAL`] of a
    /// common expiration, which is not used.
    fn read_flags(&mut self) -> Result<u8, DecodeError> {
        if self.steps.has(LayoutStep::FlagsByte) {
            return self.bytes.u8("flags");
        }
        let packs_nodes = packs_nodes(self.steps, &self.dictionary);
        let mut flags = 0;
        for flag in [
            ACCEPTED,
            PROLONGABLE,
            HAS_CANDIDATE,
            OWN_EXPIRATION,
            LOGICAL,
        ] {
            let is_written = has_own_byte(flag, flags, self.steps, packs_nodes);
            if !is_written || self.bytes.u8("boolean")? != 0 {
                flags |= flag;
            }
        }
        Ok(flags)
    }

    fn read_node_indexes(&mut self, flags: u8) -> Result<LeaseNodes, DecodeError> {
        let mut holder = self.read_integer("holder index")?;
        let mut candidate = NO_CANDIDATE;
        if flags & HAS_CANDIDATE != 0 {
            if packs_nodes(self.steps, &self.dictionary) {
                candidate = holder >> PACKED_SHIFT;
                holder &= (1 << PACKED_SHIFT) - 1;
            } else {
                candidate = self.read_integer("candidate index")?;
            }
        }
        let holder = self.dictionary.nodes().get(holder as usize);
        let holder = holder.ok_or_else(|| self.error("holder index"))?;
        let candidate = match self.dictionary.names().get(candidate as usize) {
            None if candidate != NO_CANDIDATE => return Err(self.error("candidate index")),
            name => name.cloned(),
        };
        Ok(LeaseNodes {
            holder_name: self.dictionary.name(holder.name).clone(),
            holder_id: holder.id,
            candidate,
        })
    }

    fn read_node_texts(&mut self, flags: u8) -> Result<LeaseNodes, DecodeError> {
        let holder_name = self.read_text("holder name")?;
        let holder_id = self.read_text("holder id")?.and_then(|id| id.parse().ok());
        let mut candidate = None;
        if flags & HAS_CANDIDATE != 0 {
            candidate = self.read_text("candidate")?;
        }
        Ok(LeaseNodes {
            holder_name: holder_name.ok_or_else(|| self.error("holder name"))?,
            holder_id: holder_id.ok_or_else(|| self.error("holder id"))?,
            candidate,
        })
    }

    fn read_group(
        &mut self,
        kind: GroupKind,
        table: Option<i32>,
        partition: Option<i64>,
    ) -> Result<GroupId, DecodeError> {
        let group = if self.steps.has(LayoutStep::PlainGroupIds) {
            let partition = match partition {
                Some(partition) => partition,
                None => self.read_integer("partition")?,
            };
            let table = match table {
                Some(table) => table,
                None => self.read_table_id()?,
            };
            GroupId::new(kind, table, partition)
        } else {
            self.read_integer("length of a group id")?;
            self.bytes.take(naive::GROUP_PREFIX.len(), "group id")?;
            let partition = i32::from_be_bytes(self.bytes.array("group id")?);
            let table = i32::from_be_bytes(self.bytes.array("group id")?);
            GroupId::new(kind, table, partition.into())
        };
        group.map_err(|_| self.error("group id"))
    }

    fn read_table_id(&mut self) -> Result<i32, DecodeError> {
        let id = (self.read_integer("table id")? as i32).wrapping_add(self.previous_table);
        if self.steps.has(LayoutStep::TableIdDifferences) {
            self.previous_table = id;
        }
        Ok(id)
    }

    fn read_own_expiration(&mut self, flags: u8) -> Result<HybridTimestamp, DecodeError> {
        if flags & OWN_EXPIRATION == 0 {
            return Ok(self.common);
        }
        self.read_expiration(!self.steps.has(LayoutStep::NoLogicalPart) || flags & LOGICAL != 0)
    }

    fn read_expiration(&mut self, has_logical: bool) -> Result<HybridTimestamp, DecodeError> {
        let (physical, logical) = self.read_time(has_logical)?;
        self.timestamp(physical.saturating_add(self.minimum), logical)
    }

    /// Returns the physical and the logical part.
    fn read_time(&mut self, has_logical: bool) -> Result<(i64, u16), DecodeError> {
        let has_varints = self.steps.has(LayoutStep::Varints);
        let mut logical = 0;
        if has_logical && !has_varints {
            logical = u16::from_le_bytes(self.bytes.array("logical time")?);
        }
        let physical = self.read_number("physical time", PHYSICAL_BYTES)?;
        if has_logical && has_varints {
            logical = self.bytes.ranged("logical time", 0..=u16::MAX.into())? as u16;
        }
        Ok((physical, logical))
    }

    fn timestamp(&self, physical: i64, logical: u16) -> Result<HybridTimestamp, DecodeError> {
        HybridTimestamp::new(physical as u64, logical).map_err(|_| self.error("time"))
    }

    /// Returns `None` for [`NO_CANDIDATE`].
    fn read_text(&mut self, field: &'static str) -> Result<Option<NodeName>, DecodeError> {
        let len = self.read_integer(field)?;
        if len == NO_CANDIDATE {
            return Ok(None);
        }
        let text = str::from_utf8(self.bytes.take(len as usize, field)?);
        Ok(Some(text.map_err(|_| self.error(field))?.into()))
    }

    fn read_integer(&mut self, field: &'static str) -> Result<i64, DecodeError> {
        self.read_number(field, INTEGER_BYTES)
    }

    fn read_number(&mut self, field: &'static str, fixed_bytes: usize) -> Result<i64, DecodeError> {
        if self.steps.has(LayoutStep::Varints) {
            return self.bytes.varint(field);
        }
        let mut bytes = self.bytes.take(fixed_bytes, field)?;
        Ok(bytes::Buf::get_int_le(&mut bytes, fixed_bytes))
    }

    /// The error for an invalid field that has just been read.
    fn error(&self, field: &'static str) -> DecodeError {
        invalid(
            self.bytes.offset(),
            field,
            "the value before this byte is not valid",
        )
    }
}
