//! Sorts the errors of etcd and gRPC into [`RequestError`]s. What matters most is whether a failed
//! request may have changed something, because `members.rs` sends a write again only if it has not.
//! etcd has few status codes, and has changed some of them between releases, so many cases are
//! recognised by their message. The test `each_error_of_etcd_is_classified` lists them all.

use std::error::Error as _;
use std::io;

use etcd_client::Error;
use leasehold_metastorage::store::{Reason, ReasonKind, StoreError};
use tonic::{Code, ConnectError, Status};

/// Parts of the messages with which a member refuses a request that it or another member can
/// process later. The last two mean that a user or a role has changed since the login.
const NOT_READY: [&str; 7] = [
    "etcdserver: no leader",
    "etcdserver: not leader",
    "etcdserver: not capable",
    "etcdserver: too many requests",
    "not supported for learner",
    "revision of auth store is old",
    "revision in header is old",
];

/// The error of a write that is probably lost, because etcd has answered a later write first.
/// Requests must fail with the error type of `etcd_client`, so this error travels inside an
/// [`Error::IoError`], until it is converted to [`RequestError::LostWrite`].
#[derive(Debug, thiserror::Error)]
#[error("internal error: a write got no reply, but a later one did")]
pub(crate) struct LostWrite;

impl From<LostWrite> for Error {
    fn from(lost: LostWrite) -> Self {
        Self::IoError(io::Error::other(lost))
    }
}

/// Why a request to etcd failed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RequestError {
    /// The member was not reached. Nothing was changed, and another member may reply.
    Unreachable(Reason),
    /// The member can't process requests now, for example because there is no leader or because
    /// it is a learner. Nothing was changed, and another member may reply.
    NotReady(Reason),
    /// The request was sent, but its outcome is unknown.
    UnknownOutcome(Reason),
    /// A write got no reply, but a later one did. Its outcome is unknown, and the member is not at
    /// fault.
    LostWrite(Reason),
    /// The requested revision has been compacted.
    Compacted,
    /// The requested revision does not exist yet.
    FutureRevision,
    /// The request exceeds etcd's limit, which the error may name in bytes. Nothing was changed.
    TooLarge(Option<u64>),
    /// The database has reached its quota. The write that reaches it gets this error although it is
    /// applied.
    NoSpace,
    /// etcd rejected the request for another reason. Nothing was changed.
    Rejected(StoreError),
}

impl From<Error> for RequestError {
    fn from(error: Error) -> Self {
        let reason = |kind, error: Error| Reason::new(kind, error.to_string()).with_source(error);
        match error {
            Error::GRpcStatus(status) => Self::from_status(&status),
            Error::IoError(error)
                if error.get_ref().is_some_and(|inner| inner.is::<LostWrite>()) =>
            {
                Self::LostWrite(Reason::new(ReasonKind::NoReply, error.to_string()))
            }
            Error::TransportError(_) | Error::EndpointError(_) => {
                Self::Unreachable(reason(ReasonKind::NoReply, error))
            }
            Error::WatchError(_) | Error::IoError(_) | Error::Internal(_) => {
                Self::UnknownOutcome(reason(ReasonKind::NoReply, error))
            }
            _ => Self::Rejected(StoreError::Unavailable(reason(ReasonKind::Backend, error))),
        }
    }
}

impl RequestError {
    fn from_status(status: &Status) -> Self {
        let text = status.message();
        let has = |part: &str| text.contains(part);
        let reason = |kind, message: &str| Reason::new(kind, message).with_source(status.clone());
        if let Some(message) = connection_error(status) {
            return Self::Unreachable(reason(ReasonKind::NoReply, &message));
        }
        let rejected =
            |kind, message: &str| Self::Rejected(StoreError::Unavailable(reason(kind, message)));
        match status.code() {
            Code::OutOfRange if has("has been compacted") => Self::Compacted,
            Code::OutOfRange if has("future revision") => Self::FutureRevision,
            Code::InvalidArgument if has("request is too large") => Self::TooLarge(None),
            Code::ResourceExhausted if has("larger than max") => {
                Self::TooLarge(parse_request_limit(text))
            }
            Code::ResourceExhausted if has("database space exceeded") => Self::NoSpace,
            _ if NOT_READY.into_iter().any(has) => {
                Self::NotReady(reason(ReasonKind::NoReply, text))
            }
            // Another server than etcd has this address.
            Code::Unimplemented => Self::Unreachable(reason(ReasonKind::NoReply, text)),
            Code::PermissionDenied => rejected(
                ReasonKind::PermissionDenied,
                &format!(
                    "{text}: the user needs the permission readwrite for the prefix (`etcdctl role \
                     grant-permission ROLE --prefix=true readwrite PREFIX/`)"
                ),
            ),
            _ if has("authentication failed") => rejected(ReasonKind::BadOptions, text),
            Code::InvalidArgument if has("user name is empty") => rejected(
                ReasonKind::BadOptions,
                "etcd requires a user: set one with --user",
            ),
            Code::InvalidArgument if has("too many operations") => rejected(
                ReasonKind::Backend,
                &format!("{text}: raise etcd's --max-txn-ops to at least 128"),
            ),
            // One member differs from the others, and all refuse writes until the alarm is cleared.
            // `StoreError::Damaged` would halt the driver for good.
            Code::DataLoss => rejected(
                ReasonKind::Backend,
                &format!(
                    "{text}: replace the member that `etcdctl alarm list` names, and then run \
                     `etcdctl alarm disarm`"
                ),
            ),
            Code::InvalidArgument => {
                Self::Rejected(StoreError::Invalid(reason(ReasonKind::BadRequest, text)))
            }
            Code::Unauthenticated
            | Code::FailedPrecondition
            | Code::NotFound
            | Code::OutOfRange => rejected(ReasonKind::Backend, text),
            _ => Self::UnknownOutcome(reason(ReasonKind::NoReply, &with_root_cause(text, status))),
        }
    }

    /// Whether etcd has refused the request because the user lacks a permission.
    pub(crate) fn is_permission_denied(&self) -> bool {
        matches!(self, Self::Rejected(error) if error.is_permission_denied())
    }
}

/// Whether etcd has refused a request because its token is missing or outdated. It has then changed
/// nothing.
pub(crate) fn needs_login(error: &Error) -> bool {
    let reasons = [
        "invalid auth token",
        "user name is empty",
        "revision of auth store is old",
        "revision in header is old",
    ];
    matches!(error, Error::GRpcStatus(status) if reasons.iter().any(|reason| status.message().contains(reason)))
}

/// The reason, if the request failed before there was a connection.
fn connection_error(status: &Status) -> Option<String> {
    if status.message().contains("Service was not ready") {
        return Some(status.message().to_owned());
    }
    let mut cause = status.source();
    while let Some(error) = cause {
        if error.is::<ConnectError>() {
            return Some(root_cause(error).to_string());
        }
        cause = error.source();
    }
    None
}

/// Appends the root cause of an error to its message, because the messages of tonic are very
/// general.
pub(crate) fn with_root_cause(message: &str, error: &(dyn std::error::Error + 'static)) -> String {
    match error.source() {
        Some(cause) => format!("{message}: {}", root_cause(cause)),
        None => message.to_owned(),
    }
}

fn root_cause<'a>(mut error: &'a (dyn std::error::Error + 'static)) -> &'a dyn std::error::Error {
    while let Some(cause) = error.source() {
        error = cause;
    }
    error
}

/// Extracts etcd's `--max-request-bytes` from the error of gRPC, for example `received message
/// larger than max (4712658 vs. 2097152)`.
pub(crate) fn parse_request_limit(text: &str) -> Option<u64> {
    /// gRPC's limit is larger than etcd's by this number of bytes.
    const GRPC_OVERHEAD: u64 = 512 << 10;

    let (_, limit) = text.split_once(" vs. ")?;
    let limit: u64 = limit.trim_end_matches(')').parse().ok()?;
    limit.checked_sub(GRPC_OVERHEAD)
}
