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

mod abort;
mod args;
mod axis;
mod backup;
mod backup_contents;
mod baseline_file;
mod basis;
mod build_info;
mod check;
mod continuation;
mod driver;
mod format_table;
mod formats;
mod gate;
mod generation;
mod help;
mod import;
mod init;
mod input;
mod lease_input;
mod live;
mod marks;
mod node;
mod outage_table;
mod output;
mod output_file;
mod output_queue;
mod owner_token;
mod page;
mod plan;
mod printed_warnings;
mod program;
mod query;
mod repeated_warnings;
mod replay;
mod run;
mod scenarios;
mod service;
mod signals;
mod status_text;
mod store_bench;
mod stored_text;

pub use crate::program::{main, program};
