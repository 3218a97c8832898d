//! **This crate is internal.** Its API can change in any release, so use the package `leasehold`
//! instead.
//!
//! The measurements of the command `leasehold compare` and of the module `leasehold::compare`.
//!
//! Begin at [`timing`], the method behind all times, which the benchmarks and the samples of a
//! running cluster use too. [`rounds`] decides whether the machine was too busy for a measurement.
//! [`codec`] checks and measures pairs of an encoder and a decoder, and [`formats`] has leasehold's
//! own pairs. [`renewals`], [`exchange`] and [`sketches`] measure other things than whole batches.
//! [`steps`] and [`gaps`] give only sizes.
//!
//! A [`subject`] is the batch to measure, which can come from a [`generator`], or from a file that
//! the crate `input` reads. The results are printed as a [`table`] within an [`overview`].
//! [`report`] is the entry point of the library.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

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
pub mod table;
pub mod timing;
