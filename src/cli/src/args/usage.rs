//! Rewords clap's errors about the command line, so that they can be printed like the program's own
//! errors and say what the user should write.

use std::error::Error;
use std::num::{IntErrorKind, ParseFloatError, ParseIntError};

/// The whole message of an error, without the label `error:`.
pub(crate) fn message(error: &clap::Error) -> String {
    let text = error.render().to_string();
    let text = text.trim_start_matches("error: ").trim_end();
    match error.source() {
        Some(source) => text.replacen(
            &format!(": {source}"),
            &format!(": {}", describe_source(source)),
            1,
        ),
        None => text.to_owned(),
    }
}

/// Why a value can't be parsed. The parsers of numbers only say where they have
/// stopped, so their messages are replaced by what the user should write.
pub(crate) fn describe_source(source: &(dyn Error + 'static)) -> String {
    let reason = if let Some(error) = source.downcast_ref::<ParseIntError>() {
        match error.kind() {
            IntErrorKind::PosOverflow | IntErrorKind::NegOverflow => "the number is too large",
            IntErrorKind::Zero => "expected a whole number from 1",
            _ => "expected a whole number, written with digits only",
        }
    } else if source.is::<ParseFloatError>() {
        "expected a number, for example 2 or 0.5"
    } else {
        return source.to_string();
    };
    reason.to_owned()
}
