//! Draws the time, the targets and the other parameters of one operation.

use std::time::Duration;

use leasehold_exchange::packet::SUPPORTED_VERSIONS;
use leasehold_format::model::time::{DurationExt, SignedDuration};
use rand::RngExt;
use strum::VariantArray;

use crate::generator::Generator;
use crate::swarm::settings::shortened;
use crate::{
    Action, CrashPoint, Operation, Parameter, Process, ProcessNames, ProcessSelector, Scenario,
    Swarm,
};

/// The prefixes from which `delete-keys` draws: all keys of the leases, one kind of these keys, or
/// a single delta. The first is listed twice to make it more likely.
const DELETED_PREFIXES: [&str; 7] = [
    "lease/",
    "lease/",
    "lease/batch",
    "lease/delta/",
    "lease/delta/00000002",
    "lease/epoch",
    "lease/beat",
];

/// The prefixes from which `damage-key` draws.
const DAMAGED_PREFIXES: &[&str] = &[
    "lease/",
    "lease/batch",
    "lease/delta/",
    "lease/epoch",
    "lease/beat",
    "lease/waits",
    "outage/",
    "sizes/",
    "cluster/",
];

impl Generator {
    pub(super) fn draw_operation(
        &mut self,
        scenario: &Scenario,
        names: &ProcessNames,
        swarm: &Swarm,
        action: Action,
    ) -> Operation {
        let at_ms = self
            .rng
            .random_range(swarm.from.millis()..swarm.until.millis());
        let mut operation = Operation::new(Duration::from_millis(at_ms), action);
        let name = |selector| names.name(selector);
        for parameter in action.parameters() {
            match parameter {
                Parameter::Node => {
                    // `add-node` can name a new node, or an existing one that another operation may
                    // have removed.
                    let count = names.nodes().len() as u32 + u32::from(action == Action::AddNode);
                    let number = self.rng.random_range(1..=count.max(1));
                    let node = Process::Node(number as usize - 1);
                    operation.node = Some(name(ProcessSelector::One(node)));
                }
                // These commands go to the active driver. Commands to a standby are tested by the
                // incident `racing_commands`.
                Parameter::Target if action.is_command() => {}
                Parameter::Target => {
                    let target = match action {
                        Action::Upgrade => self.upgrade_target(scenario),
                        _ if action.targets_driver() => self.driver(scenario),
                        _ => Some(ProcessSelector::One(self.process(scenario, false))),
                    };
                    operation.target = target.map(name);
                }
                // Both ends of the link are drawn here, so `Parameter::To` has nothing left to do.
                Parameter::From => {
                    let (from, to) = self.link_ends(scenario);
                    operation.from = Some(name(from));
                    operation.to = Some(name(to));
                }
                // One of 8 faults lasts so long that the cluster can't just wait for its end, but
                // must recover while it goes on.
                Parameter::For if self.rng.random_range(0..8) == 0 => {
                    operation.duration = Some(self.millis(20_000..=90_000));
                }
                Parameter::For if action == Action::FailService => {
                    operation.duration = Some(self.millis(1_000..=60_000));
                }
                Parameter::For => operation.duration = Some(self.millis(100..=20_000)),
                Parameter::Age => operation.age = Some(self.millis(500..=120_000)),
                Parameter::Prefix if action == Action::DamageKey => {
                    operation.prefix = self.one_of(DAMAGED_PREFIXES).map(str::to_owned);
                }
                Parameter::Prefix => {
                    operation.prefix = self.one_of(&DELETED_PREFIXES).map(str::to_owned);
                }
                Parameter::Down => {
                    let max = match action {
                        Action::RestartStorm | Action::Upgrade => 500,
                        _ => 15_000,
                    };
                    operation.down = Some(self.millis(10..=max));
                }
                Parameter::Delay => {
                    let delay = shortened(self.millis(5..=4_000), &scenario.timings);
                    operation.delay = Some(delay.ceil_millis());
                }
                Parameter::Count => {
                    operation.count = Some(match action {
                        Action::CreateTables | Action::DropTables => 1,
                        Action::RestartStorm => self.rng.random_range(2..=10),
                        Action::DropAck | Action::CorruptReads => self.rng.random_range(1..=3),
                        _ => self.rng.random_range(1..=8),
                    });
                }
                Parameter::Percent => operation.percent = Some(self.rng.random_range(5..=90)),
                Parameter::Step => {
                    let bound = scenario.clock_bound().millis().max(1) as i64;
                    // The range is twice the bound, so after clamping, half of the steps have the
                    // largest allowed size.
                    let step = self.rng.random_range(-2 * bound..=2 * bound);
                    operation.step = Some(SignedDuration::from_millis(step.clamp(-bound, bound)));
                }
                Parameter::Ppm => operation.ppm = Some(self.rng.random_range(-20_000..=20_000)),
                Parameter::Version => {
                    operation.version = Some(self.rng.random_range(0..=SUPPORTED_VERSIONS.max));
                }
                Parameter::Point => operation.point = self.one_of(CrashPoint::VARIANTS),
                Parameter::To | Parameter::Partitions | Parameter::Table => {}
            }
        }
        // A handover is over quickly, so a single one rarely overlaps with another fault. Half of
        // the `resign` operations therefore repeat.
        if action == Action::Resign
            && scenario.rules().hands_over_leases
            && !swarm.single
            && at_ms % 2 == 0
        {
            operation.every = Some(Duration::from_millis(500 + at_ms % 3_000));
        }
        operation
    }

    fn process(&mut self, scenario: &Scenario, with_store: bool) -> Process {
        let nodes = scenario.all_process_names().nodes().len() as u32;
        let drivers = scenario.cluster.drivers;
        let drawn = self
            .rng
            .random_range(0..nodes + drivers + u32::from(with_store));
        if drawn < nodes {
            Process::Node(drawn as usize)
        } else if drawn < nodes + drivers {
            Process::Driver((drawn - nodes) as usize)
        } else {
            Process::Store
        }
    }

    /// Draws `from` and `to` of a network fault. One end is a single process, and the other end is
    /// one or several processes.
    fn link_ends(&mut self, scenario: &Scenario) -> (ProcessSelector, ProcessSelector) {
        let one = ProcessSelector::One(self.process(scenario, true));
        let other = match self.rng.random_range(0..6) {
            0 | 1 => ProcessSelector::All,
            2 => ProcessSelector::Nodes,
            3 => ProcessSelector::Drivers,
            4 => ProcessSelector::One(Process::Store),
            _ => ProcessSelector::One(self.process(scenario, true)),
        };
        match self.rng.random_range(0..4) {
            0 => (other, one),
            _ => (one, other),
        }
    }

    /// Draws the target of a fault that hits one driver. In half of all cases it is `None`, which
    /// means the driver that is active when the fault happens.
    fn driver(&mut self, scenario: &Scenario) -> Option<ProcessSelector> {
        let drivers = scenario.cluster.drivers;
        let index = self.rng.random_range(0..2 * drivers.max(1));
        (index < drivers).then_some(ProcessSelector::One(Process::Driver(index as usize)))
    }

    /// Draws the target of an `upgrade`: one process, all nodes, all drivers, or all processes.
    fn upgrade_target(&mut self, scenario: &Scenario) -> Option<ProcessSelector> {
        let one = ProcessSelector::One(self.process(scenario, false));
        self.one_of(&[
            one,
            one,
            ProcessSelector::All,
            ProcessSelector::Nodes,
            ProcessSelector::Drivers,
        ])
    }
}
