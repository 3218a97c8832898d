//! [`FixedLimits`]: the limits that are the same in every real cluster, and that a simulation can
//! lower.

use std::time::Duration;

use leasehold_exchange::message::MAX_ROWS_PER_PACKET;

use crate::settings;

settings! {
    /// Limits that only a large or old cluster reaches. A checked simulation lowers them, so that a
    /// few minutes of a small cluster run the code behind them. Real processes always have the
    /// defaults.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct FixedLimits in "limits" {
        /// Maximum number of leases, offers or answers in one packet.
        packet_rows: usize = MAX_ROWS_PER_PACKET => key("packet-rows", Number, Check).range(1, MAX_ROWS_PER_PACKET as u64);
        /// A simulated send queue is full when this number of packets waits for a blocked link. By
        /// default only its bytes count.
        blocked_packets: Option<usize> = None => key("blocked-packets", Number, Check).range(1, 1_000_000);
        /// Number of unanswered offers that a driver allows at first. It adapts that number to its
        /// load.
        offers_in_flight: usize = 25_000 => key("offers-in-flight", Number, Check).range(4, 25_000);
        /// Maximum number of leases that move at a time, for a drain, for even shares, or because
        /// replicas have moved.
        wave_moves: usize = 25_000 => key("wave-moves", Number, Check).range(1, 25_000);
        /// Interval at which the active driver deletes expired history.
        #[millis = "cleanup_interval_ms"]
        cleanup_interval: Duration = Duration::from_secs(60) => key("cleanup-interval", Millis, Check).range(1_000, 60_000);
        /// The size records of this duration are packed together, and later merged together.
        #[millis = "pack_period_ms"]
        pack_period: Duration = Duration::from_secs(600) => key("pack-period", Millis, Check).range(1_000, 600_000);
        /// Maximum number of size records that one transaction packs. It deletes their keys, and
        /// stores allow 4,096 operations.
        packed_rows: usize = 2_000 => key("packed-rows", Number, Check).range(1, 2_000);
        /// Maximum number of packs that one transaction writes, and that it merges. Each bucket
        /// needs a condition, and etcd allows 128.
        merged_packs: usize = 50 => key("merged-packs", Number, Check).range(1, 50);
        /// Maximum number of ended outages that are kept.
        kept_outages: usize = 10_000 => key("kept-outages", Number, Check).range(1, 10_000);
        /// Number of its latest versions that the cluster record lists.
        record_versions: usize = 64 => key("record-versions", Number, Check).range(2, 64);
        /// Number of forgotten nodes at which the cluster record drops their entries.
        forgotten_nodes: usize = 256 => key("forgotten-nodes", Number, Check).range(1, 256);
    }
}

impl FixedLimits {
    /// Whether these are the limits of a real cluster.
    pub fn are_default(&self) -> bool {
        *self == Self::default()
    }
}
