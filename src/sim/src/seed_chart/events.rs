//! Limits the event log that is shown with a chart. A long run has more lines than a web page can
//! hold, so [`EventLines`] keeps the most interesting ones: the end of the run, and the lines that
//! closely follow a fault or an outage.

use std::time::Duration;

/// The maximum number of bytes that all event lines of a chart may take.
const MAX_BYTES: usize = 2_000_000;

/// When the event log is too long, its last lines, up to this many, are dropped only after all
/// others. A run ends at its first violation, so these lines show what has led to it.
const LAST_LINES: usize = 2_000;

#[derive(Debug, Default)]
pub(super) struct EventLines {
    lines: Vec<Line>,
    bytes: usize,
    omitted: u64,
}

#[derive(Debug)]
struct Line {
    text: String,
    quiet_for: Duration,
}

impl EventLines {
    /// Adds a line to the event log. `quiet_for` is how long before this line the scenario last
    /// executed an operation, such as a fault, or a partition was last unserved. If the log gets
    /// too large, the lines with the longest `quiet_for` are dropped first, because they are the
    /// least likely to explain a failure.
    pub(super) fn push(&mut self, text: &str, quiet_for: Duration) {
        let text = text.trim_start().to_owned();
        self.bytes += text.len();
        self.lines.push(Line { text, quiet_for });
        if self.bytes > 2 * MAX_BYTES {
            self.shorten();
        }
    }

    /// Returns the lines that fit within the size limit, and the number of lines that were dropped.
    pub(super) fn finish(mut self) -> (Vec<String>, u64) {
        self.shorten();
        (
            self.lines.into_iter().map(|line| line.text).collect(),
            self.omitted,
        )
    }

    fn shorten(&mut self) {
        let before_last_lines = self.lines.len().saturating_sub(LAST_LINES);
        let mut by_removal: Vec<_> = self.lines.iter_mut().collect();
        by_removal[..before_last_lines].sort_by_key(|line| std::cmp::Reverse(line.quiet_for));
        for line in by_removal {
            if self.bytes <= MAX_BYTES {
                break;
            }
            self.bytes -= std::mem::take(&mut line.text).len();
            self.omitted += 1;
        }
        self.lines.retain(|line| !line.text.is_empty());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_transcript_keeps_the_lines_after_faults_and_its_end() {
        let line = |number: u64| format!("{number:0100}");
        let mut lines = EventLines::default();
        for number in 0..100_000 {
            lines.push(&line(number), Duration::from_micros(number % 1_000));
        }
        let (kept, omitted) = lines.finish();
        assert_eq!((kept.len(), omitted), (20_000, 80_000));
        assert!(kept.is_sorted());
        assert!(
            [0, 100, 50_100, 98_999, 99_999]
                .iter()
                .all(|number| kept.contains(&line(*number)))
        );
    }
}
