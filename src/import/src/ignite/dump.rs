//! Parses single lines of a *dump*: the text that RocksDB's tool `ldb --hex scan` prints for the
//! metastorage of Apache Ignite 3. Most lines are one version of one key. `dump_reader.rs` calls
//! this module for each line.
//!
//! A line has the form `0xKEY ==> 0xVALUE` or `0xKEY : 0xVALUE`:
//!
//! * `KEY` is a revision (a big-endian u64), followed by Ignite's key.
//! * `VALUE` is a composite timestamp (a big-endian u64), a flag byte, and Ignite's value. The flag
//!   is 1 for a value, or 0 for a tombstone, which marks a deleted key.
//!
//! The import keeps only the following keys of Ignite:
//!
//! | key | what it becomes |
//! |---|---|
//! | `placementdriver.leases` | a snapshot for each value, with the same revision and the same bytes |
//! | `assignments.stable.*`, `zone.assignments.stable.*` | the replicas in the cluster record |
//! | `dst-cfg.*` | three settings: the lease interval, the maximum skew, and the time limit for accepting a lease |
//!
//! If the dump does not contain these settings, the import derives the lease interval from the
//! renewals.

use std::io::Read;

use hex::FromHexError;
use leasehold_format::codec::reader::{Reader, invalid};
use leasehold_format::codec::{DecodeError, mutf8};
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupId, GroupKind};
use leasehold_format::model::topology::AssignedReplica;
use leasehold_metastorage::store::Revision;
use leasehold_text::encoding::{self, to_utf8};

/// Ignite's key of the lease batch.
pub(crate) const LEASES_KEY: &[u8] = b"placementdriver.leases";

/// Ignite's key of the id of the cluster, a big-endian UUID.
pub(crate) const CLUSTER_ID_KEY: &[u8] = b"distributionZones.logicalTopology.clusterId";

/// An *invoke* is Ignite's conditional write. Each invoke stores a key with this prefix, even if
/// its condition fails.
pub(crate) const INVOKE_PREFIX: &[u8] = b"icp.";

/// Number of bytes that [`is_dump`] needs: a byte order mark, `0x` and two digits, in UTF-16.
pub const DETECTION_BYTES: u64 = 10;

/// Whether an input with these first bytes is a dump. A naive batch can start with `0x` too, but
/// not with digits after it.
pub fn is_dump(start: &[u8]) -> bool {
    let mut text = Vec::new();
    let is_read = to_utf8(start).take(4).read_to_end(&mut text).is_ok();
    let digits = text.strip_prefix(b"0x");
    is_read && digits.is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit))
}

/// Why a dump can be empty or lack the leases, and what to do.
pub const NOT_FLUSHED: &str = "Ignite flushes its metastorage only about once an hour, and at a \
    graceful stop. Import the running cluster without a dump (`leasehold import --ignite \
    http://HOST:10300`), or stop a node of the metastorage group and dump its metastorage/db";

/// The content of a line.
pub(crate) enum Line {
    /// A version of a key.
    Entry(DumpEntry),
    /// The newest revision of the metastorage.
    LatestRevision(Revision),
    /// Another system entry, or no entry.
    Other,
}

/// A version of a key.
pub(crate) struct DumpEntry {
    pub revision: Revision,
    pub time: HybridTimestamp,
    pub key: Vec<u8>,
    /// `None` for a tombstone.
    pub value: Option<Vec<u8>>,
}

/// Decodes pairs of digits. The error continues a sentence about them, such as "the key …".
fn decode_hex(digits: &[u8]) -> Result<Vec<u8>, &'static str> {
    const INVALID_DIGIT: &str = "has a character that is not a hexadecimal digit";
    // The library would skip this prefix, but the line has had it already.
    if matches!(digits, [b'0', b'x' | b'X', ..]) {
        return Err(INVALID_DIGIT);
    }
    hex::decode(digits).map_err(|error| match error {
        FromHexError::OddLength if digits.iter().all(u8::is_ascii_hexdigit) => {
            "has an odd number of digits"
        }
        _ => INVALID_DIGIT,
    })
}

/// Parses a line, including its line break.
pub(crate) fn parse_line(line: &[u8]) -> Result<Line, String> {
    // The dump may be cut off. The first part of a batch can still be a valid batch, so only the
    // line break shows that the value is complete.
    if !line.ends_with(b"\n") {
        return Err("the dump is cut off within this line".to_owned());
    }
    let line = line.trim_ascii_end();
    // `ldb dump` ends with a count.
    if line.is_empty() || line.starts_with(b"Keys in range: ") {
        return Ok(Line::Other);
    }
    let mut words = line.splitn(3, |byte| *byte == b' ');
    let (Some([b'0', b'x', key @ ..]), Some(b"==>" | b":"), Some([b'0', b'x', value @ ..])) =
        (words.next(), words.next(), words.next())
    else {
        encoding::validate(line).map_err(|cause| cause.to_string())?;
        // The error does not show the line, because it can contain a password.
        return Err("expected `0xKEY ==> 0xVALUE`".to_owned());
    };
    let key = decode_hex(key).map_err(|why| format!("the key {why}"))?;
    let mut value = decode_hex(value).map_err(|why| format!("the value {why}"))?;
    let (revision, key) = key
        .split_first_chunk()
        .and_then(|(revision, key)| Some((decode_revision(revision)?, key)))
        .ok_or("the key does not start with a revision")?;
    if revision == 0 {
        let latest = value.first_chunk().and_then(decode_revision);
        let latest = latest.filter(|_| key == b"SYSTEM_REVISION_KEY");
        return Ok(latest.map_or(Line::Other, Line::LatestRevision));
    }
    let Some(&[time @ .., has_value @ (0 | 1)]) = value.first_chunk::<9>() else {
        return Err("the value does not start with a timestamp and a byte 0 or 1".to_owned());
    };
    let time = HybridTimestamp::from_packed(u64::from_be_bytes(time));
    let time = time.map_err(|error| format!("the timestamp is invalid: {error}"))?;
    value.drain(..9);
    if has_value == 0 && !value.is_empty() {
        return Err("the tombstone has a value".to_owned());
    }
    Ok(Line::Entry(DumpEntry {
        revision,
        time,
        key: key.to_vec(),
        value: (has_value == 1).then_some(value),
    }))
}

/// Ignite's revisions are signed numbers that are never negative.
fn decode_revision(bytes: &[u8; 8]) -> Option<Revision> {
    i64::from_be_bytes(*bytes).try_into().ok()
}

/// If this key stores the current replicas of a partition (Ignite's *stable assignment*), returns
/// the id of that partition.
pub(crate) fn assigned_group(key: &[u8]) -> Option<GroupId> {
    let (kind, key) = match key.strip_prefix(b"zone.") {
        Some(key) => (GroupKind::Zone, key),
        None => (GroupKind::Table, key),
    };
    let group = str::from_utf8(key.strip_prefix(b"assignments.stable.")?).ok()?;
    let (object, partition) = group.split_once("_part_")?;
    GroupId::new(kind, object.parse().ok()?, partition.parse().ok()?).ok()
}

/// Decodes the replicas of an assignment, sorted by name. The fields after them are ignored.
pub(crate) fn decode_replicas(value: &[u8]) -> Result<Vec<AssignedReplica>, DecodeError> {
    let mut reader = Reader::new(value);
    if reader.array("header")? != [1, 0xEF, 0xBE, 0x43] {
        return Err(invalid(0, "header", "expected 01efbe43"));
    }
    let mut replicas = Vec::new();
    for _ in 0..reader.count("replicas", 0..=u16::MAX.into(), 3)? {
        let length = reader.count("name length", 1..=u16::MAX.into(), 1)?;
        let start = reader.offset();
        let name = mutf8::decode(reader.take(length, "name")?)
            .map_err(|(offset, why)| invalid(start + offset, "name", why))?;
        replicas.push(AssignedReplica {
            name: name.into(),
            is_voter: reader.u8("voter")? != 0,
        });
    }
    replicas.sort();
    replicas.dedup_by(|a, b| a.name == b.name);
    Ok(replicas)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn naive_batch_is_no_dump() {
        assert!(is_dump(b"0x00"));
        assert!(!is_dump(&30_768_u32.to_le_bytes()));
    }

    #[test]
    fn hexadecimal_has_both_cases_and_no_second_prefix() {
        assert_eq!(decode_hex(b"00aF"), Ok(vec![0, 0xaf]));
        assert_eq!(decode_hex(b"0aF"), Err("has an odd number of digits"));
        assert!(decode_hex(b"0x00").is_err());
    }

    #[test]
    fn cut_input_is_refused_and_changed_input_does_not_panic() {
        fn damage(valid: &[u8], is_accepted: fn(&[u8]) -> bool) {
            assert!(is_accepted(valid));
            for index in 0..valid.len() {
                assert!(!is_accepted(&valid[..index]));
                for byte in 0..=255 {
                    is_accepted(&[&valid[..index], &[byte], &valid[index + 1..]].concat());
                }
            }
        }
        let line = b"0x000000000000000161 ==> 0x00000000000100000162\n";
        damage(line, |bytes| parse_line(bytes).is_ok());
        let assignment = b"\x01\xef\xbe\x43\x03\x02a\x01\x02b\x00";
        damage(assignment, |bytes| decode_replicas(bytes).is_ok());
    }
}
