//! [`Observer`]: receives every event of a simulation without influencing it.

use leasehold_driver::store_call::StoreCall;
use leasehold_format::model::diff::LeaseUpdate;
use leasehold_metadata::records::RecordError;
use leasehold_metadata::records::request::{BatchWrite, StoreReply};
use leasehold_metastorage::store::{Bytes, Metastorage, Revision, WatchEvent};
use leasehold_sketch::statistics::KeySnapshot;

use crate::cluster::Cluster;
use crate::cluster::event::{ClusterEvent, Event};

/// Receives the events of a [`Simulation`](crate::Simulation): a
/// [`MetricsCollector`](crate::measure::MetricsCollector), a [`Checker`](crate::check::Checker), or
/// `()` for none.
pub trait Observer {
    /// A process is about to handle an event.
    #[doc(hidden)]
    fn before_event(&mut self, _cluster: &Cluster, _event: &Event) {}

    /// The store is about to execute a request.
    #[doc(hidden)]
    fn on_request(&mut self, _cluster: &Cluster, _store: &dyn Metastorage, _call: &StoreCall) {}

    /// The store has executed a request. The driver has not received the reply yet.
    #[doc(hidden)]
    fn on_reply(&mut self, _cluster: &Cluster, _store: &dyn Metastorage, _reply: &StoreReply) {}

    /// A batch was written. The store has not synced it yet.
    #[doc(hidden)]
    fn on_stored(&mut self, _cluster: &Cluster, _update: &LeaseUpdate) {}

    /// A writer other than the drivers has stored a batch.
    #[doc(hidden)]
    fn on_concurrent_write(
        &mut self,
        _cluster: &Cluster,
        _store: &dyn Metastorage,
        _write: &BatchWrite,
    ) {
    }

    /// The store has a new revision. The event has the changes of all keys.
    #[doc(hidden)]
    fn on_revision(&mut self, _cluster: &Cluster, _event: &WatchEvent) {}

    /// The store has lost all revisions after `kept`, by a crash or by a restore.
    #[doc(hidden)]
    fn on_truncated(&mut self, _cluster: &Cluster, _kept: Revision) {}

    /// The store has crashed and has lost all revisions after `kept`.
    #[doc(hidden)]
    fn on_store_crash(&mut self, _cluster: &Cluster, _store: &dyn Metastorage, _kept: Revision) {}

    /// The store has lost acknowledged writes: it was restored from a backup, or keys were deleted.
    #[doc(hidden)]
    fn on_writes_lost(&mut self, _cluster: &Cluster, _store: &dyn Metastorage) {}

    /// These keys were deleted or damaged. It follows [`on_writes_lost`](Self::on_writes_lost).
    #[doc(hidden)]
    fn on_values_lost(&mut self, _cluster: &Cluster, _store: &dyn Metastorage, _keys: &[Bytes]) {}

    /// An event of the watch could not be decoded, and the stored batch was read instead.
    #[doc(hidden)]
    fn on_decode_error(&mut self, _cluster: &Cluster, _reason: &RecordError) {}

    /// A node has completed the key statistics of a window.
    #[doc(hidden)]
    fn on_key_snapshot(&mut self, _cluster: &Cluster, _snapshot: &KeySnapshot) {}

    /// The cluster has reported an event.
    #[doc(hidden)]
    fn on_cluster_event(&mut self, _cluster: &Cluster, _event: &ClusterEvent) {}

    /// An event was handled, and clients may send requests to the nodes.
    #[doc(hidden)]
    fn send_requests(&mut self, _cluster: &mut Cluster) {}

    /// An event was handled, and its outputs were processed. Also called for an event that waits
    /// for a paused process, or that was dropped because its process has restarted.
    fn after_step(&mut self, _cluster: &Cluster, _store: &dyn Metastorage) {}
}

/// Ignores all events.
impl Observer for () {}
