//! [`Client`]: the blocking client with which commands call the HTTP API of a running `leasehold
//! run` or `leasehold driver`.

use std::fmt::Display;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;
use std::time::Duration;

use hyper::{Method, StatusCode};
use leasehold_embed::bearer::BearerTokens;
use leasehold_embed::http_client::{
    BlockingHttpClient, BodyReader, HttpClient, HttpError, ServerUrl,
};
use leasehold_embed::tls::Tls;
use leasehold_format::model::ids::NodeName;
use leasehold_format::model::time::{ClusterTime, as_millis};
use leasehold_metadata::catalog::command::{AdminError, NodeCommand};
use leasehold_text::message::limit_to_one_entry;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::owner_token;
use crate::recovery::Instance;

/// The largest response that the client reads into memory. It is far above the size of any page of
/// results.
const MAX_RESPONSE_BYTES: u64 = 1 << 30;

/// How long the client waits for the status line and the headers of a response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// Time-out for the health check of an instance that may have ended.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a [`Client`] can't be created, or a request has failed.
#[derive(Debug, Error)]
pub enum ClientError {
    /// The URL or the token file is not usable.
    #[error("{0}")]
    Options(String),
    /// The runtime of the client can't be started.
    #[error("can't start the async runtime: {0}")]
    Runtime(io::Error),
    /// The instance has refused the request, with this status and message.
    #[error("{1}")]
    Refused(StatusCode, String),
    /// The instance at this URL has given no valid answer, for this reason.
    #[error("{0}: {1}")]
    Failed(String, String),
}

impl ClientError {
    fn options(why: impl Display) -> Self {
        Self::Options(why.to_string())
    }
}

/// HTTP client for one running instance.
#[derive(Clone, Debug)]
pub struct Client {
    /// The token that the user has given. The token that a driver has created is not kept here,
    /// because it must not be sent to the nodes.
    token: Option<BearerTokens>,
    tls: Tls,
    server: ServerUrl,
    http: BlockingHttpClient,
}

/// The fields of `/v1/status` that commands read.
#[derive(Deserialize)]
pub struct StatusSummary {
    /// The cluster time.
    #[serde(with = "as_millis")]
    pub time: ClusterTime,
    /// Number of partitions.
    pub groups: u64,
    nodes: Vec<NamedNode>,
    /// Why etcd's history is not compacted, or too rarely, if that is so.
    pub compaction_warning: Option<String>,
}

#[derive(Deserialize)]
struct NamedNode {
    name: NodeName,
}

impl Client {
    /// `url` is a [`ServerUrl`], which has `https` if `tls` is enabled. Without `token_file`, the
    /// client sends the token that a driver at this address has created for this user, if any.
    pub fn new(url: &str, token_file: Option<&Path>, tls: &Tls) -> Result<Self, ClientError> {
        let token = token_file.map(BearerTokens::load).transpose();
        let token = token
            .map_err(|error| ClientError::Options(format!("can't read the token file {error}")))?;
        let mut server = server_url(url, tls)?;
        let mut sent_token = token.clone();
        if token.is_none()
            && !server.has_path()
            && let Some(address) = server.socket_address()
            && let Some(found) = owner_token::find(address)
        {
            sent_token = Some(found);
            // `localhost` may lead to [::1] first, where another user can listen on the same port.
            // With TLS, the certificate identifies the server.
            if !server.is_https() {
                server = ServerUrl::new(address, tls);
            }
        }
        if sent_token.is_some() {
            server
                .check_transport("token", tls)
                .map_err(ClientError::options)?;
        }
        let http = BlockingHttpClient::new(sent_token.as_ref(), tls, RESPONSE_TIMEOUT);
        Ok(Self {
            token,
            tls: tls.clone(),
            server,
            http: http.map_err(ClientError::Runtime)?,
        })
    }

    /// The URL of the instance.
    pub fn url(&self) -> &str {
        self.server.as_str()
    }

    /// The certificates with which the client connects.
    pub fn tls(&self) -> &Tls {
        &self.tls
    }

    /// A client with the same token and certificates, for the nodes of the instance.
    pub fn async_client(&self) -> HttpClient {
        HttpClient::new(self.token.as_ref(), &self.tls, RESPONSE_TIMEOUT)
    }

    /// Connects to the instance of an instance file. Fails if it does not answer; a response that
    /// reports bad health is enough.
    pub fn connect(instance: &Instance) -> Result<Self, String> {
        let tls = instance.tls.as_ref().map(|files| Tls::load(files, false));
        let tls = tls.transpose().map_err(|error| error.to_string())?;
        // The URL is an address of this machine. If it has neither TLS nor a loopback address, the
        // instance was started with --insecure-transport.
        let tls = tls
            .unwrap_or_default()
            .for_own_server()
            .with_insecure_transport();
        let client = Self::new(&instance.url, instance.token_file.as_deref(), &tls);
        let mut client = client.map_err(|error| error.to_string())?;
        client.http.set_instance_id(&instance.id);
        let health = client.http.with_timeout(HEALTH_TIMEOUT);
        match health.get(&client.server, "/healthz") {
            Ok(_)
            | Err(
                HttpError::Refused(StatusCode::SERVICE_UNAVAILABLE, _)
                | HttpError::Status(StatusCode::SERVICE_UNAVAILABLE),
            ) => Ok(client),
            Err(error) => Err(error.to_string()),
        }
    }

    /// The names of the cluster's nodes.
    pub fn nodes(&self) -> Result<Vec<NodeName>, ClientError> {
        let nodes = self.status()?.nodes.into_iter();
        Ok(nodes.map(|node| node.name).collect())
    }

    /// Gets `/v1/status`.
    pub fn status(&self) -> Result<StatusSummary, ClientError> {
        self.get("/v1/status", &[])
    }

    /// Drains, resumes, adds or removes a node. Returns when the change is stored.
    pub fn change_node(&self, name: &str, command: NodeCommand) -> Result<(), ClientError> {
        const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');
        let name = utf8_percent_encode(name, ESCAPED);
        let (method, path) = match command {
            NodeCommand::Drain | NodeCommand::Resume => {
                (Method::POST, format!("/v1/nodes/{name}/{command}"))
            }
            NodeCommand::Add => (Method::PUT, format!("/v1/nodes/{name}")),
            NodeCommand::Remove => (Method::DELETE, format!("/v1/nodes/{name}")),
        };
        self.request(method, &path).map(drop)
    }

    /// Gets a JSON document.
    pub fn get<T: DeserializeOwned>(
        &self,
        path: &str,
        query: &[(&str, &str)],
    ) -> Result<T, ClientError> {
        self.get_with(path, &query)
    }

    /// Gets a JSON document, with the fields of `query` as the parameters of the URL.
    pub fn get_with<T: DeserializeOwned>(
        &self,
        path: &str,
        query: &impl Serialize,
    ) -> Result<T, ClientError> {
        let query = serde_urlencoded::to_string(query).map_err(|error| self.failed(error))?;
        let response =
            self.request(Method::GET, format!("{path}?{query}").trim_end_matches('?'))?;
        let body = self.read_body(response)?;
        serde_json::from_slice(&body).map_err(|error| {
            self.failed(format!(
                "this is not `leasehold run` or `leasehold driver` of this release: check that the URL is not \
                 that of a node ({path}: {})",
                limit_to_one_entry(&error.to_string())
            ))
        })
    }

    /// Gets a response of unlimited length.
    pub fn stream(&self, path: &str) -> Result<impl BufRead + use<>, ClientError> {
        Ok(BufReader::new(self.request(Method::GET, path)?))
    }

    /// Sends a request without a body.
    pub fn request(&self, method: Method, path: &str) -> Result<BodyReader, ClientError> {
        let is_command = method != Method::GET;
        self.check(self.http.request(method, &self.server, path), is_command)
    }

    /// Sends a JSON document, and gets one.
    pub fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T, ClientError> {
        let body = serde_json::to_vec(body).map_err(|error| self.failed(error))?;
        let response = self.check(self.http.post_json(&self.server, path, body), true)?;
        serde_json::from_reader(response.take(MAX_RESPONSE_BYTES))
            .map_err(|error| self.outcome_unknown(&error))
    }

    fn check(
        &self,
        response: Result<BodyReader, HttpError>,
        is_command: bool,
    ) -> Result<BodyReader, ClientError> {
        response.map_err(|error| match error.with_token_hint() {
            HttpError::Refused(status, detail) => ClientError::Refused(status, detail),
            // The request changes the cluster, and a proxy may answer with a server error after it
            // has passed the request on. So the change may have happened.
            HttpError::Status(status) if is_command && status.is_server_error() => {
                self.outcome_unknown(&format!("it answers {status}"))
            }
            HttpError::Unreachable(reason) if is_command => self.outcome_unknown(&reason),
            error => self.failed(error),
        })
    }

    fn failed(&self, why: impl Display) -> ClientError {
        ClientError::Failed(self.url().to_owned(), why.to_string())
    }

    fn outcome_unknown(&self, reason: &dyn Display) -> ClientError {
        let reason = limit_to_one_entry(&reason.to_string());
        self.failed(AdminError::outcome_unknown(&reason))
    }

    /// Reads a whole response.
    pub fn read_body(&self, response: impl Read) -> Result<Vec<u8>, ClientError> {
        let mut body = Vec::new();
        let read = response.take(MAX_RESPONSE_BYTES + 1).read_to_end(&mut body);
        if read.map_err(|error| self.failed(error))? as u64 > MAX_RESPONSE_BYTES {
            let why = format!("the response has more than {MAX_RESPONSE_BYTES} bytes");
            return Err(self.failed(why));
        }
        Ok(body)
    }
}

/// Parses the URL of a server to connect to. Its scheme must match `tls`.
pub fn server_url(text: &str, tls: &Tls) -> Result<ServerUrl, ClientError> {
    let url: ServerUrl = text.parse().map_err(ClientError::options)?;
    let why = match (url.is_https(), tls.is_enabled()) {
        (true, false) => "requires --trusted-ca-file, to verify the server with",
        (false, true) => "is not encrypted: use https://, or remove the flags for TLS",
        _ => return Ok(url),
    };
    Err(ClientError::Options(format!("{url} {why}")))
}
