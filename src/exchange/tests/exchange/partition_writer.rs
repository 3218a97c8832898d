//! Tests that the `PartitionWriter` routes client requests (rows) to simulated leaseholders,
//! retries them, and counts none twice.

use std::collections::BTreeSet;
use std::time::Duration;

use leasehold_exchange::chunk::{Chunk, ChunkReply, MAX_CHUNK_BYTES};
use leasehold_exchange::compression::CompressionLevel;
use leasehold_exchange::packet::SUPPORTED_VERSIONS;
use leasehold_exchange::partition_writer::{
    Delivery, MAX_KEY_BYTES, Outgoing, PartitionWriter, RowError, partition_of,
};
use leasehold_format::model::ids::ObjectId;
use leasehold_format::model::random::SplitMix64;
use leasehold_format::model::time::LocalTime;

use crate::chunks::remote;

const TABLE: ObjectId = ObjectId::table(1);

fn at_ms(millis: u64) -> LocalTime {
    LocalTime::from_millis(millis)
}

/// Sets the holder of each partition of [`TABLE`]. There are three nodes, and node N uses protocol
/// version N.
fn set_holders(writer: &mut PartitionWriter, now_ms: u64, holders: &[Option<usize>]) {
    let encodings = (0..3).map(|version| remote(version, CompressionLevel::Fast));
    writer.set_routes(at_ms(now_ms), encodings, [(TABLE, holders.to_vec())]);
}

fn writer(min_rows: usize, holders: &[Option<usize>]) -> PartitionWriter {
    let mut writer = PartitionWriter::new(min_rows, Duration::from_secs(30));
    set_holders(&mut writer, 0, holders);
    writer
}

/// Delivers all chunks that are due to nodes that serve every row. Returns the number of rows in
/// each chunk.
fn serve(writer: &mut PartitionWriter, now_ms: u64, is_input_done: bool) -> Vec<usize> {
    let chunks = writer.poll_chunks(at_ms(now_ms), is_input_done).into_iter();
    let rows = chunks.map(
        |Outgoing {
             node,
             rows,
             encoded,
         }| {
            assert!(encoded.bytes.len() <= MAX_CHUNK_BYTES);
            Chunk::decode(&encoded.bytes, SUPPORTED_VERSIONS).unwrap();
            writer.on_delivery(
                at_ms(now_ms),
                node,
                Delivery::Replied(ChunkReply::new(rows, vec![])),
            );
            rows
        },
    );
    rows.collect()
}

#[test]
fn partition_is_the_scaled_crc_of_the_key() {
    // The check value of CRC-32 is cbf43926.
    assert_eq!(
        [1, 25, 1 << 16].map(|partitions| partition_of("123456789", partitions)),
        [0, 19, 0xCBF4]
    );
}

/// Leases move, routes are outdated, connections fail and replies are lost. Each row carries its
/// own number as its cost, so that the test can tell which rows a node has counted.
#[test]
fn no_row_is_lost_or_counted_twice_under_faults() {
    const ROWS: u64 = 500;
    for seed in 0..300 {
        let mut random = SplitMix64::new(seed);
        let mut below = |bound: usize| random.below(bound as u64) as usize;
        let mut holders = [Some(0); 7];
        let mut writer = writer(1 + below(40), &holders);
        let (mut in_flight, mut counted, mut unknown) =
            (Vec::new(), BTreeSet::new(), BTreeSet::new());
        for now_ms in 0..30_000 {
            let read = writer.counts().read;
            if read == ROWS && writer.is_empty() {
                break;
            }
            in_flight.extend(writer.poll_chunks(at_ms(now_ms), read == ROWS));
            match below(20) {
                0 => holders[below(7)] = Some(below(4)).filter(|node| *node < 3),
                1 => set_holders(&mut writer, now_ms, &holders),

                2..6 if !in_flight.is_empty() => {
                    let Outgoing { node, encoded, .. } =
                        in_flight.swap_remove(below(in_flight.len()));
                    if below(8) == 0 {
                        writer.on_delivery(at_ms(now_ms), node, Delivery::Failed);
                        continue;
                    }
                    let (chunk, _) = Chunk::decode(&encoded.bytes, SUPPORTED_VERSIONS).unwrap();
                    let mut refused = Vec::new();
                    for (number, row) in chunk.rows().enumerate() {
                        assert_eq!(row.key, row.cost.to_string());
                        assert_eq!(row.group.partition(), partition_of(row.key, 7));
                        if holders[row.group.partition() as usize] == Some(node) {
                            assert!(counted.insert(row.cost), "seed {seed}: {row:?}");
                        } else {
                            refused.push(number);
                        }
                    }
                    let mut delivery = Delivery::Replied(ChunkReply::new(chunk.len(), refused));
                    if below(10) == 0 {
                        unknown.extend(chunk.rows().map(|row| row.cost));
                        delivery = Delivery::Unknown;
                    }
                    writer.on_delivery(at_ms(now_ms), node, delivery);
                }
                _ if read < ROWS => writer
                    .push(at_ms(now_ms), TABLE, &read.to_string(), read)
                    .unwrap(),
                _ => {}
            }
        }
        let counts = writer.counts();
        assert_eq!(counted.union(&unknown).count() as u64, ROWS, "seed {seed}");
        assert_eq!(
            (counts.unknown, counts.counted, counts.refused),
            (unknown.len() as u64, ROWS - counts.unknown, 0),
            "seed {seed}"
        );
    }
}

#[test]
fn chunk_is_sent_when_it_is_complete_or_a_second_old() {
    let mut writer = writer(3, &[Some(1)]);
    (0..4).for_each(|_| writer.push(at_ms(0), TABLE, "a", 1).unwrap());
    assert_eq!(
        [0, 999, 1_000].map(|now_ms| serve(&mut writer, now_ms, false)),
        [vec![3], vec![], vec![1]]
    );
}

#[test]
fn rows_wait_for_a_partition_only_once_in_each_outage() {
    let mut writer = writer(1, &[None]);
    for (now_ms, holder, refused) in [
        (0, None, 0),
        (29_999, None, 0),
        (30_000, None, 3),
        (30_001, None, 4),
        (40_000, Some(1), 4),
        (50_000, None, 4),
    ] {
        set_holders(&mut writer, now_ms, &[holder]);
        writer.push(at_ms(now_ms), TABLE, "a", 1).unwrap();
        serve(&mut writer, now_ms, false);
        assert_eq!(writer.counts().refused, refused, "{now_ms}");
    }
}

#[test]
fn rows_of_a_dropped_table_are_refused_and_those_of_an_unknown_one_are_errors() {
    let (mut writer, other) = (writer(1, &[Some(1)]), ObjectId::table(2));
    writer.set_routes(at_ms(0), [], []);
    writer.stop_waiting();
    writer.push(at_ms(0), TABLE, "a", 1).unwrap();
    assert_eq!(
        writer.push(at_ms(0), other, "a", 1),
        Err(RowError::UnknownTable(other))
    );
    assert_eq!((writer.counts().read, writer.counts().refused), (1, 1));
}

#[test]
fn queues_and_chunks_are_bounded_in_bytes() {
    let key = "\u{1}".repeat(MAX_KEY_BYTES);
    for node in [0, 2] {
        let mut writer = writer(8192, &[Some(node)]);
        assert!(writer.push(at_ms(0), TABLE, &format!("{key}a"), 1).is_err());
        (0..256).for_each(|_| writer.push(at_ms(0), TABLE, &key, 1).unwrap());
        assert!(writer.is_full());
        while !serve(&mut writer, 0, true).is_empty() {}
        assert!(!writer.is_full());
        assert_eq!(writer.counts().counted, 256);
    }
}

#[test]
fn inconsistent_reply_leaves_the_rows_unknown() {
    for (served, refused) in [
        (1, vec![]),
        (1, vec![2]),
        (0, vec![1, 1]),
        (0, vec![0, 1, 2]),
    ] {
        let mut writer = writer(2, &[Some(1)]);
        (0..2).for_each(|_| writer.push(at_ms(0), TABLE, "a", 1).unwrap());
        writer.poll_chunks(at_ms(0), false);
        writer.on_delivery(
            at_ms(0),
            1,
            Delivery::Replied(ChunkReply {
                served,
                unserved: refused.len(),
                refused,
            }),
        );
        assert_eq!(writer.counts().unknown, 2);
    }
}

#[test]
fn tables_are_found_with_gaps_between_their_ids() {
    let tables =
        ["table/-3", "table/1", "table/2", "table/9", "zone/-2"].map(|id| id.parse().unwrap());
    let mut writer = writer(100, &[Some(1)]);
    writer.set_routes(at_ms(0), [], tables.map(|table| (table, vec![Some(1)])));
    assert!(
        tables
            .iter()
            .all(|table| writer.push(at_ms(0), *table, "a", 1).is_ok())
    );
    assert!(
        [-4, -2, 3, 10]
            .iter()
            .all(|id| writer.push(at_ms(0), ObjectId::table(*id), "a", 1).is_err())
    );
}

#[test]
fn refused_rows_are_sent_again_with_a_back_off() {
    let (mut writer, mut attempts) = (writer(1, &[Some(1)]), Vec::new());
    writer.push(at_ms(0), TABLE, "a", 1).unwrap();
    for now_ms in (0..=30_000).step_by(100) {
        set_holders(&mut writer, now_ms, &[Some(1)]);
        if !writer.poll_chunks(at_ms(now_ms), true).is_empty() {
            attempts.push(now_ms / 100);
            writer.on_delivery(
                at_ms(now_ms),
                1,
                Delivery::Replied(ChunkReply::new(1, vec![0])),
            );
        }
    }
    assert_eq!(
        attempts,
        [0, 3, 6, 12, 24, 48, 88, 128, 168, 208, 248, 288, 300]
    );
    assert_eq!(writer.last_refused(), Some(TABLE.first_group()));
}
