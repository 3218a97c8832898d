//! The JSON encoding of snapshots, for people and for peers without the binary encoding.
//!
//! ```json
//! {"node": {"name": "node1", "id": "11111111-1111-1111-a0a0-a0a0a0a0a0a1"}, "window": 175400000,
//!  "sequence": 3, "collects": "weight", "untracked": 0, "costs": {"table/7/3": 120},
//!  "tables": {"table/7": {"type": "quantiles", "keys": "AgEPAQAECAA="}}}
//! ```

use std::borrow::Cow;
use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use leasehold_format::model::ids::{GroupId, IdError, Incarnation, ObjectId};
use leasehold_format::model::lease::LoadReport;
use serde::de::Error;
use serde::{Deserialize, Serialize};

use crate::binary::{TableStatisticsKind, decode_table, encode_table};
use crate::chunks::{Selection, SnapshotWriter};
use crate::statistics::{KeySnapshot, KeyStatistics, StatisticsMode, TableStatistics};

/// The fields of the JSON object that precede `costs`. They are serialized at once, while the costs
/// and tables are written entry by entry.
#[derive(Serialize)]
struct HeaderJson<'a> {
    node: &'a Incarnation,
    window: u64,
    sequence: u64,
    #[serde(rename = "collects")]
    mode: StatisticsMode,
    untracked: u64,
}

#[derive(Deserialize)]
struct SnapshotJson<'a> {
    node: Incarnation,
    window: u64,
    sequence: u64,
    #[serde(rename = "collects")]
    mode: StatisticsMode,
    untracked: u64,
    costs: BTreeMap<GroupName, u64>,
    #[serde(borrow)]
    tables: BTreeMap<ObjectId, TableJson<'a>>,
}

#[derive(Deserialize)]
struct TableJson<'a> {
    #[serde(rename = "type")]
    kind: TableStatisticsKind,
    /// What [`encode_table`] returns, in base64.
    #[serde(borrow)]
    keys: Cow<'a, str>,
}

/// A group as text, such as `table/7/3`.
#[derive(PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(try_from = "String")]
struct GroupName(GroupId);

impl TryFrom<String> for GroupName {
    type Error = IdError;

    fn try_from(text: String) -> Result<Self, IdError> {
        text.parse().map(Self)
    }
}

/// Writes a [`KeySnapshot`] as JSON, entry by entry.
#[derive(Debug, Default)]
pub(crate) struct JsonWriter {
    /// Whether the current map has an entry already.
    needs_comma: bool,
}

impl JsonWriter {
    /// Writes the name of an entry of a map.
    fn begin_entry(&mut self, name: &impl ToString, out: &mut Vec<u8>) {
        if self.needs_comma {
            out.push(b',');
        }
        self.needs_comma = true;
        write_json(&name.to_string(), out);
        out.push(b':');
    }
}

/// Appends a value as JSON. That can't fail, because it writes to memory, and all maps here have
/// strings as keys.
fn write_json(value: &(impl Serialize + ?Sized), out: &mut Vec<u8>) {
    let written = serde_json::to_writer(out, value);
    debug_assert!(written.is_ok(), "{written:?}");
}

impl SnapshotWriter for JsonWriter {
    fn write_header(&mut self, selection: &Selection, out: &mut Vec<u8>) {
        let KeySnapshot { load, keys } = &*selection.snapshot;
        let header = HeaderJson {
            node: &load.node,
            window: load.window,
            sequence: load.sequence,
            mode: keys.mode(),
            untracked: selection.untracked(),
        };
        write_json(&header, out);
        // Removes the header's closing brace, because the costs and tables belong to the same JSON
        // object.
        out.pop();
        out.extend_from_slice(br#","costs":{"#);
    }

    fn write_cost(&mut self, group: GroupId, cost: u64, out: &mut Vec<u8>) {
        self.begin_entry(&group, out);
        write_json(&cost, out);
    }

    fn write_separator(&mut self, _: &Selection, out: &mut Vec<u8>) {
        out.extend_from_slice(br#"},"tables":{"#);
        self.needs_comma = false;
    }

    fn write_table(&mut self, id: ObjectId, keys: &TableStatistics, out: &mut Vec<u8>) {
        let body = encode_table(keys);
        self.begin_entry(&id, out);
        out.extend_from_slice(br#"{"type":"#);
        write_json(&TableStatisticsKind::of(keys), out);
        out.extend_from_slice(br#","keys":""#);
        // Base64 needs no escaping. It is written directly to `out`, which saves a copy.
        let start = out.len();
        out.resize(start + body.len().div_ceil(3) * 4, b'=');
        let written = STANDARD.encode_slice(&body, out.get_mut(start..).unwrap_or_default());
        debug_assert!(written.is_ok(), "{written:?}");
        out.extend_from_slice(br#""}"#);
    }

    fn write_trailer(&mut self, out: &mut Vec<u8>) {
        out.extend_from_slice(b"}}");
    }
}

/// Decodes key statistics from JSON. `limit` becomes their memory limit in bytes, for keys that are
/// added or merged later.
pub(crate) fn read(json: &[u8], limit: usize) -> Result<KeySnapshot, serde_json::Error> {
    let snapshot: SnapshotJson<'_> = serde_json::from_slice(json)?;
    let mut tables = BTreeMap::new();
    for (id, table) in snapshot.tables {
        let body = STANDARD.decode(&*table.keys);
        let body = body.map_err(|error| Error::custom(format!("keys of {id}: {error}")))?;
        let keys = decode_table(table.kind, snapshot.mode, &body);
        let keys = keys.map_err(|error| Error::custom(format!("{id}: {error}")))?;
        tables.insert(id, keys);
    }
    let costs = snapshot.costs.into_iter();
    Ok(KeySnapshot {
        load: LoadReport {
            node: snapshot.node,
            window: snapshot.window,
            sequence: snapshot.sequence,
            costs: costs
                .map(|(GroupName(group), cost)| (group, cost))
                .collect(),
        },
        keys: KeyStatistics::from_tables(snapshot.mode, limit, tables, snapshot.untracked),
    })
}
