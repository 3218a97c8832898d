//! [`AssumedAges`]: the ages that leases get if their source does not say when they started.

use std::fmt;
use std::time::Duration;

use leasehold_format::model::time::as_millis;
use leasehold_text::duration::duration_text;
use leasehold_text::numbers::counted;
use serde::{Deserialize, Serialize};

/// The age of the oldest leases without a start, unless the user chooses one. A running cluster is
/// rarely younger, and younger leases would take fewer bytes.
pub const DEFAULT_AGE: Duration = Duration::from_secs(30 * 86_400);

/// Says that some imported leases had no start, and have got random ages. It is displayed as a
/// sentence for the reports whose sizes depend on these ages.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct AssumedAges {
    /// The number of leases without a start.
    pub leases: u64,
    /// The highest age that these leases have got, milliseconds.
    #[serde(rename = "max_age_ms", with = "as_millis")]
    #[cfg_attr(feature = "schemars", schemars(with = "u64"))]
    pub max_age: Duration,
}

impl fmt::Display for AssumedAges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "The import has assumed random ages of up to {} for {} (--age).",
            duration_text(self.max_age),
            counted(self.leases, "lease")
        )
    }
}
