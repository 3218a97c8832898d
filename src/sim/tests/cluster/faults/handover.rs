//! Tests the planned moves of leases when nodes are drained, stopped, added or removed. A handover
//! must interrupt a partition only for milliseconds, and the nodes must end up with even *shares*,
//! which means with about the same number of leases.

use leasehold_driver::messages::DriverEvent;
use leasehold_format::model::lease::Lease;
use leasehold_format::model::time::DurationExt;
use leasehold_metadata::catalog::members::MemberState;
use leasehold_metadata::outages::OutageCause;
use leasehold_scenario::{Action, Scenario};
use leasehold_sim::cluster::event::ClusterEvent;

use crate::recorded_run::{RecordedRun, run_scenario, run_with};

/// Runs a cluster with 300 partitions and two drivers for three minutes. Each operation is the
/// content of an inline TOML table.
fn simulate(nodes: u32, settings: &str, operations: &[&str]) -> RecordedRun {
    let operations: Vec<_> = operations
        .iter()
        .map(|operation| format!("{{ {operation} }}"))
        .collect();
    run_scenario(&format!(
        "duration = '3m'\nnodes = {nodes}\ntables = 12\ndrivers = 2\n{settings}\n\
             operation = [{}]",
        operations.join(", ")
    ))
}

/// The number of accepted leases of each node, from node1 on, `at` seconds after the start.
fn shares<const N: usize>(run: &RecordedRun, at: f64) -> [usize; N] {
    std::array::from_fn(|index| run.lease_count(&format!("node{}", index + 1), at))
}

fn longest_interruption_ms(run: &RecordedRun) -> u64 {
    run.longest_interruption().millis()
}

fn outages(run: &RecordedRun) -> usize {
    run.count(|event| matches!(event, ClusterEvent::Driver(_, DriverEvent::Outage(_))))
}

#[test]
fn planned_moves_take_milliseconds_and_are_no_outages() {
    for operation in [
        "do = 'stop-node', node = 'node2'",
        "do = 'rolling-restart'",
        "do = 'upgrade', target = 'nodes'",
        "do = 'resign', count = 5",
        "do = 'drain-node', node = 'node2'",
        "do = 'remove-node', node = 'node2'",
        "do = 'add-node', node = 'node4'",
    ] {
        let run = simulate(
            3,
            "clock-skew = '400ms'",
            &[&format!("at = '20300ms', {operation}")],
        );
        assert!(
            (1..=30).contains(&longest_interruption_ms(&run)),
            "{operation}: {}",
            longest_interruption_ms(&run)
        );
        assert_eq!(outages(&run), 0, "{operation}");
        assert_eq!(run.result.measures.unserved.count(), 0, "{operation}");
    }
}

/// The driver considers a node *stalled* if the node's reports suggest that renewals don't reach
/// it. This test checks that handovers never cause that diagnosis. They could in two ways:
///
/// * On a slow link, a node can report that its old leases have ended while the batch with its new
///   leases is still on its way to it.
/// * Leases that are being handed over are not renewed. If that applies to most leases, the common
///   expiration of the batch stops advancing, although the node receives every batch.
#[test]
#[ignore = "slow"]
fn planned_moves_make_no_node_look_stalled() {
    let mut scenario = Scenario::parse(
        "duration = '5m'
         cluster = { tables = 4, partitions = 5 }
         [swarm]
         from = '15s'
         until = '4m'
         always = ['rolling-restart', 'drain-node', 'resume-node', 'add-node', 'resign']",
    )
    .unwrap();
    let swarm = scenario.swarm.as_mut().unwrap();
    swarm.without = Action::ALL.to_vec();
    swarm
        .without
        .retain(|action| !swarm.always.contains(action));
    for seed in 0..40 {
        let result = run_with(&scenario.for_seed(seed), &mut ());
        assert_eq!(result.violation, None, "seed {seed}");
        for outage in result.measures.recorded_outages {
            assert_ne!(outage.cause, OutageCause::NodeStalled, "seed {seed}");
        }
    }
}

#[test]
fn a_running_request_delays_the_handover_until_the_skew_has_passed() {
    let operations = [
        "at = '20s', do = 'long-requests', node = 'node2', for = '20s'",
        "at = '21s', do = 'drain-node', node = 'node2'",
    ];
    let run = simulate(3, "", &operations);
    assert!((500..600).contains(&longest_interruption_ms(&run)));
}

#[test]
fn shares_are_even_at_the_start_after_a_crash_and_after_the_return() {
    let run = simulate(
        3,
        "",
        &["at = '20s', do = 'restart-node', node = 'node2', down = '20s'"],
    );
    assert_eq!(shares(&run, 19.0), [100, 100, 100]);
    assert_eq!(shares(&run, 95.0), [150, 0, 150]);
    assert_eq!(shares(&run, 110.0), [100, 100, 100]);
    assert_eq!(run.result.measures.moved_leases, 100);
    for table in run.leases().chunks(25) {
        let returned = table.iter().filter(|lease| &*lease.holder_name == "node2");
        assert!((8..=9).contains(&returned.count()));
    }
}

#[test]
fn a_quiet_cluster_moves_nothing_and_a_flapping_node_gets_few_leases() {
    let run = simulate(3, "", &[]);
    assert_eq!(run.result.measures.moved_leases, 0);
    for (action, max_moved) in [("restart-node", 0), ("stop-node", 100)] {
        let operation =
            format!("at = '10s', every = '20s', do = '{action}', node = 'node2', down = '1s'");
        let run = simulate(3, "", &[&operation]);
        assert!(run.result.measures.moved_leases <= max_moved, "{action}");
    }
}

#[test]
fn a_drain_survives_a_takeover_and_a_restart_until_it_is_resumed() {
    let operations = [
        "at = '20s', do = 'drain-node', node = 'node1'",
        "at = '20600ms', do = 'restart-driver'",
        "at = '40s', do = 'stop-node', node = 'node1', down = '1s'",
        "at = '50s', do = 'restart-driver'",
        "at = '100s', do = 'resume-node', node = 'node1'",
    ];
    let run = simulate(3, "", &operations);
    assert_eq!(shares(&run, 99.0), [0, 150, 150]);
    assert_eq!(shares(&run, 110.0), [100, 100, 100]);
}

#[test]
fn replicas_follow_added_and_removed_nodes_even_if_each_group_has_one() {
    let operations = [
        "at = '20s', do = 'add-node', node = 'node3'",
        "at = '40s', do = 'remove-node', node = 'node1'",
        "at = '60s', do = 'crash-node', node = 'node2'",
        "at = '70s', do = 'remove-node', node = 'node2'",
        "at = '90s', do = 'remove-node', node = 'node3'",
    ];
    let run = simulate(2, "replicas = 1", &operations);
    assert!(
        shares::<3>(&run, 39.0)
            .iter()
            .all(|share| (70..130).contains(share))
    );
    let [removed, second, third] = shares(&run, 59.0);
    assert_eq!((removed, second + third), (0, 300));
    assert_eq!(
        run.count(|event| matches!(event, ClusterEvent::MemberState(_, MemberState::Removed))),
        2
    );
    assert_eq!(shares(&run, 89.0), [0, 0, 300]);
    let refusal = run.result.measures.first_refusal.as_deref().unwrap();
    assert!(refusal.contains("node3 is the last node"), "{refusal}");
}

#[test]
fn new_tables_and_a_removal_do_not_depend_on_drained_or_crashed_nodes() {
    for action in ["drain-node", "crash-node"] {
        let operations = [
            &format!("at = '20s', do = '{action}', node = 'node1'"),
            &format!("at = '20s', do = '{action}', node = 'node2'"),
            "at = '40s', do = 'create-tables', count = 4",
            "at = '60s', do = 'remove-node', node = 'node3'",
        ];
        let run = simulate(6, "replicas = 2", &operations);
        assert_eq!(run.result.measures.first_refusal, None, "{action}");
        let is_on_working_node = |lease: &&Lease| {
            lease.accepted && ["node4", "node5", "node6"].contains(&&*lease.holder_name)
        };
        let first_new = "table/13/0".parse().unwrap();
        let leases = run.leases();
        let new = leases.iter().filter(|lease| lease.group >= first_new);
        assert_eq!(new.filter(is_on_working_node).count(), 100, "{action}");
        assert_eq!(run.lease_count("node3", 179.0), 0, "{action}");
    }
}

#[test]
fn with_leases_of_500_ms_a_crash_costs_less_than_a_second() {
    let settings = "lease-interval = '500ms'\nmax-skew = '20ms'";
    for at in (20_000..20_250).step_by(125) {
        let run = simulate(
            3,
            settings,
            &[&format!("at = '{at}ms', do = 'crash-node', node = 'node2'")],
        );
        assert!((250..1_000).contains(&longest_interruption_ms(&run)));
        assert_eq!(run.result.measures.expiries, 0);
    }
}

#[test]
fn shares_are_even_within_each_table() {
    let drain = "at = '20s', do = 'drain-node', node = 'node2'";
    let resume = "at = '40s', do = 'resume-node', node = 'node2'";
    for (nodes, at_end, operations) in [
        (3, 3, &[drain, resume][..]),
        (
            3,
            3,
            &[drain, resume, "at = '40s', do = 'create-tables', count = 3"],
        ),
        (5, 4, &["at = '20s', do = 'crash-node', node = 'node5'"]),
        (3, 4, &["at = '20s', do = 'add-node', node = 'node4'"]),
        (3, 3, &["at = '20s', do = 'rolling-restart'"]),
        (5, 5, &["at = '20s', do = 'rolling-restart', down = '1s'"]),
    ] {
        let run = simulate(nodes, "", operations);
        let leases = run.leases();
        let spread = |leases: &[Lease]| {
            let shares = (1..=at_end).map(|node| {
                leases
                    .iter()
                    .filter(|lease| *lease.holder_name == format!("node{node}"))
                    .count()
            });
            shares.clone().max().unwrap() - shares.min().unwrap()
        };
        let tables: Vec<_> = leases.chunks(25).map(spread).collect();
        assert!(
            spread(&leases) <= 2 && tables.iter().all(|spread| *spread <= 2),
            "{operations:?}: {tables:?}"
        );
        run.assert_no_elections_after(120.0);
    }
}

#[test]
fn while_the_store_is_slow_only_a_drain_moves_leases() {
    for delay in ["300ms", "1400ms"] {
        let operations = [
            "at = '10s', do = 'stop-node', node = 'node2', down = '15s'",
            &format!("at = '20s', do = 'slow-store', delay = '{delay}', for = '100s'"),
            "at = '80s', do = 'drain-node', node = 'node3'",
            "at = '100s', do = 'resume-node', node = 'node3'",
        ];
        let run = simulate(3, "", &operations);
        assert_eq!(shares(&run, 79.0), [150, 0, 150]);
        assert_eq!(shares(&run, 119.0), [150, 150, 0]);
        assert_eq!(shares(&run, 140.0), [100, 100, 100]);
    }
}

#[test]
fn leases_leave_a_node_while_its_service_is_down() {
    let operations = [
        "at = '20s', do = 'fail-service', node = 'node2', for = '40s'",
        "at = '30s', do = 'restart-driver'",
        "at = '40s', do = 'create-tables', count = 6",
    ];
    let run = simulate(3, "", &operations);
    assert_eq!(shares(&run, 26.5), [150, 0, 150]);
    assert_eq!(shares(&run, 69.0), [225, 0, 225]);
    assert_eq!(shares(&run, 80.0), [150, 150, 150]);
    assert!(longest_interruption_ms(&run) <= 30);
    let causes: Vec<_> = run
        .result
        .measures
        .recorded_outages
        .iter()
        .map(|outage| outage.cause)
        .collect();
    assert_eq!(causes, [OutageCause::ServiceDown]);
}

#[test]
fn no_lease_moves_if_all_services_are_down() {
    let run = simulate(3, "", &["at = '20s', do = 'fail-service', for = '40s'"; 3]);
    run.assert_no_elections_after(10.0);
}

/// A *timed request* is a request that keeps its guard until the guard's deadline, and then ends by
/// itself. The holder must not send Done for the lease before that deadline, which the checker
/// verifies. This test asserts that the handover still interrupts the partition for less than 30
/// ms.
#[test]
fn timed_requests_hardly_delay_a_handover() {
    let operations = [
        "at = '10s', every = '100ms', do = 'timed-requests', node = 'node2'",
        "at = '21s', do = 'drain-node', node = 'node2'",
    ];
    assert!(longest_interruption_ms(&simulate(3, "", &operations)) < 30);
}

/// With `wave-moves = 10`, a new node must get its 75 of the 300 leases in waves of at most 10. The
/// setting also makes the driver examine only 80 leases per tick when it looks for leases to move,
/// so the test covers a search that takes several ticks.
#[test]
fn leases_move_to_a_new_node_in_waves() {
    let run = simulate(
        3,
        "wave-moves = 10",
        &["at = '20s', do = 'add-node', node = 'node4'"],
    );
    let later = run.log.updates.iter().filter(|(at, _)| *at > 20.0);
    let moved = later.map(|(_, update)| {
        let pairs = update
            .changes
            .iter()
            .filter_map(|change| change.old.as_ref().zip(change.new.as_ref()));
        pairs.filter(|(old, new)| old.start != new.start).count()
    });
    // Up to 20 leases can move in one batch, because two waves of 10 can end together: one for
    // partitions whose replicas have moved, and one that evens out the number of leases per node.
    let largest = moved.max().unwrap();
    assert!((10..=20).contains(&largest), "{largest}");
    assert!((74..=76).contains(&run.lease_count("node4", 179.0)));
    run.assert_served_within(0.1);
}

/// The stopping node has the only replica of its partitions, so the driver must give each of them a
/// replica on another node before the lease expires. With `wave-moves = 5`, the driver computes
/// replicas for only 5 of the 300 partitions at a time (a *slice*). If it waited for its next tick
/// after each of the 60 slices, the leases would expire first.
#[test]
fn slices_of_replicas_do_not_delay_the_stop_of_a_node() {
    let stop = "at = '30s', do = 'stop-node', node = 'node1', down = '2m'";
    simulate(3, "replicas = 1\nwave-moves = 5", &[stop]).assert_served_within(0.1);
}

#[test]
fn a_drain_ends_although_replicas_keep_changing() {
    let operations = [
        "at = '30s', every = '4s', do = 'remove-node', node = 'node2'",
        "at = '30200ms', every = '4s', do = 'resume-node', node = 'node2'",
        "at = '31s', do = 'drain-node', node = 'node1'",
    ];
    let run = simulate(5, "wave-moves = 5", &operations);
    assert_eq!(run.lease_count("node1", 120.0), 0);
}

#[test]
fn no_lease_moves_while_the_driver_keeps_restarting() {
    for command in [
        "do = 'add-node', node = 'node4'",
        "do = 'drain-node', node = 'node1'",
    ] {
        let restarts = "at = '20s', every = '5s', do = 'restart-driver', down = '100ms'";
        let run = simulate(3, "", &[restarts, &format!("at = '28s', {command}")]);
        run.assert_no_elections_after(20.0);
        run.assert_served_within(0.0);
    }
}
