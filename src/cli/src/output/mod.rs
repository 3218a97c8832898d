//! Output of commands: results and JSON on standard output, messages and errors on standard error.
//!
//! All commands print through this module, which keeps messages above the status line and escapes
//! control characters. It also has [`CommandError`], which decides the exit code, and [`Table`] for
//! printed tables.

pub(crate) mod basis;
pub(crate) mod file;
pub(crate) mod format_table;
pub(crate) mod gate;
pub(crate) mod live;
pub(crate) mod marks;
pub(crate) mod outage_table;
pub(crate) mod page;
pub(crate) mod printed_warnings;
pub(crate) mod queue;
pub(crate) mod repeated_warnings;
pub(crate) mod stored_text;

use std::borrow::Cow;
use std::env;
use std::fmt::Display;
use std::io::{self, BufWriter, IsTerminal, Write};
use std::process::ExitCode;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use clap::ValueEnum;
use indicatif::ProgressBar;
use leasehold_format::quoting;
use leasehold_metadata::catalog::rules::MISREAD_EXPLANATION;
use leasehold_text::message::{self, limit_to_one_entry};
pub(crate) use leasehold_text::numbers::{against_naive, bytes, count, counted, decimal, factor};
pub(crate) use leasehold_text::table::table;
use leasehold_text::table::{Column, write_columns};
pub(crate) use leasehold_text::time::{relative_time, utc, utc_seconds};
pub(crate) use leasehold_text::wrap::{paragraph, wrapped_list, wrapped_message, wrapped_text};
use serde::Serialize;

use crate::signals::EndSignal;

/// Exit code for a wrong command line.
pub(crate) const USAGE_EXIT_CODE: u8 = 2;

/// Exit code if standard output was closed early. Shells report the same code for a program that
/// `SIGPIPE` has ended.
const OUTPUT_CLOSED_EXIT_CODE: u8 = 141;

/// Why a command ends early.
#[derive(Debug)]
pub(crate) enum CommandError {
    /// The command line or a settings file is wrong. Exit code 2.
    Usage(String),
    /// The command failed. Exit code 1.
    Failed(String),
    /// A figure has grown by more than `--fail-above` allows. Exit code 1.
    AboveLimit(String),
    /// A command with `--fail-above` can't tell whether a figure has grown. Exit code 2.
    Undecided(String),
    /// A signal has ended the command before it was finished. A message about it was printed.
    Stopped(EndSignal),
    /// The reader of standard output has closed it, as `| head` does. Exit code 141, without a
    /// message. A command that only prints turns this into success.
    OutputClosed,
}

impl CommandError {
    /// A failure that concerns a file, a URL or another named thing.
    pub(crate) fn with_context(name: impl Display, why: impl Display) -> Self {
        Self::Failed(format!("{name}: {why}"))
    }

    /// Converts an error from writing to standard output.
    pub(crate) fn from_output_error(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::BrokenPipe {
            Self::OutputClosed
        } else {
            Self::with_context("standard output", error)
        }
    }

    pub(crate) fn message(self) -> String {
        match self {
            Self::OutputClosed => "standard output is closed".to_owned(),
            Self::Stopped(signal) => signal.to_string(),
            Self::Usage(message)
            | Self::Failed(message)
            | Self::AboveLimit(message)
            | Self::Undecided(message) => message,
        }
    }

    /// Prints the error to standard error. Returns the exit code.
    pub(crate) fn report(self) -> ExitCode {
        let (message, code) = match self {
            Self::OutputClosed => return ExitCode::from(OUTPUT_CLOSED_EXIT_CODE),
            Self::Stopped(signal) => return ExitCode::from(signal.exit_code()),
            Self::Usage(message) | Self::Undecided(message) => (message, USAGE_EXIT_CODE),
            Self::Failed(message) | Self::AboveLimit(message) => (message, 1),
        };
        let message = limit_message(message);
        if is_json() {
            tracing::error!("{message}");
        } else {
            print_above_status(&wrapped_message(&format!("error: {message}")));
        }
        ExitCode::from(code)
    }
}

/// Adds the name of a file, a URL or another thing to an error.
pub(crate) trait Context<T> {
    fn context(self, name: impl Display) -> Result<T, CommandError>;
}

impl<T, E: Display> Context<T> for Result<T, E> {
    fn context(self, name: impl Display) -> Result<T, CommandError> {
        self.map_err(|error| CommandError::with_context(name, error))
    }
}

/// Format of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum LogFormat {
    /// Readable text
    Text,
    /// One JSON object per line, for log collectors
    Json,
}

/// The status line at the bottom of the terminal, while a command shows one.
static STATUS_LINE: Mutex<Option<ProgressBar>> = Mutex::new(None);

fn status_line() -> MutexGuard<'static, Option<ProgressBar>> {
    STATUS_LINE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Keeps a status line below all messages and log lines, until it is dropped.
pub(crate) struct StatusLineGuard(());

impl StatusLineGuard {
    pub(crate) fn new(bar: &ProgressBar) -> Self {
        *status_line() = Some(bar.clone());
        Self(())
    }
}

impl Drop for StatusLineGuard {
    fn drop(&mut self) {
        clear_status_line();
    }
}

/// Removes the status line from the terminal.
pub(crate) fn clear_status_line() {
    if let Some(bar) = status_line().take() {
        bar.finish_and_clear();
    }
}

/// Standard error, through the [`queue`] if that has started. Each write must have whole lines.
pub(crate) struct MessageWriter;

impl Write for MessageWriter {
    fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        queue::enqueue(lines).unwrap_or_else(|| BlockingWriter.write(lines))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Standard error, above the status line.
pub(crate) struct BlockingWriter;

impl Write for BlockingWriter {
    fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        match &*status_line() {
            Some(bar) => bar.suspend(|| io::stderr().write(lines)),
            None => io::stderr().write(lines),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

fn print_above_status(message: &str) {
    // If standard error can't be written, there is nowhere left to report that.
    let _ = EscapingWriter(MessageWriter).write_all(format!("{message}\n").as_bytes());
}

/// Set once logging has started. Commands that do not log leave it unset.
static LOG_FORMAT: OnceLock<LogFormat> = OnceLock::new();

/// Makes `print_message` and errors follow the format of the log.
pub(crate) fn set_log_format(format: LogFormat) {
    let _first_call_counts = LOG_FORMAT.set(format);
}

/// Whether each line on standard error must be a JSON object.
pub(crate) fn is_json() -> bool {
    LOG_FORMAT.get() == Some(&LogFormat::Json)
}

/// Prints a message to standard error, or logs it if the log is JSON.
pub(crate) fn print_message(message: &str) {
    if is_json() {
        return tracing::info!("{message}");
    }
    print_above_status(message);
}

/// Prints a warning to standard error, or logs it if the log is JSON. An HTML page that is written
/// afterwards repeats the warning.
pub(crate) fn warn(message: impl Display) {
    let message = limit_message(message.to_string());
    printed_warnings::record(&message);
    if is_json() {
        return tracing::warn!("{message}");
    }
    print_above_status(&wrapped_message(&format!("warning: {message}")));
}

/// Shortens what an error or a warning quotes, and lets no line break from input begin a line.
fn limit_message(mut message: String) -> String {
    let values = given_values_with_line_breaks();
    if values.is_empty() {
        return message::limit_message(&message);
    }
    // Messages name files and flags without backticks, and may show only a part of a value. So we
    // can't tell whether a remaining line break is our own.
    for value in values {
        message = message.replace(&value, &quoting::escape_control(&value, &[]));
    }
    limit_to_one_entry(&message)
}

/// The arguments of this process and the values of its variables that have a line break.
fn given_values_with_line_breaks() -> Vec<String> {
    let variables = env::vars_os().filter_map(|(name, value)| {
        let name = name.to_str()?;
        (name.starts_with("LEASEHOLD_") || name.starts_with("ETCDCTL_")).then_some(value)
    });
    env::args_os()
        .chain(variables)
        .map(|value| value.to_string_lossy().into_owned())
        .filter(|value| value.contains('\n'))
        .collect()
}

/// Escapes the control characters in lines of text, because a name may contain terminal commands.
pub(crate) fn escape_control(text: &str) -> Cow<'_, str> {
    quoting::escape_control(text, &['\n', '\t'])
}

/// An output that escapes control characters. Each write must have whole characters.
pub(crate) struct EscapingWriter<W>(pub W);

impl<W: Write> Write for EscapingWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(bytes);
        self.0.write_all(escape_control(&text).as_bytes())?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Buffered standard output. Control characters are escaped on a terminal, but a file or a pipe
/// gets the exact bytes.
pub(crate) fn stdout() -> BufWriter<Box<dyn Write>> {
    let out = io::stdout().lock();
    if out.is_terminal() {
        BufWriter::new(Box::new(EscapingWriter(out)))
    } else {
        BufWriter::new(Box::new(out))
    }
}

/// Runs `write` on [`stdout`].
pub(crate) fn print_with(
    write: impl FnOnce(&mut BufWriter<Box<dyn Write>>) -> io::Result<()>,
) -> Result<(), CommandError> {
    let mut out = stdout();
    let written = write(&mut out).and_then(|()| out.flush());
    written.map_err(CommandError::from_output_error)
}

/// Writes text to [`stdout`].
pub(crate) fn print(text: &str) -> Result<(), CommandError> {
    print_with(|out| out.write_all(text.as_bytes()))
}

/// Writes an indented JSON document to standard output.
pub(crate) fn print_json(document: &impl Serialize) -> Result<(), CommandError> {
    print_with(|out| {
        serde_json::to_writer_pretty(&mut *out, document)?;
        writeln!(out)
    })
}

pub(crate) fn stdout_is_terminal() -> bool {
    io::stdout().is_terminal()
}

/// Writes a JSON document on one line.
pub(crate) fn write_json(out: &mut impl Write, document: &impl Serialize) -> io::Result<()> {
    serde_json::to_writer(&mut *out, document)?;
    writeln!(out)
}

/// Writes a JSON array, one element per line.
pub(crate) fn write_json_array<T: Serialize>(
    out: &mut impl Write,
    elements: impl IntoIterator<Item = T>,
) -> io::Result<()> {
    write!(out, "[")?;
    for (index, element) in elements.into_iter().enumerate() {
        out.write_all(if index == 0 { b"\n" } else { b",\n" })?;
        serde_json::to_writer(&mut *out, &element)?;
    }
    write!(out, "\n]")
}

/// A table with a row for each `T`.
pub(crate) struct Table<'a, T> {
    rows: &'a [T],
    columns: Vec<Column<'a>>,
}

impl<'a, T> Table<'a, T> {
    pub(crate) const fn of(rows: &'a [T]) -> Self {
        Self {
            rows,
            columns: Vec::new(),
        }
    }

    /// Adds a column for texts. The name can have several lines.
    pub(crate) fn left(self, name: &'a str, cell: impl Fn(&T) -> String + 'a) -> Self {
        self.column(name, false, cell)
    }

    /// Adds a column for numbers. The name can have several lines.
    pub(crate) fn right(self, name: &'a str, cell: impl Fn(&T) -> String + 'a) -> Self {
        self.column(name, true, cell)
    }

    /// Adds a column whose alignment is only known at run time.
    pub(crate) fn column(
        mut self,
        name: &'a str,
        is_aligned_right: bool,
        cell: impl Fn(&T) -> String + 'a,
    ) -> Self {
        let rows = self.rows;
        self.columns.push(Column {
            name,
            is_aligned_right,
            cell: Box::new(move |index| cell(&rows[index])),
        });
        self
    }

    /// Removes the column that was added last, unless `is_shown`. This makes a column optional, for
    /// example one that only `--wide` shows.
    pub(crate) fn only_if(mut self, is_shown: bool) -> Self {
        if !is_shown {
            self.columns.pop();
        }
        self
    }

    pub(crate) fn text(&self) -> String {
        let mut text = Vec::new();
        // Writing to memory can't fail.
        let _ = self.write(&mut text);
        String::from_utf8_lossy(&text).into_owned()
    }

    /// Writes the table with columns two spaces apart. Fast enough for 1,000,000 rows.
    pub(crate) fn write(&self, out: &mut impl Write) -> io::Result<()> {
        write_columns(out, &self.columns, self.rows.len())
    }
}

/// The line below a list that leaves out `omitted` items. Empty if that is 0.
pub(crate) fn more_in_json(omitted: usize) -> String {
    match omitted {
        0 => String::new(),
        _ => format!(
            "and {} more: --json lists them all\n",
            count(omitted as u64)
        ),
    }
}

/// The first names of a list, and the number of the others: `a, b, c, d and 7 more`.
pub(crate) fn first_names(names: &[String]) -> String {
    match names.split_at_checked(4) {
        Some((first, others @ [_, ..])) => {
            let others = count(others.len() as u64);
            format!("{} and {others} more", first.join(", "))
        }
        _ => names.join(", "),
    }
}

/// The paragraph that warns of batches from which Ignite would read wrong holders. `batches` says
/// which ones.
pub(crate) fn misread_warning(batches: &str) -> String {
    wrapped_text(&format!(
        "MISREAD BY IGNITE: {batches}. {MISREAD_EXPLANATION}"
    ))
}

/// Describes the number of renewals among batches: `1 of them a renewal`.
pub(crate) fn renewals_among_them(number: u64) -> String {
    match number {
        1 => "1 of them a renewal".to_owned(),
        number => format!("{} of them renewals", count(number)),
    }
}

/// Fails if a line is longer than 80 characters. Tests call it with the largest realistic numbers
/// and the longest names.
#[cfg(test)]
pub(crate) fn assert_fits_80_columns(text: &str) {
    assert!(!text.is_empty());
    for line in text.lines() {
        let length = line.chars().count();
        assert!(length <= 80, "{length} characters: {line}\n{text}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_aligns_columns_under_header_of_several_lines() {
        let rows = [["a", "10"], ["long", "9"]].map(|row| row.map(str::to_owned).to_vec());
        let text = table(&["name", "bytes\nper\nday"], rows);
        assert_eq!(
            text,
            "name  bytes\n        per\n        day\na        10\nlong      9\n"
        );
        assert_eq!(
            table(&["", ""], [vec!["a".to_owned(), "1".to_owned()]]),
            "a  1\n"
        );
    }
}
