//! The placement driver, which grants and renews leases, and the nodes' side of the protocol.
//!
//! Driver and nodes are state machines, `step(clocks, input, &mut outputs)`, and do no I/O.
//!
//! # Where to look
//!
//! | question | place |
//! |---|---|
//! | Which line decides to renew a lease? | `renewal.rs`, `RenewalPlanner::is_renewal_due` |
//! | What happens if the store's acknowledgement is lost? | `driver.rs`, `PlacementDriver::on_write_reply` |
//! | Which node gets a new lease? | `negotiation.rs`, `choose_holder` |
//! | How does a lease move in milliseconds? | `handover.rs` |
//! | Which leases move because of even shares or a drain? | `shares.rs` |
//! | When may a node serve a group? | `replica.rs`, `Replica::serves` |
//! | When does a standby driver take over? | `leadership.rs`, `Leadership::takeover_due` |
//! | What if the store has lost leases? | `lost_leases.rs` |
//! | When does a node that is up lose its leases? | `health.rs` |
//! | When is an outage recorded, and with which cause? | `outages/detector.rs`; `Evidence::diagnose` in `outages/evidence.rs` |
//! | How does Ignite's driver differ? | `rules.rs` |
//! | What is stored, and under which conditions? | `record/mod.rs` |
//!
//! # One renewal
//!
//! ```text
//! Input::Tick ─► PlacementDriver::renew ─► RenewalPlanner::plan    decides about each lease
//!                 └► Output::Store ─► record::execute_request      writes the batch, if no other did
//! Input::Reply ─► PlacementDriver::on_write_reply
//!                 └► Output::Offers ─► Replica                     accepts a new lease
//! store's watch ─► WatchDecoder ─► Replica                         applies the stored leases
//! ```
//!
//! # Clocks
//!
//! | name | clock | purpose |
//! |---|---|---|
//! | `time` | hybrid logical clock, a [`HybridTimestamp`](crate::model::hlc::HybridTimestamp) | all that is stored or sent: starts and expirations of leases, heartbeats |
//! | `now` | monotonic clock, milliseconds | time-outs and pauses of this process |
//! | `physical` | the machine's clock, milliseconds since the Unix epoch. It can be wrong and step back | moves the hybrid clock forward, and shows which nodes have a wrong clock |
//!
//! **Cluster time** is what correct clocks show. The `time` of a correct process differs from it by at
//! most the maximum skew.
//!
//! # Life of a lease
//!
//! ```text
//! none ─grant─► granted ──accepted──► published ──prolong──► published (same start, later expiration)
//!               │ exp = start + 120 s   │ exp = time + 5 s       │
//!               │                       │                        ├─ stop prolongation ─► denied (keeps its expiration)
//!               └─ declined/cancelled ──┴────────── expired ◄────┘
//!                         └► a new lease, new start, maybe another holder
//! ```

pub mod balance;
pub mod driver;
mod grants;
mod handover;
mod health;
pub mod leadership;
mod leases;
pub mod load_meter;
pub mod lost_leases;
pub mod messages;
pub mod negotiation;
pub mod outages;
pub mod record;
mod renewal;
pub mod replica;
mod requests;
pub mod rules;
mod shares;
pub mod storage_policy;
pub mod tracker;
mod writer;
