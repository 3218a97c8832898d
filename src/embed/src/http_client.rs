//! `HttpClient`: a client for the servers of other leasehold processes and of Ignite. It uses no
//! proxy and follows no redirects. It sends a token or a password to another machine only over TLS,
//! unless its [`Tls`] settings allow insecure transport.

use std::error::Error;
use std::fmt;
use std::io::{self, Read};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::str::FromStr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use http_body_util::{BodyExt, Full, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::header::{AUTHORIZATION, CONNECTION, CONTENT_TYPE, HeaderMap, HeaderValue, UPGRADE};
use hyper::http::request::Builder;
use hyper::upgrade::{self, Upgraded};
use hyper::{Method, Request, Response, StatusCode, Uri};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::{HttpConnector, HttpInfo};
use hyper_util::rt::{TokioExecutor, TokioIo};
use leasehold_text::message::limit_to_one_entry;
use serde::Deserialize;
use thiserror::Error;
use tokio::runtime::Runtime;
use tokio::time::timeout;

use crate::BoxFuture;
use crate::bearer::BearerTokens;
use crate::tls::{Connector, Tls};

/// The request header with the id of the only process that may answer.
pub const INSTANCE_HEADER: &str = "leasehold-instance";

/// Time-out for a TCP connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// How long an idle connection is kept for the next request. Servers close it after 30 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(20);

/// Maximum time between two parts of a body. An idle event stream sends a comment every 15 s.
const MAX_SILENCE: Duration = Duration::from_secs(40);

/// Maximum number of bytes that are read of an error response.
const MAX_ERROR_BODY: usize = 64 * 1024;

/// The URL of a server: `http://HOST:PORT` or `https://HOST:PORT`. A path may follow, under which a
/// proxy shows the server.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ServerUrl(String);

/// A text that is not the URL of a server.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("`{0}` is not the URL of an instance: expected http://HOST:PORT or https://HOST:PORT")]
pub struct ServerUrlError(String);

/// A token or a password would go to another machine without TLS.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error(
    "the {secret} would be sent to {server} in plain text: use https://, or allow plain text with \
     --insecure-transport"
)]
pub struct PlainTextError {
    secret: &'static str,
    server: ServerUrl,
}

/// The IP address that the host of a URL stands for, without a look-up. `None` for any name other
/// than `localhost`.
pub fn literal_address(host: &str) -> Option<IpAddr> {
    if host.eq_ignore_ascii_case("localhost") {
        return Some(Ipv4Addr::LOCALHOST.into());
    }
    let address: IpAddr = host.trim_matches(['[', ']']).parse().ok()?;
    Some(address.to_canonical())
}

impl FromStr for ServerUrl {
    type Err = ServerUrlError;

    fn from_str(text: &str) -> Result<Self, ServerUrlError> {
        // An address that is copied from the dashboard can have a fragment.
        let url = text.split_once('#').map_or(text, |(url, _)| url);
        let is_server = |uri: &Uri| {
            let has_valid_port = || {
                let authority = uri.authority().map(|authority| authority.as_str());
                authority == uri.host() || uri.port_u16().is_some()
            };
            (url.starts_with("http://") || url.starts_with("https://"))
                && uri.query().is_none()
                && !text.contains('@')
                && uri.host().is_some_and(|host| !host.is_empty())
                && has_valid_port()
        };
        match url.parse() {
            Ok(uri) if is_server(&uri) => Ok(Self(url.trim_end_matches('/').to_owned())),
            _ => Err(ServerUrlError(url.to_owned())),
        }
    }
}

impl ServerUrl {
    /// The URL of an address: `https://` if this process has TLS.
    pub fn new(address: SocketAddr, tls: &Tls) -> Self {
        let scheme = if tls.is_enabled() { "https" } else { "http" };
        Self(format!("{scheme}://{address}"))
    }

    /// Whether connections use TLS.
    pub fn is_https(&self) -> bool {
        self.0.starts_with("https://")
    }

    /// Whether the URL has a path, and so leads to a proxy.
    pub fn has_path(&self) -> bool {
        self.0.parse().is_ok_and(|uri: Uri| uri.path() != "/")
    }

    /// The IP address and the port, if the host is a [literal address](literal_address).
    pub fn socket_address(&self) -> Option<SocketAddr> {
        let uri: Uri = self.0.parse().ok()?;
        let default_port = if self.is_https() { 443 } else { 80 };
        let port = uri.port_u16().unwrap_or(default_port);
        Some(SocketAddr::new(literal_address(uri.host()?)?, port))
    }

    /// Checks that a secret may be sent to this server. `secret` names it in the error, such as
    /// "token".
    ///
    /// # Errors
    /// If the URL has neither `https` nor a loopback address, and `tls` does not allow that.
    pub fn check_transport(&self, secret: &'static str, tls: &Tls) -> Result<(), PlainTextError> {
        let is_loopback = self
            .socket_address()
            .is_some_and(|address| address.ip().is_loopback());
        if self.is_https() || is_loopback || tls.allows_insecure_transport() {
            return Ok(());
        }
        Err(PlainTextError {
            secret,
            server: self.clone(),
        })
    }

    /// The URL, without a slash at the end.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for ServerUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Why a request failed.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum HttpError {
    /// No connection could be opened, so the request was not sent.
    #[error("{0}")]
    NoConnection(String),
    /// The connection broke, or there is no response in time. The server may have got the request.
    #[error("{0}")]
    Unreachable(String),
    /// The server has refused the request with this status and reason.
    #[error("{1}")]
    Refused(StatusCode, String),
    /// The response has this error status, but its body is not the JSON with which a leasehold
    /// server explains an error.
    #[error("it answers {0}, so it is not a leasehold server, or a proxy can't reach that server")]
    Status(StatusCode),
}

impl HttpError {
    /// An error of the connection.
    pub fn unreachable(error: &(dyn Error + 'static)) -> Self {
        // Report the innermost cause, because hyper's outer errors only say that a request has
        // failed.
        let mut cause = error;
        while let Some(inner) = cause.source() {
            cause = inner;
        }
        Self::Unreachable(match cause.downcast_ref::<io::Error>() {
            Some(error) if error.kind() == io::ErrorKind::TimedOut => {
                format!("no connection within {CONNECT_TIMEOUT:?}")
            }
            _ => with_tls_hint(cause.to_string()),
        })
    }

    /// If the server has refused the token, adds a hint to use `--token-file`. Only commands that
    /// have this flag should call it.
    pub fn with_token_hint(self) -> Self {
        match self {
            Self::Refused(StatusCode::UNAUTHORIZED, why) => {
                let why = format!("{why} (for this command: --token-file)");
                Self::Refused(StatusCode::UNAUTHORIZED, why)
            }
            error => error,
        }
    }

    /// Whether the same request may succeed later.
    pub fn is_temporary(&self) -> bool {
        match self {
            Self::NoConnection(_) | Self::Unreachable(_) => true,
            Self::Refused(status, _) | Self::Status(status) => status.is_server_error(),
        }
    }
}

/// Adds what to do to the usual errors of a TLS handshake.
fn with_tls_hint(error: String) -> String {
    let hints = [
        (
            "UnknownIssuer",
            "no CA of --trusted-ca-file has signed the server's certificate",
        ),
        (
            "CertificateRequired",
            "the server requires --cert-file and --key-file",
        ),
        (
            "UnknownCA",
            "the server does not trust the CA of --cert-file",
        ),
        (
            "CertificateExpired",
            "the certificate of --cert-file has expired",
        ),
        (
            "CaUsedAsEndEntity",
            "the server needs a certificate without CA:TRUE",
        ),
        ("InvalidContentType", "the server probably has no TLS"),
        ("invalid HTTP version", "the server may require https://"),
    ];
    match hints.iter().find(|(name, _)| error.contains(name)) {
        Some((_, hint)) => format!("{error} ({hint})"),
        None => error,
    }
}

/// A client for any number of servers that accept the same token. It keeps connections for further
/// requests. Clones share them.
#[derive(Clone, Debug)]
pub struct HttpClient {
    /// The pool of open connections, and the value of [`Tls::reloads`] when the pool was created.
    /// The pool is replaced when the certificates change.
    pool: Arc<Mutex<(Pool, u64)>>,
    tls: Tls,
    token: Option<BearerTokens>,
    /// The header for basic authentication. `Debug` hides it.
    basic: Option<HeaderValue>,
    /// The value of [`INSTANCE_HEADER`].
    instance_id: Option<String>,
    timeout: Duration,
}

type Pool = Client<Connector, Full<Bytes>>;

/// A connection that was upgraded to another protocol, and its addresses. Writes must be flushed.
pub(crate) type UpgradedConnection = (TokioIo<Upgraded>, HttpInfo);

impl HttpClient {
    /// A client that sends `token`, if there is one. `timeout` is the time until the head of a
    /// response, with the TLS handshake.
    pub fn new(token: Option<&BearerTokens>, tls: &Tls, timeout: Duration) -> Self {
        Self {
            pool: Arc::new(Mutex::new((Self::new_pool(tls), 0))),
            tls: tls.clone(),
            token: token.cloned(),
            basic: None,
            instance_id: None,
            timeout,
        }
    }

    /// Uses basic authentication if there is no token. `encoded` is `NAME:PASSWORD` in Base64.
    pub fn set_basic_credentials(&mut self, encoded: &str) {
        self.basic = HeaderValue::try_from(format!("Basic {encoded}")).ok();
        self.basic
            .iter_mut()
            .for_each(|header| header.set_sensitive(true));
    }

    fn new_pool(tls: &Tls) -> Pool {
        let mut connector = HttpConnector::new();
        connector.set_connect_timeout(Some(CONNECT_TIMEOUT));
        // Turn off Nagle's algorithm. Requests and packets are written whole, so waiting for a TCP
        // acknowledgement would only delay them.
        connector.set_nodelay(true);
        let mut builder = Client::builder(TokioExecutor::new());
        builder
            .pool_idle_timeout(IDLE_TIMEOUT)
            .build(tls.connector(connector))
    }

    /// Returns the pool of connections. If the certificates have changed, it first creates a new
    /// pool that uses them.
    fn pool(&self) -> Pool {
        let mut pool = self.pool.lock().unwrap_or_else(PoisonError::into_inner);
        let reloads = self.tls.reloads();
        if pool.1 != reloads {
            *pool = (Self::new_pool(&self.tls), reloads);
        }
        pool.0.clone()
    }

    /// Sends a GET request.
    ///
    /// # Errors
    /// If there is no response in time, or it reports an error.
    pub async fn get(
        &self,
        server: &ServerUrl,
        path: &str,
    ) -> Result<Response<Incoming>, HttpError> {
        self.request(Method::GET, server, path).await
    }

    /// Sends a POST request, at most once.
    ///
    /// # Errors
    /// Those of [`get`](Self::get).
    pub async fn post(
        &self,
        server: &ServerUrl,
        path: &str,
        content_type: &str,
        body: Vec<u8>,
    ) -> Result<Response<Incoming>, HttpError> {
        let request = Request::post(format!("{server}{path}")).header(CONTENT_TYPE, content_type);
        self.send(server, request, body.into()).await
    }

    /// Sends a request without a body.
    async fn request(
        &self,
        method: Method,
        server: &ServerUrl,
        path: &str,
    ) -> Result<Response<Incoming>, HttpError> {
        let request = Request::builder()
            .method(method)
            .uri(format!("{server}{path}"));
        self.send(server, request, Bytes::new()).await
    }

    /// Upgrades a connection to another protocol.
    ///
    /// # Errors
    /// Those of [`get`](Self::get).
    pub(crate) async fn upgrade(
        &self,
        server: &ServerUrl,
        path: &str,
        protocol: &str,
    ) -> Result<UpgradedConnection, HttpError> {
        let request = Request::get(format!("{server}{path}"))
            .header(CONNECTION, "Upgrade")
            .header(UPGRADE, protocol);
        let response = self.send(server, request, Bytes::new()).await?;
        let addresses = response.extensions().get::<HttpInfo>().cloned();
        let (StatusCode::SWITCHING_PROTOCOLS, Some(addresses)) = (response.status(), addresses)
        else {
            return Err(refusal(response).await);
        };
        let upgraded = upgrade::on(response).await;
        let upgraded = upgraded.map_err(|error| HttpError::unreachable(&error))?;
        Ok((TokioIo::new(upgraded), addresses))
    }

    /// Sends a request with this client's credentials. The future is boxed, so that other crates
    /// don't compile hyper's client again.
    fn send<'a>(
        &'a self,
        server: &'a ServerUrl,
        request: Builder,
        body: Bytes,
    ) -> BoxFuture<'a, Result<Response<Incoming>, HttpError>> {
        Box::pin(self.exchange(server, request, body))
    }

    async fn exchange(
        &self,
        server: &ServerUrl,
        request: Builder,
        body: Bytes,
    ) -> Result<Response<Incoming>, HttpError> {
        let tokens = self.token.as_ref().map(BearerTokens::current);
        // The address of a node comes from another process, so only this check covers every URL.
        let check = |secret| {
            server
                .check_transport(secret, &self.tls)
                .map_err(|error| HttpError::NoConnection(error.to_string()))
        };
        let mut request = match (tokens.as_deref().and_then(<[_]>::first), &self.basic) {
            (Some(token), _) => {
                check("token")?;
                request.header(AUTHORIZATION, format!("Bearer {}", token.secret))
            }
            (None, Some(basic)) => {
                check("password")?;
                request.header(AUTHORIZATION, basic)
            }
            (None, None) => request,
        };
        if let Some(id) = &self.instance_id {
            request = request.header(INSTANCE_HEADER, id);
        }
        let request = request.body(Full::new(body));
        let request = request.map_err(|error| HttpError::unreachable(&error))?;
        let response = async {
            let response = self.pool().request(request).await;
            let response = response.map_err(|error| match HttpError::unreachable(&error) {
                HttpError::Unreachable(why) if error.is_connect() => HttpError::NoConnection(why),
                other => other,
            })?;
            match response.status() {
                StatusCode::SWITCHING_PROTOCOLS => Ok(response),
                status if status.is_success() => Ok(response),
                _ => Err(refusal(response).await),
            }
        };
        timeout(self.timeout, response).await.unwrap_or_else(|_| {
            let reason = format!("no answer within {:?}", self.timeout);
            Err(HttpError::Unreachable(reason))
        })
    }
}

/// The error that a response reports.
async fn refusal(response: Response<Incoming>) -> HttpError {
    #[derive(Deserialize)]
    struct Problem {
        detail: String,
    }
    let status = response.status();
    let body = read_body(response, MAX_ERROR_BODY).await;
    match serde_json::from_slice(&body.unwrap_or_default()) {
        Ok(Problem { detail }) => HttpError::Refused(status, limit_to_one_entry(&detail)),
        Err(_) => HttpError::Status(status),
    }
}

/// Reads the body of a response.
///
/// # Errors
/// If the connection breaks, or the body is larger than `max_bytes`.
pub async fn read_body(response: Response<Incoming>, max_bytes: usize) -> Result<Bytes, HttpError> {
    let body = Limited::new(response.into_body(), max_bytes);
    let body = body.collect().await;
    let body = body.map_err(|error| HttpError::unreachable(&*error))?;
    Ok(body.to_bytes())
}

/// An [`HttpClient`] for threads that may block. It must not be used on a thread of an async
/// runtime.
#[derive(Clone, Debug)]
pub struct BlockingHttpClient {
    runtime: Arc<Runtime>,
    client: HttpClient,
}

impl BlockingHttpClient {
    /// Like [`HttpClient::new`].
    ///
    /// # Errors
    /// If the system refuses the resources for a runtime.
    pub fn new(token: Option<&BearerTokens>, tls: &Tls, timeout: Duration) -> io::Result<Self> {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        Ok(Self {
            runtime: Arc::new(runtime.enable_all().build()?),
            client: HttpClient::new(token, tls, timeout),
        })
    }

    /// Addresses all further requests to the process with this id. Any other process of leasehold
    /// refuses them.
    pub fn set_instance_id(&mut self, id: &str) {
        self.client.instance_id = Some(id.to_owned());
    }

    /// This client with another time-out for the head of a response.
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        let mut client = self.clone();
        client.client.timeout = timeout;
        client
    }

    /// Sends a GET request. Returns a reader for the body of the response.
    ///
    /// # Errors
    /// Those of [`HttpClient::get`].
    pub fn get(&self, server: &ServerUrl, path: &str) -> Result<BodyReader, HttpError> {
        self.request(Method::GET, server, path)
    }

    /// Sends a request with any method. Returns a reader for the body of the response.
    ///
    /// # Errors
    /// As [`HttpClient::get`].
    pub fn request(
        &self,
        method: Method,
        server: &ServerUrl,
        path: &str,
    ) -> Result<BodyReader, HttpError> {
        self.read(self.client.request(method, server, path))
    }

    /// Sends a POST request with a body in JSON.
    ///
    /// # Errors
    /// Those of [`HttpClient::get`].
    pub fn post_json(
        &self,
        server: &ServerUrl,
        path: &str,
        body: Vec<u8>,
    ) -> Result<BodyReader, HttpError> {
        self.read(self.client.post(server, path, "application/json", body))
    }

    fn read(
        &self,
        response: impl Future<Output = Result<Response<Incoming>, HttpError>>,
    ) -> Result<BodyReader, HttpError> {
        let response = self.runtime.block_on(response)?;
        let (head, body) = response.into_parts();
        Ok(BodyReader {
            runtime: Arc::clone(&self.runtime),
            headers: head.headers,
            body,
            unread: Bytes::new(),
        })
    }
}

/// Reads the body of a response while it arrives. Fails when nothing arrives for 40 s.
#[derive(Debug)]
pub struct BodyReader {
    runtime: Arc<Runtime>,
    headers: HeaderMap,
    body: Incoming,
    unread: Bytes,
}

impl BodyReader {
    /// The value of a header of the response. `None` if it is missing or not ASCII.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }
}

impl Read for BodyReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.unread.is_empty() {
            let frame = async { timeout(MAX_SILENCE, self.body.frame()).await };
            let frame = self.runtime.block_on(frame).map_err(|_| {
                let why = format!("nothing was received for {MAX_SILENCE:?}");
                io::Error::new(io::ErrorKind::TimedOut, why)
            })?;
            match frame {
                // Trailers are ignored.
                Some(frame) => {
                    let frame = frame.map_err(|error| HttpError::unreachable(&error));
                    let frame = frame.map_err(io::Error::other)?;
                    self.unread = frame.into_data().unwrap_or_default();
                }
                None => return Ok(0),
            }
        }
        let part = self.unread.split_to(buffer.len().min(self.unread.len()));
        (&*part).read(buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_leave_the_machine_only_over_tls_or_on_request() {
        for (url, is_allowed) in [
            ("http://127.0.0.2:7117", true),
            ("http://LocalHost", true),
            ("http://[::1]:7117", true),
            ("http://[::ffff:127.0.0.1]:7117", true),
            ("https://10.0.0.1:7117", true),
            ("http://10.0.0.1:7117", false),
            ("http://driver:7117", false),
            ("http://localhost.example.org", false),
            ("http://127.0.0.1.example.org", false),
        ] {
            let url: ServerUrl = url.parse().unwrap();
            let passes = |tls| url.check_transport("token", &tls).is_ok();
            assert_eq!(passes(Tls::default()), is_allowed, "{url}");
            assert!(passes(Tls::default().with_insecure_transport()), "{url}");
        }
    }

    #[test]
    fn only_server_urls_are_accepted() {
        for url in [
            "http://127.0.0.1:7117",
            "http://[::1]:7117",
            "http://driver",
            "https://driver:7117",
            "https://proxy/leases/first",
        ] {
            for written in [
                url.to_owned(),
                format!("{url}/"),
                format!("{url}/#range=1d"),
            ] {
                assert_eq!(written.parse(), Ok(ServerUrl(url.to_owned())));
            }
        }
        for url in [
            "",
            "driver:7117",
            "ftp://driver:7117",
            "http://",
            "http://driver:7117/a b",
            "http://driver:7117?x",
            "http://me@driver:7117",
            "http://driver:99999",
        ] {
            let error = url.parse::<ServerUrl>().unwrap_err();
            assert!(error.to_string().contains("expected http://HOST:PORT"));
        }
    }
}
