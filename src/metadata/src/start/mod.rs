//! The rules for creating a cluster, for starting a process on it, and for restoring it.
//!
//! | command | begin at |
//! |---|---|
//! | `init` | [`initialize`] |
//! | `driver` | [`find_cluster`], then [`start_driver`] |
//! | `run` | [`Start::plan_simulation`] |
//! | `restore` | [`RestorePlan::new`] |
//!
//! Each of them first reads the store and plans the new cluster record, and then stores that record
//! in one conditional write. So a command that is refused changes nothing.

mod compaction;
mod driver;
mod environment;
mod error;
mod init;
mod plan;
mod resize;
mod restore;

pub use crate::start::compaction::with_history_compaction;
pub use crate::start::driver::{check_restore_finished, find_cluster, plan_driver, start_driver};
pub use crate::start::environment::Environment;
pub use crate::start::error::{Refusal, StartError};
pub use crate::start::init::{InitRequest, Initialized, LEASE_INTERVALS, initialize};
pub use crate::start::plan::{Start, Started, StoredLeases};
pub use crate::start::resize::ClusterMismatch;
pub use crate::start::restore::{Confirmation, LongestLeaseTooShort, RestorePlan};
