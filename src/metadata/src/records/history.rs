//! The rules that hold from one stored batch to the next, for example that two accepted leases of a
//! partition don't overlap. `verify.rs` checks the history of a store against them.
//!
//! The rules also hold if batches between are missing, so unreadable ones can be skipped.
//!
//! A *Done* is a holder's report that it has stopped using all leases that expired by some time. It
//! allows the next lease to start without the wait for the maximum skew.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::group_map::GroupMap;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::NodeId;
use leasehold_format::model::row::Row;
use leasehold_format::model::time::DurationExt;

/// Checks stored batches in the order of their revisions.
#[derive(Debug)]
pub(crate) struct HistoryChecker {
    max_skew: Duration,
    last: LeaseBatch,
    /// Whether `last` has a denied lease that shares the batch's common expiration. A renewal
    /// would wrongly prolong that lease, so even a batch that only renews must then be checked
    /// lease by lease.
    is_common_denied: bool,
    ended_leases: GroupMap<EndedLeases>,
    /// For each node, the time up to which it has reported that it no longer uses its expired
    /// leases (its Done).
    done_until: BTreeMap<NodeId, HybridTimestamp>,
}

/// The leases of a group that were replaced or removed.
#[derive(Clone, Copy, Debug)]
struct EndedLeases {
    latest_start: HybridTimestamp,
    /// The latest expiration of an accepted lease.
    expiration: Option<HeldUntil>,
}

/// The expiration of an accepted lease, and its holder.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct HeldUntil {
    until: HybridTimestamp,
    holder: NodeId,
}

impl HistoryChecker {
    pub(crate) fn new(max_skew: Duration) -> Self {
        Self {
            max_skew,
            last: LeaseBatch::default(),
            is_common_denied: false,
            ended_leases: GroupMap::new(),
            done_until: BTreeMap::new(),
        }
    }

    /// Records the Done reports that are stored with the next batch: for each node, the time up to
    /// which it no longer uses its expired leases.
    pub(crate) fn record_done(&mut self, done_until: BTreeMap<NodeId, HybridTimestamp>) {
        self.done_until.extend(done_until);
    }

    /// Checks the next batch against all previous ones. Returns descriptions of the broken rules.
    ///
    /// A lease may start within the maximum skew of the previous one only if that one's holder has
    /// reported Done. `is_done_known` is false if history compaction may have deleted these
    /// reports, and such a start is then accepted without one.
    pub(crate) fn check(&mut self, batch: &LeaseBatch, is_done_known: bool) -> Vec<String> {
        let mut violations = Vec::new();
        let last = std::mem::replace(&mut self.last, batch.clone());
        // Most batches only renew, and need no look at each lease.
        if last.shares_rows_with(batch)
            && last.common_expiration() <= batch.common_expiration()
            && !self.is_common_denied
        {
            return violations;
        }
        self.is_common_denied = batch
            .rows()
            .iter()
            .any(|row| !row.is_prolongable() && row.own_expiration().is_none());
        let mut old_rows = last.rows().iter().peekable();
        for row in batch.rows() {
            while let Some(removed) = old_rows.next_if(|old| old.group() < row.group()) {
                self.record_ended(&last, removed);
            }
            let old = old_rows.next_if(|old| old.group() == row.group());
            let same = old.filter(|old| old.start() == row.start());
            if let Some(old) = same {
                violations.extend(check_same_lease(&last, old, batch, row));
            } else if let Some(replaced) = old {
                self.record_ended(&last, replaced);
            }
            let (group, start) = (row.group(), row.start());
            let Some(ended) = self.ended_leases.get(&group) else {
                continue;
            };
            if same.is_none() && start <= ended.latest_start {
                violations.push(format!(
                    "{group}: the new lease starts at {start}, not after an earlier one, which \
                     starts at {}",
                    ended.latest_start
                ));
            }
            let is_newly_accepted = row.is_accepted() && !same.is_some_and(Row::is_accepted);
            if let Some(HeldUntil { until, holder }) = ended.expiration
                && is_newly_accepted
                && !start.after(until, self.max_skew)
                && !(start > until
                    && (!is_done_known || self.done_until.get(&holder) >= Some(&until)))
            {
                violations.push(format!(
                    "{group}: the accepted lease with start {start} begins within {} ms of {until}, \
                     the expiration of an earlier accepted lease whose holder was not done (if the cluster had a lower skew, set --max-skew)",
                    self.max_skew.millis()
                ));
            }
        }
        for removed in old_rows {
            self.record_ended(&last, removed);
        }
        violations
    }

    /// Records a lease of `batch` that was replaced or removed.
    fn record_ended(&mut self, batch: &LeaseBatch, row: &Row) {
        let expiration = row.expiration(batch.common_expiration());
        let ended = self
            .ended_leases
            .get_or_insert_with(row.group(), || EndedLeases {
                latest_start: row.start(),
                expiration: None,
            });
        ended.latest_start = ended.latest_start.max(row.start());
        if row.is_accepted() {
            let (holder, _) = batch.dictionary().node(row.holder());
            ended.expiration = ended.expiration.max(Some(HeldUntil {
                until: expiration,
                holder,
            }));
        }
    }
}

/// Checks a lease that is in two successive batches.
fn check_same_lease(
    old_batch: &LeaseBatch,
    old: &Row,
    batch: &LeaseBatch,
    row: &Row,
) -> Vec<String> {
    let (group, start) = (row.group(), row.start());
    let (old_holder, _) = old_batch.dictionary().node(old.holder());
    let (holder, _) = batch.dictionary().node(row.holder());
    let before = old.expiration(old_batch.common_expiration());
    let expiration = row.expiration(batch.common_expiration());
    let mut violations = Vec::new();
    if old_holder != holder {
        violations.push(format!(
            "{group}: the holder of the lease with start {start} changed from {old_holder} to {holder}"
        ));
    }
    if old.is_accepted() && !row.is_accepted() {
        violations.push(format!(
            "{group}: the lease with start {start} was accepted before, but no longer is"
        ));
    } else if old.is_accepted() && expiration < before {
        violations.push(format!(
            "{group}: the expiration of an accepted lease moved back from {before} to {expiration}"
        ));
    }
    if !old.is_prolongable() && (row.is_prolongable() || expiration > before) {
        violations.push(format!(
            "{group}: the lease with start {start} was denied and then renewed"
        ));
    }
    violations
}

#[cfg(test)]
mod tests {
    use leasehold_format::model::ids::{Incarnation, NodeId};
    use leasehold_format::model::lease::Lease;

    use super::*;

    fn ts(physical: u64) -> HybridTimestamp {
        HybridTimestamp::new(physical, 0).unwrap()
    }

    fn accepted(start: u64, expiration: u64) -> Option<Lease> {
        let holder = Incarnation {
            name: "a".into(),
            id: NodeId::from_halves(0, 1),
        };
        let group = "table/1/0".parse().unwrap();
        Some(Lease::new(group, &holder, ts(start), ts(expiration)))
    }

    fn waiting(start: u64, expiration: u64) -> Option<Lease> {
        accepted(start, expiration).map(|lease| Lease {
            accepted: false,
            ..lease
        })
    }

    fn denied(start: u64, expiration: u64) -> Option<Lease> {
        accepted(start, expiration).map(|lease| Lease {
            prolongable: false,
            ..lease
        })
    }

    /// Checks batches of at most one lease. Returns the violations of the last one.
    fn check_last(batches: &[Option<Lease>]) -> Vec<String> {
        let mut checker = HistoryChecker::new(Duration::from_millis(500));
        let mut violations = Vec::new();
        for lease in batches {
            assert_eq!(violations, [""; 0]);
            violations = checker.check(&LeaseBatch::from_leases(lease).unwrap(), true);
        }
        violations
    }

    #[test]
    fn valid_history_has_no_violations() {
        let batches = [
            waiting(10, 120_000),
            // An offer has a long expiration, so a lease may expire earlier once it is accepted.
            accepted(10, 5_000),
            accepted(10, 8_000),
            denied(10, 8_000),
            denied(10, 8_000),
            waiting(8_501, 128_501),
            accepted(8_501, 14_000),
            None,
            accepted(20_000, 25_000),
        ];
        assert_eq!(check_last(&batches), [""; 0]);
    }

    #[test]
    fn each_broken_rule_is_found() {
        let other_holder = accepted(10, 5_000).map(|lease| Lease {
            holder_id: NodeId::from_halves(0, 2),
            ..lease
        });
        let cases = [
            (
                "not after an earlier one",
                vec![waiting(10, 90), waiting(9, 90)],
            ),
            (
                "not after an earlier one",
                vec![waiting(10, 90), None, waiting(10, 90)],
            ),
            ("changed from", vec![accepted(10, 5_000), other_holder]),
            ("moved back", vec![accepted(10, 5_000), accepted(10, 4_999)]),
            (
                "no longer is",
                vec![accepted(10, 5_000), waiting(10, 5_000)],
            ),
            (
                "denied and then",
                vec![denied(10, 5_000), denied(10, 5_001)],
            ),
            (
                "denied and then",
                vec![denied(10, 5_000), accepted(10, 5_000)],
            ),
            (
                "within 500 ms",
                vec![accepted(10, 5_000), accepted(5_500, 9_000)],
            ),
            (
                "within 500 ms",
                vec![
                    accepted(10, 5_000),
                    waiting(5_500, 90_000),
                    accepted(5_500, 9_000),
                ],
            ),
            (
                "within 500 ms",
                vec![accepted(10, 5_000), None, accepted(5_500, 9_000)],
            ),
        ];
        for (expected, batches) in cases {
            let violations = check_last(&batches);
            assert_eq!(violations.len(), 1, "{violations:?}");
            assert!(violations[0].contains(expected), "{violations:?}");
        }
    }
}
