//! Snapshots and deltas in the store: how they are written, read, watched and migrated.

mod crash_points;
mod requests;
mod support;
mod watch_decoder;
