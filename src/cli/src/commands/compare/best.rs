//! The sentences that sum up a sweep of `compare`: which of the shown formats is the smallest, and
//! which are the fastest.

use leasehold_compare::formats::FormatVariant;
use leasehold_compare::overview::Overview;
use leasehold_compare::sweep::Point;
use leasehold_compare::timing::Measurement;
use leasehold_format::codec::Format;
use leasehold_text::numbers::are_about_equal;

use crate::commands::compare::results::MeasuredBatch;
use crate::output::against_naive;

/// One figure of a format, of which less is better.
type Figure = fn(&Measurement) -> f64;

/// Whether two figures are too close to name a winner.
type IsTied = fn(f64, f64) -> bool;

/// The saving of `compact`, and then a sentence each on the best format for size, for encoding and
/// for decoding.
pub(super) fn describe_best(batches: &[MeasuredBatch]) -> Vec<String> {
    let sentence = |subject: &str, figure, is_tied| {
        let best = batches.iter().filter_map(|batch| {
            Some((batch.point, best_format(&batch.overview, figure, is_tied)?))
        });
        let names = describe_winners(&best.collect::<Vec<_>>())?;
        Some(format!("{subject} is {names}."))
    };
    let is_equal: IsTied = |a, b| a == b;
    let bytes: Figure = |entry| entry.bytes as f64;
    let encode: Figure = |entry| entry.encode.median;
    let decode: Figure = |entry| entry.decode.median;
    let sentences = [
        describe_saving(batches),
        sentence("The smallest format", bytes, is_equal),
        sentence("The fastest to encode", encode, are_about_equal),
        sentence("The fastest to decode", decode, are_about_equal),
    ];
    sentences.into_iter().flatten().collect()
}

/// Names the format in the default table that has the lowest figure.
fn best_format(overview: &Overview, figure: Figure, is_tied: IsTied) -> Option<String> {
    let names = FormatVariant::COMPARED.map(FormatVariant::name).into_iter();
    let figures = names.filter_map(|name| Some((figure(overview.times.get(&name)?), name)));
    describe_lowest(&figures.collect::<Vec<_>>(), is_tied)
}

/// The name with the lowest figure, or all names that are tied with it.
fn describe_lowest(figures: &[(f64, String)], is_tied: IsTied) -> Option<String> {
    let lowest = figures.iter().map(|(figure, _)| *figure).reduce(f64::min)?;
    let best = figures
        .iter()
        .filter(|(figure, _)| is_tied(*figure, lowest));
    let names: Vec<_> = best.map(|(_, name)| name.as_str()).collect();
    Some(match names[..] {
        [name] => name.to_owned(),
        _ => format!("{} (about equal)", names.join(" or ")),
    })
}

/// Names the best format, or each of them with its points if they differ. `None` without points.
fn describe_winners(best: &[(Point, String)]) -> Option<String> {
    let (first_point, first_name) = best.first()?;
    let mut winners: Vec<(&str, Vec<String>)> = Vec::new();
    for (point, name) in best {
        match winners.iter_mut().find(|(winner, _)| winner == name) {
            Some((_, points)) => points.push(point.text()),
            None => winners.push((name, vec![point.text()])),
        }
    }
    if winners.len() == 1 {
        return Some(first_name.clone());
    }
    let flag = first_point.flag();
    let parts: Vec<_> = winners
        .iter()
        .map(|(name, points)| format!("{name} with --{flag} {}", points.join(" or ")))
        .collect();
    Some(parts.join(", and "))
}

/// The lowest and the highest saving of `compact`. `None` for a single batch, whose table or title
/// has that figure.
fn describe_saving(batches: &[MeasuredBatch]) -> Option<String> {
    let mut sizes = Vec::new();
    for MeasuredBatch { overview, .. } in batches {
        let compact = overview.times.get(Format::Compact.name())?;
        sizes.push((compact.bytes as u64, overview.naive_bytes as u64));
    }
    let share = |(bytes, naive_bytes): &(u64, u64)| *bytes as f64 / *naive_bytes as f64;
    sizes.sort_by(|a, b| share(b).total_cmp(&share(a)));
    let [worst, .., best] = sizes[..] else {
        return None;
    };
    let [worst, best] = [worst, best].map(|(bytes, naive_bytes)| against_naive(bytes, naive_bytes));
    Some(if worst == best {
        format!("In each batch, compact is {best}.")
    } else {
        format!("At best compact is {best}, and at worst {worst}.")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_that_are_about_equal_have_no_winner() {
        let describe = |times: [f64; 3]| {
            let names = ["naive", "compact", "columnar"].map(str::to_owned);
            let figures: Vec<_> = times.into_iter().zip(names).collect();
            describe_lowest(&figures, are_about_equal).unwrap()
        };
        assert_eq!(describe([200.0, 100.0, 106.0]), "compact");
        assert_eq!(
            describe([200.0, 104.0, 100.0]),
            "compact or columnar (about equal)"
        );
    }

    #[test]
    fn points_are_named_only_if_their_best_formats_differ() {
        let describe = |names: [&str; 3]| {
            let points = [3, 12, 48].map(Point::Nodes).into_iter();
            describe_winners(&points.zip(names.map(str::to_owned)).collect::<Vec<_>>()).unwrap()
        };
        assert_eq!(describe(["compact"; 3]), "compact");
        assert_eq!(
            describe(["naive", "compact", "naive"]),
            "naive with --nodes 3 or 48, and compact with --nodes 12"
        );
    }
}
