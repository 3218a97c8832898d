//! The Tokio runtime on which the blocking store runs its requests to etcd, and the raw HTTP/2
//! requests that the etcd client library does not offer. One of these finds out how large a request
//! may be, which limits the size of a batch.

use std::future::{Future, poll_fn};
use std::io;
use std::sync::LazyLock;
use std::time::Duration;

use http_body_util::BodyExt;
use leasehold_metastorage::store::{Reason, ReasonKind, StoreError};
use tokio::runtime::{Builder, Runtime};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::codegen::http::{Request, Response};
use tonic::transport::Endpoint;

use crate::etcd::error::parse_request_limit;

/// The runtime of all connections to etcd. It is never dropped, because that would panic in a task
/// of another runtime.
pub(crate) fn runtime() -> Result<&'static Runtime, StoreError> {
    static RUNTIME: LazyLock<io::Result<Runtime>> = LazyLock::new(|| {
        let mut builder = Builder::new_multi_thread();
        let builder = builder.worker_threads(1).thread_name("etcd");
        builder.enable_all().build()
    });
    let runtime = RUNTIME.as_ref();
    runtime.map_err(|error| {
        let reason = Reason::new(ReasonKind::Io, format!("can't start a thread: {error}"));
        StoreError::Unavailable(reason.with_source(error))
    })
}

/// Waits for the reply to a request, which must have a time-out.
pub(crate) fn block_on<T>(
    request: impl Future<Output = Result<T, StoreError>>,
) -> Result<T, StoreError> {
    runtime()?.block_on(request)
}

#[allow(
    clippy::disallowed_methods,
    reason = "requests to a real server take real time"
)]
pub(crate) async fn sleep(time: Duration) {
    tokio::time::sleep(time).await;
}

/// Sends an HTTP/2 request over a new connection.
pub(crate) async fn send(
    endpoint: &Endpoint,
    request: Request<Body>,
) -> Result<Response<Body>, tonic::transport::Error> {
    let mut channel = endpoint.connect_lazy();
    poll_fn(|context| channel.poll_ready(context)).await?;
    channel.call(request).await
}

/// Finds out the maximum size of a request in bytes, or `None` if the member does not report it.
///
/// etcd does not publish `--max-request-bytes`. But gRPC's limit depends on it, and gRPC names it
/// as soon as it reads a larger length at the start of a message. So this sends a header that
/// announces 2 GB, and nothing else.
pub(crate) async fn probe_request_limit(endpoint: &Endpoint) -> Option<u64> {
    /// The header of a gRPC message that is not compressed and claims to have 0x7F7F7F7F bytes.
    const OVERSIZED_HEADER: &str = "\0\x7f\x7f\x7f\x7f";

    let uri = endpoint.uri().to_string();
    let uri = format!("{}/etcdserverpb.KV/Range", uri.trim_end_matches('/'));
    let request = Request::post(uri)
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(Body::new(OVERSIZED_HEADER.to_owned()))
        .ok()?;
    let (head, mut body) = send(endpoint, request).await.ok()?.into_parts();
    let mut status = Status::from_header_map(&head.headers);
    while status.is_none() {
        // With TLS, the gRPC status is not in the headers, but in the trailers after the body.
        let trailers = body.frame().await?.ok()?.into_trailers();
        status = trailers.ok().as_ref().and_then(Status::from_header_map);
    }
    parse_request_limit(status?.message())
}
