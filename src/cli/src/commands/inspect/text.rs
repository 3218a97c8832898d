//! The reports of `leasehold inspect` for a terminal.

use leasehold_format::codec::delta::OwnExpiration;

use crate::commands::inspect::delta::{Change, DeltaReport};
use crate::commands::inspect::json::{BatchReport, Part};
use crate::output::{Table, count, counted, decimal, table, utc};

/// Maximum number of a delta's changes that the text report lists. `--json` lists all of them.
const MAX_LISTED_CHANGES: usize = 100;

pub(super) fn of_batch(report: &BatchReport) -> String {
    let mut format = report.format.to_owned();
    if let Some(version) = report.version {
        let zones = if report.zones_section {
            "with"
        } else {
            "without"
        };
        format += &format!(" (version {version}, {zones} a section for zones)");
    }
    if report.stored_record {
        format.push_str(" in a stored record");
    }
    let counts = [
        ("leases", report.leases),
        ("tables", report.tables),
        ("distribution zones", report.zones),
        ("gaps", report.gaps),
        ("node ids", report.nodes),
        ("node names", report.names),
        ("with a candidate", report.candidates),
        ("not accepted", report.unaccepted),
        ("own expiration", report.own_expirations),
    ];
    let counts = counts.map(|(label, value)| vec![label.to_owned(), count(value as u64)]);
    let expiration = utc(report.common_expiration.time());
    let expiration = vec!["common expiration (UTC)".to_owned(), expiration];
    let facts = table(&["", "number"], counts.into_iter().chain([expiration]));
    let percent = |bytes: usize| 100.0 * bytes as f64 / report.bytes.max(1) as f64;
    let mut rows = report.parts.clone();
    rows.push(Part {
        name: "all",
        bytes: report.bytes,
    });
    let sizes = Table::of(&rows)
        .left("part", |part| part.name.to_owned())
        .right("bytes", |part| count(part.bytes as u64))
        .right("share %", |part| decimal(percent(part.bytes), 2))
        .right("bytes per lease", |part| match report.leases {
            0 => "-".to_owned(),
            leases => decimal(part.bytes as f64 / leases as f64, 3),
        });
    format!("{format}\n\n{facts}\n{}", sizes.text())
}

pub(super) fn of_delta(report: &DeltaReport, wide: bool) -> String {
    let delta = &report.delta;
    let number = |number: usize| count(number as u64);
    let logical = match delta.common_logical {
        0 => String::new(),
        logical => format!(", logical {logical}"),
    };
    let snapshot_revision = delta.snapshot_revision.to_string();
    let change = format!("{} ms{logical}", delta.common_change);
    let mut facts = vec![
        ("bytes", number(report.bytes)),
        ("revision of the snapshot", snapshot_revision),
        ("index since the snapshot", delta.delta_index.to_string()),
        ("common expiration changes by", change),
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
    if report.changes.is_empty() {
        text.push_str("\nOnly the common expiration changes.\n");
        return text;
    }
    let listed = report.changes.get(..MAX_LISTED_CHANGES);
    let changes = Table::of(listed.unwrap_or(&report.changes))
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
    let more = report.changes.len().saturating_sub(MAX_LISTED_CHANGES);
    if more > 0 {
        let more = counted(more as u64, "more change");
        text.push_str(&format!("{more} omitted: --json prints all\n"));
    }
    if wide && report.changes.iter().any(|change| change.lease.is_some()) {
        text.push_str(
            "\nTimes are relative to the new common expiration (exp) or the start of the lease.\n",
        );
    }
    text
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
