//! The entry points for sending a node's key statistics (a *snapshot*): the node encodes them with
//! [`chunks`], and the driver reads them with a [`Decoder`]. The binary form is for programs, and
//! JSON is for people and older peers.
//!
//! Both sides work chunk by chunk, so that neither holds a snapshot in memory twice. The receiver
//! takes the encoding from the content type of the response, not from its request, because an old
//! peer always responds with JSON.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use leasehold_format::codec::format::DecodeError;
use leasehold_format::model::ids::ObjectId;
use thiserror::Error;

use crate::binary::{BinaryReader, BinaryWriter};
use crate::chunks::{Chunks, Selection, SnapshotWriter};
use crate::json::{self, JsonWriter};
use crate::statistics::KeySnapshot;

/// An encoding of snapshots.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Encoding {
    /// Names and numbers as text, the statistics of keys in base64.
    Json,
    /// The layout in docs/FORMATS.md.
    Binary,
}

impl Encoding {
    /// All encodings.
    pub const ALL: [Self; 2] = [Self::Json, Self::Binary];

    /// The media type.
    pub const fn content_type(self) -> &'static str {
        match self {
            Self::Json => "application/json",
            Self::Binary => "application/octet-stream",
        }
    }

    /// The encoding of a media type. Parameters such as `charset` are ignored.
    pub fn from_content_type(text: &str) -> Option<Self> {
        let media_type = text.split(';').next().unwrap_or_default().trim();
        let mut all = Self::ALL.into_iter();
        all.find(|encoding| media_type.eq_ignore_ascii_case(encoding.content_type()))
    }
}

/// Encodes a snapshot, or only some of its tables. Each chunk is encoded on demand. Chunks are
/// larger than about 64 KiB only if the statistics of a single table are.
pub fn chunks(
    snapshot: Arc<KeySnapshot>,
    tables: Option<BTreeSet<ObjectId>>,
    encoding: Encoding,
) -> impl Iterator<Item = Bytes> + Send {
    let writer: Box<dyn SnapshotWriter> = match encoding {
        Encoding::Json => Box::<JsonWriter>::default(),
        Encoding::Binary => Box::<BinaryWriter>::default(),
    };
    Chunks::new(Selection { snapshot, tables }, writer)
}

/// Decodes a snapshot that arrives in chunks of any size.
#[derive(Debug)]
pub struct Decoder {
    max_bytes: usize,
    received_bytes: usize,
    reader: Reader,
}

#[derive(Debug)]
enum Reader {
    /// All bytes so far. JSON is parsed at the end.
    Json(Vec<u8>),
    Binary(Box<BinaryReader>),
}

impl Decoder {
    /// Creates a decoder that accepts at most `max_bytes` encoded bytes. That also becomes the
    /// memory limit of the decoded statistics.
    pub fn new(encoding: Encoding, max_bytes: usize) -> Self {
        let reader = match encoding {
            Encoding::Json => Reader::Json(Vec::new()),
            Encoding::Binary => Reader::Binary(Box::default()),
        };
        Self {
            max_bytes,
            received_bytes: 0,
            reader,
        }
    }

    /// Adds the next bytes.
    ///
    /// # Errors
    /// If there are too many bytes, or if they are invalid. Do not call this again after an error.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), SketchError> {
        self.received_bytes = self.received_bytes.saturating_add(bytes.len());
        if self.received_bytes > self.max_bytes {
            let max = self.max_bytes;
            return Err(SketchError::TooLarge { max });
        }
        match &mut self.reader {
            Reader::Json(all) => all.extend_from_slice(bytes),
            Reader::Binary(reader) => reader.push(bytes)?,
        }
        Ok(())
    }

    /// Returns the snapshot after the last bytes.
    ///
    /// # Errors
    /// If bytes are missing or invalid.
    pub fn finish(self) -> Result<KeySnapshot, SketchError> {
        match self.reader {
            Reader::Json(all) => Ok(json::read(&all, self.max_bytes)?),
            Reader::Binary(reader) => Ok(reader.finish(self.max_bytes)?),
        }
    }
}

/// Why an encoded snapshot could not be decoded.
#[derive(Debug, Error)]
pub enum SketchError {
    /// The snapshot exceeds the limit of the [`Decoder`].
    #[error("more than {max} bytes, the limit of this reader")]
    TooLarge {
        /// The maximum number of bytes that the decoder accepts.
        max: usize,
    },
    /// The binary data is invalid.
    #[error(transparent)]
    Binary(#[from] DecodeError),
    /// The JSON is invalid. The message contains line and column.
    #[error(transparent)]
    Json(#[from] serde_json::Error),
}
