//! A machine with a fixed clock, and stores with a cluster in them.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::identity::ClusterId;
use leasehold_format::model::ids::{Incarnation, NodeId};
use leasehold_format::model::lease::Lease;
use leasehold_format::model::time::{ClusterTime, WallTime};
use leasehold_metadata::catalog::Catalog;
use leasehold_metadata::catalog::storage_policy::StorageFormat;
use leasehold_metadata::config::{Origin, Settings};
use leasehold_metadata::records::cluster::read_catalog;
use leasehold_metadata::records::execute_request;
use leasehold_metadata::records::request::{BatchWrite, StoreReply, StoreRequest};
use leasehold_metadata::start::{Environment, InitRequest, Initialized, StartError, initialize};
use leasehold_metastorage::memory::MemoryStore;
use leasehold_metastorage::store::{Metastorage, Op, Transaction};
use serde_json::{Value, json};

/// The wall clock of each test.
pub const NOW: ClusterTime = ClusterTime::from_millis(1_800_000_000_000);

/// A machine on which no time passes.
#[derive(Default)]
pub struct TestEnvironment {
    draws: Cell<u64>,
    pub sleeps: Cell<u32>,
    /// What another process does during the next sleep.
    pub during_sleep: RefCell<Option<Box<dyn FnOnce()>>>,
}

impl Environment for TestEnvironment {
    fn wall_clock(&self) -> WallTime {
        WallTime::from_micros(NOW.micros())
    }

    fn random(&self) -> u64 {
        self.draws.set(self.draws.get() + 1);
        self.draws.get()
    }

    fn sleep(&self, _: Duration) {
        self.sleeps.set(self.sleeps.get() + 1);
        if let Some(action) = self.during_sleep.take() {
            action();
        }
    }
}

/// An id that no [`TestEnvironment`] draws.
pub fn other_id() -> ClusterId {
    ClusterId::from_halves(77, 77)
}

/// The settings of a JSON object, as flags.
pub fn flags(values: Value) -> Settings {
    let mut settings = Settings::default();
    for (name, value) in values.as_object().unwrap() {
        settings.set(name, value.clone(), Origin::Flag);
    }
    settings
}

/// A request for one table with two partitions.
pub fn request() -> InitRequest {
    InitRequest {
        settings: flags(json!({"tables": 1, "partitions": 2})).config_values(),
        ..InitRequest::default()
    }
}

/// A [`request`] that brings a lost cluster back.
pub fn request_for(id: ClusterId) -> InitRequest {
    InitRequest {
        cluster_id: Some(id),
        old_drivers_stopped: true,
        ..request()
    }
}

/// Runs `init` on a store that no driver shares.
pub fn init(store: &MemoryStore, request: &InitRequest) -> Result<Initialized, StartError> {
    initialize(store, false, request, &TestEnvironment::default())
}

/// A store with the cluster of [`request`], and with its leases.
pub fn real_cluster() -> (MemoryStore, ClusterId) {
    let store = MemoryStore::new();
    let id = init(&store, &request()).unwrap().cluster_id;
    write_leases(&store, NOW);
    (store, id)
}

/// Stores the first batch, with leases for the two partitions of [`request`].
pub fn write_leases(store: &MemoryStore, time: ClusterTime) {
    let holder = Incarnation {
        name: "a".into(),
        id: NodeId::from_halves(1, 2),
    };
    let time = HybridTimestamp::from_time(time);
    let leases = ["table/1/0", "table/1/1"].map(|group| {
        Lease::new(
            group.parse().unwrap(),
            &holder,
            time,
            time.plus(Duration::from_secs(5)),
        )
    });
    let batch = LeaseBatch::from_leases(&leases).unwrap();
    let write = BatchWrite::first(batch, StorageFormat::default(), time);
    let reply = execute_request(store, StoreRequest::Write(Box::new(write)), None);
    assert!(matches!(reply, StoreReply::Written { .. }), "{reply:?}");
}

pub fn catalog(store: &MemoryStore) -> Catalog {
    read_catalog(store).unwrap().unwrap()
}

pub fn put(store: &MemoryStore, key: &[u8], value: &[u8]) {
    store.invoke(Transaction::put(key, value.to_vec())).unwrap();
}

pub fn delete(store: &MemoryStore, key: &[u8]) {
    let transaction = Transaction {
        success: vec![Op::Delete(key.into())],
        ..Transaction::default()
    };
    store.invoke(transaction).unwrap();
}

/// The error of a command, which must leave the store as it was.
#[track_caller]
pub fn refusal<T>(
    store: &MemoryStore,
    command: impl FnOnce() -> Result<T, StartError>,
) -> StartError {
    let revision = store.revision().unwrap();
    let error = command().err().expect("the command is refused");
    assert_eq!(store.revision().unwrap(), revision, "{error}");
    error
}
