//! Status lines, logging and signal handlers of long-running commands.
//!
//! On a terminal `run` and `node` redraw their status 4 times a second. Elsewhere they write log
//! lines.

use std::fs;
use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use leasehold_daemon::view::{FormatSample, Status};
use tokio::runtime::Runtime;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

use crate::output::{
    self, BlockingWriter, CommandError, Context, LogFormat, MessageWriter, StatusLineGuard, Table,
    bytes, clear_status_line, count, counted, decimal, fraction_of_naive, is_json, misread_warning,
    print_message, wrapped_text,
};
use crate::output_queue;
use crate::signals::Signals;

/// A status line on standard error. Hidden if that is not a terminal.
pub(crate) fn progress_bar(template: &str) -> ProgressBar {
    let style = ProgressStyle::with_template(template);
    ProgressBar::no_length().with_style(style.unwrap_or_else(|_| ProgressStyle::default_spinner()))
}

/// Redraws a status line until the future is dropped. Does nothing if `live` is false.
///
/// `update` runs on a thread of its own. It blocks while the terminal is stopped, so it must hold no lock
/// when it changes the line.
pub(crate) async fn show(
    live: bool,
    template: &str,
    update: impl Fn(&ProgressBar) + Send + 'static,
) {
    if !live {
        return;
    }
    let bar = progress_bar(template);
    let (_stop_on_drop, stopped) = mpsc::channel::<()>();
    output_queue::spawn(move || {
        let _status_line = StatusLineGuard::new(&bar);
        update(&bar);
        while stopped.recv_timeout(Duration::from_millis(250)) == Err(RecvTimeoutError::Timeout) {
            update(&bar);
        }
    });
    std::future::pending::<()>().await;
}

/// Revision and number of served partitions, within 80 columns. An error replaces time and revision.
pub(crate) fn lease_line(status: &Status) -> String {
    let outage = status.outage.filter(|outage| outage.to.is_none());
    let outage = outage.map(|outage| {
        let seconds = status.time.saturating_sub(outage.from) / 1000;
        format!("outage for {seconds} s")
    });
    let mut served = format!(
        "served {} of {}",
        count(status.served),
        count(status.groups)
    );
    if status.unknown > 0 {
        served += &format!(", {} unknown", count(status.unknown));
    }
    match (&status.error, outage) {
        (Some(error), Some(outage)) => format!("{served} · {outage} · {error}"),
        (Some(error), None) => format!("{served} · {error}"),
        (None, outage) => format!(
            "{} · rev {} · {served} · {}",
            elapsed(status),
            status.revision,
            outage.unwrap_or_else(|| format!("granted {}", count(status.granted))),
        ),
    }
}

/// Two lines of at most 80 columns: the size of the leases in three formats, and what the last batch has stored.
pub(crate) fn size_lines(status: &Status) -> String {
    let Some(sample) = &status.format_sample else {
        return String::new();
    };
    let sizes = sample
        .formats
        .iter()
        .map(|measurement| (measurement.format.as_str(), measurement.bytes));
    let stored = status.stored_bytes + status.bookkeeping_bytes;
    format!(
        "whole batch: {}\nlast write: {} with keys and size row, {} of naive",
        output::sizes_by_format(sizes),
        bytes(stored as f64),
        fraction_of_naive(stored, status.naive_bytes),
    )
}

fn elapsed(status: &Status) -> humantime::FormattedDuration {
    humantime::format_duration(Duration::from_secs(status.elapsed_ms / 1000))
}

/// Prints the totals of a run when it ends.
pub(crate) fn print_summary(status: &Status) -> Result<(), CommandError> {
    print_summary_text(&summary(status))
}

/// Prints a final summary to standard output, or logs it if the log is JSON. Gives up if the output is not
/// read.
pub(crate) fn print_summary_text(summary: &str) -> Result<(), CommandError> {
    output_queue::flush();
    if is_json() {
        tracing::info!("{summary}");
        return Ok(());
    }
    let summary = format!("{summary}\n");
    output_queue::with_timeout(move || output::print(&summary)).unwrap_or(Ok(()))
}

fn summary(status: &Status) -> String {
    let last_batch = match status.batches {
        0 => String::new(),
        _ => format!(
            ", the last with {} (naive format: {})",
            counted(status.stored_bytes, "byte"),
            count(status.naive_bytes),
        ),
    };
    format!(
        "{} of cluster time: {} of {} served{}\n{}{last_batch}{}{}{}{}",
        elapsed(status),
        count(status.served),
        counted(status.groups, "partition"),
        describe_outages(status),
        counted(status.batches, "batch"),
        describe_deltas(status),
        describe_start(status),
        describe_misread_batches(status),
        status
            .format_sample
            .as_ref()
            .map_or(String::new(), describe_formats),
    )
}

/// Number of outages and the longest time without a server, or that there was no outage.
fn describe_outages(status: &Status) -> String {
    let present = status.outage.filter(|outage| outage.to.is_none());
    let longest = present.map_or(0, |outage| outage.longest_ms);
    let longest = status.longest_outage_ms.max(longest);
    match (status.outages + status.open_outages, status.outage) {
        // A planned move, or an outage that is not certain yet.
        (0, Some(period)) => format!(
            "\nno recorded outage, but some partitions were not served for {}{} s",
            if period.is_upper_bound {
                "at most "
            } else {
                ""
            },
            decimal(period.longest_ms as f64 / 1e3, 3),
        ),
        (0, None) if status.served == status.groups => "; no outage".to_owned(),
        // The others have never been served.
        (0, None) => String::new(),
        (outages, _) => format!(
            "\n{}: partitions were not served for at most {} s{}",
            counted(outages, "outage"),
            decimal(longest as f64 / 1e3, if longest < 100 { 3 } else { 1 }),
            if present.is_some() { " so far" } else { "" },
        ),
    }
}

/// Number and size of snapshots and deltas, if there are deltas.
fn describe_deltas(status: &Status) -> String {
    let deltas = status.batches.saturating_sub(status.snapshots);
    if deltas == 0 {
        return String::new();
    }
    format!(
        "\n{}: {}; {}: {}",
        counted(status.snapshots, "snapshot"),
        counted(status.snapshot_bytes, "byte"),
        counted(deltas, "delta"),
        counted(status.delta_bytes, "byte"),
    )
}

/// When all partitions were served for the first time, and the real time after that.
fn describe_start(status: &Status) -> String {
    let Some(served) = status.first_all_served else {
        return String::new();
    };
    let seconds = |us: u64| decimal(us as f64 / 1e6, 3);
    let cluster_ms = status.elapsed_ms.saturating_sub(served.elapsed_ms);
    format!(
        "\nall partitions served after {} s of cluster time, {} s of real time\nthe next {} took {} s, {} s of \
         it for snapshots",
        seconds(served.elapsed_ms.saturating_mul(1_000)),
        seconds(served.real_us),
        humantime::format_duration(Duration::from_secs(cluster_ms.saturating_add(500) / 1_000)),
        seconds(status.real_us.saturating_sub(served.real_us)),
        seconds(status.snapshot_us.saturating_sub(served.snapshot_us)),
    )
}

/// A warning if Ignite would have read wrong holders. Otherwise empty.
fn describe_misread_batches(status: &Status) -> String {
    if status.misread_batches == 0 {
        return String::new();
    }
    let batches = counted(status.misread_batches, "batch");
    format!("\n{}", misread_warning(&batches))
}

/// The table of bytes and times by format, after an empty line.
fn describe_formats(sample: &FormatSample) -> String {
    let naive_bytes = sample.formats.first().and_then(|naive| naive.bytes);
    let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    let micros = |time: Option<f64>| or_dash(time.map(|time| decimal(time, 1)));
    let title = format!("{}, whole", counted(sample.leases, "lease"));
    let mut text = Table::of(&sample.formats)
        .left(&title, |row| row.format.clone())
        .right("bytes", |row| or_dash(row.bytes.map(count)))
        .right("of naive", |row| {
            let sizes = row.bytes.zip(naive_bytes);
            or_dash(sizes.map(|(bytes, naive)| fraction_of_naive(bytes, naive)))
        })
        .right("write µs", |row| micros(row.write_us))
        .right("read µs", |row| micros(row.read_us))
        .text();
    for row in &sample.formats {
        if let Some(note) = &row.note {
            text += &wrapped_text(&format!("{}: {note}", row.format));
            text.push('\n');
        }
    }
    format!("\n\n{}", text.trim_end())
}

/// Flags of commands that write a log.
#[derive(Debug, Args)]
pub(crate) struct LogArgs {
    /// Log filter, as in RUST_LOG: error, warn, info, debug or a list of targets with levels
    #[arg(long, hide_short_help = true, value_name = "FILTER")]
    log: Option<String>,
    /// Log format. With json each line on standard error is a JSON object
    #[arg(long, hide_short_help = true, value_name = "FORMAT", value_enum, default_value_t = LogFormat::Text)]
    log_format: LogFormat,
}

impl LogArgs {
    /// Starts logging to standard error. Returns whether to redraw a status line instead of regular
    /// log lines: on a terminal, unless the user has chosen a filter or a format.
    ///
    /// From now on, log lines and messages never block: see [`output_queue`].
    ///
    /// The filter is `--log`, else `RUST_LOG`, else `info`, or `warn` with a status line.
    pub(crate) fn start(&self) -> Result<bool, CommandError> {
        let is_terminal = io::stderr().is_terminal();
        let is_set = |filter: &String| !filter.is_empty();
        let argument = self.log.as_ref().filter(|filter| is_set(filter));
        let variable = std::env::var("RUST_LOG").ok().filter(is_set);
        let has_filter = argument.is_some() || variable.is_some();
        let live = is_terminal && !has_filter && self.log_format == LogFormat::Text;
        let filter = match argument {
            Some(filter) => filter
                .parse()
                .map_err(|error| CommandError::Usage(format!("--log {filter}: {error}")))?,
            None => variable
                .and_then(|filter| filter.parse().ok())
                .unwrap_or_else(|| {
                    let level = if live {
                        LevelFilter::WARN
                    } else {
                        LevelFilter::INFO
                    };
                    Targets::new()
                        .with_default(level)
                        .with_target("sled", LevelFilter::WARN)
                }),
        };
        output_queue::start(BlockingWriter);
        let ansi = is_terminal && std::env::var_os("NO_COLOR").is_none();
        // Messages above this level are dropped at once. sled has several for each row that it touches.
        let levels = filter.iter().map(|(_, level)| level);
        let max_level = levels.chain(filter.default_level()).max();
        let lines = tracing_subscriber::fmt()
            .with_max_level(max_level.unwrap_or(LevelFilter::OFF))
            .with_writer(|| MessageWriter)
            // It reports a failed write to standard error, and panics if that fails as well.
            .log_internal_errors(false);
        match self.log_format {
            LogFormat::Text => {
                let lines = lines.with_ansi(ansi).with_target(false);
                lines.finish().with(filter).init();
            }
            LogFormat::Json => {
                let lines = lines.json().flatten_event(true);
                lines.finish().with(filter).init();
            }
        }
        output::set_log_format(self.log_format);
        Ok(live)
    }
}

/// Starts a tokio runtime with `threads` worker threads, and catches signals from now on.
pub(crate) fn start_runtime(threads: usize) -> Result<(Runtime, Signals), CommandError> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(threads)
        // New connections enter the global queue. They must not wait behind busy connections.
        .global_queue_interval(1)
        .enable_all()
        .build()
        .context("can't start the async runtime")?;
    let signals = runtime.block_on(async { Signals::catch() });
    Ok((runtime, signals.context("can't catch signals")?))
}

/// Ends the process with exit code 0 at a signal. For commands that run until interrupted.
pub(crate) fn exit_on_signal() -> Result<(), CommandError> {
    handle_signals(|mut signals| async move {
        signals.wait().await;
        std::process::exit(0);
    })
}

/// Ends the process with the exit code of a signal. For commands that have no partial result.
pub(crate) fn abort_on_signal() -> Result<(), CommandError> {
    handle_signals(|mut signals| async move {
        let signal = signals.wait().await;
        clear_status_line();
        print_message(&signal.to_string());
        signal.exit()
    })
}

/// A temporary file or directory, and its parent if that is to be removed too when it is empty.
type Temporary = (PathBuf, Option<PathBuf>);

/// What a signal removes.
static TEMPORARY: Mutex<Vec<Temporary>> = Mutex::new(Vec::new());

/// Attempts to remove a directory while another thread may still create files in it.
const MAX_REMOVE_ATTEMPTS: u32 = 10;

/// From now on, a signal removes this file or directory before it ends the process, and then `parent` if that is empty.
pub(crate) fn remove_on_signal(path: &Path, parent: Option<&Path>) -> Result<(), CommandError> {
    let mut temporary = TEMPORARY.lock().unwrap_or_else(PoisonError::into_inner);
    temporary.push((path.to_owned(), parent.map(Path::to_owned)));
    if temporary.len() > 1 {
        return Ok(());
    }
    handle_signals(|mut signals| async move {
        let signal = signals.wait().await;
        let temporary = TEMPORARY.lock().unwrap_or_else(PoisonError::into_inner);
        if temporary.is_empty() {
            return;
        }
        for (path, parent) in temporary.iter() {
            let remove = || fs::remove_dir_all(path).or_else(|_| fs::remove_file(path));
            let _ = (0..MAX_REMOVE_ATTEMPTS).find(|_| remove().is_ok());
            let _ = parent.as_ref().map(fs::remove_dir);
        }
        print_message(&format!("{signal}: temporary files are removed"));
        signal.exit()
    })
}

/// Does not return if a signal is removing files. That can make a command fail, but the signal decides the exit code.
pub(crate) fn wait_for_removal() {
    drop(TEMPORARY.lock());
}

/// Undoes [`remove_on_signal`] after the files are gone. Another handler must end the process from now on.
pub(crate) fn forget_temporary_files() {
    TEMPORARY
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .clear();
}

/// Handles the signals of this process in the background, until it ends.
pub(crate) fn handle_signals<F>(handler: impl FnOnce(Signals) -> F) -> Result<(), CommandError>
where
    F: Future<Output = ()> + Send + 'static,
{
    let (runtime, signals) = start_runtime(1)?;
    runtime.spawn(handler(signals));
    // Dropping the runtime would end the handler.
    std::mem::forget(runtime);
    Ok(())
}

#[cfg(test)]
mod tests {
    use leasehold_daemon::view::{FormatMeasurement, UnservedPeriod};
    use leasehold_format::codec::Format;

    use super::*;

    #[test]
    fn error_and_outage_fit_one_line() {
        let status = Status {
            time: 601_000,
            groups: 1_000_000,
            error: Some("no replica is up with a correct clock".to_owned()),
            outage: Some(UnservedPeriod {
                from: 1_000,
                to: None,
                groups: 1_000_000,
                longest_ms: 600_000,
                is_upper_bound: false,
            }),
            ..Status::default()
        };
        let line = lease_line(&status);
        assert!(line.contains("outage for 600 s · no replica"), "{line}");
        output::assert_fits_80_columns(&line);
    }

    #[test]
    fn sizes_fit_80_columns_and_the_ratio_includes_keys() {
        let measurement = |format: Format| FormatMeasurement {
            format: format.name().to_owned(),
            bytes: Some(177_920_194),
            write_us: Some(1_234_567.8),
            read_us: None,
            note: Some("a reason ".repeat(12)),
        };
        let sample = FormatSample {
            time: 0,
            revision: 1,
            leases: 16_777_216,
            formats: Format::COMPARED.map(measurement).into(),
        };
        output::assert_fits_80_columns(&describe_formats(&sample));
        let status = Status {
            stored_bytes: 22,
            bookkeeping_bytes: 78,
            naive_bytes: 177_920_194,
            format_sample: Some(sample),
            ..Status::default()
        };
        let lines = size_lines(&status);
        output::assert_fits_80_columns(&lines);
        assert!(lines.contains("naive 177.92 MB · compact 177.92 MB · columnar"));
        assert!(lines.ends_with("100 bytes with keys and size row, 1/1,779,202 of naive"));
    }

    #[test]
    fn outages_are_summed_up() {
        let mut status = Status::default();
        assert_eq!(describe_outages(&status), "; no outage");
        status.groups = 25;
        assert_eq!(describe_outages(&status), "");
        status.outages = 2;
        status.longest_outage_ms = 6_033;
        let ended = "\n2 outages: partitions were not served for at most 6.0 s";
        assert_eq!(describe_outages(&status), ended);
        status.open_outages = 1;
        status.outage = Some(UnservedPeriod {
            from: 1_000,
            to: None,
            groups: 25,
            longest_ms: 8_700,
            is_upper_bound: false,
        });
        let present = "\n3 outages: partitions were not served for at most 8.7 s so far";
        assert_eq!(describe_outages(&status), present);
    }
}
