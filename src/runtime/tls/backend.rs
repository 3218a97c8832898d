//! [`Tls`] with rustls.

use std::fmt::Display;
use std::fs::File;
use std::io::{self, Read};
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

use hyper_rustls::{
    DefaultServerNameResolver, FixedServerNameResolver, HttpsConnector, ResolveServerName,
};
use hyper_util::client::legacy::connect::HttpConnector;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::client::WantsClientCert;
use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::pki_types::pem::{self, PemObject};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use tokio_rustls::rustls::{
    ClientConfig, ConfigBuilder, ConfigSide, Error, RootCertStore, ServerConfig, WantsVerifier,
    WantsVersions,
};
use x509_cert::Certificate;
use x509_cert::der::Decode;
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;

use crate::runtime::tls::types::{ClientNames, Stream, TlsError, TlsFiles};

/// Bytes that are read of a file. A system's list of all public authorities has about 200 kB.
const MAX_FILE_BYTES: u64 = 4 << 20;

/// Opens the connections of an HTTP client.
pub type Connector = HttpsConnector<HttpConnector>;

/// The TLS settings of a process. The default serves plain text and trusts no server.
#[derive(Clone, Debug, Default)]
pub struct Tls {
    client: Option<Arc<ClientConfig>>,
    server: Option<Arc<ServerConfig>>,
    /// A name in the certificate of this process.
    own_name: Option<ServerName<'static>>,
    /// The name that the certificates of servers must have, instead of the host in their URL.
    server_name: Option<ServerName<'static>>,
}

impl Tls {
    /// Reads the files. With `client_cert_auth` the server requires certificates of a trusted authority.
    ///
    /// # Errors
    /// If a file is missing or invalid, or the key is not that of the certificate.
    pub fn load(files: &TlsFiles, client_cert_auth: bool) -> Result<Self, TlsError> {
        let ca_file = &files.trusted_ca;
        let mut roots = RootCertStore::empty();
        for certificate in read_pem(ca_file, "certificate")? {
            roots
                .add(certificate)
                .map_err(|_| invalid_certificate(ca_file))?;
        }
        let roots = Arc::new(roots);
        let client = client_builder(Arc::clone(&roots));
        let Some((cert_file, key_file)) = &files.identity else {
            return Ok(Self {
                client: Some(Arc::new(client.with_no_client_auth())),
                ..Self::default()
            });
        };
        let chain: Vec<CertificateDer> = read_pem(cert_file, "certificate")?;
        ParsedCertificate::try_from(&chain[0]).map_err(|_| invalid_certificate(cert_file))?;
        let key: &PrivateKeyDer = &read_pem(key_file, "unencrypted private key")?[0];
        let key_error = |error| match error {
            Error::InconsistentKeys(_) => file_error(
                key_file,
                format!("it is not the key of {}", cert_file.display()),
            ),
            error => file_error(key_file, error),
        };
        let verifier = match client_cert_auth {
            true => WebPkiClientVerifier::builder_with_provider(roots, provider()).build(),
            false => Ok(WebPkiClientVerifier::no_client_auth()),
        };
        let verifier = verifier.map_err(|error| file_error(ca_file, error))?;
        let server = with_versions(ServerConfig::builder_with_provider(provider()));
        let server = server.with_client_cert_verifier(verifier);
        let server = server.with_single_cert(chain.clone(), key.clone_key());
        let own_name = server_name(&chain[0]);
        let client = client.with_client_auth_cert(chain, key.clone_key());
        Ok(Self {
            client: Some(Arc::new(client.map_err(key_error)?)),
            server: Some(Arc::new(server.map_err(key_error)?)),
            own_name,
            server_name: None,
        })
    }

    /// For a client of the server that has the same files. It works at any address, also at a loopback address
    /// that the certificate does not name.
    pub fn for_own_server(mut self) -> Self {
        self.server_name = self.own_name.clone();
        self
    }

    /// Whether files were loaded.
    pub const fn is_enabled(&self) -> bool {
        self.client.is_some()
    }

    /// Adds TLS to the connections of `tcp`. If files were loaded, it refuses `http://` URLs.
    pub fn connector(&self, mut tcp: HttpConnector) -> Connector {
        tcp.enforce_http(false);
        let config = self.client.clone().unwrap_or_else(|| {
            Arc::new(client_builder(Arc::new(RootCertStore::empty())).with_no_client_auth())
        });
        let names: Arc<dyn ResolveServerName + Send + Sync> = match self.server_name.clone() {
            Some(name) => Arc::new(FixedServerNameResolver::new(name)),
            None => Arc::new(DefaultServerNameResolver::default()),
        };
        HttpsConnector::new(tcp, config, self.is_enabled(), names)
    }

    /// Runs the server's side of the handshake, if this process has a certificate. The caller sets a time-out.
    ///
    /// # Errors
    /// If the handshake fails.
    pub async fn accept(
        &self,
        stream: impl Stream,
    ) -> io::Result<(Box<dyn Stream>, Option<ClientNames>)> {
        let Some(config) = self.server.clone() else {
            return Ok((Box::new(stream), None));
        };
        let stream = TlsAcceptor::from(config).accept(stream).await?;
        let chain = stream.get_ref().1.peer_certificates();
        let names = chain.and_then(<[_]>::first).map(client_names);
        Ok((Box::new(stream), names))
    }
}

#[allow(
    deprecated,
    reason = "ring has no post-quantum key exchange, but the client of etcd uses it too"
)]
fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

#[allow(clippy::expect_used, reason = "depends on no input")]
fn with_versions<S: ConfigSide>(
    builder: ConfigBuilder<S, WantsVersions>,
) -> ConfigBuilder<S, WantsVerifier> {
    let builder = builder.with_safe_default_protocol_versions();
    builder.expect("ring supports TLS 1.2 and 1.3")
}

fn client_builder(roots: Arc<RootCertStore>) -> ConfigBuilder<ClientConfig, WantsClientCert> {
    with_versions(ClientConfig::builder_with_provider(provider())).with_root_certificates(roots)
}

/// The sections of one kind in a PEM file. Never empty.
fn read_pem<T: PemObject>(path: &Path, kind: &str) -> Result<Vec<T>, TlsError> {
    let file = File::open(path).map_err(|error| file_error(path, error))?;
    let sections: Result<Vec<T>, _> = T::pem_reader_iter(file.take(MAX_FILE_BYTES)).collect();
    match sections {
        Ok(sections) if !sections.is_empty() => Ok(sections),
        Err(pem::Error::Io(error)) => Err(file_error(path, error)),
        _ => Err(file_error(path, format!("it has no {kind} in PEM format"))),
    }
}

fn file_error(path: &Path, reason: impl Display) -> TlsError {
    TlsError::File(path.to_owned(), reason.to_string())
}

fn invalid_certificate(path: &Path) -> TlsError {
    file_error(
        path,
        "it has a certificate that is not valid X.509 version 3",
    )
}

/// The common name and the subject alternative names. `None` if the certificate can't be parsed.
fn parse_names(certificate: &CertificateDer) -> Option<(Option<String>, Vec<GeneralName>)> {
    let certificate = Certificate::from_der(certificate).ok()?;
    let certificate = certificate.tbs_certificate();
    let common = certificate.subject().common_name().ok()?;
    let alternatives = certificate.get_extension::<SubjectAltName>().ok()?;
    let alternatives = alternatives.map(|(_, names)| names.0).unwrap_or_default();
    Some((common.map(|name| name.value().into_owned()), alternatives))
}

fn client_names(certificate: &CertificateDer) -> ClientNames {
    let (common, alternatives) = parse_names(certificate).unwrap_or_default();
    let dns_names = alternatives.iter().filter_map(|name| match name {
        GeneralName::DnsName(name) => Some(name.to_string()),
        _ => None,
    });
    let mut names: Vec<_> = dns_names.collect();
    names.extend(common.filter(|common| !names.contains(common)));
    ClientNames(names)
}

/// A name for which a server with this certificate is valid.
fn server_name(certificate: &CertificateDer) -> Option<ServerName<'static>> {
    let (_, alternatives) = parse_names(certificate)?;
    alternatives.iter().find_map(|name| match name {
        GeneralName::DnsName(name) => name.as_str().replace('*', "any").try_into().ok(),
        GeneralName::IpAddress(address) => {
            let v4 = <[u8; 4]>::try_from(address.as_bytes()).map(IpAddr::from);
            let v6 = <[u8; 16]>::try_from(address.as_bytes()).map(IpAddr::from);
            v4.or(v6).ok().map(ServerName::from)
        }
        _ => None,
    })
}
