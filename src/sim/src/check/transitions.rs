//! Checks that each lease changes legally from one stored batch to the next. Such a change is a
//! *transition*: a lease is granted, accepted, renewed, denied or removed.
//!
//! `stored.rs` calls these checks for each stored batch. Some transitions need a message from a
//! node first, such as its acceptance of an offer, so the checks look these messages up in the
//! [`MessageLog`]. The rules are written independently of those in the driver's ledger, so that
//! they can find mistakes there.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::diff::LeaseUpdate;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupId, NodeId};
use leasehold_format::model::lease::Lease;
use leasehold_format::model::time::ClusterTime;
use leasehold_metadata::catalog::rules::Rules;
use leasehold_metadata::records::request::BatchWrite;
use leasehold_scenario::Process;

use crate::check::messages::MessageLog;
use crate::check::violation::{CheckCounts, CheckResult, Invariant, check_failed, describe_lease};
use crate::transcript::{format_time, short_id};

/// A driver's request to write a batch.
#[derive(Debug)]
pub(crate) struct DriverWrite {
    pub driver: usize,
    /// When the driver first sent the write, on the simulator's own clock.
    pub sent_at: ClusterTime,
    pub write: Box<BatchWrite>,
    /// The Done messages that were stored together with this batch. For each holder, the time up
    /// to which it has stopped using its expired leases.
    pub stored_done: BTreeMap<NodeId, HybridTimestamp>,
}

/// What the checker remembers about a partition's former leases, which later batches have replaced
/// or removed.
#[derive(Clone, Debug, Default)]
pub(crate) struct GroupHistory {
    /// The latest start of any replaced or removed lease. The next lease must start later.
    pub latest_start: Option<HybridTimestamp>,
    /// Of the partition's replaced or removed leases, the last one that had been accepted. The
    /// next lease must not overlap it.
    pub last_accepted: Option<Lease>,
}

/// The partitions whose leases are compared between two batches, in ascending order. If
/// `is_exhaustive`, these are all partitions in either batch. Otherwise they are the partitions
/// that the watch or the driver's write lists as changed.
pub(crate) fn groups_to_check(
    previous: &LeaseBatch,
    update: &LeaseUpdate,
    write: Option<&DriverWrite>,
    is_exhaustive: bool,
) -> Vec<GroupId> {
    let mut groups: Vec<GroupId> = if is_exhaustive {
        let rows = previous.rows().iter().chain(update.batch.rows());
        rows.map(|row| row.group()).collect()
    } else {
        let written = write.iter().flat_map(|write| &write.write.changed).copied();
        update.changed_groups().chain(written).collect()
    };
    // `groups` consists of two lists that are each sorted already. `sort`, unlike `sort_unstable`,
    // merges such lists in linear time.
    groups.sort();
    groups.dedup();
    groups
}

/// Checks that a driver does not renew expired leases by raising the common expiration too late. It
/// is too late once the driver's clock has reached `prolongable_until`. That time is the old common
/// expiration, plus the maximum skew if the model allows renewals within the skew.
///
/// This needs a check of its own. In a large cluster, the other checks usually look only at the
/// partitions that a write lists as changed, and a renewal lists none.
pub(crate) fn check_common_expiration(
    previous: &LeaseBatch,
    update: &LeaseUpdate,
    write: Option<&DriverWrite>,
    prolongable_until: HybridTimestamp,
) -> CheckResult {
    let Some(DriverWrite { driver, write, .. }) = write else {
        return Ok(());
    };
    let old = previous.common_expiration();
    let new = update.batch.common_expiration();
    let is_used = || {
        let mut rows = previous.rows().iter();
        rows.any(|row| row.own_expiration().is_none())
    };
    if new <= old
        || prolongable_until > write.time
        || !previous.shares_rows_with(&update.batch)
        || !is_used()
    {
        return Ok(());
    }
    let first = format!("all leases expired at {}", format_time(old));
    let second = format!(
        "{} renewed them to {} at {} on its clock",
        Process::Driver(*driver),
        format_time(new),
        format_time(write.time)
    );
    check_failed(Invariant::LegalProlongation, None, first, second)
}

/// The lease of one partition in two successive batches, with everything that is needed to judge
/// the change.
pub(crate) struct Transition<'a> {
    pub group: GroupId,
    pub old: &'a Option<Lease>,
    pub new: &'a Option<Lease>,
    pub history: Option<&'a GroupHistory>,
    /// The driver's request that has stored the new batch. `None` if the batch was stored by the
    /// fault `concurrent-write` instead of a driver.
    pub write: Option<&'a DriverWrite>,
    pub message_log: &'a MessageLog,
    /// The maximum skew at the start of the run. A scenario can change the maximum skew later, but
    /// never to less than this.
    pub skew: Duration,
    /// The largest maximum skew that any driver can currently be using. It differs from `skew`
    /// only if the scenario has changed the timings.
    pub longest_skew: Duration,
    pub rules: Rules,
    pub counts: &'a CheckCounts,
}

impl Transition<'_> {
    pub(crate) fn check(&self) -> CheckResult {
        self.check_declared()?;
        match (self.old, self.new) {
            (_, None) => self.check_removed(),
            (Some(old), Some(new)) if old.start == new.start => self.check_kept(old, new),
            (_, Some(new)) => self.check_granted(new),
        }
    }

    fn fail(&self, invariant: Invariant) -> CheckResult {
        let first = format!(
            "the previous batch contained {}",
            describe_lease(self.old.as_ref())
        );
        self.fail_because(invariant, first)
    }

    fn fail_because(&self, invariant: Invariant, first: String) -> CheckResult {
        let writer = match self.write {
            Some(DriverWrite { driver, write, .. }) => {
                let driver = Process::Driver(*driver);
                format!("{driver}, at {} on its clock,", format_time(write.time))
            }
            None => "another writer".to_owned(),
        };
        let second = format!("{writer} stored {}", describe_lease(self.new.as_ref()));
        check_failed(invariant, Some(self.group), first, second)
    }

    /// Checks that a write changes no lease by accident. Unless the driver's write lists the
    /// partition as changed, the old and the new lease must be equal except for the expiration. If
    /// the batch comes from the fault `concurrent-write`, the only legal change is a denial.
    fn check_declared(&self) -> CheckResult {
        let is_declared = self.write.is_some_and(|write| {
            let changed = &write.write.changed;
            changed.binary_search(&self.group).is_ok()
        });
        if is_declared || self.old == self.new {
            return Ok(());
        }
        if let (Some(old), Some(new)) = (self.old, self.new) {
            let mut allowed = old.clone();
            match self.write {
                Some(_) => allowed.expiration = new.expiration,
                None => allowed.prolongable = false,
            }
            if allowed == *new {
                return Ok(());
            }
        }
        self.fail(Invariant::NoLostUpdate)
    }

    fn check_removed(&self) -> CheckResult {
        let (Some(old), Some(write)) = (self.old, self.write) else {
            return Ok(());
        };
        if old.accepted && old.expiration > write.write.time {
            return self.fail(Invariant::NoLostUpdate);
        }
        // Once a lease is removed, nothing in the store makes the partition's next lease wait for
        // it. So the removal itself must wait until the lease has expired on every clock.
        if old.accepted && old.expiration.time() + self.skew >= write.write.time.time() {
            return self.fail(Invariant::DisjointLeases);
        }
        Ok(())
    }

    /// Checks a lease that is in both batches, which is recognised by its unchanged start. The
    /// legal changes are that it is accepted, renewed or denied.
    fn check_kept(&self, old: &Lease, new: &Lease) -> CheckResult {
        self.counts.count(Invariant::MonotonicLeases);
        if old.holder_id != new.holder_id || old.holder_name != new.holder_name {
            return self.fail(Invariant::StartsIncrease);
        }
        let is_denial_revoked = !old.prolongable && new.prolongable;
        let is_denied_prolonged = !old.prolongable && old.expiration != new.expiration;
        let is_shortened = old.accepted && (!new.accepted || new.expiration < old.expiration);
        if is_denial_revoked || is_denied_prolonged || is_shortened {
            return self.fail(Invariant::MonotonicLeases);
        }
        if old.prolongable && !new.prolongable && self.write.is_some() {
            self.counts.count(Invariant::RequestedDenial);
            let log = self.message_log;
            if !log.is_stop_requested(old)
                && !log.has_drained(&old.holder_name)
                && !log
                    .ready_after(old)
                    .any(|node| log.name_of(node) == new.proposed_candidate.as_ref())
            {
                let first =
                    "no node had requested the end of this lease, or was ready for the next one";
                return self.fail_because(Invariant::RequestedDenial, first.to_owned());
            }
        }
        if !old.accepted && new.accepted {
            return self.check_accepted(new);
        }
        if new.expiration > old.expiration {
            return self.check_prolonged(old, new);
        }
        Ok(())
    }

    fn check_prolonged(&self, old: &Lease, new: &Lease) -> CheckResult {
        let Some(request) = self.write else {
            return self.fail(Invariant::NoLostUpdate);
        };
        self.counts.count(Invariant::LegalProlongation);
        let until = self.rules.prolongable_until(old.expiration, self.skew);
        if !old.accepted || until <= request.write.time {
            return self.fail(Invariant::LegalProlongation);
        }
        // Normally a lease is only renewed while its holder is up. The exception is a holder that
        // has announced its planned stop while the driver is waiting for lost leases. No successor
        // may serve during that wait, so only a renewal avoids an outage. See the scenario
        // `upgrade-costs-nothing`.
        let log = self.message_log;
        if log.was_leaving(request.driver, request.sent_at, &new.holder())
            && log.was_waiting(request.driver, request.sent_at)
        {
            return Ok(());
        }
        self.check_holder_is_up(new, Invariant::LegalProlongation)
    }

    /// Checks that the driver considered the holder of a lease to be up when it sent the write.
    fn check_holder_is_up(&self, lease: &Lease, invariant: Invariant) -> CheckResult {
        let Some(request) = self.write else {
            return Ok(());
        };
        let name = &lease.holder_name;
        let id = lease.holder_id;
        let log = self.message_log;
        if log.topology_contained(request.driver, request.sent_at, name, id) {
            return Ok(());
        }
        let first = format!(
            "the last topology that {} received did not contain {name} with id {}",
            Process::Driver(request.driver),
            short_id(id)
        );
        self.fail_because(invariant, first)
    }

    /// Checks a lease that is new in this batch. It is usually an offer, but after a handover it is
    /// stored as accepted at once.
    fn check_granted(&self, new: &Lease) -> CheckResult {
        let latest = self.history.and_then(|history| history.latest_start);
        let latest = latest.max(self.old.as_ref().map(|old| old.start));
        if latest.is_some() {
            self.counts.count(Invariant::StartsIncrease);
        }
        // A start in the future would push the holder's clock ahead, because a node moves its clock
        // forward to the start of its lease. So the start must be at most the maximum skew after
        // the timestamp of the batch.
        let is_ahead = self.write.is_some_and(|request| {
            new.start.time() > request.write.time.time() + self.longest_skew
        });
        if is_ahead || latest.is_some_and(|latest| new.start <= latest) {
            return self.fail(Invariant::StartsIncrease);
        }
        if let Some(last) = self.last_accepted() {
            self.counts.count(Invariant::PrimaryKept);
            // The function `primary` tells clients who holds a partition at a given time. It has
            // named the previous holder for all times up to the maximum skew before that holder's
            // expiration. A new lease that starts earlier than that would make such an answer
            // wrong.
            if last.expiration.time() > new.start.time() + self.skew {
                return self.fail_after(Invariant::PrimaryKept, last, "");
            }
        }
        if !new.accepted {
            return Ok(());
        }
        // Only a handover may skip the offer, and only if the successor has sent Ready.
        self.counts.count(Invariant::AnsweredAcceptance);
        let mut ready = self
            .old
            .iter()
            .flat_map(|old| self.message_log.ready_after(old));
        if !ready.any(|node| node == new.holder_id) {
            return self.fail(Invariant::AnsweredAcceptance);
        }
        self.check_holder_is_up(new, Invariant::AnsweredAcceptance)?;
        self.check_disjoint(new)
    }

    fn check_accepted(&self, new: &Lease) -> CheckResult {
        self.counts.count(Invariant::AnsweredAcceptance);
        let log = self.message_log;
        if !log.has_accepted(self.group, new.start, new.holder_id) {
            return self.fail(Invariant::AnsweredAcceptance);
        }
        self.check_disjoint(new)
    }

    /// Checks that a lease which becomes accepted starts after the partition's previous lease has
    /// expired. Normally more than the maximum skew must lie between the two. That pause is not
    /// required if the previous holder has sent Done for its lease, and that Done is stored with
    /// this batch.
    fn check_disjoint(&self, new: &Lease) -> CheckResult {
        let Some(last) = self.last_accepted() else {
            return Ok(());
        };
        self.counts.count(Invariant::DisjointLeases);
        let stored_done = self
            .write
            .and_then(|request| request.stored_done.get(&last.holder_id));
        let why = if new.start.time() > last.expiration.time() + self.skew {
            return Ok(());
        } else if new.start <= last.expiration {
            ""
        } else if !self.message_log.is_done(last.holder_id, last.expiration) {
            ", whose holder was not done"
        } else if stored_done < Some(&last.expiration) {
            ", whose holder's Done is not stored"
        } else {
            return Ok(());
        };
        self.fail_after(Invariant::DisjointLeases, last, why)
    }

    /// The partition's last accepted lease before `self.new`. Call it only if `self.new` is a new
    /// lease, or has just been accepted.
    fn last_accepted(&self) -> Option<&Lease> {
        let old = self.old.as_ref().filter(|old| old.accepted);
        old.or_else(|| self.history?.last_accepted.as_ref())
    }

    fn fail_after(&self, invariant: Invariant, last: &Lease, why: &str) -> CheckResult {
        let last = describe_lease(Some(last));
        self.fail_because(
            invariant,
            format!("the partition's previous lease was {last}{why}"),
        )
    }
}
