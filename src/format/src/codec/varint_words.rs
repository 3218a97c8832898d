//! Variable-length integers in 64-bit words, for the loops over the leases of `compact`.
//!
//! All other code uses the crate `integer-encoding`, through [`reader`](crate::codec::reader). It
//! has a branch for each byte of an integer. Where lengths vary from lease to lease, a processor
//! mispredicts those branches. The functions here avoid most of them, and their tests compare them
//! with that crate.

/// The bit of each byte that says that another byte follows.
const CONTINUATION_BITS: u64 = 0x8080_8080_8080_8080;

/// The bytes of a variable-length integer.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct Code {
    /// The bytes, the first one lowest. Those after `len` have no meaning.
    word: u64,
    /// Number of bytes.
    len: u8,
}

impl Code {
    /// The code of a value below 2^56 − 1.
    #[inline(always)]
    pub(crate) fn of(value: u64) -> Self {
        Self::short(value).unwrap_or_else(|| Self::of_number(value + 1))
    }

    /// The code of a value, if it has at most 5 bytes. That is enough for a duration of 397 days.
    #[inline(always)]
    pub(crate) fn short(value: u64) -> Option<Self> {
        static HIGH_PARTS: [u64; 1 << 14] = high_parts(3);
        let number = value.wrapping_add(1);
        match number {
            ..0x80 => Some(Self::with_len(number, 1)),
            0x80..0x4000 => Some(Self::with_len(number, 2)),
            // Durations above 16 s vary in length within a table, so they share one branch.
            _ => {
                let high = HIGH_PARTS.get(usize::try_from(number >> 21).ok()?)?;
                Some(Self::from_parts(*high, spread(number & 0x1F_FFFF, 3)))
            }
        }
    }

    /// The code of a logical part. These are often random, so there is no branch.
    #[inline(always)]
    pub(crate) fn of_logical(value: u16) -> Self {
        static HIGH_PARTS: [u64; 513] = high_parts(1);
        let number = usize::from(value) + 1;
        Self::from_parts(HIGH_PARTS[number >> 7], number as u64 & 0x7F)
    }

    /// The code of a number above 0, which is a value plus 1.
    const fn of_number(number: u64) -> Self {
        Self::with_len(number, number.ilog2() as u8 / 7 + 1)
    }

    /// The code of a number that takes `len` bytes.
    #[inline(always)]
    const fn with_len(number: u64, len: u8) -> Self {
        let word = spread(number, len) | CONTINUATION_BITS & ((1 << (8 * (len - 1))) - 1);
        Self { word, len }
    }

    /// Joins an entry of [`high_parts`] and the low bytes of a code.
    #[inline(always)]
    const fn from_parts(high: u64, low: u64) -> Self {
        Self {
            word: high | low,
            len: (high >> 56) as u8,
        }
    }

    /// Overwrites the 8 bytes of `out` from `offset` on. Returns the offset after the code.
    #[inline(always)]
    pub(crate) fn write(self, out: &mut [u8], offset: usize) -> usize {
        out[offset..offset + 8].copy_from_slice(&self.word.to_le_bytes());
        offset + usize::from(self.len)
    }
}

/// Moves each 7 bits of a number into a byte of their own. They must fit into `len` bytes.
#[inline(always)]
const fn spread(number: u64, len: u8) -> u64 {
    let mut word = number;
    let mut byte = 1;
    while byte < len {
        word += word & u64::MAX << (8 * byte - 1);
        byte += 1;
    }
    word
}

/// A table of codes without the digits of their first `low_len` bytes, for the numbers that take at
/// least that many bytes. The index is the rest of the number, and the highest byte of an entry is
/// the length of the code.
const fn high_parts<const N: usize>(low_len: u8) -> [u64; N] {
    let mut parts = [0; N];
    let mut high = 0;
    while high < N {
        let code = match (high as u64) << (7 * low_len) {
            0 => Code::with_len(0, low_len),
            number => Code::of_number(number),
        };
        parts[high] = code.word | (code.len as u64) << 56;
        high += 1;
    }
    parts
}

/// One integer or two successive ones.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Pair {
    pub(crate) first: i64,
    /// −1 if there is only one integer.
    pub(crate) second: i64,
    /// Number of bytes of both.
    pub(crate) len: usize,
}

/// Reads one or two integers, without a branch on their lengths. Returns `None` if they take more
/// than the 8 bytes, or if one is −1 or not in its shortest form.
#[inline(always)]
pub(crate) fn read_pair(bytes: [u8; 8], has_second: bool) -> Option<Pair> {
    let word = u64::from_le_bytes(bytes);
    // The highest bit of each byte that ends an integer.
    let ends = !word & CONTINUATION_BITS;
    // If there is a second integer, this clears the end marker of the first one.
    let later_ends = ends & ends.wrapping_sub(has_second.into());
    let used_bits = later_ends ^ later_ends.checked_sub(1)?;
    // Subtracting 1 from each byte sets the highest bit of a last byte only if a byte is 0.
    if word.wrapping_sub(0x0101_0101_0101_0101) & ends & used_bits != 0 {
        return None;
    }
    let both = join_digits(word & used_bits);
    let first_end = ends.trailing_zeros();
    let first_width = first_end - first_end / 8;
    let second = both >> first_width;
    Some(Pair {
        first: (both ^ second << first_width) as i64 - 1,
        second: second as i64 - 1,
        len: later_ends.trailing_zeros() as usize / 8 + 1,
    })
}

/// Like [`read_pair`] for a duration and a logical part. It is faster for a lease that started in
/// the last 16 s and has a small logical part.
#[inline(always)]
pub(crate) fn read_times(bytes: [u8; 8]) -> Option<Pair> {
    let [low, high, logical, ..] = bytes.map(i64::from);
    if u64::from_le_bytes(bytes) & 0x80_8080 == 0x00_0080 && high != 0 && logical != 0 {
        return Some(Pair {
            first: (low & 0x7F | high << 7) - 1,
            second: logical - 1,
            len: 3,
        });
    }
    read_pair(bytes, true)
}

/// Joins the lowest 7 bits of each byte to a number of 56 bits.
#[inline(always)]
const fn join_digits(word: u64) -> u64 {
    let digits = word & !CONTINUATION_BITS;
    // Each step joins neighbouring groups of bits, so that the groups become twice as wide. This
    // also shifts the number to the left.
    let pairs = digits + (digits & 0x007F_007F_007F_007F);
    let halves = pairs + (pairs & 0x0000_FFFF_0000_FFFF) * 3;
    (halves + (halves & 0xFFFF_FFFF) * 15) >> 7
}

#[cfg(test)]
mod tests {
    use integer_encoding::VarInt;

    use super::*;
    use crate::model::random::SplitMix64;

    /// The values at which the length of a code changes, and their neighbours.
    fn values() -> impl Iterator<Item = u64> {
        (1..56).flat_map(|bits| [(1 << bits) - 2, (1 << bits) - 1, 1 << bits])
    }

    fn library_bytes(value: i64) -> Vec<u8> {
        ((value + 1) as u64).encode_var_vec()
    }

    /// The value and the length of the first integer, unless it is −1 or not in its shortest form.
    fn library_integer(bytes: &[u8]) -> Option<(i64, usize)> {
        let (number, len) = u64::decode_var(bytes)?;
        (number != 0 && len == number.required_space()).then_some((number as i64 - 1, len))
    }

    fn library_pair(bytes: [u8; 8], has_second: bool) -> Option<Pair> {
        let (first, first_len) = library_integer(&bytes)?;
        let (second, second_len) = if has_second {
            library_integer(&bytes[first_len..])?
        } else {
            (-1, 0)
        };
        let len = first_len + second_len;
        Some(Pair { first, second, len })
    }

    fn written(code: Code) -> Vec<u8> {
        let mut bytes = [0; 8];
        let len = code.write(&mut bytes, 0);
        bytes[..len].to_vec()
    }

    #[test]
    fn codes_have_the_bytes_of_the_library() {
        for value in values() {
            assert_eq!(written(Code::of(value)), library_bytes(value as i64));
        }
        for value in 0..=u16::MAX {
            let code = Code::of_logical(value);
            assert_eq!(written(code), library_bytes(value.into()));
        }
        let scattered = (0..1 << 35).step_by(1_000_003);
        for value in values().chain(scattered) {
            let expected = (value + 1 < 1 << 35).then(|| library_bytes(value as i64));
            assert_eq!(Code::short(value).map(written), expected, "{value}");
        }
    }

    #[test]
    fn all_pairs_of_up_to_8_bytes_are_read() {
        for first in values().map(|value| value as i64) {
            for second in values().map(|value| value as i64).chain([-1]) {
                let mut bytes = library_bytes(first);
                if second >= 0 {
                    bytes.extend(library_bytes(second));
                }
                let len = bytes.len();
                let expected = (len <= 8).then_some(Pair { first, second, len });
                for filler in [0x00, 0x01, 0xFF] {
                    let mut word = bytes.clone();
                    word.resize(8, filler);
                    let word = word.try_into().unwrap();
                    assert_eq!(read_pair(word, second >= 0), expected);
                    if second >= 0 {
                        assert_eq!(read_times(word), expected);
                    }
                }
            }
        }
    }

    #[test]
    fn arbitrary_bytes_are_read_or_refused_as_by_the_library() {
        const BYTES: [u8; 8] = [0x00, 0x01, 0x02, 0x7F, 0x80, 0x81, 0xD5, 0xFF];
        let mut random = SplitMix64::new(1);
        for _ in 0..100_000 {
            let bytes = std::array::from_fn(|_| BYTES[random.below(8) as usize]);
            let pair = library_pair(bytes, true);
            assert_eq!(read_pair(bytes, true), pair, "{bytes:x?}");
            assert_eq!(read_times(bytes), pair, "{bytes:x?}");
            let single = library_pair(bytes, false);
            assert_eq!(read_pair(bytes, false), single, "{bytes:x?}");
        }
    }
}
