//! Key statistics: time to collect and merge them, and their transfer in binary form compared with JSON.
//!
//! ```text
//! cargo bench --bench sketch
//! cargo bench --bench sketch -- --json
//! ```
//!
//! The statistics are quantiles or distinct keys of 100,000 and 1,000,000 keys of 99 bytes, in one table or spread
//! over 1,000. Both encodings carry the same statistics and take turns. Times are medians of the thread's CPU time.
//! Memory is the peak during a transfer, without the statistics themselves.

#![allow(
    missing_docs,
    clippy::unwrap_used,
    reason = "a benchmark, not a library"
)]

mod support;

use std::hint::black_box;
use std::sync::Arc;

use bytes::Bytes;
use leasehold::internals::model::ids::{Incarnation, NodeId, ObjectId};
use leasehold::internals::model::lease::LoadReport;
use leasehold::internals::sketch::encoding::{Decoder, Encoding, chunks};
use leasehold::internals::sketch::statistics::{KeySnapshot, KeyStatistics, StatisticsMode};
use peak_alloc::PeakAlloc;
use serde_json::{Value, json};
use support::{Options, measure, median, number};

#[global_allocator]
static ALLOCATOR: PeakAlloc = PeakAlloc;

const REPETITIONS: usize = 21;

/// Maximum size of the statistics, bytes.
const MAX_STATISTICS_BYTES: usize = 1_000_000_000;

/// Short work is repeated until a sample takes at least this long, seconds.
const MIN_SAMPLE_SECONDS: f64 = 0.001;

fn main() {
    let options = Options::from_args();
    let (repetitions, key_counts) = match options.test {
        true => (1, &[100_000][..]),
        false => (REPETITIONS, &[100_000, 1_000_000][..]),
    };
    let mut cases = Vec::new();
    for mode in [StatisticsMode::Weight, StatisticsMode::Distinct] {
        for tables in [1, 1000] {
            for keys in key_counts {
                eprintln!("{mode:?}, {tables} table(s), {keys} keys");
                let case = Case::measure(mode, tables, *keys, repetitions);
                let [binary, json] = case.costs.each_ref().map(|cost| cost.bytes);
                assert!(
                    5 * binary < 4 * json,
                    "binary: {binary} bytes, JSON: {json}"
                );
                cases.push(case);
            }
        }
    }
    let json = json!({
        "repetitions": repetitions,
        "cases": cases.iter().map(Case::json).collect::<Vec<_>>(),
    });
    options.print(&HEADER, cases.iter().map(Case::cells), &json);
}

/// Columns of the table. "JSON" belongs to the column before it, "faster" to both. "both" is writing and reading.
const HEADER: [&str; 16] = [
    "statistics",
    "add ns",
    "merge µs",
    "bytes",
    "JSON",
    "write µs",
    "JSON",
    "faster",
    "read µs",
    "JSON",
    "faster",
    "both",
    "write KiB",
    "read KiB",
    "JSON write",
    "JSON read",
];

/// Results for some statistics. Times are seconds.
struct Case {
    mode: StatisticsMode,
    tables: usize,
    keys: usize,
    /// Time to add a key, on average.
    add_s: f64,
    /// Time to merge the statistics with equal ones.
    merge_s: f64,
    /// Of the binary form, and of JSON.
    costs: [Cost; 2],
}

/// What the transfer of a snapshot costs in an encoding.
struct Cost {
    bytes: usize,
    encode_s: f64,
    decode_s: f64,
    /// Bytes.
    encode_memory: usize,
    /// Bytes.
    decode_memory: usize,
}

impl Case {
    fn measure(mode: StatisticsMode, tables: usize, keys: usize, repetitions: usize) -> Self {
        let (statistics, add_s) = collect(mode, tables, keys);
        let mut merge_times: Vec<f64> = (0..repetitions)
            .map(|_| {
                let mut merged = statistics.clone();
                measure(|| merged.merge(&statistics)).1
            })
            .collect();
        let snapshot = Arc::new(KeySnapshot {
            load: LoadReport {
                node: Incarnation {
                    name: "node1".into(),
                    id: NodeId::from_halves(1, 2),
                },
                window: 1,
                sequence: 1,
                costs: [].into(),
            },
            keys: statistics,
        });
        let mut subjects =
            [Encoding::Binary, Encoding::Json].map(|encoding| Subject::new(&snapshot, encoding));
        for repetition in 0..repetitions {
            // The order alternates, so that both are affected alike by other load on the machine.
            let [binary, json] = &mut subjects;
            let order = if repetition % 2 == 0 {
                [binary, json]
            } else {
                [json, binary]
            };
            order.into_iter().for_each(Subject::run);
        }
        Self {
            mode,
            tables,
            keys,
            add_s,
            merge_s: median(&mut merge_times),
            costs: subjects.map(Subject::cost),
        }
    }

    /// Time for JSON divided by time for the binary form: to write, to read, and together.
    fn ratios(&self) -> [f64; 3] {
        let [binary, json] = &self.costs;
        [
            json.encode_s / binary.encode_s,
            json.decode_s / binary.decode_s,
            (json.encode_s + json.decode_s) / (binary.encode_s + binary.decode_s),
        ]
    }

    fn json(&self) -> Value {
        let [binary, json] = self.costs.each_ref().map(|cost| {
            json!({
                "bytes": cost.bytes,
                "encode_s": cost.encode_s,
                "decode_s": cost.decode_s,
                "encode_memory_bytes": cost.encode_memory,
                "decode_memory_bytes": cost.decode_memory,
            })
        });
        let [encode, decode, both] = self.ratios();
        json!({
            "collects": self.mode,
            "tables": self.tables,
            "keys": self.keys,
            "add_s": self.add_s,
            "merge_s": self.merge_s,
            "octets": binary,
            "json": json,
            "times_as_fast": { "encode": encode, "decode": decode, "both": both },
        })
    }

    fn cells(&self) -> Vec<String> {
        let mode = match self.mode {
            StatisticsMode::Weight => "quantiles",
            StatisticsMode::Distinct => "distinct",
        };
        let count = |count: usize| number(count as f64, 0);
        let micros = |seconds: f64| number(seconds * 1e6, 1);
        let kib = |bytes: usize| count(bytes.div_ceil(1024));
        let [binary, json] = &self.costs;
        let [encode, decode, both] = self.ratios().map(|ratio| number(ratio, 1));
        vec![
            format!("{mode}, {} × {} keys", count(self.tables), count(self.keys)),
            number(self.add_s * 1e9, 0),
            micros(self.merge_s),
            count(binary.bytes),
            count(json.bytes),
            micros(binary.encode_s),
            micros(json.encode_s),
            encode,
            micros(binary.decode_s),
            micros(json.decode_s),
            decode,
            both,
            kib(binary.encode_memory),
            kib(binary.decode_memory),
            kib(json.encode_memory),
            kib(json.decode_memory),
        ]
    }
}

/// Collects statistics of some keys. Returns them and the average time to add a key, seconds.
fn collect(mode: StatisticsMode, tables: usize, keys: usize) -> (KeyStatistics, f64) {
    let suffix = "*".repeat(67);
    // The same keys come again and again.
    let distinct: Vec<(ObjectId, String)> = (0..tables.max(5))
        .map(|number| {
            let table = number % tables;
            let key = format!("{table:016}{:016}{suffix}", number % 5);
            (ObjectId::table(table as i32), key)
        })
        .collect();
    let mut statistics = KeyStatistics::new(mode, MAX_STATISTICS_BYTES);
    let ((), seconds) = measure(|| {
        for (table, key) in distinct.iter().cycle().take(keys) {
            statistics.add(*table, key.as_bytes(), 1);
        }
    });
    (statistics, seconds / keys as f64)
}

/// An encoding and the snapshot with which it is measured.
struct Subject {
    snapshot: Arc<KeySnapshot>,
    encoding: Encoding,
    encoded: Vec<Bytes>,
    encode_times: Vec<f64>,
    decode_times: Vec<f64>,
    encode_memory: usize,
    decode_memory: usize,
}

impl Subject {
    /// Measures memory, and checks that decoding restores the snapshot.
    fn new(snapshot: &Arc<KeySnapshot>, encoding: Encoding) -> Self {
        let mut subject = Self {
            snapshot: Arc::clone(snapshot),
            encoding,
            encoded: chunks(Arc::clone(snapshot), None, encoding).collect(),
            encode_times: Vec::new(),
            decode_times: Vec::new(),
            encode_memory: 0,
            decode_memory: 0,
        };
        subject.encode_memory = peak_memory(|| subject.encode()).1;
        let (decoded, memory) = peak_memory(|| subject.decode());
        subject.decode_memory = memory;
        let again = chunks(Arc::new(decoded), None, encoding);
        assert!(
            again.eq(subject.encoded.iter().cloned()),
            "the statistics have changed"
        );
        subject
    }

    fn encode(&self) -> usize {
        let chunks = chunks(Arc::clone(&self.snapshot), None, self.encoding);
        chunks.map(|chunk| black_box(chunk).len()).sum()
    }

    fn decode(&self) -> KeySnapshot {
        let mut decoder = Decoder::new(self.encoding, 2 * MAX_STATISTICS_BYTES);
        self.encoded
            .iter()
            .for_each(|chunk| decoder.push(chunk).unwrap());
        decoder.finish().unwrap()
    }

    fn run(&mut self) {
        self.encode_times.push(measure_repeated(|| self.encode()));
        self.decode_times.push(measure_repeated(|| self.decode()));
    }

    fn cost(mut self) -> Cost {
        Cost {
            bytes: self.encoded.iter().map(Bytes::len).sum(),
            encode_s: median(&mut self.encode_times),
            decode_s: median(&mut self.decode_times),
            encode_memory: self.encode_memory,
            decode_memory: self.decode_memory,
        }
    }
}

/// Returns the average CPU time of enough repetitions, without the time to drop their results.
fn measure_repeated<T>(run: impl Fn() -> T) -> f64 {
    let mut repetitions = 1;
    loop {
        let mut results = Vec::with_capacity(repetitions);
        let ((), seconds) = measure(|| results.extend((0..repetitions).map(|_| run())));
        if seconds >= MIN_SAMPLE_SECONDS {
            return seconds / repetitions as f64;
        }
        repetitions *= 4;
    }
}

/// Returns the result, and the peak of allocated memory without the result and earlier allocations, bytes.
fn peak_memory<T>(run: impl FnOnce() -> T) -> (T, usize) {
    let before = ALLOCATOR.current_usage();
    ALLOCATOR.reset_peak_usage();
    let result = run();
    let after = ALLOCATOR.current_usage();
    (
        result,
        ALLOCATOR.peak_usage().saturating_sub(before.max(after)),
    )
}
