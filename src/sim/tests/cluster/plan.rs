//! Tests single figures of a forecast, such as the margin and the outage after a crash.
//! `tests/cli/plan.rs` tests the whole command `plan`, which takes much longer.

use std::time::Duration;

use leasehold_format::model::time::{MILLISECOND, SignedDuration};
use leasehold_scenario::Scenario;
use leasehold_sim::plan::failures::Failure;
use leasehold_sim::plan::margin::{Margin, Term};
use leasehold_sim::plan::tolerances::Cause;
use leasehold_sim::plan::trial::Trial;

use crate::recorded_run::run_with;

fn trial(settings: &str, clock_skew_ms: u64) -> Trial {
    let scenario = Scenario::parse(settings).unwrap();
    Trial::new(
        &scenario,
        Some(Duration::from_millis(clock_skew_ms)),
        Duration::ZERO,
    )
}

fn margin(trial: &Trial) -> Margin {
    Margin::of(trial, &trial.simulate_hour().unwrap()).unwrap()
}

#[test]
fn margin_is_the_sum_and_slow_requests_can_use_it_up() {
    let with_latency = |latency| {
        let settings = format!("tables = 2\nnetwork-delay = '10ms'\nstore-latency = '{latency}'");
        margin(&trial(&settings, 100))
    };
    let steady = with_latency("p50=1ms,p99=700ms");
    assert_eq!(
        steady.left,
        SignedDuration::from_millis(5_000 - 2_500 - 10 - 700 - 500)
    );
    assert_eq!(steady.largest_term, Term::Store);
    assert!(!steady.has_lapsed);
    let with_tail = with_latency("p50=1ms,p99=700ms,max=4s");
    assert_eq!(with_tail.left, SignedDuration::from_millis(-2_010));
    assert!(with_tail.has_lapsed);
}

#[test]
fn margin_of_ignite_ends_at_the_tolerance_also_with_short_leases_and_skewed_clocks() {
    let trial = trial("tables = 2\nmodel = 'ignite-3'\nlease-interval = '3s'", 200);
    assert_eq!(trial.scenario.timings.tick, 500 * MILLISECOND);
    assert_eq!(margin(&trial).left, SignedDuration::from_millis(797));
    let tolerance = Cause::StoreLatency.find_tolerance(&trial).unwrap();
    assert_eq!(tolerance.lapses_at, Some(797));
}

#[test]
fn crashes_at_many_moments_are_between_best_and_worst() {
    let cluster = "tables = 2\nlease-interval = '8s'";
    let trial = trial(cluster, 0);
    let nodes = trial.busiest_node();
    let forecast = Failure::Nodes { nodes }.cost(&trial).unwrap().outage;
    let best = forecast.best.unserved;
    let worst = forecast.worst.unserved;

    let scenario = Scenario::parse(&format!(
        "{cluster}
         balance = 'off'
         duration = '2h'
         operation = [{{ at = '20s', every = '61s 937ms', do = 'restart-node', down = '20s' }}]"
    ));
    let result = run_with(&scenario.unwrap(), &mut ());
    assert_eq!(result.violation, None);
    let min = result.measures.unserved.min().unwrap();
    let max = result.measures.unserved.max().unwrap();
    assert!(
        (best - 30 * MILLISECOND..best + 400 * MILLISECOND).contains(&min),
        "{best:?} {min:?}"
    );
    assert!(
        (worst - 400 * MILLISECOND..worst + 30 * MILLISECOND).contains(&max),
        "{worst:?} {max:?}"
    );
}

#[test]
fn partitions_without_a_replica_never_come_back() {
    let trial = trial("tables = 4", 500);
    let crash = |names: &[&str]| {
        let nodes = names.iter().map(|name| (*name).into()).collect();
        Failure::Nodes { nodes }.cost(&trial).unwrap()
    };
    let two = crash(&["node1", "node2"]);
    assert_eq!(two.without_majority, 100);
    assert_eq!(two.outage.worst.lost, 0);
    let all = crash(&["node1", "node2", "node3"]);
    assert_eq!(all.outage.worst.lost, 100);
    assert_eq!(all.outage.worst.all_back, None);
}
