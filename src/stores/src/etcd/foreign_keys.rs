//! Finds out whether etcd has keys of other applications, whose history a compaction would delete
//! too.
//!
//! The search reads the keys in ascending order, and ends at the first one that belongs to no
//! cluster. A *directory* is the part of a key that follows the cluster's prefix, such as `sizes/`.
//! It can have very many keys, so the search reads at most one page of it.

use etcd_client::GetOptions;
use leasehold_metastorage::store::{StoreError, prefix_end};

use crate::etcd::client::EtcdClient;
use crate::etcd::retention::KEY_PREFIX as RETENTION_PREFIX;

/// Number of keys that one request reads.
const PAGE_KEYS: usize = 100;

/// The most bytes of a key that a message shows.
const MAX_SHOWN_BYTES: usize = 40;

/// Implements `Metastorage::find_foreign_key`.
pub(crate) async fn find(
    client: &EtcdClient,
    markers: &[&[u8]],
    directories: &[&[u8]],
) -> Result<Option<String>, StoreError> {
    let options = GetOptions::new()
        .with_from_key()
        .with_limit(PAGE_KEYS as i64);
    let mut prefixes = vec![client.namespace.with_prefix(b"")];
    // The lowest key, because etcd has no empty one.
    let mut start = vec![0];
    loop {
        let page = client.read_keys(start.clone(), options.clone()).await;
        let page = page.map_err(|error| client.read_error(error))?;
        for key in &page {
            let marked = markers.iter().find_map(|marker| key.strip_suffix(*marker));
            if let Some(prefix) = marked.filter(|prefix| prefix.ends_with(b"/")) {
                prefixes.push(prefix.to_vec());
            }
            let Some(directory) = directory_of(key, &prefixes, directories) else {
                return Ok(Some(describe(key)));
            };
            // Always `Some`, because a directory ends with a slash or a colon.
            start = prefix_end(directory).unwrap_or_default();
        }
        if page.len() < PAGE_KEYS {
            return Ok(None);
        }
    }
}

/// The beginning of a key of leasehold, up to the end of its directory. `None` for any other key.
fn directory_of<'a>(
    key: &'a [u8],
    prefixes: &[Vec<u8>],
    directories: &[&[u8]],
) -> Option<&'a [u8]> {
    if key.starts_with(RETENTION_PREFIX.as_bytes()) {
        return Some(RETENTION_PREFIX.as_bytes());
    }
    prefixes.iter().rev().find_map(|prefix| {
        let rest = key.strip_prefix(prefix.as_slice())?;
        let directory = directories.iter().find(|name| rest.starts_with(name))?;
        key.get(..prefix.len() + directory.len())
    })
}

/// The beginning of a key as printable text. It ends with the last slash, because the rest can be a
/// secret of the other application, such as the id of a session.
fn describe(key: &[u8]) -> String {
    let last_slash = key.iter().rposition(|byte| *byte == b'/');
    let length = last_slash.map_or(key.len(), |index| index + 1);
    key[..length.min(MAX_SHOWN_BYTES)]
        .escape_ascii()
        .to_string()
}
