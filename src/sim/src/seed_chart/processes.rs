//! Describes the present state of each simulated process in a few words: its role, such as
//! "standby", and the faults that act on it, such as "cut off from store". The recorder uses these
//! texts as the labels of bars, and begins a new bar whenever a text changes.

use std::collections::BTreeMap;

use leasehold_driver::election::Role;
use leasehold_metadata::catalog::members::MemberState;
use leasehold_scenario::Process;

use crate::cluster::Cluster;
use crate::cluster::network::FaultKind;
use crate::cluster::process::ProcessClock;

/// The label of a network fault names the processes at the other end of the affected links, as in
/// "cut off from driver1, driver2". If there are more than this many, it gives only their number.
const MAX_NAMED_PEERS: usize = 3;

/// Lists all processes in the order in which the chart shows them: the store, the drivers, and then
/// the nodes.
pub(super) fn all(cluster: &Cluster) -> impl Iterator<Item = Process> + use<> {
    let drivers = (0..cluster.drivers().len()).map(Process::Driver);
    let nodes = (0..cluster.nodes().len()).map(Process::Node);
    [Process::Store].into_iter().chain(drivers).chain(nodes)
}

pub(super) fn count_paused(cluster: &Cluster) -> usize {
    let drivers = cluster.drivers().iter().map(|driver| &driver.mailbox);
    let nodes = cluster.nodes().iter().map(|node| &node.mailbox);
    drivers
        .chain(nodes)
        .chain([&cluster.store_process().mailbox])
        .filter(|mailbox| mailbox.is_paused())
        .count()
}

pub(super) fn role(cluster: &Cluster, process: Process) -> &'static str {
    match process {
        Process::Store if cluster.store_process().is_up() => "up",
        Process::Store => "down",
        Process::Driver(index) => match cluster.drivers()[index].role() {
            Some(Role::Active) => "active",
            Some(Role::Reading) => "taking over",
            Some(Role::Standby | Role::Unknown) => "standby",
            Some(Role::Halted) | None => "down",
        },
        Process::Node(index) => {
            let node = &cluster.nodes()[index];
            match (node.id(), cluster.member_states().get(&node.name)) {
                (None, None | Some(MemberState::Removed)) => "not a member",
                (None, Some(MemberState::Replaced)) => "down, replaced",
                (None, Some(MemberState::Forgotten)) => "down, forgotten",
                (None, _) => "down",
                _ if node.leaving_since.is_some() => "stopping",
                (_, None | Some(MemberState::Member)) => "up",
                (_, Some(state)) => state.name(),
            }
        }
    }
}

/// Describes the faults that act on a process at present, separated by semicolons. The text is
/// empty if there are none.
pub(super) fn faults(cluster: &Cluster, process: Process) -> String {
    let now = cluster.now();
    let max_skew = cluster.scenario().timings.max_skew;
    let is_wrong =
        |clock: &ProcessClock| (clock.ahead(now) + clock.error(now)).unsigned_abs() > max_skew;
    let wrong_clock = "wrong clock, beyond max-skew";
    let own = match process {
        Process::Store => {
            let store = cluster.store_process();
            [
                (store.mailbox.is_paused(), "stalled"),
                (now < store.faults.full_until, "full"),
                (!store.injected_delay(now).is_zero(), "slow"),
            ]
        }
        Process::Driver(index) => {
            let driver = &cluster.drivers()[index];
            [
                (driver.mailbox.is_paused(), "paused"),
                (now < driver.blocked_until, "batches blocked"),
                (is_wrong(&driver.clock), wrong_clock),
            ]
        }
        Process::Node(index) => {
            let node = &cluster.nodes()[index];
            [
                (node.is_paused(), "paused"),
                (node.is_service_down(now), "service down"),
                (is_wrong(&node.clock), wrong_clock),
            ]
        }
    };
    let mut texts: Vec<_> = own
        .into_iter()
        .filter(|(applies, _)| *applies)
        .map(|(_, text)| text.to_owned())
        .collect();
    for (fault, peers) in link_faults(cluster, process) {
        if peers.len() > MAX_NAMED_PEERS {
            texts.push(format!("{fault} {} processes", peers.len()));
        } else {
            let names: Vec<_> = peers
                .into_iter()
                .map(|peer| cluster.name_of(peer))
                .collect();
            texts.push(format!("{fault} {}", names.join(", ")));
        }
    }
    texts.join("; ")
}

/// For each kind of network fault, such as "cut off from", lists the processes to which `process`
/// has a link with that fault.
///
/// A link is reported for only one of its two ends, so that the chart does not show it twice. That
/// end is the node, or the driver for a link between a driver and the store.
fn link_faults(cluster: &Cluster, process: Process) -> BTreeMap<&'static str, Vec<Process>> {
    let is_peer = |peer: &Process| match (process, peer) {
        (Process::Driver(_), Process::Store) | (Process::Node(_), Process::Driver(_)) => true,
        (Process::Node(index), Process::Store) => !cluster.nodes()[index].uses_push,
        _ => false,
    };
    let effects = |from, to| cluster.network().effects_on(from, to, cluster.now());
    let mut faults = BTreeMap::<_, Vec<_>>::new();
    for peer in all(cluster)
        .take(1 + cluster.drivers().len())
        .filter(is_peer)
    {
        for kind in effects(process, peer).chain(effects(peer, process)) {
            let text = match kind {
                FaultKind::Cut => "cut off from",
                FaultKind::Clog => "clogged link to",
                FaultKind::Lose(_) | FaultKind::Corrupt(_) => "lossy link to",
                FaultKind::Duplicate(_) => "duplicates on the link to",
                FaultKind::Slow(_) | FaultKind::Reorder(_) => "slow link to",
                FaultKind::CutWatch | FaultKind::LagWatch(_) => "late watch of the",
            };
            let peers = faults.entry(text).or_default();
            if !peers.contains(&peer) {
                peers.push(peer);
            }
        }
    }
    faults
}
