//! [`Entry`]: the result of one codec, in the form in which `--baseline` compares it. It comes from
//! a saved file, from this process, or from another process that has measured again.

use leasehold_compare::codec::CodecTimes;
use leasehold_compare::rounds::Rounds;
use leasehold_compare::timing::{Measurement, Timing};
use serde::{Deserialize, Serialize};

/// The result of a format, or of a series of deltas.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Entry {
    pub name: String,
    /// `None` if the format can't store the batch.
    pub figures: Option<Figures>,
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

/// The circumstances of a time. The JSON reports have these fields for each
/// measurement.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Conditions {
    pub rounds: usize,
    /// `None` if the measurement was too short to tell.
    pub machine_was_busy: Option<bool>,
    pub times_include_page_faults: bool,
    /// Releases before 0.8.0 have not measured the fixed work.
    pub fixed_work_us: Option<Micros>,
}

impl Entry {
    pub(super) fn new(name: &str, measured: Option<&Measurement>, rounds: Rounds) -> Self {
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

    pub(super) fn of_codecs(times: &CodecTimes) -> Vec<Self> {
        let results = times.results.iter();
        results
            .map(|codec| Self::new(&codec.name, codec.result.as_ref().ok(), times.rounds))
            .collect()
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
    pub(super) fn of(rounds: Rounds) -> Self {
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

    pub(super) fn was_busy(self) -> bool {
        self.machine_was_busy == Some(true)
    }
}
