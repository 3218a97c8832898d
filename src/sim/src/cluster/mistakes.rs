//! Operations that simulate the mistakes and repairs of operators.
//!
//! A process that does not belong to the cluster runs the real code, but only for its handshakes,
//! and these take no time.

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
    /// Lets the previous process of a node connect to the drivers again.
    pub(super) fn wake_zombie(&mut self, index: usize) {
        let Some(mut zombie) = self.nodes[index].previous.take() else {
            return;
        };
        let now = self.nodes[index].monotonic.read(self.ctx.now);
        let wall_clock = self.nodes[index].clock.read(self.ctx.now);
        zombie.on_wall_clock(now, wall_clock);
        for driver in 0..self.drivers.len() {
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

    /// Stops all drivers and deletes the leases and the record. They start again with a new
    /// generation of the first record, as after `restore --longest-lease`.
    pub(super) fn recreate_cluster(&mut self, downtime: Duration) {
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

/// Connects a node to a driver of the generation before the node's, or else of another cluster.
/// Returns whether it stays connected.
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
    // Only the `Welcome`: the node must not depend on the driver's refusal.
    node.on_received(
        now,
        index,
        &endpoint
            .poll_transmit(driver_now, ctx.now, 0)
            .unwrap_or_default(),
    );
    node.close_reason(index).is_none()
}
