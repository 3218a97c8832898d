//! Simulates the mistakes and the repairs of operators. These are the operations `zombie-node`,
//! `wrong-store` and `recreate-cluster`.
//!
//! The first two need a process that does not belong to the cluster. A *zombie* is an old process
//! of a node that has only hung, and wakes up after its replacement has started. A *stray driver*
//! runs on the store of another cluster, or of an earlier generation. Both run the real code, but
//! only for the handshake, which bypasses the network and takes no simulated time.

use std::sync::Arc;
use std::time::Duration;

use leasehold_driver::DriverInput;
use leasehold_exchange::config::ConnectionConfig;
use leasehold_exchange::endpoint::Endpoint;
use leasehold_exchange::packet::SUPPORTED_VERSIONS;
use leasehold_format::model::identity::{ClusterId, ClusterIdentity};
use leasehold_format::model::time::LocalTime;
use leasehold_metadata::catalog::Catalog;
use leasehold_node::Node;

use crate::cluster::Cluster;
use crate::cluster::context::Context;
use crate::cluster::event::{ClusterEvent, ClusterOutput};
use crate::cluster::process::{exact_local_time, exact_wall_time};

impl Cluster {
    /// Lets the previous process of a node send its handshake to the drivers, as if that process
    /// had only hung instead of stopping. The drivers must not mistake it for the node's current
    /// process. Does nothing if the node has never stopped, or if its previous process has been
    /// woken already.
    pub(super) fn wake_zombie(&mut self, index: usize) {
        let Some(mut zombie) = self.nodes[index].previous.take() else {
            return;
        };
        let now = self.nodes[index].monotonic.read(self.ctx.now);
        let wall_clock = self.nodes[index].clock.read(self.ctx.now);
        zombie.on_wall_clock(now, wall_clock);
        for driver in 0..self.drivers.len() {
            // A paused driver is skipped. It must not run, but `step_driver` below would make it
            // handle the handshake at once.
            if self.drivers[driver].mailbox.is_paused() {
                continue;
            }
            let id = self.connections.unused_id();
            zombie.on_connected(now, driver, None);
            let hello = zombie
                .poll_transmit(now, wall_clock, driver)
                .unwrap_or_default();
            for input in [
                DriverInput::Connected(id, None),
                DriverInput::Received(id, &hello),
                DriverInput::Closed(id),
            ] {
                self.step_driver(driver, input);
            }
        }
    }

    /// Simulates the loss of the store, and the operator's repair with `restore --longest-lease`.
    /// All drivers stop, and the leases and the cluster record are deleted. After `downtime`, the
    /// drivers start a new generation with the cluster record from the start of the run.
    pub(super) fn recreate_cluster(&mut self, downtime: Duration) {
        // The keys can't be deleted while the store is down, paused or full, so the operation is
        // skipped.
        if !self.store.accepts_writes(self.ctx.now) {
            return;
        }
        (0..self.drivers.len()).for_each(|driver| self.restart_driver(driver, downtime));
        let mut record = self.first_catalog.record().clone();
        record.begin_generation(exact_wall_time(self.ctx.now), Some(self.longest_lease));
        self.first_catalog = Arc::new(self.first_catalog.with_record(record));

        self.ctx.emit(ClusterEvent::NewGeneration);
        for prefix in ["lease/", "cluster/"] {
            self.ctx
                .outputs
                .push(ClusterOutput::DeleteKeys(prefix.to_owned()));
        }
    }
}

/// Runs the handshake between a node and a driver that has the wrong store. That driver belongs to
/// the generation before the node's, or to another cluster if the node's generation is 0. Returns
/// whether the node stays connected, which would be a bug.
pub(super) fn follows_stray_driver(
    ctx: &Context,
    own: &Catalog,
    node: &mut Node,
    now: LocalTime,
    index: usize,
) -> bool {
    let mut cluster = node.cluster().unwrap_or_default();
    match &mut cluster {
        ClusterIdentity { id, generation: 0 } => *id = ClusterId::from_halves(1, 1),
        ClusterIdentity { generation, .. } => *generation -= 1,
    }
    let config = ctx
        .scenario
        .driver_config(index, SUPPORTED_VERSIONS.max)
        .connections(own, ctx.scenario.timings);
    let mut endpoint = Endpoint::new(ConnectionConfig { cluster, ..config });
    let driver_now = exact_local_time(ctx.now);
    endpoint.add_connection(driver_now, ctx.now, 0);
    node.on_connected(now, index, None);
    let hello = node
        .poll_transmit(now, exact_wall_time(ctx.now), index)
        .unwrap_or_default();
    endpoint.receive(driver_now, 0, &hello, &mut Vec::new());
    // The node gets only the driver's first packet, the `Welcome`. The driver's next packet would
    // refuse the node. That packet is left out, to test that the node itself notices that the
    // driver belongs to the wrong cluster or generation.
    let welcome = endpoint.poll_transmit(driver_now, ctx.now, 0);
    node.on_received(now, index, &welcome.unwrap_or_default());
    node.close_reason(index).is_none()
}
