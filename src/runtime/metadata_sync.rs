//! [`MetadataSync`]: keeps the tables, node names and settings of a driver equal to the stored ones.
//!
//! Every driver may change them, by compare-and-set. It reads them again twice a second, which also works after the
//! store was restored.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread;
use std::time::Duration;

use tracing::{debug, warn};

use crate::metastorage::store::Metastorage;
use crate::model::ids::{GroupKind, Incarnation, NodeName};
use crate::runtime::DaemonError;
use crate::runtime::commands::{AdminReply, Command, CommandQueue, DriverCommand, outcome_unknown};
use crate::runtime::metadata::ClusterMetadata;
use crate::sim::cluster::members::MemberState;
use crate::sim::cluster::operations::{AdminCommand, AdminError, AdminResult, new_table_ids};
use crate::sim::scenario::Scenario;

/// How often the metadata is read.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A change of the metadata.
pub(super) enum Change {
    /// Add a node, unless its name is known.
    AddNode(Incarnation),
    /// Complete the removal of a node.
    RemoveNode(NodeName),
    /// Create or drop tables, change the state of a node, or change the settings of the store.
    Admin(AdminCommand, AdminReply),
}

/// The thread that reads and changes the metadata. It posts [`DriverCommand::Metadata`].
pub(super) struct MetadataSync {
    store: Arc<dyn Metastorage>,
    commands: CommandQueue,
    /// The metadata that was posted last.
    metadata: ClusterMetadata,
    /// The nodes that have connected to this driver.
    nodes: Vec<Incarnation>,
}

impl MetadataSync {
    /// Starts the thread. It ends when the result is dropped.
    #[allow(clippy::disallowed_methods, reason = "store calls block")]
    pub fn start(
        store: Arc<dyn Metastorage>,
        metadata: ClusterMetadata,
        commands: CommandQueue,
    ) -> Result<Sender<Change>, DaemonError> {
        let (sender, changes) = channel();
        let sync = Self {
            store,
            commands,
            metadata,
            nodes: Vec::new(),
        };
        let thread = thread::Builder::new().name("metadata".to_owned());
        thread
            .spawn(move || sync.run(&changes))
            .map_err(|error| DaemonError::Thread(error.to_string()))?;
        Ok(sender)
    }

    fn run(mut self, changes: &Receiver<Change>) {
        loop {
            let change = match changes.recv_timeout(POLL_INTERVAL) {
                Ok(change) => Some(change),
                Err(RecvTimeoutError::Timeout) => None,
                Err(RecvTimeoutError::Disconnected) => return,
            };
            if let Some(Change::AddNode(node)) = &change {
                self.nodes.retain(|known| known.name != node.name);
                self.nodes.push(node.clone());
            }
            let result = self.update(change.as_ref()).unwrap_or_else(|error| {
                debug!(%error, "the metadata can't be read or written");
                Err(outcome_unknown(&error.to_string()))
            });
            if let Some(Change::Admin(_, reply)) = change {
                // The receiver may be gone.
                let _ = reply.send(result);
            }
        }
    }

    /// Reads the metadata, adds the nodes, applies a change, and stores the result if it differs.
    fn update(
        &mut self,
        change: Option<&Change>,
    ) -> Result<Result<AdminResult, AdminError>, DaemonError> {
        loop {
            let (stored, revision) = ClusterMetadata::read_with_revision(&*self.store)?.unzip();
            let mut metadata = stored.clone().unwrap_or_else(|| self.metadata.clone());
            // A node that is added again must connect again.
            let was_removed = |name: &NodeName| {
                [&metadata, &self.metadata]
                    .iter()
                    .any(|it| it.member_states.of(name) == MemberState::Removed)
            };
            let is_new =
                |node: &Incarnation| matches!(change, Some(Change::AddNode(new)) if new == node);
            self.nodes
                .retain(|node| !was_removed(&node.name) || is_new(node));
            self.nodes.iter().for_each(|node| metadata.add_node(node));
            let result = match change {
                Some(Change::RemoveNode(name)) => {
                    metadata.remove_node(name);
                    Ok(AdminResult::Started)
                }
                // After its client's time-out a command is dropped, unless the driver uses its settings already.
                Some(Change::Admin(command, reply))
                    if !reply.is_closed()
                        || matches!(command, AdminCommand::SetStoreSettings(_)) =>
                {
                    apply(&*self.store, &mut metadata, command)?
                }
                _ => Ok(AdminResult::Started),
            };
            if stored.as_ref() != Some(&metadata) && !metadata.replace(&*self.store, revision)? {
                continue;
            }
            if stored.is_none() {
                warn!(
                    "the store has lost the cluster's tables and settings: they are stored again"
                );
            }
            if metadata != self.metadata {
                self.metadata = metadata.clone();
                self.commands
                    .send(Command::Driver(DriverCommand::Metadata(Box::new(metadata))));
            }
            return Ok(result);
        }
    }
}

fn apply(
    store: &dyn Metastorage,
    metadata: &mut ClusterMetadata,
    command: &AdminCommand,
) -> Result<Result<AdminResult, AdminError>, DaemonError> {
    let mut catalog = metadata.to_catalog()?;
    let result = match *command {
        AdminCommand::CreateTables { tables, partitions } => {
            new_table_ids(&catalog, tables, partitions).map(|ids| {
                ids.clone()
                    .for_each(|_| drop(catalog.create_next(partitions)));
                AdminResult::Created(ids)
            })
        }
        AdminCommand::DropTable(id) => match catalog.drop(GroupKind::Table, id).len() {
            0 => Err(AdminError::NotFound(format!("there is no table {id}"))),
            _ => Ok(AdminResult::Started),
        },
        AdminCommand::Node(command, ref name) => {
            let nodes = metadata.node_names();
            let result = metadata.member_states.apply(command, name, &nodes);
            result.map(|()| AdminResult::Started).map_err(Into::into)
        }
        AdminCommand::SetStoreSettings(settings) => {
            let before = metadata.to_settings(store)?.to_scenario()?;
            let after = Scenario {
                store: settings,
                ..before.clone()
            };
            metadata
                .settings
                .iter_mut()
                .for_each(|settings| settings.record_changes(&before, &after));
            Ok(AdminResult::Started)
        }
        AdminCommand::RunOperation(_) | AdminCommand::ReleaseLease { .. } => {
            Ok(AdminResult::Started)
        }
    };
    metadata.set_tables(&catalog);
    Ok(result)
}
