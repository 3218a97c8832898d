//! [`CommandCheck`]: each stored cluster record follows from the previous one by one command, or
//! restores a later one.
//!
//! The check keeps its own tree of versions, from the order in which the store has had them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use leasehold_driver::store_call::StoreCall;
use leasehold_format::model::ids::{GroupKind, NodeName};
use leasehold_format::model::time::ClusterTime;
use leasehold_metadata::catalog::command::{
    AdminCommand, AdminError, AdminResult, CommandId, NodeCommand, RecordChange,
};
use leasehold_metadata::catalog::members::MemberState;
use leasehold_metadata::catalog::record::{ClusterRecord, RecordVersion};
use leasehold_metadata::catalog::tables::{Objects, Tables};
use leasehold_metadata::records::cluster::read_catalog;
use leasehold_metadata::records::request::{StoreReply, StoreRequest};
use leasehold_metastorage::store::{Metastorage, StoreError};
use leasehold_scenario::Process;

use crate::check::fault_model::FaultModel;
use crate::check::faults::Health;
use crate::check::violation::{CheckCounts, CheckResult, Invariant, check_failed, if_intact};
use crate::cluster::Cluster;
use crate::cluster::event::Event;

/// Time in which a driver must have read the record, in addition to the budget of a recovery.
const POLL: Duration = Duration::from_secs(10);

/// Number of the latest versions in which a command is looked for.
const SEARCHED_VERSIONS: usize = 1_000;

#[derive(Debug, Default)]
pub(crate) struct CommandCheck {
    commands: BTreeMap<CommandId, RecordChange>,
    /// Each version of the cluster record that was ever stored, with the version that it replaced.
    versions: BTreeMap<RecordVersion, (Option<RecordVersion>, Effects)>,
    stored: Option<RecordVersion>,
    /// The record that each driver followed at the last check.
    known: BTreeMap<usize, KnownRecord>,
    /// The generation of the stored record.
    generation: u64,
    /// The last table id of the stored record.
    last_table: i32,
    /// The nodes that were replaced or forgotten in the last stored record that listed them. A
    /// single write can forget a replaced node and drop its entry.
    absent: BTreeSet<NodeName>,
    /// Whether the store is executing a swap of the record.
    is_swap: bool,
    /// When all drivers last had the stored version, or a command arrived.
    agreed_at: ClusterTime,
}

#[derive(Clone, Copy, Debug)]
struct KnownRecord {
    /// The generation of the driver's process.
    generation: u64,
    version: RecordVersion,
    last_table: i32,
}

/// What the commands so far have done.
#[derive(Clone, Debug, Default)]
struct Effects {
    tables: Tables,
    nodes: BTreeMap<NodeName, NodeCommand>,
    settings: serde_json::Map<String, serde_json::Value>,
}

impl Effects {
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
        let tables = cluster.catalog().tables().clone();
        Self {
            last_table: tables.last_id,
            versions: [(
                version,
                (
                    None,
                    Effects {
                        tables,
                        ..Effects::default()
                    },
                ),
            )]
            .into(),
            stored: Some(version),
            generation: cluster.catalog().record().identity.generation,
            ..Self::default()
        }
    }

    /// A version and those before it, newest first.
    fn ancestry(&self, version: Option<RecordVersion>) -> impl Iterator<Item = RecordVersion> {
        std::iter::successors(version, |version| self.versions.get(version)?.0)
    }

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

    /// Checks that no driver goes back to an earlier version, and that without faults all get the
    /// stored one.
    fn check_drivers(&mut self, cluster: &Cluster, fault_model: &FaultModel) -> CheckResult {
        let mut differing = None;
        for (index, driver) in cluster.drivers().iter().enumerate() {
            let Some(record) = driver
                .running
                .as_ref()
                .map(|driver| driver.catalog().record())
            else {
                continue;
            };
            let version = record.version();
            let last_table = record.tables.last_id;
            let known = KnownRecord {
                generation: driver.generation,
                version,
                last_table,
            };
            if let Some(known) = self.known.insert(index, known)
                && known.generation == driver.generation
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
            cluster.now() - self.agreed_at.max(since) > POLL + fault_model.budgets.recovery
        }) {
            failed(
                format!("{driver} works, and has version {number} of the record"),
                "the store has had another version, or none, for longer than a recovery takes",
            )
        } else {
            Ok(())
        }
    }

    pub(crate) fn on_request(&mut self, call: &StoreCall) {
        self.is_swap = matches!(call.request, StoreRequest::SwapRecord(_));
    }

    pub(crate) fn on_reply(
        &mut self,
        store: &dyn Metastorage,
        reply: &StoreReply,
        counts: &CheckCounts,
    ) -> CheckResult {
        if !self.is_swap || !matches!(reply, StoreReply::Committed(_)) {
            return Ok(());
        }
        counts.count(Invariant::CommandsKept);
        let Some(record) = read(store)? else {
            return failed("a record was stored", "it can't be read");
        };
        let version = record.version();
        if std::mem::replace(&mut self.generation, record.identity.generation) < self.generation {
            self.stored = None;
            self.last_table = 0;
        }
        let previous = self.stored.replace(version);
        let replaced = format!(
            "version {} of the record was stored",
            previous.map_or(0, |version| version.number)
        );
        if !self.versions.contains_key(&version) {
            let (Some((_, effects)), Some(change)) = (
                previous.and_then(|previous| self.versions.get(&previous)),
                self.commands.get(&version.command),
            ) else {
                return failed(
                    replaced,
                    "the next version has no command, or a failed command",
                );
            };
            if self
                .ancestry(previous)
                .take(SEARCHED_VERSIONS)
                .any(|known| known.command == version.command)
            {
                return failed(format!("`{change}` was stored"), "it was applied again");
            }
            let mut effects = effects.clone();
            effects.tables.last_id = self.last_table;
            effects.apply(change);
            self.versions.insert(version, (previous, effects));
        } else if previous
            .is_some_and(|previous| previous != version && !self.is_after(version, previous))
        {
            return failed(replaced, "a record without this command has replaced it");
        }
        self.follow_forgotten_nodes(&record);
        let last_table = std::mem::replace(&mut self.last_table, record.tables.last_id);
        if last_table <= self.last_table
            && self
                .versions
                .get(&version)
                .is_some_and(|(_, effects)| effects.are_in(&record))
        {
            Ok(())
        } else {
            failed(
                replaced,
                "the tables, nodes or settings of the next version don't follow from the commands",
            )
        }
    }

    /// At its limit the record drops the entries of forgotten nodes, and with them what commands
    /// have set.
    fn follow_forgotten_nodes(&mut self, record: &ClusterRecord) {
        if self.absent.len() >= record.limits.forgotten_nodes
            && let Some((_, effects)) = self.versions.get_mut(&record.version())
        {
            effects.nodes.retain(|name, _| {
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

    pub(crate) fn on_writes_lost(&mut self, store: &dyn Metastorage) -> CheckResult {
        let record = read(store)?;
        self.stored = record.as_ref().map(ClusterRecord::version);
        self.generation = record
            .as_ref()
            .map_or(0, |record| record.identity.generation);
        self.last_table = record.map_or(0, |record| record.tables.last_id);
        Ok(())
    }

    /// Checks that a failed command was not stored, unless its error tells the user that it may
    /// have been.
    pub(crate) fn on_failed(&mut self, id: CommandId, error: &AdminError) -> CheckResult {
        if matches!(error, AdminError::OutcomeUnknown(_)) {
            return Ok(());
        }
        // From now on, a new version with this command is a violation too.
        let Some(change) = self.commands.remove(&id) else {
            return Ok(());
        };
        if self
            .ancestry(self.stored)
            .take(SEARCHED_VERSIONS)
            .any(|version| version.command == id)
        {
            return failed(
                format!("`{change}` was stored"),
                format!("it has failed: {error}"),
            );
        }
        Ok(())
    }

    pub(crate) fn on_acknowledged(&self, id: CommandId, result: &AdminResult) -> CheckResult {
        let mut versions = self
            .versions
            .iter()
            .rev()
            .filter(|(version, _)| version.command == id);
        let is_stored = versions.any(|(_, (_, effects))| !matches!(result, AdminResult::Created(ids) if *ids.end() != effects.tables.last_id));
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
