//! Turns each [`DaemonEvent`] into a log line, and chooses its level. The `ViewUpdater` calls this
//! for every event. Outages are logged in `outage_reporter.rs` instead.

use leasehold_driver::clock::ClockState;
use leasehold_driver::messages::DriverEvent;
use leasehold_format::model::time::DurationExt;
use leasehold_metadata::catalog::change::CatalogChange;
use leasehold_metadata::catalog::setting::to_text;
use tracing::{debug, info, warn};

use crate::event::{DaemonEvent, LocalClusterEvent};

pub(crate) fn log_event(event: &DaemonEvent) {
    match event {
        DaemonEvent::Driver { driver, event } => log_driver_event(*driver, event),
        DaemonEvent::NodeUp(node) => info!(node = %node.name, id = %node.id, "node up"),
        DaemonEvent::NodeDown(name) => info!(node = %name, "node down"),
        DaemonEvent::DriverClock {
            driver,
            state: ClockState::Wrong(ahead),
        } => warn!(
            driver,
            ahead_ms = ahead.millis(),
            "this driver's clock differs from the nodes' by more than max-skew: it does not become active. Set the machine's clock"
        ),
        DaemonEvent::DriverClock { driver, .. } => {
            info!(driver, "this driver's clock is right again");
        }
        DaemonEvent::DriverClockMoved { driver, added } => warn!(
            driver,
            added_ms = added.millis(),
            "cluster time differs from this machine's clock: the driver adds the difference"
        ),
        DaemonEvent::Disconnected(node, reason) => info!(%node, %reason, "connection closed"),
        DaemonEvent::Catalog(change) => log_catalog_change(change),
        DaemonEvent::Local(event) => log_local_event(event),
    }
}

fn log_catalog_change(change: &CatalogChange) {
    match change {
        CatalogChange::MemberState(node, state) => {
            info!(%node, state = state.name(), "node changed");
        }
        CatalogChange::Settings(values) => {
            for (name, value) in values {
                info!("the cluster's {name} is now {}", to_text(value));
            }
        }
        CatalogChange::TablesCreated(groups) => info!(groups, "tables created"),
        CatalogChange::TablesDropped(groups) => info!(groups, "tables dropped"),
        CatalogChange::ReplicasMoved => debug!(event = ?change, "cluster event"),
    }
}

fn log_local_event(event: &LocalClusterEvent) {
    match event {
        LocalClusterEvent::OperationRefused(reason) => warn!("operation refused: {reason}"),
        LocalClusterEvent::DriverUp(driver) => info!(driver, "driver up"),
        LocalClusterEvent::DriverDown(driver) => info!(driver, "driver down"),
        LocalClusterEvent::Healed => info!("all faults have ended"),
        LocalClusterEvent::WatchResynced(process) => {
            info!(%process, "read the leases again, because history compaction deleted changes that the watch had \
             not delivered");
        }
        event => debug!(?event, "cluster event"),
    }
}

fn log_driver_event(driver: usize, event: &DriverEvent) {
    match event {
        DriverEvent::Active { epoch } => info!(driver, epoch, "driver is active"),
        DriverEvent::SteppedDown => warn!(driver, "driver stepped down"),
        DriverEvent::WriteConflict => {
            warn!(driver, "batch not stored: another process wrote first");
        }
        DriverEvent::WriteUnknown(reason) => {
            warn!(driver, reason, "outcome of a batch write is unknown");
        }
        DriverEvent::WrongClock { node, ahead } => {
            warn!(driver, %node, ahead_ms = ahead.millis(), "a node's clock is wrong: it gets no new lease");
        }
        DriverEvent::ClockCorrected(node) => info!(driver, %node, "a node's clock is right again"),
        DriverEvent::Stalled(node) => {
            warn!(driver, %node, "a node is up but does not serve: its leases go to other replicas, if these can");
        }
        DriverEvent::ServiceDown(node, true) => {
            warn!(driver, %node, "the service of a node is down: its leases go to other replicas, if these can");
        }
        DriverEvent::ServiceDown(node, false) => {
            info!(driver, %node, "the service of a node is healthy");
        }
        DriverEvent::Resumed(node) => info!(driver, %node, "a node gets its renewals again"),
        DriverEvent::CommandsLost => warn!(
            driver,
            "commands are lost: the store has lost them and has accepted others since. Check tables, nodes and settings"
        ),
        DriverEvent::UnknownVersionReplaced(_) => warn!(
            driver,
            "commands are lost if another driver has accepted any since the store was restored: this driver stores its own cluster record again. Check tables, nodes and settings"
        ),
        DriverEvent::RecordRestored => warn!(
            driver,
            "the stored cluster record was incomplete or damaged: it is stored again"
        ),
        DriverEvent::Damaged(damage) => warn!(
            driver,
            "a value that was read from the store is missing or damaged: {damage}"
        ),
        DriverEvent::StateLost(evidence) => warn!(driver, "the store has lost writes: {evidence}"),
        DriverEvent::UnstoredLeases(report) => warn!(
            driver,
            "{report}: the store may have lost writes, or a driver's clock went back"
        ),
        DriverEvent::WaitingForLostLeases(wait) => info!(driver, "{wait}"),
        DriverEvent::LatencyNearTakeover { latency, takeover } => warn!(
            driver,
            latency_ms = latency.millis(),
            takeover_ms = takeover.millis(),
            "a store call took half of the takeover time or more: drivers can replace each other without a fault"
        ),
        DriverEvent::ClockBehindLeases(lag) => warn!(
            driver,
            behind_ms = lag.millis(),
            "this driver's clock is behind the stored leases, so it stays a standby until it has caught up"
        ),
        DriverEvent::StoreSlow(true) => warn!(
            driver,
            "the store answers too late to renew leases in time: a standby takes over if it gets faster answers"
        ),
        DriverEvent::BatchTooLarge(reason) => warn!(
            "a batch is too large, so the driver stores smaller ones, and new tables may get no leases: {reason}"
        ),
        DriverEvent::BalancingPaused => warn!(
            driver,
            "no lease moves for balance while store calls take longer than balance-max-latency"
        ),
        DriverEvent::StoreSlow(false) => info!(driver, "the store answers in time again"),
        DriverEvent::ReachesMoreNodes { own, active } => warn!(
            driver,
            own, active, "taking over: this driver reaches more nodes than the active one"
        ),
        // These events occur for every batch or lease, which is too often for the log.
        DriverEvent::BatchStored { .. } | DriverEvent::Redirected(_) => {}
        // `OutageReporter` logs the start and the end of each outage.
        DriverEvent::Outage(_) => {}
        event => debug!(driver, ?event, "driver event"),
    }
}
