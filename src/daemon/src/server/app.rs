//! The state that all request handlers of a driver's server share. Besides the view and the command
//! queue, [`App`] holds the limits on threads, memory and streams that keep many clients from
//! overloading the process.

use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Registry, Unit};
use serde::Serialize;
use tokio::sync::{Semaphore, watch};
use tokio_stream::wrappers::WatchStream;
use tokio_stream::{Stream, StreamExt};

use crate::commands::{CommandQueue, OperationParser};
use crate::server::api::Formats;
use crate::server::auth::Access;
use crate::server::extract::{ApiError, Json};
use crate::server::memory::MemoryBudget;
use crate::view::View;

/// Maximum number of requests that work on blocking threads at the same time. Further requests
/// wait.
const MAX_BLOCKING_REQUESTS: usize = 4;

/// Maximum number of connected node processes. They don't count towards the limit for ordinary HTTP
/// connections.
pub(crate) const MAX_NODE_CONNECTIONS: usize = 1_024;

/// Maximum number of backups that are sent at the same time.
const MAX_BACKUPS: usize = 2;

/// Maximum number of open event streams. They don't count towards the limit for ordinary HTTP
/// connections.
const MAX_EVENT_STREAMS: usize = 128;

/// Memory that is reserved for a large JSON response before its size is known.
const JSON_RESPONSE_BYTES: usize = 4 * 1024 * 1024;

/// Everything that the caller of `serve` provides to the HTTP server of a driver or a simulated
/// cluster.
#[derive(Clone)]
pub struct Service {
    /// The state of the cluster.
    pub view: Arc<View>,
    /// The queue through which handlers change the cluster. `None` if the server is read-only.
    pub commands: Option<CommandQueue>,
    /// Validates the body of `POST /v1/operations`.
    pub parse_operation: OperationParser,
    /// Authentication and permissions.
    pub access: Access,
}

/// The state that all request handlers share.
#[derive(Clone)]
pub(crate) struct App {
    pub view: Arc<View>,
    pub commands: Option<CommandQueue>,
    pub(crate) parse_operation: OperationParser,
    pub access: Arc<Access>,
    pub shutdown: ShutdownSignal,
    pub memory: MemoryBudget,
    pub format_sizes: Arc<FormatSizes>,
    pub request_metrics: RequestMetrics,
    blocking_permits: Arc<Semaphore>,
    /// Only `/metrics` uses this permit for a blocking thread, so it answers even while other
    /// requests hold all of `blocking_permits`.
    pub metrics_permit: Arc<Semaphore>,
    pub node_permits: Arc<Semaphore>,
    pub backup_permits: Arc<Semaphore>,
    pub stream_permits: Arc<Semaphore>,
}

impl App {
    pub(crate) fn new(service: Service, shutdown: ShutdownSignal) -> Self {
        let permits = |count| Arc::new(Semaphore::new(count));
        Self {
            view: service.view,
            commands: service.commands,
            parse_operation: service.parse_operation,
            access: Arc::new(service.access),
            shutdown,
            memory: MemoryBudget::default(),
            format_sizes: Arc::default(),
            request_metrics: RequestMetrics::default(),
            blocking_permits: permits(MAX_BLOCKING_REQUESTS),
            metrics_permit: permits(1),
            node_permits: permits(MAX_NODE_CONNECTIONS),
            backup_permits: permits(MAX_BACKUPS),
            stream_permits: permits(MAX_EVENT_STREAMS),
        }
    }

    /// Asks the event loop to copy the present peers and traffic counts into the view, and waits
    /// briefly for that.
    pub(crate) async fn refresh_exchange(&self) {
        if let Some(commands) = &self.commands {
            commands.refresh_exchange().await;
        }
    }

    /// Creates a large JSON response on a blocking thread.
    pub(crate) async fn respond_json<T: Serialize>(
        &self,
        work: impl FnOnce(&View) -> Result<T, ApiError> + Send + 'static,
    ) -> Result<Response, ApiError> {
        let work = |view: &View| Ok(Json(work(view)?).into_response());
        self.respond_large(JSON_RESPONSE_BYTES, Box::new(work))
            .await
    }

    /// Creates a large response on a blocking thread. Reserves `bytes` of memory for it first.
    pub(crate) async fn respond_large(
        &self,
        bytes: usize,
        work: BlockingWork<Response>,
    ) -> Result<Response, ApiError> {
        let reservation = self.memory.reserve(bytes).await?;
        reservation
            .hold_until_sent(self.run_blocking(work).await?)
            .await
    }

    /// Runs work on a blocking thread: store calls and passes over all leases.
    pub(crate) async fn run_blocking<T: Send + 'static>(
        &self,
        work: BlockingWork<T>,
    ) -> Result<T, ApiError> {
        self.run_blocking_with(&self.blocking_permits, work).await
    }

    /// Like [`run_blocking`](Self::run_blocking), with a permit of another semaphore.
    pub(crate) async fn run_blocking_with<T: Send + 'static>(
        &self,
        permits: &Arc<Semaphore>,
        work: BlockingWork<T>,
    ) -> Result<T, ApiError> {
        let permit = Arc::clone(permits).acquire_owned().await;
        let permit = permit.map_err(|_| ApiError::internal("the server is shutting down"))?;
        let view = Arc::clone(&self.view);
        let task = tokio::task::spawn_blocking(move || {
            // The permit is held until the work ends, also if the client has disconnected.
            let _permit = permit;
            work(&view)
        });
        task.await.unwrap_or_else(|error| {
            tracing::error!(%error, "request handler panicked");
            Err(ApiError::panicked())
        })
    }
}

/// Work for a blocking thread. Boxed, because tokio's task code is compiled again for each type of
/// closure.
pub(crate) type BlockingWork<T> = Box<dyn FnOnce(&View) -> Result<T, ApiError> + Send>;

/// Notifies tasks of the shutdown of the server. Clones share the signal.
#[derive(Clone, Debug)]
pub(crate) struct ShutdownSignal(watch::Receiver<bool>);

impl ShutdownSignal {
    /// A signal, and the sender that triggers it with `true`.
    pub(crate) fn new() -> (watch::Sender<bool>, Self) {
        let (sender, receiver) = watch::channel(false);
        (sender, Self(receiver))
    }

    /// Waits until the server shuts down.
    pub(crate) async fn wait(&mut self) {
        let _ = self.0.wait_for(|is_stopping| *is_stopping).await;
    }

    /// Ends a stream when the server shuts down.
    pub(crate) fn end_stream<T>(self, stream: impl Stream<Item = T>) -> impl Stream<Item = T> {
        let shutdown = WatchStream::new(self.0).filter(|is_stopping| *is_stopping);
        let items = stream.map(Some).chain(tokio_stream::once(None));
        items.merge(shutdown.map(|_| None)).map_while(|item| item)
    }
}

/// Sizes of the newest batch in all formats, measured at most once per batch.
#[derive(Debug, Default)]
pub(crate) struct FormatSizes(Mutex<Option<Arc<Formats>>>);

impl FormatSizes {
    /// Encodes the newest batch in each format, or an empty one if none is stored. Blocks.
    pub(crate) fn measure_newest(&self, view: &View) -> Arc<Formats> {
        let (revision, batch) = match view.leases() {
            Some(update) => (update.revision, update.batch.clone()),
            None => Default::default(),
        };
        // Concurrent callers wait for the first one and get its result.
        let mut last = self.0.lock();
        if let Some(last) = last.as_ref()
            && last.revision == revision
        {
            return Arc::clone(last);
        }
        let formats = Arc::new(Formats::of(revision, &batch));
        *last = Some(Arc::clone(&formats));
        formats
    }
}

type Labels<const N: usize> = [(&'static str, String); N];

/// Number and duration of the HTTP requests by route. Clones share the metrics.
#[derive(Clone, Debug)]
pub(crate) struct RequestMetrics {
    count: Family<Labels<2>, Counter>,
    duration: Family<Labels<1>, Histogram, fn() -> Histogram>,
}

impl Default for RequestMetrics {
    fn default() -> Self {
        Self {
            count: Family::default(),
            // From 50 µs to 13 s.
            duration: Family::new_with_constructor(|| {
                Histogram::new(exponential_buckets(5e-5, 4.0, 10))
            }),
        }
    }
}

impl RequestMetrics {
    pub(crate) fn register(&self, registry: &mut Registry) {
        let help = "Completed HTTP requests by route and status code";
        registry.register("http_requests", help, self.count.clone());
        let help = "Time from the head of an HTTP request to the head of its response";
        registry.register_with_unit("http_request", help, Unit::Seconds, self.duration.clone());
    }

    pub(crate) fn record(&self, route: &str, status: StatusCode, duration: Duration) {
        let route = ("route", route.to_owned());
        let code = ("code", status.as_str().to_owned());
        self.count.get_or_create(&[route.clone(), code]).inc();
        let durations = self.duration.get_or_create(&[route]);
        durations.observe(duration.as_secs_f64());
    }
}
