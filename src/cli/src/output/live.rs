//! Status lines, logging and signal handlers of long-running commands.
//!
//! On a terminal `run` and `node` redraw their status 4 times a second. Elsewhere they write log
//! lines.

use std::fmt;
use std::io::{self, IsTerminal};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use leasehold_text::message::limit_to_one_entry;
use serde::Serialize;
use tokio::runtime::Runtime;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

use crate::output::repeated_warnings::RepeatedWarnings;
use crate::output::{
    self, BlockingWriter, CommandError, Context, EscapingWriter, LogFormat, MessageWriter,
    StatusLineGuard, is_json, queue,
};
use crate::signals::Signals;

/// A status line on standard error. Hidden if that is not a terminal.
pub(crate) fn progress_bar(template: &str) -> ProgressBar {
    let style = ProgressStyle::with_template(template);
    ProgressBar::no_length().with_style(style.unwrap_or_else(|_| ProgressStyle::default_spinner()))
}

/// Redraws a status line until the future is dropped. Does nothing if `live` is false.
///
/// `update` runs on a thread of its own. It blocks while the terminal is stopped, so it must hold
/// no lock when it changes the line.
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
    queue::spawn(move || {
        let _status_line = StatusLineGuard::new(&bar);
        update(&bar);
        while stopped.recv_timeout(Duration::from_millis(250)) == Err(RecvTimeoutError::Timeout) {
            update(&bar);
        }
    });
    std::future::pending::<()>().await;
}

/// Prints a final summary to standard output, or logs it if the log is JSON. Gives up if the output
/// is not read.
pub(crate) fn print_summary_text(summary: &str) -> Result<(), CommandError> {
    queue::flush();
    if is_json() {
        tracing::info!("{summary}");
        return Ok(());
    }
    print_unless_blocked(format!("{summary}\n"))
}

/// Prints a final summary to standard output as JSON, whatever the format of the log. Gives up if
/// the output is not read.
pub(crate) fn print_summary_json(summary: &impl Serialize) -> Result<(), CommandError> {
    queue::flush();
    let text = serde_json::to_string_pretty(summary).context("the summary")?;
    print_unless_blocked(text + "\n")
}

fn print_unless_blocked(text: String) -> Result<(), CommandError> {
    queue::with_timeout(move || output::print(&text)).unwrap_or(Ok(()))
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
    /// From now on, log lines and messages never block: see [`queue`].
    ///
    /// The filter is `--log`, else `RUST_LOG`, else `info`, or `warn` with a status line.
    pub(crate) fn start(&self) -> Result<bool, CommandError> {
        self.start_with(None)
    }

    /// Like [`start`](Self::start), but a warning that repeats is logged only once, and `repeated`
    /// counts the repetitions. If the user has chosen a log filter or the JSON format, every
    /// warning is logged.
    pub(crate) fn start_with(
        &self,
        repeated: Option<RepeatedWarnings>,
    ) -> Result<bool, CommandError> {
        let is_terminal = io::stderr().is_terminal();
        let is_set = |filter: &String| !filter.is_empty();
        let argument = self.log.as_ref().filter(|filter| is_set(filter));
        let variable = std::env::var("RUST_LOG").ok().filter(is_set);
        let has_filter = argument.is_some() || variable.is_some();
        let live = is_terminal && !has_filter && self.log_format == LogFormat::Text;
        let level = if live {
            LevelFilter::WARN
        } else {
            LevelFilter::INFO
        };
        let default = Targets::new()
            .with_default(level)
            .with_target("sled", LevelFilter::WARN);
        let filter = match (argument, variable) {
            (Some(filter), _) => filter
                .parse()
                .map_err(|error| CommandError::Usage(format!("--log {filter}: {error}")))?,
            (None, Some(filter)) => filter.parse().unwrap_or(default),
            (None, None) => default,
        };
        queue::start(BlockingWriter);
        let ansi = is_terminal && std::env::var_os("NO_COLOR").is_none();
        // Find the most verbose level that the filter allows, so that more verbose messages are
        // dropped early. sled logs several of them for each key that it touches.
        let levels = filter.iter().map(|(_, level)| level);
        let max_level = levels.chain(filter.default_level()).max();
        let lines = tracing_subscriber::fmt()
            .with_max_level(max_level.unwrap_or(LevelFilter::OFF))
            // If this were on, the logger would report a failed write on standard error, and panic
            // if that failed as well.
            .log_internal_errors(false);
        match self.log_format {
            LogFormat::Text => {
                let lines = lines.with_ansi(ansi).with_target(false);
                let lines = lines
                    .fmt_fields(EscapedFields)
                    .with_writer(|| MessageWriter);
                let repeated = repeated.filter(|_| !has_filter);
                lines.finish().with(repeated).with(filter).init();
            }
            LogFormat::Json => {
                let lines = lines.json().flatten_event(true);
                let lines = lines.with_writer(|| EscapingWriter(MessageWriter));
                lines.finish().with(filter).init();
            }
        }
        output::set_log_format(self.log_format);
        Ok(live)
    }
}

/// Shortens the fields of a log line, and escapes their control characters. Escaping the whole line
/// would break its colours.
struct EscapedFields;

impl<'a> FormatFields<'a> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'a>, fields: R) -> fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&limit_to_one_entry(&text))
    }
}

/// Starts a tokio runtime with `threads` worker threads, and takes over the signals.
pub(crate) fn start_runtime(threads: usize) -> Result<(Runtime, Signals), CommandError> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(threads)
        // New connections enter the global queue. They must not wait behind busy connections.
        .global_queue_interval(1)
        .enable_all()
        .build()
        .context("can't start the async runtime")?;
    Ok((runtime, Signals::take_over()))
}

/// Ends the process with exit code 0 at a signal. For commands that run until interrupted.
pub(crate) fn exit_on_signal() -> Result<(), CommandError> {
    handle_signals(|mut signals| async move {
        signals.wait().await;
        std::process::exit(0);
    })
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
