//! [`Job`]: the description of a measurement that another process repeats.
//!
//! A codec can be up to a fifth slower for the whole life of one process, depending on where its
//! buffers are in memory. More rounds in the same process can't show that.

use leasehold_format::model::batch::LeaseBatch;
use serde::{Deserialize, Serialize};

use crate::baseline::entry::Entry;
use crate::codec::CodecTimes;
use crate::formats::{all_codecs, compared_codecs};
use crate::renewals::RenewalComparison;
use crate::timing::is_machine_busy;

/// What a new process measures. The times of a codec depend on the others with which it takes
/// turns, so a job has the same codecs as the first measurement.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Job {
    /// Whether to measure the codecs of `--all`, instead of those of the default table.
    pub has_all_codecs: bool,
    /// The deltas to measure after the codecs.
    pub deltas: Option<Deltas>,
    /// The number of rounds, if the user has chosen it.
    pub rounds: Option<u32>,
}

/// The parameters of a [`RenewalComparison`].
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Deltas {
    /// The number of leases that each renewal grants.
    pub changed: usize,
    /// The number of renewals from one snapshot to the next.
    pub snapshot_every: u32,
}

impl Job {
    /// Does the job in this process. Each result says whether the machine was busy.
    pub fn measure(self, batch: &LeaseBatch) -> Vec<Entry> {
        let codecs = if self.has_all_codecs {
            all_codecs(batch)
        } else {
            compared_codecs(batch)
        };
        let times = CodecTimes::measure(batch, codecs, self.rounds, &mut |_| {});
        let mut entries = Entry::of_codecs(&times);
        if let Some(deltas) = self.deltas {
            let (changed, every) = (deltas.changed, deltas.snapshot_every);
            let renewals =
                RenewalComparison::measure(batch, changed, every, self.rounds, &mut |_| {});
            entries.extend(Entry::of_renewals(&renewals));
        }
        let was_busy = times.rounds.was_busy().unwrap_or_else(is_machine_busy);
        for figures in entries.iter_mut().flat_map(|entry| &mut entry.figures) {
            figures.conditions.machine_was_busy.get_or_insert(was_busy);
        }
        entries
    }
}
