#![no_main]
//! `columnar` with a corrected checksum: a view and the decoded batch have the same leases.

use leasehold_format::codec::{self, 
    DecodeLimits, Format, LeaseBatchView,
};
use leasehold_format::model::ids::{GroupId, GroupKind};
use libfuzzer_sys::fuzz_target;

const HEADER_SIZE: usize = 13;

/// The bytes with a valid magic, version, length and checksum.
fn with_valid_header(data: &[u8]) -> Option<Vec<u8>> {
    let mut bytes = data.to_vec();
    let len = u32::try_from(bytes.len()).ok()?;
    let (header, columns) = bytes.split_first_chunk_mut::<HEADER_SIZE>()?;
    header[..4].copy_from_slice(b"\x89LHC");
    header[4] = codec::columnar::header::VERSION;
    header[5..9].copy_from_slice(&len.to_le_bytes());
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&header[..9]);
    hasher.update(columns);
    header[9..].copy_from_slice(&hasher.finalize().to_le_bytes());
    Some(bytes)
}

fuzz_target!(|data: &[u8]| {
    let Some(bytes) = with_valid_header(data) else {
        return;
    };
    let limits = DecodeLimits { max_leases: 10_000 };
    let decoded = codec::decode_with(&bytes, limits);
    let view = LeaseBatchView::open(&bytes);
    let batch = match (decoded, &view) {
        (Ok(decoded), _) => decoded.batch,
        (Err(_), Err(_)) => return,
        // Only a part is invalid, so a view may still read the others.
        (Err(_), Ok(view)) => {
            for object in 0..16 {
                let group = GroupId::first_of(GroupKind::Table, object);
                let _ = view.row(group);
                if view.lease_count() <= limits.max_leases {
                    let _ = view.leases_of(group.kind(), object);
                }
            }
            return;
        }
    };
    let view = view.expect("a batch that can be decoded can be opened");
    assert_eq!(view.lease_count(), batch.len());
    assert!(
        batch
            .rows()
            .iter()
            .is_sorted_by(|a, b| a.group() < b.group())
    );
    let step = 1 + batch.len() / 64;
    for row in batch.rows().iter().step_by(step) {
        let group = row.group();
        assert_eq!(view.row(group).expect("the batch is valid"), Some(*row));
        let of_object = view.leases_of(group.kind(), group.object());
        assert!(
            of_object
                .expect("the batch is valid")
                .contains(&batch.lease(row))
        );
    }
    let again = codec::encode(Format::Columnar, &batch).expect("a decoded batch can be encoded");
    let decoded = codec::decode(&again).expect("the bytes are valid");
    assert_eq!(decoded.batch, batch);
    assert_eq!(decoded.batch.dictionary(), batch.dictionary());
});
