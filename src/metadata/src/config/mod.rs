//! The settings with which a cluster is created or started.
//!
//! [`Settings`] collects values from flags, files and the stored cluster, and makes a
//! [`ClusterConfig`] of them. [`stored`] converts between those values and a cluster record. A
//! setting is declared with the [`settings!`](crate::settings) macro.

mod cluster_config;
mod layers;
mod sections;
pub mod stored;
mod timing_advice;

pub use crate::config::cluster_config::ClusterConfig;
pub use crate::config::layers::{Origin, Settings};
pub use crate::config::sections::{ClusterShape, Exchange};
pub use crate::config::timing_advice::Surroundings;
