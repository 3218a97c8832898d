//! [`ImportedListings`]: the part of a cluster's history that was made from listings of another
//! system.

use std::fmt;
use std::time::Duration;

use leasehold_format::model::time::as_millis;
use leasehold_metastorage::store::Revision;
use leasehold_text::duration::duration_text;
use leasehold_text::numbers::counted;
use serde::{Deserialize, Serialize};

/// Says that the first batches of a cluster were made from successive listings. It is displayed as
/// a note on what that assumes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct ImportedListings {
    /// The number of listings.
    pub count: u64,
    /// The time from one listing to the next, milliseconds.
    #[serde(rename = "every_ms", with = "as_millis")]
    #[cfg_attr(feature = "schemars", schemars(with = "u64"))]
    pub every: Duration,
    /// The revision of the last imported batch.
    pub last_revision: Revision,
}

impl fmt::Display for ImportedListings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "The import has added renewals to {}, taken {} apart. It assumes that no lease has \
             moved unseen between two of them.",
            counted(self.count, "listing"),
            duration_text(self.every)
        )
    }
}
