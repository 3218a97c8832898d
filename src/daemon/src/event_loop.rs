//! The main loop of `leasehold run` and `leasehold driver`.
//!
//! [`EventLoop`] sleeps until a command arrives or its [`StateMachine`] has an event due, such as a
//! driver's tick. It then lets the state machine run, sends the resulting requests to the store,
//! hands the replies back, and updates the view. Every grant and renewal passes through here on its
//! way to the store.
//!
//! A *stall* is a time in which the loop should have run but did not, because the process was
//! suspended or overloaded. The *progress* is the position of a simulation in its scenario, which
//! is stored so that the next run can continue from there.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, TryRecvError};
use std::time::{Duration, Instant};

use leasehold_driver::messages::DriverEvent;
use leasehold_driver::store_call::StoreCall;
use leasehold_embed::clock::monotonic as now;
use leasehold_embed::random_seed;
use leasehold_format::model::time::{ClusterTime, DurationExt, LocalTime, MICROSECOND};
use leasehold_metadata::catalog::change::CatalogChange;
use leasehold_metadata::catalog::command::{Answer, CommandId};
use leasehold_metadata::records::watch::WatchedRevision;
use leasehold_metastorage::store::Metastorage;
use leasehold_text::duration::short_duration;
use tracing::warn;

use crate::DaemonError;
use crate::clock::{ScaledClock, Speed, driver_time};
use crate::commands::{AdminReply, AdminRequest, Command, CommandQueue};
use crate::compaction_monitor::CompactionMonitor;
use crate::event::{DaemonEvent, DaemonOutput, LocalClusterEvent};
use crate::sample_recorder::SampleRecorder;
use crate::state_machine::{Recovered, StateMachine};
use crate::store_client::{CallContext, CompletedCall, OpenStore, StoreClient, StoreEvent};
use crate::view::View;
use crate::view_updater::ViewUpdater;

/// Maximum number of queued commands that one turn of the loop handles before it processes the due
/// events. A flood of commands thus can't hold up a renewal.
const MAX_COMMANDS_PER_TURN: usize = 1_024;

/// Shortest real time between two periodic updates of the view.
const TASK_INTERVAL: Duration = Duration::from_millis(50);

/// With `--speed max`: real time until a refused store call is repeated.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// Real time by which an event must be late for the loop to count as stalled. It is scaled down if
/// the lease interval is short.
const STALL_THRESHOLD: Duration = Duration::from_secs(1);

/// How long to wait for queued messages of other processes after a stall.
const STALL_DRAIN_TIME: Duration = Duration::from_millis(50);

/// Runs a [`StateMachine`] in real time, or faster: waits until its next event is due, processes
/// it, and carries out the outputs.
///
/// In real time, store calls run on threads and cluster time advances meanwhile (see
/// `StoreClient`). At higher speeds, and if a slow store is simulated, they run in this thread, and
/// cluster time waits for them: a cluster that can't keep up with its speed gets slower.
pub struct EventLoop {
    machine: Box<dyn StateMachine>,
    store: StoreClient,
    /// The store without injected faults. A simulation writes its position in the scenario and its
    /// measured outages to it.
    progress_store: Arc<dyn Metastorage>,
    /// Whether the last attempt to store the position in the scenario has failed. Only the first
    /// failure of a series is logged.
    has_progress_failed: bool,
    view: ViewUpdater,
    clock: ScaledClock,
    speed: Speed,
    /// The time at which `run_for` is over, or `LocalTime::MAX` if the loop runs until it is
    /// stopped.
    end: LocalTime,
    run_for: Option<Duration>,
    /// Whether cluster time stops while the store refuses a call. That is so at full speed, where
    /// a full disk would otherwise cost days of cluster time. It is not so with injected store
    /// faults, because the drivers are meant to see those.
    waits_for_refused_calls: bool,
    /// A store call that was refused at full speed. Cluster time waits until it succeeds.
    refused_call: Option<StoreCall>,
    /// The channels to the clients whose admin requests have no answer yet.
    replies: BTreeMap<CommandId, AdminReply>,
    /// The time from which the drivers and nodes see the latest revision of the watch. Later
    /// revisions are never delivered before this time, so a delay can't reorder them.
    last_visible_at: LocalTime,
    tasks_run_at: Option<Instant>,
    _compaction_monitor: Option<CompactionMonitor>,
}

impl EventLoop {
    /// An event loop for a recovered cluster. It ends after `run_for` of cluster time.
    pub fn new(
        mut recovered: Recovered<impl StateMachine + 'static>,
        store: OpenStore,
        view: Arc<View>,
        speed: Speed,
        run_for: Option<Duration>,
    ) -> Result<Self, DaemonError> {
        let start = if recovered.machine.is_simulated() {
            recovered.machine.now()
        } else {
            // A real driver's clock must include the time since the driver was created, so read the
            // machine's clock instead of `machine.now()`.
            driver_time()
        };
        // Start the clock before the store calls below. They may take seconds, which the clock
        // would otherwise miss.
        let clock = ScaledClock::new(start, speed);
        let end = run_for.map_or(LocalTime::MAX, |run_for| start + run_for);
        let leases = recovered.state.as_ref().zip(recovered.update.as_ref());
        // The view always has the plain store. If `store` is another object, it is the wrapper that
        // injects faults.
        let has_injected_faults = !Arc::ptr_eq(&store.store, view.store());
        let event_loop = Self {
            store: StoreClient::new(
                store,
                recovered.revision,
                leases,
                view.history_pins().clone(),
                SampleRecorder::new(view.clone(), speed),
            )?,
            progress_store: view.store().clone(),
            _compaction_monitor: CompactionMonitor::start(&view)?,
            has_progress_failed: false,
            view: ViewUpdater::new(view, &mut recovered.machine, leases, speed)?,
            clock,
            last_visible_at: LocalTime::ZERO,
            machine: Box::new(recovered.machine),
            speed,
            end,
            run_for,
            waits_for_refused_calls: speed == Speed::Max && !has_injected_faults,
            refused_call: None,
            replies: BTreeMap::new(),
            tasks_run_at: None,
        };
        event_loop
            .view
            .publish_settings(&*event_loop.machine, recovered.changed_settings);
        Ok(event_loop)
    }

    /// The cluster time after which the event loop ends, if it has an end.
    pub const fn run_for(&self) -> Option<Duration> {
        self.run_for
    }

    /// The number of shown outages that the store does not have. Call it after [`run`](Self::run).
    /// May block.
    pub fn unstored_outages(&self) -> u64 {
        if let Some(count) = self.machine.unstored_outages() {
            return count;
        }
        // The next driver on a shared store records the outages that are still going on.
        if self.progress_store.is_shared() {
            return 0;
        }
        self.view.outages.count_unstored()
    }

    /// Moves store calls to threads, unless cluster time waits for the store. Results arrive
    /// through `commands`, whose receiver must be passed to [`run`](Self::run).
    pub fn start_store_threads(&mut self, commands: &CommandQueue) -> Result<(), DaemonError> {
        let commands = commands.clone();
        match self.speed {
            Speed::Times(factor) if factor <= 1.0 && !self.machine.has_slow_store() => {
                self.store.start_threads(move |event| {
                    commands.send(Command::Store(event));
                })
            }
            _ => Ok(()),
        }
    }

    /// Runs until [`Command::Stop`] or until the time is over.
    ///
    /// # Errors
    /// If the store fails for good, or if stored data can't be read.
    pub fn run(&mut self, commands: &Receiver<Command>) -> Result<(), DaemonError> {
        let result = self.run_loop(commands);
        self.view.refresh(&mut *self.machine, Duration::ZERO);
        self.store.end_threads();
        // An error is ignored here, because the summary at the end of the run says how many outages
        // could not be stored.
        let _ = self.machine.store_outages(&*self.progress_store, true);
        if result.is_ok()
            && let Err(error) = self.machine.store_progress(&*self.progress_store, true)
        {
            warn!(
                "the position in the scenario is not stored, so the next run continues a little earlier: {error}"
            );
        }
        self.view.on_end(&mut *self.machine, result)
    }

    fn run_loop(&mut self, commands: &Receiver<Command>) -> Result<(), DaemonError> {
        if self.is_time_shared() {
            // Skip the time that the store calls of the start have taken, so that the first turn
            // does not report it as a stall.
            self.machine.advance_to(self.loop_time());
        }
        loop {
            let due = self
                .machine
                .next_at()
                .map_or(self.end, |at| at.min(self.end));
            let timeout = match self.refused_call {
                Some(_) => RETRY_DELAY,
                None => self.clock.time_until(due),
            };
            if !timeout.is_zero() {
                self.store_progress();
            }
            self.view.on_wait(timeout);
            let command = receive(commands, timeout);
            let has_stalled = self.catch_up_with_clock(due);
            let has_command = match command {
                Ok(Command::Stop) | Err(RecvTimeoutError::Disconnected) => return Ok(()),
                Ok(command) => {
                    self.handle_command(command)?;
                    true
                }
                Err(RecvTimeoutError::Timeout) => false,
            };
            if !self.handle_queued_commands(commands, has_stalled)? {
                return Ok(());
            }
            if let Some(call) = self.refused_call.take() {
                self.send_store_call(call)?;
            } else if has_command && !timeout.is_zero() {
                // The command has arrived before the next event was due.
                self.run_periodic_tasks(Duration::ZERO);
            } else if due == self.end {
                self.machine.advance_to(due);
                return Ok(());
            } else {
                self.process_due_events(due)?;
            }
        }
    }

    /// Whether other processes use the same cluster time, so that it must not wait for this one.
    fn is_time_shared(&self) -> bool {
        !self.machine.is_simulated()
    }

    /// Measures how late the event is that was due at `due`. Returns true after a stall in which
    /// messages of other processes may have queued up.
    fn catch_up_with_clock(&mut self, due: LocalTime) -> bool {
        let is_time_shared = self.is_time_shared();
        let due = due.max(self.machine.now());
        let Some(lag) = self.clock.time_since(due) else {
            return false;
        };
        self.view.on_lag(lag);
        if is_time_shared {
            self.machine.advance_to(self.loop_time());
        }
        let timings = self.machine.cluster_settings().timings;
        if lag < timings.scaled(STALL_THRESHOLD) {
            return false;
        }
        let stall = short_duration(lag);
        if is_time_shared {
            warn!("the event loop stalled for {stall}: this process was suspended or overloaded");
        } else {
            self.clock.resync(due);
            warn!("cluster time stopped for {stall}: this process was suspended or overloaded");
        }
        is_time_shared
    }

    /// Handles the commands that have arrived. Returns false if the event loop must end.
    ///
    /// After a stall it also waits for messages that are on their way. Otherwise nodes would count
    /// as failed because their messages were not read during the stall.
    fn handle_queued_commands(
        &mut self,
        commands: &Receiver<Command>,
        has_stalled: bool,
    ) -> Result<bool, DaemonError> {
        let deadline = has_stalled.then(|| now() + STALL_DRAIN_TIME);
        for _ in 0..MAX_COMMANDS_PER_TURN {
            let timeout = deadline.map_or(Duration::ZERO, |at| at.saturating_duration_since(now()));
            match receive(commands, timeout) {
                Ok(Command::Stop) | Err(RecvTimeoutError::Disconnected) => return Ok(false),
                Ok(command) => self.handle_command(command)?,
                Err(RecvTimeoutError::Timeout) => break,
            }
        }
        Ok(true)
    }

    fn handle_command(&mut self, command: Command) -> Result<(), DaemonError> {
        match command {
            Command::Stop => {}
            Command::Admin(command, reply) => return self.execute(command, reply),
            Command::Store(event) => return self.on_store_event(event),
            Command::ShowExchange(shown) => {
                self.view.show_exchange(&*self.machine);
                // Sending fails if the HTTP request has stopped waiting, which does no harm.
                let _ = shown.send(());
            }
            Command::Driver(command) => self.machine.on_command(self.loop_time(), command),
        }
        Ok(())
    }

    /// Processes the events that are due by now, the first of them at `due`.
    fn process_due_events(&mut self, due: LocalTime) -> Result<(), DaemonError> {
        let due = due.max(self.machine.now());
        // At full speed all events are due.
        let (until, late) = match self.clock.now() {
            Some(now) => (now.max(due), now - due),
            None => (LocalTime::MAX, Duration::ZERO),
        };
        // Stop one microsecond before `end`, so that events at exactly that time are not processed.
        let outputs = self.machine.step_until(until.min(self.end - MICROSECOND));
        self.apply_outputs(outputs)?;
        // The watch has missed revisions, and the leases could not be read again. Retry now: the
        // watch is otherwise read only after a store call, and there may be none until the next
        // renewal.
        if self.store.is_watch_behind() {
            self.read_watch(self.machine.now())?;
        }
        self.run_periodic_tasks(late);
        Ok(())
    }

    /// Stores the position of a simulation in its scenario, if that has changed. After a failure,
    /// the next call tries again.
    fn store_progress(&mut self) {
        let result = self.machine.store_progress(&*self.progress_store, false);
        if let Err(error) = &result
            && !self.has_progress_failed
        {
            warn!(
                "the position in the scenario is not stored, so a crash now would repeat operations: {error}"
            );
        }
        self.has_progress_failed = result.is_err();
    }

    fn apply_outputs(&mut self, outputs: Vec<DaemonOutput>) -> Result<(), DaemonError> {
        // Operations that follow each other without an effect in between share one write of the
        // progress.
        let is_operation = |output: &DaemonOutput| {
            matches!(
                output,
                DaemonOutput::Event(DaemonEvent::Local(
                    LocalClusterEvent::OperationExecuted { .. }
                ))
            )
        };
        if !outputs.iter().all(is_operation) {
            self.store_progress();
        }
        // If the store fails, the status says so, and the outages stay in memory for the next try.
        let _ = self.machine.store_outages(&*self.progress_store, false);
        for output in outputs {
            match output {
                DaemonOutput::Store(call) => self.send_store_call(call)?,
                DaemonOutput::Answer(id, answer) => self.send_answer(id, answer),
                DaemonOutput::Load(snapshot) => self.view.on_load(&*self.machine, snapshot),
                DaemonOutput::Event(event) => self.on_event(&event)?,
            }
        }
        Ok(())
    }

    fn send_answer(&mut self, id: CommandId, answer: Answer) {
        let Some(reply) = self.replies.remove(&id) else {
            return;
        };
        // Update the view and sync the store before answering, so that the client's next request
        // finds the change, even after a crash.
        self.view.refresh(&mut *self.machine, Duration::ZERO);
        if self.view.sync_store() {
            let _ = reply.send(answer);
        }
    }

    fn on_event(&mut self, event: &DaemonEvent) -> Result<(), DaemonError> {
        match event {
            DaemonEvent::Driver {
                event: DriverEvent::Halted(reason),
                ..
            } => return Err(DaemonError::Halted(reason.clone())),
            // The driver has stopped waiting for a write that is still running on its thread. Don't
            // report the outcome as unknown, because the real result will arrive.
            DaemonEvent::Driver {
                event: DriverEvent::WriteUnknown(_),
                ..
            } if self.store.has_pending_write() => return Ok(()),
            DaemonEvent::Catalog(CatalogChange::Settings(_)) => {
                let timings = self.machine.cluster_settings().timings;
                self.store.set_lease_interval(timings.lease_interval);
            }
            _ => {}
        }
        self.view.on_event(&mut *self.machine, event);
        Ok(())
    }

    fn send_store_call(&mut self, call: StoreCall) -> Result<(), DaemonError> {
        self.view.status.on_call(&call.request);
        let retry = self.waits_for_refused_calls.then(|| call.clone());
        let time_left = self.end - self.machine.now();
        let settings = self.machine.cluster_settings();
        let context = CallContext {
            snapshot_every: settings.store.snapshot_every,
            is_near_end: time_left <= settings.timings.lease_interval,
            simulated_wait: self.machine.simulated_wait(&call),
        };
        let Some(completed) = self.store.request(call, context) else {
            return Ok(());
        };
        if retry.is_some() && completed.is_refused() {
            self.store.finish_call(completed.call)?;
            self.view.status.on_call_completed(&completed);
            self.refused_call = retry;
            return Ok(());
        }
        self.on_call_completed(*completed)
    }

    fn on_store_event(&mut self, event: StoreEvent) -> Result<(), DaemonError> {
        match event {
            StoreEvent::CallCompleted(completed) => self.on_call_completed(*completed),
            StoreEvent::Watched(event, decode_time) => {
                let visible_at = self.loop_time() + self.machine.injected_store_delay();
                self.on_watched(visible_at, &event, decode_time);
                Ok(())
            }
            StoreEvent::SizeRecord(revision, row) => {
                let stored = self.store.on_size_record(revision, row);
                self.view.on_stored(&*self.machine, stored);
                Ok(())
            }
            StoreEvent::WatchFailed(error) => Err(error),
            StoreEvent::Panicked(panic) => std::panic::resume_unwind(panic),
        }
    }

    fn on_call_completed(&mut self, mut completed: CompletedCall) -> Result<(), DaemonError> {
        self.store.finish_call(completed.call)?;
        let latency = self.machine.draw_store_latency();
        if let Some(write) = &mut completed.write {
            let mut delay = self.machine.injected_store_delay();
            // The default latency of the simulated store is only a stand-in for the real store's
            // time, which was measured already. So the latency is added only if the scenario asks
            // for a slow store.
            if self.machine.has_slow_store() {
                delay += latency;
            }
            write.add_simulated_delay(delay);
        }
        self.view.status.on_call_completed(&completed);
        let duration = match self.speed {
            // Cluster time has advanced during the call.
            _ if self.store.has_threads() => self.loop_time() - self.machine.now(),
            Speed::Times(_) => latency.max(completed.store_time.floor_micros()),
            Speed::Max => latency,
        };
        let CompletedCall { call, reply, .. } = completed;
        let completed_at =
            self.machine
                .complete_store_call(duration, call, reply, self.store.reconnects());
        if let Some(write) = completed.write {
            let time = self.stored_time(completed_at);
            let stored = self.store.on_written_batch(write, time);
            self.view.on_stored(&*self.machine, stored);
        }
        self.read_watch(completed_at)
    }

    /// Handles the new revisions of the store's watch. Does nothing if the watch has its own
    /// thread, which sends the revisions as commands.
    fn read_watch(&mut self, visible_at: LocalTime) -> Result<(), DaemonError> {
        while let Some((event, decode_time)) = self.store.next_watched()? {
            self.on_watched(visible_at, &event, decode_time);
        }
        Ok(())
    }

    /// Handles a revision from the watch, which the processes of the cluster see from `visible_at`
    /// on.
    fn on_watched(
        &mut self,
        visible_at: LocalTime,
        event: &WatchedRevision,
        decode_time: Duration,
    ) {
        self.last_visible_at = self.last_visible_at.max(visible_at);
        self.machine.on_watched(self.last_visible_at, event);
        if let Some(update) = &event.update {
            let time = self.stored_time(self.last_visible_at);
            let stored = self.store.on_watched_batch(update, time);
            self.view.on_stored(&*self.machine, stored);
        }
        self.view.on_watched(&*self.machine, event, decode_time);
    }

    fn execute(&mut self, request: AdminRequest, reply: AdminReply) -> Result<(), DaemonError> {
        let id = random_seed();
        self.replies.insert(id, reply);
        let outputs = self.machine.execute(self.loop_time(), id, request);
        self.apply_outputs(outputs)
    }

    /// Updates the view. `late` is the cluster time by which the latest event was late.
    fn run_periodic_tasks(&mut self, late: Duration) {
        if self
            .tasks_run_at
            .is_some_and(|at| at.elapsed() < TASK_INTERVAL)
        {
            return;
        }
        self.tasks_run_at = Some(now());
        self.view.refresh(&mut *self.machine, late);
    }

    /// The cluster time at which a batch counts as stored, for example for its margin. The cluster
    /// sees the batch from `visible_at` on.
    ///
    /// If store calls run on threads, the present time counts if it is later. Otherwise only
    /// `visible_at` counts: a fast simulation can fall behind the loop's clock, but its nodes don't
    /// notice that.
    fn stored_time(&self, visible_at: LocalTime) -> ClusterTime {
        if self.store.has_threads() {
            self.machine.cluster_time(self.loop_time().max(visible_at))
        } else {
            self.machine.cluster_time(visible_at)
        }
    }

    /// The present time of the event loop. At full speed, this is the time of the latest event.
    fn loop_time(&self) -> LocalTime {
        self.clock.now().unwrap_or(self.machine.now())
    }
}

/// Waits up to `timeout` for a command. A zero time-out takes a path that reads no clock, because
/// that would slow a simulation at full speed.
fn receive(commands: &Receiver<Command>, timeout: Duration) -> Result<Command, RecvTimeoutError> {
    if !timeout.is_zero() {
        return commands.recv_timeout(timeout);
    }
    commands.try_recv().map_err(|error| match error {
        TryRecvError::Empty => RecvTimeoutError::Timeout,
        TryRecvError::Disconnected => RecvTimeoutError::Disconnected,
    })
}
