//! [`PartitionWriter`] is the client's side of a replay: it assigns requests to partitions by the
//! hash of their keys, and sends them in chunks to the leaseholders.
//!
//! A *row* is one request, and a node *counts* a row when it serves it. The *routes* say which node
//! holds each partition. A row is *deferred* while its holder is unknown or refuses it. It is sent
//! again only if it is certain that no node has counted it, so each row is counted at most once.

use std::collections::{BTreeMap, VecDeque};
use std::mem::take;
use std::time::Duration;

use leasehold_format::model::group_map::GroupMap;
use leasehold_format::model::ids::{GroupId, ObjectId};
use leasehold_format::model::lease::Request;
use leasehold_format::model::time::LocalTime;
use serde::Serialize;
use thiserror::Error;

use crate::chunk::{Chunk, ChunkReply, MAX_CHUNK_BYTES};
use crate::message::{Encoded, PacketEncoding};

/// Maximum length of a key, bytes. A row then fits into a chunk even if JSON escapes each byte.
pub const MAX_KEY_BYTES: usize = 64 * 1024;

/// The writer reports that it is full once its rows take this many bytes of memory, including those
/// in flight.
const MAX_QUEUED_BYTES: usize = 16 << 20;

/// Time after which a chunk is sent although it is not complete.
const FLUSH_DELAY: Duration = Duration::from_secs(1);

/// The shortest wait before rows that no node has served are sent again, if the routes stay the
/// same. The wait doubles with each attempt, up to [`MAX_BACKOFF`].
const MIN_BACKOFF: Duration = Duration::from_millis(300);
const MAX_BACKOFF: Duration = Duration::from_secs(4);

/// The leaseholder of each partition of a table, as the number of a node. `None` if it is unknown.
pub type Holders = Vec<Option<usize>>;

/// The partition of a key: its CRC-32 (IEEE), times the number of partitions, divided by 2^32.
#[inline]
pub fn partition_of(key: &str, partitions: u32) -> u32 {
    ((u64::from(crc32fast::hash(key.as_bytes())) * u64::from(partitions)) >> 32) as u32
}

/// Why a row is not accepted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum RowError {
    /// No call of [`PartitionWriter::set_routes`] has listed any partition of this table.
    #[error("the cluster has no {0}: create it before the replay")]
    UnknownTable(ObjectId),
    /// The key has this number of bytes, more than [`MAX_KEY_BYTES`].
    #[error("the key has {0} bytes, but the maximum is {MAX_KEY_BYTES}")]
    LongKey(usize),
}

/// A chunk to send.
#[derive(Clone, Debug)]
pub struct Outgoing {
    /// The index of the node to send the chunk to.
    pub node: usize,
    /// Number of rows.
    pub rows: usize,
    /// The body of the request.
    pub encoded: Encoded,
}

/// What has happened to a chunk.
#[derive(Clone, Debug)]
pub enum Delivery {
    /// The node has replied.
    Replied(ChunkReply),
    /// The node has certainly counted none of the rows.
    Failed,
    /// The node may have counted any of the rows.
    Unknown,
}

/// What has become of the requests (rows) that a [`PartitionWriter`] was given. Once none is queued
/// or in flight, `read` is the sum of `counted`, `refused` and `unknown`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
pub struct RowCounts {
    /// Rows that the writer has accepted.
    pub read: u64,
    /// Rows that a node has counted.
    pub counted: u64,
    /// Rows that no node has counted, because none served their partition in time.
    pub refused: u64,
    /// Rows in chunks without a valid reply.
    pub unknown: u64,
}

/// Collects rows for each node, with at most one chunk in flight to each. It does no I/O.
///
/// The caller numbers the nodes from 0, and keeps these numbers when routes change.
#[derive(Debug, Default)]
pub struct PartitionWriter {
    min_rows: usize,
    max_wait: Duration,
    /// The routes: the holders of each table's partitions, sorted by table id.
    tables: Vec<(ObjectId, Holders)>,
    nodes: Vec<NodeQueue>,
    /// Rows whose holder is unknown or did not serve them. They are queued again when the routes
    /// change, or at `retry_at`.
    deferred: ChunkQueue,
    retry_at: Option<LocalTime>,
    /// For each partition that is not being served, when its first row had to be deferred. The
    /// entry is removed when a node counts a row of that partition.
    unserved_since: GroupMap<LocalTime>,
    counts: RowCounts,
    last_refused: Option<GroupId>,
}

#[derive(Debug)]
struct NodeQueue {
    encoding: PacketEncoding,
    queued: ChunkQueue,
    in_flight: Option<Chunk>,
}

#[derive(Debug, Default)]
struct ChunkQueue {
    complete: VecDeque<Chunk>,
    /// Memory size of `complete`, bytes.
    complete_bytes: usize,
    open: Chunk,
    /// When `open` got its first row.
    opened_at: LocalTime,
}

impl ChunkQueue {
    #[inline]
    fn push(&mut self, now: LocalTime, row: Request<&str>, min_rows: usize) {
        if self.open.is_empty() {
            self.opened_at = now;
        }
        self.open.push(row);
        if self.open.len() >= min_rows || self.open.memory_size() >= MAX_CHUNK_BYTES {
            let chunk = take(&mut self.open);
            self.push_complete(chunk);
        }
    }

    fn push_complete(&mut self, chunk: Chunk) {
        self.complete_bytes += size_of::<Chunk>() + chunk.memory_size();
        self.complete.push_back(chunk);
    }

    /// Removes and returns the oldest complete chunk. If there is none and `flush` is true, returns
    /// the chunk that is still being filled, unless it is empty.
    fn pop(&mut self, flush: bool) -> Option<Chunk> {
        let Some(chunk) = self.complete.pop_front() else {
            return (flush && !self.open.is_empty()).then(|| take(&mut self.open));
        };
        self.complete_bytes -= size_of::<Chunk>() + chunk.memory_size();
        Some(chunk)
    }

    fn take_all(&mut self) -> impl Iterator<Item = Chunk> + use<> {
        let Self { complete, open, .. } = take(self);
        complete.into_iter().chain([open])
    }

    fn memory_size(&self) -> usize {
        self.complete_bytes + self.open.memory_size()
    }
}

impl PartitionWriter {
    /// Creates a writer that knows no leaseholders yet. A chunk is complete when it has `min_rows`
    /// rows or 1 MiB. Once a partition has not been served for `max_wait`, its rows are counted as
    /// refused instead of being retried.
    pub fn new(min_rows: usize, max_wait: Duration) -> Self {
        Self {
            min_rows,
            max_wait,
            ..Self::default()
        }
    }

    /// Sets the encoding of each node and the holders, and moves queued rows to their new holders.
    pub fn set_routes(
        &mut self,
        now: LocalTime,
        encodings: impl IntoIterator<Item = PacketEncoding>,
        tables: impl IntoIterator<Item = (ObjectId, Holders)>,
    ) {
        for (node, encoding) in encodings.into_iter().enumerate() {
            match self.nodes.get_mut(node) {
                Some(node) => node.encoding = encoding,
                None => self.nodes.push(NodeQueue {
                    encoding,
                    queued: ChunkQueue::default(),
                    in_flight: None,
                }),
            }
        }
        let mut tables = BTreeMap::from_iter(tables);
        // A known table can be missing from the new routes because it was dropped, or because the
        // driver is restarting. It is kept without holders, so that its rows wait instead of being
        // rejected as rows of an unknown table.
        for (table, old) in &self.tables {
            tables
                .entry(*table)
                .or_insert_with(|| vec![None; old.len()]);
        }
        let tables = Vec::from_iter(tables);
        if tables != self.tables {
            self.tables = tables;
            for chunk in self
                .nodes
                .iter_mut()
                .flat_map(|node| node.queued.take_all())
            {
                self.deferred.push_complete(chunk);
            }
            self.retry(now);
        }
    }

    #[inline]
    fn holders(&self, table: ObjectId) -> Option<&Holders> {
        let at = |index| {
            self.tables
                .get(index)
                .filter(|(id, _): &&(_, _)| *id == table)
        };
        // Table ids are usually consecutive, so the distance from the first id is tried as an index
        // before the binary search.
        let guess = table.id.wrapping_sub(self.tables.first()?.0.id) as usize;
        let (_, holders) =
            at(guess).or_else(|| at(self.tables.partition_point(|(id, _)| *id < table)))?;
        Some(holders)
    }

    /// Queues the deferred rows for the holders that are known.
    fn retry(&mut self, now: LocalTime) {
        self.retry_at = None;
        for chunk in self.deferred.take_all() {
            for row in chunk.rows() {
                let holders = self.holders(row.group.into());
                let holder =
                    holders.and_then(|holders| *holders.get(row.group.partition() as usize)?);
                self.enqueue(now, holder, row);
            }
        }
    }

    /// Adds a row.
    ///
    /// # Errors
    /// If its table is unknown or its key is too long.
    #[inline]
    pub fn push(
        &mut self,
        now: LocalTime,
        table: ObjectId,
        key: &str,
        cost: u64,
    ) -> Result<(), RowError> {
        if key.len() > MAX_KEY_BYTES {
            return Err(RowError::LongKey(key.len()));
        }
        let holders = self.holders(table).map_or(&[][..], Vec::as_slice);
        let partition = partition_of(key, holders.len() as u32);
        let holder = *holders
            .get(partition as usize)
            .ok_or(RowError::UnknownTable(table))?;
        let group = table.first_group().with_partition(partition);
        self.counts.read += 1;
        self.enqueue(now, holder, Request { group, key, cost });
        Ok(())
    }

    #[inline]
    fn enqueue(&mut self, now: LocalTime, holder: Option<usize>, row: Request<&str>) {
        match holder.and_then(|node| self.nodes.get_mut(node)) {
            Some(node) => node.queued.push(now, row, self.min_rows),
            None => self.defer(now, row),
        }
    }

    fn defer(&mut self, now: LocalTime, row: Request<&str>) {
        let since = *self.unserved_since.get_or_insert_with(row.group, || now);
        if now - since < self.max_wait {
            self.deferred.push(now, row, usize::MAX);
            let backoff = (now - since).clamp(MIN_BACKOFF, MAX_BACKOFF);
            self.retry_at
                .get_or_insert((now + backoff).min(since + self.max_wait));
        } else {
            self.last_refused = Some(row.group);
            self.counts.refused += 1;
        }
    }

    /// Refuses from now on each row that would have to wait for a holder.
    pub fn stop_waiting(&mut self) {
        self.max_wait = Duration::ZERO;
        self.retry_at = Some(LocalTime::ZERO);
    }

    /// Returns the chunks to send now. If `is_input_done` is true, chunks that are not yet complete
    /// are returned too. For each chunk, the caller must later call
    /// [`on_delivery`](Self::on_delivery).
    pub fn poll_chunks(&mut self, now: LocalTime, is_input_done: bool) -> Vec<Outgoing> {
        if self.retry_at.is_some_and(|at| at <= now) {
            self.retry(now);
        }
        let is_stuck = self.is_full()
            && self
                .nodes
                .iter()
                .all(|node| node.in_flight.is_none() && node.queued.complete.is_empty());
        let mut chunks = Vec::new();
        for (number, node) in self.nodes.iter_mut().enumerate() {
            let flush = is_input_done || is_stuck || now >= node.queued.opened_at + FLUSH_DELAY;
            if node.in_flight.is_none()
                && let Some(mut chunk) = node.queued.pop(flush)
            {
                chunk = chunk.sorted();
                let encoded = loop {
                    if let Some(encoded) = chunk.encode(node.encoding) {
                        break encoded;
                    }
                    // The encoded chunk exceeds a size limit, so its second half is sent later.
                    let half = chunk.len() / 2;
                    node.queued.push_complete(chunk.rows().skip(half).collect());
                    chunk = chunk.rows().take(half).collect();
                };
                chunks.push(Outgoing {
                    node: number,
                    rows: chunk.len(),
                    encoded,
                });
                node.in_flight = Some(chunk);
            }
        }
        chunks
    }

    /// Records what has happened to the chunk in flight to a node. Returns the number of rows that
    /// the node has counted.
    pub fn on_delivery(&mut self, now: LocalTime, node: usize, delivery: Delivery) -> u64 {
        let Some(NodeQueue {
            queued, in_flight, ..
        }) = self.nodes.get_mut(node)
        else {
            return 0;
        };
        let chunk = in_flight.take().unwrap_or_default();
        match delivery {
            Delivery::Replied(reply) if reply.covers(chunk.len()) => {
                return self.on_reply(now, &chunk, &reply);
            }
            Delivery::Replied(_) | Delivery::Unknown => self.counts.unknown += chunk.len() as u64,
            Delivery::Failed => queued.push_complete(chunk),
        }
        // The delivery has failed, and the other chunks for this node would probably fail too. So
        // their rows are deferred until a retry or new routes.
        for chunk in queued.take_all() {
            chunk.rows().for_each(|row| self.defer(now, row));
        }
        0
    }

    fn on_reply(&mut self, now: LocalTime, chunk: &Chunk, reply: &ChunkReply) -> u64 {
        if !reply.refused.is_empty() || self.needs_routes() {
            let mut refused = reply.refused.iter().peekable();
            for (number, row) in chunk.rows().enumerate() {
                if refused.next_if_eq(&&number).is_some() {
                    self.defer(now, row);
                } else {
                    self.unserved_since.remove(&row.group);
                }
            }
        }
        self.counts.counted += reply.served as u64;
        reply.served as u64
    }

    /// Whether the caller should fetch new routes, because the latest row of some partition was not
    /// served.
    pub fn needs_routes(&self) -> bool {
        !self.unserved_since.is_empty()
    }

    /// Whether the caller must wait before it adds more rows.
    pub fn is_full(&self) -> bool {
        let sizes = self.nodes.iter().map(|node| {
            node.queued.memory_size() + node.in_flight.as_ref().map_or(0, Chunk::memory_size)
        });
        self.deferred.memory_size() + sizes.sum::<usize>() >= MAX_QUEUED_BYTES
    }

    /// Whether no row is queued or in flight.
    pub fn is_empty(&self) -> bool {
        let RowCounts {
            read,
            counted,
            refused,
            unknown,
        } = self.counts;
        read == counted + refused + unknown
    }

    /// The partition of the row that was refused last.
    pub fn last_refused(&self) -> Option<GroupId> {
        self.last_refused
    }

    /// How many rows were accepted so far, and what has become of them.
    pub fn counts(&self) -> RowCounts {
        self.counts
    }
}
