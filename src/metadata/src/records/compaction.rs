//! Decides whether a driver compacts the history of its store.
//!
//! A compaction of etcd deletes the history of all its applications. So by itself, a driver
//! compacts only an etcd that holds nothing but keys of leasehold. Otherwise the user says who
//! compacts, with the setting [`HistoryCompaction`]. `quota.rs` has the only exception.

use std::fmt;

use leasehold_metastorage::store::{Metastorage, StoreError};

use crate::catalog::Catalog;
use crate::catalog::settings::HistoryCompaction;
use crate::records::cluster::RECORD_KEY;
use crate::records::keys::{
    BATCH_KEY, COPY_KEY, LEASE_PREFIX, SIZE_BUCKET_PREFIX, SIZE_PACK_PREFIX, SIZE_PREFIX,
};
use crate::records::outages::OUTAGE_PREFIX;
use crate::records::scenario::SCENARIO_PREFIX;

/// The keys that show that a prefix belongs to leasehold. `store-bench` stores no cluster record,
/// so its first key is the batch.
const MARKERS: [&[u8]; 3] = [RECORD_KEY, COPY_KEY, BATCH_KEY];

/// Each key of a cluster begins with one of these.
const DIRECTORIES: [&[u8]; 7] = [
    b"cluster/",
    LEASE_PREFIX,
    OUTAGE_PREFIX,
    SCENARIO_PREFIX,
    SIZE_BUCKET_PREFIX,
    SIZE_PACK_PREFIX,
    SIZE_PREFIX,
];

/// Why a driver does not compact. It is displayed as a clause that can follow "because".
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Obstacle {
    /// The user has said that etcd or another program compacts.
    External,
    /// etcd does not let this user compact.
    NoPermission,
    /// etcd has a key of another application, which begins with this text.
    ForeignKey(String),
    /// This user can't read all keys, so some may belong to another application.
    HiddenKeys,
}

impl Obstacle {
    /// What the user can do to get the history compacted, in whole sentences.
    pub fn remedy(&self) -> String {
        let external = "let etcd compact itself (--auto-compaction-retention) and use \
                        `--history-compaction external`";
        let driver = "use `--history-compaction driver`, which deletes the old history of all \
                      applications";
        match self {
            Self::External => format!(
                "Set or shorten etcd's --auto-compaction-retention. Or give the etcd user the role \
                 `root`, and {driver}"
            ),
            Self::NoPermission => format!(
                "Either grant that role (`etcdctl user grant-role USER root`), or {external}"
            ),
            Self::ForeignKey(_) => format!("Either {external}, or {driver}"),
            Self::HiddenKeys => {
                format!("Give the user the role `root`, or {external}, or {driver}")
            }
        }
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::External => f.write_str("the cluster has `history-compaction = external`"),
            Self::NoPermission => f.write_str("the etcd user needs the role `root` for that"),
            Self::ForeignKey(start) => write!(
                f,
                "etcd has keys of another application (one begins with `{start}`)"
            ),
            Self::HiddenKeys => f.write_str(
                "the etcd user can't read all keys, and some may belong to another application",
            ),
        }
    }
}

/// Finds out why a driver with this setting would not compact a store. `None` if it would. May
/// block.
///
/// # Errors
/// If the store does not reply.
pub fn find_obstacle(
    store: &dyn Metastorage,
    setting: HistoryCompaction,
) -> Result<Option<Obstacle>, StoreError> {
    if !store.is_shared() {
        return Ok(None);
    }
    match setting {
        HistoryCompaction::External => Ok(Some(Obstacle::External)),
        _ if !store.may_compact()? => Ok(Some(Obstacle::NoPermission)),
        HistoryCompaction::Driver => Ok(None),
        HistoryCompaction::Auto => match store.find_foreign_key(&MARKERS, &DIRECTORIES) {
            Err(error) if error.is_permission_denied() => Ok(Some(Obstacle::HiddenKeys)),
            key => Ok(key?.map(Obstacle::ForeignKey)),
        },
    }
}

/// The stored cluster record. `None` if it is lost or can't be read.
pub(super) fn read_intact_catalog(store: &dyn Metastorage) -> Result<Option<Catalog>, StoreError> {
    let record = store.get(RECORD_KEY, None)?;
    Ok(record.and_then(|record| Catalog::decode(record.value).ok()))
}
