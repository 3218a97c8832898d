//! Settings of the connections between a driver and its nodes: protocol versions, time limits and
//! batching.
//!
//! *Batching* means that offers, answers and requests to stop a renewal are collected for a short
//! time, and then sent in one packet. Each of them is one *row* of that packet. It has nothing to
//! do with a batch of leases.

use std::time::Duration;

use leasehold_format::model::identity::ClusterIdentity;
use thiserror::Error;

use crate::compression::CompressionLevel;
use crate::message::MAX_ROWS_PER_PACKET;
use crate::packet::VersionRange;

/// The number of collected rows at which a packet is sent, if [`BatchingConfig::min_rows`] is −1.
pub const DEFAULT_PACKET_ROWS: u64 = 8192;

/// The size of the collected rows at which a packet is sent, if [`BatchingConfig::min_bytes`] is
/// −1.
const DEFAULT_PACKET_BYTES: u64 = 1 << 20;

/// Estimated size of an offer or a reply in a packet, bytes.
const ROW_BYTES: u64 = 64;

/// The largest allowed [`BatchingConfig::flush`]. Offers and their answers wait for that time, so a
/// longer one would delay new leases.
const MAX_FLUSH: Duration = Duration::from_millis(500);

/// The smallest allowed [`BatchingConfig::queue_bytes`].
pub const MIN_QUEUE_BYTES: u64 = 4096;

/// Settings of a driver for connections from its nodes.
#[derive(Clone, PartialEq, Debug)]
pub struct ConnectionConfig {
    /// The driver's cluster.
    pub cluster: ClusterIdentity,
    /// Name of the driver's machine. Packets to nodes on the same machine are not compressed.
    pub host: String,
    /// Protocol versions that the driver supports.
    pub versions: VersionRange,
    /// Batching and compression.
    pub batching: BatchingConfig,
    /// Maximum difference between two clocks of the cluster.
    pub max_skew: Duration,
    /// Duration of a lease.
    pub lease_interval: Duration,
    /// Maximum time that a replica takes to catch up before it accepts a lease.
    pub catch_up: Duration,
    /// Interval between heartbeats of each side.
    pub heartbeat: Duration,
}

/// Settings for batching, compression and queueing. A sender collects rows, such as offers or their
/// answers, and sends them in one packet as soon as it reaches `min_rows`, `min_bytes` or `flush`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BatchingConfig {
    /// Compression of packets to other machines.
    pub compression: CompressionLevel,
    /// The collected rows are sent once there are this many. −1 selects the default of 8,192.
    pub min_rows: i64,
    /// The collected rows are sent once their estimated size reaches this many bytes. −1 selects
    /// the default of 1 MiB.
    pub min_bytes: i64,
    /// The collected rows are sent once the oldest has waited this long. At most 500 ms.
    pub flush: Duration,
    /// Maximum number of bytes in flight to a receiver; at least [`MIN_QUEUE_BYTES`]. This crate
    /// does no I/O, so the code that moves the bytes must enforce this limit.
    pub queue_bytes: u64,
    /// Maximum number of rows in a packet, from 1 to [`MAX_ROWS_PER_PACKET`]. Only simulations
    /// lower it.
    pub max_rows: usize,
}

impl Default for BatchingConfig {
    fn default() -> Self {
        Self {
            compression: CompressionLevel::default(),
            min_rows: -1,
            min_bytes: -1,
            flush: Duration::from_millis(5),
            queue_bytes: 4 << 20,
            max_rows: MAX_ROWS_PER_PACKET,
        }
    }
}

impl BatchingConfig {
    /// The number of collected rows at which a packet is sent. It combines `min_rows` with
    /// `min_bytes`, which is converted to rows by an estimated row size.
    pub(crate) fn rows_per_packet(&self) -> u64 {
        let rows = u64::try_from(self.min_rows).unwrap_or(DEFAULT_PACKET_ROWS);
        let bytes = u64::try_from(self.min_bytes).unwrap_or(DEFAULT_PACKET_BYTES);
        rows.min(bytes / ROW_BYTES).max(1)
    }

    /// Checks the ranges.
    ///
    /// # Errors
    /// If a value is out of range; the text names it.
    pub fn validate(&self) -> Result<(), BatchingError> {
        for (name, value) in [("min-rows", self.min_rows), ("min-bytes", self.min_bytes)] {
            if value < -1 {
                return Err(BatchingError::NegativeMinimum { name, value });
            }
        }
        if self.flush > MAX_FLUSH {
            return Err(BatchingError::FlushTooLate(self.flush));
        }
        if self.queue_bytes < MIN_QUEUE_BYTES {
            return Err(BatchingError::QueueTooSmall(self.queue_bytes));
        }
        Ok(())
    }
}

/// Why a [`BatchingConfig`] is invalid.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum BatchingError {
    /// A minimum size is below -1.
    #[error("{name} = {value}: expected at least 0, or -1 for the default")]
    NegativeMinimum {
        /// The name of the setting.
        name: &'static str,
        /// The invalid value of the setting.
        value: i64,
    },
    /// The time until a packet is sent is too long.
    #[error("flush = {}ms: expected at most {}ms, because it delays leases", .0.as_millis(), MAX_FLUSH.as_millis())]
    FlushTooLate(Duration),
    /// The send queue has too few bytes.
    #[error("queue = {0}: expected at least {MIN_QUEUE_BYTES} bytes")]
    QueueTooSmall(u64),
}
