//! The report of `leasehold leases` for a terminal.

use std::io::{self, Write};

use leasehold_daemon::live_event::LeaseInfo;
use leasehold_daemon::server::api::{self, LeaseDetails, LeaseEntry};
use leasehold_format::model::lease::LeaseState;
use leasehold_format::model::time::ClusterTime;

use crate::output::{Table, count, counted, relative_time, stdout_is_terminal, utc, utc_seconds};

/// Maximum number of leases that are listed on a terminal. A pipe or a file gets all of them.
const MAX_TERMINAL_ROWS: usize = 100;

pub(super) fn print_list(out: &mut impl Write, list: &api::Leases, wide: bool) -> io::Result<()> {
    let max_rows = if stdout_is_terminal() {
        MAX_TERMINAL_ROWS
    } else {
        usize::MAX
    };
    let rows = list.leases.get(..max_rows).unwrap_or(&list.leases);
    let now = ClusterTime::from_millis(list.time);
    let start = |entry: &LeaseEntry| entry.lease.start.time();
    let expiration = |entry: &LeaseEntry| entry.lease.expiration.time();
    if !rows.is_empty() {
        Table::of(rows)
            .left("partition", |entry| entry.lease.group.to_string())
            .left("holder", |entry| entry.lease.holder_name.to_string())
            .left("state", |entry| entry.state.to_string())
            .left("start", |entry| relative_time(start(entry), now))
            .left("start (UTC)", |entry| utc(start(entry)))
            .only_if(wide)
            .left("expiration", |entry| relative_time(expiration(entry), now))
            .left("expiration (UTC)", |entry| utc(expiration(entry)))
            .only_if(wide)
            .left("next holder", |entry| {
                let next = entry.lease.proposed_candidate.as_deref();
                next.unwrap_or_default().to_owned()
            })
            .only_if(wide)
            .write(out)?;
        writeln!(out)?;
    }
    let total = list.leases.len();
    if total > rows.len() {
        writeln!(
            out,
            "{} more. Name a table or a --holder, or use a pipe to get them all.",
            counted((total - rows.len()) as u64, "lease")
        )?;
    }
    let in_state = |state| {
        let leases = list.leases.iter();
        count(leases.filter(|entry| entry.state == state).count() as u64)
    };
    writeln!(
        out,
        "{}: {} accepted, {} waiting, {} denied, {} expired",
        counted(total as u64, "lease"),
        in_state(LeaseState::Accepted),
        in_state(LeaseState::Waiting),
        in_state(LeaseState::Denied),
        in_state(LeaseState::Expired),
    )
}

pub(super) fn print_one(out: &mut impl Write, one: &LeaseDetails) -> io::Result<()> {
    let lease = &one.lease;
    let next = lease.proposed_candidate.as_deref();
    let now = ClusterTime::from_millis(one.time);
    let time = |time| format!("{}, {} UTC", relative_time(time, now), utc(time));
    let holder = format!("{} ({})", lease.holder_name, lease.holder_id);
    let token = format!("{}, the start of the lease", lease.start);
    let lines = [
        ("partition", lease.group.to_string()),
        ("holder", holder),
        ("state", one.state.to_string()),
        ("start", time(lease.start.time())),
        ("expiration", time(lease.expiration.time())),
        ("fencing token", token),
        ("next holder", next.unwrap_or("none proposed").to_owned()),
    ];
    for (name, value) in lines {
        writeln!(out, "{name:<13}  {value}")?;
    }
    writeln!(out)
}

pub(super) fn describe_change(name: &str, change: &LeaseInfo, wide: bool) -> String {
    let lease = &change.lease;
    let time = ClusterTime::from_millis(change.time);
    let group = lease.group;
    let holder = &lease.holder_name;
    let change = format!("{name}  {group}  {holder}  rev {}", change.revision);
    if !wide {
        return format!("{}  {change}", utc_seconds(time));
    }
    let start = lease.start.time();
    let age = relative_time(start, time);
    format!("{}  {change}  start {age}, {} UTC", utc(time), utc(start))
}

#[cfg(test)]
mod tests {
    use leasehold_format::model::hlc::HybridTimestamp;
    use leasehold_format::model::ids::NodeId;
    use leasehold_format::model::lease::Lease;

    use super::*;
    use crate::output::assert_fits_80_columns;

    #[test]
    fn default_output_fits_80_columns() {
        let time = 1_774_000_000_123;
        let lease = Lease {
            group: "table/123456789/10000".parse().unwrap(),
            holder_name: "node100000".into(),
            holder_id: NodeId::from_halves(u64::MAX, u64::MAX),
            start: HybridTimestamp::new(time - 200 * 86_400_000 - 84_000_000, 65_535).unwrap(),
            expiration: HybridTimestamp::new(time + 119_000, 0).unwrap(),
            accepted: true,
            prolongable: true,
            proposed_candidate: Some("node100000".into()),
        };
        let details = LeaseDetails::new(87_654_321, ClusterTime::from_millis(time), lease.clone());
        let list = api::Leases {
            revision: 87_654_321,
            time,
            leases: vec![
                LeaseEntry {
                    state: details.state,
                    changed: None,
                    lease: lease.clone(),
                };
                3
            ],
            next: None,
            doubt: None,
        };
        let mut text = Vec::new();
        print_list(&mut text, &list, false).unwrap();
        print_one(&mut text, &details).unwrap();
        assert_fits_80_columns(&String::from_utf8(text).unwrap());
        let change = LeaseInfo {
            revision: 87_654_321,
            time,
            lease,
        };
        assert_fits_80_columns(&describe_change("elected", &change, false));
    }
}
