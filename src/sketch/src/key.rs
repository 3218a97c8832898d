//! [`RequestKey`] is a key that a client has requested, as the sketches store it. It is cheap to
//! clone and to compare, and its length is limited so that the memory of a sketch is bounded.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::fmt;
use std::sync::Arc;

use datasketches::codec::{SketchBytes, SketchSlice};
use datasketches::error::{Error, ErrorKind};
use datasketches::kll::KllValue;

/// Maximum length of a key in bytes. Longer keys are truncated, which keeps their order.
pub const MAX_KEY_LEN: usize = 1024;

/// Estimated memory size of a key without its bytes: [`RequestKey`] itself, two reference counters,
/// the overhead of the allocator, and the key's weight. An encoded key is smaller.
pub(crate) const KEY_OVERHEAD: usize = 56;

pub(crate) fn truncate_key(key: &[u8]) -> &[u8] {
    key.get(..MAX_KEY_LEN).unwrap_or(key)
}

/// Maximum length of a key that needs no allocation. [`RequestKey`] then takes 24 bytes.
const MAX_INLINE_LEN: usize = 22;

/// A key, ordered by its bytes. Clones of a long key share memory.
#[derive(Clone, PartialEq, Eq)]
pub struct RequestKey(KeyBytes);

/// The storage of a key. Short keys are stored inline, because sketches spend most of their time on
/// allocating and comparing keys.
#[derive(Clone, PartialEq, Eq)]
enum KeyBytes {
    /// The bytes of a short key, padded with zeros, and its length.
    Inline([u8; MAX_INLINE_LEN], u8),
    Shared(Arc<[u8]>),
}

impl RequestKey {
    /// Creates a key from its bytes. Truncates them to [`MAX_KEY_LEN`].
    pub fn new(bytes: &[u8]) -> Self {
        let mut padded = [0; MAX_INLINE_LEN];
        let Some(start) = padded.get_mut(..bytes.len()) else {
            return Self(KeyBytes::Shared(truncate_key(bytes).into()));
        };
        start.copy_from_slice(bytes);
        Self(KeyBytes::Inline(padded, bytes.len() as u8))
    }

    /// The bytes of the key, at most [`MAX_KEY_LEN`].
    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        match &self.0 {
            KeyBytes::Inline(padded, length) => &padded[..usize::from(*length)],
            KeyBytes::Shared(bytes) => bytes,
        }
    }

    /// Estimated memory size of the key and its weight in bytes. An encoded key is smaller.
    pub(crate) fn memory_size(&self) -> usize {
        KEY_OVERHEAD + self.as_bytes().len()
    }
}

impl Ord for RequestKey {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        let head = |padded: &[u8; MAX_INLINE_LEN]| {
            padded.first_chunk().copied().map_or(0, u128::from_be_bytes)
        };
        match (&self.0, &other.0) {
            (KeyBytes::Inline(a, _), KeyBytes::Inline(b, _)) if head(a) != head(b) => {
                head(a).cmp(&head(b))
            }
            // A sketch contains many clones of a frequently requested key. Clones share their
            // memory, so their bytes need not be compared.
            (KeyBytes::Shared(a), KeyBytes::Shared(b)) if Arc::ptr_eq(a, b) => Ordering::Equal,
            _ => self.as_bytes().cmp(other.as_bytes()),
        }
    }
}

impl PartialOrd for RequestKey {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Borrow<[u8]> for RequestKey {
    fn borrow(&self) -> &[u8] {
        self.as_bytes()
    }
}

impl fmt::Debug for RequestKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.as_bytes().escape_ascii())
    }
}

/// Keys are encoded like strings in DataSketches for other languages: the length (4 bytes,
/// little-endian), then the bytes.
impl KllValue for RequestKey {
    const MIN_SERIALIZED_SIZE: usize = 4;

    fn serialized_size(value: &Self) -> usize {
        4 + value.as_bytes().len()
    }

    fn serialize(value: &Self, bytes: &mut SketchBytes) {
        bytes.write_u32_le(value.as_bytes().len() as u32);
        bytes.write(value.as_bytes());
    }

    fn deserialize(input: &mut SketchSlice<'_>) -> Result<Self, Error> {
        let invalid = |what: String| Err(Error::new(ErrorKind::InvalidData, what));
        let Ok(length) = input.read_u32_le() else {
            return invalid("the data ends within the length of a key".to_owned());
        };
        let length = length as usize;
        if length > MAX_KEY_LEN {
            return invalid(format!(
                "a key of {length} bytes, but the maximum is {MAX_KEY_LEN}"
            ));
        }
        let Some(bytes) = input.remaining().get(..length) else {
            return invalid(format!("the data ends within a key of {length} bytes"));
        };
        let key = Self::new(bytes);
        input.advance(length);
        Ok(key)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn keys_compare_like_their_bytes(
            prefix in 0..25_usize,
            ends in prop::array::uniform2(prop::collection::vec(0..3_u8, 0..4)),
        ) {
            let [a, b] = ends.map(|end| [vec![0; prefix], end].concat());
            let (first, second) = (RequestKey::new(&a), RequestKey::new(&b));
            prop_assert_eq!(first.as_bytes(), &a);
            prop_assert_eq!((first.cmp(&second), first == second), (a.cmp(&b), a == b));
        }
    }
}
