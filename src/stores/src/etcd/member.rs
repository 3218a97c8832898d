//! [`Member`] is the connection to one server of an etcd cluster. It reads the TLS files again when
//! it opens a connection and after an error, so that certificates can be replaced without a
//! restart. `members.rs` chooses the member that gets a request.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use etcd_client::{Client, Error};
use leasehold_metastorage::store::{Reason, ReasonKind, StoreError};
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint, Identity};

use crate::etcd::error::{RequestError, with_root_cause};
use crate::etcd::login::Login;
use crate::etcd::reconnects::{ConnectionCounter, ConnectionNumber};
use crate::etcd_options::EtcdOptions;
use crate::files::read_small_file;

/// Time-out for a new connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval of pings on a silent connection. etcd closes connections that ping more often than
/// every 5 s.
const PING_INTERVAL: Duration = Duration::from_secs(6);

/// The contents of the three TLS files: the trusted authorities, the client's certificate and its
/// private key. Each is `None` if the options name no such file.
type PemFiles = [Option<Vec<u8>>; 3];

/// One server of an etcd cluster, with the connection that requests to it share.
pub(crate) struct Member {
    /// Host and port.
    pub name: String,
    options: EtcdOptions,
    /// False if a TLS file is a pipe, which can be read only once.
    has_regular_files: bool,
    login: Arc<Login>,
    counter: Arc<ConnectionCounter>,
    connection: Mutex<Connection>,
}

struct Connection {
    files: PemFiles,
    endpoint: Endpoint,
    /// Created when first used.
    client: Option<MemberClient>,
}

/// A client for one member, with the number of its connection.
#[derive(Clone)]
pub(crate) struct MemberClient {
    pub etcd: Client,
    pub connection: ConnectionNumber,
}

impl Member {
    /// Checks the address and the TLS files. The connection is opened only by the first request.
    pub(crate) fn new(
        name: &str,
        options: &EtcdOptions,
        files: PemFiles,
        login: &Arc<Login>,
        counter: &Arc<ConnectionCounter>,
    ) -> Result<Self, StoreError> {
        let connection = Connection::new(name, options, files);
        Ok(Self {
            name: name.to_owned(),
            options: options.clone(),
            has_regular_files: paths(options)
                .into_iter()
                .flatten()
                .all(|path| path.is_file()),
            login: Arc::clone(login),
            counter: Arc::clone(counter),
            connection: Mutex::new(connection.map_err(StoreError::Unavailable)?),
        })
    }

    fn lock(&self) -> MutexGuard<'_, Connection> {
        self.connection
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn endpoint(&self) -> Endpoint {
        self.lock().endpoint.clone()
    }

    /// The client that all requests share.
    pub(crate) async fn client(&self) -> Result<MemberClient, RequestError> {
        if let Some(client) = &self.lock().client {
            return Ok(client.clone());
        }
        let client = self.connect().await?;
        Ok(self.lock().client.get_or_insert(client).clone())
    }

    /// Replaces the shared client. After `None` the next request opens a new connection. Pending
    /// requests keep the old one.
    pub(crate) fn set_client(&self, client: Option<MemberClient>) {
        self.lock().client = client;
    }

    /// A client with its own connection.
    pub(crate) async fn connect(&self) -> Result<MemberClient, RequestError> {
        self.reload_files();
        let (channel, connection) = self.counter.open_channel(&self.endpoint());
        let etcd = self.login.client(channel).await?;
        Ok(MemberClient { etcd, connection })
    }

    /// Sends a request with a client of this member, and logs in if necessary.
    pub(crate) async fn call<T, F>(
        &self,
        client: &MemberClient,
        send: impl Fn(Client) -> F,
    ) -> Result<T, RequestError>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let result = self.login.call(&client.etcd, send).await;
        // The error may be due to a certificate that has been replaced. A client reconnects by
        // itself, but always with the certificates that it began with.
        if result.is_err() {
            self.reload_files();
        }
        result
    }

    /// Uses the present TLS files for further requests. An authority is trusted only while it is in
    /// its file, but the previous certificate stays in use while the new one is not valid.
    fn reload_files(&self) {
        if !self.has_regular_files {
            return;
        }
        let read = |path: &PathBuf| read_small_file(path).unwrap_or_default().into_bytes();
        let [authorities, cert, key] = paths(&self.options).map(|path| path.map(read));
        let no_authorities = authorities.as_ref().map(|_| Vec::new());
        let current = self.lock().files.clone();
        let [_, previous_cert, previous_key] = current.clone();
        let choices = [
            [authorities.clone(), cert, key],
            [authorities, previous_cert.clone(), previous_key.clone()],
            [no_authorities, previous_cert, previous_key],
        ];
        let connection = choices
            .into_iter()
            .take_while(|files| *files != current)
            .find_map(|files| Connection::new(&self.name, &self.options, files).ok());
        if let Some(connection) = connection {
            *self.lock() = connection;
        }
    }
}

impl Connection {
    fn new(name: &str, options: &EtcdOptions, files: PemFiles) -> Result<Self, Reason> {
        let tls = match &files {
            [Some(authorities), ..] => {
                ClientTlsConfig::new().ca_certificate(Certificate::from_pem(authorities))
            }
            [None, ..] => ClientTlsConfig::new().with_native_roots(),
        };
        let tls = match &files {
            [_, Some(cert), Some(key)] => tls.identity(Identity::from_pem(cert, key)),
            [_, None, None] => tls,
            _ => {
                return Err(Reason::new(
                    ReasonKind::BadOptions,
                    "--etcd-cert and --etcd-key must be used together",
                ));
            }
        };
        let endpoint = endpoint(name, options.timeout, options.is_tls().then_some(&tls));
        let endpoint = endpoint.map_err(|error| {
            let message = format!("{name}: {}", with_root_cause(&error.to_string(), &error));
            Reason::new(ReasonKind::BadOptions, message).with_source(error)
        })?;
        Ok(Self {
            files,
            endpoint,
            client: None,
        })
    }
}

fn endpoint(
    name: &str,
    timeout: Duration,
    tls: Option<&ClientTlsConfig>,
) -> Result<Endpoint, tonic::transport::Error> {
    let scheme = if tls.is_some() { "https" } else { "http" };
    let endpoint = Endpoint::from_shared(format!("{scheme}://{name}"))?
        .connect_timeout(CONNECT_TIMEOUT)
        .tcp_nodelay(true)
        .http2_keep_alive_interval(PING_INTERVAL)
        // A ping gets as much time as a request, because on a slow link its reply queues behind the
        // replies to requests.
        .keep_alive_timeout(timeout)
        .keep_alive_while_idle(false);
    match tls {
        Some(tls) => endpoint.tls_config(tls.clone()),
        None => Ok(endpoint),
    }
}

fn paths(options: &EtcdOptions) -> [Option<&PathBuf>; 3] {
    [&options.cacert, &options.cert, &options.key].map(Option::as_ref)
}

pub(crate) fn read_files(options: &EtcdOptions) -> Result<PemFiles, StoreError> {
    let read = |path: &PathBuf| {
        let cannot_read =
            |kind, why: &str| Reason::new(kind, format!("can't read {}: {why}", path.display()));
        let reason = match read_small_file(path) {
            Ok(text) if !text.is_empty() => return Ok(text.into_bytes()),
            Ok(_) => cannot_read(ReasonKind::BadOptions, "it is empty"),
            Err(error) => cannot_read(ReasonKind::Io, &error.to_string()).with_source(error),
        };
        Err(StoreError::Unavailable(reason))
    };
    let [authorities, cert, key] = paths(options).map(|path| path.map(read).transpose());
    Ok([authorities?, cert?, key?])
}
