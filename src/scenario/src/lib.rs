//! **This crate is internal.** Its API can change in any release, so use the package `leasehold` instead.
//!
//! What users write in settings files, scenario files and flags: the settings of a cluster, and for a simulation also its
//! network, clocks, faults and expectations. This crate parses and validates them, and runs nothing. `leasehold-sim` runs
//! a scenario. The commands `init` and `driver` take only the settings of the cluster from it.
//!
//! Begin at [`Scenario`]. [`settings`] combines flags, files and a stored cluster into one. [`Operation`] is a fault or
//! another event, and `swarm.rs` draws the operations of a seed.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

mod config;
mod effect;
mod expectation;
mod generator;
mod incident;
mod initial_state;
mod operation;
mod process;
mod scenario;
mod sections;
pub mod settings;
mod swarm;
mod tolerance;
mod world_rules;

pub use crate::expectation::{Expectation, Limit, Measure, Unit};
pub use crate::initial_state::{InitialState, holder_ids};
pub use crate::operation::{Action, CrashPoint, Operation, Swarm, Trigger};
pub use crate::process::{ACTIVE, Process, ProcessNames, ProcessSelector, STANDBY};
pub use crate::scenario::{Scenario, key_named, keys};
#[doc(hidden)]
pub use crate::sections::RETRANSMIT_DELAY;
pub use crate::sections::{Clocks, ClusterShape, Exchange, Load, NetworkSettings, ScenarioError};
pub(crate) use crate::sections::{TableError, from_table, nearest_name};
#[doc(hidden)]
pub use crate::tolerance::{ROUNDING, Tolerances};
pub use crate::world_rules::{StoreMajority, WorldRules};
