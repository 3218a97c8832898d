//! Batches are encoded and decoded as in the vectors, which the code of Apache Ignite 3 has
//! written.

use leasehold_format::codec::{self, EncodeError, Format, breakdown};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_test_util::vectors::{LOSSY, sorted, vectors};

#[test]
fn encoded_batches_equal_the_vectors() {
    for vector in vectors() {
        let batch = LeaseBatch::from_leases(&vector.leases).unwrap();
        for format in Format::ALL {
            let name = format!("{} in {format}", vector.name);
            let compact = format != Format::Naive;
            let written = codec::encode(format, &batch);
            match vector.bytes(format) {
                Some(_) if compact && vector.name == LOSSY => assert!(
                    matches!(written, Err(EncodeError::IdWithTwoNames { .. })),
                    "{name}"
                ),
                Some(expected) if compact && vector.is_tie() => {
                    let written = written.unwrap();
                    assert_ne!(written, expected, "{name}: not a tie");
                    assert_eq!(codec::decode(&written).unwrap().batch, batch, "{name}");
                    // Where two expirations are equally frequent, Ignite has chosen another common
                    // one than we do. Its bytes must decode, and encoding them again must give our
                    // bytes.
                    let decoded = codec::decode(&expected).unwrap().batch;
                    assert_eq!(codec::encode(format, &decoded).unwrap(), written, "{name}");
                }
                Some(expected) => {
                    assert_eq!(
                        hex::encode(written.unwrap()),
                        hex::encode(expected),
                        "{name}"
                    );
                }
                // The reference implementation has no columnar format.
                None if format == Format::Columnar => match written {
                    Ok(written) => {
                        assert_eq!(codec::decode(&written).unwrap().batch, batch, "{name}");
                    }
                    Err(error) => {
                        let two_names = matches!(error, EncodeError::IdWithTwoNames { .. });
                        assert!(two_names && vector.name == LOSSY, "{name}: {error}");
                    }
                },
                None => assert!(
                    matches!(
                        written,
                        Err(EncodeError::ZonesNotSupported { .. }
                            | EncodeError::TooManyIdsForV1 { .. })
                    ),
                    "{name}"
                ),
            }
        }
    }
}

#[test]
fn decoded_batches_equal_the_vectors() {
    for vector in vectors() {
        for format in Format::ALL {
            let Some(bytes) = vector.bytes(format) else {
                continue;
            };
            let name = format!("{} in {format}", vector.name);
            let decoded = codec::decode(&bytes).unwrap();
            assert_eq!(decoded.format, format, "{name}");
            assert_eq!(decoded.ambiguous_leases, 0, "{name}");
            let zones = matches!(format, Format::CompactV1 | Format::CompactV2);
            assert_eq!(decoded.has_zones_section, zones, "{name}");
            if format == Format::Naive || !vector.is_tie() {
                let encoded = codec::encode(format, &decoded.batch).unwrap();
                assert_eq!(encoded, bytes, "{name}");
            }
            let leases: Vec<_> = decoded.batch.owned_leases().collect();
            if format == Format::Naive {
                assert_eq!(leases, vector.leases, "{name}: stored order");
                continue;
            }
            assert_eq!(
                decoded.batch.common_expiration(),
                vector.common_expiration,
                "{name}"
            );
            let mut expected = sorted(vector.leases.clone());
            if vector.name == LOSSY {
                let first = expected[0].holder_name.clone();
                for lease in &mut expected {
                    lease.holder_name = first.clone();
                }
            }
            assert_eq!(leases, expected, "{name}");
        }
    }
}

#[test]
fn size_breakdown_accounts_for_every_byte() {
    for vector in vectors() {
        for format in Format::ALL {
            let Some(bytes) = vector.bytes(format) else {
                continue;
            };
            let analysis = breakdown::analyze_sizes(None, &bytes).unwrap();
            let total: usize = analysis.sizes.iter().map(|(_, size)| size).sum();
            assert_eq!(total, bytes.len(), "{} in {format}", vector.name);
            let mut sizes = analysis.sizes.iter();
            let flags = sizes.find(|(purpose, _)| *purpose == breakdown::Purpose::Flags);
            let flag_bytes = if format == Format::Naive { 2 } else { 1 };
            let leases = analysis.decoded.batch.len();
            assert_eq!(flags.map_or(0, |(_, size)| *size), flag_bytes * leases);
        }
    }
}

#[test]
fn ambiguous_v1_leases_are_counted() {
    let mut compared = 0;
    for vector in vectors() {
        let Some(bytes) = vector.broken() else {
            continue;
        };
        compared += 1;
        let decoded = codec::decode_lenient(None, &bytes).unwrap();
        let doubt = decoded.doubt.as_ref();
        assert_eq!(codec::decode(&bytes).err().as_ref(), doubt);
        assert_eq!(
            codec::decode_as(Format::Compact, &bytes).err().as_ref(),
            doubt
        );
        assert!(doubt.unwrap().to_string().contains("more than one way"));
        let read: Vec<_> = decoded.batch.owned_leases().collect();
        let expected = sorted(vector.leases);
        assert_eq!(read.len(), expected.len());
        let mut with_candidate = 0;
        for (read, written) in read.iter().zip(&expected) {
            if written.proposed_candidate.is_none() {
                assert_eq!(read, written, "{}: not ambiguous", vector.name);
            } else {
                with_candidate += 1;
            }
        }
        let ambiguous = decoded.ambiguous_leases;
        assert!(
            ambiguous > 0 && ambiguous <= with_candidate,
            "{}",
            vector.name
        );
    }
    assert_eq!(compared, 2);
}

#[test]
fn batch_that_is_cut_off_is_refused_unless_a_writer_makes_the_same_bytes() {
    let mut cuts_before_zones = 0;
    for vector in vectors()
        .into_iter()
        .filter(|vector| vector.leases.len() <= 50)
    {
        let Ok(batch) = LeaseBatch::from_leases(&vector.leases) else {
            continue;
        };
        for format in Format::ALL {
            let Ok(bytes) = codec::encode(format, &batch) else {
                continue;
            };
            for length in 0..bytes.len() {
                let cut = &bytes[..length];
                let Ok(decoded) = codec::decode(cut) else {
                    cuts_before_zones += usize::from(codec::decode_lenient(None, cut).is_ok());
                    continue;
                };
                // Only the order of the dictionary and a tie of expirations are left to the writer.
                let whole = codec::encode(Format::CompactV1TablesOnly, &decoded.batch).unwrap();
                assert_eq!(
                    (format, whole.len()),
                    (Format::CompactV1, length),
                    "{}",
                    vector.name
                );
            }
        }
    }
    assert!(cuts_before_zones > 0);
}

#[test]
fn decode_as_rejects_other_formats() {
    let vector = &vectors()[1];
    for written in Format::ALL {
        let batch = LeaseBatch::from_leases(&vector.leases).unwrap();
        let bytes = vector
            .bytes(written)
            .or_else(|| codec::encode(written, &batch).ok());
        let bytes = bytes.unwrap();
        for expected in Format::ALL {
            let readable = written == expected
                || (written, expected) == (Format::CompactV1TablesOnly, Format::CompactV1);
            let read = codec::decode_as(expected, &bytes);
            assert_eq!(read.is_ok(), readable, "{written} as {expected}");
        }
    }
}

#[test]
fn encoder_replaces_an_unsuitable_common_expiration() {
    let vectors = vectors();
    let tie = vectors.iter().find(|v| v.name == "tie_2_values").unwrap();
    let expected = codec::encode(
        Format::CompactV2,
        &LeaseBatch::from_leases(&tie.leases).unwrap(),
    );
    // The batch keeps the common expiration of its first lease when the other one is added.
    let mut leases = tie.leases.clone();
    leases.sort_by_key(|lease| lease.expiration);
    let mut batch = LeaseBatch::from_leases(&leases[1..]).unwrap();
    let earlier = leases.swap_remove(0);
    batch.apply(&[(earlier.group, Some(earlier.clone()))].into());
    assert!(batch.common_expiration() > earlier.expiration);
    assert_eq!(codec::encode(Format::CompactV2, &batch), expected);
}

/// Ignite's driver fills the dictionary in the order of a hash map.
#[test]
fn batch_of_the_real_driver_keeps_its_leases_but_not_its_bytes() {
    let original = include_bytes!("../../../../tests/data/metastorage/3.1.0-driver.bin");
    let leases =
        |bytes: &[u8]| -> Vec<_> { codec::decode(bytes).unwrap().batch.owned_leases().collect() };
    let rewrite = |bytes: &[u8]| {
        let batch = LeaseBatch::from_leases(&leases(bytes)).unwrap();
        codec::encode(Format::CompactV1, &batch).unwrap()
    };
    let written = rewrite(original);
    assert_eq!(leases(original).len(), 24);
    assert_eq!(leases(&written), leases(original));
    assert_ne!(written, original);
    assert_eq!(written.len(), original.len());
}
