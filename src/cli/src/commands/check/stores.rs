//! The stores that `leasehold check` can simulate clusters on.
//!
//! The memory store is the default. sled is much slower, and can't simulate a crash of the store,
//! so the scenario must do without such faults.

use std::sync::Arc;

use clap::ValueEnum;
use leasehold_metastorage::memory::MemoryStore;
use leasehold_metastorage::store::StoreError;
use leasehold_scenario::{Action, Scenario, ScenarioError};
use leasehold_sim::campaign::StoreFactory;
use leasehold_stores::sled::SledStore;

use crate::output::CommandError;

/// Value of `--store`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum SimulatedStore {
    /// In memory. Supports simulated crashes that lose unsynced writes
    Memory,
    /// On disk, in a temporary directory. Much slower, and without the fault `crash-store`
    Sled,
}

impl SimulatedStore {
    pub(crate) fn factory(self) -> StoreFactory {
        match self {
            Self::Memory => MemoryStore::new_crashable,
            Self::Sled => || Ok(Arc::new(SledStore::create_temporary()?)),
        }
    }

    /// Removes the faults that this store does not support from the random ones.
    pub(crate) fn restrict(self, scenario: &mut Scenario) {
        if let (Self::Sled, Some(swarm)) = (self, &mut scenario.swarm) {
            let actions = Action::ALL.iter().copied();
            swarm
                .without
                .extend(actions.filter(|action| action.needs_store_in_memory()));
        }
    }

    /// Rejects a scenario with faults that this store does not support.
    pub(crate) fn validate(self, scenario: &Scenario) -> Result<(), ScenarioError> {
        match self {
            Self::Memory => Ok(()),
            Self::Sled => scenario.validate_for_durable_store(),
        }
    }
}

impl From<StoreError> for CommandError {
    fn from(error: StoreError) -> Self {
        Self::Failed(error.to_string())
    }
}
