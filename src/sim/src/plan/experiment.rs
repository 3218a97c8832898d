//! `Experiment`: one fault in a cluster with fixed timers, and its [`Impact`] at each moment
//! between two renewals.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use leasehold_format::model::ids::{GroupId, NodeName};
use leasehold_format::model::time::{DurationExt, MILLISECOND, as_micros};
use leasehold_scenario::{Action, Operation, StoreMajority};
use serde::Serialize;

use crate::SimulationError;
use crate::check::Budgets;
use crate::plan::rules::ForecastRules;
use crate::plan::trial::{EndedOutage, EndedOutages, Trial};

/// A stopped node or store stays down for longer than any simulated failure.
const STOP_DOWNTIME: Duration = Duration::from_secs(86_400);

/// Each round of the search for the worst moment divides its time into this many steps.
const STEPS_PER_ROUND: u32 = 16;

/// A run is repeated with other seeds until this many leases have moved. One of them then needs a
/// redirected offer.
const MIN_MOVED_LEASES: usize = 12;

/// The parts of one partition's time without a server, in their order. They add up to that time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
pub struct OutageTerms {
    /// Until the node has left the topology, its pause has ended, or a driver is active again.
    /// Without another replica, until the node is replaced.
    #[serde(with = "as_micros")]
    pub detection: Duration,
    /// Until the lease has expired.
    #[serde(with = "as_micros")]
    pub rest_of_lease: Duration,
    /// Until it has expired on every clock. Includes the time by which a running holder stops too
    /// early.
    #[serde(with = "as_micros")]
    pub skew: Duration,
    /// Until a node serves the partition: ticks, offers and writes.
    #[serde(with = "as_micros")]
    pub negotiation: Duration,
}

/// The result of a failure at one moment. Times do not include `lost` partitions.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
pub struct Impact {
    /// Time from the last renewal until the failure.
    #[serde(rename = "after_renewal_us", with = "as_micros")]
    pub after_renewal: Duration,
    /// Number of partitions that were not served for some time.
    pub affected: usize,
    /// Number of those that were not served again.
    pub lost: usize,
    /// The longest time without a server of one partition.
    #[serde(rename = "unserved_us", with = "as_micros")]
    pub unserved: Duration,
    /// The parts of that time.
    #[serde(rename = "terms_us")]
    pub terms: OutageTerms,
    /// Time from the failure until all partitions were served again. `None` if some are lost.
    #[serde(rename = "all_back_us", with = "as_micros")]
    pub all_back: Option<Duration>,
    /// Time from the failure until all partitions of the [largest table or
    /// zone](Trial::largest_object) were served again.
    #[serde(rename = "largest_back_us", with = "as_micros")]
    pub largest_back: Option<Duration>,
}

/// The impact of one run, by whether the partitions can fail over.
#[derive(Clone, Copy, Debug)]
pub(super) struct Impacts {
    /// On those that can. If none of these is affected, on the others.
    pub main: Impact,
    /// On the others, if both kinds are affected.
    pub without_failover: Option<Impact>,
}

/// The cost of a fault at one moment. Samples are compared field by field, and the greater one is
/// worse.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct MomentSample {
    unserved: Duration,
    all_back: Option<Duration>,
    /// Time from the last renewal until the fault.
    moment: Duration,
}

/// The partitions whose outages count, if the fault hits the node of the active driver. Its
/// election delays all.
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
    pub(crate) fn leave_after(&mut self, time: Duration) {
        self.action = Action::CrashNode;
        self.duration = None;
        self.trial.scenario.failures.detection = time;
    }

    /// Lets paused nodes stay in the topology, and answer again after this time.
    pub(crate) fn resume_after(&mut self, time: Duration) {
        self.duration = Some(time);
        let scenario = &mut self.trial.scenario;
        scenario.failures.detection = time + 2 * scenario.timings.safe_time;
    }

    /// This experiment in a [reduced](Trial::reduced) cluster.
    fn reduced(&self) -> Self {
        let mut trial = self.trial.reduced();
        // A replacement does not depend on the moment, and takes long to simulate.
        trial.scenario.failures.replace_after = None;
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
    /// The outage is a sawtooth function of this time: it jumps up where the failure begins to
    /// affect another renewal. So both moments are next to the worst one of a coarse grid.
    pub(crate) fn find_moments(&self) -> Result<(Duration, Duration), SimulationError> {
        let reduced = self.reduced();
        let interval = self.trial.renewal_interval();
        let sample_at = |moment| -> Result<MomentSample, SimulationError> {
            let impact = reduced.run(moment)?.main;
            Ok(MomentSample {
                unserved: impact.unserved,
                all_back: impact.all_back,
                moment,
            })
        };
        let first = sample_at(Duration::ZERO)?;
        let mut best = first;
        let mut worst = first;
        // Each round includes moments of the round before it.
        let mut sampled = BTreeSet::from([first.moment]);
        let mut from = Duration::ZERO;
        let mut step = (interval / STEPS_PER_ROUND).floor_micros();
        loop {
            for moment in
                (0..=STEPS_PER_ROUND).map(|index| remainder(from + index * step, interval))
            {
                if sampled.insert(moment) {
                    let sample = sample_at(moment)?;
                    best = best.min(sample);
                    worst = worst.max(sample);
                }
            }
            if step <= MILLISECOND {
                return Ok((best.moment, worst.moment));
            }
            from = worst.moment + interval - step;
            step = (2 * step / STEPS_PER_ROUND).floor_micros();
        }
    }

    /// The impact on the whole cluster at a time after a renewal.
    pub(crate) fn impacts(&self, moment: Duration) -> Result<Impacts, SimulationError> {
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
                    result.main.unserved
                });
            }
        }
        Ok(longest)
    }

    fn faults(&self, at: Duration) -> Vec<Operation> {
        let duration = self.duration.or(Some(STOP_DOWNTIME));
        let fault = |action, node: Option<&NodeName>| Operation {
            node: node.map(ToString::to_string),
            duration,
            down: duration,
            ..Operation::new(at, action)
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

    /// The part of `replace-after` that need not be simulated.
    ///
    /// Once the cluster has recovered from the fault, it only renews leases until the failed nodes
    /// are replaced. Leaving out whole renewals changes nothing but the length of that wait.
    fn skippable_wait(&self) -> Duration {
        let scenario = &self.trial.scenario;
        let recovery = Budgets::of(scenario).recovery + self.duration.unwrap_or_default();
        let needed = (2 * recovery).floor_millis();
        let after = scenario.failures.replace_after.unwrap_or_default();
        let idle = after.saturating_sub(needed);
        idle - remainder(idle, scenario.timings.renewal_interval())
    }

    /// Simulates the fault at the time `at` after the start. Returns the outages that have ended,
    /// and the groups that are not served again. Failed nodes are replaced `skipped` early, and
    /// that time is added to the outages which end then.
    fn simulate(
        &self,
        at: Duration,
        skipped: Duration,
    ) -> Result<(EndedOutages, BTreeSet<GroupId>), SimulationError> {
        let mut trial = self.trial.clone().with_constant_delays();
        if let Some(after) = &mut trial.scenario.failures.replace_after {
            *after -= skipped;
        }
        trial.scenario.chosen_driver_hosts = Some(self.driver_host.iter().cloned().collect());
        let mut simulation = trial.start(self.faults(at))?;
        let mut outages = EndedOutages::default();
        let recovery = Budgets::of(&trial.scenario).recovery;
        simulation.run_for(
            at + self.duration.unwrap_or_default() + recovery,
            &mut outages,
        )?;
        if let Some(after) = trial.scenario.failures.replace_after
            && simulation.cluster().groups_without_candidate() > 0
        {
            simulation.run_for(after, &mut outages)?;
        }
        // The driver grants very many leases in several batches.
        let mut recovered = None;
        while simulation.cluster().unserved_count() > 0 && recovered != Some(outages.groups.len()) {
            recovered = Some(outages.groups.len());
            simulation.run_for(recovery, &mut outages)?;
        }
        if let Some(after) = trial.scenario.failures.replace_after {
            outages.extend_after(at + after, skipped);
        }
        let unserved = simulation.cluster().serving().unserved();
        let lost = unserved
            .filter(|(_, unserved)| unserved.was_served)
            .map(|(group, _)| group);
        Ok((outages, lost.collect()))
    }

    fn run(&self, after_renewal: Duration) -> Result<Impacts, SimulationError> {
        let trial = &self.trial;
        let at = self.trial.steady_from() + after_renewal;
        let (mut outages, mut lost) = self.simulate(at, self.skippable_wait())?;
        let is_stranded = |group: &GroupId| !trial.can_fail_over(*group, &self.nodes);
        // The simulation has no consensus, and serves a group without a majority.
        if ForecastRules::of(trial.scenario.model).needs_group_majority {
            for group in trial.state.catalog.groups().filter(is_stranded) {
                match self.duration {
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

    /// The impact on the selected groups of a fault at the time `at` after the start.
    fn measure(
        &self,
        at: Duration,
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
            (!lost.iter().any(|group| is_selected(*group))).then_some(last.unwrap_or_default())
        };
        let longest = ended
            .iter()
            .min_by_key(|(_, outage)| Reverse(outage.longest));
        let largest = self.trial.largest_object();
        Impact {
            after_renewal: at - self.trial.steady_from(),
            affected: ended.len() + lost.len(),
            lost: lost.len(),
            unserved: longest.map_or(Duration::ZERO, |(_, outage)| outage.longest),
            terms: longest
                .map(|(group, outage)| self.split_outage(at, **group, outage, outages))
                .unwrap_or_default(),
            all_back: last_back(&|_| true),
            largest_back: last_back(&|group| Some((group.kind(), group.object())) == largest),
        }
    }

    /// Time from the crash or pause of a group's holder until the driver can give the group a
    /// server.
    fn detection(&self, group: GroupId) -> Duration {
        let scenario = &self.trial.scenario;
        // A driver allows a heartbeat to be late by its interval.
        let late = u32::from(!scenario.world_rules().nodes_watch_store)
            * scenario.cluster_settings().connection_heartbeat();
        let replaced = scenario
            .failures
            .replace_after
            .filter(|_| !self.trial.can_fail_over(group, &self.nodes));
        let detection = scenario.failures.detection + late + replaced.unwrap_or_default();
        detection.min(self.duration.unwrap_or(Duration::MAX))
    }

    /// Splits the longest outage of a group.
    fn split_outage(
        &self,
        at: Duration,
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
        let mut until = |time: Duration| {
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
        let skew = self.trial.scenario.timings.max_skew;
        let is_holder_down = from <= at;
        // A handover does not wait for the skew.
        let skew_over = expiration
            .map(|time| time + skew)
            .filter(|time| *time <= end);
        OutageTerms {
            detection: until(detected),
            rest_of_lease: until(expiration.filter(|_| is_holder_down).unwrap_or_default()),
            skew: until(skew_over.unwrap_or_default()),
            negotiation: until(end),
        }
    }
}

/// The part of `time` that is left after all whole periods.
fn remainder(time: Duration, period: Duration) -> Duration {
    Duration::from_micros(time.micros() % period.micros())
}

#[cfg(test)]
mod tests {
    use leasehold_scenario::Scenario;

    use super::*;

    /// The crash of a node that has the only replica of its partitions.
    fn crash(replace_after: Duration) -> Experiment {
        let mut scenario = Scenario::default();
        scenario.cluster.tables = 2;
        scenario.cluster.replicas = 1;
        scenario.failures.replace_after = Some(replace_after);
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
        let replace_after = Duration::from_millis(601_300);
        let crash = crash(replace_after);
        let at = crash.trial.steady_from() + Duration::from_millis(700);
        let [whole, shortened] = [Duration::ZERO, crash.skippable_wait()].map(|skipped| {
            let (outages, lost) = crash.simulate(at, skipped).unwrap();
            assert!(lost.is_empty());
            let outages = outages.groups.iter();
            Vec::from_iter(outages.map(|(_, outage)| (outage.longest, outage.back_at)))
        });
        assert!(whole[0].0 > replace_after);
        assert_eq!(whole, shortened);
    }

    #[test]
    fn long_wait_for_a_replacement_takes_no_more_events() {
        let [minutes, day] = [300, 86_400].map(Duration::from_secs).map(|after| {
            let crash = crash(after);
            let at = crash.trial.steady_from();
            let (outages, _) = crash.simulate(at, crash.skippable_wait()).unwrap();
            outages.events
        });
        assert!(day <= 2 * minutes, "{day} events instead of {minutes}");
    }
}
