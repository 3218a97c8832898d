//! An adapter that counts revisions from the start of a test case. The cases expect to start at
//! revision 0, but a shared server has a later one.

use std::time::Duration;

use leasehold_metastorage::store::{
    Condition, Entry, Metastorage, Outcome, Range, Revision, StoreError, Transaction, Watch,
    WatchEvent,
};
use leasehold_test_util::eventually;

/// Shows revision `begin` of a store as revision 0.
pub(super) struct RelativeRevisions<S> {
    pub store: S,
    pub begin: Revision,
}

fn relative_entry(mut entry: Entry, begin: Revision) -> Entry {
    entry.create_revision -= begin;
    entry.mod_revision -= begin;
    entry
}

fn relative_error(error: StoreError, begin: Revision) -> StoreError {
    match error {
        StoreError::Compacted { wanted, compacted } => StoreError::Compacted {
            wanted: wanted - begin,
            compacted: compacted - begin,
        },
        StoreError::FutureRevision { wanted, revision } => StoreError::FutureRevision {
            wanted: wanted - begin,
            revision: revision - begin,
        },
        other => other,
    }
}

impl<S> RelativeRevisions<S> {
    fn at(&self, at: Option<Revision>) -> Option<Revision> {
        at.map(|at| at + self.begin)
    }
}

impl<S: Metastorage> Metastorage for RelativeRevisions<S> {
    fn revision(&self) -> Result<Revision, StoreError> {
        Ok(self.store.revision()? - self.begin)
    }

    fn compacted_revision(&self) -> Result<Revision, StoreError> {
        // A compaction from before `begin` was made by another test case on the same server, and
        // shows as 0.
        Ok(self.store.compacted_revision()?.saturating_sub(self.begin))
    }

    fn get(&self, key: &[u8], at: Option<Revision>) -> Result<Option<Entry>, StoreError> {
        let found = self.store.get(key, self.at(at));
        let found = found.map_err(|error| relative_error(error, self.begin))?;
        Ok(found.map(|found| relative_entry(found, self.begin)))
    }

    fn range(&self, range: &Range) -> Result<Vec<Entry>, StoreError> {
        let at = self.at(range.at);
        let found = self.store.range(&Range {
            at,
            ..range.clone()
        });
        let found = found.map_err(|error| relative_error(error, self.begin))?;
        Ok(found
            .into_iter()
            .map(|entry| relative_entry(entry, self.begin))
            .collect())
    }

    fn invoke(&self, mut transaction: Transaction) -> Result<Outcome, StoreError> {
        for condition in &mut transaction.conditions {
            // In a condition, revision 0 means that the key is missing, so it is not shifted.
            if let Condition::ModRevision(_, revision @ 1..) = condition {
                *revision += self.begin;
            }
        }
        let mut outcome = self.store.invoke(transaction)?;
        outcome.revision -= self.begin;
        let reads = outcome.reads.into_iter();
        outcome.reads = reads
            .map(|read| read.map(|entry| relative_entry(entry, self.begin)))
            .collect();
        Ok(outcome)
    }

    fn watch(&self, prefix: &[u8], from: Revision) -> Result<Box<dyn Watch>, StoreError> {
        let watch = self.store.watch(prefix, from.max(1) + self.begin);
        Ok(Box::new(RelativeRevisions {
            store: watch.map_err(|error| relative_error(error, self.begin))?,
            begin: self.begin,
        }))
    }

    fn compact(&self, revision: Revision) -> Result<(), StoreError> {
        if revision == 0 {
            return Ok(());
        }
        // On a busy machine, a large compaction may still be running when the call returns.
        let compacted = eventually("the compaction ends", || {
            match self.store.compact(revision + self.begin) {
                Err(error @ StoreError::UnknownOutcome(_)) => Err(error),
                result => Ok(result),
            }
        });
        compacted.map_err(|error| relative_error(error, self.begin))
    }
}

impl Watch for RelativeRevisions<Box<dyn Watch>> {
    fn next(&mut self, wait: Duration) -> Result<Option<WatchEvent>, StoreError> {
        let event = self.store.next(wait);
        let mut event = event.map_err(|error| relative_error(error, self.begin))?;
        if let Some(event) = &mut event {
            event.revision -= self.begin;
            for change in &mut event.changes {
                change.entry = change
                    .entry
                    .take()
                    .map(|entry| relative_entry(entry, self.begin));
            }
        }
        Ok(event)
    }
}
