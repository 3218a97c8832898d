//! **This crate is internal.** Its API can change in any release, so use the package `leasehold` instead.
//!
//! The measurements of `leasehold compare`. The command chooses a batch, calls this crate, and prints the results.
//!
//! Begin at [`timing`], the method behind all times, which the benchmarks use too. [`rounds`] decides whether the machine
//! was too busy for a measurement. [`formats`], [`renewals`], [`exchange`] and [`sketches`] each build their tasks and
//! measure them. [`steps`] and [`gaps`] give only sizes. [`csv_leases`], [`scaled`] and [`zones`] make batches to measure.
//!
//! The commands are compiled without optimisation, and generic code is compiled in the crate that calls it. So the functions
//! that a command calls are not generic, and no task is built outside of this crate.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

pub mod csv_leases;
pub mod exchange;
pub mod formats;
pub mod gaps;
pub mod renewals;
pub mod rounds;
pub mod scaled;
pub mod sketches;
pub mod steps;
pub mod timing;
pub mod zones;
