//! What is particular to Apache Ignite 3.
//!
//! * [`dump`] parses a line of a dump of its metastorage, [`dump_reader`] follows these lines, and
//!   [`outages`] finds the outages in their batches;
//! * [`rest`] reads the [`running`] cluster from its REST API;
//! * [`configuration`] has the timings that both of them show;
//! * [`record`] derives the cluster record from all that.

pub(crate) mod configuration;
pub(crate) mod dump;
pub(crate) mod dump_reader;
pub(crate) mod outages;
pub(crate) mod record;
pub(crate) mod rest;
pub(crate) mod running;
