//! Tests that the model `ignite-3` behaves like the real placement driver of Apache Ignite 3.1.0.
//!
//! `tests/data/ignite/measured.json` has the measurements. Each *case* in it has settings and
//! injected faults, and was repeated with the faults at several moments after a renewal. These
//! tests simulate the same cases, and compare the outages and the stored bytes.

use std::fmt::Write;
use std::time::Duration;

use leasehold_format::model::time::DurationExt;
use leasehold_metadata::catalog::rules::Model;
use leasehold_scenario::{Operation, Scenario};
use leasehold_sim::Observer;
use leasehold_sim::check::Invariant;
use leasehold_sim::cluster::Cluster;
use leasehold_sim::cluster::event::ClusterEvent;
use leasehold_sim::plan::storage::{Capacity, StorageForecast};
use leasehold_sim::plan::trial::Trial;
use serde_json::Value;

use crate::recorded_run::run_with;

/// One tick of Ignite's driver, in milliseconds. A simulated time agrees with a measured one if
/// they differ by at most this much, or by at most 10 %.
const TICK_MS: f64 = 500.0;

fn number(value: &Value) -> u64 {
    value.as_u64().unwrap()
}

fn millis(value: &Value) -> Duration {
    Duration::from_millis(number(value))
}

/// Builds the scenario for a case from `measured.json`, with its faults beginning at the time
/// `after_renewal` after a renewal. Returns `None` if the simulator can't inject one of these
/// faults.
fn scenario(case: &Value, model: Model, after_renewal: Duration) -> Option<Scenario> {
    let setting = |name: &str| number(&case["settings"][name]);
    let time = |name: &str| millis(&case["settings"][name]);
    let mut scenario = Scenario::of_model(model, setting("nodes") as u32);
    scenario.seed = after_renewal.millis();
    // In the measurements, the driver was a process of its own, and did not run on one of the
    // nodes.
    scenario.chosen_driver_hosts = Some(Vec::new());
    scenario.node_names = (1..=setting("nodes"))
        .map(|number| format!("node-{number}").into())
        .collect();
    scenario.cluster.replicas = setting("replicas") as u32;
    scenario.cluster.tables = setting("objects") as u32;
    scenario.cluster.partitions = setting("partitions") as u32;
    scenario.timings.lease_interval = time("lease_interval_ms");
    scenario.timings.max_skew = time("max_skew_ms");
    scenario.timings.acceptance_limit = time("acceptance_limit_ms");
    scenario.network.store_latency = time("store_ms");
    scenario.network.min_delay = time("network_ms");
    scenario.network.max_delay = scenario.network.min_delay;
    scenario.failures.catch_up = time("catch_up_ms");
    scenario.failures.election = time("partition_election_ms");

    let mut operations = Vec::new();
    for fault in case["injected"].as_array().unwrap() {
        operations.extend(translate(fault, &mut scenario)?);
    }
    let trial = Trial::new(&scenario, None, Duration::ZERO);
    let begin = trial.steady_from() + after_renewal;
    for text in operations {
        let operation: Operation = text.parse().unwrap();
        scenario.operations.push(Operation {
            at: begin + operation.at,
            ..operation
        });
    }
    scenario.operations.push(Operation {
        step: Some(time("holder_clocks_ahead_ms").into()),
        .."step-clock nodes".parse().unwrap()
    });
    scenario.duration = Some(begin + millis(&case["observed_ms"]));
    scenario.initial_state = Some(trial.state);
    Some(scenario)
}

/// Translates a fault from `measured.json` into operations of the simulator. Some faults change
/// settings of `scenario` instead, or in addition. Returns `None` if the simulator has no such
/// fault.
fn translate(fault: &Value, scenario: &mut Scenario) -> Option<Vec<String>> {
    let (at, node) = (&fault["at_ms"], fault["node"].as_str().unwrap_or_default());
    let operation = match fault["what"].as_str().unwrap() {
        "set-store-latency" => {
            let time = |name: &str| fault[name].as_u64().map(Duration::from_millis);
            let network = &mut scenario.network;
            network.store_latency = time("ms").unwrap();
            network.store_p99 = time("p99_ms");
            network.store_max = time("max_ms");
            return Some(Vec::new());
        }
        // A node named `meta-…` only runs the driver, and has no replicas, so its crash needs no
        // operation here. In `measured.json`, it is followed by the fault `driver-becomes-active`,
        // which says for how long there was no driver. The next arm simulates that as a crash of
        // the driver.
        "crash" if node.starts_with("meta-") => return Some(Vec::new()),
        "driver-becomes-active" => {
            scenario.cluster.drivers = 1;
            return Some(vec![format!("crash-driver down {at}ms")]);
        }
        "crash" => {
            scenario.failures.detection = millis(&fault["detection_ms"]);
            format!("crash-node {node}")
        }
        "start" => format!("start-node {node}"),
        "graceful-stop" => format!("stop-node {node} down 1h"),
        // Simulate only one driver, because in the measured cluster no standby could take over from
        // the paused one.
        "pause-driver" => {
            scenario.cluster.drivers = 1;
            format!("pause-driver for {}ms", fault["for_ms"])
        }
        "stall-store" => format!("stall-store for {}ms", fault["for_ms"]),
        "stop-prolongation" if fault["successor"].is_null() => {
            format!("resign {node} count {}", fault["count"])
        }
        "lose-next-offers" => {
            let until_offered_ms = 600 + (2 * scenario.network.store_latency).millis();
            format!("cut drivers to nodes for {until_offered_ms}ms")
        }
        // The table is created at `at`, the time at which the real driver learned of its
        // partitions. Real nodes answer an offer only after the partition's replicas have elected a
        // leader. The `clog` imitates that by holding back the nodes' messages for the measured
        // time of the election.
        "create-table-or-zone" => {
            let election_ms = number(&fault["leaders_after_ms"]).max(1);
            return Some(vec![
                format!("clog nodes to drivers for {election_ms}ms at {at}ms"),
                format!("create-tables at {at}ms"),
            ]);
        }
        "fail-next-offers" | "stop-prolongation" => return None,
        other => panic!("unknown fault {other}"),
    };
    Some(vec![format!("{operation} at {at}ms")])
}

/// An observer that collects for how long each partition was not served, in milliseconds. The wait
/// of a new partition for its first lease counts too.
struct Unserved {
    times: Vec<f64>,
    /// The length of the period at the end of the run that corresponds to the real measurement.
    /// Outages that end before this period are ignored.
    observed: Duration,
}

impl Observer for Unserved {
    fn on_cluster_event(&mut self, cluster: &Cluster, event: &ClusterEvent) {
        let elapsed = cluster.now() - cluster.started_at();
        if let ClusterEvent::ServingStarted(starts) = event
            && Some(elapsed + self.observed) >= cluster.scenario().duration
        {
            self.times.extend(
                starts
                    .iter()
                    .map(|start| start.unserved_for.micros() as f64 / 1e3),
            );
        }
    }
}

/// Returns the minimum, the median and the maximum of the values.
fn summarize(mut values: Vec<f64>) -> [f64; 3] {
    values.sort_by(f64::total_cmp);
    let last = values.len() - 1;
    [
        values[0],
        values[last / 2].midpoint(values[last.div_ceil(2)]),
        values[last],
    ]
}

/// Simulates a case from `measured.json`. Returns whether the result agrees with the measurement,
/// and both of them as cells of a Markdown table. Returns `None` if the case can't be simulated.
fn compare(case: &Value, model: Model) -> Option<(bool, String)> {
    let (mut longest, mut percents) = (Vec::new(), Vec::new());
    for moment in case["ms_after_renewal"].as_array().unwrap() {
        let scenario = scenario(case, model, millis(moment))?;
        let observed = millis(&case["observed_ms"]);
        let mut unserved = Unserved {
            times: Vec::new(),
            observed,
        };
        assert_eq!(
            run_with(&scenario, &mut unserved).violation,
            None,
            "{}",
            case["name"]
        );
        let partitions = f64::from(scenario.cluster.tables * scenario.cluster.partitions);
        let total_ms = partitions * observed.as_millis() as f64;
        percents.push(100.0 * unserved.times.iter().fold(0.0, |sum, time| sum + time) / total_ms);
        longest.push(unserved.times.into_iter().fold(0.0, f64::max));
    }
    let measured = |name: &str| {
        let values = case["ignite"].get(name)?;
        Some(["min", "median", "max"].map(|statistic| values[statistic].as_f64().unwrap()))
    };
    let is_near =
        |real: f64, forecast: f64, slack: f64| (real - forecast).abs() <= slack.max(real / 10.0);
    let real = measured("until_all_first_served_ms")
        .or(measured("longest_unserved_ms"))
        .unwrap();
    let forecast = summarize(longest);
    Some(match measured("unserved_percent") {
        // A case with a measured `unserved_percent` has a lasting condition, such as a slow store,
        // instead of a fault at one moment. Its measured minimum and maximum depend on how late the
        // real driver's ticks happened to be, so only the medians are compared.
        Some([_, real_percent, _]) => {
            let percent = summarize(percents)[1];
            let cell = |time: f64, percent: f64| format!("{:.1} ({percent:.1} %)", time / 1e3);
            (
                is_near(real[1], forecast[1], TICK_MS) && is_near(real_percent, percent, 0.5),
                format!(
                    "{} | {}",
                    cell(real[1], real_percent),
                    cell(forecast[1], percent)
                ),
            )
        }
        None => {
            let cell =
                |times: [f64; 3]| times.map(|millis| format!("{:.1}", millis / 1e3)).join("/");
            (
                (0..3).all(|index| is_near(real[index], forecast[index], TICK_MS)),
                format!("{} | {}", cell(real), cell(forecast)),
            )
        }
    })
}

fn cases() -> Vec<Value> {
    let mut file: Value =
        serde_json::from_str(include_str!("../../../../tests/data/ignite/measured.json")).unwrap();
    serde_json::from_value(file["cases"].take()).unwrap()
}

/// Simulates all measured cases, and prints a table of the results. Returns how many cases agree
/// with their measurement, and how many could be simulated.
fn compare_all(model: Model) -> (u32, u32) {
    let (mut agreed, mut compared, mut table) = (0, 0, String::new());
    for case in &cases() {
        let result = compare(case, model);
        compared += u32::from(result.is_some());
        agreed += u32::from(matches!(result, Some((true, _))));
        let cells = match result {
            Some((true, cells)) => cells,
            Some((false, cells)) => cells + " **miss**",
            None => "| not simulated".to_owned(),
        };
        writeln!(table, "| {} | {cells} |", case["name"].as_str().unwrap()).unwrap();
    }
    println!(
        "{table}{}: {agreed} of {compared} cases agree",
        model.name()
    );
    (agreed, compared)
}

#[test]
#[ignore = "slow"]
fn forecasts_agree_with_the_real_driver() {
    assert_eq!(compare_all(Model::Ignite3), (46, 48));
}

#[test]
#[ignore = "slow"]
fn bytes_stored_and_sent_agree_with_the_real_driver() {
    let mut cases = cases();
    cases.retain(|case| case["ignite"]["sent_bytes_per_batch"].is_object());
    assert_eq!(cases.len(), 15);
    for case in &cases {
        let scenario = Scenario {
            initial_state: None,
            ..scenario(case, Model::Ignite3, Duration::ZERO).unwrap()
        };
        let capacity = Capacity {
            max_request_bytes: None,
            quota_bytes: None,
            tables_per_day: None,
        };
        let trial = Trial::new(&scenario, None, Duration::ZERO);
        let forecast =
            StorageForecast::of(&trial, &trial.simulate_hour().unwrap(), capacity).unwrap();
        let cost = forecast.chosen().unwrap();
        let sent_per_stored = cost.sent_bytes_per_day as f64 / cost.bytes_per_day as f64;
        let real = |name: &str, statistic: &str| case["ignite"][name][statistic].as_f64().unwrap();
        let stored = real("stored_bytes_per_batch", "median");
        // The measured leases were some seconds old. The forecast is for a whole day, in which the
        // age of each lease grows from two bytes to four.
        let of_young_leases = cost.bytes_per_renewal - 2 * trial.state.leases.len() as u64;
        for (name, value) in [
            (
                "mean_ms_between_batches",
                86_400_000.0 / forecast.batches_per_day,
            ),
            ("stored_bytes_per_batch", of_young_leases as f64),
            ("sent_bytes_per_batch", sent_per_stored * stored),
        ] {
            let range = 0.9 * real(name, "min")..=1.1 * real(name, "max");
            assert!(
                range.contains(&value),
                "{}: {name} is {value}",
                case["name"]
            );
        }
    }
}

#[test]
#[ignore = "slow"]
fn same_settings_with_our_rules_do_not_agree() {
    assert!(compare_all(Model::Leasehold).0 < 34);
}

#[test]
fn random_faults_violate_no_invariant_that_the_rules_keep() {
    let swarm = concat!(
        "model = 'ignite-3'\n",
        include_str!("../../../../sims/swarm.toml")
    );
    let swarm = Scenario::parse(swarm).unwrap();
    let mut unchecked = Invariant::ALL.to_vec();
    for seed in 1..=40 {
        let result = run_with(&swarm.for_seed(seed), &mut ());
        assert_eq!(result.violation, None, "seed {seed}");
        unchecked.retain(|invariant| result.checks.get(invariant).is_none_or(|count| *count == 0));
    }
    assert_eq!(
        unchecked,
        [
            Invariant::OneCluster,
            Invariant::ReplicasKept,
            Invariant::DrainsEnd,
            Invariant::EvenShares,
            Invariant::EstimateNotBehind,
            Invariant::EpochConfirmed,
            Invariant::LostLeasesAwaited,
            Invariant::FinalDone,
            Invariant::RequestedDenial,
            Invariant::NodeViewMatchesStore,
            Invariant::ServedCounted
        ]
    );
}
