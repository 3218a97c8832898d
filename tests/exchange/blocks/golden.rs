//! Blocks of version 1 equal the golden bytes. A new layout needs a new version.

use leasehold::exchange::block::{Block, Column, MAX_ROWS, Values, decode};

use crate::blocks::{encoded, texts};
use crate::golden_files::{documented_bytes, golden_file};

/// The block that docs/FORMATS.md explains byte by byte.
pub(crate) fn small() -> Block {
    let mut note = Column::new("note", texts(["", "new", "", "late"]));
    note.present = Some(vec![false, true, false, true]);
    Block::new(vec![
        Column::new("object", Values::I64(vec![4001, 4001, 4002, 4004])),
        Column::new("start", Values::I64(vec![1_754_000_000_000; 4])),
        Column::new("holder", texts(["node-a", "node-b", "node-a", "node-a"])),
        note,
    ])
    .unwrap()
}

/// A column for each number encoding and each type.
fn all_encodings() -> Block {
    let rows = 0..64_i64;
    let column = |value: fn(i64) -> i64| rows.clone().map(value).collect::<Vec<_>>();
    let narrow = |wide: Vec<i64>| wide.into_iter().map(|value| value as i32).collect();
    let ids = [i64::MIN, 0x1234_5678_90AB_CDEF, -1];
    Block::new(vec![
        Column::new(
            "offsets",
            Values::I32(narrow(column(|row| row * 29 % 64 - 9))),
        ),
        Column::new("steps", Values::I64(column(|row| 1000 * row + row % 3))),
        Column::new("scaled", Values::Decimal(column(|row| row * 37 % 50 * 100))),
        Column::new(
            "runs",
            Values::Date(narrow(column(|row| (row / 16) * 6007 % 9001))),
        ),
        Column::new(
            "picks",
            Values::I64(
                rows.clone()
                    .map(|row| ids[(row * 5 % 3) as usize])
                    .collect(),
            ),
        ),
        Column::new(
            "a name of more than 15 bytes",
            Values::I64(column(|row| row.wrapping_mul(row) << 52 ^ row)),
        ),
        Column::new(
            "texts",
            texts(rows.clone().map(|row| &"abcdefgh"[row as usize % 8..])),
        ),
    ])
    .unwrap()
}

#[test]
fn blocks_equal_the_golden_bytes() {
    let block = all_encodings();
    let bytes = encoded(&block);
    assert_eq!(decode(&bytes, MAX_ROWS).unwrap(), block);
    let hex = hex::encode(bytes) + "\n";
    let golden = golden_file("tests/data/exchange/block-v1.hex", hex.as_bytes());
    assert_eq!(hex.as_bytes(), golden);
}

#[test]
fn documented_bytes_equal_the_encoded_block() {
    let bytes = documented_bytes("A block, byte by byte");
    assert_eq!(hex::encode(bytes), hex::encode(encoded(&small())));
}
