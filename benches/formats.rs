//! Size of each format, and the time to encode and decode it. Times are also relative to one copy of the rows in the
//! same run, so that results of different machines can be compared.
//!
//! `cargo bench --bench formats`; `-- columnar steady` for some formats and workloads. The formats of a workload are
//! measured in turns and compared by their medians, so that load on the machine slows all of them alike.
//!
//! The workload `reference` is also drawn into `target/formats.svg`, the source of `docs/formats.svg`.

#![allow(
    missing_docs,
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "a benchmark, not a library"
)]

#[path = "support/chart.rs"]
mod chart;

use std::hint::black_box;
use std::time::{Duration, Instant};

use chart::{Panel, Series};
use leasehold::internals::codec::samples::Sample;
use leasehold::internals::codec::{self, Format, LeaseBatchView, breakdown};
use leasehold::internals::model::batch::LeaseBatch;
use leasehold::internals::model::ids::GroupKind;
use leasehold::internals::model::row::Row;
use leasehold::internals::model::workload::Workload;

/// Entropy of the synthetic workloads, bytes.
const ENTROPIES: [u64; 5] = [49_051, 26_175, 28_568, 30_538, 1_678_260];

/// Time for the rounds of a synthetic workload.
const BUDGET: Duration = Duration::from_millis(1500);

/// Time for the rounds of a live workload, which is measured with fewer formats.
const LIVE_BUDGET: Duration = Duration::from_millis(300);
const LIVE_FORMATS: [Format; 2] = [Format::CompactV2, Format::Columnar];

/// The other compact formats would be drawn on top of `compact-v2`.
const CHART_FORMATS: [Format; 3] = [Format::Naive, Format::CompactV2, Format::Columnar];

struct Measurement {
    format: Format,
    bytes: usize,
    /// Median times to encode and to decode the batch, milliseconds.
    times: [f64; 2],
}

fn main() {
    let filters: Vec<String> = std::env::args()
        .skip(1)
        .filter(|a| !a.starts_with('-'))
        .collect();
    let wanted = |name: &str, all: &[&str]| {
        let some = filters.iter().any(|filter| all.contains(&&**filter));
        !some || filters.iter().any(|filter| filter == name)
    };
    let all_formats = Format::ALL.map(Format::name);
    let all_workloads = Sample::ALL.map(Sample::name);
    println!("ns per lease, and the ratio to a copy of the rows; intervals are quartiles");
    println!(
        "{:<13} {:<22} {:>9} {:>7}  {:>24}  {:>24}",
        "workload", "format", "bytes", "entropy", "encode", "decode"
    );
    let mut charted = Vec::new();
    for (number, sample) in Sample::ALL.into_iter().enumerate() {
        if !wanted(sample.name(), &all_workloads) {
            continue;
        }
        let batch = sample.batch().unwrap();
        // The entropy of a live batch is an estimate.
        let (entropy, formats, budget) = match ENTROPIES.get(number) {
            Some(entropy) => (*entropy, &Format::ALL[..], BUDGET),
            None => (
                breakdown::estimate_size(&batch),
                &LIVE_FORMATS[..],
                LIVE_BUDGET,
            ),
        };
        let formats = formats.iter().copied();
        let formats = formats.filter(|format| wanted(format.name(), &all_formats));
        let formats: Vec<Format> = formats.collect();
        let results = compare(sample, entropy, &batch, &formats, budget);
        if sample.name() == Workload::Reference.name() {
            charted = results;
        }
    }
    println!("\none table of 25 leases, µs (quartiles): open, and read its leases");
    for workload in Workload::ALL {
        if wanted(workload.name(), &all_workloads) {
            view(workload);
        }
    }
    charted.retain(|it| CHART_FORMATS.contains(&it.format));
    if !charted.is_empty() {
        draw(&charted);
    }
}

fn draw(results: &[Measurement]) {
    let panel = |title, step: usize| {
        let point = |result: &Measurement| Series {
            label: result.format.to_string(),
            points: vec![(result.bytes as f64, result.times[step])],
        };
        Panel {
            title,
            x_title: "size, bytes",
            y_title: "time, ms",
            series: results.iter().map(point).collect(),
        }
    };
    let panels = [
        panel("Serialize 25,000 leases", 0),
        panel("Deserialize 25,000 leases", 1),
    ];
    println!(
        "\nchart: {}",
        chart::write("formats.svg", &panels).display()
    );
}

/// Quartiles of some durations.
fn quartiles(mut all: Vec<f64>) -> [f64; 3] {
    all.sort_by(f64::total_cmp);
    [1, 2, 3].map(|quarter| all[quarter * (all.len() - 1) / 4])
}

fn time<T>(run: impl FnOnce() -> T) -> (f64, T) {
    let start = Instant::now();
    let done = black_box(run());
    (start.elapsed().as_nanos() as f64, done)
}

fn compare(
    sample: Sample,
    entropy: u64,
    batch: &LeaseBatch,
    formats: &[Format],
    budget: Duration,
) -> Vec<Measurement> {
    let encoded: Vec<(Format, Vec<u8>)> = (formats.iter())
        .filter_map(|format| Some((*format, codec::encode(*format, batch).ok()?)))
        .collect();
    let ways = 2 * encoded.len() + 1;
    let mut times = vec![Vec::new(); ways];
    let begin = Instant::now();
    while begin.elapsed() < budget || times[0].len() < 7 {
        let (copy, rows) = time(|| black_box(batch.rows()).contiguous().into_owned());
        drop::<Vec<Row>>(rows);
        times[0].push(copy);
        for (way, (format, bytes)) in encoded.iter().enumerate() {
            let encode = time(|| codec::encode(*format, black_box(batch)).unwrap()).0;
            let decode = time(|| codec::decode_as(*format, black_box(bytes)).unwrap()).0;
            times[2 * way + 1].push(encode);
            times[2 * way + 2].push(decode);
        }
    }
    let leases = batch.len() as f64;
    let mut times = times
        .into_iter()
        .map(|times| quartiles(times).map(|ns| ns / leases));
    let copy = times.next().unwrap();
    println!(
        "{sample:<13} {:<22} {:>9} {:>7}  {:>24}  {:>24.2}",
        "copy of the rows", "", "", "", copy[1]
    );
    let mut results = Vec::new();
    for (format, bytes) in &encoded {
        let steps = [times.next().unwrap(), times.next().unwrap()];
        results.push(Measurement {
            format: *format,
            bytes: bytes.len(),
            times: steps.map(|[_, median, _]| median * leases / 1e6),
        });
        let cell = |[low, median, high]: [f64; 3]| {
            format!(
                "{median:6.2} ({low:.2}-{high:.2}) {:5.2}x",
                median / copy[1]
            )
        };
        let [encode, decode] = steps.map(cell);
        let share = bytes.len() as f64 / entropy as f64;
        println!(
            "{sample:<13} {format:<22} {:>9} {share:>7.3}  {encode:>24}  {decode:>24}",
            bytes.len()
        );
    }
    results
}

fn view(workload: Workload) {
    let batch = workload.generate();
    let bytes = codec::encode(Format::Columnar, &batch).unwrap();
    let last = batch.rows().iter().last().unwrap().group().object();
    let mut opening = Vec::new();
    let mut reading = Vec::new();
    let begin = Instant::now();
    while begin.elapsed() < BUDGET / 5 {
        let table = 1 + opening.len() as i32 * 37 % last;
        let (open, view) = time(|| LeaseBatchView::open(black_box(&bytes)).unwrap());
        let (read, leases) = time(|| view.leases_of(GroupKind::Table, table).unwrap());
        assert_eq!(leases.len(), 25);
        opening.push(open / 1000.0);
        reading.push(read / 1000.0);
    }
    let cell = |all| {
        let [low, median, high] = quartiles(all);
        format!("{median:6.2} ({low:.2}-{high:.2})")
    };
    println!(
        "{workload:<13} open {}, read {}",
        cell(opening),
        cell(reading)
    );
}
