//! The state that all components of the simulated cluster share. The network, the connections and
//! the processes get a [`Context`] as an argument, so they can read the time, draw random numbers
//! and schedule events without knowing the `Cluster`.

use std::collections::BTreeSet;
use std::time::Duration;

use leasehold_format::model::ids::NodeId;
use leasehold_format::model::time::{ClusterTime, DurationExt};
use leasehold_scenario::{Action, Scenario};
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

use crate::cluster::event::{ClusterEvent, ClusterOutput, ConnectionEvent, Event};
use crate::cluster::queue::{EventQueue, TraceHash};

/// The time, the random generator, the event queue and the outputs of a simulated cluster.
///
/// Take care when you change the order in which the simulator draws random numbers or queues
/// events. The same seed then gives different events, so a seed that was saved to reproduce a bug
/// may not reproduce it.
pub(crate) struct Context {
    /// The scenario with the current settings, which commands can change during a run.
    pub scenario: Scenario,
    /// The scenario at the start, without the later changes of its settings.
    pub first_scenario: Scenario,
    /// The actions that occur among the scenario's operations.
    pub actions: BTreeSet<Action>,
    pub started_at: ClusterTime,
    /// The true time of the event that is being handled. The clocks of the processes can differ
    /// from it.
    pub now: ClusterTime,
    pub rng: ChaCha8Rng,
    pub queue: EventQueue<Event>,
    pub trace: TraceHash,
    /// The outputs that the cluster has produced and not yet returned to its caller, oldest first.
    pub outputs: Vec<ClusterOutput>,
}

impl Context {
    /// Creates the context of a cluster that starts at `started_at`. `salt` is mixed into the
    /// scenario's seed, so that a run which continues an earlier one can draw other random numbers
    /// than that run did.
    pub(crate) fn new(scenario: Scenario, started_at: ClusterTime, salt: u64) -> Self {
        let seed = scenario.seed ^ salt.rotate_left(32);
        let operations = scenario.operations.iter();
        Self {
            actions: operations.map(|operation| operation.action).collect(),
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

    pub(crate) fn schedule(&mut self, at: ClusterTime, event: Event) {
        self.queue.push(at, event);
    }

    /// Does the same as [`Self::schedule`], for an event of a connection. It exists for speed: most
    /// events are of this kind, and a [`ConnectionEvent`] is cheaper to pass as an argument than a
    /// whole [`Event`].
    pub(crate) fn schedule_on_connection(&mut self, at: ClusterTime, event: ConnectionEvent) {
        self.queue.push(at, Event::Connection(event));
    }

    /// Reports an event to observers.
    pub(crate) fn emit(&mut self, event: ClusterEvent) {
        self.outputs.push(ClusterOutput::Event(event));
    }

    /// Draws the normal network delay of a message, without the effects of any fault.
    pub(crate) fn draw_delay(&mut self) -> Duration {
        let network = &self.scenario.network;
        Duration::from_micros(
            self.rng
                .random_range(network.min_delay.micros()..=network.max_delay.micros()),
        )
    }

    /// Draws the new id that a node gets when it starts.
    pub(crate) fn draw_node_id(&mut self) -> NodeId {
        NodeId::from_halves(self.rng.random(), self.rng.random())
    }
}
