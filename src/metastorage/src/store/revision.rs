//! The type of revisions, which both the interface of a store and its errors need.

/// Number of a change of the store. Revision 0 is the empty store.
pub type Revision = u64;
