//! [`TimingsInForce`]: the rule for timings that change, or differ between drivers.
//!
//! 1. **A driver uses new timings only after the active one has stored waits that cover them.**
//! 2. **Each driver waits for the larger of its own and the stored values.**
//! 3. **A replaced lease interval or skew stays in force** until all leases of that time have expired on every clock.
//! 4. **The takeover time grows only after the leases have.** Otherwise they would not outlast a takeover.

use leasehold_injected_bugs::inject;
use leasehold_metadata::catalog::timings::{Timings, Waits};

/// The timings that a driver works with while settings change. In all methods, `now` is the monotonic clock, milliseconds.
#[derive(Debug)]
pub(crate) struct TimingsInForce {
    current: Timings,
    /// The timings of the settings, while they differ from `current`.
    next: Option<Timings>,
    /// The waits in the store, as far as this driver knows.
    stored: Option<Waits>,
    earlier: Option<EarlierWaits>,
    /// The lease interval of the last batch that this driver has stored with its waits.
    renewed_for_ms: u64,
}

/// The waits of replaced timings, whose leases may still be valid.
#[derive(Clone, Copy, Debug, Default)]
struct EarlierWaits {
    waits: Waits,
    /// When those leases have expired on every clock.
    until: u64,
}

impl TimingsInForce {
    pub(crate) fn new(current: Timings) -> Self {
        Self {
            current,
            next: None,
            stored: None,
            earlier: None,
            renewed_for_ms: 0,
        }
    }

    /// Records the timings of new settings. They take effect when stored waits cover them.
    pub(crate) fn request(&mut self, timings: Timings) {
        self.next = Some(timings).filter(|requested| *requested != self.current);
    }

    /// The timings to work with. The active driver doubts its epoch no later than any standby takes over.
    pub(crate) fn timings(&self, is_active: bool) -> Timings {
        let waits = self.waits();
        let takeover_ms = match (is_active, self.stored) {
            (true, Some(stored)) => self.current.takeover_ms.min(stored.takeover_ms),
            (true, None) => self.current.takeover_ms,
            (false, stored) => Waits::of(self.current).max(stored).takeover_ms,
        };
        Timings {
            max_skew_ms: waits.max_skew_ms,
            takeover_ms,
            ..self.current
        }
    }

    /// The waits that this driver must keep.
    pub(crate) fn waits(&self) -> Waits {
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
        if self.renewed_for_ms < next.lease_interval_ms {
            next.takeover_ms = next.takeover_ms.min(self.current.takeover_ms);
            next.heartbeat_ms = next.heartbeat_ms.min(self.current.heartbeat_ms);
            next.tick_ms = next.tick_ms.min(self.current.tick_ms);
        }
        Some(next)
    }

    /// Whether the active driver must write a batch, in order to store its waits.
    pub(crate) fn is_write_due(&self) -> bool {
        self.next.is_some() || self.stored.is_some_and(|stored| stored != self.to_store())
    }

    /// Forgets earlier waits whose leases have expired. Call it before each input. A driver that `stores_waits` takes new timings only at a commit, which confirms its epoch.
    pub(crate) fn advance(&mut self, now: u64, stores_waits: bool) {
        self.earlier.take_if(|earlier| now >= earlier.until);
        if !stores_waits {
            self.switch(self.next, now);
        }
    }

    /// Records that this driver has stored these waits.
    pub(crate) fn on_committed(&mut self, waits: Waits, now: u64) {
        self.stored = Some(waits);
        self.renewed_for_ms = self.current.lease_interval_ms;
        self.switch(self.next_stage(), now);
    }

    /// Records that another driver, the active one, has stored these waits.
    pub(crate) fn on_watched(&mut self, waits: Waits) {
        self.stored = Some(waits);
    }

    /// Records the waits that were read from the store. The store may have lost longer ones that this driver knows.
    pub(crate) fn on_read(&mut self, waits: Option<Waits>, now: u64) {
        self.keep(self.stored.unwrap_or_default().max(waits), now);
        self.stored = waits.or(self.stored);
    }

    /// Takes the `next` timings, if the stored waits cover them.
    fn switch(&mut self, next: Option<Timings>, now: u64) {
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
    fn keep(&mut self, mut waits: Waits, now: u64) {
        // No lease depends on the takeover time, and short leases would not outlast a long takeover.
        waits.takeover_ms = 0;
        let current = Waits::of(self.current);
        inject!(EarlierWaitsIgnored, return);
        if current.max(Some(waits)) != current {
            let kept = self.earlier.unwrap_or_default();
            self.earlier = Some(EarlierWaits {
                waits: waits.max(Some(kept.waits)),
                until: kept.until.max(now + waits.expiry_ms()),
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn short_and_long() -> (Timings, Timings) {
        (
            Timings::default().with_lease_interval(1_000, 50),
            Timings::default(),
        )
    }

    #[test]
    fn longer_leases_begin_only_after_their_waits_are_stored() {
        let (short, long) = short_and_long();
        let mut driver = TimingsInForce::new(short);
        driver.request(long);
        driver.advance(0, true);
        driver.on_committed(Waits::of(short), 0);
        assert_eq!(driver.timings(true).lease_interval_ms, 1_000);
        assert!(driver.is_write_due());
        // The first write announces the longer leases, and the second has them.
        for _ in 0..2 {
            assert_eq!(driver.to_store().takeover_ms, short.takeover_ms);
            driver.on_committed(driver.to_store(), 0);
            assert_eq!(
                driver.timings(true).lease_interval_ms,
                long.lease_interval_ms
            );
        }
        driver.on_committed(driver.to_store(), 0);
        assert_eq!((driver.timings(true), driver.is_write_due()), (long, false));
    }

    #[test]
    fn stored_waits_hold_after_a_takeover_until_their_leases_have_expired() {
        let (short, long) = short_and_long();
        let mut driver = TimingsInForce::new(short);
        driver.on_watched(Waits::of(long));
        assert_eq!(driver.timings(false).takeover_ms, long.takeover_ms);
        // The store has lost the key.
        driver.on_read(None, 0);
        assert_eq!(driver.timings(true).takeover_ms, short.takeover_ms);
        for (now, expected) in [(6_000, long), (6_001, short)] {
            driver.advance(now, true);
            driver.on_committed(driver.to_store(), now);
            assert_eq!(driver.timings(true).max_skew_ms, expected.max_skew_ms);
            assert_eq!(driver.waits().expiry_ms(), Waits::of(expected).expiry_ms());
        }
    }
}
