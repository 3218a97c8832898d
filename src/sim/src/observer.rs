//! The interface through which the checker, the metrics and the transcript follow a simulation.
//! [`Simulation`](crate::Simulation) calls each [`Observer`] before and after every event, and at
//! every access to the store. An observer must not influence the run, so that a seed gives the same
//! events with any observers.

use leasehold_driver::store_call::StoreCall;
use leasehold_format::model::diff::LeaseUpdate;
use leasehold_metadata::records::RecordError;
use leasehold_metadata::records::request::{BatchWrite, StoreReply};
use leasehold_metastorage::store::{Bytes, Metastorage, Revision, WatchEvent};
use leasehold_sketch::statistics::KeySnapshot;

use crate::cluster::Cluster;
use crate::cluster::event::{ClusterEvent, Event};

/// Receives the events of a [`Simulation`](crate::Simulation). Pass a
/// [`MetricsCollector`](crate::measure::MetricsCollector) to measure a run, a
/// [`Checker`](crate::check::Checker) to verify it, or `()` if you need neither.
pub trait Observer {
    /// Called just before the cluster handles an event, so `cluster` still has the state from
    /// before the event.
    #[doc(hidden)]
    fn before_event(&mut self, _cluster: &Cluster, _event: &Event) {}

    /// The store is about to execute a request.
    #[doc(hidden)]
    fn on_request(&mut self, _cluster: &Cluster, _store: &dyn Metastorage, _call: &StoreCall) {}

    /// The store has executed a request. The driver has not received the reply yet.
    #[doc(hidden)]
    fn on_reply(&mut self, _cluster: &Cluster, _store: &dyn Metastorage, _reply: &StoreReply) {}

    /// Called when a batch was written to the store. The batch is not durable yet, so a crash of
    /// the store can still lose it.
    #[doc(hidden)]
    fn on_stored(&mut self, _cluster: &Cluster, _update: &LeaseUpdate) {}

    /// Called when the fault `concurrent-write` has stored a batch. That fault imitates a foreign
    /// program that writes to the store without the drivers' knowledge.
    #[doc(hidden)]
    fn on_concurrent_write(
        &mut self,
        _cluster: &Cluster,
        _store: &dyn Metastorage,
        _write: &BatchWrite,
    ) {
    }

    /// Called for each new revision of the store. `_event` lists every key that the revision has
    /// changed, whether it holds leases or anything else.
    #[doc(hidden)]
    fn on_revision(&mut self, _cluster: &Cluster, _event: &WatchEvent) {}

    /// The store has lost all revisions after `kept`, by a crash or by a restore.
    #[doc(hidden)]
    fn on_truncated(&mut self, _cluster: &Cluster, _kept: Revision) {}

    /// The store has crashed and has lost all revisions after `kept`.
    #[doc(hidden)]
    fn on_store_crash(&mut self, _cluster: &Cluster, _store: &dyn Metastorage, _kept: Revision) {}

    /// The store has lost writes that it had acknowledged: it was restored from a backup, or keys
    /// were deleted or damaged.
    #[doc(hidden)]
    fn on_writes_lost(&mut self, _cluster: &Cluster, _store: &dyn Metastorage) {}

    /// A fault has deleted or damaged the given keys. This is called right after
    /// [`on_writes_lost`](Self::on_writes_lost).
    #[doc(hidden)]
    fn on_values_lost(&mut self, _cluster: &Cluster, _store: &dyn Metastorage, _keys: &[Bytes]) {}

    /// Called if the store's notification of a new batch could not be decoded, for example because
    /// a fault has damaged it. The simulator has then read the leases directly from the store.
    #[doc(hidden)]
    fn on_decode_error(&mut self, _cluster: &Cluster, _reason: &RecordError) {}

    /// A node has reported its key statistics for one window, the period over which load is
    /// measured.
    #[doc(hidden)]
    fn on_key_snapshot(&mut self, _cluster: &Cluster, _snapshot: &KeySnapshot) {}

    /// Called for each notable thing that happens in the cluster, such as a takeover, a crash or an
    /// outage.
    #[doc(hidden)]
    fn on_cluster_event(&mut self, _cluster: &Cluster, _event: &ClusterEvent) {}

    /// Called after each event, so that the observer can act as a client and ask nodes for guards.
    /// These requests have no effect on later events.
    #[doc(hidden)]
    fn send_requests(&mut self, _cluster: &mut Cluster) {}

    /// Called at the end of each step of the simulation, when the step's event and its immediate
    /// effects have been handled. It is also called after a step that did nothing, because the
    /// event was for a process that is paused or has restarted.
    fn after_step(&mut self, _cluster: &Cluster, _store: &dyn Metastorage) {}
}

/// Ignores all events.
impl Observer for () {}
