//! **This crate is internal.** Its API can change in any release, so use the package `leasehold` instead.
//!
//! The text that commands print or read once for each lease or row: [`numbers`], [`time`], the layout of a [`table`],
//! leases as [`json_lines`], and [`size_rows`] as CSV and JSON.
//!
//! The commands are compiled without optimisation, which is too slow for a million rows. So no public function of this
//! crate is generic: generic code is compiled in the crate that calls it.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

pub mod json_lines;
pub mod numbers;
pub mod size_rows;
pub mod table;
pub mod time;
