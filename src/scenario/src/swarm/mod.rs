//! Swarm testing: each seed draws the kinds of its faults, their number and strength, and the
//! settings of the cluster, so that rare combinations occur. The result is a scenario with a fixed
//! schedule, which can be written to a file, replayed and shortened.
//!
//! Most bugs need several faults within seconds. So most operations belong to a **burst**, which
//! begins at a time or at an event of the protocol. Each seed also has one or two
//! [incidents](crate::incident). Overlapping faults have a large budget, which could hide a slow
//! recovery. So some seeds have only one incident, such as an everyday fault or a new generation.
//! In one seed of three, a node joins before most faults.
//!
//! See Groce et al., "Swarm Testing" (ISSTA 2012): tests that each leave out some features find
//! more than tests that have them all.
//!
//! No seed of the default `leasehold check` reaches these cases, which have tests of their own:
//!
//! * Features: the model `ignite-3`, balancing by load, client requests, a program that confirms
//!   that it is ready for a lease, and the commands to release a lease or to change the format.
//! * Nodes and drivers: clocks beyond `max-skew`, meeting another cluster or generation, and an
//!   outage while no driver is active. No node is dismissed or refused, returns in another
//!   availability zone, or loses its leases through silence before it counts as down.
//! * The store: a quota, a store that clusters share, a batch or a table that is too large, and a
//!   batch that `compact-v1` can't represent.
//! * Stored data: data of an incompatible version, most kinds of damage, a long history of size
//!   records, and stored speed measurements.
//! * The cluster record: a record that can't be parsed, a change whose outcome stays unknown, and
//!   merging two versions that list different nodes.
//! * The exchange: chunks, compressed packets, invalid packets with a correct checksum, and peers
//!   without a common version.

mod operation;
mod schedule;
mod settings;

use crate::Scenario;
use crate::generator::{Generator, Stream};
use crate::swarm::schedule::ScheduleBuilder;
use crate::swarm::settings::draw_all_settings;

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
            draw_all_settings(&mut generator, &swarm, self, &mut scenario);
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Action, Operation, Parameter};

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
