//! [`WorstMoments`]: when, and for which partition, a run had its worst values.
//!
//! The other metrics only say how bad a run was. The page of `check --html` uses these moments to
//! show where an expectation has failed.

use std::time::Duration;

use leasehold_format::model::ids::GroupId;
use leasehold_format::model::time::ClusterTime;
use leasehold_scenario::{Limit, Measure};

use crate::cluster::Cluster;

/// An event or a period in a run. The times count from the start of the run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Moment {
    /// An affected partition. `None` for a renewal, which concerns all of them.
    pub group: Option<GroupId>,
    /// The start of the period, or the time of the event.
    pub from: Duration,
    /// The end of the period. It equals `from` for an event.
    pub to: Duration,
}

impl Moment {
    fn at(cluster: &Cluster, group: Option<GroupId>, time: ClusterTime) -> Self {
        let elapsed = time - cluster.started_at();
        Self {
            group,
            from: elapsed,
            to: elapsed,
        }
    }

    /// The length of the period.
    pub fn length(&self) -> Duration {
        self.to.saturating_sub(self.from)
    }
}

/// The worst moments of one run. Of equally bad ones, each field has the first.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct WorstMoments {
    longest_interruption: Option<Moment>,
    /// A partition that was in an outage when the run ended.
    unserved_at_end: Option<GroupId>,
    /// The renewal with the smallest margin, and that margin.
    closest_renewal: Option<(Moment, Duration)>,
    first_lapse: Option<Moment>,
    first_holder_change: Option<Moment>,
}

impl WorstMoments {
    /// The moment that does most to break a limit. `None` if no single moment can, as with the
    /// bytes per day or a lower limit on outages.
    pub(crate) fn for_limit(&self, measure: Measure, limit: Limit) -> Option<Moment> {
        match (measure, limit) {
            (Measure::Unserved, Limit::AtMost(_)) => self.longest_interruption,
            (Measure::Margin, Limit::AtLeast(_)) => self.closest_renewal.map(|(moment, _)| moment),
            (Measure::Expiries, Limit::AtMost(_)) => self.first_lapse,
            (Measure::Moves, Limit::AtMost(_)) => self.first_holder_change,
            _ => None,
        }
    }

    /// A partition that has not recovered, or else the one with the longest interruption.
    pub fn most_affected_group(&self) -> Option<GroupId> {
        self.unserved_at_end
            .or_else(|| self.longest_interruption?.group)
    }

    /// Records that a partition was not served for the time `length`, until now.
    pub(crate) fn add_interruption(&mut self, cluster: &Cluster, group: GroupId, length: Duration) {
        if self
            .longest_interruption
            .is_none_or(|longest| length > longest.length())
        {
            let end = Moment::at(cluster, Some(group), cluster.now());
            self.longest_interruption = Some(Moment {
                from: end.to.saturating_sub(length),
                ..end
            });
        }
    }

    pub(crate) fn add_open_outage(&mut self, group: GroupId) {
        self.unserved_at_end.get_or_insert(group);
    }

    /// Records a renewal that was stored at `time`, or that was missing at that time.
    pub(crate) fn add_renewal(&mut self, cluster: &Cluster, time: ClusterTime, margin: Duration) {
        if self
            .closest_renewal
            .is_none_or(|(_, smallest)| margin < smallest)
        {
            self.closest_renewal = Some((Moment::at(cluster, None, time), margin));
        }
    }

    pub(crate) fn add_holder_change(&mut self, cluster: &Cluster, group: GroupId) {
        self.first_holder_change
            .get_or_insert_with(|| Moment::at(cluster, Some(group), cluster.now()));
    }

    /// Records the first lapse of a lease, if the last event has led to it. The cluster only counts
    /// lapses, so this looks for a running node that has stopped serving a partition.
    pub(crate) fn look_for_lapse(&mut self, cluster: &Cluster) {
        if self.first_lapse.is_some() || cluster.serving().expiries == 0 {
            return;
        }
        let is_running = |index: u16| {
            let node = cluster.nodes().get(usize::from(index));
            node.is_some_and(|node| node.id().is_some() && !node.is_paused())
        };
        let lapsed = cluster.serving().unserved().find(|(_, unserved)| {
            unserved
                .last_server
                .is_some_and(|server| !server.is_planned && is_running(server.node))
        });
        self.first_lapse = Some(match lapsed {
            Some((group, unserved)) => Moment::at(cluster, Some(group), unserved.since),
            None => Moment::at(cluster, None, cluster.now()),
        });
    }
}
