#![no_main]
//! Decodes key statistics with a corrected checksum. Statistics that are accepted must round-trip,
//! and must be usable like those that a node has collected.

use std::sync::Arc;

use leasehold_sketch::encoding::{Decoder, Encoding, SketchError, chunks};
use leasehold_sketch::statistics::{KeySnapshot, KeyStatistics};
use libfuzzer_sys::fuzz_target;

fn read(bytes: &[u8]) -> Result<Arc<KeySnapshot>, SketchError> {
    let mut decoder = Decoder::new(Encoding::Binary, 1 << 20);
    decoder.push(bytes)?;
    decoder.finish().map(Arc::new)
}

fn written(snapshot: &Arc<KeySnapshot>) -> Vec<u8> {
    let chunks = chunks(Arc::clone(snapshot), None, Encoding::Binary);
    chunks.flatten().collect()
}

fuzz_target!(|data: &[u8]| {
    let Some((body, _)) = data.split_last_chunk::<4>() else {
        return;
    };
    let corrected = [body, &crc32fast::hash(body).to_be_bytes()].concat();
    let Ok(first) = read(&corrected) else {
        return;
    };
    let bytes = written(&first);
    let again = read(&bytes).expect("the encoded statistics are valid");
    assert!(
        written(&again) == bytes,
        "the statistics changed in a round trip"
    );
    let mut all = KeyStatistics::new(first.keys.mode(), 10_000);
    (0..3).for_each(|_| all.merge(&first.keys));
    for table in first.keys.tables().keys() {
        (0..40).for_each(|key| all.add(*table, &[key], 1 << key));
    }
});
