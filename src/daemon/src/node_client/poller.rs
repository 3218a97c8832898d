//! Fetches the load and the key statistics of all connected nodes, for `leasehold driver`.
//!
//! A node measures its client requests in *windows* of 10 s. After each window, the
//! [`StatisticsPoller`] requests it from every node. The result goes to the view for `/v1/hot`, and
//! its costs go to the driver, which can move leases to balance the load.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::BodyExt;
use leasehold_embed::http_client::HttpError;
use leasehold_embed::statistics::{KEY_STATISTICS, TableSummary, Windows};
use leasehold_format::model::group_map::GroupMap;
use leasehold_format::model::ids::{Incarnation, NodeName};
use leasehold_format::model::lease::{LoadReport, window_at, window_start};
use leasehold_format::model::time::ClusterTime;
use leasehold_sketch::encoding::{Decoder, Encoding};
use leasehold_sketch::statistics::{KeySnapshot, KeyStatistics, StatisticsMode};
use leasehold_stores::retry::Backoff;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::{debug, info, warn};

use crate::commands::{Command, CommandQueue, DriverCommand};
use crate::node_client::client::{NodeClientError, NodeDirectory, content_type, read_json};
use crate::node_loads::NodeLoad;

/// How long after the end of a window it is fetched. The delay is needed because the clocks of
/// nodes may be behind.
const GRACE: Duration = Duration::from_millis(500);

/// Maximum delay between two attempts.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(10);

/// Maximum length of an error in the view and in the log, characters.
const MAX_ERROR_LENGTH: usize = 500;

/// How often to check whether a window has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Maximum number of tables in a request, if the whole snapshot would be too large.
const MAX_TABLES_PER_REQUEST: usize = 64;

/// A response may always have this many bytes, even if the node's share of the memory is smaller.
const MIN_RESPONSE_LIMIT: usize = 64 * 1024;

/// A response for a single table may always have this many bytes, because its request can't be
/// split any further.
const MIN_TABLE_RESPONSE_LIMIT: usize = 4 * 1024 * 1024;

/// Settings of the poller.
#[derive(Clone, Debug)]
pub struct PollingConfig {
    /// Time-out of a request. It must end before the next window does, so that the error is shown.
    pub timeout: Duration,
    /// Initial delay before a failed request is repeated.
    pub retry_delay: Duration,
    /// Maximum size of the statistics of all nodes, bytes.
    pub max_memory: usize,
    /// Whether to request the binary encoding instead of JSON.
    pub use_binary: bool,
}

impl Default for PollingConfig {
    fn default() -> Self {
        Self {
            timeout: Duration::from_secs(8),
            retry_delay: Duration::from_secs(1),
            max_memory: 128 * 1024 * 1024,
            use_binary: true,
        }
    }
}

/// Fetches the load of all connected nodes after each window. A request that fails is repeated
/// until the next window has ended; meanwhile the view keeps the previous load of the node. Pending
/// requests are cancelled when the poller is dropped.
pub struct StatisticsPoller {
    context: Arc<PollerContext>,
    /// The window that was requested last.
    window: Option<u64>,
    requests: JoinSet<()>,
}

/// The state that the tasks for all nodes share.
struct PollerContext {
    directory: NodeDirectory,
    commands: CommandQueue,
    config: PollingConfig,
    /// The latest logged error of each node whose load is not available.
    errors: Mutex<BTreeMap<NodeName, String>>,
}

impl StatisticsPoller {
    /// A poller for the nodes of a directory. Results go to its view and to the event loop.
    pub fn new(directory: NodeDirectory, commands: CommandQueue, config: PollingConfig) -> Self {
        let context = PollerContext {
            directory,
            commands,
            config,
            errors: Mutex::default(),
        };
        Self {
            context: Arc::new(context),
            window: None,
            requests: JoinSet::new(),
        }
    }

    /// Runs until it is dropped.
    #[allow(clippy::disallowed_methods, reason = "nodes run in real time")]
    pub async fn run(mut self) {
        loop {
            let time = self.context.directory.view.status().cluster_time();
            // Any other window is requested, not only a later one, because cluster time goes back
            // if this driver's clock was fast and has been corrected. See the test
            // `polling_continues_after_the_clock_was_set_back`.
            if let Some(window) = newest_window(time)
                && self.window != Some(window)
            {
                self.window = Some(window);
                self.request_window(window);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Requests a window from all nodes, and cancels the requests for the previous one.
    fn request_window(&mut self, window: u64) {
        self.requests = JoinSet::new();
        let exchange = self.context.directory.view.exchange();
        let config = &self.context.config;
        let max_memory = config.max_memory / exchange.peers.len().max(1);
        for peer in &exchange.peers {
            let request = StatisticsRequest {
                node: Incarnation {
                    name: peer.name.clone(),
                    id: peer.id,
                },
                window,
                use_binary: config.use_binary,
                max_memory,
            };
            let context = Arc::clone(&self.context);
            self.requests
                .spawn(async move { context.poll_node(request).await });
        }
    }
}

/// The newest window that has ended by the clocks of all nodes.
fn newest_window(time: ClusterTime) -> Option<u64> {
    window_at(time - GRACE).checked_sub(1)
}

/// How long it takes from `time` until the window that contains `time` has ended and has been
/// fetched, if the nodes answer at once.
pub(crate) fn next_report_in(time: ClusterTime) -> Duration {
    window_start(window_at(time) + 1) - time + GRACE + 3 * POLL_INTERVAL
}

impl PollerContext {
    /// Repeats a request until it succeeds or the node is disconnected.
    #[allow(clippy::disallowed_methods, reason = "nodes run in real time")]
    async fn poll_node(&self, request: StatisticsRequest) {
        let mut backoff = Backoff::new(self.config.retry_delay, MAX_RETRY_DELAY);
        loop {
            let result = timeout(self.config.timeout, request.run(&self.directory)).await;
            let error = match result.unwrap_or(Err(NodeClientError::Timeout(self.config.timeout))) {
                Ok(snapshot) => return self.publish(snapshot),
                Err(error) => error,
            };
            self.on_error(&request.node.name, &error);
            if let NodeClientError::Disconnected = error {
                return;
            }
            sleep(backoff.next_delay()).await;
        }
    }

    fn publish(&self, snapshot: KeySnapshot) {
        let report = snapshot.load.clone();
        let node = &report.node.name;
        let window = report.window;
        let cost = report.total();
        debug!(%node, window, cost, "load");
        if self.errors.lock().remove(node).is_some() {
            info!(%node, "the load of a node is available again");
        }
        let view = &self.directory.view;
        view.set_load(NodeLoad {
            snapshot: Arc::new(snapshot),
            received_at: view.status().cluster_time(),
            error: None,
        });
        self.commands
            .send(Command::Driver(DriverCommand::Load(report)));
    }

    /// Shows an error in the view, and logs a warning unless it repeats the node's previous error.
    ///
    /// Three errors are normal and get no warning: the node has disconnected or has just started,
    /// both of which are logged elsewhere, or it is an embedded node without an HTTP server.
    fn on_error(&self, node: &NodeName, error: &NodeClientError) {
        let is_normal = matches!(
            error,
            NodeClientError::Disconnected | NodeClientError::NoWindow | NodeClientError::NoAddress
        );
        // The text may come from any program at the node's address, so shorten it and remove
        // control characters before it reaches the log.
        let replace_control = |c: char| if c.is_control() { ' ' } else { c };
        let error = error.to_string();
        let error = error.chars().take(MAX_ERROR_LENGTH).map(replace_control);
        let error: String = error.collect();
        self.directory.view.set_load_error(node, &error);
        if is_normal {
            return debug!(%node, "no load of the last window: {error}");
        }
        let previous = self.errors.lock().insert(node.clone(), error.clone());
        if previous.as_ref() != Some(&error) {
            warn!(%node, "the load of a node is not available: {error}");
        }
    }
}

/// A request for the statistics of a node in one window.
#[derive(Clone, Debug)]
pub(crate) struct StatisticsRequest {
    /// The node and incarnation to fetch from. A restarted node does not match.
    pub node: Incarnation,
    /// The number of the window of 10 s to fetch.
    pub window: u64,
    /// Whether to request the binary encoding. A node of an older release answers in JSON anyway.
    pub use_binary: bool,
    /// Maximum size of the statistics in memory, bytes.
    pub max_memory: usize,
}

impl StatisticsRequest {
    /// Fetches the statistics. If they are larger than `max_memory`, they are fetched in parts of a
    /// few tables and reduced to a coarser resolution.
    ///
    /// # Errors
    /// If the node does not answer, or has no valid statistics of the window.
    pub(crate) async fn run(
        &self,
        directory: &NodeDirectory,
    ) -> Result<KeySnapshot, NodeClientError> {
        let windows: Windows =
            read_json(directory.get(&self.node.name, KEY_STATISTICS).await?).await?;
        let mut windows = windows.windows.iter();
        let window = windows.find(|window| window.window == self.window);
        let window = window.ok_or(NodeClientError::NoWindow)?;
        if window.bytes <= self.max_memory as u64 {
            return self.fetch(directory, &[]).await;
        }
        let mut keys = KeyStatistics::new(StatisticsMode::default(), self.max_memory);
        let mut costs = GroupMap::new();
        for tables in table_chunks(&window.tables, self.max_memory as u64) {
            let part = self.fetch(directory, tables).await?;
            keys.merge(&part.keys);
            costs.extend(part.load.costs.iter().copied());
        }
        let load = LoadReport {
            node: self.node.clone(),
            window: self.window,
            sequence: window.sequence,
            costs: costs.iter().map(|(group, cost)| (*group, *cost)).collect(),
        };
        Ok(KeySnapshot { load, keys })
    }

    /// Fetches the statistics of these tables, or of all if there are none.
    async fn fetch(
        &self,
        directory: &NodeDirectory,
        tables: &[TableSummary],
    ) -> Result<KeySnapshot, NodeClientError> {
        let mut path = format!("{KEY_STATISTICS}/{}?", self.window);
        if self.use_binary {
            path.push_str("sketchEncoding=OCTET_STREAM&");
        }
        if !tables.is_empty() {
            let names: Vec<_> = tables.iter().map(|table| table.table.to_string()).collect();
            path.push_str(&format!("table={}", names.join(",")));
        }
        let path = path.trim_end_matches(['?', '&']);
        let response = directory.get(&self.node.name, path).await?;
        let content_type = content_type(&response);
        let encoding = Encoding::from_content_type(&content_type);
        let encoding = encoding.ok_or(NodeClientError::ContentType(content_type))?;
        let min_limit = match tables {
            [_] => MIN_TABLE_RESPONSE_LIMIT,
            _ => MIN_RESPONSE_LIMIT,
        };
        // JSON takes up to twice as much as the statistics in memory.
        let limit = self.max_memory.saturating_mul(2).max(min_limit);
        let mut decoder = Decoder::new(encoding, limit);
        let mut body = response.into_body();
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|error| HttpError::unreachable(&error))?;
            if let Ok(bytes) = frame.into_data() {
                decoder.push(&bytes)?;
            }
        }
        let snapshot = decoder.finish()?;
        if snapshot.load.node != self.node {
            let name = snapshot.load.node.name.to_string();
            return Err(NodeClientError::WrongNode(name));
        }
        if snapshot.load.window != self.window {
            return Err(NodeClientError::NoWindow);
        }
        Ok(snapshot)
    }
}

/// Splits the tables into runs whose statistics take at most `max_bytes`, one run for each request.
/// A larger table gets a request of its own.
fn table_chunks(tables: &[TableSummary], max_bytes: u64) -> impl Iterator<Item = &[TableSummary]> {
    let mut rest = tables;
    std::iter::from_fn(move || {
        let mut bytes = 0_u64;
        let fits = |table: &&TableSummary| {
            bytes = bytes.saturating_add(table.bytes);
            bytes <= max_bytes
        };
        let tables = rest.iter().take(MAX_TABLES_PER_REQUEST);
        let count = tables.take_while(fits).count();
        let (chunk, others) = rest.split_at_checked(count.max(1))?;
        rest = others;
        Some(chunk)
    })
}

#[cfg(test)]
mod tests {
    use leasehold_format::model::ids::ObjectId;

    use super::*;

    #[test]
    fn window_is_fetched_when_it_has_ended_on_all_clocks() {
        for (time_ms, window) in [
            (0, None),
            (10_499, None),
            (10_500, Some(0)),
            (20_499, Some(0)),
            (20_500, Some(1)),
        ] {
            let time = ClusterTime::from_millis(time_ms);
            assert_eq!(newest_window(time), window, "{time_ms}");
        }
    }

    #[test]
    fn tables_are_split_by_size_and_number() {
        let sizes = [10, 20, 30, 70, 5, 200, 1, 1];
        let tables = (1..).zip(sizes).map(|(id, bytes)| TableSummary {
            table: ObjectId::table(id),
            cost: 1,
            bytes,
        });
        let tables: Vec<_> = tables.collect();
        let counts: Vec<_> = table_chunks(&tables, 100).map(<[_]>::len).collect();
        assert_eq!(counts, [3, 2, 1, 2]);
        let many = vec![tables[0].clone(); 130];
        let counts: Vec<_> = table_chunks(&many, u64::MAX).map(<[_]>::len).collect();
        assert_eq!(counts, [64, 64, 2]);
        assert_eq!(table_chunks(&[], 100).count(), 0);
    }
}
