//! The forecasts of `leasehold plan`, compared with the event loop of `leasehold run` in real time
//! on sled with a slow store.
//!
//! `cargo test --test cli forecast -- --ignored --nocapture` prints both.
//! `LEASEHOLD_FORECAST_TABLES` sets the size of the cluster.

use std::thread;
use std::time::Duration;

use leasehold_daemon::clock::Speed;
use leasehold_daemon::recovery::{StoreKind, open};
use leasehold_daemon::status::Status;
use leasehold_test_util::{eventually, wait_until};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::command::json_of;
use crate::support::live::Live;

const LATENCY_MS: i64 = 600;
const TICK_MS: i64 = 500;
const MAX_SKEW_MS: i64 = 500;
const RENEWAL_MS: i64 = 2_500;

/// The best and the worst moment of a failure are next to each other. Real faults keep this
/// distance from the edge, which moves by up to a heartbeat interval of the node.
const EDGE_DISTANCE_MS: i64 = 250;

/// A busy machine adds delays that are not in the forecast. A wrong forecast is wrong in each
/// attempt.
const ATTEMPTS: usize = 4;

fn tables() -> String {
    std::env::var("LEASEHOLD_FORECAST_TABLES").unwrap_or("40".to_owned())
}

struct RealRun {
    _live: Live,
    url: String,
    _data: TempDir,
}

impl RealRun {
    /// Returns when all partitions are served. The store really sleeps for its latency, whereas
    /// `run --store-faults` would only simulate that.
    fn start(speed: Speed, latency_ms: i64, drivers: u32) -> Self {
        let data = tempfile::tempdir().unwrap();
        let store = open(&StoreKind::Sled(data.path().join("data")), speed).unwrap();
        let scenario = format!(
            "format = 'columnar'\ntables = {}\ndrivers = {drivers}",
            tables()
        );
        let faults = format!("latency={latency_ms}ms").parse().unwrap();
        let live = Live::start_with(store, &scenario, speed, |store| {
            store.with_faults(faults, 1)
        });
        let run = Self {
            url: live.server.url.clone(),
            _live: live,
            _data: data,
        };
        run.until(|status| status.groups > 0 && status.served == status.groups);
        run
    }

    fn with_latency(latency_ms: i64, drivers: u32) -> Self {
        Self::start(Speed::Times(1.0), latency_ms, drivers)
    }

    fn get(&self, path: &str) -> Value {
        let response = ureq::get(format!("{}/v1/{path}", self.url)).call();
        response.unwrap().body_mut().read_json().unwrap()
    }

    fn until(&self, condition: impl Fn(&Status) -> bool) -> Status {
        eventually("the status changes", || {
            let status: Status = serde_json::from_value(self.get("status")).unwrap();
            Some(status).filter(&condition).ok_or("not yet")
        })
    }

    /// Returns when this many more renewals are stored.
    fn after_renewals(&self, count: u64) -> Status {
        let before = self.until(|_| true).renewals;
        self.until(|status| status.renewals >= before + count)
    }

    /// The outage after a fault that happens this long after the driver has begun a renewal,
    /// milliseconds.
    fn outage(drivers: u32, fault: Value, after_renewal_ms: i64) -> i64 {
        let run = Self::with_latency(LATENCY_MS, drivers);
        run.after_renewals(1);
        // The status can be some time behind, a lease is not.
        let lease = || run.get("leases/table/1/0")["lease"].take();
        let before = lease();
        wait_until("the lease is renewed", || lease() != before);
        let wait = (after_renewal_ms - LATENCY_MS).rem_euclid(RENEWAL_MS);
        thread::sleep(Duration::from_millis(wait as u64));
        ureq::post(format!("{}/v1/operations", run.url))
            .send(fault.to_string())
            .unwrap();
        run.after_renewals(2);
        let status = run.until(|status| {
            status.served == status.groups && status.outage.is_none_or(|outage| outage.to.is_some())
        });
        // What the nodes served, not what the driver has recorded.
        status.outage.map_or(0, |period| period.longest_ms as i64)
    }
}

fn bytes_per_day() -> i64 {
    let run = RealRun::start(Speed::Max, 0, 1);
    let [first, .., last] = [1, 160, 160, 160, 160].map(|count| run.after_renewals(count));
    let bytes = |status: &Status| status.snapshot_bytes + status.delta_bytes;
    ((bytes(&last) - bytes(&first)) * 86_400_000 / (last.time - first.time)) as i64
}

#[test]
#[ignore = "slow"]
fn forecasts_are_within_ten_percent_or_one_tick() {
    let arguments = format!(
        "plan --tables {} --store-latency {LATENCY_MS}ms --clock-skew 0s --age 0s",
        tables()
    );
    let plan = json_of(".", 0, &format!("{arguments} --json"));
    let number = |path: &str| plan.pointer(path).unwrap().as_i64().unwrap();
    let millis = |path: &str| number(path) / 1_000;
    let (store_tolerance, pause_tolerance) = (
        number("/tolerances/0/lapses_at"),
        number("/tolerances/1/lapses_at"),
    );
    let failure = |drivers, action: &str, path: &str, side: i64| {
        let moment =
            millis(&format!("/failures/{path}/after_renewal_us")) + side * EDGE_DISTANCE_MS;
        RealRun::outage(drivers, json!({"do": action}), moment)
    };
    let outage = |path: &str| millis(&format!("/failures/{path}/unserved_us"));
    let margin = |latency| {
        let run = RealRun::with_latency(latency, 1);
        // The first renewal waits for the batch with the accepted leases.
        let (steady, status) = (run.after_renewals(2), run.after_renewals(2));
        status
            .margin_ms
            .filter(|_| status.outage == steady.outage)
            .unwrap_or(-RENEWAL_MS)
    };
    // Just beyond a tolerance, the outage is as long as the distance from it.
    let tolerance = |value: i64, outage: i64| {
        if outage > 0 {
            value - outage
        } else {
            2 * value
        }
    };
    // The margin allows for a clock skew, but these clocks are equal.
    let below_store_tolerance =
        || store_tolerance - TICK_MS + margin(store_tolerance - TICK_MS) + MAX_SKEW_MS;
    let beyond_store_tolerance = || {
        // The next renewal waits for the reply, which is then a whole tick late.
        let latency = store_tolerance + TICK_MS / 2;
        let has_repeated = |status: &Status| {
            status.outages >= 3 && status.outage.is_some_and(|outage| outage.to.is_some())
        };
        let outage = RealRun::with_latency(latency, 1)
            .until(has_repeated)
            .outage
            .unwrap()
            .longest_ms as i64;
        tolerance(latency, outage - TICK_MS)
    };
    let pause = || {
        let pause =
            json!({"do": "pause-driver", "for": format!("{}ms", pause_tolerance + TICK_MS)});
        tolerance(
            pause_tolerance + TICK_MS,
            RealRun::outage(1, pause, -EDGE_DISTANCE_MS),
        )
    };
    let cases: [(&str, i64, &(dyn Fn() -> i64 + Sync)); 9] = [
        ("margin, ms", millis("/margin/left_us"), &|| {
            margin(LATENCY_MS)
        }),
        (
            "store tolerance from below, ms",
            store_tolerance,
            &below_store_tolerance,
        ),
        (
            "store tolerance from above, ms",
            store_tolerance,
            &beyond_store_tolerance,
        ),
        ("pause tolerance, ms", pause_tolerance, &pause),
        ("node crash at best, ms", outage("0/best"), &|| {
            failure(1, "crash-node", "0/best", -1)
        }),
        ("node crash at worst, ms", outage("0/worst"), &|| {
            failure(1, "crash-node", "0/worst", 1)
        }),
        ("driver with standby, ms", outage("1/worst"), &|| {
            failure(2, "crash-driver", "1/worst", 1)
        }),
        ("only driver, ms", outage("2/worst"), &|| {
            failure(1, "crash-driver", "2/worst", -1)
        }),
        (
            "bytes per day",
            number("/storage/formats/4/bytes_per_day")
                - number("/storage/formats/4/bookkeeping_bytes_per_day"),
            &bytes_per_day,
        ),
    ];

    let is_close =
        |forecast: i64, result: i64| (forecast - result).abs() <= (forecast / 10).max(TICK_MS);
    let measure = |forecast, run: &dyn Fn() -> i64| {
        let mut results = Vec::new();
        while results.len() < ATTEMPTS
            && results
                .last()
                .is_none_or(|result| !is_close(forecast, *result))
        {
            results.push(run());
        }
        results
    };
    let results = thread::scope(|scope| {
        let threads: Vec<_> = cases
            .iter()
            .map(|&(_, forecast, run)| scope.spawn(move || measure(forecast, run)))
            .collect();
        let results = threads.into_iter().map(|thread| thread.join().unwrap());
        results.collect::<Vec<_>>()
    });
    println!("{:<28}{:>10}{:>10}", "", "forecast", "result");
    for ((name, forecast, _), results) in cases.iter().zip(&results) {
        let results: String = results
            .iter()
            .map(|result| format!("{result:>10}"))
            .collect();
        println!("{name:<28}{forecast:>10}{results}");
    }
    for ((name, forecast, _), results) in cases.iter().zip(&results) {
        assert!(is_close(*forecast, *results.last().unwrap()), "{name}");
    }
}
