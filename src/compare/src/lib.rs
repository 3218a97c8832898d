//! **This crate is internal.** Its API can change in any release, so use the package `leasehold`
//! instead.
//!
//! The measurements of the command `leasehold compare` and of the module `leasehold::compare`, and
//! their comparison with a saved [`baseline`]. Nothing here prints, or uses a store or the network.
//!
//! Begin at [`timing`], the method behind all times, which the benchmarks and the samples of a
//! running cluster use too. [`rounds`] decides whether the machine was too busy for a measurement.
//! [`codec`] checks and measures pairs of an encoder and a decoder, and [`formats`] has leasehold's
//! own pairs. [`renewals`], [`exchange`] and [`sketches`] measure other things than whole batches.
//! [`steps`] and [`gaps`] give only sizes.
//!
//! A [`subject`] is the batch to measure, which can come from a [`generator`], or from a file that
//! the crate `input` reads. A [`sweep`] is a series of batches that differ in one value.
//!
//! [`report`] is the entry point of the library. Its text is a [`table`] within an [`overview`],
//! which the command prints too. The other reports of the command are in `cli/commands/compare`.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

pub mod baseline;
pub mod codec;
pub mod exchange;
mod fixed_work;
pub mod formats;
pub mod gaps;
pub mod generator;
pub mod overview;
mod page_faults;
pub mod renewals;
pub mod report;
pub mod rounds;
pub mod sketches;
pub mod steps;
mod stopwatch;
pub mod subject;
pub mod sweep;
pub mod table;
pub mod timing;
