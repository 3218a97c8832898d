//! What a batch costs to encode and to decode over the history of the scenario `month`, in each
//! format and layout.
//!
//! `cargo bench --bench history` simulates the month in memory, which takes some minutes. It
//! measures each batch once, between the steps of the simulation. So the caches are colder than in
//! `leasehold compare`, and each time includes reading the clock.

#![allow(clippy::unwrap_used, reason = "a benchmark, not a library")]

#[allow(dead_code, reason = "no figure is a median")]
mod support;

use std::sync::Arc;
use std::time::Duration;

use leasehold_compare::timing::{cpu_time_of, retain_freed_memory};
use leasehold_format::codec::delta::DeltaLog;
use leasehold_format::codec::{self, Format};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::diff::{LeaseUpdate, differing_rows};
use leasehold_metadata::records::BATCH_KEY;
use leasehold_metastorage::memory::MemoryStore;
use leasehold_metastorage::store::Metastorage;
use leasehold_scenario::Scenario;
use leasehold_sim::cluster::Cluster;
use leasehold_sim::{Observer, Simulation};
use leasehold_text::percentile::percentile;
use serde::Serialize;
use support::{Options, number};

/// For the layout `full`, one in this many batches is measured, because all would take hours. The
/// number is prime, so that it shares no period with the operations of the scenario.
const BATCHES_PER_SAMPLE: u64 = 499;

fn main() {
    let options = Options::from_args();
    let _heap = retain_freed_memory();
    let scenario = Scenario::parse(include_str!("../sims/month.toml")).unwrap();
    let minutes = if options.test { 11 } else { 30 * 24 * 60 };
    let store = Arc::new(MemoryStore::new());
    let mut simulation = Simulation::new(scenario, store.clone()).unwrap();
    let mut history = History {
        store,
        batches: 0,
        writer: DeltaLog::default(),
        reader: DeltaLog::default(),
        whole: Default::default(),
        snapshots: Default::default(),
        deltas: Vec::new(),
    };
    simulation
        .run_for(Duration::from_secs(60 * minutes), &mut history)
        .unwrap();

    let mut results = Vec::new();
    for (format, costs) in Format::COMPARED.into_iter().zip(&history.whole) {
        results.push(Summary::of(format, "full", costs));
    }
    for (format, snapshots) in Format::COMPARED.into_iter().zip(&history.snapshots) {
        let costs = [&snapshots[..], &history.deltas].concat();
        results.push(Summary::of(format, "delta", &costs));
    }
    let header = [
        "format and layout",
        "batches",
        "encode µs, mean",
        "p99",
        "decode µs, mean",
        "p99",
    ];
    let rows = results.iter().map(Summary::to_row);
    options.print(&header, rows, &serde_json::json!(results));
}

/// The times of one batch.
#[derive(Clone, Copy)]
struct Cost {
    encode: Duration,
    decode: Duration,
}

/// Encodes and decodes again each batch that the simulated driver stores. The arrays have an entry
/// for each of [`Format::COMPARED`].
struct History {
    store: Arc<MemoryStore>,
    batches: u64,
    writer: DeltaLog,
    reader: DeltaLog,
    /// The samples of the layout `full`.
    whole: [Vec<Cost>; 3],
    /// The batches that the driver has stored as snapshots.
    snapshots: [Vec<Cost>; 3],
    /// All other batches. Their deltas are the same in each format.
    deltas: Vec<Cost>,
}

impl Observer for History {
    fn on_stored(&mut self, _: &Cluster, update: &LeaseUpdate) {
        let snapshot = self.store.get(BATCH_KEY, None).unwrap().unwrap();
        if snapshot.mod_revision == update.revision {
            self.measure_snapshot(update);
        } else {
            self.measure_delta(&update.batch);
        }
        if self.batches.is_multiple_of(BATCHES_PER_SAMPLE) {
            assert!(self.reader.batch() == &update.batch, "the reader is wrong");
            let batch = update.batch.clone().normalized();
            for (format, costs) in Format::COMPARED.into_iter().zip(&mut self.whole) {
                costs.push(measure_whole(format, &batch));
            }
        }
        self.batches += 1;
    }
}

impl History {
    /// A snapshot costs as much as a whole batch, and both sides must then begin a new log.
    fn measure_snapshot(&mut self, update: &LeaseUpdate) {
        let begin;
        (self.writer, begin) = timed(|| {
            let log = DeltaLog::new(update.revision, update.batch.clone());
            log.digest();
            log
        });
        self.reader = self.writer.clone();
        for (format, costs) in Format::COMPARED.into_iter().zip(&mut self.snapshots) {
            let mut cost = measure_whole(format, self.writer.batch());
            cost.encode += begin;
            cost.decode += begin;
            costs.push(cost);
        }
    }

    fn measure_delta(&mut self, batch: &LeaseBatch) {
        // A driver knows which groups it has changed, so finding them is not measured.
        let mut changed = Vec::new();
        if !batch.shares_rows_with(self.writer.batch()) {
            let rows = differing_rows(self.writer.batch(), batch);
            changed.extend(rows.map(|(old, new)| old.or(new).unwrap().group()));
        }
        let ((writer, frame), encode) =
            timed(|| self.writer.make_delta(batch.clone(), &changed).unwrap());
        let ((reader, _), decode) = timed(|| self.reader.apply(&frame).unwrap());
        self.writer = writer;
        self.reader = reader;
        self.deltas.push(Cost { encode, decode });
    }
}

fn measure_whole(format: Format, batch: &LeaseBatch) -> Cost {
    let format = format.variant_for(batch);
    let (bytes, encode) = timed(|| codec::encode(format, batch).unwrap());
    let (_, decode) = timed(|| codec::decode(&bytes).unwrap());
    Cost { encode, decode }
}

fn timed<T>(function: impl FnOnce() -> T) -> (T, Duration) {
    let mut result = None;
    let time = cpu_time_of(|| result = Some(function()));
    (result.unwrap(), time)
}

/// The costs of the measured batches in one format and layout.
#[derive(Serialize)]
struct Summary {
    format: &'static str,
    layout: &'static str,
    batches: usize,
    encode_us: Times,
    decode_us: Times,
}

#[derive(Serialize)]
struct Times {
    mean: f64,
    p99: f64,
}

impl Summary {
    fn of(format: Format, layout: &'static str, costs: &[Cost]) -> Self {
        let times = |time: fn(&Cost) -> Duration| {
            let mut times: Vec<_> = costs
                .iter()
                .map(|cost| 1e6 * time(cost).as_secs_f64())
                .collect();
            times.sort_by(f64::total_cmp);
            Times {
                mean: times.iter().sum::<f64>() / costs.len() as f64,
                p99: percentile(&times, 99).unwrap(),
            }
        };
        Self {
            format: format.name(),
            layout,
            batches: costs.len(),
            encode_us: times(|cost| cost.encode),
            decode_us: times(|cost| cost.decode),
        }
    }

    fn to_row(&self) -> Vec<String> {
        let Self {
            encode_us,
            decode_us,
            ..
        } = self;
        let mut row = vec![
            format!("{}, {}", self.format, self.layout),
            number(self.batches as f64, 0),
        ];
        let times = [encode_us.mean, encode_us.p99, decode_us.mean, decode_us.p99];
        row.extend(times.map(|time| number(time, usize::from(time < 100.0))));
        row
    }
}
