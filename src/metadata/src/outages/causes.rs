//! [`Diagnosis`]: why some partitions stopped being served, and the steps of the timeline that show
//! it. The detector asks for a diagnosis whenever it finds unserved partitions. The diagnosis only
//! explains an outage, and never decides when it began.

use std::time::Duration;

use leasehold_format::model::ids::Incarnation;
use leasehold_format::model::time::ClusterTime;
use leasehold_text::duration::duration_text;

use crate::catalog::rules::Model;
use crate::outages::evidence::{DriverActivity, Evidence};
use crate::outages::lapses::Lapse;
use crate::outages::outage::{OutageCause, OutageStep, StepKind};

/// A setting that determines when a step in the timeline of an outage happens. The step names it,
/// so that an operator knows what to tune.
#[derive(Clone, Copy, Debug)]
pub(super) enum StepSetting {
    Detection,
    LeaseInterval,
    LongestLease,
    MaxSkew,
    Takeover,
    Tick,
    CatchUp,
    AcceptanceLimit,
}

/// The observation from which a driver concludes that groups are not served.
#[derive(Clone, Copy, Debug)]
pub(super) enum Symptom<'a> {
    /// The stored leases of the groups have ended.
    Lapsed(&'a Lapse),
    /// The holder of the groups reports that its process did not run for some time.
    Paused(&'a Incarnation),
    /// The holder of the groups reports a pause of this length, but less cluster time has passed,
    /// because the driver's machine was frozen.
    PausedDuringFreeze(&'a Incarnation, Duration),
    /// The holder of the groups reports expired leases, although the stored ones are valid.
    MissedRenewal(&'a Incarnation),
    /// The holder of the groups has not confirmed a renewal for a long time.
    Silent(&'a Incarnation),
    /// The nodes had leases for the groups that the store does not have.
    LostWrites,
    /// The previous driver has left the groups without an accepted lease. `has_offers` says whether
    /// it had stored offers for some of them.
    Inherited { has_offers: bool },
}

/// The reason why some groups stopped being served, and the observations that show it.
#[derive(Clone, Debug)]
pub(super) struct Diagnosis {
    pub cause: OutageCause,
    /// The node that held the leases, if it is known.
    pub holder: Option<Incarnation>,
    /// From this time on the groups were certainly not served.
    pub lapsed_at: ClusterTime,
    /// Whether the service may have stopped earlier than the driver can tell, so that the outage's
    /// duration is only a lower bound.
    pub at_least: bool,
    pub steps: Vec<OutageStep>,
}

impl Evidence {
    /// Explains why groups have not been served since `from`.
    pub(super) fn diagnose(
        &self,
        symptom: Symptom<'_>,
        from: ClusterTime,
        now: ClusterTime,
    ) -> Diagnosis {
        let mut steps = Vec::new();
        let mut add_step =
            |kind, text: &str, setting| steps.push(self.step(from, kind, text, setting));
        let interval = Some(StepSetting::LeaseInterval);
        let stall_cause = |holder: &Incarnation| {
            if self.node(holder.id).wrong_clock_at >= Some(from) {
                OutageCause::WrongClock
            } else {
                OutageCause::NodeStalled
            }
        };
        let (cause, holder) = match symptom {
            Symptom::Lapsed(lapse) => return self.diagnose_lapse(lapse, from, now),
            Symptom::Paused(holder) => {
                let text = format!("{} stopped running", holder.name);
                add_step(StepKind::NodePaused, &text, None);
                (OutageCause::NodePaused, Some(holder))
            }
            Symptom::PausedDuringFreeze(holder, duration) => {
                let text = format!(
                    "{} stopped running for {}, and the driver was frozen",
                    holder.name,
                    duration_text(duration)
                );
                add_step(StepKind::NodePaused, &text, None);
                (OutageCause::NodePaused, Some(holder))
            }
            Symptom::MissedRenewal(holder) => {
                let text = format!("leases expired on {}", holder.name);
                add_step(StepKind::LeaseExpired, &text, interval);
                (stall_cause(holder), Some(holder))
            }
            Symptom::Silent(holder) => {
                let text = format!("the last renewal that {} confirmed expired", holder.name);
                add_step(StepKind::Unconfirmed, &text, interval);
                (stall_cause(holder), Some(holder))
            }
            Symptom::LostWrites => {
                let text = "the leases that the nodes had reported ended";
                add_step(StepKind::LeaseExpired, text, None);
                (self.blame_lost_writes(from), None)
            }
            Symptom::Inherited { has_offers } => {
                if has_offers {
                    let text = "the previous driver offered new leases";
                    add_step(StepKind::Offered, text, None);
                }
                steps.push(self.activation_step(now));
                (OutageCause::NoDriver, None)
            }
        };
        Diagnosis {
            cause,
            holder: holder.cloned(),
            lapsed_at: from,
            at_least: matches!(
                symptom,
                Symptom::PausedDuringFreeze(..) | Symptom::Silent(_) | Symptom::Inherited { .. }
            ),
            steps,
        }
    }

    /// Explains why stored leases have ended. If the driver and the store were working when the
    /// renewal was due, the cause is the holder. Otherwise it is lost writes, or whatever has kept
    /// the driver from renewing for the longest time.
    fn diagnose_lapse(&self, lapse: &Lapse, from: ClusterTime, now: ClusterTime) -> Diagnosis {
        let renewed_at = lapse.renewed_at;
        let mut steps = vec![self.step(renewed_at, StepKind::LastRenewal, "last renewal", None)];
        if lapse.expiration <= now || self.is_dump {
            let time = lapse.expiration;
            let setting = Some(StepSetting::LeaseInterval);
            steps.push(self.step(time, StepKind::LeaseExpired, "leases expired", setting));
        }
        let mut cause = if lapse.concerns_holder(self, now) {
            self.blame_holder(lapse, from, &mut steps)
        } else if lapse.follows_lost_writes(self) {
            self.blame_lost_writes(from)
        } else {
            self.blame_driver(lapse.expiration, now, &mut steps)
        };
        let at_least = match cause {
            OutageCause::NodeLost | OutageCause::NodeRestarted => {
                self.node(lapse.holder.id).reported_at.is_none()
            }
            // The node was up, but may have stopped serving long before the stored leases expired.
            OutageCause::ServiceDown
            | OutageCause::WrongClock
            | OutageCause::NodeStalled
            | OutageCause::Unknown => true,
            _ => self.is_dump && !cause.is_planned(),
        };
        if let Some(time) = self.activated_at.filter(|time| *time > renewed_at) {
            if cause.is_planned() && time > lapse.at {
                cause = OutageCause::NoDriver;
            }
            steps.push(self.activation_step(time));
        }
        Diagnosis {
            cause,
            holder: Some(lapse.holder.clone()),
            lapsed_at: lapse.at,
            at_least,
            steps,
        }
    }

    /// Chooses the cause for an outage that began at `from`, and looks as if the store had lost
    /// writes. Unless the store itself has shown that loss, the cause is unknown, because an
    /// operator would otherwise look for a restore that may never have happened.
    fn blame_lost_writes(&self, from: ClusterTime) -> OutageCause {
        if self.loss_proven_at >= Some(from - self.timings.lease_interval) {
            OutageCause::StoreLostWrites
        } else {
            OutageCause::Unknown
        }
    }

    /// Decides whether the store or the lack of a working driver is the reason why leases with this
    /// expiration were not renewed. Adds the evidence to `steps`.
    fn blame_driver(
        &self,
        expiration: ClusterTime,
        now: ClusterTime,
        steps: &mut Vec<OutageStep>,
    ) -> OutageCause {
        let due = self.due_at(expiration);
        for (state, from, _) in self.states(due, now) {
            if state == DriverActivity::Paused {
                let text = "the driver stopped working";
                steps.push(self.step(from, StepKind::DriverPaused, text, None));
            } else if state.is_due_to_store() {
                let text = "the driver began to wait for the store";
                steps.push(self.step(from, StepKind::StoreWait, text, None));
            }
        }
        let for_store = self.time_since_due(expiration, now, DriverActivity::is_due_to_store);
        let without_driver = self.time_since_due(expiration, now, |state| {
            matches!(state, DriverActivity::Inactive | DriverActivity::Paused)
        });
        // A standby waits for the takeover time before it sends the store a request. So if the
        // store fails, up to that much time without a driver is counted against the store too.
        if for_store + self.timings.takeover.min(for_store) < without_driver {
            OutageCause::NoDriver
        } else if self.is_store_unavailable(due, now) {
            OutageCause::StoreUnavailable
        } else {
            OutageCause::StoreSlow
        }
    }

    fn blame_holder(
        &self,
        lapse: &Lapse,
        from: ClusterTime,
        steps: &mut Vec<OutageStep>,
    ) -> OutageCause {
        let node = self.node(lapse.holder.id);
        let name = &lapse.holder.name;
        let recent = |time: Option<ClusterTime>| time.filter(|time| *time >= lapse.renewed_at);
        let left_at = node.absence(lapse.renewed_at);
        let mut add_step = |time, kind, text: String, setting| {
            steps.push(self.step(time, kind, text, setting));
        };
        if node.service_failure(lapse.renewed_at).is_some() {
            let text = format!("the service of {name} was down");
            add_step(from, StepKind::NodeStalled, text, None);
            return OutageCause::ServiceDown;
        }
        let has_stopped_early = from < lapse.at;
        if let Some(time) = node.reported_at.filter(|_| has_stopped_early) {
            let text = format!("last report of {name}");
            add_step(time, StepKind::LastReport, text, None);
        }
        if let Some(time) = left_at.filter(|_| node.is_leaving) {
            let text = format!("{name} announced its end");
            add_step(time, StepKind::NodeLeft, text, None);
            OutageCause::NodeStopped
        } else if lapse.is_moved && left_at.is_none() && (node.is_up || self.is_dump) {
            if has_stopped_early {
                OutageCause::NodeLost
            } else {
                OutageCause::LeaseMoved
            }
        } else if let Some(time) = left_at.and(node.replaced_at) {
            // A running process takes a new id only if the driver's clock is behind its own, for
            // example after the driver was frozen.
            if node.is_replaced_in_process {
                let text = format!("{name} gave up its leases, because cluster time went back");
                add_step(time, StepKind::WrongClock, text, Some(StepSetting::MaxSkew));
                return OutageCause::WrongClock;
            }
            let text = format!("{name} joined with a new id");
            add_step(time, StepKind::NodeRestarted, text, None);
            OutageCause::NodeRestarted
        } else if let Some(time) = left_at {
            let text = format!("{name} left the cluster");
            add_step(time, StepKind::NodeLeft, text, Some(StepSetting::Detection));
            OutageCause::NodeLost
        } else if !node.is_up {
            let due = self.due_at(lapse.expiration);
            let text = format!("leases of {name} not renewed: it had left");
            add_step(due, StepKind::NodeLeft, text, Some(StepSetting::Detection));
            OutageCause::NodeLost
        } else if let Some(time) = recent(node.wrong_clock_at) {
            let text = format!("the clock of {name} was wrong");
            add_step(time, StepKind::WrongClock, text, Some(StepSetting::MaxSkew));
            OutageCause::WrongClock
        } else if let Some(time) = recent(node.stalled_at) {
            let text = format!("{name} counted as stalled");
            add_step(time, StepKind::NodeStalled, text, None);
            OutageCause::NodeStalled
        } else {
            OutageCause::Unknown
        }
    }

    pub(super) fn activation_step(&self, time: ClusterTime) -> OutageStep {
        let text = "a driver became active";
        let setting = Some(StepSetting::Takeover);
        self.step(time, StepKind::DriverActive, text, setting)
    }

    pub(super) fn step(
        &self,
        time: ClusterTime,
        step: StepKind,
        text: impl Into<String>,
        setting: Option<StepSetting>,
    ) -> OutageStep {
        OutageStep {
            time,
            step,
            text: text.into(),
            setting: setting.and_then(|setting| self.describe(setting)),
        }
    }

    /// The name and the value of a setting, as a timeline shows them. For a dump of Ignite, it is
    /// only the name that the setting has in Ignite.
    fn describe(&self, setting: StepSetting) -> Option<String> {
        let timings = &self.timings;
        let ignite = Model::Ignite3.configuration_keys();
        let (name, value, ignite) = match setting {
            StepSetting::Detection => ("detection", self.detection, ignite.detection),
            StepSetting::LeaseInterval => {
                let value = Some(timings.lease_interval);
                ("lease-interval", value, ignite.rest_of_lease)
            }
            StepSetting::LongestLease => ("longest-lease", None, &[][..]),
            StepSetting::MaxSkew => ("max-skew", Some(timings.max_skew), ignite.skew),
            StepSetting::Takeover => ("takeover", Some(timings.takeover), &[][..]),
            StepSetting::Tick => ("tick", Some(timings.tick), ignite.negotiation),
            StepSetting::CatchUp => ("catch-up", None, &[][..]),
            StepSetting::AcceptanceLimit => {
                let value = Some(timings.acceptance_limit);
                ("acceptance-limit", value, ignite.lost_offer)
            }
        };
        match value {
            _ if self.is_dump => ignite.first().map(|name| (*name).to_owned()),
            Some(value) => Some(format!("{name} = {}", duration_text(value))),
            None => Some(name.to_owned()),
        }
    }
}
