//! `leasehold inspect`: prints the contents of a batch or a delta, and the size of each part.
//!
//! A *record* in this file is the value that the driver stores at a renewal: a whole batch with a
//! header, or a delta. A *row* is the position of a lease in a batch.

use std::io::Write;
use std::path::PathBuf;

use clap::Args;
use leasehold_format::codec::breakdown::{BatchProfile, SizeBreakdown};
use leasehold_format::codec::delta::{DeltaFrame, DeltaLease, DeltaLog, OwnExpiration};
use leasehold_format::codec::{Format, columnar, is_delta};
use leasehold_format::model::ids::GroupId;
use serde_json::{Value, json};

use crate::args::input_file::{Input, Payload, refuse_directory};
use crate::args::stored_record::read_last_record;
use crate::args::{name_parser, parse_revision};
use crate::output::{
    CommandError, Context, Table, count, counted, decimal, print, print_json, print_with, table,
    utc,
};

/// Show the parts of a stored batch or delta, and their sizes
///
/// The command reads a batch in any format, with or without the header that leasehold stores before
/// it. It also reads a delta, which contains only the changes since the previous batch.
///
/// The source is a file or a data directory, on which an instance may be running. With a data
/// directory, the report also names the partitions and nodes that a delta refers to.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  leasehold inspect batch.bin
  leasehold inspect --data mine                      the last stored record
  leasehold inspect --data mine --revision 1200      an earlier record
  leasehold inspect --data mine --raw > record.bin   saves the record")]
pub(crate) struct Inspect {
    /// File with the stored batch or delta. `-` is standard input
    #[arg(default_value = "-")]
    file: PathBuf,
    /// Format of the batch [default: detected]
    #[arg(long, value_parser = name_parser(Format::NAMED, Format::name))]
    format: Option<Format>,
    /// Also accept a batch of Ignite that lacks its distribution zones or leaves a holder open.
    /// The leases can then be wrong
    #[arg(long)]
    lenient: bool,
    /// Read from this data directory instead of a file
    #[arg(long, value_name = "DIR", conflicts_with_all = ["file", "format"])]
    data: Option<PathBuf>,
    /// Show the last record at or before this revision [default: the newest]
    #[arg(long, value_name = "R", value_parser = parse_revision, conflicts_with_all = ["file", "format"])]
    revision: Option<u64>,
    /// Write the unmodified bytes of the record to standard output
    #[arg(long, conflicts_with_all = ["file", "format", "json"])]
    raw: bool,
    /// Show more columns for the changes of a delta: rows, starts and expirations
    #[arg(long, conflicts_with_all = ["raw", "json"])]
    wide: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl Inspect {
    /// Whether the command prints a report, and not the bytes of a record.
    pub(crate) const fn only_prints(&self) -> bool {
        !self.raw
    }

    pub(crate) fn run(self) -> Result<(), CommandError> {
        let (name, bytes, previous) = match &self.data {
            None if self.raw || self.revision.is_some() => {
                let message = "--revision and --raw require a data directory: set it with --data";
                return Err(CommandError::Usage(message.to_owned()));
            }
            None => {
                refuse_directory(&self.file)?;
                let input = Input::new(self.file);
                (input.name(), input.read()?, None)
            }
            Some(data) => {
                let last = read_last_record(data, self.revision)?;
                (
                    format!("revision {}", last.revision),
                    last.bytes,
                    last.previous,
                )
            }
        };
        if self.raw {
            return print_with(|out| out.write_all(&bytes));
        }
        if is_delta(&bytes) {
            let report = DeltaReport::new(&name, &bytes, previous.as_ref())?;
            return if self.json {
                print_json(&report.json())
            } else {
                print(&report.text(self.wide))
            };
        }
        let payload = Payload::new(name, bytes, self.format)?;
        // What `import` has accepted stays readable.
        let breakdown = payload.size_breakdown(self.lenient || self.data.is_some())?;
        let mut parts = Vec::new();
        if payload.header_size > 0 {
            parts.push(("stored record", payload.header_size));
        }
        parts.extend(
            breakdown
                .sizes
                .iter()
                .map(|(part, size)| (part.name(), *size)),
        );
        if self.json {
            print_json(&json(&payload, &breakdown, &parts))
        } else {
            print(&text(&payload, &breakdown, &parts))
        }
    }
}

/// Label, JSON key and value of each count of a batch.
fn counts(breakdown: &SizeBreakdown) -> [(&'static str, &'static str, usize); 9] {
    let batch = &breakdown.decoded.batch;
    let profile = BatchProfile::of(batch);
    let nodes = batch.dictionary().nodes();
    let names = batch.dictionary().names();
    [
        ("leases", "leases", batch.len()),
        ("tables", "tables", profile.tables),
        ("distribution zones", "zones", profile.zones),
        ("gaps", "gaps", breakdown.gaps),
        ("node ids", "nodes", nodes.len()),
        ("node names", "names", names.len()),
        ("with a candidate", "candidates", profile.candidates),
        ("not accepted", "unaccepted", profile.unaccepted),
        ("own expiration", "own_expirations", profile.own_expirations),
    ]
}

fn json(payload: &Payload, breakdown: &SizeBreakdown, parts: &[(&str, usize)]) -> Value {
    let decoded = &breakdown.decoded;
    let parts = parts.iter();
    let parts = parts.map(|(part, bytes)| json!({"part": part, "bytes": bytes}));
    let mut document = json!({
        "format": decoded.format.name(),
        "version": version(decoded.format),
        "stored_record": payload.header_size > 0,
        "zones_section": decoded.has_zones_section,
        "bytes": payload.size(),
        "common_expiration": decoded.batch.common_expiration(),
        "ambiguous": decoded.ambiguous_leases,
        "doubt": decoded.doubt.as_ref().map(ToString::to_string),
        "parts": parts.collect::<Vec<_>>(),
    });
    for (_, key, value) in counts(breakdown) {
        document[key] = value.into();
    }
    document
}

fn version(format: Format) -> Option<u8> {
    match format {
        Format::CompactV1TablesOnly | Format::CompactV1 => Some(1),
        Format::CompactV2 => Some(2),
        Format::Columnar => Some(columnar::header::VERSION),
        _ => None,
    }
}

fn text(payload: &Payload, breakdown: &SizeBreakdown, parts: &[(&str, usize)]) -> String {
    let decoded = &breakdown.decoded;
    let batch = &decoded.batch;
    let mut format = decoded.format.to_string();
    if let Some(version) = version(decoded.format) {
        let zones = if decoded.has_zones_section {
            "with"
        } else {
            "without"
        };
        format.push_str(&format!(
            " (version {version}, {zones} a section for zones)"
        ));
    }
    if payload.header_size > 0 {
        format.push_str(" in a stored record");
    }
    let facts = counts(breakdown).map(|(label, _, value)| (label, count(value as u64)));
    let expiration = batch.common_expiration().time();
    let expiration = ("common expiration (UTC)", utc(expiration));
    let facts = facts.into_iter().chain([expiration]);
    let facts = facts.map(|(label, value)| vec![label.to_owned(), value]);
    let size = payload.size();
    let percent = |bytes: usize| 100.0 * bytes as f64 / size.max(1) as f64;
    let rows = [parts, &[("all", size)]].concat();
    let sizes = Table::of(&rows)
        .left("part", |(name, _)| (*name).to_owned())
        .right("bytes", |(_, bytes)| count(*bytes as u64))
        .right("share %", |(_, bytes)| decimal(percent(*bytes), 2))
        .right("bytes per lease", |(_, bytes)| match batch.len() {
            0 => "-".to_owned(),
            leases => decimal(*bytes as f64 / leases as f64, 3),
        });
    let facts = table(&["", "number"], facts);
    let sizes = sizes.text();
    format!("{format}\n\n{facts}\n{sizes}")
}

/// Maximum number of a delta's changes that the text report lists. `--json` lists all of them.
const MAX_LISTED_CHANGES: usize = 100;

/// The contents of a delta frame.
struct DeltaReport {
    delta: DeltaFrame,
    bytes: usize,
    changes: Vec<Change>,
}

struct Change {
    kind: &'static str,
    /// The index of the lease in the previous batch. `None` for an added lease.
    position: Option<u32>,
    /// The partition of the lease. A delta identifies a removed or replaced lease only by its
    /// index, so for those this is `None` unless the previous batch is available.
    group: Option<GroupId>,
    /// The new lease. `None` for a removed one.
    lease: Option<DeltaLease>,
    holder: Option<String>,
    candidate: Option<String>,
}

impl DeltaReport {
    /// Decodes a frame. `previous` has the leases that the delta applies to. With it, the report
    /// has the names of groups and nodes, and a delta that does not apply is an error.
    fn new(name: &str, bytes: &[u8], previous: Option<&DeltaLog>) -> Result<Self, CommandError> {
        let delta = DeltaFrame::read(bytes).context(name)?;
        let applied = previous.map(|log| log.apply(bytes));
        let applied = applied.transpose().context(name)?;
        let before = previous.map(|log| log.batch().rows());
        let group = |position: u32| Some(before?.get(position as usize)?.group());
        let after = applied
            .as_ref()
            .map(|(delta_log, _)| delta_log.batch().dictionary());
        let name = |index: u32| match after {
            None => Some(format!("name {index}")),
            Some(dictionary) => Some(dictionary.names().get(index as usize)?.to_string()),
        };
        let holder = |index: u32| match after {
            None => Some(format!("node {index}")),
            Some(dictionary) => name(dictionary.nodes().get(index as usize)?.name),
        };
        let change = |kind, position, group, lease: Option<DeltaLease>| Change {
            kind,
            position,
            group,
            lease,
            holder: lease.and_then(|lease| holder(lease.grant?.holder)),
            candidate: lease.and_then(|lease| name(lease.candidate?)),
        };
        let removed = delta
            .removed
            .iter()
            .map(|at| change("removed", Some(*at), group(*at), None));
        let replaced = delta
            .replaced
            .iter()
            .map(|(at, lease)| change("replaced", Some(*at), group(*at), Some(*lease)));
        let added = delta
            .added
            .iter()
            .map(|(group, lease)| change("added", None, Some(*group), Some(*lease)));
        let changes = removed.chain(replaced).chain(added).collect();
        Ok(Self {
            bytes: bytes.len(),
            changes,
            delta,
        })
    }

    fn json(&self) -> Value {
        let delta = &self.delta;
        let changes: Vec<_> = self.changes.iter().map(Change::json).collect();
        let nodes: Vec<_> = delta
            .new_nodes
            .iter()
            .map(|node| json!({"id": node.id, "name_index": node.name}))
            .collect();
        json!({
            "format": "delta",
            "version": 1,
            "bytes": self.bytes,
            "base": delta.snapshot_revision,
            "step": delta.delta_index,
            "common_change_ms": delta.common_change,
            "common_logical": delta.common_logical,
            "digest": delta.digest.to_string(),
            "new_names": delta.new_names,
            "new_nodes": nodes,
            "removed": delta.removed.len(),
            "replaced": delta.replaced.len(),
            "added": delta.added.len(),
            "changes": changes,
        })
    }

    fn text(&self, wide: bool) -> String {
        let delta = &self.delta;
        let number = |number: usize| count(number as u64);
        let logical = match delta.common_logical {
            0 => String::new(),
            logical => format!(", logical {logical}"),
        };
        let mut facts = vec![
            ("bytes", number(self.bytes)),
            (
                "revision of the snapshot",
                delta.snapshot_revision.to_string(),
            ),
            ("index since the snapshot", delta.delta_index.to_string()),
            (
                "common expiration changes by",
                format!("{} ms{logical}", delta.common_change),
            ),
            ("digest after the delta", delta.digest.to_string()),
            ("removed", number(delta.removed.len())),
            ("replaced", number(delta.replaced.len())),
            ("added", number(delta.added.len())),
        ];
        let names = delta.new_names.iter();
        let nodes = delta.new_nodes.iter();
        facts.extend(names.map(|name| ("new name", name.to_string())));
        facts.extend(nodes.map(|node| ("new node", node.id.to_string())));
        let facts = facts.into_iter();
        let facts = facts.map(|(fact, value)| vec![fact.to_owned(), value]);
        let mut text = format!("delta (version 1)\n\n{}", table(&["", ""], facts));
        if self.changes.is_empty() {
            text.push_str("\nOnly the common expiration changes.\n");
            return text;
        }
        let listed = self.changes.get(..MAX_LISTED_CHANGES);
        let changes = Table::of(listed.unwrap_or(&self.changes))
            .left("change", |change| change.kind.to_owned())
            .right("row", |change| {
                change.position.map_or(String::new(), |at| at.to_string())
            })
            .only_if(wide)
            .left("partition", |change| {
                let group = change.group.map(|group| group.to_string());
                group.unwrap_or_else(|| "?".to_owned())
            })
            .left("holder", Change::holder)
            .left("start", Change::start)
            .only_if(wide)
            .left("expiration", Change::expiration)
            .only_if(wide)
            .left("state", Change::state);
        text.push_str(&format!("\n{}", changes.text()));
        let more = self.changes.len().saturating_sub(MAX_LISTED_CHANGES);
        if more > 0 {
            let more = counted(more as u64, "more change");
            text.push_str(&format!("{more} omitted: --json prints all\n"));
        }
        if wide && self.changes.iter().any(|change| change.lease.is_some()) {
            text.push_str(
                "\nTimes are relative to the new common expiration (exp) or the start of the lease.\n",
            );
        }
        text
    }
}

impl Change {
    fn holder(&self) -> String {
        match (&self.lease, &self.holder) {
            (None, _) => String::new(),
            (Some(_), None) => "unchanged".to_owned(),
            (Some(_), Some(holder)) => holder.clone(),
        }
    }

    fn start(&self) -> String {
        match self.lease.map(|lease| lease.grant) {
            None => String::new(),
            Some(None) => "unchanged".to_owned(),
            Some(Some(grant)) => format_relative("exp", grant.start_offset, grant.start_logical),
        }
    }

    fn expiration(&self) -> String {
        match self.lease.map(|lease| lease.expiration) {
            None => String::new(),
            Some(OwnExpiration::Common) => "exp".to_owned(),
            Some(OwnExpiration::AfterStart(after)) => format_relative("start", after, 0),
            Some(OwnExpiration::At { offset, logical }) => format_relative("exp", offset, logical),
        }
    }

    fn state(&self) -> String {
        let Some(lease) = &self.lease else {
            return String::new();
        };
        let accepted = if lease.accepted {
            "accepted"
        } else {
            "waiting"
        };
        let mut state = vec![accepted.to_owned()];
        if !lease.prolongable {
            state.push("denied".to_owned());
        }
        state.extend(self.candidate.as_ref().map(|name| format!("next {name}")));
        state.join(", ")
    }

    fn json(&self) -> Value {
        let mut value = json!({"change": self.kind});
        if let Some(position) = self.position {
            value["position"] = position.into();
        }
        if let Some(group) = self.group {
            value["group"] = group.to_string().into();
        }
        let Some(lease) = &self.lease else {
            return value;
        };
        value["accepted"] = lease.accepted.into();
        value["prolongable"] = lease.prolongable.into();
        if let Some(grant) = lease.grant {
            value["holder"] = json!({"index": grant.holder, "name": self.holder});
            value["start"] = json!({
                "offset_ms": grant.start_offset,
                "logical": grant.start_logical,
            });
        }
        value["expiration"] = match lease.expiration {
            OwnExpiration::Common => json!("common"),
            OwnExpiration::AfterStart(after) => json!({"after_start_ms": after}),
            OwnExpiration::At { offset, logical } => {
                json!({"offset_ms": offset, "logical": logical})
            }
        };
        if let Some(candidate) = lease.candidate {
            value["candidate"] = json!({"index": candidate, "name": self.candidate});
        }
        value
    }
}

/// A time relative to a base: `exp - 4983 ms`.
fn format_relative(base: &str, offset: i64, logical: u16) -> String {
    let sign = if offset < 0 { '-' } else { '+' };
    let logical = match logical {
        0 => String::new(),
        logical => format!(" .{logical}"),
    };
    format!("{base} {sign} {} ms{logical}", offset.unsigned_abs())
}
