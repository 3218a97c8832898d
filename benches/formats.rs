//! Bytes of each format and of two general peers, and the times to encode and decode them: minimum
//! and median of interleaved rounds, as in `leasehold compare`.
//!
//! `cargo bench --bench formats`; `-- steady pauses` for some workloads; `-- --json`.
//!
//! The workload `reference` is also drawn into `target/formats.svg`.

#![allow(
    missing_docs,
    clippy::unwrap_used,
    reason = "a benchmark, not a library"
)]

#[path = "support/chart.rs"]
mod chart;
#[path = "support/peers.rs"]
mod peers;
#[allow(dead_code, reason = "`timing` computes the medians")]
mod support;

use std::time::Duration;

use chart::{Panel, Series};
use leasehold::{Format, LeaseBatchView, decode_as, encode};
use leasehold_compare::timing::{Timing, measure, task};
use leasehold_format::codec::samples::Sample;
use serde_json::json;
use support::{Options, number};

/// Time for the rounds of one workload.
const BUDGET: Duration = Duration::from_secs(4);

const HEADER: [&str; 7] = [
    "workload",
    "format",
    "bytes",
    "encode µs",
    "median",
    "decode µs",
    "median",
];

struct Measurement {
    workload: &'static str,
    format: &'static str,
    bytes: usize,
    /// To encode and to decode.
    times: [Timing; 2],
}

fn main() {
    let options = Options::from_args();
    let names = std::env::args()
        .skip(1)
        .filter(|argument| !argument.starts_with('-'));
    let mut samples: Vec<Sample> = names.map(|name| name.parse().unwrap()).collect();
    if samples.is_empty() {
        samples.extend(
            Sample::ALL
                .into_iter()
                .filter(|sample| !options.test || sample.name() == "reference"),
        );
    }
    let mut results = Vec::new();
    for sample in samples {
        let measured = compare(sample, if options.test { Duration::ZERO } else { BUDGET });
        if sample.name() == "reference" {
            draw(&measured);
        }
        results.extend(measured);
    }
    let rows = results.iter().map(|result| {
        let mut cells = vec![
            result.workload.into(),
            result.format.into(),
            number(result.bytes as f64, 0),
        ];
        let times = result.times.iter().flat_map(|time| [time.min, time.median]);
        cells.extend(times.map(|seconds| number(seconds * 1e6, 0)));
        cells
    });
    let json = results.iter().map(|result| {
        json!({
            "workload": result.workload,
            "format": result.format,
            "bytes": result.bytes,
            "serialize_s": result.times[0],
            "deserialize_s": result.times[1],
        })
    });
    options.print(&HEADER, rows, &json.collect());
}

fn compare(sample: Sample, budget: Duration) -> Vec<Measurement> {
    let batch = &sample.batch().unwrap();
    let encoded = Format::ALL.map(|format| Some((format, encode(format, batch).ok()?)));
    let mut encoded: Vec<_> = encoded.into_iter().flatten().collect();
    // Keeps the oldest compact format, as `compare` does.
    encoded.dedup_by_key(|(format, _)| (*format == Format::Naive, *format == Format::Columnar));
    let rows = peers::rows(batch);
    let columns = peers::best_columns(&rows);
    let (bitcode, pco) = (peers::write_bitcode(&rows), peers::write_pco(&columns));
    assert!(peers::read_bitcode(&bitcode) == rows && peers::read_pco(&pco) == columns);

    let columnar = encode(Format::Columnar, batch).unwrap();
    let table = batch.rows().get(batch.len() / 2).unwrap().group();
    let compact = Format::Compact.variant_for(batch);
    let compact_size = encode(compact, batch).unwrap().len();
    let compress = || zstd::bulk::compress(&encode(compact, batch).unwrap(), 1).unwrap();
    let compressed = compress();
    let mut tasks = vec![task(|| {
        let view = LeaseBatchView::open(&columnar).unwrap();
        view.leases_of(table.kind(), table.object()).unwrap()
    })];
    let mut sizes = Vec::new();
    for (format, bytes) in &encoded {
        let name = if format.is_compact() {
            Format::Compact.name()
        } else {
            format.name()
        };
        sizes.push((name, bytes.len()));
        tasks.push(task(|| encode(*format, batch).unwrap()));
        tasks.push(task(|| decode_as(*format, bytes).unwrap()));
    }
    sizes.extend([
        ("compact+zstd", compressed.len()),
        ("bitcode+zstd", bitcode.len()),
        ("pco", pco.concat().len()),
    ]);
    tasks.extend([
        task(compress),
        task(|| {
            let bytes = zstd::bulk::decompress(&compressed, compact_size).unwrap();
            decode_as(compact, &bytes).unwrap()
        }),
        task(|| peers::write_bitcode(&rows)),
        task(|| peers::read_bitcode(&bitcode)),
        task(|| peers::write_pco(&columns)),
        task(|| peers::read_pco(&pco)),
    ]);
    let times = measure(tasks, budget, |_| ());
    let [min, median] = [times[0].min, times[0].median].map(|seconds| number(seconds * 1e6, 0));
    eprintln!("{sample}: one table of columnar is decoded in {min} µs, median {median}");
    let results = sizes.into_iter().zip(times[1..].as_chunks().0);
    let workload = sample.name();
    results
        .map(|((format, bytes), &times)| Measurement {
            workload,
            format,
            bytes,
            times,
        })
        .collect()
}

fn draw(results: &[Measurement]) {
    let panel = |title, step: usize| {
        let point = |result: &Measurement| Series {
            label: result.format.to_owned(),
            points: vec![(result.bytes as f64, result.times[step].min * 1e6)],
        };
        Panel {
            title,
            x_title: "bytes",
            y_title: "minimum time, µs",
            series: results.iter().map(point).collect(),
        }
    };
    let panels = [
        panel("Encode 25,000 leases", 0),
        panel("Decode 25,000 leases", 1),
    ];
    eprintln!("chart: {}", chart::write("formats.svg", &panels).display());
}
