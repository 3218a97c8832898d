//! [`Problem`]: the reasons why a cluster does not work, or can stop working.
//!
//! `plan --sweep` lists them for each combination of settings. All its outputs take their marks
//! from that list, so none of them can call a combination safe that another one warns of.

use leasehold_scenario::StoreMajority;
use serde::{Serialize, Serializer};

use crate::plan::experiment::Impacts;
use crate::plan::margin::LapseCause;
use crate::plan::trial::Trial;

/// A problem that a forecast has found. The variants are ordered with the worst first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Problem {
    /// The clocks drift by more than the protocol allows, so two nodes can serve one partition.
    UnsafeDrift,
    /// Ignite reads wrong leaseholders from the present batch.
    Misread,
    /// The chosen format can't store the leases.
    UnfitFormat,
    /// Leases lapse, or may lapse, without any failure.
    Lapse(LapseCause),
    /// The outage after the crash of the busiest node has no end.
    NoRecovery,
    /// A limit of the store or the driver is exceeded within the forecast.
    ExceededLimit,
    /// After the crash of the busiest node, some partitions are not served until it is back.
    NoFailover,
    /// The crash of the busiest node may cost the store its majority.
    UncertainStore,
    /// The driver runs on a node, and no other node can take over.
    NoStandby,
    /// Leases lapse if a renewal is one tick late, which happens regularly in a real cluster.
    LateTick,
    /// Ignite can read wrong leaseholders after some nodes have restarted.
    MisreadAfterRestarts,
}

impl Problem {
    /// The name in JSON and CSV.
    pub const fn name(self) -> &'static str {
        match self {
            Self::UnsafeDrift => "unsafe-drift",
            Self::Misread => "misread",
            Self::UnfitFormat => "unfit-format",
            Self::Lapse(cause) => cause.name(),
            Self::NoRecovery => "no-recovery",
            Self::ExceededLimit => "exceeded-limit",
            Self::NoFailover => "no-failover",
            Self::UncertainStore => "uncertain-store",
            Self::NoStandby => "no-standby",
            Self::LateTick => "late-tick",
            Self::MisreadAfterRestarts => "misread-after-restarts",
        }
    }

    /// Whether the problem keeps settings from being recommended. The other problems come from the
    /// nodes and replicas of the cluster, and should not leave it without advice on its timings.
    pub const fn is_disqualifying(self) -> bool {
        !matches!(
            self,
            Self::NoFailover | Self::UncertainStore | Self::NoStandby | Self::MisreadAfterRestarts
        )
    }

    /// The problems that follow from the settings of a cluster, without a simulation.
    pub fn of_settings(trial: &Trial) -> Vec<Self> {
        let mut problems = Vec::new();
        if trial.has_unsafe_drift {
            problems.push(Self::UnsafeDrift);
        }
        let scenario = &trial.scenario;
        if scenario.world_rules().store_runs_on_nodes && !scenario.can_replace_driver() {
            problems.push(Self::NoStandby);
        }
        match trial.restarts_until_misread() {
            Some(0) => problems.push(Self::Misread),
            Some(_) => problems.push(Self::MisreadAfterRestarts),
            None => {}
        }
        problems
    }

    /// The worst problem of the crash of a node, if it has one.
    pub(super) fn of_crash(impacts: Impacts, store: StoreMajority) -> Option<Self> {
        if impacts.main.lost > 0 {
            Some(Self::NoRecovery)
        } else if impacts
            .without_failover
            .is_some_and(|impact| impact.lost > 0)
        {
            Some(Self::NoFailover)
        } else if store == StoreMajority::Uncertain {
            Some(Self::UncertainStore)
        } else {
            None
        }
    }
}

impl Serialize for Problem {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(self.name())
    }
}
