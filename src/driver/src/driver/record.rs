//! Decides when a driver reads the cluster record, and passes each new version of its tables,
//! members and settings to the placement driver.

use std::sync::Arc;
use std::time::Duration;

use leasehold_format::model::ids::NodeName;
use leasehold_format::model::time::{DurationExt, LocalTime};
use leasehold_metadata::catalog::Catalog;
use leasehold_metadata::records::request::StoreReply;

use crate::driver::{Driver, DriverClocks, DriverOutput};
use crate::messages::{Input, Output, RequestId};
use crate::record_sync::SyncOutput;

/// Interval at which a driver reads the cluster record if the cluster has other drivers, whose
/// changes of that record it must notice.
const SHARED_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Interval at which a driver reads the cluster record if it is the only driver. No other driver
/// can change the record then, so the read only has to notice if the store has lost it.
const SINGLE_POLL_INTERVAL: Duration = Duration::from_secs(10);

impl Driver {
    /// Handles the store's reply to a read or a change of the cluster record.
    pub(super) fn on_record_reply(&mut self, now: LocalTime, id: RequestId, reply: StoreReply) {
        let due_changes = |catalog: &Catalog| {
            if !std::ptr::eq(catalog, &*self.catalog) {
                // The reply has brought a new version of the cluster record. The planned changes of
                // the members, such as the replacement of a dead node, are for the old version, so
                // they are worked out again. If they were skipped instead, a series of commands
                // could keep delaying them. See the test
                // `commands_do_not_delay_the_stored_downtime`.
                self.member_changes
                    .update(now, catalog, &self.topology, &self.placement);
            }
            self.member_changes.apply_due(
                now,
                catalog,
                &self.catalog,
                &self.topology,
                &self.placement,
                &self.endpoint,
            )
        };
        let availability = |node: &NodeName| self.placement.availability(node);
        let epoch = self.placement.active_epoch();
        self.record
            .on_reply(now, id, reply, epoch, &availability, due_changes);
    }

    pub(super) fn review_members(&mut self, clocks: DriverClocks) {
        self.member_changes.update(
            clocks.coarse_now(),
            &self.catalog,
            &self.topology,
            &self.placement,
        );
    }

    /// Lets the driver create tables once each node has reported its highest table id.
    pub(super) fn end_wait_for_table_ids(&mut self) {
        let mut nodes = self.catalog.nodes().iter();
        if nodes.all(|name| self.topology.id_of(name).is_some()) {
            self.record.creates_tables_from = LocalTime::ZERO;
        }
    }

    /// Reads the cluster record if that is due: at once if the driver has a change of the members
    /// to store, and otherwise at a regular interval.
    pub(super) fn poll_record(&mut self, now: LocalTime) {
        if now < self.record.creates_tables_from {
            self.end_wait_for_table_ids();
        }
        let interval = match self.member_changes.apply_due(
            now,
            &self.catalog,
            &self.catalog,
            &self.topology,
            &self.placement,
            &self.endpoint,
        ) {
            Some(_) => Duration::ZERO,
            None if self.config.has_other_drivers => SHARED_POLL_INTERVAL,
            None => SINGLE_POLL_INTERVAL,
        };
        // The time for the next read of the cluster record is checked at ticks. Without this
        // tolerance, a tick that comes slightly before the interval has passed would put off the
        // read until the next tick.
        let tolerance = (self.placement.tick_interval() / 2).floor_millis();
        self.record.poll(now, interval.saturating_sub(tolerance));
    }

    /// If the cluster record has changed, gives the placement driver the new settings, tables and
    /// members. Then appends the store requests, answers and events of `RecordSync` to `out`.
    pub(super) fn follow_record(&mut self, clocks: DriverClocks, out: &mut Vec<DriverOutput>) {
        if !Arc::ptr_eq(&self.catalog, &self.record.catalog) {
            let new = self.record.catalog.clone();
            let old = std::mem::replace(&mut self.catalog, new.clone());
            out.push(DriverOutput::Catalog);
            self.review_members(clocks);
            self.placement.reconfigure(self.config.placement(&new));
            // The connections get the new settings at the end of the step.
            self.announced_timings = None;
            let draining = new.members().draining();
            let changes = new.table_changes_since(&old);
            self.replica_scan.on_tables_changed(changes.len());
            let format = new.settings().store.storage_format();
            let inputs = [
                (draining != old.members().draining()).then_some(Input::Draining(draining)),
                (!changes.is_empty()).then_some(Input::Assignments(changes)),
                (format != old.settings().store.storage_format())
                    .then_some(Input::SetStorageFormat(format)),
            ];
            for input in inputs.into_iter().flatten() {
                self.step_placement(clocks, input, out);
            }
            if !new.has_placement_of(&old) {
                self.replica_scan.start(self.placement.assignments());
                self.scan_replicas(clocks, out);
            }
            self.drop_former_members(clocks.monotonic);
            self.report_membership(clocks, out);
        }
        if self.record.outputs.is_empty() {
            return;
        }
        out.extend(self.record.outputs.drain(..).map(|output| match output {
            SyncOutput::Store(id, request) => DriverOutput::Placement(Output::Store(id, request)),
            SyncOutput::Answer(id, answer) => DriverOutput::Answer(id, answer),
            SyncOutput::Event(event) => DriverOutput::Placement(Output::Event(event)),
        }));
    }

    /// Computes the replicas of the next part of the groups, and gives the placement driver those
    /// that have changed. Doing all groups in one step could delay a renewal.
    pub(super) fn scan_replicas(&mut self, clocks: DriverClocks, out: &mut Vec<DriverOutput>) {
        let changes = self
            .replica_scan
            .next_slice(self.placement.assignments(), &self.catalog);
        self.placement
            .set_replica_scan_running(self.replica_scan.is_running());
        if self.replica_scan.is_running() {
            out.push(DriverOutput::SliceDue);
        }
        if !changes.is_empty() {
            self.step_placement(clocks, Input::Assignments(changes), out);
        }
    }
}
