//! Forecasts for `leasehold plan`: will a cluster with these settings renew its leases in time, how
//! long are its outages after a failure, and how much does it store?
//!
//! Most figures come from short simulations of the real driver and nodes. They all start from a
//! [`Trial`](trial::Trial), a cluster in which every partition already has a lease, so begin
//! reading there.
//!
//! | module | answers |
//! |---|---|
//! | [`trial`] | what happens in one simulated run of the cluster? |
//! | [`margin`] | are leases renewed in time, and how much later could a renewal be stored? |
//! | [`tolerances`] | at which latency, pause, skew or loss does the first lease lapse? |
//! | [`experiment`] | how long is the outage after one fault, at its best and at its worst moment? |
//! | [`failures`] | for how long are partitions not served after a crash, a pause or a stop? |
//! | `writes` | how often does the cluster write to its store? |
//! | [`batch_sizes`] | how large is a batch when its leases are older, or with more tables? |
//! | [`volume`] | how many bytes are written between two times? |
//! | [`storage`] | what does each format store, and when is a limit exceeded? |
//! | [`problem`] | what is wrong with one combination of settings? |
//! | [`sweep`] | how do these figures change with one or two settings? |
//!
//! A lease **lapses** if its holder is up but stops serving, because no renewal has arrived in
//! time.

pub mod batch_sizes;
pub mod experiment;
pub mod failures;
pub mod margin;
pub mod problem;
#[doc(hidden)]
pub mod rules;
pub mod storage;
pub mod sweep;
pub mod tolerances;
pub mod trial;
pub mod volume;
mod writes;
