//! A placement driver as a process: its clock, its requests to the store, and its crashes.

use std::sync::Arc;
use std::time::Duration;

use leasehold_driver::election::Role;
use leasehold_driver::messages::{Input, Output, RequestId};
use leasehold_driver::store_call::StoreCall;
use leasehold_driver::{Driver, DriverClocks, DriverInput, DriverOutput};
use leasehold_exchange::packet::Version;
use leasehold_format::model::time::{ClusterTime, SignedDuration};
use leasehold_format::model::topology::Topology;
use leasehold_metadata::catalog::Catalog;
use leasehold_metadata::records::request::{StoreReply, StoreRequest};
use leasehold_scenario::{CrashPoint, Process, Scenario};

use crate::cluster::context::Context;
use crate::cluster::event::{ClusterEvent, Event};
use crate::cluster::network::Network;
use crate::cluster::process::{Mailbox, MonotonicClock, ProcessClock, exact_wall_time};

#[derive(Debug)]
pub(crate) struct SimulatedDriver {
    index: usize,
    /// The driver, if it is up.
    pub running: Option<Driver>,
    /// Number of starts and stops so far. Events for an earlier generation are dropped.
    pub generation: u64,
    pub clock: ProcessClock,
    /// The error of the machine's clock when the process last read it.
    pub clock_error: SignedDuration,
    pub monotonic: MonotonicClock,
    /// For how long the machine had been frozen in total when the process last read its clock.
    frozen_before_reading: Duration,
    /// The latest cluster time that the driver has read in an epoch of its own, or for a takeover.
    pub latest_reading: ClusterTime,
    /// Whether the process has halted and is about to start again.
    pub has_failed: bool,
    pub mailbox: Mailbox,
    pub crash_trigger: Option<CrashTrigger>,
    /// Batch writes don't reach the store until this time. Other requests do.
    pub blocked_until: ClusterTime,
    /// While the driver is down, one with another store answers at its address until this time.
    pub wrong_store_until: ClusterTime,
    /// Newest exchange version of the driver's release.
    pub exchange_version: Version,
    /// Time of the next tick. A tick that was queued for an earlier time is dropped.
    pub next_tick_at: ClusterTime,
    /// The first attempt of the last batch write.
    pub last_write: Option<FirstAttempt>,
    /// An empty vector for the outputs of the next step, so that most steps need no allocation.
    pub spare_outputs: Vec<DriverOutput>,
}

/// The first attempt of a batch write.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FirstAttempt {
    pub id: RequestId,
    sent_at: ClusterTime,
    /// The driver's reading of cluster time when it sent the write.
    pub reading: Option<ClusterTime>,
    /// The driver's [`latest_reading`](SimulatedDriver::latest_reading) at that time. It is later
    /// than `reading` if the driver has set its clock back.
    pub latest_reading: ClusterTime,
}

/// Makes a driver crash at a point of its work.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CrashTrigger {
    pub point: CrashPoint,
    pub downtime: Duration,
}

/// Result of [`SimulatedDriver::step`].
#[derive(Debug)]
pub(crate) struct DriverStep {
    pub outputs: Vec<DriverOutput>,
    /// Downtime, if the driver crashes after these outputs.
    pub crash: Option<Duration>,
}

impl SimulatedDriver {
    /// A driver that is down.
    pub(crate) fn new(index: usize, clock: ProcessClock, scenario: &Scenario) -> Self {
        Self {
            index,
            running: None,
            generation: 0,
            clock,
            clock_error: SignedDuration::ZERO,
            monotonic: MonotonicClock::new(scenario, index),
            frozen_before_reading: Duration::ZERO,
            latest_reading: ClusterTime::ZERO,
            has_failed: false,
            mailbox: Mailbox::default(),
            crash_trigger: None,
            spare_outputs: Vec::new(),
            blocked_until: ClusterTime::ZERO,
            wrong_store_until: ClusterTime::ZERO,
            exchange_version: scenario.cluster.exchange_version,
            next_tick_at: ClusterTime::ZERO,
            last_write: None,
        }
    }

    /// Role of the driver, if it is up.
    pub(crate) fn role(&self) -> Option<Role> {
        self.running
            .as_ref()
            .map(|driver| driver.placement().role())
    }

    /// Whether the driver considers itself the active one.
    pub(crate) fn is_active(&self) -> bool {
        self.role().is_some_and(Role::is_active)
    }

    /// An event that gives this generation an input.
    pub(crate) fn event(&self, input: Input) -> Event {
        Event::Driver {
            index: self.index,
            generation: self.generation,
            input,
        }
    }

    /// The clocks of the driver's machine.
    pub(crate) fn clocks(&self, now: ClusterTime) -> DriverClocks {
        let ahead = self.clock.ahead(now);
        let counted = self.monotonic.running_time(now) + self.frozen_before_reading;
        DriverClocks {
            wall_clock: exact_wall_time(counted) + (ahead + self.clock_error),
            machine_clock: exact_wall_time(now) + (ahead + self.clock.error(now)),
            monotonic: self.monotonic.read(now),
        }
    }

    /// The driver's reading of cluster time, if it is up.
    pub(crate) fn cluster_time(&self, now: ClusterTime) -> Option<ClusterTime> {
        Some(
            self.running
                .as_ref()?
                .cluster_time(self.clocks(now).wall_clock),
        )
    }

    fn read_machine_clock(&mut self, now: ClusterTime) {
        self.clock_error = self.clock.error(now);
        self.frozen_before_reading = self.monotonic.frozen_for(now);
    }

    /// Starts a new generation.
    pub(crate) fn start(&mut self, ctx: &Context, catalog: Arc<Catalog>, is_new_cluster: bool) {
        self.read_machine_clock(ctx.now);
        self.has_failed = false;
        let config = ctx
            .scenario
            .driver_config(self.index, self.exchange_version);
        let driver = self.running.insert(Driver::new(catalog, config));
        driver.set_new_cluster(is_new_cluster);
        self.generation += 1;
    }

    /// Queues the first inputs of a generation. The driver reads the store after `delay`, or at its
    /// first tick.
    pub(crate) fn schedule_first_inputs(
        &mut self,
        ctx: &mut Context,
        topology: &Topology,
        delay: Duration,
    ) {
        ctx.schedule(
            ctx.now,
            self.event(Input::Topology(topology.clone().into())),
        );
        ctx.schedule(ctx.now + delay, self.event(Input::Start));
        self.schedule_tick(ctx);
        ctx.emit(ClusterEvent::DriverUp(self.index));
    }

    /// Queues the next tick.
    pub(crate) fn schedule_tick(&mut self, ctx: &mut Context) {
        if let Some(driver) = &self.running {
            let tick = driver.placement().tick_interval();
            self.schedule_tick_after(ctx, tick);
        }
    }

    /// Queues a tick instead of the next one. Further ticks count from it.
    pub(crate) fn schedule_tick_after(&mut self, ctx: &mut Context, delay: Duration) {
        // A real driver's cluster time follows its monotonic clock, so a tick is early on neither.
        let due_at = self.monotonic.read(ctx.now) + delay;
        self.next_tick_at = self.monotonic.time_of(due_at, ctx.now).max(ctx.now + delay);
        let tick = Event::Tick {
            index: self.index,
            generation: self.generation,
        };
        ctx.schedule(self.next_tick_at, tick);
    }

    /// Queues the next slice of a long task. Computing takes no simulated time, so only events that
    /// are already due come first.
    pub(crate) fn schedule_slice(&self, ctx: &mut Context) {
        let slice = Event::NextSlice {
            index: self.index,
            generation: self.generation,
        };
        ctx.schedule(ctx.now, slice);
    }

    /// Stops the driver. It loses all state, and events that it has not handled.
    pub(crate) fn stop(&mut self, ctx: &mut Context) {
        ctx.emit(ClusterEvent::DriverDown(self.index));
        self.running = None;
        self.monotonic.resume(ctx.now);
        self.generation += 1;
        self.mailbox = Mailbox::default();
        self.crash_trigger = None;
        self.last_write = None;
    }

    /// Gives the driver an input. If a crash is triggered, the result has only the outputs before
    /// it.
    pub(crate) fn step(&mut self, ctx: &Context, input: DriverInput<'_>) -> DriverStep {
        let mut step = DriverStep {
            outputs: std::mem::take(&mut self.spare_outputs),
            crash: None,
        };
        if matches!(input, DriverInput::Placement(Input::Tick))
            && self
                .running
                .as_ref()
                .is_some_and(Driver::must_read_wall_clock)
        {
            self.read_machine_clock(ctx.now);
        }
        let clocks = self.clocks(ctx.now);
        let Some(driver) = &mut self.running else {
            return step;
        };
        if matches!(driver.placement().role(), Role::Reading | Role::Active) {
            self.latest_reading = self
                .latest_reading
                .max(driver.cluster_time(clocks.wall_clock));
        }
        let Some(CrashTrigger { point, downtime }) = self.crash_trigger else {
            driver.step(clocks, input, &mut step.outputs);
            return step;
        };
        let is_triggered = is_triggered_by(point, &input);
        let mut outputs = Vec::new();
        driver.step(clocks, input, &mut outputs);
        for output in outputs {
            let is_write = matches!(
                output,
                DriverOutput::Placement(Output::Store(_, StoreRequest::Write(_)))
            );
            let is_event = matches!(output, DriverOutput::Placement(Output::Event(_)));
            if (is_triggered && !is_event) || (is_write && point == CrashPoint::BeforeWrite) {
                step.crash = Some(downtime);
                return step;
            }
            step.outputs.push(output);
            if is_write && point == CrashPoint::AfterWrite {
                step.crash = Some(downtime);
                return step;
            }
        }
        step.crash = is_triggered.then_some(downtime);
        step
    }

    /// Sends a request to the store, and schedules its time-out.
    pub(crate) fn send_request(
        &mut self,
        ctx: &mut Context,
        network: &mut Network,
        id: RequestId,
        request: StoreRequest,
    ) {
        let timeout = ctx.scenario.network.timeout;
        let reply = StoreReply::Unknown(format!("no answer within {} ms", timeout.as_millis()));
        ctx.schedule(ctx.now + timeout, self.event(Input::Reply(id, reply)));
        if let (StoreRequest::TakeEpoch { .. }, Some(time)) = (&request, self.cluster_time(ctx.now))
        {
            self.latest_reading = self.latest_reading.max(time);
        }
        let is_write = matches!(request, StoreRequest::Write(_));
        let mut sent_at = ctx.now;
        if is_write {
            match self.last_write {
                Some(first) if first.id == id => sent_at = first.sent_at,
                _ => {
                    self.last_write = Some(FirstAttempt {
                        id,
                        sent_at: ctx.now,
                        reading: self.cluster_time(ctx.now),
                        latest_reading: self.latest_reading,
                    });
                }
            }
        }
        if is_write && ctx.now < self.blocked_until {
            return;
        }
        let call = StoreCall {
            driver: self.index,
            generation: self.generation,
            id,
            sent_at,
            request,
            corruption_seed: None,
            is_ack_dropped: false,
        };
        let driver = Process::Driver(self.index);
        network.send(ctx, driver, Process::Store, Event::Request(call));
    }
}

/// Whether the driver crashes when it gets this input, before it sends anything.
fn is_triggered_by(point: CrashPoint, input: &DriverInput<'_>) -> bool {
    let DriverInput::Placement(Input::Reply(_, reply)) = input else {
        return false;
    };
    match point {
        CrashPoint::AfterTakeover => matches!(reply, StoreReply::Committed(_)),
        CrashPoint::AfterRead => matches!(reply, StoreReply::Read(_)),
        CrashPoint::AfterAck => matches!(reply, StoreReply::Written { .. }),
        CrashPoint::Now | CrashPoint::BeforeWrite | CrashPoint::AfterWrite => false,
    }
}
