//! [`Overview`]: the first table of `compare`. It has three formats, a delta, and the figures of the ticket.

use leasehold_compare::formats::Entry;
use leasehold_format::codec::Format;
use serde::Serialize;

use crate::formats::compare::formats::{COMPACT_V2_NOTE, Comparison};
use crate::formats::compare::renewals::RenewalComparison;
use crate::formats::compare::subject::Subject;
use crate::formats::compare::times::micros;
use crate::output::{Table, count, fraction_of_naive, wrapped_text};

/// A result of the benchmark in IGNITE-23496. The times are means of JMH on the machine of the ticket's author.
#[derive(Clone, Copy, Serialize)]
pub(super) struct TicketResult {
    format: &'static str,
    bytes: u64,
    serialize_us: u64,
    deserialize_us: u64,
}

/// The results before and after the ticket's change.
pub(super) const TICKET: [TicketResult; 2] = [
    TicketResult {
        format: Format::Naive.name(),
        bytes: 4_712_658,
        serialize_us: 21_362,
        deserialize_us: 68_862,
    },
    TicketResult {
        format: Format::Compact.name(),
        bytes: 126_503,
        serialize_us: 4_019,
        deserialize_us: 1_321,
    },
];

const TICKET_NOTES: &str = "\
Our naive has the same bytes as Java's. It is much faster because it copies the
constant part of each serialized Java object, and does not interpret it. Java
also sorts and builds lease objects: the last row includes that work. Our times
are minima of many rounds, the ticket's are means on its author's machine.
";

/// The texts of a line of the table.
#[derive(Default)]
struct Line {
    name: String,
    bytes: String,
    of_naive: String,
    write: String,
    read: String,
}

/// The title, the table and the notes below it.
pub(super) struct Overview {
    title: String,
    naive_bytes: u64,
    lines: Vec<Line>,
    notes: String,
}

impl Overview {
    pub(crate) fn new(
        subject: &Subject,
        comparison: &Comparison,
        renewals: &RenewalComparison,
    ) -> Self {
        let mut overview = Self {
            title: subject.title(),
            naive_bytes: comparison.naive_bytes as u64,
            lines: Vec::new(),
            notes: String::new(),
        };
        for format in Format::COMPARED {
            match comparison.result_of(format) {
                Some(Ok(entry)) => overview.add_measured(format.name(), entry),
                Some(Err(_)) if format == Format::Naive && subject.batch.first_zone().is_some() => {
                    overview.add_size(format.name(), overview.naive_bytes);
                    overview.add_note("naive can't store zones. Its size counts them as tables.");
                }
                Some(Err(error)) => overview.add_note(&format!("{format}: {error}")),
                None => {}
            }
        }
        if comparison.compact == Format::CompactV2 {
            overview.add_note(COMPACT_V2_NOTE);
        }
        overview.add_delta(renewals);
        if subject.is_ticket {
            overview.add_ticket(comparison);
        } else {
            overview.notes += "The times are minima of many rounds.\n";
        }
        overview
    }

    fn add_delta(&mut self, renewals: &RenewalComparison) {
        let delta = match renewals.without_changes() {
            Ok(delta) => delta,
            Err(error) => return self.add_note(&format!("delta: {error}")),
        };
        let line = self.measured_line("renewal as a delta", &delta);
        if renewals.bookkeeping_bytes == 0 {
            self.lines.push(line);
            return;
        }
        // Keys and size row are most of what such a renewal stores, so only the sum gets a ratio.
        self.lines.push(Line {
            of_naive: String::new(),
            ..line
        });
        let stored = delta.bytes as u64 + renewals.bookkeeping_bytes;
        self.add_size("  with keys, size row", stored);
    }

    fn add_ticket(&mut self, comparison: &Comparison) {
        self.lines.push(Line::default());
        self.lines.push(Line {
            name: "the ticket, in Java".to_owned(),
            ..Line::default()
        });
        for result in TICKET {
            self.lines.push(Line {
                write: count(result.serialize_us),
                read: count(result.deserialize_us),
                ..self.size_line(result.format, result.bytes)
            });
        }
        if let Some(entry) = &comparison.with_objects {
            self.add_measured("Rust, with objects", entry);
        }
        self.notes += TICKET_NOTES;
    }

    fn add_size(&mut self, name: &str, bytes: u64) {
        self.lines.push(self.size_line(name, bytes));
    }

    fn add_measured(&mut self, name: &str, entry: &Entry) {
        self.lines.push(self.measured_line(name, entry));
    }

    fn add_note(&mut self, note: &str) {
        self.notes += &wrapped_text(note);
        self.notes.push('\n');
    }

    fn size_line(&self, name: &str, bytes: u64) -> Line {
        Line {
            name: name.to_owned(),
            bytes: count(bytes),
            of_naive: fraction_of_naive(bytes, self.naive_bytes),
            ..Line::default()
        }
    }

    fn measured_line(&self, name: &str, entry: &Entry) -> Line {
        Line {
            write: micros(entry.serialize.min),
            read: micros(entry.deserialize.min),
            ..self.size_line(name, entry.bytes as u64)
        }
    }

    pub(crate) fn text(&self) -> String {
        let table = Table::of(&self.lines)
            .left("format", |line| line.name.clone())
            .right("bytes", |line| line.bytes.clone())
            .right("of naive", |line| line.of_naive.clone())
            .right("write µs", |line| line.write.clone())
            .right("read µs", |line| line.read.clone())
            .text();
        format!("{}\n{table}\n{}", self.title, self.notes)
    }
}

#[cfg(test)]
mod tests {
    use leasehold_metadata::catalog::rules::Model;
    use leasehold_scenario::Scenario;

    use super::*;
    use crate::formats::compare::formats::tests::largest_comparison;
    use crate::output::assert_fits_80_columns;

    #[test]
    fn largest_figures_fit_80_columns() {
        let subject = Subject::of_workload("restart-storm".parse().unwrap()).unwrap();
        let renewals = RenewalComparison::measure(&subject.batch, 0, &Scenario::default());
        let comparison = largest_comparison(Model::Leasehold);
        assert_fits_80_columns(&Overview::new(&subject, &comparison, &renewals).text());
    }
}
