//! The stored bytes of a [`ClusterRecord`]: a JSON object whose first field is the CRC-32 of the
//! rest.
//!
//! That object is normally the record itself. A record that [needs](ClusterRecord::needs) a certain
//! release is inside an [`Envelope`] instead, which no earlier release takes for a record.
//!
//! The envelope has the fields `crc32`, `needs`, `identity` and `record`. The builds of 0.1.0 don't
//! know `needs`. They fail on `identity` instead, and quote its text in their error.

use semver::Version;
use serde::{Deserialize, Serialize};

use crate::catalog::error::UnreadableRecord;
use crate::catalog::record::ClusterRecord;
use crate::json::{from_json_without_loss, to_json};
use crate::release::this_release;

/// The only field that every later release keeps in its place.
#[derive(Deserialize)]
struct Requirement {
    needs: Option<Version>,
}

#[derive(Serialize, Deserialize)]
struct Envelope<Record> {
    needs: Version,
    /// Says `needs` in words. Release 0.1.0 expects an object in this field, so it refuses the
    /// record, and its error quotes the text.
    identity: String,
    record: Record,
}

/// The first bytes of a stored cluster record: the opening brace, and a JSON field with the CRC-32
/// of `rest`, the bytes after it.
fn checksum_field(rest: &[u8]) -> Vec<u8> {
    format!(r#"{{"crc32":"{:08x}","#, crc32fast::hash(rest)).into_bytes()
}

/// The bytes after the checksum field. `None` if the checksum is missing or wrong.
fn after_checksum(encoded: &[u8]) -> Option<&[u8]> {
    let (field, rest) = encoded.split_at_checked(checksum_field(&[]).len())?;
    (field == checksum_field(rest)).then_some(rest)
}

impl ClusterRecord {
    pub(super) fn encode(&self) -> Vec<u8> {
        let json = match &self.needs {
            None => to_json(self),
            Some(release) => to_json(&Envelope {
                needs: release.clone(),
                identity: format!("needs leasehold {release} or newer"),
                record: self,
            }),
        };
        // The checksum field replaces the opening brace.
        let rest = &json[1..];
        [&checksum_field(rest), rest].concat()
    }

    /// Parses a stored record, but does not validate it.
    pub(super) fn decode(encoded: &[u8]) -> Result<Self, UnreadableRecord> {
        let rest = after_checksum(encoded).ok_or(UnreadableRecord::Damaged)?;
        let json = [b"{", rest].concat();
        let unknown = |error: serde_json::Error| UnreadableRecord::Unknown(error.to_string());
        let Requirement { needs } = serde_json::from_slice(&json).map_err(unknown)?;
        match needs {
            None => from_json_without_loss(&json, &[]).map_err(unknown),
            Some(release) if release > this_release() => Err(UnreadableRecord::Needs(release)),
            needs => {
                let envelope: Envelope<Self> =
                    from_json_without_loss(&json, &[]).map_err(unknown)?;
                Ok(Self {
                    needs,
                    ..envelope.record
                })
            }
        }
    }
}
