//! Settings as people write them, in flags and files, and how they become a scenario.
//!
//! `key.rs` lists all settings, `form.rs` converts their values, `file.rs` reads and writes TOML, and `layers.rs`
//! combines the settings of several origins.

mod file;
mod form;
mod key;
mod layers;

pub use crate::sim::settings::file::{FileError, OtherKey, SettingsFile};
pub use crate::sim::settings::key::{KEYS, Key, Persistence};
pub use crate::sim::settings::layers::{Origin, Settings};
