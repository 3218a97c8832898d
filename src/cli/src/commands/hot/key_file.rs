//! The key statistics of a file, for `leasehold hot --file`.

use leasehold_daemon::server::api::KeyDistribution;
use leasehold_input::key_list;
use leasehold_sketch::key::MAX_KEY_LEN;
use leasehold_sketch::quantiles::MAX_WEIGHT;
use leasehold_sketch::split::WeightDistribution;
use leasehold_sketch::statistics::{StatisticsMode, TableStatistics};
use serde::Serialize;

use crate::args::input_file::Input;
use crate::output::{CommandError, Context, warn};

/// Statistics of the keys in a file.
#[derive(Debug, Serialize)]
pub(super) struct KeyFileStatistics {
    /// The number of non-empty lines, each of which has one key.
    pub lines: u64,
    /// Sum of the weights of all keys.
    pub weight: u64,
    /// Number of keys longer than [`MAX_KEY_LEN`].
    pub truncated: u64,
    /// Hot keys and split points.
    pub keys: KeyDistribution,
}

/// Reads one key per line, optionally with a tab and a weight.
pub(super) fn read_keys(input: &Input, parts: usize) -> Result<KeyFileStatistics, CommandError> {
    let name = input.name();
    let mut statistics = TableStatistics::new(StatisticsMode::Weight);
    let mut truncated = 0;
    let mut add = |key: &str, weight| {
        let sum = statistics.weight().checked_add(weight);
        if sum.is_none_or(|sum| sum > MAX_WEIGHT) {
            return Err(format!("the sum of all weights is above {MAX_WEIGHT}"));
        }
        truncated += u64::from(key.len() > MAX_KEY_LEN);
        statistics.add(key.as_bytes(), weight);
        Ok(())
    };
    let lines = key_list::read(&mut input.open()?, &mut add).context(&name)?;
    if lines.keys == 0 {
        return Err(CommandError::with_context(&name, "the file has no keys"));
    }
    if let Some(warning) = lines.warning() {
        warn(format_args!("{name}: {warning}"));
    }
    Ok(KeyFileStatistics {
        lines: lines.keys,
        weight: statistics.weight(),
        truncated,
        keys: KeyDistribution::new(&WeightDistribution::of([&statistics], 1), parts),
    })
}
