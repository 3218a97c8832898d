//! The settings of balancing.

use serde::{Deserialize, Serialize};

/// What decides which node holds a lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum BalancePolicy {
    /// The number of leases: all nodes have the same share.
    #[default]
    Count,
    /// The leader of its group, or a hash. Leases stay where they are.
    Off,
    /// The cost of the requests that the nodes serve.
    Load,
}

impl BalancePolicy {
    /// All policies.
    pub const ALL: [Self; 3] = [Self::Count, Self::Load, Self::Off];

    /// The name in settings.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Count => "count",
            Self::Off => "off",
            Self::Load => "load",
        }
    }
}

/// Configuration of balancing. All numbers but `cooldown_ms` apply only to balancing by load. "Load" is the cost of requests in a window of 10 seconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct BalanceConfig {
    /// The policy.
    pub by: BalancePolicy,
    /// Maximum number of leases that begin to move per tick, 1 to 10,000.
    pub max_moves: u32,
    /// Leases begin to move when a node's load is more than this percentage above the average.
    pub begin_percent: u32,
    /// They stop when no node's load is more than this percentage above the average.
    pub end_percent: u32,
    /// Until this time after its start a lease does not move by load, and moves last by count. Milliseconds.
    pub cooldown_ms: u64,
    /// A lease does not move if it causes less than this part of the average load, in thousandths.
    pub min_gain: u32,
    /// No lease moves while the average load is below this cost: differences may be random.
    pub min_load: u64,
}

impl Default for BalanceConfig {
    fn default() -> Self {
        Self {
            by: BalancePolicy::default(),
            max_moves: 10,
            begin_percent: 10,
            end_percent: 3,
            cooldown_ms: 60_000,
            min_gain: 1,
            min_load: 1_000,
        }
    }
}

const MAX_MOVES: u32 = 10_000;

impl BalanceConfig {
    /// Checks the ranges of the values.
    ///
    /// # Errors
    /// A description of the first value that is out of range.
    pub fn validate(&self) -> Result<(), String> {
        let Self {
            max_moves,
            begin_percent,
            end_percent,
            min_gain,
            ..
        } = *self;
        if !(1..=MAX_MOVES).contains(&max_moves) {
            return Err(format!(
                "max_moves = {max_moves} is outside 1..={MAX_MOVES}"
            ));
        }
        if end_percent >= begin_percent {
            return Err(format!(
                "end_percent = {end_percent} must be below begin_percent = {begin_percent}"
            ));
        }
        if min_gain > 1_000 {
            return Err(format!("min_gain = {min_gain} is outside 0..=1000"));
        }
        Ok(())
    }
}
