//! The rules for timings that an operator changes in a running cluster, or that differ between
//! drivers.
//!
//! Safety depends on three timings: the lease interval, the maximum skew and the takeover time.
//! They say how long a driver must wait before it replaces a lease or another driver, so together
//! they are called the *waits* ([`Waits`]). The active driver stores its waits with a batch, which
//! is how the other drivers learn them. One set of waits *covers* another if none of its three
//! values is smaller.
//!
//! The timings *in force* are those that a driver really works with. During a change, they can
//! differ from its settings, because of these rules:
//!
//! 1. **A driver uses new timings only after the active one has stored waits that cover them.**
//! 2. **Each driver waits for the larger of its own and the stored values.**
//! 3. **A lease interval or skew that was lowered stays in force** until all leases from before the
//!    change have expired on every clock. The cluster record keeps the old values too, in case the
//!    keys of the leases are deleted.
//! 4. **The takeover time grows only after the leases have become longer.** Otherwise they would
//!    expire before a standby takes over.
//! 5. **A driver uses the smaller of its own and the stored skew** to decide whether its clock has
//!    fallen too far behind in a freeze.

use std::time::Duration;

use leasehold_format::model::time::LocalTime;
use leasehold_injected_bugs::inject;
use leasehold_metadata::catalog::timings::{ReplacedTimings, Timings, Waits};

/// Decides which timings a driver works with. Usually they are those of its settings. After the
/// settings have changed, the driver must first announce longer timings in the store before it uses
/// them, and must keep waiting for old leases after it has switched to shorter ones.
#[derive(Debug)]
pub(crate) struct TimingsInForce {
    /// The timings that the driver has switched to. New leases get this lease interval.
    current: Timings,
    /// The timings that the settings ask for, until the driver has switched to them.
    next: Option<Timings>,
    /// The lease interval, skew and takeover time that the active driver has stored for all
    /// drivers, as far as this driver knows. `None` until it has seen any.
    stored: Option<Waits>,
    /// The old lease interval and maximum skew after one of them was lowered. `None` once all
    /// leases that were given under the old values have expired.
    earlier_waits: Option<EarlierWaits>,
    /// The old lease interval and skew that the cluster record keeps after one of them was
    /// lowered.
    in_cluster_record: Option<ReplacedTimings>,
    /// The lease interval with which this driver has planned its last committed batch. When the
    /// settings raise both the lease interval and the takeover time, the takeover time stays short
    /// until this value shows that the stored leases have the new length.
    committed_lease_interval: Duration,
}

/// An old lease interval and maximum skew, of which at least one has since been lowered. Leases
/// that were given under them can still be valid, so the driver computes from these values how long
/// it must wait before it replaces a lease.
#[derive(Clone, Copy, Debug, Default)]
struct EarlierWaits {
    waits: Waits,
    /// When the last lease that was given under these values has expired on every clock. That is
    /// one such lease interval and twice the skew after the driver has noticed the change.
    until: LocalTime,
}

impl TimingsInForce {
    pub(crate) fn new(current: Timings) -> Self {
        Self {
            current,
            next: None,
            stored: None,
            earlier_waits: None,
            in_cluster_record: None,
            committed_lease_interval: Duration::ZERO,
        }
    }

    /// Records the timings that new settings ask for. The driver switches to them only when the
    /// store has a lease interval, a skew and a takeover time that are at least as large, so that
    /// the other drivers wait long enough.
    pub(crate) fn request(&mut self, timings: Timings) {
        self.next = Some(timings).filter(|requested| *requested != self.current);
    }

    /// Whether no change of the timings is in progress, so that `current` applies as it is. This
    /// usual case is worth a shortcut, because the driver asks for its timings at every input.
    fn is_unchanging(&self) -> bool {
        self.next.is_none()
            && self.earlier_waits.is_none()
            && self
                .stored
                .is_none_or(|stored| stored == Waits::of(self.current))
    }

    /// The timings that the driver must work with in its role. During a change, the maximum skew is
    /// the largest one that any driver or valid lease may rely on.
    ///
    /// If the driver's own takeover time differs from the stored one, a standby uses the longer of
    /// the two, and the active driver the shorter. So the active driver suspects that it was
    /// replaced no later than any standby can replace it.
    pub(crate) fn timings(&self, is_active: bool) -> Timings {
        if self.is_unchanging() {
            return self.current;
        }
        let waits = self.waits();
        let takeover = match (is_active, self.stored) {
            (true, Some(stored)) => self.current.takeover.min(stored.takeover),
            (true, None) => self.current.takeover,
            (false, stored) => Waits::of(self.current).max(stored).takeover,
        };
        Timings {
            max_skew: waits.max_skew,
            takeover,
            ..self.current
        }
    }

    /// The largest error of the driver's clock that is tolerated. If the clock can be further
    /// behind, for example after a freeze, the driver must not become active, or must first make
    /// sure that it was not replaced.
    ///
    /// A clock that is behind makes the driver's leases last longer, and the next driver only
    /// allows for the maximum skew that it knows. So this is the smaller of the driver's own and
    /// the stored maximum skew.
    pub(crate) fn tolerated_lag(&self) -> Duration {
        let own = self.current.max_skew;
        self.stored.map_or(own, |stored| stored.max_skew.min(own))
    }

    /// The interval between ticks. It equals the tick in [`timings`](Self::timings), but is the
    /// same for an active driver and a standby, so the caller need not know the role.
    pub(crate) fn tick_interval(&self) -> Duration {
        self.current.tick
    }

    /// The lease interval, skew and takeover time from which this driver computes how long it must
    /// wait, for example for lost leases. Each is the larger of the stored value and of what the
    /// driver would [store](Self::to_store) itself.
    pub(crate) fn waits(&self) -> Waits {
        if self.is_unchanging() {
            return Waits::of(self.current);
        }
        self.to_store().max(self.stored)
    }

    /// The lease interval, skew and takeover time that the active driver stores with its next
    /// batch, for the other drivers to wait by. Each is the largest of the current value, the value
    /// to which the driver switches next, and an older value whose leases may still be valid.
    pub(crate) fn to_store(&self) -> Waits {
        Waits::of(self.current)
            .max(self.next_stage().map(Waits::of))
            .max(self.earlier_waits.map(|earlier| earlier.waits))
    }

    /// The timings to which the active driver switches next, or `None` if no change is requested. A
    /// change to longer leases has two stages: first the leases grow, and then the takeover time,
    /// the heartbeat interval and the tick.
    fn next_stage(&self) -> Option<Timings> {
        let mut next = self.next?;
        // The lease interval is being raised, but the stored leases still have the old length. They
        // could expire during a longer takeover time, or between ticks that are further apart, so
        // these timings stay short for now. See the test
        // `longer_leases_begin_only_after_their_waits_are_stored`.
        if self.committed_lease_interval < next.lease_interval {
            next.takeover = next.takeover.min(self.current.takeover);
            next.heartbeat = next.heartbeat.min(self.current.heartbeat);
            next.tick = next.tick.min(self.current.tick);
        }
        Some(next)
    }

    /// Whether the active driver must write a batch even if no lease changes. The key
    /// `lease/waits`, which has the timings that every driver must wait for, is only written
    /// together with a batch. So a write is due while new timings are requested, or while that key
    /// is out of date.
    pub(crate) fn is_write_due(&self) -> bool {
        self.next.is_some() || self.stored.is_some_and(|stored| stored != self.to_store())
    }

    /// After the lease interval or the maximum skew was lowered, the cluster record keeps the old
    /// values. This passes them in, so that the driver allows for leases that were given under
    /// them. Call it before the driver handles each input.
    pub(crate) fn follow_record(
        &mut self,
        in_cluster_record: Option<ReplacedTimings>,
        now: LocalTime,
    ) {
        inject!(RecordedWaitsIgnored, return);
        // Suppose that the lease interval was lowered, the store has then lost its leases, and this
        // driver has started afterwards. Only the cluster record tells it that longer leases can
        // still be valid. The driver also raises `stored` to the old values, so that
        // `has_outlasted` stays false until the driver has itself stored the shorter ones.
        let known = std::mem::replace(&mut self.in_cluster_record, in_cluster_record);
        if let Some(replaced) = in_cluster_record
            && in_cluster_record != known
        {
            self.keep_until_expired(replaced.waits(), now);
            self.stored = self.stored.map(|stored| stored.max(Some(replaced.waits())));
        }
    }

    /// Whether all leases that were given under the `replaced` timings have expired, so that the
    /// cluster record need not keep these timings any longer.
    ///
    /// It is not enough that the driver has waited for the length of such a lease. It must also
    /// have stored its shorter timings after that wait. That successful write shows that no other
    /// driver has taken over meanwhile.
    pub(crate) fn has_outlasted(&self, replaced: ReplacedTimings) -> bool {
        self.in_cluster_record == Some(replaced) && self.stored.is_some() && self.is_unchanging()
    }

    /// Forgets an old lease interval and skew once their leases have expired, and lets a standby
    /// switch to requested timings. Call it before the driver handles each input.
    ///
    /// `stores_waits` is true if this driver stores its timings with its batches, as the active
    /// driver does in all models but `ignite-3`. It then switches only in
    /// [`on_committed`](Self::on_committed), because only a successful write shows that it has not
    /// been replaced.
    pub(crate) fn advance(&mut self, now: LocalTime, stores_waits: bool) {
        self.earlier_waits.take_if(|earlier| now >= earlier.until);
        if !stores_waits {
            self.switch_if_covered(self.next, now);
        }
    }

    /// Records that the store has committed a batch of this driver, together with the lease
    /// interval, skew and takeover time in `waits`. The other drivers learn these values from the
    /// store. So this driver can now switch to its next timings, if they are not larger than
    /// `waits`.
    pub(crate) fn on_committed(&mut self, waits: Waits, now: LocalTime) {
        self.stored = Some(waits);
        self.committed_lease_interval = self.current.lease_interval;
        self.switch_if_covered(self.next_stage(), now);
    }

    /// Records the lease interval, skew and takeover time that a standby has seen the active driver
    /// store.
    pub(crate) fn on_watched(&mut self, waits: Waits) {
        self.stored = Some(waits);
    }

    /// Records the lease interval, skew and takeover time that were read from the store together
    /// with the leases. `waits` is `None` if the store has none.
    pub(crate) fn on_read(&mut self, waits: Option<Waits>, now: LocalTime) {
        // The store could have lost a larger lease interval or skew, which this driver has seen
        // there earlier or which is in the cluster record. Another driver could have given leases
        // under any of these values until now, so this driver allows for the largest. See the test
        // `stored_waits_hold_after_a_takeover_until_their_leases_have_expired`.
        let in_cluster_record = self.in_cluster_record.map(ReplacedTimings::waits);
        self.keep_until_expired(
            self.stored
                .unwrap_or_default()
                .max(waits)
                .max(in_cluster_record),
            now,
        );
        self.stored = waits.or(self.stored);
    }

    /// Switches to the `next` timings, unless their lease interval, skew or takeover time is larger
    /// than the stored one, by which the other drivers wait. A driver that has not seen any stored
    /// values yet switches at once.
    fn switch_if_covered(&mut self, next: Option<Timings>, now: LocalTime) {
        let is_covered = |next| {
            self.stored
                .is_none_or(|stored| stored.max(Some(next)) == stored)
        };
        if let Some(next) = next.filter(|next| is_covered(Waits::of(*next))) {
            self.next.take_if(|requested| *requested == next);
            let old = std::mem::replace(&mut self.current, next);
            self.keep_until_expired(Waits::of(old), now);
        }
    }

    /// Keeps the lease interval and the skew in `waits` as `earlier_waits`, so that the driver
    /// still allows for leases that were given under them. They are kept until such a lease from
    /// `now` would have expired on every clock. Does nothing if neither value is larger than the
    /// current one.
    fn keep_until_expired(&mut self, mut waits: Waits, now: LocalTime) {
        // An old takeover time is not kept. No lease depends on it, and the new, shorter leases
        // would expire before a standby that waits so long takes over.
        waits.takeover = Duration::ZERO;
        let current = Waits::of(self.current);
        inject!(EarlierWaitsIgnored, return);
        if current.max(Some(waits)) != current {
            let kept = self.earlier_waits.unwrap_or_default();
            self.earlier_waits = Some(EarlierWaits {
                waits: waits.max(Some(kept.waits)),
                until: kept.until.max(now + waits.expiry()),
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn short_and_long() -> (Timings, Timings) {
        (
            Timings::default()
                .with_lease_interval(Duration::from_secs(1), Duration::from_millis(50)),
            Timings::default(),
        )
    }

    #[test]
    fn longer_leases_begin_only_after_their_waits_are_stored() {
        let (short, long) = short_and_long();
        let mut driver = TimingsInForce::new(short);
        driver.request(long);
        driver.advance(LocalTime::ZERO, true);
        driver.on_committed(Waits::of(short), LocalTime::ZERO);
        assert_eq!(driver.timings(true).lease_interval, Duration::from_secs(1));
        assert!(driver.is_write_due());
        // The first write only announces the longer lease interval, and the second one renews the
        // leases with it. Until the second one is committed, the takeover time must stay short.
        for _ in 0..2 {
            assert_eq!(driver.to_store().takeover, short.takeover);
            driver.on_committed(driver.to_store(), LocalTime::ZERO);
            assert_eq!(driver.timings(true).lease_interval, long.lease_interval);
        }
        driver.on_committed(driver.to_store(), LocalTime::ZERO);
        assert_eq!((driver.timings(true), driver.is_write_due()), (long, false));
    }

    #[test]
    fn timings_in_the_record_hold_until_shorter_waits_are_stored_after_their_leases() {
        let (short, long) = short_and_long();
        let replaced = ReplacedTimings {
            lease_interval: long.lease_interval,
            max_skew: long.max_skew,
            version: 1,
        };
        let mut driver = TimingsInForce::new(short);
        driver.follow_record(Some(replaced), LocalTime::ZERO);
        // The driver becomes active much later, and finds that the store has lost the key
        // `lease/waits`. Only the cluster record still has the long timings.
        driver.on_read(None, LocalTime::from_millis(60_000));
        for (now_ms, is_over) in [(66_003, false), (66_004, true)] {
            let now = LocalTime::from_millis(now_ms);
            driver.advance(now, true);
            assert_eq!(driver.waits().lease_interval, long.lease_interval);
            assert!(!driver.has_outlasted(replaced));
            driver.on_committed(driver.to_store(), now);
            assert_eq!(driver.has_outlasted(replaced), is_over);
        }
        assert!(!driver.has_outlasted(ReplacedTimings {
            version: 3,
            ..replaced
        }));
    }

    #[test]
    fn lag_is_tolerated_only_as_far_as_the_stored_waits_cover_it() {
        let (short, long) = short_and_long();
        for (old, new) in [(short, long), (long, short)] {
            let mut standby = TimingsInForce::new(old);
            standby.on_watched(Waits::of(short));
            assert_eq!(standby.tolerated_lag(), short.max_skew);
            standby.request(new);
            standby.advance(LocalTime::ZERO, false);
            assert_eq!(standby.waits().max_skew, long.max_skew);
            assert_eq!(standby.tolerated_lag(), short.max_skew);
        }
    }

    #[test]
    fn stored_waits_hold_after_a_takeover_until_their_leases_have_expired() {
        let (short, long) = short_and_long();
        let mut driver = TimingsInForce::new(short);
        driver.on_watched(Waits::of(long));
        assert_eq!(driver.timings(false).takeover, long.takeover);
        // The standby takes over, and finds that the store has lost the key with the long timings.
        driver.on_read(None, LocalTime::ZERO);
        assert_eq!(driver.timings(true).takeover, short.takeover);
        for (now_ms, expected) in [(6_003, long), (6_004, short)] {
            let now = LocalTime::from_millis(now_ms);
            driver.advance(now, true);
            driver.on_committed(driver.to_store(), now);
            assert_eq!(driver.timings(true).max_skew, expected.max_skew);
            assert_eq!(driver.waits().expiry(), Waits::of(expected).expiry());
        }
    }
}
