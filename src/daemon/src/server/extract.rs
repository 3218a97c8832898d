//! Errors of the HTTP API, and request extractors that report them.
//!
//! All errors are problem details (RFC 9457). The extractors wrap those of axum, whose errors are
//! plain text.

use std::fmt::Display;
use std::net::IpAddr;
use std::str::FromStr;

use axum::body::Bytes;
use axum::extract::{self, FromRequest, FromRequestParts, Request};
use axum::http::StatusCode;
use axum::http::header::{CONTENT_TYPE, HeaderName, RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use leasehold_metadata::catalog::command::AdminError;
use leasehold_metadata::records::ReadError;
use leasehold_metastorage::store::StoreError;
use leasehold_text::encoding::decode_text;
use leasehold_text::message::limit_message;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::server::api::Problem;

const DAMAGE_HINT: &str = ". `leasehold verify` lists all damage";

/// A status code, and what is wrong.
#[derive(Debug)]
pub struct ApiError {
    /// The HTTP status of the response.
    pub status: StatusCode,
    /// The message for the client.
    pub detail: String,
}

impl ApiError {
    /// An error with this status and message.
    pub fn new(status: StatusCode, detail: impl Into<String>) -> Self {
        Self {
            status,
            detail: detail.into(),
        }
    }

    /// 400: the request is malformed.
    pub(crate) fn bad_request(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, detail)
    }

    /// 404: the resource does not exist.
    pub(crate) fn not_found(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, detail)
    }

    /// 409: the cluster's state or settings do not allow the request.
    pub(crate) fn conflict(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::CONFLICT, detail)
    }

    /// 500: the stored data or the server is faulty.
    pub(crate) fn internal(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, detail)
    }

    /// 500: the work for the request has panicked.
    pub(crate) fn panicked() -> Self {
        Self::internal("internal error: see the server's log")
    }

    /// 503: a later attempt may succeed.
    pub(crate) fn unavailable(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, detail)
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let problem = Problem {
            title: self.status.canonical_reason().unwrap_or("Error").to_owned(),
            status: self.status.as_u16(),
            detail: limit_message(&self.detail),
        };
        let content_type = [(CONTENT_TYPE, "application/problem+json")];
        let header: Option<[(HeaderName, &str); 1]> = match self.status {
            StatusCode::UNAUTHORIZED => Some([(WWW_AUTHENTICATE, "Bearer")]),
            StatusCode::SERVICE_UNAVAILABLE => Some([(RETRY_AFTER, "1")]),
            _ => None,
        };
        (self.status, content_type, header, axum::Json(problem)).into_response()
    }
}

impl From<StoreError> for ApiError {
    fn from(error: StoreError) -> Self {
        let status = match error {
            StoreError::Unavailable(_) | StoreError::Full(_) | StoreError::UnknownOutcome(_) => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            StoreError::Compacted { .. } | StoreError::FutureRevision { .. } => {
                StatusCode::NOT_FOUND
            }
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        };
        let detail = match error {
            StoreError::Compacted { .. } => {
                format!("{error}. The flag --retain of `run` and `driver` sets how long it is kept")
            }
            // The reason can end with further lines of advice. Append the hint to its main message,
            // so that it does not end up after those lines.
            StoreError::Damaged(reason) => {
                let message = format!("{}{DAMAGE_HINT}", reason.message());
                StoreError::Damaged(reason.with_message(message)).to_string()
            }
            _ => error.to_string(),
        };
        Self::new(status, detail)
    }
}

impl From<ReadError> for ApiError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Store(error) => error.into(),
            error => Self::internal(format!("{error}{DAMAGE_HINT}")),
        }
    }
}

impl From<AdminError> for ApiError {
    fn from(error: AdminError) -> Self {
        let status = match &error {
            AdminError::Invalid(_) => StatusCode::BAD_REQUEST,
            AdminError::NotFound(_) => StatusCode::NOT_FOUND,
            AdminError::Conflict(_) => StatusCode::CONFLICT,
            AdminError::Unavailable(_) | AdminError::OutcomeUnknown(_) => {
                StatusCode::SERVICE_UNAVAILABLE
            }
        };
        Self::new(status, error.to_string())
    }
}

/// Query parameters. `T` must have `deny_unknown_fields`, so that misspelled parameters are errors.
pub(crate) struct Query<T>(pub T);

impl<S: Send + Sync, T: DeserializeOwned> FromRequestParts<S> for Query<T> {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        match extract::Query::try_from_uri(&parts.uri) {
            Ok(extract::Query(parameters)) => Ok(Self(parameters)),
            Err(error) => {
                let reason = error
                    .body_text()
                    .replace("a nonzero usize", "a number above 0");
                Err(ApiError::new(error.status(), reason))
            }
        }
    }
}

/// The parameters of a route without any.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct NoParameters {}

/// Parameters in the path.
pub struct Path<T>(pub T);

impl<S: Send + Sync, T: DeserializeOwned + Send> FromRequestParts<S> for Path<T> {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        match extract::Path::from_request_parts(parts, state).await {
            Ok(extract::Path(parameters)) => Ok(Self(parameters)),
            Err(error) => Err(ApiError::new(error.status(), error.body_text())),
        }
    }
}

/// An id that is parsed from all parameters of the path, joined by slashes, such as `table/7` or
/// `table/7/3`.
pub(crate) struct IdPath<T>(pub T);

impl<S: Send + Sync, T: FromStr<Err: Display>> FromRequestParts<S> for IdPath<T> {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        let Path(segments) = Path::<Vec<String>>::from_request_parts(parts, state).await?;
        match segments.join("/").parse() {
            Ok(id) => Ok(Self(id)),
            Err(error) => Err(ApiError::bad_request(error.to_string())),
        }
    }
}

/// A number in a path, or `None` for `latest`.
#[derive(Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct NumberOrLatest(pub Option<u64>);

impl TryFrom<String> for NumberOrLatest {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        match text.parse() {
            Ok(number) => Ok(Self(Some(number))),
            Err(_) if text == "latest" => Ok(Self(None)),
            Err(_) => Err("expected a number or `latest`"),
        }
    }
}

/// A JSON body. In requests, an empty body counts as `{}`, and the content type does not matter:
/// scripts rarely send it.
pub(crate) struct Json<T>(pub T);

impl<S: Send + Sync, T: DeserializeOwned> FromRequest<S> for Json<T> {
    type Rejection = ApiError;

    async fn from_request(request: Request, state: &S) -> Result<Self, ApiError> {
        let bytes = Bytes::from_request(request, state).await;
        let bytes = bytes.map_err(|error| ApiError::new(error.status(), error.body_text()))?;
        let invalid = |why: &dyn Display| ApiError::bad_request(format!("request body: {why}"));
        let text = decode_text(&bytes).map_err(|error| invalid(&error))?;
        let text = match text.as_bytes().trim_ascii() {
            [] => b"{}",
            [b'[', ..] => return Err(invalid(&"expected an object, not an array")),
            text => text,
        };
        let value = serde_json::from_slice(text).map(Self);
        value.map_err(|error| invalid(&error))
    }
}

impl<T: Serialize> IntoResponse for Json<T> {
    fn into_response(self) -> Response {
        axum::Json(self.0).into_response()
    }
}

/// The address from which a client has connected. Each request carries it as an extension. An IPv4
/// client of an IPv6 socket has its IPv4 address.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct PeerAddress(pub IpAddr);
