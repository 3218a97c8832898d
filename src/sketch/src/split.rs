//! How the weight of a table is distributed over its keys ([`WeightDistribution`]), which keys are
//! hot ([`hot_keys`]), and where to split the table so that all parts have the same weight
//! ([`split`]).
//!
//! Positions and shares are fractions of the total weight, from 0 to 1.

use datasketches::common::SearchCriteria::{Exclusive, Inclusive};

use crate::distinct::DistinctSample;
use crate::key::{MAX_KEY_LEN, RequestKey};
use crate::quantiles::Quantiles;
use crate::statistics::TableStatistics;

/// Number of quantiles that are read from a sketch. Neighbouring points are then at most 0.05 % of
/// the weight apart, unless a single key is heavier.
const QUANTILE_STEPS: u32 = 2_000;

/// If only a sample of the requests was counted, a key needs more than about this many sampled
/// requests for its share to be trusted. Fewer could be chance.
const MIN_SIGNIFICANT_SAMPLES: f64 = 10.0;

/// Minimum share of a hot key.
const MIN_HOT_SHARE: f64 = 0.01;

/// Differences in weight below this come from rounding.
const ROUNDING_TOLERANCE: f64 = 1e-9;

/// The distribution of a table's weight over its keys.
#[derive(Clone, Debug, Default)]
pub struct WeightDistribution {
    points: Vec<Point>,
    resolution: f64,
    known_share: f64,
}

/// A key, and the interval that it covers when the table's weight is laid out from 0 to 1 in the
/// order of the keys.
#[derive(Clone, PartialEq, Debug)]
pub struct Point {
    /// The key.
    pub key: RequestKey,
    /// The fraction of the table's weight that belongs to smaller keys.
    pub begin: f64,
    /// The fraction of the table's weight that belongs to this key and all smaller ones. It equals
    /// `begin` if the key's own weight is too small to be measured.
    pub end: f64,
}

impl Point {
    /// Share of this key alone.
    pub(crate) fn share(&self) -> f64 {
        self.end - self.begin
    }
}

impl WeightDistribution {
    /// Merges the statistics of one table from several nodes. The nodes have counted one in every
    /// `sampling_interval` requests, so 1 means all requests.
    pub fn of<'a>(
        tables: impl IntoIterator<Item = &'a TableStatistics>,
        sampling_interval: u64,
    ) -> Self {
        let mut total = 0_u64;
        let mut merged: Option<TableStatistics> = None;
        for statistics in tables {
            total = total.saturating_add(statistics.weight());
            match (&mut merged, statistics) {
                // This node has kept only its smallest key and the total weight. Merging that would
                // discard the sketches of the other nodes, so it only lowers `known_share`.
                (_, TableStatistics::MinKey(_)) => {}
                (None, _) => merged = Some(statistics.clone()),
                (Some(merged), _) => merged.merge(statistics),
            }
        }
        let mut distribution = Self::default();
        let Some(merged) = merged else {
            return distribution;
        };
        let weight = merged.weight() as f64;
        if sampling_interval > 1 {
            distribution.resolution = MIN_SIGNIFICANT_SAMPLES * sampling_interval as f64 / weight;
        }
        match &merged {
            TableStatistics::Quantiles(quantiles) => distribution.add_quantiles(quantiles),
            TableStatistics::Distinct(sample) => distribution.add_distinct(sample),
            TableStatistics::MinKey(_) => {}
        }
        if !distribution.points.is_empty() {
            distribution.known_share = weight / total as f64;
        }
        distribution
    }

    /// Known keys, ascending, each at another position. There can be other keys between them.
    pub fn points(&self) -> &[Point] {
        &self.points
    }

    /// The smallest fraction of the table's weight that can be distinguished from the error of the
    /// sketch and of sampling.
    pub fn resolution(&self) -> f64 {
        self.resolution
    }

    /// The fraction of the table's weight that the points describe. It is below 1 if a node has
    /// kept only the total weight instead of a sketch. The positions of the points are relative to
    /// the described weight.
    pub fn known_share(&self) -> f64 {
        self.known_share
    }

    fn add_quantiles(&mut self, quantiles: &Quantiles) {
        self.resolution = self.resolution.max(quantiles.resolution());
        let sorted = quantiles.sorted();
        for step in 0..=QUANTILE_STEPS {
            let rank = f64::from(step) / f64::from(QUANTILE_STEPS);
            if let Ok(Some(key)) = sorted.quantile(rank, Inclusive) {
                let position = |criteria| sorted.rank(&key, criteria).unwrap_or(0.0);
                let begin = position(Exclusive);
                let end = position(Inclusive);
                self.add(key, begin, end);
            }
        }
    }

    fn add_distinct(&mut self, sample: &DistinctSample) {
        let total = sample.weight() as f64;
        let mut begin = 0_u64;
        for (key, weight) in sample.keys() {
            let end = begin.saturating_add(weight);
            self.add(key.clone(), begin as f64 / total, end as f64 / total);
            begin = begin.saturating_add(sample.extrapolate(weight));
        }
    }

    /// Appends the point for a key, which must not be smaller than the previous one. A key that
    /// begins at 1, after all weight, is left out. Of several keys that begin at the same position,
    /// only the heaviest is kept.
    fn add(&mut self, key: RequestKey, begin: f64, end: f64) {
        let is_significant = end - begin > self.resolution;
        let end = if is_significant { end } else { begin };
        let point = Point { key, begin, end };
        match self.points.last_mut().filter(|last| last.begin >= begin) {
            None if begin < 1.0 => self.points.push(point),
            Some(last) if last.end < end => *last = point,
            _ => {}
        }
    }
}

/// A key and its share.
#[derive(Clone, PartialEq, Debug)]
pub struct KeyShare {
    /// The key.
    pub key: RequestKey,
    /// The key's share of the table's weight.
    pub share: f64,
}

impl From<&Point> for KeyShare {
    fn from(point: &Point) -> Self {
        Self {
            key: point.key.clone(),
            share: point.share(),
        }
    }
}

/// The keys with 1 % of the weight or more, the hottest first. The minimum is higher if the
/// resolution is low.
pub fn hot_keys(distribution: &WeightDistribution) -> Vec<KeyShare> {
    let min_share = MIN_HOT_SHARE.max(2.0 * distribution.resolution());
    let points = distribution.points().iter();
    let hot = points.filter(|point| point.share() >= min_share);
    let mut keys: Vec<_> = hot.map(KeyShare::from).collect();
    keys.sort_by(|a, b| b.share.total_cmp(&a.share));
    keys
}

/// A proposal how to split a table. The first part contains all keys before the first boundary, the
/// last part all keys from the last boundary on.
#[derive(Clone, PartialEq, Debug)]
pub struct SplitProposal {
    /// The beginning of each part but the first, ascending.
    pub boundaries: Vec<Boundary>,
    /// The weight of the heaviest part, divided by the weight that each part would have in a
    /// perfect split. 1 is the best possible value.
    pub imbalance: f64,
    /// Keys that are heavier than a part of a perfect split, the heaviest first. Splitting does
    /// not help against them.
    pub unsplittable: Vec<KeyShare>,
}

/// The beginning of a part.
#[derive(Clone, PartialEq, Debug)]
pub struct Boundary {
    /// The first key of the part.
    pub key: RequestKey,
    /// The fraction of the table's weight that belongs to keys before this boundary.
    pub position: f64,
}

/// Proposes how to split a table into `requested_parts` parts, or into fewer if the resolution is
/// too low.
///
/// Keys that are heavier than a part get a part of their own. The other keys are divided evenly:
///
/// ```text
/// oversized keys:       k              z
/// ranges:           [   )[)[           )[)
/// parts:            [   )[)[   )[  )[  )[)
/// ```
pub fn split(distribution: &WeightDistribution, requested_parts: usize) -> SplitProposal {
    let max_parts = (1.0 / distribution.resolution()) as usize;
    let parts = requested_parts.min(max_parts).max(1);
    let points = distribution.points();
    let mut oversized = oversized_keys(points, parts);
    let unsplittable = oversized.iter().map(|(_, point)| KeyShare::from(*point));
    let unsplittable = unsplittable.collect();
    oversized.sort_by_key(|(index, _)| *index);
    let mut ranges = key_ranges(points, &oversized);
    merge_lightest(&mut ranges, parts);
    assign_parts(&mut ranges, parts);
    let boundaries: Vec<_> = ranges.iter().flat_map(KeyRange::boundaries).collect();
    SplitProposal {
        imbalance: max_part_weight(&boundaries) * requested_parts.max(1) as f64,
        boundaries,
        unsplittable,
    }
}

/// Finds the keys that need a part of their own, and returns them with their indexes, the heaviest
/// first. A key needs one if it is heavier than an even share of the weight that the heavier keys
/// leave to the other parts.
fn oversized_keys(points: &[Point], parts: usize) -> Vec<(usize, &Point)> {
    let mut keys: Vec<_> = points.iter().enumerate().collect();
    keys.sort_by(|(_, a), (_, b)| b.share().total_cmp(&a.share()));
    let (mut remaining_weight, mut remaining_parts) = (1.0, parts);
    let oversized = keys.iter().take_while(|(_, point)| {
        let is_oversized = remaining_parts > 1
            && point.share() * remaining_parts as f64 > remaining_weight + ROUNDING_TOLERANCE;
        remaining_weight -= point.share();
        remaining_parts -= 1;
        is_oversized
    });
    let count = oversized.count();
    keys.truncate(count);
    keys
}

/// A range of keys that becomes one or more parts.
#[derive(Debug)]
struct KeyRange<'a> {
    /// The first key, or `None` if the range begins before all keys.
    first: Option<RequestKey>,
    begin: f64,
    end: f64,
    /// The keys at which the range can be divided.
    points: &'a [Point],
    parts: usize,
}

/// Divides all keys into ranges: one for each oversized key, and one for the keys between two of
/// them.
fn key_ranges<'a>(points: &'a [Point], oversized: &[(usize, &Point)]) -> Vec<KeyRange<'a>> {
    let mut ranges = Vec::new();
    let (mut first, mut begin, mut next) = (None, 0.0, 0);
    let mut push = |first, begin, end, points| {
        ranges.push(KeyRange {
            first,
            begin,
            end,
            points,
            parts: 1,
        });
    };
    for (index, point) in oversized {
        if let Some(others) = points.get(next..*index).filter(|others| !others.is_empty()) {
            push(first, begin, point.begin, others);
        }
        push(Some(point.key.clone()), point.begin, point.end, &[]);
        first = successor(&point.key);
        begin = point.end;
        next = index + 1;
    }
    if let Some(others) = points.get(next..).filter(|others| !others.is_empty()) {
        push(first, begin, 1.0, others);
    }
    ranges
}

/// The smallest key that is greater than `key`, or `None` if there is none. A key of the maximum
/// length also stands for all longer keys that were truncated to it, so the result is greater than
/// those too.
fn successor(key: &RequestKey) -> Option<RequestKey> {
    let mut next = key.as_bytes().to_vec();
    if next.len() < MAX_KEY_LEN {
        next.push(0);
        return Some(RequestKey::new(&next));
    }
    while let Some(last) = next.pop() {
        if let Some(greater) = last.checked_add(1) {
            next.push(greater);
            return Some(RequestKey::new(&next));
        }
    }
    None
}

/// Merges neighbours, the lightest first, until there are at most `max` ranges.
fn merge_lightest(ranges: &mut Vec<KeyRange<'_>>, max: usize) {
    while ranges.len() > max {
        let pairs = ranges.windows(2).enumerate();
        let weights = pairs.map(|(index, pair)| (index, pair[1].end - pair[0].begin));
        let Some((index, _)) = weights.min_by(|(_, a), (_, b)| a.total_cmp(b)) else {
            return;
        };
        let merged = ranges.remove(index + 1);
        ranges[index].end = merged.end;
        // Merging ends with exactly `max` ranges, so no part is left with which this range could be
        // divided. It needs no points.
        ranges[index].points = &[];
    }
}

/// Assigns the remaining parts one by one to the range whose parts are heaviest.
fn assign_parts(ranges: &mut [KeyRange<'_>], parts: usize) {
    for _ in ranges.len()..parts {
        let divisible = ranges
            .iter_mut()
            .filter(|range| range.parts < range.points.len());
        let heaviest = divisible.max_by(|a, b| a.part_weight().total_cmp(&b.part_weight()));
        let Some(range) = heaviest else {
            return;
        };
        range.parts += 1;
    }
}

impl KeyRange<'_> {
    /// Average weight of the parts.
    fn part_weight(&self) -> f64 {
        (self.end - self.begin) / self.parts as f64
    }

    /// The boundaries at which the parts of this range begin. The start of the whole table is not a
    /// boundary. Inside the range, each boundary is the known key that is closest to an even
    /// division.
    fn boundaries(&self) -> Vec<Boundary> {
        let first = self.first.clone().filter(|_| self.begin > 0.0);
        let first = first.map(|key| Boundary {
            key,
            position: self.begin,
        });
        let mut boundaries: Vec<_> = first.into_iter().collect();
        let mut last = self.begin;
        for part in 1..self.parts {
            let ideal = self.begin + part as f64 * self.part_weight();
            let next = self.points.partition_point(|point| point.begin < ideal);
            let neighbours = self.points.iter().skip(next.saturating_sub(1)).take(2);
            // In a sample of distinct keys, the range's first key can also be one of its points,
            // with a position after `begin`. That key must not become a boundary twice.
            let is_after_first = |point: &Point| Some(&point.key) > self.first.as_ref();
            let unused = neighbours.filter(|point| point.begin > last && is_after_first(point));
            let closest = unused.min_by(|a, b| {
                let distance = |point: &Point| (point.begin - ideal).abs();
                distance(a).total_cmp(&distance(b))
            });
            if let Some(point) = closest {
                last = point.begin;
                boundaries.push(Boundary {
                    key: point.key.clone(),
                    position: last,
                });
            }
        }
        boundaries
    }
}

fn max_part_weight(boundaries: &[Boundary]) -> f64 {
    let ends = boundaries.iter().map(|boundary| boundary.position);
    let mut begin = 0.0;
    let weights = ends
        .chain([1.0])
        .map(|end| end - std::mem::replace(&mut begin, end));
    weights.fold(0.0, f64::max)
}
