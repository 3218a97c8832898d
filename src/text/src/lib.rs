//! **This crate is internal.** Its API can change in any release, so use the package `leasehold`
//! instead.
//!
//! The text that commands and the HTTP API print or read once for each lease or row: [`numbers`],
//! [`time`], [`dates`], the layout of a [`table`], leases as [`json_lines`] and as
//! [`lease_entries`], [`size_records`] as CSV and JSON, and a [`key_list`]. [`wrap`] breaks
//! paragraphs into lines, [`line_reader`] reads lines, and [`characters`] finds the line of an
//! error.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

pub mod characters;
pub mod dates;
pub mod json_lines;
pub mod key_list;
pub mod lease_entries;
pub mod line_reader;
pub mod numbers;
pub mod size_records;
pub mod table;
pub mod time;
pub mod whole_number;
pub mod wrap;
