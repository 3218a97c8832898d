//! Writes and reads the values that are stored as JSON: the cluster record, outage records and the
//! scenario.

use serde::Serialize;
use serde::de::DeserializeOwned;

/// Serializes a cluster record or an outage record.
///
/// # Panics
/// If JSON can't represent the record's type, for example because it has a map whose keys are
/// structs.
#[expect(clippy::expect_used, reason = "depends on the type, not on the value")]
pub(crate) fn to_json(record: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(record).expect("a stored record can be represented in JSON")
}

/// Parses a value that this release may store again. It fails for a field that the type would
/// skip, because the next write would drop that field. `obsolete` names the fields that earlier
/// releases wrote, and that mean nothing any more.
pub(crate) fn from_json_without_loss<T: DeserializeOwned>(
    json: &[u8],
    obsolete: &[&str],
) -> serde_json::Result<T> {
    let mut unknown = None;
    let mut parser = serde_json::Deserializer::from_slice(json);
    let value = serde_ignored::deserialize(&mut parser, |path| {
        let path = path.to_string();
        if !obsolete.contains(&path.as_str()) {
            unknown.get_or_insert(path);
        }
    })?;
    parser.end()?;
    match unknown {
        Some(path) => Err(serde::de::Error::custom(format_args!(
            "unknown field `{}`",
            path.escape_debug()
        ))),
        None => Ok(value),
    }
}
