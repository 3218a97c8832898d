//! Reads of [`EtcdClient`]. Long ranges are read in pages at one revision, so that no message
//! contains all of a range.

use etcd_client::{GetOptions, SortOrder, SortTarget};
use leasehold_metastorage::store::{Entry, Range, Revision, StoreError};

use crate::etcd::client::{EtcdClient, kv_client};
use crate::etcd::error::RequestError;
use crate::etcd::members::RetryPolicy;
use crate::etcd::namespace::to_signed;

/// Number of keys that one request reads. This keeps a reply small, because almost all values are
/// size records or sums of them, with less than 200 bytes each.
const PAGE_KEYS: usize = 2_000;

impl EtcdClient {
    pub(crate) async fn get(
        &self,
        key: &[u8],
        at: Option<Revision>,
    ) -> Result<Option<Entry>, StoreError> {
        let only_key = Range {
            start: key.to_vec(),
            end: Some([key, b"\0"].concat()),
            at,
            ..Range::default()
        };
        Ok(self.range(&only_key).await?.pop())
    }

    pub(crate) async fn range(&self, range: &Range) -> Result<Vec<Entry>, StoreError> {
        loop {
            match self.read_pages(range).await {
                Ok(entries) => return Ok(entries),
                // The read began at the latest revision, but that was compacted between two pages.
                // The caller named no revision, so start again at the new latest one.
                Err(RequestError::Compacted) if range.at.is_none() => {}
                Err(error) => {
                    return Err(self.revision_error(error, range.at.unwrap_or(0)).await);
                }
            }
        }
    }

    async fn read_pages(&self, range: &Range) -> Result<Vec<Entry>, RequestError> {
        let limit = range.limit.unwrap_or(usize::MAX);
        // etcd reads a whole range before it sorts it. So without a limit it is cheaper to read
        // forwards and to reverse the result.
        let is_descending = range.reverse && range.limit.is_some();
        let mut end = self.namespace.range_end(range.end.as_deref());
        let mut start = self.namespace.with_prefix(&range.start);
        // Our revision 0 is the empty store. In etcd that is revision 1, and 0 would mean the
        // latest revision.
        let mut at = range.at.map(|at| at.max(1));
        let mut entries: Vec<Entry> = Vec::new();
        loop {
            // At least 1, because 0 would mean no limit.
            let page_keys = PAGE_KEYS.min(limit - entries.len()).max(1);
            let mut options = GetOptions::new()
                .with_range(end.clone())
                .with_limit(page_keys as i64)
                .with_revision(at.map_or(0, to_signed));
            if is_descending {
                options = options.with_sort(SortTarget::Key, SortOrder::Descend);
            }
            let before = self.latest_revision();
            let reply = self.members.call(RetryPolicy::Repeatable, |client| {
                let start = start.clone();
                let options = options.clone();
                async move { kv_client(&client).get(start, Some(options)).await }
            });
            let reply = reply.await?;
            let revision = self.observe_revision(before, reply.header());
            at = at.or(Some(revision));
            entries.extend(reply.kvs().iter().map(|pair| self.namespace.to_entry(pair)));
            match reply.kvs().last() {
                Some(last) if reply.more() && entries.len() < limit => {
                    if is_descending {
                        end = last.key().to_vec();
                    } else {
                        start = [last.key(), b"\0"].concat();
                    }
                }
                _ => break,
            }
        }
        entries.truncate(limit);
        if range.reverse && !is_descending {
            entries.reverse();
        }
        Ok(entries)
    }

    /// Looks for another cluster whose prefix is nested with ours, as `prod/` and `prod/test/` are.
    /// A prefix counts as a cluster if one of `keys` exists below it. The result ends with a slash.
    pub(crate) async fn find_nested_prefix(
        &self,
        keys: &[&[u8]],
    ) -> Result<Option<Vec<u8>>, StoreError> {
        for prefix in self.namespace.outer_prefixes() {
            for key in keys {
                match self
                    .read_keys([prefix, key].concat(), GetOptions::new())
                    .await
                {
                    Ok(found) if !found.is_empty() => return Ok(Some(prefix.to_vec())),
                    Ok(_) => {}
                    // A refusal is no error, because the etcd user may have permission only for our
                    // own prefix.
                    Err(error) if error.is_permission_denied() => {}
                    Err(error) => return Err(self.read_error(error)),
                }
            }
        }
        let own = self.namespace.with_prefix(b"");
        let options = self
            .namespace
            .prefix_options(b"")
            .with_limit(PAGE_KEYS as i64);
        let mut start = own.clone();
        loop {
            let page = self.read_keys(start, options.clone()).await;
            let page = page.map_err(|error| self.read_error(error))?;
            let inner = page.iter().find_map(|found| {
                let mut prefixes = keys.iter().filter_map(|key| found.strip_suffix(*key));
                prefixes.find(|prefix| prefix.len() > own.len() && prefix.ends_with(b"/"))
            });
            match (inner, page.last()) {
                (None, Some(last)) => start = [last.as_slice(), b"\0"].concat(),
                _ => return Ok(inner.map(<[u8]>::to_vec)),
            }
        }
    }

    /// Reads keys without their values. `start` and the results include the prefix.
    pub(crate) async fn read_keys(
        &self,
        start: Vec<u8>,
        options: GetOptions,
    ) -> Result<Vec<Vec<u8>>, RequestError> {
        let reply = self.members.call(RetryPolicy::Repeatable, |client| {
            let start = start.clone();
            let options = options.clone().with_keys_only();
            async move { kv_client(&client).get(start, Some(options)).await }
        });
        let reply = reply.await?;
        Ok(reply.kvs().iter().map(|pair| pair.key().to_vec()).collect())
    }

    /// The highest modification revision of the existing keys with a prefix, or 0.
    pub(crate) async fn last_put_revision(&self, prefix: &[u8]) -> Result<Revision, StoreError> {
        let options = self.namespace.prefix_options(prefix);
        let options = options
            .with_keys_only()
            .with_limit(1)
            .with_sort(SortTarget::Mod, SortOrder::Descend);
        let before = self.latest_revision();
        let reply = self.members.call(RetryPolicy::Repeatable, |client| {
            let start = self.namespace.with_prefix(prefix);
            let options = options.clone();
            async move { kv_client(&client).get(start, Some(options)).await }
        });
        let reply = reply.await.map_err(|error| self.read_error(error))?;
        self.observe_revision(before, reply.header());
        let last = reply
            .kvs()
            .first()
            .map(|pair| self.namespace.to_entry(pair));
        Ok(last.map_or(0, |entry| entry.mod_revision))
    }
}
