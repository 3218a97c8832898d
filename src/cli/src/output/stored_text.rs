//! The first lines of `sizes` and of the summary of a run: what was stored, and what that saves.

use leasehold_metadata::catalog::settings::Layout;
use leasehold_metadata::reports::summary::SizeSummary;

use crate::output::{against_naive, bytes, counted, wrapped_text};

/// The number and the formats of the batches with their saving, and a line with the stored bytes.
/// `scope` says what these bytes are the total of, for example `in all`.
pub(crate) fn describe_stored(summary: &SizeSummary, scope: &str) -> String {
    let headline = format!(
        "{} stored as {}: {}",
        counted(summary.rows, "batch"),
        describe_forms(&summary.stored_as),
        against_naive(summary.stored_bytes, summary.naive_bytes),
    );
    format!(
        "{}\n{} {scope}, including {} for keys and bookkeeping",
        wrapped_text(&headline),
        bytes(summary.stored_bytes as f64),
        bytes(summary.bookkeeping_bytes as f64),
    )
}

/// Names a format and a layout, for example `columnar with deltas`.
pub(crate) fn describe_storage(format: &str, layout: Layout) -> String {
    match layout {
        Layout::Delta => format!("{format} with deltas"),
        Layout::Full => format.to_owned(),
    }
}

/// Puts the list in [`SizeSummary::stored_as`] into words, for example `naive and columnar with
/// deltas`. The list has the names of formats, and ends with `delta` if deltas were stored.
fn describe_forms(forms: &[String]) -> String {
    match forms {
        [only] if only == "delta" => "deltas".to_owned(),
        [formats @ .., last] if last == "delta" => {
            format!("{} with deltas", describe_forms(formats))
        }
        [first @ .., last] if !first.is_empty() => format!("{} and {last}", first.join(", ")),
        _ => forms.concat(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_forms_are_named() {
        for (forms, expected) in [
            ("compact", "compact"),
            ("delta", "deltas"),
            ("columnar delta", "columnar with deltas"),
            ("naive compact", "naive and compact"),
            (
                "naive compact columnar delta",
                "naive, compact and columnar with deltas",
            ),
        ] {
            let forms: Vec<_> = forms.split(' ').map(str::to_owned).collect();
            assert_eq!(describe_forms(&forms), expected);
        }
    }
}
