//! [`SizeRecord`]: how many bytes one stored batch took, and why it was written. `write.rs` stores
//! it in the transaction of its batch. `record_layout.rs` has its bytes.
//!
//! A size record is more than statistics, and must not be left out. All batches reuse the same few
//! keys, and a restored store also reuses revisions, so only the size record identifies a batch:
//! its key has the time of that batch. It stops a repeated request, shows that the previous batch
//! is not lost (`commit.rs`), and lets the driver recognise its own write. It also turns the time
//! of the retention into a revision.
//!
//! In the names of the fields, *record* alone is the encoded batch (a snapshot or a delta), and
//! *bookkeeping* is everything else that the cluster stores.

use leasehold_format::codec::Format;
use leasehold_format::codec::record::header_size;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::time::{ClusterTime, as_millis};
use leasehold_metastorage::store::Revision;
use serde::{Deserialize, Serialize};

use crate::records::facts::BatchFacts;
use crate::records::keys::{BATCH_KEY, DELTA_KEY_BYTES, HEARTBEAT_BYTES, SIZE_KEY_BYTES};
use crate::records::request::{BatchWrite, RecordKind, WriteCause};
use crate::records::sizes::commits::CommitWindow;
use crate::records::sizes::deltas::DeltaPosition;
use crate::records::sizes::formats::ComparedFormats;
use crate::records::sizes::layout::AddedFields;

/// The `format` of a delta's size record.
pub(crate) const DELTA_FORMAT: &str = "delta";

/// Size of one stored batch.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct SizeRecord {
    /// Revision of the batch; 0 until it is stored.
    #[serde(default, skip_serializing_if = "is_unknown")]
    pub revision: Revision,
    /// The driver's clock at the write, milliseconds since the Unix epoch.
    #[serde(with = "as_millis")]
    #[cfg_attr(feature = "schemars", schemars(with = "u64"))]
    pub time: ClusterTime,
    /// Reasons for the write: `renewal`, `grant`, `publish`, `deny`, `remove`,
    /// `snapshot`, `confirmation`, joined by `+`.
    pub cause: String,
    /// Number of leases.
    pub leases: u64,
    /// Number of leases that changed other than by being renewed.
    pub changed: u64,
    /// Number of these that belong to new or dropped tables.
    pub changed_for_tables: u64,
    /// Format of a whole batch, or `delta`.
    pub format: String,
    /// Whether the batch was stored whole in the layout `delta`.
    pub is_snapshot: bool,
    /// Whether the process that stored the batch was still starting: it had not stored a renewal
    /// before. The rates per day leave out such a batch and the time before it, in which the
    /// cluster may have been stopped.
    pub is_startup: bool,
    /// Size of all keys and values that were stored with the batch and since the previous one,
    /// bytes: the sum of `record_bytes` and `bookkeeping_bytes`.
    pub stored_bytes: u64,
    /// Size of the record, bytes: the whole batch or the delta, with its header.
    pub record_bytes: u64,
    /// Size of everything else, bytes: keys, heartbeats, size records, outages and the cluster
    /// record.
    pub bookkeeping_bytes: u64,
    /// Size of the whole batch in the naive format, bytes.
    pub naive_bytes: u64,
    /// The batch in three formats. It has times only if a sample was stored with this size record.
    pub formats: ComparedFormats,
    /// The part of `bookkeeping_bytes` that is not the batch's key, this size record, or the
    /// heartbeat of its transaction. It can have been written at any time since the previous
    /// batch.
    #[serde(default)]
    pub(super) other_bytes: u64,
    /// How the batch would be stored in the layout `delta`, if that differs from how it is stored.
    #[serde(skip)]
    pub(super) delta_position: Option<DeltaPosition>,
    /// What is unusual about the batch.
    #[serde(skip)]
    pub(crate) facts: BatchFacts,
    /// The times of earlier commits. Most size records have none.
    #[serde(skip)]
    pub(crate) commits: Vec<CommitWindow>,
    /// The fields that a newer release has added.
    #[serde(skip)]
    pub(super) added: AddedFields,
}

fn is_unknown(revision: &Revision) -> bool {
    *revision == 0
}

impl SizeRecord {
    /// Creates the size record of a batch. `format` is that of whole batches.
    pub fn new(
        time: HybridTimestamp,
        cause: WriteCause,
        (kind, format): (RecordKind, Format),
        leases: usize,
        record_bytes: u64,
        naive_bytes: u64,
    ) -> Self {
        let format = (kind != RecordKind::Delta).then_some(format);
        let mut size_record = Self {
            revision: 0,
            time: time.time(),
            cause: cause.to_string(),
            leases: leases as u64,
            changed: cause.changed().into(),
            changed_for_tables: cause.for_tables.into(),
            format: format.map_or(DELTA_FORMAT, Format::name).to_owned(),
            is_snapshot: kind == RecordKind::Snapshot,
            is_startup: false,
            stored_bytes: 0,
            record_bytes,
            bookkeeping_bytes: 0,
            naive_bytes,
            formats: ComparedFormats::default(),
            other_bytes: 0,
            delta_position: None,
            facts: BatchFacts::default(),
            commits: Vec::new(),
            added: AddedFields::default(),
        };
        size_record.set_formats(ComparedFormats::default());
        size_record
    }

    /// Creates the size record of a write. `format` is that of whole batches.
    pub fn of(write: &BatchWrite, format: Format, record_bytes: u64) -> Self {
        let mut size_record = Self::new(
            write.time,
            write.cause,
            (write.record_kind, format),
            write.batch.len(),
            record_bytes,
            write.naive_bytes,
        );
        size_record.set_facts(write.facts.clone());
        size_record
    }

    /// Says what is unusual about the batch.
    pub fn set_facts(&mut self, facts: BatchFacts) {
        if facts != self.facts {
            self.facts = facts;
            self.set_totals(self.encoded_len());
        }
    }

    /// What is unusual about the batch.
    pub const fn facts(&self) -> &BatchFacts {
        &self.facts
    }

    /// Stores the times of earlier commits with this size record.
    pub fn set_commits(&mut self, commits: Vec<CommitWindow>) {
        self.commits = commits;
        self.set_totals(self.encoded_len());
    }

    /// The times of earlier commits that are stored with this size record.
    pub fn commits(&self) -> &[CommitWindow] {
        &self.commits
    }

    /// A copy without measured times, but with the same totals.
    pub(super) fn without_measurements(&self) -> Self {
        let mut copy = self.clone();
        copy.formats.set_times(ComparedFormats::default());
        copy.commits = Vec::new();
        copy
    }

    /// Counts further keys and values as part of this write, such as the heartbeats since the
    /// previous batch. No other size record may count the same bytes.
    pub fn add_bookkeeping(&mut self, bytes: u64) {
        self.other_bytes = self.other_bytes.saturating_add(bytes);
        self.set_totals(self.encoded_len());
    }

    /// Sets the estimated sizes of the batch in the formats that are not stored, and any measured
    /// times to encode and decode. Sizes that are known exactly are not replaced.
    pub fn set_formats(&mut self, estimates: ComparedFormats) {
        self.formats = estimates;
        self.set_exact_sizes();
        self.set_totals(self.encoded_len());
    }

    /// Says how the batch would be stored in the layout `delta`, although it is stored otherwise.
    pub fn set_delta_position(&mut self, position: DeltaPosition) {
        self.delta_position = Some(position);
        self.set_formats(self.formats);
    }

    /// The position of [`set_delta_position`](Self::set_delta_position).
    pub const fn delta_position(&self) -> Option<DeltaPosition> {
        self.delta_position
    }

    /// Whether the batch was stored as a delta.
    pub fn is_delta(&self) -> bool {
        self.format == DELTA_FORMAT
    }

    /// Whether the batch prolonged leases.
    pub fn is_renewal(&self) -> bool {
        self.cause.starts_with("renewal")
    }

    /// Whether this is one of the reasons for the write.
    pub(crate) fn has_cause(&self, name: &str) -> bool {
        self.cause.split('+').any(|cause| cause == name)
    }

    /// Whether the batch changes no lease other than by removing it.
    pub(crate) fn only_removes(&self) -> bool {
        !["grant", "publish", "deny"]
            .iter()
            .any(|name| self.has_cause(name))
    }

    /// The format of a whole batch; `None` for a delta.
    pub(crate) fn whole_format(&self) -> Option<Format> {
        Format::NAMED
            .into_iter()
            .find(|format| format.name() == self.format)
    }

    /// Sets the sizes that follow from the other fields, and marks the remaining ones as estimates.
    pub(super) fn set_exact_sizes(&mut self) {
        for (_, figures) in self.formats.iter_mut() {
            figures.bytes = figures.bytes.filter(|bytes| *bytes > 0);
            figures.is_estimate = figures.bytes.is_some();
        }
        if let Some(format) = self.whole_format() {
            let bytes = self.record_bytes.saturating_sub(header_size(format) as u64);
            self.set_exact_size(format, bytes);
        }
        self.set_exact_size(Format::Naive, self.naive_bytes);
        self.set_sizes_with_deltas();
    }

    fn set_sizes_with_deltas(&mut self) {
        let (delta_bytes, is_snapshot) = match self.delta_position {
            Some(position) => (position.delta_bytes, position.delta_bytes.is_none()),
            None => (
                self.is_delta().then_some(self.record_bytes),
                self.is_snapshot,
            ),
        };
        for (format, figures) in self.formats.iter_mut() {
            let snapshot = figures.bytes.filter(|_| is_snapshot);
            let snapshot = snapshot.map(|bytes| bytes.saturating_add(header_size(format) as u64));
            figures.bytes_with_deltas = delta_bytes.or(snapshot);
            figures.is_estimate_with_deltas = figures.bytes_with_deltas.is_some()
                && (self.delta_position.is_some() || (is_snapshot && figures.is_estimate));
        }
    }

    fn set_exact_size(&mut self, format: Format, bytes: u64) {
        self.formats[format].bytes = Some(bytes);
        self.formats[format].is_estimate = false;
    }

    /// Sets `bookkeeping_bytes` and `stored_bytes`. They include this size record itself, whose
    /// value has `own_bytes`.
    pub(super) fn set_totals(&mut self, own_bytes: usize) {
        let record_key = if self.is_delta() {
            DELTA_KEY_BYTES
        } else {
            BATCH_KEY.len()
        };
        let with_batch = (record_key + SIZE_KEY_BYTES + own_bytes + HEARTBEAT_BYTES) as u64;
        self.set_bookkeeping(self.other_bytes.saturating_add(with_batch));
    }

    pub(super) fn set_bookkeeping(&mut self, bytes: u64) {
        self.bookkeeping_bytes = bytes;
        self.stored_bytes = self.record_bytes.saturating_add(bytes);
    }
}
