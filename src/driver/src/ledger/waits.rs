//! [`TimingsInForce`]: the rule for timings that change, or differ between drivers.
//!
//! 1. **A driver uses new timings only after the active one has stored waits that cover them.**
//! 2. **Each driver waits for the larger of its own and the stored values.**
//! 3. **A replaced lease interval or skew stays in force** until all leases of that time have
//!    expired on every clock. The cluster record keeps them too, in case the keys of the leases are
//!    deleted.
//! 4. **The takeover time grows only after the leases have.** Otherwise they would not outlast a
//!    takeover.
//! 5. **A driver tolerates only the smaller skew** when it looks for a freeze.

use std::time::Duration;

use leasehold_format::model::time::LocalTime;
use leasehold_injected_bugs::inject;
use leasehold_metadata::catalog::timings::{ReplacedTimings, Timings, Waits};

/// The timings that a driver works with while settings change.
#[derive(Debug)]
pub(crate) struct TimingsInForce {
    current: Timings,
    /// The timings of the settings, while they differ from `current`.
    next: Option<Timings>,
    /// The waits in the store, as far as this driver knows.
    stored: Option<Waits>,
    earlier: Option<EarlierWaits>,
    /// The replaced timings in the cluster record.
    recorded: Option<ReplacedTimings>,
    /// The lease interval of the last batch that this driver has stored with its waits.
    renewed_for: Duration,
}

/// The waits of replaced timings, whose leases may still be valid.
#[derive(Clone, Copy, Debug, Default)]
struct EarlierWaits {
    waits: Waits,
    /// When those leases have expired on every clock: a lease interval and twice the skew after
    /// the change.
    until: LocalTime,
}

impl TimingsInForce {
    pub(crate) fn new(current: Timings) -> Self {
        Self {
            current,
            next: None,
            stored: None,
            earlier: None,
            recorded: None,
            renewed_for: Duration::ZERO,
        }
    }

    /// Records the timings of new settings. They take effect when stored waits cover them.
    pub(crate) fn request(&mut self, timings: Timings) {
        self.next = Some(timings).filter(|requested| *requested != self.current);
    }

    /// Whether no change is in progress, so that all rules lead to the current timings. This usual
    /// case is worth a shortcut, because the driver asks for its timings at every input.
    fn is_steady(&self) -> bool {
        self.next.is_none()
            && self.earlier.is_none()
            && self
                .stored
                .is_none_or(|stored| stored == Waits::of(self.current))
    }

    /// The timings to work with. The active driver doubts its epoch no later than any standby takes
    /// over.
    pub(crate) fn timings(&self, is_active: bool) -> Timings {
        if self.is_steady() {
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

    /// By how much the driver's clock may fall behind unnoticed. The next driver must wait for that
    /// time too, so this is the smaller of the own and the stored skew, whereas waits use the
    /// larger.
    pub(crate) fn tolerated_lag(&self) -> Duration {
        let own = self.current.max_skew;
        self.stored.map_or(own, |stored| stored.max_skew.min(own))
    }

    /// The tick of [`timings`](Self::timings), which depends on neither the role nor the waits.
    pub(crate) fn tick_interval(&self) -> Duration {
        self.current.tick
    }

    /// The waits that this driver must keep.
    pub(crate) fn waits(&self) -> Waits {
        if self.is_steady() {
            return Waits::of(self.current);
        }
        self.to_store().max(self.stored)
    }

    /// The waits for the next batch. They cover the current, the next and the earlier timings.
    pub(crate) fn to_store(&self) -> Waits {
        Waits::of(self.current)
            .max(self.next_stage().map(Waits::of))
            .max(self.earlier.map(|earlier| earlier.waits))
    }

    /// The timings that the active driver takes next.
    fn next_stage(&self) -> Option<Timings> {
        let mut next = self.next?;
        if self.renewed_for < next.lease_interval {
            next.takeover = next.takeover.min(self.current.takeover);
            next.heartbeat = next.heartbeat.min(self.current.heartbeat);
            next.tick = next.tick.min(self.current.tick);
        }
        Some(next)
    }

    /// Whether the active driver must write a batch, in order to store its waits.
    pub(crate) fn is_write_due(&self) -> bool {
        self.next.is_some() || self.stored.is_some_and(|stored| stored != self.to_store())
    }

    /// Takes the replaced timings of the cluster record. Call it before each input.
    pub(crate) fn follow_record(&mut self, recorded: Option<ReplacedTimings>, now: LocalTime) {
        inject!(RecordedWaitsIgnored, return);
        let known = std::mem::replace(&mut self.recorded, recorded);
        if let Some(replaced) = recorded
            && recorded != known
        {
            self.keep(replaced.waits(), now);
            self.stored = self.stored.map(|stored| stored.max(Some(replaced.waits())));
        }
    }

    /// Whether the leases of these timings have expired, as far as the active driver can tell. It
    /// must have stored shorter waits since then, which shows that it still had the epoch.
    pub(crate) fn has_outlasted(&self, replaced: ReplacedTimings) -> bool {
        self.recorded == Some(replaced) && self.stored.is_some() && self.is_steady()
    }

    /// Forgets earlier waits whose leases have expired. Call it before each input. The active
    /// driver `stores_waits`, unless it trusts the store. It then takes new timings only at a
    /// commit, which confirms its epoch.
    pub(crate) fn advance(&mut self, now: LocalTime, stores_waits: bool) {
        self.earlier.take_if(|earlier| now >= earlier.until);
        if !stores_waits {
            self.switch(self.next, now);
        }
    }

    /// Records that this driver has stored these waits.
    pub(crate) fn on_committed(&mut self, waits: Waits, now: LocalTime) {
        self.stored = Some(waits);
        self.renewed_for = self.current.lease_interval;
        self.switch(self.next_stage(), now);
    }

    /// Records that another driver, the active one, has stored these waits.
    pub(crate) fn on_watched(&mut self, waits: Waits) {
        self.stored = Some(waits);
    }

    /// Records the waits that were read from the store. The store may have lost longer ones that
    /// this driver knows.
    pub(crate) fn on_read(&mut self, waits: Option<Waits>, now: LocalTime) {
        let recorded = self.recorded.map(ReplacedTimings::waits);
        self.keep(
            self.stored.unwrap_or_default().max(waits).max(recorded),
            now,
        );
        self.stored = waits.or(self.stored);
    }

    /// Takes the `next` timings, if the stored waits cover them, or if this driver has not seen any
    /// stored waits yet.
    fn switch(&mut self, next: Option<Timings>, now: LocalTime) {
        let is_covered = |next| {
            self.stored
                .is_none_or(|stored| stored.max(Some(next)) == stored)
        };
        if let Some(next) = next.filter(|next| is_covered(Waits::of(*next))) {
            self.next.take_if(|requested| *requested == next);
            let old = std::mem::replace(&mut self.current, next);
            self.keep(Waits::of(old), now);
        }
    }

    /// Keeps waits that are longer than the current ones in force until their leases have expired.
    fn keep(&mut self, mut waits: Waits, now: LocalTime) {
        // No lease depends on the takeover time, and short leases would not outlast a long
        // takeover.
        waits.takeover = Duration::ZERO;
        let current = Waits::of(self.current);
        inject!(EarlierWaitsIgnored, return);
        if current.max(Some(waits)) != current {
            let kept = self.earlier.unwrap_or_default();
            self.earlier = Some(EarlierWaits {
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
        // The first write announces the longer leases, and the second has them.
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
        // The driver becomes active much later, and the store has lost the key of the waits.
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
        // The store has lost the key.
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
