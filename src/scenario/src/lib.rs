//! **This crate is internal.** Its API can change in any release, so use the package `leasehold`
//! instead.
//!
//! Scenarios: the settings of a cluster, and a simulated world around it with its network, clocks,
//! faults and expectations. This crate parses and validates them, and runs nothing. `leasehold-sim`
//! runs a scenario.
//!
//! Begin at [`Scenario`]. [`SettingsFile`] reads a file, and [`SimulationStart`] continues a stored
//! cluster and its scenario. [`Operation`] is a fault or another event, and `swarm/` draws the
//! settings and the operations of a seed.

#![forbid(unsafe_code)]
#![deny(clippy::disallowed_types)]
#![warn(unreachable_pub)]

pub mod assumptions;
mod config;
mod definition;
mod earlier_workload;
mod effect;
mod error;
mod expectation;
mod file;
mod generator;
mod incident;
mod initial_state;
mod operation;
mod operation_text;
mod original_cluster;
mod parameter;
mod process;
mod progress;
mod scenario;
mod sections;
mod start;
mod stored_scenario;
mod suggestion;
mod swarm;
mod tolerance;
mod world_rules;

pub use crate::definition::{Definition, Source};
pub use crate::error::{FileError, ScenarioError};
pub use crate::expectation::{Expectation, Limit, Measure, Unit};
pub use crate::file::{OtherKey, SettingsFile};
pub use crate::initial_state::{InitialState, holder_ids};
pub use crate::operation::{Action, CrashPoint, Operation, Swarm, Trigger};
pub use crate::original_cluster::OriginalCluster;
pub use crate::parameter::Parameter;
pub use crate::process::{ACTIVE, Process, ProcessNames, ProcessSelector, STANDBY};
pub use crate::progress::{DistrustedNode, NextRun, Progress, RequestedOperation, SentCommand};
pub use crate::scenario::{Scenario, key_named, keys};
#[doc(hidden)]
pub use crate::sections::RETRANSMIT_DELAY;
pub use crate::sections::{Clocks, Load, NetworkSettings};
pub(crate) use crate::sections::{TableError, from_table};
pub use crate::start::{PreviousScenario, SimulationStart, StartOptions, check_stored_scenario};
pub use crate::stored_scenario::{load_scenario, scenario_of_entries};
#[doc(hidden)]
pub use crate::suggestion::did_you_mean;
#[doc(hidden)]
pub use crate::tolerance::{ROUNDING, Tolerances};
pub use crate::world_rules::{StoreMajority, WorldRules};
