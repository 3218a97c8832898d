//! **This crate is internal.** Its API can change in any release, so use the package `leasehold`
//! instead.
//!
//! The commands of the `leasehold` program. A command reads its flags, opens its files and stores,
//! calls the other crates, and puts their results into words.
//!
//! Begin at `program.rs`, which lists the commands, and `help.rs`, which groups them.
//!
//! * `commands/` has a module for each command, with its text, its JSON and its page;
//! * `args/` has the flags that several commands share, and opens what they name;
//! * `output/` prints, writes files, and has the parts that several reports share;
//! * `signals/` ends a command after Ctrl-C.
//!
//! Results go to standard output, and messages to standard error. `CommandError` in `output/mod.rs`
//! has the exit codes: 0 for success, 1 for a failure, and 2 for a wrong command line or settings
//! file. `output/gate.rs` decides the exit code of a command with `--fail-above`. If signal N ends
//! a command before it is finished, the code is 128 + N. If the reader closes standard output early
//! (`| head`), a command that only prints ends with 0, and any other with 141.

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
