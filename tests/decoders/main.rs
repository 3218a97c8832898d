//! Malformed input for all decoders: none of them panics, allocates much more memory than its input
//! takes, or accepts a value that it cannot encode again. A decoder whose work is not bounded by
//! the size of its input would take hours.
//!
//! A new decoder needs an entry in [`table::decoders`]. What is specific to one format, such as the
//! text of an error, is tested with that format.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test may panic")]

#[path = "../../src/sketch/tests/sketch/samples.rs"]
mod sketch_samples;
mod table;

use std::sync::Mutex;

use leasehold_format::model::random::SplitMix64;
use peak_alloc::PeakAlloc;

use crate::table::{Decoder, decoders};

/// Measures the whole process, so each test must hold [`ONLY_TEST`].
#[global_allocator]
static MEMORY: PeakAlloc = PeakAlloc;

static ONLY_TEST: Mutex<()> = Mutex::new(());

/// Maximum memory for an input of a few kilobytes, bytes.
const MAX_MEMORY: usize = 16 << 20;

/// Bytes with a meaning in many formats: numbers near 0, the limits of one-byte integers, all bits
/// set.
const SPECIAL_BYTES: [u8; 8] = [0x00, 0x01, 0x02, 0x20, 0x7F, 0x80, 0x81, 0xFF];

const RANDOM_CHANGES: usize = 10_000;

#[test]
fn every_decoder_withstands_truncated_and_randomly_changed_input() {
    let _only_test = ONLY_TEST.lock();
    for decoder in decoders() {
        println!("{}", decoder.name);
        samples_are_canonical(&decoder);
        prefixes_are_refused(&decoder);
        random_changes_are_refused_or_valid(&decoder);
        random_bytes_are_refused(&decoder);
    }
}

#[test]
#[ignore = "slow"]
fn every_decoder_withstands_changes_at_every_byte() {
    let _only_test = ONLY_TEST.lock();
    for decoder in decoders() {
        println!("{}", decoder.name);
        changed_bytes_are_refused_or_valid(&decoder);
        false_lengths_allocate_little(&decoder);
    }
}

impl Decoder {
    /// Decodes an input within the memory limit. If it is accepted, it must be encoded to bytes
    /// that are decoded and encoded to themselves. Returns whether it is accepted.
    fn accepts(&self, bytes: &[u8]) -> bool {
        let before = MEMORY.current_usage();
        MEMORY.reset_peak_usage();
        let encoded = (self.reencode)(bytes);
        let memory = MEMORY.peak_usage() - before;
        let input = || format!("{}: {}", self.name, hex::encode(bytes));
        assert!(memory <= MAX_MEMORY, "{memory} bytes for {}", input());
        if let Some(encoded) = &encoded {
            let again = (self.reencode)(encoded);
            assert_eq!(again.as_ref(), Some(encoded), "{}", input());
        }
        encoded.is_some()
    }

    /// Like [`accepts`](Self::accepts), for the input as it is, which a checksum must refuse, and
    /// with a correct checksum.
    fn accepts_changed(&self, mut bytes: Vec<u8>) -> bool {
        let Some(correct_checksum) = self.correct_checksum else {
            return self.accepts(&bytes);
        };
        assert!(
            !self.accepts(&bytes),
            "{}: {}",
            self.name,
            hex::encode(&bytes)
        );
        correct_checksum(&mut bytes);
        self.accepts(&bytes)
    }
}

fn samples_are_canonical(decoder: &Decoder) {
    assert!(!decoder.samples.is_empty(), "{}", decoder.name);
    for sample in &decoder.samples {
        let encoded = (decoder.reencode)(sample);
        assert_eq!(encoded.as_ref(), Some(sample), "{}", decoder.name);
    }
}

fn prefixes_are_refused(decoder: &Decoder) {
    for sample in &decoder.samples {
        let is_accepted = |length: &usize| decoder.accepts_changed(sample[..*length].to_vec());
        let accepted: Vec<_> = (0..sample.len()).filter(is_accepted).collect();
        // With a correct checksum, the prefix of a packet is a packet with a shorter body.
        let is_packet = decoder.correct_checksum.is_some();
        // These samples have no checksum, and are also valid without their last added fields.
        let max_accepted = match decoder.name {
            "size record" => 2,
            "size bucket" => 2,
            _ => 0,
        };
        assert!(
            accepted.len() <= max_accepted || is_packet,
            "{}: {accepted:?} bytes",
            decoder.name
        );
    }
}

fn changed_bytes_are_refused_or_valid(decoder: &Decoder) {
    for sample in &decoder.samples {
        for (at, old) in sample.iter().enumerate() {
            let flipped = (0..8).map(|bit| old ^ 1 << bit);
            for new in flipped.chain(SPECIAL_BYTES).filter(|new| new != old) {
                let mut bytes = sample.clone();
                bytes[at] = new;
                decoder.accepts_changed(bytes);
            }
        }
    }
}

/// One to four changes: other bytes, insertions, deletions, and parts of samples that are repeated
/// elsewhere.
fn random_changes_are_refused_or_valid(decoder: &Decoder) {
    let mut random = SplitMix64::new(20_261_130);
    let mut accepted = 0;
    for _ in 0..RANDOM_CHANGES {
        let mut below = |limit: usize| random.below(limit.max(1) as u64) as usize;
        let mut bytes = decoder.samples[below(decoder.samples.len())].clone();
        for _ in 0..=below(4) {
            let at = below(bytes.len());
            let end = bytes.len().min(at + 1 + below(9));
            match below(5) {
                0 if at < bytes.len() => bytes[at] = below(256) as u8,
                1 if at < bytes.len() => bytes[at] = SPECIAL_BYTES[below(8)],
                2 => bytes.insert(at, SPECIAL_BYTES[below(8)]),
                3 => drop(bytes.drain(at..end)),
                _ => {
                    let other = &decoder.samples[below(decoder.samples.len())];
                    let from = below(other.len());
                    let to = other.len().min(from + 1 + below(24));
                    bytes.splice(at..at, other[from..to].iter().copied());
                }
            }
        }
        if decoder.samples.contains(&bytes) {
            continue;
        }
        if decoder.accepts_changed(bytes) {
            accepted += 1;
        }
    }
    // Otherwise the changes test only the first fields.
    assert!(
        accepted >= decoder.min_accepted,
        "{}: only {accepted} accepted",
        decoder.name
    );
}

/// Overwrites each place with numbers of 1 to 4 GiB, in all integer encodings.
fn false_lengths_allocate_little(decoder: &Decoder) {
    let numbers: [&[u8]; 5] = [
        &[0xFF; 4],
        &[0xFF, 0xFF, 0xFF, 0x7F],
        &[0x7F, 0xFF, 0xFF, 0xFF],
        &[0xFF, 0xFF, 0xFF, 0xFF, 0x07],
        &[0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF],
    ];
    for sample in &decoder.samples {
        for at in 0..sample.len() {
            for number in numbers {
                for replaced in [1, number.len()] {
                    let mut bytes = sample.clone();
                    let end = bytes.len().min(at + replaced);
                    bytes.splice(at..end, number.iter().copied());
                    if bytes != *sample {
                        decoder.accepts_changed(bytes);
                    }
                }
            }
        }
    }
}

fn random_bytes_are_refused(decoder: &Decoder) {
    let mut random = SplitMix64::new(1);
    for _ in 0..RANDOM_CHANGES {
        let length = 16 + random.below(200) as usize;
        let bytes: Vec<u8> = (0..length).map(|_| random.next() as u8).collect();
        let accepted = decoder.accepts(&bytes);
        assert!(!accepted, "{}: {}", decoder.name, hex::encode(&bytes));
    }
}
