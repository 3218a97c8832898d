//! Tests that a write takes effect exactly once, and that the driver finds that out, even if it has
//! to send the write twice. Each copy of the request is an *attempt*. The test tries every
//! combination of executed, refused and lost attempts, with the replies in both orders.

use std::sync::Arc;
use std::time::Duration;

use leasehold_driver::messages::{DriverEvent, Input, Output, Reconnects, RequestId};
use leasehold_driver::{Driver, DriverClocks, DriverInput, DriverOutput};
use leasehold_exchange::packet::SUPPORTED_VERSIONS;
use leasehold_format::model::ids::{Incarnation, NodeId};
use leasehold_format::model::lease::{GrantDecision, LeaseGrantedResponse};
use leasehold_format::model::time::{LocalTime, WallTime};
use leasehold_format::model::topology::Topology;
use leasehold_metadata::catalog::command::{AdminCommand, Answer, RecordChange};
use leasehold_metadata::records::cluster::swap_record;
use leasehold_metadata::records::request::{StoreReply, StoreRequest};
use leasehold_metadata::records::{EPOCH_KEY, execute_request, outages, size_key};
use leasehold_metastorage::memory::MemoryStore;
use leasehold_metastorage::store::Metastorage;
use leasehold_scenario::Scenario;

/// The kinds of write that a driver sends again if it gets no clear reply. Heartbeats are not among
/// them, because the next heartbeat replaces a lost one.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Kind {
    Takeover,
    Batch,
    Command,
    Outage,
}

impl Kind {
    fn of(request: &StoreRequest) -> Option<Self> {
        match request {
            StoreRequest::TakeEpoch { .. } => Some(Self::Takeover),
            StoreRequest::Write(_) => Some(Self::Batch),
            StoreRequest::SwapRecord(swap) if swap.creates_tables() => Some(Self::Command),
            StoreRequest::WriteOutages { .. } => Some(Self::Outage),
            _ => None,
        }
    }
}

/// What happens to one copy of a write request. If the store executes both copies, the second one
/// fails with a conflict.
#[derive(Clone, Copy, Debug)]
enum Attempt {
    Executed,
    Refused,
    ReplyLost,
    RequestLost,
}

/// A driver on a store in memory, with one node that accepts all offers.
struct Harness {
    driver: Driver,
    store: MemoryStore,
    elapsed: Duration,
    /// Requests of this kind are collected in `held`, and not executed.
    held_kind: Option<Kind>,
    held: Vec<(RequestId, StoreRequest)>,
    events: Vec<DriverEvent>,
    answers: Vec<Answer>,
}

impl Harness {
    /// Runs a driver until it has sent the same write of this kind twice. Both requests are then in
    /// `held`, and neither has been executed.
    fn with_two_attempts(kind: Kind) -> Self {
        let scenario = Scenario::parse("tables = 1\nnodes = 1\nreplicas = 1\ndrivers = 2").unwrap();
        let catalog = Arc::new(scenario.catalog());
        let store = MemoryStore::new();
        swap_record(&store, None, &catalog).unwrap();
        let mut harness = Self {
            driver: Driver::new(catalog, scenario.driver_config(0, SUPPORTED_VERSIONS.max)),
            store,
            elapsed: Duration::ZERO,
            held_kind: Some(kind).filter(|kind| *kind == Kind::Takeover),
            held: Vec::new(),
            events: Vec::new(),
            answers: Vec::new(),
        };
        harness.driver.set_new_cluster(true);
        harness.start_node(1);
        harness.input(Input::Start);
        harness.tick();
        harness.held_kind = Some(kind);
        match kind {
            Kind::Command => {
                let change = RecordChange::CreateTables {
                    tables: 1,
                    partitions: 1,
                };
                harness.step(DriverInput::Command(7, AdminCommand::Change(change)));
            }
            Kind::Outage => harness.start_node(2),
            Kind::Takeover | Kind::Batch => {}
        }
        while harness.held.len() < 2 {
            harness.tick();
        }
        harness
    }

    fn start_node(&mut self, number: u64) {
        let node = Incarnation {
            name: "node1".into(),
            id: NodeId::from_halves(1, number),
        };
        self.input(Input::Topology(Box::new(Topology::new([node]))));
    }

    fn tick(&mut self) {
        self.elapsed += Duration::from_millis(500);
        assert!(
            self.elapsed < Duration::from_secs(60),
            "the write is not sent"
        );
        self.input(Input::Tick);
    }

    fn input(&mut self, input: Input) {
        self.step(DriverInput::Placement(input));
    }

    fn step(&mut self, input: DriverInput<'_>) {
        let wall_clock = WallTime::from_millis(1_800_000_000_000) + self.elapsed;
        let clocks = DriverClocks {
            wall_clock,
            machine_clock: wall_clock,
            monotonic: LocalTime::ZERO + self.elapsed,
        };
        let mut outputs = Vec::new();
        self.driver.step(clocks, input, &mut outputs);
        for output in outputs {
            match output {
                DriverOutput::Placement(output) => self.on_output(output),
                DriverOutput::Answer(_, answer) => self.answers.push(answer),
                _ => {}
            }
        }
    }

    fn on_output(&mut self, output: Output) {
        match output {
            Output::Store(id, request)
                if self.held_kind.is_some() && self.held_kind == Kind::of(&request) =>
            {
                self.held.push((id, request));
            }
            Output::Store(id, request) => {
                self.input(Input::Reply(
                    id,
                    self.attempt(request, Attempt::Executed),
                    Reconnects::default(),
                ));
            }
            Output::Offers(node, offers) => {
                let answers = offers.iter().map(|offer| LeaseGrantedResponse {
                    group: offer.group,
                    start: offer.start,
                    node,
                    decision: GrantDecision::Accepted,
                    sent: offer.sent,
                });
                self.input(Input::Answers(answers.collect()));
            }
            Output::Event(event) => self.events.push(event),
            Output::Prepare(..) => {}
        }
    }

    fn attempt(&self, request: StoreRequest, attempt: Attempt) -> StoreReply {
        match attempt {
            Attempt::Executed => execute_request(&self.store, request, None),
            Attempt::Refused => StoreReply::Unavailable("the disk is full".to_owned()),
            Attempt::ReplyLost => {
                execute_request(&self.store, request, None);
                StoreReply::Unknown("the connection was lost".to_owned())
            }
            Attempt::RequestLost => StoreReply::Unknown("the connection was lost".to_owned()),
        }
    }

    /// Asserts that a write has taken effect exactly once, and that the driver knows it.
    fn assert_applied_once(&self, request: &StoreRequest) {
        let stored = |key: &[u8]| self.store.get(key, None).unwrap().unwrap();
        assert!(self.driver.placement().role().is_active());
        assert_eq!(stored(EPOCH_KEY).version, 1);
        assert!(!self.events.contains(&DriverEvent::WriteConflict));
        match request {
            StoreRequest::Write(write) => {
                let revision = stored(&size_key(write.time)).mod_revision;
                assert!(self.events.contains(&DriverEvent::BatchStored {
                    revision,
                    cause: write.cause
                }));
            }
            StoreRequest::SwapRecord(_) => {
                assert!(matches!(self.answers[..], [Ok(_)]), "{:?}", self.answers);
                assert_eq!(self.driver.catalog().tables().last_id, 2);
            }
            StoreRequest::WriteOutages { .. } => {
                let log = outages::read_stored(&self.store).unwrap();
                assert_eq!((log.progress.number, log.open.len()), (1, 0));
            }
            _ => {}
        }
    }
}

fn check_case(kind: Kind, attempts: [Attempt; 2], are_replies_reversed: bool) {
    println!("{kind:?}, {attempts:?}, replies reversed: {are_replies_reversed}");
    let mut harness = Harness::with_two_attempts(kind);
    let (id, request) = harness.held[0].clone();
    assert_eq!(harness.held[1].0, id);
    let mut replies = attempts.map(|attempt| harness.attempt(request.clone(), attempt));
    if are_replies_reversed {
        replies.reverse();
    }
    // The harness still holds back writes of this kind. So if a reply makes the driver send the
    // write a third time at once, that request is not executed, and can't change the outcome of the
    // two attempts.
    for reply in replies {
        harness.input(Input::Reply(id, reply, Reconnects::default()));
    }
    harness.held_kind = None;
    for _ in 0..16 {
        harness.tick();
    }
    harness.assert_applied_once(&request);
}

#[test]
fn outcome_of_each_kind_of_write_is_learned_from_any_two_attempts() {
    use Attempt::{Executed, Refused, ReplyLost, RequestLost};

    for kind in [Kind::Takeover, Kind::Batch, Kind::Command, Kind::Outage] {
        for first in [Executed, Refused, ReplyLost, RequestLost] {
            for second in [Executed, Refused, ReplyLost, RequestLost] {
                check_case(kind, [first, second], false);
                check_case(kind, [first, second], true);
            }
        }
    }
}
