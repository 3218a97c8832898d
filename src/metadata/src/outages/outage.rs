//! [`Outage`] and [`OutageRecord`]: one incident, with its cause, its partitions and its timeline.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use leasehold_format::model::group_set::GroupSet;
use leasehold_format::model::ids::NodeName;
use leasehold_format::model::time::{ClusterTime, as_millis};
use serde::{Deserialize, Serialize};

/// A planned move of leases is an outage only if it takes longer than this.
pub const MAX_PLANNED_MOVE: Duration = Duration::from_secs(1);

/// A time during which partitions that had been served were not served. An outage has one cause.
/// Times are cluster time in milliseconds since the Unix epoch.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema), schemars(inline))]
pub struct Outage {
    /// Outages are numbered from 1, in the order of their detection.
    pub number: u64,
    /// When the first partition stopped being served.
    #[serde(rename = "from_ms", with = "as_millis")]
    #[cfg_attr(feature = "schemars", schemars(with = "u64"))]
    pub from: ClusterTime,
    /// When the last partition was served again, or was dropped. Null while the outage lasts.
    #[serde(rename = "to_ms", default, with = "as_millis")]
    #[cfg_attr(feature = "schemars", schemars(with = "Option<u64>", !default))]
    pub to: Option<ClusterTime>,
    /// Number of partitions that were not served for some time.
    pub partitions: u64,
    /// Number of partitions that are still not served. It is 0 after the outage has ended.
    #[serde(default)]
    pub unserved: u64,
    /// The nodes that held the leases of the affected partitions.
    pub nodes: Vec<NodeName>,
    /// The cause.
    pub cause: OutageCause,
    /// Whether the outage may have lasted longer than is known.
    pub at_least: bool,
    /// Whether a simulation has measured the times and the partitions. Otherwise they are the
    /// estimate of a driver, or of an import.
    #[serde(default)]
    pub is_measured: bool,
}

impl Outage {
    /// Its duration; until `now` if it still lasts.
    pub fn duration(&self, now: ClusterTime) -> Duration {
        self.to.unwrap_or(now) - self.from
    }
}

impl OutageCause {
    /// Whether the leases have ended on purpose.
    pub(crate) fn is_planned(self) -> bool {
        matches!(self, Self::LeaseMoved | Self::NodeStopped)
    }
}

macro_rules! causes {
    ($($(#[doc = $doc:literal])+ $variant:ident $name:literal,)*) => {
        /// Why partitions were not served. If one problem began an outage and a second problem made
        /// it last long, the second problem counts as the cause.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
        #[serde(rename_all = "kebab-case")]
        #[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
        pub enum OutageCause {
            $($(#[doc = $doc])+ $variant,)*
        }

        impl OutageCause {
            /// Name in reports.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }

            /// What it means, in one or two sentences.
            pub fn description(self) -> &'static str {
                match self { $(Self::$variant => concat!($($doc),+).trim_start(),)* }
            }
        }
    };
}

causes! {
    /// A leaseholder left the cluster: it crashed, was paused or was cut off.
    NodeLost "node-lost",
    /// The process of a leaseholder started again. The leases of its previous process had to
    /// expire.
    NodeRestarted "node-restarted",
    /// A leaseholder was shut down. Its leases moved to other nodes when they had expired.
    NodeStopped "node-stopped",
    /// The process of a leaseholder did not run for some time. It kept its leases.
    NodePaused "node-paused",
    /// A leaseholder was up, but renewals did not reach it in time, or its reports did not reach
    /// the driver.
    NodeStalled "node-stalled",
    /// The service next to a leaseholder failed its health checks. Its leases moved when they had
    /// expired.
    ServiceDown "service-down",
    /// The clock of a leaseholder differed from that of the driver by more than the maximum skew.
    WrongClock "wrong-clock",
    /// The store answered the renewal too late.
    StoreSlow "store-slow",
    /// The store refused the renewal, or did not answer for a whole lease interval.
    StoreUnavailable "store-unavailable",
    /// The store lost leases that it had acknowledged: it was restored from a backup, or keys were
    /// deleted.
    StoreLostWrites "store-lost-writes",
    /// No driver renewed the leases: none was active, or the active one was paused.
    NoDriver "no-driver",
    /// A new lease was offered, and its node did not answer.
    OfferUnanswered "offer-unanswered",
    /// No node with a replica was up, so the partitions could not fail over.
    NoReplica "no-replica",
    /// Leases moved as planned, but that took more than a second.
    LeaseMoved "lease-moved",
    /// Leases expired, and nothing that the driver observed shows why.
    Unknown "unknown",
}

impl fmt::Display for OutageCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// What happened in a step of an outage.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[allow(missing_docs)] // The text of a step describes it.
pub enum StepKind {
    ServingStopped,
    LastRenewal,
    LastReport,
    NodeLeft,
    NodeRestarted,
    NodePaused,
    NodeStalled,
    WrongClock,
    StoreWait,
    DriverPaused,
    DriverActive,
    LeaseExpired,
    Unconfirmed,
    SkewOver,
    NoReplica,
    WaitForLostLeases,
    Offered,
    OfferedAgain,
    Accepted,
    FirstServed,
    Served,
}

/// A step in the timeline of an outage.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(
    feature = "schemars",
    derive(schemars::JsonSchema),
    schemars(rename = "Step")
)]
pub struct OutageStep {
    /// Cluster time, milliseconds since the Unix epoch.
    #[serde(rename = "time_ms", with = "as_millis")]
    #[cfg_attr(feature = "schemars", schemars(with = "u64"))]
    pub time: ClusterTime,
    /// What happened.
    pub step: StepKind,
    /// The same in words.
    pub text: String,
    /// The setting that governs the time of this step, with its value if that is known.
    pub setting: Option<String>,
}

/// All that is known of an outage.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct OutageRecord {
    /// Times and cause.
    pub outage: Outage,
    /// The steps, ascending by time. Each kind appears at most once.
    pub timeline: Vec<OutageStep>,
    /// Whether the outage was found in the batches of a dump of Ignite, without the observations
    /// of a driver.
    pub is_imported: bool,
    /// The partitions. They are stored in a format of their own.
    #[serde(skip)]
    pub groups: Arc<GroupSet>,
}

impl OutageRecord {
    /// An outage without a number, times or groups.
    pub fn new(cause: OutageCause) -> Self {
        Self {
            outage: Outage {
                number: 0,
                from: ClusterTime::ZERO,
                to: None,
                partitions: 0,
                unserved: 0,
                nodes: Vec::new(),
                cause,
                at_least: false,
                is_measured: false,
            },
            timeline: Vec::new(),
            is_imported: false,
            groups: Arc::default(),
        }
    }

    /// A paragraph for the user that describes the cause, and says how exact the times are.
    pub fn explanation(&self) -> String {
        use OutageCause::*;
        let cause = self.outage.cause;
        let at_least = self.outage.at_least;
        if self.outage.is_measured {
            let description = match cause {
                Unknown => {
                    "The driver has found no cause. It notices most outages only when a lease has expired, and it \
                     can miss short ones."
                }
                _ => cause.description(),
            };
            return format!(
                "{description} The simulation has measured when the partitions were not served. The other steps are \
                 what the driver has observed."
            );
        }
        let limits = match cause {
            NodeLost | NodeRestarted | OfferUnanswered | NoReplica if self.is_imported => {
                "A dump does not show when the node went down, or whether it crashed or was shut down. It may \
                 have stopped serving long before its leases expired."
            }
            StoreSlow | StoreUnavailable if self.is_imported => {
                "A dump does not show when a write was completed. The write took at least this long, because \
                 further writes of the driver failed in the meantime."
            }
            NoDriver if self.is_imported => {
                "A dump shows only that no batch was written. A metastorage without a leader looks the same."
            }
            _ if self.time_of(StepKind::Unconfirmed).is_some() => {
                "The outage is the time without a confirmed renewal. A holder that crashed stopped serving earlier. \
                 A holder whose reports were lost may have served longer."
            }
            NoDriver if at_least => {
                "The previous driver has not recorded the start of this outage, so it may have begun earlier."
            }
            _ if at_least => "The holder may have stopped serving before its leases expired.",
            NodeLost | NodeRestarted => {
                "The outage counts from the last report of the node. A node that was only cut off served until \
                 its leases expired."
            }
            _ => "",
        };
        let assumption = if self.is_imported {
            "Ignite's nodes stop serving one maximum clock skew before their leases expire. The skew is taken from the \
             cluster's configuration, or is 500 ms if the import has found none."
        } else {
            "The times are the driver's estimate, from its leases and from the reports of its nodes."
        };
        let mut sentences = vec![cause.description(), limits, assumption];
        sentences.retain(|sentence| !sentence.is_empty());
        sentences.join(" ")
    }

    /// Whether the leases have ended on purpose, and their holders have served until then.
    pub(super) fn is_planned(&self) -> bool {
        self.outage.cause.is_planned() && self.time_of(StepKind::LastReport).is_none()
    }

    /// The time of a step, if the timeline has it.
    pub(super) fn time_of(&self, kind: StepKind) -> Option<ClusterTime> {
        let mut steps = self.timeline.iter();
        Some(steps.find(|step| step.step == kind)?.time)
    }

    /// Adds a step, unless the timeline has one of its kind.
    pub fn add_step(&mut self, step: OutageStep) {
        if self.time_of(step.step).is_none() {
            let index = self
                .timeline
                .partition_point(|other| other.time <= step.time);
            self.timeline.insert(index, step);
        }
    }
}

/// How far the recording of outages has got. It is stored in the key `outage/last`, so that the
/// next driver can continue the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct OutageProgress {
    /// The highest number of an outage.
    pub number: u64,
    /// The latest end of an outage.
    pub end: ClusterTime,
    /// Cluster time when an outage was last stored. A simulated cluster continues after it.
    pub time: ClusterTime,
    /// The version of the stored log. Each write of a driver raises it.
    pub version: u64,
}
