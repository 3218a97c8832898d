//! The connection of a driver's process to the process of the nodes, which registers its URL in the store that both
//! share.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::io::AsyncReadExt;
use tokio_io_timeout::TimeoutStream;
use tracing::{info, warn};

use crate::cluster::message::{ClusterInfo, Message};
use crate::daemon::commands::CommandQueue;
use crate::daemon::http_client::{HttpClient, ServerUrl, ServerUrlError};
use crate::daemon::message_stream::MessageReader;
use crate::daemon::registration::registered_url;
use crate::daemon::sockets::{CONNECT_PATH, NODES_CONNECTION, PROTOCOL, PeerKind};
use crate::daemon::tls::Tls;
use crate::daemon::transfer::transfer;
use crate::metastorage::store::Metastorage;
use crate::model::topology::ReaderVersion;
use crate::retry::Backoff;

/// Time without data after which the connection counts as lost. The other process sends cluster time every 2 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// Time-out for the response to the request that connects.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum number of bytes that are read at once before the first message has arrived.
const READ_BUFFER_SIZE: usize = 4 * 1024;

/// Maximum size of a message, bytes. The replicas of 16 million groups take half of it.
const MAX_MESSAGE_SIZE: usize = 1 << 30;

/// Connects to the process of the nodes.
pub struct NodesConnector {
    store: Arc<dyn Metastorage>,
    http: HttpClient,
}

/// An open connection to the process of the nodes.
pub struct NodesConnection {
    /// URL of that process.
    pub url: ServerUrl,
    stream: Pin<Box<TimeoutStream<TokioIo<Upgraded>>>>,
    messages: MessageReader,
}

impl NodesConnector {
    /// A connector that finds the URL in `store`, with the token that the server may require.
    pub fn new(store: Arc<dyn Metastorage>, token: Option<&str>, tls: &Tls) -> Self {
        let http = HttpClient::new(token, tls, RESPONSE_TIMEOUT);
        Self { store, http }
    }

    /// Connects, and receives what a driver needs to know of the cluster. Tries until it succeeds.
    pub async fn join(&self, report: impl FnMut(&str)) -> (NodesConnection, ClusterInfo) {
        retry(report, || self.try_join()).await
    }

    async fn try_join(&self) -> Result<(NodesConnection, ClusterInfo), String> {
        let mut connection = self.try_connect().await?;
        match connection.receive_cluster_info().await {
            Ok(info) => Ok((connection, info)),
            Err(error) => Err(format!("the nodes at {}: {error}", connection.url)),
        }
    }

    /// Connects, and waits for the first data: only then the connection is known to work.
    async fn try_connect(&self) -> Result<NodesConnection, String> {
        let store = Arc::clone(&self.store);
        let url = tokio::task::spawn_blocking(move || registered_url(&*store)).await;
        let url = url.map_err(|error| error.to_string())?;
        let url = url.map_err(|error| error.to_string())?;
        let url = url.ok_or("no process with nodes uses this store yet")?;
        let url: ServerUrl = (url.parse()).map_err(|error: ServerUrlError| error.to_string())?;
        let path = format!("{CONNECT_PATH}?driver={}", ReaderVersion::default());
        let (stream, _) = (self.http.upgrade(&url, &path, PROTOCOL).await)
            .map_err(|error| format!("the nodes at {url}: {error}"))?;
        let mut stream = TimeoutStream::new(stream);
        stream.set_read_timeout(Some(IDLE_TIMEOUT));
        stream.set_write_timeout(Some(IDLE_TIMEOUT));
        let mut connection = NodesConnection {
            url,
            stream: Box::pin(stream),
            messages: MessageReader::new(MAX_MESSAGE_SIZE),
        };
        match connection.receive().await {
            Ok(()) => Ok(connection),
            Err(error) => Err(format!("the nodes at {}: {error}", connection.url)),
        }
    }

    /// Passes messages between the event loop and the nodes, and connects again when the connection is lost. Ends after
    /// the event loop.
    pub async fn maintain(self, mut connection: NodesConnection, commands: CommandQueue) {
        loop {
            let (stream, messages) = (connection.stream, Some(connection.messages));
            let peer = PeerKind::MainProcess;
            let reason = transfer(stream, NODES_CONNECTION, peer, messages, &commands).await;
            if commands.has_ended() {
                return;
            }
            warn!("link to the nodes lost: {reason}");
            sleep(Backoff::to_connect().next_delay()).await;
            connection = retry(|error| info!("{error}"), || self.try_connect()).await;
            info!(url = %connection.url, "connected to the nodes again");
        }
    }
}

impl NodesConnection {
    /// Receives the first message.
    async fn receive_cluster_info(&mut self) -> Result<ClusterInfo, String> {
        loop {
            while let Some(first) = self.messages.read(1).map_err(|error| error.to_string())? {
                if let Some(Message::ClusterInfo(info)) = first.into_iter().next() {
                    return Ok(*info);
                }
            }
            self.receive().await?;
        }
    }

    /// Waits for data and adds it to `messages`.
    async fn receive(&mut self) -> Result<(), String> {
        let mut buffer = BytesMut::with_capacity(READ_BUFFER_SIZE);
        let read = self.stream.read_buf(&mut buffer).await;
        if read.map_err(|error| error.to_string())? == 0 {
            return Err("it closes the connection".to_owned());
        }
        self.messages.feed(&buffer);
        Ok(())
    }
}

/// Repeats an attempt until it succeeds. Reports an error when it differs from the previous one.
async fn retry<T, F: Future<Output = Result<T, String>>>(
    mut report: impl FnMut(&str),
    attempt: impl Fn() -> F,
) -> T {
    let mut reported = String::new();
    let mut backoff = Backoff::to_connect();
    loop {
        match attempt().await {
            Ok(result) => return result,
            Err(error) if error != reported => {
                report(&error);
                reported = error;
            }
            Err(_) => {}
        }
        sleep(backoff.next_delay()).await;
    }
}

#[allow(clippy::disallowed_methods, reason = "a driver runs in real time")]
async fn sleep(time: Duration) {
    tokio::time::sleep(time).await;
}
