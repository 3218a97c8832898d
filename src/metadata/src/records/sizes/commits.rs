//! How long the store took to commit batches.
//!
//! The time of a commit is known only when its size record is already stored, and a time in each
//! size record would take too much space. So the commits of one minute are summed up as a
//! [`CommitWindow`], which is stored with a later size record. In a fast simulation, which record
//! that is does not depend on the measured times, and neither does its length. It therefore stores
//! as many bytes on a slow machine as on a fast one.

use std::time::Duration;

use leasehold_format::codec::DecodeError;
use leasehold_format::codec::reader::{self, Reader, invalid};
use leasehold_format::model::time::{ClusterTime, DurationExt, as_millis};
use leasehold_text::percentile::{percentile, percentile_of_counts};
use serde::{Deserialize, Serialize};

use crate::records::sizes::samples::{TIME_UNITS_PER_MICRO, encode_micros};

/// The commits of one window are those of batches from the same minute.
const WINDOW: Duration = Duration::from_secs(60);

/// How long the store took to commit the batches of a span of time. The store keeps the median and
/// the slowest commit of each minute.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct CommitFigures {
    /// The median time of a commit, microseconds. Null if the span has only parts of minutes.
    pub median_us: Option<f64>,
    /// Whether the median is estimated from those of several minutes, or leaves out some commits.
    pub median_is_estimate: bool,
    /// The longest time of a commit, microseconds. Null if the span has only parts of minutes, and
    /// their slowest commits are outside it.
    pub slowest_us: Option<f64>,
    /// The time of the batch with that commit, milliseconds since the Unix epoch.
    #[serde(default, with = "as_millis")]
    #[cfg_attr(feature = "schemars", schemars(with = "Option<u64>", !default))]
    pub slowest_time: Option<ClusterTime>,
    /// Whether a slower commit is possible: in a minute of which the span has only a part, or
    /// among the last commits of a process, whose times are not stored.
    pub slowest_is_lower_bound: bool,
}

impl CommitFigures {
    /// The figures of a number of `batches` from `first` to `last`, both included. `windows` must
    /// be [`sorted`]. `None` if no window covers any of that time.
    pub(crate) fn of(
        windows: &[CommitWindow],
        batches: u64,
        first: ClusterTime,
        last: ClusterTime,
    ) -> Option<Self> {
        let start = windows.partition_point(|window| window.last < first);
        let end = windows.partition_point(|window| window.first <= last);
        let windows = windows.get(start..end).filter(|found| !found.is_empty())?;
        let is_inside = |time| (first..=last).contains(&time);
        let commits = windows.iter().map(|window| window.commits);
        let lacks_commits = commits.fold(0, u64::saturating_add) < batches
            || windows.first().is_some_and(|window| window.first > first)
            || windows.last().is_some_and(|window| window.last < last);
        // A part of a window can differ from its median by any factor.
        let whole = windows
            .iter()
            .filter(|w| is_inside(w.first) && is_inside(w.last));
        let mut medians: Vec<_> = whole.map(|w| (w.median, w.commits)).collect();
        medians.sort_unstable();
        let median = percentile_of_counts(medians.into_iter(), 50);
        let inside = windows.iter().filter(|w| is_inside(w.slowest.batch_time));
        let slowest = slowest_of(inside.map(|window| window.slowest));
        let micros = |units: u32| f64::from(units) / TIME_UNITS_PER_MICRO;
        Some(Self {
            median_us: median.map(micros),
            median_is_estimate: median.is_some() && (windows.len() > 1 || lacks_commits),
            slowest_us: slowest.map(|commit| micros(commit.duration)),
            slowest_time: slowest.map(|commit| commit.batch_time),
            slowest_is_lower_bound: slowest.is_some_and(|slowest| {
                let mut durations = windows.iter().map(|window| window.slowest.duration);
                lacks_commits || durations.any(|duration| duration > slowest.duration)
            }),
        })
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Commit {
    batch_time: ClusterTime,
    /// In the unit of [`encode_micros`].
    duration: u32,
}

/// The first of the slowest commits.
fn slowest_of(commits: impl DoubleEndedIterator<Item = Commit>) -> Option<Commit> {
    commits.rev().max_by_key(|commit| commit.duration)
}

/// The successive commits of one process within one minute.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CommitWindow {
    /// The times of the first and the last batch.
    first: ClusterTime,
    last: ClusterTime,
    commits: u64,
    /// In the unit of [`encode_micros`].
    median: u32,
    slowest: Commit,
}

impl CommitWindow {
    fn of(commits: &[Commit]) -> Option<Self> {
        let mut durations: Vec<_> = commits.iter().map(|commit| commit.duration).collect();
        durations.sort_unstable();
        Some(Self {
            first: commits.first()?.batch_time,
            last: commits.last()?.batch_time,
            commits: commits.len() as u64,
            median: percentile(&durations, 50)?,
            slowest: slowest_of(commits.iter().copied())?,
        })
    }
}

/// Sorts windows by time, and removes repeated ones. A process stores a window again, perhaps with
/// more commits, if it has not learnt that the first write has succeeded.
pub(crate) fn sorted(mut windows: Vec<CommitWindow>) -> Vec<CommitWindow> {
    windows.sort_by_key(|window| (window.first, std::cmp::Reverse(window.commits)));
    windows.dedup_by_key(|window| window.first);
    windows
}

/// The stored bytes of windows that have ended by the time `now`.
///
/// There is one entry for each minute. It has two varints: the milliseconds from its first batch to
/// `now`, and the number of commits. Two little-endian u16 numbers give the milliseconds from that
/// first batch to the last one and to the slowest one. Two u32 numbers give the median and the
/// slowest commit, in tenths of a microsecond. Measured values have fixed lengths, so the stored
/// bytes don't depend on the speed of the machine.
pub(super) fn encode(windows: &[CommitWindow], now: ClusterTime) -> Vec<u8> {
    let mut out = Vec::new();
    for window in windows {
        reader::put(&mut out, (now - window.first).millis() as i64);
        reader::put(&mut out, window.commits as i64);
        for time in [window.last, window.slowest.batch_time] {
            out.extend(((time - window.first).millis() as u16).to_le_bytes());
        }
        out.extend(window.median.to_le_bytes());
        out.extend(window.slowest.duration.to_le_bytes());
    }
    out
}

/// The inverse of [`encode`]. It reads all remaining bytes.
pub(super) fn decode(
    reader: &mut Reader<'_>,
    now: ClusterTime,
) -> Result<Vec<CommitWindow>, DecodeError> {
    let mut windows = Vec::new();
    while !reader.rest().is_empty() {
        let offset = reader.offset();
        let age = reader.ranged("age of the commits", 0..=now.millis() as i64)?;
        let first = now - Duration::from_millis(age as u64);
        let commits = reader.ranged("commits", 1..=i64::MAX)? as u64;
        let mut time = |field| {
            let millis = reader.array(field).map(u16::from_le_bytes)?;
            Ok::<_, DecodeError>(first + Duration::from_millis(millis.into()))
        };
        let last = time("time of the last commit")?;
        let batch_time = time("time of the slowest commit")?;
        if batch_time > last {
            return Err(invalid(offset, "commits", "the slowest is after the last"));
        }
        windows.push(CommitWindow {
            first,
            last,
            commits,
            median: u32::from_le_bytes(reader.array("median commit")?),
            slowest: Commit {
                batch_time,
                duration: u32::from_le_bytes(reader.array("slowest commit")?),
            },
        });
    }
    Ok(windows)
}

/// The commits of this process whose times are not stored yet.
#[derive(Debug, Default)]
pub struct PendingCommits {
    commits: Vec<Commit>,
    /// The duration of the slowest commit that this process has stored.
    slowest_stored: u32,
}

impl PendingCommits {
    /// Adds the commit of the batch with this time.
    pub fn add(&mut self, batch_time: ClusterTime, duration: Duration) {
        // The reply to a write that has timed out can arrive after that of a later batch.
        let position = self.commits.partition_point(|c| c.batch_time <= batch_time);
        let duration = encode_micros(Some(duration.as_secs_f64() * 1e6));
        let commit = Commit {
            batch_time,
            duration,
        };
        self.commits.insert(position, commit);
    }

    /// The time of the oldest batch.
    pub fn oldest(&self) -> Option<ClusterTime> {
        self.commits.first().map(|commit| commit.batch_time)
    }

    /// Whether one of these commits took more than twice as long as any that is stored. That can
    /// happen only a few times in the life of a process.
    pub fn has_new_peak(&self) -> bool {
        let mut durations = self.commits.iter().map(|commit| commit.duration);
        durations.any(|duration| duration / 2 > self.slowest_stored)
    }

    /// The windows of all these commits.
    pub fn windows(&self) -> Vec<CommitWindow> {
        let minute = |commit: &Commit| commit.batch_time.floor_to(WINDOW);
        let minutes = self.commits.chunk_by(|a, b| minute(a) == minute(b));
        minutes.filter_map(CommitWindow::of).collect()
    }

    /// Forgets the commits of windows that have been stored.
    pub fn remove(&mut self, stored: &[CommitWindow]) {
        for window in stored {
            self.slowest_stored = self.slowest_stored.max(window.slowest.duration);
            self.commits
                .retain(|commit| commit.batch_time > window.last);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> ClusterTime {
        ClusterTime::from_millis(1_000 * seconds)
    }

    /// A batch every 10 s for two minutes. The commit at 20 s takes 3 s, and the one at N s takes N
    /// ms otherwise.
    fn two_minutes() -> PendingCommits {
        let mut pending = PendingCommits::default();
        for seconds in (0..120).step_by(10) {
            let millis = if seconds == 20 { 3_000 } else { seconds };
            pending.add(at(seconds), Duration::from_millis(millis));
        }
        pending
    }

    #[test]
    fn figures_of_one_minute_are_exact() {
        let figures = CommitFigures::of(&two_minutes().windows(), 6, at(0), at(50));
        let expected = CommitFigures {
            median_us: Some(30e3),
            median_is_estimate: false,
            slowest_us: Some(3e6),
            slowest_time: Some(at(20)),
            slowest_is_lower_bound: false,
        };
        assert_eq!(figures, Some(expected));
    }

    #[test]
    fn part_of_a_minute_never_gets_a_commit_from_outside() {
        let windows = two_minutes().windows();
        let slowest = |first, last| {
            let figures =
                CommitFigures::of(&windows, (last - first) / 10 + 1, at(first), at(last)).unwrap();
            assert_eq!(figures.median_us.is_some(), last == 110);
            assert_eq!(figures.median_is_estimate, last == 110);
            (figures.slowest_us, figures.slowest_is_lower_bound)
        };
        assert_eq!(slowest(0, 110), (Some(3e6), false));
        assert_eq!(slowest(10, 20), (Some(3e6), false));
        assert_eq!(slowest(30, 50), (None, false));
        assert_eq!(slowest(30, 110), (Some(110e3), true));
        assert_eq!(CommitFigures::of(&windows, 9, at(111), at(200)), None);
    }

    #[test]
    fn slowest_commit_is_a_lower_bound_if_any_time_is_missing() {
        let windows = two_minutes().windows();
        for (batches, first, last, is_missing) in
            [(12, 0, 110, false), (13, 0, 110, true), (11, 20, 120, true)]
        {
            let figures = CommitFigures::of(&windows, batches, at(first), at(last)).unwrap();
            assert_eq!(figures.slowest_us, Some(3e6));
            assert_eq!(figures.slowest_is_lower_bound, is_missing, "{batches}");
        }
    }

    #[test]
    fn peak_is_new_if_it_doubles_the_slowest_stored_commit() {
        let mut pending = two_minutes();
        assert!(pending.has_new_peak());
        pending.remove(&pending.windows());
        for (seconds, is_new) in [(6, false), (7, true)] {
            pending.add(at(120 + seconds), Duration::from_secs(seconds));
            assert_eq!(pending.has_new_peak(), is_new);
        }
    }

    #[test]
    fn window_that_is_stored_twice_counts_once() {
        let mut pending = two_minutes();
        let first_copy = pending.windows();
        pending.add(at(115), Duration::from_secs(9));
        let second_copy = pending.windows();
        assert_eq!(
            sorted([first_copy, pending.windows()].concat()),
            second_copy
        );

        pending.add(at(116), Duration::ZERO);
        pending.remove(&second_copy);
        assert_eq!(pending.oldest(), Some(at(116)));
    }
}
