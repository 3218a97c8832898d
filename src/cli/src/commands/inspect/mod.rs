//! `leasehold inspect`: prints the contents of a batch or a delta, and the size of each part.
//!
//! A *record* in this module is the value that the driver stores at a renewal: a whole batch with a
//! header, or a delta. A *row* is the position of a lease in a batch.

pub(crate) mod args;
mod delta;
mod json;
mod text;

use std::io::Write;

use leasehold_format::codec::is_delta;

use crate::args::input_file::{Input, Payload, refuse_directory};
use crate::args::stored_record::read_last_record;
use crate::commands::inspect::args::Inspect;
use crate::commands::inspect::delta::DeltaReport;
use crate::commands::inspect::json::{BatchReport, DeltaJson};
use crate::output::{CommandError, print, print_json, print_with};

impl Inspect {
    pub(crate) fn run(self) -> Result<(), CommandError> {
        let (name, bytes, previous) = match &self.data {
            None if self.raw || self.revision.is_some() => {
                let message = "--revision and --raw require a data directory: set it with --data";
                return Err(CommandError::Usage(message.to_owned()));
            }
            None => {
                refuse_directory(&self.file)?;
                let input = Input::new(self.file);
                (input.name(), input.read()?, None)
            }
            Some(data) => {
                let last = read_last_record(data, self.revision)?;
                let name = format!("revision {}", last.revision);
                (name, last.bytes, last.previous)
            }
        };
        if self.raw {
            return print_with(|out| out.write_all(&bytes));
        }
        if is_delta(&bytes) {
            let report = DeltaReport::new(&name, &bytes, previous.as_ref())?;
            return if self.json {
                print_json(&DeltaJson::of(&report))
            } else {
                print(&text::of_delta(&report, self.wide))
            };
        }
        let payload = Payload::new(name, bytes, self.format)?;
        // What `import` has accepted stays readable.
        let breakdown = payload.size_breakdown(self.lenient || self.data.is_some())?;
        let report = BatchReport::new(&payload, &breakdown);
        if self.json {
            print_json(&report)
        } else {
            print(&text::of_batch(&report))
        }
    }
}
