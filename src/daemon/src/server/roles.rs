//! The roles of clients, and the role that each route of a server needs.

use std::fmt;

use axum::http::Method;

/// What a client may do. Each role includes those before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum AccessRole {
    /// A client without credentials: health checks, and files that have no data of the cluster.
    Anonymous,
    /// Reads the state and the metrics.
    Reader,
    /// Joins the cluster as a node, and sends client requests to nodes.
    Node,
    /// Changes the cluster, and takes backups.
    Admin,
}

impl AccessRole {
    /// The role that an organization in the subject of a certificate gives, such as
    /// `leasehold:node`.
    pub(crate) fn of_organization(organization: &str) -> Option<Self> {
        let name = organization.strip_prefix("leasehold:")?;
        [Self::Reader, Self::Node, Self::Admin]
            .into_iter()
            .find(|role| role.name() == name)
    }

    /// Name in certificates, errors and the log.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Anonymous => "anonymous",
            Self::Reader => "reader",
            Self::Node => "node",
            Self::Admin => "admin",
        }
    }

    /// The flag of a server whose tokens have this role.
    pub const fn token_flag(self) -> &'static str {
        match self {
            Self::Anonymous | Self::Reader => "--reader-token-file",
            Self::Node => "--token-file",
            Self::Admin => "--admin-token-file",
        }
    }
}

impl fmt::Display for AccessRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The lowest role that may call each route of one server. `auth.rs` checks every request against
/// it, and refuses every client if the route is missing.
#[derive(Default)]
pub(crate) struct RouteRoles(Vec<(Method, &'static str, AccessRole)>);

impl RouteRoles {
    pub(crate) fn insert(&mut self, method: Method, path: &'static str, role: AccessRole) {
        self.0.push((method, path, role));
    }

    /// `path` is the pattern of the route, such as `/v1/nodes/{node}`.
    pub(crate) fn required_for(&self, method: &Method, path: &str) -> Option<AccessRole> {
        let method = if method == Method::HEAD {
            &Method::GET
        } else {
            method
        };
        let mut routes = self.0.iter();
        let (.., role) = routes.find(|(known, pattern, _)| known == method && *pattern == path)?;
        Some(*role)
    }
}
