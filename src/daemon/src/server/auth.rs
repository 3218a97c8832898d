//! Authorization of requests.
//!
//! * Each route needs an `AccessRole`. A client gets its role from its token or its certificate.
//! * A server without credentials listens on a loopback address only. Each of its clients is an administrator.
//! * Pages of other origins can't call routes that need more than a reader: a browser sends its certificate for them too.
//! * A server that only this machine can reach accepts `localhost` and IP addresses as host. Otherwise a web page
//!   could read it through a DNS name that resolves to 127.0.0.1 (DNS rebinding).

use std::net::IpAddr;
use std::sync::Arc;

use axum::extract::{MatchedPath, Request, State};
use axum::http::header::{AUTHORIZATION, HOST, ORIGIN};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use leasehold_embed::bearer::BearerTokens;
use leasehold_embed::sockets::CONNECT_PATH;
use leasehold_embed::tls::{ClientCertificate, Tls};
use subtle::ConstantTimeEq;
use tracing::{Instrument, Span, debug, field, info, info_span};

use crate::server::extract::{ApiError, PeerAddress};
use crate::server::roles::AccessRole;

/// Authentication and permissions of a server.
#[derive(Clone, Debug, Default)]
pub struct Access {
    /// The tokens with the role `node`. This process sends the first one to others.
    pub token: Option<BearerTokens>,
    /// The tokens with the role `reader`.
    pub reader_tokens: Option<BearerTokens>,
    /// The tokens with the role `admin`.
    pub admin_tokens: Option<BearerTokens>,
    /// Certificates of the server, and whether clients need one.
    pub tls: Tls,
    /// The certificates for etcd. The server only reports their expiry.
    pub store_tls: Tls,
    /// Administrators may inject faults into a simulated cluster.
    pub allow_faults: bool,

    /// Node processes may connect.
    pub allow_nodes: bool,
    /// The server listens on a loopback address only.
    pub local_only: bool,
}

/// The sender of a request.
struct Caller {
    role: AccessRole,
    /// Its credentials, without secrets.
    name: String,
}

impl Access {
    /// The token files, from the lowest role to the highest.
    pub fn tokens(&self) -> impl Iterator<Item = (AccessRole, &BearerTokens)> {
        let all = [
            (AccessRole::Reader, &self.reader_tokens),
            (AccessRole::Node, &self.token),
            (AccessRole::Admin, &self.admin_tokens),
        ];
        all.into_iter()
            .filter_map(|(role, tokens)| Some((role, tokens.as_ref()?)))
    }

    /// Whether clients need a token or a certificate.
    pub fn has_credentials(&self) -> bool {
        self.tokens().next().is_some() || self.tls.verifies_clients()
    }

    /// The role and the name of a token. One that is in several files has the lowest of their roles.
    pub fn find_token(&self, secret: &str) -> Option<(AccessRole, String)> {
        self.tokens().find_map(|(role, tokens)| {
            let tokens = tokens.current();
            let token = tokens
                .iter()
                .find(|token| token.secret.as_bytes().ct_eq(secret.as_bytes()).into())?;
            Some((role, token.name.clone()))
        })
    }

    /// A client with a token and a certificate has the higher of their roles.
    fn authenticate(&self, request: &Request) -> Caller {
        if !self.has_credentials() {
            return Caller {
                role: AccessRole::Admin,
                name: "a local client".to_owned(),
            };
        }
        let mut role = AccessRole::Anonymous;
        let mut names = Vec::new();
        if let Some(certificate) = request.extensions().get::<ClientCertificate>() {
            let named = certificate
                .organizations
                .iter()
                .filter_map(|organization| AccessRole::of_organization(organization));
            let default = self
                .tokens()
                .next()
                .map_or(AccessRole::Reader, |_| AccessRole::Anonymous);
            role = named.max().unwrap_or(default);
            names.push(format!("certificate {}", certificate.names.join(",")));
        }
        if let Some((of_token, name)) =
            bearer_token(request.headers()).and_then(|token| self.find_token(token))
        {
            role = role.max(of_token);
            names.push(format!("{of_token} token {name}"));
        }
        Caller {
            role,
            name: names.join(" and "),
        }
    }

    fn authorize(
        &self,
        headers: &HeaderMap,
        role: AccessRole,
        required: AccessRole,
    ) -> Result<(), ApiError> {
        let forbidden = |detail: &str| Err(ApiError::new(StatusCode::FORBIDDEN, detail));
        if self.local_only && !headers.get(HOST).is_none_or(is_local) {
            return forbidden("the host must be localhost or an IP address");
        }
        if required > AccessRole::Reader && !is_same_origin(headers) {
            return forbidden("pages of other origins cannot change the cluster");
        }
        if role >= required {
            return Ok(());
        }
        let mut hint = format!(
            "send `Authorization: Bearer TOKEN` with a token of the server's {}",
            required.token_flag()
        );
        if self.tls.verifies_clients() {
            hint += &format!(", or use a certificate with O=leasehold:{required}");
        }
        match role {
            AccessRole::Anonymous => Err(ApiError::new(
                StatusCode::UNAUTHORIZED,
                format!("token missing or wrong: {hint}"),
            )),
            _ => forbidden(&format!(
                "this needs the role {required}, but the client has the role {role}: {hint}"
            )),
        }
    }
}

/// Middleware that refuses unauthorized requests, and logs the senders of those that can change the cluster.
pub(super) async fn check(
    State(access): State<Arc<Access>>,
    request: Request,
    next: Next,
) -> Result<Response, ApiError> {
    let method = request.method();
    let path = request.uri().path();
    let required = match request.extensions().get::<MatchedPath>() {
        Some(route) => {
            AccessRole::required_for(method.as_str(), route.as_str()).ok_or_else(|| {
                let detail =
                    format!("no role may use the method {method} for {path}: see /openapi.json");
                ApiError::new(StatusCode::METHOD_NOT_ALLOWED, detail)
            })?
        }
        // The router's fallback responds with an error.
        None => AccessRole::Reader,
    };
    let Caller { role, name: by } = access.authenticate(&request);
    let from = request
        .extensions()
        .get()
        .map(|PeerAddress(address)| field::display(*address));
    if let Err(error) = access.authorize(request.headers(), role, required) {
        // Clients without credentials must not be able to fill the log.
        match role {
            AccessRole::Anonymous => debug!(%method, path, from, "request refused"),
            _ => info!(%method, path, by, from, "request refused"),
        }
        return Err(error);
    }
    let mut span = Span::none();
    if required == AccessRole::Admin || path == CONNECT_PATH {
        // Before the handler: a change is also made if its client does not wait for the response.
        info!(%method, path, by, from, "request authorized");
        span = info_span!("request", by, from);
    }
    let response = next.run(request).instrument(span).await;
    Ok(([("leasehold-role", role.name())], response).into_response())
}

fn bearer_token(headers: &HeaderMap) -> Option<&str> {
    let (scheme, token) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    scheme
        .eq_ignore_ascii_case("bearer")
        .then_some(token.trim())
}

/// Whether a request comes from a page of this server, or not from a web page.
fn is_same_origin(headers: &HeaderMap) -> bool {
    let Some(origin) = headers.get(ORIGIN) else {
        // Links and images have no `Origin`.
        return headers
            .get("sec-fetch-site")
            .is_none_or(|site| site == "same-origin" || site == "none");
    };
    let host = headers.get(HOST).map(HeaderValue::as_bytes);
    let origin = origin.as_bytes();
    let origin = origin
        .strip_prefix(b"http://")
        .or_else(|| origin.strip_prefix(b"https://"));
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
        let required = AccessRole::required_for(method, path).unwrap();
        access
            .authorize(
                request.headers(),
                access.authenticate(&request).role,
                required,
            )
            .is_ok()
    }

    #[test]
    fn protected_paths_require_the_token() {
        let access = Access {
            token: Some(BearerTokens::fixed("secret")),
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
    fn certificate_without_a_role_does_not_replace_a_token() {
        let access = Access {
            token: Some(BearerTokens::fixed("secret")),
            ..Access::default()
        };
        for (organization, token, role) in [
            ("admin", "", AccessRole::Anonymous),
            ("admin", "secret", AccessRole::Node),
            ("leasehold:reader", "wrong", AccessRole::Reader),
            ("leasehold:admin", "secret", AccessRole::Admin),
        ] {
            let certificate = ClientCertificate {
                names: Vec::new(),
                organizations: vec![organization.to_owned()],
            };
            let request = Request::builder()
                .extension(certificate)
                .header(AUTHORIZATION, format!("Bearer {token}"));
            assert_eq!(
                access.authenticate(&request.body(().into()).unwrap()).role,
                role
            );
        }
    }

    #[test]
    fn cross_origin_changes_are_refused() {
        let open = Access::default();
        let path = "/v1/snapshot";
        for (site, passes) in [("none", true), ("same-site", false), ("cross-site", false)] {
            assert_eq!(
                allowed(&open, "GET", "/v1/backup", &[("sec-fetch-site", site)]),
                passes
            );
        }
        assert!(allowed(&open, "POST", path, &[]));
        for (origin, passes) in [
            ("http://localhost:7117", true),
            ("http://localhost:7118", false),
            ("http://example.org", false),
            ("null", false),
        ] {
            let headers = [("host", "localhost:7117"), ("origin", origin)];
            assert_eq!(allowed(&open, "POST", path, &headers), passes, "{origin}");
            assert!(allowed(&open, "GET", "/v1/status", &headers));
            assert_eq!(allowed(&open, "GET", CONNECT_PATH, &headers), passes);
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
