//! The etcd store: outages, latency, limits, access, and servers with other clients. Each test that
//! needs servers starts its own.

mod connections;
mod latency;
mod limits;
mod outages;
mod restore;
mod rules;
