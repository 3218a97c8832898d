//! The layers that every server puts around its routes: authorization, limits and metrics.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use axum::extract::{DefaultBodyLimit, MatchedPath, Request, State};
use axum::http::{Method, StatusCode, Uri};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use leasehold_metadata::catalog::command::AdminError;
use tokio::time::timeout;
use tower_http::timeout::RequestBodyTimeoutLayer;

use crate::server::app::RequestMetrics;
use crate::server::auth::{self, Access};
use crate::server::extract::ApiError;
use crate::server::memory::{self, MemoryBudget};
use crate::server::roles::RouteRoles;

/// Largest request body, bytes. Some routes have their own limit.
const MAX_BODY_BYTES: usize = 64 * 1024;

/// Longest pause between two parts of a request body.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// Time from the head of a request to the head of its response. Includes the request body.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Adds authorization, limits for bodies, memory and time, and metrics to all routes.
pub(crate) fn with_layers(
    routes: Router,
    roles: RouteRoles,
    access: Arc<Access>,
    memory: MemoryBudget,
    metrics: RequestMetrics,
) -> Router {
    routes
        .layer(DefaultBodyLimit::max(MAX_BODY_BYTES))
        .layer(RequestBodyTimeoutLayer::new(BODY_TIMEOUT))
        .layer(from_fn_with_state(memory, memory::account_response))
        .layer(from_fn_with_state((access, Arc::new(roles)), auth::check))
        .layer(from_fn_with_state(metrics, measure_request))
}

pub(super) async fn method_not_allowed(method: Method, uri: Uri) -> ApiError {
    let detail = format!("no method {method} for {}: see /openapi.json", uri.path());
    ApiError::new(StatusCode::METHOD_NOT_ALLOWED, detail)
}

/// Middleware that responds with 503 if a handler takes longer than `REQUEST_TIMEOUT`, and records
/// the status and the duration of each request in the metrics.
#[allow(clippy::disallowed_methods, reason = "measures real time")]
async fn measure_request(
    State(metrics): State<RequestMetrics>,
    request: Request,
    next: Next,
) -> Response {
    let route = request.extensions().get::<MatchedPath>().cloned();
    let is_command = !request.method().is_safe();
    let start = Instant::now();
    let response = match timeout(REQUEST_TIMEOUT, next.run(request)).await {
        Ok(response) => response,
        Err(_) => {
            let mut detail = format!("no response within {} seconds", REQUEST_TIMEOUT.as_secs());
            if is_command {
                detail = AdminError::outcome_unknown(&detail).to_string();
            }
            ApiError::unavailable(detail).into_response()
        }
    };
    let route = route.as_ref().map_or("none", MatchedPath::as_str);
    metrics.record(route, response.status(), start.elapsed());
    response
}
