//! Tests that run *campaigns*: one scenario with many seeds, such as `sims/swarm.toml`, in which
//! each seed draws its own faults. They also replay the saved scenarios in `tests/data/checker` and
//! `tests/data/found`.
//!
//! `LEASEHOLD_TEST_SEEDS=1000 cargo test --test cluster campaign -- --ignored` runs more seeds. To
//! run very many, use `leasehold check`.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use leasehold_format::model::time::DurationExt;
use leasehold_metadata::catalog::limits::FixedLimits;
use leasehold_metastorage::memory::MemoryStore;
use leasehold_scenario::{Action, Operation, Scenario};
use leasehold_sim::campaign::{Campaign, CampaignSummary};

fn swarm() -> Scenario {
    Scenario::parse(include_str!("../../../../sims/swarm.toml")).unwrap()
}

fn run_campaign(scenario: &Scenario, seeds: u64, jobs: usize) -> CampaignSummary {
    run_seeds(scenario, 0..seeds, jobs)
}

/// Runs a scenario once for each offset, with the seed from its file plus that offset.
fn run_from_own_seed(scenario: &Scenario, offsets: &Range<u64>) -> CampaignSummary {
    run_seeds(
        scenario,
        scenario.seed + offsets.start..scenario.seed + offsets.end,
        1,
    )
}

fn run_seeds(scenario: &Scenario, seeds: Range<u64>, jobs: usize) -> CampaignSummary {
    let campaign = Campaign {
        scenario,
        store_factory: MemoryStore::new_crashable,
        jobs,
        stop: &AtomicBool::new(false),
    };
    campaign.run(seeds, |_| true).unwrap()
}

#[test]
#[ignore = "slow"]
fn swarm_has_no_violation_and_the_same_traces_on_one_or_two_threads() {
    let seeds = std::env::var("LEASEHOLD_TEST_SEEDS");
    let seeds = seeds.map_or(200, |seeds| seeds.parse().unwrap());
    let swarm = swarm();
    let summary = run_campaign(&swarm, seeds, 1);
    assert_eq!(summary.failed, None);
    assert_eq!(summary.seeds, seeds);
    assert!(
        summary.elapsed >= Duration::from_secs(seeds * 180),
        "three minutes each"
    );
    // The checker tolerates interruptions for a while after each fault. `demanded` is the remaining
    // time, in which it would report any interruption. That must be at least 69 % of the total, or
    // the availability check would prove little. Seeds with an endlessly repeating fault are left
    // out, because the checker can tolerate interruptions throughout such a run.
    let mut time = summary.partition_time;
    let repeats = |operation: &Operation| {
        operation.every.is_some()
            && !matches!(operation.action, Action::Resign | Action::TimedRequests)
    };
    for seed in (0..seeds).filter(|seed| swarm.for_seed(*seed).operations.iter().any(repeats)) {
        let disturbed = run_seeds(&swarm, seed..seed + 1, 1).partition_time;
        time.total -= disturbed.total;
        time.demanded -= disturbed.demanded;
    }
    assert!(time.demanded * 100 >= time.total * 69, "{time:?}");
    assert_eq!(run_campaign(&swarm, seeds, 2), summary);
}

/// The driver's next write succeeds only if the latest size record is unchanged, so damage to that
/// one can delay a renewal. Damage to an older size record can't, so the checker must not tolerate
/// any interruption after it. With the seed of this test, the damage hits an older size record. The
/// scenario `damaged-size-record` covers the latest one.
#[test]
fn damage_of_an_older_size_record_excuses_no_interruption() {
    let scenario = Scenario::parse(
        "duration = '90s'
         cluster = { tables = 4, partitions = 5, drivers = 2 }
         network = { store-latency = '800ms' }
         operation = [{ at = '60s', do = 'damage-key', prefix = 'sizes/' }]",
    );
    let summary = run_campaign(&scenario.unwrap(), 1, 1);
    assert_eq!(summary.failed, None);
    let time = summary.partition_time;
    assert!(!time.total.is_zero());
    assert_eq!(time.demanded, time.total);
}

/// The settings of three clusters that differ from the default: one with distribution zones and
/// three drivers, one with two nodes, a single driver and long leases, and one with many
/// partitions.
const CLUSTERS: [&str; 3] = [
    "tables = 3\npartitions = 4\nzones = 2\nzone_partitions = 3\nnodes = 5\ndrivers = 3",
    "tables = 2\npartitions = 3\nnodes = 2\nreplicas = 2\n[timings]\nlease-interval = '20s'\n\
     acceptance-limit = '20s'\nmax-skew = '50ms'\ntick = '250ms'\nheartbeat = '250ms'\ntakeover = '5s'",
    "tables = 60\npartitions = 10\nnodes = 9\nreplicas = 5\ndrivers = 2\n[timings]\n\
     max-skew = '1s'\nlease-interval = '8s'\ntakeover = '1200ms'",
];

#[test]
#[ignore = "slow"]
fn clusters_of_other_sizes_and_timings_have_no_violation() {
    for cluster in CLUSTERS {
        let swarm = "[swarm]\nfrom = '10s'\nuntil = '110s'\nmax_per_kind = 5";
        let text = format!("heal = '2m'\n[cluster]\n{cluster}\n{swarm}");
        let summary = run_campaign(&Scenario::parse(&text).unwrap(), 25, 2);
        assert_eq!(summary.failed, None, "{cluster}");
    }
}

#[test]
fn first_seeds_have_no_violation_and_the_same_traces_on_one_or_two_threads() {
    let swarm = swarm();
    let summary = run_campaign(&swarm, 20, 1);
    assert_eq!(summary.failed, None);
    assert_eq!(run_campaign(&swarm, 20, 2), summary);
}

#[test]
fn each_kind_of_fault_has_a_test() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/cluster/faults");
    let files = std::fs::read_dir(folder).unwrap();
    let texts = files.map(|file| std::fs::read_to_string(file.unwrap().path()).unwrap());
    let tests: String = texts.collect();
    for action in Action::ALL {
        assert!(tests.contains(&format!("do = '{action}'")), "{action}");
    }
}

#[test]
fn different_seeds_have_different_traces() {
    let swarm = swarm();
    let hashes = (0..8).map(|seed| {
        let campaign = Campaign {
            scenario: &swarm,
            store_factory: MemoryStore::new_crashable,
            jobs: 1,
            stop: &AtomicBool::new(false),
        };
        campaign.run_seed(seed, &mut ()).unwrap().trace_hash
    });
    assert_eq!(hashes.collect::<BTreeSet<_>>().len(), 8);
}

#[test]
fn seeds_differ_in_timings_and_drivers() {
    let swarm = swarm();
    let drawn: Vec<_> = (0..100).map(|seed| swarm.for_seed(seed)).collect();
    let distinct =
        |value: fn(&Scenario) -> u64| drawn.iter().map(value).collect::<BTreeSet<_>>().len();
    assert_eq!(
        distinct(|scenario| scenario.timings.lease_interval.millis()),
        5
    );
    assert_eq!(distinct(|scenario| scenario.cluster.drivers.into()), 3);
    assert_eq!(distinct(|scenario| scenario.clocks.drift_ppm), 3);
}

#[test]
#[ignore = "slow"]
fn scenarios_with_tight_limits_meet_them_with_the_next_seeds() {
    assert_tight_limits_are_met(1..5);
}

#[test]
fn scenarios_with_tight_limits_meet_them_with_their_own_seed() {
    assert_tight_limits_are_met(0..1);
}

fn assert_tight_limits_are_met(offsets: Range<u64>) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/checker");
    for file in std::fs::read_dir(folder).unwrap() {
        let scenario =
            Scenario::parse(&std::fs::read_to_string(file.unwrap().path()).unwrap()).unwrap();
        let summary = run_from_own_seed(&scenario, &offsets);
        assert_eq!(summary.failed, None, "{}", scenario.description);
        assert!(
            summary
                .evaluate(&scenario.expectations)
                .iter()
                .all(|result| result.is_met),
            "{}",
            scenario.description
        );
    }
}

#[test]
fn faults_that_seeds_have_found_stay_mended() {
    assert_found_faults_stay_mended(0..1);
}

/// Any change to the protocol's messages shifts the random delays of a run, so the seed that is
/// saved in a file may stop reproducing its bug. Trying further seeds makes it more likely that one
/// still does.
#[test]
#[ignore = "slow"]
fn faults_that_seeds_have_found_stay_mended_with_the_next_seeds() {
    assert_found_faults_stay_mended(1..5);
}

/// Asserts that no scenario in `tests/data/found` violates an invariant. Each of these files has
/// the faults of a seed that once exposed a bug. `offsets` are added to the seed in the file.
fn assert_found_faults_stay_mended(offsets: Range<u64>) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/found");
    let mut failed = Vec::new();
    for file in std::fs::read_dir(folder).unwrap() {
        let path = file.unwrap().path();
        let scenario = Scenario::parse(&std::fs::read_to_string(&path).unwrap()).unwrap();
        let summary = run_from_own_seed(&scenario, &offsets);
        if summary.failed.is_some() {
            failed.push(path);
        }
    }
    assert!(failed.is_empty(), "{failed:#?}");
}

/// Appends the text of all Rust files below a folder.
fn read_sources(folder: &Path, text: &mut String) {
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            read_sources(&path, text);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            text.push_str(&std::fs::read_to_string(path).unwrap());
        }
    }
}

/// Each scenario in `tests/data/found` once exposed a bug, but can silently stop doing so when a
/// change to the code shifts the random delays. So if the bug was in the protocol, a test or an
/// injected bug must cover it too. The first line of the scenario file names that test or injected
/// bug, as in `# Bug in the protocol: NAME`. This test checks that the name exists.
#[test]
fn each_found_fault_of_the_protocol_names_a_test_or_an_injected_bug() {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut sources = String::new();
    read_sources(package.parent().unwrap(), &mut sources);
    let tests: BTreeSet<_> = sources
        .split("#[test]")
        .skip(1)
        .filter_map(|test| test.split_once("fn ")?.1.split('(').next())
        .collect();
    let bugs = include_str!("../../../injected-bugs/src/lib.rs");
    let mut invalid = Vec::new();
    for file in std::fs::read_dir(package.join("tests/data/found")).unwrap() {
        let path = file.unwrap().path();
        let text = std::fs::read_to_string(&path).unwrap();
        let line = text.lines().next().unwrap();
        let place = line.strip_prefix("# Bug in the ").unwrap_or_default();
        let is_valid = match place.split_once(": ") {
            Some(("protocol" | "checker" | "outage log", name)) => {
                tests.contains(name) || bugs.contains(&format!("\n    {name} \""))
            }
            _ => matches!(place, "checker" | "outage log"),
        };
        if !is_valid {
            invalid.push(format!("{}: {line}", path.display()));
        }
    }
    assert!(invalid.is_empty(), "{invalid:#?}");
}

/// The active driver loses most replies of the store, so it has one acknowledgement gap after
/// another, and holds back new leases after each. The driver must notice this pattern (in
/// `wait_monitor.rs`) and report a slow store, so that the standby takes over. Otherwise an outage
/// exceeds its budget with some seeds.
#[test]
fn driver_that_loses_most_replies_is_replaced_in_time() {
    let scenario = Scenario::parse(include_str!("../data/checker/most-replies-lost.toml")).unwrap();
    assert_eq!(run_campaign(&scenario, 30, 2).failed, None);
}

#[test]
fn seeds_lower_each_limit_unless_the_scenario_sets_it() {
    let mut swarm = swarm();
    let drawn: Vec<_> = (0..100).map(|seed| swarm.for_seed(seed)).collect();
    for key in FixedLimits::KEYS {
        let values: BTreeSet<_> = drawn
            .iter()
            .filter(|scenario| !scenario.limits.are_default())
            .map(|scenario| key.text(scenario))
            .collect();
        assert!(values.len() > 1, "{}", key.name);
    }
    for scenario in &drawn {
        assert_eq!(
            Scenario::parse(&scenario.to_toml().unwrap())
                .unwrap()
                .limits,
            scenario.limits
        );
    }
    swarm = Scenario::parse("heal = '1m'\nlimits.packed-rows = 77\nswarm.until = '50s'").unwrap();
    assert!((0..20).all(|seed| swarm.for_seed(seed).limits.packed_rows == 77));
}
