//! `leasehold node`: runs one node as a separate process.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::pin::pin;

use clap::Args;
use tokio::sync::oneshot;

use crate::cli::args::tls::{TlsArgs, server_url};
use crate::cli::args::{self, ProtocolArgs};
use crate::cli::live::{self, LogArgs};
use crate::cli::output::{CommandError, count, counted, print_message};
use crate::daemon::node::handle::NodeSummary;
use crate::daemon::node::state::NodeConfig;
use crate::daemon::node::{NodeError, NodeRuntime};
use crate::exchange::packet::{BINARY_STATISTICS_VERSION, SUPPORTED_VERSIONS};
use crate::server::node::{NodeService, serve};

/// Run one node of a cluster as a separate process
///
/// The node connects to an instance of `leasehold run --external-nodes`, accepts the leases that
/// the driver offers, and serves its groups until the leases expire. After a lost connection it
/// reconnects. It accepts client requests over HTTP and reports their keys and cost (see
/// docs/HTTP.md).
///
/// After SIGTERM or Ctrl-C the node serves until its leases have expired. A second signal ends it
/// immediately.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  leasehold run --external-nodes                    the driver; waits for node1 to node3
  leasehold node --driver http://127.0.0.1:7117 --name node1
  leasehold node --driver http://10.0.0.1:7117 --name node2 --token-file token --listen 0.0.0.0:7118
  leasehold node --driver http://127.0.0.1:7117 --name node3 --max-exchange-version 0

Environment: RUST_LOG is the log filter if --log is not given. NO_COLOR disables colours in log
lines.")]
pub(crate) struct Node {
    /// URL of the instance with the placement driver
    #[arg(long, value_name = "URL")]
    driver: String,
    /// Name of this node: node1, node2 and so on
    #[arg(long, value_name = "NAME", value_parser = args::parse_name)]
    name: String,
    /// Address to serve HTTP on. Port 0 selects a free port. The driver must be able to reach it:
    /// it fetches the node's load statistics there
    #[arg(long, value_name = "ADDRESS", default_value_t = (Ipv4Addr::LOCALHOST, 0).into(),
        value_parser = args::parse_listen_address)]
    listen: SocketAddr,
    /// File with the token that this node sends to the instance and requires from its own clients.
    /// Required if other machines can reach the address
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    #[command(flatten)]
    protocol: ProtocolArgs,
    #[command(flatten)]
    log: LogArgs,
    #[command(flatten)]
    tls: TlsArgs,
}

impl Node {
    pub(crate) fn run(self) -> Result<(), CommandError> {
        let live = self.log.start()?;
        let access = args::access_for_address(self.listen, self.token_file.as_deref(), &self.tls)?;
        let driver = server_url(&self.driver, access.token.as_deref(), &access.tls)?;
        let config = NodeConfig {
            name: self.name.as_str().into(),
            host: self.protocol.host(),
            versions: self.protocol.versions(SUPPORTED_VERSIONS),
        };
        let (runtime, mut signals) = live::start_runtime(1)?;
        let supports_binary = config.versions.max >= BINARY_STATISTICS_VERSION;
        let (listener, address) = runtime.block_on(args::listen(self.listen))?;
        print_message(&format!(
            "{}; listening on {}",
            self.name,
            args::local_url(address, &access.tls)
        ));
        let (leave, left) = oneshot::channel();
        let token = access.token.as_deref();
        let (node, handle) = NodeRuntime::new(config, driver, token, &access.tls, address, left);
        let service = NodeService {
            node: handle.clone(),
            access,
            supports_binary,
        };
        let result = runtime.block_on(async {
            let shown = handle.clone();
            let status_line = tokio::spawn(live::show(live, "{wide_msg}", move |bar| {
                bar.set_message(status_line(&shown.summary()));
            }));
            let server = tokio::spawn(serve(listener, service));
            let mut node = pin!(node.run());
            let mut leave = Some(leave);
            let result = loop {
                tokio::select! {
                    result = &mut node => break result,
                    signal = signals.wait() => {
                        let Some(leave) = leave.take() else {
                            print_message(&format!("{signal} again, ending immediately"));
                            break Ok(());
                        };
                        print_message(&format!("{signal}, ending when its leases have expired"));
                        let _ = leave.send(());
                    }
                }
            };
            status_line.abort();
            let _ = status_line.await;
            server.abort();
            result
        });
        result?;
        live::print_summary_text(&summary(&handle.summary()))
    }
}

impl From<NodeError> for CommandError {
    fn from(error: NodeError) -> Self {
        Self::Failed(error.to_string())
    }
}

fn status_line(node: &NodeSummary) -> String {
    let connection = match node.version {
        Some(version) => format!("connected to {}, version {version}", node.driver),
        None => format!("no connection to {}", node.driver),
    };
    let leaving = if node.is_leaving { " · ending" } else { "" };
    let serving = count(node.serving as u64);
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
