//! Bounds-checked reading of bytes, and variable-length integers.

use std::ops::RangeInclusive;

use integer_encoding::VarInt;

use crate::codec::format::{DecodeError, DecodeErrorKind};

/// Reads fields from a byte slice, one after another. Errors contain the field and its offset.
///
/// Errors are built by functions that take the reader by value, so that the compiler can keep the
/// offset of a local reader in a register.
#[derive(Clone, Copy)]
pub struct Reader<'a> {
    bytes: &'a [u8],
    offset: usize,
}

impl<'a> Reader<'a> {
    /// A reader at the start of the bytes.
    pub fn new(bytes: &'a [u8]) -> Self {
        Self::at(bytes, 0)
    }

    /// Starts at an offset. Offsets in errors count from the start of `bytes`.
    pub(crate) fn at(bytes: &'a [u8], offset: usize) -> Self {
        Self { bytes, offset }
    }

    /// Offset of the next field.
    pub fn offset(&self) -> usize {
        self.offset
    }

    /// Continues at this offset. If it is beyond the end, the next read fails.
    pub fn seek(&mut self, offset: usize) {
        self.offset = offset;
    }

    /// The whole slice, from offset 0.
    pub fn all_bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// The bytes from the current offset to the end.
    #[inline]
    pub fn rest(&self) -> &'a [u8] {
        self.bytes.get(self.offset..).unwrap_or_default()
    }

    /// Reads `len` bytes. `field` names them in the error if the input ends before.
    #[inline]
    pub fn take(&mut self, len: usize, field: &'static str) -> Result<&'a [u8], DecodeError> {
        let rest = self.rest();
        let Some(taken) = rest.get(..len) else {
            return Err(self.truncated(len - rest.len(), field));
        };
        self.offset += len;
        Ok(taken)
    }

    /// Reads a fixed number of bytes.
    #[inline]
    pub fn array<const N: usize>(&mut self, field: &'static str) -> Result<[u8; N], DecodeError> {
        let rest = self.rest();
        let Some(taken) = rest.first_chunk::<N>() else {
            return Err(self.truncated(N - rest.len(), field));
        };
        self.offset += N;
        Ok(*taken)
    }

    /// Reads one byte.
    #[inline]
    pub fn u8(&mut self, field: &'static str) -> Result<u8, DecodeError> {
        self.array::<1>(field).map(|[byte]| byte)
    }

    /// Reads 8 bytes, least significant first.
    #[inline]
    pub fn u64(&mut self, field: &'static str) -> Result<u64, DecodeError> {
        self.array(field).map(u64::from_le_bytes)
    }

    pub(crate) fn i32(&mut self, field: &'static str) -> Result<i32, DecodeError> {
        self.array(field).map(i32::from_le_bytes)
    }

    /// A variable-length integer; see [`put`].
    #[inline]
    pub fn varint(&mut self, field: &'static str) -> Result<i64, DecodeError> {
        match read(self.rest()) {
            Ok((value, len)) => {
                self.offset += len;
                Ok(value)
            }
            Err(error) => Err(self.varint_error(error, field)),
        }
    }

    #[cold]
    fn varint_error(self, error: VarintError, field: &'static str) -> DecodeError {
        let what = match error {
            VarintError::Truncated => return self.truncated(1, field),
            VarintError::Overflow => "a variable-length integer of more than 64 bits",
            VarintError::Overlong => {
                "a variable-length integer that is longer than its value needs"
            }
        };
        invalid(self.offset, field, what)
    }

    /// A variable-length integer within a range.
    #[inline]
    pub fn ranged(
        &mut self,
        field: &'static str,
        range: RangeInclusive<i64>,
    ) -> Result<i64, DecodeError> {
        let offset = self.offset;
        let value = self.varint(field)?;
        if range.contains(&value) {
            Ok(value)
        } else {
            Err(out_of_range(offset, field, value, range))
        }
    }

    /// A variable-length number of items that take at least `item_size` bytes each. Fails if the
    /// remaining bytes can't hold them, so a caller may allocate for this number of items.
    pub fn count(
        &mut self,
        field: &'static str,
        range: RangeInclusive<i64>,
        item_size: usize,
    ) -> Result<usize, DecodeError> {
        let offset = self.offset;
        let count = self.ranged(field, range)? as u64;
        self.check_count(offset, field, count, item_size)
    }

    /// Fails if the remaining bytes can't hold `count` items of at least `item_size` bytes each.
    /// `offset` is that of the count.
    pub(crate) fn check_count(
        &self,
        offset: usize,
        field: &'static str,
        count: u64,
        item_size: usize,
    ) -> Result<usize, DecodeError> {
        let left = self.rest().len();
        if count > (left / item_size) as u64 {
            let kind = DecodeErrorKind::CountTooLarge { count, left };
            return Err(decode_error(offset, field, kind));
        }
        Ok(count as usize)
    }

    /// Fails if bytes are left.
    pub fn finish(&self, field: &'static str) -> Result<(), DecodeError> {
        match self.rest().len() {
            0 => Ok(()),
            left => {
                let what = format!("{left} trailing byte(s) after the end");
                Err(invalid(self.offset, field, what))
            }
        }
    }

    #[cold]
    fn truncated(self, missing: usize, field: &'static str) -> DecodeError {
        let kind = DecodeErrorKind::Truncated { missing };
        decode_error(self.bytes.len(), field, kind)
    }
}

/// The error for a field at this offset of the input.
pub fn decode_error(offset: usize, field: &'static str, kind: DecodeErrorKind) -> DecodeError {
    DecodeError {
        offset,
        field,
        kind,
    }
}

/// The error for a field whose value is not allowed. `what` says why.
pub fn invalid(offset: usize, field: &'static str, what: impl Into<String>) -> DecodeError {
    decode_error(offset, field, DecodeErrorKind::Invalid(what.into()))
}

pub(crate) fn out_of_range(
    offset: usize,
    field: &'static str,
    value: i64,
    range: RangeInclusive<i64>,
) -> DecodeError {
    let kind = DecodeErrorKind::OutOfRange {
        value: value.into(),
        low: (*range.start()).into(),
        high: (*range.end()).into(),
    };
    decode_error(offset, field, kind)
}

/// Maximum length of a variable-length integer.
pub const MAX_LEN: usize = 10;

/// Why bytes are not a variable-length integer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum VarintError {
    /// The bytes end within the number.
    Truncated,
    /// The number has more than 64 bits.
    Overflow,
    /// The number has a shorter form.
    Overlong,
}

/// Appends a variable-length integer: the LEB128 code of `value + 1` as an unsigned number. Numbers
/// from −1 to 126 take one byte.
#[inline]
pub fn put(out: &mut Vec<u8>, value: i64) {
    let start = out.len();
    out.extend_from_slice(&[0; MAX_LEN]);
    let end = put_at(out, start, value);
    out.truncate(end);
}

/// The number of bytes that [`put`] appends.
#[inline]
pub fn varint_len(value: i64) -> usize {
    put_at(&mut [0; MAX_LEN], 0, value)
}

/// Like [`put`], but overwrites `out` from `offset` on, where it must have room for [`MAX_LEN`]
/// bytes. Returns the offset after the integer.
#[inline]
pub(crate) fn put_at(out: &mut [u8], offset: usize, value: i64) -> usize {
    let number = value.wrapping_add(1) as u64;
    offset + number.encode_var(&mut out[offset..])
}

/// Reads the variable-length integer at the start of `bytes`. Returns the number and its length in
/// bytes. Accepts only the form that [`put`] writes.
#[inline(always)]
pub fn read(bytes: &[u8]) -> Result<(i64, usize), VarintError> {
    let Some((number, len)) = u64::decode_var(bytes) else {
        return Err(match bytes.len() {
            MAX_LEN.. => VarintError::Overflow,
            _ => VarintError::Truncated,
        });
    };
    match (len, bytes.get(len - 1)) {
        // The tenth byte has only the highest of the 64 bits. `decode_var` drops the others.
        (MAX_LEN, Some(2..)) => Err(VarintError::Overflow),
        (2.., Some(0)) => Err(VarintError::Overlong),
        _ => Ok(((number as i64).wrapping_sub(1), len)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn varints_have_known_bytes() {
        for (value, bytes) in [
            (0i64, "01"),
            (-1, "00"),
            (126, "7f"),
            (127, "8001"),
            (-2, "ffffffffffffffffff01"),
            (i64::MAX, "80808080808080808001"),
            (-(1 << 47) + 1, "828080808080e0ffff01"),
        ] {
            let mut out = Vec::new();
            put(&mut out, value);
            assert_eq!(hex::encode(&out), bytes, "{value}");
            assert_eq!(read(&out), Ok((value, out.len())), "{value}");
            for cut in 0..out.len() {
                assert_eq!(read(&out[..cut]), Err(VarintError::Truncated));
            }
        }
    }

    #[test]
    fn overlong_and_too_large_varints_are_refused() {
        for (bytes, error) in [
            ("8000", VarintError::Overlong),
            ("828000", VarintError::Overlong),
            ("8080808080808080807e", VarintError::Overflow),
            ("80808080808080808003", VarintError::Overflow),
            ("8080808080808080808001", VarintError::Overflow),
            ("80808080808080808000", VarintError::Overlong),
        ] {
            assert_eq!(read(&hex::decode(bytes).unwrap()), Err(error), "{bytes}");
        }
    }
}
