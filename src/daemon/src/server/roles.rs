//! The roles of clients, and the table of the role that each route needs. `auth.rs` checks every
//! request against this table, so a new route must be added here.

use std::fmt;

use leasehold_embed::sockets::CONNECT_PATH;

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

/// The routes of all servers: of `run`, of drivers and of nodes. A route that is missing here is
/// refused for every client.
#[rustfmt::skip]
const RULES: &[(AccessRole, &str, &[&str])] = &[
    (AccessRole::Anonymous, "GET", &["/", "/page/{file}", "/openapi.json", "/healthz", "/livez", "/readyz"]),
    (AccessRole::Reader, "GET", &[
        "/metrics",
        "/v1/batches", "/v1/batches/{revision}",
        "/v1/events",
        "/v1/formats",
        "/v1/hot", "/v1/hot/{kind}/{object}",
        "/v1/key-statistics", "/v1/key-statistics/{window}",
        "/v1/leases", "/v1/leases/{kind}/{object}/{partition}",
        "/v1/nodes", "/v1/nodes/{node}/key-statistics", "/v1/nodes/{node}/key-statistics/{window}",
        "/v1/outages", "/v1/outages/{number}",
        "/v1/peers",
        "/v1/primary/{kind}/{object}/{partition}",
        "/v1/renewals",
        "/v1/route/{kind}/{object}/{partition}",
        "/v1/scenario",
        "/v1/sizes", "/v1/sizes/tables",
        "/v1/status",
        "/v1/tables",
        "/v1/time-range",
        "/v1/timeline",
    ]),
    (AccessRole::Node, "GET", &[CONNECT_PATH]),
    // A reader may not send client requests, because the load that they add can make the driver
    // move leases.
    (AccessRole::Node, "POST", &["/v1/requests"]),
    // A backup only reads, but it needs an administrator because it delays history compaction.
    (AccessRole::Admin, "GET", &["/v1/backup"]),
    (AccessRole::Admin, "POST", &[
        "/v1/init",
        "/v1/leases/{kind}/{object}/{partition}/stop",
        "/v1/nodes/{node}/drain", "/v1/nodes/{node}/resume",
        "/v1/operations",
        "/v1/snapshot",
        "/v1/tables",
    ]),
    (AccessRole::Admin, "PUT", &["/v1/nodes/{node}"]),
    (AccessRole::Admin, "PATCH", &["/v1/store"]),
    (AccessRole::Admin, "DELETE", &["/v1/nodes/{node}", "/v1/tables/{id}"]),
];

impl AccessRole {
    /// The lowest role that may call a route. `path` is its pattern. `None` if the route has no
    /// rule.
    pub(crate) fn required_for(method: &str, path: &str) -> Option<Self> {
        let method = if method == "HEAD" { "GET" } else { method };
        let rule = RULES
            .iter()
            .find(|(_, known, paths)| *known == method && paths.contains(&path));
        rule.map(|(role, ..)| *role)
    }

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
