//! [`RestorePlan`]: the identity with which the cluster of a backup comes back.

use std::time::Duration;

use leasehold_format::model::identity::{ClusterId, ClusterIdentity};
use leasehold_metastorage::store::{Metastorage, StoreError};
use leasehold_text::duration::duration_text;
use thiserror::Error;

use crate::catalog::Catalog;
use crate::catalog::record::ClusterKind;
use crate::records::cluster::swap_record;
use crate::start::environment::Environment;

/// What the operator says about the cluster that a backup was taken from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Confirmation {
    /// All its drivers are stopped, so it can begin a new generation.
    DriversStopped,
    /// It may still run, so the result is a copy with a new id.
    NewClusterId,
}

/// The operator has named a longest lease that is shorter than the leases in the backup.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error(
    "--longest-lease is {}, but the backup has a lease interval of {}\nGive at least that. Nothing was changed.",
    duration_text(*given),
    duration_text(*stored)
)]
pub struct LongestLeaseTooShort {
    /// The value of `--longest-lease`.
    pub given: Duration,
    /// The lease interval of the backup.
    pub stored: Duration,
}

/// The cluster record of a backup, and the one that the restored store gets instead.
#[derive(Debug)]
pub struct RestorePlan {
    backup: Catalog,
    /// `None` if the record stays as it is.
    changed: Option<Catalog>,
}

impl RestorePlan {
    /// Decides the identity of the restored cluster. A simulated or imported one keeps its record.
    /// For a cluster of real processes, `confirm` is called with its id.
    ///
    /// `longest_lease` is the longest lease interval that the cluster has had since the backup.
    /// Without it, the new generation waits for the longest valid one.
    ///
    /// # Errors
    /// If `longest_lease` is below the lease interval of the backup, or if `confirm` fails.
    pub fn new<E: From<LongestLeaseTooShort>>(
        backup: Catalog,
        longest_lease: Option<Duration>,
        environment: &dyn Environment,
        confirm: impl FnOnce(ClusterId) -> Result<Confirmation, E>,
    ) -> Result<Self, E> {
        let mut record = backup.record().clone();
        if !record.identity.is_initialized() || record.kind == ClusterKind::Imported {
            return Ok(Self {
                backup,
                changed: None,
            });
        }
        let stored = backup.settings().timings.lease_interval;
        if let Some(given) = longest_lease.filter(|given| *given < stored) {
            return Err(LongestLeaseTooShort { given, stored }.into());
        }
        match confirm(record.identity.id)? {
            Confirmation::DriversStopped => {
                record.begin_generation(environment.wall_clock(), longest_lease);
            }
            Confirmation::NewClusterId => {
                record.identity = ClusterIdentity {
                    id: environment.new_cluster_id(),
                    generation: 0,
                };
                record.earlier_lease = None;
                record.is_unused_copy = true;
                record.tables.skip_ids(environment.wall_clock());
            }
        }
        Ok(Self {
            backup,
            changed: Some(Catalog::new(record)),
        })
    }

    /// The id and the generation that a cluster of real processes gets. `None` for any other
    /// cluster.
    pub fn real_identity(&self) -> Option<ClusterIdentity> {
        Some(self.changed.as_ref()?.record().identity)
    }

    /// The cluster record that the restored store will have.
    pub fn catalog(&self) -> &Catalog {
        self.changed.as_ref().unwrap_or(&self.backup)
    }

    /// Replaces the cluster record in a store that has the contents of the backup, and that no
    /// other process uses yet. May block.
    ///
    /// # Errors
    /// If the store fails.
    pub fn commit(&self, store: &dyn Metastorage) -> Result<(), StoreError> {
        if let Some(changed) = &self.changed {
            swap_record(store, Some(self.backup.encoded().clone()), changed)?;
        }
        Ok(())
    }
}
