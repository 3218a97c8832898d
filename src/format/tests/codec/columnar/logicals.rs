//! Logical parts and own expirations: their sizes, reading them in parts, and their invalid forms.

use leasehold_format::codec::breakdown::Purpose;
use leasehold_format::codec::{self, Format, LeaseBatchView};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::ids::GroupKind;
use leasehold_format::model::shape::{Logicals, Shape, Starts};

use crate::columnar::update_header;

const COUNTERS: [Logicals; 9] = [
    Logicals::Constant(1),
    Logicals::Constant(u16::MAX),
    Logicals::Counter { step: 1, max: 200 },
    Logicals::Counter { step: 1, max: 3000 },
    Logicals::Counter {
        step: 7,
        max: u16::MAX,
    },
    // A step of −1.
    Logicals::Counter {
        step: 65_535,
        max: u16::MAX,
    },
    Logicals::PerTable,
    Logicals::PerMillisecond,
    Logicals::PerHolder,
];

/// Encodes a shape, and checks that it is read back.
fn encode(shape: Shape) -> Vec<u8> {
    let batch = shape.generate();
    let bytes = codec::encode(Format::Columnar, &batch).unwrap();
    assert!(codec::decode(&bytes).unwrap().batch == batch, "{shape:?}");
    bytes
}

#[test]
fn counters_in_starts_take_almost_no_bytes() {
    for starts in [
        Starts::ByTable,
        Starts::InOrder(100),
        Starts::AfterRestart(200),
    ] {
        let without = Shape {
            starts,
            ..Shape::PLAIN
        };
        let limit = encode(without).len() + 400;
        for start_logicals in COUNTERS {
            let shape = Shape {
                start_logicals,
                ..without
            };
            let size = encode(shape).len();
            assert!(size <= limit, "{shape:?}: {size} bytes, more than {limit}");
        }
    }
}

#[test]
fn counter_in_expirations_takes_almost_no_bytes() {
    let without = Shape {
        own_expirations: 60,
        ..Shape::PLAIN
    };
    let with = Shape {
        expiration_logicals: Logicals::Counter { step: 1, max: 3000 },
        ..without
    };
    assert!(encode(with).len() <= encode(without).len() + 200);
}

#[test]
fn random_logical_parts_take_little_more_than_their_entropy() {
    let without = encode(Shape::PLAIN).len();
    for (start_logicals, choices) in [
        (Logicals::RandomSteps(2), 2.0),
        (Logicals::RandomSteps(10), 10.0),
        (Logicals::Random(1), 2.0),
        (Logicals::Random(200), 201.0),
        (Logicals::Random(3000), 3001.0),
        (Logicals::Random(u16::MAX), 65_536.0),
    ] {
        let added = encode(Shape {
            start_logicals,
            ..Shape::PLAIN
        })
        .len()
            - without;
        let entropy = 25_000.0 * f64::log2(choices) / 8.0;
        assert!(
            added as f64 <= 1.02 * entropy + 500.0,
            "{start_logicals:?}: {added} bytes"
        );
    }
}

/// Logical parts are predicted from earlier leases of the same block. So to read one lease, a view
/// must decode its block from the start.
#[test]
fn view_reads_predicted_parts_in_every_block() {
    for logicals in COUNTERS
        .into_iter()
        .chain([Logicals::RandomSteps(3), Logicals::Random(9)])
    {
        let shape = Shape {
            tables: 520,
            gaps: 5,
            start_logicals: logicals,
            own_expirations: 45,
            expiration_logicals: logicals,
            ..Shape::IGNITE
        };
        let batch = shape.generate();
        let bytes = encode(shape);
        let view = LeaseBatchView::open(&bytes).unwrap();
        let rows = batch.rows().contiguous();
        for index in (0..rows.len())
            .step_by(397)
            .chain([4095, 4096, 4097, 8192, rows.len() - 1])
        {
            let group = rows[index].group();
            assert_eq!(
                view.row(group).unwrap(),
                Some(rows[index]),
                "{logicals:?}, row {index}"
            );
            let table = rows.iter().filter(|row| row.group().same_object(group));
            let expected: Vec<_> = table.map(|row| batch.lease(row)).collect();
            assert_eq!(
                view.leases_of(group.kind(), group.object()).unwrap(),
                expected
            );
        }
    }
}

/// The fields after the leases are damaged, in a batch of two blocks.
#[test]
fn view_of_damaged_logical_parts_does_not_panic() {
    let shape = Shape {
        tables: 170,
        own_expirations: 1,
        expiration_logicals: Logicals::PerTable,
        ..Shape::IGNITE
    };
    let bytes = encode(shape);
    let parts = codec::breakdown::analyze_sizes(None, &bytes).unwrap().sizes;
    let is_last = |(purpose, _): &&(Purpose, usize)| {
        matches!(purpose, Purpose::Expirations | Purpose::StartLogicals)
    };
    let tail: usize = parts.iter().filter(is_last).map(|(_, size)| size).sum();
    for offset in bytes.len() - tail..bytes.len() {
        for bit in 0..8 {
            let mut damaged = bytes.clone();
            damaged[offset] ^= 1 << bit;
            update_header(&mut damaged);
            let Ok(view) = LeaseBatchView::open(&damaged) else {
                continue;
            };
            let last = view.leases_of(GroupKind::Table, 170);
            if let Ok(decoded) = codec::decode(&damaged) {
                assert!(decoded.batch.leases().skip(169 * 25).eq(last.unwrap()));
            }
        }
    }
}

fn varint(value: i64) -> Vec<u8> {
    let mut bytes = Vec::new();
    codec::reader::put(&mut bytes, value);
    bytes
}

/// The bytes of a column whose keys are all `key`.
fn constant(key: u64) -> Vec<u8> {
    let low_bits = |value: u64, count| (0..count).map(move |bit| (value >> bit & 1) as u8);
    let len = (key + 1).ilog2() + 1;
    // One bin, class 0, not adjacent. Then the key as a `number`, and the same width as the default
    // bin.
    let mut bits = vec![1, 1, 0];
    bits.extend(low_bits(0, len.ilog2()));
    bits.push(1);
    bits.extend(low_bits(len.into(), len.ilog2()));
    bits.extend(low_bits(key + 1, len - 1));
    bits.push(1);
    let to_byte = |bits: &[u8]| bits.iter().rfold(0, |byte, bit| byte << 1 | bit);
    bits.chunks(8).map(to_byte).collect()
}

const FOUR_LEASES: Shape = Shape {
    tables: 1,
    partitions: 4,
    ..Shape::PLAIN
};

/// Decodes four leases with these own expirations and logical parts of starts.
fn decode_with(
    expirations: &[Vec<u8>],
    logicals: &[Vec<u8>],
) -> Result<LeaseBatch, codec::DecodeError> {
    let mut bytes = encode(FOUR_LEASES);
    assert_eq!(bytes.split_off(bytes.len() - 3), [1, 1, 1]);
    bytes.extend(expirations.concat());
    bytes.extend(logicals.concat());
    update_header(&mut bytes);
    codec::decode(&bytes).map(|decoded| decoded.batch)
}

#[test]
fn logical_parts_follow_the_documented_rule() {
    let logicals = |fields: &[Vec<u8>]| -> Vec<u16> {
        let batch = decode_with(&[varint(0)], fields).unwrap();
        batch.leases().map(|lease| lease.start.logical()).collect()
    };
    // No predictor; every second lease has the residual 5.
    assert_eq!(
        logicals(&[varint(0), varint(2), constant(1), constant(5)]),
        [0, 5, 0, 5]
    );
    // One counter with the step 10, without residuals.
    assert_eq!(
        logicals(&[varint(1), varint(10), varint(0)]),
        [0, 10, 20, 30]
    );
    // The first lease has the residual 3, which stands for −2.
    let fields = [varint(1), varint(1), varint(1), constant(0), constant(3)];
    assert_eq!(logicals(&fields), [65_534, 65_535, 0, 1]);
}

#[test]
fn invalid_logical_parts_are_rejected() {
    let cases: [(&[Vec<u8>], &str); 8] = [
        (&[varint(4), varint(0), varint(0)], "4 is outside 0..=3"),
        (&[varint(1), varint(65_536), varint(0)], "65536 is outside"),
        (&[varint(1), varint(-1), varint(0)], "-1 is outside"),
        (
            &[varint(0), varint(5), constant(0), constant(1)],
            "5 is outside 0..=4",
        ),
        (
            &[varint(0), varint(1), constant(4), constant(1)],
            "a position after the last",
        ),
        (
            &[varint(0), varint(4), constant((1 << 48) - 1), constant(1)],
            "a position after the last",
        ),
        (
            &[varint(0), varint(4), constant(0), constant(65_536)],
            "a residual above 65535",
        ),
        (&[varint(0), varint(1), constant(0)], "the data ends here"),
    ];
    for (fields, message) in cases {
        let error = decode_with(&[varint(0)], fields).unwrap_err();
        assert_eq!(error.field, "start logicals", "{error}");
        assert!(error.to_string().contains(message), "{error}");
    }
}

#[test]
fn invalid_own_expirations_are_rejected() {
    let zeros = [varint(0), varint(0)];
    let one = |gap, physical, logicals: &[Vec<u8>]| {
        let fields = [
            varint(1),
            constant(gap),
            constant(physical),
            logicals.concat(),
        ];
        decode_with(&fields, &zeros)
    };
    let last = one(3, 77, &zeros).unwrap().owned_leases().last().unwrap();
    assert_eq!(last.expiration.physical(), 77);
    let common = FOUR_LEASES.generate().common_expiration().physical();
    for (result, field) in [
        (decode_with(&[varint(5)], &zeros), "own expirations"),
        (one(4, 77, &zeros), "own expirations"),
        (one(0, 0, &zeros), "expirations"),
        (one(0, 1 << 47, &zeros), "expirations"),
        (one(0, common, &zeros), "expirations"),
        (one(0, 77, &[varint(4)]), "expiration logicals"),
        (one(0, 77, &[varint(0), varint(2)]), "expiration logicals"),
    ] {
        assert_eq!(result.unwrap_err().field, field);
    }
}
