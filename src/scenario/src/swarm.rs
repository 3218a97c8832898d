//! Swarm testing: each seed draws the kinds of its faults, their number and strength, and the
//! settings of the cluster, so that rare combinations occur. The result is a scenario with a fixed
//! schedule, which can be written to a file, replayed and shortened.
//!
//! Most bugs need several faults within seconds. So most operations belong to a **burst**, which
//! begins at a time or at an event of the protocol. Each seed also has one or two [`Incident`]s.
//! Some seeds have only one incident, such as an everyday fault or a new generation. In one seed of
//! three, a node joins before most faults.
//!
//! See Groce et al., "Swarm Testing" (ISSTA 2012): tests that each leave out some features find
//! more than tests that have them all.

use std::time::Duration;

use leasehold_exchange::compression::CompressionLevel;
use leasehold_exchange::config::MIN_QUEUE_BYTES;
use leasehold_exchange::packet::SUPPORTED_VERSIONS;
use leasehold_format::codec::Format;
use leasehold_format::model::time::{DurationExt, MAX_DRIFT_PPM, MILLISECOND, SignedDuration};
use leasehold_metadata::catalog::limits::FixedLimits;
use leasehold_metadata::catalog::settings::{BalancePolicy, Layout, has_tables_only};
use leasehold_metadata::catalog::timings::Timings;
use rand::RngExt;

use crate::assumptions::{
    may_hide_freeze, may_lose_cluster_time, may_lose_timings, may_restart_driver,
};
use crate::generator::{Generator, Stream};
use crate::incident::Incident;
use crate::{
    Action, CrashPoint, Operation, Parameter, Process, ProcessNames, ProcessSelector, Scenario,
    Swarm, Trigger,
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

/// Lease intervals, each with its maximum skew. Half of the seeds have the defaults instead.
const TIMINGS: [(Duration, Duration); 5] = [
    (Duration::from_secs(1), Duration::from_millis(50)),
    (Duration::from_millis(2_500), Duration::from_millis(100)),
    (Duration::from_secs(5), Duration::from_millis(50)),
    (Duration::from_secs(8), Duration::from_secs(1)),
    (Duration::from_secs(20), Duration::from_millis(200)),
];

/// The settings that follow from the lease interval. They are drawn together or not at all.
const TIMING_NAMES: [&str; 6] = [
    "lease-interval",
    "max-skew",
    "tick",
    "heartbeat",
    "takeover",
    "safe-time",
];

macro_rules! drawn_settings {
    ($($name:literal: $($section:ident.$field:ident),+;)*) => {
        impl Swarm {
            /// Whether each seed draws the setting with this name.
            pub fn draws(&self, name: &str) -> bool {
                let is_free = |name| self.settings && !self.fixed.contains(&name);
                if TIMING_NAMES.contains(&name) {
                    TIMING_NAMES.into_iter().all(is_free)
                } else if name == "layout" {
                    // If the scenario fixes the format, the layout is not drawn either. The format
                    // then gets its default layout, as in a scenario without a swarm.
                    is_free(name) && is_free("format")
                } else {
                    [$($name),*].contains(&name) && is_free(name)
                }
            }

            /// Restores the settings that the scenario has fixed. They are first drawn like all
            /// others, so that fixing one setting does not shift the random numbers of the rest.
            fn restore_fixed(&self, original: &Scenario, drawn: &mut Scenario) {
                $(if !self.draws($name) {
                    $(drawn.$section.$field = original.$section.$field;)+
                })*
            }
        }
    };
}

drawn_settings! {
    "replicas": cluster.replicas;
    "drivers": cluster.drivers;
    "exchange-version": cluster.exchange_version;
    "acceptance-limit": timings.acceptance_limit;
    "detection": failures.detection;
    "replace-after": failures.replace_after;
    "join": failures.join;
    "election": failures.election;
    "catch-up": failures.catch_up;
    "format": store.format;
    "layout": store.layout;
    "snapshot-every": store.snapshot_every;
    "retain": store.retain;
    "retain-sizes": store.retain_sizes;
    "network-delay": network.min_delay, network.max_delay;
    "store-latency": network.store_latency, network.store_p99, network.store_max;
    "store-timeout": network.timeout;
    "clock-skew": clocks.max_offset;
    "clock-drift": clocks.drift_ppm;
    "exchange-compression": exchange.compression;
    "exchange-flush": exchange.flush;
    "exchange-queue": exchange.queue_bytes;
    "balance": balance.by;
    "balance-max-latency": balance.max_latency;
    "packet-rows": limits.packet_rows;
    "blocked-packets": limits.blocked_packets;
    "offers-in-flight": limits.offers_in_flight;
    "wave-moves": limits.wave_moves;
    "cleanup-interval": limits.cleanup_interval;
    "pack-period": limits.pack_period;
    "packed-rows": limits.packed_rows;
    "merged-packs": limits.merged_packs;
    "kept-outages": limits.kept_outages;
    "record-versions": limits.record_versions;
    "forgotten-nodes": limits.forgotten_nodes;
}

impl Swarm {
    /// Makes the detection time at least as long as the longest network delay, because connections
    /// would otherwise time out without any fault. Only a setting that the swarm draws is adjusted.
    fn fit_detection_and_delay(&self, scenario: &mut Scenario) {
        let do_nodes_watch = scenario.rules().nodes_watch_store;
        let network = &mut scenario.network;
        let detection = &mut scenario.failures.detection;
        match (self.draws("detection"), self.draws("network-delay")) {
            (true, true) if !do_nodes_watch => {
                *detection = network.max_delay.ceil_millis().max(*detection);
            }
            (true, false) => *detection = network.max_delay.ceil_millis().max(*detection),
            (false, true) => {
                network.max_delay = network.max_delay.min(*detection).max(network.min_delay);
            }
            _ => {}
        }
    }
}

impl Scenario {
    /// The scenario with this seed, and with the faults and settings that its swarm draws.
    #[must_use]
    pub fn for_seed(&self, seed: u64) -> Self {
        let mut scenario = self.clone();
        scenario.seed = seed;
        let Some(swarm) = scenario.swarm.take() else {
            return scenario;
        };
        scenario.crash_at_heal = scenario.heal.is_some();
        let mut generator = Generator::new(seed, Stream::Main);
        if swarm.settings {
            draw_all_settings(&mut generator, &swarm, &mut scenario);
            swarm.restore_fixed(self, &mut scenario);
            swarm.fit_detection_and_delay(&mut scenario);
        }
        if let Some(join) = Generator::new(seed, Stream::Join).draw_join(&scenario, &swarm) {
            scenario.operations.push(join);
        }
        if swarm.settings
            && scenario.availability_zones.is_empty()
            && scenario.initial_state.is_none()
        {
            Generator::new(seed, Stream::AvailabilityZones).draw_availability_zones(&mut scenario);
        }
        let operations = ScheduleBuilder::new(&scenario, &swarm, generator).build();
        scenario.operations.extend(operations);
        scenario.operations.sort_by_key(|operation| operation.at);
        scenario
    }
}

/// Draws the settings for the seed of the scenario. `main` is the generator of [`Stream::Main`].
fn draw_all_settings(main: &mut Generator, swarm: &Swarm, scenario: &mut Scenario) {
    let seed = scenario.seed;
    let generator = |stream| Generator::new(seed, stream);
    if swarm.draws("lease-interval") {
        generator(Stream::Timings).draw_timings(scenario);
    }
    main.draw_settings(scenario);
    generator(Stream::Exchange).draw_exchange(scenario);
    generator(Stream::Store).draw_store(scenario);
    if generator(Stream::Balance).is_one_in(4) {
        scenario.balance.by = BalancePolicy::Off;
    }
    // Balancing stops when the store is slower than this limit. Most seeds raise the limit, so that
    // leases also move while the store is slow.
    if !generator(Stream::BalanceLatency).is_one_in(4) {
        scenario.balance.max_latency = Duration::from_secs(600);
    }
    generator(Stream::Replacement).draw_replacement(scenario);
    generator(Stream::Limits).draw_limits(scenario);
    if scenario.store.format.is_compact() && generator(Stream::CompactVariant).is_one_in(4) {
        scenario.store.format = Format::Compact;
    }
    shorten_drawn_times(scenario);
}

/// A time around which several operations happen.
#[derive(Clone, Copy)]
struct Burst {
    at: Duration,
    /// The event that some of the operations wait for.
    trigger: Trigger,
}

/// Draws the operations of one seed, for a scenario whose settings are final.
struct ScheduleBuilder<'a> {
    scenario: &'a Scenario,
    swarm: &'a Swarm,
    names: ProcessNames,
    /// The generator of [`Stream::Main`].
    main: Generator,
    operations: Vec<Operation>,
}

impl<'a> ScheduleBuilder<'a> {
    fn new(scenario: &'a Scenario, swarm: &'a Swarm, main: Generator) -> Self {
        Self {
            scenario,
            swarm,
            names: scenario.all_process_names(),
            main,
            operations: Vec::new(),
        }
    }

    fn build(mut self) -> Vec<Operation> {
        let Self {
            scenario, swarm, ..
        } = self;
        let alone = self
            .generator(Stream::LoneIncident)
            .draw_lone_incident(scenario, swarm);
        if !alone.is_empty()
            && alone
                .iter()
                .all(|operation| self.is_allowed(operation, &self.names))
        {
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
        let Self {
            scenario, swarm, ..
        } = *self;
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
        let Self {
            scenario, swarm, ..
        } = *self;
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
        let Self {
            scenario, swarm, ..
        } = *self;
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
        for operation in &drawn {
            if !drawn
                .iter()
                .any(|other| may_hide_freeze(operation, other, &names))
            {
                self.operations.push(operation.clone());
            }
        }
    }
}

/// Adapts a time that was drawn for the default lease interval. If the scenario has a shorter
/// interval, the time shrinks in proportion, and is rounded up to a microsecond.
fn shortened(time: Duration, timings: &Timings) -> Duration {
    let usual = Timings::default().lease_interval;
    let interval = timings.lease_interval.min(usual);
    Duration::from_micros((time.micros() * interval.millis()).div_ceil(usual.millis()))
}

fn shorten_drawn_times(scenario: &mut Scenario) {
    let timings = scenario.timings;
    let network = &mut scenario.network;
    let failures = &mut scenario.failures;
    for time in [
        &mut network.min_delay,
        &mut network.max_delay,
        &mut network.store_latency,
    ] {
        *time = shortened(*time, &timings);
    }
    for time in [
        &mut network.timeout,
        &mut scenario.exchange.flush,
        &mut failures.join,
        &mut failures.election,
        &mut failures.catch_up,
    ] {
        *time = shortened(*time, &timings).ceil_millis();
    }
    failures.detection = timings.scaled(failures.detection);
}

impl Generator {
    fn draw_timings(&mut self, scenario: &mut Scenario) {
        let (interval, skew) = self.choose(TIMINGS);
        let timings = scenario.timings.with_lease_interval(interval, skew);
        if self.is_one_in(2)
            && timings
                .validate_with(scenario.rules().restricts_timings)
                .is_ok()
        {
            scenario.timings = timings;
        }
    }

    /// In one of four seeds, the nodes are in two availability zones.
    fn draw_availability_zones(&mut self, scenario: &mut Scenario) {
        if self.is_one_in(4) && scenario.rules().spreads_replicas {
            for (index, node) in scenario.all_process_names().nodes().iter().enumerate() {
                let zone = if index % 2 == 0 { "east" } else { "west" };
                scenario
                    .availability_zones
                    .entry(zone.into())
                    .or_default()
                    .push(node.clone());
            }
        }
    }

    /// In one of three seeds, returns an `add-node`. It comes early, so that the new node holds
    /// leases when the faults hit it.
    fn draw_join(&mut self, scenario: &Scenario, swarm: &Swarm) -> Option<Operation> {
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
        let has = |actions: &[Action]| {
            scenario.has_any(actions)
                || others
                    .iter()
                    .any(|operation| actions.contains(&operation.action))
        };
        // Two faults rule out further changes. The error of a `wrong-clock` is sized so that nodes
        // can detect it with the original timings, and the incident with `recreate-cluster` changes
        // the timings itself.
        let needs_first_timings = has(&[WrongClock, RecreateCluster]);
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

    fn draw_settings(&mut self, scenario: &mut Scenario) {
        let skew = scenario.timings.max_skew;
        scenario.clocks.max_offset =
            self.choose([Duration::ZERO, (skew / 4).floor_millis(), skew, skew]);
        scenario.clocks.drift_ppm = self.choose([0, MAX_DRIFT_PPM / 10, MAX_DRIFT_PPM]);
        scenario.cluster.drivers = self.choose([1, 2, 2, 2, 3]);
        scenario.network.min_delay = self.micros(50..=2_000);
        scenario.network.max_delay = scenario.network.min_delay + self.micros(100..=200_000);
        scenario
            .network
            .set_store_latency(self.micros(100..=50_000));
        let limit = scenario.timings.acceptance_limit;
        // Even the shortest acceptance limit must leave a node enough time to wait for the previous
        // lease, win the election of its replicas, and catch up.
        let shortest = (2 * skew + Duration::from_secs(4))
            .max(Duration::from_secs(5))
            .max(scenario.timings.lease_interval);
        let limits = [limit, shortest, shortest + Duration::from_secs(5)];
        scenario.timings.acceptance_limit = self.choose(limits);
        let has_zones = scenario.cluster.zones > 0;
        let formats: Vec<_> = Format::ALL
            .into_iter()
            .filter(|format| !(has_zones && has_tables_only(*format)))
            .collect();
        let format = self.one_of(&formats);
        scenario.store.format = format.unwrap_or(scenario.store.format);
        let layouts = [Layout::Full, Layout::Delta, Layout::Delta, Layout::Delta];
        scenario.store.layout = self.choose(layouts);
        scenario.store.snapshot_every = self.log_uniform(2..=64) as u32;
        scenario.store.retain = self.millis(5_000..=600_000);
        let nodes = scenario.cluster.nodes;
        scenario.cluster.replicas = self.rng.random_range(nodes.min(2)..=nodes);
        scenario.cluster.exchange_version = match self.rng.random_range(0..4) {
            0 => self.rng.random_range(0..=SUPPORTED_VERSIONS.max),
            _ => scenario.cluster.exchange_version,
        };
        let usual_detection = scenario.model.defaults(nodes).detection;
        scenario.failures.detection = if self.is_one_in(30) {
            self.time(Duration::from_millis(100)..=usual_detection)
        } else {
            self.time(usual_detection..=4 * usual_detection)
        };
        scenario.failures.join = self.millis(10..=1_000);
        scenario.failures.election = self.millis(10..=2_000);
        scenario.failures.catch_up = self.millis(1..=2_000);
    }

    /// Draws the time-out of store requests, and for one of three seeds a store that is always
    /// slow. The two are independent, so in some seeds the replies regularly arrive after their
    /// time-out.
    fn draw_store(&mut self, scenario: &mut Scenario) {
        let network = &mut scenario.network;
        network.timeout = self.millis(20..=4_000);
        if self.rng.random_range(0..3) == 0 {
            network.store_latency = self.micros(50_000..=1_400_000);
        }
    }

    /// In one of four seeds, shortens `replace-after` so much that many faults outlast it. A
    /// quarter of these seeds also have only one replica of each partition.
    fn draw_replacement(&mut self, scenario: &mut Scenario) {
        if self.is_one_in(4) && scenario.rules().hands_over_leases {
            scenario.failures.replace_after = Some(self.millis(1_000..=60_000));
            if self.is_one_in(4) {
                scenario.cluster.replicas = 1;
            }
        }
    }

    /// Lowers some of the limits that a small cluster would not reach. Each group of limits is
    /// drawn by itself.
    fn draw_limits(&mut self, scenario: &mut Scenario) {
        let groups = scenario
            .objects()
            .values()
            .map(|partitions| *partitions as usize)
            .sum::<usize>()
            .max(12);
        let interval = scenario.timings.lease_interval;
        let default = FixedLimits::default();
        let limits = &mut scenario.limits;
        if self.is_one_in(3) {
            limits.blocked_packets = Some(self.count(1..=3));
        }
        // Most seeds with small packets also have small queues, so that an update can be
        // interrupted.
        let odds = if limits.blocked_packets.is_some() {
            3
        } else {
            16
        };
        if self.is_one_in(odds) {
            limits.packet_rows = self
                .count(groups / 10..=groups / 4)
                .min(default.packet_rows);
        }
        // With lower limits for offers and moves, the driver needs several rounds, and the checker
        // must allow longer outages. So only a few seeds get these limits.
        if self.is_one_in(16) {
            limits.offers_in_flight = self
                .count(groups / 3..=groups / 2)
                .min(default.offers_in_flight);
        }
        if self.is_one_in(16) {
            limits.wave_moves = self.count(groups / 6..=groups / 4).min(default.wave_moves);
        }
        if self.is_one_in(4) {
            limits.kept_outages = self.count(1..=3);
            limits.record_versions = self.count(4..=8);
            limits.forgotten_nodes = 1;
        }
        if self.is_one_in(4) {
            limits.cleanup_interval = self.millis(2_000..=10_000);
            limits.pack_period = self.millis(2_000..=30_000);
            limits.packed_rows = self.count(4..=40);
            limits.merged_packs = self.count(1..=3);
            scenario.store.retain = self.time(3 * interval..=8 * interval);
            scenario.store.retain_sizes = self.time(interval..=16 * interval);
        }
    }

    fn draw_exchange(&mut self, scenario: &mut Scenario) {
        let exchange = &mut scenario.exchange;
        exchange.compression = self.choose(CompressionLevel::ALL);
        exchange.flush = self.millis(1..=200);
        exchange.queue_bytes = self.log_uniform(MIN_QUEUE_BYTES..=1 << 20);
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

    fn draw_operation(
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
                    operation.node = Some(name(ProcessSelector::One(Process::Node(
                        number as usize - 1,
                    ))));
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
                    operation.from = from.map(name);
                    operation.to = to.map(name);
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
                Parameter::Point => operation.point = self.one_of(&CrashPoint::ALL),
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
    fn link_ends(
        &mut self,
        scenario: &Scenario,
    ) -> (Option<ProcessSelector>, Option<ProcessSelector>) {
        let one = ProcessSelector::One(self.process(scenario, true));
        let other = match self.rng.random_range(0..6) {
            0 | 1 => ProcessSelector::All,
            2 => ProcessSelector::Nodes,
            3 => ProcessSelector::Drivers,
            4 => ProcessSelector::One(Process::Store),
            _ => ProcessSelector::One(self.process(scenario, true)),
        };
        let (from, to) = match self.rng.random_range(0..4) {
            0 => (other, one),
            _ => (one, other),
        };
        (Some(from), Some(to))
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

#[cfg(test)]
mod tests {
    use super::*;

    fn swarm() -> Scenario {
        Scenario::parse(
            "heal = '9m30s'\n[cluster]\ntables = 4\npartitions = 5\ndrivers = 2\n\
             [load]\nrequests = 10\n[swarm]",
        )
        .unwrap()
    }

    #[test]
    fn drawn_scenarios_are_valid_reproducible_and_writable() {
        let swarm = swarm();
        for seed in 0..200 {
            let drawn = swarm.for_seed(seed);
            drawn.validate().unwrap();
            assert_eq!(drawn, swarm.for_seed(seed));
            let written = drawn.to_toml().unwrap();
            assert_eq!(Scenario::parse(&written).unwrap(), drawn, "{written}");
            // A command can also be given with `--do`.
            for operation in drawn
                .operations
                .iter()
                .filter(|operation| operation.action.is_command())
            {
                let text = operation.to_string();
                assert_eq!(text.parse::<Operation>().unwrap().to_string(), text);
            }
        }
        assert_ne!(swarm.for_seed(1).operations, swarm.for_seed(2).operations);
    }

    #[test]
    fn each_action_is_drawn_by_a_part_of_the_seeds_with_all_its_settings() {
        let swarm = swarm();
        let mut with_watchers = swarm.clone();
        with_watchers.model = leasehold_metadata::catalog::rules::Model::Ignite3;
        let drawn: Vec<_> = (0..500)
            .flat_map(|seed| [swarm.for_seed(seed), with_watchers.for_seed(seed + 500)])
            .collect();
        for action in Action::ALL {
            let with_action = |scenario: &&Scenario| {
                let mut operations = scenario.operations.iter();
                operations.any(|operation| operation.action == *action)
            };
            let count = drawn.iter().filter(with_action).count();
            assert!((15..=700).contains(&count), "{action}: {count}");
            let operations = drawn.iter().flat_map(|scenario| &scenario.operations);
            let texts = operations
                .filter(|operation| operation.action == *action)
                .map(|operation| operation.to_string() + " ");
            let text: String = texts.collect();
            for setting in action
                .parameters()
                .iter()
                .filter(|setting| **setting != Parameter::Node)
            {
                assert!(
                    text.contains(&format!(" {setting} ")),
                    "{action}: {setting}"
                );
            }
        }
    }
}
