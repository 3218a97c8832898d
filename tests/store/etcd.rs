//! The etcd store: outages, latency, limits, access, and servers with other clients. Each test that needs
//! servers starts its own.

mod connections;
mod latency;
mod limits;
mod outages;
mod restore;
mod rules;
mod shared_server;

use leasehold::internals::metastorage::store::{Metastorage, Op, Outcome, StoreError, Transaction};

/// Sets a key, without a condition.
fn put(store: &dyn Metastorage, key: &str, value: &[u8]) -> Result<Outcome, StoreError> {
    store.invoke(Transaction {
        success: vec![Op::Put(key.as_bytes().into(), value.into())],
        ..Transaction::default()
    })
}
