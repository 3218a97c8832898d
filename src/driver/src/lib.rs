//! **This crate is internal.** Its API can change in any release, so use the package `leasehold`
//! instead.
//!
//! The placement driver, as a state machine without I/O: it grants, renews and moves leases, and
//! describes each write to the metastorage as a request. `leasehold-daemon` runs it on sockets and
//! a real store, and `leasehold-sim` in a simulated cluster.
//!
//! The driver calls no store. The crate `leasehold-metadata` defines what is stored, and executes
//! the driver's requests for the code that runs it.
//!
//! # A tour
//!
//! There are two layers. [`Driver`] in `driver/` is the whole process. It handles the messages of
//! nodes (`driver/nodes.rs`) and the commands of operators (`driver/commands.rs`), follows the
//! cluster record (`driver/record.rs`), and checks its own clock (`driver/clock_checks.rs`). It
//! contains the [`PlacementDriver`](placement::PlacementDriver) of `placement.rs`, which decides
//! about the leases, and whose inputs and outputs are in `messages.rs`. The code says *group* for a
//! partition, and *prolong* for renewing a lease.
//!
//! Only one driver is active. `election.rs` changes the role of a driver, and `takeover.rs` decides
//! when a standby replaces the active one. The active driver's work is in `leadership.rs`, which is
//! a good file to read first. At each tick, it takes the leases through their life:
//!
//! 1. **Grant.** `leases.rs` lists the groups that need a decision, and `renewal.rs` plans the next
//!    batch. For a group without a lease, `offers/negotiation.rs` chooses a holder among the nodes
//!    that `roster/` considers healthy.
//! 2. **Store.** `ledger/` has the safety rules, and refuses each change that would break one.
//!    `writer.rs` chooses between a snapshot and a delta, and `store_link.rs` repeats the write
//!    until the store has replied.
//! 3. **Offer and accept.** When the batch is stored, `offers/mod.rs` offers each new lease to its
//!    node, and collects the answers.
//! 4. **Publish.** The next batch stores the lease as accepted. `driver/mod.rs` sends each stored
//!    batch to the nodes, and only now may the holder serve.
//! 5. **Renew.** `renewal.rs` prolongs all leases together when half of the lease interval is left.
//! 6. **Hand over.** For a drain or for balance, `moves/` chooses a successor and prepares it. The
//!    driver then *denies* the lease, which means that it stops renewing it, and the successor gets
//!    the next one.
//!
//! The other files support that work. `record_sync.rs` reads and changes the cluster record, which
//! has the tables, members and settings. `member_changes.rs` adds and replaces nodes in that
//! record, and `replica_scan.rs` computes the replicas that follow from it. `clock.rs` judges the
//! driver's own clock, and `recorder.rs` writes the outage log.
//!
//! # From the crash of a node to the next lease
//!
//! 1. The node's heartbeats stop. After the detection time, `membership.rs` marks the node as down,
//!    and `driver/nodes.rs` passes the new list of nodes to `roster/`.
//! 2. `leases.rs` finds the leases of that node, and `renewal.rs` leaves them out of all further
//!    renewals.
//! 3. The driver can't tell a crashed node from one that is cut off and still serves. So
//!    `ledger/succession.rs` allows no new lease until the old one has expired and the maximum skew
//!    has passed. This wait is usually the longest part of the outage.
//! 4. During that wait, `moves/handover.rs` prepares a successor among the other replicas. If the
//!    successor is ready when the wait ends, it gets an accepted lease in one write. Otherwise a
//!    new lease is granted, stored, offered and published as described above.
//!
//! The top of `renewal.rs` names the functions on this path.
//!
//! # Clocks
//!
//! | name | type | clock | purpose |
//! |---|---|---|---|
//! | `now` | `LocalTime` | the monotonic clock | time-outs and pauses of this process |
//! | `wall_clock` | `WallTime` | a reading of the machine's clock, advanced with the monotonic clock since then. It can be wrong | the source of `physical`. Only [`Driver`] reads it |
//! | `physical` | `ClusterTime` | the driver's reading of cluster time: the wall clock with a [correction](clock). It can step back | moves the hybrid clock forward, and shows which nodes have a wrong clock |
//! | `time` | `HybridTimestamp`, or its `ClusterTime` | the hybrid logical clock, whose timestamps only grow | all that is stored or sent: starts and expirations of leases, heartbeats, outages |
//!
//! **Cluster time** is the clock on which leases start and expire. The readings of two correct
//! processes differ by at most the maximum skew. [`leasehold_format::model::time`] describes the
//! types.
//!
//! Timestamps and settings have whole milliseconds, so [`Driver`] rounds `now` and `physical` down
//! to a millisecond for the placement driver. Connections and the detection of failed nodes use the
//! exact times.

#![forbid(unsafe_code)]
#![deny(clippy::disallowed_types)]
#![warn(unreachable_pub)]

pub mod clock;
mod driver;
pub mod election;
mod end_reasons;
mod injected;
mod leadership;
mod leases;
mod ledger;
mod member_changes;
pub mod membership;
pub mod messages;
mod moves;
pub mod offers;
pub mod placement;
mod record_sync;
mod recorder;
mod renewal;
mod replica_scan;
mod roster;
mod step;
pub mod store_call;
mod store_link;
mod takeover;
mod wait_monitor;
mod writer;

pub use crate::driver::{Driver, DriverClocks, DriverConfig, DriverInput, DriverOutput};
