//! Named batches for measuring formats: synthetic workloads and batches of simulated clusters.

use std::fmt;
use std::str::FromStr;

use thiserror::Error;

use crate::codec::{DecodeError, decode};
use crate::model::batch::LeaseBatch;
use crate::model::shape::Shape;
use crate::model::workload::Workload;

/// A named batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Sample {
    /// A generated batch.
    Synthetic(Workload),
    /// A generated batch with the features of Ignite's dumps: [`Shape::IGNITE`].
    Ignite,
    /// A recorded batch.
    Live(LiveBatch),
}

/// The leases of a simulated cluster after its start, or after pauses, restarts or changes of its
/// tables. Unlike in a synthetic workload, many leases have the same start, and starts depend on
/// the holder.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct LiveBatch {
    name: &'static str,
    /// The encoded batch.
    bytes: &'static [u8],
}

macro_rules! live {
    ($name:literal) => {
        Sample::Live(LiveBatch {
            name: $name,
            bytes: include_bytes!(concat!("../../samples/", $name, ".bin")),
        })
    };
}

impl Sample {
    /// All samples, the synthetic ones first.
    pub const ALL: [Self; 14] = [
        Self::Synthetic(Workload::Reference),
        Self::Synthetic(Workload::Steady),
        Self::Synthetic(Workload::Churn),
        Self::Synthetic(Workload::Failover),
        Self::Synthetic(Workload::Large),
        Self::Ignite,
        live!("run"),
        live!("month"),
        live!("pauses"),
        live!("forty-nodes"),
        live!("table-churn"),
        live!("restart-storm"),
        live!("creations"),
        live!("zones"),
    ];

    /// The name of the sample on the command line and in reports.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Synthetic(workload) => workload.name(),
            Self::Ignite => "ignite",
            Self::Live(live) => live.name,
        }
    }

    /// Generates or decodes the batch. Decoding can fail only if the program's embedded data is
    /// damaged.
    pub fn batch(self) -> Result<LeaseBatch, DecodeError> {
        match self {
            Self::Synthetic(workload) => Ok(workload.generate()),
            Self::Ignite => Ok(Shape::IGNITE.generate()),
            Self::Live(live) => Ok(decode(live.bytes)?.batch),
        }
    }
}

impl fmt::Debug for LiveBatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

impl fmt::Display for Sample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

impl FromStr for Sample {
    type Err = UnknownSample;

    fn from_str(text: &str) -> Result<Self, UnknownSample> {
        let found = Self::ALL
            .into_iter()
            .find(|sample| sample.name().eq_ignore_ascii_case(text));
        found.ok_or_else(|| UnknownSample(text.to_owned()))
    }
}

/// A text that is not the name of a [`Sample`].
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("`{0}` is not a workload: expected one of {names}", names = Sample::ALL.map(Sample::name).join(", "))]
pub struct UnknownSample(String);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_round_trip() {
        for sample in Sample::ALL {
            assert_eq!(sample.name().parse(), Ok(sample));
        }
        assert_eq!("Pauses".parse::<Sample>().map(Sample::name), Ok("pauses"));
        let error = "pause".parse::<Sample>().unwrap_err().to_string();
        assert!(
            Sample::ALL
                .iter()
                .all(|sample| error.contains(sample.name()))
        );
    }
}
