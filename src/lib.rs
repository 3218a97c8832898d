//! **leasehold**: a lease manager for a cluster's metadata that you can simulate, run and measure.
//!
//! The library reads and writes lease batches in several byte formats, simulates clusters under
//! faults, forecasts their outages, and makes a program a node of a real cluster.
//!
//! | to | begin at |
//! |---|---|
//! | read and write leases | [`decode`], [`encode`], [`LeaseBatch`] |
//! | store only the changes between batches | [`DeltaLog`] |
//! | measure a format of your own | `compare`, with the feature of that name |
//! | simulate a cluster and check it | [`Scenario`], [`Simulation`], [`MetricsCollector`], [`Checker`] |
//! | forecast outages and stored bytes | [`plan`] |
//! | import a dump of Apache Ignite 3 | `import`, with the feature of that name |
//! | hold leases in your program | `EmbeddedNode`, with the feature `node` |
//!
//! # Cargo features
//!
//! | feature | adds | its build needs |
//! |---|---|---|
//! | `program` (default) | the `leasehold` program: commands, daemon, HTTP server, leases stored on disk. Includes `compare`, `import`, `node`, `simulator` and `tls` | a C compiler |
//! | `compare` | the benchmark of `leasehold compare`, for codecs of your own | a C compiler |
//! | `import` | the import of Apache Ignite 3, and the store on disk. Includes `simulator` | a C compiler |
//! | `node` | `EmbeddedNode`, on tokio. Includes `zstd` | a C compiler |
//! | `simulator` | simulations, forecasts and the store in memory | |
//! | `zstd` | Zstandard for packets between processes; without it they use LZ4 | a C compiler |
//! | `tls` | TLS for the HTTP API and between drivers and nodes. Includes `node` | a C compiler |
//! | `etcd` | leases stored in etcd. Includes `program` | `protoc` |
//!
//! The formats need no feature. In a program of your own, choose only what it uses. Here, `path`
//! leads to your clone of the repository:
//!
//! ```toml
//! [dependencies]
//! leasehold = { path = "../leasehold", default-features = false, features = ["node"] }
//! ```
//!
//! # First steps
//!
//! [`decode`] reads a batch in any format, such as the value that Apache Ignite 3 stores.
//! [`encode`] writes one:
//!
//! ```
//! use std::time::Duration;
//! use leasehold::{Format, HybridTimestamp, Incarnation, Lease, LeaseBatch, NodeId};
//! use leasehold::{decode, encode};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let holder = Incarnation { name: "node1".into(), id: NodeId::from_halves(1, 2) };
//! let start = HybridTimestamp::new(1_700_000_000_000, 0)?;
//! let expiration = start.plus(Duration::from_secs(5));
//! let lease = Lease::new("table/1/0".parse()?, &holder, start, expiration);
//!
//! let bytes = encode(Format::CompactV2, &LeaseBatch::from_leases([&lease])?)?;
//! let decoded = decode(&bytes)?;
//! assert_eq!(decoded.format, Format::CompactV2);
//! assert!(decoded.batch.leases().eq([lease]));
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
//! assert_eq!(stored.batch().len(), 20);
//! # Ok(())
//! # }
//! ```
//!
//! [`plan`] forecasts what a failure costs, at its best and at its worst moment:
//!
//! ```
//! use std::time::Duration;
//! use leasehold::Scenario;
//! use leasehold::plan::{failures::Failure, trial::Trial};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let trial = Trial::new(&Scenario::parse("tables = 1")?, None, Duration::ZERO);
//! let crash = Failure::Nodes { nodes: trial.busiest_node() }.cost(&trial)?;
//! assert_eq!(crash.outage.worst.lost, 0);
//! assert!(crash.outage.worst.unserved < Duration::from_secs(7));
//! # Ok(())
//! # }
//! ```
//!
//! This package has three short programs that show more. Run them with `cargo run --example NAME`:
//!
//! * `codec`: measure JSON beside leasehold's formats. Add `--release` to get meaningful times
//! * `counter`: a sharded counter with fenced writes, on an `EmbeddedNode`
//! * `failure`: simulate the crash of a node, and measure for how long partitions were without a
//!   lease
//!
//! The package `leasehold-format` has the formats alone, and the example `decode`, which compares
//! the size of a batch in all of them. The other packages whose names begin with `leasehold-` are
//! internal.

#![forbid(unsafe_code)]
// docs.rs shows the feature that an item needs.
#![cfg_attr(docsrs, feature(doc_cfg))]

// Leases and their byte formats.
pub use leasehold_format::codec::{
    DecodeError, DecodeErrorKind, DecodeLimits, Decoded, DeltaError, DeltaLog, EncodeError, Format,
    LeaseBatchView, decode, decode_as, decode_lenient, encode, naive_size,
};
pub use leasehold_format::model::batch::{BatchError, LeaseBatch};
pub use leasehold_format::model::diff::LeaseChange;
pub use leasehold_format::model::hlc::HybridTimestamp;
pub use leasehold_format::model::identity::ClusterId;
pub use leasehold_format::model::ids::{
    GroupId, GroupKind, IdError, Incarnation, NodeId, NodeName,
};
pub use leasehold_format::model::lease::{Lease, LeaseId, LeaseRef, LeaseState};
pub use leasehold_format::model::row::Row;
pub use leasehold_format::model::rows::Rows;
pub use leasehold_format::model::time::{ClusterTime, SignedDuration};

/// Measures a format of your own beside leasehold's formats, with the code of `leasehold compare`.
///
/// Make a [`Codec`](compare::Codec) from two functions, choose the leases with a
/// [`Subject`](compare::Subject), and call [`measure`](compare::measure). It checks that the leases
/// come back equal, and then runs all encoders and decoders in turn, for many rounds. Build with
/// `--release`, because the times of a debug build mean little.
///
/// Each codec encodes from a [`LeaseBatch`] and decodes to one. If yours works on a list of leases,
/// its times include the conversion. `leasehold compare --all` shows what that conversion adds to
/// leasehold's formats.
///
/// # Examples
///
/// ```
/// use leasehold::compare::{Codec, Subject, measure};
/// use leasehold::{Lease, LeaseBatch};
///
/// let json = Codec::new(
///     "json",
///     |batch| Ok(serde_json::to_vec(&batch.leases().collect::<Vec<_>>())?),
///     |bytes| {
///         let leases: Vec<Lease> = serde_json::from_slice(bytes)?;
///         Ok(LeaseBatch::from_leases(&leases)?)
///     },
/// );
/// let report = measure(&Subject::workload("restart-storm")?, vec![json])?;
/// print!("{report}");
/// for (name, figures) in report.iter() {
///     println!("{name} decodes {} bytes in {} s", figures.bytes, figures.decode.median);
/// }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[cfg(feature = "compare")]
pub mod compare {
    pub use leasehold_compare::codec::{Codec, CodecError, CodecErrorKind};
    pub use leasehold_compare::report::{Report, measure};
    pub use leasehold_compare::subject::{Subject, SubjectError};
    pub use leasehold_compare::timing::{Measurement, Timing};
}

// A node in a program of one's own.
#[cfg(feature = "node")]
pub use leasehold_embed::{
    NodeError,
    bearer::BearerTokens,
    embedded::{EmbeddedNode, NodeOptions, RequestGuard, Route},
    events::{LeaseEvent, LeaseEvents},
    reload::CredentialsError,
    tls::{Tls, TlsFiles},
};

// Stores.
#[cfg(feature = "simulator")]
pub use leasehold_metadata::records::{ReadError, StoredState, read as read_leases};
#[cfg(feature = "simulator")]
pub use leasehold_metastorage::{
    memory::MemoryStore,
    store::{Metastorage, Reason, ReasonKind, StoreError},
};
#[cfg(feature = "import")]
pub use leasehold_stores::sled::{SledOptions, SledStore, is_catching_panic};

// Simulations and forecasts.
#[cfg(feature = "simulator")]
pub use leasehold_metadata::catalog::error::SettingError;
#[cfg(feature = "simulator")]
pub use leasehold_metadata::catalog::timings::Timings;
#[cfg(feature = "simulator")]
pub use leasehold_scenario::{FileError, Scenario, ScenarioError};
#[cfg(feature = "simulator")]
pub use leasehold_sim::{
    Observer, Simulation, SimulationError,
    check::{Checker, Invariant, Violation},
    cluster::Cluster,
    measure::{Distribution, MetricsCollector, RunMetrics},
    plan,
};

// Dumps of Apache Ignite 3.
/// Imports the leases of an Apache Ignite 3 cluster into a new store.
///
/// An [`Importer`](import::Importer) reads a dump of the cluster's metastorage, or single batches.
/// It stores each batch with its revision and its time, finds the outages in them, and describes
/// the cluster, so that simulations can continue from it.
///
/// # Examples
///
/// ```
/// use leasehold::import::Importer;
/// use leasehold::{SledStore, decode};
///
/// # use std::time::Duration;
/// # use leasehold::{HybridTimestamp, Incarnation, Lease, NodeId};
/// # let holder = Incarnation { name: "node1".into(), id: NodeId::from_halves(1, 2) };
/// # let start = HybridTimestamp::new(1_700_000_000_000, 0)?;
/// # let expiration = start.plus(Duration::from_secs(5));
/// # let lease = Lease::new("table/1/0".parse()?, &holder, start, expiration);
/// # let batch = leasehold::LeaseBatch::from_leases([&lease])?;
/// # let bytes = leasehold::encode(leasehold::Format::Compact, &batch)?;
/// let store = SledStore::create_temporary()?;
/// let warn = |warning: &str| eprintln!("{warning}");
/// let mut importer = Importer::new(&store, &warn)?;
/// importer.add_single_batch("leases.bin".to_owned(), &bytes, decode(&bytes)?)?;
/// assert_eq!(importer.finish()?.batches, 1);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[cfg(feature = "import")]
pub mod import {
    pub use leasehold_import::{
        DETECTION_BYTES, DumpCounts, ImportError, Importer, LeaseSettings, MAX_BATCH_BYTES,
        ObjectSummary, Summary, is_dump,
    };
}
