//! Reads a file of leases in any of its forms. `compare`, `encode` and `import` all use this
//! module, so that a file that works with one of them works with the others.

use std::collections::BTreeMap;
use std::io::{self, BufReader, Read};

use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::ids::shorten;
use leasehold_text::encoding::{Limited, read_limited, to_utf8};
use serde::de::IgnoredAny;
use serde_json::Deserializer;
use thiserror::Error;

use crate::json_lines::{self, JsonLinesError};
use crate::listing::{Listing, ListingError, ReadOptions};

/// The largest file, bytes. It is enough for 4,000,000 leases in the largest format.
pub const MAX_FILE_BYTES: u64 = 1 << 30;

/// The form of a file is decided from this many bytes at its start.
const START_BYTES: u64 = 1 << 10;

const BUFFER_BYTES: usize = 64 << 10;

/// The first bytes of files that have to be converted, and what to do with them.
const FOREIGN_FILES: [(&[u8], &str); 6] = [
    (
        b"\x1f\x8b\x08",
        "it is compressed with gzip: unpack it first",
    ),
    (
        b"\x28\xb5\x2f\xfd",
        "it is compressed with Zstandard: unpack it first",
    ),
    (b"\xfd7zXZ", "it is compressed with xz: unpack it first"),
    (
        b"PK\x03\x04",
        "it is a workbook or a ZIP archive: save the sheet as CSV, or unpack it",
    ),
    (
        b"\xd0\xcf\x11\xe0",
        "it is a workbook: save the sheet as CSV",
    ),
    (b"PAR1", "it is a Parquet file: export it as CSV"),
];

/// The content of a file of leases.
#[derive(Debug)]
pub enum LeaseFile {
    /// Bytes that are not text, and so should be a stored batch.
    Binary(Vec<u8>),
    /// The output of `leasehold decode`.
    Json(LeaseBatch),
    /// The leases of another system.
    Listing(Box<Listing>),
}

/// Why a file has no leases that can be read.
#[derive(Debug, Error)]
pub enum LeaseFileError {
    /// The file has no text.
    #[error(
        "no leases, because it is empty: export it again, or write [] for a batch without leases"
    )]
    Empty,
    /// The file is an archive or a workbook. The text says what to do.
    #[error("{0}")]
    Foreign(&'static str),
    /// The file has JSON objects with these fields, which are no leases.
    #[error(
        "this is JSON with the fields {0}, and not the output of `leasehold decode`. Let your tool \
         print a table instead, or convert it to a CSV of table,partition,holder"
    )]
    ForeignJson(String),
    /// The file is empty, a stored batch or JSON, where only a listing will do.
    #[error(
        "it is empty, or is no listing or CSV. If you have no listing of that time, give the \
         previous file twice"
    )]
    NoListing,
    /// The JSON is invalid.
    #[error(transparent)]
    Json(#[from] JsonLinesError),
    /// The listing is invalid.
    #[error(transparent)]
    Listing(#[from] ListingError),
    /// The file can't be read, or is too large.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl LeaseFile {
    /// What to say if the bytes of a [`Binary`](Self::Binary) file turn out not to be a batch.
    pub const OTHER_FORMS: &str =
        "If this is no stored batch, save the leases as a CSV or a table in UTF-8";

    /// Reads a file of any form. The `options` apply only to a listing. A binary file may have at
    /// most `max_binary_bytes`, and a text [`MAX_FILE_BYTES`].
    pub fn read(
        input: &mut dyn Read,
        options: &ReadOptions,
        max_binary_bytes: u64,
    ) -> Result<Self, LeaseFileError> {
        let start = read_all(input.take(START_BYTES))?;
        for (magic, advice) in FOREIGN_FILES {
            if start.starts_with(magic) {
                return Err(LeaseFileError::Foreign(advice));
            }
        }
        let text = read_all(to_utf8(start.as_slice()))?;
        let whole = start.as_slice().chain(input);
        // A stored batch has a version or a length in its first bytes, and so a control character.
        let is_binary = |byte: &u8| byte.is_ascii_control() && !byte.is_ascii_whitespace();
        if text.iter().take(16).any(is_binary) {
            return Ok(Self::Binary(read_limited(whole, max_binary_bytes)?));
        }
        let whole = to_utf8(Limited::new(whole, MAX_FILE_BYTES));
        if is_json(&text) {
            let text = read_all(whole)?;
            return json_lines::parse(&text).map(Self::Json).map_err(|error| {
                foreign_fields(&text).map_or(error.into(), LeaseFileError::ForeignJson)
            });
        }
        if start.len() < START_BYTES as usize && text.trim_ascii().is_empty() {
            return Err(LeaseFileError::Empty);
        }
        let mut lines = BufReader::with_capacity(BUFFER_BYTES, whole);
        Ok(Self::Listing(Listing::read(&mut lines, options)?.into()))
    }

    /// Reads a file that must be a listing.
    pub fn read_listing(
        input: &mut dyn Read,
        options: &ReadOptions,
    ) -> Result<Box<Listing>, LeaseFileError> {
        match Self::read(input, options, MAX_FILE_BYTES) {
            Ok(Self::Listing(listing)) => Ok(listing),
            Ok(_) | Err(LeaseFileError::Empty) => Err(LeaseFileError::NoListing),
            Err(error) => Err(error),
        }
    }
}

/// A listing can start with a bracket too, for example in the prompt of a shell.
fn is_json(start: &[u8]) -> bool {
    let mut tokens = start.iter().filter(|byte| !byte.is_ascii_whitespace());
    matches!(
        (tokens.next(), tokens.next()),
        (Some(b'{'), _) | (Some(b'['), None | Some(b'{' | b'[' | b']' | b'"'))
    )
}

/// The fields of the first object of a JSON text, if it has none that only a lease would have.
fn foreign_fields(text: &[u8]) -> Option<String> {
    const MAX_LISTED: usize = 20;
    const MAX_OBJECT_BYTES: usize = 64 << 20;
    let object = text.get(text.iter().position(|byte| *byte == b'{')?..)?;
    let object = object.get(..MAX_OBJECT_BYTES).unwrap_or(object);
    let fields: BTreeMap<String, IgnoredAny> =
        Deserializer::from_slice(object).into_iter().next()?.ok()?;
    if fields.len() < 2 || fields.contains_key("group") || fields.contains_key("holder_id") {
        return None;
    }
    let listed = fields.keys().take(MAX_LISTED);
    let names: Vec<_> = listed.map(|name| shorten(name)).collect();
    Some(names.join(", "))
}

fn read_all(mut input: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    input.read_to_end(&mut bytes)?;
    Ok(bytes)
}
