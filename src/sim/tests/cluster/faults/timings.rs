//! Tests that the lease interval and the other timings can be changed in a running cluster without
//! an interruption, even if the driver fails during the change.

use leasehold_driver::messages::DriverEvent;
use leasehold_sim::cluster::event::ClusterEvent;

use crate::recorded_run::{RecordedRun, run_scenario};

/// Runs a cluster with a lease interval of 1 s. The interval is changed to 25 s at second 10 of the
/// run, and back to 1 s at second 40. `fault` is a further operation as an inline TOML table, or is
/// empty.
fn run(drivers: u32, fault: &str) -> RecordedRun {
    run_scenario(&format!(
        "duration = '100s'
        cluster = {{ tables = 2, partitions = 6, drivers = {drivers} }}
        timings = {{ lease-interval = '1s', max-skew = '50ms' }}
        operation = [
            {{ at = '10s', do = 'scale-timings', percent = 2500 }},
            {{ at = '40s', do = 'scale-timings', percent = 100 }},
            {fault}
        ]"
    ))
}

#[test]
fn new_timings_take_effect_and_interrupt_nothing() {
    for drivers in [1, 3] {
        let run = run(drivers, "");
        run.assert_no_elections_after(5.0);
        for (at, event) in run.log.events.iter().filter(|(at, _)| *at > 5.0) {
            let is_disturbed = match event {
                ClusterEvent::Driver(_, event) => !matches!(event, DriverEvent::BatchStored { .. }),
                ClusterEvent::Disconnected(..)
                | ClusterEvent::Topology(..)
                | ClusterEvent::ServingStarted(_) => true,
                _ => false,
            };
            assert!(!is_disturbed, "{at}: {event:?}");
        }
        for (after, interval_ms) in [(8.0, 1_000), (15.0, 25_000), (90.0, 1_000)] {
            let (_, update) = run
                .log
                .updates
                .iter()
                .find(|update| update.0 > after)
                .unwrap();
            let expiration = update.batch.common_expiration();
            assert_eq!(expiration, update.time.plus_millis(interval_ms));
        }
    }
}

#[test]
fn driver_that_fails_during_a_change_is_replaced_in_time() {
    for at in ["9900ms", "10050ms", "11s", "39s", "40050ms", "45s", "70s"] {
        let run = run(2, &format!("{{ at = '{at}', do = 'restart-driver' }}"));
        run.assert_no_elections_after(5.0);
    }
}
