//! `EventLoop`: runs a cluster at the speed of the real clock, against a real store.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use rand::SeedableRng;
use rand::rngs::ChaCha8Rng;
use tokio::sync::oneshot;
use tracing::{info, warn};

use crate::cluster::Cluster;
use crate::cluster::context::{MICROS_PER_MILLI, Micros};
use crate::cluster::event::{ClusterEvent, ClusterOutput, StoreCall};
use crate::cluster::message::{ClusterInfo, Message};
use crate::cluster::operations::{AdminCommand, AdminError, AdminResult};
use crate::cluster::scenario::StoreSettings;
use crate::codec::Format;
use crate::daemon::DaemonError;
use crate::daemon::clock::{PersistentClock, ScaledClock, Speed, monotonic as now};
use crate::daemon::commands::{Command, CommandQueue};
use crate::daemon::node_client::requests::RequestQueue;
use crate::daemon::recovery::{OpenStore, RecoveredCluster};
use crate::daemon::sockets::{PeerKind, SocketData, SocketEvent, Sockets};
use crate::daemon::store_client::{CompletedCall, StoreClient, StoreEvent};
use crate::daemon::view::View;
use crate::daemon::view_updater::ViewUpdater;
use crate::exchange::endpoint::ConnectionId;
use crate::placement::messages::{DriverEvent, StoreReply};
use crate::placement::record::watch::LeaseEvent;

/// Maximum number of queued commands that are handled before due events.
const MAX_COMMANDS_PER_TURN: usize = 1_024;

/// Shortest real time between two runs of the periodic tasks.
const TASK_INTERVAL: Duration = Duration::from_millis(50);

/// Real time between two messages with cluster time to the drivers in other processes.
const TIME_SYNC_INTERVAL: Duration = Duration::from_secs(2);

/// With `--speed max`: real time until a refused store call is repeated.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// Real time by which an event must be late to count as a stall.
const STALL_THRESHOLD: Duration = Duration::from_secs(1);

/// How long to wait for queued messages of other processes after a stall.
const STALL_DRAIN_TIME: Duration = Duration::from_millis(50);

/// If an event is later than this, the cluster time in queued messages may be outdated.
const LATE_THRESHOLD: Duration = Duration::from_millis(100);

/// How long the cluster time in messages is ignored after an event that was late.
const STALE_TIME_PERIOD: Duration = Duration::from_secs(1);

/// Runs a cluster in real time, or faster: waits until its next event is due, processes it, and carries out the
/// outputs.
///
/// In real time, or on a shared store (except with `--speed max`), store calls run on threads and cluster time advances
/// meanwhile (see [`StoreClient`]). Otherwise they run in this thread, and cluster time waits for them: a cluster that
/// can't keep up with its speed gets slower.
pub struct EventLoop {
    cluster: Cluster,
    store: StoreClient,
    view: ViewUpdater,
    clock: ScaledClock,
    speed: Speed,
    /// Cluster time at which the event loop ends.
    end: Micros,
    sockets: Sockets,
    /// For requests of simulated clients to nodes in other processes.
    client_requests: Option<RequestQueue>,
    /// A store call that was refused at full speed. Cluster time waits until it succeeds.
    refused_call: Option<StoreCall>,
    /// The settings of the store before their latest change, until a batch is stored with the new ones.
    previous_settings: Option<StoreSettings>,
    /// Draws the latency of the store at full speed.
    latency_rng: ChaCha8Rng,
    /// Cluster time from which the latest revision is visible. No later revision may be visible before it.
    last_visible_at: Micros,
    /// When an event was late for the last time.
    late_at: Option<Instant>,
    tasks_run_at: Option<Instant>,
    time_sent_at: Instant,
}

impl EventLoop {
    /// An event loop for a recovered cluster. It ends after `run_for` of cluster time.
    pub fn new(
        recovered: RecoveredCluster,
        store: OpenStore,
        view: Arc<View>,
        speed: Speed,
        run_for: Option<Duration>,
    ) -> Result<Self, DaemonError> {
        let start = recovered.cluster.now();
        let time = recovered.clock.as_ref().map_or(start, PersistentClock::now);
        let end = run_for.map_or(Micros::MAX, |run_for| {
            start.saturating_add(u64::try_from(run_for.as_micros()).unwrap_or(u64::MAX))
        });
        Ok(Self {
            store: StoreClient::new(store, &recovered, view.history_pins().clone())?,
            view: ViewUpdater::new(view, &recovered, speed),
            clock: ScaledClock::new(time, speed),
            latency_rng: ChaCha8Rng::seed_from_u64(recovered.cluster.scenario().seed),
            last_visible_at: 0,
            cluster: recovered.cluster,
            speed,
            end,
            sockets: Sockets::default(),
            client_requests: None,
            refused_call: None,
            previous_settings: None,
            late_at: None,
            tasks_run_at: None,
            time_sent_at: now(),
        })
    }

    /// Moves store calls to threads, unless cluster time waits for the store. Results arrive through `commands`,
    /// whose receiver must be passed to [`run`](Self::run).
    pub fn start_store_threads(&mut self, commands: &CommandQueue) -> Result<(), DaemonError> {
        let commands = commands.clone();
        match self.speed {
            Speed::Times(factor) if factor <= 1.0 || self.store.is_shared() => {
                self.store.start_threads(move |event| {
                    commands.send(Command::Store(event));
                })
            }
            _ => Ok(()),
        }
    }

    /// Replaces the clock. The time that has passed since the cluster was created does not count as a stall.
    pub fn set_clock(&mut self, clock: ScaledClock) {
        self.clock = clock;
        self.cluster.advance_to(self.cluster_time());
    }

    /// Sets the queue for requests of simulated clients to nodes in other processes.
    pub fn set_request_queue(&mut self, client_requests: RequestQueue) {
        self.client_requests = Some(client_requests);
    }

    /// Runs until [`Command::Stop`] or until the time is over.
    ///
    /// # Errors
    /// If the store fails for good, if stored data can't be read, or after [`Command::Fail`].
    pub fn run(&mut self, commands: &Receiver<Command>) -> Result<(), DaemonError> {
        let result = self.run_loop(commands);
        self.sockets.close_all();
        let result = match self.store.end_threads() {
            true => result.and_then(|()| self.store.write_metadata()),
            // The store hangs: a write in this thread would hang, too.
            false => result,
        };
        self.view.on_end(&self.cluster, result.as_ref().err());
        result
    }

    fn run_loop(&mut self, commands: &Receiver<Command>) -> Result<(), DaemonError> {
        loop {
            let due = (self.cluster.next_at()).map_or(self.end, |at| at.min(self.end));
            let timeout = match self.refused_call {
                Some(_) => RETRY_DELAY,
                None => self.clock.time_until(due),
            };
            let command = commands.recv_timeout(timeout);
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
            if has_command && !timeout.is_zero() {
                // The command has arrived before the next event was due.
                self.run_periodic_tasks(0)?;
            } else if let Some(call) = self.refused_call.take() {
                self.send_store_call(call)?;
            } else if due == self.end {
                self.cluster.advance_to(due);
                return Ok(());
            } else {
                self.process_due_events(due)?;
            }
        }
    }

    /// Measures how late the event is that was due at `due`. Returns true after a stall in which messages of other
    /// processes may have queued up.
    fn catch_up_with_clock(&mut self, due: Micros) -> bool {
        // Other processes use the same cluster time, so it must not wait for this one.
        let is_time_shared = self.cluster.has_external_nodes()
            || (self.store.is_shared() && self.speed != Speed::Max);
        let due = due.max(self.cluster.now());
        let Some(lag) = self.clock.time_since(due) else {
            return false;
        };
        self.view.on_lag(lag);
        if is_time_shared {
            self.cluster.advance_to(self.cluster_time());
            if lag >= LATE_THRESHOLD {
                self.late_at = Some(now());
            }
        }
        if lag < STALL_THRESHOLD {
            return false;
        }
        let stall = humantime::format_duration(Duration::from_millis(lag.as_millis() as u64));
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
    /// After a stall it also waits for messages that are on their way. Otherwise nodes would count as failed because
    /// their messages were not read during the stall.
    fn handle_queued_commands(
        &mut self,
        commands: &Receiver<Command>,
        has_stalled: bool,
    ) -> Result<bool, DaemonError> {
        let deadline = match has_stalled {
            true => now() + STALL_DRAIN_TIME,
            false => now(),
        };
        for _ in 0..MAX_COMMANDS_PER_TURN {
            match commands.recv_timeout(deadline.saturating_duration_since(now())) {
                Ok(Command::Stop) | Err(RecvTimeoutError::Disconnected) => return Ok(false),
                Ok(command) => self.handle_command(command)?,
                Err(RecvTimeoutError::Timeout) => break,
            }
        }
        Ok(true)
    }

    fn handle_command(&mut self, command: Command) -> Result<(), DaemonError> {
        let mut outputs = Vec::new();
        match command {
            Command::Stop | Command::Ping => {}
            Command::Fail(error) => return Err(error),
            Command::Admin(command, reply) => return self.execute_admin_command(command, reply),
            Command::Store(event) => return self.on_store_event(event),
            Command::Socket(id, event) => self.on_socket_event(id, event, &mut outputs),
            Command::Load(report) => {
                let time = self.cluster_time();
                self.cluster.on_load_report(time, report, &mut outputs);
            }
        }
        self.apply_outputs(outputs)
    }

    fn on_socket_event(
        &mut self,
        id: ConnectionId,
        event: SocketEvent,
        outputs: &mut Vec<ClusterOutput>,
    ) {
        let time = self.cluster_time();
        let cluster = &mut self.cluster;
        match event {
            SocketEvent::Connected(peer, socket) => {
                self.sockets.add(id, socket);
                match peer {
                    PeerKind::Node => cluster.on_node_connected(time, id, outputs),
                    PeerKind::Driver(reader_version) => {
                        let info = Message::ClusterInfo(Box::new(ClusterInfo {
                            speed: self.speed.to_string(),
                            time,
                            scenario: cluster.scenario().clone(),
                        }));
                        outputs.push(ClusterOutput::Send(id, info));
                        cluster.on_driver_connected(id, reader_version, outputs);
                    }
                    PeerKind::MainProcess => cluster.send_role(true, outputs),
                }
            }
            SocketEvent::Received(SocketData::Packets(bytes), _permit) => {
                cluster.on_node_received(time, id, &bytes, outputs);
            }
            SocketEvent::Received(SocketData::Messages(messages), _permit) => {
                for message in messages {
                    self.on_message(id, message, outputs);
                }
            }
            SocketEvent::Sent(bytes) => cluster.on_sent(time, id, bytes, outputs),
            SocketEvent::Closed => {
                self.sockets.close(id);
                cluster.on_closed(time, id, outputs);
            }
        }
    }

    fn on_message(
        &mut self,
        from: ConnectionId,
        message: Message,
        outputs: &mut Vec<ClusterOutput>,
    ) {
        let time = match message {
            Message::Time(time) => time,
            // This process has connected again.
            Message::ClusterInfo(info) => info.time,
            message => {
                let time = self.cluster_time();
                return self.cluster.on_message(time, from, message, outputs);
            }
        };
        // After this process was late, old messages are read first.
        let is_late = (self.late_at).is_some_and(|at| at.elapsed() <= STALE_TIME_PERIOD);
        // The process of the nodes decides about the time.
        if self.cluster.is_driver_only() && !is_late {
            self.clock.resync(time);
        }
    }

    /// Processes the events that are due by now, the first of them at `due`.
    fn process_due_events(&mut self, due: Micros) -> Result<(), DaemonError> {
        let due = due.max(self.cluster.now());
        // At full speed all events are due.
        let (until, late) = match self.clock.now() {
            Some(now) => (now.max(due), now.saturating_sub(due)),
            None => (Micros::MAX, 0),
        };
        // Events at `end` are not processed.
        let mut outputs = self.cluster.step_until(until.min(self.end - 1));
        self.cluster.send_role(false, &mut outputs);
        self.apply_outputs(outputs)?;
        self.run_periodic_tasks(late)
    }

    fn apply_outputs(&mut self, outputs: Vec<ClusterOutput>) -> Result<(), DaemonError> {
        for output in outputs {
            match output {
                ClusterOutput::Store(call) => self.send_store_call(call)?,
                ClusterOutput::Event(event) => self.on_cluster_event(&event)?,
                ClusterOutput::Send(id, message) => {
                    self.sockets.send(id, SocketData::Messages(vec![message]));
                }
                ClusterOutput::Transmit(id, packets) => {
                    self.sockets.send(id, SocketData::Packets(packets));
                }
                ClusterOutput::Close(id) => self.sockets.close(id),
                ClusterOutput::Load(snapshot) => self.view.on_load(&self.cluster, snapshot),
                ClusterOutput::ClientRequests(node, requests) => {
                    if let Some(queue) = &mut self.client_requests {
                        queue.enqueue(node, requests);
                    }
                }
                // Only simulated stores can do this: `recover_cluster` refuses such scenarios.
                ClusterOutput::StoreCrashed(_)
                | ClusterOutput::ConcurrentWrite(_)
                | ClusterOutput::Compact(_) => {}
            }
        }
        Ok(())
    }

    fn on_cluster_event(&mut self, event: &ClusterEvent) -> Result<(), DaemonError> {
        match event {
            ClusterEvent::Driver(_, DriverEvent::Halted(reason)) => {
                return Err(DaemonError::Halted(reason.clone()));
            }
            // The driver's time-out is over, but the write is still running: its result counts.
            ClusterEvent::Driver(_, DriverEvent::WriteUnknown(_))
                if self.store.has_pending_write() =>
            {
                return Ok(());
            }
            _ => self.view.on_cluster_event(&self.cluster, event),
        }
        match event {
            ClusterEvent::NodeUp(_)
            | ClusterEvent::TablesCreated(_)
            | ClusterEvent::TablesDropped(_) => self.store.update_metadata(&self.cluster),
            _ => Ok(()),
        }
    }

    fn send_store_call(&mut self, call: StoreCall) -> Result<(), DaemonError> {
        let retry = (self.speed == Speed::Max).then(|| call.clone());
        let Some(completed) = self.store.request(call) else {
            return Ok(());
        };
        if retry.is_some() && completed.is_refused() {
            self.store.finish_call(completed.call)?;
            self.view.on_call_completed(&completed);
            self.refused_call = retry;
            return Ok(());
        }
        self.on_call_completed(*completed)
    }

    fn on_store_event(&mut self, event: StoreEvent) -> Result<(), DaemonError> {
        match event {
            StoreEvent::CallCompleted(completed) => self.on_call_completed(*completed),
            StoreEvent::Watched(event, decode_time) => {
                let visible_at = self.cluster_time() + self.cluster.injected_store_delay();
                self.on_watched(visible_at, &event, decode_time);
                Ok(())
            }
            StoreEvent::SizeRow(revision, row) => {
                let stored = self.store.on_size_row(revision, row);
                self.view.on_stored(&self.cluster, stored);
                Ok(())
            }
            StoreEvent::MetadataWritten(result) => self.store.on_metadata_written(result),
            StoreEvent::WatchFailed(error) => Err(error),
            StoreEvent::Panicked(panic) => std::panic::resume_unwind(panic),
        }
    }

    fn on_call_completed(&mut self, completed: CompletedCall) -> Result<(), DaemonError> {
        self.store.finish_call(completed.call)?;
        self.view.on_call_completed(&completed);
        let CompletedCall {
            call,
            mut reply,
            write,
            store_time,
            ..
        } = completed;
        if let StoreReply::Unencodable(reason) = reply {
            self.change_format(&reason)?;
            reply = StoreReply::Unavailable(reason);
        }
        let duration = match self.speed {
            // Cluster time has advanced during the call.
            _ if self.store.has_threads() => self.cluster_time().saturating_sub(self.cluster.now()),
            Speed::Times(_) => store_time.as_micros() as Micros,
            Speed::Max => (self.cluster.scenario().network).draw_store_us(&mut self.latency_rng),
        };
        let completed_at = self.cluster.complete_store_call(duration, call, reply);
        if let Some(write) = write {
            if write.is_stored() {
                self.previous_settings = None;
            }
            let time = self.cluster_time().max(completed_at) / MICROS_PER_MILLI;
            let stored = self.store.on_written_batch(write, time);
            self.view.on_stored(&self.cluster, stored);
        }
        while let Some((event, decode_time)) = self.store.next_watched()? {
            self.on_watched(completed_at, &event, decode_time);
        }
        Ok(())
    }

    /// Handles a revision from the watch, which the processes of the cluster see from `visible_at` on.
    fn on_watched(&mut self, visible_at: Micros, event: &LeaseEvent, decode_time: Duration) {
        self.last_visible_at = self.last_visible_at.max(visible_at);
        (self.cluster).schedule_watch_event(self.last_visible_at, event);
        if let Some(update) = &event.update {
            let time = self.cluster_time().max(self.last_visible_at) / MICROS_PER_MILLI;
            let stored = self.store.on_watched_batch(update, time);
            self.view.on_stored(&self.cluster, stored);
        }
        self.view.on_watched(&self.cluster, event, decode_time);
    }

    fn execute_admin_command(
        &mut self,
        command: AdminCommand,
        reply: oneshot::Sender<Result<AdminResult, AdminError>>,
    ) -> Result<(), DaemonError> {
        let time = self.cluster_time();
        let before = self.cluster.scenario().clone();
        let mut outputs = Vec::new();
        let result = (self.cluster).execute_admin_command(time, command.clone(), &mut outputs);
        match &result {
            Ok(_) => info!(%command, "admin command executed"),
            Err(error) => info!(%command, %error, "admin command refused"),
        }
        if matches!(command, AdminCommand::SetStoreSettings(_)) && result.is_ok() {
            self.previous_settings = Some(before.store);
            self.store
                .update_settings(&before, self.cluster.scenario())?;
            self.view.on_settings_changed(self.cluster.scenario());
        }
        // The receiver may be gone.
        let _ = reply.send(result);
        self.apply_outputs(outputs)
    }

    /// Changes the format of batches after one could not be encoded or was too large for the store: back to the
    /// settings before their latest change, or to `columnar` if any leases are stored.
    ///
    /// # Errors
    /// If neither differs from the present settings.
    fn change_format(&mut self, reason: &str) -> Result<(), DaemonError> {
        let present = self.cluster.scenario().store;
        let columnar = StoreSettings {
            format: Format::Columnar,
            ..present
        };
        let columnar = self.view.has_leases().then_some(columnar);
        let mut candidates = [self.previous_settings, columnar].into_iter().flatten();
        let settings = candidates.find(|settings| *settings != present);
        let settings = settings.ok_or_else(|| DaemonError::Unencodable(reason.to_owned()))?;
        let (format, layout) = (settings.format, settings.layout.name());
        warn!("from now on batches are stored as {format}, layout {layout}: {reason}");
        let (reply, _) = oneshot::channel();
        self.execute_admin_command(AdminCommand::SetStoreSettings(settings), reply)?;
        self.previous_settings = None;
        Ok(())
    }

    /// Updates the view and the other processes. `late` is the cluster time by which the latest event was late.
    fn run_periodic_tasks(&mut self, late: Micros) -> Result<(), DaemonError> {
        if (self.tasks_run_at).is_some_and(|at| at.elapsed() < TASK_INTERVAL) {
            return Ok(());
        }
        self.tasks_run_at = Some(now());
        self.view.refresh(&self.cluster, late);
        if self.time_sent_at.elapsed() >= TIME_SYNC_INTERVAL {
            self.time_sent_at = now();
            let mut outputs = Vec::new();
            self.cluster.send_time(self.cluster_time(), &mut outputs);
            self.apply_outputs(outputs)?;
        }
        self.store.write_metadata()
    }

    /// Cluster time; at full speed that of the latest event.
    fn cluster_time(&self) -> Micros {
        self.clock.cluster_time(&self.cluster)
    }
}
