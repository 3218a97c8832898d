//! [`Tls`] in a build with the Cargo feature `tls`. It turns the PEM files of a process into rustls
//! configurations for its server and its clients, reloads them when the files change, and warns
//! before a certificate expires.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use hyper_rustls::{
    DefaultServerNameResolver, FixedServerNameResolver, HttpsConnector, ResolveServerName,
};
use hyper_util::client::legacy::connect::HttpConnector;
use leasehold_format::model::time::WallTime;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::client::WantsClientCert;
use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::danger::ClientCertVerifier;
use tokio_rustls::rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::rustls::{
    ClientConfig, ConfigBuilder, ConfigSide, Error, RootCertStore, ServerConfig, WantsVerifier,
    WantsVersions,
};
use tracing::warn;
use x509_cert::Certificate;
use x509_cert::der::Decode;
use x509_cert::der::oid::ObjectIdentifier;
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::{DirectoryString, GeneralName};

use crate::clock::certificate_clock;
use crate::reload::{CredentialsError, Reloaded};
use crate::tls::types::{CertificateValidity, ClientCertificate, Stream, TlsError, TlsFiles};

/// The log warns of a certificate during the last fifth of its lifetime, but no earlier than this
/// before it expires.
const MAX_WARNING_PERIOD: Duration = Duration::from_secs(30 * 24 * 3600);

/// Time between two warnings about the same certificate.
const WARNING_INTERVAL: Duration = Duration::from_secs(3600);

/// Opens the connections of an HTTP client.
pub type Connector = HttpsConnector<HttpConnector>;

/// The TLS settings of a process. The default serves plain text, trusts no server, and sends no
/// token to another machine.
#[derive(Clone, Debug, Default)]
pub struct Tls {
    configs: Option<Reloaded<Arc<Configs>>>,
    verifies_clients: bool,
    /// The name that the certificates of servers must have, instead of the host in their URL.
    server_name: Option<ServerName<'static>>,
    allows_insecure_transport: bool,
}

impl Tls {
    /// Reads the files. Changes of them apply to new connections within about a second.
    /// With `client_cert_auth` the server requires certificates of a trusted authority.
    ///
    /// # Errors
    /// If a file is missing or invalid, or the key is not that of the certificate.
    pub fn load(files: &TlsFiles, client_cert_auth: bool) -> Result<Self, TlsError> {
        let mut paths = vec![files.trusted_ca.clone()];
        paths.extend(files.identity.clone().into_iter().flat_map(<[_; 2]>::from));
        let parse = {
            let files = files.clone();
            move |contents: &[Vec<u8>]| {
                let authorities = Authorities::parse(&files.trusted_ca, contents.first())?;
                let identity = Identity::parse(&files, contents)?;
                Ok(Arc::new(Configs::new(
                    authorities,
                    identity,
                    client_cert_auth,
                )))
            }
        };
        let files = files.clone();
        // An authority is trusted only while it is in its file. The process keeps its own
        // certificate, though, because a certificate and its key can't be replaced at one moment.
        let keep_valid_parts = move |error, contents: &[Vec<u8>], previous: Arc<Configs>| {
            let authorities = Authorities::valid_in(&files.trusted_ca, contents.first());
            warn!(
                trusted_authorities = authorities.roots.len(),
                "a TLS file is not valid, so repair it before the next start: {error}"
            );
            let identity =
                Identity::parse(&files, contents).unwrap_or_else(|_| previous.identity.clone());
            Arc::new(Configs::new(authorities, identity, client_cert_auth))
        };
        let mut warnings = ExpiryWarnings::default();
        let configs = Reloaded::load(paths, parse, keep_valid_parts, move |configs| {
            warnings.update(&configs.validities, certificate_clock());
        });
        Ok(Self {
            configs: Some(configs.map_err(|error| TlsError::File(error.path, error.reason))?),
            verifies_clients: client_cert_auth,
            server_name: None,
            allows_insecure_transport: false,
        })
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

    fn configs(&self) -> Option<Arc<Configs>> {
        self.configs.as_ref().map(Reloaded::get)
    }

    /// Whether each client of the server needs a certificate.
    pub const fn verifies_clients(&self) -> bool {
        self.verifies_clients
    }

    /// Whether the certificate of an open connection is still trusted. Its authority may have been
    /// removed from the file since the handshake.
    #[doc(hidden)]
    pub fn still_trusts(&self, certificate: &ClientCertificate) -> bool {
        certificate.reloads == self.reloads()
            || self
                .configs()
                .is_some_and(|configs| configs.trusts(&certificate.chain))
    }

    /// How often the files have changed. A [`connector`](Self::connector) keeps the certificates
    /// that it began with.
    pub(crate) fn reloads(&self) -> u64 {
        self.configs.as_ref().map_or(0, Reloaded::reloads)
    }

    /// The validity periods of the certificates in use.
    #[doc(hidden)]
    pub fn validities(&self) -> Vec<CertificateValidity> {
        self.configs()
            .map_or(Vec::new(), |configs| configs.validities.clone())
    }

    /// Returns the settings for a client of a server that uses the same certificate files as this
    /// process. The client expects a name from that certificate instead of the URL's host, so it
    /// also works at an address that the certificate does not name, such as a loopback address.
    pub fn for_own_server(mut self) -> Self {
        self.server_name = self
            .configs()
            .and_then(|configs| configs.identity.as_ref()?.name.clone());
        self
    }

    /// Whether files were loaded.
    pub const fn is_enabled(&self) -> bool {
        self.configs.is_some()
    }

    /// Adds TLS to the connections of `tcp`. If files were loaded, it refuses `http://` URLs.
    pub fn connector(&self, mut tcp: HttpConnector) -> Connector {
        tcp.enforce_http(false);
        let config = self
            .configs()
            .map(|configs| configs.client.clone())
            .unwrap_or_else(|| {
                Arc::new(client_builder(Arc::new(RootCertStore::empty())).with_no_client_auth())
            });
        let names: Arc<dyn ResolveServerName + Send + Sync> = match self.server_name.clone() {
            Some(name) => Arc::new(FixedServerNameResolver::new(name)),
            None => Arc::new(DefaultServerNameResolver::default()),
        };
        HttpsConnector::new(tcp, config, self.is_enabled(), names)
    }

    /// Runs the server's side of the handshake, if this process has a certificate. The caller sets
    /// a time-out.
    ///
    /// # Errors
    /// If the handshake fails.
    pub async fn accept(
        &self,
        stream: impl Stream,
    ) -> io::Result<(Box<dyn Stream>, Option<ClientCertificate>)> {
        let reloads = self.reloads();
        let Some(configs) = self.configs().filter(|configs| configs.identity.is_some()) else {
            return Ok((Box::new(stream), None));
        };
        let server = configs.server.as_ref();
        let server = server.ok_or_else(|| io::Error::other("no authority is trusted"))?;
        let config = Arc::clone(&server.config);
        let stream = TlsAcceptor::from(config).accept(stream).await?;
        let chain = stream.get_ref().1.peer_certificates();
        let certificate = chain.and_then(|chain| client_certificate(chain, reloads));
        Ok((Box::new(stream), certificate))
    }
}

/// The rustls configurations that were built from the present contents of the PEM files.
#[derive(Debug)]
struct Configs {
    client: Arc<ClientConfig>,
    /// `None` if the process has no certificate, or requires certificates but trusts no authority.
    server: Option<Server>,
    identity: Option<Identity>,
    validities: Vec<CertificateValidity>,
    /// The results of [`trusts`](Self::trusts), which a server needs several times a second for
    /// each connection that is older than these configurations.
    verdicts: Mutex<BTreeMap<Arc<[Vec<u8>]>, bool>>,
}

#[derive(Debug)]
struct Server {
    config: Arc<ServerConfig>,
    client_verifier: Arc<dyn ClientCertVerifier>,
}

impl Configs {
    /// Whether a handshake would accept a client with this chain of certificates.
    fn trusts(&self, chain: &Arc<[Vec<u8>]>) -> bool {
        let Some(server) = &self.server else {
            return false;
        };
        let verify = || {
            let chain: Vec<_> = chain.iter().map(|der| der.as_slice().into()).collect();
            chain.split_first().is_some_and(|(own, intermediates)| {
                server
                    .client_verifier
                    .verify_client_cert(own, intermediates, UnixTime::now())
                    .is_ok()
            })
        };
        let mut verdicts = self.verdicts.lock().unwrap_or_else(PoisonError::into_inner);
        *verdicts.entry(Arc::clone(chain)).or_insert_with(verify)
    }

    fn new(authorities: Authorities, identity: Option<Identity>, client_cert_auth: bool) -> Self {
        let roots = Arc::new(authorities.roots);
        let client = client_builder(Arc::clone(&roots));
        let client = match &identity {
            Some(identity) => client.with_client_cert_resolver(identity.key.clone()),
            None => client.with_no_client_auth(),
        };
        // The builder fails only if there is no authority.
        let client_verifier = if client_cert_auth {
            WebPkiClientVerifier::builder_with_provider(roots, provider())
                .build()
                .ok()
        } else {
            Some(WebPkiClientVerifier::no_client_auth())
        };
        let server = identity.as_ref().zip(client_verifier);
        let server = server.map(|(identity, client_verifier)| {
            let config = with_versions(ServerConfig::builder_with_provider(provider()))
                .with_client_cert_verifier(Arc::clone(&client_verifier))
                .with_cert_resolver(identity.key.clone());
            Server {
                config: Arc::new(config),
                client_verifier,
            }
        });
        let mut validities = Vec::from_iter(authorities.validity);
        validities.extend(identity.as_ref().and_then(|own| own.validity.clone()));
        Self {
            client: Arc::new(client),
            server,
            identity,
            validities,
            verdicts: Mutex::default(),
        }
    }
}

/// The certificate authorities that a process trusts.
struct Authorities {
    roots: RootCertStore,
    /// The validity of the authority that expires last. While an authority is being replaced, the
    /// file also has the old one, whose expiry does no harm.
    validity: Option<CertificateValidity>,
}

impl Authorities {
    /// Fails unless the file has certificates, and all of them are valid.
    fn parse(file: &Path, contents: Option<&Vec<u8>>) -> Result<Self, CredentialsError> {
        let certificates: Vec<CertificateDer> = parse_pem(file, contents, "certificate")?;
        let authorities = Self::valid_in(file, contents);
        if authorities.roots.len() < certificates.len() {
            return Err(invalid_certificate(file));
        }
        Ok(authorities)
    }

    /// Takes the valid certificates of a file, which may be none.
    fn valid_in(file: &Path, contents: Option<&Vec<u8>>) -> Self {
        let sections = contents
            .into_iter()
            .flat_map(|pem| CertificateDer::pem_slice_iter(pem));
        let certificates: Vec<_> = sections.flatten().collect();
        let validity = certificates
            .iter()
            .filter_map(|certificate| validity(file, certificate))
            .max_by_key(|validity| validity.until);
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates);
        Self { roots, validity }
    }
}

/// The certificate of a process, with its key.
#[derive(Clone, Debug)]
struct Identity {
    key: Arc<SingleCertAndKey>,
    /// A name in the certificate.
    name: Option<ServerName<'static>>,
    /// The validity of the certificate in the chain that expires first.
    validity: Option<CertificateValidity>,
}

impl Identity {
    /// `contents` has the bytes of the files in this order: the trusted authorities, then the
    /// certificate and its key. Returns `None` if the process has no certificate.
    fn parse(files: &TlsFiles, contents: &[Vec<u8>]) -> Result<Option<Self>, CredentialsError> {
        let Some((cert_file, key_file)) = &files.identity else {
            return Ok(None);
        };
        let chain: Vec<CertificateDer> = parse_pem(cert_file, contents.get(1), "certificate")?;
        ParsedCertificate::try_from(&chain[0]).map_err(|_| invalid_certificate(cert_file))?;
        let key: &PrivateKeyDer =
            &parse_pem(key_file, contents.get(2), "unencrypted private key")?[0];
        let name = server_name(&chain[0]);
        let validity = chain
            .iter()
            .filter_map(|certificate| validity(cert_file, certificate))
            .min_by_key(|validity| validity.until);
        let key = CertifiedKey::from_der(chain, key.clone_key(), &provider());
        let key = key.map_err(|error| match error {
            Error::InconsistentKeys(_) => CredentialsError::new(
                key_file,
                format!("it is not the key of {}", cert_file.display()),
            ),
            error => CredentialsError::new(key_file, error),
        })?;
        Ok(Some(Self {
            key: Arc::new(key.into()),
            name,
            validity,
        }))
    }
}

/// The last warning about each file: the expiry, whether it had passed, and the time of the
/// warning.
#[derive(Default)]
struct ExpiryWarnings(BTreeMap<PathBuf, ((WallTime, bool), WallTime)>);

impl ExpiryWarnings {
    /// Logs the warnings that are due at `now`.
    fn update(&mut self, validities: &[CertificateValidity], now: WallTime) {
        for CertificateValidity { file, from, until } in validities {
            let period = ((*until - *from) / 5).min(MAX_WARNING_PERIOD);
            let state = (*until, now > *until);
            let is_logged = self
                .0
                .get(file)
                .is_some_and(|(logged, at)| *logged == state && now < *at + WARNING_INTERVAL);
            if now + period < *until || is_logged {
                continue;
            }
            self.0.insert(file.clone(), (state, now));
            let file = file.display();
            let left = until.checked_duration_since(now);
            match left.map(humantime::format_duration) {
                Some(left) => warn!(%file, "a certificate expires in {left}: replace the file"),
                None => {
                    warn!(%file, "a certificate has expired: replace the file, or new connections fail");
                }
            }
        }
    }
}

fn validity(file: &Path, certificate: &CertificateDer) -> Option<CertificateValidity> {
    let certificate = Certificate::from_der(certificate).ok()?;
    let validity = certificate.tbs_certificate().validity();
    let [from, until] = [validity.not_before, validity.not_after]
        .map(|time| WallTime::ZERO + time.to_unix_duration());
    Some(CertificateValidity {
        file: file.to_owned(),
        from,
        until,
    })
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
fn parse_pem<T: PemObject>(
    path: &Path,
    contents: Option<&Vec<u8>>,
    kind: &str,
) -> Result<Vec<T>, CredentialsError> {
    let sections: Result<Vec<T>, _> = contents
        .into_iter()
        .flat_map(|pem| T::pem_slice_iter(pem))
        .collect();
    match sections {
        Ok(sections) if !sections.is_empty() => Ok(sections),
        _ => Err(CredentialsError::new(
            path,
            format!("it has no {kind} in PEM format"),
        )),
    }
}

fn invalid_certificate(path: &Path) -> CredentialsError {
    CredentialsError::new(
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

fn client_certificate(chain: &[CertificateDer], reloads: u64) -> Option<ClientCertificate> {
    let certificate = chain.first()?;
    let (common, alternatives) = parse_names(certificate).unwrap_or_default();
    let dns_names = alternatives.iter().filter_map(|name| match name {
        GeneralName::DnsName(name) => Some(name.to_string()),
        _ => None,
    });
    let mut names: Vec<_> = dns_names.collect();
    names.extend(common.filter(|common| !names.contains(common)));
    let validities = chain
        .iter()
        .filter_map(|certificate| validity(Path::new(""), certificate));
    Some(ClientCertificate {
        names,
        organizations: organizations(certificate).unwrap_or_default(),
        expires_at: validities.map(|validity| validity.until).min(),
        chain: chain.iter().map(|der| der.to_vec()).collect(),
        reloads,
    })
}

fn organizations(certificate: &CertificateDer) -> Option<Vec<String>> {
    const ORGANIZATION: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.4.10");
    let certificate = Certificate::from_der(certificate).ok()?;
    let subject = certificate.tbs_certificate().subject().iter();
    let values = subject
        .filter(|attribute| attribute.oid == ORGANIZATION)
        .filter_map(|attribute| DirectoryString::try_from(&attribute.value).ok());
    Some(values.map(|text| text.value().into_owned()).collect())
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
