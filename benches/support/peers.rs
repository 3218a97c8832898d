//! General formats that compete with `columnar`.
//!
//! They get prepared numbers and return them, without a dictionary of nodes, a checksum or
//! validation. leasehold's formats do more in their time.

use leasehold::LeaseBatch;
use pco::ChunkConfig;
use pco::standalone::{simple_compress, simple_decompress};

/// A lease as small numbers, most of them 0.
#[derive(PartialEq, bitcode::Encode, bitcode::Decode)]
pub struct PlainRow {
    /// Difference from the previous lease.
    object_step: u32,
    /// Partitions without a lease before this one.
    skipped: u32,
    holder: u32,
    /// Candidate, flags, and the kind of the group.
    state: u32,
    /// Milliseconds after the earliest start.
    start: u64,
    logical: u16,
    expiration: Option<u64>,
}

pub fn rows(batch: &LeaseBatch) -> Vec<PlainRow> {
    let starts = batch.rows().iter().map(|row| row.start().physical());
    let earliest = starts.min().unwrap();
    let (mut object, mut next) = (0, 0);
    let rows = batch.rows().iter().map(|row| {
        let group = row.group();
        let object_step = group.object().wrapping_sub(object) as u32;
        let skipped = group
            .partition()
            .wrapping_sub(if object_step == 0 { next } else { 0 });
        object = group.object();
        next = group.partition() + 1;
        let flags = u32::from(row.is_accepted()) << 1 | u32::from(row.is_prolongable());
        PlainRow {
            object_step,
            skipped,
            holder: row.holder(),
            state: row.candidate().map_or(0, |candidate| candidate + 1) << 3
                | (group.kind() as u32) << 2
                | flags,
            start: row.start().physical() - earliest,
            logical: row.start().logical(),
            expiration: row.own_expiration().map(|expiration| expiration.packed()),
        }
    });
    rows.collect()
}

pub fn write_bitcode(rows: &[PlainRow]) -> Vec<u8> {
    zstd::bulk::compress(&bitcode::encode(rows), 1).unwrap()
}

pub fn read_bitcode(bytes: &[u8]) -> Vec<PlainRow> {
    let size = zstd::zstd_safe::get_frame_content_size(bytes)
        .unwrap()
        .unwrap();
    bitcode::decode(&zstd::bulk::decompress(bytes, size as usize).unwrap()).unwrap()
}

/// The columns for `pco`, without those that have only zeros. Groups become the lengths of runs, as
/// in `columnar`. If `joint`, holder and start are one number.
fn columns(rows: &[PlainRow], joint: bool) -> Vec<Vec<u64>> {
    let column = |field: &dyn Fn(&PlainRow) -> u64| rows.iter().map(field).collect::<Vec<_>>();
    let runs = rows.chunk_by(|_, next| (next.object_step, next.skipped) == (0, 0));
    let holders = u64::from(rows.iter().map(|row| row.holder).max().unwrap()) + 1;
    let mut columns = vec![
        runs.clone().map(|run| run[0].object_step.into()).collect(),
        runs.clone().map(|run| run[0].skipped.into()).collect(),
        runs.map(|run| run.len() as u64).collect(),
        column(&|row| (row.state ^ 0b11).into()),
        column(&|row| row.logical.into()),
        column(&|row| row.expiration.unwrap_or(0)),
    ];
    if joint {
        columns.push(column(&|row| row.start * holders + u64::from(row.holder)));
    } else {
        columns.extend([column(&|row| row.start), column(&|row| row.holder.into())]);
    }
    columns.retain(|column| column.iter().any(|value| *value != 0));
    columns
}

/// The columns with which `pco` is smaller.
pub fn best_columns(rows: &[PlainRow]) -> Vec<Vec<u64>> {
    let both = [true, false].map(|joint| columns(rows, joint)).into_iter();
    both.min_by_key(|layout| write_pco(layout).concat().len())
        .unwrap()
}

pub fn write_pco(columns: &[Vec<u64>]) -> Vec<Vec<u8>> {
    let config = ChunkConfig::default();
    columns
        .iter()
        .map(|column| simple_compress(column, &config).unwrap())
        .collect()
}

pub fn read_pco(columns: &[Vec<u8>]) -> Vec<Vec<u64>> {
    columns
        .iter()
        .map(|column| simple_decompress(column).unwrap())
        .collect()
}
