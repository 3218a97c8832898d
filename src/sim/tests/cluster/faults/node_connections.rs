//! Tests the connections over which nodes get their leases from the drivers: corrupted packets,
//! lost connections, nodes that stop, and upgrades and rollbacks of the packet version.

use std::time::Duration;

use leasehold_exchange::connection::CloseReason;
use leasehold_metastorage::memory::MemoryStore;
use leasehold_scenario::Scenario;
use leasehold_sim::Simulation;
use leasehold_sim::cluster::event::ClusterEvent;

use crate::recorded_run::{CLUSTER, RecordedRun, run_scenario, run_with_operation};

fn protocol_errors(run: &RecordedRun) -> usize {
    run.count(|event| {
        matches!(
            event,
            ClusterEvent::Disconnected(_, CloseReason::ProtocolError(_))
        )
    })
}

#[test]
fn corrupted_packets_are_detected_and_the_node_reconnects() {
    let run = run_with_operation("do = 'corrupt-packets'\npercent = 10\nfor = '20s'");
    let errors = protocol_errors(&run);
    assert!(errors > 20, "{errors}");
    run.assert_recovered(3.5);
    assert_eq!(
        protocol_errors(&run_with_operation("do = 'compact-history'")),
        0
    );
}

#[test]
fn leases_of_a_stopped_node_move_as_soon_as_they_expire() {
    let stop = "do = 'stop-node'\nnode = 'node1'\ndown = '1s'";
    let run = run_with_operation(stop);
    let (elected, _) = run.assert_only_node1_expired();
    assert!(elected.iter().all(|lease| *lease.holder_name != *"node1"));
    run.assert_recovered(2.5);
}

#[test]
fn short_connection_loss_costs_no_lease_and_long_loss_times_out_on_both_sides() {
    let short = "do = 'cut'\nfrom = 'drivers'\nto = 'node1'\nfor = '1500ms'";
    run_with_operation(short).assert_no_elections_after(30.0);
    let long = "do = 'partition'\nfrom = 'drivers'\nto = 'node1'\nfor = '15s'";
    let timeouts = run_with_operation(long).count(|event| {
        matches!(
            event,
            ClusterEvent::Disconnected(_, CloseReason::IdleTimeout(_))
        )
    });
    assert!(timeouts >= 2, "{timeouts}");
}

#[test]
fn upgraded_drivers_offer_the_packet_versions_of_their_release_at_once() {
    let text = CLUSTER.replace("drivers = 2", "drivers = 2\nexchange-version = 0");
    let scenario = Scenario::parse(&format!(
        "{text}\
         [[operation]]\nat = '10s'\ndo = 'upgrade'\nversion = 2\ndown = '300ms'\n"
    ));
    let store = MemoryStore::new_crashable().unwrap();
    let mut simulation = Simulation::new(scenario.unwrap(), store).unwrap();
    for (seconds, version) in [(9, 0), (40, 2)] {
        let time = Duration::from_secs(seconds);
        simulation.run_for(time, &mut ()).unwrap();
        let peers = simulation.cluster().exchange_peers();
        let versions: Vec<_> = peers.iter().map(|peer| peer.version).collect();
        assert_eq!(versions, [Some(version); 3]);
    }
}

#[test]
fn upgrade_and_rollback_between_packet_versions_cause_no_protocol_error() {
    let text = CLUSTER.replace("drivers = 2", "drivers = 2\nexchange-version = 0");
    let text = text.replace("1m", "3m");
    let run = run_scenario(&format!(
        "{text}\
         [[operation]]\nat = '30s'\ndo = 'upgrade'\nversion = 2\ndown = '300ms'\n\
         [[operation]]\nat = '90s'\ndo = 'upgrade'\nversion = 0\ndown = '300ms'\n"
    ));
    // Allow 6.5 s without a lease, because the upgrade can restart a driver and a node at the same
    // time. The driver must then wait until any lease of the node's previous process has expired,
    // before that partition can be served again.
    run.assert_recovered(6.5);
    assert_eq!(protocol_errors(&run), 0);
}

#[test]
fn offers_are_answered_after_a_reconnection_although_no_batch_follows() {
    for seed in 0..20 {
        let run = run_scenario(&format!(
            "seed = {seed}\n{CLUSTER}\
             [[operation]]\nat = '0s'\ndo = 'corrupt-packets'\npercent = 30\nfor = '5s'\n"
        ));
        assert_eq!(run.result.measures.unserved_at_end, 0, "seed {seed}");
    }
}

/// Each driver avoids giving leases to nodes that it has seen fail, and the two drivers can have
/// seen different failures. Here driver1, while it is the standby, loses its connection to node2
/// again and again, which the active driver does not see. Later driver1 takes over, and node1
/// restarts three times. driver1 has then seen both nodes fail, so it may give new leases to node1,
/// although node2 has never restarted. The checker must accept that choice.
#[test]
fn node_that_only_one_driver_has_lost_is_not_taken_for_reliable() {
    let run = run_scenario(
        "duration = '2m30s'
         tables = 4
         nodes = 2
         replicas = 2
         drivers = 2
         detection = '155ms'
         operation = [
           { at = '10s', do = 'corrupt-packets', from = 'driver1', to = 'node2', for = '20s', percent = 10 },
           { at = '50s', do = 'pause-driver', for = '3s' },
           { at = '100s', do = 'restart-node', node = 'node1', down = '1s' },
           { at = '105s', do = 'restart-node', node = 'node1', down = '1s' },
           { at = '110s', do = 'restart-node', node = 'node1', down = '1s' },
           { at = '130s', do = 'create-tables', count = 1 }]",
    );
    assert!(run.lease_count("node1", 135.0) > 0);
}
