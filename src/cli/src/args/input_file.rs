//! Input files of commands: a file or standard input, and the payload in it.
//!
//! The *payload* is an encoded batch without the header that leasehold puts before it in the store.
//! Inputs that are read into memory have a size limit, because they can be endless pipes or
//! devices.

use std::fs::File;
use std::io::{self, BufRead, IsTerminal, Read};
use std::path::{Path, PathBuf};

use leasehold_format::codec::breakdown::{SizeBreakdown, analyze_decoded};
use leasehold_format::codec::{self, DecodeError, Decoded, Format, record};
use leasehold_input::lease_file::MAX_FILE_BYTES;
use leasehold_stores::backup::is_backup;
use leasehold_text::encoding::{self, read_limited, too_large};

use crate::args::shell::flag;
use crate::output::{CommandError, Context, warn};

/// Largest file with a report or a password.
pub(crate) const MAX_SETTINGS_BYTES: u64 = 1 << 20;

/// The largest scenario or `--config` file. It is enough for more than 100,000 operations.
pub(crate) const MAX_SCENARIO_BYTES: u64 = 16 << 20;

/// The longest line of a streamed response, or of an answer on the terminal.
const MAX_LINE_BYTES: u64 = 16 << 20;

/// Reads a text file of at most `max_bytes`.
pub(crate) fn read_text(path: &Path, max_bytes: u64) -> io::Result<String> {
    encoding::read_text(File::open(path)?, max_bytes)
}

/// Appends the rest of the current line to `line`, with its line break. Returns the number of
/// bytes, which is 0 at the end of the input. Fails above [`MAX_LINE_BYTES`].
pub(crate) fn read_line(input: &mut impl BufRead, line: &mut Vec<u8>) -> io::Result<usize> {
    let length = input.take(MAX_LINE_BYTES + 1).read_until(b'\n', line)?;
    if length as u64 > MAX_LINE_BYTES {
        let why = format!("a line has {}", too_large(MAX_LINE_BYTES));
        return Err(io::Error::other(why));
    }
    Ok(length)
}

/// A file, or standard input if the path is `-`.
#[derive(Debug, Clone)]
pub(crate) struct Input {
    path: PathBuf,
}

impl Input {
    pub(crate) fn new(path: PathBuf) -> Self {
        Self { path }
    }

    /// The name of the input in messages: its path, or "standard input".
    pub(crate) fn name(&self) -> String {
        if self.is_stdin() {
            "standard input".to_owned()
        } else {
            self.path.display().to_string()
        }
    }

    fn is_stdin(&self) -> bool {
        self.path == Path::new("-")
    }

    pub(crate) fn open(&self) -> Result<Box<dyn Read + Send>, CommandError> {
        if !self.is_stdin() {
            return Ok(Box::new(File::open(&self.path).context(self.name())?));
        }
        let stdin = io::stdin();
        if stdin.is_terminal() {
            let message = "no input: name a file, or pipe one into standard input";
            return Err(CommandError::Usage(message.to_owned()));
        }
        Ok(Box::new(stdin))
    }

    /// Opens an input that may have at most [`MAX_FILE_BYTES`]. A larger file is refused without
    /// reading it, but the reader must still count the bytes, because a pipe has no known size.
    pub(crate) fn open_limited(&self) -> Result<Box<dyn Read + Send>, CommandError> {
        let size = self.path.metadata().map_or(0, |file| file.len());
        if !self.is_stdin() && size > MAX_FILE_BYTES {
            return Err(too_large(MAX_FILE_BYTES)).context(self.name());
        }
        self.open()
    }

    /// Reads the whole input. Fails above 1 GiB.
    pub(crate) fn read(&self) -> Result<Vec<u8>, CommandError> {
        read_limited(self.open_limited()?, MAX_FILE_BYTES).context(self.name())
    }

    /// Reads the whole input as text. Fails above 1 GiB.
    pub(crate) fn read_text(&self) -> Result<String, CommandError> {
        encoding::read_text(self.open_limited()?, MAX_FILE_BYTES).context(self.name())
    }
}

/// Fails if a command that has the flag `--data` gets a directory instead of a file.
pub(crate) fn refuse_directory(path: &Path) -> Result<(), CommandError> {
    if path != Path::new("-") && path.is_dir() {
        return Err(CommandError::Usage(suggest_data_flag(path)));
    }
    Ok(())
}

/// The advice for a directory that is given without `--data`.
pub(crate) fn suggest_data_flag(directory: &Path) -> String {
    let flag = flag("data", &directory.to_string_lossy());
    let (name, flag) = (directory.display(), flag.trim_start());
    format!("{name} is a directory: write `{flag}`")
}

/// Fails if `bytes` are a delta or a backup instead of a batch. The error names the command that
/// can read such a file.
pub(crate) fn refuse_delta_or_backup(name: &str, bytes: &[u8]) -> Result<(), CommandError> {
    if codec::is_delta(bytes) {
        let why = "this is a delta, which has only changes: `leasehold inspect` shows it, \
                   `leasehold decode --data DIR` prints the leases after it";
        return Err(CommandError::with_context(name, why));
    }
    if is_backup(bytes) {
        let why = "this is a backup of a whole store: use `leasehold restore` on it";
        return Err(CommandError::with_context(name, why));
    }
    Ok(())
}

/// Fails if the bytes of the input `name` leave a doubt about its leases. With `is_lenient`, it
/// only warns.
pub(crate) fn check_doubt(
    name: &str,
    doubt: Option<&DecodeError>,
    is_lenient: bool,
) -> Result<(), CommandError> {
    match doubt {
        None => {}
        Some(doubt) if is_lenient => warn(format_args!("{name}: {doubt}")),
        Some(doubt) => {
            let why = format!("{doubt}. To accept leases that can be wrong, add --lenient");
            return Err(CommandError::with_context(name, why));
        }
    }
    Ok(())
}

/// Warns if the leases that a command shows come from an imported batch that leaves a doubt.
pub(crate) fn warn_of_doubt(doubt: Option<&str>) {
    if let Some(doubt) = doubt {
        warn(format_args!("the imported leases can be wrong: {doubt}"));
    }
}

/// An encoded lease batch, with or without the header of a stored record.
pub(crate) struct Payload {
    name: String,
    bytes: Vec<u8>,
    format: Option<Format>,
    /// The length in bytes of the header that leasehold stores before a batch, or 0 if the input
    /// has no header.
    pub(crate) header_size: usize,
}

impl Payload {
    /// `name` is used in messages. Without `format`, the format is detected.
    pub(crate) fn new(
        name: String,
        bytes: Vec<u8>,
        format: Option<Format>,
    ) -> Result<Self, CommandError> {
        if bytes.is_empty() {
            return Err("it is empty: expected a batch").context(name);
        }
        refuse_delta_or_backup(&name, &bytes)?;
        let (format, header_size) = if record::is_record(&bytes) {
            let stored = record::decode_record(&bytes).context(&name)?.format;
            (format.or(Some(stored)), record::header_size(stored))
        } else {
            (format, 0)
        };
        Ok(Self {
            name,
            bytes,
            format,
            header_size,
        })
    }

    /// The size of the input in bytes, including the header.
    pub(crate) fn size(&self) -> usize {
        self.bytes.len()
    }

    /// The bytes after the header.
    pub(crate) fn payload(&self) -> &[u8] {
        self.bytes.get(self.header_size..).unwrap_or_default()
    }

    /// Decodes the leases. If the bytes leave open which leases were written, that is a warning
    /// with `is_lenient`, and otherwise an error.
    pub(crate) fn decode(&self, is_lenient: bool) -> Result<Decoded, CommandError> {
        let decoded = self.decode_lenient()?;
        check_doubt(&self.name, decoded.doubt.as_ref(), is_lenient)?;
        Ok(decoded)
    }

    /// Decodes the leases, and leaves it to the caller to call [`check_doubt`].
    pub(crate) fn decode_lenient(&self) -> Result<Decoded, CommandError> {
        codec::decode_lenient(self.format, self.payload()).context(&self.name)
    }

    /// Decodes the leases like [`decode`](Self::decode), and counts the bytes of each part.
    pub(crate) fn size_breakdown(&self, is_lenient: bool) -> Result<SizeBreakdown, CommandError> {
        analyze_decoded(self.decode(is_lenient)?, self.payload()).context(&self.name)
    }
}
