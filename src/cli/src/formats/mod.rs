//! `leasehold decode` and `leasehold encode`.

pub(crate) mod compare;
mod csv_leases;
pub(crate) mod inspect;

use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};

use clap::Args;
use leasehold_format::bom::strip_bom;
use leasehold_format::codec::{self, Format, record};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::group_map::GroupMap;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupId, NodeId};
use leasehold_format::model::lease::Lease;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use crate::args::{name_parser, parse_revision};
use crate::input::{Input, Payload};
use crate::output::{CommandError, Context, print_with, write_file, write_json};
use crate::query::records::print_leases;

/// Print the leases of a stored batch, one JSON object per line
///
/// Reads a payload in any format, with or without a stored record around it. With --data it reads
/// the leases of a data directory, or of the instance that runs on it.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  leasehold decode batch.bin | jq .holder_name | sort | uniq -c
  leasehold decode --data mine | leasehold encode --format columnar -o batch.bin")]
pub(crate) struct Decode {
    /// File with the stored batch. `-` is standard input
    #[arg(default_value = "-")]
    file: PathBuf,
    /// Format of the batch [default: detected]
    #[arg(long, value_parser = name_parser(Format::NAMED, Format::name))]
    format: Option<Format>,
    /// Fail, instead of warning, if a lease can be decoded in more than one way
    #[arg(long, conflicts_with = "data")]
    strict: bool,
    /// Read this data directory instead of a file: its last snapshot with all later deltas
    #[arg(long, value_name = "DIR", conflicts_with_all = ["file", "format"])]
    data: Option<PathBuf>,
    /// Revision of the data directory to read [default: the newest]
    #[arg(long, value_name = "R", value_parser = parse_revision, conflicts_with_all = ["file", "format"])]
    revision: Option<u64>,
}

impl Decode {
    pub(crate) fn run(self) -> Result<(), CommandError> {
        let batch = match (&self.data, self.revision) {
            (Some(data), revision) => return print_leases(data, revision),
            (None, Some(_)) => {
                let message = "--revision requires a data directory: set it with --data";
                return Err(CommandError::Usage(message.to_owned()));
            }
            (None, None) => {
                let payload = Payload::read(&Input::new(self.file), self.format)?;
                payload.decode(self.strict)?.batch
            }
        };
        print_with(|out| batch.leases().try_for_each(|lease| write_json(out, &lease)))
    }
}

/// Write a batch from leases, one JSON object per line
///
/// Reads the output of `leasehold decode`. The dictionary of nodes follows the order of the lines.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  \
    leasehold decode old.bin | leasehold encode --format compact -o new.bin")]
pub(crate) struct Encode {
    /// File with the leases, one JSON object per line. `-` is standard input
    #[arg(default_value = "-")]
    file: PathBuf,
    /// Format of the new batch. compact is the oldest of its variants that can store the leases
    #[arg(long, value_parser = name_parser(Format::NAMED, Format::name))]
    format: Format,
    /// Output file. `-` is standard output
    #[arg(short, long, default_value = "-")]
    output: PathBuf,
    /// Replace an existing file
    #[arg(long)]
    force: bool,
    /// Write a stored record: the payload after a header with format, length and checksum
    #[arg(long)]
    record: bool,
}

impl Encode {
    pub(crate) fn run(self) -> Result<(), CommandError> {
        let to_stdout = self.output == Path::new("-");
        if to_stdout && io::stdout().is_terminal() {
            let message = "can't write binary data to a terminal: use -o FILE or a pipe";
            return Err(CommandError::Usage(message.to_owned()));
        }
        let input = Input::new(self.file);
        let batch = parse_json_lines(&input, strip_bom(&input.read()?))?;
        let format = self.format.variant_for(&batch);
        let mut bytes = codec::encode(format, &batch).context(input.name())?;
        if self.record {
            bytes = record::encode_record(format, &bytes).context(input.name())?;
        }
        if to_stdout {
            print_with(|out| out.write_all(&bytes))
        } else {
            write_file(&self.output, &bytes, self.force)
        }
    }
}

/// Reads a stored batch, JSON lines or a CSV.
fn read_batch(input: &Input) -> Result<LeaseBatch, CommandError> {
    let bytes = input.read()?;
    // Each stored form has a version or a length in its first bytes.
    let is_binary = |byte: &u8| byte.is_ascii_control() && !byte.is_ascii_whitespace();
    if bytes.iter().take(64).any(is_binary) {
        return Ok(Payload::new(input.name(), bytes, None)?
            .decode(false)?
            .batch);
    }
    let text = strip_bom(&bytes);
    match text.trim_ascii_start().first() {
        Some(b'{' | b'[') => parse_json_lines(input, text),
        _ => csv_leases::parse(text).context(input.name()),
    }
}

/// Reads leases as `decode` prints them. An error names the line and the field.
fn parse_json_lines(input: &Input, bytes: &[u8]) -> Result<LeaseBatch, CommandError> {
    let at = |line: usize, why: String| {
        CommandError::Failed(format!("{}: line {}, {why}", input.name(), line + 1))
    };
    let mut leases = Vec::new();
    let mut lines = GroupMap::new();
    for (line, text) in bytes.split(|byte| *byte == b'\n').enumerate() {
        if text.iter().all(u8::is_ascii_whitespace) {
            continue;
        }
        // The deserializer would also accept an array of values.
        if text.trim_ascii_start().first() != Some(&b'{') {
            let why = if strip_bom(text) == text {
                "not a JSON object"
            } else {
                "a byte order mark within the file: remove it"
            };
            return Err(at(line, why.to_owned()));
        }
        let lease = serde_json::from_slice::<Lease>(text);
        let lease = lease.map_err(|error| at(line, diagnose(text, &error)))?;
        if let Some(first) = lines.insert(lease.group, line + 1) {
            let group = lease.group;
            let why = format!("group: {group} has a lease on line {first} already");
            return Err(at(line, why));
        }
        leases.push(lease);
    }
    LeaseBatch::from_leases(&leases).context(input.name())
}

/// Why a line is not a lease. Adds the name of the field to serde's message about a wrong value.
fn diagnose(text: &[u8], error: &serde_json::Error) -> String {
    type Validator = fn(&Value) -> Option<String>;
    const FIELDS: [(&str, Validator); 8] = [
        ("group", field_error::<GroupId>),
        ("holder_name", field_error::<String>),
        ("holder_id", field_error::<NodeId>),
        ("start", field_error::<HybridTimestamp>),
        ("expiration", field_error::<HybridTimestamp>),
        ("accepted", field_error::<bool>),
        ("prolongable", field_error::<bool>),
        ("proposed_candidate", field_error::<Option<String>>),
    ];
    let fields = serde_json::from_slice::<Map<String, Value>>(text).unwrap_or_default();
    for (name, validate) in FIELDS {
        if let Some(why) = fields.get(name).and_then(validate) {
            return format!("{name}: {why}");
        }
    }
    let message = error.to_string();
    let message = message.split(" at line ").next().unwrap_or_default();
    if error.is_data() {
        message.to_owned()
    } else {
        format!("column {}: {message}", error.column())
    }
}

fn field_error<T: DeserializeOwned>(value: &Value) -> Option<String> {
    let error = serde_json::from_value::<T>(value.clone()).err()?;
    Some(error.to_string())
}
