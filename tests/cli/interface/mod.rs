//! The names that other programs rely on: commands, flags, settings, JSON, CSV, metrics and the
//! HTTP API. Each test collects the names of one kind, and compares them with a snapshot in
//! `tests/data/interface/`. A name may be added, but must not disappear or change its type.

mod command_line;
mod csv;
mod json;
mod json_fields;
mod metrics;
mod names;
mod openapi;
