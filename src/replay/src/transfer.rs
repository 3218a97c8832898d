//! The main loop of `leasehold replay`. A [`Transfer`] reads client requests (*rows*) from a file,
//! sends them in chunks to their leaseholders, and keeps its routes up to date.
//!
//! The `PartitionWriter`, a state machine without I/O, decides which rows go to which node and
//! when. In the end each row is *counted* by a node, *refused* because no node served its partition
//! in time, or *unknown* because the reply to its chunk was lost.

#![allow(
    clippy::disallowed_methods,
    reason = "sends to other processes in real time"
)]

use std::io::{self, ErrorKind, Read};
use std::sync::Arc;
use std::time::{Duration, Instant};

use leasehold_embed::http_client::{HttpClient, ServerUrl};
use leasehold_embed::tls::Tls;
use leasehold_exchange::compression::{CompressionLevel, Locality};
use leasehold_exchange::message::PacketEncoding;
use leasehold_exchange::packet::{VersionRange, negotiate};
use leasehold_exchange::partition_writer::{Outgoing, PartitionWriter, RowCounts};
use leasehold_exchange::stats::PacketStats;
use leasehold_format::model::ids::GroupId;
use leasehold_format::model::time::{DurationExt, LocalTime};
use leasehold_text::encoding::to_utf8;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

use crate::destination::Destination;
use crate::error::{InputError, ReplayError, Warning};
use crate::parser::RowParser;
use crate::routes::{FetchRoutes, Routes};

/// Bytes that are read from the file at once.
const READ_BYTES: usize = 256 * 1024;

/// Interval at which the progress is reported, and routes are fetched while some rows are not
/// served.
const TICK: Duration = Duration::from_millis(200);

/// Interval at which routes are fetched while all rows are served.
const ROUTES_INTERVAL: Duration = Duration::from_secs(1);

/// How a [`Transfer`] finds the nodes, and what it sends them.
pub struct Options {
    /// Rows to collect for a node before they are sent.
    pub min_rows: usize,
    /// How long a row waits for a node that serves its partition. Then it is refused.
    pub max_wait: Duration,
    /// The compression of chunks to other hosts.
    pub compression: CompressionLevel,
    /// The versions of the exchange that chunks may have.
    pub versions: VersionRange,
    /// The name of this host.
    pub host: String,
    /// The client for the nodes.
    pub http: HttpClient,
    /// The TLS settings of `http`. If they have certificates, the nodes are reached with
    /// `https://`.
    pub tls: Tls,
    /// Keeps the routes up to date.
    pub fetch_routes: FetchRoutes,
}

/// What a [`Transfer`] reports while it runs.
#[derive(Debug)]
pub enum Event {
    /// The state of the transfer, five times a second.
    Progress {
        /// Rows that the nodes have counted so far.
        counted: u64,
        /// Whether some rows wait for a leaseholder.
        is_waiting: bool,
    },
    /// Something has failed, and the transfer continues.
    Warning(Warning),
}

/// One run of `leasehold replay`. It reads the file, sends the chunks that a [`PartitionWriter`]
/// builds from it, and passes the replies and new routes back to that writer.
pub struct Transfer {
    options: Options,
    writer: PartitionWriter,
    /// All known nodes. The writer refers to a node by its index in this list.
    nodes: Vec<Destination>,
    started: Instant,
    /// Why the rest of the file is not read.
    error: Option<ReplayError>,
}

impl Transfer {
    /// A transfer that begins with these routes.
    ///
    /// # Errors
    /// If a connected node has no version in common with the options.
    pub fn new(options: Options, routes: Routes) -> Result<Self, ReplayError> {
        let mut transfer = Self {
            writer: PartitionWriter::new(options.min_rows, options.max_wait.floor_millis()),
            nodes: Vec::new(),
            started: Instant::now(),
            error: None,
            options,
        };
        transfer.set_routes(routes)?;
        Ok(transfer)
    }

    /// Sends the requests of `file`. Runs until each request that was read has been counted by a
    /// node, has been refused, or has an unknown fate. If the file was not read to its end, returns
    /// the reason.
    ///
    /// After a message on `stop`, or when its sender is dropped, no more requests are read, and
    /// none waits for a leaseholder.
    ///
    /// # Errors
    /// If one of its tasks has panicked. The counts are then incomplete.
    pub async fn run(
        &mut self,
        file: Box<dyn Read + Send>,
        mut stop: oneshot::Receiver<()>,
        on_event: &mut (dyn FnMut(Event) + Send),
    ) -> Result<Option<ReplayError>, ReplayError> {
        let mut pieces = read_in_background(file);
        let mut parser = RowParser::default();
        let mut sending = JoinSet::new();
        let mut fetching = JoinSet::new();
        let mut ticks = tokio::time::interval(TICK);
        let mut fetched_at = Instant::now();
        let (mut is_at_end, mut is_stopping, mut is_driver_failing) = (false, false, false);
        loop {
            let is_input_done = is_at_end || self.error.is_some();
            for Outgoing { node, encoded, .. } in self.writer.poll_chunks(self.now(), is_input_done)
            {
                let reply = self.nodes[node].send(self.options.http.clone(), encoded);
                sending.spawn(async move { (node, reply.await) });
            }
            if is_input_done && self.writer.is_empty() {
                return Ok(self.error.take());
            }
            tokio::select! {
                _ = &mut stop, if !is_stopping => {
                    is_stopping = true;
                    self.stop(ReplayError::Stopped);
                }
                Some(piece) = pieces.recv(), if !is_input_done && !self.writer.is_full() => {
                    let now = self.now();
                    let parsed = piece.map_err(InputError::Read).and_then(|piece| {
                        is_at_end = piece.is_empty();
                        parser.parse(&piece, |table, key, cost| self.writer.push(now, table, key, cost))
                    });
                    self.error = parsed.err().map(ReplayError::Input);
                    // The next piece of the file is usually ready at once. Yielding lets the tasks
                    // that send chunks run in between.
                    tokio::task::yield_now().await;
                }
                Some(sent) = sending.join_next() => {
                    let (node, result) = sent.map_err(ReplayError::SendTask)?;
                    let warn = |warning| on_event(Event::Warning(warning));
                    let (delivery, error) = self.nodes[node].on_result(result, warn);
                    if let Some(error) = error {
                        self.stop(error);
                    }
                    self.nodes[node].counted += self.writer.on_delivery(self.now(), node, delivery);
                }
                Some(routes) = fetching.join_next() => {
                    let routes: Result<_, _> = routes.map_err(ReplayError::FetchTask)?;
                    fetched_at = Instant::now();
                    let was_failing = std::mem::replace(&mut is_driver_failing, routes.is_err());
                    match routes {
                        Ok(routes) => self.set_routes(routes).unwrap_or_else(|error| self.stop(error)),
                        Err(_) if was_failing => {}
                        Err(error) => on_event(Event::Warning(Warning::OldRoutes(error))),
                    }
                }
                _ = ticks.tick() => {
                    if fetching.is_empty() && (self.writer.needs_routes() || fetched_at.elapsed() >= ROUTES_INTERVAL) {
                        let fetch_routes = Arc::clone(&self.options.fetch_routes);
                        fetching.spawn_blocking(move || fetch_routes());
                    }
                    on_event(Event::Progress {
                        counted: self.writer.counts().counted,
                        is_waiting: self.writer.needs_routes(),
                    });
                }
            }
        }
    }

    /// How many requests have been counted, refused and so on until now.
    pub fn counts(&self) -> RowCounts {
        self.writer.counts()
    }

    /// The partition of the last refused row.
    pub fn last_refused(&self) -> Option<GroupId> {
        self.writer.last_refused()
    }

    /// All nodes that the routes have named.
    pub fn nodes(&self) -> &[Destination] {
        &self.nodes
    }

    /// The total sizes of the chunks that have reached a node, or may have reached it.
    pub fn sent(&self) -> PacketStats {
        let mut sum = PacketStats::default();
        for node in &self.nodes {
            sum.add(&node.sent);
        }
        sum
    }

    /// The time since the transfer was created.
    pub fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    fn now(&self) -> LocalTime {
        LocalTime::ZERO + self.elapsed().floor_millis()
    }

    /// Begins to end the transfer: no more of the file is read, and requests without a leaseholder
    /// stop waiting for one. Only the first error is kept.
    fn stop(&mut self, error: ReplayError) {
        self.error.get_or_insert(error);
        self.writer.stop_waiting();
    }

    /// Updates the addresses and encodings of the nodes, and gives the leaseholders to the writer.
    /// Fails if a connected node supports none of the exchange versions in the options.
    fn set_routes(&mut self, routes: Routes) -> Result<(), ReplayError> {
        for peer in routes.peers {
            let version = match negotiate("client", self.options.versions, peer.versions) {
                Ok(version) => version,
                Err(_) if !peer.is_connected => continue,
                Err(error) => return Err(ReplayError::Incompatible(peer.name, error)),
            };
            let locality = if peer.host == self.options.host {
                Locality::Local
            } else {
                Locality::Remote
            };
            let encoding = PacketEncoding {
                version,
                level: self.options.compression,
                locality,
            };
            let address = peer.address.and_then(|address| address.parse().ok());
            let url = address.map(|address| ServerUrl::new(address, &self.options.tls));
            match self.nodes.iter_mut().find(|node| node.name == peer.name) {
                // We keep the old address if there is no new one. A driver forgets the address of a
                // disconnected node, but that node may still serve.
                Some(node) => {
                    node.url = url.or(node.url.take());
                    node.encoding = encoding;
                }
                None => self.nodes.push(Destination::new(peer.name, url, encoding)),
            }
        }
        let mut holders = Vec::new();
        for page in routes.pages {
            let number_of = |name| self.nodes.iter().position(|node| &node.name == name);
            let numbers: Vec<_> = page.nodes.iter().map(number_of).collect();
            for (table, indexes) in page.tables {
                let holder = |index: Option<u32>| *numbers.get(index? as usize)?;
                holders.push((table, indexes.into_iter().map(holder).collect()));
            }
        }
        let encodings = self.nodes.iter().map(|node| node.encoding);
        self.writer.set_routes(self.now(), encodings, holders);
        Ok(())
    }
}

/// Reads a file on a thread, because a pipe can block for any time. The last piece is empty, or an
/// error.
fn read_in_background(file: Box<dyn Read + Send>) -> mpsc::Receiver<io::Result<Vec<u8>>> {
    let (sender, pieces) = mpsc::channel(2);
    std::thread::spawn(move || {
        let mut file = to_utf8(file);
        let mut buffer = vec![0; READ_BYTES];
        loop {
            let piece = match file.read(&mut buffer) {
                Ok(length) => Ok(buffer[..length].to_vec()),
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Err(error) => Err(error),
            };
            let has_more = piece.as_ref().is_ok_and(|piece| !piece.is_empty());
            if sender.blocking_send(piece).is_err() || !has_more {
                return;
            }
        }
    });
    pieces
}
