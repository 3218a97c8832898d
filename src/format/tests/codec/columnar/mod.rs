//! The `columnar` format.

mod golden;
mod logicals;
mod malformed;
mod round_trips;
mod sizes;
mod sweep;
mod view;

/// Corrects length and checksum, so that the decoder reads the damaged content.
fn update_header(bytes: &mut [u8]) {
    if bytes.len() < 13 {
        return;
    }
    let len = bytes.len() as u32;
    bytes[5..9].copy_from_slice(&len.to_le_bytes());
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&bytes[..9]);
    hasher.update(&bytes[13..]);
    let crc = hasher.finalize();
    bytes[9..13].copy_from_slice(&crc.to_le_bytes());
}
