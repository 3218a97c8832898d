//! [`CatalogChange`]: the differences between two versions of the cluster record, such as a new
//! table or a drained node. They are used to log and to report what has changed.

use leasehold_format::model::ids::NodeName;
use serde_json::{Map, Value};

use crate::catalog::Catalog;
use crate::catalog::members::MemberState;

/// One difference between two versions of the cluster record.
#[derive(Clone, Debug)]
pub enum CatalogChange {
    /// A node has a new state.
    MemberState(NodeName, MemberState),
    /// Tables with this number of groups were created.
    TablesCreated(usize),
    /// Tables with this number of groups were dropped.
    TablesDropped(usize),
    /// Some groups have other replicas.
    ReplicasMoved,
    /// These settings have changed, to these values.
    Settings(Map<String, Value>),
}

impl CatalogChange {
    /// All changes from `old` to `new`.
    pub fn between(old: &Catalog, new: &Catalog) -> Vec<Self> {
        let mut changes = Vec::new();
        for (name, state) in new.members().iter() {
            if old.members().get(name) != Some(state) {
                changes.push(Self::MemberState(name.clone(), state));
            }
        }
        let created = new.tables().groups_not_in(Some(old.tables())).count();
        if created > 0 {
            changes.push(Self::TablesCreated(created));
        }
        let dropped = old.tables().groups_not_in(Some(new.tables())).count();
        if dropped > 0 {
            changes.push(Self::TablesDropped(dropped));
        }
        if !new.has_placement_of(old) {
            changes.push(Self::ReplicasMoved);
        }
        if new.settings() != old.settings() {
            changes.push(Self::Settings(new.settings().changes_since(old.settings())));
        }
        changes
    }
}
