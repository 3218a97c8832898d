//! [`LeaseSettings`]: the timings of leases in Ignite's configuration, from a dump or from the REST
//! API.

use std::ops::RangeInclusive;
use std::time::Duration;

use leasehold_format::model::time::{DurationExt, MAX_LEASE_INTERVAL, SHORT_LEASE, as_millis};
use leasehold_metadata::catalog::timings::Timings;
use serde::Serialize;

/// The suffix of the configuration keys that have a time. Ignite 3.0 has the same keys without this
/// suffix.
pub(crate) const UNIT: &str = "Millis";

/// Larger values are refused, so that sums of times can't overflow.
pub(crate) const MAX_VALUE: u64 = u32::MAX as u64;

/// The timings of leases in Ignite's configuration. `None` if the import has not found one.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct LeaseSettings {
    /// `replication.leaseExpirationIntervalMillis`.
    #[serde(rename = "lease_interval_ms", with = "as_millis")]
    pub lease_interval: Option<Duration>,
    /// `schemaSync.maxClockSkewMillis`.
    #[serde(rename = "max_skew_ms", with = "as_millis")]
    pub max_skew: Option<Duration>,
    /// `replication.leaseAgreementAcceptanceTimeLimitMillis`.
    #[serde(rename = "acceptance_limit_ms", with = "as_millis")]
    pub acceptance_limit: Option<Duration>,
}

impl LeaseSettings {
    /// For each setting: its key in Ignite without the [`UNIT`], its valid range in milliseconds,
    /// and the field that stores it.
    pub(crate) fn fields(
        &mut self,
    ) -> [(&'static str, RangeInclusive<u64>, &mut Option<Duration>); 3] {
        let intervals = SHORT_LEASE.millis()..=MAX_LEASE_INTERVAL.millis();
        let limit = "replication.leaseAgreementAcceptanceTimeLimit";
        [
            (
                "replication.leaseExpirationInterval",
                intervals,
                &mut self.lease_interval,
            ),
            ("schemaSync.maxClockSkew", 0..=MAX_VALUE, &mut self.max_skew),
            (limit, 1..=MAX_VALUE, &mut self.acceptance_limit),
        ]
    }

    /// Reads an entry of a dump if it is one of these three settings. All other entries are
    /// ignored, also because they can contain passwords.
    pub(crate) fn read_entry(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), String> {
        // A deleted key is ignored. When Ignite is upgraded, it deletes the key without the unit
        // and stores the key with it, and the deletion must not clear the setting.
        let (Some(key), Some(value)) = (key.strip_prefix(b"dst-cfg.ignite."), value) else {
            return Ok(());
        };
        let key = key.strip_suffix(UNIT.as_bytes()).unwrap_or(key);
        let mut fields = self.fields().into_iter();
        if let Some((name, range, field)) = fields.find(|(name, ..)| name.as_bytes() == key) {
            // The first byte of the value is its type, and 5 stands for Java's `long`.
            let bytes = value.strip_prefix(&[5]);
            *field = bytes
                .and_then(|bytes| bytes.try_into().ok())
                .map(u64::from_le_bytes)
                .filter(|number| range.contains(number))
                .map(Duration::from_millis);
            field.ok_or_else(|| format!("{name} is skipped: it is no number in {range:?}"))?;
        }
        Ok(())
    }

    /// Converts the settings to leasehold's timings, with defaults for unknown ones. If the lease
    /// interval is unknown, `estimate` is used first, which the caller derives from the renewals in
    /// a dump.
    pub(crate) fn timings(&self, estimate: Option<Duration>) -> Timings {
        let default = Timings::default();
        let lease_interval = self.lease_interval.or(estimate);
        Timings {
            lease_interval: lease_interval.unwrap_or(default.lease_interval),
            max_skew: self.max_skew.unwrap_or(default.max_skew),
            acceptance_limit: self.acceptance_limit.unwrap_or(default.acceptance_limit),
            ..default
        }
    }
}
