//! `leasehold node`: runs one node as a separate process.
//!
//! It wraps the node that programs can also embed as a library, and adds an HTTP server, through
//! which a service on the same machine gets its fencing tokens. The first signal makes the node
//! hand over its leases before it ends.

use std::net::{Ipv4Addr, SocketAddr};

use clap::Args;
use leasehold_daemon::api_client::server_url;
use leasehold_daemon::server::node::{NodeService, serve};
use leasehold_embed::NodeError;
use leasehold_embed::embedded::{EmbeddedNode, NodeOptions, SidecarOptions};
use leasehold_embed::handle::NodeSummary;
use leasehold_embed::health_check::HealthCheck;
use leasehold_exchange::packet::SUPPORTED_VERSIONS;
use leasehold_format::model::identity::ClusterId;

use crate::args::tls::TlsArgs;
use crate::args::{self, ProtocolArgs};
use crate::output::live::{self, LogArgs};
use crate::output::{CommandError, count, counted, print_message};

/// Run one node of a cluster of real processes
///
/// The node connects to all drivers (see `leasehold driver`) and accepts the leases that the active
/// driver offers. It serves each partition until its lease expires. If a connection is lost, the
/// node reconnects.
///
/// Your own service, written in any language, can get fencing tokens and lease events from the node
/// over HTTP. See docs/HTTP.md, or /openapi.json on the node. The service needs a token unless it
/// runs as the same user as the node, on Linux.
///
/// After SIGTERM or Ctrl-C, the node serves until its leases expire, and hands them over to other
/// nodes. A second signal ends the node immediately.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  leasehold node --name a --driver http://127.0.0.1:7117
  leasehold node --name b --driver http://127.0.0.1:7111,http://127.0.0.1:7112 \\
      --token-file token --listen 127.0.0.1:7118

On another machine, a node needs a token and TLS: see docs/OPERATIONS.md.

Environment: RUST_LOG is the log filter if --log is not given. NO_COLOR disables
colours in log lines.")]
pub(crate) struct NodeArgs {
    /// URL of a driver. Repeat it for each driver of the cluster, or separate the URLs by commas
    #[arg(long, value_name = "URL", required = true, value_delimiter = ',')]
    driver: Vec<String>,

    /// Name of this node. A node with a new name joins the cluster. If a second process uses the
    /// same name, it replaces the first
    #[arg(long, value_name = "NAME", value_parser = args::parse_name)]
    name: String,
    /// Availability zone of this machine. The replicas of a partition are spread over as many
    /// availability zones as possible
    #[arg(long, value_name = "NAME", value_parser = args::parse_name)]
    availability_zone: Option<String>,
    /// Address at which clients reach the service next to this node, in any form. `/v1/route`
    /// returns it
    #[arg(long, value_name = "ADDRESS")]
    advertise: Option<String>,
    /// URL of the health check of the service next to this node. The node sends it a GET request
    /// every second. The service counts as down until it first answers with 2xx, and after two
    /// failures in a row. While it is down, the node holds only the leases that no other node can
    /// take
    #[arg(long, value_name = "URL")]
    service_health: Option<HealthCheck>,
    /// Follow only drivers of the cluster with this id, as `leasehold init` has printed it
    /// [default: the cluster that the node finds at its start]
    #[arg(long, value_name = "ID")]
    cluster_id: Option<ClusterId>,
    /// Address to serve HTTP on. Port 0 selects a free port. The drivers must be able to reach it:
    /// they fetch the node's load statistics there
    #[arg(long, value_name = "ADDRESS", default_value_t = (Ipv4Addr::LOCALHOST, 0).into(),
        value_parser = args::parse_listen_address)]
    listen: SocketAddr,
    #[command(flatten)]
    tokens: args::TokenArgs,
    #[command(flatten)]
    protocol: ProtocolArgs,
    #[command(flatten)]
    log: LogArgs,
    #[command(flatten)]
    tls: TlsArgs,
}

impl NodeArgs {
    pub(crate) fn run(self) -> Result<(), CommandError> {
        let live = self.log.start()?;
        let mut access = args::access_for_address(self.listen, &self.tokens, &self.tls)?;
        access.is_real = true;
        let mut drivers = Vec::new();
        for text in &self.driver {
            let url = server_url(text, &access.tls)?;
            if access.token.is_some() {
                url.check_transport("token", &access.tls)?;
            }
            drivers.push(url.to_string());
        }
        if let Some(check) = &self.service_health
            && check.is_https()
            && !access.tls.is_enabled()
        {
            return Err(CommandError::Usage(
                "--service-health with https:// needs a node with TLS: see --trusted-ca-file"
                    .to_owned(),
            ));
        }
        let (runtime, mut signals) = live::start_runtime(1)?;
        let (listener, address) = runtime.block_on(args::listen(self.listen))?;
        let versions = self.protocol.versions(SUPPORTED_VERSIONS);
        let mut options = NodeOptions::new(&self.name, drivers);
        options.cluster_id = self.cluster_id;
        options.token = access.token.clone();
        options.tls = access.tls.clone();
        options.advertise = self.advertise;
        options.availability_zone = self.availability_zone;
        let sidecar = SidecarOptions {
            has_health_checks: self.service_health.is_some(),
            host: self.protocol.host(),
            versions,
            listen_address: Some(address),
        };
        let (node, _) = EmbeddedNode::start(options, sidecar)?;
        let url = args::local_url(address, &access.tls);
        print_message(&format!("{}; listening on {url}", self.name));
        let handle = node.handle();
        if let Some(check) = self.service_health {
            runtime.spawn(check.run(handle.clone(), access.tls.clone()));
        }
        let service = NodeService {
            node: handle.clone(),
            embedded: Some(node.clone()),
            access,
            versions,
            requests: Default::default(),
        };
        runtime.block_on(async {
            let shown = handle.clone();
            let status_line = tokio::spawn(live::show(live, "{wide_msg}", move |bar| {
                bar.set_message(status_line(&shown.summary()));
            }));
            let server = tokio::spawn(serve(listener, service));
            let result = tokio::select! {
                result = node.ended() => result,
                signal = signals.wait() => {
                    print_message(&format!("{signal}, ending when its leases are handed over"));
                    tokio::select! {
                        result = node.leave() => result,
                        signal = signals.wait() => {
                            print_message(&format!("{signal} again, ending immediately"));
                            Ok(())
                        }
                    }
                }
            };
            status_line.abort();
            let _ = status_line.await;
            server.abort();
            result
        })?;
        live::print_summary_text(&summary(&handle.summary()))
    }
}

impl From<NodeError> for CommandError {
    fn from(error: NodeError) -> Self {
        match error {
            NodeError::InvalidOptions(reason) => Self::Usage(reason),
            error => Self::Failed(error.to_string()),
        }
    }
}

fn status_line(node: &NodeSummary) -> String {
    let drivers = counted(node.drivers.len() as u64, "driver");
    let connected = node.drivers.iter().filter(|(_, version)| version.is_some());
    let connection = match &node.error {
        Some(error) => error.clone(),
        None => format!("connected to {} of {drivers}", connected.count()),
    };
    let leaving = if node.is_leaving { " · ending" } else { "" };
    let serving = count(node.serving);
    format!("{} · serves {serving} · {connection}{leaving}", node.name)
}

/// The totals that are printed when the node ends.
fn summary(node: &NodeSummary) -> String {
    let totals = node.totals;
    format!(
        "{}: {} accepted over {}; {} sent, {} received",
        node.name,
        counted(totals.accepted, "lease"),
        counted(totals.connections, "connection"),
        counted(totals.sent, "byte"),
        count(totals.received),
    )
}
