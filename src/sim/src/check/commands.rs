//! Checks that the commands of operators, such as creating a table or draining a node, are applied
//! exactly once and stay in effect (the invariant `commands-kept`).
//!
//! Each command makes a new version of the *cluster record*, the stored value that lists the
//! tables, members and settings. Each stored version must follow from the previous one by exactly
//! one command. The exception is a store that has lost versions: a driver can then write its latest
//! version again, which can be several commands ahead.
//!
//! After a restore, a new command can continue from an old version, so the versions form a tree.
//! The check builds this tree from the order in which the store has had the versions, and works out
//! for itself what each of them must contain.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use leasehold_format::model::ids::{GroupKind, NodeName};
use leasehold_format::model::time::ClusterTime;
use leasehold_metadata::catalog::command::{
    AdminCommand, AdminError, AdminResult, CommandId, NodeCommand, RecordChange,
};
use leasehold_metadata::catalog::members::MemberState;
use leasehold_metadata::catalog::record::{ClusterRecord, RecordVersion};
use leasehold_metadata::catalog::tables::{Objects, Tables};
use leasehold_metadata::records::cluster::read_catalog;
use leasehold_metastorage::store::{Metastorage, StoreError};
use leasehold_scenario::Process;

use crate::check::fault_model::FaultModel;
use crate::check::faults::Health;
use crate::check::violation::{CheckCounts, CheckResult, Invariant, check_failed, if_intact};
use crate::cluster::Cluster;
use crate::cluster::event::Event;

/// How long the checker gives a driver to read a new version of the cluster record, in addition to
/// the budget for recovering from a fault.
const RECORD_READ_TIME: Duration = Duration::from_secs(10);

/// To find out whether a command has been stored, the checker looks only at this many of the latest
/// versions of the cluster record. The limit keeps long runs fast.
const SEARCHED_VERSIONS: usize = 1_000;

#[derive(Debug, Default)]
pub(crate) struct CommandCheck {
    /// The commands that have reached a driver, except those that have certainly failed.
    commands: BTreeMap<CommandId, RecordChange>,
    /// Maps each version of the cluster record that was ever stored to its predecessor, and to the
    /// tables, node states and settings that the version must contain.
    versions: BTreeMap<RecordVersion, (Option<RecordVersion>, ExpectedContents)>,
    /// The version of the cluster record that is in the store. `None` if the cluster record is
    /// missing or damaged.
    stored: Option<RecordVersion>,
    /// For each driver, the cluster record that it was using at the last check.
    known: BTreeMap<usize, DriverRecord>,
    /// The cluster's generation according to the stored cluster record.
    generation: u64,
    /// The last table id that was given out, according to the stored cluster record.
    last_table: i32,
    /// The nodes that the cluster record is allowed to stop listing. These are the nodes that it
    /// last listed as `Forgotten` (down for long, and without leases) or as `Replaced` (down, with
    /// their replicas moved away). A replaced node is included because one write can both forget
    /// it and stop listing it.
    absent: BTreeSet<NodeName>,
    /// The versions of which a driver has warned that it may undo their commands.
    given_up: BTreeSet<RecordVersion>,
    /// The time from which the checker measures how long a driver has had an outdated cluster
    /// record. It is reset whenever all working drivers have the stored version, and whenever a
    /// command arrives.
    agreed_at: ClusterTime,
}

#[derive(Clone, Copy, Debug)]
struct DriverRecord {
    /// Grows with each start of the driver's process.
    incarnation: u64,
    version: RecordVersion,
    last_table: i32,
}

/// What a version of the cluster record must contain, according to the commands that have led to
/// it.
#[derive(Clone, Debug, Default)]
struct ExpectedContents {
    tables: Tables,
    /// For each node, the last command that has changed its state: drain, resume, add or remove.
    nodes: BTreeMap<NodeName, NodeCommand>,
    settings: serde_json::Map<String, serde_json::Value>,
}

impl ExpectedContents {
    fn apply(&mut self, change: &RecordChange) {
        let mut objects: Objects = self.tables.iter().collect();
        match change {
            RecordChange::CreateTables { tables, partitions } => objects.extend(
                (self.tables.last_id + 1..)
                    .take(*tables as usize)
                    .map(|id| ((GroupKind::Table, id), *partitions)),
            ),
            RecordChange::DropTables(ids) => {
                objects.retain(|(kind, id), _| *kind == GroupKind::Zone || !ids.contains(id));
            }
            RecordChange::Node(command, name) => self.nodes.extend([(name.clone(), *command)]),
            RecordChange::Configure(values) => self.settings.extend(values.clone()),
            RecordChange::StartMoves(_) | RecordChange::FinishMoves => {}
        }
        self.tables.set(&objects);
    }

    fn are_in(&self, record: &ClusterRecord) -> bool {
        use MemberState::{Draining, Joining, Member, Removed, Removing};
        let has_state = |(name, command): (&NodeName, &NodeCommand)| {
            matches!(
                (command, record.members.state_when_up(name)),
                (NodeCommand::Drain, Some(Draining))
                    | (
                        NodeCommand::Resume | NodeCommand::Add,
                        Some(Member | Joining)
                    )
                    | (NodeCommand::Remove, Some(Removing | Removed))
            )
        };
        self.tables.iter().eq(record.tables.iter())
            && self.nodes.iter().all(has_state)
            && self
                .settings
                .iter()
                .all(|(name, value)| record.settings.chosen.get(name) == Some(value))
    }
}

impl CommandCheck {
    pub(crate) fn new(cluster: &Cluster) -> Self {
        let version = cluster.catalog().record().version();
        let expected = ExpectedContents {
            tables: cluster.catalog().tables().clone(),
            ..ExpectedContents::default()
        };
        Self {
            last_table: expected.tables.last_id,
            versions: [(version, (None, expected))].into(),
            stored: Some(version),
            generation: cluster.catalog().record().identity.generation,
            ..Self::default()
        }
    }

    /// Lists this version of the cluster record, its predecessor, and so on back to the first
    /// version.
    fn ancestry(&self, version: Option<RecordVersion>) -> impl Iterator<Item = RecordVersion> {
        std::iter::successors(version, |version| self.versions.get(version)?.0)
    }

    /// Whether a command has made this version of the cluster record, or a recent predecessor.
    fn has_command(&self, version: Option<RecordVersion>, id: CommandId) -> bool {
        let mut recent = self.ancestry(version).take(SEARCHED_VERSIONS);
        recent.any(|version| version.command == id)
    }

    /// Whether the cluster record `version` results from the version `other` by one or more
    /// commands.
    fn is_after(&self, version: RecordVersion, other: RecordVersion) -> bool {
        self.ancestry(Some(version))
            .skip(1)
            .find(|ancestor| ancestor.number <= other.number)
            == Some(other)
    }

    pub(crate) fn before_event(
        &mut self,
        cluster: &Cluster,
        event: &Event,
        fault_model: &FaultModel,
    ) -> CheckResult {
        match event {
            Event::Command { id, command, .. } => {
                if let AdminCommand::Change(change) = &**command {
                    self.commands.insert(*id, change.clone());
                    self.agreed_at = cluster.now();
                }
                Ok(())
            }
            Event::SafeTime => self.check_drivers(cluster, fault_model),
            _ => Ok(()),
        }
    }

    /// Checks that no running driver goes back to an earlier version of the cluster record, and
    /// that its highest used table id never decreases. Without faults, each driver must also learn
    /// of the stored version within `RECORD_READ_TIME` plus the budget for a recovery.
    fn check_drivers(&mut self, cluster: &Cluster, fault_model: &FaultModel) -> CheckResult {
        let mut differing = None;
        for (index, driver) in cluster.drivers().iter().enumerate() {
            let Some(running) = &driver.running else {
                continue;
            };
            let record = running.catalog().record();
            let version = record.version();
            let last_table = record.tables.last_id;
            let known = DriverRecord {
                incarnation: driver.incarnation,
                version,
                last_table,
            };
            if let Some(known) = self.known.insert(index, known)
                && known.incarnation == driver.incarnation
            {
                let name = Process::Driver(index);
                if self.is_after(known.version, version) {
                    return failed(
                        format!("{name} had version {} of the record", known.version.number),
                        format!("it went back to version {}", version.number),
                    );
                }
                if last_table < known.last_table {
                    return failed(
                        format!(
                            "{name} knew that table {} had been created",
                            known.last_table
                        ),
                        format!("its next table would get the id {}", last_table + 1),
                    );
                }
            }
            if Some(version) != self.stored
                && fault_model.faults.driver(index).health == Health::Working
            {
                differing = Some((Process::Driver(index), version.number));
            }
        }
        let Some((driver, number)) = differing else {
            self.agreed_at = cluster.now();
            return Ok(());
        };
        if fault_model.quiet_since().is_some_and(|since| {
            cluster.now() - self.agreed_at.max(since)
                > RECORD_READ_TIME + fault_model.budgets.recovery
        }) {
            failed(
                format!("{driver} works, and has version {number} of the record"),
                "the store has had another version, or none, for longer than a recovery takes",
            )
        } else {
            Ok(())
        }
    }

    /// Notes that a driver has warned the operator before it replaces `version`.
    pub(crate) fn on_warning(&mut self, version: RecordVersion) {
        self.given_up.insert(version);
    }

    /// Checks that the cluster record which the store has just committed follows from the previous
    /// one and from the commands.
    pub(crate) fn on_record(
        &mut self,
        store: &dyn Metastorage,
        counts: &CheckCounts,
    ) -> CheckResult {
        counts.count(Invariant::CommandsKept);
        let Some(record) = read(store)? else {
            return failed("a record was stored", "it can't be read");
        };
        let version = record.version();
        let previous_generation = self.generation;
        self.generation = record.identity.generation;
        // A new generation starts from a backup or from a newly created cluster, so its cluster
        // record need not follow from the last stored one. See the scenario
        // `generation-without-leases`.
        if previous_generation < self.generation {
            self.stored = None;
            self.last_table = 0;
        }
        let previous = self.stored.replace(version);
        let replaced = format!(
            "version {} of the record was stored",
            previous.map_or(0, |version| version.number)
        );
        if !self.versions.contains_key(&version) {
            let (Some((_, expected)), Some(change)) = (
                previous.and_then(|previous| self.versions.get(&previous)),
                self.commands.get(&version.command),
            ) else {
                return failed(
                    replaced,
                    "the next version has no command, or a failed command",
                );
            };
            if self.has_command(previous, version.command) {
                return failed(format!("`{change}` was stored"), "it was applied again");
            }
            let mut expected = expected.clone();
            expected.tables.last_id = self.last_table;
            expected.apply(change);
            self.versions.insert(version, (previous, expected));
        } else if let Some(previous) = previous
            && previous != version
            && !self.is_after(version, previous)
            && !self.given_up.contains(&previous)
        {
            // This version of the cluster record was stored before. A driver is allowed to store it
            // again, for example after the store has lost it, but only if it includes all commands
            // of the version that it overwrites, or if it has warned. See the test
            // `running_driver_stores_a_lost_record_again`.
            return failed(replaced, "a record without this command has replaced it");
        }
        self.follow_forgotten_nodes(&record);
        let last_table = std::mem::replace(&mut self.last_table, record.tables.last_id);
        if last_table <= self.last_table
            && self
                .versions
                .get(&version)
                .is_some_and(|(_, expected)| expected.are_in(&record))
        {
            Ok(())
        } else {
            failed(
                replaced,
                "the tables, nodes or settings of the next version don't follow from the commands",
            )
        }
    }

    /// Stops expecting a state for the nodes that the cluster record has rightly stopped listing. A
    /// node is *forgotten* after it has been down for long, and the cluster record drops the
    /// entries of such nodes when there are too many. A drained node that is dropped in this way
    /// must not count as a lost drain command.
    fn follow_forgotten_nodes(&mut self, record: &ClusterRecord) {
        if self.absent.len() >= record.limits.forgotten_nodes
            && let Some((_, expected)) = self.versions.get_mut(&record.version())
        {
            // There are so many forgotten nodes that the cluster record can have dropped their
            // entries. The scenario `copy-of-command-follows-restored-record-1` reaches this.
            expected.nodes.retain(|name, _| {
                record.members.get(name).is_some() || !self.absent.contains(name)
            });
        }
        for (name, state) in record.members.iter() {
            if matches!(state, MemberState::Replaced | MemberState::Forgotten) {
                self.absent.insert(name.clone());
            } else {
                self.absent.remove(name);
            }
        }
    }

    /// Reads the cluster record that is left in the store after a crash or a loss of writes. The
    /// check will compare the next stored version with this one, instead of with a version that the
    /// store has lost.
    pub(crate) fn on_writes_lost(&mut self, store: &dyn Metastorage) -> CheckResult {
        let record = read(store)?;
        self.stored = record.as_ref().map(ClusterRecord::version);
        self.generation = record
            .as_ref()
            .map_or(0, |record| record.identity.generation);
        self.last_table = record.map_or(0, |record| record.tables.last_id);
        Ok(())
    }

    /// Checks that a command which was answered with an error has not changed the stored cluster
    /// record. The error `OutcomeUnknown` is exempt, because it tells the user that the command was
    /// possibly applied.
    pub(crate) fn on_failed(&mut self, id: CommandId, error: &AdminError) -> CheckResult {
        // The driver could not find out whether its write of the cluster record has succeeded, so
        // either outcome is correct. See the test
        // `command_that_has_timed_out_on_a_full_store_is_not_applied_later`.
        if matches!(error, AdminError::OutcomeUnknown(_)) {
            return Ok(());
        }
        // A failed command must not take effect later either. Once it is removed from `commands`,
        // `on_record` reports a violation if a driver stores a cluster record that results from it.
        let Some(change) = self.commands.remove(&id) else {
            return Ok(());
        };
        if self.has_command(self.stored, id) {
            return failed(
                format!("`{change}` was stored"),
                format!("it has failed: {error}"),
            );
        }
        Ok(())
    }

    /// Checks that a command which was reported as successful has been stored. If it has created
    /// tables, the reported ids must be the stored ones.
    pub(crate) fn on_acknowledged(&self, id: CommandId, result: &AdminResult) -> CheckResult {
        let mut versions = self
            .versions
            .iter()
            .rev()
            .filter(|(version, _)| version.command == id);
        let is_stored = versions.any(|(_, (_, expected))| match result {
            AdminResult::Created(ids) => *ids.end() == expected.tables.last_id,
            _ => true,
        });
        match self.commands.get(&id) {
            Some(change) if !is_stored => failed(
                format!("`{change}` was acknowledged"),
                "no stored record has that result",
            ),
            _ => Ok(()),
        }
    }
}

/// The stored cluster record. `None` if it is missing or damaged.
fn read(store: &dyn Metastorage) -> Result<Option<ClusterRecord>, StoreError> {
    let catalog = if_intact(read_catalog(store))?.flatten();
    Ok(catalog.map(|catalog| catalog.record().clone()))
}

fn failed(first: impl Into<String>, second: impl Into<String>) -> CheckResult {
    check_failed(Invariant::CommandsKept, None, first, second)
}
