//! **This crate is internal.** Its API can change in any release, so use the package `leasehold`
//! instead.
//!
//! The daemon: runs a driver in real time on a real store, and serves its HTTP API, its metrics and
//! its dashboard. It runs any [`StateMachine`](state_machine::StateMachine) in this way, so
//! `leasehold run` can give it a simulated cluster. This crate does not depend on the simulator.
//!
//! Begin at [`event_loop`], then read [`driver`], the state machine of `leasehold driver`.
//!
//! * [`recovery`] opens the store, and [`launch`] starts a real driver on it;
//! * [`store_client`] executes the store calls of the event loop, and [`event`] lists what a state
//!   machine reports;
//! * `view_updater`, `event_log.rs` and `outage_reporter.rs` write these reports into the [`view`],
//!   the `metrics` and the log;
//! * the view holds the [`status`], the `timeline`, the [`node_loads`] and the [`history_pins`],
//!   and sends each [`live_event`] to its subscribers;
//! * [`warnings`] derives from the status what the terminal and the dashboard warn of;
//! * [`server`] reads the view, and changes the cluster through [`commands`];
//! * [`format_sampler`] measures the present leases in three formats;
//! * [`node_client`] calls the HTTP API of nodes, and [`api_client`] that of a driver, with the
//!   [`owner_token`] that the driver has created for its user.
//!
//! [`restore`] has the steps of `leasehold restore`. Like an import, it builds its store in a new
//! [`data_directory`], and lists that among the [`temporaries`] that a signal removes.
//! [`store_bench`] measures what renewals cost in a store, for `leasehold store-bench`.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

pub mod api_client;
pub mod clock;
pub mod commands;
mod commit_times;
mod compaction_monitor;
pub mod data_directory;
pub mod driver;
pub mod environment;
mod error;
pub mod event;
mod event_log;
pub mod event_loop;
pub mod format_sampler;
pub mod history_pins;
pub mod launch;
pub mod live_event;
mod metrics;
mod missing_nodes;
pub mod node_client;
pub mod node_loads;
mod outage_reporter;
pub mod owner_token;
mod recent_peak;
pub mod recovery;
pub mod restore;
mod sample_recorder;
pub mod server;
pub mod settings;
pub mod state_machine;
pub mod status;
pub mod store_bench;
pub mod store_client;
pub mod temporaries;
mod timeline;
pub mod view;
mod view_updater;
pub mod warnings;

pub use crate::error::DaemonError;
