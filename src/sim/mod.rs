//! The simulator: runs a cluster in simulated time, on an in-memory store that can lose unsynced
//! writes, and checks its invariants.
//!
//! | module | |
//! |---|---|
//! | [`cluster`] | the simulated processes and their network |
//! | [`scenario`], [`settings`] | describe a cluster and its faults |
//! | [`observer`] | [`Observer`]: receives every event of a simulation |
//! | [`check`] | checks the invariants |
//! | [`measure`] | measures unavailability, renewals, writes and load |
//! | [`outages`] | compares the outages that drivers record with what nodes served |
//! | [`transcript`] | prints the events |
//! | [`campaign`] | runs many seeds on several threads |
//! | [`expectations`] | compares measured values with the scenario's limits |
//! | [`shrink`] | shortens the schedule of a failed run |
//! | [`explanation`] | collects the faults and the timeline of a failed run |

pub mod campaign;
pub mod check;
pub mod cluster;
pub mod expectations;
pub mod explanation;
#[cfg(test)]
mod injected_bugs_tests;
pub mod measure;
pub mod observer;
pub mod outages;
pub mod scenario;
pub mod settings;
pub mod shrink;
mod simulation;
pub mod transcript;

pub use crate::sim::observer::Observer;
pub(crate) use crate::sim::simulation::{START_TIME_US, first_renewal_ms};
pub use crate::sim::simulation::{Simulation, SimulationError};
