//! The key statistics that `leasehold compare --sketches` measures, and the work that it times.
//!
//! The cases are those of Apache Druid's benchmark: few distinct keys of 99 bytes, each with weight
//! 1.

use std::hint::black_box;
use std::sync::Arc;

use bytes::Bytes;
use leasehold_format::model::ids::{Incarnation, NodeId, ObjectId};
use leasehold_format::model::lease::LoadReport;

use crate::encoding::{Decoder, Encoding, SketchError, chunks};
use crate::statistics::{KeySnapshot, KeyStatistics, StatisticsMode};

/// The memory limit for the generated statistics. It is so high that no case of the benchmark loses
/// accuracy because of it.
const MAX_STATISTICS_BYTES: usize = 1_000_000_000;

/// Parameters of generated statistics.
#[derive(Clone, Copy, Debug)]
pub struct SketchSample {
    /// Whether quantiles or distinct keys are collected.
    pub mode: StatisticsMode,
    /// Number of tables, at least 1.
    pub tables: usize,
    /// Number of added keys, in all tables together.
    pub keys: usize,
}

impl SketchSample {
    /// The eight cases of the benchmark: each combination of quantiles or distinct keys, 1 or 1,000
    /// tables, and 100,000 or 1,000,000 keys.
    pub fn all() -> impl Iterator<Item = Self> {
        let sizes = [
            (1000, 100_000),
            (1000, 1_000_000),
            (1, 100_000),
            (1, 1_000_000),
        ];
        let modes = [StatisticsMode::Weight, StatisticsMode::Distinct].into_iter();
        modes.flat_map(move |mode| sizes.map(|(tables, keys)| Self { mode, tables, keys }))
    }

    /// The name of the mode in the printed results.
    pub const fn kind(self) -> &'static str {
        match self.mode {
            StatisticsMode::Weight => "quantiles",
            StatisticsMode::Distinct => "distinct",
        }
    }

    /// Generates the keys of this case, and returns their statistics.
    pub fn collect(self) -> Arc<KeySnapshot> {
        let distinct = (0..self.tables.max(5)).map(|number| {
            let table = number % self.tables;
            let key = format!("{table:016}{:016}{:*<67}", number % 5, "");
            (ObjectId::table(table as i32), key)
        });
        let mut keys = KeyStatistics::new(self.mode, MAX_STATISTICS_BYTES);
        for (table, key) in distinct.collect::<Vec<_>>().iter().cycle().take(self.keys) {
            keys.add(*table, key.as_bytes(), 1);
        }
        let load = LoadReport {
            node: Incarnation {
                name: "node1".into(),
                id: NodeId::from_halves(1, 2),
            },
            window: 1,
            sequence: 1,
            costs: [].into(),
        };
        Arc::new(KeySnapshot { load, keys })
    }
}

/// The work that the benchmark times: encoding a node's key statistics, and decoding them again,
/// without a network in between.
#[derive(Debug)]
pub struct SketchTransfer {
    snapshot: Arc<KeySnapshot>,
    encoding: Encoding,
    encoded: Vec<Bytes>,
}

impl SketchTransfer {
    /// Encodes the chunks that [`read`](Self::read) decodes.
    pub fn new(snapshot: &Arc<KeySnapshot>, encoding: Encoding) -> Self {
        let encoded = chunks(Arc::clone(snapshot), None, encoding).collect();
        Self {
            snapshot: Arc::clone(snapshot),
            encoding,
            encoded,
        }
    }

    /// The name of the encoding in the printed results.
    pub const fn name(&self) -> &'static str {
        match self.encoding {
            Encoding::Json => "json",
            Encoding::Binary => "octet",
        }
    }

    /// Encodes the snapshot and drops each chunk, as a node does. Returns the number of bytes.
    pub fn write(&self) -> usize {
        let chunks = chunks(Arc::clone(&self.snapshot), None, self.encoding);
        chunks.map(|chunk| black_box(chunk).len()).sum()
    }

    /// Decodes the snapshot chunk by chunk, as a driver does.
    ///
    /// # Errors
    /// If the decoder refuses the chunks.
    pub fn read(&self) -> Result<KeySnapshot, SketchError> {
        let mut decoder = Decoder::new(self.encoding, MAX_STATISTICS_BYTES);
        self.encoded
            .iter()
            .try_for_each(|chunk| decoder.push(chunk))?;
        decoder.finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transfer_restores_the_statistics() {
        for sample in SketchSample::all().filter(|sample| sample.keys == 100_000) {
            let snapshot = sample.collect();
            assert_eq!(snapshot.keys.tables().len(), sample.tables);
            for encoding in Encoding::ALL {
                let transfer = SketchTransfer::new(&snapshot, encoding);
                let again = SketchTransfer::new(&Arc::new(transfer.read().unwrap()), encoding);
                assert!(again.encoded == transfer.encoded, "{sample:?}");
            }
        }
    }
}
