//! `Experiment`: one fault in a cluster with fixed timers, and its [`Impact`] at each moment between two renewals.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use leasehold_format::model::ids::{GroupId, NodeName};
use leasehold_format::model::time::{MICROS_PER_MILLI, Micros, micros};
use leasehold_scenario::{Action, Operation, StoreMajority};
use serde::Serialize;

use crate::SimulationError;
use crate::check::Budgets;
use crate::plan::rules::ForecastRules;
use crate::plan::trial::{EndedOutage, EndedOutages, Trial, operation};

/// A stopped node or store stays down for longer than any simulated failure.
const STOP_DOWNTIME: Duration = Duration::from_secs(86_400);

/// Each round of the search for the worst moment divides its time into this many steps.
const STEPS_PER_ROUND: u64 = 16;

/// A run is repeated with other seeds until this many leases have moved. One of them then needs a redirected offer.
const MIN_MOVED_LEASES: usize = 12;

/// The parts of one partition's time without a server, in their order, microseconds. They add up to that time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
pub struct OutageTerms {
    /// Until the node has left the topology, its pause has ended, or a driver is active again.
    /// Without another replica, until the node is replaced.
    pub detection: Micros,
    /// Until the lease has expired.
    pub rest_of_lease: Micros,
    /// Until it has expired on every clock. Includes the time by which a running holder stops too early.
    pub skew: Micros,
    /// Until a node serves the partition: ticks, offers and writes.
    pub negotiation: Micros,
}

/// The result of a failure at one moment. Times are microseconds, and do not include `lost` partitions.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
pub struct Impact {
    /// Time from the last renewal until the failure.
    pub after_renewal_us: Micros,
    /// Number of partitions that were not served for some time.
    pub affected: usize,
    /// Number of those that were not served again.
    pub lost: usize,
    /// The longest time without a server of one partition.
    pub unserved_us: Micros,
    /// The parts of that time.
    pub terms_us: OutageTerms,
    /// Time from the failure until all partitions were served again. `None` if some are lost.
    pub all_back_us: Option<Micros>,
    /// Time from the failure until all partitions of the [largest table or zone](Trial::largest_object) were served again.
    pub largest_back_us: Option<Micros>,
}

/// The impact of one run, by whether the partitions can fail over.
#[derive(Clone, Copy, Debug)]
pub(super) struct Impacts {
    /// On those that can. If none of these is affected, on the others.
    pub main: Impact,
    /// On the others, if both kinds are affected.
    pub without_failover: Option<Impact>,
}

/// The cost of a fault at one moment. Samples are compared field by field, and the greater one is worse.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct MomentSample {
    unserved_us: Micros,
    all_back_us: Option<Micros>,
    /// Time from the last renewal until the fault.
    moment: Micros,
}

/// The partitions whose outages count, if the fault hits the node of the active driver. Its election delays all.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Counted {
    All,
    OfDriverHost,
    OfOtherNodes,
}

#[derive(Clone, Debug)]
pub(super) struct Experiment {
    pub trial: Trial,
    pub action: Action,
    /// The nodes that fail; none for the fault of a driver.
    pub nodes: Vec<NodeName>,
    /// `None` if the fault does not end.
    pub duration: Option<Duration>,
    /// The node that the active driver runs on. `None` if the fault does not hit one.
    pub driver_host: Option<NodeName>,
    pub counted: Counted,
    pub store_majority: StoreMajority,
}

impl Experiment {
    /// Lets the nodes stop serving at once, and leave the topology for good after this time.
    pub(crate) fn leave_after(&mut self, time_ms: u64) {
        self.action = Action::CrashNode;
        self.duration = None;
        self.trial.scenario.failures.detection_ms = time_ms;
    }

    /// Lets paused nodes stay in the topology, and answer again after this time.
    pub(crate) fn resume_after(&mut self, time_ms: u64) {
        self.duration = Some(Duration::from_millis(time_ms));
        let scenario = &mut self.trial.scenario;
        scenario.failures.detection_ms = time_ms + 2 * scenario.timings.safe_time_ms;
    }

    /// This experiment in a [reduced](Trial::reduced) cluster.
    fn reduced(&self) -> Self {
        let mut trial = self.trial.reduced();
        // A replacement does not depend on the moment, and takes long to simulate.
        trial.scenario.failures.replace_after_ms = None;
        // The busiest node stands for all failed nodes, and for the host of the driver.
        let busiest = trial.busiest_node().pop();
        let nodes = if self.nodes.is_empty() {
            Vec::new()
        } else {
            Vec::from_iter(busiest.clone())
        };
        let driver_host = if self.driver_host.is_some() {
            busiest
        } else {
            None
        };
        Self {
            trial,
            nodes,
            driver_host,
            ..*self
        }
    }

    /// The best and the worst time after a renewal, to the millisecond.
    ///
    /// The outage is a sawtooth function of this time: it jumps up where the failure begins to affect another renewal.
    /// So both moments are next to the worst one of a coarse grid.
    pub(crate) fn find_moments(&self) -> Result<(Micros, Micros), SimulationError> {
        let reduced = self.reduced();
        let interval = self.trial.renewal_interval();
        let sample_at = |moment| -> Result<MomentSample, SimulationError> {
            let impact = reduced.run(moment)?.main;
            Ok(MomentSample {
                unserved_us: impact.unserved_us,
                all_back_us: impact.all_back_us,
                moment,
            })
        };
        let first = sample_at(0)?;
        let mut best = first;
        let mut worst = first;
        // Each round includes moments of the round before it.
        let mut sampled = BTreeSet::from([first.moment]);
        let mut from = 0;
        let mut step = interval / STEPS_PER_ROUND;
        loop {
            for moment in (0..=STEPS_PER_ROUND).map(|index| (from + index * step) % interval) {
                if sampled.insert(moment) {
                    let sample = sample_at(moment)?;
                    best = best.min(sample);
                    worst = worst.max(sample);
                }
            }
            if step <= MICROS_PER_MILLI {
                return Ok((best.moment, worst.moment));
            }
            from = worst.moment + interval - step;
            step = 2 * step / STEPS_PER_ROUND;
        }
    }

    /// The impact on the whole cluster at a time after a renewal.
    pub(crate) fn impacts(&self, moment: Micros) -> Result<Impacts, SimulationError> {
        // If the failure of a driver costs a reduced cluster no lease, it costs none at all.
        if self.nodes.is_empty() {
            let impacts = self.reduced().run(moment)?;
            if impacts.main.affected == 0 {
                return Ok(impacts);
            }
        }
        let mut longest = self.run(moment)?;
        let mut repeated = self.clone();
        if self.trial.scenario.world_rules().elects_any_replica {
            for _ in 1..MIN_MOVED_LEASES.div_ceil(longest.main.affected.max(1)) {
                repeated.trial.scenario.seed = repeated.trial.scenario.seed.wrapping_add(1 << 20);
                longest = std::cmp::max_by_key(longest, repeated.run(moment)?, |result| {
                    result.main.unserved_us
                });
            }
        }
        Ok(longest)
    }

    fn faults(&self, at: Micros) -> Vec<Operation> {
        let duration = self.duration.or(Some(STOP_DOWNTIME));
        let fault = |action, node: Option<&NodeName>| Operation {
            node: node.map(ToString::to_string),
            duration,
            down: duration,
            ..operation(at, action)
        };
        let mut faults: Vec<_> = self
            .nodes
            .iter()
            .map(|node| fault(self.action, Some(node)))
            .collect();
        if faults.is_empty() {
            faults.push(fault(self.action, None));
        }
        if self.store_majority == StoreMajority::Lost {
            faults.push(fault(Action::StallStore, None));
        }
        faults
    }

    /// The part of `replace-after` that need not be simulated, milliseconds.
    ///
    /// Once the cluster has recovered from the fault, it only renews leases until the failed nodes are replaced. Leaving
    /// out whole renewals changes nothing but the length of that wait.
    fn skippable_wait_ms(&self) -> u64 {
        let scenario = &self.trial.scenario;
        let recovery_us = Budgets::of(scenario).recovery + self.duration.map_or(0, micros);
        let needed_ms = 2 * recovery_us / MICROS_PER_MILLI;
        let after_ms = scenario.failures.replace_after_ms.unwrap_or(0);
        let idle_ms = after_ms.saturating_sub(needed_ms);
        idle_ms - idle_ms % scenario.timings.renewal_interval_ms()
    }

    /// Simulates the fault `at` microseconds after the start. Returns the outages that have ended, and the groups that are
    /// not served again. Failed nodes are replaced `skipped_ms` early, and that time is added to the outages which end then.
    fn simulate(
        &self,
        at: Micros,
        skipped_ms: u64,
    ) -> Result<(EndedOutages, BTreeSet<GroupId>), SimulationError> {
        let mut trial = self.trial.clone().with_constant_delays();
        if let Some(after_ms) = &mut trial.scenario.failures.replace_after_ms {
            *after_ms -= skipped_ms;
        }
        trial.scenario.chosen_driver_hosts = Some(self.driver_host.iter().cloned().collect());
        let mut simulation = trial.start(self.faults(at))?;
        let mut outages = EndedOutages::default();
        let recovery = Duration::from_micros(Budgets::of(&trial.scenario).recovery);
        simulation.run_for(
            Duration::from_micros(at) + self.duration.unwrap_or_default() + recovery,
            &mut outages,
        )?;
        if let Some(after_ms) = trial.scenario.failures.replace_after_ms
            && simulation.cluster().groups_without_candidate() > 0
        {
            simulation.run_for(Duration::from_millis(after_ms), &mut outages)?;
        }
        // The driver grants very many leases in several batches.
        let mut recovered = None;
        while simulation.cluster().unserved_count() > 0 && recovered != Some(outages.groups.len()) {
            recovered = Some(outages.groups.len());
            simulation.run_for(recovery, &mut outages)?;
        }
        if let Some(after_ms) = trial.scenario.failures.replace_after_ms {
            outages.extend_after(
                at + after_ms * MICROS_PER_MILLI,
                skipped_ms * MICROS_PER_MILLI,
            );
        }
        let unserved = simulation.cluster().serving().unserved();
        let lost = unserved
            .filter(|(_, unserved)| unserved.was_served)
            .map(|(group, _)| group);
        Ok((outages, lost.collect()))
    }

    fn run(&self, after_renewal_us: Micros) -> Result<Impacts, SimulationError> {
        let trial = &self.trial;
        let at = self.trial.steady_from() + after_renewal_us;
        let (mut outages, mut lost) = self.simulate(at, self.skippable_wait_ms())?;
        let is_stranded = |group: &GroupId| !trial.can_fail_over(*group, &self.nodes);
        // The simulation has no consensus, and serves a group without a majority.
        if ForecastRules::of(trial.scenario.model).needs_group_majority {
            for group in trial.state.catalog.groups().filter(is_stranded) {
                match self.duration.map(micros) {
                    None => _ = lost.insert(group),
                    Some(longest)
                        if outages
                            .groups
                            .get(&group)
                            .is_none_or(|outage| outage.longest < longest) =>
                    {
                        outages.groups.insert(
                            group,
                            EndedOutage {
                                longest,
                                longest_from: at,
                                back_at: at + longest,
                            },
                        );
                    }
                    Some(_) => {}
                }
            }
        }
        outages.groups.retain(|group, _| !lost.contains(group));
        let is_apart =
            |group: &GroupId| self.store_majority != StoreMajority::Lost && is_stranded(group);
        let main = self.measure(at, &outages, &lost, &|group| {
            !is_apart(group) && self.is_counted(*group)
        });
        let apart = self.measure(at, &outages, &lost, &is_apart);
        Ok(match (main.affected, apart.affected) {
            (0, _) => Impacts {
                main: apart,
                without_failover: None,
            },
            (_, affected) => Impacts {
                main,
                without_failover: (affected > 0).then_some(apart),
            },
        })
    }

    fn is_counted(&self, group: GroupId) -> bool {
        let is_of_host = || self.trial.holder(group) == self.driver_host.as_ref();
        match self.counted {
            Counted::All => true,
            Counted::OfDriverHost => is_of_host(),
            Counted::OfOtherNodes => !is_of_host(),
        }
    }

    /// The impact on the selected groups of a fault `at` microseconds after the start.
    fn measure(
        &self,
        at: Micros,
        outages: &EndedOutages,
        lost: &BTreeSet<GroupId>,
        is_selected: &dyn Fn(&GroupId) -> bool,
    ) -> Impact {
        let ended: Vec<_> = outages
            .groups
            .iter()
            .filter(|(group, _)| is_selected(group))
            .collect();
        let lost: Vec<_> = lost.iter().copied().filter(is_selected).collect();
        let last_back = |is_selected: &dyn Fn(GroupId) -> bool| {
            let back = ended.iter().filter(|(group, _)| is_selected(**group));
            let last = back
                .map(|(_, outage)| outage.back_at.saturating_sub(at))
                .max();
            (!lost.iter().any(|group| is_selected(*group))).then_some(last.unwrap_or(0))
        };
        let longest = ended
            .iter()
            .min_by_key(|(_, outage)| Reverse(outage.longest));
        let largest = self.trial.largest_object();
        Impact {
            after_renewal_us: at - self.trial.steady_from(),
            affected: ended.len() + lost.len(),
            lost: lost.len(),
            unserved_us: longest.map_or(0, |(_, outage)| outage.longest),
            terms_us: longest
                .map(|(group, outage)| self.split_outage(at, **group, outage, outages))
                .unwrap_or_default(),
            all_back_us: last_back(&|_| true),
            largest_back_us: last_back(&|group| Some((group.kind(), group.object())) == largest),
        }
    }

    /// Time from the crash or pause of a group's holder until the driver can give the group a server, microseconds.
    fn detection(&self, group: GroupId) -> Micros {
        let scenario = &self.trial.scenario;
        // A driver allows a heartbeat to be late by its interval.
        let late_ms = u64::from(!scenario.world_rules().nodes_watch_store)
            * scenario.cluster_settings().connection_heartbeat_ms();
        let replaced_ms = scenario
            .failures
            .replace_after_ms
            .filter(|_| !self.trial.can_fail_over(group, &self.nodes));
        let detection = (scenario.failures.detection_ms + late_ms + replaced_ms.unwrap_or(0))
            * MICROS_PER_MILLI;
        detection.min(self.duration.map_or(Micros::MAX, micros))
    }

    /// Splits the longest outage of a group.
    fn split_outage(
        &self,
        at: Micros,
        group: GroupId,
        outage: &EndedOutage,
        outages: &EndedOutages,
    ) -> OutageTerms {
        let detected = match self.action {
            Action::StopNode => at,
            Action::CrashDriver => outages.driver_active_at,
            _ => at + self.detection(group),
        };
        let from = outage.longest_from;
        let mut counted_until = from;
        let end = from + outage.longest;
        let mut until = |time: Micros| {
            let term = time.min(end).saturating_sub(counted_until);
            counted_until += term;
            term
        };
        // A lease that was prolonged too late has no expiration to wait for.
        let replaced = outages
            .expirations
            .iter()
            .rfind(|(expired_group, _)| *expired_group == group);
        let expiration = replaced.map(|(_, expiration)| *expiration);
        let skew = self.trial.scenario.timings.max_skew_ms * MICROS_PER_MILLI;
        let is_holder_down = from <= at;
        // A handover does not wait for the skew.
        let skew_over = expiration
            .map(|time| time + skew)
            .filter(|time| *time <= end);
        OutageTerms {
            detection: until(detected),
            rest_of_lease: until(expiration.filter(|_| is_holder_down).unwrap_or(0)),
            skew: until(skew_over.unwrap_or(0)),
            negotiation: until(end),
        }
    }
}

#[cfg(test)]
mod tests {
    use leasehold_scenario::Scenario;

    use super::*;

    /// The crash of a node that has the only replica of its partitions.
    fn crash(replace_after_ms: u64) -> Experiment {
        let mut scenario = Scenario::default();
        scenario.cluster.tables = 2;
        scenario.cluster.replicas = 1;
        scenario.failures.replace_after_ms = Some(replace_after_ms);
        let trial = Trial::new(&scenario, None, Duration::ZERO);
        Experiment {
            nodes: trial.busiest_node(),
            trial,
            action: Action::CrashNode,
            duration: None,
            driver_host: None,
            counted: Counted::All,
            store_majority: StoreMajority::Kept,
        }
    }

    #[test]
    fn skipping_the_wait_for_a_replacement_changes_no_outage() {
        let crash = crash(601_300);
        let at = crash.trial.steady_from() + 700_000;
        let [whole, shortened] = [0, crash.skippable_wait_ms()].map(|skipped_ms| {
            let (outages, lost) = crash.simulate(at, skipped_ms).unwrap();
            assert!(lost.is_empty());
            let outages = outages.groups.iter();
            Vec::from_iter(outages.map(|(_, outage)| (outage.longest, outage.back_at)))
        });
        assert!(whole[0].0 > 601_300_000);
        assert_eq!(whole, shortened);
    }

    #[test]
    fn long_wait_for_a_replacement_takes_no_more_events() {
        let [minutes, day] = [300_000, 86_400_000].map(|after_ms| {
            let crash = crash(after_ms);
            let at = crash.trial.steady_from();
            let (outages, _) = crash.simulate(at, crash.skippable_wait_ms()).unwrap();
            outages.events
        });
        assert!(day <= 2 * minutes, "{day} events instead of {minutes}");
    }
}
