//! Incidents: short scripts of faults that belong together, such as a network split that is
//! followed by a restore of the store. Independent random faults would almost never meet in the
//! right order and at the right times, so `swarm/schedule.rs` adds incidents to its schedules.
//!
//! Most methods of [`Incident`] are one such script, with random details. Their times are mostly
//! percentages of the lease interval: `self.time(30..=90)` draws 30 % to 90 % of it.

use std::ops::RangeInclusive;
use std::time::Duration;

use leasehold_format::model::time::{DurationExt, MILLISECOND, SignedDuration};
use rand::RngExt;

use crate::Action::{self, *};
use crate::generator::Generator;
use crate::process::{ACTIVE, STANDBY};
use crate::tolerance::Tolerances;
use crate::{Operation, Parameter, Scenario, Trigger};

/// Builds the operations of one incident. Their times count from the start of the incident, until
/// [`draw`](Self::draw) moves them to their place in the schedule.
pub(crate) struct Incident<'a> {
    generator: &'a mut Generator,
    scenario: &'a Scenario,
    /// The names of all nodes, rotated at random. An incident that needs one node usually takes
    /// the first.
    nodes: Vec<String>,
    operations: Vec<Operation>,
}

const BEGIN: Duration = Duration::ZERO;

impl<'a> Incident<'a> {
    /// Runs the script `kind`, and returns its operations. The incident begins at the time `at`,
    /// or, in most cases, just after the first batch that is written from then on.
    ///
    /// The caller must remove the operations that don't apply to this cluster.
    pub(crate) fn draw(
        generator: &'a mut Generator,
        scenario: &'a Scenario,
        at: Duration,
        kind: fn(&mut Self),
    ) -> Vec<Operation> {
        let names = scenario.all_process_names();
        let mut nodes: Vec<_> = names.nodes().iter().map(|name| name.to_string()).collect();
        let first = generator.rng.random_range(0..nodes.len() as u32);
        nodes.rotate_left(first as usize);
        let waits_for_batch = !generator.is_one_in(4);
        let mut incident = Self {
            generator,
            scenario,
            nodes,
            operations: Vec::new(),
        };
        kind(&mut incident);
        let waits_for_batch = waits_for_batch
            && incident
                .operations
                .iter()
                .all(|operation| operation.on.is_none() && operation.every.is_none());
        let delay = incident.time(0..=2) + incident.request_time();
        for operation in &mut incident.operations {
            if waits_for_batch {
                operation.after = Some(operation.at + delay);
                operation.at = at;
                operation.on = Some(Trigger::Write);
            } else {
                operation.at += at;
            }
        }
        incident.operations
    }

    /// Draws one of the general incidents, which are combined with the other faults of a seed.
    pub(crate) fn any(&mut self) {
        match self.generator.rng.random_range(0..20) {
            0..5 => self.split(),
            5 => self.lost_takeover(),
            6..8 => self.power_failure(),
            8..11 => self.impaired_driver(),
            11..13 => self.slow_node(),
            13..15 => self.fault_during_recovery(),
            15..17 => self.flapping(),
            17 => self.join_during_split(),
            _ => self.wrong_clock(),
        }
    }

    /// An incident that is over within a few lease intervals.
    pub(crate) fn short(&mut self) {
        match self.generator.rng.random_range(0..4) {
            0 => self.lost_renewal(),
            1 => self.contended_writes(),
            _ => self.split(),
        }
    }

    /// Draws an incident that leads to a state which random faults rarely reach, such as a reused
    /// revision.
    pub(crate) fn rare(&mut self) {
        match self.generator.rng.random_range(0..4) {
            0 => self.missed_batches(),
            1 => self.reused_revisions(),
            2 => self.uneven_tables(),
            _ => self.moved_replicas(),
        }
    }

    /// The packets from the drivers to a node are held back, while several batches change that
    /// node's leases.
    fn missed_batches(&mut self) {
        let node = self.nodes[0].clone();
        let mut at = BEGIN;
        for _ in 0..3 {
            let length = self.time(30..=90);
            self.link(Clog, ["drivers", &node], at, length);
            for part in 1..4 {
                self.add(Resign, at + length / 5 * part, BEGIN).node = Some(node.clone());
            }
            at += length + self.time(50..=150);
        }
        // The link is blocked just as an update of several packets is sent.
        let length = self.time(60..=90);
        let resign = self.add(Resign, at, BEGIN);
        resign.node = Some(node.clone());
        resign.count = Some(20);
        self.link(Clog, ["drivers", &node], at, length).on = Some(Trigger::Write);
    }

    /// Several times, a restore undoes the last batch, and the batch of another writer gets its
    /// revision.
    fn reused_revisions(&mut self) {
        let acknowledged = self.request_time();
        let down = Duration::from_millis(1);
        let mut at = BEGIN;
        for _ in 0..4 {
            let restore = self.add(RestoreStore, at, down);
            restore.on = Some(Trigger::Write);
            restore.after = Some(acknowledged);
            restore.age = Some(acknowledged + down);
            let write = self.add(ConcurrentWrite, at, BEGIN);
            write.on = Some(Trigger::Write);
            write.after = Some(acknowledged + 2 * down);
            at += self.time(200..=400);
        }
    }

    /// Tables of different sizes are created, and tables in the middle of the ids are dropped. The
    /// cluster record then needs many ranges of ids to describe the tables.
    fn uneven_tables(&mut self) {
        let mut at = BEGIN;
        for _ in 0..4 {
            let count = self.one_of(&[1, 2, 3]);
            let partitions = self.one_of(&[1, 2]);
            let create = self.add(CreateTables, at, BEGIN);
            create.count = Some(count);
            create.partitions = Some(partitions);
            at += self.time(0..=100);
            self.add(Action::DropTables, at, BEGIN).table =
                Some(self.generator.rng.random_range(2..=6));
        }
    }

    /// Replicas are moved away from the nodes that their hash chooses. Then a node is removed and
    /// added again.
    fn moved_replicas(&mut self) {
        let node = self.nodes.first().cloned();
        let length = self.time(20..=200);
        let removed_at = self.time(20..=300);
        let added_at = removed_at + self.time(300..=500);
        self.add(Action::MoveAssignments, BEGIN, length).count = Some(20);
        self.add(RemoveNode, removed_at, BEGIN).node = node.clone();
        self.add(Action::AddNode, added_at, BEGIN).node = node;
    }

    /// Nodes are down for about `replace-after`, which is here limited to between 20 s and a
    /// minute. Meanwhile the active driver restarts.
    pub(crate) fn long_downtime(&mut self) {
        let limit = self
            .scenario
            .failures
            .replace_after
            .unwrap_or(Duration::MAX)
            .clamp(Duration::from_secs(20), Duration::from_secs(60));
        let mut at = BEGIN;
        for _ in 0..2 {
            let node = self.nodes[self.generator.rng.random_range(0..self.nodes.len())].clone();
            let action = self.one_of(&[RestartNode, RestartNode, Action::StopNode]);
            let down = self.generator.time(limit * 2 / 3..=2 * limit);
            let restart = self.time(2..=40);
            self.add(action, at, down).node = Some(node);
            self.add(RestartDriver, at + down / 5 * 3, restart);
            at += down / 2 + self.generator.time(Duration::from_secs(1)..=limit);
        }
    }

    /// A virtual machine with the active driver and a node is paused twice. One of the pauses is
    /// long enough for a standby to give the node's leases to others. The node may reach only the
    /// driver on its own machine.
    pub(crate) fn frozen_machine(&mut self) {
        let lengths = [self.time(200..=400), self.time(1..=100)];
        let lengths = self.in_any_order(lengths);
        let mut at = BEGIN;
        for (node, length) in self.nodes.clone().into_iter().zip(lengths) {
            let end = length + self.time(10..=100);
            if self.scenario.cluster.drivers > 1 && self.generator.is_one_in(2) {
                self.link(Partition, [&node, STANDBY], at, end);
            }
            self.add(FreezeDriver, at, length).target = Some(ACTIVE.to_owned());
            self.add(FreezeNode, at, length).node = Some(node);
            at += end + self.time(0..=600);
        }
    }

    /// A virtual machine with a standby and all nodes is paused, so no node finds the standby's
    /// clock wrong. The active driver fails before that machine runs again.
    pub(crate) fn frozen_standby(&mut self) {
        let length = self.time(40..=90);
        let cut = self.time(50..=200);
        self.add(FreezeDriver, BEGIN, length).target = Some(STANDBY.to_owned());
        for node in self.nodes.clone() {
            self.add(FreezeNode, BEGIN, length).node = Some(node);
        }
        self.link(Partition, [ACTIVE, "nodes"], BEGIN, length + cut);
        self.add(PauseDriver, length, cut).target = Some(ACTIVE.to_owned());
    }

    /// A freeze of the active driver leaves cluster time behind the wall clocks. Later all drivers
    /// restart together with a node, which then knows only its wall clock. The other nodes are cut
    /// off, and connect for a moment during the takeover.
    pub(crate) fn restart_after_freeze(&mut self) {
        let nodes = self.nodes.clone();
        let timings = self.scenario.timings;
        let length = self.time(20..=400);
        self.add(FreezeDriver, BEGIN, length).target = Some(ACTIVE.to_owned());

        let at = length + self.time(300..=600);
        let down = self.time(1..=4);
        for driver in 1..=self.scenario.cluster.drivers {
            self.add(CrashDriver, at, down).target = Some(format!("driver{driver}"));
        }
        self.add(RestartNode, at, down).node = nodes.first().cloned();
        let slow_for = self.time(40..=80);
        self.add(SlowStore, at + timings.takeover, slow_for).delay = Some(self.time(8..=16));
        let cut = timings.takeover + down + timings.tick + self.time(0..=4);
        for node in nodes.iter().skip(1) {
            self.link(Partition, [node, "drivers"], at, cut);
        }
        // The links stay open for the interval at which a node tries to reconnect, so each node
        // gets one attempt.
        let connected_for = timings.scaled(Duration::from_millis(250));
        let again_at = at + cut + connected_for;
        self.link(Partition, ["nodes", "drivers"], again_at, slow_for);
    }

    /// The active driver is cut off from the store for longer than the checker allows any outage to
    /// last, but it still reaches the nodes. The driver that takes over is frozen meanwhile, so the
    /// clocks of the two differ.
    pub(crate) fn frozen_successor(&mut self) {
        let cut = self.time(1_200..=1_600);
        let action = self.one_of(&[Partition, Cut]);
        let ends = self.in_any_order([ACTIVE, "store"]);
        self.link(action, ends, BEGIN, cut);
        let at = self.time(50..=400);
        let length = self.time(12..=120);
        // Two drivers are active by then, so either name can stand for the successor.
        let target = self.one_of(&[ACTIVE, STANDBY]);
        self.add(FreezeDriver, at, length).target = Some(target.to_owned());
        // A node restarts, so that new leases must be granted while the two clocks differ.
        let restart_at = at + self.time(0..=300);
        let down = self.time(1..=20);
        self.add(RestartNode, restart_at, down).node = self.nodes.first().cloned();
    }

    /// A node stays connected, but its service is down for longer than the handover of its leases
    /// may take.
    pub(crate) fn long_service_failure(&mut self) {
        let node = self.nodes[0].clone();
        let length = self.time(1_000..=1_400);
        self.add(Action::FailService, BEGIN, length).node = Some(node);
    }

    /// All nodes but one are drained. One of them is then resumed, gets leases, and is cut off from
    /// the drivers.
    ///
    /// At the same moment the store stalls for longer than the takeover time. After such an
    /// acknowledgement gap, the driver must wait for all holders, including the new one. A new
    /// table gives it leases to publish during that wait.
    pub(crate) fn new_holder(&mut self) {
        let nodes = self.nodes.clone();
        let takeover = self.scenario.timings.takeover;
        for node in nodes.iter().rev().skip(1) {
            self.add(DrainNode, BEGIN, BEGIN).node = Some(node.clone());
        }
        let resumed_at = self.time(300..=400);
        let gap_at = resumed_at + self.time(200..=300);
        let gap = takeover + self.time(2..=10);
        let cut = self.time(100..=200);
        self.add(Action::ResumeNode, resumed_at, BEGIN).node = nodes.first().cloned();
        self.add(StallStore, gap_at, gap);
        self.link(Partition, [&nodes[0], "drivers"], gap_at, cut);
        self.add(CreateTables, gap_at + gap, BEGIN);
    }

    /// A disturbance of the store repeats until all faults end. It is mostly longer than the
    /// takeover time, but too short to cost a lease. Meanwhile a node fails or is drained, and a
    /// table is created.
    pub(crate) fn repeated_disturbance(&mut self) {
        let timings = self.scenario.timings;
        let longest = timings
            .due_within()
            .saturating_sub(timings.tick)
            .max(MILLISECOND);
        let shortest = (timings.takeover * 3 / 4).clamp(MILLISECOND, longest);
        let length = self.generator.time(shortest..=longest);
        let period = length + self.time(5..=40);
        let action = self.one_of(&[
            StallStore, StallStore, CrashStore, FillStore, Clog, Partition, DropAck,
        ]);
        let disturbance = if matches!(action, Clog | Partition) {
            let ends = self.in_any_order(["drivers", "store"]);
            self.link(action, ends, BEGIN, length)
        } else {
            self.add(action, BEGIN, length)
        };
        disturbance.every = Some(period);

        let node = self.nodes.first().cloned();
        let action = self.one_of(&[
            RestartNode,
            RestartNode,
            StopNode,
            DrainNode,
            DrainNode,
            RemoveNode,
        ]);
        let failed_at = self.time(50..=200);
        let down = self.time(10..=3_000);
        let created_at = self.time(50..=400);
        self.add(action, failed_at, down).node = node;
        self.add(CreateTables, created_at, BEGIN);
    }

    /// The leases of a new table must be granted a second time, because a node stops just as it
    /// gets its offers. Before that, other writes overtake several batches.
    pub(crate) fn withdrawn_offers(&mut self) {
        self.contended_writes();
        let mut at = BEGIN;
        for node in self.nodes.clone().into_iter().take(3) {
            at += self.time(400..=500);
            let down = self.time(10..=50);
            self.add(CreateTables, at, BEGIN);
            let stop = self.add(StopNode, at, down);
            stop.node = Some(node);
            stop.on = Some(Trigger::Grant);
        }
    }

    /// One everyday event, such as the restart of a node or a driver. It replaces the random faults
    /// of its seed, so the checker applies its smallest budgets, and the driver has time to spread
    /// the leases evenly again.
    pub(crate) fn routine(&mut self) {
        let action = self.one_of(&[
            RestartNode,
            RestartNode,
            RestartDriver,
            RestartDriver,
            RollingRestart,
        ]);
        let down = self.time(2..=300);
        self.add(action, BEGIN, down);
    }

    /// A series of faults that are almost as large as the [`Tolerances`] allow, so none of them may
    /// interrupt a partition. In a third of the cases, the timings are first made longer.
    pub(crate) fn small_faults(&mut self) {
        let mut scenario = self.scenario.clone();
        let mut at = BEGIN;
        if self.generator.is_one_in(3) {
            let percent = self.one_of(&[200, 400]);
            self.add(Action::ScaleTimings, at, BEGIN).percent = Some(percent);
            scenario = scenario.scaled(percent);
            at += 2 * scenario.timings.lease_interval + Duration::from_secs(1);
        }
        let tolerances = Tolerances::of(&scenario);
        let interval = scenario.timings.lease_interval;
        let has_standby = scenario.cluster.drivers > 1;
        if tolerances.stall.is_zero() {
            return self.operations.clear();
        }
        for _ in 0..8 {
            let node = self.nodes[self.generator.rng.random_range(0..self.nodes.len())].clone();
            let percent = self.generator.rng.random_range(70..=100);
            let part =
                |limit: Duration| (limit.times(percent) / 100).floor_millis().max(MILLISECOND);
            let operation = match self.generator.rng.random_range(0..6) {
                0 => self.add(StallStore, at, part(tolerances.stall)),
                2 if has_standby => {
                    let pause = self.add(PauseDriver, at, part(tolerances.standby_pause));
                    pause.target = Some(STANDBY.to_owned());
                    pause
                }
                1 | 2 => self.add(PauseDriver, at, part(tolerances.stall)),
                3 => {
                    let ends = self.in_any_order([node.as_str(), "drivers"]);
                    self.link(Clog, ends, at, part(tolerances.clog))
                }
                _ => {
                    let slow = self.add(Action::SlowNode, at, 3 * interval / 2);
                    slow.node = Some(node);
                    slow.delay = Some(part(tolerances.delay));
                    slow
                }
            };
            at += operation.duration() + interval + self.time(10..=60);
        }
        // A node that only a standby can't reach keeps its leases and its replicas.
        if has_standby && self.generator.is_one_in(2) {
            let node = self.nodes[0].clone();
            let at = (at / 2).min(Duration::from_secs(60));
            self.operations.retain(|operation| operation.at < at);
            self.link(Partition, [&node, STANDBY], at, Duration::from_secs(90));
        }
    }

    /// The lease interval is raised, and then the cluster is created again as a new generation with
    /// the original, shorter timings. A driver restarts while the new generation waits for the old,
    /// longer leases to expire.
    pub(crate) fn new_generation(&mut self) {
        let node = self.nodes[0].clone();
        let lost_at = self.time(100..=400);
        let down = self.time(1..=20);
        let length = self.time(100..=600);
        self.add(Action::ScaleTimings, BEGIN, BEGIN).percent = Some(self.one_of(&[200, 400]));
        self.link(Partition, [&node, "drivers"], lost_at, length);
        self.add(Action::RecreateCluster, lost_at, down);
        let restart_at = lost_at + self.time(40..=150);
        self.add(RestartDriver, restart_at, down);
        // One more restart, long after that wait, checks that outages are as short as usual again.
        let later = restart_at + self.time(1_200..=1_500);
        let action = self.one_of(&[RestartDriver, RestartNode]);
        self.add(action, later, down);
    }

    /// The active driver is cut off from the store for long. Meanwhile a node joins that only the
    /// other drivers reach, and gets leases. Then the store loses all of that.
    fn join_during_split(&mut self) {
        if self.scenario.cluster.drivers == 1 {
            return self.power_failure();
        }
        let node = format!("node{}", self.nodes.len() + 1);
        let end = self.time(250..=450);
        let down = self.time(1..=2);
        let joined_at = self.time(0..=60);
        self.link(Partition, [ACTIVE, "store"], BEGIN, end + down);
        self.link(Partition, [&node, ACTIVE], BEGIN, 2 * end);
        let join = self.add(Action::AddNode, joined_at, BEGIN);
        join.node = Some(node.clone());
        join.target = Some("driver2".to_owned());
        self.link(Partition, [&node, "drivers"], end, end);
        self.add(RestoreStore, end, down).age = Some(end);
    }

    /// The store loses the last batch, while leases move or are removed.
    fn lost_renewal(&mut self) {
        let age = self.time(10..=60);
        let down = self.time(1..=2);
        self.add(RestoreStore, BEGIN, down).age = Some(age);
        let action = self.one_of(&[RemoveNode, RemoveNode, RollingRestart, DrainNode]);
        let node = self.nodes.first().cloned();
        self.add(action, 2 * down, down).node = node.filter(|_| action != RollingRestart);
        self.add(CreateTables, 2 * down, BEGIN);
    }

    /// The active driver and a standby get commands at the same time, while the standby loses half
    /// of the store's replies. Before the last commands, the store loses changes to the cluster
    /// record.
    pub(crate) fn racing_commands(&mut self) {
        let cut = self.time(20..=60);
        let down = self.time(1..=2);
        let lost_at = self.time(0..=150);
        self.link(Action::Drop, ["store", STANDBY], BEGIN, cut)
            .percent = Some(50);
        for at in [BEGIN, cut / 4, lost_at + self.time(0..=60)] {
            for target in [STANDBY, ACTIVE] {
                let action = self.one_of(&[
                    CreateTables,
                    CreateTables,
                    CreateTables,
                    Action::DropTables,
                    DrainNode,
                    Action::ResumeNode,
                    RemoveNode,
                    Action::AddNode,
                ]);
                let node = self.nodes[self.generator.rng.random_range(0..self.nodes.len())].clone();
                let command = self.add(action, at, BEGIN);
                command.target = Some(target.to_owned());
                command.node = action.node_command().map(|_| node);
            }
        }
        match self.one_of(&[RestoreStore, RestoreStore, DeleteKeys]) {
            RestoreStore => self.add(RestoreStore, lost_at, down).age = Some(lost_at + down),
            action => self.add(action, lost_at, down).prefix = Some("cluster/".to_owned()),
        }
    }

    /// A mistake or a repair of an operator.
    pub(crate) fn operator_work(&mut self) {
        let nodes = self.nodes.clone();
        let down = self.time(1..=20);
        let later = self.time(20..=600);
        let first = nodes.first().cloned();
        let new = |index| Some(format!("node{}", nodes.len() + 1 + index));
        match self.generator.rng.random_range(0..4) {
            // A node is replaced while it hangs. A driver restarts before the old process
            // continues.
            0 => {
                self.add(RestartNode, BEGIN, down).node = first.clone();
                self.add(CrashDriver, later / 2, down).target =
                    Some(self.one_of(&[ACTIVE, STANDBY]).to_owned());
                self.add(Action::ZombieNode, later, BEGIN).node = first;
            }
            1 => {
                self.add(Action::WrongStore, BEGIN, later).target =
                    Some(self.one_of(&[ACTIVE, STANDBY]).to_owned());
                self.add(RestartNode, later / 2, down).node = first.clone();
                self.add(Action::ZombieNode, later + down, BEGIN).node = first;
            }
            // The cluster is brought back without its newest node. An old driver starts again.
            2 => {
                self.add(Action::AddNode, BEGIN, BEGIN).node = new(0);
                self.add(Action::RecreateCluster, later, down);
                self.link(Partition, [&nodes[0], "drivers"], later, later / 2);
                self.add(Action::WrongStore, later + later / 2, down);
            }
            // A rolling update in which each process has a new name.
            _ => {
                for (index, node) in nodes.iter().enumerate().take(3) {
                    let at = later / 2 * index as u32;
                    let action =
                        self.one_of(&[Action::StopNode, Action::StopNode, Action::CrashNode]);
                    self.add(Action::AddNode, at, BEGIN).node = new(index);
                    self.add(action, at + down, Duration::from_secs(86_400))
                        .node = Some(node.clone());
                }
            }
        }
    }

    /// Other writes overtake several batches, and acknowledgements are lost.
    fn contended_writes(&mut self) {
        let mut at = BEGIN;
        for _ in 0..4 {
            let action = self.one_of(&[ConcurrentWrite, ConcurrentWrite, DropAck]);
            self.add(action, at, BEGIN);
            self.add(Resign, at, BEGIN).count = Some(2);
            at += self.time(0..=30);
        }
    }

    /// The active driver is cut off from the store, and some nodes from some drivers. Just before
    /// the driver is back, the store is restored to its state before the split, or the keys of the
    /// leases are deleted.
    fn split(&mut self) {
        // These numbers are percentages of the lease interval. A renewal that the old driver sends
        // during the split is valid until 150 %. `waited` is about when a driver that takes over
        // has finished its wait for lost leases. If that is early enough, most splits last beyond
        // it.
        let timings = self.scenario.timings;
        let waited = 110
            + 100 * (timings.takeover + 2 * timings.max_skew).millis()
                / timings.lease_interval.millis();
        let outlasts_wait =
            self.scenario.cluster.drivers > 1 && waited < 140 && !self.generator.is_one_in(4);
        let earliest = if outlasts_wait { waited } else { 10 };
        let end = self.time(earliest..=140);
        let down = self.time(1..=2);
        if self.scenario.cluster.drivers > 1 {
            let action = self.one_of(&[Cut, Clog]);
            self.link(action, [ACTIVE, "store"], BEGIN, end + 2 * down);
            self.link(Cut, ["store", ACTIVE], BEGIN, end + down);
        }
        let affected = self.one_of(&[1, 1, 2, self.nodes.len()]);
        for node in self.nodes.clone().into_iter().take(affected) {
            let short = self.time(90..=105);
            let long = self.time(10..=200);
            match self.generator.rng.random_range(0..5) {
                0 => self.link(Partition, [&node, "drivers"], end, long),
                1 => self.link(Partition, [&node, ACTIVE], BEGIN, end + long),
                2 => self.link(Partition, [&node, STANDBY], BEGIN, end + long),
                _ if outlasts_wait => self.link(Partition, [&node, STANDBY], BEGIN, end + long),
                _ => self.link(Partition, [&node, STANDBY], BEGIN, short),
            };
        }
        let at = self.time(0..=100).min(end);
        match self.one_of(&[Resign, RemoveNode]) {
            Resign => self.add(Resign, at, BEGIN).count = Some(4),
            action => self.add(action, at, BEGIN).node = self.nodes.last().cloned(),
        }
        let action = self.one_of(&[RestoreStore, RestoreStore, RestoreStore, DeleteKeys]);
        self.add(action, end, down).age = Some(end).filter(|_| action == RestoreStore);
    }

    /// The active driver crashes. Its successor is paused while the store loses the takeover.
    fn lost_takeover(&mut self) {
        let end = self.time(50..=150);
        let pause = self.time(50..=150);
        let down = self.time(1..=2);
        self.add(RestartDriver, BEGIN, end);
        self.add(PauseDriver, end, pause);
        self.add(RestoreStore, end, down).age = Some(end);
    }

    /// All processes restart and the store loses writes, while one node is cut off and keeps
    /// running for some time.
    fn power_failure(&mut self) {
        let nodes = self.nodes.clone();
        let down = self.time(1..=2);
        let restarts = self.generator.is_one_in(2);
        let end = self.time(if restarts { 20..=90 } else { 100..=200 });
        self.link(Partition, [&nodes[0], "drivers"], BEGIN, end);
        for (index, node) in nodes.into_iter().enumerate().skip(usize::from(!restarts)) {
            self.add(RestartNode, if index == 0 { end } else { BEGIN }, down)
                .node = Some(node);
        }
        for driver in 1..=self.scenario.cluster.drivers {
            self.add(CrashDriver, BEGIN, down).target = Some(format!("driver{driver}"));
        }
        let action = self.one_of(&[RestoreStore, DeleteKeys, DeleteKeys]);
        self.add(action, BEGIN, down);
    }

    /// The active driver keeps running, but its link to the nodes or to the store is cut or slow.
    /// That lasts longer than the checker allows any outage to last, so a standby has to take over.
    fn impaired_driver(&mut self) {
        let length = self.time(700..=1_000);
        let delay = self.time(60..=200);
        let (action, peer) = self.one_of(&[
            (Cut, "nodes"),
            (Partition, "nodes"),
            (Cut, "store"),
            (SlowLink, "store"),
        ]);
        let ends = self.in_any_order([ACTIVE, peer]);
        self.link(action, ends, BEGIN, length).delay = Some(delay).filter(|_| action == SlowLink);
    }

    /// The heartbeats of the active driver are stored, but the replies are too late for renewals.
    pub(crate) fn late_replies(&mut self) {
        let length = self.time(700..=1_000);
        self.link(SlowLink, ["store", ACTIVE], BEGIN, length).delay = Some(self.time(60..=100));
    }

    /// A node and the store are nearly too slow for renewals. Afterwards that node has to take all
    /// leases.
    fn slow_node(&mut self) {
        let nodes = self.nodes.clone();
        let length = self.time(200..=1_200);
        let ends = self.in_any_order([nodes[0].as_str(), "drivers"]);
        self.link(SlowLink, ends, BEGIN, length).delay = Some(self.time(35..=50));
        self.add(SlowStore, BEGIN, length).delay = Some(self.time(10..=25));
        for node in nodes.into_iter().skip(1) {
            self.add(DrainNode, length, BEGIN).node = Some(node);
        }
    }

    /// A fault lasts so long that all leases expire, and it happens again while they are being
    /// granted anew. In most cases the standby is down.
    fn fault_during_recovery(&mut self) {
        let action = self.one_of(&[
            FillStore,
            FillStore,
            FillStore,
            StallStore,
            CrashStore,
            BlockBatches,
            PauseDriver,
        ]);
        let first = self.time(110..=200);
        let second = self.time(180..=350);
        if !self.generator.is_one_in(5) {
            let down = self.time(1_200..=2_000);
            self.add(CrashDriver, BEGIN, down).target = Some(STANDBY.to_owned());
        }
        self.add(action, BEGIN, first);
        self.add(action, first, second).on = Some(self.one_of(&[
            Trigger::Grant,
            Trigger::Grant,
            Trigger::Grant,
            Trigger::Write,
            Trigger::Publish,
        ]));
    }

    /// Nodes fail again and again for about the detection time, while they hand leases over.
    fn flapping(&mut self) {
        let action = self.one_of(&[PauseNode, Clog, Clog, SlowLink, FreezeNode]);
        let mut at = BEGIN;
        for _ in 0..16 {
            let node = self.nodes[self.generator.rng.random_range(0..self.nodes.len())].clone();
            let length = self.scenario.failures.detection + self.time(0..=30);
            self.add(Resign, at, BEGIN).count = Some(3);
            at += self.time(0..=40);
            match action {
                Clog | SlowLink => {
                    self.link(action, [&node, "drivers"], at, length).delay =
                        Some(length).filter(|_| action == SlowLink);
                }
                _ => self.add(action, at, length).node = Some(node),
            }
        }
    }

    /// A wall clock is far beyond the maximum skew: on one machine, or on all machines of a cluster
    /// with one driver. Drivers restart, and read it.
    pub(crate) fn wrong_clock(&mut self) {
        // The error must be large, because a node can't detect an error of the clock that is
        // smaller than its network delay.
        let timings = &self.scenario.timings;
        let min_step = timings.lease_interval + 4 * timings.max_skew;
        let step = SignedDuration::from(self.generator.time(min_step..=Duration::from_secs(3_600)));
        let down = self.time(10..=400);
        let length = self.time(400..=1_000);
        if self.scenario.cluster.drivers == 1 && !self.generator.is_one_in(4) {
            self.add(WrongClock, BEGIN, Duration::from_secs(86_400))
                .step = Some(-step);
            self.add(RestartDriver, BEGIN, down);
            return;
        }
        let node = self.nodes[0].clone();
        let step = self.one_of(&[step, -step]);
        let target = Some(self.one_of(&[node.as_str(), ACTIVE, STANDBY]).to_owned());
        let clock = self.add(WrongClock, BEGIN, length);
        clock.target = target.clone();
        clock.step = Some(step);
        self.add(CrashDriver, BEGIN, down / 10).target = target;
        self.add(RestartDriver, down, down / 2);
    }

    /// Adds an operation. `length` is its duration or its downtime, if it has one.
    fn add(&mut self, action: Action, at: Duration, length: Duration) -> &mut Operation {
        let setting = |parameter| action.takes(parameter).then_some(length);
        let index = self.operations.len();
        self.operations.push(Operation {
            duration: setting(Parameter::For),
            down: setting(Parameter::Down),
            ..Operation::new(at, action)
        });
        &mut self.operations[index]
    }

    fn link(
        &mut self,
        action: Action,
        [from, to]: [&str; 2],
        at: Duration,
        length: Duration,
    ) -> &mut Operation {
        let operation = self.add(action, at, length);
        operation.from = Some(from.to_owned());
        operation.to = Some(to.to_owned());
        operation
    }

    /// Draws a time within a range that is given in percent of the lease interval. The result is a
    /// multiple of 10 ms.
    fn time(&mut self, percent: RangeInclusive<u64>) -> Duration {
        let interval = self.scenario.timings.lease_interval.millis();
        let tens = |percent: &u64| (interval * percent).div_ceil(1_000);
        let range = tens(percent.start())..=tens(percent.end());
        Duration::from_millis(10 * self.generator.rng.random_range(range))
    }

    /// The longest time of a store request without faults, rounded up to a multiple of 10 ms.
    fn request_time(&self) -> Duration {
        let longest = self.scenario.network.max_request();
        longest.next_multiple_of(Duration::from_millis(10))
    }

    fn in_any_order<T>(&mut self, mut pair: [T; 2]) -> [T; 2] {
        pair.rotate_left(self.one_of(&[0, 1]));
        pair
    }

    fn one_of<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.generator.rng.random_range(0..choices.len())]
    }
}
