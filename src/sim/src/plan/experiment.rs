//! Simulates one fault, and measures the outage that it causes. [`failures`](super::failures) uses
//! this for each failure that `plan` reports.
//!
//! An `Experiment` is a fault in a cluster whose delays and timers are constant. What remains open
//! is the *moment* of the fault: how long after a renewal it happens. The experiment searches for
//! the best and the worst moment in a small cluster, which is quick to simulate, and then measures
//! the [`Impact`] at these moments in the cluster of full size.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use leasehold_format::model::ids::{GroupId, NodeName};
use leasehold_format::model::time::{DurationExt, MILLISECOND, as_micros};
use leasehold_scenario::{Action, Operation, StoreMajority};
use serde::Serialize;

use crate::SimulationError;
use crate::check::Budgets;
use crate::plan::trial::{EndedOutage, EndedOutages, Trial};

/// The duration of a fault that is meant to last forever, such as the stop of a node. It is longer
/// than the time that an experiment simulates.
const STOP_DOWNTIME: Duration = Duration::from_secs(86_400);

/// An outage depends on how long after a renewal its fault happens. The search for the worst such
/// moment works in rounds, and each round divides the remaining range of moments into this many
/// steps.
const STEPS_PER_ROUND: u32 = 16;

/// In a model where the replicas of a partition elect a random leader, an outage is longest if the
/// driver first offers the lease to a node that is not the leader, and is redirected. To make it
/// likely that this happens at least once, a fault is simulated with further seeds until about this
/// many leases have moved in total.
const MIN_MOVED_LEASES: usize = 12;

/// The consecutive phases of one partition's outage. Their lengths add up to the length of the
/// outage.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
pub struct OutageTerms {
    /// The first phase, which ends when a driver can react to the failure: when it considers the
    /// failed node down, when the node's pause has ended, or, after the crash of a driver, when a
    /// driver is active again. If the partition has no other replica that can serve it, this phase
    /// lasts until the failed node is replaced.
    #[serde(with = "as_micros")]
    pub detection: Duration,
    /// The second phase, in which the driver waits for the expiration of the failed holder's
    /// lease.
    #[serde(with = "as_micros")]
    pub rest_of_lease: Duration,
    /// The third phase, in which the driver waits for the maximum skew after the expiration, so
    /// that the old lease has expired on every clock. If a running holder stops serving before the
    /// expiration, the time from then until the expiration is also counted in this phase.
    #[serde(with = "as_micros")]
    pub skew: Duration,
    /// The last phase, in which the driver waits for its next tick, offers a new lease, and stores
    /// it as accepted. It ends when a node serves the partition again.
    #[serde(with = "as_micros")]
    pub negotiation: Duration,
}

/// The outage that a failure causes if it happens at one particular moment between two renewals.
/// The length of the outage is measured only for partitions that are served again, not for `lost`
/// ones.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
pub struct Impact {
    /// Time from the last renewal until the failure.
    #[serde(rename = "after_renewal_us", with = "as_micros")]
    pub after_renewal: Duration,
    /// Number of partitions that were not served for some time.
    pub affected: usize,
    /// The number of affected partitions that were still not served at the end of the simulation.
    pub lost: usize,
    /// The longest time for which a single partition was not served.
    #[serde(rename = "unserved_us", with = "as_micros")]
    pub unserved: Duration,
    /// How the time `unserved` divides into phases, such as detecting the failure and waiting for
    /// the old lease to expire.
    #[serde(rename = "terms_us")]
    pub terms: OutageTerms,
    /// Time from the failure until all partitions were served again. `None` if some were still not
    /// served at the end of the simulation.
    #[serde(rename = "all_back_us", with = "as_micros")]
    pub all_back: Option<Duration>,
    /// Time from the failure until all partitions of the [largest table or
    /// zone](Trial::largest_object) were served again. `None` if some of them were still not
    /// served at the end of the simulation.
    #[serde(rename = "largest_back_us", with = "as_micros")]
    pub largest_back: Option<Duration>,
}

/// The result of one run, separately for the partitions that can fail over to another replica and
/// for those that can't.
#[derive(Clone, Copy, Debug)]
pub(super) struct Impacts {
    /// The outage of the partitions that can fail over to another replica. If the fault interrupts
    /// no such partition, this field has the outage of the partitions that can't fail over
    /// instead.
    pub main: Impact,
    /// The impact on the partitions that can't fail over. `None` unless the fault affects
    /// partitions of both kinds.
    pub without_failover: Option<Impact>,
}

/// The result of simulating the fault at one moment between two renewals. Samples are ordered by
/// `unserved` first, so the greatest sample is the one with the longest outage.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct MomentSample {
    unserved: Duration,
    all_back: Option<Duration>,
    /// Time from the last renewal until the fault.
    moment: Duration,
}

/// Selects the partitions whose outages an experiment reports: all of them, those whose holder is
/// the node on which the active driver runs, or those with any other holder.
///
/// The distinction matters for Ignite, where the active driver runs on a node, its *host*. If the
/// host fails, its own partitions lose their holder, whereas the other partitions only get their
/// renewal late, after the next driver has been elected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Counted {
    All,
    OfDriverHost,
    OfOtherNodes,
}

/// One fault in a cluster, which can be simulated at any moment between two renewals.
#[derive(Clone, Debug)]
pub(super) struct Experiment {
    pub trial: Trial,
    pub action: Action,
    /// The nodes that fail. Empty if the fault is the crash of a driver.
    pub nodes: Vec<NodeName>,
    /// How long the fault lasts. `None` if it does not end.
    pub duration: Option<Duration>,
    /// The node on which the active driver runs, if the fault is meant to hit a driver and its
    /// node together. Otherwise `None`, and the drivers are processes of their own.
    pub driver_host: Option<NodeName>,
    pub counted: Counted,
    pub store_majority: StoreMajority,
}

impl Experiment {
    /// Turns the fault into a permanent crash of the nodes, which the cluster detects after `time`.
    pub(crate) fn leave_after(&mut self, time: Duration) {
        self.action = Action::CrashNode;
        self.duration = None;
        self.trial.scenario.failures.detection = time;
    }

    /// Makes the pause of the nodes last for `time`, and makes the detection time longer than that,
    /// so that the nodes are never considered down.
    pub(crate) fn resume_after(&mut self, time: Duration) {
        self.duration = Some(time);
        let scenario = &mut self.trial.scenario;
        scenario.failures.detection = time + 2 * scenario.timings.safe_time;
    }

    /// Returns the same fault in a [small cluster](Trial::reduced) with the same timings, which is
    /// quick to simulate.
    fn reduced(&self) -> Self {
        let mut trial = self.trial.reduced();
        // Turn off the replacement of dead nodes. The small cluster only serves to compare moments
        // of the fault, and the wait for a replacement is the same at every moment, and slow to
        // simulate.
        trial.scenario.failures.replace_after = None;
        // The nodes named in `self.nodes` and `self.driver_host` may not exist in the small
        // cluster. So use the small cluster's node with the most leases for both.
        let busiest = trial.busiest_node().pop();
        let nodes = if self.nodes.is_empty() {
            Vec::new()
        } else {
            Vec::from_iter(busiest.clone())
        };
        let driver_host = busiest.filter(|_| self.driver_host.is_some());
        Self {
            trial,
            nodes,
            driver_host,
            ..*self
        }
    }

    /// Finds the best and the worst moment for the fault: the times after a renewal at which it
    /// causes the shortest and the longest outage. Both are exact to a millisecond.
    ///
    /// Plotted against the moment, the length of the outage is a sawtooth. It jumps once, for
    /// example at the moment from which a crashed node's leases get one more renewal before the
    /// driver notices the crash. The best and the worst moment lie on the two sides of that jump.
    /// So the search samples a coarse grid of moments, and then repeatedly refines the grid around
    /// the worst sample.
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
        // The finer grid of a round contains some moments of the previous round. This set avoids
        // simulating them again.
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

    /// Simulates the fault in the cluster of full size, at the time `moment` after a renewal.
    pub(crate) fn impacts(&self, moment: Duration) -> Result<Impacts, SimulationError> {
        // `nodes` is empty if the fault is the crash of a driver. If that crash interrupts no
        // partition in a small cluster, it interrupts none in the cluster of full size either, so
        // the slow simulation of the latter can be skipped.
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
        // Ignite's store runs on the nodes, and stops if too many of them fail. The simulated store
        // is a separate process, so it must be stalled explicitly, or the forecast would show a
        // failover that can't happen. See the test `store_of_ignite_stops_with_half_of_its_nodes`.
        if self.store_majority == StoreMajority::Lost {
            faults.push(fault(Action::StallStore, None));
        }
        faults
    }

    /// How much of the setting `replace-after`, the wait until a dead node is replaced, can be left
    /// out of the simulation.
    ///
    /// Once the cluster has recovered from the fault, it only renews leases until the failed nodes
    /// are replaced. So leaving out a whole number of renewal intervals changes nothing but the
    /// length of that wait.
    fn skippable_wait(&self) -> Duration {
        let scenario = &self.trial.scenario;
        let recovery = Budgets::of(scenario).recovery + self.duration.unwrap_or_default();
        let needed = (2 * recovery).floor_millis();
        let after = scenario.failures.replace_after.unwrap_or_default();
        let idle = after.saturating_sub(needed);
        idle - remainder(idle, scenario.timings.renewal_interval())
    }

    /// Simulates the fault at the time `at` after the start of the run. Returns the outages that
    /// have ended, and the partitions that are not served again.
    ///
    /// The driver replaces a dead node only after the long time `replace-after`. To speed up the
    /// simulation, that setting is shortened by `skipped`, and `skipped` is afterwards added to
    /// each outage that lasted until the replacement.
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
        let recovered_at = at + self.duration.unwrap_or_default() + recovery;
        simulation.run_for(recovered_at, &mut outages)?;
        // If all replicas of a partition were on the failed nodes, it is served again only after
        // the driver has replaced these nodes. Simulate until then, or the forecast would say that
        // the partition never comes back. See the test
        // `skipping_the_wait_for_a_replacement_changes_no_outage`.
        if let Some(after) = trial.scenario.failures.replace_after
            && simulation.cluster().groups_without_candidate() > 0
        {
            simulation.run_for(after, &mut outages)?;
        }
        // If very many leases must move, the driver grants them in several batches, and some
        // partitions are still waiting at this point. So keep running for as long as further
        // partitions come back. The test `partitions_without_a_replica_never_come_back` reaches
        // this.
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
        // In Ignite, a partition is not served while a majority of its replicas is down. The
        // simulator does not model the voting among replicas, and lets a remaining replica serve.
        // So correct its result here: such a partition has an outage for at least as long as the
        // fault lasts.
        if trial.scenario.world_rules().needs_group_majority {
            for group in trial.state.catalog.groups().filter(is_stranded) {
                match self.duration {
                    None => _ = lost.insert(group),
                    Some(longest) => {
                        let known = outages.groups.get(&group);
                        if known.is_none_or(|outage| outage.longest < longest) {
                            let outage = EndedOutage {
                                longest,
                                longest_from: at,
                                back_at: at + longest,
                            };
                            outages.groups.insert(group, outage);
                        }
                    }
                }
            }
        }
        outages.groups.retain(|group, _| !lost.contains(group));
        let is_reported_apart =
            |group: &GroupId| self.store_majority != StoreMajority::Lost && is_stranded(group);
        let main = self.measure(at, &outages, &lost, &|group| {
            !is_reported_apart(group) && self.is_counted(*group)
        });
        let apart = self.measure(at, &outages, &lost, &is_reported_apart);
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

    /// Summarises the outages of the partitions that `is_selected` accepts. `at` is the time of the
    /// fault since the start of the run, and `lost` has the partitions that were not served again.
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

    /// The time from the crash or pause of a partition's holder until the driver can do something
    /// about it: the holder is considered down, or its pause has ended. If the partition can't fail
    /// over, this includes the wait until the holder is replaced.
    fn detection(&self, group: GroupId) -> Duration {
        let scenario = &self.trial.scenario;
        // Nodes that don't watch the store send heartbeats to the driver. Because a heartbeat can
        // be late, the driver considers such a node down only after the detection time plus one
        // heartbeat interval.
        let late = u32::from(!scenario.rules().nodes_watch_store)
            * scenario.cluster_settings().connection_heartbeat();
        let replaced = scenario
            .failures
            .replace_after
            .filter(|_| !self.trial.can_fail_over(group, &self.nodes));
        let detection = scenario.failures.detection + late + replaced.unwrap_or_default();
        detection.min(self.duration.unwrap_or(Duration::MAX))
    }

    /// Splits the longest outage of a partition into the consecutive phases of [`OutageTerms`],
    /// such as detecting the fault and waiting for the old lease to expire. `at` is the time of the
    /// fault since the start of the run.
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
        // If the outage ended with a late renewal of the same lease, no lease was replaced. Then
        // `expiration` is `None`, and the phases `rest_of_lease` and `skew` are zero.
        let replaced = outages
            .expirations
            .iter()
            .rfind(|(expired_group, _)| *expired_group == group);
        let expiration = replaced.map(|(_, expiration)| *expiration);
        let skew = self.trial.scenario.timings.max_skew;
        let is_holder_down = from <= at;
        // In a handover, the driver does not wait for the maximum skew after the expiration, so the
        // outage can end before that time. In that case `skew_over` is `None`, and the phase `skew`
        // is zero.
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

/// Computes `time % period`, in whole microseconds.
fn remainder(time: Duration, period: Duration) -> Duration {
    Duration::from_micros(time.micros() % period.micros())
}

#[cfg(test)]
mod tests {
    use leasehold_scenario::Scenario;

    use super::*;

    /// Creates an experiment in which a node crashes that has the only replica of its partitions,
    /// so that they are not served until the node is replaced.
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
