//! Loads the batch that a comparison measures: from a named workload, a generator, or a file.
//!
//! A [`Subject`] is that batch together with what a report must say about it, such as its origin,
//! its gaps, and the starts that had to be assumed because a listing does not give them.

use std::collections::BTreeSet;
use std::error::Error;
use std::fmt::Display;
use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use leasehold_format::codec::breakdown::BatchProfile;
use leasehold_format::codec::samples::Sample;
use leasehold_format::codec::{self, DecodeError, Format, record};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::lease::LeaseRef;
use leasehold_format::model::workload::Workload;
use leasehold_input::json_lines::{self, MAX_LEASES};
use leasehold_input::lease_file::{LeaseFile, MAX_FILE_BYTES};
use leasehold_input::listing::{Listing, ListingSummary, ReadOptions};
use leasehold_metadata::catalog::assumed_ages::{AssumedAges, DEFAULT_AGE};
use leasehold_metadata::records::capacity::check_name_bytes;
use leasehold_text::duration::short_duration;
use leasehold_text::numbers::{against_naive, count, counted};
use leasehold_text::wrap::paragraphs;
use serde::Serialize;
use thiserror::Error;

use crate::gaps::{Gaps, describe_gaps, with_consecutive_partitions};
use crate::generator::Generator;

/// The default batch, which is fitted to the sizes in IGNITE-23496.
pub const REFERENCE: Sample = Sample::Synthetic(Workload::Reference);

/// `compact` needs fewer bytes for young leases, so below this age a report also shows the sizes
/// after a month. From about this age on, the age of a lease takes the same five bytes as after a
/// month.
const MAX_YOUNG_AGE: Duration = Duration::from_secs(3 * 86_400);
const MONTH: Duration = Duration::from_secs(30 * 86_400);

/// The sizes that a batch with generated starts has when its leases are a month old, bytes.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct AgedSizes {
    /// The size in `naive`.
    pub naive_bytes: usize,
    /// The size in `compact`.
    pub compact_bytes: usize,
}

impl AgedSizes {
    /// Encodes the batch that `with_age` returns for an age of a month. `None` if `age`, the age of
    /// the measured leases, is at least [`MAX_YOUNG_AGE`], or if the batch is empty or can't be
    /// encoded.
    fn of(age: Duration, with_age: impl FnOnce(Duration) -> Option<LeaseBatch>) -> Option<Self> {
        if age >= MAX_YOUNG_AGE {
            return None;
        }
        let batch = with_age(MONTH).filter(|batch| !batch.is_empty())?;
        let compact = codec::encode(Format::Compact.variant_for(&batch), &batch).ok()?;
        Some(Self {
            naive_bytes: codec::naive_size(&batch),
            compact_bytes: compact.len(),
        })
    }

    fn of_generator(mut generator: Generator) -> Option<Self> {
        Self::of(generator.max_age(), |age| {
            generator.age = Some(age);
            generator.generate().ok()
        })
    }

    /// The saving of `compact` in words, such as `23× smaller than naive`.
    pub fn saving(self) -> String {
        against_naive(self.compact_bytes as u64, self.naive_bytes as u64)
    }
}

/// The leases to measure: a named workload, a file, or a batch that you have built.
#[derive(Clone, Debug)]
pub struct Subject {
    name: String,
    /// The first line of a report.
    description: String,
    batch: LeaseBatch,
    is_reference: bool,
    /// The age of the oldest leases, if a generator has given each lease a random one.
    generated_age: Option<Duration>,
    aged: Option<AgedSizes>,
    assumed_ages: Option<AssumedAges>,
    /// The listing, if it lacks some starts.
    without_starts: Option<Arc<Listing>>,
    gaps: Option<Gaps>,
    listing: Option<ListingSummary>,
    /// Warnings about the input file, such as a missing column.
    problems: Vec<String>,
    doubt: Option<DecodeError>,
}

/// Why leases can't be measured. The message names the file or the workload, and the position of an
/// error in a file.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("{0}")]
pub struct SubjectError(String);

impl SubjectError {
    fn new(name: &str, why: impl Display) -> Self {
        Self(format!("{name}: {why}"))
    }
}

impl Subject {
    /// A batch of your own. The report begins with its name.
    ///
    /// # Errors
    /// If the batch has more than 4,000,000 leases, or if their names would take more than 256 MB
    /// in `naive`.
    pub fn new(name: &str, batch: LeaseBatch) -> Result<Self, SubjectError> {
        Self::checked(name, batch).map_err(|error| SubjectError::new(name, error))
    }

    /// A workload of `leasehold compare --workload`, such as `reference`, `steady` or `month`.
    ///
    /// # Errors
    /// If no workload has this name. The error lists all names.
    pub fn workload(name: &str) -> Result<Self, SubjectError> {
        let sample = name.parse::<Sample>();
        let sample = sample.map_err(|error| SubjectError(error.to_string()))?;
        let origin = match sample {
            REFERENCE => "generated and fitted to the sizes in IGNITE-23496",
            Sample::Live(_) => "from a simulated cluster",
            _ => "generated",
        };
        let batch = sample.batch().map_err(|why| SubjectError::new(name, why))?;
        Ok(Self {
            description: format!("The workload {name}, {origin}"),
            is_reference: sample == REFERENCE,
            aged: Generator::of(sample).and_then(AgedSizes::of_generator),
            ..Self::new(name, batch)?
        })
    }

    /// The batch of a generator.
    #[doc(hidden)]
    pub fn generate(name: &str, generator: &Generator) -> Result<Self, SubjectError> {
        // The month-old batch is generated and dropped first, so that only one large batch is in
        // memory at a time.
        let aged = AgedSizes::of_generator(*generator);
        let batch = generator
            .generate()
            .map_err(|error| SubjectError::new(name, error))?;
        Ok(Self {
            generated_age: generator.age,
            aged,
            ..Self::new(name, batch)?
        })
    }

    /// Reads a file as `leasehold compare FILE` does.
    ///
    /// The file can be a stored batch in any format, the JSON lines of `leasehold decode`, a CSV
    /// with the columns `table,partition,holder,start,expiration`, or the listing of another
    /// database. In the last two, the partitions of each table are renumbered from 0, and they can
    /// have names. The times are optional: a lease without a start is assumed to be up to 30 days
    /// old.
    ///
    /// # Errors
    /// If the file can't be read, is invalid or incomplete, or is larger than 1 GiB. The
    /// limits of [`new`](Self::new) apply too.
    pub fn read(path: impl AsRef<Path>) -> Result<Self, SubjectError> {
        let name = path.as_ref().display().to_string();
        let mut input = File::open(path).map_err(|error| SubjectError::new(&name, error))?;
        let file = LeaseFile::read(&mut input, &ReadOptions::default(), MAX_FILE_BYTES);
        let file = file.map_err(|error| SubjectError::new(&name, error))?;
        let subject = Self::from_file(&name, file)?;
        match subject.doubt() {
            Some(doubt) => Err(SubjectError::new(&name, doubt)),
            None => Ok(subject),
        }
    }

    /// The leases of a file that was read already. The caller must look at the
    /// [`doubt`](Self::doubt).
    #[doc(hidden)]
    pub fn from_file(name: &str, file: LeaseFile) -> Result<Self, SubjectError> {
        let subject = match file {
            LeaseFile::Binary(bytes) => Self::from_stored(name, &bytes),
            LeaseFile::Json(batch) => {
                let problems = json_lines::warning(&batch).into_iter().collect();
                Self::checked(name, batch).map(|subject| Self {
                    problems,
                    ..subject
                })
            }
            LeaseFile::Listing(listing) => Self::from_listing(name, listing.into(), DEFAULT_AGE),
        };
        subject.map_err(|error| SubjectError::new(name, error))
    }

    fn from_stored(name: &str, bytes: &[u8]) -> Result<Self, Box<dyn Error>> {
        let decoded = if record::is_record(bytes) {
            record::decode_record(bytes)?.decode_lenient()?
        } else {
            codec::decode_lenient(None, bytes)
                .map_err(|error| format!("{error}. {}", LeaseFile::OTHER_FORMS))?
        };
        Ok(Self {
            doubt: decoded.doubt,
            ..Self::checked(name, decoded.batch)?
        })
    }

    /// The leases without a start get random ages of up to `age`.
    fn from_listing(name: &str, file: Arc<Listing>, age: Duration) -> Result<Self, Box<dyn Error>> {
        // The numbers of another system often count through the whole cluster. Their gaps would
        // hide what the formats save.
        let mut batch = file.to_batch(age)?;
        let gaps = Gaps::remove_from(&mut batch);
        let mut subject = Self::checked(name, batch)?;
        subject.gaps = gaps;
        subject.listing = Some(file.summary().clone());
        subject.problems = file.warnings().to_vec();
        subject.assumed_ages = file.assumed_ages(age);
        if subject.assumed_ages.is_some() {
            subject.aged = AgedSizes::of(age, |age| {
                Some(with_consecutive_partitions(&file.to_batch(age).ok()?))
            });
            subject.without_starts = Some(file);
        }
        Ok(subject)
    }

    /// A copy in which the leases without a start in the listing get random ages of up to `age`. If
    /// no start is assumed, the copy is unchanged.
    #[doc(hidden)]
    pub fn with_age(&self, age: Duration) -> Result<Self, SubjectError> {
        let Some(file) = &self.without_starts else {
            return Ok(self.clone());
        };
        Self::from_listing(&self.name, Arc::clone(file), age)
            .map_err(|error| SubjectError::new(&self.name, error))
    }

    fn checked(name: &str, batch: LeaseBatch) -> Result<Self, Box<dyn Error>> {
        if batch.len() as u64 > MAX_LEASES {
            let (leases, limit) = (count(batch.len() as u64), count(MAX_LEASES));
            let why = format!("{leases} leases are above the limit of a comparison, {limit}");
            return Err(why.into());
        }
        check_name_bytes(&batch)?;
        Ok(Self {
            name: name.to_owned(),
            description: name.to_owned(),
            gaps: Gaps::of(&batch),
            batch,
            is_reference: false,
            generated_age: None,
            aged: None,
            assumed_ages: None,
            without_starts: None,
            listing: None,
            problems: Vec::new(),
            doubt: None,
        })
    }

    /// The name of the workload, the file or the batch.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The leases that the encoders get.
    pub fn batch(&self) -> &LeaseBatch {
        &self.batch
    }

    /// Identifies the leases, whatever their order, their origin and their encoding. Saved
    /// baselines have this checksum, so it must stay the same in all releases.
    #[doc(hidden)]
    pub fn checksum(&self) -> String {
        let checksums = self.batch.leases().map(lease_checksum);
        format!("{:x}", checksums.map(u64::from).sum::<u64>())
    }

    /// Replaces the first line of a report.
    #[doc(hidden)]
    pub fn with_description(mut self, description: String) -> Self {
        self.description = description;
        self
    }

    /// The first line of a report.
    #[doc(hidden)]
    pub fn description(&self) -> &str {
        &self.description
    }

    /// Whether this is the workload `reference`.
    #[doc(hidden)]
    pub fn is_reference(&self) -> bool {
        self.is_reference
    }

    /// The sizes that the batch would have if its leases were a month old. `None` if their starts
    /// are real, or if they are at least three days old already.
    #[doc(hidden)]
    pub fn aged(&self) -> Option<AgedSizes> {
        self.aged
    }

    /// Describes the leases whose starts had to be made up, now or by an import.
    #[doc(hidden)]
    pub fn assumed_ages(&self) -> Option<AssumedAges> {
        self.assumed_ages
    }

    /// Says that the leases are those of a cluster whose import has assumed these ages.
    #[doc(hidden)]
    pub fn imported_with(mut self, assumed_ages: Option<AssumedAges>) -> Self {
        self.assumed_ages = assumed_ages;
        self
    }

    /// A sentence which says that the sizes depend on assumed ages, but not on which.
    #[doc(hidden)]
    pub fn ages_note(&self) -> Option<String> {
        let ages = self.assumed_ages?;
        Some(match self.without_starts {
            Some(_) => format!(
                "The result depends on --age, because the file has no `start` for {}.",
                counted(ages.leases, "lease")
            ),
            None => ages.to_string(),
        })
    }

    /// How the listing was read. `None` unless the subject is one.
    #[doc(hidden)]
    pub fn listing(&self) -> Option<&ListingSummary> {
        self.listing.as_ref()
    }

    /// The paragraphs on how a listing was read, and on the starts that are assumed. They are empty
    /// for other subjects.
    #[doc(hidden)]
    pub fn listing_text(&self) -> String {
        paragraphs(&self.listing_notes())
    }

    fn listing_notes(&self) -> Vec<String> {
        let mut notes = self.listing().map_or(Vec::new(), ListingSummary::notes);
        notes.extend(self.ages_note());
        if let Some(ages) = self.assumed_ages.filter(|_| self.without_starts.is_some()) {
            let age = short_duration(ages.max_age);
            notes.push(format!("The assumed ages are random, up to {age}."));
        }
        notes
    }

    /// The gaps between the partitions of the given batch, if it has any.
    #[doc(hidden)]
    pub fn gaps(&self) -> Option<&Gaps> {
        self.gaps.as_ref()
    }

    /// The end of a report, which says what the gaps cost. It is empty for a batch without gaps.
    #[doc(hidden)]
    pub fn gaps_text(&self) -> String {
        self.gaps().map(describe_gaps).unwrap_or_default()
    }

    /// Why the bytes of the file leave open which leases were written.
    #[doc(hidden)]
    pub fn doubt(&self) -> Option<&DecodeError> {
        self.doubt.as_ref()
    }

    /// Warnings if the leases may not be those that were written to the file.
    #[doc(hidden)]
    pub fn warnings(&self) -> impl Iterator<Item = String> {
        self.problems
            .iter()
            .map(|problem| format!("{}: {problem}", self.name))
    }

    /// The lines with which a report begins: the name, the size of the cluster, and what is
    /// assumed.
    #[doc(hidden)]
    pub fn title(&self) -> String {
        format!("{}:\n{}", self.description, paragraphs(&self.facts()))
    }

    /// The size of the cluster and what is assumed, without line breaks.
    pub(crate) fn facts(&self) -> Vec<String> {
        let profile = BatchProfile::of(&self.batch);
        let mut parts = vec![counted(self.batch.len() as u64, "lease")];
        for (number, noun) in [(profile.tables, "table"), (profile.zones, "zone")] {
            if number > 0 {
                parts.push(counted(number as u64, noun));
            }
        }
        let holders = self.batch.lease_counts();
        let names: BTreeSet<_> = holders.map(|(node, _)| node.name).collect();
        parts.push(counted(names.len() as u64, "node"));
        let age = self.generated_age.filter(|age| !age.is_zero());
        parts.push(match (age, profile.granted_within_ms) {
            (Some(age), _) => format!("granted up to {} ago", short_duration(age)),
            (None, 0) => "granted at once".to_owned(),
            (None, time) => format!(
                "granted within {}",
                short_duration(Duration::from_secs(time.div_ceil(1_000)))
            ),
        });
        let mut facts = vec![parts.join(", ")];
        facts.extend(self.listing_notes());
        facts
    }
}

fn lease_checksum(lease: LeaseRef<'_>) -> u32 {
    let LeaseRef {
        group,
        holder_name,
        holder_id,
        start,
        expiration,
        accepted,
        prolongable,
        proposed_candidate,
    } = lease;
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(group.to_string().as_bytes());
    let (high, low) = holder_id.halves();
    hasher.update(&high.to_le_bytes());
    hasher.update(&low.to_le_bytes());
    for time in [start, expiration] {
        hasher.update(&time.physical().to_le_bytes());
        hasher.update(&time.logical().to_le_bytes());
    }
    hasher.update(&[accepted, prolongable, proposed_candidate.is_some()].map(u8::from));
    for name in [holder_name, proposed_candidate.unwrap_or_default()] {
        hasher.update(name.as_bytes());
        // UTF-8 never has this byte, so it ends the name.
        hasher.update(&[0xff]);
    }
    hasher.finalize()
}
