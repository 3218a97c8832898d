//! Malformed batches in the naive format are rejected with the offset and the field of the error.

use leasehold_format::codec::{self, Format, naive_row_size};
use leasehold_test_util::vectors::vectors;

/// Offsets in a record of a holder with an 11-character name and no candidate.
const COUNT: usize = 4;
const START: usize = 2;
const EXPIRATION: usize = 10;
const NAME: usize = 18;
const ID: usize = NAME + 4 + 11;
const CANDIDATE: usize = ID + 4 + 36;
const GROUP: usize = CANDIDATE + 4;
const RECORD: usize = GROUP + 4 + 102;

/// One lease of table 1, partition 0, held by `metanode-01`.
fn valid_batch() -> Vec<u8> {
    let vectors = vectors();
    let vector = vectors.iter().find(|v| v.name == "single_table").unwrap();
    let bytes = vector.bytes(Format::Naive).unwrap();
    assert_eq!(bytes.len(), COUNT + RECORD);
    assert_eq!(RECORD, naive_row_size(11, None));
    bytes
}

/// Overwrites bytes at an offset in the record.
fn patched(offset: usize, patch: &[u8]) -> Vec<u8> {
    let mut bytes = valid_batch();
    bytes[COUNT + offset..][..patch.len()].copy_from_slice(patch);
    bytes
}

fn assert_rejected(bytes: &[u8], offset: usize, field: &str) {
    let error = codec::decode_as(Format::Naive, bytes).unwrap_err();
    assert_eq!((error.offset, error.field), (offset, field), "{error}");
    // With automatic detection of the format, the bytes are rejected too, and not read as another
    // format.
    assert!(codec::decode(bytes).is_err());
}

#[test]
fn invalid_lease_count_is_rejected() {
    for count in [-1, i32::MIN, 2, 1_000_000, i32::MAX] {
        let mut bytes = valid_batch();
        bytes[..4].copy_from_slice(&count.to_le_bytes());
        assert_rejected(&bytes, 0, "lease count");
    }
    assert_rejected(&[], 0, "lease count");
    assert_rejected(&[0, 0, 0], 3, "lease count");
}

#[test]
fn invalid_boolean_is_rejected() {
    for bad in [2, 0x7F, 0xFF] {
        assert_rejected(&patched(0, &[bad]), COUNT, "accepted");
        assert_rejected(&patched(1, &[bad]), COUNT + 1, "prolongable");
    }
}

#[test]
fn invalid_timestamp_is_rejected() {
    for bad in [0, 1u64 << 63, u64::MAX] {
        let bad = bad.to_le_bytes();
        assert_rejected(&patched(START, &bad), COUNT + START, "start");
        assert_rejected(&patched(EXPIRATION, &bad), COUNT + EXPIRATION, "expiration");
    }
}

#[test]
fn invalid_length_is_rejected() {
    // A length of -1 means that the value is absent. Only a candidate can be absent.
    for (at, field, is_optional) in [
        (NAME, "holder name", false),
        (ID, "holder id", false),
        (CANDIDATE, "candidate", true),
        (GROUP, "group id", false),
    ] {
        for bad in [-2, i32::MIN, i32::MAX] {
            let error = codec::decode_as(Format::Naive, &patched(at, &bad.to_le_bytes()));
            let error = error.unwrap_err();
            assert_eq!(error.field, field, "{error}");
        }
        if !is_optional {
            assert_rejected(&patched(at, &(-1i32).to_le_bytes()), COUNT + at, field);
        }
    }
    for (at, length, field) in [
        (ID, 35i32, "holder id"),
        (GROUP, 101, "group id"),
        (GROUP, 0, "group id"),
    ] {
        assert_rejected(&patched(at, &length.to_le_bytes()), COUNT + at, field);
    }
}

#[test]
fn invalid_text_is_rejected() {
    assert_rejected(
        &patched(NAME + 4 + 3, &[0xFF]),
        COUNT + NAME + 4 + 3,
        "holder name",
    );
    assert_rejected(
        &patched(NAME + 4, &[0xC0, 0x80]),
        COUNT + NAME + 4,
        "holder name",
    );
    // Only the canonical text of a UUID is valid: lower case, with hyphens, without braces.
    for (at, byte) in [(35, b'A'), (0, b'{'), (8, b'1'), (0, 0xFF)] {
        let bytes = patched(ID + 4 + at, &[byte]);
        assert_rejected(&bytes, COUNT + ID + 4, "holder id");
    }
}

#[test]
fn invalid_group_id_is_rejected() {
    for at in 0..94 {
        let offset = GROUP + 4 + at;
        let flipped = valid_batch()[COUNT + offset] ^ 1;
        assert_rejected(&patched(offset, &[flipped]), COUNT + offset, "group id");
    }
    for partition in [-1, i32::MIN, i32::MAX] {
        let offset = GROUP + 4 + 94;
        assert_rejected(
            &patched(offset, &partition.to_be_bytes()),
            COUNT + offset,
            "group id",
        );
    }
    // Any table id is valid.
    for table in [-1, i32::MIN, i32::MAX] {
        let decoded = codec::decode(&patched(GROUP + 4 + 98, &table.to_be_bytes())).unwrap();
        assert_eq!(decoded.batch.rows().get(0).unwrap().group().object(), table);
    }
}

#[test]
fn second_lease_of_a_group_is_rejected() {
    let mut bytes = valid_batch();
    let record = bytes[COUNT..].to_vec();
    let mut other = record.clone();
    other[RECORD - 1] = 9;
    for record in [&other, &record] {
        bytes.extend_from_slice(record);
    }
    bytes[0] = 3;
    assert_rejected(&bytes, COUNT + 2 * RECORD, "lease");
}

#[test]
fn trailing_bytes_are_rejected() {
    for tail in [&[0u8][..], &valid_batch()[COUNT..]] {
        let mut bytes = valid_batch();
        bytes.extend_from_slice(tail);
        assert_rejected(&bytes, COUNT + RECORD, "end");
    }
    assert_rejected(&[0, 0, 0, 0, 0], 4, "end");
}
