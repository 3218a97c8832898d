//! [`RepeatedWarnings`]: keeps a long simulation from printing the same warning hundreds of times.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tracing::field::Field;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, Layer};

use crate::output::{count, wrapped_text};

/// Maximum number of different warnings that are counted. Further ones are logged each time.
const MAX_KINDS: usize = 1_000;

/// A layer of the log that passes only the first warning of each kind, and counts the others.
/// Warnings are of one kind if their messages differ only in numbers. Clones share the counts.
#[derive(Clone, Debug, Default)]
pub(crate) struct RepeatedWarnings(Arc<Mutex<BTreeMap<String, u64>>>);

impl RepeatedWarnings {
    fn counts(&self) -> MutexGuard<'_, BTreeMap<String, u64>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts a warning, and returns whether to log it.
    fn add(&self, message: &str) -> bool {
        let kind = without_numbers(message);
        let mut counts = self.counts();
        if let Some(count) = counts.get_mut(&kind) {
            *count += 1;
            return false;
        }
        if counts.len() < MAX_KINDS {
            counts.insert(kind, 1);
        }
        true
    }

    /// Number of warnings that were not logged.
    pub(crate) fn omitted(&self) -> u64 {
        self.counts().values().map(|count| count - 1).sum()
    }

    /// A text with the count of each warning that was repeated.
    pub(crate) fn descriptions(&self) -> Vec<String> {
        self.counts()
            .iter()
            .filter(|(_, times)| **times > 1)
            .map(|(kind, times)| wrapped_text(&format!("warning, {} times: {kind}", count(*times))))
            .collect()
    }
}

impl<S: Subscriber> Layer<S> for RepeatedWarnings {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        if *event.metadata().level() != Level::WARN {
            return true;
        }
        let mut message = String::new();
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
            if field.name() == "message" {
                message = format!("{value:?}");
            }
        });
        self.add(&message)
    }
}

/// Replaces each word that begins with a digit by `…`.
fn without_numbers(message: &str) -> String {
    let words = message.split(' ').map(|word| {
        if word.starts_with(|first: char| first.is_ascii_digit()) {
            "…"
        } else {
            word
        }
    });
    words.collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_that_differ_only_in_numbers_are_logged_once() {
        let warnings = RepeatedWarnings::default();
        let messages = [
            "outage 1 began",
            "driver stepped down",
            "outage 2 began",
            "outage 10 began",
        ];
        assert_eq!(
            messages.map(|message| warnings.add(message)),
            [true, true, false, false]
        );
        assert_eq!(warnings.omitted(), 2);
        assert_eq!(
            warnings.descriptions(),
            ["warning, 3 times: outage … began"]
        );
    }
}
