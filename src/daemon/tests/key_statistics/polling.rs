//! Tests how the driver polls the key statistics of its nodes, including nodes of older releases,
//! nodes that fail, and statistics that exceed the driver's memory limit.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

use leasehold_daemon::commands::{self, Command, DriverCommand};
use leasehold_daemon::node_client::NodeDirectory;
use leasehold_daemon::node_client::poller::{PollingConfig, StatisticsPoller};
use leasehold_daemon::node_loads::NodeLoad;
use leasehold_daemon::status::Status;
use leasehold_daemon::view::View;
use leasehold_embed::bearer::BearerTokens;
use leasehold_embed::tls::Tls;
use leasehold_exchange::compression::Locality;
use leasehold_exchange::packet::SUPPORTED_VERSIONS;
use leasehold_exchange::stats::{Peer, PeerState, TrafficCounts};
use leasehold_format::model::ids::Incarnation;
use leasehold_format::model::lease::{LoadReport, window_start};
use leasehold_format::model::time::{ClusterTime, MILLISECOND};
use leasehold_metastorage::memory::MemoryStore;
use tokio::task::JoinHandle;

use crate::test_node::TestNode;

/// The longest time for which a test waits for a result. It is generous, because the machine may be
/// busy.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The statistics poller of a driver. The test sets the time and the connected nodes.
pub(crate) struct Driver {
    pub view: Arc<View>,
    commands: Receiver<Command>,
    poller: JoinHandle<()>,
}

pub(crate) fn peer(node: &TestNode) -> Peer {
    peer_at(&node.incarnation, node.address)
}

pub(crate) fn peer_at(node: &Incarnation, address: SocketAddr) -> Peer {
    Peer {
        service_address: None,
        availability_zone: None,
        highest_table: None,
        name: node.name.clone(),
        id: node.id,
        host: "here".to_owned(),
        address: Some(address.to_string()),
        locality: Locality::Local,
        version: Some(1),
        supported_versions: SUPPORTED_VERSIONS,
        state: PeerState::Connected(ClusterTime::from_millis(1)),
        queued_bytes: 0,
        sent_revision: 0,
        connections: 1,
    }
}

/// The poller's settings for tests. Short retry delays keep the tests fast, and the time-out is
/// long enough for a slow machine.
pub(crate) fn config() -> PollingConfig {
    PollingConfig {
        timeout: TIMEOUT,
        retry_delay: Duration::from_millis(20),
        ..PollingConfig::default()
    }
}

impl Driver {
    pub(crate) fn start(token: Option<&str>, config: PollingConfig) -> Self {
        let store = Arc::new(MemoryStore::new());
        let view = Arc::new(View::new(store, Status::default()));
        let (queue, commands) = commands::queue();
        let directory = NodeDirectory::new(
            Arc::clone(&view),
            token.map(BearerTokens::fixed).as_ref(),
            &Tls::default(),
        );
        let poller = StatisticsPoller::new(directory, queue, config);
        Self {
            view,
            commands,
            poller: tokio::spawn(poller.run()),
        }
    }

    pub(crate) fn set_peers(&self, peers: Vec<Peer>) {
        self.view.set_exchange(peers, TrafficCounts::default());
    }

    /// Sets the time to one at which the nodes have the statistics of a window.
    pub(crate) fn end_window(&self, window: u64) {
        let time = window_start(window + 2) - MILLISECOND;
        self.view
            .update_status(|status| status.time = time.millis());
    }

    /// Waits for an error that contains a text. On a busy machine, a time-out can precede it.
    pub(crate) async fn wait_for_error(&self, name: &str, text: &str) -> NodeLoad {
        let has_error = |load: &NodeLoad| {
            load.error
                .as_ref()
                .is_some_and(|error| error.contains(text))
        };
        self.wait_for(name, has_error).await
    }

    /// Waits until the load of a node fulfils a condition.
    pub(crate) async fn wait_for(
        &self,
        name: &str,
        condition: impl Fn(&NodeLoad) -> bool,
    ) -> NodeLoad {
        let start = Instant::now();
        loop {
            let load = self.view.loads().get(name).cloned();
            if let Some(load) = load.clone().filter(&condition) {
                return load;
            }
            assert!(start.elapsed() < TIMEOUT, "{name}: {load:?}");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    pub(crate) async fn wait_for_window(&self, name: &str, window: u64) -> NodeLoad {
        let is_current =
            |load: &NodeLoad| load.snapshot.load.window == window && load.error.is_none();
        self.wait_for(name, is_current).await
    }

    /// Load reports that the cluster has received since the last call.
    fn load_reports(&self) -> Vec<LoadReport> {
        let reports = self
            .commands
            .try_iter()
            .filter_map(|command| match command {
                Command::Driver(DriverCommand::Load(report)) => Some(report),
                _ => None,
            });
        reports.collect()
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        self.poller.abort();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn polling_continues_after_the_clock_was_set_back() {
    let driver = Driver::start(None, config());
    let node = TestNode::start(1, true).await;
    let name = &node.incarnation.name;
    driver.set_peers(vec![peer(&node)]);
    node.add_window(8);
    driver.end_window(8);
    driver.wait_for_window(name, 8).await;
    driver.end_window(1_000);
    driver.wait_for(name, |load| load.error.is_some()).await;
    node.add_window(9);
    driver.end_window(9);
    driver.wait_for_window(name, 9).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_combinations_of_binary_and_json_support_work() {
    for use_binary in [true, false] {
        let driver = Driver::start(
            None,
            PollingConfig {
                use_binary,
                ..config()
            },
        );
        let nodes = [
            TestNode::start(1, true).await,
            TestNode::start(2, false).await,
        ];
        driver.set_peers(nodes.iter().map(peer).collect());
        let loads = nodes.each_ref().map(|node| node.add_window(9));
        driver.end_window(9);
        for (node, load) in nodes.iter().zip(&loads) {
            let received = driver.wait_for_window(&node.incarnation.name, 9).await;
            assert_eq!(received.snapshot.load, *load);
            let tables = received.snapshot.keys.tables().values();
            let weight: u64 = tables.map(|table| table.weight()).sum();
            assert_eq!(weight, load.total());
        }
        let mut reports = driver.load_reports();
        // The cluster receives a report shortly after the view shows its statistics.
        let deadline = Instant::now() + TIMEOUT;
        while reports.len() < loads.len() && Instant::now() < deadline {
            tokio::time::sleep(Duration::from_millis(10)).await;
            reports.extend(driver.load_reports());
        }
        reports.sort_by(|a, b| a.node.cmp(&b.node));
        assert_eq!(reports, loads);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn last_statistics_stay_visible_with_an_error_when_a_node_fails() {
    let driver = Driver::start(Some("0123456789abcdef"), config());
    let node = TestNode::with_token(1, true, Some("0123456789abcdef")).await;
    let mut connected = peer(&node);
    driver.set_peers(vec![connected.clone()]);
    node.add_window(9);
    driver.end_window(9);
    driver.wait_for_window("node1", 9).await;

    // The request is repeated until the node has the window.
    driver.end_window(10);
    let late = driver
        .wait_for_error("node1", "it has not measured the last 10 s yet")
        .await;
    assert_eq!(late.snapshot.load.window, 9);
    node.add_window(10);
    driver.wait_for_window("node1", 10).await;

    drop(node);
    driver.end_window(11);
    let silent = driver.wait_for_error("node1", "does not answer").await;
    assert_eq!(
        (silent.snapshot.load.window, silent.received_at),
        (10, window_start(12) - MILLISECOND)
    );

    connected.state = PeerState::Disconnected("nothing was heard for 5000 ms".to_owned());
    driver.set_peers(vec![connected]);
    let is_disconnected = |load: &NodeLoad| load.error.as_deref() == Some("it is not connected");
    driver.wait_for("node1", is_disconnected).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn large_statistics_are_reduced_to_the_memory_limit() {
    let nodes = [
        TestNode::start(1, true).await,
        TestNode::start(2, false).await,
    ];
    let loads = nodes.each_ref().map(|node| node.add_window(9));
    let max_memory = 32 * 1024;
    let driver = Driver::start(
        None,
        PollingConfig {
            max_memory,
            ..config()
        },
    );
    driver.set_peers(nodes.iter().map(peer).collect());
    driver.end_window(9);
    for (node, load) in nodes.iter().zip(loads) {
        let received = driver.wait_for_window(&node.incarnation.name, 9).await;
        assert_eq!(received.snapshot.load, load, "costs are exact");
        let keys = &received.snapshot.keys;
        assert!(
            keys.memory_size() <= max_memory / 2,
            "{}",
            keys.memory_size()
        );
        let weight: u64 = keys.tables().values().map(|table| table.weight()).sum();
        assert_eq!(weight + keys.untracked(), load.total());
    }
}
