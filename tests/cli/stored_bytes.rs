//! Each forecast and each estimate of stored bytes, compared with what `leasehold run` stores.
//! Seeds draw the clusters.

use std::fs;

use leasehold_format::model::random::SplitMix64;
use leasehold_test_util::send_signal;
use serde_json::Value;
use tempfile::TempDir;

use crate::support::command::{command, json_of, stdout_of};
use crate::support::folders::folder;
use crate::support::processes::start_run;

/// A scenario without operations. An empty file would be refused.
const NO_GROWTH: &str = "operation = []";

const RUN: &str = "run cluster.toml --speed max --listen 127.0.0.1:0";

const DAY_SECONDS: f64 = 86_400.0;

/// The default of `--retain`.
const RETAIN_SECONDS: f64 = 600.0;

/// A drawn cluster, and the folder of its runs.
struct Cluster {
    folder: TempDir,
    /// The flags for its tables, nodes and drivers.
    size: String,
    lease_seconds: u64,
    format: &'static str,
    layout: &'static str,
    /// A format in which it stores no whole batch, so that `sizes` estimates it.
    other_format: &'static str,
    /// Time between two new tables.
    table_seconds: Option<u64>,
}

impl Cluster {
    /// Draws the lease interval and the time between two new tables from these values, in seconds.
    fn draw(seed: u64, lease_seconds: &[u64], table_seconds: &[u64]) -> Self {
        let mut random = SplitMix64::new(seed);
        let mut pick = |values: &[u64]| {
            let index = random.below(values.len().max(1) as u64);
            values.get(index as usize).copied()
        };
        let size = format!(
            "--tables {} --partitions {} --nodes {} --drivers {}",
            pick(&[1, 6, 40]).unwrap(),
            pick(&[4, 25]).unwrap(),
            pick(&[2, 3, 5]).unwrap(),
            pick(&[1, 2]).unwrap(),
        );
        // Successive seeds take turns, so that a few of them cover all formats and layouts.
        let (format, layout, other_format) = [
            ("compact", "full", "columnar"),
            ("columnar", "delta", "compact"),
            ("columnar", "full", "compact"),
            ("naive", "full", "columnar"),
            ("compact", "delta", "columnar"),
        ][seed as usize % 5];
        let cluster = Self {
            folder: folder(),
            size,
            lease_seconds: pick(lease_seconds).unwrap(),
            format,
            layout,
            other_format,
            table_seconds: pick(table_seconds),
        };
        let growth = cluster.table_seconds.map_or(NO_GROWTH.to_owned(), |seconds| {
            format!(
                "operation = [{{ at = '{seconds}s', every = '{seconds}s', do = 'create-tables' }}]"
            )
        });
        fs::write(cluster.folder.path().join("cluster.toml"), growth).unwrap();
        cluster
    }

    fn json(&self, command: &str) -> Value {
        json_of(self.folder.path(), 0, &format!("{command} --json"))
    }

    /// Runs the cluster in its format into the directory `data`.
    fn run(&self, data: &str, time: &str) {
        self.run_as(data, time, self.format, self.layout);
    }

    fn run_as(&self, data: &str, time: &str, format: &str, layout: &str) {
        let command = format!(
            "{RUN} --data {data} --for {time} {} --lease-interval {}s --format {format} --layout {layout}",
            self.size, self.lease_seconds
        );
        stdout_of(self.folder.path(), 0, &command);
    }

    /// The bytes per day that a run with whole batches announces when it starts. `place` are the
    /// flags of its store.
    fn announced_bytes_per_day(&self, place: &str, format: &str) -> f64 {
        let arguments = format!(
            "{RUN} {place} {} --lease-interval {}s --format {format} --layout full",
            self.size, self.lease_seconds
        );

        let (process, url, log) = start_run(&mut command(self.folder.path(), &arguments));
        // The server answers only after the announcement.
        ureq::get(format!("{url}/v1/status")).call().unwrap();
        // The announcement can still be in the queue of the log, which only a clean exit empties.
        if cfg!(unix) {
            send_signal(process.0.id(), "TERM");
        } else {
            drop(process);
        }

        let log = log.join().unwrap().join(" ");
        let (_, amount) = log.split_once("this run stores about ").expect(&log);
        let mut words = amount.split(' ');
        let value: f64 = words.next().unwrap().parse().unwrap();
        match words.next().unwrap() {
            "kB" => value * 1e3,
            "MB" => value * 1e6,
            "GB" => value * 1e9,
            unit => panic!("the unit {unit} is unexpected"),
        }
    }

    /// The summary of `sizes` for the last part of a run.
    fn sizes(&self, data: &str, since: &str) -> Value {
        self.json(&format!("sizes --data {data} --since {since} --by 1d"))["summary"].take()
    }

    /// The flags of `plan` for all but the lease interval.
    fn plan_flags(&self) -> String {
        let growth = self.table_seconds.map_or(String::new(), |seconds| {
            format!(" --tables-per-day {}", DAY_SECONDS / seconds as f64)
        });
        format!(
            "{} --format {} --layout {}{growth}",
            self.size, self.format, self.layout
        )
    }

    /// The bytes per day in a sweep. Its first lease interval is invalid, which saves a simulation.
    fn swept_bytes_per_day(&self) -> f64 {
        let sweep = self.json(&format!(
            "plan {} --sweep lease-interval=1s..{}s:2",
            self.plan_flags(),
            self.lease_seconds
        ));
        number(&sweep["cells"][1], "bytes_per_day")
    }

    fn assert_agrees(&self, name: &str, figure: f64, real: f64) {
        let cluster = format!(
            "{} --lease-interval {}s",
            self.plan_flags(),
            self.lease_seconds
        );
        println!("{:.3} {name}: {cluster}", figure / real);
        assert!(
            (figure / real - 1.0).abs() <= 0.1,
            "{name} is {figure:.0}, but a run has {real:.0}: {cluster}"
        );
    }

    /// The rate at the end of a run.
    fn stored_per_day(&self, data: &str) -> f64 {
        number(&self.sizes(data, "20m"), "stored_bytes_per_day")
    }

    /// Compares an entry in the formats of `plan` with the run `other`.
    fn assert_other_format_agrees(&self, name: &str, formats: &Value) {
        let figure = number(whole(formats, self.other_format), "bytes_per_day");
        self.assert_agrees(name, figure, self.stored_per_day("other"));
    }

    /// Compares the size that `sizes` estimates in the run `chosen` with the exact one in the run
    /// `other`.
    fn assert_estimate_agrees(&self, since: &str) {
        let [estimated, exact] = ["chosen", "other"]
            .map(|data| self.sizes(data, since)["formats"][self.other_format].take());
        assert_eq!(estimated["is_estimate"], true);
        assert_eq!(exact["is_estimate"], false);
        let [estimated, exact] = [estimated, exact].map(|figures| number(&figures, "bytes"));
        self.assert_agrees("estimate of sizes", estimated, exact);
    }
}

fn number(object: &Value, field: &str) -> f64 {
    object[field].as_f64().expect(field)
}

/// The entry of `plan` for whole batches of a format.
fn whole<'a>(formats: &'a Value, format: &str) -> &'a Value {
    let format = format.replace("compact", "compact-v1");
    let mut formats = formats.as_array().unwrap().iter();
    formats.find(|entry| entry["format"] == *format).unwrap()
}

fn chosen(plan: &Value) -> &Value {
    let mut formats = plan["storage"]["formats"].as_array().unwrap().iter();
    formats.find(|cost| cost["is_chosen"] == true).unwrap()
}

/// Makes the forecasts while the leases are young. The end of a longer run stands for the whole
/// day, because a lease keeps its size from an age of 35 minutes to one of 3 days.
fn check_cluster_without_growth(seed: u64) -> Cluster {
    let cluster = Cluster::draw(seed, &[5, 8, 13, 30], &[]);
    cluster.run("young", "2m");
    cluster.run("chosen", "58m");
    cluster.run_as("other", "58m", cluster.other_format, "full");
    let per_day = cluster.stored_per_day("chosen");
    cluster.assert_agrees("sweep", cluster.swept_bytes_per_day(), per_day);

    cluster.assert_estimate_agrees("2h");

    let mut whole_runs = vec![("other", cluster.other_format)];
    if cluster.layout == "full" {
        whole_runs.push(("chosen", cluster.format));
    }
    for (data, format) in whole_runs {
        let announced = cluster.announced_bytes_per_day("--store memory", format);
        let name = format!("announcement of a run in {format}");
        cluster.assert_agrees(&name, announced, cluster.stored_per_day(data));
    }
    cluster
}

/// Checks all figures of a single `plan` for a cluster that has run. Its tolerances take longer
/// than all other steps.
fn check_details(cluster: &Cluster) {
    let plan = cluster.json("plan --data young");
    let real = cluster.sizes("chosen", "20m");
    let per_day = number(&real, "stored_bytes_per_day");
    let share_of_bookkeeping = number(&real, "bookkeeping_bytes") / number(&real, "stored_bytes");
    let renewal = number(&real, "mean_renewal_bytes");
    let snapshot = number(&real["formats"][cluster.format], "bytes") / number(&real, "rows");
    // After 3 days, each lease of a compact batch takes one more byte.
    let mut later_per_day = per_day;
    if (cluster.format, cluster.layout) == ("compact", "full") {
        later_per_day += number(&real["last"], "leases") * number(&real, "batches_per_day");
    }
    for (field, real) in [
        ("bytes_per_renewal", renewal),
        ("bytes_per_day", per_day),
        ("sent_bytes_per_day", per_day),
        ("bookkeeping_bytes_per_day", per_day * share_of_bookkeeping),
        (
            "bytes_retained",
            per_day * RETAIN_SECONDS / DAY_SECONDS + snapshot,
        ),
        ("bytes_per_month", 30.0 * later_per_day),
        ("bytes_per_day_after_year", later_per_day),
    ] {
        cluster.assert_agrees(field, number(chosen(&plan), field), real);
    }
    cluster.assert_other_format_agrees("other format of plan", &plan["storage"]["formats"]);
}

fn check_estimate_with_growth(seed: u64) {
    let cluster = Cluster::draw(seed, &[5, 13], &[2, 7, 30]);
    cluster.run("chosen", "8m");
    cluster.run_as("other", "8m", cluster.other_format, "full");
    cluster.assert_estimate_agrees("1h");
}

#[test]
fn figures_of_a_cluster_agree_with_its_run() {
    check_cluster_without_growth(0);
}

#[test]
fn estimate_of_a_growing_cluster_agrees_with_its_run() {
    check_estimate_with_growth(0);
}

/// Leases that were granted at different times take more space in `columnar` than those of a new
/// cluster.
#[test]
fn continued_run_announces_the_size_of_its_stored_leases() {
    let mut cluster = Cluster::draw(2, &[5], &[2]);
    cluster.size = "--partitions 1".to_owned();
    cluster.run("grown", "5m");
    fs::write(cluster.folder.path().join("cluster.toml"), NO_GROWTH).unwrap();
    let end_growth = format!("{RUN} --data grown --for 2m --end-operations");
    stdout_of(cluster.folder.path(), 0, &end_growth);

    let real = number(&cluster.sizes("grown", "1m"), "stored_bytes_per_day");
    let announced = cluster.announced_bytes_per_day("--data grown", "columnar");
    cluster.assert_agrees("announcement of a continued run", announced, real);
}

#[test]
#[ignore = "slow"]
fn figures_of_more_clusters_agree_with_their_runs() {
    for seed in [1, 5] {
        check_details(&check_cluster_without_growth(seed));
    }
    for seed in 2..4 {
        check_cluster_without_growth(seed);
        check_estimate_with_growth(seed);
    }
}

#[test]
#[ignore = "slow"]
fn forecast_of_a_growing_cluster_agrees_with_a_whole_day() {
    let mut cluster = Cluster::draw(4, &[120], &[700]);
    // The time of a long run is mostly that of its nodes and drivers.
    cluster.size = "--tables 6 --nodes 2 --drivers 1".to_owned();
    cluster.run("chosen", "1d");
    let real = number(&cluster.sizes("chosen", "2d"), "stored_bytes");
    cluster.assert_agrees("sweep", cluster.swept_bytes_per_day(), real);
}

#[test]
#[ignore = "slow"]
fn limit_is_exceeded_when_the_leases_get_older() {
    let folder = folder();
    let path = folder.path();
    fs::write(path.join("cluster.toml"), "tables = 40\nformat = 'compact'").unwrap();
    stdout_of(path, 0, &format!("{RUN} --data young --for 1m"));
    let plan = stdout_of(path, 0, "plan --data young --max-request-bytes 6800");
    assert!(
        plan.contains("request limit of 6.80 kB will be EXCEEDED after 33m 5"),
        "{plan}"
    );

    stdout_of(path, 0, &format!("{RUN} --data old --for 36m"));
    let rows = json_of(path, 0, "sizes --data old --since 3m --json")["rows"].take();
    let is_exceeded = |row: &Value| number(row, "record_bytes") > 6_800.0;
    let rows = rows.as_array().unwrap();
    assert!(!is_exceeded(&rows[0]) && is_exceeded(rows.last().unwrap()));
}
