//! [`Job`]: measures a batch again in a new process.
//!
//! A codec can be up to a fifth slower for the whole life of one process, depending on where its
//! buffers are in memory. More rounds in the same process can't show that. So the program starts
//! itself, with the job in an environment variable and the batch on standard input.

use std::env;
use std::error::Error;
use std::io::{self, Read, Write};
use std::process::{Command, Stdio};

use leasehold_compare::codec::CodecTimes;
use leasehold_compare::formats::{all_codecs, compared_codecs};
use leasehold_compare::timing::is_machine_busy;
use leasehold_format::codec::{self, Format};
use leasehold_format::model::batch::LeaseBatch;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::commands::compare::entry::Entry;
use crate::commands::compare::renewals::RenewalComparison;
use crate::output::{CommandError, Context, print_json};

/// The variable that has the job, as JSON. It is no part of the program's interface.
const JOB_VARIABLE: &str = "LEASEHOLD_INTERNAL_JOB";

/// What a new process measures. The times of a codec depend on the others with which it takes
/// turns, so a job has the same codecs as the first measurement.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Job {
    /// Whether to measure the codecs of `--all`, instead of those of the default table.
    pub(super) has_all_codecs: bool,
    pub(super) deltas: Option<Deltas>,
    pub(super) rounds: Option<u32>,
}

/// The parameters of a [`RenewalComparison`].
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Deltas {
    pub changed: usize,
    pub snapshot_every: u32,
}

impl Job {
    /// Starts a process for this job, and waits for its results. Each of them says whether the
    /// machine was busy.
    pub(super) fn run_in_new_process(self, batch: &LeaseBatch) -> Result<Vec<Entry>, CommandError> {
        self.spawn_and_wait(batch)
            .context("can't measure again in a new process")
    }

    fn spawn_and_wait(self, batch: &LeaseBatch) -> Result<Vec<Entry>, Box<dyn Error>> {
        let bytes = codec::encode(Format::Columnar, batch)?;
        let mut child = Command::new(env::current_exe()?)
            .env(JOB_VARIABLE, serde_json::to_string(&self)?)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?;
        let written = child.stdin.take().map(|mut input| input.write_all(&bytes));
        let output = child.wait_with_output()?;
        if !output.status.success() {
            let message = String::from_utf8_lossy(&output.stderr);
            return Err(format!("{}. {}", output.status, message.trim()).into());
        }
        written.transpose()?;
        Ok(serde_json::from_slice(&output.stdout)?)
    }

    /// If this process was started for a job, does the job and prints its results.
    pub(crate) fn run_if_given() -> Option<Result<(), CommandError>> {
        let job = env::var(JOB_VARIABLE).ok()?;
        let entries = Self::measure_input(&job).context(JOB_VARIABLE);
        Some(entries.and_then(|entries| print_json(&json!(entries))))
    }

    fn measure_input(job: &str) -> Result<Vec<Entry>, Box<dyn Error>> {
        let job: Self = serde_json::from_str(job)?;
        let mut bytes = Vec::new();
        io::stdin().read_to_end(&mut bytes)?;
        Ok(job.measure(&codec::decode(&bytes)?.batch))
    }

    fn measure(self, batch: &LeaseBatch) -> Vec<Entry> {
        let codecs = if self.has_all_codecs {
            all_codecs(batch)
        } else {
            compared_codecs(batch)
        };
        let times = CodecTimes::measure(batch, codecs, self.rounds, &mut |_| {});
        let mut entries = Entry::of_codecs(&times);
        if let Some(deltas) = self.deltas {
            let renewals = RenewalComparison::measure(
                batch,
                deltas.changed,
                deltas.snapshot_every,
                self.rounds,
            );
            entries.extend(renewals.entries());
        }
        let was_busy = times.rounds.was_busy().unwrap_or_else(is_machine_busy);
        for figures in entries.iter_mut().flat_map(|entry| &mut entry.figures) {
            figures.conditions.machine_was_busy.get_or_insert(was_busy);
        }
        entries
    }
}
