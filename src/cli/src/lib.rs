//! **This crate is internal.** Its API can change in any release, so use the package `leasehold`
//! instead.
//!
//! The commands of the `leasehold` program: their flags, their output, and one module for each
//! command or group of commands.
//!
//! Begin at `program.rs`, which lists the commands. The work itself is done by the other crates.
//!
//! Exit codes: 0 success, 1 failure, 2 wrong command line. With `--fail-above`, 1 is only for a
//! growth, and other failures give 2. If signal N ends a command before it is finished, the code is
//! 128 + N, so 130 after Ctrl-C. Results go to standard output, messages to standard error. If the
//! reader closes standard output early (`| head`), a command ends with 0. Only `backup` then fails.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

mod args;
mod build_info;
mod commands;
mod help;
mod output;
mod program;
mod signals;

pub use crate::program::{main, program};
