//! Test vectors of the byte formats that Apache Ignite 3 has, and malformed input.

use leasehold_format::codec::Format;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::lease::Lease;
use serde::Deserialize;

use crate::golden::read_project_file;

/// A batch with its bytes in each format, as Ignite writes them. `None`: the format does not
/// support the batch.
#[derive(Deserialize)]
pub struct Vector {
    pub name: String,
    pub leases: Vec<Lease>,
    pub common_expiration: HybridTimestamp,
    naive_hex: Option<String>,
    compact_v1_tables_only_hex: Option<String>,
    compact_v1_hex: Option<String>,
    compact_v2_hex: Option<String>,
    compact_v1_broken_hex: Option<String>,
}

/// Batches with several equally frequent expirations. Ignite picks another one as the common
/// expiration.
pub const TIES: [&str; 4] = [
    "tie_3_values_logical",
    "tie_collision",
    "tie_25_values",
    "tie_120_values",
];

/// A batch with one id under two names. The compact formats store only one of the names.
pub const LOSSY: &str = "same_id_two_names";

impl Vector {
    pub fn bytes(&self, format: Format) -> Option<Vec<u8>> {
        let text = match format {
            Format::Naive => &self.naive_hex,
            Format::CompactV1TablesOnly => &self.compact_v1_tables_only_hex,
            Format::CompactV1 => &self.compact_v1_hex,
            Format::CompactV2 => &self.compact_v2_hex,
            _ => return None,
        };
        text.as_ref().map(|text| hex::decode(text).unwrap())
    }

    /// Ambiguous bytes, which Ignite writes for a batch that the format does not support.
    pub fn broken(&self) -> Option<Vec<u8>> {
        let text = self.compact_v1_broken_hex.as_ref();
        text.map(|text| hex::decode(text).unwrap())
    }

    pub fn is_tie(&self) -> bool {
        TIES.contains(&self.name.as_str())
    }
}

pub fn vectors() -> Vec<Vector> {
    serde_json::from_str(&read_project_file("tests/data/vectors.json")).unwrap()
}

#[derive(Deserialize)]
pub struct Malformed {
    pub name: String,
    pub expect: String,
    hex: String,
}

impl Malformed {
    pub fn bytes(&self) -> Vec<u8> {
        hex::decode(&self.hex).unwrap()
    }
}

pub fn malformed() -> Vec<Malformed> {
    serde_json::from_str(&read_project_file("tests/data/malformed.json")).unwrap()
}

/// Sorts leases by group.
pub fn sorted(mut leases: Vec<Lease>) -> Vec<Lease> {
    leases.sort_by_key(|lease| lease.group);
    leases
}
