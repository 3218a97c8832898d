//! The [`Cursor`] that leads from one page of a listing to the next.
//!
//! The leases change while a client reads the pages. So the cursor names the revision and the time
//! of the first page, and all later pages show the leases of that moment.

use std::fmt::{self, Display};
use std::str::FromStr;

use leasehold_format::model::hlc::MAX_PHYSICAL;
use leasehold_format::model::time::ClusterTime;
use leasehold_metastorage::store::Revision;

/// The place after which a page begins, written as `table/7/3@1200@1774000000000`. A client can
/// also give only the id, to begin a new listing there.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Cursor<T> {
    /// The last partition or table before the page.
    pub id: T,
    /// The moment of the listing's first page.
    pub moment: Option<Moment>,
}

/// The moment that a listing shows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Moment {
    /// Revision of the batch, or 0 if none was stored yet.
    pub revision: Revision,
    /// The cluster time to which the states of the leases refer.
    pub time: ClusterTime,
}

impl<T: Display> Display for Cursor<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.moment {
            Some(Moment { revision, time }) => {
                write!(f, "{}@{revision}@{}", self.id, time.millis())
            }
            None => self.id.fmt(f),
        }
    }
}

impl<T: FromStr<Err: Display>> FromStr for Cursor<T> {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (id, moment) = match text.split_once('@') {
            Some((id, moment)) => {
                let invalid = "expected the value of `next` from the previous page";
                (id, Some(parse_moment(moment).ok_or(invalid)?))
            }
            None => (text, None),
        };
        let id = id.parse().map_err(|error: T::Err| error.to_string())?;
        Ok(Self { id, moment })
    }
}

fn parse_moment(text: &str) -> Option<Moment> {
    let (revision, millis) = text.split_once('@')?;
    let millis: u64 = millis.parse().ok()?;
    Some(Moment {
        revision: revision.parse().ok()?,
        time: ClusterTime::from_millis(millis.min(MAX_PHYSICAL)),
    })
}
