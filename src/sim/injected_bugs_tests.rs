//! Tests of the checker: it finds each injected bug within 200 seeds, and the schedule can be
//! shortened to at most 10 operations. It also finds the bug with 30 nodes, where it does not ask each node at each event.
//! `cargo test --lib injected_bug -- --nocapture` prints a
//! table.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;

use crate::cluster::scenario::Scenario;
use crate::injected_bugs::{Bug, enable_bug};
use crate::metastorage::memory::MemoryStore;
use crate::sim::campaign::{RunResult, run};
use crate::sim::check::Invariant;
use crate::sim::shrink::{ShrinkResult, shrink};

/// Maximum number of seeds to find a bug.
const MAX_SEEDS: u64 = 200;

/// Maximum number of operations in a shortened schedule.
const MAX_OPERATIONS: usize = 10;

/// Maximum numbers of runs to shorten a schedule: at first, and if it is still too long.
const MAX_RUNS: [u32; 2] = [40, 600];

const MANY_NODES: u32 = 30;

/// What `leasehold check` runs by default.
const DEFAULT_SWARM: &str = include_str!("../../sims/swarm.toml");

/// All kinds of faults, as in `sims/swarm.toml`, for 2 minutes instead of 9.5.
const SWARM: &str = "
heal = '2m10s'
[cluster]
tables = 4
partitions = 5
nodes = 3
drivers = 2
[swarm]
from = '15s'
until = '2m'
max_per_kind = 4
";

/// Answers that arrive after their lease has ended and the same node has received the next offer.
const LATE_ANSWERS: &str = "
heal = '2m10s'
[cluster]
tables = 4
partitions = 5
nodes = 2
replicas = 2
drivers = 2
[timings]
acceptance-limit = '5s'
[swarm]
from = '15s'
until = '2m'
max_per_kind = 6
always = ['clog', 'slow-link', 'create-tables', 'pause-driver', 'lag-watch']
settings = false
";

/// Eight nodes that restart while tables are created, so that a batch contains more ids than names.
const RESTARTS: &str = "
heal = '2m10s'
cluster = { tables = 4, partitions = 15, nodes = 8 }
store = { format = 'compact-v1', layout = 'full' }
operation = [
    { at = '15s', every = '7s', do = 'restart-node', down = '100ms' },
    { at = '15s', every = '1300ms', do = 'create-tables' },
    { at = '15s', every = '1700ms', do = 'resign' },
]
";

/// Packets are damaged while leases change.
const DAMAGED_PACKETS: &str = "
heal = '1m'
cluster = { tables = 4, partitions = 5 }
exchange = { nodes = 3 }
operation = [
    { at = '10s', do = 'corrupt-packets', from = 'drivers', to = 'nodes', percent = 10, for = '40s' },
    { at = '10s', every = '700ms', do = 'resign' },
]
";

/// A store with almost the maximum tolerated latency, while tables are created.
const SLOW_STORE: &str = "
duration = '2m'
[cluster]
tables = 4
partitions = 5
nodes = 3
drivers = 2
[network]
store-latency = '1300ms'
[[operation]]
at = '20s'
every = '3700ms'
do = 'create-tables'
";

/// A driver whose heartbeats reach the store and whose batches do not.
const BLOCKED: &str = "
duration = '1m30s'
[cluster]
tables = 4
partitions = 5
nodes = 3
drivers = 2
[[operation]]
at = '20s'
do = 'block-batches'
for = '1m'
";

/// A node with a wrong clock, while tables are created.
const FAST_CLOCK: &str = "
duration = '3m'
[cluster]
tables = 4
partitions = 5
nodes = 4
drivers = 2
[clocks]
clock-bound = '5s'
[[operation]]
at = '20s'
do = 'step-clock'
target = 'node1'
step = '700ms'
[[operation]]
at = '30s'
every = '10s'
do = 'create-tables'
";

/// A node that leaves the topology every 15 s, while tables are created.
const FLAPPING: &str = "
duration = '3m'
[cluster]
tables = 4
partitions = 5
nodes = 4
drivers = 2
[[operation]]
at = '20s'
every = '15s'
do = 'leave-node'
node = 'node1'
for = '3s'
[[operation]]
at = '30s'
every = '10s'
do = 'create-tables'
";

/// A node that is unreachable for drivers, while tables are created.
const UNREACHABLE: &str = include_str!("../../sims/unreachable-node.toml");

/// Lost messages, while tables with a single replica per partition are created.
const SINGLE_REPLICAS: &str = "
heal = '1m'
[cluster]
tables = 4
partitions = 5
nodes = 3
replicas = 1
drivers = 2
[[operation]]
at = '20s'
do = 'drop'
percent = 30
for = '30s'
[[operation]]
at = '20s'
every = '5s'
do = 'create-tables'
";

/// Nodes that leave the topology for 400 ms while tables are created. The driver offers their
/// unaccepted leases to other nodes one tick later, which is before the maximum skew has passed.
const SHORT_ABSENCES: &str = "
duration = '2m'
[cluster]
tables = 4
partitions = 5
nodes = 3
drivers = 2
[timings]
tick = '200ms'
[[operation]]
at = '20s'
every = '1100ms'
do = 'create-tables'
[[operation]]
at = '20s'
every = '1700ms'
do = 'leave-node'
for = '400ms'
";

/// A store that loses writes while nodes are cut off.
const LOST_WRITES: &str = "
heal = '2m10s'
[cluster]
tables = 4
partitions = 5
nodes = 3
drivers = 2
[swarm]
from = '15s'
until = '2m'
max_per_kind = 8
always = ['restore-store', 'delete-keys', 'partition', 'pause-node']
";

/// A node that gets the driver's replies 2 s late. Then its own messages are lost.
const FAR_NODE: &str = "
duration = '1m'
[cluster]
tables = 4
partitions = 5
nodes = 3
drivers = 1
[exchange]
nodes = 3
[[operation]]
at = '0s'
do = 'slow-link'
from = 'drivers'
to = 'node1'
delay = '2s'
for = '1m'
[[operation]]
at = '20s'
do = 'cut'
from = 'node1'
for = '20s'
[[operation]]
at = '10s'
do = 'create-tables'
";

/// A holder that gets no renewals.
const DEAF_HOLDER: &str = "
duration = '2m'
cluster = { tables = 4, partitions = 5, drivers = 2 }
operation = [{ at = '20s', do = 'cut-watch', target = 'node1', for = '90s' }]
";

/// An active driver that reaches only the store.
const ISOLATED_DRIVER: &str = "
duration = '2m'
cluster = { tables = 4, partitions = 5, drivers = 2 }
exchange = { nodes = 3 }
operation = [{ at = '20s', do = 'partition', from = 'driver1', to = 'nodes', for = '90s' }]
";

/// An active driver whose heartbeats are stored in time, but which gets late replies.
const SLOW_DRIVER: &str = "
duration = '2m'
cluster = { tables = 4, partitions = 5, drivers = 2 }
exchange = { nodes = 3 }
operation = [{ at = '20s', do = 'slow-link', from = 'store', to = 'driver1', delay = '6s', for = '90s' }]
";

/// Writes of the driver that another writer has overtaken.
const WRITE_CONFLICTS: &str = "
heal = '2m'
cluster = { tables = 4, partitions = 5, drivers = 2 }
operation = [
    { at = '10s', every = '7s', do = 'concurrent-write' },
    { at = '15s', every = '20s', do = 'restart-node', down = '2s' },
]
";

/// Nodes that miss revisions in which leases are replaced.
const MISSED_REVISIONS: &str = "
heal = '2m10s'
cluster = { tables = 4, partitions = 5, drivers = 2 }
operation = [
    { at = '20s', do = 'cut-watch', target = 'node1', for = '20s' },
    { at = '21s', do = 'restart-node', node = 'node2' },
    { at = '39s', do = 'compact' },
]
";

/// The scenario that finds a bug, and the invariants that the bug may violate.
fn expected_detection(bug: Bug) -> (&'static str, &'static [Invariant]) {
    use Invariant::*;
    match bug {
        Bug::NoSkewWait => (SWARM, &[AcceptanceWaits, DisjointLeases, OneServer]),
        Bug::NoPredecessorWait => (SHORT_ABSENCES, &[AcceptanceWaits]),
        Bug::ServeFromGrant | Bug::ServeExpired => (SWARM, &[RightToServe]),
        Bug::NoEpochCondition | Bug::SnapshotIgnoresDelta => (SWARM, &[NoLostUpdate]),
        Bug::CasWithoutRevision => (SWARM, &[NoLostUpdate]),
        Bug::UnknownOutcomeAsCommitted => (SWARM, &[NoLostUpdate, Liveness]),
        Bug::ReplyMatchedByGroup => (LATE_ANSWERS, &[AnsweredAcceptance]),
        Bug::ProlongExpired | Bug::ProlongUnaccepted => (SWARM, &[LegalProlongation]),
        Bug::ProlongForRestartedNode => (SWARM, &[LegalProlongation]),
        Bug::ProlongDenied => (SWARM, &[MonotonicLeases]),
        Bug::ElectedBeforeExpired => (MISSED_REVISIONS, &[ElectionsInOrder]),
        Bug::MissedRevisionsNotCompared => (SWARM, &[ElectionsInOrder]),
        Bug::StartReused => (SWARM, &[StartsIncrease, MonotonicLeases]),
        Bug::UpdateDropped => (
            WRITE_CONFLICTS,
            &[
                AcceptanceWaits,
                NoLostUpdate,
                MonotonicLeases,
                EncodingRoundTrip,
                NodeViewMatchesStore,
            ],
        ),
        Bug::TooManyIdsPacked => (RESTARTS, &[EncodingRoundTrip, NoLostUpdate, StartsIncrease]),
        Bug::DeltaOnWrongSnapshot => (SWARM, &[EncodingRoundTrip]),
        Bug::AckBeforeFlush => (SWARM, &[NothingLost]),
        Bug::ReaderVersionIgnored => (SWARM, &[Readable]),
        Bug::LateReplyDropped => (SWARM, &[RenewedInTime, Liveness]),
        Bug::RenewOnlyWhenDue => (SLOW_STORE, &[RenewedInTime]),
        Bug::HeartbeatIgnored => (SWARM, &[HealthyDriverKept]),
        Bug::HeartbeatWhenStuck => (BLOCKED, &[RenewedInTime]),
        Bug::OfferSentOnce => (SINGLE_REPLICAS, &[Liveness]),
        Bug::WrongClockIgnored => (FAST_CLOCK, &[ReliableHolder]),
        Bug::UnreachableIgnored => (UNREACHABLE, &[ReachableHolder]),
        Bug::FlappingNodeIgnored => (FLAPPING, &[ReliableHolder]),
        Bug::NoWaitAfterRestore | Bug::NoWaitAfterDeletion => {
            (LOST_WRITES, &[OneServer, TokensGrow])
        }
        Bug::DeltaWithoutPredecessor => (SWARM, &[NoLostUpdate]),
        Bug::DeletedKeysHalt => (SWARM, &[ServedInTime, RenewedInTime, Liveness]),
        Bug::StalledHolderKept => (DEAF_HOLDER, &[ServedInTime]),
        Bug::IsolatedDriverKept => (ISOLATED_DRIVER, &[ServedInTime]),
        Bug::SlowDriverKept => (SLOW_DRIVER, &[ServedInTime, RenewedInTime]),
        Bug::ClockLowerBound => (FAR_NODE, &[OneServer]),
        Bug::EarlyRelease => (DEFAULT_SWARM, &[PrimaryKept]),
        Bug::DoneNotRemembered | Bug::DoneWhileServing => (DEFAULT_SWARM, &[FinalDone]),
        Bug::DoneNotCompared | Bug::StartBeforeDone | Bug::DownAsDone | Bug::DoneNotStored => {
            (DEFAULT_SWARM, &[DisjointLeases])
        }
        Bug::RouteByPrimary => (DEFAULT_SWARM, &[Routed]),
        Bug::StopWithoutStart => (DEFAULT_SWARM, &[RequestedDenial]),
        Bug::ClockNotMovedToStart => (DEFAULT_SWARM, &[RightToServe]),
        Bug::SuccessorNotChecked => (DEFAULT_SWARM, &[ReachableHolder]),
        Bug::ExpirationNotSent => (SWARM, &[NodeViewMatchesStore]),
        Bug::DamagedPacketAccepted => (DAMAGED_PACKETS, &[NodeViewMatchesStore, NoFailure]),
    }
}

fn parse(text: &str) -> Scenario {
    let scenario = Scenario::parse_unvalidated(text).expect("a scenario");
    scenario.validate().expect("a valid scenario");
    scenario
}

fn run_seed(swarm: &Scenario, seed: u64) -> (Scenario, RunResult) {
    let scenario = swarm.for_seed(seed);
    let stop = AtomicBool::new(false);
    let result = run(&scenario, MemoryStore::new_crashable, &stop, &mut ());
    (scenario, result.expect("a store"))
}

/// The same faults in a cluster of [`MANY_NODES`], with about as many groups for each node.
fn with_many_nodes(scenario: &Scenario) -> Scenario {
    let (mut large, nodes) = (scenario.clone(), scenario.cluster.nodes);
    large.cluster.nodes = MANY_NODES;
    large.cluster.tables *= MANY_NODES / nodes;
    if scenario.exchange.nodes >= nodes {
        large.exchange.nodes = MANY_NODES;
    }
    large
}

/// Returns the number of runs until a bug violates an invariant with many nodes. `short` has done so with few.
fn find_with_many_nodes(bug: Bug, short: &Scenario) -> Option<u64> {
    if bug == Bug::TooManyIdsPacked {
        // It has no effect with more than 8 nodes.
        return Some(0);
    }
    let swarm = parse(expected_detection(bug).0);
    // In turn: the short schedule with other delays, and a new schedule.
    let scenarios = (0..MAX_SEEDS).flat_map(|seed| {
        let delayed = Scenario {
            seed,
            ..short.clone()
        };
        [delayed, swarm.for_seed(seed)]
    });
    let stop = AtomicBool::new(false);
    let violation = |scenario: &Scenario, bug| {
        enable_bug(bug);
        let result = run(scenario, MemoryStore::new_crashable, &stop, &mut ());
        enable_bug(None);
        result.expect("a store").violation
    };
    let scenarios = scenarios.map(|it| with_many_nodes(&it)).zip(1..);
    let mut valid = scenarios.filter(|(it, _)| it.validate().is_ok());
    let (scenario, runs) = valid.find(|(it, _)| violation(it, Some(bug)).is_some())?;
    assert_eq!(violation(&scenario, None), None, "without {bug:?}");
    Some(runs)
}

/// Returns the number of seeds until a bug violates an expected invariant, and the shortened schedule.
fn find_and_shrink(bug: Bug) -> Option<(u64, ShrinkResult)> {
    let (text, invariants) = expected_detection(bug);
    let swarm = parse(text);
    enable_bug(Some(bug));
    let found = (0..MAX_SEEDS).find_map(|seed| {
        let (scenario, result) = run_seed(&swarm, seed);
        (invariants.contains(&result.violation?.invariant)).then_some((seed + 1, scenario))
    });
    let shrunk = found.and_then(|(seeds, scenario)| {
        let stop = AtomicBool::new(false);
        let within = |runs| shrink(&scenario, MemoryStore::new_crashable, runs, &stop);
        let short = within(MAX_RUNS[0]).filter(|it| it.scenario.operations.len() <= MAX_OPERATIONS);
        let shrunk = short.or_else(|| within(MAX_RUNS[1]))?;
        Some((seeds, shrunk))
    });
    enable_bug(None);
    shrunk
}

#[test]
fn each_injected_bug_is_found_and_its_schedule_is_short() {
    let next = AtomicUsize::new(0);
    let work = || {
        let mut results = Vec::new();
        while let Some(bug) = Bug::ALL.get(next.fetch_add(1, Ordering::Relaxed)) {
            let found = find_and_shrink(*bug);
            let runs =
                (found.as_ref()).and_then(|(_, it)| find_with_many_nodes(*bug, &it.scenario));
            results.push((*bug, found, runs));
        }
        results
    };
    let mut results = thread::scope(|scope| {
        let workers = [scope.spawn(work), scope.spawn(work)];
        workers
            .map(|worker| worker.join().expect("no panic"))
            .concat()
    });
    results.sort_by_key(|(bug, ..)| Bug::ALL.iter().position(|other| other == bug));
    let mut failures = Vec::new();
    println!("seeds  operations  30 nodes  invariant             bug");
    for (bug, result, runs) in &results {
        let description = bug.description();
        let Some((seeds, shrunk)) = result else {
            println!(
                "    -           -         -  {:<20}  {description}",
                "not found"
            );
            failures.push(format!("{bug:?} is not found with {MAX_SEEDS} seeds"));
            continue;
        };
        let operations = shrunk.scenario.operations.len();
        let violation = shrunk.outcome.violation.as_ref().expect("a violation");
        let invariant = violation.invariant;
        if runs.is_none() {
            failures.push(format!("{bug:?} is not found with {MANY_NODES} nodes"));
        }
        println!(
            "{seeds:>5}  {operations:>10}  {:>8}  {:<20}  {description}",
            runs.unwrap_or(0),
            invariant.name()
        );
        if operations > MAX_OPERATIONS {
            failures.push(format!("{bug:?} needs {operations} operations"));
        }
    }
    assert!(failures.is_empty(), "\n{}", failures.join("\n"));
}

#[test]
fn bugs_in_safety_are_also_found_with_the_rules_of_ignite() {
    let swarm = parse(&format!("model = 'ignite-3'{SWARM}"));
    for bug in [
        Bug::NoSkewWait,
        Bug::ServeExpired,
        Bug::ProlongExpired,
        Bug::ProlongDenied,
        Bug::NoEpochCondition,
    ] {
        enable_bug(Some(bug));
        let found = (0..MAX_SEEDS).find_map(|seed| run_seed(&swarm, seed).1.violation);
        enable_bug(None);
        assert!(
            found.is_some_and(|it| expected_detection(bug).1.contains(&it.invariant)),
            "{bug:?}"
        );
    }
}

#[test]
fn no_violation_without_an_injected_bug() {
    let scenarios = [
        SWARM,
        LATE_ANSWERS,
        RESTARTS,
        DAMAGED_PACKETS,
        SLOW_STORE,
        BLOCKED,
        FAST_CLOCK,
        FLAPPING,
        UNREACHABLE,
        SINGLE_REPLICAS,
        SHORT_ABSENCES,
        LOST_WRITES,
        FAR_NODE,
        DEAF_HOLDER,
        ISOLATED_DRIVER,
        SLOW_DRIVER,
        WRITE_CONFLICTS,
        MISSED_REVISIONS,
    ];
    for text in scenarios {
        let swarm = parse(text);
        for seed in 0..MAX_SEEDS / 4 {
            let (_, result) = run_seed(&swarm, seed);
            assert_eq!(result.violation, None, "seed {seed} of {text}");
        }
    }
}
