//! The errors of all stores. The variant of a [`StoreError`] tells the caller what has become of
//! its request, above all whether a write may have been applied. The [`Reason`] inside it describes
//! the cause.

use std::error::Error;
use std::fmt;
use std::sync::Arc;

use crate::store::revision::Revision;

/// Why a request to a store failed.
///
/// The variant says what has become of the request, and its [`Reason`] says why. The message
/// already includes the message of the [`source`](Error::source), so don't print the chain of
/// sources after it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum StoreError {
    /// The revision has been compacted.
    Compacted {
        /// The requested revision.
        wanted: Revision,
        /// The highest compacted revision.
        compacted: Revision,
    },
    /// The revision does not exist yet.
    FutureRevision {
        /// The requested revision.
        wanted: Revision,
        /// The latest revision.
        revision: Revision,
    },
    /// A key, value or transaction exceeds a limit of the store. Nothing was changed.
    TooLarge {
        /// What is too large, in the words of the message: "a key", "a value" or "a transaction".
        what: &'static str,
        /// The size of the key, value or transaction, in bytes.
        size: u64,
        /// The limit in bytes.
        limit: u64,
        /// Text that is appended to the message and says how to raise the limit. Empty if the
        /// limit is fixed.
        hint: &'static str,
    },
    /// An invalid transaction, for example one that writes a key twice. Nothing was changed.
    Invalid(Reason),
    /// Another process uses the directory.
    Locked(Reason),
    /// Stored data is damaged.
    Damaged(Reason),
    /// The disk or the database is full, or has less free space than the store keeps in reserve.
    /// Nothing was changed.
    Full(Reason),
    /// The store can't be reached or read. Nothing was changed.
    Unavailable(Reason),
    /// The write may or may not have been applied: read the keys again.
    UnknownOutcome(Reason),
}

impl StoreError {
    /// The reason, unless the error is about a revision or a size.
    pub const fn reason(&self) -> Option<&Reason> {
        match self {
            Self::Compacted { .. } | Self::FutureRevision { .. } | Self::TooLarge { .. } => None,
            Self::Invalid(reason)
            | Self::Locked(reason)
            | Self::Damaged(reason)
            | Self::Full(reason)
            | Self::Unavailable(reason)
            | Self::UnknownOutcome(reason) => Some(reason),
        }
    }

    /// Whether the store has refused the request because the user lacks a permission.
    pub fn is_permission_denied(&self) -> bool {
        self.reason()
            .is_some_and(|reason| reason.kind == ReasonKind::PermissionDenied)
    }
}

/// The error for a request that breaks a rule of the store.
pub fn bad_request(message: impl Into<String>) -> StoreError {
    StoreError::Invalid(Reason::new(ReasonKind::BadRequest, message))
}

impl fmt::Display for StoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Compacted { wanted, compacted } => write!(
                f,
                "revision {wanted} is not available: history compaction has deleted the history up to revision {compacted}"
            ),
            Self::FutureRevision { wanted, revision } => write!(
                f,
                "revision {wanted} does not exist yet: the store is at revision {revision}"
            ),
            Self::TooLarge {
                what,
                size,
                limit,
                hint,
            } => write!(
                f,
                "{what} of {size} bytes exceeds this store's limit of {limit} bytes{hint}"
            ),
            Self::Invalid(reason) => write!(f, "invalid transaction: {reason}"),
            Self::Locked(reason) => write!(f, "{reason}"),
            Self::Damaged(reason) => write!(f, "the store is damaged: {reason}"),
            Self::Full(reason) => write!(f, "no space: {reason}"),
            Self::Unavailable(reason) => write!(f, "store unavailable: {reason}"),
            Self::UnknownOutcome(reason) => {
                write!(f, "the outcome of the write is unknown: {reason}")
            }
        }
    }
}

impl Error for StoreError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        let source = self.reason()?.source.as_deref()?;
        Some(source)
    }
}

/// The kind of a [`Reason`]. Code that handles an error should match on this, because the text of a
/// message may change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ReasonKind {
    /// The request breaks a rule of the store.
    BadRequest,
    /// The options for opening the store are invalid, or etcd refuses their user and password.
    BadOptions,
    /// The directory contains no store, or files of another program.
    NoStore,
    /// The store was written in a format that this build does not read.
    OtherFormat,
    /// Another process has the store open.
    InUse,
    /// A file of the store, or a key-value pair in sled, is missing or fails its checks.
    InvalidData,
    /// Revisions are missing that the store had acknowledged.
    LostRevisions,
    /// The disk or the quota has too little space.
    Space,
    /// A call of the operating system has failed.
    Io,
    /// sled or etcd has reported an error.
    Backend,
    /// etcd was not reached, can't process requests now, or has not replied.
    NoReply,
    /// sled or the store has panicked.
    Panic,
    /// A write has failed while data was being copied into a store, so that store has only a part
    /// of the data.
    IncompleteCopy,
    /// A test or a simulation has injected the fault.
    Injected,
    /// The etcd user lacks a permission.
    PermissionDenied,
}

/// What has caused a [`StoreError`]: a kind, a message for people, and the underlying error if
/// there is one. It can also have advice, which is displayed in the lines after the message.
///
/// Two reasons are equal if their kinds and messages are.
#[derive(Debug, Clone)]
pub struct Reason {
    kind: ReasonKind,
    message: String,
    advice: Option<&'static str>,
    source: Option<Arc<dyn Error + Send + Sync>>,
}

impl Reason {
    /// A reason without an underlying error.
    pub fn new(kind: ReasonKind, message: impl Into<String>) -> Self {
        Self {
            kind,
            message: message.into(),
            advice: None,
            source: None,
        }
    }

    /// Adds the underlying error. The message does not change, so it must describe that error
    /// already.
    #[must_use]
    pub fn with_source(mut self, source: impl Error + Send + Sync + 'static) -> Self {
        self.source = Some(Arc::new(source));
        self
    }

    /// Adds what the user can do about the error, in whole sentences.
    #[must_use]
    pub const fn with_advice(mut self, advice: &'static str) -> Self {
        self.advice = Some(advice);
        self
    }

    /// Replaces the message, and keeps the kind, the advice and the underlying error.
    #[must_use]
    pub fn with_message(mut self, message: String) -> Self {
        self.message = message;
        self
    }

    /// The category of the cause, for code that handles the error.
    pub const fn kind(&self) -> ReasonKind {
        self.kind
    }

    /// What the user can do about the error. `None` if there is no advice, or if it is part of the
    /// message.
    pub const fn advice(&self) -> Option<&'static str> {
        self.advice
    }

    /// The message, without the advice. Its words may change with any release.
    pub fn message(&self) -> &str {
        &self.message
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.advice {
            Some(advice) => write!(f, "{}.\n{advice}", self.message),
            None => f.write_str(&self.message),
        }
    }
}

impl PartialEq for Reason {
    fn eq(&self, other: &Self) -> bool {
        self.kind == other.kind && self.message == other.message
    }
}

impl Eq for Reason {}
