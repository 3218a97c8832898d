//! Authorization of requests.
//!
//! * A server that other machines can reach requires a token. The token permits reads.
//! * Changes to the cluster need a permission of the server ([`Access`]). Pages of other origins cannot make them.
//! * A server that only this machine can reach accepts `localhost` and IP addresses as host. Otherwise a web page
//!   could read it through a DNS name that resolves to 127.0.0.1 (DNS rebinding).

use std::net::IpAddr;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::header::{AUTHORIZATION, HOST, ORIGIN};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use subtle::ConstantTimeEq;

use crate::runtime::sockets::CONNECT_PATH;
use crate::runtime::tls::Tls;
use crate::server::extract::ApiError;

/// Authentication and permissions of a server.
#[derive(Clone, Debug, Default)]
pub struct Access {
    /// Token that requests must send.
    pub token: Option<String>,
    /// Certificates of the server, and whether clients need one.
    pub tls: Tls,
    /// Clients may change the cluster.
    pub allow_faults: bool,

    /// Node processes may connect.
    pub allow_nodes: bool,
    /// The server listens on a loopback address only.
    pub local_only: bool,
}

/// Middleware that refuses unauthorized requests.
pub(super) async fn check(
    State(access): State<Arc<Access>>,
    request: Request,
    next: Next,
) -> Response {
    match authorize(&access, &request) {
        Ok(()) => next.run(request).await,
        Err(error) => error.into_response(),
    }
}

fn authorize(access: &Access, request: &Request) -> Result<(), ApiError> {
    let forbidden = |detail: &str| Err(ApiError::new(StatusCode::FORBIDDEN, detail));
    let (headers, path) = (request.headers(), request.uri().path());
    if access.local_only && !headers.get(HOST).is_none_or(is_local) {
        return forbidden("the host must be localhost or an IP address");
    }
    if let Some(token) = &access.token
        && !is_public(path)
        && !has_token(headers, token)
    {
        let detail = "token missing or wrong: send `Authorization: Bearer TOKEN` with the token from the \
                      server's --token-file";
        return Err(ApiError::new(StatusCode::UNAUTHORIZED, detail));
    }
    // Nodes connect with a GET request, but change the cluster. The handler checks their permissions.
    let is_connection = path == CONNECT_PATH;
    if request.method().is_safe() && !is_connection {
        return Ok(());
    }
    if !access.allow_faults && !is_connection {
        return forbidden(
            "the cluster is read-only: start this process with --allow-faults to change it",
        );
    }
    if !is_same_origin(headers) {
        return forbidden("pages of other origins cannot change the cluster");
    }
    Ok(())
}

/// Paths that need no token, because they show no data of the cluster.
fn is_public(path: &str) -> bool {
    matches!(path, "/" | "/healthz" | "/openapi.json") || path.starts_with("/page/")
}

fn has_token(headers: &HeaderMap, token: &str) -> bool {
    let sent = headers.get(AUTHORIZATION).and_then(|it| it.to_str().ok());
    let sent = sent.and_then(|it| it.split_once(' '));
    sent.is_some_and(|(scheme, sent)| {
        scheme.eq_ignore_ascii_case("bearer")
            && bool::from(sent.trim().as_bytes().ct_eq(token.as_bytes()))
    })
}

/// Whether a request comes from a page of this server, or not from a web page.
fn is_same_origin(headers: &HeaderMap) -> bool {
    let Some(origin) = headers.get(ORIGIN) else {
        return true;
    };
    let host = headers.get(HOST).map(HeaderValue::as_bytes);
    let origin = origin.as_bytes();
    let origin = (origin.strip_prefix(b"http://")).or_else(|| origin.strip_prefix(b"https://"));
    origin.is_some() && origin == host
}

fn is_local(host: &HeaderValue) -> bool {
    let Ok(host) = host.to_str() else {
        return false;
    };
    if let Some(rest) = host.strip_prefix('[') {
        let address = rest.split_once(']').map(|(address, _)| address.parse());
        return matches!(address, Some(Ok(IpAddr::V6(_))));
    }
    let name = host.split_once(':').map_or(host, |(name, _)| name);
    name.parse::<IpAddr>().is_ok()
        || name.eq_ignore_ascii_case("localhost")
        || name.to_ascii_lowercase().ends_with(".localhost")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn allowed(access: &Access, method: &str, path: &str, headers: &[(&str, &str)]) -> bool {
        let mut request = Request::builder().method(method).uri(path);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(axum::body::Body::empty()).unwrap();
        authorize(access, &request).is_ok()
    }

    #[test]
    fn protected_paths_require_the_token() {
        let access = Access {
            token: Some("secret".to_owned()),
            ..Access::default()
        };
        let path = "/v1/status";
        assert!(!allowed(&access, "GET", path, &[]));
        for (header, passes) in [
            ("Bearer secret", true),
            ("bearer secret", true),
            ("Bearer secre", false),
            ("Bearer secrets", false),
            ("Basic secret", false),
            ("secret", false),
        ] {
            let headers = [("authorization", header)];
            assert_eq!(allowed(&access, "GET", path, &headers), passes, "{header}");
        }
        assert!(allowed(&access, "GET", "/healthz", &[]));
        assert!(allowed(&access, "GET", "/", &[]));
        assert!(!allowed(&access, "GET", "/metrics", &[]));
    }

    #[test]
    fn cross_origin_changes_are_refused() {
        let closed = Access::default();
        let open = Access {
            allow_faults: true,
            ..Access::default()
        };
        let path = "/v1/snapshot";
        assert!(!allowed(&closed, "POST", path, &[]));
        assert!(allowed(&open, "POST", path, &[]));
        for (origin, passes) in [
            ("http://localhost:7117", true),
            ("http://localhost:7118", false),
            ("http://example.org", false),
            ("null", false),
        ] {
            let headers = [("host", "localhost:7117"), ("origin", origin)];
            assert_eq!(allowed(&open, "POST", path, &headers), passes, "{origin}");
            assert!(allowed(&closed, "GET", path, &headers));
            assert_eq!(allowed(&closed, "GET", CONNECT_PATH, &headers), passes);
        }
    }

    #[test]
    fn only_localhost_and_ip_addresses_are_local() {
        for (host, local) in [
            ("localhost", true),
            ("LocalHost:7117", true),
            ("a.localhost:1", true),
            ("127.0.0.1:7117", true),
            ("[::1]:7117", true),
            ("example.org", false),
            ("localhost.example.org:80", false),
            ("127.0.0.1.example.org", false),
            ("[evil]", false),
            ("[::1", false),
            ("", false),
        ] {
            assert_eq!(is_local(&HeaderValue::from_static(host)), local, "{host}");
        }
    }
}
