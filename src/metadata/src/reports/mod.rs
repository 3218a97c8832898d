//! What commands and the HTTP API show of the stored cluster. Nothing here is stored.
//!
//! * [`sizes`] adds up the size records of a range of time, into a [`summary`] for the range and
//!   for each of its intervals;
//! * [`explanation`] finds the cause of a large batch, among the [`events`] of its size record;
//! * [`export`] writes these figures as CSV and JSON;
//! * [`baseline`] compares two runs, and [`gate`] has the limits and the verdict of `--fail-above`;
//! * [`lease_entries`] writes leases as JSON.

pub mod baseline;
pub mod events;
pub mod explanation;
pub mod export;
pub mod gate;
pub mod lease_entries;
pub mod sizes;
pub mod summary;
