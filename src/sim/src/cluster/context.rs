//! State that all components of the simulated cluster share.

use std::time::Duration;

use leasehold_format::model::ids::NodeId;
use leasehold_format::model::time::{ClusterTime, DurationExt};
use leasehold_scenario::Scenario;
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

use crate::cluster::event::{ClusterEvent, ClusterOutput, ConnectionEvent, Event};
use crate::cluster::queue::{EventQueue, TraceHash};

/// The scenario, cluster time, the random generator, the event queue, the trace and the outputs.
///
/// A trace depends on the order of random draws and of queued events: components must not change
/// it.
pub(crate) struct Context {
    pub scenario: Scenario,
    /// The scenario at the start, without the later changes of its settings.
    pub first_scenario: Scenario,
    /// Cluster time at the start.
    pub started_at: ClusterTime,
    /// Time of the current event.
    pub now: ClusterTime,
    pub rng: ChaCha8Rng,
    pub queue: EventQueue<Event>,
    pub trace: TraceHash,
    /// Outputs of the current step, in order.
    pub outputs: Vec<ClusterOutput>,
}

impl Context {
    /// The context of a cluster that starts at a time. `salt` is mixed into the seed of the
    /// scenario.
    pub(crate) fn new(scenario: Scenario, started_at: ClusterTime, salt: u64) -> Self {
        let seed = scenario.seed ^ salt.rotate_left(32);
        Self {
            first_scenario: scenario.clone(),
            scenario,
            started_at,
            now: started_at,
            rng: ChaCha8Rng::seed_from_u64(seed),
            queue: EventQueue::default(),
            trace: TraceHash::default(),
            outputs: Vec::new(),
        }
    }

    /// Queues an event.
    pub(crate) fn schedule(&mut self, at: ClusterTime, event: Event) {
        self.queue.push(at, event);
    }

    /// Queues an event of a connection. Most events are of this kind, and they are cheaper to pass
    /// than an [`Event`].
    pub(crate) fn schedule_on_connection(&mut self, at: ClusterTime, event: ConnectionEvent) {
        self.queue.push(at, Event::Connection(event));
    }

    /// Reports an event to observers.
    pub(crate) fn emit(&mut self, event: ClusterEvent) {
        self.outputs.push(ClusterOutput::Event(event));
    }

    /// Draws the delay of a message.
    pub(crate) fn draw_delay(&mut self) -> Duration {
        let network = &self.scenario.network;
        Duration::from_micros(
            self.rng
                .random_range(network.min_delay.micros()..=network.max_delay.micros()),
        )
    }

    /// Draws the id of a node's incarnation.
    pub(crate) fn draw_node_id(&mut self) -> NodeId {
        NodeId::from_halves(self.rng.random(), self.rng.random())
    }
}
