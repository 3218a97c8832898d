//! Compression of packet bodies, from protocol version 1 on.
//!
//! A body begins with one byte, its [`Compression`]. If it is compressed, the uncompressed size
//! follows (32 bits, little-endian), then the compressed bytes.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::packet::{PacketError, check_size};
use crate::zstandard;

/// A body of fewer bytes than this is sent uncompressed.
const MIN_COMPRESSED_BODY: usize = 256;

/// A body of fewer bytes than this is compressed by LZ4 even at the level `high`, because Zstandard
/// has a high fixed cost for each call.
const MIN_ZSTD_BODY: usize = 512;

/// The error text for a body that is compressed by Zstandard, if this build lacks that feature.
const NO_ZSTD: &str = "it is compressed by Zstandard. Build this side with leasehold's Cargo feature `zstd`, or \
                       set the sender's compression level to `fast`";

/// The number of bytes before the compressed data in a body: one for the method, and four for the
/// uncompressed size.
const BODY_HEADER_SIZE: usize = 5;

/// How much CPU time to spend on compression. The value is the code in a `welcome` packet.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CompressionLevel {
    /// No compression.
    None = 0,
    /// LZ4.
    Fast = 1,
    /// Zstandard, level 1. LZ4 in a build without the feature `zstd`.
    #[default]
    High = 2,
}

impl CompressionLevel {
    /// All levels.
    pub const ALL: [Self; 3] = [Self::None, Self::Fast, Self::High];

    /// Name in settings and reports.
    pub const fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Fast => "fast",
            Self::High => "high",
        }
    }
}

impl fmt::Display for CompressionLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for CompressionLevel {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let level = Self::ALL.into_iter().find(|level| level.name() == text);
        level.ok_or_else(|| {
            format!("unknown compression level `{text}`: expected none, fast or high")
        })
    }
}

/// Compression method of a body. The value is the body's first byte.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Compression {
    /// Not compressed.
    None = 0x02,
    /// LZ4 block format.
    Lz4 = 0x82,
    /// Zstandard.
    Zstd = 0x90,
}

impl Compression {
    /// All methods.
    pub const ALL: [Self; 3] = [Self::None, Self::Lz4, Self::Zstd];

    /// Name in metrics and reports.
    pub const fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Lz4 => "lz4",
            Self::Zstd => "zstd",
        }
    }
}

/// Whether the peer is on the same machine.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Locality {
    /// On the same machine: packets are not compressed.
    Local,
    /// On another machine.
    Remote,
}

impl Locality {
    /// Name in metrics and reports.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Local => "local",
            Self::Remote => "remote",
        }
    }
}

/// What [`compress_body`] has done with a body, for the traffic statistics.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct CompressionResult {
    /// Method of the written body.
    pub compression: Compression,
    /// Bytes given to a compressor, even if its output was discarded.
    pub compressor_input_bytes: usize,
}

/// Appends a body to `out`, compressed if that makes it smaller.
pub(crate) fn compress_body(
    level: CompressionLevel,
    locality: Locality,
    raw: &[u8],
    out: &mut Vec<u8>,
) -> CompressionResult {
    let compression = match level {
        _ if raw.len() < MIN_COMPRESSED_BODY || locality == Locality::Local => Compression::None,
        CompressionLevel::None => Compression::None,
        CompressionLevel::High if zstandard::IS_SUPPORTED && raw.len() >= MIN_ZSTD_BODY => {
            Compression::Zstd
        }
        CompressionLevel::Fast | CompressionLevel::High => Compression::Lz4,
    };
    let mut compressor_input_bytes = 0;
    if compression != Compression::None {
        compressor_input_bytes = raw.len();
        if let Some(compressed) = compress(compression, raw)
            && BODY_HEADER_SIZE + compressed.len() <= raw.len()
        {
            out.push(compression as u8);
            out.extend_from_slice(&(raw.len() as u32).to_le_bytes());
            out.extend_from_slice(&compressed);
            return CompressionResult {
                compression,
                compressor_input_bytes,
            };
        }
    }
    out.reserve(1 + raw.len());
    out.push(Compression::None as u8);
    out.extend_from_slice(raw);
    CompressionResult {
        compression: Compression::None,
        compressor_input_bytes,
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct DecompressedBody<'a> {
    /// Method by which the body was compressed.
    pub compression: Compression,
    /// The uncompressed bytes. They are borrowed from the packet if it was not compressed.
    pub raw: Cow<'a, [u8]>,
}

/// Decompresses a body written by [`compress_body`]. Allocates at most `limit` bytes.
///
/// # Errors
/// If the method is unknown or not part of this build, the uncompressed size exceeds `limit`, or
/// the bytes are damaged.
pub(crate) fn decompress_body(
    body: &[u8],
    limit: usize,
) -> Result<DecompressedBody<'_>, PacketError> {
    let (code, rest) = body
        .split_first()
        .ok_or(PacketError::Decompression("it is empty"))?;
    let mut known = Compression::ALL.into_iter();
    let compression = known
        .find(|method| *method as u8 == *code)
        .ok_or(PacketError::UnknownCompression(*code))?;
    if compression == Compression::None {
        let raw = Cow::Borrowed(rest);
        return Ok(DecompressedBody { compression, raw });
    }
    if compression == Compression::Zstd && !zstandard::IS_SUPPORTED {
        return Err(PacketError::Decompression(NO_ZSTD));
    }
    let (size, compressed) = rest
        .split_first_chunk::<4>()
        .ok_or(PacketError::Decompression("its size is incomplete"))?;
    let size = u32::from_le_bytes(*size) as usize;
    check_size(size, limit)?;
    let raw = decompress(compression, compressed, size).filter(|raw| raw.len() == size);
    let raw = raw.ok_or(PacketError::Decompression("the compressed data is damaged"))?;
    Ok(DecompressedBody {
        compression,
        raw: Cow::Owned(raw),
    })
}

/// Returns `None` if the compressor failed.
fn compress(compression: Compression, raw: &[u8]) -> Option<Vec<u8>> {
    match compression {
        Compression::None => None,
        Compression::Lz4 => Some(lz4_flex::block::compress(raw)),
        Compression::Zstd => zstandard::compress(raw),
    }
}

/// Returns the decompressed bytes, or `None` if there would be more than `max_size` or on an error.
fn decompress(compression: Compression, compressed: &[u8], max_size: usize) -> Option<Vec<u8>> {
    match compression {
        Compression::None => None,
        Compression::Lz4 => lz4_flex::block::decompress(compressed, max_size).ok(),
        Compression::Zstd => zstandard::decompress(compressed, max_size),
    }
}

#[cfg(test)]
mod tests {
    use leasehold_format::model::random::SplitMix64;

    use super::*;
    use crate::packet::MAX_BODY;

    /// Compresses and decompresses; returns the method, the compressor's input and the body's size.
    fn round_trip(
        level: CompressionLevel,
        locality: Locality,
        raw: &[u8],
    ) -> (Compression, usize, usize) {
        let mut body = Vec::new();
        let result = compress_body(level, locality, raw, &mut body);
        let decompressed = decompress_body(&body, MAX_BODY).unwrap();
        assert_eq!(
            (decompressed.compression, &*decompressed.raw),
            (result.compression, raw)
        );
        let input = result.compressor_input_bytes;
        (result.compression, input, body.len())
    }

    #[test]
    fn body_is_compressed_only_if_it_gets_smaller() {
        let mut random = SplitMix64::new(1);
        let dense: Vec<u8> = (0..5000).map(|_| random.next() as u8).collect();
        let high = if zstandard::IS_SUPPORTED {
            Compression::Zstd
        } else {
            Compression::Lz4
        };
        for (level, compression) in [
            (CompressionLevel::Fast, Compression::Lz4),
            (CompressionLevel::High, high),
        ] {
            let result = round_trip(level, Locality::Remote, &dense);
            assert_eq!(result, (Compression::None, 5000, 5001));
            let (method, input, size) = round_trip(level, Locality::Remote, &[7; 5000]);
            assert_eq!((method, input), (compression, 5000));
            assert!(size < 100, "{size}");
            let local = round_trip(level, Locality::Local, &[7; 5000]);
            assert_eq!(local, (Compression::None, 0, 5001));
            let small = round_trip(level, Locality::Remote, &[7; 200]);
            assert_eq!(small, (Compression::None, 0, 201));
        }
    }

    #[cfg(not(feature = "zstd"))]
    #[test]
    fn error_without_zstandard_names_the_feature() {
        let error =
            decompress_body(&[Compression::Zstd as u8, 1, 0, 0, 0, 7], MAX_BODY).unwrap_err();
        assert!(error.to_string().contains("feature `zstd`"), "{error}");
    }

    #[test]
    fn damaged_body_is_an_error() {
        assert!(decompress_body(&[], MAX_BODY).is_err());
        assert_eq!(
            decompress_body(&[3, 1], MAX_BODY),
            Err(PacketError::UnknownCompression(3))
        );
        let huge = [Compression::Lz4 as u8, 0, 0, 0, 0xFF, 1];
        let (size, limit) = (0xFF00_0000, MAX_BODY);
        assert_eq!(
            decompress_body(&huge, MAX_BODY),
            Err(PacketError::TooLarge { size, limit })
        );
        for level in [CompressionLevel::Fast, CompressionLevel::High] {
            let mut body = Vec::new();
            compress_body(level, Locality::Remote, &[7; 5000], &mut body);
            for end in 1..body.len() {
                assert!(
                    decompress_body(&body[..end], MAX_BODY).is_err(),
                    "{level}, {end}"
                );
            }
            body[1] -= 1;
            assert!(decompress_body(&body, MAX_BODY).is_err(), "{level}");
        }
    }
}
