//! Malformed snapshots are rejected with an error that names the place.

use leasehold_format::codec::DecodeError;
use leasehold_sketch::encoding::{Decoder, Encoding, SketchError};
use leasehold_sketch::statistics::StatisticsMode;

use crate::samples::{decode, encode, snapshot, statistics};

/// Offset of the number of groups in the binary encoding of a sample, after a name of 5 bytes.
const GROUPS: usize = 4 + 5 + 5 * 8;
/// Offset of the first table, after three groups.
const TABLE: usize = GROUPS + 4 + 3 * 16 + 4;

fn encoded_sample(mode: StatisticsMode) -> Vec<u8> {
    encode(&snapshot(statistics(mode, 3, 30)), Encoding::Binary)
}

fn with_valid_checksum(mut bytes: Vec<u8>) -> Vec<u8> {
    if let Some((body, checksum)) = bytes.split_last_chunk_mut::<4>() {
        *checksum = crc32fast::hash(body).to_be_bytes();
    }
    bytes
}

fn decode_error(bytes: &[u8]) -> DecodeError {
    match decode(bytes, Encoding::Binary, usize::MAX) {
        Err(SketchError::Binary(error)) => error,
        other => panic!("{other:?}"),
    }
}

#[test]
fn error_names_offset_and_problem() {
    let bytes = encoded_sample(StatisticsMode::Distinct);
    let group = GROUPS + 4;
    // The second key, after a level and an entry of 28 bytes.
    let key = TABLE + 10 + 1 + 28;
    for (changed, new, offset, message) in [
        (0, &[9][..], 0, "version: 9 is not supported"),
        (1, &[7], 1, "version: the code 7 is unknown"),
        (
            group + 16,
            &[0; 8],
            group + 16,
            "cost of a partition: the partitions do not ascend",
        ),
        (TABLE + 5, &[3], TABLE + 5, "table: the code 3 is unknown"),
        (
            TABLE + 6,
            &[0xFF; 4],
            TABLE + 6,
            "table: a length of 4294967295 bytes, but the maximum is 786432",
        ),
        (
            key + 4,
            b"a",
            key + 4,
            "keys of a table: the keys do not ascend",
        ),
        (
            key + 20,
            &[0; 8],
            key + 20,
            "keys of a table: a key with the weight 0",
        ),
        (TABLE + 10, &[60], TABLE + 10, "keys of a table: user"),
    ] {
        let mut bytes = bytes.clone();
        bytes[changed..changed + new.len()].copy_from_slice(new);
        let error = decode_error(&with_valid_checksum(bytes)).to_string();
        let expected = format!("byte {offset}, {message}");
        assert!(error.starts_with(&expected), "{error}, not {expected}");
    }
    let end = bytes.len();
    let longer = decode_error(&[&bytes[..], b"x"].concat());
    assert_eq!((longer.offset, longer.field), (end, "end"));
    let wrong_checksum = decode_error(&[&bytes[..end - 4], &[0; 4]].concat());
    assert_eq!(
        (wrong_checksum.offset, wrong_checksum.field),
        (end - 4, "checksum")
    );
}

#[test]
fn decoder_enforces_its_size_limit() {
    for encoding in Encoding::ALL {
        let bytes = encode(
            &snapshot(statistics(StatisticsMode::Weight, 1, 9)),
            encoding,
        );
        let mut decoder = Decoder::new(encoding, bytes.len());
        decoder.push(&bytes).unwrap();
        decoder.finish().unwrap();
        let mut decoder = Decoder::new(encoding, bytes.len() - 1);
        let error = decoder.push(&bytes).unwrap_err().to_string();
        assert!(error.contains("the limit of this reader"), "{error}");
    }
}

#[test]
fn json_error_names_the_invalid_value() {
    let json = encode(
        &snapshot(statistics(StatisticsMode::Weight, 1, 1)),
        Encoding::Json,
    );
    let json = String::from_utf8(json).unwrap();
    for (old, new, message) in [
        ("\"weight\"", "\"size\"", "unknown variant `size`"),
        (
            "table/0\"",
            "table\"",
            "neither a table nor a distribution zone",
        ),
        (
            "quantiles",
            "distinct",
            "type Distinct in key statistics of mode Weight",
        ),
        (
            "\"keys\":\"",
            "\"keys\":\"?",
            "keys of table/0: Invalid symbol",
        ),
    ] {
        let damaged = json.replace(old, new);
        let error = decode(damaged.as_bytes(), Encoding::Json, 100).unwrap_err();
        assert!(error.to_string().contains(message), "{error}");
    }
}
