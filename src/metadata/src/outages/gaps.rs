//! [`Gaps`]: the times in which each group was not served, and the outages that these times form.
//!
//! Here a *gap* is one unserved time of one group, and a *span* is the set of gaps that make up one
//! outage. A group is *lost* when its gap starts, and *waits* in its span until it is served again.
//!
//! Only [`lost`](Gaps::lost) and [`served`](Gaps::served) start and end a gap. Their callers pass
//! estimated times, which can be late, repeated or out of order. Two rules hold whatever they pass:
//!
//! * A gap starts no earlier than the group's previous gap has ended, so no time counts twice.
//! * An outage lasts from the first start of its gaps to their last end.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use leasehold_format::model::group_map::GroupMap;
use leasehold_format::model::group_set::GroupSet;
use leasehold_format::model::ids::GroupId;
use leasehold_format::model::time::ClusterTime;

/// A group's unserved time is remembered for at least this long after its end, so that a late
/// report can't count the same time again.
const REMEMBERED_FOR: Duration = Duration::from_secs(600);

/// Identifies a [`Span`]. Ids ascend, and are not stored.
pub(super) type SpanId = u64;

/// The latest time during which a group was not served, and the outage (`span`) to which it
/// belongs.
#[derive(Clone, Copy, Debug)]
struct Gap {
    span: SpanId,
    /// When the group first stopped being served in that outage.
    from: ClusterTime,
    /// `None` while the group is not served.
    to: Option<ClusterTime>,
}

/// The groups and the times of one outage.
#[derive(Clone, Debug, Default)]
pub(super) struct Span {
    /// When the first of the groups stopped being served.
    pub from: ClusterTime,
    /// The latest time so far at which one of the groups was served again.
    pub served_at: Option<ClusterTime>,
    pub groups: Arc<GroupSet>,
    /// The groups that are still not served.
    pub waiting: GroupSet,
    /// The latest time until which one of the groups was unserved in an earlier outage. `from`
    /// never moves before it, so that no time counts twice.
    not_before: ClusterTime,
}

/// Records for each group whether it is served, and otherwise since when it is not and in which
/// outage. Such an unserved time is called a gap. A group that has long been served takes no memory
/// and no time.
#[derive(Debug, Default)]
pub(super) struct Gaps {
    last: GroupMap<Gap>,
    open: BTreeMap<SpanId, Span>,
    next_id: SpanId,
    /// The latest end of a gap that was removed from `last`. A group without an entry counts as
    /// served since then.
    forgotten_until: ClusterTime,
    /// When old gaps were last forgotten.
    swept_at: ClusterTime,
}

impl Gaps {
    /// The outage in which a group is still unserved. `None` if the group is served.
    pub(super) fn waits_in(&self, group: GroupId) -> Option<SpanId> {
        let gap = self.last.get(&group)?;
        gap.to.is_none().then_some(gap.span)
    }

    pub(super) fn is_served(&self, group: GroupId) -> bool {
        self.waits_in(group).is_none()
    }

    /// Since when a group counts as served, which is the earliest time at which its next outage can
    /// start. `None` if the group is not served.
    pub(super) fn served_since(&self, group: GroupId) -> Option<ClusterTime> {
        self.last
            .get(&group)
            .map_or(Some(self.forgotten_until), |gap| gap.to)
    }

    pub(super) fn span(&self, id: SpanId) -> Option<&Span> {
        self.open.get(&id)
    }

    /// Marks those of the groups that are served as unserved from `at` on. Returns the outages
    /// (spans) that they have joined.
    ///
    /// A group joins the first of the `similar` outages that it can join without any group being in
    /// two outages at the same time. Otherwise it gets a new one.
    pub(super) fn lost(
        &mut self,
        groups: &[GroupId],
        at: ClusterTime,
        similar: &[SpanId],
    ) -> Vec<SpanId> {
        let mut by_previous_gap = BTreeMap::<_, Vec<_>>::new();
        for &group in groups {
            if let Some(since) = self.served_since(group) {
                let span = self.last.get(&group).map(|gap| gap.span);
                by_previous_gap
                    .entry((since, span))
                    .or_default()
                    .push(group);
            }
        }
        let mut joined = Vec::new();
        for ((since, previous), groups) in by_previous_gap {
            let from = at.max(since);
            let fits = |id: &SpanId| {
                self.open.get(id).is_some_and(|span| {
                    previous == Some(*id) || (since <= span.from && from >= span.not_before)
                })
            };
            let found = similar.iter().chain(&joined).copied().find(fits);
            let id = found.unwrap_or_else(|| {
                self.add_span(Span {
                    from,
                    ..Span::default()
                })
            });
            self.join(id, &groups, from);
            if !joined.contains(&id) {
                joined.push(id);
            }
        }
        joined
    }

    /// Marks those of the groups that are unserved as served again from `at` on. The time is raised
    /// if necessary, so that it is not before a group that was served earlier in the same outage.
    pub(super) fn served(&mut self, groups: &[GroupId], at: ClusterTime) {
        for group in groups {
            if let Some(gap) = self.last.get_mut(group)
                && let Some(span) = self.open.get_mut(&gap.span)
                && span.waiting.remove(group)
            {
                gap.to = Some(at.max(gap.from)).max(span.served_at);
                span.served_at = gap.to;
            }
        }
    }

    /// Continues an outage that another driver has stored. Its groups count as unserved in it since
    /// `from`, unless they are unserved in another outage already.
    pub(super) fn resume(&mut self, groups: Arc<GroupSet>, from: ClusterTime) -> SpanId {
        let lost: Vec<_> = groups
            .iter()
            .filter(|group| self.is_served(*group))
            .collect();
        let id = self.add_span(Span {
            from,
            groups,
            ..Span::default()
        });
        self.join(id, &lost, from);
        id
    }

    /// Moves some unserved groups of an outage to a new outage, and returns the id of the new one.
    /// Does nothing if either would have no groups.
    pub(super) fn split(&mut self, id: SpanId, groups: &[GroupId]) -> Option<SpanId> {
        let old = self.open.get_mut(&id)?;
        let start_of = |group| match self.last.get(&group) {
            Some(gap) if gap.span == id => gap.from,
            _ => old.from,
        };
        let waiting: GroupSet = groups.iter().copied().collect();
        let from = waiting.iter().map(start_of).min()?;
        let kept = old.groups.iter().filter(|group| !waiting.contains(group));
        old.from = kept.map(start_of).min()?;
        old.waiting.retain(|group| !waiting.contains(group));
        Arc::make_mut(&mut old.groups).retain(|group| !waiting.contains(group));
        let span = Span {
            from,
            served_at: old.served_at,
            groups: Arc::new(waiting.clone()),
            waiting,
            not_before: old.not_before,
        };
        let new = self.add_span(span);
        for group in groups {
            if let Some(gap) = self.last.get_mut(group) {
                gap.span = new;
            }
        }
        Some(new)
    }

    /// Removes an outage whose groups are all served again. The outage log shows all of them as
    /// affected until the outage's end, so their next outages can only start after that.
    pub(super) fn close(&mut self, id: SpanId) {
        let Some(span) = self.open.remove(&id) else {
            return;
        };
        debug_assert!(span.waiting.is_empty());
        for group in span.groups.iter() {
            if let Some(gap) = self.last.get_mut(&group).filter(|gap| gap.span == id) {
                gap.to = gap.to.max(span.served_at);
            }
        }
    }

    /// Frees the entries of groups that have been served for [`REMEMBERED_FOR`]. It scans the
    /// entries only once in that time.
    pub(super) fn forget_old(&mut self, now: ClusterTime) {
        if now < self.swept_at + REMEMBERED_FOR {
            return;
        }
        self.swept_at = now;
        self.last.retain(|_, gap| match gap.to {
            Some(to) if to + REMEMBERED_FOR <= now => {
                self.forgotten_until = self.forgotten_until.max(to);
                false
            }
            _ => true,
        });
    }

    fn add_span(&mut self, span: Span) -> SpanId {
        let id = self.next_id;
        self.next_id += 1;
        self.open.insert(id, span);
        id
    }

    fn join(&mut self, id: SpanId, groups: &[GroupId], from: ClusterTime) {
        let Some(span) = self.open.get_mut(&id) else {
            return;
        };
        span.from = span.from.min(from);
        Arc::make_mut(&mut span.groups).extend(groups.iter().copied());
        span.waiting.extend(groups.iter().copied());
        let new = Gap {
            span: id,
            from,
            to: None,
        };
        for &group in groups {
            let gap = self.last.get_or_insert_with(group, || new);
            if gap.span == id {
                gap.to = None;
            } else {
                span.not_before = span.not_before.max(gap.to.unwrap_or_default());
                *gap = new;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use leasehold_format::model::ids::GroupKind;
    use proptest::collection::vec;
    use proptest::prelude::*;

    use self::Event::{Lost, LostAlike, Served, Split};
    use super::*;

    /// A call of `Gaps` in a test. The groups are given as a bit mask, and the times in
    /// milliseconds.
    #[derive(Clone, Copy, Debug)]
    enum Event {
        Lost(u8, u64),
        /// The groups stop being served, and may join any open outage.
        LostAlike(u8, u64),
        Served(u8, u64),
        /// Splits the oldest open span.
        Split(u8),
    }

    /// The groups, the start and the end of a closed span.
    type Closed = (u8, u64, u64);

    fn groups(bits: u8) -> Vec<GroupId> {
        let partitions = (0..8).filter(|bit| bits >> bit & 1 == 1);
        partitions
            .map(|partition| GroupId::new(GroupKind::Table, 1, partition).unwrap())
            .collect()
    }

    fn apply(gaps: &mut Gaps, event: Event) -> Vec<Closed> {
        let open: Vec<_> = gaps.open.keys().copied().collect();
        let at_ms = ClusterTime::from_millis;
        match event {
            Lost(bits, at) => drop(gaps.lost(&groups(bits), at_ms(at), &[])),
            LostAlike(bits, at) => drop(gaps.lost(&groups(bits), at_ms(at), &open)),
            Served(bits, at) => gaps.served(&groups(bits), at_ms(at)),
            Split(bits) => {
                if let Some(&id) = open.first() {
                    let mut moved = groups(bits);
                    moved.retain(|group| gaps.waits_in(*group) == Some(id));
                    gaps.split(id, &moved);
                }
            }
        }
        let mut closed = Vec::new();
        for (id, span) in gaps.open.clone() {
            if span.waiting.is_empty() {
                gaps.close(id);
                let bits = span.groups.iter().map(|group| 1u8 << group.partition());
                closed.push((
                    bits.sum(),
                    span.from.millis(),
                    span.served_at.unwrap().millis(),
                ));
            }
        }
        closed
    }

    #[test]
    fn spans_follow_from_the_gaps_of_their_groups() {
        let cases: [(&str, &[Event], &[Closed]); 8] = [
            (
                "from the first start to the last end",
                &[
                    Lost(0b01, 5),
                    LostAlike(0b10, 3),
                    Served(0b10, 7),
                    Served(0b01, 9),
                ],
                &[(0b11, 3, 9)],
            ),
            (
                "a repeated event changes nothing",
                &[Lost(1, 5), Lost(1, 2), Served(1, 7), Served(1, 9)],
                &[(1, 5, 7)],
            ),
            (
                "no end before the start",
                &[Lost(1, 5), Served(1, 3)],
                &[(1, 5, 5)],
            ),
            (
                "no start before the previous end",
                &[Lost(1, 1), Served(1, 7), Lost(1, 4), Served(1, 9)],
                &[(1, 1, 7), (1, 7, 9)],
            ),
            (
                "a failover to a node that has failed too",
                &[
                    Lost(0b01, 1),
                    Served(0b01, 7),
                    Lost(0b11, 4),
                    Served(0b11, 9),
                ],
                &[(0b01, 1, 7), (0b10, 4, 9), (0b01, 7, 9)],
            ),
            (
                "a joining group does not move the start into an earlier gap",
                &[
                    Lost(0b01, 1),
                    Served(0b01, 7),
                    Lost(0b01, 8),
                    LostAlike(0b10, 4),
                    Served(0b11, 9),
                ],
                &[(0b01, 1, 7), (0b01, 8, 9), (0b10, 4, 9)],
            ),
            (
                "a group is lost twice in one span",
                &[
                    Lost(0b11, 1),
                    Served(0b01, 3),
                    LostAlike(0b01, 4),
                    Served(0b11, 9),
                ],
                &[(0b11, 1, 9)],
            ),
            (
                "each part of a split has its own times",
                &[
                    Lost(0b01, 1),
                    LostAlike(0b10, 2),
                    Served(0b01, 6),
                    Split(0b10),
                    Served(0b10, 9),
                ],
                &[(0b01, 1, 6), (0b10, 2, 9)],
            ),
        ];
        for (name, events, expected) in cases {
            let mut gaps = Gaps::default();
            let closed: Vec<_> = events
                .iter()
                .flat_map(|event| apply(&mut gaps, *event))
                .collect();
            assert_eq!(closed, expected, "{name}");
        }
    }

    #[test]
    fn forgotten_gap_still_limits_the_next_start() {
        let mut gaps = Gaps::default();
        apply(&mut gaps, Lost(1, 1));
        apply(&mut gaps, Served(1, 7));
        gaps.forget_old(ClusterTime::from_millis(7) + REMEMBERED_FOR);
        assert!(gaps.last.is_empty());
        apply(&mut gaps, Lost(1, 4));
        assert_eq!(apply(&mut gaps, Served(1, 9)), [(1, 7, 9)]);
    }

    fn event() -> impl Strategy<Value = Event> {
        (0..5, 1..16u8, 0..100u64).prop_map(|(kind, bits, at)| match kind {
            0 => Lost(bits, at),
            1 => LostAlike(bits, at),
            2 => Split(bits),
            _ => Served(bits, at),
        })
    }

    proptest! {
        #[test]
        fn each_lost_group_waits_in_exactly_one_span(events in vec(event(), 0..40)) {
            let mut gaps = Gaps::default();
            let mut lost = 0;
            for event in events {
                match event {
                    Lost(bits, _) | LostAlike(bits, _) => lost |= bits,
                    Served(bits, _) => lost &= !bits,
                    Split(_) => {}
                }
                for (_, from, to) in apply(&mut gaps, event) {
                    prop_assert!(from <= to);
                }
                let spans = gaps.open.values();
                let mut waiting: Vec<_> = spans.flat_map(|span| span.waiting.iter()).collect();
                waiting.sort();
                prop_assert_eq!(waiting, groups(lost));
            }
        }

        #[test]
        fn no_span_starts_within_an_earlier_gap_of_its_groups(events in vec(event(), 0..40)) {
            let mut gaps = Gaps::default();
            // For each group, when it was served again after its last outage before the present
            // one.
            let mut earlier_ends = BTreeMap::new();
            for event in events {
                let before = gaps.last.clone();
                apply(&mut gaps, event);
                for (group, old) in before.iter() {
                    let Some(id) = gaps.waits_in(*group) else { continue };
                    if old.to.is_some() && old.span != id {
                        earlier_ends.insert(*group, old.to.unwrap());
                    }
                    prop_assert!(earlier_ends.get(group) <= Some(&gaps.open[&id].from));
                }
            }
        }
    }
}
