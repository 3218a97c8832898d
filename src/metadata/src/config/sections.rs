//! The sections of a configuration that the drivers don't share: the size of a cluster, and the
//! exchange of a process.

use std::time::Duration;

use leasehold_exchange::compression::CompressionLevel;
use leasehold_exchange::config::BatchingConfig;
use leasehold_exchange::packet::{SUPPORTED_VERSIONS, Version, VersionRange};
use leasehold_format::model::ids::GroupKind;

use crate::catalog::error::SettingError;
use crate::catalog::rules::Model;
use crate::catalog::tables::{MAX_GROUPS, Objects};
use crate::settings;

settings! {
    /// Size of the cluster.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct ClusterShape in "cluster" {
        /// Number of tables.
        tables: u32 = 1000 => key("tables", Number, Shape).range(0, 10_000_000);
        /// Partitions per table.
        partitions: u32 = 25 => key("partitions", Number, Shape).range(1, 1_000_000);
        /// Number of distribution zones. The tables of a distribution zone share its leases. With
        /// this flag and --model ignite-3, --tables counts only the tables that have their own
        /// leases, and is 0 by default.
        zones: u32 = 0 => key("zones", Number, Shape).range(0, 10_000_000);
        /// Partitions per distribution zone.
        zone_partitions: u32 = 25 => key("zone-partitions", Number, Shape).range(1, 1_000_000);
        /// Number of nodes. For `init` and `driver`, this only limits the number of replicas,
        /// because any number of real nodes can join.
        nodes: u32 = 3 => key("nodes", Number, Shape).range(1, 1_000);
        /// Replicas per partition. A partition can't have more replicas than there are nodes.
        replicas: u32 = 3 => key("replicas", Number, Shape).range(1, 1_000);
        /// Number of placement drivers. One is active, the others are on standby.
        drivers: u32 = 1 => key("drivers", Number, StoredWorld).range(1, 100);
        /// Newest exchange version of all nodes and drivers at the start.
        exchange_version: Version = SUPPORTED_VERSIONS.max => key("exchange-version", Number, World);
    }
}

impl ClusterShape {
    /// The tables and zones of a new cluster.
    pub fn objects(&self) -> Objects {
        let table = |id| ((GroupKind::Table, id), self.partitions);
        let zone = |id| ((GroupKind::Zone, id), self.zone_partitions);
        let zones = (1..=self.zones as i32).map(zone);
        (1..=self.tables as i32).map(table).chain(zones).collect()
    }

    /// Whether new tables get no leases in this model, because they share those of their zones.
    pub const fn has_only_zone_leases(&self, model: Model) -> bool {
        model.shares_zone_leases() && self.zones > 0 && self.tables == 0
    }

    pub(crate) fn validate(&self) -> Result<(), SettingError> {
        let groups = u64::from(self.tables) * u64::from(self.partitions)
            + u64::from(self.zones) * u64::from(self.zone_partitions);
        if groups > MAX_GROUPS {
            return Err(SettingError(format!(
                "the cluster would have {groups} partitions, but a batch holds at most {MAX_GROUPS}"
            )));
        }
        if self.replicas > self.nodes {
            return Err(SettingError(format!(
                "replicas = {} is more than nodes = {}: a node holds at most one replica of a partition",
                self.replicas, self.nodes
            )));
        }
        Ok(())
    }
}

settings! {
    /// Packets between drivers and nodes.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct Exchange in "exchange" {
        /// Compression of packets to other hosts.
        compression: CompressionLevel = BatchingConfig::default().compression
            => key("exchange-compression", Name, Process);
        /// A packet is sent when this number of rows is pending; −1 leaves it to the writer.
        min_rows: i64 = BatchingConfig::default().min_rows => key("exchange-min-rows", Number, Process);
        /// A packet is sent when this number of bytes is pending; −1 leaves it to the writer.
        min_bytes: i64 = BatchingConfig::default().min_bytes => key("exchange-min-bytes", Size, Process);
        /// Pending rows are sent after this time at the latest.
        #[millis = "flush_ms"]
        flush: Duration = BatchingConfig::default().flush => key("exchange-flush", Millis, Process);
        /// Maximum number of bytes in flight to one node.
        queue_bytes: u64 = BatchingConfig::default().queue_bytes => key("exchange-queue", Size, Process);
        /// Oldest packet version that drivers support.
        min_version: Version = SUPPORTED_VERSIONS.min => key("exchange-min-version", Number, Process);
        /// Newest packet version that drivers support.
        max_version: Version = SUPPORTED_VERSIONS.max => key("exchange-max-version", Number, Process);
    }
}

impl Exchange {
    /// The packet versions that a driver supports.
    pub fn versions(&self) -> VersionRange {
        VersionRange {
            min: self.min_version,
            max: self.max_version,
        }
    }

    /// Batching, compression and queueing of packets.
    pub fn batching_config(&self) -> BatchingConfig {
        BatchingConfig {
            compression: self.compression,
            min_rows: self.min_rows,
            min_bytes: self.min_bytes,
            flush: self.flush,
            queue_bytes: self.queue_bytes,
            ..BatchingConfig::default()
        }
    }

    pub(crate) fn validate(&self) -> Result<(), SettingError> {
        let batching = self.batching_config().validate();
        batching.map_err(|reason| SettingError(format!("exchange.{reason}")))?;
        for (name, version, max) in [
            ("max_version", self.max_version, SUPPORTED_VERSIONS.max),
            ("min_version", self.min_version, self.max_version),
        ] {
            if version > max {
                return Err(SettingError(format!(
                    "exchange.{name} = {version} is outside 0..={max}"
                )));
            }
        }
        Ok(())
    }
}
