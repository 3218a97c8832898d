//! **leasehold**: a lease manager for a cluster's metadata that you can simulate, run and measure.
//!
//! The library reads and writes lease batches in several byte formats, has the placement driver and the
//! nodes as state machines without I/O, and simulates clusters of them under faults.
//!
//! # Cargo features
//!
//! | feature | adds | its build needs |
//! |---|---|---|
//! | `program` (default) | the `leasehold` program: commands, daemon, HTTP server, leases stored on disk. Includes `zstd` | a C compiler |
//! | `zstd` | Zstandard for packets between processes; without it they use LZ4 | a C compiler |
//! | `tls` | TLS for the HTTP API and between drivers and nodes. Includes `program` | a C compiler |
//! | `etcd` | leases stored in etcd. Includes `tls` | `protoc` |
//!
//! To use the formats, the protocol or the simulator in a program of your own, leave out the default features:
//!
//! ```toml
//! [dependencies]
//! leasehold = { path = "../leasehold", default-features = false }
//! ```
//!
//! # First steps
//!
//! [`decode`] reads a batch in any format, such as the value that Apache Ignite 3 stores. [`encode`] writes one:
//!
//! ```
//! use leasehold::{Format, HybridTimestamp, Incarnation, Lease, LeaseBatch, NodeId, decode, encode};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let holder = Incarnation { name: "node1".into(), id: NodeId::from_halves(1, 2) };
//! let start = HybridTimestamp::new(1_700_000_000_000, 0)?;
//! let lease = Lease::new("table/1/0".parse()?, &holder, start, start.plus_millis(5_000));
//!
//! let bytes = encode(Format::CompactV2, &LeaseBatch::from_leases([&lease])?)?;
//! let decoded = decode(&bytes)?;
//! assert_eq!(decoded.format, Format::CompactV2);
//! assert_eq!(decoded.batch.leases().next(), Some(lease));
//! # Ok(())
//! # }
//! ```
//!
//! [`Simulation`] runs a cluster in simulated time, as a [`Scenario`] describes it:
//!
//! ```
//! use std::{sync::Arc, time::Duration};
//! use leasehold::{MemoryStore, Scenario, Simulation, read_leases};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let scenario = Scenario::parse("[cluster]\ntables = 4\npartitions = 5")?;
//! let mut simulation = Simulation::new(scenario, Arc::new(MemoryStore::new()))?;
//! simulation.run_for(Duration::from_secs(60), &mut ())?;
//! let stored = read_leases(simulation.store(), None)?.expect("a batch is stored");
//! assert_eq!(stored.delta_log.batch().len(), 20);
//! # Ok(())
//! # }
//! ```
//!
//! Three short programs in docs/examples show more. Run them with `cargo run --no-default-features --example NAME`:
//!
//! * `decode`: decode a batch of Apache Ignite 3, and compare its size in all formats
//! * `lease`: drive a [`PlacementDriver`] by hand through the life of a lease
//! * `counter`: a sharded counter with fenced writes, on an `EmbeddedNode`
//! * `failure`: simulate the crash of a node, and measure for how long partitions were without a lease
//!
//! docs/ARCHITECTURE.md explains the modules. They are reachable by path for the tests, the benchmarks and the
//! program, but only the names on this page are meant for other crates.

#![forbid(unsafe_code)]
// docs.rs shows the feature that an item needs.
#![cfg_attr(docsrs, feature(doc_cfg))]

#[cfg(feature = "program")]
#[doc(hidden)]
pub mod cli;
#[doc(hidden)]
pub mod cluster;
#[doc(hidden)]
pub mod codec;
#[cfg(feature = "program")]
mod counted;
#[cfg(feature = "program")]
#[doc(hidden)]
pub mod daemon;
#[doc(hidden)]
pub mod driver;
pub mod exchange;
#[cfg(feature = "program")]
pub mod import;
mod injected_bugs;
#[doc(hidden)]
pub mod metastorage;
#[doc(hidden)]
pub mod model;
#[doc(hidden)]
pub mod node;
pub mod placement;
#[doc(hidden)]
pub mod plan;
#[cfg(feature = "program")]
mod retry;
#[cfg(feature = "program")]
#[doc(hidden)]
pub mod server;
#[doc(hidden)]
pub mod sim;
#[doc(hidden)]
pub mod sketch;

// Leases and their byte formats.
pub use crate::codec::{
    DecodeError, DecodeErrorKind, Decoded, EncodeError, Format, LeaseBatchView, decode, decode_as,
    encode, naive_size,
};
pub use crate::model::batch::{LeaseBatch, Row};
pub use crate::model::hlc::HybridTimestamp;
pub use crate::model::ids::{GroupId, Incarnation, NodeId, NodeName};
pub use crate::model::lease::{Lease, LeaseId};

// The protocol: the placement driver and a node, as state machines.
pub use crate::model::lease::{GrantDecision, LeaseGranted, LeaseGrantedResponse};
pub use crate::model::timings::Timings;
pub use crate::model::topology::{Assignment, ReaderVersion, Topology};
pub use crate::placement::driver::PlacementDriver;
pub use crate::placement::messages::{ClockReadings, Input as DriverInput, Output as DriverOutput};
pub use crate::placement::record::{StoredState, execute_request, read as read_leases};
pub use crate::placement::replica::{Input as ReplicaInput, Output as ReplicaOutput, Replica};
pub use crate::placement::storage_policy::{RetentionConfig, StorageFormat};

// A node in a program of one's own.
#[cfg(feature = "program")]
pub use crate::daemon::node::{
    NodeError,
    embedded::{EmbeddedNode, NodeOptions, RequestGuard},
    events::{LeaseEvent, LeaseEvents},
};
#[cfg(feature = "program")]
pub use crate::daemon::tls::{Tls, TlsFiles};

// Stores.
pub use crate::metastorage::memory::MemoryStore;
#[cfg(feature = "program")]
pub use crate::metastorage::sled::{SledOptions, SledStore};
pub use crate::metastorage::store::{Metastorage, StoreError, Transaction};

// Simulation.
pub use crate::cluster::Cluster;
pub use crate::cluster::scenario::{Scenario, ScenarioError};
pub use crate::sim::check::Checker;
pub use crate::sim::check::Violation;
pub use crate::sim::measure::{Distribution, MetricsCollector, RunMetrics};
pub use crate::sim::{Observer, Simulation, SimulationError};
