//! Runs the real [`Driver`] as a simulated process. In a real cluster, the daemon does this work:
//! it reads the clocks, calls the driver at each tick, and sends the driver's requests to the
//! store. Here, all of that goes through the event queue, and faults can crash, pause or freeze the
//! process. `cluster/routing.rs` carries out the driver's outputs.

use std::sync::Arc;
use std::time::Duration;

use leasehold_driver::election::Role;
use leasehold_driver::messages::{Input, Output, Reconnects, RequestId};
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

/// The simulated machine on which one driver runs. The machine and its clocks stay in place when
/// the driver crashes and restarts.
#[derive(Debug)]
pub(crate) struct SimulatedDriver {
    pub index: usize,
    /// `None` while the process is down.
    pub running: Option<Driver>,
    /// How often the process has started or stopped. Each event for the driver carries this
    /// number, so that events from before a restart can be dropped.
    pub incarnation: u64,
    pub clock: ProcessClock,
    /// By how much a `wrong-clock` fault had falsified the machine's wall clock when the driver
    /// last read it. A driver normally reads the wall clock only at its start and then counts on
    /// from there, so its time stays wrong by this much even after the fault has ended.
    pub clock_error: SignedDuration,
    pub monotonic: MonotonicClock,
    /// For how long the machine had been frozen in total when the driver last read the wall clock.
    /// A driver's time stands still during a freeze, but reading the wall clock makes up for all
    /// earlier freezes.
    frozen_before_reading: Duration,
    /// The highest cluster time that the driver's clock has shown while the driver was active or
    /// taking over. The checker compares the timestamps of batches with it, to verify that they
    /// are not in the future.
    pub latest_reading: ClusterTime,
    /// Whether the driver has exited by itself, because it could not read the stored leases, and
    /// is waiting for its restart. Unlike an injected crash, such an exit gives the cluster no
    /// budget for an outage.
    pub has_failed: bool,
    pub mailbox: Mailbox,
    pub crash_trigger: Option<CrashTrigger>,
    /// The end of a `block-batches` fault. Until then, the driver's writes of batches are lost on
    /// their way to the store, but its other requests arrive.
    pub blocked_until: ClusterTime,
    /// The end of a `wrong-store` fault. Until then this driver is down, and another driver
    /// answers the nodes at its address. That other driver uses the store of another cluster, or
    /// of an earlier generation.
    pub wrong_store_until: ClusterTime,
    /// The newest version of the exchange protocol that the driver supports. A simulated upgrade
    /// changes it.
    pub exchange_version: Version,
    /// When the next tick is due. If a tick is postponed, its old event can't be removed from the
    /// event queue, so each tick event that arrives before this time is ignored.
    pub next_tick_at: ClusterTime,
    /// When the driver first sent its most recent batch, and what its clock showed then.
    pub last_write: Option<FirstAttempt>,
    /// An empty vector that the next call of [`step`](Self::step) reuses for the driver's outputs,
    /// to save an allocation.
    pub spare_outputs: Vec<DriverOutput>,
}

/// Records when a driver first sent a batch to the store. If the driver can't tell whether the
/// batch was stored, it sends the same write again. The checker then compares the batch's
/// timestamps with the clock readings of this first attempt, not with those of the repetition.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FirstAttempt {
    pub id: RequestId,
    sent_at: ClusterTime,
    /// The cluster time that the driver's clock showed when it first sent the write.
    pub reading: Option<ClusterTime>,
    /// The highest cluster time that the driver's clock had shown when it first sent the write.
    /// This is later than `reading` if the driver has set its clock back.
    pub latest_reading: ClusterTime,
}

/// A `crash-driver` fault that waits until the driver reaches a certain point, for example until it
/// has sent its next batch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CrashTrigger {
    pub point: CrashPoint,
    pub downtime: Duration,
}

/// The outputs of a driver for one input, and whether an injected crash follows them.
#[derive(Debug)]
pub(crate) struct DriverStep {
    pub outputs: Vec<DriverOutput>,
    /// If the driver must crash after these outputs, how long it then stays down.
    pub crash: Option<Duration>,
}

impl SimulatedDriver {
    /// Creates the machine of a driver. The driver is down until [`start`](Self::start) is called.
    pub(crate) fn new(index: usize, clock: ProcessClock, scenario: &Scenario) -> Self {
        Self {
            index,
            running: None,
            incarnation: 0,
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

    /// `None` while the driver is down.
    pub(crate) fn role(&self) -> Option<Role> {
        self.running
            .as_ref()
            .map(|driver| driver.placement().role())
    }

    /// Whether the driver considers itself active. This can be true for several drivers at once,
    /// because a replaced driver may not have noticed yet.
    pub(crate) fn is_active(&self) -> bool {
        self.role().is_some_and(Role::is_active)
    }

    /// Wraps an input in an event for this driver. The event is dropped if the driver stops or
    /// restarts before it arrives.
    pub(crate) fn event(&self, input: Input) -> Event {
        Event::Driver {
            index: self.index,
            incarnation: self.incarnation,
            input,
        }
    }

    /// The clock readings that the driver gets at the simulator's true time `now`.
    pub(crate) fn clocks(&self, now: ClusterTime) -> DriverClocks {
        let ahead = self.clock.ahead(now);
        // A real driver reads the machine's clock once, and then counts on with its monotonic
        // clock. The result is `wall_clock`, which therefore stands still during a freeze, and
        // ignores a `wrong-clock` fault that begins later. `machine_clock` is what the machine's
        // clock really shows now.
        let counted = self.monotonic.running_time(now) + self.frozen_before_reading;
        DriverClocks {
            wall_clock: exact_wall_time(counted) + (ahead + self.clock_error),
            machine_clock: exact_wall_time(now) + (ahead + self.clock.error(now)),
            monotonic: self.monotonic.read(now),
        }
    }

    /// The cluster time that the driver's clock shows at the true time `now`, or `None` while the
    /// driver is down.
    pub(crate) fn cluster_time(&self, now: ClusterTime) -> Option<ClusterTime> {
        let driver = self.running.as_ref()?;
        Some(driver.cluster_time(self.clocks(now).wall_clock))
    }

    fn read_machine_clock(&mut self, now: ClusterTime) {
        self.clock_error = self.clock.error(now);
        self.frozen_before_reading = self.monotonic.frozen_for(now);
    }

    /// Starts a fresh driver, which remembers nothing from before. It uses the tables and settings
    /// in `catalog` until it has read the cluster record from the store.
    pub(crate) fn start(&mut self, ctx: &Context, catalog: Arc<Catalog>, is_new_cluster: bool) {
        self.read_machine_clock(ctx.now);
        self.has_failed = false;
        let config = ctx
            .scenario
            .driver_config(self.index, self.exchange_version);
        let driver = self.running.insert(Driver::new(catalog, config));
        driver.set_new_cluster(is_new_cluster);
        self.incarnation += 1;
    }

    /// Queues the first inputs of a driver that has just started. The driver first reads the store
    /// after `delay`, or at its first tick if that comes sooner.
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

    /// Queues the next tick, one tick interval from now.
    pub(crate) fn schedule_tick(&mut self, ctx: &mut Context) {
        if let Some(driver) = &self.running {
            let tick = driver.placement().tick_interval();
            self.schedule_tick_after(ctx, tick);
        }
    }

    /// Queues the next tick after `delay`, instead of the one that was planned. Later ticks follow
    /// at the usual interval.
    pub(crate) fn schedule_tick_after(&mut self, ctx: &mut Context, delay: Duration) {
        // The driver expects that at least `delay` has passed at the tick, both on its monotonic
        // clock and in cluster time. On a real machine the two advance together. In the simulation
        // only the monotonic clock drifts, so take the later of the two moments.
        let due_at = self.monotonic.read(ctx.now) + delay;
        self.next_tick_at = self.monotonic.time_of(due_at, ctx.now).max(ctx.now + delay);
        let tick = Event::Tick {
            index: self.index,
            incarnation: self.incarnation,
        };
        ctx.schedule(self.next_tick_at, tick);
    }

    /// Schedules the next *slice* of a long computation. A driver works out the replicas of many
    /// partitions a slice at a time, so that it can renew leases in between. Computing takes no
    /// simulated time, so the slice runs right after the events that are already due.
    pub(crate) fn schedule_slice(&self, ctx: &mut Context) {
        let slice = Event::NextSlice {
            index: self.index,
            incarnation: self.incarnation,
        };
        ctx.schedule(ctx.now, slice);
    }

    /// Stops the driver as a crash would. It loses its state, and all events that it has not
    /// handled yet.
    pub(crate) fn stop(&mut self, ctx: &mut Context) {
        ctx.emit(ClusterEvent::DriverDown(self.index));
        self.running = None;
        self.monotonic.resume(ctx.now);
        self.incarnation += 1;
        self.mailbox = Mailbox::default();
        self.crash_trigger = None;
        self.last_write = None;
    }

    /// Gives the driver an input, and returns its outputs. If the driver reaches the point of an
    /// injected crash, the outputs after that point are dropped, and the caller must stop the
    /// driver.
    pub(crate) fn step(&mut self, ctx: &Context, input: DriverInput<'_>) -> DriverStep {
        let mut step = DriverStep {
            outputs: std::mem::take(&mut self.spare_outputs),
            crash: None,
        };
        // A driver normally reads the machine's wall clock only at its start, and then counts on
        // with its monotonic clock. A standby that has found this counted time to be wrong, for
        // example after a freeze, reads the wall clock again at each tick. The wall clock may have
        // been right all along, or an operator may have corrected it. Without the new reading, the
        // standby would keep the wrong time until it is restarted. See the scenario
        // `frozen-standby-takes-over`.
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
        // A `crash-driver` fault is waiting for the driver to reach a certain point, such as just
        // before it writes a batch. Drop all outputs after that point. If the point is the arrival
        // of this input, the driver crashes before it sends anything. See the test
        // `standby_replaces_a_driver_that_crashes_at_any_step_of_a_write`.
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

    /// Sends a request to the store, and schedules its time-out. The time-out is never cancelled,
    /// so the driver also gets it for a request that has been answered.
    pub(crate) fn send_request(
        &mut self,
        ctx: &mut Context,
        network: &mut Network,
        id: RequestId,
        request: StoreRequest,
    ) {
        let timeout = ctx.scenario.network.timeout;
        let reply = StoreReply::Unknown(format!("no answer within {} ms", timeout.as_millis()));
        let timed_out = Input::Reply(id, reply, Reconnects::default());
        ctx.schedule(ctx.now + timeout, self.event(timed_out));
        if let (StoreRequest::TakeEpoch { .. }, Some(time)) = (&request, self.cluster_time(ctx.now))
        {
            self.latest_reading = self.latest_reading.max(time);
        }
        let is_write = matches!(request, StoreRequest::Write(_));
        let mut sent_at = ctx.now;
        if is_write {
            match self.last_write {
                // The driver sends the same batch again, because it does not know whether the store
                // has executed the write. The checker needs the time at which the batch was first
                // sent, so keep that time. See the test
                // `driver_recognizes_its_own_writes_after_lost_acknowledgements`.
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
        // The fault `block-batches` loses the batch on its way, so the driver only gets the
        // time-out. See the test `driver_that_stores_heartbeats_but_no_batches_is_replaced`.
        if is_write && ctx.now < self.blocked_until {
            return;
        }
        let call = StoreCall {
            driver: self.index,
            incarnation: self.incarnation,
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

/// Whether a driver that is to crash at `point` must do so on receiving `input`. This covers the
/// crash points that follow a reply of the store. [`SimulatedDriver::step`] handles the points just
/// before and after the driver sends a batch.
fn is_triggered_by(point: CrashPoint, input: &DriverInput<'_>) -> bool {
    let DriverInput::Placement(Input::Reply(_, reply, _)) = input else {
        return false;
    };
    match point {
        CrashPoint::AfterTakeover => matches!(reply, StoreReply::Committed(_)),
        CrashPoint::AfterRead => matches!(reply, StoreReply::Read(_)),
        CrashPoint::AfterAck => matches!(reply, StoreReply::Written { .. }),
        CrashPoint::Now | CrashPoint::BeforeWrite | CrashPoint::AfterWrite => false,
    }
}
