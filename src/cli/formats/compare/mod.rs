//! `leasehold compare`: compares size and speed of all formats on one batch.

mod exchange;
mod sketches;
mod times;

use std::hint::black_box;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use serde_json::{Value, json};

use crate::catalog::rules::Rules;
use crate::cli::args::given::Given;
use crate::cli::basis::Basis;
use crate::cli::formats::compare::times::{measure, micros, micros_json, print_results};
use crate::cli::formats::read_batch;
use crate::cli::input::Input;
use crate::cli::live;
use crate::cli::output::{
    CommandError, Context, Table, bytes, count, counted, decimal, fraction_of_naive, print,
    short_duration,
};
use crate::codec::delta::DeltaLog;
use crate::codec::samples::Sample;
use crate::codec::{self, Format, breakdown, naive_size};
use crate::model::batch::LeaseBatch;
use crate::model::ids::{GroupId, GroupKind};
use crate::model::workload::{GeneratedRenewal, RenewalGenerator, WorkloadConfig};
use crate::plan::storage::renewal_delta_bytes;
use crate::records::SizeRow;
use crate::sim::scenario::{ClusterShape, Scenario};
use crate::timing::{Timing, task};

/// Compare size and speed of the formats on one batch
///
/// The batch is a file, that of a data directory, a named workload, or generated for a cluster of the
/// given size. Its tables
/// were created one after the other, and the leases of a table start together, as `leasehold run`
/// grants them. Of the flags for a cluster, --replicas, --drivers and --max-skew do
/// not change a batch.
///
/// A CSV has the columns table,partition,holder,start,expiration, with or without a header. Tables and
/// holders are names or numbers. Times are like 2026-03-20T09:30:00Z, or seconds or milliseconds since 1970.
///
/// +zstd means that the format is compressed with zstd, level 1. --brief, --wide and --json measure
/// times too, which takes some seconds. Each time is the minimum of interleaved rounds,
/// followed by their median.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  leasehold compare batch.bin
  leasehold compare leases.csv
  leasehold compare --exchange
  leasehold compare --sketches --brief
  leasehold compare --workload reference --brief
  leasehold compare --workload steady --wide
  leasehold compare --data mine
  leasehold compare --workload pauses
  leasehold compare --workload steady --changed 250 --snapshot-every 32
  leasehold compare --tables 200 --partitions 64 --nodes 12 --age 30d --churn 2
  leasehold compare --lease-interval 20s   longer leases are renewed less often")]
pub(crate) struct Compare {
    /// File with a stored batch, the JSON lines of `leasehold decode`, or a CSV. `-` is standard input
    #[arg(conflicts_with = "workload", conflicts_with_all = GENERATOR_FLAGS)]
    file: Option<PathBuf>,
    /// Data directory whose latest leases are the batch
    #[arg(long, value_name = "DIR",
          conflicts_with_all = ["file", "workload"], conflicts_with_all = GENERATOR_FLAGS)]
    data: Option<PathBuf>,
    /// Named workload: reference, steady, churn, failover, large, or from a simulated cluster
    /// pauses, forty-nodes, table-churn, restart-storm, creations, zones
    #[arg(long, conflicts_with_all = GENERATOR_FLAGS)]
    workload: Option<Sample>,
    /// Generated batch: maximum age of the tables [default: 10d]
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration)]
    age: Option<Duration>,
    /// Generated batch: percentage of recently changed leases [default: 0]
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(u64).range(0..=100))]
    churn: Option<u64>,
    /// Layout delta: number of leases granted in each renewal [default: 0.1 % of the leases]
    #[arg(long, value_name = "N")]
    changed: Option<usize>,
    /// Compare the encodings of key statistics instead: octet against JSON. --brief shows one of the eight cases
    #[arg(long, conflicts_with_all = ["file", "data", "workload", "changed", "wide", "max-skew"],
          conflicts_with_all = GENERATOR_FLAGS, conflicts_with_all = ["model", "lease-interval", "snapshot-every"])]
    sketches: bool,
    /// Show only bytes and times of three formats: naive, the oldest compact one that can store the batch, and columnar
    #[arg(long, conflicts_with_all = ["wide", "json", "snapshot-every", "changed", "lease-interval"])]
    brief: bool,
    /// Compare the versions and compressions of the exchange, on the batch and on generated client requests. --brief shows only the requests
    #[arg(long, conflicts_with_all = ["sketches", "wide", "snapshot-every", "changed", "lease-interval"])]
    exchange: bool,
    /// Measure times and show them
    #[arg(long, conflicts_with = "json")]
    wide: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// The flags that describe a generated batch.
const GENERATOR_FLAGS: [&str; 9] = [
    "tables",
    "partitions",
    "zones",
    "zone-partitions",
    "nodes",
    "replicas",
    "drivers",
    "age",
    "churn",
];

/// The settings on which the bytes per day rest.
const SETTINGS: &[&str] = &["model", "lease-interval", "tick", "snapshot-every"];

const MAX_LEASES: u64 = 4_000_000;
const DEFAULT_AGE: Duration = Duration::from_secs(10 * 86_400);
/// 50 years. The clock of the generator starts in 1970.
const MAX_AGE: Duration = Duration::from_secs(50 * 365 * 86_400);
const ZSTD_LEVEL: i32 = 1;
/// For all formats together.
const MAX_MEASURING_TIME: Duration = Duration::from_secs(3);

impl Compare {
    pub(crate) fn run(self, given: &Given) -> Result<(), CommandError> {
        if self.sketches {
            return sketches::run(self.brief, self.json);
        }
        // A settings file may name a data directory although the command line names a batch.
        let has_batch = self.file.is_some() || self.workload.is_some();
        let data = self.data.as_deref().filter(|_| !has_batch);
        let mut basis = Basis::load(data)?.with(&given.settings)?;
        basis.scenario.swarm = None;
        if has_batch {
            basis.scenario.cluster.tables = 0;
        }
        if data.is_some() {
            live::abort_on_signal()?;
        }
        let mut scenario = basis.scenario.clone();
        scenario.operations.clear();
        // Only the leases matter, so the nodes need not be valid for a simulation.
        let stored = scenario.initial_state.take();
        scenario.node_names.clear();
        scenario.validate().map_err(|error| given.error(error))?;
        let batch = match stored {
            Some(state) => within_limit(state.leases.clone(), "--data")?,
            None => self.batch(&scenario.cluster)?,
        };
        if self.exchange {
            return exchange::run(&batch, self.brief, self.json);
        }
        let with_times = self.brief || self.wide || self.json;
        let comparison = Comparison::new(&batch, &scenario, with_times);
        if self.brief {
            return print(&comparison.brief_text());
        }
        let changed = self.changed.unwrap_or(batch.len().div_ceil(1000));
        let renewals = RenewalComparison::new(
            &batch,
            changed,
            scenario.store.snapshot_every,
            &comparison,
            with_times,
        );
        if self.json {
            let mut json = comparison.json();
            json["delta"] = renewals.json();
            print_results(basis.add_to_json(SETTINGS, json))
        } else {
            let note = match data {
                Some(_) => {
                    "`sizes` and `plan` also count the header of each stored record, and that older\n\
                     leases take more bytes.\n"
                }
                None => "",
            };
            print(&format!(
                "{}{}{note}\n{}",
                basis.to_text(SETTINGS),
                comparison.text(self.wide),
                renewals.text(self.wide)
            ))
        }
    }

    fn batch(&self, cluster: &ClusterShape) -> Result<LeaseBatch, CommandError> {
        if let Some(file) = &self.file {
            let input = Input::new(file.clone());
            return within_limit(read_batch(&input)?, &input.name());
        }
        match self.workload {
            Some(workload) => workload.batch().context(workload.name()),
            None => self.generate(cluster),
        }
    }

    fn generate(&self, cluster: &ClusterShape) -> Result<LeaseBatch, CommandError> {
        let age = self.age.unwrap_or(DEFAULT_AGE);
        if age > MAX_AGE {
            let message = "--age must be at most 50 years";
            return Err(CommandError::Usage(message.to_owned()));
        }
        let config = WorkloadConfig {
            tables: cluster.tables,
            partitions: cluster.partitions,
            nodes: cluster.nodes,
            age: age.as_millis() as u64,
            start_spread: 1,
            churn: self.churn.map(|percent| percent * 10),
            ..WorkloadConfig::new(43)
        };
        let zones = WorkloadConfig {
            tables: cluster.zones,
            partitions: cluster.zone_partitions,
            ..config.clone()
        };
        let leases = cluster.objects().into_values().map(u64::from).sum();
        if leases > MAX_LEASES {
            let (leases, limit) = (count(leases), count(MAX_LEASES));
            return Err(CommandError::Usage(format!(
                "the cluster has {leases} leases, above the limit of this command, {limit}"
            )));
        }
        let tables = config.generate();
        if cluster.zones == 0 {
            return Ok(tables);
        }
        let mut leases: Vec<_> = zones.generate().leases().collect();
        for lease in &mut leases {
            lease.group = GroupId::first_of(GroupKind::Zone, lease.group.object())
                .with_partition(lease.group.partition());
        }
        leases.extend(tables.leases());
        LeaseBatch::from_leases(&leases).context("--zones")
    }
}

/// Refuses a stored batch with too many leases. `name` is its source.
fn within_limit(batch: LeaseBatch, name: &str) -> Result<LeaseBatch, CommandError> {
    if batch.len() as u64 <= MAX_LEASES {
        return Ok(batch);
    }
    let (leases, limit) = (count(batch.len() as u64), count(MAX_LEASES));
    let why = format!("{leases} leases are above the limit of this command, {limit}");
    Err(CommandError::with_context(name, why))
}

/// A format, with or without zstd compression.
#[derive(Clone, Copy)]
struct FormatVariant {
    format: Format,
    zstd: bool,
}

impl FormatVariant {
    fn all() -> impl Iterator<Item = Self> {
        let both = |format| [false, true].map(|zstd| Self { format, zstd });
        Format::ALL.into_iter().flat_map(both)
    }

    fn name(self) -> String {
        format!("{}{}", self.format, if self.zstd { "+zstd" } else { "" })
    }

    fn serialize(self, batch: &LeaseBatch) -> Result<Vec<u8>, String> {
        let bytes = codec::encode(self.format, batch).map_err(|error| error.to_string())?;
        if self.zstd {
            zstd::bulk::compress(&bytes, ZSTD_LEVEL).map_err(|error| error.to_string())
        } else {
            Ok(bytes)
        }
    }

    /// `size` is that of the uncompressed payload.
    fn deserialize(self, bytes: &[u8], size: usize) -> Option<LeaseBatch> {
        let payload;
        let bytes = if self.zstd {
            payload = zstd::bulk::decompress(bytes, size).ok()?;
            &payload
        } else {
            bytes
        };
        Some(codec::decode_as(self.format, bytes).ok()?.batch)
    }
}

struct Comparison {
    leases: usize,
    /// Time between the start of the oldest lease and that of the newest. The more starts differ, the
    /// larger is the batch.
    granted_within_ms: u64,
    naive_bytes: usize,
    /// Estimated lower limit for the size of this batch.
    entropy_bytes: u64,
    writes_per_day: f64,
    rules: Rules,
    /// One copy of the rows. All times are 0 if they were not measured.
    copy: Timing,
    entries: Vec<(FormatVariant, Result<Entry, String>)>,
}

struct Entry {
    bytes: usize,
    serialize: Timing,
    deserialize: Timing,
}

impl Comparison {
    /// Determines the sizes, and on request the times.
    fn new(batch: &LeaseBatch, scenario: &Scenario, with_times: bool) -> Self {
        let serialized: Vec<_> = FormatVariant::all()
            .map(|variant| (variant, variant.serialize(batch)))
            .collect();
        let mut tasks = vec![task(|| black_box(batch.rows()).contiguous().into_owned())];
        let mut size = 0;
        for (variant, bytes) in &serialized {
            let Ok(bytes) = bytes else { continue };
            // The variant without zstd comes first.
            size = if variant.zstd { size } else { bytes.len() };
            tasks.push(task(move || variant.serialize(black_box(batch))));
            tasks.push(task(move || variant.deserialize(black_box(bytes), size)));
        }
        let mut times = with_times.then(|| measure(tasks, MAX_MEASURING_TIME));
        let mut next = || times.as_mut().map(|next| next()).unwrap_or_default();
        let copy = next();
        let entries = serialized.into_iter().map(|(variant, bytes)| {
            let entry = bytes.map(|bytes| Entry {
                bytes: bytes.len(),
                serialize: next(),
                deserialize: next(),
            });
            (variant, entry)
        });
        let entries = entries.collect();
        Self {
            leases: batch.len(),
            granted_within_ms: granted_within_ms(batch),
            naive_bytes: naive_size(batch),
            entropy_bytes: breakdown::estimate_size(batch),
            writes_per_day: 86_400_000.0 / scenario.timings.renewal_interval_ms() as f64,
            rules: scenario.model.rules(),
            copy,
            entries,
        }
    }

    fn per_lease(&self, amount: f64) -> Option<f64> {
        (self.leases > 0).then(|| amount / self.leases as f64)
    }

    /// Bytes that the driver sends to the store in a day.
    fn sent_per_day(&self, entry: &Entry) -> f64 {
        f64::from(self.rules.batches_per_request()) * entry.bytes as f64 * self.writes_per_day
    }

    fn brief_text(&self) -> String {
        let plain = self.entries.iter().filter(|(variant, _)| !variant.zstd);
        let mut rows: Vec<_> = plain
            .filter_map(|(variant, entry)| Some((variant.format, entry.as_ref().ok()?)))
            .collect();
        rows.dedup_by_key(|(format, _)| (*format == Format::Naive, *format == Format::Columnar));
        let title = counted(self.leases as u64, "lease");
        Table::of(&rows)
            .left(&title, |(format, _)| format.to_string())
            .right("bytes", |(_, it)| count(it.bytes as u64))
            .right("of naive", |(_, it)| {
                fraction_of_naive(it.bytes as u64, self.naive_bytes as u64)
            })
            // The figures of a larger batch need its room.
            .only_if(self.naive_bytes < 10_000_000)
            .time("write µs", |(_, it)| it.serialize)
            .time("read µs", |(_, it)| it.deserialize)
            .text()
    }

    fn json(&self) -> Value {
        let formats: Vec<_> = (self.entries.iter())
            .map(|(variant, entry)| match entry {
                Ok(entry) => json!({
                    "format": variant.name(),
                    "bytes": entry.bytes,
                    "bytes_per_lease": self.per_lease(entry.bytes as f64),
                    "ratio_to_naive": entry.bytes as f64 / self.naive_bytes as f64,
                    "serialize_us": micros_json(entry.serialize),
                    "deserialize_us": micros_json(entry.deserialize),
                    "bytes_per_day": (entry.bytes as f64 * self.writes_per_day).round() as u64,
                    "sent_bytes_per_day": self.sent_per_day(entry).round() as u64,
                }),
                Err(error) => json!({"format": variant.name(), "error": error}),
            })
            .collect();
        json!({
            "leases": self.leases,
            "granted_within_ms": self.granted_within_ms,
            "naive_bytes": self.naive_bytes,
            "entropy_bytes": self.entropy_bytes,
            "copy_of_rows_us": micros_json(self.copy),
            "writes_per_day": self.writes_per_day,
            "formats": formats,
        })
    }

    fn text(&self, wide: bool) -> String {
        let each = |amount: f64| match self.per_lease(amount) {
            Some(amount) => decimal(amount, 2),
            None => "-".to_owned(),
        };
        let (mut rows, mut errors) = (Vec::new(), String::new());
        for (variant, entry) in &self.entries {
            match entry {
                Ok(entry) => rows.push((variant, entry)),
                Err(_) if variant.zstd => {}
                Err(error) => errors.push_str(&format!(
                    "\n{}: {}",
                    variant.name(),
                    error.replace("; ", ";\n  ").replace(": ", ":\n  ")
                )),
            }
        }
        if !errors.is_empty() {
            errors.push('\n');
        }
        let sends_more = self.rules.sends_previous_batch;
        let stored = if sends_more {
            "stored\nper day"
        } else {
            "per day"
        };
        let table = Table::of(&rows)
            .left("format", |(variant, _)| variant.name())
            .right("bytes", |(_, it)| count(it.bytes as u64))
            .right("per lease", |(_, it)| each(it.bytes as f64))
            .only_if(wide || !sends_more)
            .right("of naive", |(_, it)| {
                fraction_of_naive(it.bytes as u64, self.naive_bytes as u64)
            })
            .right(stored, |(_, it)| {
                bytes(it.bytes as f64 * self.writes_per_day)
            })
            .right("sent\nper day", |(_, it)| bytes(self.sent_per_day(it)))
            .only_if(sends_more);
        let table = match wide {
            true => table
                .time("write µs", |(_, it)| it.serialize)
                .time("read µs", |(_, it)| it.deserialize),
            false => table,
        };
        let copy = match wide {
            true => format!(
                "copy of rows: {} µs, median {}\n",
                micros(self.copy.min),
                micros(self.copy.median)
            ),
            false => String::new(),
        };
        format!(
            "{} granted {}, written {} times a day\n\n{}\nentropy (estimate): {} bytes\n{copy}{errors}",
            counted(self.leases as u64, "lease"),
            match self.granted_within_ms {
                0 => "at once".to_owned(),
                time => format!("within {}", short_duration(Duration::from_millis(time))),
            },
            decimal(self.writes_per_day, 0),
            table.text(),
            count(self.entropy_bytes),
        )
    }
}

fn granted_within_ms(batch: &LeaseBatch) -> u64 {
    let starts = || batch.rows().iter().map(|row| row.start().physical());
    match (starts().min(), starts().max()) {
        (Some(first), Some(last)) => last - first,
        _ => 0,
    }
}

/// For one series of renewals.
const MAX_SERIES_TIME: Duration = Duration::from_millis(500);

/// Selects the leases that change in each renewal.
const RENEWAL_SEED: u64 = 64;

/// Sizes and times of the renewals between two snapshots.
struct RenewalSeries {
    /// Number of leases granted in each renewal.
    changed: usize,
    snapshot_bytes: usize,
    mean_delta_bytes: f64,
    /// Includes the snapshot.
    mean_renewal_bytes: f64,
    make: Timing,
    apply: Timing,
}

impl RenewalSeries {
    /// Generates the deltas after a `columnar` snapshot, and on request measures the times of the
    /// last one.
    fn new(
        batch: &LeaseBatch,
        changed: usize,
        snapshot_every: u32,
        with_times: bool,
    ) -> Result<Self, String> {
        let snapshot = codec::encode(Format::Columnar, batch).map_err(|error| error.to_string())?;
        // Deltas apply to the decoded snapshot, whose dictionary can have another order.
        let batch = codec::decode(&snapshot)
            .map_err(|error| error.to_string())?
            .batch;
        let mut delta_log = DeltaLog::new(1, batch.clone());
        let deltas = snapshot_every - 1;
        let mut delta_bytes = 0;
        let renewals = RenewalGenerator::new(RENEWAL_SEED, batch, changed);
        let mut last = None;
        for renewal in renewals.take(deltas as usize) {
            let GeneratedRenewal { batch, changed } = &renewal;
            let (next, frame) = (delta_log.make_delta(batch.clone(), changed))
                .map_err(|error| error.to_string())?;
            delta_bytes += frame.len();
            last = Some((delta_log, renewal, frame));
            delta_log = next;
        }
        let [make, apply] = match &last {
            Some((delta_log, GeneratedRenewal { batch, changed }, frame)) if with_times => {
                let tasks = vec![
                    task(|| delta_log.make_delta(batch.clone(), changed)),
                    task(|| delta_log.apply(frame)),
                ];
                let mut next = measure(tasks, MAX_SERIES_TIME);
                [next(), next()]
            }
            _ => Default::default(),
        };
        let (mean_delta_bytes, mean_renewal_bytes) = match renewal_delta_bytes(delta_log.batch()) {
            // These deltas replace each other, and no snapshot follows.
            Some(bytes) if changed == 0 => (bytes as f64, bytes as f64),
            _ => (
                delta_bytes as f64 / f64::from(deltas),
                (snapshot.len() + delta_bytes) as f64 / f64::from(snapshot_every),
            ),
        };
        Ok(Self {
            changed: last.map_or(0, |(_, renewal, _)| renewal.changed.len()),
            snapshot_bytes: snapshot.len(),
            mean_delta_bytes,
            mean_renewal_bytes,
            make,
            apply,
        })
    }
}

/// A series without changed leases, and one with `changed` leases per renewal.
struct RenewalComparison {
    snapshot_every: u32,
    writes_per_day: f64,
    /// Size of everything that a renewal stores in addition to its record.
    bookkeeping_bytes: u64,
    series: Result<Vec<RenewalSeries>, String>,
}

impl RenewalComparison {
    fn new(
        batch: &LeaseBatch,
        changed: usize,
        snapshot_every: u32,
        comparison: &Comparison,
        with_times: bool,
    ) -> Self {
        let mut changes = vec![0, changed.min(batch.len())];
        changes.dedup();
        let changes = changes.into_iter();
        Self {
            snapshot_every,
            writes_per_day: comparison.writes_per_day,
            bookkeeping_bytes: match comparison.rules.stores_size_rows {
                true => SizeRow::bookkeeping_of_renewal(batch),
                false => 0,
            },
            series: changes
                .map(|changed| RenewalSeries::new(batch, changed, snapshot_every, with_times))
                .collect(),
        }
    }

    fn json(&self) -> Value {
        let series = match &self.series {
            Ok(series) => series,
            Err(error) => return json!({"error": error}),
        };
        let renewals: Vec<_> = (series.iter())
            .map(|one| {
                json!({
                    "changed": one.changed,
                    "snapshot_bytes": one.snapshot_bytes,
                    "mean_delta_bytes": one.mean_delta_bytes,
                    "mean_renewal_bytes": one.mean_renewal_bytes,
                    "make_us": micros_json(one.make),
                    "apply_us": micros_json(one.apply),
                    "bytes_per_day": (one.mean_renewal_bytes * self.writes_per_day).round() as u64,
                })
            })
            .collect();
        json!({
            "snapshot_format": Format::Columnar.name(),
            "snapshot_every": self.snapshot_every,
            "renewals": renewals,
            "bookkeeping_bytes_per_day": (self.bookkeeping_bytes_per_day()).round() as u64,
        })
    }

    fn text(&self, wide: bool) -> String {
        let series = match &self.series {
            Ok(series) => series,
            Err(error) => return format!("layout delta: {error}\n"),
        };
        let table = Table::of(series)
            .left("leases granted\nper renewal", |it| count(it.changed as u64))
            .right("bytes per\nsnapshot", |it| count(it.snapshot_bytes as u64))
            .right("bytes per\ndelta", |it| decimal(it.mean_delta_bytes, 1))
            .right("bytes per renewal,\nwith snapshots", |it| {
                decimal(it.mean_renewal_bytes, 1)
            })
            .right("\nper day", |it| {
                bytes(it.mean_renewal_bytes * self.writes_per_day)
            });
        let table = match wide {
            true => table
                .time("make µs", |it| it.make)
                .time("apply µs", |it| it.apply),
            false => table,
        };
        let bookkeeping = match self.bookkeeping_bytes {
            0 => String::new(),
            _ => format!(
                "\nkeys, size rows and heartbeats add {} per day\n",
                bytes(self.bookkeeping_bytes_per_day())
            ),
        };
        format!(
            "layout delta, a snapshot (columnar) every {} renewals that change leases\n\n{}{bookkeeping}",
            self.snapshot_every,
            table.text(),
        )
    }

    fn bookkeeping_bytes_per_day(&self) -> f64 {
        self.bookkeeping_bytes as f64 * self.writes_per_day
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::rules::Model;
    use crate::cli::output::assert_fits_80_columns;
    use crate::model::workload::Workload;

    #[test]
    fn model_decides_what_is_sent_and_stored_with_a_batch() {
        let batch = Workload::Steady.with_tables(1);
        for (model, copies) in [(Model::Leasehold, 1), (Model::Ignite3, 2)] {
            let comparison = Comparison::new(&batch, &Scenario::of_model(model, 3), false);
            let naive = &comparison.json()["formats"][0];
            let stored = naive["bytes_per_day"].as_u64().unwrap();
            assert_eq!(naive["sent_bytes_per_day"], copies * stored);
            assert_eq!(comparison.text(false).contains("sent"), copies > 1);
            let renewals = RenewalComparison::new(&batch, 0, 2, &comparison, false).text(false);
            assert_eq!(renewals.contains("size rows"), model == Model::Leasehold);
        }
    }

    #[test]
    fn default_tables_fit_80_columns() {
        let size = 177_920_194;
        let time = Timing {
            min: 0.9,
            median: 0.9,
        };
        let entry = |_| Entry {
            bytes: size,
            serialize: time,
            deserialize: time,
        };
        let mut comparison = Comparison {
            leases: 1_000_000,
            granted_within_ms: MAX_AGE.as_millis() as u64 - 3_600_000,
            naive_bytes: size,
            entropy_bytes: size as u64,
            writes_per_day: 864_000.0,
            rules: Model::Leasehold.rules(),
            copy: Timing::default(),
            entries: FormatVariant::all()
                .map(|variant| (variant, Ok(entry(variant))))
                .collect(),
        };
        assert_fits_80_columns(&comparison.brief_text());
        for model in Model::ALL {
            comparison.rules = model.rules();
            assert_fits_80_columns(&comparison.text(false));
        }
        let series = RenewalSeries {
            changed: 1_000_000,
            snapshot_bytes: size,
            mean_delta_bytes: 1_696_334.5,
            mean_renewal_bytes: 1_696_334.5,
            make: Timing::default(),
            apply: Timing::default(),
        };
        let renewals = RenewalComparison {
            snapshot_every: 1_024,
            writes_per_day: 864_000.0,
            bookkeeping_bytes: 200,
            series: Ok(vec![series]),
        };
        assert_fits_80_columns(&renewals.text(false));
    }
}
