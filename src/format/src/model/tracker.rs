//! The leaseholders (primaries) of all groups, as nodes and clients see them.
//!
//! Like Ignite's lease tracker, a node that watches the leases reports for each revision first
//! [`TrackerEvent::Expired`] for every lease that has ended, then [`TrackerEvent::Elected`] for
//! every lease that has begun. So a group never seems to have two primaries.

use std::time::Duration;

use crate::injected::inject;
use crate::model::batch::LeaseBatch;
use crate::model::diff::LeaseChange;
use crate::model::hlc::HybridTimestamp;
use crate::model::ids::{GroupId, NodeName};
use crate::model::lease::Lease;

/// The start or the end of a lease that its holder has accepted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TrackerEvent {
    /// A lease has ended: it was removed or replaced.
    Expired {
        /// Revision without the lease.
        revision: u64,
        /// The lease.
        lease: Lease,
    },
    /// A lease was accepted.
    Elected {
        /// Revision with the accepted lease.
        revision: u64,
        /// The lease.
        lease: Lease,
    },
}

impl TrackerEvent {
    /// The lease that has begun or ended.
    pub fn lease(&self) -> &Lease {
        match self {
            Self::Expired { lease, .. } | Self::Elected { lease, .. } => lease,
        }
    }
}

/// Returns the events of one revision: first all EXPIRED, then all ELECTED.
pub fn tracker_events(revision: u64, changes: &[LeaseChange]) -> Vec<TrackerEvent> {
    let mut expired = Vec::new();
    let mut elected = Vec::new();
    for change in changes {
        let old = change.old.as_ref().filter(|lease| lease.accepted);
        let new = change.new.as_ref().filter(|lease| lease.accepted);
        if old.map(|lease| lease.start) == new.map(|lease| lease.start) {
            continue;
        }
        let (old, new) = (old.cloned(), new.cloned());
        expired.extend(old.map(|lease| TrackerEvent::Expired { revision, lease }));
        elected.extend(new.map(|lease| TrackerEvent::Elected { revision, lease }));
    }
    inject!(
        ElectedBeforeExpired,
        std::mem::swap(&mut expired, &mut elected)
    );
    expired.append(&mut elected);
    expired
}

/// The primary of a group at a time.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Primary {
    /// The holder of this lease. The lease is valid at that time on every clock of the cluster.
    Held(Lease),
    /// No node is certain to hold a lease at that time.
    NotHeld,
    /// The batch may not have the leases of that time yet. Try again once the safe time, up to
    /// which all writes are known, has reached it.
    Unknown,
}

/// Returns the leaseholder of a group at the time `at`, allowing for clocks that differ by up to
/// `max_skew`. `batch` must contain all leases that were stored up to `safe_time`.
pub fn primary(
    batch: &LeaseBatch,
    max_skew: Duration,
    safe_time: Option<HybridTimestamp>,
    group: GroupId,
    at: HybridTimestamp,
) -> Primary {
    let common = batch.common_expiration();
    match batch.get(group) {
        Some(row) if row.is_accepted() && row.expiration(common).after(at, max_skew) => {
            Primary::Held(batch.lease(row))
        }
        _ if safe_time >= Some(at) => Primary::NotHeld,
        _ => Primary::Unknown,
    }
}

/// Returns the node to send a group's requests to at the time `at`. That is the node named as the
/// lease's holder, even if it has not accepted the lease yet. After the expiration it is the
/// successor, if the lease names one. `None` if the group has no lease.
///
/// Unlike [`primary`] this promises nothing: the node itself decides whether it serves.
pub fn route(batch: &LeaseBatch, group: GroupId, at: HybridTimestamp) -> Option<&NodeName> {
    inject!(RouteByPrimary, {
        let max_skew = crate::model::time::DEFAULT_MAX_SKEW;
        if primary(batch, max_skew, None, group, at) == Primary::Unknown {
            return None;
        }
    });
    let row = batch.get(group)?;
    let has_expired = row.expiration(batch.common_expiration()) <= at;
    Some(match row.candidate().filter(|_| has_expired) {
        Some(successor) => batch.dictionary().name(successor),
        None => batch.dictionary().node(row.holder()).1,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::ids::{Incarnation, NodeId};

    fn ts(physical: u64) -> HybridTimestamp {
        HybridTimestamp::new(physical, 0).unwrap()
    }

    fn lease(start: u64, expiration: u64, accepted: bool) -> Lease {
        let holder = Incarnation {
            name: "a".into(),
            id: NodeId::from_halves(0, start),
        };
        Lease {
            accepted,
            ..Lease::new(
                "table/1/0".parse().unwrap(),
                &holder,
                ts(start),
                ts(expiration),
            )
        }
    }

    #[test]
    fn lease_is_elected_once_and_after_previous_has_expired() {
        let history = [
            (None, vec![]),
            (Some(lease(10, 120_000, false)), vec![]),
            (Some(lease(10, 5_000, true)), vec![("elected", 10)]),
            (Some(lease(10, 7_500, true)), vec![]),
            (
                Some(lease(20, 9_000, true)),
                vec![("expired", 10), ("elected", 20)],
            ),
            (None, vec![("expired", 20)]),
        ];
        for pair in history.windows(2) {
            let change = LeaseChange {
                old: pair[0].0.clone(),
                new: pair[1].0.clone(),
            };
            let events = tracker_events(1, &[change]);
            let events: Vec<_> = events
                .iter()
                .map(|event| match event {
                    TrackerEvent::Expired { lease, .. } => ("expired", lease.start.physical()),
                    TrackerEvent::Elected { lease, .. } => ("elected", lease.start.physical()),
                })
                .collect();
            assert_eq!(events, pair[1].1);
        }
    }

    #[test]
    fn primary_respects_skew_and_safe_time() {
        let accepted = lease(10, 5_000, true);
        let batch = LeaseBatch::from_leases([&accepted]).unwrap();
        let primary_at = |safe_time, at| {
            primary(
                &batch,
                Duration::from_millis(500),
                safe_time,
                accepted.group,
                ts(at),
            )
        };
        assert_eq!(primary_at(None, 4_499), Primary::Held(accepted.clone()));
        assert_eq!(primary_at(Some(ts(4_499)), 4_500), Primary::Unknown);
        assert_eq!(primary_at(Some(ts(4_500)), 4_500), Primary::NotHeld);
    }
}
