//! Measures the size and the speed of the exchange for `leasehold compare`, with two kinds of
//! traffic: the leases that a driver sends to its nodes, and the chunks of client requests that
//! `replay` sends.
//!
//! Each is measured in several *encodings*. An encoding is a protocol version, a compression level,
//! and a locality, which says whether the receiver is on the same host.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_exchange::chunk::{Chunk, ChunkReply};
use leasehold_exchange::compression::{CompressionLevel, Locality};
use leasehold_exchange::config::DEFAULT_PACKET_ROWS;
use leasehold_exchange::message::{
    Body, DriverMessage, Encoded, LeasesMessage, MAX_ROWS_PER_PACKET, PacketEncoding, SentLease,
};
use leasehold_exchange::packet::{
    MAX_BODY, PacketError, PacketKind, PacketReader, SUPPORTED_VERSIONS, Version,
};
use leasehold_exchange::partition_writer::{Delivery, PartitionWriter, RowError};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::ids::{Incarnation, ObjectId};
use leasehold_format::model::time::LocalTime;
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};
use rand_distr::{Zipf, ZipfError};
use thiserror::Error;

use crate::rounds::Rounds;
use crate::timing::{Budget, Measurement, OnProgress, measure_in_order, task};

/// The time budget for measuring all encodings of one kind of traffic, leases or requests.
const MAX_MEASURING_TIME: Duration = Duration::from_millis(1_500);

/// Number of generated requests.
pub const REQUESTS: usize = 100_000;

/// Number of tables that get the requests.
pub const TABLES: i32 = 40;

/// Number of partitions of each table.
const PARTITIONS: usize = 25;

/// Number of nodes that hold these partitions.
pub const NODES: usize = 3;

/// Number of keys that the requests are drawn from.
pub const KEYS: f64 = 1e6;

/// The exponent of the Zipf distribution of the keys. A higher one sends more requests to the
/// busiest keys.
pub const ZIPF_EXPONENT: f64 = 0.8;

/// The result of one encoding.
pub struct Entry {
    /// The version, the compression and the locality.
    pub encoding: PacketEncoding,
    /// The size of all messages before compression.
    pub raw_bytes: u64,
    /// The size of all messages as they are sent, and the times to encode and to decode them.
    pub measured: Measurement,
}

/// The results of all encodings, from the same rounds.
pub struct ExchangeTimes {
    /// One entry for each encoding. The first is version 0 without compression.
    pub entries: Vec<Entry>,
    /// How many rounds were measured, and whether other load has distorted the times.
    pub rounds: Rounds,
}

/// Why the exchange can't be measured.
#[derive(Debug, Error)]
pub enum ExchangeError {
    /// The leases don't fit into packets.
    #[error("leases: {0}")]
    Packet(#[from] PacketError),
    /// The distribution of the keys is invalid.
    #[error("requests: {0}")]
    Distribution(#[from] ZipfError),
    /// A generated request is refused.
    #[error("requests: {0}")]
    Request(#[from] RowError),
    /// The messages of this version are not read back with all their rows.
    #[error("version {0} of the exchange can't carry these rows: report this as a bug")]
    LostRows(Version),
}

/// Measures the packets in which a driver sends each node all its leases.
pub fn compare_leases(
    batch: &LeaseBatch,
    rounds: Option<u32>,
    on_progress: OnProgress<'_>,
) -> Result<ExchangeTimes, ExchangeError> {
    let mut by_holder = BTreeMap::<_, Vec<_>>::new();
    for row in batch.rows() {
        let (id, name) = batch.dictionary().node(row.holder());
        let name = name.clone();
        let changes = by_holder.entry(Incarnation { name, id }).or_default();
        changes.push((row.group(), Some(SentLease::of(row, batch))));
    }
    let mut messages = Vec::new();
    for (holder, leases) in by_holder {
        let mut parts = leases.chunks(MAX_ROWS_PER_PACKET);
        while let Some(part) = parts.next() {
            let message = LeasesMessage {
                term: 1,
                revision: 1,
                previous: None,
                more: parts.len() > 0,
                time: batch.common_expiration(),
                common_expiration: batch.common_expiration(),
                changes: part.to_vec(),
            };
            messages.push((holder.clone(), message));
        }
    }
    let write = |encoding: PacketEncoding| {
        let packets = messages.iter().map(|(holder, message)| {
            let mut body = Vec::new();
            message.write(encoding.version, holder, &mut body);
            Ok(encoding.packet(PacketKind::Leases, body)?)
        });
        packets.collect()
    };
    let read = |bytes: &[u8]| {
        let mut reader = PacketReader::default();
        reader.feed(bytes);
        let packet = reader.next_packet().ok()??;
        let body = Body::decode(&packet, MAX_BODY).ok()?;
        match DriverMessage::read(&body) {
            Ok(DriverMessage::Leases(message)) => Some(message.changes.len()),
            _ => None,
        }
    };
    compare(batch.len(), &write, &read, rounds, on_progress)
}

/// Measures the chunks in which `replay` sends generated requests.
pub fn compare_requests(
    rounds: Option<u32>,
    on_progress: OnProgress<'_>,
) -> Result<ExchangeTimes, ExchangeError> {
    let mut random = ChaCha8Rng::seed_from_u64(1);
    let ranks = Zipf::new(KEYS, ZIPF_EXPONENT)?;
    let request = |_| {
        let table = ObjectId::table(random.random_range(1..=TABLES));
        let key = format!("user{}", random.sample(ranks));
        (table, key, random.random_range(1..=4))
    };
    let requests: Vec<_> = (0..REQUESTS).map(request).collect();
    let write = |encoding: PacketEncoding| {
        let mut writer = PartitionWriter::new(DEFAULT_PACKET_ROWS as usize, Duration::ZERO);
        let now = LocalTime::ZERO;
        let holders = (1..=TABLES).map(|table| {
            let nodes = (table as usize..)
                .take(PARTITIONS)
                .map(|index| Some(index % NODES));
            (ObjectId::table(table), nodes.collect())
        });
        writer.set_routes(now, [encoding; NODES], holders);
        for (table, key, cost) in &requests {
            writer.push(now, *table, key, *cost)?;
        }
        let mut chunks = Vec::new();
        while !writer.is_empty() {
            for chunk in writer.poll_chunks(now, true) {
                let reply = ChunkReply::new(chunk.rows, Vec::new());
                writer.on_delivery(now, chunk.node, Delivery::Replied(reply));
                chunks.push(chunk.encoded);
            }
        }
        Ok(chunks)
    };
    let read = |bytes: &[u8]| Some(Chunk::decode(bytes, SUPPORTED_VERSIONS).ok()?.0.len());
    compare(REQUESTS, &write, &read, rounds, on_progress)
}

/// Measures each encoding on `rows` leases or requests. `write` encodes all of them as messages.
/// `read` gets the bytes of one message, and returns how many leases or requests it has decoded.
fn compare(
    rows: usize,
    write: &dyn Fn(PacketEncoding) -> Result<Vec<Encoded>, ExchangeError>,
    read: &dyn Fn(&[u8]) -> Option<usize>,
    rounds: Option<u32>,
    on_progress: OnProgress<'_>,
) -> Result<ExchangeTimes, ExchangeError> {
    let newest = SUPPORTED_VERSIONS.max;
    let (mut tasks, mut sizes) = (Vec::new(), Vec::new());
    let mut largest = 0;
    for (version, level, locality) in [
        (0, CompressionLevel::None, Locality::Remote),
        (newest, CompressionLevel::None, Locality::Remote),
        (newest, CompressionLevel::Fast, Locality::Remote),
        (newest, CompressionLevel::High, Locality::Remote),
        (newest, CompressionLevel::High, Locality::Local),
    ] {
        let encoding = PacketEncoding {
            version,
            level,
            locality,
        };
        let messages = write(encoding)?;
        let stats = || messages.iter().map(|message| message.stats);
        let raw_bytes = stats().map(|packet| packet.raw_bytes).sum();
        let wire_bytes: usize = stats().map(|packet| packet.wire_bytes as usize).sum();
        largest = largest.max(wire_bytes);
        sizes.push((encoding, raw_bytes, wire_bytes));
        let read_all =
            move || -> Option<usize> { messages.iter().map(|sent| read(&sent.bytes)).sum() };
        if read_all() != Some(rows) {
            return Err(ExchangeError::LostRows(version));
        }
        tasks.extend([task(move || write(encoding)), task(read_all)]);
    }
    let budget = Budget::of(MAX_MEASURING_TIME, rounds);
    let (mut next, rounds) = measure_in_order(tasks, largest, budget, on_progress);
    let entry = |(encoding, raw_bytes, wire_bytes)| Entry {
        encoding,
        raw_bytes,
        measured: Measurement {
            bytes: wire_bytes,
            encode: next(),
            decode: next(),
        },
    };
    Ok(ExchangeTimes {
        entries: sizes.into_iter().map(entry).collect(),
        rounds,
    })
}
