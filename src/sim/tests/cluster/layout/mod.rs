//! Tests how snapshots and deltas are written to the store, read back, and decoded from a watch.

mod crash_points;
mod requests;
mod support;
mod watch_decoder;
