//! Sends chunks of requests to one node over HTTP, for a `Transfer`.
//!
//! A node counts the requests that it gets, so a chunk must not arrive twice. After a failure,
//! [`Destination`] therefore decides whether the chunk certainly did not arrive and can be sent
//! again, or whether its fate is unknown.

use std::time::Duration;

use hyper::StatusCode;
use leasehold_embed::http_client::{HttpClient, HttpError, ServerUrl, read_body};
use leasehold_embed::statistics::REQUESTS;
use leasehold_exchange::chunk::{ChunkReply, MAX_CHUNK_BYTES};
use leasehold_exchange::compression::Compression;
use leasehold_exchange::message::{Encoded, PacketEncoding};
use leasehold_exchange::partition_writer::Delivery;
use leasehold_exchange::stats::PacketStats;
use leasehold_format::model::ids::NodeName;
use tokio::time::timeout;

use crate::error::{ReplayError, Warning};

/// How long to wait for the reply to a chunk. After this time, it is unknown whether the node has
/// counted the chunk.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// A node, and the totals of the chunks that were sent to it.
pub struct Destination {
    /// The name of the node.
    pub name: NodeName,
    /// `None` if the node has no HTTP server that the driver knows.
    pub(crate) url: Option<ServerUrl>,
    /// The encoding of the next chunk.
    pub encoding: PacketEncoding,
    /// The number of requests (rows of chunks) that the node has confirmed as counted.
    pub counted: u64,
    /// The total sizes of the chunks that have reached the node, or may have reached it.
    pub sent: PacketStats,
    /// The strongest compression that any chunk in `sent` has used.
    pub compression: Compression,
    /// The compression of the chunk that is being sent.
    in_flight_compression: Compression,
    /// The sizes of the chunk that is being sent. They are added to `sent` unless the chunk
    /// certainly fails.
    in_flight_stats: PacketStats,
    /// Whether the latest chunk has failed. Only the first failure of a series is reported.
    is_failing: bool,
}

impl Destination {
    pub(crate) fn new(name: NodeName, url: Option<ServerUrl>, encoding: PacketEncoding) -> Self {
        Self {
            name,
            url,
            encoding,
            counted: 0,
            sent: PacketStats::default(),
            compression: Compression::None,
            in_flight_compression: Compression::None,
            in_flight_stats: PacketStats::default(),
            is_failing: false,
        }
    }

    /// Sends a chunk. Pass the result to [`on_result`](Self::on_result) before you send the next
    /// chunk to this node.
    pub(crate) fn send(
        &mut self,
        http: HttpClient,
        chunk: Encoded,
    ) -> impl Future<Output = Result<ChunkReply, HttpError>> + use<> {
        self.in_flight_compression = chunk.compression;
        self.in_flight_stats = chunk.stats;
        let content_type = match self.encoding.version {
            0 => "application/json",
            _ => "application/octet-stream",
        };
        let url = self.url.clone().ok_or_else(|| {
            let why = "it has no HTTP address: start `leasehold node` with --listen and an address that the driver reaches";
            HttpError::NoConnection(why.to_owned())
        });
        let exchange = async move {
            let response = http
                .post(&url?, REQUESTS, content_type, chunk.bytes)
                .await?;
            let body = read_body(response, MAX_CHUNK_BYTES).await?;
            serde_json::from_slice(&body)
                .map_err(|error| HttpError::Unreachable(format!("invalid reply: {error}")))
        };
        async {
            let late = |_| HttpError::Unreachable(format!("no reply within {REPLY_TIMEOUT:?}"));
            timeout(REPLY_TIMEOUT, exchange).await.map_err(late)?
        }
    }

    /// Decides whether the node may have counted the chunk. Also returns an error if further chunks
    /// are useless.
    pub(crate) fn on_result(
        &mut self,
        result: Result<ChunkReply, HttpError>,
        mut warn: impl FnMut(Warning),
    ) -> (Delivery, Option<ReplayError>) {
        let was_failing = std::mem::replace(&mut self.is_failing, result.is_err());
        let name = &self.name;
        let delivery = match result {
            Ok(reply) => Delivery::Replied(reply),
            // The node has certainly not counted the chunk, so its rows can be sent again. Status
            // 415 means that the node has restarted with other versions of the exchange, which we
            // learn when we next fetch the routes.
            Err(
                error @ (HttpError::NoConnection(_)
                | HttpError::Refused(StatusCode::UNSUPPORTED_MEDIA_TYPE, _)),
            ) => {
                if !was_failing {
                    warn(Warning::NotSent(name.clone(), error));
                }
                return (Delivery::Failed, None);
            }
            // The node may have counted the chunk although we have no reply. Sending it again could
            // count its requests twice.
            Err(error) if error.is_temporary() => {
                warn(Warning::NoReply(name.clone(), error));
                Delivery::Unknown
            }
            Err(error) => {
                let error = ReplayError::Refused(name.clone(), error);
                return (Delivery::Failed, Some(error));
            }
        };
        self.compression = self.compression.max(self.in_flight_compression);
        self.sent.add(&self.in_flight_stats);
        (delivery, None)
    }
}
