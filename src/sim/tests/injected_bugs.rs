//! Tests the checker itself, by turning on each deliberate bug from the crate `injected-bugs`.
//!
//! The default `leasehold check` must find each bug, except for a few that need a special scenario.
//! The list of faults that exposes the bug, its *schedule*, must shrink to at most 10 operations.
//! And the bug must also be found in a cluster of 30 nodes.
//!
//! To add a bug, list it in the crate `injected-bugs`, and put it into the protocol with `inject!`.
//! If it needs a special condition, give it a scenario in [`scenario_of`].
//!
//! `cargo test --test injected_bugs -- --include-ignored --nocapture` prints a table of the
//! results. With `LEASEHOLD_WRITE_GOLDEN=1`, it also saves them for the next run: see [`Hint`].
//! With hints that are out of date, the test takes about twice as long.

// Bugs can't be enabled in a release build.
#![cfg(debug_assertions)]
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test may panic")]

use std::fs;
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;

use leasehold_injected_bugs::{Bug, enable_bugs};
use leasehold_metastorage::memory::MemoryStore;
use leasehold_scenario::Scenario;
use leasehold_sim::campaign::{DEFAULT_SEEDS, RunResult, run};
use leasehold_sim::check::Invariant;
use leasehold_sim::shrink::{ShrinkResult, shrink};

/// For each bug, the list of faults that exposes it must shrink to at most this many operations.
const MAX_OPERATIONS: usize = 10;

/// The maximum number of simulations for shrinking a list of faults. Shrinking is first tried with
/// the small limit, and is repeated with the large one only if the result still has more than
/// [`MAX_OPERATIONS`] operations.
const MAX_RUNS: [u32; 2] = [40, 600];

const MANY_NODES: u32 = 30;

/// The scenario that `leasehold check` runs by default.
const DEFAULT_SWARM: &str = include_str!("../../../sims/swarm.toml");

/// A scenario for the bug `TooManyIdsPacked`. Eight nodes keep restarting while tables are created,
/// so that a batch contains more than eight node ids under only eight names.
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

/// A scenario for the bug `WrongClockIgnored`, which makes the driver offer leases to a node whose
/// clock is wrong. node1 corrects its drifting clock with the time in the driver's messages, but
/// these take 8 s to reach it. In that time its clock drifts ahead by more than the maximum skew of
/// 1 ms. Tables are then created, so that the driver has new leases to offer.
const FAST_CLOCK: &str = "
    duration = '3m'
    cluster = { tables = 2, partitions = 6 }
    lease-interval = '20s'
    max-skew = '1ms'
    network-delay = '200us'
    clock-drift = 500
    detection = '10s'
    operation = [
        { at = '10s', do = 'slow-link', to = 'node1', delay = '8s', for = '3m' },
        { at = '40s', do = 'create-tables', count = 5 },
    ]
";

/// A scenario for the bug `OfferSentOnce`. The offers for a new table are lost when corrupted
/// packets close the connections. Each partition has only one replica, so the driver can't turn to
/// another node, and must send the offers again.
const LOST_OFFERS: &str = "
duration = '90s'
cluster = { tables = 4, partitions = 5, nodes = 3, replicas = 1 }
operation = [
    { at = '20100ms', do = 'create-tables' },
    { at = '20400ms', do = 'corrupt-packets', percent = 100, from = 'drivers', to = 'nodes', for = '300ms' },
]
";

/// A scenario for the bug `EarlierWaitsIgnored`, with which a driver waits for lost leases only as
/// long as the present lease interval. The interval is raised and then lowered again, while the
/// long leases are still valid. Then the store loses these leases, and the only process that still
/// knows them is a node that is cut off.
const SHORTER_LEASES: &str = "
    duration = '1m'
    cluster = { tables = 4, partitions = 5 }
    operation = [
        { at = '10s', do = 'scale-timings', percent = 600 },
        { at = '12s', do = 'scale-timings', percent = 100 },
        { at = '17s', do = 'partition', from = 'node1', to = 'drivers', for = '40s' },
        { at = '17s', do = 'restart-driver', down = '1s' },
        { at = '17s', do = 'delete-keys', prefix = 'lease/batch' },
        { at = '17s', do = 'restart-node', node = 'node2', down = '1s' },
        { at = '17s', do = 'restart-node', node = 'node3', down = '1s' },
    ]
";

/// A scenario for the bug `StopWithoutStart`, with which a node's late request to give up a lease
/// ends the partition's next lease instead. node1 keeps giving up leases of partitions that have no
/// other replica, so it gets their next leases too. Its packets are delayed, so such a request can
/// arrive when the next lease has already begun.
const LATE_STOPS: &str = "
    duration = '40s'
    cluster = { tables = 4, partitions = 5, replicas = 1 }
    operation = [
        { at = '15s', every = '300ms', do = 'resign', node = 'node1', count = 3 },
        { at = '15s', every = '4s', do = 'slow-link', from = 'node1', to = 'drivers', delay = '1s', for = '2s' },
    ]
";

/// A scenario for the bug `ReplyMatchedByGroup`. Offers expire and the driver makes new ones, while
/// the nodes' answers to the expired offers are still on their way.
const LATE_ANSWERS: &str = "
    duration = '40s'
    cluster = { tables = 4, partitions = 5, replicas = 1 }
    detection = '5s'
    acceptance-limit = '5s'
    catch-up = '4s'
    operation = [
        { at = '15s', do = 'slow-link', from = 'nodes', to = 'drivers', delay = '2s', for = '20s' },
        { at = '15s', every = '900ms', do = 'create-tables' },
    ]
";

/// A scenario for the bug `RenewOnlyWhenDue`, with which a batch that is written for another reason
/// does not also renew the leases. The store is slow, and a write for a new table is pending
/// whenever a renewal is due, so a separate renewal comes too late.
const BUSY_SLOW_STORE: &str = "
    duration = '1m'
    cluster = { tables = 4, partitions = 5 }
    store-latency = '1500ms'
    operation = [{ at = '20s', every = '1100ms', do = 'create-tables' }]
";

/// A scenario for the bug `FlappingNodeIgnored`, with which a node that keeps failing gets leases
/// again each time. A node restarts nine times, and the leases are so short that the driver could
/// give it new ones between the restarts.
const FLAPPING_NODE: &str = "
    duration = '40s'
    cluster = { tables = 4, partitions = 5 }
    lease-interval = '1s'
    max-skew = '50ms'
    operation = [{ at = '15s', do = 'restart-storm', node = 'node3', down = '32ms', count = 9 }]
";

/// Returns the text of the scenario in which the checker is expected to find this bug.
fn scenario_of(bug: Bug) -> &'static str {
    match bug {
        Bug::TooManyIdsPacked => RESTARTS,
        Bug::OfferSentOnce => LOST_OFFERS,
        Bug::EarlierWaitsIgnored => SHORTER_LEASES,
        Bug::WrongClockIgnored => FAST_CLOCK,
        Bug::RecordedWaitsIgnored => include_str!("data/safety/deleted-waits.toml"),
        Bug::DenialTrusted => include_str!("data/safety/deleted-denial.toml"),
        Bug::EarlyGapIsShort => include_str!("data/safety/replayed-takeover.toml"),
        Bug::ReconnectIgnored => include_str!("data/safety/pause-is-no-heartbeat.toml"),
        Bug::UnstoredTimeKept => include_str!("data/safety/former-driver-keeps-later-time.toml"),
        Bug::RepeatedBatchIgnored => include_str!("data/checker/clock-drifts-without-batches.toml"),
        _ => DEFAULT_SWARM,
    }
}

/// Each line has the name of a bug, and the two numbers of its [`Hint`].
const HINTS_FILE: &str = "tests/data/injected-bugs.txt";

/// Where the searches for a bug have last succeeded, and where they begin. If the bug no longer
/// shows there, the test still passes, but takes longer.
#[derive(Default)]
struct Hint {
    /// The result of [`find_and_shrink`].
    seed: u64,
    /// The result of [`find_with_many_nodes`].
    attempt: u64,
}

impl Hint {
    fn read(bug: Bug) -> Self {
        let hints = fs::read_to_string(HINTS_FILE).unwrap();
        let name = format!("{bug:?} ");
        let Some(numbers) = hints.lines().find_map(|line| line.strip_prefix(&name)) else {
            return Self::default();
        };
        let (seed, attempt) = numbers.split_once(' ').unwrap();
        Self {
            seed: seed.parse().unwrap(),
            attempt: attempt.parse().unwrap(),
        }
    }
}

/// All numbers below `end`, beginning at `first` and wrapping around.
fn all_from(first: u64, end: u64) -> impl Iterator<Item = u64> {
    (0..end).map(move |offset| (first + offset) % end)
}

/// Enables or disables `bug`, in the surroundings in which it can do harm.
///
/// The rules for short gaps only matter if a proxy hides from the driver that the store was
/// restarted. `ReconnectIgnored` stands for that proxy, so it stays enabled while such a bug is
/// disabled.
fn set_bug(bug: Bug, is_enabled: bool) {
    let needs_proxy = matches!(
        bug,
        Bug::ShortGapIgnored | Bug::EarlyGapIsShort | Bug::DenialTrusted
    );
    let proxy = needs_proxy.then_some(Bug::ReconnectIgnored);
    enable_bugs(proxy.into_iter().chain(is_enabled.then_some(bug)));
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

/// Enlarges the cluster of a scenario to [`MANY_NODES`] nodes. The faults stay the same, and tables
/// are added so that each node has about as many partitions as before.
fn with_many_nodes(scenario: &Scenario) -> Scenario {
    let (mut large, nodes) = (scenario.clone(), scenario.cluster.nodes);
    large.cluster.nodes = MANY_NODES;
    large.cluster.tables *= MANY_NODES / nodes;
    large
}

/// Searches for a violation that the bug causes in a cluster of [`MANY_NODES`] nodes. `short` is a
/// shrunk scenario that exposes the bug in a small cluster.
///
/// Returns the number of the attempt that exposed the bug, 0 if the bug is exempt from this test,
/// or `None` if no attempt exposed it.
fn find_with_many_nodes(bug: Bug, short: &Scenario) -> Option<u64> {
    let swarm = parse(match bug {
        // These bugs need not be found with many nodes. `TooManyIdsPacked` has no effect with more
        // than 8 nodes. The others cause a violation only if every node is restarted, frozen or cut
        // off, and the faults of a small scenario don't hit all nodes of the enlarged cluster.
        Bug::TooManyIdsPacked
        | Bug::EarlierWaitsIgnored
        | Bug::RecordedWaitsIgnored
        | Bug::ActiveWithOldClock
        | Bug::SingleDriverTrustsClock
        | Bug::EarlyGapIsShort
        | Bug::DenialTrusted => {
            return Some(0);
        }
        // This bug needs a drifting clock on every node, or the others cause a batch that ends it.
        Bug::RepeatedBatchIgnored => return Some(0),
        // With many nodes, the random faults of the default scenario need hundreds of runs to
        // expose the following bugs, so each has a scenario of its own.
        Bug::StopWithoutStart => LATE_STOPS,
        Bug::ReplyMatchedByGroup => LATE_ANSWERS,
        Bug::RenewOnlyWhenDue => BUSY_SLOW_STORE,
        Bug::FlappingNodeIgnored => FLAPPING_NODE,
        _ => scenario_of(bug),
    });
    // Alternate between two kinds of run: the faults of `short` with another seed, which changes
    // the random delays, and the bug's full scenario with that seed.
    let attempts = all_from(Hint::read(bug).attempt, 2 * DEFAULT_SEEDS).map(|attempt| {
        let seed = attempt / 2;
        let small = if attempt % 2 == 0 {
            Scenario {
                seed,
                ..short.clone()
            }
        } else {
            swarm.for_seed(seed)
        };
        (with_many_nodes(&small), attempt)
    });
    let stop = AtomicBool::new(false);
    let violation = |scenario: &Scenario, bug| {
        enable_bugs(bug);
        let result = run(scenario, MemoryStore::new_crashable, &stop, &mut ());
        enable_bugs(None);
        result.expect("a store").violation
    };
    let mut valid = attempts.filter(|(scenario, _)| scenario.validate().is_ok());
    let (scenario, attempt) =
        valid.find(|(scenario, _)| violation(scenario, Some(bug)).is_some())?;
    assert_eq!(violation(&scenario, None), None, "without {bug:?}");
    Some(attempt)
}

/// Searches for a seed with which the bug violates an invariant, and whose faults can be shrunk to
/// at most [`MAX_OPERATIONS`]. Returns that seed and the shrunk scenario. It also asserts that the
/// seed has no violation without the bug.
fn find_and_shrink(bug: Bug) -> Option<(u64, ShrinkResult)> {
    let swarm = parse(scenario_of(bug));
    set_bug(bug, true);
    let stop = AtomicBool::new(false);
    let shrunk = all_from(Hint::read(bug).seed, DEFAULT_SEEDS).find_map(|seed| {
        let (scenario, result) = run_seed(&swarm, seed);
        result.violation?;
        let short = MAX_RUNS.into_iter().find_map(|runs| {
            shrink(&scenario, MemoryStore::new_crashable, runs, &stop)
                .filter(|shrunk| shrunk.scenario.operations.len() <= MAX_OPERATIONS)
        })?;
        Some((seed, short))
    });
    set_bug(bug, false);
    if let Some((seed, _)) = &shrunk {
        assert_eq!(run_seed(&swarm, *seed).1.violation, None, "without {bug:?}");
    }
    shrunk
}

#[test]
#[ignore = "slow"]
fn each_injected_bug_is_found_and_its_schedule_is_short() {
    let next = AtomicUsize::new(0);
    let work = || {
        let mut results = Vec::new();
        while let Some(bug) = Bug::ALL.get(next.fetch_add(1, Ordering::Relaxed)) {
            let found = find_and_shrink(*bug);
            let attempt = found
                .as_ref()
                .and_then(|(_, shrunk)| find_with_many_nodes(*bug, &shrunk.scenario));
            results.push((*bug, found, attempt));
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
    let mut hints = String::new();
    println!(" seed  operations  invariant             bug");
    for (bug, result, attempt) in &results {
        let description = bug.description();
        let Some((seed, shrunk)) = result else {
            println!("    -           -  {:<20}  {description}", "not found");
            failures.push(format!(
                "{bug:?} has no short schedule in {DEFAULT_SEEDS} seeds"
            ));
            continue;
        };
        let operations = shrunk.scenario.operations.len();
        let violation = shrunk.outcome.violation.as_ref().expect("a violation");
        let invariant = violation.invariant;
        match attempt {
            Some(attempt) => hints += &format!("{bug:?} {seed} {attempt}\n"),
            None => failures.push(format!("{bug:?} is not found with {MANY_NODES} nodes")),
        }
        println!(
            "{seed:>5}  {operations:>10}  {:<20}  {description}",
            invariant.name()
        );
    }
    assert!(failures.is_empty(), "\n{}", failures.join("\n"));
    if std::env::var_os("LEASEHOLD_WRITE_GOLDEN").is_some() {
        fs::write(HINTS_FILE, hints).unwrap();
    }
}

#[test]
fn a_bug_in_each_safety_rule_is_found() {
    for bug in [
        Bug::ServeExpired,
        Bug::ClockLowerBound,
        Bug::NoSkewWait,
        Bug::CasWithoutRevision,
        Bug::UnknownOutcomeAsCommitted,
        Bug::NoWaitAfterRestore,
        Bug::EarlierWaitsIgnored,
        Bug::StaleLeaseServed,
    ] {
        let swarm = parse(scenario_of(bug));
        enable_bugs(Some(bug));
        let seed = (0..DEFAULT_SEEDS).find(|seed| run_seed(&swarm, *seed).1.violation.is_some());
        enable_bugs(None);
        let seed = seed.unwrap_or_else(|| panic!("{bug:?} is not found"));
        assert_eq!(run_seed(&swarm, seed).1.violation, None, "without {bug:?}");
    }
}

#[test]
fn a_bug_in_each_stored_or_reported_number_is_found_by_its_rule() {
    let swarm = parse(DEFAULT_SWARM);
    for (bug, invariant) in [
        (Bug::NaiveSizeKeepsCandidate, Invariant::ExactSizes),
        (Bug::OldTablesCalledNew, Invariant::TrueCauses),
        (Bug::DownCalledRestarted, Invariant::TrueCauses),
        (Bug::MergeOverwritesBucket, Invariant::ExactSizes),
        (Bug::SnapshotKeepsChanges, Invariant::SnapshotsWhenDue),
        (Bug::HistoryNotCompacted, Invariant::HistoryRetained),
        (Bug::VerifyIgnoresDone, Invariant::StoreVerified),
        (Bug::SilentTooEarly, Invariant::OutagesRecorded),
        (Bug::LeavingNodeNotCounted, Invariant::ServedCounted),
        (Bug::ReplacedTooEarly, Invariant::ReplicasKept),
    ] {
        enable_bugs(Some(bug));
        let found = (0..DEFAULT_SEEDS).find_map(|seed| run_seed(&swarm, seed).1.violation);
        enable_bugs(None);
        assert_eq!(
            found.map(|violation| violation.invariant),
            Some(invariant),
            "{bug:?}"
        );
    }
}

#[test]
fn scenario_of_a_reused_revision_needs_the_condition_on_the_size_record() {
    let scenario = parse(include_str!(
        "data/checker/revision-of-another-writer-reused.toml"
    ));
    enable_bugs(Some(Bug::SizeRecordNotCompared));
    let seed = (0..20).find(|seed| run_seed(&scenario, *seed).1.violation.is_some());
    enable_bugs(None);
    assert_eq!(
        run_seed(&scenario, seed.expect("a violation")).1.violation,
        None
    );
}

#[test]
fn bugs_in_safety_are_also_found_with_the_rules_of_ignite() {
    let swarm = parse(&format!("model = 'ignite-3'\n{DEFAULT_SWARM}"));
    for bug in [
        Bug::NoSkewWait,
        Bug::ServeExpired,
        Bug::ProlongExpired,
        Bug::ProlongDenied,
        Bug::NoEpochCondition,
    ] {
        enable_bugs(Some(bug));
        let found = (0..DEFAULT_SEEDS).find_map(|seed| run_seed(&swarm, seed).1.violation);
        enable_bugs(None);
        assert!(
            found.is_some_and(|violation| violation.invariant != Invariant::ServedInTime),
            "{bug:?}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn no_violation_without_an_injected_bug() {
    assert_no_violation(3..50);
}

#[test]
fn no_violation_without_an_injected_bug_in_a_few_seeds() {
    assert_no_violation(0..3);
}

fn assert_no_violation(seeds: Range<u64>) {
    for text in [
        SHORTER_LEASES,
        RESTARTS,
        LOST_OFFERS,
        FAST_CLOCK,
        LATE_STOPS,
        LATE_ANSWERS,
        BUSY_SLOW_STORE,
        FLAPPING_NODE,
    ] {
        let swarm = parse(text);
        for seed in seeds.clone() {
            let (_, result) = run_seed(&swarm, seed);
            assert_eq!(result.violation, None, "seed {seed} of {text}");
        }
    }
}

#[test]
fn each_known_hole_is_found_without_its_mend_and_only_then() {
    for (name, bug, invariant) in [
        (
            "checker/hole-split-then-restore",
            Bug::StaleLeaseServed,
            Invariant::RightToServe,
        ),
        (
            "checker/hole-stuck-driver",
            Bug::FailedWriteNotRepeated,
            Invariant::ServedInTime,
        ),
        (
            "checker/clock-drifts-without-batches",
            Bug::RepeatedBatchIgnored,
            Invariant::ServedInTime,
        ),
        (
            "checker/upgrade-costs-nothing",
            Bug::LeavingHolderRenewed,
            Invariant::LegalProlongation,
        ),
        (
            "safety/skew-used-twice",
            Bug::AnswerPullsClock,
            Invariant::PhysicalTime,
        ),
        (
            "safety/read-is-no-heartbeat",
            Bug::ReadConfirmsEpoch,
            Invariant::EpochConfirmed,
        ),
        (
            "safety/conflict-is-no-heartbeat",
            Bug::ConflictConfirmsEpoch,
            Invariant::EpochConfirmed,
        ),
        (
            "safety/deleted-epoch-then-restore",
            Bug::MissingEpochTakenAtOnce,
            Invariant::HealthyDriverKept,
        ),
        (
            "safety/deleted-waits",
            Bug::RecordedWaitsIgnored,
            Invariant::LostLeasesAwaited,
        ),
        (
            "safety/frozen-driver-and-node",
            Bug::FrozenDriverGivesTime,
            Invariant::OneServer,
        ),
        (
            "safety/frozen-standby-and-node",
            Bug::FrozenDriverGivesTime,
            Invariant::OneServer,
        ),
        (
            "safety/frozen-standby-takes-over",
            Bug::ActiveWithOldClock,
            Invariant::PhysicalTime,
        ),
        (
            "safety/late-read-old-clock",
            Bug::ActiveWithOldClock,
            Invariant::PhysicalTime,
        ),
        (
            "safety/own-heartbeat-hides-old-clock",
            Bug::ActiveWithOldClock,
            Invariant::PhysicalTime,
        ),
        (
            "safety/single-driver-sets-clock-back",
            Bug::SingleDriverTrustsClock,
            Invariant::PhysicalTime,
        ),
        (
            "safety/replaced-driver-ahead",
            Bug::ReplacedDriverKeepsSending,
            Invariant::ServedInTime,
        ),
        (
            "safety/former-driver-keeps-later-time",
            Bug::UnstoredTimeKept,
            Invariant::ServedInTime,
        ),
        (
            "safety/replayed-takeover",
            Bug::EarlyGapIsShort,
            Invariant::LostLeasesAwaited,
        ),
        (
            "safety/replayed-renewal",
            Bug::EarlyGapIsShort,
            Invariant::OneServer,
        ),
        (
            "safety/deleted-denial",
            Bug::DenialTrusted,
            Invariant::LostLeasesAwaited,
        ),
        (
            "safety/short-gap-hides-renewal",
            Bug::ShortGapIgnored,
            Invariant::LostLeasesAwaited,
        ),
        (
            "safety/deleted-heartbeat",
            Bug::ReconnectIgnored,
            Invariant::OneServer,
        ),
        (
            "safety/pause-is-no-heartbeat",
            Bug::ReconnectIgnored,
            Invariant::OneServer,
        ),
        (
            "safety/two-restores",
            Bug::ReconnectIgnored,
            Invariant::OneServer,
        ),
        (
            "safety/short-freeze-hides-restore",
            Bug::ReconnectIgnored,
            Invariant::OneServer,
        ),
        (
            "safety/restores-in-a-row",
            Bug::ReconnectIgnored,
            Invariant::OneServer,
        ),
    ] {
        let file = format!("{}/tests/data/{name}.toml", env!("CARGO_MANIFEST_DIR"));
        let scenario = parse(&fs::read_to_string(file).expect("a file"));
        let found = [true, false].map(|is_enabled| {
            set_bug(bug, is_enabled);
            (scenario.seed..scenario.seed + 5)
                .find_map(|seed| run_seed(&scenario, seed).1.violation)
                .map(|violation| violation.invariant)
        });
        assert_eq!(found, [Some(invariant), None], "{name}");
    }
}

/// Shrinking tries the default network, whose delay varies. With a takeover time that leaves no
/// room for that, the injected bug would still cause a violation, but the report would wrongly
/// blame the latency for it.
#[test]
fn shrinking_keeps_the_assumptions_of_the_schedule() {
    let has_default_network = |takeover| {
        let scenario = parse(&format!(
            "
            duration = '1m'
            cluster = {{ tables = 1, partitions = 6, drivers = 2 }}
            network-delay = '200us'
            tick = '100ms'
            heartbeat = '100ms'
            takeover = '{takeover}'
            operation = [{{ at = '30s', do = 'restore-store', age = '10s', down = '16s' }}]
            "
        ));
        let stop = AtomicBool::new(false);
        enable_bugs(Some(Bug::CasWithoutRevision));
        let shrunk = shrink(&scenario, MemoryStore::new_crashable, 100, &stop);
        enable_bugs(None);
        shrunk.expect("a violation").scenario.network == Scenario::default().network
    };
    assert!(has_default_network("1500ms"));
    assert!(!has_default_network("201ms"));
}

/// Appends the text of all Rust files below `folder` to `code`, without comments and white space.
/// Folders named `tests` and `injected-bugs` are skipped.
fn read_code(folder: &Path, code: &mut String) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.ends_with("tests") || path.ends_with("injected-bugs") {
            continue;
        }
        if path.is_dir() {
            read_code(&path, code);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            for line in fs::read_to_string(&path).unwrap().lines() {
                code.extend(line.split("//").next().unwrap().split_whitespace());
            }
        }
    }
}

#[test]
fn each_bug_is_injected_and_only_by_the_macro() {
    let mut code = String::new();
    read_code(&Path::new(env!("CARGO_MANIFEST_DIR")).join(".."), &mut code);
    for bug in Bug::ALL {
        assert!(
            code.contains(&format!("inject!({bug:?},")),
            "{bug:?} is not injected anywhere"
        );
    }
    for rest in code.split("leasehold_injected_bugs").skip(1) {
        assert!(
            rest.starts_with("::inject;"),
            "import only `inject`, not {rest:.40}"
        );
    }
}
