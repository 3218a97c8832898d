//! Serializes the values that are stored as JSON: the cluster record and outage records.

use serde::Serialize;

/// Serializes a cluster record or an outage record.
///
/// # Panics
/// If JSON can't represent the record's type, for example because it has a map whose keys are
/// structs.
#[expect(clippy::expect_used, reason = "depends on the type, not on the value")]
pub(crate) fn to_json(record: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(record).expect("a stored record can be represented in JSON")
}
