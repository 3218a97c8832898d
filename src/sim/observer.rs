//! [`Observer`]: receives every event of a simulation without influencing it.

use crate::cluster::Cluster;
use crate::cluster::event::{ClusterEvent, Event, StoreCall};
use crate::metastorage::store::{Metastorage, Revision};
use crate::model::diff::LeaseUpdate;
use crate::placement::messages::StoreReply;
use crate::placement::record::RecordError;
use crate::sketch::statistics::KeySnapshot;

/// Callbacks of a [`Simulation`](crate::sim::Simulation).
pub trait Observer {
    /// A process is about to handle an event.
    fn before_event(&mut self, _cluster: &Cluster, _event: &Event) {}

    /// The store is about to execute a request.
    fn on_request(&mut self, _cluster: &Cluster, _store: &dyn Metastorage, _call: &StoreCall) {}

    /// The store has executed a request. The driver has not received the reply yet.
    fn on_reply(&mut self, _cluster: &Cluster, _store: &dyn Metastorage, _reply: &StoreReply) {}

    /// A batch was written. The store has not synced it yet.
    fn on_stored(&mut self, _cluster: &Cluster, _update: &LeaseUpdate) {}

    /// A writer other than the drivers has stored a batch.
    fn on_concurrent_write(&mut self, _cluster: &Cluster, _store: &dyn Metastorage) {}

    /// The store has crashed and has lost all revisions after `kept`.
    fn on_store_crash(&mut self, _cluster: &Cluster, _store: &dyn Metastorage, _kept: Revision) {}

    /// The store has lost acknowledged writes: it was restored from a backup, or keys were deleted.
    fn on_writes_lost(&mut self, _cluster: &Cluster, _store: &dyn Metastorage) {}

    /// An event of the watch could not be decoded, and the stored batch was read instead.
    fn on_decode_error(&mut self, _cluster: &Cluster, _reason: &RecordError) {}

    /// A node has completed the key statistics of a window.
    fn on_key_snapshot(&mut self, _cluster: &Cluster, _snapshot: &KeySnapshot) {}

    /// The cluster has reported an event.
    fn on_cluster_event(&mut self, _cluster: &Cluster, _event: &ClusterEvent) {}

    /// An event was handled, and its outputs were processed. Also called for an event that waits for a paused
    /// process, or that was dropped because its process has restarted.
    fn after_step(&mut self, _cluster: &Cluster, _store: &dyn Metastorage) {}
}

/// Ignores all events.
impl Observer for () {}
