//! Delta frames, and the delta logs of a snapshot and its deltas.

mod digest;
mod golden;
mod logs;
mod malformed;
mod rejected;
mod sizes;
mod support;
