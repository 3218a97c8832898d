//! [`Entry`]: the result of one codec, in the form in which `--baseline` compares it. It comes from
//! a saved file, from this process, or from another process that has measured again.

use serde::{Deserialize, Serialize};

use crate::codec::CodecTimes;
use crate::renewals::{DeltaSeries, RenewalComparison};
use crate::rounds::Rounds;
use crate::timing::{Measurement, Timing};

/// The result of a format, or of a series of deltas.
#[derive(Clone, Serialize, Deserialize)]
pub struct Entry {
    pub(super) name: String,
    /// `None` if the format can't store the batch.
    pub(super) figures: Option<Figures>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Figures {
    pub bytes: usize,
    pub encode: Micros,
    pub decode: Micros,
    pub conditions: Conditions,
}

/// The fastest and the median round of a time, in microseconds.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Micros {
    pub min: f64,
    pub median: f64,
}

/// The circumstances of a time. The JSON reports have these fields for each measurement.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Conditions {
    pub(super) rounds: usize,
    /// `None` if the measurement was too short to tell.
    pub(super) machine_was_busy: Option<bool>,
    pub(super) times_include_page_faults: bool,
    /// Releases before 0.8.0 have not measured the fixed work.
    pub(super) fixed_work_us: Option<Micros>,
}

impl Entry {
    fn new(name: &str, measured: Option<&Measurement>, rounds: Rounds) -> Self {
        Self {
            name: name.to_owned(),
            figures: measured.map(|measured| Figures {
                bytes: measured.bytes,
                encode: measured.encode.into(),
                decode: measured.decode.into(),
                conditions: Conditions::of(rounds),
            }),
        }
    }

    /// An entry for each codec.
    pub fn of_codecs(times: &CodecTimes) -> Vec<Self> {
        let results = times.results.iter();
        results
            .map(|codec| Self::new(&codec.name, codec.result.as_ref().ok(), times.rounds))
            .collect()
    }

    /// The mean size and the times of a delta in each series, under its `delta_name`. If the
    /// deltas can't be made, there is one entry without figures.
    pub fn of_renewals(renewals: &RenewalComparison) -> Vec<Self> {
        let name = |changed| delta_name(changed, renewals.snapshot_every);
        let Ok(series) = &renewals.series else {
            return vec![Self::new(&name(0), None, Rounds::default())];
        };
        let entry = |series: &DeltaSeries| {
            let measured = Measurement {
                bytes: series.mean_delta_bytes.round() as usize,
                encode: series.make,
                decode: series.apply,
            };
            Self::new(&name(series.changed), Some(&measured), series.rounds)
        };
        series.iter().map(entry).collect()
    }

    pub(super) fn find<'a>(entries: &'a [Self], name: &str) -> Option<&'a Self> {
        entries.iter().find(|entry| entry.name == name)
    }
}

impl From<Timing> for Micros {
    fn from(timing: Timing) -> Self {
        Self {
            min: timing.min * 1e6,
            median: timing.median * 1e6,
        }
    }
}

impl Conditions {
    /// The conditions of the times from these rounds.
    pub fn of(rounds: Rounds) -> Self {
        Self {
            rounds: rounds.count,
            machine_was_busy: rounds.was_busy(),
            times_include_page_faults: rounds.has_page_faults,
            fixed_work_us: Some(Micros {
                min: rounds.fastest_fixed_work.as_secs_f64() * 1e6,
                median: rounds.median_fixed_work.as_secs_f64() * 1e6,
            }),
        }
    }
}

/// The name of a series of deltas beside the names of formats. It has both parameters of the
/// series, because only equal series can be compared.
pub(super) fn delta_name(changed: usize, snapshot_every: u32) -> String {
    format!("delta ({changed} new, every {snapshot_every})")
}

/// The model of the processor, or its architecture where the system names no model.
pub fn processor() -> String {
    let info = std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = info
        .lines()
        .find_map(|line| line.strip_prefix("model name")?.split_once(':'));
    model
        .map_or(std::env::consts::ARCH, |(_, name)| name.trim())
        .to_owned()
}
