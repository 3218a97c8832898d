//! Compares the rows of a listing with the number that the listing itself states.

use leasehold_text::numbers::{count, counted};

use crate::listing::lines::Line;

/// A line which shows that the file lacks rows.
pub(super) struct MissingRows {
    pub line: u32,
    pub why: String,
}

/// Counts rows, and remembers the first sign that some are missing.
#[derive(Default)]
pub(super) struct RowCounts {
    /// The number of rows since the last line with a count.
    rows: u64,
    /// The line with the number of partitions of the current topic, and that number.
    topic: Option<(u32, u64)>,
    missing: Option<MissingRows>,
}

impl RowCounts {
    pub(super) const fn add_row(&mut self) {
        self.rows += 1;
    }

    /// Takes note of a footer such as `(6 rows)`, or of a row of dots that stands for omitted rows.
    /// Returns false for any other line.
    pub(super) fn add_footer(&mut self, line: &Line) -> bool {
        if let Some(stated) = line.row_count() {
            self.end_topic();
            self.compare(line.number, stated, "row");
        } else if line.is_ellipsis() {
            self.report(line.number, "it stands for omitted rows".to_owned());
        } else {
            return false;
        }
        true
    }

    /// Takes note of the line with which Kafka begins a topic. Returns false for any other line.
    pub(super) fn add_topic(&mut self, line: &Line) -> bool {
        let Some(stated) = line.partition_count() else {
            return false;
        };
        self.end_topic();
        self.rows = 0;
        self.topic = Some((line.number, stated));
        true
    }

    /// Call this before rows that belong to no topic.
    pub(super) fn end_topic(&mut self) {
        if let Some((line, stated)) = self.topic.take() {
            self.compare(line, stated, "partition");
        }
    }

    pub(super) fn finish(mut self) -> Option<MissingRows> {
        self.end_topic();
        self.missing
    }

    fn compare(&mut self, line: u32, stated: u64, noun: &str) {
        let found = std::mem::take(&mut self.rows);
        if found < stated {
            let (stated, found) = (counted(stated, noun), count(found));
            let why = format!("it counts {stated}, but the file has only {found} of them");
            self.report(line, why);
        }
    }

    fn report(&mut self, line: u32, why: String) {
        self.missing.get_or_insert(MissingRows { line, why });
    }
}
