//! Forecasts from the recorded answers of whole Ignite clusters, compared with what a client saw in
//! them.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::fs;

use leasehold_metadata::catalog::rules::Model;
use leasehold_sim::plan::rules::ForecastRules;
use serde_json::{Value, json};
use tempfile::tempdir;

use crate::support::command::{json_of, stdout_of};
use crate::support::ignite::{
    answers, dump_of_three, import_recorded, recorded_file, serve_answers,
};

/// A measured time agrees if it is this close to the forecast range, seconds. The client wrote
/// every 0.2 to 0.3 s.
const TOLERANCE: f64 = 0.5;

/// The recorded clusters. The last one was measured after the model was made.
const CLUSTERS: [&str; 4] = ["three", "five", "tuned", "four"];

fn recorded_trials(cluster: &str) -> Vec<Value> {
    let lines = fs::read_to_string(recorded_file(&format!("{cluster}.jsonl"))).unwrap();
    lines.lines().map(|line| line.parse().unwrap()).collect()
}

fn seconds(micros: &Value) -> f64 {
    micros.as_f64().unwrap() / 1e6
}

fn failure<'a>(plan: &'a Value, name: &str) -> &'a Value {
    let mut failures = plan["failures"].as_array().unwrap().iter();
    failures.find(|failure| failure["failure"] == name).unwrap()
}

fn range(failure: &Value) -> [f64; 2] {
    assert_eq!(failure["worst"]["lost"], 0);
    ["best", "worst"].map(|end| seconds(&failure[end]["unserved_us"]))
}

/// The measured times of one kind of fault, and their forecast.
#[derive(Default)]
struct Row {
    measured: Vec<f64>,
    forecast: Option<[f64; 2]>,
}

impl Row {
    fn agreeing(&self) -> usize {
        let Some([best, worst]) = self.forecast else {
            return 0;
        };
        self.measured
            .iter()
            .filter(|time| (best - TOLERANCE..=worst + TOLERANCE).contains(*time))
            .count()
    }

    fn cells(&self) -> String {
        let text = |[min, max]: [f64; 2]| {
            if min == max {
                format!("{min:.1}")
            } else {
                format!("{min:.1} to {max:.1}")
            }
        };
        let measured =
            [f64::min, f64::max].map(|end| self.measured.iter().copied().reduce(end).unwrap());
        let forecast = self.forecast.map_or("none".to_owned(), text);
        format!(
            "{} | {forecast} | {} of {}",
            text(measured),
            self.agreeing(),
            self.measured.len()
        )
    }
}

/// The rows of a cluster's own partitions by fault, and that of the other partitions if the
/// driver's node failed.
fn compare(cluster: &str) -> (BTreeMap<String, Row>, Row) {
    let (folder, mut plans) = (import_recorded(cluster), BTreeMap::new());
    let trials = recorded_trials(cluster);
    let first_pause = trials.iter().find_map(|trial| trial["pause"].as_u64());
    let (mut own, mut others) = (BTreeMap::<_, Row>::new(), Row::default());
    for trial in &trials {
        let pause = trial["pause"].as_u64().or(first_pause).unwrap_or(10);
        let plan = plans.entry(pause).or_insert_with(|| {
            json_of(
                folder.path(),
                0,
                &format!("plan --data leasehold-data --pause {pause}s --json"),
            )
        });
        let max_width = plan["settings"]["timings"]["lease_interval_ms"]
            .as_f64()
            .unwrap()
            / 1e3
            + 5.0;
        let forecast = |name| {
            let [best, worst] = range(failure(plan, name));
            assert!(
                worst - best <= max_width,
                "{cluster}, {name}: {best} to {worst}"
            );
            Some([best, worst])
        };
        let (name, range) = match trial["fault"].as_str().unwrap() {
            "crash" => ("crash".to_owned(), forecast("nodes")),
            "stop" => ("planned stop".to_owned(), forecast("planned-stop")),
            "pause" => (format!("pause of {pause} s"), forecast("pause")),
            other => (other.to_owned(), None),
        };
        let row = own.entry(name).or_default();
        row.forecast = range;
        row.measured.extend(trial["own_partitions"].as_f64());
        others.forecast = forecast("driver-with-standby");
        others.measured.extend(
            trial["other_partitions"]
                .as_f64()
                .filter(|_| trial["led_metastorage"] == true),
        );
    }
    (own, others)
}

#[test]
#[ignore = "slow"]
fn measured_outages_are_in_the_forecast_ranges() {
    let (mut table, mut agreeing, mut all) = (String::new(), 0, 0);
    let mut known_to_the_model = 0;
    for cluster in CLUSTERS {
        if cluster == "four" {
            known_to_the_model = all;
        }
        let (own, others) = compare(cluster);
        assert!(!own.is_empty());
        for (name, row) in &own {
            agreeing += row.agreeing();
            all += row.measured.len();
            writeln!(table, "| `{cluster}` | {name} | {} |", row.cells()).unwrap();
        }
        writeln!(
            table,
            "| `{cluster}` | driver's node: other partitions | {} |",
            others.cells()
        )
        .unwrap();
    }
    let score = format!("{agreeing} of {all} ");
    println!("{table}{score}trials agree");
    assert!(10 * agreeing >= 9 * all);
    let results = fs::read_to_string(recorded_file("README.md")).unwrap();
    assert!(results.contains(&table));
    let planning = fs::read_to_string("docs/PLANNING.md").unwrap();
    assert!(planning.contains(&score));
    let known = format!("we already knew {known_to_the_model} of the measurements");
    assert!(planning.contains(&known));
}

#[test]
fn what_plan_says_of_real_clusters_is_in_the_recorded_trials() {
    let trials: Vec<_> = CLUSTERS.into_iter().flat_map(recorded_trials).collect();
    let numbers = |field| {
        trials
            .iter()
            .filter_map(move |trial: &Value| trial[field].as_f64())
    };
    // All other requests ended within 12 s.
    let hung: Vec<_> = numbers("longest_request")
        .filter(|time| *time > 12.0)
        .collect();
    let [shortest, longest] =
        [f64::min, f64::max].map(|end| hung.iter().copied().reduce(end).unwrap().round());
    let has_left = |trial: &&Value| trial["fault"] == "pause" && !trial["left"].is_null();
    let long_pauses: Vec<_> = trials.iter().filter(has_left).collect();
    let not_joined = long_pauses.iter().filter(|trial| trial["joined"].is_null());
    assert_eq!((not_joined.count(), long_pauses.len()), (2, 2));
    let most_leases = numbers("leases").fold(0.0, f64::max);
    let expected = [
        format!(
            "In {} of {} trials, a request hung for {shortest} to {longest} s",
            hung.len(),
            trials.len()
        ),
        "Both nodes that were paused beyond the detection".to_owned(),
        format!("one node held all {most_leases} test leases"),
    ];
    let claims = ForecastRules::of(Model::Ignite3).not_simulated;
    assert_eq!(claims.len(), expected.len());
    for (claim, expected) in claims.iter().zip(expected) {
        assert!(claim.contains(&expected), "{claim} instead of {expected}");
    }
}

#[test]
#[ignore = "slow"]
fn both_models_report_partitions_without_failover_apart() {
    // Only node-0 votes. The zone Two has its replicas on the other nodes.
    let mut answers = answers("three");
    answers["cluster-state"]["msNodes"] = json!(["node-0"]);
    let replicas = ["node-1", "node-2"].map(
        |node| json!({"nodeName": node, "zoneName": "Two", "partitionId": 0, "state": "HEALTHY"}),
    );
    answers["recovery-zone-state-local"]["states"]
        .as_array_mut()
        .unwrap()
        .extend(replicas);
    let folder = tempdir().unwrap();
    stdout_of(
        folder.path(),
        0,
        &format!("import --ignite {} --data mine", serve_answers(answers)),
    );
    let both = json_of(
        folder.path(),
        0,
        "plan --data mine --model ignite-3,leasehold --availability-zone node-0 --json",
    );
    let [ignite, ours] = [0, 1].map(|model| failure(&both["models"][model], "nodes"));

    assert_eq!(
        (&ignite["nodes"], &ignite["worst"]["affected"]),
        (&json!(["node-1"]), &json!(4))
    );
    assert_eq!(range(ignite).map(f64::floor), [26.0, 32.0]);
    assert_eq!(
        ignite["objects_without_failover"],
        json!(["zone Default", "zone Two"])
    );
    assert_eq!(ignite["without_failover"]["worst"]["lost"], 9 + 1);
    assert_eq!(both["models"][0]["failures"][1]["worst"]["lost"], 38);

    assert_eq!(ours["objects_without_failover"], json!(["zone Default"]));
    assert!(range(ours)[1] < 7.0 && range(&ours["without_failover"])[0] > 300.0);

    let report = stdout_of(folder.path(), 0, "plan --data mine --model leasehold");
    assert!(
        report.contains("can't fail over to another node wait for up to 5m "),
        "{report}"
    );
}

#[test]
fn driver_fails_with_its_node_and_the_others_wait_for_the_election() {
    let folder = import_recorded("three");
    let check = |fault| {
        json_of(
            folder.path(),
            0,
            &format!("check --data leasehold-data --for 1m --do {fault} --json"),
        )
    };
    for fault in ["pause-driver+for+10s", "pause-node+node-0+for+10s"] {
        let measures = &check(fault)["measures"];
        let unserved = &measures["unserved_us"];
        assert_eq!([&unserved["count"], &measures["false_expiries"]], [37, 0]);
        assert!(
            (1.0..3.4).contains(&seconds(&unserved["p50"])),
            "{unserved}"
        );
        assert_eq!(seconds(&unserved["max"]).round(), 10.0);
    }
    assert_eq!(
        check("pause-node+node-1+for+10s")["measures"]["unserved_us"]["count"],
        9 + 4
    );

    // The next driver must not add the detection time to a planned stop.
    let outage = &check("stop-node+node-0")["recorded_outages"][0];
    assert!(
        outage["to_ms"].as_u64().unwrap() - outage["from_ms"].as_u64().unwrap() < 8_000,
        "{outage}"
    );
}

#[test]
fn dump_has_each_crash_and_stop_apart_from_the_zone_with_one_replica() {
    let folder = tempdir().unwrap();
    fs::write(folder.path().join("dump"), dump_of_three()).unwrap();
    stdout_of(folder.path(), 0, "import dump");
    let [default, replicated] =
        [0, 20].map(|zone| json_of(folder.path(), 0, &format!("outages zone/{zone} --json")));
    assert!(default["note"].as_str().unwrap().contains("no pause"));
    for line in fs::read_to_string(recorded_file("three.jsonl"))
        .unwrap()
        .lines()
    {
        let trial: Value = line.parse().unwrap();
        if trial["fault"] != "crash" && trial["fault"] != "stop" {
            continue;
        }
        let at = trial["at_ms"].as_f64().unwrap();
        let [stranded, moved] = [&default, &replicated].map(|list| {
            list["outages"]
                .as_array()
                .unwrap()
                .iter()
                .find(|outage| outage["from_ms"].as_f64() > Some(at))
                .unwrap()
        });
        assert_eq!(
            [&stranded["cause"], &moved["cause"]],
            ["no-replica", "node-lost"]
        );
        assert_eq!(moved["partitions"], trial["leases"]);
        let end = (moved["to_ms"].as_f64().unwrap() - at) / 1e3;
        assert!(
            (end - trial["new_leases"].as_f64().unwrap()).abs() <= TOLERANCE,
            "{moved}"
        );
    }
}
