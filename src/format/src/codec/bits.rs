//! Bit streams: [`BitWriter`] and [`BitReader`]. The lowest bit of each byte comes first.
//!
//! `columnar` batches, delta frames and exchange packets consist of them. Numbers without a fixed
//! width use the Elias delta code (Elias, "Universal codeword sets", 1975), signed numbers after a
//! zigzag mapping. Each number has exactly one encoding.

use crate::codec::format::{DecodeError, DecodeErrorKind};
use crate::codec::reader::{Reader, decode_error, invalid};

/// The widest field that [`BitWriter::write_fields`] and [`read_field`] support. Together with the
/// up to 7 bits before it in its first byte, such a field fits into 8 bytes.
const MAX_WIDTH: u32 = 56;

/// A list of fixed-width numbers starts at a byte boundary if it takes at least this many bits. Two
/// equal lists then have equal bytes, so a compressor such as LZ4 can find the repetition.
const MIN_ALIGNED_BITS: usize = 256;

/// Appends bits to a byte buffer.
#[derive(Debug, Default)]
pub struct BitWriter {
    out: Vec<u8>,
    /// The last `filled` bits, fewer than 64, which are not in `out` yet.
    pending: u64,
    filled: u32,
}

impl BitWriter {
    /// Appends to `out`, starting at a new byte.
    pub fn append_to(out: Vec<u8>) -> Self {
        Self {
            out,
            ..Self::default()
        }
    }

    /// Writes fields given as (value, width). A width is at most [`MAX_WIDTH`] and large enough for
    /// the value. `max_bits` is an upper bound for the sum of all widths. Much faster than one call
    /// of [`write_bits`](Self::write_bits) per field.
    ///
    /// # Panics
    /// If the fields don't fit, because `max_bits` is too low.
    #[inline]
    pub(crate) fn write_fields(
        &mut self,
        fields: impl Iterator<Item = (u64, u32)>,
        max_bits: usize,
    ) {
        self.flush_whole_bytes();
        let start = self.out.len();
        // Each field writes 8 bytes; the next field overwrites those that are not full.
        self.out.resize(start + max_bits / 8 + 9, 0);
        let room = &mut self.out[start..];
        let (mut pending, mut filled, mut at) = (self.pending, self.filled, 0);
        for (value, width) in fields {
            pending |= value << filled;
            room[at..at + 8].copy_from_slice(&pending.to_le_bytes());
            filled += width;
            at += (filled >> 3) as usize;
            pending >>= filled & !7;
            filled &= 7;
        }
        self.out.truncate(start + at);
        self.pending = pending;
        self.filled = filled;
    }

    /// Writes the lowest `width` bits of `value`, at most 64. All higher bits must be 0.
    #[inline]
    pub(crate) fn write_bits(&mut self, value: u64, width: u32) {
        debug_assert!(width >= bit_length(value) && width <= 64);
        self.pending |= value << self.filled;
        self.filled += width;
        if self.filled >= u64::BITS {
            self.out.extend_from_slice(&self.pending.to_le_bytes());
            self.filled -= u64::BITS;
            self.pending = value.unbounded_shr(width - self.filled);
        }
    }

    /// Moves all complete bytes from `pending` to `out`, which leaves fewer than 8 bits pending.
    fn flush_whole_bytes(&mut self) {
        let bytes = self.filled / 8;
        self.out
            .extend_from_slice(&self.pending.to_le_bytes()[..bytes as usize]);
        self.pending >>= 8 * bytes;
        self.filled %= 8;
    }

    /// Writes numbers of `width` bits each (at most 64).
    pub(crate) fn write_packed(&mut self, numbers: impl ExactSizeIterator<Item = u64>, width: u32) {
        let size = numbers.len() * width as usize;
        if size >= MIN_ALIGNED_BITS {
            self.write_bits(0, self.filled.next_multiple_of(8) - self.filled);
        }
        match width {
            0 => {}
            1..=MAX_WIDTH => self.write_fields(numbers.map(|number| (number, width)), size),
            _ => numbers.for_each(|number| self.write_bits(number, width)),
        }
    }

    /// Writes the length of a text in bytes, then its bytes.
    pub fn write_text(&mut self, text: &str) {
        self.write_number(text.len() as u64);
        self.write_packed(text.bytes().map(u64::from), 8);
    }

    #[inline]
    pub(crate) fn write_bit(&mut self, value: bool) {
        self.write_bits(value.into(), 1);
    }

    /// Writes a number in unary: `zeros` zeros, then a one.
    pub(crate) fn write_unary(&mut self, mut zeros: u64) {
        while zeros >= 64 {
            self.write_bits(0, 64);
            zeros -= 64;
        }
        self.write_bits(0, zeros as u32);
        self.write_bit(true);
    }

    /// Writes the Elias delta code of `value` + 1.
    #[inline(always)]
    pub(crate) fn write_number(&mut self, value: u64) {
        /// The codes of small numbers, which are the most frequent ones, with their widths.
        static SMALL: [(u64, u32); 64] = {
            let mut codes = [(0, 0); 64];
            let mut value = 0;
            while value < codes.len() {
                let [(head, head_width), (rest, width)] = number_fields(value as u64);
                codes[value] = (head | rest << head_width, head_width + width);
                value += 1;
            }
            codes
        };
        if value < SMALL.len() as u64 {
            let (code, width) = SMALL[value as usize];
            self.write_bits(code, width);
        } else {
            self.write_large_number(value);
        }
    }

    fn write_large_number(&mut self, value: u64) {
        for (field, width) in number_fields(value) {
            self.write_bits(field, width);
        }
    }

    /// Writes the zigzag mapping of a number, see [`write_number`](Self::write_number).
    #[inline]
    pub(crate) fn write_signed(&mut self, value: i64) {
        self.write_number(zigzag(value));
    }

    /// Fills the last byte up with zeros and returns all bytes.
    pub fn finish(mut self) -> Vec<u8> {
        self.flush_whole_bytes();
        if self.filled > 0 {
            self.out.push(self.pending as u8);
        }
        self.out
    }
}

/// Reads what a [`BitWriter`] wrote. Errors contain a byte offset.
#[derive(Debug)]
pub struct BitReader<'a> {
    bytes: &'a [u8],
    /// Offset of the next bit.
    position: usize,
}

impl<'a> BitReader<'a> {
    /// Starts at a byte offset.
    pub fn at(bytes: &'a [u8], offset: usize) -> Self {
        Self {
            bytes,
            position: 8 * offset,
        }
    }

    /// Offset of the byte that contains the next bit.
    pub fn offset(&self) -> usize {
        self.position / 8
    }

    fn remaining_bits(&self) -> usize {
        (8 * self.bytes.len()).saturating_sub(self.position)
    }

    /// The next 64 bits, with zeros after the end.
    #[inline]
    fn peek(&self) -> u64 {
        let byte = self.position / 8;
        let shift = self.position % 8;
        let low = load_u64(self.bytes, byte) >> shift;
        match self.bytes.get(byte + 8) {
            Some(next) if shift > 0 => low | u64::from(*next) << (64 - shift),
            _ => low,
        }
    }

    /// Reads `width` bits (at most 64).
    #[inline]
    pub(crate) fn bits(&mut self, width: u32, field: &'static str) -> Result<u64, DecodeError> {
        if width as usize > self.remaining_bits() {
            return Err(self.truncated(width as usize, field));
        }
        let value = low_bits(self.peek(), width);
        self.position += width as usize;
        Ok(value)
    }

    /// Reads `count` numbers of `width` bits each (at most 64).
    #[inline]
    pub(crate) fn packed(
        &mut self,
        count: usize,
        width: u32,
        field: &'static str,
    ) -> Result<impl Iterator<Item = u64> + use<'a>, DecodeError> {
        let size = count.saturating_mul(width as usize);
        if size >= MIN_ALIGNED_BITS {
            let gap = self.position.next_multiple_of(8) - self.position;
            if self.bits(gap as u32, field)? != 0 {
                return Err(nonzero_padding(self.offset(), field));
            }
        }
        if size > self.remaining_bits() {
            return Err(self.truncated(size, field));
        }
        let bytes = self.bytes;
        let start = self.position;
        self.position += size;
        Ok((0..count).map(move |index| {
            let bit = start + index * width as usize;
            match width {
                0..=MAX_WIDTH => read_field(bytes, bit, width),
                _ => read_field(bytes, bit, 32) | read_field(bytes, bit + 32, width - 32) << 32,
            }
        }))
    }

    /// Reads a text of at most `max` bytes.
    pub fn text(&mut self, max: u64, field: &'static str) -> Result<String, DecodeError> {
        let offset = self.offset();
        let len = self.ranged(max, field)?;
        let len = self.check_count(offset, field, len, 8)?;
        let start = self.offset();
        let bytes = self.packed(len, 8, field)?.map(|byte| byte as u8);
        String::from_utf8(bytes.collect()).map_err(|error| {
            let offset = start + error.utf8_error().valid_up_to();
            invalid(offset, field, "not UTF-8")
        })
    }

    #[inline]
    pub(crate) fn bit(&mut self, field: &'static str) -> Result<bool, DecodeError> {
        let Some(byte) = self.bytes.get(self.position / 8) else {
            return Err(self.truncated(1, field));
        };
        let bit = byte >> (self.position % 8) & 1;
        self.position += 1;
        Ok(bit == 1)
    }

    /// Reads a number in unary, at most `max`.
    pub(crate) fn unary(&mut self, max: u64, field: &'static str) -> Result<u64, DecodeError> {
        let offset = self.offset();
        let mut zeros = 0u64;
        loop {
            let run = self.peek().trailing_zeros() as usize;
            let remaining = self.remaining_bits();
            if run.min(64) >= remaining {
                self.position += remaining;
                return Err(self.truncated(1, field));
            }
            zeros += run as u64;
            if zeros > max {
                let what = format!("more than {max} zeros before a one");
                return Err(invalid(offset, field, what));
            }
            self.position += run;
            if run < 64 {
                self.position += 1;
                return Ok(zeros);
            }
        }
    }

    /// Reads a number in the Elias delta code.
    #[inline]
    pub(crate) fn number(&mut self, field: &'static str) -> Result<u64, DecodeError> {
        // Nearly all numbers are short enough to be decoded from one 8-byte load.
        let bits = load_u64(self.bytes, self.position / 8) >> (self.position % 8);
        let prefix = bits.trailing_zeros();
        if prefix < 5 {
            let len = 1 << prefix | bits >> (prefix + 1) & ((1 << prefix) - 1);
            let width = 2 * u64::from(prefix) + len;
            let end = self.position + width as usize;
            if end <= 8 * self.bytes.len() {
                self.position = end;
                let top = 1 << (len - 1);
                return Ok((top | bits >> (2 * prefix + 1) & (top - 1)) - 1);
            }
        }
        self.long_number(field)
    }

    #[cold]
    fn long_number(&mut self, field: &'static str) -> Result<u64, DecodeError> {
        let offset = self.offset();
        let prefix = self.unary(6, field)? as u32;
        let len = 1 << prefix | self.bits(prefix, field)?;
        let mut value = 0;
        if len <= 65 {
            let top = 1u64.checked_shl(len as u32 - 1).unwrap_or(0);
            value = top | self.bits(len as u32 - 1, field)?;
        }
        // The code holds the number plus 1. The only valid code of 65 bits is that of 2^64 - 1.
        if len > 65 || (len == 65 && value > 0) {
            return Err(invalid(offset, field, "a number of more than 64 bits"));
        }
        Ok(value.wrapping_sub(1))
    }

    /// Reads a number in the Elias delta code, at most `max`.
    #[inline]
    pub(crate) fn ranged(&mut self, max: u64, field: &'static str) -> Result<u64, DecodeError> {
        let offset = self.offset();
        let value = self.number(field)?;
        check_max(offset, field, value, max)
    }

    /// Reads what [`BitWriter::write_signed`] wrote.
    #[inline]
    pub(crate) fn signed(&mut self, field: &'static str) -> Result<i64, DecodeError> {
        self.number(field).map(unzigzag)
    }

    /// Reads a count from 1 to `max`, stored as the count minus 1. Refuses a count that the
    /// remaining bits cannot hold at `item_bits` or more per item.
    pub(crate) fn count(
        &mut self,
        max: usize,
        item_bits: usize,
        field: &'static str,
    ) -> Result<usize, DecodeError> {
        let offset = self.offset();
        let count = self.number(field)?.saturating_add(1);
        self.check_count(offset, field, count, item_bits)?;
        check_max(offset, field, count, max as u64).map(|count| count as usize)
    }

    /// Refuses a count that the remaining bits cannot hold at `item_bits` or more per item. Call it
    /// before allocating memory for the items.
    pub fn check_count(
        &self,
        offset: usize,
        field: &'static str,
        count: u64,
        item_bits: usize,
    ) -> Result<usize, DecodeError> {
        let bits = self.remaining_bits();
        if count > (bits / item_bits) as u64 {
            let left = bits / 8;
            let kind = DecodeErrorKind::CountTooLarge { count, left };
            return Err(decode_error(offset, field, kind));
        }
        Ok(count as usize)
    }

    /// Returns the offset of the next whole byte. The bits before it must be 0.
    pub fn finish_byte(&self, field: &'static str) -> Result<usize, DecodeError> {
        let end = self.position.div_ceil(8);
        match read_field(self.bytes, self.position, (8 * end - self.position) as u32) {
            0 => Ok(end),
            _ => Err(nonzero_padding(self.offset(), field)),
        }
    }

    /// Checks that nothing follows but the zeros that fill up the last byte.
    pub fn finish(self) -> Result<(), DecodeError> {
        Reader::at(self.bytes, self.finish_byte("end")?).finish("end")
    }

    #[cold]
    fn truncated(&self, width: usize, field: &'static str) -> DecodeError {
        let missing = (width - self.remaining_bits().min(width))
            .div_ceil(8)
            .max(1);
        let kind = DecodeErrorKind::Truncated { missing };
        decode_error(self.bytes.len(), field, kind)
    }
}

fn nonzero_padding(offset: usize, field: &'static str) -> DecodeError {
    invalid(offset, field, "unused bits that are not zero")
}

/// The 8 bytes at an offset as a little-endian number, with zeros after the end.
#[inline]
pub(crate) fn load_u64(bytes: &[u8], at: usize) -> u64 {
    match bytes
        .get(at..at.wrapping_add(8))
        .and_then(<[u8]>::first_chunk)
    {
        Some(whole) => u64::from_le_bytes(*whole),
        None => load_partial_u64(bytes, at),
    }
}

#[cold]
#[inline(never)]
fn load_partial_u64(bytes: &[u8], at: usize) -> u64 {
    let rest = bytes.get(at..).unwrap_or_default();
    let mut whole = [0; 8];
    for (slot, byte) in whole.iter_mut().zip(rest) {
        *slot = *byte;
    }
    u64::from_le_bytes(whole)
}

/// The field of `width` bits (at most [`MAX_WIDTH`]) at a bit offset, with zeros after the end.
#[inline]
pub(crate) fn read_field(bytes: &[u8], bit: usize, width: u32) -> u64 {
    load_u64(bytes, bit >> 3) >> (bit & 7) & ((1 << width) - 1)
}

/// Refuses a number above `max`.
#[inline]
pub(crate) fn check_max(
    offset: usize,
    field: &'static str,
    value: u64,
    max: u64,
) -> Result<u64, DecodeError> {
    if value <= max {
        return Ok(value);
    }
    let kind = DecodeErrorKind::OutOfRange {
        value: value.into(),
        low: 0,
        high: max.into(),
    };
    Err(decode_error(offset, field, kind))
}

/// Number of bits of a value without its leading zeros.
pub(crate) const fn bit_length(value: u64) -> u32 {
    u64::BITS - value.leading_zeros()
}

/// The Elias delta code of `value` + 1, as two fields with their widths: its bit length, and its
/// bits below the highest one.
const fn number_fields(value: u64) -> [(u64, u32); 2] {
    let len = successor_bit_length(value);
    let zeros = len.ilog2();
    let head = 1 << zeros | low_bits(len as u64, zeros) << (zeros + 1);
    [
        (head, 2 * zeros + 1),
        (low_bits(value.wrapping_add(1), len - 1), len - 1),
    ]
}

/// Number of bits that [`BitWriter::write_number`] writes.
pub(crate) const fn number_length(value: u64) -> u32 {
    let len = successor_bit_length(value);
    2 * bit_length(len as u64) + len - 2
}

/// [`bit_length`] of `value` + 1: 65 for 2^64 - 1.
const fn successor_bit_length(value: u64) -> u32 {
    match value.checked_add(1) {
        Some(value) => bit_length(value),
        None => u64::BITS + 1,
    }
}

/// Number of bits of an index into `entries` entries.
pub(crate) const fn index_width(entries: u64) -> u32 {
    bit_length(entries.saturating_sub(1))
}

const fn low_bits(value: u64, width: u32) -> u64 {
    if width >= 64 {
        value
    } else {
        value & ((1 << width) - 1)
    }
}

/// Maps 0, -1, 1, -2, … to 0, 1, 2, 3, …
pub(crate) const fn zigzag(value: i64) -> u64 {
    (value << 1 ^ value >> 63) as u64
}

/// The inverse of [`zigzag`].
pub(crate) const fn unzigzag(value: u64) -> i64 {
    (value >> 1) as i64 ^ -((value & 1) as i64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exact_bound_is_enough_at_every_bit_position() {
        for offset in 0..8 {
            for width in 0..=MAX_WIDTH {
                let fields = [(low_bits(u64::MAX, width), width), (1, 1), (0, 0)];
                let mut together = BitWriter::default();
                together.write_bits(0, offset);
                together.write_fields(fields.into_iter(), width as usize + 1);
                let mut singly = BitWriter::default();
                singly.write_bits(0, offset);
                for (value, width) in fields {
                    singly.write_bits(value, width);
                }
                assert_eq!(together.finish(), singly.finish());
            }
        }
    }

    #[test]
    #[should_panic(expected = "out of range")]
    fn fields_beyond_the_bound_are_not_dropped() {
        BitWriter::default().write_fields([(1, 32); 4].into_iter(), 32);
    }
}
