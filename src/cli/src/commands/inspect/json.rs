//! The output of `leasehold inspect --json`.

use leasehold_format::codec::breakdown::{BatchProfile, SizeBreakdown};
use leasehold_format::codec::delta::{DeltaLease, OwnExpiration};
use leasehold_format::codec::{Format, columnar};
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{NodeId, NodeName};
use serde::Serialize;

use crate::args::input_file::Payload;
use crate::commands::inspect::delta::{Change, DeltaReport};

/// The counts and the sizes of a whole batch. The text report shows the same figures.
#[derive(Serialize)]
pub(super) struct BatchReport {
    pub format: &'static str,
    pub version: Option<u8>,
    pub stored_record: bool,
    pub zones_section: bool,
    pub bytes: usize,
    pub common_expiration: HybridTimestamp,
    pub leases: usize,
    pub tables: usize,
    pub zones: usize,
    pub gaps: usize,
    pub nodes: usize,
    pub names: usize,
    pub candidates: usize,
    pub unaccepted: usize,
    pub own_expirations: usize,
    ambiguous: usize,
    doubt: Option<String>,
    pub parts: Vec<Part>,
}

#[derive(Clone, Serialize)]
pub(super) struct Part {
    #[serde(rename = "part")]
    pub name: &'static str,
    pub bytes: usize,
}

impl BatchReport {
    pub(super) fn new(payload: &Payload, breakdown: &SizeBreakdown) -> Self {
        let decoded = &breakdown.decoded;
        let batch = &decoded.batch;
        let profile = BatchProfile::of(batch);
        let stored_record = payload.header_size > 0;
        let header = stored_record.then_some(("stored record", payload.header_size));
        let sizes = breakdown.sizes.iter();
        let sizes = sizes.map(|(part, bytes)| (part.name(), *bytes));
        let parts = header.into_iter().chain(sizes);
        Self {
            format: decoded.format.name(),
            version: version(decoded.format),
            stored_record,
            zones_section: decoded.has_zones_section,
            bytes: payload.size(),
            common_expiration: batch.common_expiration(),
            leases: batch.len(),
            tables: profile.tables,
            zones: profile.zones,
            gaps: breakdown.gaps,
            nodes: batch.dictionary().nodes().len(),
            names: batch.dictionary().names().len(),
            candidates: profile.candidates,
            unaccepted: profile.unaccepted,
            own_expirations: profile.own_expirations,
            ambiguous: decoded.ambiguous_leases,
            doubt: decoded.doubt.as_ref().map(ToString::to_string),
            parts: parts.map(|(name, bytes)| Part { name, bytes }).collect(),
        }
    }
}

fn version(format: Format) -> Option<u8> {
    match format {
        Format::CompactV1TablesOnly | Format::CompactV1 => Some(1),
        Format::CompactV2 => Some(2),
        Format::Columnar => Some(columnar::header::VERSION),
        _ => None,
    }
}

#[derive(Serialize)]
pub(super) struct DeltaJson<'a> {
    format: &'static str,
    version: u8,
    bytes: usize,
    base: u64,
    step: u64,
    common_change_ms: i64,
    common_logical: u16,
    digest: String,
    new_names: &'a [NodeName],
    new_nodes: Vec<NewNode>,
    removed: usize,
    replaced: usize,
    added: usize,
    changes: Vec<ChangeJson<'a>>,
}

#[derive(Serialize)]
struct NewNode {
    id: NodeId,
    name_index: u32,
}

#[derive(Serialize)]
struct ChangeJson<'a> {
    change: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    position: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    group: Option<String>,
    #[serde(flatten)]
    lease: Option<NewLease<'a>>,
}

#[derive(Serialize)]
struct NewLease<'a> {
    accepted: bool,
    prolongable: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    holder: Option<Node<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    start: Option<Offset>,
    expiration: Expiration,
    #[serde(skip_serializing_if = "Option::is_none")]
    candidate: Option<Node<'a>>,
}

#[derive(Serialize)]
struct Node<'a> {
    index: u32,
    name: Option<&'a str>,
}

/// A time relative to the common expiration.
#[derive(Serialize)]
struct Offset {
    offset_ms: i64,
    logical: u16,
}

#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
enum Expiration {
    Common,
    AfterStartMs(i64),
    #[serde(untagged)]
    At(Offset),
}

impl<'a> DeltaJson<'a> {
    pub(super) fn of(report: &'a DeltaReport) -> Self {
        let delta = &report.delta;
        let new_nodes = delta.new_nodes.iter().map(|node| NewNode {
            id: node.id,
            name_index: node.name,
        });
        let changes = report.changes.iter().map(|change| ChangeJson {
            change: change.kind,
            position: change.position,
            group: change.group.map(|group| group.to_string()),
            lease: change.lease.map(|lease| NewLease::of(change, lease)),
        });
        Self {
            format: "delta",
            version: 1,
            bytes: report.bytes,
            base: delta.snapshot_revision,
            step: delta.delta_index,
            common_change_ms: delta.common_change,
            common_logical: delta.common_logical,
            digest: delta.digest.to_string(),
            new_names: &delta.new_names,
            new_nodes: new_nodes.collect(),
            removed: delta.removed.len(),
            replaced: delta.replaced.len(),
            added: delta.added.len(),
            changes: changes.collect(),
        }
    }
}

impl<'a> NewLease<'a> {
    fn of(change: &'a Change, lease: DeltaLease) -> Self {
        let time = |offset_ms, logical| Offset { offset_ms, logical };
        let node = |index, name| Node { index, name };
        let (grant, candidate) = (lease.grant, lease.candidate);
        Self {
            accepted: lease.accepted,
            prolongable: lease.prolongable,
            holder: grant.map(|grant| node(grant.holder, change.holder.as_deref())),
            start: grant.map(|grant| time(grant.start_offset, grant.start_logical)),
            expiration: match lease.expiration {
                OwnExpiration::Common => Expiration::Common,
                OwnExpiration::AfterStart(millis) => Expiration::AfterStartMs(millis),
                OwnExpiration::At { offset, logical } => Expiration::At(time(offset, logical)),
            },
            candidate: candidate.map(|index| node(index, change.candidate.as_deref())),
        }
    }
}
