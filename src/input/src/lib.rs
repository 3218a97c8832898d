//! **This crate is internal.** Its API can change in any release, so use the package `leasehold`
//! instead.
//!
//! Reads the text files that users bring. It opens no file itself, and stores nothing.
//!
//! Begin at [`lease_file`], which finds out what a file of leases is: a stored batch, the
//! [`json_lines`] of `decode`, or the [`listing`] of another system. The names that the columns of
//! a listing can have are in `listing/columns.rs`. [`key_list`] reads the keys of `hot --file`.
//!
//! These readers are built from [`line_reader`] and the parsers of [`dates`] and of a point in
//! [`time`]. With `replay` they share [`layout`], which finds the delimiter of a table, and the
//! parser of a [`whole_number`].

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

pub mod dates;
pub mod json_lines;
pub mod key_list;
pub mod layout;
pub mod lease_file;
pub mod line_reader;
pub mod listing;
pub mod time;
pub mod whole_number;
