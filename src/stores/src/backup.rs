//! Backups: all keys of a store at one revision, each with its revisions, as a stream of bytes.
//! docs/FORMATS.md describes the format.
//!
//! [`export`] copies a store into a backup. [`BackupWriter`] and [`BackupReader`] encode and
//! decode; they hold at most one block and one value in memory.
//!
//! Each checksum covers all preceding bytes of the file, so it detects a block that is missing,
//! moved or from another backup. Only the earlier checksums are left out: the CRC of some data
//! followed by its own CRC is a constant, which would hide that data from all later checksums.

use std::io::{self, ErrorKind, Read, Write};

use leasehold_format::codec::reader;
use leasehold_metastorage::mvcc::Limits;
use leasehold_metastorage::store::{Bytes, Entry, Metastorage, Range, Revision, StoreError};
use thiserror::Error;

/// First bytes of a backup. A transfer in text mode would change them.
const MAGIC: [u8; 8] = *b"\x89LHB\r\n\x1a\n";

const VERSION: u32 = 1;

/// Maximum size of a block before compression, in bytes.
const MAX_BLOCK_BYTES: usize = 256 << 10;

/// Maximum size of a compressed block, in bytes: Zstandard adds little to incompressible data.
const MAX_COMPRESSED_BLOCK_BYTES: usize = MAX_BLOCK_BYTES + (MAX_BLOCK_BYTES >> 7);

/// Number of keys that [`export`] reads at a time.
const PAGE_KEYS: usize = 1024;

/// Whether `bytes` begin like a backup.
pub fn is_backup(bytes: &[u8]) -> bool {
    bytes.starts_with(&MAGIC)
}

/// Revision and size of a backup.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct BackupSummary {
    /// The revision at which the keys were read.
    pub revision: Revision,
    /// Number of keys.
    pub keys: u64,
    /// Total size of keys and values in bytes.
    pub bytes: u64,
}

impl BackupSummary {
    /// Counts an entry.
    pub fn add(&mut self, entry: &Entry) {
        self.keys += 1;
        self.bytes += (entry.key.len() + entry.value.len()) as u64;
    }
}

/// What to do if a store is so damaged that no backup can be made of it.
pub const RESTORE_ADVICE: &str = "The damage may include current values, so no backup can be made.\n\
    Use `leasehold restore` with an earlier backup.";

/// Replaces the advice in an error about damage with [`RESTORE_ADVICE`]. The usual advice is to
/// repair the store by making a backup, which is useless if the error comes from making a backup or
/// from opening the store.
pub(crate) fn with_restore_advice(error: StoreError) -> StoreError {
    match error {
        StoreError::Damaged(reason) if reason.advice().is_some() => {
            StoreError::Damaged(reason.with_advice(RESTORE_ADVICE))
        }
        error => error,
    }
}

/// Why a backup can't be written.
#[derive(Debug, Error)]
pub enum WriteError {
    /// The store can't be read, or an entry exceeds the limits of a backup.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Writing to the output has failed, for example because the disk is full.
    #[error("can't write the backup: {0}")]
    Output(#[from] io::Error),
}

/// Why a backup can't be read.
#[derive(Debug, Error)]
pub enum BackupReadError {
    /// The input does not begin with the magic bytes of a backup.
    #[error("this is not a backup of leasehold")]
    NotABackup,
    /// The backup has a later version of the format.
    #[error(
        "the backup has format version {0}, not {VERSION}: it needs a newer release of leasehold"
    )]
    UnsupportedVersion(u32),
    /// The input ends too early.
    #[error("the backup is truncated: it ends at byte {offset}")]
    Truncated {
        /// Length of the input.
        offset: u64,
    },
    /// The content is invalid.
    #[error("the backup is damaged at byte {offset}: {what}")]
    Damaged {
        /// Start of the damaged block.
        offset: u64,
        /// What is wrong.
        what: String,
    },
    /// Reading from the input has failed with an I/O error.
    #[error("can't read the backup at byte {offset}: {source}")]
    Input {
        /// Number of bytes read before the error.
        offset: u64,
        /// The error that the input has returned.
        source: io::Error,
    },
}

/// Writes all keys of a store at its latest revision. Others may write to the store in the
/// meantime, but the caller must prevent compactions. `on_entry` is called before each entry is
/// written. May block.
///
/// # Errors
/// If the store or the output fails, or if the revision was compacted.
pub fn export<W: Write>(
    store: &dyn Metastorage,
    output: W,
    mut on_entry: impl FnMut(Revision, &Entry),
) -> Result<(BackupSummary, W), WriteError> {
    let revision = store.revision()?;
    store.sync()?;
    let mut writer = BackupWriter::new(output, revision)?;
    let mut range = Range {
        at: Some(revision),
        limit: Some(PAGE_KEYS),
        ..Range::default()
    };
    loop {
        let page = store.range(&range).map_err(with_restore_advice)?;
        let Some(last) = page.last() else {
            return writer.finish();
        };
        range.start = [&*last.key, &[0]].concat();
        for entry in &page {
            on_entry(revision, entry);
            writer.add(entry)?;
        }
    }
}

/// Writes a backup to `W`. Each call of `W::write_all` receives a whole block.
pub struct BackupWriter<W> {
    output: W,
    /// The running CRC-32 of all bytes written so far, except for the checksums themselves.
    checksum: crc32fast::Hasher,
    /// Uncompressed data of the current block.
    block: Vec<u8>,
    summary: BackupSummary,
}

impl<W: Write> BackupWriter<W> {
    /// Starts a backup of a store at `revision`, and writes its header.
    ///
    /// # Errors
    /// If writing to the output fails.
    pub fn new(output: W, revision: Revision) -> Result<Self, WriteError> {
        let mut writer = Self {
            output,
            checksum: crc32fast::Hasher::new(),
            block: Vec::with_capacity(MAX_BLOCK_BYTES),
            summary: BackupSummary {
                revision,
                ..BackupSummary::default()
            },
        };
        let mut header = MAGIC.to_vec();
        header.extend(VERSION.to_le_bytes());
        header.extend(revision.to_le_bytes());
        writer.write_with_checksum(header)?;
        Ok(writer)
    }

    /// Adds an entry. Keys must ascend, and the revisions of the entry must not exceed the revision
    /// of the backup.
    ///
    /// # Errors
    /// If the key or value exceeds the default [`Limits`], or writing to the output fails.
    pub fn add(&mut self, entry: &Entry) -> Result<(), WriteError> {
        Limits::default().check_entry(entry)?;
        let mut head = Vec::with_capacity(entry.key.len() + 5 * reader::MAX_LEN);
        // The varint encoder takes an i64. No bit is lost in the cast, so the reader can cast it
        // back.
        let put = |head: &mut Vec<u8>, number: u64| reader::put(head, number as i64);
        put(&mut head, entry.key.len() as u64);
        head.extend_from_slice(&entry.key);
        let age = self.summary.revision.wrapping_sub(entry.mod_revision);
        put(&mut head, age);
        let lifetime = entry.mod_revision.wrapping_sub(entry.create_revision);
        put(&mut head, lifetime);
        put(&mut head, entry.version);
        put(&mut head, entry.value.len() as u64);
        self.append(&head)?;
        self.append(&entry.value)?;
        self.summary.add(entry);
        Ok(())
    }

    /// Writes the last block and the trailer. A reader rejects a backup that has no trailer.
    ///
    /// # Errors
    /// If writing to the output fails.
    pub fn finish(mut self) -> Result<(BackupSummary, W), WriteError> {
        self.flush_block()?;
        let mut trailer = 0_u32.to_le_bytes().to_vec();
        trailer.extend(self.summary.keys.to_le_bytes());
        trailer.extend(self.summary.bytes.to_le_bytes());
        self.write_with_checksum(trailer)?;
        self.output.flush()?;
        Ok((self.summary, self.output))
    }

    fn append(&mut self, mut bytes: &[u8]) -> Result<(), WriteError> {
        while !bytes.is_empty() {
            let free = MAX_BLOCK_BYTES.saturating_sub(self.block.len());
            let (fitting, rest) = bytes.split_at(bytes.len().min(free));
            self.block.extend_from_slice(fitting);
            bytes = rest;
            if self.block.len() >= MAX_BLOCK_BYTES {
                self.flush_block()?;
            }
        }
        Ok(())
    }

    fn flush_block(&mut self) -> Result<(), WriteError> {
        if self.block.is_empty() {
            return Ok(());
        }
        let compressed = zstd::bulk::compress(&self.block, zstd::DEFAULT_COMPRESSION_LEVEL)?;
        debug_assert!(compressed.len() <= MAX_COMPRESSED_BLOCK_BYTES);
        let mut block = Vec::with_capacity(compressed.len() + 12);
        block.extend((compressed.len() as u32).to_le_bytes());
        block.extend((self.block.len() as u32).to_le_bytes());
        block.extend(compressed);
        self.block.clear();
        self.write_with_checksum(block)
    }

    fn write_with_checksum(&mut self, mut bytes: Vec<u8>) -> Result<(), WriteError> {
        self.checksum.update(&bytes);
        bytes.extend(self.checksum.clone().finalize().to_le_bytes());
        Ok(self.output.write_all(&bytes)?)
    }
}

/// Reads a backup and validates it completely. The input is not trusted.
pub struct BackupReader<'a> {
    input: Box<dyn Read + 'a>,
    /// Number of bytes read.
    offset: u64,
    /// The running CRC-32 of all bytes read so far, except for the checksums themselves.
    checksum: crc32fast::Hasher,
    /// The offset in the input at which the current block starts, for error messages.
    block_offset: u64,
    /// Decompressed data, of which `consumed` bytes are already decoded.
    decompressed: Vec<u8>,
    consumed: usize,
    last_key: Option<Bytes>,
    summary: BackupSummary,
    /// The totals that the backup claims to contain. `None` until the trailer has been read.
    trailer: Option<BackupSummary>,
}

impl<'a> BackupReader<'a> {
    /// Reads the header.
    ///
    /// # Errors
    /// If the input is not a backup that this program can read.
    pub fn new(input: impl Read + 'a) -> Result<Self, BackupReadError> {
        let mut reader = Self {
            input: Box::new(input),
            offset: 0,
            checksum: crc32fast::Hasher::new(),
            block_offset: 0,
            decompressed: Vec::new(),
            consumed: 0,
            last_key: None,
            summary: BackupSummary::default(),
            trailer: None,
        };
        // Byte by byte, so that a short file of another kind is not reported as truncated.
        for expected in MAGIC {
            match reader.read_array::<1>() {
                Ok([byte]) if byte == expected => {}
                Ok(_) | Err(BackupReadError::Truncated { offset: 0 }) => {
                    return Err(BackupReadError::NotABackup);
                }
                Err(error) => return Err(error),
            }
        }
        // The version is checked before the checksum, because another version of the format may
        // have no checksum at this place.
        let version = u32::from_le_bytes(reader.read_array()?);
        if version != VERSION {
            return Err(BackupReadError::UnsupportedVersion(version));
        }
        reader.summary.revision = u64::from_le_bytes(reader.read_array()?);
        reader.verify_checksum()?;
        Ok(reader)
    }

    /// The revision at which the keys were read.
    pub fn revision(&self) -> Revision {
        self.summary.revision
    }

    /// The totals of the entries read so far.
    pub fn summary(&self) -> BackupSummary {
        self.summary
    }

    /// Returns the next entry, or `None` at the end of a complete backup.
    ///
    /// # Errors
    /// If the backup is truncated or damaged. Earlier entries are valid, but may not be all.
    #[allow(clippy::should_implement_trait, reason = "an error is final")]
    pub fn next(&mut self) -> Result<Option<Entry>, BackupReadError> {
        if self.fill_buffer(1)? == 0 {
            return self.check_totals().map(|()| None);
        }
        let limits = Limits::default();
        let key = self.read_bytes("key", limits.max_key_bytes)?;
        let mod_revision = self.read_revision_before(self.summary.revision)?;
        let create_revision = self.read_revision_before(mod_revision)?;
        let entry = Entry {
            key,
            mod_revision,
            create_revision,
            version: self.read_varint()?,
            value: self.read_bytes("value", limits.max_value_bytes)?,
        };
        self.check_entry(&entry)?;
        self.last_key = Some(entry.key.clone());
        self.summary.add(&entry);
        Ok(Some(entry))
    }

    /// Checks that a real store could have produced this entry: its key follows the previous key,
    /// and its revisions and version number fit together.
    fn check_entry(&self, entry: &Entry) -> Result<(), BackupReadError> {
        let key = entry.key.escape_ascii();
        if self.last_key.as_ref() >= Some(&entry.key) {
            return Err(self.damaged(format!("key `{key}` is not in ascending order")));
        }
        let created = entry.create_revision;
        let modified = entry.mod_revision;
        if created == 0 {
            return Err(self.damaged(format!("key `{key}` was created at revision 0")));
        }
        // The version counts the puts. Each revision from `created` to `modified` made at most one,
        // and these two revisions certainly made one.
        let max = modified - created + 1;
        if !(max.min(2)..=max).contains(&entry.version) {
            return Err(self.damaged(format!(
                "key `{key}` has version {}, which is impossible between revisions {created} and \
                 {modified}",
                entry.version
            )));
        }
        Ok(())
    }

    fn damaged(&self, what: impl Into<String>) -> BackupReadError {
        BackupReadError::Damaged {
            offset: self.block_offset,
            what: what.into(),
        }
    }

    fn read_revision_before(&mut self, revision: Revision) -> Result<Revision, BackupReadError> {
        let difference = self.read_varint()?;
        let earlier = revision.checked_sub(difference);
        earlier.ok_or_else(|| self.damaged("a revision is below 0"))
    }

    fn read_varint(&mut self) -> Result<u64, BackupReadError> {
        self.fill_buffer(reader::MAX_LEN)?;
        let rest = self.decompressed.get(self.consumed..).unwrap_or_default();
        let (number, length) = reader::read(rest).map_err(|_| self.damaged("invalid varint"))?;
        self.consumed += length;
        Ok(number as u64)
    }

    fn read_bytes(&mut self, what: &str, limit: usize) -> Result<Bytes, BackupReadError> {
        let length = self.read_varint()?;
        let fitting = usize::try_from(length)
            .ok()
            .filter(|length| *length <= limit);
        let length = fitting.ok_or_else(|| {
            self.damaged(format!(
                "a {what} of {length} bytes exceeds the limit of {limit}"
            ))
        })?;
        self.fill_buffer(length)?;
        let end = self.consumed + length;
        let bytes = self.decompressed.get(self.consumed..end).map(Bytes::from);
        let bytes = bytes.ok_or_else(|| self.damaged(format!("the data ends within a {what}")))?;
        self.consumed = end;
        Ok(bytes)
    }

    /// Decompresses blocks until `wanted` bytes are available or the data ends. Returns the number
    /// of available bytes. It allocates memory only for data that exists, whatever `wanted` is.
    fn fill_buffer(&mut self, wanted: usize) -> Result<usize, BackupReadError> {
        while self.decompressed.len() - self.consumed < wanted && self.trailer.is_none() {
            self.decompressed.drain(..self.consumed);
            self.consumed = 0;
            self.read_block()?;
        }
        Ok(self.decompressed.len() - self.consumed)
    }

    /// Reads a block or the trailer.
    fn read_block(&mut self) -> Result<(), BackupReadError> {
        self.block_offset = self.offset;
        let length = u32::from_le_bytes(self.read_array()?) as usize;
        if length == 0 {
            return self.read_trailer();
        }
        let size = u32::from_le_bytes(self.read_array()?) as usize;
        if length > MAX_COMPRESSED_BLOCK_BYTES || size > MAX_BLOCK_BYTES || size == 0 {
            return Err(self.damaged(format!(
                "a block has {length} bytes compressed and {size} decompressed, the limits are \
                 {MAX_COMPRESSED_BLOCK_BYTES} and {MAX_BLOCK_BYTES}"
            )));
        }
        let mut compressed = vec![0; length];
        self.read_exact(&mut compressed)?;
        self.verify_checksum()?;
        match zstd::bulk::decompress(&compressed, size) {
            Ok(block) if block.len() == size => self.decompressed.extend(block),
            _ => return Err(self.damaged("a block can't be decompressed")),
        }
        Ok(())
    }

    fn read_trailer(&mut self) -> Result<(), BackupReadError> {
        let keys = u64::from_le_bytes(self.read_array()?);
        let bytes = u64::from_le_bytes(self.read_array()?);
        self.verify_checksum()?;
        self.trailer = Some(BackupSummary {
            keys,
            bytes,
            ..self.summary
        });
        let offset = self.offset;
        match self.read_array::<1>() {
            Err(BackupReadError::Truncated { .. }) => Ok(()),
            Err(error) => Err(error),
            Ok(_) => Err(BackupReadError::Damaged {
                offset,
                what: "unexpected data after the end".to_owned(),
            }),
        }
    }

    fn check_totals(&self) -> Result<(), BackupReadError> {
        let BackupSummary { keys, bytes, .. } = self.trailer.unwrap_or_default();
        if (keys, bytes) == (self.summary.keys, self.summary.bytes) {
            return Ok(());
        }
        Err(self.damaged(format!(
            "expected {keys} keys with {bytes} bytes, found {} with {}",
            self.summary.keys, self.summary.bytes
        )))
    }

    /// Reads a checksum and compares it with that of all preceding data.
    fn verify_checksum(&mut self) -> Result<(), BackupReadError> {
        let checksum = self.checksum.clone();
        let stored = u32::from_le_bytes(self.read_array()?);
        if checksum.clone().finalize() != stored {
            return Err(self.damaged("the checksum does not match"));
        }
        self.checksum = checksum;
        Ok(())
    }

    fn read_array<const N: usize>(&mut self) -> Result<[u8; N], BackupReadError> {
        let mut bytes = [0; N];
        self.read_exact(&mut bytes)?;
        Ok(bytes)
    }

    /// Unlike [`Read::read_exact`], reports the exact offset at which the input ends or fails.
    fn read_exact(&mut self, mut bytes: &mut [u8]) -> Result<(), BackupReadError> {
        while !bytes.is_empty() {
            let offset = self.offset;
            match self.input.read(bytes) {
                Ok(0) => return Err(BackupReadError::Truncated { offset }),
                Ok(count) => {
                    let (read, rest) = bytes.split_at_mut(count);
                    self.checksum.update(read);
                    self.offset += count as u64;
                    bytes = rest;
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(source) => return Err(BackupReadError::Input { offset, source }),
            }
        }
        Ok(())
    }
}
