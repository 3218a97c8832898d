//! Runs a [`Job`] in a new process. The program starts itself, with the job in an environment
//! variable and the batch on standard input.

use std::env;
use std::error::Error;
use std::io::{self, Read, Write};
use std::process::{Command, Stdio};

use leasehold_compare::baseline::entry::Entry;
use leasehold_compare::baseline::job::Job;
use leasehold_format::codec::{self, Format};
use leasehold_format::model::batch::LeaseBatch;

use crate::output::{CommandError, Context, print_json, print_message};

/// The variable that has the job, as JSON. It is no part of the program's interface.
const JOB_VARIABLE: &str = "LEASEHOLD_INTERNAL_JOB";

/// A function that runs `job` in a new process each time it is called, and waits for the results.
/// The first call tells the user.
pub(super) fn runner(
    job: Job,
    batch: &LeaseBatch,
) -> impl FnMut() -> Result<Vec<Entry>, CommandError> {
    let mut is_first = true;
    move || {
        if is_first {
            print_message("To be sure of the times, new processes measure them again.");
            is_first = false;
        }
        spawn_and_wait(job, batch).context("can't measure again in a new process")
    }
}

fn spawn_and_wait(job: Job, batch: &LeaseBatch) -> Result<Vec<Entry>, Box<dyn Error>> {
    let bytes = codec::encode(Format::Columnar, batch)?;
    let mut child = Command::new(env::current_exe()?)
        .env(JOB_VARIABLE, serde_json::to_string(&job)?)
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
pub(crate) fn run_job_if_given() -> Option<Result<(), CommandError>> {
    let job = env::var(JOB_VARIABLE).ok()?;
    let entries = measure_input(&job).context(JOB_VARIABLE);
    Some(entries.and_then(|entries| print_json(&entries)))
}

fn measure_input(job: &str) -> Result<Vec<Entry>, Box<dyn Error>> {
    let job: Job = serde_json::from_str(job)?;
    let mut bytes = Vec::new();
    io::stdin().read_to_end(&mut bytes)?;
    Ok(job.measure(&codec::decode(&bytes)?.batch))
}
