//! Tests one `Node` together with up to two `Driver`s, connected by hand instead of by the
//! simulator. A test can therefore set each clock, hold packets back, or replace the store at an
//! exact point of the protocol.

use std::sync::Arc;
use std::time::Duration;

use leasehold_driver::clock::ClockState;
use leasehold_driver::messages::{Input, Output, Reconnects};
use leasehold_driver::{Driver, DriverClocks, DriverConfig, DriverInput, DriverOutput};
use leasehold_exchange::config::BatchingConfig;
use leasehold_exchange::connection::CloseReason;
use leasehold_exchange::packet::SUPPORTED_VERSIONS;
use leasehold_exchange::stats::PeerState;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::identity::ClusterIdentity;
use leasehold_format::model::ids::{GroupId, GroupKind, Incarnation, NodeId};
use leasehold_format::model::lease::{Request, WINDOW, window_at};
use leasehold_format::model::time::{DurationExt, LocalTime, MILLISECOND, WallTime};
use leasehold_metadata::catalog::Catalog;
use leasehold_metadata::catalog::record::ClusterRecord;
use leasehold_metadata::catalog::timings::Timings;
use leasehold_metadata::records::execute_request;
use leasehold_metastorage::memory::MemoryStore;
use leasehold_metastorage::store::Metastorage;
use leasehold_node::{Node, NodeConfig, NodeEnd, NodeOutput};
use leasehold_scenario::Scenario;

const SECOND: Duration = Duration::from_secs(1);
/// The time that a correct wall clock shows when the monotonic clock of the test is 0.
const START: WallTime = WallTime::from_millis(1_800_000_000_000);
const GROUPS: u64 = 4;

fn group(partition: u64) -> GroupId {
    GroupId::new(GroupKind::Table, 1, partition as i64).unwrap()
}

fn uptime(now: LocalTime) -> Duration {
    now - LocalTime::ZERO
}

/// Starts a new process of the cluster's only node. Its id is derived from `now`, so a process that
/// starts later has another id.
fn new_node(now: LocalTime) -> Node {
    let incarnation = Incarnation {
        name: "a".into(),
        id: NodeId::from_halves(1, now.micros()),
    };
    let config = NodeConfig {
        availability_zone: None,
        highest_table: None,
        host: "here".to_owned(),
        versions: SUPPORTED_VERSIONS,
        batching: BatchingConfig::default(),
        service: Default::default(),
        sample_every: 1,
        drivers: 2,
        cluster: None,
    };
    Node::new(now, incarnation, config, 1)
}

/// A driver, and its connection to the node.
struct Machine {
    driver: Driver,
    /// The time on this driver's wall clock when the monotonic clock is 0. Tests change it to give
    /// the driver a wrong clock.
    start: WallTime,
    connection: u64,
    /// The packets that the driver has sent, but that have not been delivered to the node yet.
    in_flight: Vec<Vec<u8>>,
    /// While this is set, the driver's packets stay in `in_flight`.
    is_delayed: bool,
}

struct Harness {
    /// The monotonic clock of all processes.
    now: LocalTime,
    /// The node's wall clock when `now` is 0.
    start: WallTime,
    node: Node,
    drivers: [Option<Machine>; 2],
    store: MemoryStore,
    /// The timings that `start_driver` gives to a new driver. Changing them does not affect
    /// running drivers.
    timings: Timings,
    cluster: ClusterIdentity,
    earlier_lease: Option<Duration>,
}

impl Harness {
    /// Creates a node and an empty store. No driver runs until the test calls `start_driver`.
    fn new() -> Self {
        let now = LocalTime::ZERO + SECOND;
        Self {
            now,
            start: START,
            node: new_node(now),
            drivers: [None, None],
            store: MemoryStore::new(),
            timings: Timings::default(),
            cluster: ClusterIdentity::default(),
            earlier_lease: None,
        }
    }

    /// Starts driver 0, and runs until the node serves all partitions.
    fn serving() -> Self {
        let mut harness = Self::new();
        harness.start_driver(0, START);
        harness.run_until(|harness| harness.served() == GROUPS);
        harness
    }

    fn start_driver(&mut self, index: usize, start: WallTime) {
        let scenario = Scenario {
            timings: self.timings,
            ..Scenario::parse(&format!(
                "tables = 1\npartitions = {GROUPS}\nnodes = 1\ndetection = '2s'\nnode-names = ['a']"
            ))
            .unwrap()
        };
        let config = DriverConfig {
            host: "there".to_owned(),
            versions: SUPPORTED_VERSIONS,
            batching: BatchingConfig::default(),
            has_other_drivers: true,
            nonce: std::num::NonZeroU64::MIN,
        };
        let record = ClusterRecord {
            identity: self.cluster,
            earlier_lease: self.earlier_lease,
            ..scenario.catalog().record().clone()
        };
        let driver = Driver::new(Arc::new(Catalog::new(record)), config);
        self.drivers[index] = Some(Machine {
            driver,
            start,
            connection: 0,
            in_flight: Vec::new(),
            is_delayed: false,
        });
        self.node.on_closed(self.now, index);
        self.step(index, DriverInput::Placement(Input::Start));
    }

    fn machine(&mut self, index: usize) -> &mut Machine {
        self.drivers[index].as_mut().unwrap()
    }

    /// Passes an input to a driver, if that driver is running. Its store requests are executed and
    /// answered at once, and its packets are queued in `in_flight`.
    fn step(&mut self, index: usize, input: DriverInput<'_>) {
        let Some(machine) = &mut self.drivers[index] else {
            return;
        };
        let clocks = DriverClocks {
            wall_clock: machine.start + uptime(self.now),
            machine_clock: machine.start + uptime(self.now),
            monotonic: self.now,
        };
        let mut outputs = Vec::new();
        machine.driver.step(clocks, input, &mut outputs);
        while let Some(bytes) = machine.driver.poll_transmit(clocks, machine.connection) {
            machine.in_flight.push(bytes);
        }
        for output in outputs {
            if let DriverOutput::Placement(Output::Store(id, request)) = output {
                let reply = execute_request(&self.store, request, None);
                self.step(
                    index,
                    DriverInput::Placement(Input::Reply(id, reply, Reconnects::default())),
                );
            }
        }
    }

    /// Advances the time by 10 ms, and gives the drivers a tick if one is due. The node does not
    /// run, so calling only this function simulates a paused node.
    fn run_drivers(&mut self) {
        self.now += 10 * MILLISECOND;
        if self
            .now
            .micros()
            .is_multiple_of(Timings::default().tick.micros())
        {
            (0..2).for_each(|index| self.step(index, DriverInput::Placement(Input::Tick)));
        }
    }

    fn run_node(&mut self) {
        let now = self.now;
        self.node.tick(now);
        while let Some(index) = self.node.poll_connect(now) {
            let Some(machine) = &mut self.drivers[index] else {
                continue;
            };
            machine.connection = now.micros();
            machine.in_flight = Vec::new();
            self.node.on_connected(now, index, None);
            self.step(index, DriverInput::Connected(now.micros(), None));
        }
        for index in 0..2 {
            while let Some(bytes) = self
                .node
                .poll_transmit(now, self.start + uptime(now), index)
            {
                let connection = self.drivers[index]
                    .as_ref()
                    .map_or(0, |machine| machine.connection);
                self.step(index, DriverInput::Received(connection, &bytes));
            }
            if let Some(machine) = self.drivers[index]
                .as_mut()
                .filter(|machine| !machine.is_delayed)
            {
                for bytes in machine.in_flight.drain(..) {
                    self.node.on_received(now, index, &bytes);
                }
            }
            if self.node.close_reason(index).is_some() {
                self.node.on_closed(now, index);
            }
        }
    }

    #[track_caller]
    fn run_until(&mut self, mut is_done: impl FnMut(&mut Self) -> bool) {
        let end = self.now + 30 * SECOND;
        while !is_done(self) {
            assert!(self.now < end, "the condition does not become true");
            self.run_drivers();
            self.run_node();
        }
    }

    fn run_for(&mut self, time: Duration) {
        let end = self.now + time;
        self.run_until(|harness| harness.now >= end);
    }

    fn served(&mut self) -> u64 {
        self.node.served_count(self.now)
    }

    /// The expiration of the node's first lease. In these tests, all its leases expire together.
    fn expiration(&self) -> HybridTimestamp {
        self.node.leases(self.now, None).next().unwrap().expiration
    }

    /// The expiration of the first partition's lease in the batch that a driver has last stored.
    /// `None` if that driver is not active, or the batch has no such lease.
    fn stored_expiration(&mut self, index: usize) -> Option<HybridTimestamp> {
        let (.., batch) = self.machine(index).driver.placement().stored_leases()?;
        Some(batch.lease(batch.get(group(0))?).expiration)
    }
}

#[test]
fn accepted_offers_are_served_only_after_the_leases_are_published() {
    let mut harness = Harness::new();
    harness.start_driver(0, START);
    let is_answer = |output: &NodeOutput| matches!(output, NodeOutput::Answered(_));
    harness.run_until(|harness| harness.node.take_outputs().iter().any(is_answer));
    harness.machine(0).is_delayed = true;
    harness.run_for(SECOND);
    assert_eq!(harness.served(), 0);
    harness.machine(0).is_delayed = false;
    harness.run_until(|harness| harness.served() == GROUPS);
}

#[test]
fn paused_node_does_not_serve_expired_leases() {
    let mut harness = Harness::serving();
    harness.run_for(2 * SECOND);
    (0..6_000).for_each(|_| harness.run_drivers());
    assert_eq!(harness.served(), 0);
    let late = std::mem::take(&mut harness.machine(0).in_flight);
    assert!(late.len() > 1);
    for bytes in late {
        harness.node.on_received(harness.now, 0, &bytes);
        assert_eq!(harness.served(), 0);
    }
    harness.run_until(|harness| harness.served() == GROUPS);
}

#[test]
fn node_without_a_driver_serves_until_its_leases_expire() {
    let mut harness = Harness::serving();
    let expires_at = LocalTime::ZERO + (harness.expiration().time() - START.to_cluster_time());
    harness.drivers[0] = None;
    harness.node.on_closed(harness.now, 0);
    harness.run_until(|harness| harness.served() < GROUPS);
    assert!((expires_at - 20 * MILLISECOND..=expires_at + 10 * MILLISECOND).contains(&harness.now));
    harness.start_driver(0, START);
    harness.run_until(|harness| harness.served() == GROUPS);
}

#[test]
fn node_follows_the_newest_leases_and_ignores_a_late_batch() {
    let mut harness = Harness::serving();
    // Driver 0 stores a renewal and crashes. The packets with that renewal are kept in `late`, and
    // reach the node only after it has received a newer renewal from driver 1.
    harness.run_for(2 * SECOND);
    let first = harness.expiration();
    harness.machine(0).is_delayed = true;
    harness.run_until(|harness| harness.stored_expiration(0) > Some(first));
    let second = harness.stored_expiration(0);
    let late = harness.drivers[0].take().unwrap().in_flight.concat();
    harness.start_driver(1, START);
    while harness.stored_expiration(1) <= second {
        harness.run_drivers();
        harness.run_node();
        assert_eq!(harness.served(), GROUPS);
    }
    let third = harness.expiration();
    assert_eq!(Some(third), harness.stored_expiration(1));
    assert!(harness.node.version(0).is_some(), "the connection is open");
    harness.node.on_received(harness.now, 0, &late);
    assert_eq!(
        (harness.node.close_reason(0), harness.expiration()),
        (None, third)
    );
    harness.run_for(10 * SECOND);
    assert_eq!(Some(harness.expiration()), harness.stored_expiration(1));
}

#[test]
fn done_goes_only_to_the_driver_of_the_last_batch_and_not_while_leases_are_lost() {
    let mut harness = Harness::serving();
    let expiration = harness.expiration();
    harness.drivers[0] = None;
    harness.run_until(|harness| harness.served() == 0);

    harness.start_driver(1, START);
    let status =
        |harness: &mut Harness| harness.machine(1).driver.members().values().next()?.status;
    harness.run_until(|harness| status(harness).is_some_and(|status| status.sent.is_some()));
    assert_eq!(status(&mut harness).unwrap().done_until, None);
    harness.run_until(|harness| harness.served() == GROUPS);
    assert_eq!(status(&mut harness).unwrap().done_until, Some(expiration));

    harness.store = MemoryStore::new();
    harness.run_until(|harness| status(harness).unwrap().leases.held_until > Some(expiration));
    assert_eq!(status(&mut harness).unwrap().done_until, None);
}

#[test]
fn node_restarts_when_cluster_time_goes_back() {
    let mut harness = Harness::serving();
    harness.drivers[0] = None;
    harness.run_until(|harness| harness.served() == 0);
    harness.store = MemoryStore::new();
    harness.start = START - 60 * SECOND;
    harness.start_driver(1, harness.start);
    harness.run_until(|harness| {
        assert_eq!(harness.served(), 0);
        harness.node.failure().is_some()
    });
    let failure = harness.node.failure().unwrap();
    assert!(failure.contains("cluster time went back"), "{failure}");
}

#[test]
fn driver_with_a_wrong_clock_does_not_become_active() {
    for start in [
        START + 365 * 86_400 * SECOND,
        START + SECOND,
        START - SECOND,
    ] {
        let mut harness = Harness::new();
        harness.start_driver(0, start);
        harness.run_for(20 * SECOND);
        let state = harness.machine(0).driver.clock_state();
        assert!(matches!(state, ClockState::Wrong(_)), "{state:?}");
        assert_eq!(harness.store.revision(), Ok(1), "only the cluster record");
        harness.start_driver(1, START);
        harness.run_until(|harness| harness.served() == GROUPS);
        // The driver with the wrong clock must not take over when the other driver fails, either.
        harness.drivers[1] = None;
        let revision = harness.store.revision();
        harness.run_for(20 * SECOND);
        assert_eq!(harness.store.revision(), revision);
    }
}

#[test]
fn load_windows_count_served_requests_only() {
    let mut harness = Harness::serving();
    harness.run_until(|harness| harness.now.millis() % WINDOW.millis() == 100);
    harness.node.take_outputs();
    let window = window_at((START + uptime(harness.now)).to_cluster_time());
    for (partition, cost) in [(0, 2), (GROUPS, 1), (1, 4), (0, 3)] {
        let request = Request {
            group: group(partition),
            key: b"key".to_vec(),
            cost,
        };
        assert_eq!(
            harness.node.serve(harness.now, &request),
            partition < GROUPS
        );
    }
    // The node reports its load once for each window of 10 s. This tick comes after a pause of 60
    // s, in which six windows have ended. The node must report only the first of them, which has
    // the requests above, and the last, which is empty.
    harness.node.tick(harness.now + 60 * SECOND);
    let mut outputs = harness.node.take_outputs();
    outputs.retain(|output| !matches!(output, NodeOutput::Done(_)));
    let [NodeOutput::Window(first), NodeOutput::Window(last)] = &outputs[..] else {
        panic!("two windows must end");
    };
    assert_eq!((first.load.window, last.load.window), (window, window + 5));
    assert_eq!(*first.load.costs, [(group(0), 5), (group(1), 4)]);
    assert_eq!(first.keys.tables()[&group(0).into()].weight(), 9);
    assert!(last.load.costs.is_empty());
}

#[test]
fn silent_driver_connection_times_out() {
    let Harness { mut node, now, .. } = Harness::new();
    node.on_connected(now, 0, None);
    assert!(node.poll_transmit(now, START, 0).is_some());
    // The node has sent its first packet and has nothing more to send. So the next time at which it
    // asks to be woken must be the time-out of the connection. An earlier time would make the real
    // process spin in a busy loop.
    let at = node.next_transmit_at(0).unwrap();
    assert!(at > now + SECOND, "{at:?}");
    node.tick(at);
    assert!(matches!(
        node.close_reason(0),
        Some(CloseReason::IdleTimeout(_))
    ));
}

#[test]
fn handshake_times_out_as_soon_as_an_established_connection() {
    // The time-out of a connection is a multiple of the heartbeat interval. The node of
    // `Harness::serving` has learned this cluster's interval from a driver, and times out after 10
    // s. The node of `Harness::new` has never reached a driver, so it assumes the default interval,
    // which is half as long, and times out after 5 s.
    for (harness, seconds) in [(Harness::new(), 5), (Harness::serving(), 10)] {
        let Harness { mut node, now, .. } = harness;
        node.on_connected(now, 1, None);
        assert!(node.poll_transmit(now, START + uptime(now), 1).is_some());
        let timeout = node.next_transmit_at(1).unwrap() - now;
        assert_eq!(timeout.as_secs(), seconds);
    }
}

#[test]
fn driver_waits_for_a_lost_lease_that_is_longer_than_its_own() {
    let mut harness = Harness::new();
    harness.timings.lease_interval = 25 * SECOND;
    harness.start_driver(0, START);
    harness.run_until(|harness| harness.served() == GROUPS);
    let lost = harness.expiration();
    harness.store = MemoryStore::new();
    harness.timings = Timings::default();
    harness.start_driver(0, START);
    harness.run_until(|harness| harness.served() == 0);
    harness.run_until(|harness| harness.served() == GROUPS);
    assert!(
        harness
            .node
            .leases(harness.now, None)
            .all(|lease| lease.start > lost)
    );
}

#[test]
fn connection_is_reported_in_cluster_time() {
    let mut harness = Harness::serving();
    let start = START.to_cluster_time();
    let so_far = start..=start + uptime(harness.now);
    let peers = harness.machine(0).driver.endpoint().peers(|_| 0);
    assert!(
        matches!(peers[0].state, PeerState::Connected(since) if so_far.contains(&since)),
        "{peers:?}"
    );
}

#[test]
fn tokens_grow_if_only_a_node_knows_that_cluster_time_is_ahead() {
    let mut harness = Harness::serving();
    let token = harness.node.leases(harness.now, None).next().unwrap().start;
    harness.drivers[0] = None;
    harness.run_until(|harness| harness.served() == 0);
    harness.store = MemoryStore::new();
    harness.start = START - 60 * SECOND;
    harness.start_driver(1, harness.start);
    harness.run_until(|harness| harness.machine(1).driver.placement().role().is_active());
    let (_, _, time, _) = harness
        .machine(1)
        .driver
        .placement()
        .stored_leases()
        .unwrap();
    assert!(time > token);
}

#[test]
fn node_is_not_done_within_the_time_that_it_has_given_to_its_service() {
    let mut harness = Harness::serving();
    harness.node.leave(harness.now);
    harness.run_for(SECOND);
    let group = harness.node.leases(harness.now, None).next().unwrap().group;
    let (_, deadline) = harness
        .node
        .begin_timed_request(harness.now, group)
        .unwrap();
    harness.machine(0).start += 400 * MILLISECOND;
    harness.run_until(|harness| harness.served() == 0);
    assert!(harness.now < deadline);
    harness.run_until(|harness| harness.node.has_left(harness.now));
    assert!((deadline..=deadline + 10 * MILLISECOND).contains(&harness.now));
}

const OTHER_CLUSTER: &str = "11111111-1111-1111-1111-111111111111";

#[test]
fn node_that_starts_with_drivers_of_two_clusters_ends() {
    let mut harness = Harness::new();
    harness.start_driver(0, START);
    harness.cluster.id = OTHER_CLUSTER.parse().unwrap();
    harness.start_driver(1, START);
    harness.run_until(|harness| matches!(harness.node.end(), Some(NodeEnd::TwoClusters(..))));
}

#[test]
fn driver_of_another_cluster_gets_neither_the_node_nor_the_store() {
    let mut harness = Harness::serving();
    harness.run_for(3 * SECOND);
    harness.cluster.id = OTHER_CLUSTER.parse().unwrap();
    harness.drivers[0] = None;
    let revision = harness.store.revision();
    harness.start_driver(1, START);
    harness.run_for(20 * SECOND);
    assert!(harness.machine(1).driver.members().is_empty());
    assert_eq!(
        (
            harness.served(),
            harness.node.end(),
            harness.store.revision()
        ),
        (0, None, revision)
    );
}

#[test]
fn running_driver_follows_a_new_generation_in_its_store() {
    let mut harness = Harness::serving();
    harness.cluster.generation = 7;
    harness.start_driver(1, START);
    harness.run_for(3 * SECOND);
    harness.drivers[1] = None;
    harness.run_for(20 * SECOND);
    assert_eq!(
        (harness.served(), harness.node.cluster()),
        (GROUPS, Some(harness.cluster))
    );
}

#[test]
fn new_process_does_not_confirm_for_an_old_one_that_is_cut_off() {
    let mut harness = Harness::serving();
    let old = std::mem::replace(&mut harness.node, new_node(harness.now));
    harness.store = MemoryStore::new();
    harness.run_until(|harness| harness.served() > 0);
    assert_eq!(old.served_count(harness.now), 0);
}

#[test]
fn driver_refuses_all_nodes_only_while_one_of_a_later_generation_connects() {
    let mut harness = Harness::serving();
    let own = std::mem::replace(&mut harness.store, MemoryStore::new());
    let old = harness.drivers[0].take();
    harness.cluster.generation = 7;
    harness.start_driver(1, START);
    harness.run_for(SECOND);
    harness.drivers = [old, None];
    harness.store = own;
    harness.node.on_closed(harness.now, 0);
    harness.run_for(20 * SECOND);
    assert_eq!(harness.served(), 0);
    harness.node = new_node(harness.now);
    harness.run_for(9 * SECOND);
    assert_eq!(harness.served(), 0);
    harness.run_until(|harness| harness.served() == GROUPS);
}

#[test]
fn wait_for_an_earlier_generation_continues_after_each_restart() {
    let mut harness = Harness::new();
    harness.cluster.generation = 7;
    harness.earlier_lease = Some(120 * SECOND);
    let mut active_time = Duration::ZERO;
    while harness.served() == 0 {
        assert!(uptime(harness.now) < 220 * SECOND, "the wait does not end");
        if harness.now.millis() % 15_000 == 1_000 {
            harness.start_driver(0, START);
        }
        harness.run_for(10 * MILLISECOND);
        if harness.machine(0).driver.placement().role().is_active() {
            active_time += 10 * MILLISECOND;
        }
    }
    assert!(active_time > 151 * SECOND, "{active_time:?}");
}
