//! Types that builds with and without TLS share.

use std::path::PathBuf;
use std::sync::Arc;

use leasehold_format::model::time::WallTime;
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
    #[error("this build of leasehold has no TLS support: enable its Cargo feature `tls`")]
    Unsupported,
    /// A file is missing or invalid, for this reason.
    #[error("can't use {} for TLS: {}", .0.display(), .1)]
    File(PathBuf, String),
}

/// A client's verified certificate. With client authentication each request carries it as an
/// extension.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ClientCertificate {
    /// The DNS names and the common name. The list may be empty.
    pub names: Vec<String>,
    /// The organizations (`O`) of its subject.
    pub organizations: Vec<String>,
    /// When the first certificate of the client's chain expires.
    pub expires_at: Option<WallTime>,
    /// The certificates that the client has sent, in DER, beginning with its own.
    pub chain: Arc<[Vec<u8>]>,
    /// How often the server's TLS files had changed when the handshake began.
    pub reloads: u64,
}

/// When the certificates of a file are valid.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CertificateValidity {
    /// The PEM file that has the certificates.
    pub file: PathBuf,
    /// The time from which the certificates are valid.
    pub from: WallTime,
    /// The time at which the certificates expire.
    pub until: WallTime,
}

/// A connection, with or without TLS. With TLS, written bytes may stay in a buffer until it is
/// flushed.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Stream for T {}
