//! [`Baseline`]: an earlier output of `compare --json`, which `--baseline` reads.
//!
//! `differences.rs` compares its figures with new ones. The file may come from an earlier release,
//! so only the fields that the comparison needs are required.

use std::path::Path;

use leasehold_compare::subject::Subject;
use leasehold_compare::timing::{Measurement, Timing};
use serde::Deserialize;

use crate::baseline_file;
use crate::formats::compare::renewals::delta_name;
use crate::formats::compare::sweep::Point;
use crate::input::Input;
use crate::output::{CommandError, counted, escape_control};

/// The saved results of one batch, or of a sweep.
#[derive(Deserialize)]
pub(super) struct Baseline {
    #[serde(skip)]
    pub file: String,
    pub version: String,
    pub date: String,
    pub processor: String,
    /// The name of the workload, the file or the cluster.
    batch: String,
    /// Names the flags that have varied a workload. Release 0.3.0 does not write this field.
    description: Option<String>,
    /// The number of leases of a single batch. A sweep has it in each of its `results`.
    leases: Option<usize>,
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
    encode_us: Option<SavedTime>,
    decode_us: Option<SavedTime>,
    error: Option<String>,
    leases: Option<usize>,
    nodes: Option<u64>,
    partitions: Option<u64>,
    age_ms: Option<u64>,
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
    make_us: SavedTime,
    apply_us: SavedTime,
}

/// A time in microseconds.
#[derive(Clone, Copy, Deserialize)]
struct SavedTime {
    min: f64,
    median: f64,
}

impl Baseline {
    /// Reads a file, or standard input for `-`.
    pub(crate) fn read(path: &Path) -> Result<Self, CommandError> {
        let file = Input::new(path.to_owned()).name();
        let refuse = |why: &str| {
            CommandError::Usage(format!(
                "--baseline {file} is not a saved comparison of the formats ({why}): save one with `leasehold compare --json`, without --steps, --exchange or --sketches"
            ))
        };
        let baseline: Self =
            baseline_file::read(path, |json| serde_json::from_slice(json), refuse)?;
        let mut formats = baseline.formats.iter().chain(&baseline.results).peekable();
        if formats.peek().is_none() {
            return Err(refuse("it has no results"));
        }
        if formats.any(|format| format.error.is_none() && format.measurement().is_none()) {
            return Err(refuse("a format lacks its size or its times"));
        }
        Ok(Self { file, ..baseline })
    }

    /// The saved figures of this batch, by the names of their formats. `point` is the value of the
    /// batch in a sweep. Fails if the file is about another batch.
    pub(crate) fn measurements(
        &self,
        subject: &Subject,
        point: Option<Point>,
    ) -> Result<Vec<(String, Measurement)>, CommandError> {
        let (saved, present) = match &self.description {
            Some(description) => (description.as_str(), subject.description()),
            None => (self.batch.as_str(), subject.name()),
        };
        if saved != present {
            let [saved, present] =
                [saved, present].map(|text| escape_control(&text.replace('\n', " ")).into_owned());
            return Err(self.mismatch(&format!(
                "is about \"{saved:.200}\", but this batch is \"{present}\""
            )));
        }
        let leases = subject.batch().len();
        match (point, self.leases) {
            (Some(point), None) => {
                let results = self
                    .results
                    .iter()
                    .filter(|result| result.is_at(point, leases));
                let measurements: Vec<_> = results.filter_map(SavedFormat::measurement).collect();
                if measurements.is_empty() {
                    return Err(
                        self.mismatch(&format!("lacks the batch \"{}\"", point.describe(leases)))
                    );
                }
                Ok(measurements)
            }
            (None, Some(saved)) if saved == leases => {
                let formats = self.formats.iter().chain(&self.lease_lists);
                Ok(formats
                    .filter_map(SavedFormat::measurement)
                    .chain(self.delta.measurements())
                    .collect())
            }
            (None, Some(saved)) => Err(self.mismatch(&format!(
                "has {}, but this batch has {}",
                counted(saved as u64, "lease"),
                counted(leases as u64, "lease")
            ))),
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

    fn mismatch(&self, problem: &str) -> CommandError {
        CommandError::Usage(format!(
            "--baseline {} {problem}: repeat the flags with which it was saved, or save a new baseline",
            self.file
        ))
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

    fn measurement(&self) -> Option<(String, Measurement)> {
        let name = match &self.names {
            Some(list) => format!("{} ({list})", self.format),
            None => self.format.clone(),
        };
        let measurement = Measurement {
            bytes: self.bytes?,
            encode: self.encode_us?.timing(),
            decode: self.decode_us?.timing(),
        };
        Some((name, measurement))
    }
}

impl SavedDeltas {
    fn measurements(&self) -> impl Iterator<Item = (String, Measurement)> {
        self.renewals.iter().map(|series| {
            let measurement = Measurement {
                bytes: series.mean_delta_bytes.round() as usize,
                encode: series.make_us.timing(),
                decode: series.apply_us.timing(),
            };
            (delta_name(series.changed, self.snapshot_every), measurement)
        })
    }
}

impl SavedTime {
    fn timing(self) -> Timing {
        Timing {
            min: self.min / 1e6,
            median: self.median / 1e6,
            p99: None,
        }
    }
}
