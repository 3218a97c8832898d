//! Passes offers and handovers to a node's [`Replica`](crate::replica::Replica), and sends its
//! answers to the drivers.

use std::time::Duration;

use leasehold_format::model::ids::{GroupId, NodeName};
use leasehold_format::model::time::{DurationExt, LocalTime};
use rand::RngExt;

use crate::held_leases::DriverView;
use crate::node::{Node, NodeOutput};
use crate::replica::{DelayedInputs, Input, Output};
use crate::service::Readiness;

impl Node {
    /// Passes a driver's offers, or its request to prepare for a handover, to the node's
    /// `Replica`, which is the state machine that answers them. The answers go to that driver.
    pub(super) fn on_offers(&mut self, now: LocalTime, driver: usize, inputs: Vec<Input>) {
        let clock = self.links.view(driver);
        if let Some(held) = &mut self.held {
            held.offered_by = Some(driver);
            // `held.driver` is the driver whose heartbeats correct `held.clock`. While there is
            // none, that clock can be far behind after a freeze of the machine. The node would then
            // ignore these offers, because their timestamps seem to be in the future. The next
            // batch would correct the clock, but the driver might write none until an offer is
            // answered. So the node takes the clock of the offering driver now.
            if let Some(DriverView { welcome, clock }) = clock.filter(|_| held.driver.is_none())
                && let Some((offered, own)) = clock.cluster_time(now).zip(held.time(now))
                && offered >= own + welcome.max_skew
            {
                held.clock.catch_up_with(clock, now);
            }
        }
        self.step_replica(now, inputs);
    }

    /// Tells the node that its service is ready for these groups, so that it can accept their
    /// offers or agree to their handovers. Groups that no [`NodeOutput::Preparing`] has named are
    /// ignored.
    pub fn on_ready(&mut self, now: LocalTime, groups: &[GroupId]) {
        let inputs = self.service.release(groups);
        self.step_replica(now, inputs);
    }

    /// Asks the driver to stop prolonging the node's lease of a group, and proposes `candidate` as
    /// the next holder. The node still serves the group until the lease expires. Does nothing if it
    /// is not serving the group.
    pub fn resign(&mut self, now: LocalTime, group: GroupId, candidate: Option<NodeName>) {
        self.step_replica(now, vec![Input::Resign(group, candidate)]);
    }

    /// Gives inputs to the node's `Replica`, the state machine that answers offers and prepares
    /// for handovers. Then sends the resulting messages to the drivers, and sets timers for the
    /// work that takes time.
    ///
    /// The inputs are dropped if the node has not got a batch and a driver's time yet. That is
    /// harmless for offers, because the driver repeats them.
    pub(super) fn step_replica(&mut self, now: LocalTime, inputs: Vec<Input>) {
        let Some(held) = &mut self.held else {
            return;
        };
        let Some(time) = held.time(now) else { return };
        let mut outputs = Vec::new();
        for input in inputs {
            if let Input::Offered { offer, .. } = &input {
                self.outputs.push(NodeOutput::Offered(offer.clone()));
            }
            held.replica.step(time, input, &mut outputs);
        }
        let readiness = self.config.service.readiness;
        if readiness == Readiness::Confirmed {
            let groups = self.service.hold_back(&mut outputs);
            if !groups.is_empty() {
                self.outputs.push(NodeOutput::Preparing(groups));
            }
        }
        let mut delayed = DelayedInputs::default();
        for output in outputs {
            let driver = match output {
                Output::Stop(_) => held.driver,
                _ => held.offered_by,
            };
            let link = driver.and_then(|driver| self.links.get_mut(driver));
            let connection = link.map(|link| &mut link.connection);
            match output {
                Output::Answer(answer) => {
                    self.outputs.push(NodeOutput::Answered(answer.clone()));
                    if let Some(connection) = connection {
                        connection.answer_offer(now, answer);
                    }
                }
                Output::Ready(ready) => {
                    if let Some(connection) = connection {
                        connection.ready(&ready.leases);
                    }
                    self.outputs.push(NodeOutput::Ready(ready));
                }
                Output::Stop(stop) => {
                    self.outputs.push(NodeOutput::Stop(stop.clone()));
                    if let Some(connection) = connection {
                        connection.stop_prolongation(now, stop);
                    }
                }
                // The other outputs ask to catch up or to wait, and become timers. `TakeLeadership`
                // is dropped, because this node runs no raft groups.
                other => delayed.add(other),
            }
        }
        let max_catch_up = match readiness {
            Readiness::Simulated => held.welcome.catch_up,
            Readiness::Immediate | Readiness::Confirmed => Duration::ZERO,
        };
        let draw_catch_up =
            || Duration::from_micros(self.random.random_range(0..=max_catch_up.micros()));
        for (delay, inputs) in delayed.into_lists(draw_catch_up) {
            held.timer_count += 1;
            held.timers.insert((now + delay, held.timer_count), inputs);
        }
    }
}
