//! Checks the service next to a `leasehold node`, by requesting the URL of `--service-health` once
//! a second. Each result goes to the node, which decides when the service counts as down. The
//! driver then gives the node's leases to other replicas.

use std::str::FromStr;
use std::time::Duration;

use hyper::Uri;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use crate::handle::NodeHandle;
use crate::http_client::{HttpClient, HttpError, ServerUrl, read_body};
use crate::tls::Tls;

/// Time between two checks, and the time-out of each.
const INTERVAL: Duration = Duration::from_secs(1);

/// Maximum number of bytes that are read of a response.
const MAX_BODY_BYTES: usize = 64 * 1024;

/// A URL that answers GET with a status of 2xx while a service is healthy.
#[derive(Clone, Debug)]
pub struct HealthCheck {
    server: ServerUrl,
    path: String,
}

impl FromStr for HealthCheck {
    type Err = &'static str;

    fn from_str(url: &str) -> Result<Self, Self::Err> {
        let parse = || {
            let uri: Uri = url.parse().ok()?;
            let server = format!("{}://{}", uri.scheme()?, uri.authority()?)
                .parse()
                .ok()?;
            Some(Self {
                server,
                path: uri.path_and_query()?.to_string(),
            })
        };
        parse().ok_or("expected a URL such as http://127.0.0.1:8080/health")
    }
}

impl HealthCheck {
    /// Whether the checks need TLS.
    pub fn is_https(&self) -> bool {
        self.server.is_https()
    }

    /// Checks until the future is dropped. The requests have no token.
    #[allow(clippy::disallowed_methods, reason = "a node runs in real time")]
    pub async fn run(self, node: NodeHandle, tls: Tls) {
        let tls = if self.is_https() { tls } else { Tls::default() };
        let url = format!("{}{}", self.server, self.path);
        let mut was_down = None;
        loop {
            // Each check opens a new connection. That shows that the service still accepts
            // connections, and no idle connection occupies one of its threads between checks.
            let check = async {
                let response = HttpClient::new(None, &tls, INTERVAL)
                    .get(&self.server, &self.path)
                    .await?;
                // Many servers log an error if the body is not read.
                let _ = timeout(INTERVAL, read_body(response, MAX_BODY_BYTES)).await;
                Ok(())
            };
            let next = sleep(INTERVAL);
            let result = check.await;
            let is_down = node.call(|node, now| {
                node.on_service_check(now, result.is_ok());
                node.is_service_down()
            });
            match result {
                _ if was_down.replace(is_down) == Some(is_down) => {}
                Ok(()) => info!(url, "the service is healthy"),
                Err(HttpError::Status(status)) => {
                    warn!(url, "the service is down: it answers {status}");
                }
                Err(error) => warn!(url, "the service is down: {error}"),
            }
            next.await;
        }
    }
}
