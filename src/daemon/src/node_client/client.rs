//! Sends requests from a driver to the HTTP servers of its connected nodes. The [`NodeDirectory`]
//! looks up a node's address in the view. The statistics poller uses it to fetch the load of each
//! node.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hyper::Response;
use hyper::body::Incoming;
use hyper::header::CONTENT_TYPE;
use leasehold_embed::bearer::BearerTokens;
use leasehold_embed::http_client::{HttpClient, HttpError, ServerUrl, read_body};
use leasehold_embed::tls::Tls;
use leasehold_format::model::ids::NodeName;
use leasehold_sketch::encoding::{Encoding, SketchError};
use serde::de::DeserializeOwned;
use thiserror::Error;

use crate::view::View;

/// Maximum size of a JSON response in bytes. It is enough for a node's summary of 100,000 tables.
const MAX_JSON_SIZE: usize = 8 * 1024 * 1024;

/// Why a request to a node failed.
#[derive(Debug, Error)]
pub(crate) enum NodeClientError {
    /// The node is not connected any more.
    #[error("it is not connected")]
    Disconnected,
    /// The node has not sent the address of its server.
    #[error(
        "the address of its HTTP server is unknown. An embedded node has none; start `leasehold node` with \
         --listen and an address that the driver reaches"
    )]
    NoAddress,
    /// The address that the node has sent is invalid.
    #[error("`{0}` is not an address")]
    BadAddress(String),
    /// There is no response, or the connection broke.
    #[error("it does not answer: {0}")]
    Unreachable(String),
    /// The request took longer than this time-out.
    #[error("it took longer than {0:?}")]
    Timeout(Duration),
    /// The response reports an error.
    #[error("{0}")]
    Refused(String),
    /// The content type of the response is unknown.
    #[error("it answers with the content type `{0}`")]
    ContentType(String),
    /// The response is not the expected JSON.
    #[error("its answer makes no sense: {0}")]
    InvalidJson(String),
    /// The statistics can't be decoded.
    #[error("its statistics can't be read: {0}")]
    InvalidStatistics(#[from] SketchError),
    /// The response is from another node, or from another incarnation.
    #[error("`{0}` answers, or another incarnation of the node")]
    WrongNode(String),
    /// The node has no statistics of the requested window, because it has just started or its clock
    /// is behind.
    #[error("it has not measured the last 10 s yet")]
    NoWindow,
}

impl From<HttpError> for NodeClientError {
    fn from(error: HttpError) -> Self {
        match error {
            HttpError::NoConnection(why) | HttpError::Unreachable(why) => Self::Unreachable(why),
            error => Self::Refused(error.to_string()),
        }
    }
}

/// Time-out for the head of a response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Knows the servers of connected nodes. Clones share the view and the connections.
#[derive(Clone)]
pub struct NodeDirectory {
    pub(super) view: Arc<View>,
    http: HttpClient,
    tls: Tls,
}

impl NodeDirectory {
    /// Creates a directory of the nodes that are connected according to `view`. `token` is sent
    /// with each request, because their servers may require it. If this process has TLS, their
    /// servers must have it too.
    pub fn new(view: Arc<View>, token: Option<&BearerTokens>, tls: &Tls) -> Self {
        let http = HttpClient::new(token, tls, RESPONSE_TIMEOUT);
        let tls = tls.clone();
        Self { view, http, tls }
    }

    /// Sends a GET request to a node.
    ///
    /// # Errors
    /// If the node is not connected, has no valid address, or does not answer, or if its response
    /// reports an error.
    pub(crate) async fn get(
        &self,
        node: &NodeName,
        path: &str,
    ) -> Result<Response<Incoming>, NodeClientError> {
        Ok(self.http.get(&self.server(node)?, path).await?)
    }

    fn server(&self, node: &NodeName) -> Result<ServerUrl, NodeClientError> {
        let exchange = self.view.exchange();
        let mut peers = exchange.peers.iter();
        let peer = peers.find(|peer| peer.name == *node && peer.is_connected());
        let address = &peer.ok_or(NodeClientError::Disconnected)?.address;
        let address = address.as_ref().ok_or(NodeClientError::NoAddress)?;
        let parsed: Result<SocketAddr, _> = address.parse();
        let parsed = parsed.map_err(|_| NodeClientError::BadAddress(address.clone()));
        Ok(ServerUrl::new(parsed?, &self.tls))
    }
}

/// Reads a JSON response.
///
/// # Errors
/// If it is not the expected JSON, or larger than 8 MiB.
pub(crate) async fn read_json<T: DeserializeOwned>(
    response: Response<Incoming>,
) -> Result<T, NodeClientError> {
    let content_type = content_type(&response);
    if Encoding::from_content_type(&content_type) != Some(Encoding::Json) {
        return Err(NodeClientError::ContentType(content_type));
    }
    let value = serde_json::from_slice(&read_body(response, MAX_JSON_SIZE).await?);
    value.map_err(|error| NodeClientError::InvalidJson(error.to_string()))
}

/// The content type of a response, cut after 64 characters.
pub(crate) fn content_type(response: &Response<Incoming>) -> String {
    let value = response.headers().get(CONTENT_TYPE);
    let value = value.and_then(|value| value.to_str().ok());
    value.unwrap_or_default().chars().take(64).collect()
}
