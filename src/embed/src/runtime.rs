//! The loop that runs one node on its own thread, for an `EmbeddedNode` and so for `leasehold
//! node`.
//!
//! The state machine `Node` accepts offers and decides what may be served, but does no I/O.
//! `NodeRuntime` keeps a connection (a *link*) to each driver, passes the received bytes and the
//! time to the node, and sends its packets. One pass of the loop is called a *turn*.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use leasehold_exchange::connection::CloseReason;
use leasehold_format::model::identity::ClusterId;
use leasehold_format::model::ids::{Incarnation, NodeId, NodeName};
use leasehold_format::model::lease::GrantDecision;
use leasehold_format::model::time::LocalTime;
use leasehold_node::{Node, NodeConfig, NodeEnd, NodeOutput};
use rand::TryRng;
use rand::rngs::SysRng;
use thiserror::Error;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use crate::address::reachable_address;
use crate::clock::{uptime, wall_clock};
use crate::events::{LeaseEvent, LeaseEventSender};
use crate::handle::{NodeHandle, NodeSummary, Totals};
use crate::http_client::{HttpClient, HttpError, ServerUrl};
use crate::sockets::{CLOSE_TIMEOUT, CONNECT_PATH, PROTOCOL, Socket, SocketEvent};

/// Maximum time between two turns of the loop.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Minimum time between two log lines about the number of served groups.
const LOG_INTERVAL: Duration = Duration::from_secs(1);

/// The log warns if the node is connected to a driver, but has had no usable reading of that
/// driver's clock for this long.
const TIME_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a node can't start, has ended, or has no answer.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[non_exhaustive]
pub enum NodeError {
    /// The options are not valid.
    #[error("{0}")]
    InvalidOptions(String),
    /// The system refuses a thread, or the thread has failed.
    #[error("the node's thread does not run: {0}")]
    Thread(String),
    /// No driver answers the question which node holds a lease. Contains the last error.
    #[error("no driver answers: {0}")]
    NoDriver(String),
    /// A driver refuses the node.
    #[error("the driver at {0} refuses this node: {1}")]
    Refused(String, String),
    /// The drivers are of two clusters, and the options name none.
    #[error(
        "the drivers are of two clusters, {0} and {1}: check their --store, or choose one with --cluster-id"
    )]
    TwoClusters(ClusterId, ClusterId),
}

/// A node that is connected to its drivers, or tries to connect.
pub(crate) struct NodeRuntime {
    handle: NodeHandle,
    config: NodeConfig,
    links: Vec<Link>,
    client: HttpClient,
    /// Address of the node's server.
    listen_address: Option<SocketAddr>,
    subscribers: Vec<LeaseEventSender>,
    tasks: JoinSet<()>,
    /// The events of the links, each with the index of the driver and the number of the attempt.
    sender: UnboundedSender<(usize, u64, LinkEvent)>,
    events: UnboundedReceiver<(usize, u64, LinkEvent)>,
    totals: Totals,
    /// The number of served groups that was logged last.
    logged_serving: u64,
    /// When `logged_serving` was logged.
    logged_at: LocalTime,
    alternation: Alternation,
}

/// Detects that two drivers send new leases alternately. In one cluster only the active driver
/// sends them, so this suggests that the drivers use different stores.
#[derive(Default)]
struct Alternation {
    driver: usize,
    /// Number of consecutive updates from `driver`, which has sent the latest one.
    updates: u32,
    /// How often in a row the sender has changed after at most `MAX_UPDATES_PER_TURN` updates.
    changes: u32,
}

impl Alternation {
    const MAX_UPDATES_PER_TURN: u32 = 4;
    const REPORTED_CHANGES: u32 = 6;

    /// Notes that `driver` has sent leases. If the sender has now changed `REPORTED_CHANGES` times
    /// in quick succession, returns the previous sender, so that the caller warns once.
    fn record(&mut self, driver: usize) -> Option<usize> {
        let previous = std::mem::replace(&mut self.driver, driver);
        if previous == driver {
            self.updates = self.updates.saturating_add(1);
            return None;
        }
        let is_close = std::mem::replace(&mut self.updates, 1) <= Self::MAX_UPDATES_PER_TURN;
        self.changes = if is_close {
            self.changes.saturating_add(1)
        } else {
            1
        };
        (self.changes == Self::REPORTED_CHANGES).then_some(previous)
    }
}

/// The connection to one driver.
struct Link {
    url: ServerUrl,
    /// Number of attempts to connect. Events of earlier attempts are dropped.
    attempt: u64,
    /// The address of the driver at the last connection.
    peer: Option<SocketAddr>,
    socket: Option<Socket>,
    /// When the node last had a usable reading of this driver's clock, or else when the driver
    /// accepted the node. `None` until the driver accepts it on the present connection.
    had_time_at: Option<LocalTime>,
    /// Whether the driver has refused the last attempt.
    is_refused: bool,
    /// The warnings that were logged since this link last worked, so that each is logged only
    /// once.
    logged_errors: BTreeSet<String>,
}

enum LinkEvent {
    /// The connection is open. The addresses are this node's and the driver's, in that order.
    Connected(Socket, SocketAddr, SocketAddr),
    Failed(HttpError),
    Socket(SocketEvent),
}

impl NodeRuntime {
    /// Creates the runtime of a new node, and a handle for other threads. `listen_address` is the
    /// address of the node's HTTP server, if it has one.
    pub(crate) fn new(
        name: NodeName,
        config: NodeConfig,
        drivers: Vec<ServerUrl>,
        client: HttpClient,
        listen_address: Option<SocketAddr>,
    ) -> (Self, NodeHandle) {
        let link = |url| Link {
            url,
            attempt: 0,
            peer: None,
            socket: None,
            had_time_at: None,
            is_refused: false,
            logged_errors: BTreeSet::new(),
        };
        let links: Vec<_> = drivers.into_iter().map(link).collect();
        let id = NodeId::from_halves(random_seed(), random_seed());
        let handle = NodeHandle::new(new_incarnation(name, id, &config));
        // The node's HTTP server may answer `/readyz` before `run` has started, and must not report
        // the node as ready then. See the test `node_is_not_ready_before_its_first_turn`.
        let first_summary = summary(&mut handle.lock(), &links, Totals::default());
        handle.summaries().send_replace(first_summary);
        let (sender, events) = unbounded_channel();
        let runtime = Self {
            handle: handle.clone(),
            config,
            links,
            client,
            listen_address,
            subscribers: Vec::new(),
            alternation: Alternation::default(),
            tasks: JoinSet::new(),
            sender,
            events,
            totals: Totals::default(),
            logged_serving: 0,
            logged_at: LocalTime::ZERO,
        };
        (runtime, handle)
    }

    /// Runs until the node has left the cluster. It serves nothing afterwards.
    ///
    /// # Errors
    /// If all drivers refuse the node before one has accepted it, if another process replaces it,
    /// or if it was removed before its start.
    pub(crate) async fn run(mut self) -> Result<(), NodeError> {
        let result = self.run_until_left().await;
        let handle = self.handle.clone();
        handle.lock().close("the node has ended");
        let _ = self.turn(&mut handle.lock());
        self.links.clear();
        self.events.close();
        let _ = timeout(CLOSE_TIMEOUT, self.tasks.join_all()).await;
        result
    }

    #[allow(clippy::disallowed_methods, reason = "a node runs in real time")]
    async fn run_until_left(&mut self) -> Result<(), NodeError> {
        let handle = self.handle.clone();
        loop {
            let wait = {
                let node = &mut *handle.lock();
                match node.end().cloned() {
                    Some(NodeEnd::Removed) => {
                        info!("this node was removed from the cluster");
                        return Ok(());
                    }
                    Some(NodeEnd::Refused(driver, why)) => {
                        return Err(NodeError::Refused(self.links[driver].url.to_string(), why));
                    }
                    Some(NodeEnd::TwoClusters(one, other)) => {
                        return Err(NodeError::TwoClusters(one, other));
                    }
                    None => {}
                }
                let wait = self.turn(node)?;
                if node.has_left(uptime()) {
                    return Ok(());
                }
                wait
            };
            tokio::select! {
                Some((driver, attempt, event)) = self.events.recv() => self.on_event(&mut handle.lock(), driver, attempt, event)?,
                () = handle.changed() => {}
                Some(_) = self.tasks.join_next() => {}
                () = sleep(wait) => {}
            }
        }
    }

    /// Ticks the node, sends its packets, opens due connections, and publishes its events and its
    /// summary. Returns how long to wait until the next call.
    fn turn(&mut self, node: &mut Node) -> Result<Duration, NodeError> {
        let now = uptime();
        node.tick(now);
        // The node can't go on with its leases, for example because cluster time went back. Replace
        // it with a new incarnation, whose new id can't use the old leases.
        if let Some(why) = node.failure().filter(|_| !node.is_leaving()) {
            warn!("{why}: the node continues with a new id and without leases");
            (0..self.links.len()).for_each(|driver| self.close(node, driver));
            self.config.cluster = node.cluster();
            self.config.highest_table = node.highest_table();
            let Incarnation { name, id } = node.incarnation().clone();
            *node = new_incarnation(name, id.next_in_process(random_seed()), &self.config);
        }
        let mut next_at = now + POLL_INTERVAL;
        for driver in 0..self.links.len() {
            if let Some(transmit_at) = self.transmit(node, driver)? {
                next_at = next_at.min(transmit_at);
            }
            self.log_link(node, now, driver);
        }
        while let Some(driver) = node.poll_connect(now) {
            self.connect(driver);
        }
        self.subscribers.append(&mut self.handle.new_subscribers());
        self.subscribers
            .retain(|subscriber| !subscriber.is_closed());
        let mut has_changes = false;
        for output in node.take_outputs() {
            match output {
                NodeOutput::Answered(answer) => {
                    self.totals.accepted += u64::from(answer.decision == GrantDecision::Accepted);
                }
                NodeOutput::Preparing(groups) => self
                    .subscribers
                    .iter()
                    .for_each(|subscriber| subscriber.send(LeaseEvent::Preparing(groups.clone()))),
                NodeOutput::Window(snapshot) => self.handle.add_window(*snapshot),
                NodeOutput::Applied(_, changes) => {
                    has_changes |= !changes.is_empty();
                    if let Some(driver) = node.followed_driver()
                        && let Some(other) = self.alternation.record(driver)
                    {
                        warn!(
                            "the drivers at {} and {} send leases in turns: check that they use the same store",
                            self.links[other].url, self.links[driver].url
                        );
                    }
                }
                NodeOutput::TermChanged
                | NodeOutput::Offered(_)
                | NodeOutput::Ready(_)
                | NodeOutput::Done(_)
                | NodeOutput::Stop(_) => {}
            }
        }
        self.subscribers
            .iter_mut()
            .for_each(|subscriber| subscriber.update(node, now, has_changes));
        let summary = summary(node, &self.links, self.totals);
        if summary.serving != self.logged_serving
            && (now >= self.logged_at + LOG_INTERVAL || summary.serving == 0)
        {
            self.logged_serving = summary.serving;
            self.logged_at = now;
            info!(groups = summary.serving, "serving");
        }
        self.handle.summaries().send_replace(summary);
        let next_at = node.next_tick_at().map_or(next_at, |at| at.min(next_at));
        Ok(next_at - uptime())
    }

    /// Sends the pending packets for a driver, or closes its connection. Returns when there may be
    /// more.
    fn transmit(&mut self, node: &mut Node, driver: usize) -> Result<Option<LocalTime>, NodeError> {
        let Some(socket) = &mut self.links[driver].socket else {
            return Ok(None);
        };
        let (now, wall_clock) = (uptime(), wall_clock());
        let has_room = socket.fill(self.config.batching.queue_bytes, || {
            node.poll_transmit(now, wall_clock, driver)
        });
        if let Some(reason) = node.close_reason(driver).cloned() {
            self.on_closed(node, driver, reason)?;
        }
        Ok(node.next_transmit_at(driver).filter(|_| has_room))
    }

    fn connect(&mut self, driver: usize) {
        let link = &mut self.links[driver];
        link.attempt += 1;
        let client = self.client.clone();
        let url = link.url.clone();
        let attempt = link.attempt;
        let sender = self.sender.clone();
        // The receiver is gone when the node has ended.
        let post = move |event| drop(sender.send((driver, attempt, event)));
        self.tasks.spawn(async move {
            match client.upgrade(&url, CONNECT_PATH, PROTOCOL).await {
                Ok((stream, addresses)) => {
                    let (socket, transfer) = Socket::new();
                    let (local, peer) = (addresses.local_addr(), addresses.remote_addr());
                    post(LinkEvent::Connected(socket, local, peer));
                    transfer
                        .run(stream, &|event| post(LinkEvent::Socket(event)))
                        .await;
                }
                Err(error) => post(LinkEvent::Failed(error.with_token_hint())),
            }
        });
    }

    fn on_event(
        &mut self,
        node: &mut Node,
        driver: usize,
        attempt: u64,
        event: LinkEvent,
    ) -> Result<(), NodeError> {
        let link = &mut self.links[driver];
        match event {
            _ if attempt != link.attempt => {}
            LinkEvent::Connected(socket, local, peer) => {
                let address = self
                    .listen_address
                    .and_then(|listen| reachable_address(local, peer, listen));
                if let Some(listen) = self.listen_address.filter(|_| address.is_none())
                    && link.logged_errors.insert(listen.to_string())
                {
                    warn!(
                        "the driver is on another machine and can't reach {listen} to fetch the load of this node: \
                         choose an address with --listen"
                    );
                }
                link.socket = Some(socket);
                let is_new_peer = link.peer.replace(peer) != Some(peer);
                let links_to_peer = self.links.iter().filter(|link| link.peer == Some(peer));
                if is_new_peer && links_to_peer.count() > 1 {
                    warn!("two URLs of --driver lead to {peer}: give each driver only once");
                }
                node.on_connected(uptime(), driver, address.map(|address| address.to_string()));
            }
            LinkEvent::Failed(error) if error.is_temporary() => {
                self.on_closed(node, driver, CloseReason::ProtocolError(error.to_string()))?;
            }
            LinkEvent::Failed(error) => {
                self.on_closed(node, driver, CloseReason::ByPeer(error.to_string()))?;
            }
            LinkEvent::Socket(SocketEvent::Received(bytes, _permit)) => {
                self.totals.received += bytes.len() as u64;
                node.on_received(uptime(), driver, &bytes);
            }
            LinkEvent::Socket(SocketEvent::Sent(bytes)) => {
                self.totals.sent += bytes as u64;
                link.socket
                    .iter_mut()
                    .for_each(|socket| socket.on_sent(bytes));
            }
            LinkEvent::Socket(SocketEvent::Closed) => {
                self.on_closed(node, driver, CloseReason::Lost)?;
            }
        }
        Ok(())
    }

    fn close(&mut self, node: &mut Node, driver: usize) {
        let link = &mut self.links[driver];
        link.attempt += 1;
        link.socket = None;
        link.had_time_at = None;
        node.on_closed(uptime(), driver);
    }

    /// Closes a connection and logs the reason. Fails only if all drivers have refused the node and
    /// none has ever accepted it. A node that was accepted before keeps trying, because the drivers
    /// may be restarted or replaced.
    fn on_closed(
        &mut self,
        node: &mut Node,
        driver: usize,
        reason: CloseReason,
    ) -> Result<(), NodeError> {
        self.close(node, driver);
        self.links[driver].is_refused =
            matches!(reason, CloseReason::ByPeer(_) | CloseReason::Refused(_));
        let is_refused_by_all =
            self.totals.connections == 0 && self.links.iter().all(|link| link.is_refused);
        let link = &mut self.links[driver];
        let why = match reason {
            CloseReason::Done => return Ok(()),
            CloseReason::ByPeer(why) | CloseReason::Refused(why) if is_refused_by_all => {
                return Err(NodeError::Refused(link.url.to_string(), why));
            }
            CloseReason::ByPeer(why) => format!("it refuses this node: {why}"),
            CloseReason::Refused(why) => why,
            reason => reason.to_string(),
        };
        // Ignore digits when comparing with the reasons that were logged already, because the
        // numbers in a reason differ at each attempt.
        if link.logged_errors.insert(why.replace(char::is_numeric, "")) {
            warn!("no connection to the driver at {}: {why}", link.url);
        }
        Ok(())
    }

    /// Logs that a driver has accepted the node. Also warns if the node gets no usable reading of
    /// that driver's clock, without which it can't use the driver's leases.
    fn log_link(&mut self, node: &mut Node, now: LocalTime, driver: usize) {
        let (link, Some(version)) = (&mut self.links[driver], node.version(driver)) else {
            return;
        };
        let had_time_at = link.had_time_at.get_or_insert_with(|| {
            let cluster = node.cluster().unwrap_or_default().id;
            info!(driver = %link.url, version, id = %node.incarnation().id, %cluster, "connected");
            self.totals.connections += 1;
            now
        });
        if node.has_time_of(now, driver) {
            *had_time_at = now;
            link.logged_errors.clear();
        } else if now > *had_time_at + TIME_TIMEOUT && link.logged_errors.insert(String::new()) {
            warn!(
                "the round trip to the driver at {} takes more than half a lease interval: this node gets no leases from it",
                link.url
            );
        }
    }
}

fn new_incarnation(name: NodeName, id: NodeId, config: &NodeConfig) -> Node {
    let incarnation = Incarnation { name, id };
    Node::new(uptime(), incarnation, config.clone(), random_seed())
}

fn summary(node: &mut Node, links: &[Link], totals: Totals) -> NodeSummary {
    let now = uptime();
    let drivers: Vec<_> = links
        .iter()
        .enumerate()
        .map(|(driver, link)| (link.url.to_string(), node.version(driver)))
        .collect();
    let error = match &drivers[..] {
        _ if (0..links.len()).any(|driver| node.has_time_of(now, driver)) => None,
        _ if drivers.iter().any(|(_, version)| version.is_some()) => {
            Some("no driver answers in time".to_owned())
        }
        [(url, _)] => Some(format!("no connection to the driver at {url}")),
        _ => Some("no connection to any driver".to_owned()),
    };
    let Incarnation { name, id } = node.incarnation().clone();
    NodeSummary {
        name,
        id,
        drivers,
        error,
        serving: node.served_count(now),
        is_service_down: node.is_service_down(),
        is_leaving: node.is_leaving(),
        totals,
        updated_at: now,
    }
}

/// A random number from the system, different in each process.
pub fn random_seed() -> u64 {
    SysRng.try_next_u64().unwrap_or_else(|_| uptime().micros())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::handle::tests::node_config;
    use crate::tls::Tls;

    #[test]
    fn node_is_not_ready_before_its_first_turn() {
        let drivers = vec!["http://127.0.0.1:7117".parse().unwrap()];
        let client = HttpClient::new(None, &Tls::default(), Duration::from_secs(1));
        let (_, handle) = NodeRuntime::new("a".into(), node_config(1), drivers, client, None);
        assert_eq!(
            handle.summary().error.as_deref(),
            Some("no connection to the driver at http://127.0.0.1:7117")
        );
    }

    #[test]
    fn turns_are_reported_once_and_takeovers_never() {
        let reports = |updates_per_turn: usize| {
            let mut alternation = Alternation::default();
            (0..200)
                .filter_map(|update| alternation.record(update / updates_per_turn % 2))
                .count()
        };
        assert_eq!((reports(1), reports(3), reports(5)), (1, 1, 0));
    }
}
