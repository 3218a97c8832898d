//! **This crate is internal.** Its API can change in any release, so use the package `leasehold`
//! instead.
//!
//! The plain text that the other crates write in the same way: [`numbers`] and sizes, a
//! [`duration`] or a [`time`], a [`table`] or a [`csv`](mod@csv) file, paragraphs that [`wrap`],
//! and a [`message`] that quotes input. [`percentile`] has the rule for the medians and percentiles
//! of reports, and [`encoding`] turns the bytes of a user's text into UTF-8.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

pub mod csv;
pub mod duration;
pub mod encoding;
pub mod message;
pub mod numbers;
pub mod percentile;
pub mod table;
pub mod time;
pub mod wrap;
