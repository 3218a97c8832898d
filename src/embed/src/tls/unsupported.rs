//! [`Tls`] in a build without the Cargo feature `tls`: always plain text.

use std::io;

use hyper_util::client::legacy::connect::HttpConnector;

use crate::tls::types::{CertificateValidity, ClientCertificate, Stream, TlsError, TlsFiles};

/// Opens the connections of an HTTP client.
pub type Connector = HttpConnector;

/// Plain text: this build has no TLS.
#[derive(Clone, Debug, Default)]
pub struct Tls {
    allows_insecure_transport: bool,
}

impl Tls {
    /// Fails without reading the files.
    ///
    /// # Errors
    /// Always, because this build does not have the feature `tls`.
    pub const fn load(_: &TlsFiles, _client_cert_auth: bool) -> Result<Self, TlsError> {
        Err(TlsError::Unsupported)
    }

    /// Allows tokens and passwords to go to other machines without TLS, as `--insecure-transport`
    /// does. Anything on the network path can then read them.
    #[must_use]
    pub const fn with_insecure_transport(mut self) -> Self {
        self.allows_insecure_transport = true;
        self
    }

    /// Whether tokens and passwords may go to other machines without TLS.
    pub const fn allows_insecure_transport(&self) -> bool {
        self.allows_insecure_transport
    }

    /// Changes nothing.
    pub const fn for_own_server(self) -> Self {
        self
    }

    /// Always false.
    pub const fn is_enabled(&self) -> bool {
        false
    }

    /// Always false.
    pub const fn verifies_clients(&self) -> bool {
        false
    }

    /// Always false.
    pub const fn still_trusts(&self, _: &ClientCertificate) -> bool {
        false
    }

    pub(crate) const fn reloads(&self) -> u64 {
        0
    }

    #[doc(hidden)]
    pub const fn validities(&self) -> Vec<CertificateValidity> {
        Vec::new()
    }

    /// Returns `tcp`.
    pub const fn connector(&self, tcp: HttpConnector) -> Connector {
        tcp
    }

    /// Returns `stream`.
    ///
    /// # Errors
    /// None.
    pub async fn accept(
        &self,
        stream: impl Stream,
    ) -> io::Result<(Box<dyn Stream>, Option<ClientCertificate>)> {
        Ok((Box::new(stream), None))
    }
}
