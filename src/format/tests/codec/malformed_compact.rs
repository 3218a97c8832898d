//! Malformed batches in the compact formats are rejected with the offset and the field of the
//! error. Harmless redundancy is accepted.

use leasehold_format::codec;
use leasehold_test_util::vectors::malformed;

#[test]
fn malformed_cases_have_the_recorded_result() {
    for case in malformed() {
        let bytes = case.bytes();
        let result = codec::decode(&bytes);
        match case.expect.as_str() {
            // Ignite accepts this batch, although none of its leases has the first of its nodes.
            "accept" if case.name == "trunc_zone_section_absent_v1" => {
                assert_eq!(
                    result.unwrap_err().kind,
                    codec::DecodeErrorKind::MissingZones
                );
                assert_eq!(codec::decode_lenient(None, &bytes).unwrap().batch.len(), 1);
            }
            "accept" => {
                let decoded = result.unwrap_or_else(|e| panic!("{}: {e}", case.name));
                let again = codec::encode(decoded.format, &decoded.batch);
                if case.name != "version_1_nine_ids" {
                    let again = codec::decode(&again.unwrap()).unwrap();
                    assert_eq!(again.batch, decoded.batch, "{}", case.name);
                }
            }
            "error" => {
                let error = result
                    .err()
                    .unwrap_or_else(|| panic!("{} was accepted", case.name));
                assert!(error.offset <= bytes.len(), "{}: {error}", case.name);
            }
            other => panic!("{}: unknown expectation {other}", case.name),
        }
    }
}

#[test]
fn redundant_encodings_are_normalised() {
    let cases = malformed();
    let decode = |name: &str| {
        let case = cases.iter().find(|case| case.name == name).unwrap();
        codec::decode(&case.bytes()).unwrap().batch
    };
    for name in ["uncommon_logical_zero", "flags_logical_without_uncommon"] {
        let batch = decode(name);
        let common = batch.common_expiration();
        assert!(
            batch
                .rows()
                .iter()
                .all(|row| row.own_expiration() != Some(common)),
            "{name}"
        );
    }
    assert_eq!(decode("trailing_hole").len(), 1);
}

#[test]
fn error_names_offset_and_field() {
    let cases = malformed();
    for (name, offset, field) in [
        ("trunc_header", 3, "magic"),
        ("version_3", 0, "version"),
        ("trunc_in_uuid", 16, "node count"),
        ("trunc_before_second_flags_last_table", 61, "flags"),
        ("flags_unknown_bits", 57, "flags"),
        ("holder_index_out_of_range", 58, "holder index"),
        ("candidate_index_out_of_range", 58, "candidate index"),
        ("packed_1000_with_candidate", 58, "packed nodes"),
        ("period_larger_than_expiration", 39, "start"),
        ("start_zero", 39, "start"),
        ("start_logical_65536", 40, "start logical"),
        ("common_zero", 5, "common expiration"),
        ("common_logical_65536", 11, "common expiration logical"),
        ("dup_name", 15, "name"),
        ("dup_node_id", 35, "node id"),
        ("object_id_delta_0_twice", 61, "object id"),
        ("utf_overlong_2_byte_A", 14, "name"),
        ("trailing_garbage_after_zone_section", 62, "end"),
        ("lease_count_1000000_no_data", 36, "partition count"),
    ] {
        let case = cases.iter().find(|case| case.name == name).unwrap();
        let error = codec::decode(&case.bytes()).unwrap_err();
        assert_eq!(
            (error.offset, error.field),
            (offset, field),
            "{name}: {error}"
        );
    }
}
