//! **This crate is internal.** Its API can change in any release, so use the package `leasehold`
//! instead.
//!
//! The simulator runs the real drivers and nodes through the whole life of their leases, but in
//! simulated time, on a simulated network, and with a store that can lose unsynced writes. It
//! injects the faults of a scenario, and checks invariants after each event. The same seed always
//! gives the same run, so each failure can be replayed. `leasehold check`, `plan` and `run` are
//! built on this crate.
//!
//! Begin at [`Simulation`], which runs a [`cluster::Cluster`]. [`check::Invariant`] lists what is
//! checked. `check/fault_table.rs` and `check/budgets.rs` say for how long each fault may leave a
//! partition unserved.
//!
//! | module | |
//! |---|---|
//! | [`cluster`] | the simulated processes and their network |
//! | `observer` | [`Observer`]: receives every event of a simulation |
//! | [`check`] | checks the invariants |
//! | [`measure`] | measures unavailability, renewals, writes and load |
//! | [`worst_moments`] | finds when a run had its worst values |
//! | [`outages`] | compares the outages that drivers record with what nodes served |
//! | [`transcript`] | prints the events |
//! | [`campaign`] | runs many seeds on several threads |
//! | [`expectations`] | compares measured values with the scenario's limits |
//! | [`verdict`] | decides whether runs without a violation pass, and what they leave unchecked |
//! | [`shrink`] | shortens the schedule of a failed run |
//! | [`assumptions`] | finds the assumptions of the safety argument that a run breaks |
//! | [`explanation`] | collects the faults and the timeline of a failed run |
//! | [`seed_chart`] | collects what the page of `check --html` draws |
//! | [`plan`] | forecasts outages and stored bytes from many short simulations |

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

pub mod assumptions;
pub mod campaign;
pub mod check;
pub mod cluster;
pub mod expectations;
pub mod explanation;
mod guard_watch;
pub mod measure;
mod observer;
pub mod outages;
pub mod plan;
pub mod seed_chart;
pub mod shrink;
mod simulation;
pub mod transcript;
pub mod verdict;
pub mod worst_moments;

pub use crate::observer::Observer;
pub use crate::simulation::{START_TIME, Simulation, SimulationError, first_renewal};
