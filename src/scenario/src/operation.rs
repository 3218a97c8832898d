//! The operations of a scenario. An [`Operation`] says what happens (its [`Action`]), when, and to
//! which processes. It is a fault, or a change that an operator could make.
//!
//! Operations come from the `[[operation]]` tables of a file, from `--do`, or from a [`Swarm`].
//! This file defines and validates them, and the crate `sim` runs them.

use std::fmt;
use std::time::Duration;

use leasehold_exchange::message::{NAME_RULES, is_name};
use leasehold_exchange::packet::{SUPPORTED_VERSIONS, Version};
use leasehold_format::model::time::SignedDuration;
use leasehold_metadata::catalog::command::NodeCommand;
use leasehold_metadata::catalog::duration::{optional_text, text};
use leasehold_metadata::settings;
use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantArray};

use crate::error::ScenarioError;
use crate::parameter::{Argument, Parameter};
use crate::process::{Process, ProcessNames, ProcessSelector};
use crate::sections;
use crate::sections::{check_range, check_time};

/// Minimum period of an operation.
const MIN_PERIOD: Duration = Duration::from_millis(10);

/// Maximum number of tables, groups or restarts of an operation.
const MAX_COUNT: u32 = 100_000;

/// Maximum delay that an operation adds.
const MAX_DELAY: Duration = Duration::from_secs(60);

/// Maximum step of a clock.
const MAX_STEP: Duration = Duration::from_secs(3_600);

/// Maximum drift of a clock, parts per million.
const MAX_PPM: i64 = 100_000;

/// An operation: a fault, or a change that an operator could make. Each [`Action`] takes some of
/// the settings.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Operation {
    /// Cluster time since the start.
    #[serde(with = "text")]
    pub at: Duration,
    /// Period of a repeated operation.
    #[serde(default, with = "optional_text")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub every: Option<Duration>,
    /// If this is set, the operation does not run at `at`, but at the first such event from then
    /// on.
    #[serde(default, deserialize_with = "sections::in_any_case")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on: Option<Trigger>,
    /// The delay between the event `on` and the operation.
    #[serde(default, with = "optional_text")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<Duration>,
    /// What happens.
    #[serde(rename = "do", deserialize_with = "sections::in_any_case")]
    pub action: Action,
    /// Name of the node. By default each node in turn.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The affected processes. For actions on one driver the default is the active one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    /// Senders on the affected links. By default all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// Receivers on the affected links. By default all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    /// How long the fault lasts.
    #[serde(rename = "for", default, with = "optional_text")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub duration: Option<Duration>,
    /// Downtime of a process.
    #[serde(default, with = "optional_text")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub down: Option<Duration>,
    /// Added delay.
    #[serde(default, with = "optional_text")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delay: Option<Duration>,
    /// Number of tables, groups, restarts or requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count: Option<u32>,
    /// Percentage of messages or requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub percent: Option<u32>,
    /// Step of a clock. Negative: backwards.
    #[serde(default, with = "sections::signed_millis")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub step: Option<SignedDuration>,
    /// Drift of a clock, parts per million. Negative: slow.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ppm: Option<i64>,
    /// Point at which a driver crashes.
    #[serde(default, deserialize_with = "sections::in_any_case")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub point: Option<CrashPoint>,
    /// For `upgrade`: the newest version of the exchange that the restarted processes support.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<Version>,
    /// Age of a backup.
    #[serde(default, with = "optional_text")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub age: Option<Duration>,
    /// Prefix of keys of the store.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    /// Number of partitions of each new table. By default it has as many as the first tables.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partitions: Option<u32>,
    /// The lowest id of the tables to drop. By default the oldest tables are dropped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub table: Option<i32>,
}

impl Operation {
    /// An operation with default settings.
    pub const fn new(at: Duration, action: Action) -> Self {
        Self {
            at,
            every: None,
            on: None,
            after: None,
            action,
            node: None,
            target: None,
            from: None,
            to: None,
            duration: None,
            down: None,
            delay: None,
            count: None,
            percent: None,
            step: None,
            ppm: None,
            point: None,
            version: None,
            age: None,
            prefix: None,
            partitions: None,
            table: None,
        }
    }

    /// How long the fault lasts. The default is 5 s.
    pub fn duration(&self) -> Duration {
        self.duration.unwrap_or(Duration::from_secs(5))
    }

    /// Downtime of a process. The default is 10 s, or 1 s for each of several restarts.
    pub fn down(&self) -> Duration {
        let has_several = matches!(self.action, Action::RestartStorm | Action::Upgrade);
        let default = if has_several { 1 } else { 10 };
        self.down.unwrap_or(Duration::from_secs(default))
    }

    /// The drift of a clock, in parts per million. The default is 500.
    pub fn ppm(&self) -> i64 {
        self.ppm.unwrap_or(500)
    }

    /// Age of a backup. The default is 1 minute.
    pub fn age(&self) -> Duration {
        self.age.unwrap_or(Duration::from_secs(60))
    }

    /// The prefix of the keys to delete or damage. The default is `lease/`, which covers all keys
    /// of the leases.
    pub fn prefix(&self) -> &str {
        self.prefix.as_deref().unwrap_or("lease/")
    }

    /// Added delay. The default is 200 ms.
    pub fn delay(&self) -> Duration {
        self.delay.unwrap_or(Duration::from_millis(200))
    }

    /// Number of tables, groups, restarts or requests. The default is 1, or 10 for a restart storm.
    pub fn count(&self) -> u32 {
        let is_storm = self.action == Action::RestartStorm;
        self.count.unwrap_or(if is_storm { 10 } else { 1 })
    }

    /// Percentage of messages or requests. The default is 20; for timings it is 200.
    pub fn percent(&self) -> u32 {
        let is_scale = self.action == Action::ScaleTimings;
        self.percent.unwrap_or(if is_scale { 200 } else { 20 })
    }

    /// Whether it steps a clock by more than `bound`, which is the largest error that a simulated
    /// clock may have.
    pub fn steps_clock_beyond(&self, bound: Duration) -> bool {
        self.action == Action::StepClock
            && self.step.is_some_and(|step| step.unsigned_abs() > bound)
    }

    /// Checks that the settings are valid, that the action takes them, and that it can act on the
    /// processes.
    pub fn validate(&self, names: &ProcessNames) -> Result<(), ScenarioError> {
        let invalid = |reason: String| Err(ScenarioError::Invalid(format!("operation: {reason}")));
        let action = self.action;
        if let Some((name, _)) = self
            .arguments()
            .find(|(parameter, _)| !action.takes(*parameter))
        {
            let accepted = action.describe_settings();
            return invalid(format!("`{action}` has no `{name}`: it takes {accepted}"));
        }
        for (parameter, argument) in self.arguments() {
            if argument.is_zero() && !parameter.may_be_zero() {
                return invalid(format!(
                    "`{self}` has no effect: `{parameter}` must not be 0"
                ));
            }
        }
        if self.every.is_some_and(|every| every < MIN_PERIOD) {
            let min = humantime::format_duration(MIN_PERIOD);
            return invalid(format!("`every` must be at least {min}"));
        }
        if self.after.is_some() && self.on.is_none() {
            return invalid(
                "`after` is the time after an event: add `on`, or write `at`".to_owned(),
            );
        }
        if self.delay() > MAX_DELAY {
            let max = humantime::format_duration(MAX_DELAY);
            return invalid(format!("`delay` is at most {max}"));
        }
        if !self.prefix().starts_with("lease/")
            && !["cluster/", "outage/", "sizes/"].contains(&self.prefix())
        {
            return invalid(
                "`prefix` must be cluster/, outage/ or sizes/, or begin with lease/".to_owned(),
            );
        }
        self.validate_ranges()
            .or_else(|error| invalid(error.to_string()))?;
        self.validate_processes(names).or_else(invalid)
    }

    fn validate_ranges(&self) -> Result<(), ScenarioError> {
        check_range("count", self.count(), 1..=MAX_COUNT)?;
        check_range("table", self.table.unwrap_or(1), 1..=i32::MAX)?;
        // `scale-timings` can't go below 100 %, because shorter timings might be too tight for the
        // clock skew and the delays of the scenario.
        let percentages = match self.action {
            Action::ScaleTimings => 100..=10_000,
            _ => 1..=100,
        };
        check_range("percent", self.percent(), percentages)?;
        check_range(
            "version",
            self.version.unwrap_or(0),
            0..=SUPPORTED_VERSIONS.max,
        )?;
        let step = self.step.unwrap_or_default().unsigned_abs();
        check_time("step", step, Duration::ZERO..=MAX_STEP)?;
        check_range("ppm", self.ppm.unwrap_or(0), -MAX_PPM..=MAX_PPM)
    }

    fn validate_processes(&self, names: &ProcessNames) -> Result<(), String> {
        match (&self.node, self.action) {
            (Some(name), Action::AddNode) if !is_name(name) => return Err(NAME_RULES.to_owned()),
            (Some(_), Action::AddNode) => {}
            (Some(name), _) => {
                names.node(name).map_err(|error| error.to_string())?;
            }
            (None, action) if action.node_command().is_some() => {
                return Err(format!(
                    "`{action}` needs the name of a node: write `{action} node2`"
                ));
            }
            (None, _) => {}
        }
        let select = |name: &Option<String>| {
            names
                .select(name.as_deref().unwrap_or("all"))
                .map_err(|error| error.to_string())
        };
        let from = select(&self.from)?.kind();
        let to = select(&self.to)?.kind();
        let needed = match select(&self.target)? {
            ProcessSelector::One(Process::Driver(_)) => return Ok(()),
            _ if (self.action.targets_driver() || self.action.is_command())
                && self.target.is_some() =>
            {
                "one driver: write driver1, or no target for the active one"
            }
            ProcessSelector::One(Process::Store) => "nodes or drivers as its target",
            _ if from == to && from != ProcessSelector::All => {
                "a link with messages: processes of the same kind exchange none. Write `to all`"
            }
            _ => return Ok(()),
        };
        Err(format!("`{self}` needs {needed}"))
    }

    /// Checks that the operation does not need a simulated store.
    pub fn validate_for_real_store(&self) -> Result<(), ScenarioError> {
        match self.action {
            action if action.needs_simulated_store() => Err(ScenarioError::Invalid(format!(
                "`{action}` needs a simulated store: use `leasehold check`"
            ))),
            _ => Ok(()),
        }
    }

    /// The parameters that are given, with their values.
    fn arguments(&self) -> impl Iterator<Item = (Parameter, Argument<'_>)> {
        Parameter::VARIANTS
            .iter()
            .filter_map(|&parameter| Some((parameter, self.argument(parameter)?)))
    }

    fn argument(&self, parameter: Parameter) -> Option<Argument<'_>> {
        match parameter {
            Parameter::Node => self.node.as_deref().map(Argument::Text),
            Parameter::Target => self.target.as_deref().map(Argument::Text),
            Parameter::From => self.from.as_deref().map(Argument::Text),
            Parameter::To => self.to.as_deref().map(Argument::Text),
            Parameter::For => self.duration.map(Argument::Time),
            Parameter::Down => self.down.map(Argument::Time),
            Parameter::Delay => self.delay.map(Argument::Time),
            Parameter::Count => self.count.map(Argument::number),
            Parameter::Percent => self.percent.map(Argument::number),
            Parameter::Step => self.step.map(Argument::SignedTime),
            Parameter::Ppm => self.ppm.map(Argument::Number),
            Parameter::Point => self.point.map(|point| Argument::Text(point.into())),
            Parameter::Version => self.version.map(Argument::number),
            Parameter::Age => self.age.map(Argument::Time),
            Parameter::Prefix => self.prefix.as_deref().map(Argument::Text),
            Parameter::Partitions => self.partitions.map(Argument::number),
            Parameter::Table => self.table.map(Argument::number),
        }
    }
}

/// Action and settings, for example `drop from store to drivers for 10s percent 50`.
impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.action.name())?;
        for (parameter, argument) in self.arguments() {
            match parameter {
                Parameter::Node => write!(f, " {argument}")?,
                _ => write!(f, " {parameter} {argument}")?,
            }
        }
        Ok(())
    }
}

/// An event of the protocol that an operation can wait for.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Trigger {
    /// The store commits or refuses a takeover.
    Takeover,
    /// A driver becomes active.
    Active,
    /// A batch arrives at the store.
    Write,
    /// A batch with granted leases is acknowledged.
    Grant,
    /// A batch with new accepted leases is acknowledged.
    Publish,
    /// A batch with denied leases is acknowledged.
    Denial,
    /// In a handover, the successor reports that it is ready to take the lease.
    Ready,
    /// In a handover, the holder reports that it has stopped using its expired lease.
    Done,
}

impl Trigger {
    /// All events.
    #[doc(hidden)]
    pub const ALL: [Self; 8] = [
        Self::Takeover,
        Self::Active,
        Self::Write,
        Self::Grant,
        Self::Publish,
        Self::Denial,
        Self::Ready,
        Self::Done,
    ];
}

/// Point at which a driver crashes.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize, IntoStaticStr, VariantArray,
)]
#[strum(serialize_all = "kebab-case")]
#[serde(rename_all = "kebab-case")]
pub enum CrashPoint {
    /// At once.
    #[default]
    Now,
    /// After it has taken the epoch, before it reads the stored leases.
    AfterTakeover,
    /// After it has read the stored leases, before it acts on them.
    AfterRead,
    /// Before it sends a batch write.
    BeforeWrite,
    /// After it has sent a batch write.
    AfterWrite,
    /// After a batch write was acknowledged, before it sends a message.
    AfterAck,
}

macro_rules! actions {
    ($($(#[$doc:meta])* $variant:ident $name:literal [$($parameter:ident),*] ,)*) => {
        /// What an operation does. Random draws depend on the order.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
        #[serde(rename_all = "kebab-case")]
        pub enum Action {
            $($(#[$doc])* $variant,)*
        }

        impl Action {
            /// All actions.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// Name in scenarios and reports.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }

            /// The parameters that the action takes. Random draws depend on the order.
            pub const fn parameters(self) -> &'static [Parameter] {
                match self { $(Self::$variant => &[$(Parameter::$parameter),*],)* }
            }
        }
    };
}

actions! {
    /// A node crashes, and comes back under a new id.
    RestartNode "restart-node" [Node, Down],
    /// A node crashes, and stays down.
    CrashNode "crash-node" [Node],
    /// A node that is down comes back under a new id.
    StartNode "start-node" [Node],
    /// All nodes are stopped and started again, one after the other.
    RollingRestart "rolling-restart" [Down],
    /// A node restarts `count` times in a row.
    RestartStorm "restart-storm" [Node, Down, Count],
    /// A node is paused, as in a long garbage collection.
    PauseNode "pause-node" [Node, For],
    /// All messages from and to a node are delayed.
    SlowNode "slow-node" [Node, For, Delay],
    /// A node leaves the topology, and joins it again under the same id.
    LeaveNode "leave-node" [Node, For],
    /// Messages are lost and streams wait, in one direction.
    Cut "cut" [From, To, For],
    /// Messages are lost and streams wait, in both directions.
    Partition "partition" [From, To, For],
    /// Some messages are lost.
    Drop "drop" [From, To, For, Percent],
    /// Some messages arrive twice.
    Duplicate "duplicate" [From, To, For, Percent],
    /// Messages arrive in another order: each has an extra delay of up to `delay`.
    Reorder "reorder" [From, To, For, Delay],
    /// Messages and streams are delayed.
    SlowLink "slow-link" [From, To, For, Delay],
    /// Messages are held back, and arrive together at the end.
    Clog "clog" [From, To, For],
    /// Clocks step, within the bound on clocks.
    StepClock "step-clock" [Target, Step],
    /// Clocks run fast or slow, within the bound on clocks.
    DriftClock "drift-clock" [Target, Ppm],
    /// The store crashes, loses what it had not synced, and comes back.
    CrashStore "crash-store" [Down],
    /// The store needs more time for each request.
    SlowStore "slow-store" [For, Delay],
    /// The store process is paused.
    StallStore "stall-store" [For],
    /// The store has no space left, and rejects writes.
    FillStore "fill-store" [For],
    /// Another writer stores the leases again: unchanged or with one denied, in full or as a delta.
    ConcurrentWrite "concurrent-write" [],
    /// The outcome of the next `count` writes of each kind is lost.
    DropAck "drop-ack" [Count],
    /// Watchers receive revisions late.
    LagWatch "lag-watch" [Target, For, Delay],
    /// Watchers receive nothing, and resume at the end.
    CutWatch "cut-watch" [Target, For],
    /// The store's history is compacted.
    CompactHistory "compact-history" [],
    /// The next `count` reads from the store have a flipped bit or are truncated.
    CorruptReads "corrupt-reads" [Count],
    /// A driver crashes at a point of its work, and comes back without its state.
    CrashDriver "crash-driver" [Target, Point, Down],
    /// The active driver crashes, and comes back without its state.
    RestartDriver "restart-driver" [Down],
    /// Drivers and nodes restart, one after the other, with a release that has another exchange
    /// version.
    Upgrade "upgrade" [Target, Version, Down],
    /// A driver is paused.
    PauseDriver "pause-driver" [Target, For],
    /// Tables are created.
    CreateTables "create-tables" [Count, Partitions, Target],
    /// The oldest tables are dropped.
    DropTables "drop-tables" [Count, Table, Target],
    /// The replicas of `count` groups move to other nodes. The move takes `for`.
    MoveAssignments "move-assignments" [Count, For],
    /// A node gives up `count` of the groups that it serves.
    Resign "resign" [Node, Count],
    /// Some packets between drivers and nodes arrive corrupted.
    CorruptPackets "corrupt-packets" [From, To, For, Percent],
    /// A node announces its stop, hands its leases over when they expire, stops, and comes back.
    StopNode "stop-node" [Node, Down],
    /// `count` groups of a node get a percentage of all client requests.
    Hotspot "hotspot" [Node, Count, Percent, For],
    /// The batch writes of a driver don't reach the store; its heartbeats do.
    BlockBatches "block-batches" [Target, For],
    /// The store stops, and comes back with a backup that is `age` old.
    RestoreStore "restore-store" [Age, Down],
    /// The keys with a prefix are deleted from the store.
    DeleteKeys "delete-keys" [Prefix],
    /// The leases of a node move to other nodes, and it gets no new ones.
    DrainNode "drain-node" [Node, Target],
    /// A node that is draining gets leases again.
    ResumeNode "resume-node" [Node, Target],
    /// A new node starts, and gets replicas.
    AddNode "add-node" [Node, Target],
    /// The replicas and leases of a node move to other nodes. Then it stops for good.
    RemoveNode "remove-node" [Node, Target],
    /// A node begins a request to each group that it serves, which takes `for`.
    LongRequests "long-requests" [Node, For],
    /// The virtual machine of a node is paused: its monotonic clock stands still, its wall clock
    /// does not.
    FreezeNode "freeze-node" [Node, For],
    /// The wall clocks of machines are wrong by `step`, whatever the bound on clocks. A driver
    /// reads it when it starts.
    WrongClock "wrong-clock" [Target, Step, For],
    /// The timings of the running cluster change to a percentage of those at its start.
    ScaleTimings "scale-timings" [Percent],
    /// The value of one key with a prefix gets a flipped bit, or is truncated.
    DamageKey "damage-key" [Prefix],
    /// The service next to a node fails its health checks.
    FailService "fail-service" [Node, For],
    /// The previous process of a node has only hung, and connects again. Without an earlier restart
    /// nothing happens.
    ZombieNode "zombie-node" [Node],
    /// A driver runs on the store of another cluster, or of an earlier generation.
    WrongStore "wrong-store" [Target, For],
    /// The store is lost and all drivers stop. They come back with a new generation of the cluster
    /// as it was at the start.
    RecreateCluster "recreate-cluster" [Down],
    /// A sidecar asks a node for the token of each group that it serves. These requests end by
    /// themselves, at their deadlines.
    TimedRequests "timed-requests" [Node],
    /// The virtual machine of a driver is paused: its monotonic clock stands still, its wall clock
    /// does not.
    FreezeDriver "freeze-driver" [Target, For],
}

impl Action {
    /// Whether the action takes this parameter.
    pub fn takes(self, parameter: Parameter) -> bool {
        self.parameters().contains(&parameter)
    }

    /// Lists the settings that the action takes, for an error.
    pub(crate) fn describe_settings(self) -> String {
        let names: Vec<_> = self
            .parameters()
            .iter()
            .map(|parameter| parameter.name())
            .collect();
        if names.is_empty() {
            "only `at` and `every`".to_owned()
        } else {
            format!("`at`, `every`, `{}`", names.join("`, `"))
        }
    }

    /// Whether the action needs a simulated store.
    pub const fn needs_simulated_store(self) -> bool {
        matches!(
            self,
            Self::CrashStore
                | Self::ConcurrentWrite
                | Self::CompactHistory
                | Self::CorruptReads
                | Self::RestoreStore
                | Self::DeleteKeys
                | Self::DamageKey
                | Self::RecreateCluster
        )
    }

    /// Whether the action needs a store that can go back to an earlier revision.
    pub const fn needs_store_in_memory(self) -> bool {
        matches!(self, Self::CrashStore | Self::RestoreStore)
    }

    /// Whether the action affects one driver.
    pub const fn targets_driver(self) -> bool {
        matches!(
            self,
            Self::CrashDriver
                | Self::RestartDriver
                | Self::PauseDriver
                | Self::FreezeDriver
                | Self::BlockBatches
                | Self::WrongStore
        )
    }

    /// Whether the action is a command to one driver.
    pub(crate) const fn is_command(self) -> bool {
        matches!(self, Self::CreateTables | Self::DropTables) || self.node_command().is_some()
    }

    /// Whether the action is a fault. Otherwise it is a change that an operator could make.
    pub const fn is_fault(self) -> bool {
        !matches!(
            self,
            Self::StartNode
                | Self::StopNode
                | Self::CreateTables
                | Self::DropTables
                | Self::MoveAssignments
                | Self::Upgrade
                | Self::Resign
                | Self::Hotspot
                | Self::ScaleTimings
                | Self::RollingRestart
                | Self::TimedRequests
        ) && self.node_command().is_none()
    }

    /// The change of a node's state that the action makes, if it makes one.
    pub const fn node_command(self) -> Option<NodeCommand> {
        match self {
            Self::DrainNode => Some(NodeCommand::Drain),
            Self::ResumeNode => Some(NodeCommand::Resume),
            Self::AddNode => Some(NodeCommand::Add),
            Self::RemoveNode => Some(NodeCommand::Remove),
            _ => None,
        }
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

settings! {
    /// Faults and settings that each seed draws for itself.
    #[derive(Clone, PartialEq, Debug)]
    pub struct Swarm in "swarm" {
        /// Earliest start of a fault.
        #[serde(with = "text")]
        from: Duration = Duration::from_secs(20) => key("swarm-from", Time, Check);
        /// Latest start of a fault.
        #[serde(with = "text")]
        until: Duration = Duration::from_secs(9 * 60) => key("swarm-until", Time, Check);
        /// Maximum number of faults of one kind.
        max_per_kind: u32 = 4 => key("swarm-max-per-kind", Number, Check).range(1, 1_000);
        /// Whether each seed has one operation only, of any kind.
        single: bool = false => key("swarm-single", Plain, Check);
        /// Kinds that are never drawn.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        without: Vec<Action> = Vec::new() => key("swarm-without", Name, Check);
        /// Kinds that every seed has.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        always: Vec<Action> = Vec::new() => key("swarm-always", Name, Check);
        /// Whether delays, clocks, layout, format and replicas are drawn, too.
        settings: bool = true => key("swarm-settings", Plain, Check);
        /// Names of the settings that keep the scenario's value nevertheless.
        #[serde(skip)]
        fixed: Vec<&'static str> = Vec::new();
    }
}

impl Swarm {
    pub(crate) fn validate(&self, heal: Option<Duration>) -> Result<(), ScenarioError> {
        let invalid = |reason: &str| Err(ScenarioError::Invalid(format!("swarm: {reason}")));
        // The times of faults are drawn in whole milliseconds.
        if self.from.as_millis() >= self.until.as_millis() {
            return invalid("`from` must be before `until`, by at least 1ms");
        }
        if heal.is_some_and(|heal| heal <= self.until) {
            return invalid("`until` must be before the scenario's `heal`");
        }
        let mut always = self.always.iter();
        if let Some(action) = always.find(|action| self.without.contains(action)) {
            return invalid(&format!("`{action}` is in `always` and in `without`"));
        }
        Ok(())
    }
}
