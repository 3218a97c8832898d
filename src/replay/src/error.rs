//! The errors that end `leasehold replay` early, and the [`Warning`]s after which it continues. A
//! *row* here is one client request: a line of the input, and later a row of a chunk.

use std::error::Error;
use std::io;

use leasehold_embed::http_client::HttpError;
use leasehold_exchange::packet::IncompatibleVersions;
use leasehold_format::model::ids::NodeName;
use thiserror::Error;
use tokio::task::JoinError;

/// Why a transfer has not read its input to the end.
#[derive(Debug, Error)]
pub enum ReplayError {
    /// The input has failed, or is invalid.
    #[error(transparent)]
    Input(#[from] InputError),
    /// A node has refused a chunk, and would refuse the next ones too.
    #[error("{0}: {1}")]
    Refused(NodeName, #[source] HttpError),
    /// A connected node has no version of the exchange in common with the transfer.
    #[error("{0}: {1}")]
    Incompatible(NodeName, #[source] IncompatibleVersions),
    /// The task that sends a chunk has panicked.
    #[error("can't send a chunk: {0}")]
    SendTask(#[source] JoinError),
    /// The task that fetches the routes has panicked.
    #[error("can't fetch the leaseholders: {0}")]
    FetchTask(#[source] JoinError),
    /// The caller has stopped the transfer.
    #[error("the replay was stopped")]
    Stopped,
}

/// Why the input has no next row.
#[derive(Debug, Error)]
pub enum InputError {
    /// The input can't be read.
    #[error(transparent)]
    Read(#[from] io::Error),
    /// A row is not `table,key,cost`, or the cluster can't take it.
    #[error("line {line}: {reason}")]
    InvalidRow {
        /// The line on which the row begins, from 1.
        line: u64,
        /// What is wrong with the row.
        reason: String,
    },
}

/// A failure after which a transfer continues.
#[derive(Debug, Error)]
pub enum Warning {
    /// A node has got none of the rows of a chunk, so they are sent again. Only the first failure
    /// of a series is reported.
    #[error("can't send rows to {0}: {1}")]
    NotSent(NodeName, #[source] HttpError),
    /// A node may have counted the rows of a chunk, so they are not sent again.
    #[error("the rows of a chunk to {0} are unknown: {1}")]
    NoReply(NodeName, #[source] HttpError),
    /// The routes can't be fetched. Only the first failure of a series is reported.
    #[error("using the last known leaseholders: {0}")]
    OldRoutes(#[source] Box<dyn Error + Send + Sync>),
}
