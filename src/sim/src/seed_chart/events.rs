//! [`EventLines`]: as many lines of a transcript as fit into a page.

use std::time::Duration;

/// Maximum size of the lines of a chart.
const MAX_BYTES: usize = 2_000_000;

/// Number of the last lines that are kept before all others. They lead to the violation, if there
/// is one.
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
    /// Adds a line. `quiet_for` is the time since the last fault or outage: the longer, the earlier
    /// the line is left out.
    pub(super) fn push(&mut self, text: &str, quiet_for: Duration) {
        let text = text.trim_start().to_owned();
        self.bytes += text.len();
        self.lines.push(Line { text, quiet_for });
        if self.bytes > 2 * MAX_BYTES {
            self.shorten();
        }
    }

    /// The kept lines, and the number of the others.
    pub(super) fn finish(mut self) -> (Vec<String>, u64) {
        self.shorten();
        (
            self.lines.into_iter().map(|line| line.text).collect(),
            self.omitted,
        )
    }

    fn shorten(&mut self) {
        let earlier = self.lines.len().saturating_sub(LAST_LINES);
        let mut by_removal: Vec<_> = self.lines.iter_mut().collect();
        by_removal[..earlier].sort_by_key(|line| std::cmp::Reverse(line.quiet_for));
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
