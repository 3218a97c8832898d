//! [`ScheduleBuilder`] decides which operations and incidents a seed has, and when they happen.

use std::time::Duration;

use leasehold_format::model::time::{DurationExt, MILLISECOND};
use leasehold_metadata::catalog::timings::Timings;
use rand::RngExt;

use crate::assumptions::{
    may_hide_freeze, may_lose_cluster_time, may_lose_timings, may_restart_driver,
};
use crate::generator::{Generator, Stream};
use crate::incident::Incident;
use crate::{Action, Operation, ProcessNames, Scenario, Swarm, Trigger};

/// The kinds that [`Generator::draw_around`] adds to a schedule, each with its own random stream.
const ADDED_KINDS: &[(Action, Stream)] = &[
    (Action::DamageKey, Stream::DamageKey),
    (Action::FailService, Stream::FailService),
];

/// Actions that are not drawn like the others, because random parameters would not suit them. Each
/// comes from an incident or from a function of its own.
const SPECIAL_KINDS: [Action; 3] = [
    Action::WrongClock,
    Action::ScaleTimings,
    Action::TimedRequests,
];

/// Actions that occur only as part of an incident, unless the swarm lists them in `always`.
const INCIDENT_KINDS: [Action; 4] = [
    Action::ZombieNode,
    Action::WrongStore,
    Action::RecreateCluster,
    Action::FreezeDriver,
];

/// A time around which several operations happen.
#[derive(Clone, Copy)]
struct Burst {
    at: Duration,
    /// The event that some of the operations wait for.
    trigger: Trigger,
}

/// Draws the operations of one seed, for a scenario whose settings are final.
pub(super) struct ScheduleBuilder<'a> {
    scenario: &'a Scenario,
    swarm: &'a Swarm,
    names: ProcessNames,
    /// The generator of [`Stream::Main`].
    main: Generator,
    operations: Vec<Operation>,
}

impl<'a> ScheduleBuilder<'a> {
    pub(super) fn new(scenario: &'a Scenario, swarm: &'a Swarm, main: Generator) -> Self {
        Self {
            scenario,
            swarm,
            names: scenario.all_process_names(),
            main,
            operations: Vec::new(),
        }
    }

    pub(super) fn build(mut self) -> Vec<Operation> {
        let scenario = self.scenario;
        let swarm = self.swarm;
        let alone = self
            .generator(Stream::LoneIncident)
            .draw_lone_incident(scenario, swarm);
        let is_allowed = |operation| self.is_allowed(operation, &self.names);
        if !alone.is_empty() && alone.iter().all(is_allowed) {
            return alone;
        }

        let percent = self.main.rng.random_range(3..=21);
        let bursts: Vec<_> = (0..self.main.rng.random_range(1..=swarm.max_per_kind))
            .map(|_| self.main.draw_burst(swarm))
            .collect();
        self.add_independent_kinds(percent);
        if !swarm.single {
            for operation in &mut self.operations {
                self.main
                    .move_to_burst(operation, &bursts, &scenario.timings);
            }
            self.add_incidents(&bursts);
            if let Some(requests) = self.generator(Stream::Sidecar).draw_sidecar(swarm) {
                self.operations.push(requests);
            }
            self.remove_losses_of_cluster_time();
            self.remove_invalid();
            for operation in &mut self.operations {
                operation.at = operation.at.min(swarm.until);
            }
        }

        let changes = self.generator(Stream::TimingChanges).draw_timing_changes(
            scenario,
            swarm,
            &self.operations,
        );
        self.add_allowed(changes);
        for &(action, stream) in ADDED_KINDS {
            let added =
                self.generator(stream)
                    .draw_around(scenario, swarm, action, &self.operations);
            self.add_allowed(added);
        }
        self.operations
    }

    fn generator(&self, stream: Stream) -> Generator {
        Generator::new(self.scenario.seed, stream)
    }

    /// Whether the swarm permits an operation, and it has an effect in a cluster with these
    /// processes.
    fn is_allowed(&self, operation: &Operation, names: &ProcessNames) -> bool {
        !self.swarm.without.contains(&operation.action)
            && operation.validate(names).is_ok()
            && self.scenario.check_effect(operation, names).is_ok()
    }

    /// Adds those of the operations that are allowed. It adds none at all if, together with the
    /// schedule so far, they would break an assumption of the safety argument.
    fn add_allowed(&mut self, mut operations: Vec<Operation>) {
        operations.retain(|operation| self.is_allowed(operation, &self.names));
        let others = || self.scenario.operations.iter().chain(&self.operations);
        let loses_time = |loss| others().any(|lag| may_lose_cluster_time(lag, loss));
        // The store may lose a change of the timings as long as no driver restarts. A running
        // driver stores the timings again, which is worth testing.
        let all = || others().chain(&operations);
        let loses_timings = may_lose_timings(all()) && all().any(may_restart_driver);
        if !operations.iter().any(loses_time) && !loses_timings {
            self.operations.extend(operations);
        }
    }

    /// Adds operations that don't depend on each other. Each kind is included with a probability of
    /// `percent`.
    fn add_independent_kinds(&mut self, percent: i32) {
        let scenario = self.scenario;
        let swarm = self.swarm;
        let mut kinds = Vec::new();
        for action in Action::ALL {
            if SPECIAL_KINDS.contains(action)
                || INCIDENT_KINDS.contains(action)
                || ADDED_KINDS.iter().any(|(added, _)| added == action)
            {
                continue;
            }
            // We draw these numbers even for an action that is left out, so that leaving it out
            // does not change the operations of the other actions.
            let is_drawn = self.main.rng.random_range(0..100) < percent;
            let count = self.main.rng.random_range(1..=swarm.max_per_kind);
            let mut operations: Vec<_> = (0..count)
                .map(|_| {
                    self.main
                        .draw_operation(scenario, &self.names, swarm, *action)
                })
                .collect();
            operations.retain(|operation| self.is_allowed(operation, &self.names));
            let is_included = swarm.always.contains(action) || is_drawn || swarm.single;
            if is_included && !operations.is_empty() {
                kinds.push(operations);
            }
        }
        if swarm.single && !kinds.is_empty() {
            let mut kind = kinds.swap_remove(self.main.rng.random_range(0..kinds.len()));
            kind.truncate(1);
            kinds = vec![kind];
        }
        self.operations.extend(kinds.into_iter().flatten());
    }

    /// Adds the incidents of the seed. A routine incident replaces all operations so far.
    fn add_incidents(&mut self, bursts: &[Burst]) {
        let scenario = self.scenario;
        let swarm = self.swarm;
        let main = &mut self.main;
        // An incident begins early enough to show its effects before all faults end.
        let early = main.draw_early_time(swarm);
        let at = match bursts.first() {
            Some(burst) if main.is_one_in(3) => burst.at,
            _ => early,
        };
        let late = ((at + 3 * swarm.until) / 4).floor_millis();
        let at = at.floor_millis();
        if swarm.always.contains(&Action::WrongClock) {
            self.operations
                .extend(Incident::draw(main, scenario, at, Incident::wrong_clock));
        } else if swarm.always.is_empty() && main.is_one_in(7) {
            self.operations = Incident::draw(main, scenario, at, Incident::routine);
        } else {
            self.operations
                .extend(Incident::draw(main, scenario, at, Incident::any));
            if main.is_one_in(2) {
                self.operations
                    .extend(Incident::draw(main, scenario, late, Incident::short));
            }
            self.add_occasional_incidents();
        }
    }

    /// Adds the incidents that one of four seeds has, and the [`INCIDENT_KINDS`] that each seed
    /// must have.
    fn add_occasional_incidents(&mut self) {
        let scenario = self.scenario;
        let swarm = self.swarm;
        let mut generator = self.generator(Stream::RacingCommands);
        if generator.is_one_in(4) {
            let at = generator.draw_burst(swarm).at;
            let incident = Incident::draw(&mut generator, scenario, at, Incident::racing_commands);
            self.operations.extend(incident);
        }
        let mut generator = self.generator(Stream::OperatorWork);
        if generator.is_one_in(4) && scenario.rules().hands_over_leases {
            let at = generator.draw_early_time(swarm).floor_millis();
            let incident = Incident::draw(&mut generator, scenario, at, Incident::operator_work);
            self.operations.extend(incident);
        }
        let mut generator = self.generator(Stream::RareIncident);
        if generator.is_one_in(4) {
            let at = generator.draw_early_time(swarm).floor_millis();
            let incident = Incident::draw(&mut generator, scenario, at, Incident::rare);
            self.operations.extend(incident);
        }
        for action in INCIDENT_KINDS {
            if swarm.always.contains(&action) {
                let operation = generator.draw_operation(scenario, &self.names, swarm, action);
                self.operations.push(operation);
            }
        }
    }

    /// Removes the operations that make the store lose writes, if another operation can put the
    /// drivers' clocks behind. The safety argument excludes this combination, because only the
    /// stored times reveal such a clock.
    fn remove_losses_of_cluster_time(&mut self) {
        let drawn = self.operations.clone();
        self.operations
            .retain(|loss| !drawn.iter().any(|lag| may_lose_cluster_time(lag, loss)));
    }

    /// Removes the operations that are not allowed, and the freezes that a change of a clock could
    /// hide.
    fn remove_invalid(&mut self) {
        let mut drawn = std::mem::take(&mut self.operations);
        // An incident can add a node, and name it in its other operations.
        let mut extended = self.scenario.clone();
        extended.operations.extend_from_slice(&drawn);
        let names = extended.all_process_names();
        let may_add_nodes = self.scenario.rules().hands_over_leases
            && !self.swarm.without.contains(&Action::AddNode);
        drawn.retain(|operation| {
            self.is_allowed(operation, &self.names)
                || (may_add_nodes && self.is_allowed(operation, &names))
        });
        let is_hidden = |freeze: &Operation| {
            drawn
                .iter()
                .any(|other| may_hide_freeze(freeze, other, &names))
        };
        self.operations = drawn.clone();
        self.operations.retain(|operation| !is_hidden(operation));
    }
}

impl Generator {
    /// In one of three seeds, returns an `add-node`. It comes early, so that the new node holds
    /// leases when the faults hit it.
    pub(super) fn draw_join(&mut self, scenario: &Scenario, swarm: &Swarm) -> Option<Operation> {
        let is_allowed = scenario.rules().hands_over_leases
            && !swarm.single
            && !swarm.without.contains(&Action::AddNode);
        let latest = swarm.from + (swarm.until - swarm.from) / 8;
        let join = Operation {
            node: Some(format!("node{}", scenario.cluster.nodes + 1)),
            ..Operation::new(self.uniform_time(latest / 8..=latest), Action::AddNode)
        };
        (is_allowed && self.is_one_in(3)).then_some(join)
    }

    /// In one of six seeds, sidecars ask the nodes for tokens all the time.
    fn draw_sidecar(&mut self, swarm: &Swarm) -> Option<Operation> {
        let requests = Operation {
            every: Some(self.millis(100..=400)),
            ..Operation::new(swarm.from, Action::TimedRequests)
        };
        (self.is_one_in(6) || swarm.always.contains(&Action::TimedRequests)).then_some(requests)
    }

    /// For some seeds, draws an incident that replaces all other faults of the seed. For the other
    /// seeds, the result is empty.
    fn draw_lone_incident(&mut self, scenario: &Scenario, swarm: &Swarm) -> Vec<Operation> {
        if swarm.single || !swarm.always.is_empty() {
            return Vec::new();
        }
        let at = swarm.from + 3 * scenario.timings.lease_interval;
        let kind = match self.rng.random_range(0..40) {
            0 => Incident::new_generation,
            1..8 => Incident::small_faults,
            8..10 => Incident::long_downtime,
            10 => Incident::new_holder,
            11 => Incident::withdrawn_offers,
            12 => Incident::long_service_failure,
            13..16 => Incident::repeated_disturbance,
            16..18 => Incident::frozen_machine,
            18 => Incident::late_replies,
            19 => Incident::frozen_standby,
            20..22 => Incident::restart_after_freeze,
            22..24 => Incident::frozen_successor,
            _ => return Vec::new(),
        };
        let mut operations = Incident::draw(self, scenario, at, kind);
        operations
            .retain(|operation| operation.at + operation.after.unwrap_or_default() <= swarm.until);
        operations
    }

    /// For some seeds, draws two `scale-timings`: the first makes the timings longer, and the
    /// second restores them. Each is close in time to one of the `others`, the operations drawn so
    /// far.
    fn draw_timing_changes(
        &mut self,
        scenario: &Scenario,
        swarm: &Swarm,
        others: &[Operation],
    ) -> Vec<Operation> {
        use Action::*;
        // Two faults rule out further changes. The error of a `wrong-clock` is sized so that nodes
        // can detect it with the original timings, and the incident with `recreate-cluster` changes
        // the timings itself.
        let mut all = scenario.operations.iter().chain(others);
        let needs_first_timings =
            all.any(|other| matches!(other.action, WrongClock | RecreateCluster));
        let is_drawn = swarm.always.contains(&ScaleTimings)
            || (swarm.draws("lease-interval") && self.is_one_in(4));
        if !is_drawn || needs_first_timings || swarm.single || swarm.without.contains(&ScaleTimings)
        {
            return Vec::new();
        }
        let interval = scenario.timings.lease_interval;
        let times: Vec<_> = others.iter().map(|operation| operation.at).collect();
        let mut times = [(); 2].map(|()| {
            let at = self.one_of(&times).unwrap_or(swarm.until) + self.time(MILLISECOND..=interval);
            at.saturating_sub(self.time(interval / 10..=4 * interval))
                .clamp(swarm.from, swarm.until)
        });
        times.sort();
        let percents = [self.one_of(&[120, 200, 400]), Some(100)];
        let change = |(at, percent)| Operation {
            percent,
            ..Operation::new(at, ScaleTimings)
        };
        times.into_iter().zip(percents).map(change).collect()
    }

    /// For some seeds, draws operations with this action, each shortly before or after one of the
    /// `others`, the operations drawn so far.
    fn draw_around(
        &mut self,
        scenario: &Scenario,
        swarm: &Swarm,
        action: Action,
        others: &[Operation],
    ) -> Vec<Operation> {
        let is_drawn = swarm.always.contains(&action) || (others.len() > 1 && self.is_one_in(8));
        if !is_drawn || swarm.single || swarm.without.contains(&action) {
            return Vec::new();
        }
        let names = scenario.all_process_names();
        let interval = scenario.timings.lease_interval;
        let times: Vec<_> = others.iter().map(|operation| operation.at).collect();
        (0..self.rng.random_range(1..=swarm.max_per_kind))
            .map(|_| {
                let operation = self.draw_operation(scenario, &names, swarm, action);
                let at = self.one_of(&times).unwrap_or(operation.at)
                    + self.time(interval / 50..=2 * interval);
                let at = at
                    .saturating_sub(self.time(MILLISECOND..=interval))
                    .clamp(swarm.from, swarm.until);
                Operation { at, ..operation }
            })
            .collect()
    }

    /// A time in the first half of the period with faults.
    fn draw_early_time(&mut self, swarm: &Swarm) -> Duration {
        (swarm.from + self.draw_burst(swarm).at) / 2
    }

    fn draw_burst(&mut self, swarm: &Swarm) -> Burst {
        Burst {
            at: self.uniform_time(swarm.from..=swarm.until),
            trigger: self.choose(Trigger::ALL),
        }
    }

    fn move_to_burst(&mut self, operation: &mut Operation, bursts: &[Burst], timings: &Timings) {
        // One of 8 faults stays outside the bursts, but half of the other operations do, because
        // they must also be tested in a healthy cluster.
        let odds = if operation.action.is_fault() { 8 } else { 2 };
        let Some(Burst { at, trigger }) = self.one_of(bursts).filter(|_| !self.is_one_in(odds))
        else {
            return;
        };
        let interval = timings.lease_interval;
        if self.is_one_in(3) && operation.every.is_none() {
            operation.at = at;
            operation.on = Some(trigger);
        } else {
            operation.at = at + self.time(interval / 50..=2 * interval);
            operation.on = None;
        }
    }
}
