//! How a node applies a batch. It checks that it may use the sender's clock, and that the batch is
//! the newest. It then leaves out the stale leases, and follows the sender.

use std::sync::Arc;
use std::time::Duration;

use leasehold_format::model::diff::LeaseUpdate;
use leasehold_format::model::ids::{GroupId, GroupKind};
use leasehold_format::model::lease::StopProlongation;
use leasehold_format::model::row::Row;
use leasehold_format::model::time::{DurationExt, LocalTime, SignedDuration};
use leasehold_injected_bugs::inject;

use crate::held_leases::{DriverTerm, DriverView, HeldLeases};
use crate::links::PendingLeases;
use crate::node::{Node, NodeOutput};

/// Whether it is safe for a node to take a driver's batch, and to judge by that driver's clock from
/// then on when its leases expire.
#[derive(Clone, Copy, Debug)]
enum ClockVerdict {
    Usable,
    /// The node has no time from this driver yet, or none since its own wall clock has jumped. It
    /// must wait for the driver's next heartbeat.
    Unknown,
    /// The driver's clock is behind the cluster time that the node has used so far, by more than
    /// the maximum skew. On that clock, the node's leases would last too long.
    Behind {
        by: Duration,
    },
}

impl Node {
    /// Handles leases from a driver. If they are the newest ones, the node applies them and follows
    /// that driver.
    pub(super) fn on_leases(
        &mut self,
        now: LocalTime,
        driver: usize,
        update: LeaseUpdate,
        term: u64,
    ) {
        let Some(view) = self.links.view(driver) else {
            return;
        };
        let source = DriverTerm { driver, term };
        match self.compare_clocks(source, view) {
            ClockVerdict::Usable => self.apply_if_newest(now, source, view, update),
            ClockVerdict::Unknown => {
                if let Some(link) = self.links.get_mut(driver) {
                    link.pending = Some(PendingLeases { update, term });
                }
            }
            // This driver's clock is so far behind that the node can't take its batches. Only a
            // restart with a new id and without leases can repair that. The node fails, and so
            // restarts, if it serves nothing anyway, or if this batch is newer than its own. A
            // newer batch shows that the sender is the active driver, which would otherwise keep
            // renewing leases that the node can't use. See the test
            // `node_restarts_when_cluster_time_goes_back`. See the scenario
            // `frozen-driver-renews-in-vain`.
            ClockVerdict::Behind { by } => {
                let is_newest = self
                    .held
                    .as_ref()
                    .is_some_and(|held| held.replica.is_newer(&update));
                if is_newest || self.served_count(now) == 0 {
                    self.failure = Some(format!("cluster time went back by {} ms", by.millis()));
                }
            }
        }
    }

    /// Decides whether it is safe for the node to switch to the clock of the driver that has just
    /// sent a batch. It is not if that clock is more than the maximum skew behind the one that the
    /// node has used so far, because the node's leases would then last too long.
    ///
    /// For the very first batch, this also creates `held`, with the sender's clock.
    fn compare_clocks(&mut self, source: DriverTerm, view: DriverView) -> ClockVerdict {
        let Some(start_time) = view.clock.cluster_time(self.started_at) else {
            return ClockVerdict::Unknown;
        };
        let held = self.held.get_or_insert_with(|| {
            HeldLeases::new(
                self.incarnation.clone(),
                start_time,
                source,
                view,
                self.is_leaving,
            )
        });
        // The node's wall clock has jumped, so the node could have been frozen, and its estimates
        // of the drivers' clocks are too uncertain to compare. It must not switch to this driver's
        // clock until the next heartbeat shows whether that clock is behind. The scenario
        // `frozen-driver-and-node` reaches this.
        let unmeasured = view.clock.unmeasured().floor_millis();
        if held.driver != Some(source.driver) && unmeasured > view.welcome.max_skew {
            return ClockVerdict::Unknown;
        }
        let behind = held
            .clock
            .ahead_of(&view.clock)
            .unwrap_or(SignedDuration::ZERO);
        let by = behind.positive_part().floor_millis();
        if by > held.welcome.max_skew.max(view.welcome.max_skew) {
            return ClockVerdict::Behind { by };
        }
        ClockVerdict::Usable
    }

    /// Applies a driver's batch if it is newer than the node's, and follows that driver from then
    /// on. [Stale](crate::stale) leases are left out. If the batch is older, the node stops
    /// following that driver instead.
    ///
    /// The caller must have checked that the driver's clock is not too far behind.
    fn apply_if_newest(
        &mut self,
        now: LocalTime,
        source: DriverTerm,
        view: DriverView,
        update: LeaseUpdate,
    ) {
        let (Some(held), Some(link)) = (&mut self.held, self.links.get_mut(source.driver)) else {
            return;
        };
        // After a reconnection, the driver sends the batch that the node already has, and might not
        // write another for a long time. The node must follow the driver again all the same.
        // Otherwise no heartbeat would correct `held.clock`, which would drift until the driver
        // concludes that the node's clock is wrong.
        let is_repeated = held.replica.is_latest(&update) && held.term.driver == source.driver;
        inject!(RepeatedBatchIgnored, let is_repeated = false);
        if is_repeated {
            held.follow(source.driver, view);
            return;
        }
        // The node already has a newer batch, so this one is late, or comes from a driver that was
        // replaced. The node must use neither the batch nor that driver's clock. See the test
        // `node_follows_the_newest_leases_and_ignores_a_late_batch`.
        if !held.replica.is_newer(&update) {
            held.driver.take_if(|followed| *followed == source.driver);
            return;
        }
        let is_new_source = held.driver != Some(source.driver) || held.term != source;
        if held.term != source {
            self.outputs.push(NodeOutput::TermChanged);
        }

        // `enter_term` must come before `follow`, which overwrites `held.driver` and `held.clock`.
        // `enter_term` needs their old values, for example to find out which leases the node is
        // serving.
        let (usable, must_stop) = held.enter_term(now, source, &update);
        for lease in must_stop {
            let stop = StopProlongation::of_stale(lease, &self.incarnation);
            self.outputs.push(NodeOutput::Stop(stop.clone()));
            link.connection.stop_prolongation(now, stop);
        }

        held.follow(source.driver, view);
        let changes = held.replica.apply(&usable);
        self.has_had_leases |= !update.batch.is_empty();
        if is_new_source || !changes.is_empty() {
            link.connection.request_heartbeat(now);
            let highest = &mut self.config.highest_table;
            let known = GroupId::first_of(GroupKind::Table, highest.unwrap_or(i32::MIN));
            let groups = update.batch.rows().iter_from_group(known).map(Row::group);
            let tables = groups.take_while(|group| group.kind() == GroupKind::Table);
            *highest = tables.last().map(GroupId::object).or(*highest);
        }
        self.outputs
            .push(NodeOutput::Applied(Arc::new(update), changes));
    }

    /// The index of the driver that has sent the node's leases. `None` before the first batch,
    /// after that driver's connection has closed, and after that driver has sent an older batch
    /// than the node already had.
    pub fn followed_driver(&self) -> Option<usize> {
        self.held.as_ref()?.driver
    }

    /// The index of the driver that has sent the node's leases, even if its connection has closed
    /// since. `None` before the first batch.
    pub fn last_driver(&self) -> Option<usize> {
        Some(self.held.as_ref()?.term.driver)
    }
}
