//! Decodes hexadecimal text, such as the keys and values in a dump of Ignite's metastorage.

/// Decodes pairs of digits, in upper or lower case. It has no branch per digit, because it handles
/// each byte of a dump.
///
/// # Errors
/// If the text is not such pairs. The error continues a sentence about the text, such as "the key
/// …".
pub fn decode_hex(digits: &[u8]) -> Result<Vec<u8>, &'static str> {
    if !digits
        .iter()
        .fold(true, |all, digit| all & digit.is_ascii_hexdigit())
    {
        return Err("has a character that is not a hexadecimal digit");
    }
    let (pairs, []) = digits.as_chunks() else {
        return Err("has an odd number of digits");
    };
    // In ASCII, the low four bits of a digit are its value. Those of `A` to `F` and `a` to `f` are
    // 1 to 6, and only letters have bit 6 set, so they get 9 added.
    let value = |digit: u8| (digit & 0xF) + 9 * (digit >> 6);
    let byte = |&[high, low]: &[u8; 2]| value(high) << 4 | value(low);
    Ok(pairs.iter().map(byte).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hex_has_both_cases() {
        let bytes: Vec<u8> = (0..=255).collect();
        for digits in [hex::encode(&bytes), hex::encode_upper(&bytes)] {
            assert_eq!(decode_hex(digits.as_bytes()).as_ref(), Ok(&bytes));
        }
    }
}
