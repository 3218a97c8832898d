//! Sizes and settings that are too much for the store or for a driver.

use leasehold_metadata::records::cluster::RECORD_KEY;
use leasehold_metadata::start::{InitRequest, start_driver};
use leasehold_metastorage::memory::MemoryStore;
use leasehold_metastorage::mvcc::Limits;
use serde_json::{Value, json};

use crate::support::{TestEnvironment, catalog, flags, init, put, refusal};

/// A store with etcd's default limit.
fn small_store() -> MemoryStore {
    MemoryStore::with_limits(Limits {
        max_transaction_bytes: 1_536 << 10,
        ..Limits::default()
    })
}

fn request(settings: Value) -> InitRequest {
    InitRequest {
        settings: flags(settings).config_values(),
        ..InitRequest::default()
    }
}

#[test]
fn cluster_above_a_limit_is_not_created() {
    for (store, settings, limit) in [
        (
            small_store(),
            json!({"tables": 32_000, "lease-interval": "10s"}),
            "1572864 bytes",
        ),
        (
            small_store(),
            json!({"tables": 8_000, "format": "compact"}),
            "1572864 bytes",
        ),
        (
            MemoryStore::new(),
            json!({"tables": 25_001}),
            "limit is 625,000",
        ),
        (
            MemoryStore::new(),
            json!({"tables": 1, "partitions": 625_001}),
            "limit is 625,000",
        ),
        (
            MemoryStore::new(),
            json!({"tables": 80_001, "lease-interval": "1m"}),
            "limit is 2,000,000",
        ),
        (
            MemoryStore::new(),
            json!({"tables": 10_000, "format": "naive"}),
            "too late in the format naive",
        ),
    ] {
        let error = refusal(&store, || init(&store, &request(settings)));
        assert!(
            error.is_usage() && error.to_string().contains(limit),
            "{error}"
        );
    }
}

#[test]
fn cluster_above_a_limit_starts_unless_a_setting_lowers_that_limit() {
    let large = MemoryStore::new();
    init(
        &large,
        &request(json!({"tables": 40_000, "lease-interval": "10s"})),
    )
    .unwrap();
    let store = small_store();
    put(&store, RECORD_KEY, catalog(&large).encoded());
    let start = |settings| {
        start_driver(
            &store,
            false,
            &flags(settings),
            None,
            &TestEnvironment::default(),
        )
    };
    for settings in [
        json!({"format": "compact"}),
        json!({"lease-interval": "1s", "max-skew": "20ms"}),
    ] {
        let error = refusal(&store, || start(settings));
        assert!(error.to_string().contains("its limit is"), "{error}");
    }
    assert!(start(json!({})).is_ok());
    assert!(start(json!({"retain": "1h"})).is_ok());
}
