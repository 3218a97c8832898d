//! [`Tls`]: the certificates of a process, for its server and its clients. Needs the Cargo feature
//! `tls`.

#[cfg_attr(not(feature = "tls"), path = "unsupported.rs")]
mod backend;
mod types;

pub use crate::tls::backend::{Connector, Tls};
pub use crate::tls::types::{ClientCertificate, TlsError, TlsFiles};
