#![no_main]
//! Decodes arbitrary bytes in the detected format and encodes the result again.

use leasehold_format::codec::{self, 
    DecodeLimits, EncodeError, breakdown, record,
};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    if let Ok(record) = record::decode_record(data) {
        let _ = record.decode();
    }
    let limits = DecodeLimits { max_leases: 10_000 };
    let Ok(decoded) = codec::decode_with(data, limits) else {
        return;
    };
    let sizes = breakdown::analyze_sizes(None, data)
        .expect("the batch can be decoded")
        .sizes;
    assert_eq!(
        sizes.iter().map(|(_, size)| size).sum::<usize>(),
        data.len()
    );
    match codec::encode(decoded.format, &decoded.batch) {
        Ok(again) => {
            let again = codec::decode(&again).expect("the bytes are valid");
            assert_eq!(again.batch, decoded.batch);
        }
        Err(EncodeError::TooManyIdsForV1 { .. } | EncodeError::TooLarge { .. }) => {}
        Err(error) => panic!("{error}"),
    }
});
