//! Authorization of requests.
//!
//! * Each route needs an `AccessRole`. A client gets its role from its token or its certificate.
//! * A connection of a node, a stream and a waiting request end when their credentials no longer
//!   give the role.
//! * A server without credentials listens on a loopback address only. For a simulation, each client
//!   is an administrator. A driver or a node gives the role `node` to its own user, and shows only
//!   its health and its metrics to other users. A request that shows signs of a proxy never counts
//!   as one of its own user, but not every proxy shows such signs (see `origin.rs`).
//! * Pages of other origins can't call routes that need more than a reader: a browser sends its
//!   certificate for them too.
//! * A server without credentials accepts only `localhost` and IP addresses as host. Otherwise a
//!   web page could use it through a DNS name that resolves to 127.0.0.1 (DNS rebinding). A server
//!   with credentials accepts any host, because such a page has no token.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{MatchedPath, Request, State};
use axum::http::header::{AUTHORIZATION, HOST};
use axum::http::{HeaderMap, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use leasehold_embed::bearer::{BearerToken, BearerTokens};
use leasehold_embed::clock::certificate_clock;
use leasehold_embed::http_client::INSTANCE_HEADER;
use leasehold_embed::sockets::CONNECT_PATH;
use leasehold_embed::tls::{ClientCertificate, Tls};
use leasehold_metadata::catalog::command::AdminError;
use subtle::ConstantTimeEq;
use tokio_stream::{Stream, StreamExt};
use tracing::{Instrument, Span, debug, field, info, info_span};

use crate::owner_token::OwnerToken;
use crate::server::extract::{ApiError, PeerAddress};
use crate::server::origin::{is_forwarded, is_local, is_same_origin};
use crate::server::peer_user::PeerUser;
use crate::server::roles::{AccessRole, RouteRoles};

/// Authentication and permissions of a server.
#[derive(Clone, Debug, Default)]
pub struct Access {
    /// The tokens with the role `node`. This process also sends the first one with its own
    /// requests to other processes.
    pub token: Option<BearerTokens>,
    /// The tokens with the role `reader`.
    pub reader_tokens: Option<BearerTokens>,
    /// The tokens with the role `admin`.
    pub admin_tokens: Option<BearerTokens>,
    /// The token with the role `admin` that a driver has created for its user.
    pub owner_token: Option<OwnerToken>,
    /// Certificates of the server, and whether clients need one.
    pub tls: Tls,
    /// The certificates for etcd. The server only reports their expiry.
    pub store_tls: Tls,
    /// Administrators may inject faults into a simulated cluster.
    pub allow_faults: bool,
    /// The process is part of a real cluster, so it is closed to other users even without
    /// credentials.
    pub is_real: bool,
    /// The id in the instance file of this process. A request that names another id is refused.
    pub instance_id: Option<String>,
}

/// Time between two checks of the credentials of a connection that stays open.
const RECHECK_INTERVAL: Duration = Duration::from_millis(250);

/// What a client has sent to prove its role.
#[derive(Clone, Default)]
struct Credentials {
    token: Option<String>,
    certificate: Option<ClientCertificate>,
    user: PeerUser,
}

impl Credentials {
    fn of(request: &Request) -> Self {
        let user = if is_forwarded(request) {
            PeerUser::BehindProxy
        } else {
            request.extensions().get().copied().unwrap_or_default()
        };
        Self {
            token: bearer_token(request.headers()).map(str::to_owned),
            certificate: request.extensions().get().cloned(),
            user,
        }
    }
}

/// The sender of a request.
struct Caller {
    role: AccessRole,
    /// A description of the caller's token and certificate for the log. It contains no secret.
    name: String,
    /// The names under which the caller may join as a node. `None` allows any name.
    node_names: Option<Vec<String>>,
}

/// The credentials of an authorized request, and the role that its route needs. Each such request
/// carries this as an extension, so that a long-lived response can end when the credentials become
/// invalid.
#[derive(Clone)]
pub(crate) struct Permission {
    access: Arc<Access>,
    credentials: Credentials,
    required: AccessRole,
    /// The names under which the client may join as a node. `None` allows any.
    pub node_names: Option<Vec<String>>,
}

impl Permission {
    /// Returns when the client has lost the permission: its token was deleted or bound to another
    /// name, or its certificate has expired or has lost its CA.
    #[allow(clippy::disallowed_methods, reason = "credentials change in real time")]
    pub(crate) async fn revoked(self) {
        loop {
            tokio::time::sleep(RECHECK_INTERVAL).await;
            let caller = self.access.authenticate(&self.credentials);
            if caller.role < self.required || caller.node_names != self.node_names {
                return;
            }
        }
    }

    /// Ends a stream when the permission is [revoked](Self::revoked).
    pub(crate) fn limit<T>(self, stream: impl Stream<Item = T>) -> impl Stream<Item = T> {
        let revoked = tokio_stream::once(self).then(Self::revoked);
        let items = stream.map(Some).chain(tokio_stream::once(None));
        items.merge(revoked.map(|()| None)).map_while(|item| item)
    }
}

impl Access {
    /// The token files that the user has given, from the lowest role to the highest.
    pub fn tokens(&self) -> impl Iterator<Item = (AccessRole, &BearerTokens)> {
        let all = [
            (AccessRole::Reader, &self.reader_tokens),
            (AccessRole::Node, &self.token),
            (AccessRole::Admin, &self.admin_tokens),
        ];
        all.into_iter()
            .filter_map(|(role, tokens)| Some((role, tokens.as_ref()?)))
    }

    /// Whether the user has given token files, or requires client certificates.
    pub fn has_credentials(&self) -> bool {
        self.tokens().next().is_some() || self.tls.verifies_clients()
    }

    /// Finds a token in the token files, and returns its role and its entry. A token that is in
    /// several files has the lowest of their roles.
    pub fn find_token(&self, secret: &str) -> Option<(AccessRole, BearerToken)> {
        let owner = self.owner_token.iter();
        let owner = owner.map(|owner| (AccessRole::Admin, &owner.tokens));
        self.tokens().chain(owner).find_map(|(role, tokens)| {
            let tokens = tokens.current();
            let token = tokens
                .iter()
                .find(|token| token.secret.as_bytes().ct_eq(secret.as_bytes()).into())?;
            Some((role, token.clone()))
        })
    }

    /// Determines the role of a client from its credentials.
    ///
    /// A client with both a token and a certificate has the higher of their roles, and the node
    /// names that both allow. A client whose certificate has expired or has lost its CA is
    /// anonymous, because a new connection with that certificate would be refused.
    fn authenticate(&self, credentials: &Credentials) -> Caller {
        let local = |role, name: &str| Caller {
            role,
            name: name.to_owned(),
            node_names: None,
        };
        if !self.has_credentials() {
            if !self.is_real {
                return local(AccessRole::Admin, "a local client");
            }
            // A client that sends a token is judged by the token alone, so that a removed or
            // mistyped token is refused instead of working for some routes.
            if credentials.user == PeerUser::Same && credentials.token.is_none() {
                return local(AccessRole::Node, "the user of this process");
            }
        }
        let mut role = AccessRole::Anonymous;
        let mut names = Vec::new();
        let mut node_names = None;
        if let Some(certificate) = &credentials.certificate {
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
            node_names = Some(certificate.names.clone());
        }
        if let Some((of_token, token)) = credentials
            .token
            .as_deref()
            .and_then(|token| self.find_token(token))
        {
            role = role.max(of_token);
            names.push(format!("{of_token} token {}", token.label()));
            if let Some(bound) = token.name.filter(|_| of_token == AccessRole::Node) {
                let allowed = node_names.get_or_insert_with(|| vec![bound.clone()]);
                allowed.retain(|name| *name == bound);
            }
        }
        let is_invalid = |certificate: &ClientCertificate| {
            let expires_at = certificate.expires_at;
            expires_at.is_some_and(|expiry| certificate_clock() > expiry)
                || !self.tls.still_trusts(certificate)
        };
        if credentials.certificate.as_ref().is_some_and(is_invalid) {
            role = AccessRole::Anonymous;
        }
        Caller {
            role,
            name: names.join(" and "),
            node_names,
        }
    }

    fn authorize(
        &self,
        headers: &HeaderMap,
        credentials: &Credentials,
        role: AccessRole,
        required: AccessRole,
    ) -> Result<(), ApiError> {
        if let Some(requested) = headers.get(INSTANCE_HEADER)
            && self.instance_id.as_ref().is_none_or(|id| requested != id)
        {
            return Err(ApiError::new(
                StatusCode::MISDIRECTED_REQUEST,
                "another process has taken over the address of this directory's instance",
            ));
        }
        let forbidden = |detail: &str| Err(ApiError::new(StatusCode::FORBIDDEN, detail));
        let may_have_any_name = self.has_credentials();
        if !may_have_any_name && !headers.get(HOST).is_none_or(is_local) {
            return forbidden(
                "the host must be localhost or an IP address: to use another name, as behind a \
                 proxy, give the server token files",
            );
        }
        if required > AccessRole::Reader && !is_same_origin(headers, may_have_any_name) {
            return forbidden(if may_have_any_name {
                "pages of other origins cannot change the cluster"
            } else {
                "pages of other origins cannot change the cluster. If this page is the dashboard \
                 behind a proxy, give the server token files"
            });
        }
        if role >= required {
            return Ok(());
        }
        let hint = self.how_to_get(required, credentials.user);
        if role == AccessRole::Anonymous
            || (credentials.token.is_none() && credentials.certificate.is_none())
        {
            let detail = format!("token missing or wrong: {hint}");
            return Err(ApiError::new(StatusCode::UNAUTHORIZED, detail));
        }
        forbidden(&format!(
            "this needs the role {required}, but the client has the role {role}: {hint}"
        ))
    }

    /// Says what a refused client has to do to get a role.
    fn how_to_get(&self, role: AccessRole, user: PeerUser) -> String {
        const SEND: &str = "send `Authorization: Bearer TOKEN` with";
        // Name a file that the server has, if the tokens of any are sufficient.
        let sufficient = self
            .tokens()
            .map(|(role, _)| role)
            .filter(|known| *known >= role);
        let flag = sufficient.min().unwrap_or(role).token_flag();
        if role < AccessRole::Admin && !self.has_credentials() {
            let problem = match user {
                PeerUser::Same => "this server has no token files, so send no token",
                PeerUser::Other => "this server only admits its own user, so run as that user",
                PeerUser::BehindProxy => {
                    "this server can't tell the user of a request that comes through a proxy or \
                     uses HTTP/1.0"
                }
                PeerUser::Unknown => "this server can't tell which user has connected",
            };
            return format!("{problem}. With {flag} on the server, {SEND} a token of that file");
        }
        let mut hint = match self.owner_token.as_ref() {
            Some(owner) if role == AccessRole::Admin && user == PeerUser::Same => {
                format!("{SEND} the token in {}", owner.file.display())
            }
            Some(_) if role == AccessRole::Admin => format!(
                "{SEND} the admin token whose file the driver has named at its start, or give the driver {flag}"
            ),
            _ => format!("{SEND} a token of the server's {flag}"),
        };
        if self.tls.verifies_clients() {
            hint += &format!(", or use a certificate with O=leasehold:{role}");
        }
        hint
    }
}

/// Middleware that refuses unauthorized requests, and logs the senders of those that can change the
/// cluster.
pub(super) async fn check(
    State((access, roles)): State<(Arc<Access>, Arc<RouteRoles>)>,
    mut request: Request,
    next: Next,
) -> Result<Response, ApiError> {
    let method = request.method();
    let path = request.uri().path();
    let required = match request.extensions().get::<MatchedPath>() {
        // Prometheus runs as another user, and can't have a token of a server without token files.
        _ if method.is_safe() && path == "/metrics" && !access.has_credentials() => {
            AccessRole::Anonymous
        }
        Some(route) => roles.required_for(method, route.as_str()).ok_or_else(|| {
            let detail =
                format!("no role may use the method {method} for {path}: see /openapi.json");
            ApiError::new(StatusCode::METHOD_NOT_ALLOWED, detail)
        })?,
        // No route matches, so the router's fallback will respond with an error. Any reader may see
        // that error.
        None => AccessRole::Reader,
    };
    let credentials = Credentials::of(&request);
    let Caller {
        role,
        name: by,
        node_names,
    } = access.authenticate(&credentials);
    let from = request
        .extensions()
        .get()
        .map(|PeerAddress(address)| field::display(*address));
    if let Err(error) = access.authorize(request.headers(), &credentials, role, required) {
        // Clients without credentials must not be able to fill the log.
        match role {
            AccessRole::Anonymous => debug!(%method, path, from, "request refused"),
            _ => info!(%method, path, by, from, "request refused"),
        }
        return Err(error);
    }
    let mut span = Span::none();
    if required == AccessRole::Admin || path == CONNECT_PATH {
        // Log before the handler runs. If the client disconnects early, the change is still made,
        // but the code after the handler never runs.
        info!(%method, path, by, from, "request authorized");
        span = info_span!("request", by, from);
    }
    let is_command = !method.is_safe();
    let permission = Permission {
        access,
        credentials,
        required,
        node_names,
    };
    request.extensions_mut().insert(permission.clone());
    // A request can wait for a minute, for its body or for a primary.
    let response = tokio::select! {
        biased;
        () = permission.revoked(), if required > AccessRole::Anonymous => {
            let mut detail = "the token or certificate is no longer valid".to_owned();
            if is_command {
                detail = AdminError::outcome_unknown(&detail).to_string();
            }
            return Err(ApiError::new(StatusCode::UNAUTHORIZED, detail));
        }
        response = next.run(request).instrument(span) => response,
    };
    Ok(([("leasehold-role", role.name())], response).into_response())
}

fn bearer_token(headers: &HeaderMap) -> Option<&str> {
    let (scheme, token) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    scheme
        .eq_ignore_ascii_case("bearer")
        .then_some(token.trim())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::{route, routes};

    fn with_node_token() -> Access {
        Access {
            token: Some(BearerTokens::fixed("secret")),
            ..Access::default()
        }
    }

    fn allowed(access: &Access, method: &str, path: &str, headers: &[(&str, &str)]) -> bool {
        let mut request = Request::builder().method(method).uri(path);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(axum::body::Body::empty()).unwrap();
        let (_, roles) = route::assemble(routes::route_methods());
        let required = roles.required_for(request.method(), path).unwrap();
        let credentials = Credentials::of(&request);
        let role = access.authenticate(&credentials).role;
        access
            .authorize(request.headers(), &credentials, role, required)
            .is_ok()
    }

    #[test]
    fn protected_paths_require_the_token() {
        let access = with_node_token();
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
    fn hint_names_a_token_file_that_the_server_has() {
        let access = with_node_token();
        let hint = |role| access.how_to_get(role, PeerUser::Other);
        assert!(hint(AccessRole::Reader).ends_with("server's --token-file"));
        assert!(hint(AccessRole::Admin).ends_with("server's --admin-token-file"));
    }

    #[test]
    fn only_the_own_user_of_a_real_process_without_token_files_needs_no_token() {
        let real = Access {
            is_real: true,
            ..Access::default()
        };
        let with_file = Access {
            reader_tokens: Some(BearerTokens::fixed("secret")),
            ..real.clone()
        };
        for (access, user, token, role) in [
            (&real, PeerUser::Same, None, AccessRole::Node),
            (&real, PeerUser::Same, Some("wrong"), AccessRole::Anonymous),
            (&real, PeerUser::Other, None, AccessRole::Anonymous),
            (&real, PeerUser::Unknown, None, AccessRole::Anonymous),
            (&with_file, PeerUser::Same, None, AccessRole::Anonymous),
        ] {
            let credentials = Credentials {
                token: token.map(str::to_owned),
                certificate: None,
                user,
            };
            let caller = access.authenticate(&credentials);
            assert_eq!(caller.role, role, "{user:?} {token:?}");
        }
    }

    #[test]
    fn certificate_without_a_role_does_not_replace_a_token() {
        let access = with_node_token();
        for (organization, token, role) in [
            ("admin", "", AccessRole::Anonymous),
            ("admin", "secret", AccessRole::Node),
            ("leasehold:reader", "wrong", AccessRole::Reader),
            ("leasehold:admin", "secret", AccessRole::Admin),
        ] {
            let certificate = ClientCertificate {
                organizations: vec![organization.to_owned()],
                ..ClientCertificate::default()
            };
            let request = Request::builder()
                .extension(certificate)
                .header(AUTHORIZATION, format!("Bearer {token}"));
            let credentials = Credentials::of(&request.body(().into()).unwrap());
            assert_eq!(access.authenticate(&credentials).role, role);
        }
    }

    #[tokio::test]
    async fn permission_ends_when_the_certificate_expires() {
        let access = Arc::new(with_node_token());
        let credentials = Credentials {
            token: None,
            user: PeerUser::Unknown,
            certificate: Some(ClientCertificate {
                names: vec!["a".to_owned()],
                organizations: vec!["leasehold:node".to_owned()],
                expires_at: Some(certificate_clock() + Duration::from_secs(1)),
                ..ClientCertificate::default()
            }),
        };
        let Caller {
            role, node_names, ..
        } = access.authenticate(&credentials);
        assert_eq!(role, AccessRole::Node);
        let permission = Permission {
            access: access.clone(),
            credentials: credentials.clone(),
            required: role,
            node_names,
        };
        tokio::time::timeout(Duration::from_secs(60), permission.revoked())
            .await
            .unwrap();
        assert_eq!(
            access.authenticate(&credentials).role,
            AccessRole::Anonymous
        );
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
}
