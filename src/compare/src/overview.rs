//! Turns the measurements of one batch into the parts of a report: a title, the rows of a table,
//! and notes. The terminal output of `leasehold compare`, its HTML page and the library all build
//! their reports from an [`Overview`].

use leasehold_format::codec::{Format, naive_size};
use leasehold_text::numbers::{against_naive, count, size_ratio};
use leasehold_text::wrap::paragraphs;

use crate::codec::{CodecResult, CodecTimes};
use crate::subject::{AgedSizes, Subject};
use crate::table::{TableRow, format_table};

/// The note that a report shows if `compact` had to use `compact-v2` for the batch.
pub const COMPACT_V2_NOTE: &str = "compact is compact-v2 here, a fix that no release of Ignite has yet. The batch has \
     more than 8 node ids under at most 8 names, which Ignite 3.1.0 misreads.";

const ZONES_NOTE: &str = "naive can't store distribution zones, so its size counts them as tables.";

/// The results of codecs, compared with `naive`.
#[derive(Clone, Debug)]
pub struct Overview {
    /// Where the batch comes from, such as the name of its file.
    pub description: String,
    /// Sentences on the batch, and on the saving of `compact`.
    pub facts: Vec<String>,
    /// The number of leases in the batch.
    pub leases: usize,
    /// The size in `naive`, which is known even if that format can't store the batch.
    pub naive_bytes: usize,
    /// The sizes that the batch would have if its leases were a month old. `None` if their starts
    /// are real, or if they are at least three days old already.
    pub aged: Option<AgedSizes>,
    /// The measurements from which `rows` was formatted.
    pub times: CodecTimes,
    /// The rows of the printed table: one for `naive`, and one for each other codec that could be
    /// measured.
    pub rows: Vec<TableRow>,
    /// Sentences on the codecs, such as why one has no row.
    pub notes: Vec<String>,
}

impl Overview {
    /// Describes all results in `times`.
    pub fn new(subject: &Subject, times: CodecTimes) -> Self {
        let batch = subject.batch();
        let naive_bytes = naive_size(batch);
        let naive = times.get(Format::Naive.name());
        let mut rows = Vec::new();
        let mut notes = Vec::new();
        for CodecResult { name, result } in &times.results {
            let is_naive = name == Format::Naive.name();
            match result {
                Ok(measured) if is_naive => rows.push(TableRow::new(name, measured, None)),
                Ok(measured) => rows.push(TableRow {
                    size_ratio: size_ratio(measured.bytes, naive_bytes),
                    ..TableRow::new(name, measured, naive)
                }),
                Err(_) if is_naive && batch.first_zone().is_some() => {
                    rows.push(TableRow {
                        name: name.clone(),
                        bytes: count(naive_bytes as u64),
                        ..TableRow::default()
                    });
                    notes.push(ZONES_NOTE.to_owned());
                }
                Err(_) => notes.extend(times.describe_failure(name)),
            }
        }
        if Format::Compact.variant_for(batch) == Format::CompactV2 {
            notes.push(COMPACT_V2_NOTE.to_owned());
        }
        notes.extend(times.rounds.waits_note().map(str::to_owned));
        let mut facts = subject.facts();
        if let Some(compact) = times.get(Format::Compact.name()) {
            let saving = against_naive(compact.bytes as u64, naive_bytes as u64);
            facts.push(format!("compact is {saving}."));
        }
        if let Some(aged) = subject.aged() {
            let saving = aged.saving();
            facts.push(format!(
                "When the leases are a month old (--age 30d), it is {saving}."
            ));
        }
        Self {
            description: subject.description().to_owned(),
            facts,
            leases: batch.len(),
            naive_bytes,
            aged: subject.aged(),
            times,
            rows,
            notes,
        }
    }

    /// Formats `rows` as a table with a header.
    pub fn table(&self) -> String {
        format_table("format", Format::Naive.name(), &self.rows)
    }

    /// The title, the table, the number of rounds and the notes.
    pub fn text(&self) -> String {
        self.text_with(&format!("\n{}", self.method()))
    }

    /// The line that says how the times were measured.
    pub fn method(&self) -> String {
        let rounds = self.times.rounds.count;
        format!("The times are medians of {rounds} rounds, without a store.\n")
    }

    /// The whole report as text: the title, the table, then `lines`, in which the caller says how
    /// the times were measured, and the notes.
    pub fn text_with(&self, lines: &str) -> String {
        let table = self.table();
        let (facts, notes) = (paragraphs(&self.facts), paragraphs(&self.notes));
        format!("{}:\n{facts}\n{table}{lines}{notes}", self.description)
    }
}
