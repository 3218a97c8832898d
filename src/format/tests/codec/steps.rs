//! The layouts between `naive` and `compact`, and their chart in docs/BENCHMARKS.md.

use leasehold_format::codec::samples::Sample;
use leasehold_format::codec::steps::{self, LayoutStep, LayoutSteps};
use leasehold_format::model::shape::{Logicals, Shape, Starts};
use leasehold_format::model::workload::Workload;
use leasehold_format::{Format, LeaseBatch, decode, encode};
use leasehold_test_util::golden::golden_file;
use leasehold_test_util::vectors::vectors;
use plotters::prelude::*;
use plotters::style::text_anchor::{HPos, Pos, VPos};
use proptest::prelude::*;

use crate::arbitrary::any_batch;

/// The steps whose bit is set, by their position in [`LayoutStep::ALL`].
fn subset(bits: u16) -> LayoutSteps {
    let left_out = (0..)
        .zip(LayoutStep::ALL)
        .filter(|(bit, _)| bits >> bit & 1 == 0);
    left_out.fold(LayoutSteps::ALL, |steps, (_, step)| steps.without(step))
}

/// The layouts that `compare --steps` shows.
fn shown_layouts() -> impl Iterator<Item = LayoutSteps> {
    let both = |step| [LayoutSteps::through(step), LayoutSteps::ALL.without(step)];
    [LayoutSteps::NONE]
        .into_iter()
        .chain(LayoutStep::ALL.into_iter().flat_map(both))
}

fn assert_reads_back(layout: LayoutSteps, batch: &LeaseBatch) {
    let bytes = steps::encode(layout, batch).unwrap();
    assert!(
        steps::decode(layout, &bytes).unwrap() == *batch,
        "{layout:?}"
    );
}

fn encode_any_variant(batch: &LeaseBatch) -> Result<Vec<u8>, leasehold_format::EncodeError> {
    encode(Format::Compact.variant_for(batch), batch)
}

fn assert_ends_are_naive_and_compact(batch: &LeaseBatch) {
    if let Ok(naive) = encode(Format::Naive, batch) {
        assert!(steps::encode(LayoutSteps::NONE, batch).unwrap() == naive);
    }
    assert!(steps::encode(LayoutSteps::ALL, batch) == encode_any_variant(batch));
}

fn sizes_after_each_step(batch: &LeaseBatch) -> [usize; 11] {
    LayoutStep::ALL.map(|step| {
        steps::encode(LayoutSteps::through(step), batch)
            .unwrap()
            .len()
    })
}

#[test]
fn steps_of_the_fitted_reference_batch_keep_their_sizes() {
    let batch = Workload::Reference.generate();
    assert_eq!(
        steps::encode(LayoutSteps::NONE, &batch).unwrap().len(),
        4_712_658
    );
    assert_eq!(
        sizes_after_each_step(&batch),
        [
            2_262_662, 1_859_511, 521_946, 296_352, 271_354, 271_354, 208_868, 184_867, 139_891,
            139_017, 126_503
        ]
    );
}

#[test]
fn samples_are_read_back_from_each_shown_layout() {
    for name in ["reference", "restart-storm", "zones"] {
        let batch = name.parse::<Sample>().unwrap().batch().unwrap();
        assert_ends_are_naive_and_compact(&batch);
        for layout in shown_layouts() {
            assert_reads_back(layout, &batch);
        }
    }
}

/// The encoder in `steps` is independent of the `compact` encoder and has no fast paths, so it
/// serves as the reference for those fast paths.
#[test]
fn compact_has_the_same_bytes_for_all_lengths_of_numbers() {
    for nodes in [3, 8, 9, 127, 128, 300] {
        for age in [100, 20_000, 4_000_000, 1 << 29, 1 << 36] {
            for (max, percent) in [(0, 0), (200, 0), (u16::MAX, 30), (200, 80)] {
                let shape = Shape {
                    tables: 60,
                    nodes,
                    starts: Starts::Independent,
                    age,
                    start_logicals: Logicals::Random(max),
                    own_expirations: percent,
                    expiration_logicals: Logicals::Random(max),
                    candidates: percent,
                    gaps: percent / 2,
                    ..Shape::PLAIN
                };
                let batch = shape.generate();
                assert_ends_are_naive_and_compact(&batch);
                let bytes = encode_any_variant(&batch).unwrap();
                assert!(decode(&bytes).unwrap().batch == batch, "{shape:?}");
            }
        }
    }
}

#[test]
fn vectors_are_read_back_from_any_set_of_steps() {
    for vector in vectors() {
        let batch = LeaseBatch::from_leases(&vector.leases).unwrap();
        if encode_any_variant(&batch).is_err() {
            assert!(steps::encode(LayoutSteps::NONE, &batch).is_err());
            continue;
        }
        assert_ends_are_naive_and_compact(&batch);
        if batch.len() <= 20 {
            (0..1 << LayoutStep::ALL.len())
                .for_each(|bits| assert_reads_back(subset(bits), &batch));
        } else {
            shown_layouts().for_each(|layout| assert_reads_back(layout, &batch));
        }
    }
}

#[test]
fn damaged_layouts_cause_no_panic() {
    let batch = Workload::Churn.with_tables(1);
    for layout in shown_layouts() {
        let bytes = steps::encode(layout, &batch).unwrap();
        for index in 0..bytes.len().min(300) {
            assert!(steps::decode(layout, &bytes[..index]).is_err());
            let mut damaged = bytes.clone();
            damaged[index] ^= 0xFF;
            let _any_result = steps::decode(layout, &damaged);
        }
    }
}

#[test]
fn compact_is_the_oldest_variant_that_can_store_a_batch() {
    let mut found = std::collections::BTreeSet::new();
    for vector in vectors() {
        let batch = LeaseBatch::from_leases(&vector.leases).unwrap();
        let variants = [
            Format::CompactV1TablesOnly,
            Format::CompactV1,
            Format::CompactV2,
        ];
        let Some(oldest) = variants
            .into_iter()
            .find(|format| encode(*format, &batch).is_ok())
        else {
            continue;
        };
        assert_eq!(Format::Compact.variant_for(&batch), oldest);
        let bytes = encode(oldest, &batch).unwrap();
        // No release of Ignite reads version 2, so a caller must ask for it by its name.
        let for_ignite = Some(&bytes).filter(|_| oldest != Format::CompactV2);
        assert_eq!(
            encode(Format::Compact, &batch).ok().as_ref(),
            for_ignite,
            "{}",
            vector.name
        );
        let decoded = leasehold_format::codec::decode_as(Format::Compact, &bytes).unwrap();
        assert_eq!(decoded.format, oldest);
        found.insert(oldest);
    }
    assert_eq!(found.len(), 3);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn any_batch_is_read_back_from_any_set_of_steps(batch in any_batch(), bits in any::<u16>()) {
        assert_eq!(steps::encode(LayoutSteps::ALL, &batch), encode_any_variant(&batch));
        if encode_any_variant(&batch).is_ok() {
            assert_ends_are_naive_and_compact(&batch);
            assert_reads_back(subset(bits), &batch);
        }
    }
}

/// A line of the chart.
struct Bar {
    label: String,
    bytes: usize,
    /// What the step has saved. 0 for a format.
    saved: usize,
}

fn with_commas(number: usize) -> String {
    match number {
        ..1_000 => number.to_string(),
        _ => format!("{},{:03}", with_commas(number / 1_000), number % 1_000),
    }
}

/// Draws a chart with one horizontal bar for the size of each layout. A pale extension of the bar
/// shows the bytes that the step has saved.
fn draw(title: &str, bars: &[Bar]) -> String {
    const WIDTH: i32 = 880;
    const LINE_HEIGHT: i32 = 24;
    const BARS_FROM: i32 = 310;
    const BARS_WIDTH: f64 = 550.0;
    const STEP: [u8; 3] = [196, 160, 96];
    const SAVING: [u8; 3] = [240, 230, 210];
    let x =
        |bytes: usize| BARS_FROM + (BARS_WIDTH * bytes as f64 / bars[0].bytes as f64).ceil() as i32;
    let style =
        |size, anchor| TextStyle::from(("sans-serif", size)).pos(Pos::new(anchor, VPos::Center));
    let mut svg = String::new();
    let height = LINE_HEIGHT * (bars.len() as i32 + 2);
    let area = SVGBackend::with_string(&mut svg, (WIDTH as u32, height as u32)).into_drawing_area();
    // Keeps the chart legible on a dark page.
    area.fill(&WHITE).unwrap();
    area.draw_text(title, &style(20, HPos::Left), (12, 20))
        .unwrap();
    let total_saving: usize = bars.iter().map(|bar| bar.saved).sum();
    for (bar, line) in bars.iter().zip(2..) {
        let y = LINE_HEIGHT * line + 4;
        let (end, before) = (x(bar.bytes), x(bar.bytes + bar.saved));
        let rgb = leasehold_test_util::colours::light_rgb(&bar.label).unwrap_or(STEP);
        for (to, [red, green, blue]) in [(before, SAVING), (end, rgb)] {
            let color = RGBColor(red, green, blue);
            let corners = [(BARS_FROM, y - 8), (to, y + 8)];
            area.draw(&Rectangle::new(corners, color.filled())).unwrap();
        }
        let (left, right) = (style(17, HPos::Left), style(17, HPos::Right));
        area.draw_text(&bar.label, &left, (12, y)).unwrap();
        area.draw_text(&with_commas(bar.bytes), &right, (BARS_FROM - 10, y))
            .unwrap();
        let percent = 100.0 * bar.saved as f64 / total_saving as f64;
        if percent >= 1.0 {
            let text = format!("{percent:.0} % of the saving");
            let from = if percent > 25.0 { end } else { before };
            area.draw_text(&text, &left, (from + 6, y)).unwrap();
        }
    }
    area.present().unwrap();
    drop(area);
    svg
}

#[test]
fn chart_of_the_readme_has_the_present_sizes() {
    let batch = Workload::Reference.generate();
    let format_bar = |label: &str, format| Bar {
        label: label.to_owned(),
        bytes: encode(format, &batch).unwrap().len(),
        saved: 0,
    };
    let mut bars = vec![format_bar("naive", Format::Naive)];
    for (step, bytes) in LayoutStep::ALL
        .into_iter()
        .zip(sizes_after_each_step(&batch))
    {
        let number = step
            .number()
            .map_or("+".to_owned(), |number| format!("{number}."));
        bars.push(Bar {
            label: format!("{number} {}", step.name()),
            bytes,
            saved: bars.last().unwrap().bytes - bytes,
        });
    }
    bars.push(format_bar("compact", Format::Compact));
    bars.push(format_bar("columnar", Format::Columnar));
    let svg = draw("Bytes of 25,000 generated leases after each step", &bars);
    assert!(golden_file("../../docs/steps.svg", svg.as_bytes()) == svg.as_bytes());
}
