//! Compares new sizes and times with a *baseline*, which is an earlier output of `compare --json`.
//!
//! [`saved`] reads that file, and [`entry`] has the form into which old and new results are
//! brought. `reading.rs` corrects a time for the speed of the machine, and a [`difference`] says
//! what the change of one figure proves. [`differences`] collects them, has a [`job`] repeated
//! while a time is in doubt, and gives the verdict of `--fail-above`.

pub mod difference;
pub mod differences;
pub mod entry;
pub mod job;
mod reading;
pub mod saved;
