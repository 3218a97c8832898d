//! The commands of the `leasehold` program: their flags, their output, and one module for each command or group of commands.
//!
//! Begin at `program.rs`, which lists the commands. [`start`] combines a stored cluster with the given settings for `run`,
//! `init` and `driver`. [`simulated`] gives a simulated cluster to the daemon, for `run`. [`import`] reads the dumps of
//! Apache Ignite 3.
//!
//! Exit codes: 0 success, 1 failure, 2 wrong command line. If signal N ends a command before it is
//! finished, the code is 128 + N, so 130 after Ctrl-C. Results go to standard output, messages to
//! standard error. If the reader closes standard output early (`| head`), a command ends with 0.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

mod args;
mod backup;
mod basis;
mod build_info;
mod check;
pub mod daemon_input;
mod driver;
mod formats;
mod generation;
mod help;
pub mod import;
mod init;
mod input;
mod live;
mod node;
mod outage_table;
mod output;
mod output_queue;
mod plan;
mod program;
mod query;
mod replay;
mod run;
mod scenarios;
mod service;
mod signals;
pub mod simulated;
pub mod start;
mod store_bench;

pub use crate::program::main;
