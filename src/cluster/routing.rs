//! Routes what processes send to each other: outputs of drivers and nodes, stored leases, packets.

use std::collections::BTreeMap;
use std::sync::Arc;

use rand::RngExt;

use crate::cluster::context::{Context, MICROS_PER_MILLI};
use crate::cluster::event::{ClusterEvent, ClusterOutput, ConnectionEvent, Event, WatchedBatch};
use crate::cluster::message::Message;
use crate::cluster::process::node_index;
use crate::cluster::scenario::Process;
use crate::cluster::{Cluster, connections};
use crate::exchange::driver_connection::StoredLeases;
use crate::exchange::endpoint::ConnectionId;
use crate::exchange::message::{NodeMessage, Offer};
use crate::metastorage::store::Revision;
use crate::model::batch::Row;
use crate::model::hlc::HybridTimestamp;
use crate::model::ids::{GroupId, NodeId, NodeName};
use crate::model::lease::{LeaderReport, LeaseGranted};
use crate::placement::messages::{DriverEvent, Input, Output};
use crate::placement::record::watch::LeaseEvent;
use crate::placement::replica;

impl Cluster {
    /// Gives a driver an input, and carries out its outputs.
    pub(super) fn step_driver(&mut self, index: usize, input: Input) {
        let step = self.drivers[index].step(&self.ctx, input);
        for output in step.outputs {
            self.on_driver_output(index, output);
        }
        if let Some(downtime) = step.crash {
            self.restart_driver(index, downtime);
        }
        self.update_endpoint_role(index);
    }

    fn on_driver_output(&mut self, index: usize, output: Output) {
        match output {
            Output::Store(id, request) => {
                let driver = &mut self.drivers[index];
                driver.send_request(&mut self.ctx, &mut self.network, id, request);
            }
            Output::Offer(id, offer) => match self.node_by_id(id) {
                Some(node) => self.offer_lease(Some(index), node, id, offer),
                None => (self.external).send_to_nodes(&mut self.ctx, Message::Offer(id, offer)),
            },
            Output::StopAnswer(_, answer) => {
                let is_accepted = answer.expiration.is_some();
                self.ctx.emit(ClusterEvent::StopAnswered(is_accepted));
            }
            Output::Event(event) => {
                if matches!(event, DriverEvent::Active { .. }) {
                    self.report_leaders();
                    let is_takeover = std::mem::replace(&mut self.had_active_driver, true);
                    if is_takeover && self.ctx.scenario.rules().store_elects_driver {
                        self.drivers[index].schedule_tick_after(&mut self.ctx, 0);
                    }
                }
                self.ctx.emit(ClusterEvent::Driver(index, event));
            }
        }
    }

    /// Offers a lease to a node. `driver` is `None` if the offer comes from another process.
    pub(super) fn offer_lease(
        &mut self,
        driver: Option<usize>,
        index: usize,
        id: NodeId,
        offer: LeaseGranted,
    ) {
        let leader = self.leader(offer.group);
        let ctx = &mut self.ctx;
        if self.nodes[index].uses_push() {
            let offer = Offer {
                lease: offer,
                leader,
            };
            return (self.connections).send_offer(ctx, driver.unwrap_or(0), id, offer);
        }
        let input = replica::Input::Offered { offer, leader };
        let event = Event::Node { index, id, input };
        match driver {
            Some(driver) => {
                let (from, to) = (Process::Driver(driver), Process::Node(index));
                self.network.send(ctx, from, to, event);
            }
            None => ctx.schedule(ctx.now, event),
        }
    }

    /// Gives a node an offer when the group has a leader again, or when no election is left to wait for.
    pub(super) fn keep_offer_during_election(
        &mut self,
        index: usize,
        id: NodeId,
        offer: LeaseGranted,
    ) {
        let election = self.ctx.scenario.failures.election_ms * MICROS_PER_MILLI;
        let leader = self.leader(offer.group);
        let ends = (self.nodes.iter()).filter_map(|node| Some(node.away_since()? + election));
        let next_end = ends
            .filter(|end| leader.is_none() && *end > self.ctx.now)
            .min();
        let input = replica::Input::Offered { offer, leader };
        match next_end {
            Some(end) => self.ctx.schedule(end, Event::Node { index, id, input }),
            None => self.step_node(index, id, input),
        }
    }

    /// Index of the node with this id, if it is up.
    pub(super) fn node_by_id(&self, id: NodeId) -> Option<usize> {
        self.nodes.iter().position(|node| node.id() == Some(id))
    }

    /// Gives a node an input, and carries out its outputs.
    pub(super) fn step_node(&mut self, index: usize, id: NodeId, input: replica::Input) {
        let outputs = self.nodes[index].step(self.ctx.now, id, input);
        self.on_node_outputs(index, id, outputs);
    }

    pub(super) fn on_node_outputs(
        &mut self,
        index: usize,
        id: NodeId,
        outputs: Vec<replica::Output>,
    ) {
        for output in outputs {
            match output {
                replica::Output::Answer(answer) => {
                    let answered = ClusterEvent::OfferAnswered(index, answer.clone());
                    self.ctx.emit(answered);
                    self.send_from_node(index, Input::Answer(answer));
                }
                replica::Output::Stop(stop) => {
                    self.send_from_node(index, Input::StopProlongation(stop))
                }
                replica::Output::TakeLeadership(group) => {
                    let name = self.nodes[index].name.clone();
                    self.catalog.set_leader(group, name);
                }
                replica::Output::CatchUp(group, start) => {
                    let max = self.ctx.scenario.failures.catch_up_ms * MICROS_PER_MILLI;
                    let node = Process::Node(index);
                    let draw = |ctx: &mut Context| ctx.rng.random_range(0..=max);
                    let delay = (self.network).shared_delay(&mut self.ctx, (node, node), draw);
                    let input = replica::Input::CaughtUp(group, start);
                    let event = Event::Node { index, id, input };
                    self.ctx.schedule(self.ctx.now + delay, event);
                }
                replica::Output::Wait(group, start, ms) => {
                    let input = replica::Input::CaughtUp(group, start);
                    let event = Event::Node { index, id, input };
                    let at = self.ctx.now + ms * MICROS_PER_MILLI;
                    self.ctx.schedule(at, event);
                }
            }
        }
    }

    /// Sends an answer or a request to stop prolongation: over the node's connections, if it has some.
    fn send_from_node(&mut self, index: usize, input: Input) {
        if !self.nodes[index].uses_push() {
            return self.send_to_active_drivers(index, input);
        }
        let (ctx, network) = (&mut self.ctx, &self.network);
        (self.connections).send_to_drivers(ctx, network, index, |now, end| match &input {
            Input::Answer(answer) => end.answer_offer(now, answer.clone()),
            Input::StopProlongation(stop) => end.stop_prolongation(now, stop.clone()),
            _ => {}
        });
    }

    /// Sends a message from a node to every driver that considers itself active.
    pub(super) fn send_to_active_drivers(&mut self, node: usize, input: Input) {
        self.external.send_to_active_drivers(&mut self.ctx, &input);
        for (index, driver) in self.drivers.iter().enumerate() {
            if driver.is_active() {
                let (from, to) = (Process::Node(node), Process::Driver(index));
                let event = driver.event(input.clone());
                self.network.send(&mut self.ctx, from, to, event);
            }
        }
    }

    /// A driver's process receives an input from a node. Active drivers in other processes get it, too.
    pub(super) fn on_input_from_node(&mut self, at: Process, input: Input) {
        self.external.send_to_active_drivers(&mut self.ctx, &input);
        if let Process::Driver(index) = at
            && let Some(driver) = self.drivers.get(index)
            && driver.running.is_some()
        {
            self.ctx.schedule(self.ctx.now, driver.event(input));
        }
    }

    /// Streams an event from the store or the membership service to a process. `revision` is that of a
    /// watched change.
    fn stream(&mut self, to: Process, revision: Option<Revision>, event: Event) {
        let is_store_up = self.store.is_up();
        (self.network).stream(&mut self.ctx, is_store_up, to, revision, event);
    }

    /// Streams an input to all drivers that are up.
    pub(super) fn stream_to_drivers(&mut self, revision: Option<Revision>, input: &Input) {
        for index in 0..self.drivers.len() {
            let driver = &self.drivers[index];
            if driver.running.is_some() {
                let event = driver.event(input.clone());
                self.stream(Process::Driver(index), revision, event);
            }
        }
    }

    /// Streams a batch to a node, if that is up and watches the store.
    pub(super) fn stream_to_node(&mut self, index: usize, batch: WatchedBatch) {
        let node = &self.nodes[index];
        if let (Some(id), false) = (node.id(), node.uses_push()) {
            let revision = Some(batch.update.revision);
            let event = Event::Watch { index, id, batch };
            self.stream(Process::Node(index), revision, event);
        }
    }

    /// Sends events that waited for the store or for a link.
    pub(super) fn resume_streams(&mut self) {
        if !self.store.is_up() {
            return;
        }
        let (nodes, drivers, store) = (&self.nodes, &self.drivers, &self.store);
        let reread = |to| match to {
            Process::Store => None,
            Process::Node(index) => Some(Event::Watch {
                index,
                id: nodes.get(index)?.id()?,
                batch: store.latest()?.clone(),
            }),
            Process::Driver(index) => Some(drivers.get(index)?.event(Input::Observed {
                epoch: Some(store.epoch()),
                heartbeat: None,
            })),
        };
        let compacted = store.compacted_revision();
        (self.network).resume_streams(&mut self.ctx, compacted, reread);
    }

    pub(super) fn publish_topology(&mut self) {
        self.stream_to_drivers(None, &Input::Topology(self.topology.clone()));
        let message = || Message::Topology(self.topology.clone());
        self.external.send_to_drivers(&mut self.ctx, message);
    }

    /// Sends a stored revision to all watchers.
    pub(super) fn on_watch(&mut self, event: &LeaseEvent) {
        let batch = self.store.on_watch(event);
        let revision = Some(event.revision);
        let input = Input::Observed {
            epoch: revision.filter(|_| event.is_new_epoch),
            heartbeat: revision.filter(|_| event.heartbeat.is_some() && !event.is_new_epoch),
        };
        self.stream_to_drivers(revision, &input);
        let Some(batch) = batch else { return };
        for index in 0..self.nodes.len() {
            self.stream_to_node(index, batch.clone());
        }
        self.forward_stored_leases(&batch);
        let leases = (batch.update.changes.iter()).filter_map(|change| change.new.as_ref());
        let denied = leases.filter(|lease| !lease.prolongable);
        self.report_leaders_of(denied.map(|lease| lease.group).collect());
    }

    /// Gives stored leases to the drivers' endpoints, which send them to their nodes.
    pub(super) fn forward_stored_leases(&mut self, batch: &WatchedBatch) {
        if !self.nodes.iter().any(|node| node.uses_push()) {
            return;
        }
        let leases = StoredLeases {
            epoch: self.store.epoch(),
            revision: batch.update.revision,
            time: batch.update.time,
            batch: batch.update.batch.clone(),
        };
        for driver in 0..self.connections.endpoint_count() {
            let leases = leases.clone();
            if driver < self.drivers.len() {
                let leases = Box::new(leases);
                let event = Event::Connection(ConnectionEvent::Stored { driver, leases });
                let revision = Some(batch.update.revision);
                self.stream(Process::Driver(driver), revision, event);
            } else {
                (self.connections).publish(&mut self.ctx, &self.network, driver, leases);
            }
        }
    }

    /// Checks the membership of all nodes, and sends progress to those that watch the store.
    pub(super) fn on_safe_time(&mut self) {
        let interval = self.ctx.scenario.timings.safe_time_ms * MICROS_PER_MILLI;
        self.ctx.schedule(self.ctx.now + interval, Event::SafeTime);
        self.check_membership();
        let time = HybridTimestamp::new(self.ctx.now / MICROS_PER_MILLI, 0);
        let (Ok(time), true) = (time, self.store.is_idle(self.ctx.now)) else {
            return;
        };
        for index in 0..self.nodes.len() {
            let node = &self.nodes[index];
            if let (Some(id), false) = (node.id(), node.uses_push()) {
                let event = Event::Progress { index, id, time };
                self.stream(Process::Node(index), None, event);
            }
        }
    }

    /// Sends the requests of clients to the leaseholders. Nodes report their load when a window has ended.
    pub(super) fn on_client_requests(&mut self) {
        self.clients.schedule_requests(&mut self.ctx);
        if let Some(window) = self.clients.close_window(self.ctx.now) {
            self.report_load(window);
        }
        let nodes = self.nodes.iter().enumerate();
        let indexes: BTreeMap<NodeId, usize> = nodes
            .filter_map(|(index, node)| Some((node.id()?, index)))
            .collect();
        let mut external_requests = vec![Vec::new(); self.nodes.len()];
        for request in (self.clients).draw_requests(&self.ctx, self.catalog.objects()) {
            let latest = self.store.latest();
            let holder = latest.and_then(|latest| latest.holder(request.group));
            let is_served = match holder.and_then(|id| indexes.get(&id).copied()) {
                None => false,
                Some(index) if self.nodes[index].external.is_some() => {
                    external_requests[index].push(request);
                    true
                }
                Some(index) => self.nodes[index].serve_request(self.ctx.now, &request),
            };
            self.clients.unserved += u64::from(!is_served);
        }
        for (node, requests) in self.nodes.iter().zip(external_requests) {
            if !requests.is_empty() {
                let requests = ClusterOutput::ClientRequests(node.name.clone(), requests);
                self.ctx.outputs.push(requests);
            }
        }
    }

    fn report_load(&mut self, window: u64) {
        for index in 0..self.nodes.len() {
            if let Some(statistics) = self.nodes[index].close_window(window) {
                let report = statistics.load.clone();
                let statistics = ClusterOutput::Load(Arc::new(statistics));
                self.ctx.outputs.push(statistics);
                self.send_to_active_drivers(index, Input::Load(report));
            }
        }
    }

    /// The leader of a group's consensus; `None` during an election.
    pub(super) fn leader(&mut self, group: GroupId) -> Option<NodeName> {
        let election = self.ctx.scenario.failures.election_ms * MICROS_PER_MILLI;
        let away_since = |name: &str| match node_index(&self.nodes, name) {
            Some(index) => self.nodes[index].away_since(),
            None => Some(0),
        };
        let elects_any = self.ctx.scenario.rules().elects_any_replica;
        (self.catalog).leader(group, self.ctx.now, election, elects_any, away_since)
    }

    /// Leaders report all groups that need a new lease: those without a lease, and those whose lease is not
    /// prolonged.
    pub(super) fn report_leaders(&mut self) {
        let latest = self.store.latest();
        let batch = latest.map(|latest| &latest.update.batch);
        let is_prolonged = |row: &&Row| {
            let node = batch.map(|batch| batch.dictionary().node(row.holder()));
            row.is_prolongable()
                && node.is_some_and(|(id, name)| self.topology.id_of(name) == Some(id))
        };
        let rows = batch.map_or(&[][..], |batch| batch.rows());
        let mut prolonged = rows.iter().filter(is_prolonged).map(Row::group).peekable();
        let needs_lease = |group: &GroupId| {
            while prolonged.next_if(|next| next < group).is_some() {}
            prolonged.peek() != Some(group)
        };
        let groups = self.catalog.groups().filter(needs_lease).collect();
        self.report_leaders_of(groups);
    }

    /// Nodes report to the active drivers which of these groups they lead.
    pub(super) fn report_leaders_of(&mut self, groups: Vec<GroupId>) {
        if groups.is_empty() || self.is_driver_only() || !self.ctx.scenario.rules().knows_leaders {
            return;
        }
        let mut led = vec![Vec::new(); self.nodes.len()];
        for group in groups {
            let leader = self.leader(group);
            if let Some(index) = leader.and_then(|name| node_index(&self.nodes, &name)) {
                led[index].push(group);
            }
        }
        for (index, groups) in led.into_iter().enumerate() {
            let node = &self.nodes[index];
            let member = self.topology.id_of(&node.name);
            if let Some(id) = member.filter(|id| node.id() == Some(*id))
                && !groups.is_empty()
                && !node.is_paused()
            {
                let report = LeaderReport {
                    node: id,
                    groups: groups.into(),
                };
                self.send_to_active_drivers(index, Input::Leaders(report));
            }
        }
    }

    /// Activates a driver's endpoint if the driver is active. The first endpoint also serves active drivers in
    /// other processes.
    pub(super) fn update_endpoint_role(&mut self, driver: usize) {
        let is_active = (self.drivers.get(driver)).is_some_and(|driver| driver.is_active());
        let is_remote_active = driver == 0 && self.external.active_flags().any(|active| active);
        let active = is_active || is_remote_active;
        (self.connections).set_active(&mut self.ctx, &self.network, driver, active);
    }

    /// Connects a node to all drivers, if it gets its leases from them.
    pub(super) fn connect_to_drivers(&mut self, index: usize) {
        let node = &self.nodes[index];
        if let (Some(id), true) = (node.id(), node.uses_push()) {
            for driver in 0..self.drivers.len() {
                let connect = ConnectionEvent::Connect { index, id, driver };
                self.ctx.schedule(self.ctx.now, Event::Connection(connect));
            }
        }
    }

    pub(super) fn on_connection_event(&mut self, event: ConnectionEvent) {
        let (ctx, network) = (&mut self.ctx, &self.network);
        match event {
            ConnectionEvent::Connect { index, id, driver } => {
                let node = &mut self.nodes[index];
                let reader_version = node.reader_version;
                if let Some(running) = node.incarnation(id) {
                    let incarnation = running.replica.incarnation().clone();
                    let hello = connections::hello(index, incarnation, reader_version);
                    let is_up = self.drivers[driver].running.is_some();
                    (self.connections).connect(ctx, network, index, hello, driver, is_up);
                }
            }
            ConnectionEvent::Packet {
                connection,
                at,
                bytes,
            } => self.on_packet(connection, at, &bytes),
            ConnectionEvent::Flush { connection, at } => {
                self.connections.on_timer(ctx, network, connection, at);
            }
            ConnectionEvent::Retransmit { connection, to } => {
                self.connections.retransmit(ctx, network, connection, to);
            }
            ConnectionEvent::Closed { connection, at } => {
                self.connections.remove_end(ctx, connection, at);
            }
            ConnectionEvent::Stored { driver, leases } => {
                self.connections.publish(ctx, network, driver, *leases);
            }
        }
    }

    /// A packet arrives at one end of a connection.
    pub(super) fn on_packet(&mut self, connection: ConnectionId, at: Process, bytes: &[u8]) {
        let messages = (self.connections).receive(&mut self.ctx, connection, at, bytes);
        for message in messages {
            self.on_node_message(connection, at, message);
        }
        (self.connections).flush(&mut self.ctx, &self.network, connection, at);
    }

    /// Handles a message of a node to a driver.
    fn on_node_message(&mut self, connection: ConnectionId, at: Process, message: NodeMessage) {
        match message {
            NodeMessage::Hello(hello) => self.on_hello(connection, &hello),
            NodeMessage::OfferAnswers(answers) => {
                for answer in answers {
                    self.on_input_from_node(at, Input::Answer(answer));
                }
            }
            NodeMessage::StopProlongations(stops) => {
                for stop in stops {
                    self.on_input_from_node(at, Input::StopProlongation(stop));
                }
            }
            NodeMessage::Leaving => {
                let external = || self.external_node_at(connection).map(|(index, _)| index);
                let node = self.connections.simulated_node(connection);
                if let Some(index) = node.or_else(external) {
                    self.start_leaving(index);
                }
            }
            NodeMessage::Heartbeat(_) | NodeMessage::Close(_) => {}
        }
    }
}
