//! Settings as people write them, in flags and files, and how they become a scenario.
//!
//! `file.rs` reads and writes TOML, and `layers.rs` combines the settings of several origins. [`stored`] converts
//! between these and a cluster record. For their declaration see [`setting`](leasehold_metadata::catalog::setting).

mod file;
mod layers;
pub mod stored;

pub use crate::settings::file::{FileError, OtherKey, SettingsFile};
pub use crate::settings::layers::{Origin, Settings};
