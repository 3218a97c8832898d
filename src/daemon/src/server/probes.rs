//! The shared code of `/livez` and `/readyz`, the *probes* that a supervisor such as Kubernetes
//! calls. Each probe is a list of named checks, and takes the parameters `verbose` and `exclude`,
//! as in etcd.

use axum::extract::FromRequestParts;
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use schemars::JsonSchema;

use crate::server::api::Health;
use crate::server::extract::{ApiError, Query};

/// The parameters of a probe.
#[derive(Default, JsonSchema)]
pub(crate) struct Probe {
    /// With any value: respond with a line of text for each check.
    #[schemars(with = "String")]
    verbose: bool,
    /// Names of checks to leave out.
    exclude: Vec<String>,
}

impl<S: Send + Sync> FromRequestParts<S> for Probe {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        let Query(parameters) =
            Query::<Vec<(String, String)>>::from_request_parts(parts, state).await?;
        let mut probe = Self::default();
        for (name, value) in parameters {
            match name.as_str() {
                "verbose" => probe.verbose = true,
                "exclude" => probe.exclude.push(value),
                _ => {
                    return Err(ApiError::bad_request(format!(
                        "unknown parameter `{name}`, expected `verbose` or `exclude`"
                    )));
                }
            }
        }
        Ok(probe)
    }
}

impl Probe {
    /// Responds with 200, or with 503 if a check has an error.
    pub(crate) fn respond(&self, checks: &[(&str, Option<String>)]) -> Response {
        let checks = checks
            .iter()
            .filter(|(name, _)| !self.exclude.iter().any(|excluded| excluded == name));
        let error = checks.clone().find_map(|(_, error)| error.clone());
        if !self.verbose {
            return Health::new(error).into_response();
        }
        let lines = checks.map(|(name, error)| match error {
            None => format!("[+]{name} ok\n"),
            Some(error) => format!("[-]{name} failed: {error}\n"),
        });
        let text: String = lines.collect();
        match error {
            None => (text + "ok\n").into_response(),
            Some(_) => (StatusCode::SERVICE_UNAVAILABLE, text).into_response(),
        }
    }
}
