//! `leasehold decode`: prints the leases of an encoded batch, one JSON object per lease.

use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};

use clap::Args;
use leasehold_format::codec::Format;
use leasehold_input::json_lines;
use leasehold_metadata::records;
use leasehold_metastorage::store::Revision;

use crate::args::input_file::{Input, Payload, read_line, refuse_directory, warn_of_doubt};
use crate::args::source::{Source, open_data, read_error};
use crate::args::stored_record::{batch_path, no_batch_error};
use crate::args::{name_parser, parse_revision};
use crate::output::{CommandError, Context, print_with};

/// Print the leases of a stored batch, one JSON object per line
///
/// The command reads a batch in any format, with or without the header that leasehold stores before
/// it. With --data, it reads the leases of a data directory, on which an instance may be running.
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
    /// Also accept a batch of Ignite that lacks its distribution zones or has ambiguous holders.
    /// The leases can then be wrong
    #[arg(long, conflicts_with = "strict")]
    lenient: bool,
    /// Refuse such a batch even if it was imported into the directory of --data, which otherwise
    /// gives a warning
    #[arg(long)]
    strict: bool,
    /// Read the leases from this data directory instead of a file
    #[arg(long, value_name = "DIR", conflicts_with_all = ["file", "format"])]
    data: Option<PathBuf>,
    /// Revision of the data directory to read [default: the newest]
    #[arg(long, value_name = "R", value_parser = parse_revision, conflicts_with_all = ["file", "format"])]
    revision: Option<u64>,
}

impl Decode {
    pub(crate) fn run(self) -> Result<(), CommandError> {
        if let Some(data) = &self.data {
            return print_leases(data, self.revision, self.strict);
        }
        if self.revision.is_some() {
            let message = "--revision requires a data directory: set it with --data";
            return Err(CommandError::Usage(message.to_owned()));
        }
        refuse_directory(&self.file)?;
        let input = Input::new(self.file);
        let payload = Payload::new(input.name(), input.read()?, self.format)?;
        let batch = payload.decode(self.lenient)?.batch;
        print_with(|out| json_lines::write(out, &batch))
    }
}

/// Prints the leases of a data directory or of the instance that runs on it, at the newest or the
/// given revision: one JSON object per line. With `is_strict`, a doubt about them is an error.
fn print_leases(
    data: &Path,
    revision: Option<Revision>,
    is_strict: bool,
) -> Result<(), CommandError> {
    let check_doubt = |doubt: Option<String>| match doubt {
        Some(doubt) if is_strict => Err(CommandError::with_context(data.display(), doubt)),
        doubt => {
            warn_of_doubt(doubt.as_deref());
            Ok(())
        }
    };
    let client = match open_data(data)? {
        Source::Instance(client) => client,
        Source::Store(store) => {
            let state = records::read(&*store, revision).map_err(read_error)?;
            let state = state.ok_or_else(|| no_batch_error(data, revision))?;
            check_doubt(state.doubt.as_ref().map(ToString::to_string))?;
            return print_with(|out| json_lines::write(out, state.delta_log.batch()));
        }
    };
    let response = client.request(hyper::Method::GET, &batch_path(revision))?;
    check_doubt(response.header("leasehold-doubt").map(str::to_owned))?;
    let mut lines = BufReader::new(response);
    loop {
        let mut part = lines.fill_buf().context(client.url())?.to_vec();
        if part.is_empty() {
            return Ok(());
        }
        lines.consume(part.len());
        // Extend the part to the end of its line. Output to a terminal is escaped, which only works
        // on whole UTF-8 characters.
        read_line(&mut lines, &mut part).context(client.url())?;
        print_with(|out| out.write_all(&part))?;
    }
}
