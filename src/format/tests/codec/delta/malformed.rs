//! Malformed frames with a valid checksum are rejected with the offset of the error.

use leasehold_format::codec::DeltaFrame;
use leasehold_format::codec::delta::update_checksum;

/// The header of a frame with these flags, up to the body.
fn header(flags: u8) -> Vec<u8> {
    let mut bytes = b"\x89LHD\x01\0\0\0\0".to_vec();
    bytes.extend_from_slice(&[7, 1, flags, 0]);
    bytes.extend_from_slice(&[0; 8]);
    bytes
}

fn error(mut bytes: Vec<u8>) -> String {
    update_checksum(&mut bytes);
    DeltaFrame::read(&bytes).unwrap_err().to_string()
}

#[test]
fn invalid_header_is_rejected_with_its_offset() {
    let with = |mut bytes: Vec<u8>, at: usize, byte: u8| {
        bytes[at] = byte;
        bytes
    };
    assert!(error(with(header(0), 10, 0)).starts_with("byte 10, step: "));
    assert!(error(with(header(0), 11, 0x20)).starts_with("byte 11, flags: 20 has unknown flags"));
    let mut overlong = header(0);
    overlong.splice(9..10, [0x87, 0]);
    assert!(error(overlong).starts_with("byte 9, base: a variable-length integer that is longer"));
    let mut far = header(0);
    far.splice(12..13, [0xff; 9].into_iter().chain([1]));
    assert!(error(far).starts_with("byte 12, common expiration: "));
    // A logical part of 0 is encoded by the flag alone.
    let mut logical = header(1);
    logical.insert(13, 0);
    assert!(error(logical).starts_with("byte 13, common expiration logical: 0 is outside 1..="));
    for flags in [2, 4, 8, 16] {
        assert!(error(header(flags)).starts_with("byte 21, "), "{flags}");
        for filler in [0u8, 0xff, 0x55, 0xaa, 1, 0x80] {
            let mut bytes = header(flags);
            bytes.extend_from_slice(&[filler; 64]);
            let text = error(bytes);
            assert!(text.starts_with("byte "), "{flags} {filler}: {text}");
        }
    }
}

#[test]
fn huge_count_is_rejected() {
    // 2^62 removed rows: six zeros, a one, 111110 (63 bits), then 62 ones.
    for flags in [4, 8, 16] {
        let mut bytes = header(flags);
        bytes.extend_from_slice(&[
            0b1010_0000 | 1 << 5,
            0xff,
            0xff,
            0xff,
            0xff,
            0xff,
            0xff,
            0xff,
            0xff,
        ]);
        let text = error(bytes);
        assert!(text.starts_with("byte 21, "), "{text}");
    }
}
