//! `leasehold encode`: writes a file of leases as a batch in one of the formats.

use std::io::{self, IsTerminal, Write};
use std::path::PathBuf;

use clap::Args;
use leasehold_format::codec::{self, Format, record};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_input::lease_file::LeaseFile;
use leasehold_metadata::records::capacity::check_name_bytes;

use crate::args::files::NamedFiles;
use crate::args::input_file::{Input, Payload, check_doubt};
use crate::args::lease_file::{AgeArgs, ColumnArgs, batch_of_listing, warn_of_json};
use crate::args::name_parser;
use crate::output::{CommandError, Context, file, print_message, print_with, wrapped_text};

/// Write a batch from a file of leases
///
/// The command reads the same files as `leasehold compare`: the output of `leasehold decode`, which
/// can also be indented or be a JSON array, a CSV, the listing of another database, or a batch in
/// another format. The order of the leases can change the bytes of the batch, because nodes enter
/// its dictionary in the order in which they first appear.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  leasehold encode leases.csv --format columnar -o batch.bin
  leasehold decode old.bin | leasehold encode --format compact -o new.bin")]
pub(crate) struct Encode {
    /// File with the leases. `-` is standard input
    #[arg(default_value = "-")]
    file: PathBuf,
    #[command(flatten)]
    columns: ColumnArgs,
    #[command(flatten)]
    age: AgeArgs,
    /// Format of the new batch. compact is the oldest format of a release of Ignite that can
    /// store the leases
    #[arg(long, value_parser = name_parser(Format::NAMED, Format::name))]
    format: Format,
    /// Output file. `-` is standard output
    #[arg(short, long, default_value = "-")]
    output: PathBuf,
    /// Replace an existing file
    #[arg(long)]
    force: bool,
    /// Write the batch as leasehold stores it, after a header with its format, length and checksum
    #[arg(long)]
    record: bool,
    /// Also accept a listing that lacks rows, or a batch of Ignite that lacks its distribution
    /// zones or has ambiguous holders. The leases can then be wrong
    #[arg(long)]
    lenient: bool,
}

impl Encode {
    pub(crate) fn run(self, files: &NamedFiles) -> Result<(), CommandError> {
        let to_stdout = file::is_stdout(&self.output);
        if to_stdout && io::stdout().is_terminal() {
            let message = "can't write binary data to a terminal: use -o FILE or a pipe";
            return Err(CommandError::Usage(message.to_owned()));
        }
        if !to_stdout {
            file::check(&self.output, self.force, &files.except(&["output"]))?;
        }
        let input = Input::new(self.file);
        let batch = read_leases(&input, &self.columns, &self.age, self.lenient)?;
        let mut bytes = codec::encode(self.format, &batch).context(input.name())?;
        if self.record {
            let format = self.format.variant_for(&batch);
            bytes = record::encode_record(format, &bytes).context(input.name())?;
        }
        if to_stdout {
            print_with(|out| out.write_all(&bytes))
        } else {
            file::write(&self.output, &bytes, self.force)
        }
    }
}

fn read_leases(
    input: &Input,
    columns: &ColumnArgs,
    age: &AgeArgs,
    is_lenient: bool,
) -> Result<LeaseBatch, CommandError> {
    let name = input.name();
    let file = columns.read_input(input, is_lenient)?;
    age.warn_if_unused(match &file {
        LeaseFile::Listing(listing) => listing.assumed_ages(age.max_age()),
        _ => None,
    });
    match file {
        LeaseFile::Binary(bytes) => {
            let decoded = Payload::new(name.clone(), bytes, None)?.decode_lenient();
            let decoded = decoded.map_err(|error| {
                CommandError::Failed(format!("{}. {}", error.message(), LeaseFile::OTHER_FORMS))
            })?;
            check_doubt(&name, decoded.doubt.as_ref(), is_lenient)?;
            check_name_bytes(&decoded.batch).context(name)?;
            Ok(decoded.batch)
        }
        LeaseFile::Json(batch) => {
            warn_of_json(&name, &batch);
            Ok(batch)
        }
        LeaseFile::Listing(listing) => {
            let (batch, notes) = batch_of_listing(&name, &listing, age.max_age())?;
            for note in notes {
                print_message(&wrapped_text(&note));
            }
            Ok(batch)
        }
    }
}
