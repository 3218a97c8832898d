//! Memory limit for responses and large request bodies.
//!
//! All responses that are being created or sent share one budget. Streamed responses need none.

use std::sync::Arc;
use std::time::Duration;

use axum::BoxError;
use axum::body::{Body, HttpBody, to_bytes};
use axum::extract::{Request, State};
use axum::http::header::CONTENT_LENGTH;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http_body_util::BodyExt;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::yield_now;
use tokio::time::timeout;
use tokio_stream::StreamExt;

use crate::server::extract::ApiError;

/// Memory for all responses together, bytes.
const MAX_RESPONSE_MEMORY: usize = 64 * 1024 * 1024;

/// Responses of up to this many bytes need no reservation, because the limit on connections already
/// bounds their total size.
const MAX_UNCOUNTED_BYTES: usize = 16 * 1024;

/// Time that a request waits for memory.
const RESERVE_TIMEOUT: Duration = Duration::from_secs(2);

/// All streamed responses take turns at this lock, once for each piece of their bodies. Hundreds of
/// streams would otherwise occupy all threads of the runtime.
static STREAM_LOCK: Semaphore = Semaphore::const_new(1);

/// Memory for responses. Clones share the budget.
#[derive(Clone, Debug)]
pub(crate) struct MemoryBudget(Arc<Semaphore>);

impl Default for MemoryBudget {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(MAX_RESPONSE_MEMORY)))
    }
}

impl MemoryBudget {
    /// Reserves memory, at most the whole budget.
    pub(crate) async fn reserve(&self, bytes: usize) -> Result<MemoryReservation, ApiError> {
        let permits = bytes.min(MAX_RESPONSE_MEMORY) as u32;
        let reserved = Arc::clone(&self.0).acquire_many_owned(permits);
        match timeout(RESERVE_TIMEOUT, reserved).await {
            Ok(Ok(permits)) => Ok(MemoryReservation(permits)),
            _ => Err(memory_exhausted()),
        }
    }
}

/// Reserved memory. Dropping it returns the memory to the budget.
#[derive(Debug)]
pub(crate) struct MemoryReservation(OwnedSemaphorePermit);

/// Marks a response that needs no further reservation: its memory is reserved already, or static.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Accounted;

impl MemoryReservation {
    /// Adjusts the reservation to the size of a finished response.
    fn resize(&mut self, bytes: usize) -> Result<(), ApiError> {
        let needed = bytes.min(MAX_RESPONSE_MEMORY);
        let reserved = self.0.num_permits();
        if let Some(surplus) = reserved.checked_sub(needed) {
            drop(self.0.split(surplus));
            return Ok(());
        }
        // The response is larger than its reservation. Fail instead of waiting for more of the
        // budget, because the response would occupy its memory during the wait.
        let budget = Arc::clone(self.0.semaphore());
        let more = budget.try_acquire_many_owned((needed - reserved) as u32);
        self.0.merge(more.map_err(|_| memory_exhausted())?);
        Ok(())
    }

    /// Keeps the memory reserved until the response is sent. If the size of the body is known, the
    /// reservation is first adjusted to that size.
    pub(crate) async fn hold_until_sent(
        mut self,
        response: Response,
    ) -> Result<Response, ApiError> {
        let (mut parts, body) = response.into_parts();
        parts.extensions.insert(Accounted);
        let body = if body.size_hint().exact().is_some() {
            let bytes = to_bytes(body, usize::MAX).await;
            let bytes = bytes.map_err(|error| ApiError::internal(error.to_string()))?;
            self.resize(bytes.len())?;
            // The connection drops the body before it has sent the last bytes, so the bytes own the
            // reservation.
            Body::from(Bytes::from_owner(ReservedBytes {
                bytes,
                _reserved: self,
            }))
        } else {
            Body::new(body.map_frame(move |frame| {
                let _ = &self;
                frame
            }))
        };
        Ok(Response::from_parts(parts, body))
    }
}

struct ReservedBytes {
    bytes: Bytes,
    _reserved: MemoryReservation,
}

impl AsRef<[u8]> for ReservedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// A streamed body. Each chunk is created when the connection can send it.
pub(crate) fn stream<T: Into<Bytes> + Send + 'static, E: Into<BoxError> + Send + 'static>(
    chunks: impl Iterator<Item = Result<T, E>> + Send + 'static,
) -> Body {
    let chunks = tokio_stream::iter(chunks).then(async |chunk| {
        let _permit = STREAM_LOCK.acquire().await;
        yield_now().await;
        chunk
    });
    Body::from_stream(chunks)
}

/// Middleware that reserves memory for the body of a request, up to a limit, until the response
/// begins.
pub(crate) async fn account_body(
    State((memory, limit)): State<(MemoryBudget, usize)>,
    request: Request,
    next: Next,
) -> Response {
    let size = request.headers().get(CONTENT_LENGTH);
    let size = size.and_then(|size| size.to_str().ok()?.parse::<usize>().ok());
    match memory.reserve(size.unwrap_or(limit).min(limit)).await {
        Ok(_reserved) => next.run(request).await,
        Err(error) => error.into_response(),
    }
}

/// Middleware that reserves memory for responses without a reservation.
pub(crate) async fn account_response(
    State(memory): State<MemoryBudget>,
    request: Request,
    next: Next,
) -> Response {
    let response = next.run(request).await;
    let size = response.body().size_hint().exact().unwrap_or(0) as usize;
    if size <= MAX_UNCOUNTED_BYTES || response.extensions().get::<Accounted>().is_some() {
        return response;
    }
    match Arc::clone(&memory.0).try_acquire_owned() {
        Ok(permit) => MemoryReservation(permit)
            .hold_until_sent(response)
            .await
            .into_response(),
        Err(_) => memory_exhausted().into_response(),
    }
}

fn memory_exhausted() -> ApiError {
    ApiError::unavailable("the memory for responses is exhausted: try again later")
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::pin::Pin;
    use std::task::{Context, Waker};

    use super::*;

    fn has_chunk(body: &mut Body) -> bool {
        let mut context = Context::from_waker(Waker::noop());
        Pin::new(body).poll_frame(&mut context).is_ready()
    }

    #[tokio::test]
    async fn only_one_stream_at_a_time_sends_a_chunk() {
        let [mut first, mut second] =
            ["first", "second"].map(|chunk| stream([Ok::<_, Infallible>(chunk)].into_iter()));
        // The first stream takes the lock, and lets other tasks run before it sends.
        assert!(!has_chunk(&mut first));
        for _ in 0..10 {
            assert!(!has_chunk(&mut second));
        }
        assert_eq!(to_bytes(first, usize::MAX).await.unwrap(), "first");
        assert_eq!(to_bytes(second, usize::MAX).await.unwrap(), "second");
    }
}
