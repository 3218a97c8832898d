//! `leasehold compare --exchange`: bytes and times of the exchange by protocol version, compression and locality.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_exchange::chunk::{Chunk, ChunkReply};
use leasehold_exchange::compression::{CompressionLevel, Locality};
use leasehold_exchange::config::DEFAULT_PACKET_ROWS;
use leasehold_exchange::message::{
    Body, DriverMessage, Encoded, LeasesMessage, MAX_ROWS_PER_PACKET, PacketEncoding,
};
use leasehold_exchange::packet::{MAX_BODY, PacketKind, PacketReader, SUPPORTED_VERSIONS};
use leasehold_exchange::partition_writer::{Delivery, PartitionWriter};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::ids::{Incarnation, ObjectId};
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};
use rand_distr::Zipf;
use serde_json::{Value, json};

use crate::formats::compare::times::{measure, micros_json, print_results};
use crate::output::{CommandError, Context, Table, count, counted, print};
use crate::timing::{Timing, task};

/// For the leases, and again for the requests.
const MAX_MEASURING_TIME: Duration = Duration::from_millis(1_500);

// The generated requests, and the cluster that gets them.
const REQUESTS: usize = 100_000;
const TABLES: i32 = 40;
const PARTITIONS: usize = 25;
const NODES: usize = 3;
const KEYS: f64 = 1e6;
const ZIPF_EXPONENT: f64 = 0.8;

/// Prints the comparison. Without `all` or `json` it leaves out the leases, and the chunks without compression.
pub(super) fn run(batch: &LeaseBatch, all: bool, json: bool) -> Result<(), CommandError> {
    let mut requests = compare_requests()?;
    let title = counted(REQUESTS as u64, "request");
    if !all && !json {
        requests.retain(|entry| entry.encoding.version == 0 || entry.wire_bytes < entry.raw_bytes);
        return print(&table(&title, &requests));
    }
    let leases = compare_leases(batch)?;
    if json {
        let list = |entries: &[Entry]| entries.iter().map(Entry::json).collect::<Vec<_>>();
        return print_results(json!({
            "leases": {"rows": batch.len(), "encodings": list(&leases)},
            "requests": {"rows": REQUESTS, "encodings": list(&requests)},
        }));
    }
    print(&format!(
        "{}\n{}\n\
         Leases: the driver sends each node all its leases, as after a new connection.\n\
         Requests: `replay` sends {NODES} nodes rows of {TABLES} tables, {} keys, Zipf {ZIPF_EXPONENT}.\n\
         Version 1 has the layouts of version 2. Times are minimum and median.\n",
        table(&counted(batch.len() as u64, "lease"), &leases),
        table(&title, &requests),
        count(KEYS as u64),
    ))
}

fn compare_leases(batch: &LeaseBatch) -> Result<Vec<Entry>, CommandError> {
    let mut by_holder = BTreeMap::<_, Vec<_>>::new();
    for lease in batch.leases() {
        let holder = Incarnation {
            name: lease.holder_name.clone(),
            id: lease.holder_id,
        };
        by_holder
            .entry(holder)
            .or_default()
            .push((lease.group, Some(lease)));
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
        let packets = messages.iter().map(|(_, message)| {
            let mut body = Vec::new();
            message.write(encoding.version, &mut body);
            encoding.packet(PacketKind::Leases, body).context("leases")
        });
        packets.collect()
    };
    let read = |index: usize, bytes: &[u8]| {
        let mut reader = PacketReader::default();
        reader.feed(bytes);
        let packet = reader.next_packet().ok()??;
        let body = Body::decode(&packet, MAX_BODY).ok()?;
        match DriverMessage::read(&body, &messages.get(index)?.0) {
            Ok(DriverMessage::Leases(message)) => Some(message.changes.len()),
            _ => None,
        }
    };
    compare(batch.len(), &write, &read)
}

fn compare_requests() -> Result<Vec<Entry>, CommandError> {
    let mut random = ChaCha8Rng::seed_from_u64(1);
    let ranks = Zipf::new(KEYS, ZIPF_EXPONENT).context("requests")?;
    let request = |_| {
        let table = ObjectId::table(random.random_range(1..=TABLES));
        (
            table,
            format!("user{}", random.sample(ranks)),
            random.random_range(1..=4),
        )
    };
    let requests: Vec<_> = (0..REQUESTS).map(request).collect();
    let write = |encoding: PacketEncoding| {
        let mut writer = PartitionWriter::new(DEFAULT_PACKET_ROWS as usize, 0);
        let holders = (1..=TABLES).map(|table| {
            let nodes = (table as usize..)
                .take(PARTITIONS)
                .map(|index| Some(index % NODES));
            (ObjectId::table(table), nodes.collect())
        });
        writer.set_routes(0, [encoding; NODES], holders);
        for (table, key, cost) in &requests {
            writer.push(0, *table, key, *cost).context("requests")?;
        }
        let mut chunks = Vec::new();
        while !writer.is_empty() {
            for chunk in writer.poll_chunks(0, true) {
                writer.on_delivery(
                    0,
                    chunk.node,
                    Delivery::Replied(ChunkReply::new(chunk.rows, Vec::new())),
                );
                chunks.push(chunk.encoded);
            }
        }
        Ok(chunks)
    };
    let read = |_, bytes: &[u8]| Some(Chunk::decode(bytes, SUPPORTED_VERSIONS).ok()?.0.len());
    compare(REQUESTS, &write, &read)
}

/// Measures each encoding. `read` gets the index and the bytes of a message, and returns its number of rows.
fn compare(
    rows: usize,
    write: &dyn Fn(PacketEncoding) -> Result<Vec<Encoded>, CommandError>,
    read: &dyn Fn(usize, &[u8]) -> Option<usize>,
) -> Result<Vec<Entry>, CommandError> {
    let newest = SUPPORTED_VERSIONS.max;
    let (mut tasks, mut sizes) = (Vec::new(), Vec::new());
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
        sizes.push((
            encoding,
            stats().map(|packet| packet.raw_bytes).sum(),
            stats().map(|packet| packet.wire_bytes).sum(),
        ));
        let read_all = move || -> Option<usize> {
            messages
                .iter()
                .enumerate()
                .map(|(index, message)| read(index, &message.bytes))
                .sum()
        };
        if read_all() != Some(rows) {
            return Err(CommandError::Failed(format!(
                "version {version} of the exchange can't carry these rows: report this as a bug"
            )));
        }
        tasks.extend([task(move || write(encoding)), task(read_all)]);
    }
    let mut next = measure(tasks, MAX_MEASURING_TIME);
    let entry = |(encoding, raw_bytes, wire_bytes)| Entry {
        encoding,
        raw_bytes,
        wire_bytes,
        write: next(),
        read: next(),
    };
    Ok(sizes.into_iter().map(entry).collect())
}

struct Entry {
    encoding: PacketEncoding,
    raw_bytes: u64,
    wire_bytes: u64,
    write: Timing,
    read: Timing,
}

impl Entry {
    fn name(&self) -> String {
        let PacketEncoding {
            version,
            level,
            locality,
        } = self.encoding;
        let detail = match (version, locality, level) {
            (0, ..) => "",
            (_, Locality::Local, _) => ", same host",
            (.., CompressionLevel::None) => ", none",
            (.., CompressionLevel::Fast) => ", fast (LZ4)",
            (.., CompressionLevel::High) => ", high (zstd)",
        };
        format!("version {version}{detail}")
    }

    fn json(&self) -> Value {
        json!({
            "version": self.encoding.version,
            "compression": self.encoding.level,
            "locality": self.encoding.locality.name(),
            "raw_bytes": self.raw_bytes,
            "wire_bytes": self.wire_bytes,
            "serialize_us": micros_json(self.write),
            "deserialize_us": micros_json(self.read),
        })
    }
}

fn table(title: &str, entries: &[Entry]) -> String {
    Table::of(entries)
        .left(title, Entry::name)
        .right("bytes", |entry| count(entry.wire_bytes))
        .time("write µs", |entry| entry.write)
        .time("read µs", |entry| entry.read)
        .text()
}
