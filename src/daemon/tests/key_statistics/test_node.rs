//! The HTTP server of a node that does not run: the test provides its windows.

use std::net::SocketAddr;
use std::sync::Arc;

use leasehold_daemon::server::auth::Access;
use leasehold_daemon::server::node::{NodeService, serve};
use leasehold_embed::bearer::BearerTokens;
use leasehold_embed::clock::uptime;
use leasehold_embed::handle::NodeHandle;
use leasehold_exchange::config::BatchingConfig;
use leasehold_exchange::packet::{SUPPORTED_VERSIONS, VersionRange};
use leasehold_format::model::ids::{GroupId, Incarnation, NodeId};
use leasehold_format::model::lease::LoadReport;
use leasehold_node::load_meter::LoadMeter;
use leasehold_node::{Node, NodeConfig};
use leasehold_sketch::statistics::KeySnapshot;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

/// The HTTP server of a node whose statistics the test provides. Dropping it ends the server.
pub(crate) struct TestNode {
    pub address: SocketAddr,
    pub incarnation: Incarnation,
    pub handle: NodeHandle,
    server: JoinHandle<()>,
}

impl TestNode {
    /// Starts a server. Older releases do not support the binary encoding.
    pub(crate) async fn start(number: u64, supports_binary: bool) -> Self {
        Self::with_token(number, supports_binary, None).await
    }

    pub(crate) async fn with_token(
        number: u64,
        supports_binary: bool,
        token: Option<&str>,
    ) -> Self {
        let incarnation = incarnation(number);
        let config = NodeConfig {
            availability_zone: None,
            highest_table: None,
            cluster: None,
            host: "host".to_owned(),
            versions: SUPPORTED_VERSIONS,
            batching: BatchingConfig::default(),
            service: Default::default(),
            sample_every: 1,
            drivers: 0,
        };
        let handle = NodeHandle::new(Node::new(uptime(), incarnation.clone(), config, 0));
        let access = Access {
            token: token.map(BearerTokens::fixed),
            ..Access::default()
        };
        let service = NodeService {
            node: handle.clone(),
            embedded: None,
            access,
            versions: VersionRange {
                min: 0,
                max: supports_binary.into(),
            },
            requests: Default::default(),
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        Self {
            address: listener.local_addr().unwrap(),
            incarnation,
            handle,
            server: tokio::spawn(serve(listener, service)),
        }
    }

    /// Adds the statistics of a window. Returns its load report.
    pub(crate) fn add_window(&self, window: u64) -> LoadReport {
        let snapshot = snapshot(&self.incarnation, window);
        let load = snapshot.load.clone();
        self.handle.add_window(snapshot);
        load
    }
}

impl Drop for TestNode {
    fn drop(&mut self) {
        self.server.abort();
    }
}

pub(crate) fn incarnation(number: u64) -> Incarnation {
    Incarnation {
        name: Arc::from(format!("node{number}")),
        id: NodeId::from_halves(number, 1),
    }
}

/// Statistics of requests for three tables with different loads.
pub(crate) fn snapshot(node: &Incarnation, window: u64) -> KeySnapshot {
    let mut meter = LoadMeter::new(node.clone(), 1);
    for request in 0..3_000_u64 {
        let table = [1, 2, 2, 3, 3, 3][request as usize % 6];
        let group: GroupId = format!("table/{table}/{}", request % 4).parse().unwrap();
        meter.record(group, 1 + request % 2, || format!("user{request:08}"));
    }
    meter.close_window(window)
}
