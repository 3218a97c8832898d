//! Tests with a store that loses acknowledged writes, because it is restored from a backup, or its
//! keys are deleted or damaged. The driver must notice the loss, wait for the leases that it can't
//! know, and then get all partitions served again.

use std::time::Duration;

use leasehold_driver::messages::DriverEvent;
use leasehold_format::model::lease::GrantDecision;
use leasehold_format::model::time::DurationExt;
use leasehold_scenario::Action;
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

/// The restore erases the driver's last batch, and another writer then stores a batch that gets the
/// same revision. If the driver took that batch for its own, it would overwrite it, and the checker
/// would report a lost update.
#[test]
fn write_after_a_restore_is_not_taken_for_the_lost_batch() {
    for layout in ["full", "delta"] {
        run_scenario(&format!(
            "duration = '1m'
             cluster = {{ tables = 4, partitions = 5 }}
             store = {{ format = 'columnar', layout = '{layout}' }}
             operation = [
                 {{ at = '32s', do = 'restore-store', age = '2500ms', down = '1ms' }},
                 {{ at = '32100ms', do = 'concurrent-write' }},
             ]"
        ));
    }
}

/// Both drivers restart and the store loses leases, while node1 is cut off and still serves under
/// them. If the new driver did not wait for these leases to expire, the checker would find two
/// nodes that serve one partition, or a fencing token that goes back.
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

/// After a takeover, the driver writes an extra batch, even if no renewal is due. The nodes'
/// replies to it confirm that they know the driver's new term. This test checks that the extra
/// batch also renews the leases. Otherwise the renewal would have to wait for that write, and with
/// a slow store it would come too late.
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

/// If the key that stores the epoch is deleted, the store accepts no renewal until a driver has
/// begun a new epoch. The new epoch must begin before the leases expire. The driver has the least
/// time for this if the key is deleted just before a renewal is due, so the test tries moments
/// throughout one renewal interval.
#[test]
fn deleted_epoch_interrupts_no_partition() {
    for at in (30_100..32_600).step_by(250) {
        let run = run_scenario(&format!(
            "duration = '45s'
             cluster = {{ tables = 4, partitions = 5, drivers = 2 }}
             network = {{ store-latency = '50ms' }}
             operation = [{{ at = '{at}ms', do = 'delete-keys', prefix = 'lease/epoch' }}]"
        ));
        assert_eq!(run.longest_interruption(), Duration::ZERO, "at {at} ms");
    }
}

#[test]
fn new_cluster_does_not_wait() {
    let run = run_with_operations(&[]);
    assert!(!is_reported(&run));
    let is_suspicion = |event: &ClusterEvent| {
        matches!(
            event,
            ClusterEvent::Driver(_, DriverEvent::UnstoredLeases(_))
        )
    };
    assert_eq!(run.count(is_suspicion), 0);
    let first_served = run.result.measures.first_served.max().unwrap();
    assert!(
        first_served <= Duration::from_millis(1_500),
        "{first_served:?}"
    );
}

/// The store is restored to a time before the node `late` joined, while that node is cut off and
/// still holds leases. All other processes restart, so none of them remembers `late`. The driver
/// must still wait until the leases of `late` have expired, before other nodes serve these
/// partitions.
#[test]
fn restarted_driver_waits_for_a_holder_that_no_process_knows() {
    let run = run_scenario(
"duration = '2m'
         cluster = { tables = 4, partitions = 5 }
         operation = [
             { at = '20s', do = 'add-node', node = 'late' },
             { at = '50s', on = 'write', after = '50ms', do = 'partition', from = 'late', to = 'drivers', for = '30s' },
             { at = '50s', on = 'write', after = '50ms', do = 'restart-driver', down = '200ms' },
             { at = '50s', on = 'write', after = '50ms', do = 'restore-store', age = '40s', down = '100ms' },
             { at = '50s', on = 'write', after = '50ms', do = 'restart-node', node = 'node1', down = '100ms' },
             { at = '50s', on = 'write', after = '50ms', do = 'restart-node', node = 'node2', down = '100ms' },
             { at = '50s', on = 'write', after = '50ms', do = 'restart-node', node = 'node3', down = '100ms' },
         ]",
);
    assert!(run.lease_count("late", 49.0) > 0);
    run.assert_served_within(15.0);
}

#[test]
fn cold_start_takes_less_than_15_s() {
    for drivers in [1, 2] {
        let run = run_scenario(&format!(
            "duration = '90s'
             cluster = {{ tables = 4, partitions = 5, drivers = {drivers} }}
             operation = [
                 {{ at = '30s', do = 'crash-driver', target = 'driver1', down = '20s' }},
                 {{ at = '30s', do = 'crash-driver', target = 'driver{drivers}', down = '20s' }},
                 {{ at = '30s', do = 'restart-node', node = 'node1', down = '20s' }},
                 {{ at = '30s', do = 'restart-node', node = 'node2', down = '20s' }},
                 {{ at = '30s', do = 'restart-node', node = 'node3', down = '20s' }},
             ]"
        ));
        assert!(run.elections(30.0..56.0).0.is_empty());
        run.assert_served_within(20.0 + 9.0);
    }
}

/// The standby sees no heartbeats while the store is unreachable, but must not conclude that the
/// active driver has failed. A takeover would lengthen the outage, because a new driver first waits
/// until all leases that it may not know have expired.
#[test]
fn standby_does_not_take_over_because_the_store_was_away() {
    for fault in [
        "do = 'crash-store'\ndown = '3s'",
        "do = 'partition'\nfrom = 'drivers'\nto = 'store'\nfor = '4s'",
    ] {
        for at in (30_000..32_500).step_by(300) {
            let run = run_with_operations(&[&format!("at = '{at}ms'\n{fault}")]);
            assert_eq!(
                run.active_after(1, 30.0).or(run.active_after(2, 30.0)),
                None,
                "{at:?}: {fault}"
            );
            run.assert_served_within(6.0);
        }
    }
}

#[test]
fn leases_that_lapse_during_a_short_stall_are_served_again() {
    let run = run_with_operations(&[
        "at = '30s'\non = 'write'\nafter = '2400ms'\ndo = 'stall-store'\nfor = '3s'",
    ]);
    assert_eq!(run.elections_after(30.0).0, []);
    run.assert_served_within(0.5);
}

/// The active driver crashes, and the first renewal of the next driver is held up until the leases
/// have lapsed. The nodes were therefore not serving these leases when the new driver's term began,
/// which makes them *stale*. A node never serves a stale lease again, so the driver must grant new
/// leases for all partitions.
#[test]
fn stale_leases_are_replaced_and_recorded_as_an_outage() {
    let run = run_with_operations(&[
        "at = '30s'\non = 'write'\nafter = '1400ms'\ndo = 'crash-driver'\ndown = '10s'",
        "at = '30s'\non = 'write'\nafter = '2400ms'\ndo = 'clog'\nfrom = 'drivers'\nto = 'nodes'\nfor = '2700ms'",
    ]);
    assert_eq!(run.elections_after(30.0).0.len(), run.leases().len());
    run.assert_served_within(5.0);
    let unserved = run.result.measures.unserved.max().unwrap().floor_millis();
    let outages = &run.result.measures.recorded_outages;
    let recorded: Duration = outages
        .iter()
        .map(|outage| outage.to.unwrap() - outage.from)
        .sum();
    assert!(
        recorded.abs_diff(unserved) < Duration::from_millis(600),
        "{unserved:?}: {outages:?}"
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

#[test]
fn acceptance_of_an_offer_that_the_store_has_lost_publishes_no_lease() {
    let scenario = include_str!("../../data/checker/offer-from-before-a-restore.toml");
    let mut late_acceptances = 0;
    for seed in 1..6 {
        let run = run_scenario(&format!("seed = {seed}\n{scenario}"));
        let events = run.log.events.iter().map(|(_, event)| event);
        let is_restore = |event: &ClusterEvent| match event {
            ClusterEvent::OperationExecuted(operation) => operation.action == Action::RestoreStore,
            _ => false,
        };
        // node2 is cut off at the restore, so its next answers are for offers from before that.
        let after_restore = events.skip_while(|event| !is_restore(event));
        let until_reconnected =
            after_restore.take_while(|event| !matches!(event, ClusterEvent::LeasesApplied(1, ..)));
        let (published, _) = run.elections_after(0.0);
        for event in until_reconnected {
            if let ClusterEvent::OfferAnswered(1, answer) = event
                && answer.decision == GrantDecision::Accepted
            {
                late_acceptances += 1;
                let offer = (answer.group, answer.start);
                assert!(
                    published
                        .iter()
                        .all(|lease| (lease.group, lease.start) != offer)
                );
            }
        }
        assert_eq!(run.result.measures.unserved_at_end, 0, "seed {seed}");
    }
    assert!(late_acceptances > 0);
}
