//! The store loses acknowledged writes: it is restored from a backup, or its keys are deleted.

use leasehold_driver::messages::DriverEvent;
use leasehold_sim::cluster::event::ClusterEvent;

use crate::recorded_run::{RecordedRun, run_scenario, run_with_operations};

const LOSSES: [&str; 6] = [
    "do = 'damage-key'\nprefix = 'lease/batch'",
    "do = 'restore-store'\nage = '5s'\ndown = '1s'",
    "do = 'restore-store'\nage = '25s'\ndown = '1s'",
    "do = 'delete-keys'",
    "do = 'delete-keys'\nprefix = 'lease/delta/'",
    "do = 'delete-keys'\nprefix = 'lease/batch'",
];

fn is_reported(run: &RecordedRun) -> bool {
    run.count(|event| matches!(event, ClusterEvent::Driver(_, DriverEvent::StateLost(_)))) > 0
}

#[test]
fn loss_is_reported_and_serving_is_back_within_15_s() {
    for loss in LOSSES {
        let run = run_with_operations(&[&format!("at = '30s'\n{loss}")]);
        assert!(is_reported(&run), "{loss}");
        run.assert_served_within(15.0);
    }
}

/// The other write gets the revision of the driver's lost batch. The checker would find that the driver overwrites it.
#[test]
fn write_after_a_restore_is_not_taken_for_the_lost_batch() {
    for layout in ["full", "delta"] {
        run_scenario(&format!(
            "duration = '1m'
             cluster = {{ tables = 4, partitions = 5 }}
             store = {{ layout = '{layout}' }}
             operation = [
                 {{ at = '32s', do = 'restore-store', age = '2500ms', down = '1ms' }},
                 {{ at = '32100ms', do = 'concurrent-write' }},
             ]"
        ));
    }
}

/// The checker would find two servers of a group, or a fencing token that goes back.
#[test]
fn restarted_driver_waits_for_the_leases_of_a_node_that_is_cut_off() {
    for loss in LOSSES {
        let operations = [
            "at = '30s'\ndo = 'partition'\nfrom = 'node1'\nfor = '20s'",
            "at = '30s'\ndo = 'crash-driver'\ntarget = 'driver1'\ndown = '100ms'",
            "at = '30s'\ndo = 'crash-driver'\ntarget = 'driver2'\ndown = '100ms'",
            &format!("at = '30s 10ms'\n{loss}"),
        ];
        let run = run_with_operations(&operations);
        run.assert_served_within(15.0);
    }
}

/// With a slow store, the next batch would come too late.
#[test]
fn batch_for_a_confirmation_renews_the_leases() {
    let run = run_scenario(
        "duration = '1m'
         cluster = { tables = 4, partitions = 5, drivers = 2 }
         operation = [
             { at = '20s', do = 'crash-node', node = 'node1' },
             { at = '30s', do = 'restart-driver' },
             { at = '30s', do = 'create-tables' },
         ]",
    );
    for pair in run.log.updates.windows(2).filter(|pair| pair[0].0 > 30.0) {
        let [before, after] = [0, 1].map(|index| pair[index].1.batch.common_expiration());
        let is_same_tick = pair[1].0 - pair[0].0 < 0.45;
        assert!(after > before || is_same_tick, "at {} s", pair[1].0);
    }
}

#[test]
fn new_cluster_does_not_wait_if_all_nodes_are_up() {
    let run = run_with_operations(&[]);
    assert!(!is_reported(&run));
    let first_served = run.result.measures.first_served.max().unwrap();
    assert!(first_served <= 1_500_000, "{first_served} µs");
}

/// The answers may arrive before the confirmations.  
#[test]
fn leases_are_published_before_the_next_tick_whenever_the_last_confirmation_arrives() {
    for delay_ms in (10..=150).step_by(10) {
        let run = run_with_operations(&[
            "at = '400ms'\ndo = 'slow-store'\ndelay = '40ms'\nfor = '5s'",
            &format!(
                "at = '1400ms'\ndo = 'slow-link'\nfrom = 'drivers'\nto = 'node1'\ndelay = '{delay_ms}ms'\nfor = '5s'"
            ),
        ]);
        let first_served = run.result.measures.first_served.max().unwrap();
        assert!(first_served < 2_000_000, "{delay_ms} ms: {first_served} µs");
    }
}

/// The renewal arrives after the leases have lapsed, and in another term.
#[test]
fn stale_leases_are_replaced_and_recorded_as_an_outage() {
    let run = run_with_operations(&[
        "at = '30s'\non = 'write'\nafter = '2400ms'\ndo = 'stall-store'\nfor = '3s'",
    ]);
    assert_eq!(run.elections_after(30.0).0.len(), run.leases().len());
    run.assert_served_within(5.0);
    let unserved_ms = run.result.measures.unserved.max().unwrap() / 1_000;
    let outages = &run.result.measures.outages;
    let recorded_ms: u64 = outages
        .iter()
        .map(|outage| outage.to_ms.unwrap() - outage.from_ms)
        .sum();
    assert!(
        recorded_ms.abs_diff(unserved_ms) < 600,
        "{unserved_ms} ms: {outages:?}"
    );
}

#[test]
fn damage_ends_no_driver_and_only_that_of_the_leases_costs_any() {
    for prefix in ["epoch", "beat", "waits", "batch", "delta/"] {
        let damage = format!("at = '30100ms'\ndo = 'damage-key'\nprefix = 'lease/{prefix}'");
        let operations = [
            &damage,
            "at = '30050ms'\ndo = 'restart-driver'\ndown = '100ms'",
            "at = '30050ms'\ndo = 'crash-driver'\ntarget = 'driver2'\ndown = '100ms'",
        ];
        for count in 1..=3 {
            let run = run_with_operations(&operations[..count]);
            assert_eq!(
                run.count(|event| matches!(event, ClusterEvent::Driver(_, DriverEvent::Halted(_)))),
                0
            );
            run.assert_served_within(15.0);
            if count == 1 && ["epoch", "beat", "waits"].contains(&prefix) {
                run.assert_no_elections_after(30.0);
            }
        }
    }
}
