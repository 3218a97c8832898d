//! Translates between our keys and etcd's. A cluster keeps all its keys below one prefix, so that
//! it can share an etcd: [`Namespace`] adds that prefix to requests and removes it from replies.
//! etcd's revisions are signed, and are converted here too.

use etcd_client::{GetOptions, KeyValue};
use leasehold_metastorage::store::{Bytes, Entry, Revision, prefix_end};

/// The key prefix, with the slash that follows it.
#[derive(Clone, Debug)]
pub(crate) struct Namespace(Vec<u8>);

impl Namespace {
    /// Keys begin with `prefix/`.
    pub(crate) fn new(prefix: &str) -> Self {
        Self(format!("{prefix}/").into_bytes())
    }

    /// The shorter prefixes that contain this one, such as `a/` and `a/b/` for `a/b/c/`.
    pub(crate) fn outer_prefixes(&self) -> impl Iterator<Item = &[u8]> {
        let prefixes = (1..self.0.len()).filter_map(|length| self.0.get(..length));
        prefixes.filter(|prefix| prefix.ends_with(b"/"))
    }

    /// A key as etcd stores it.
    pub(crate) fn with_prefix(&self, key: &[u8]) -> Vec<u8> {
        [&self.0, key].concat()
    }

    /// The exclusive end of a range as a key of etcd. If `end` is `None`, the range goes to the end
    /// of the namespace.
    pub(crate) fn range_end(&self, end: Option<&[u8]>) -> Vec<u8> {
        match end {
            Some(end) => self.with_prefix(end),
            // Always `Some`, because the prefix ends with a slash.
            None => prefix_end(&self.0).unwrap_or_default(),
        }
    }

    /// Options to read all keys that begin with `prefix`.
    pub(crate) fn prefix_options(&self, prefix: &[u8]) -> GetOptions {
        GetOptions::new().with_range(self.range_end(prefix_end(prefix).as_deref()))
    }

    /// A key of etcd without the prefix.
    pub(crate) fn strip_prefix(&self, key: &[u8]) -> Bytes {
        key.strip_prefix(self.0.as_slice()).unwrap_or(key).into()
    }

    pub(crate) fn to_entry(&self, stored: &KeyValue) -> Entry {
        Entry {
            key: self.strip_prefix(stored.key()),
            value: stored.value().into(),
            create_revision: to_unsigned(stored.create_revision()),
            mod_revision: to_unsigned(stored.mod_revision()),
            version: to_unsigned(stored.version()),
        }
    }
}

pub(crate) fn to_signed(revision: Revision) -> i64 {
    i64::try_from(revision).unwrap_or(i64::MAX)
}

pub(crate) fn to_unsigned(number: i64) -> u64 {
    u64::try_from(number).unwrap_or(0)
}
