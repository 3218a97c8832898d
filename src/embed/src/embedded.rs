//! The public interface for running a node inside your own program. An [`EmbeddedNode`] joins a
//! cluster, and accepts leases in the background. For each request, the program asks it for a
//! [`RequestGuard`], which has the fencing token and the deadline.

use std::net::SocketAddr;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use hyper::StatusCode;
use leasehold_exchange::config::BatchingConfig;
use leasehold_exchange::message::{NAME_RULES, is_name};
use leasehold_exchange::packet::{SUPPORTED_VERSIONS, VersionRange};
use leasehold_format::model::identity::{ClusterId, ClusterIdentity};
use leasehold_format::model::ids::{GroupId, NodeId, NodeName};
use leasehold_format::model::lease::LeaseId;
use leasehold_format::model::time::{LocalTime, WallTime};
use leasehold_node::NodeConfig;
use leasehold_node::service::{Readiness, ServiceConfig};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::bearer::BearerTokens;
use crate::clock::{monotonic, uptime, wall_clock};
use crate::events::LeaseEvents;
use crate::handle::NodeHandle;
use crate::http_client::{HttpClient, HttpError, ServerUrl, read_body};
use crate::runtime::{NodeError, NodeRuntime};
use crate::sockets::host_name;
use crate::tls::Tls;

/// Time-out for a connection to a driver. A connection with a longer round trip would be of no use.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// How long `find_holder` waits for one driver before it asks the next.
const LOOK_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// Maximum size of a driver's answer to `find_holder`, bytes.
const MAX_ROUTE_BYTES: usize = 4096;

/// What an [`EmbeddedNode`] needs to join a cluster.
///
/// # Examples
///
/// ```
/// # use leasehold_embed as leasehold;
/// use leasehold::NodeOptions;
///
/// let mut options = NodeOptions::new("a", ["http://10.0.0.1:7117", "http://10.0.0.2:7117"]);
/// options.availability_zone = Some("east".to_owned());
/// assert_eq!(options.drivers.len(), 2);
/// ```
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct NodeOptions {
    /// Name of the node: 1 to 255 bytes. A new name joins the cluster; a second process with a
    /// name replaces the first.
    pub name: String,
    /// The URL of each `leasehold driver` of the cluster, such as `http://10.0.0.1:7117`.
    pub drivers: Vec<String>,
    /// The id of the cluster. Without it, the node stays with the cluster that it finds at its
    /// start.
    pub cluster_id: Option<ClusterId>,
    /// A token with the role `node`. It is not needed for a driver without token files that runs
    /// on the same Linux machine as the same user. A token goes to another machine only with an
    /// `https` URL, unless you allow plain text with [`Tls::with_insecure_transport`].
    pub token: Option<BearerTokens>,
    /// The certificates for `https` URLs.
    pub tls: Tls,
    /// Where clients reach this program, in any form: 1 to 255 bytes.
    /// [`EmbeddedNode::find_holder`] returns it.
    pub advertise: Option<String>,
    /// The availability zone of this machine: 1 to 255 bytes. The replicas of a partition are in
    /// as many different ones as possible.
    pub availability_zone: Option<String>,
    /// Whether a new lease waits until the program has answered
    /// [`LeaseEvent::Preparing`](super::events::LeaseEvent::Preparing). Otherwise the node is
    /// ready at once.
    pub confirms_readiness: bool,
}

impl NodeOptions {
    /// Options without a token and without TLS.
    pub fn new(
        name: impl Into<String>,
        drivers: impl IntoIterator<Item = impl Into<String>>,
    ) -> Self {
        Self {
            name: name.into(),
            drivers: drivers.into_iter().map(Into::into).collect(),
            cluster_id: None,
            token: None,
            tls: Tls::default(),
            advertise: None,
            availability_zone: None,
            confirms_readiness: false,
        }
    }
}

/// The options of a node that only `leasehold node` sets. They are not part of the public API.
#[derive(Clone, Debug)]
pub struct SidecarOptions {
    /// Whether health checks report the state of the service next to the node.
    pub has_health_checks: bool,
    /// The name of this machine.
    pub host: String,
    /// The exchange versions that the node offers to drivers.
    pub versions: VersionRange,
    /// The address of the node's HTTP server.
    pub listen_address: Option<SocketAddr>,
}

impl Default for SidecarOptions {
    fn default() -> Self {
        Self {
            has_health_checks: false,
            host: host_name(),
            versions: SUPPORTED_VERSIONS,
            listen_address: None,
        }
    }
}

/// A node of a cluster, in this process. Clones share it.
///
/// It runs on a thread of its own, so a busy runtime does not cost it its leases. It reconnects by
/// itself. If all clones are dropped it leaves in the background; [`leave`](Self::leave) waits for
/// that.
///
/// # Examples
///
/// ```
/// # use leasehold_embed as leasehold;
/// # mod driver { include!(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/support/driver.rs")); }
/// use leasehold::{EmbeddedNode, NodeOptions};
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let driver_url = driver::start().await?;
/// // The URL is that of a `leasehold driver`, such as "http://127.0.0.1:7117".
/// let options = NodeOptions::new("a", [driver_url]);
/// let (node, _events) = EmbeddedNode::join(options).await?;
/// let group = "table/1/0".parse()?;
/// match node.begin_request(group) {
///     Some(request) => println!("write with token {}", request.token()),
///     None => println!("try {:?}", node.find_holder(group).await?),
/// }
/// node.leave().await?;
/// # Ok(()) }
/// ```
///
/// Invalid options fail at once, without a driver:
///
/// ```
/// # use leasehold_embed as leasehold;
/// use leasehold::{EmbeddedNode, NodeError, NodeOptions};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() {
/// let unnamed = NodeOptions::new("", ["http://127.0.0.1:7117"]);
/// assert!(matches!(EmbeddedNode::join(unnamed).await, Err(NodeError::InvalidOptions(_))));
/// # }
/// ```
///
/// The example `counter` of the package `leasehold` is a whole service.
#[derive(Clone, Debug)]
pub struct EmbeddedNode(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    handle: NodeHandle,
    drivers: Vec<ServerUrl>,
    client: HttpClient,
    /// The result of the node's thread, or `None` while the node is running.
    result: watch::Receiver<Option<Result<(), NodeError>>>,
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.handle.call(|node, now| node.leave(now));
    }
}

impl EmbeddedNode {
    /// Starts a node, and waits until a driver has accepted it. That has no time limit: a driver
    /// may start later.
    ///
    /// # Errors
    /// If the options are not valid, or all drivers refuse the node.
    pub async fn join(options: NodeOptions) -> Result<(Self, LeaseEvents), NodeError> {
        let (node, events) = Self::start(options, SidecarOptions::default())?;
        let mut summaries = node.handle().summaries().subscribe();
        tokio::select! {
            _ = summaries.wait_for(|summary| summary.totals.connections > 0) => {}
            result = node.ended() => result?,
        }
        Ok((node, events))
    }

    /// Starts a node without waiting for a driver.
    #[doc(hidden)]
    pub fn start(
        options: NodeOptions,
        sidecar: SidecarOptions,
    ) -> Result<(Self, LeaseEvents), NodeError> {
        let invalid = |reason: &str| Err(NodeError::InvalidOptions(reason.to_owned()));
        let mut drivers: Vec<ServerUrl> = Vec::new();
        for text in &options.drivers {
            match text.parse() {
                Ok(url) if drivers.contains(&url) => {
                    return invalid(&format!("the driver {url} is given twice: remove one"));
                }
                Ok(url) => drivers.push(url),
                Err(error) => return invalid(&error.to_string()),
            }
        }
        if drivers.is_empty() {
            return invalid("a node needs the URL of at least one driver");
        }
        if options.token.is_some()
            && let Some(url) = drivers
                .iter()
                .find(|url| url.check_transport("token", &options.tls).is_err())
        {
            return invalid(&format!(
                "the token would be sent to {url} in plain text: use https://, or allow plain text \
                 with `Tls::with_insecure_transport`"
            ));
        }
        if !is_name(&options.name) {
            return invalid(NAME_RULES);
        }
        if !options.advertise.as_deref().is_none_or(is_name) {
            return invalid(
                "an advertised address must have 1 to 255 bytes, no control characters and no space at its ends",
            );
        }
        if !options.availability_zone.as_deref().is_none_or(is_name) {
            return invalid(
                "an availability zone must have 1 to 255 bytes, no control characters and no space at its ends",
            );
        }
        let config = NodeConfig {
            availability_zone: options.availability_zone.map(Into::into),
            highest_table: None,
            service: ServiceConfig {
                address: options.advertise,
                is_checked: sidecar.has_health_checks,
                readiness: if options.confirms_readiness {
                    Readiness::Confirmed
                } else {
                    Readiness::Immediate
                },
            },
            batching: BatchingConfig::default(),
            sample_every: 1,
            drivers: drivers.len(),
            cluster: options
                .cluster_id
                .map(|id| ClusterIdentity { id, generation: 0 }),
            host: sidecar.host,
            versions: sidecar.versions,
        };
        let client = |timeout| HttpClient::new(options.token.as_ref(), &options.tls, timeout);
        let name = options.name.as_str().into();
        let address = sidecar.listen_address;
        let (node, handle) = NodeRuntime::new(
            name,
            config,
            drivers.clone(),
            client(CONNECT_TIMEOUT),
            address,
        );
        let events = handle.subscribe();
        let (ended, result) = watch::channel(None);
        let run = move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build();
            let runtime = runtime.map_err(|error| NodeError::Thread(error.to_string()));
            ended.send_replace(Some(
                runtime.and_then(|runtime| runtime.block_on(node.run())),
            ));
        };
        let thread = thread::Builder::new().name("node".to_owned()).spawn(run);
        thread.map_err(|error| NodeError::Thread(error.to_string()))?;
        let inner = Inner {
            handle,
            drivers,
            client: client(LOOK_UP_TIMEOUT),
            result,
        };
        Ok((Self(Arc::new(inner)), events))
    }

    #[doc(hidden)]
    pub fn handle(&self) -> &NodeHandle {
        &self.0.handle
    }

    /// Begins a request to a group. `None` if the node may not serve the group now.
    pub fn begin_request(&self, group: GroupId) -> Option<RequestGuard> {
        let (begun_at, wall_clock) = (uptime(), wall_clock());
        let handle = self.handle();
        let (lease, expires_at) = handle.call(|node, now| node.begin_request(now, group))?;
        Some(RequestGuard {
            handle: handle.clone(),
            node: lease.holder_id,
            lease: LeaseId {
                group,
                start: lease.start,
            },
            expires_at,
            expires_on_wall_clock: wall_clock + (expires_at - begun_at),
        })
    }

    /// Says that the program is ready for the leases of these groups, after a
    /// [`LeaseEvent::Preparing`](super::events::LeaseEvent::Preparing).
    ///
    /// A move for balance waits about 5 s for that, and is tried again later. If the previous lease
    /// has ended, the group is not served until this call, or until the driver chooses again after
    /// its `acceptance-limit`.
    pub fn ready(&self, groups: &[GroupId]) {
        self.0.handle.call(|node, now| node.on_ready(now, groups));
    }

    /// Asks a driver which node serves a group, or will serve it next. `None` if the group has no
    /// lease or does not exist.
    ///
    /// A client sends its request there, and asks again if that node does not serve.
    ///
    /// # Errors
    /// If no driver answers.
    pub async fn find_holder(&self, group: GroupId) -> Result<Option<Route>, NodeError> {
        let followed = self.0.handle.call(|node, _| node.followed_driver());
        let drivers = self.0.drivers.iter().cycle().skip(followed.unwrap_or(0));
        let path = format!("/v1/route/{group}");
        let mut reason = String::new();
        for driver in drivers.take(self.0.drivers.len()) {
            let body =
                async { read_body(self.0.client.get(driver, &path).await?, MAX_ROUTE_BYTES).await };
            reason = match body.await.map(|body| serde_json::from_slice(&body)) {
                Ok(Ok(route)) => return Ok(Some(route)),
                Err(HttpError::Refused(StatusCode::NOT_FOUND, _)) => return Ok(None),
                Ok(Err(error)) => format!("{driver}: {error}"),
                Err(error) => format!("{driver}: {error}"),
            };
        }
        Err(NodeError::NoDriver(reason))
    }

    /// Hands all leases over, and ends the node. It serves until they expire, which takes up to one
    /// lease interval, and waits for all [`RequestGuard`]s. If a driver has just become active, the
    /// node first serves until that driver may grant leases.
    ///
    /// # Errors
    /// Those of [`ended`](Self::ended).
    pub async fn leave(&self) -> Result<(), NodeError> {
        self.0.handle.call(|node, now| node.leave(now));
        self.ended().await
    }

    /// Waits until the node has ended. It serves nothing from then on.
    ///
    /// # Errors
    /// If it has not ended by [`leave`](Self::leave) or by `leasehold nodes remove`: for example,
    /// another process has its name.
    pub async fn ended(&self) -> Result<(), NodeError> {
        let mut result = self.0.result.clone();
        let result = result.wait_for(Option::is_some).await;
        let result = result.ok().and_then(|result| result.clone());
        result.unwrap_or_else(|| Err(NodeError::Thread("it has panicked".to_owned())))
    }
}

/// Where to send the requests of a partition.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Route {
    /// The holder until its lease expires, then the next holder as far as it is known.
    pub node: NodeName,
    /// The address that this node advertises, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
}

impl Route {
    /// A route to `node`, which clients reach at `address`.
    #[doc(hidden)]
    pub fn new(node: NodeName, address: Option<String>) -> Self {
        Self { node, address }
    }
}

/// A request that runs under a lease. Drop the guard when the request has ended.
///
/// While a guard exists, the node does not report that it is done with the lease. So the next
/// holder does not begin early, but it does begin after the [deadline](Self::deadline) and the
/// maximum clock skew. A process can be stopped for longer than that at any instruction: **only the
/// [token](Self::token) makes a write safe**.
///
/// # Examples
///
/// ```
/// # use leasehold_embed as leasehold;
/// # mod driver { include!(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/support/driver.rs")); }
/// use leasehold::{EmbeddedNode, NodeOptions};
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let driver_url = driver::start().await?;
/// let (node, mut events) = EmbeddedNode::join(NodeOptions::new("a", [driver_url])).await?;
/// let group = "table/1/0".parse()?;
/// // Wait until the node has the lease.
/// let request = loop {
///     if let Some(request) = node.begin_request(group) {
///         break request;
///     }
///     events.next().await.ok_or("the node has ended")?;
/// };
/// assert_eq!(request.lease().group, group);
///
/// let write = async { println!("write with token {}", request.token()) };
/// tokio::time::timeout_at(request.deadline().into(), write).await?;
/// drop(request);
/// # Ok(()) }
/// ```
#[derive(Debug)]
#[must_use = "the request ends when the guard is dropped"]
pub struct RequestGuard {
    handle: NodeHandle,
    node: NodeId,
    lease: LeaseId,
    expires_at: LocalTime,
    /// The expiration on the wall clock. `deadline` checks this too, because the monotonic clock
    /// of `expires_at` may stand still while a virtual machine is frozen.
    expires_on_wall_clock: WallTime,
}

impl RequestGuard {
    /// The group and the start of the lease under which the request runs.
    pub fn lease(&self) -> LeaseId {
        self.lease
    }

    /// The fencing token: the lease's start. Each later lease of the group has a greater one.
    /// Storage must refuse a write whose token is below one that it has seen for the group.
    pub fn token(&self) -> u64 {
        self.lease.start.packed()
    }

    /// When the lease expires, unless it is prolonged. The request should be complete or cancelled
    /// by then.
    pub fn deadline(&self) -> Instant {
        let now = monotonic();
        let left = self.expires_at.signed_duration_since(uptime());
        let left = left.min(
            self.expires_on_wall_clock
                .signed_duration_since(wall_clock()),
        );
        let distance = left.unsigned_abs();
        // If the lease has expired, return an instant in the past instead of `now`. The caller may
        // compare the deadline with an instant that it read just before this call, and must still
        // find it passed.
        if left.is_negative() {
            now.checked_sub(distance).unwrap_or(now)
        } else {
            now + distance
        }
    }
}

impl Drop for RequestGuard {
    fn drop(&mut self) {
        self.handle.call(|node, now| {
            // The node may have started again with a new id since the request began. The new
            // incarnation does not know this request.
            if node.incarnation().id == self.node {
                node.end_request(now, self.lease.group);
            }
        });
    }
}
