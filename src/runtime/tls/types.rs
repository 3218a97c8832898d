//! Types that builds with and without TLS share.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncWrite};

/// The PEM files of a process.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TlsFiles {
    /// Certificates of the authorities that sign those of servers and clients.
    pub trusted_ca: PathBuf,
    /// The certificate chain of this process, and its private key. A server needs them.
    pub identity: Option<(PathBuf, PathBuf)>,
}

/// Why TLS can't be used.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum TlsError {
    /// This build has no support for TLS.
    #[error(
        "this build of leasehold has no TLS support: build it with `cargo build --release --features tls`"
    )]
    Unsupported,
    /// A file is missing or invalid, for this reason.
    #[error("can't use {} for TLS: {}", .0.display(), .1)]
    File(PathBuf, String),
}

/// The DNS names and the common name in a client's verified certificate. With client authentication each request
/// carries them as an extension. The list may be empty.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClientNames(pub Vec<String>);

/// A connection, with or without TLS. With TLS, written bytes may stay in a buffer until it is flushed.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Stream for T {}
