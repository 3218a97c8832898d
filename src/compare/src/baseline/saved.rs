//! [`Baseline`]: an earlier output of `compare --json`, which `--baseline` reads.
//!
//! `differences.rs` compares its figures with new ones. The file may come from an earlier release,
//! so only the fields that the comparison needs are required.

use leasehold_format::codec::breakdown::{BatchProfile, estimate_size};
use leasehold_format::quoting::escape_control;
use leasehold_text::numbers::counted;
use serde::Deserialize;
use thiserror::Error;

use crate::baseline::entry::{Conditions, Entry, Figures, Micros, delta_name};
use crate::subject::Subject;
use crate::sweep::Point;

/// The error for a baseline that is about other leases, or is another kind of report.
#[derive(Debug, Error)]
#[error(
    "--baseline {file} {problem}: repeat the flags with which it was saved, or save a new baseline"
)]
pub struct Mismatch {
    file: String,
    problem: String,
}

/// The saved results of one batch, or of a sweep.
#[derive(Deserialize)]
pub struct Baseline {
    /// The name of the file in messages. The caller sets it.
    #[serde(skip)]
    pub file: String,
    /// The version of the program that has written the file.
    pub version: String,
    /// The time of the measurement, in RFC 3339.
    pub date: String,
    /// The model of the processor.
    pub processor: String,
    /// The name of the workload, the file or the cluster.
    batch: String,
    /// Names the flags that have varied a workload. Release 0.3.0 does not write this field.
    description: Option<String>,
    /// The number of leases of a single batch. A sweep has it in each of its `results`.
    leases: Option<usize>,
    /// Identifies a single batch. Releases before 0.8.0 don't write this field.
    leases_checksum: Option<String>,
    granted_within_ms: Option<u64>,
    entropy_bytes: Option<u64>,
    /// The conditions of `formats` and `lease_lists`.
    #[serde(skip)]
    conditions: Conditions,
    #[serde(default)]
    formats: Vec<SavedFormat>,
    #[serde(default)]
    lease_lists: Vec<SavedFormat>,
    #[serde(default)]
    delta: SavedDeltas,
    #[serde(default)]
    results: Vec<SavedFormat>,
}

/// The result of one format. It has no figures if the format could not store the batch.
#[derive(Deserialize)]
struct SavedFormat {
    format: String,
    /// The kind of list, in an entry of `lease_lists`.
    names: Option<String>,
    bytes: Option<usize>,
    encode_us: Option<Micros>,
    decode_us: Option<Micros>,
    error: Option<String>,
    leases: Option<usize>,
    nodes: Option<u64>,
    partitions: Option<u64>,
    age_ms: Option<u64>,
    leases_checksum: Option<String>,
    /// Only an entry of `results` has these fields.
    #[serde(flatten)]
    conditions: Conditions,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct SavedDeltas {
    snapshot_every: u32,
    renewals: Vec<SavedSeries>,
}

#[derive(Deserialize)]
struct SavedSeries {
    changed: usize,
    mean_delta_bytes: f64,
    make_us: Micros,
    apply_us: Micros,
    #[serde(flatten)]
    conditions: Conditions,
}

impl Baseline {
    /// Parses a saved report. The caller must look at its [`defect`](Self::defect).
    pub fn parse(json: &[u8]) -> serde_json::Result<Self> {
        // `flatten` would keep all unknown fields of a large file in memory.
        Ok(Self {
            conditions: serde_json::from_slice(json)?,
            ..serde_json::from_slice(json)?
        })
    }

    /// Says in a few words why this report is no comparison of the formats. `None` if it is one.
    pub fn defect(&self) -> Option<&'static str> {
        let mut formats = self.formats.iter().chain(&self.results).peekable();
        if formats.peek().is_none() {
            return Some("it has no results");
        }
        formats
            .any(|format| {
                format.error.is_none() && format.entry(format.conditions).figures.is_none()
            })
            .then_some("a format lacks its size or its times")
    }

    /// The saved entries of this batch. `point` is the value of the batch in a sweep. Fails if the
    /// file is about other leases.
    pub fn entries(&self, subject: &Subject, point: Option<Point>) -> Result<Vec<Entry>, Mismatch> {
        let leases = subject.batch().len();
        match (point, self.leases) {
            (Some(point), None) => {
                let checksum = subject.checksum();
                let mut entries = Vec::new();
                for result in &self.results {
                    let is_of_subject = match &result.leases_checksum {
                        Some(saved) => *saved == checksum,
                        None => self.has_description_of(subject) && result.is_at(point, leases),
                    };
                    // Two points can give the same batch.
                    if is_of_subject && Entry::find(&entries, &result.format).is_none() {
                        entries.push(result.entry(result.conditions));
                    }
                }
                if entries.is_empty() {
                    return Err(self.mismatch(&format!(
                        "lacks the batch \"{}\", or has other leases in it",
                        point.describe(leases)
                    )));
                }
                Ok(entries)
            }
            (None, Some(saved)) if saved != leases => Err(self.mismatch(&format!(
                "has {}, but this batch has {}",
                counted(saved as u64, "lease"),
                counted(leases as u64, "lease")
            ))),
            (None, Some(_)) if self.has_leases_of(subject) => {
                let formats = self.formats.iter().chain(&self.lease_lists);
                let entries = formats.map(|format| format.entry(self.conditions));
                Ok(entries.chain(self.delta.entries()).collect())
            }
            (None, Some(_)) => {
                let saved = self.description.as_ref().unwrap_or(&self.batch);
                let saved = saved.replace('\n', " ");
                Err(self.mismatch(&format!(
                    "is about \"{:.200}\", but the leases of this batch differ from those, for example in their holders or ages",
                    escape_control(&saved, &['\t'])
                )))
            }
            // The formats take turns with more codecs in the report of a single batch, which
            // changes their times.
            (Some(_), Some(_)) => Err(self.mismatch(
                "is the report of one batch, but --leases or a list gives another report",
            )),
            (None, None) => Err(self.mismatch(
                "is the report of --leases or of a list, but this is the report of one batch",
            )),
        }
    }

    /// Whether the single batch of this file has the leases of `subject`, given that their numbers
    /// are equal.
    fn has_leases_of(&self, subject: &Subject) -> bool {
        if let Some(checksum) = &self.leases_checksum {
            return *checksum == subject.checksum();
        }
        // An older file has two figures that depend on the leases and on no format. A later release
        // may estimate the entropy differently, so an equal description can stand in for that one.
        let batch = subject.batch();
        let ages = BatchProfile::of(batch).granted_within_ms;
        self.granted_within_ms.is_none_or(|saved| saved == ages)
            && (self.has_description_of(subject)
                || self.entropy_bytes == Some(estimate_size(batch)))
    }

    fn has_description_of(&self, subject: &Subject) -> bool {
        match &self.description {
            Some(description) => description == subject.description(),
            None => self.batch == subject.name(),
        }
    }

    fn mismatch(&self, problem: &str) -> Mismatch {
        Mismatch {
            file: self.file.clone(),
            problem: problem.to_owned(),
        }
    }
}

impl SavedFormat {
    /// Whether this result of a sweep belongs to the batch of `point`, which has this number of
    /// leases.
    fn is_at(&self, point: Point, leases: usize) -> bool {
        let number = match point {
            Point::Leases(_) => Some(leases as u64)
                .filter(|_| self.nodes.or(self.partitions).or(self.age_ms).is_none()),
            Point::Nodes(_) => self.nodes,
            Point::Partitions(_) => self.partitions,
            Point::Age(_) => self.age_ms,
        };
        self.leases == Some(leases) && number == Some(point.number())
    }

    fn entry(&self, conditions: Conditions) -> Entry {
        let name = match &self.names {
            Some(list) => format!("{} ({list})", self.format),
            None => self.format.clone(),
        };
        let figures = || {
            Some(Figures {
                bytes: self.bytes?,
                encode: self.encode_us?,
                decode: self.decode_us?,
                conditions,
            })
        };
        Entry {
            name,
            figures: figures(),
        }
    }
}

impl SavedDeltas {
    fn entries(&self) -> impl Iterator<Item = Entry> {
        self.renewals.iter().map(|series| Entry {
            name: delta_name(series.changed, self.snapshot_every),
            figures: Some(Figures {
                bytes: series.mean_delta_bytes.round() as usize,
                encode: series.make_us,
                decode: series.apply_us,
                conditions: series.conditions,
            }),
        })
    }
}
