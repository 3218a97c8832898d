//! **This crate is internal.** Its API can change in any release, so use the package `leasehold`
//! instead.
//!
//! The metastorage: a multi-version key-value store with conditional transactions and watches, like
//! etcd. Drivers keep their leases in it, but this crate treats all values as bytes.
//!
//! Begin at [`store::Metastorage`], the interface. [`mvcc`] has the rules that its implementations
//! share. [`memory`] is the one that simulations use, and `leasehold-stores` has those on disk and
//! in etcd. [`faulty`] injects faults into any of them.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

pub mod faulty;
pub mod memory;
pub mod mvcc;
pub mod notify;
pub mod store;
