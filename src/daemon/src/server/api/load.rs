//! The routes that show the load of the cluster: its busiest ("hot") tables and keys, and the key
//! statistics of each node. They add up the reports in the view, each of which covers the client
//! requests of one node in a *window* of 10 s.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use leasehold_embed::statistics::Windows;
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::ids::{GroupId, NodeName, ObjectId};
use leasehold_format::model::lease::window_start;
use leasehold_format::model::time::{ClusterTime, DurationExt};
use leasehold_sketch::encoding::{Encoding, chunks};
use leasehold_sketch::split::WeightDistribution;
use leasehold_sketch::statistics::KeySnapshot;
use schemars::JsonSchema;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};

use crate::node_client::poller::next_report_in;
use crate::node_loads::{NodeLoad, NodeLoads};
use crate::server::api::{
    HotPartition, HotTable, HotTableDetails, HotTables, KeyDistribution, NodeCost, NodeWindows,
    Window,
};
use crate::server::app::App;
use crate::server::extract::{ApiError, IdPath, Json, NoParameters, NumberOrLatest, Path, Query};
use crate::server::memory;
use crate::status::{NodeState, Status};
use crate::view::View;

const DEFAULT_TABLES: usize = 10;

/// Maximum number of tables in a response. It limits the work, because the key statistics of all
/// nodes are merged for each table.
const MAX_TABLES: usize = 100;

/// Default number of parts of a proposed split.
const DEFAULT_PARTS: usize = 16;

/// Maximum number of parts of a proposed split of a table. The key statistics are too coarse for
/// more.
const MAX_PARTS: usize = 100;

/// Number of the busiest partitions that a response lists for each table.
const MAX_PARTITIONS: usize = 5;

/// The regular expression for a comma-separated list of tables in `/openapi.json`.
const TABLES_PATTERN: &str = "^(table|zone)/-?[0-9]{1,9}(,(table|zone)/-?[0-9]{1,9})*$";

/// A node's report is outdated when another node has reported a window that is this many windows
/// later.
const MAX_WINDOW_AGE: u64 = 3;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct HotTablesParameters {
    /// Number of tables, at most 100.
    #[schemars(extend("default" = DEFAULT_TABLES))]
    top: Option<NonZeroUsize>,
    /// Number of parts of the proposed splits, at most 100.
    #[schemars(extend("default" = DEFAULT_PARTS))]
    parts: Option<NonZeroUsize>,
}

/// `GET /v1/hot`
pub(crate) async fn list_hot_tables(
    State(app): State<App>,
    Query(parameters): Query<HotTablesParameters>,
) -> Result<Response, ApiError> {
    app.respond_json(move |view| {
        let top = parameters.top.map_or(DEFAULT_TABLES, NonZeroUsize::get);
        let costs = RecentCosts::collect(view);
        let mut tables: Vec<_> = costs.tables().map(|table| (sum(table), table)).collect();
        tables.sort_by_key(|(cost, _)| Reverse(*cost));
        tables.truncate(top.min(MAX_TABLES));
        let tables = tables.into_iter().filter_map(|(_, groups)| {
            let (group, _) = groups.first()?;
            Some(costs.hot_table((*group).into(), groups, parameters.parts))
        });
        Ok(HotTables {
            time: costs.time.millis(),
            window: costs.window(),
            next_report_in_ms: costs.next_report_in.map(Duration::millis),
            cost: costs.total,
            nodes: costs.nodes.clone(),
            tables: tables.collect(),
        })
    })
    .await
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct HotTableParameters {
    /// Number of parts of the proposed splits, at most 100.
    #[schemars(extend("default" = DEFAULT_PARTS))]
    parts: Option<NonZeroUsize>,
}

/// `GET /v1/hot/{kind}/{object}`
pub(crate) async fn get_hot_table(
    State(app): State<App>,
    IdPath(object): IdPath<ObjectId>,
    Query(parameters): Query<HotTableParameters>,
) -> Result<Response, ApiError> {
    app.respond_json(move |view| {
        let costs = RecentCosts::collect(view);
        let is_object = |(group, _): &(GroupId, u64)| ObjectId::from(*group) == object;
        let groups = costs
            .tables()
            .find(|groups| groups.first().is_some_and(is_object));
        if groups.is_none() && view.tables().partitions((object.kind, object.id)) == 0 {
            return Err(ApiError::not_found(format!("{object} does not exist")));
        }
        Ok(HotTableDetails {
            time: costs.time.millis(),
            window: costs.window(),
            next_report_in_ms: costs.next_report_in.map(Duration::millis),
            table: costs.hot_table(object, groups.unwrap_or_default(), parameters.parts),
        })
    })
    .await
}

/// Load of each node, ordered by name.
pub(crate) fn node_costs(loads: &NodeLoads, status: Status) -> Vec<NodeCost> {
    let costs: BTreeMap<_, _> = recent_loads(loads, &status)
        .map(|(name, load)| (name, load.snapshot.load.total()))
        .collect();
    let total = costs.values().copied().fold(0, u64::saturating_add);
    let ratio = |cost: u64, to: f64| (total > 0).then(|| cost as f64 / to);
    let average = average_cost(loads, &status);
    let now = status.cluster_time();
    let nodes = status.nodes.into_iter().map(|node| {
        let cost = costs.get(&node.name).copied();
        let load = loads.get(&node.name);
        let not_up =
            (node.state != NodeState::Up).then(|| format!("the node is {}", node.state.name()));
        NodeCost {
            leases: node.leases,
            cost,
            share: cost.and_then(|cost| ratio(cost, total as f64)),
            times_average: cost.and_then(|cost| ratio(cost, average)),
            age_ms: load.map(|load| (now - load.received_at).millis()),
            error: load.and_then(|load| load.error.clone()).or(not_up),
            name: node.name,
        }
    });
    nodes.collect()
}

/// The cost that each node would have if the nodes that can take leases shared the whole load
/// evenly. If no node can take leases, the load is divided among all nodes that have reported.
fn average_cost(loads: &NodeLoads, status: &Status) -> f64 {
    let (mut total, mut reporting, mut takers) = (0_u64, 0_u32, 0_u32);
    for (name, load) in recent_loads(loads, status) {
        total = total.saturating_add(load.snapshot.load.total());
        reporting += 1;
        let mut nodes = status.nodes.iter();
        if nodes.any(|node| node.name == *name && node.can_take_leases) {
            takers += 1;
        }
    }
    let count = if takers > 0 { takers } else { reporting.max(1) };
    total as f64 / f64::from(count)
}

/// The loads that are not outdated. The load of a node without leases counts only in the newest
/// window: after that, the new leaseholders report it.
fn recent_loads<'a>(
    loads: &'a NodeLoads,
    status: &Status,
) -> impl Iterator<Item = (&'a NodeName, &'a NodeLoad)> {
    let newest = newest_window(loads).unwrap_or(0);
    let has_leases = |name: &NodeName| {
        let mut nodes = status.nodes.iter();
        nodes.any(|node| node.name == *name && node.leases > 0)
    };
    loads.iter().filter(move |(name, load)| {
        let window = load.snapshot.load.window;
        window == newest || (window.saturating_add(MAX_WINDOW_AGE) > newest && has_leases(name))
    })
}

fn newest_window(loads: &NodeLoads) -> Option<u64> {
    let windows = loads.values().map(|load| load.snapshot.load.window);
    windows.max()
}

/// Cost of the requests in the recent windows of all nodes, up to the latest window that had
/// requests.
struct RecentCosts {
    time: ClusterTime,
    next_report_in: Option<Duration>,
    nodes: Vec<NodeCost>,
    newest_window: Option<u64>,
    snapshots: Vec<Arc<KeySnapshot>>,
    /// Cost by group, summed over all nodes and ordered by group.
    groups: Vec<(GroupId, u64)>,
    total: u64,
    /// Average cost of a node.
    average: f64,
    batch: LeaseBatch,
    /// The nodes have sampled the key of one in this many requests.
    sample_every: u64,
}

impl RecentCosts {
    fn collect(view: &View) -> Self {
        let settings = view.settings();
        let loads = view.loads_with_requests();
        let status = view.status();
        let snapshots: Vec<_> = recent_loads(&loads, &status)
            .map(|(_, load)| Arc::clone(&load.snapshot))
            .collect();
        let costs = snapshots
            .iter()
            .flat_map(|snapshot| snapshot.load.costs.iter());
        let mut groups: Vec<_> = costs.copied().collect();
        groups.sort_unstable();
        // If a lease has moved, two nodes report costs of its group.
        groups.dedup_by(|(group, cost), (previous, sum)| {
            let is_same = group == previous;
            if is_same {
                *sum = sum.saturating_add(*cost);
            }
            is_same
        });
        let total = sum(&groups);
        let batch = view.leases().map(|update| update.batch.clone());
        Self {
            time: status.cluster_time(),
            next_report_in: settings
                .is_real_driver
                .then(|| next_report_in(status.cluster_time())),
            average: average_cost(&loads, &status),
            nodes: node_costs(&loads, status),
            newest_window: newest_window(&loads),
            total,
            groups,
            snapshots,
            batch: batch.unwrap_or_default(),
            sample_every: settings.sample_every,
        }
    }

    fn window(&self) -> Option<Window> {
        let newest = self.newest_window?;
        Some(Window {
            begin: window_start(newest).millis(),
            end: window_start(newest.saturating_add(1)).millis(),
        })
    }

    /// For each table that had requests, its groups with their costs.
    fn tables(&self) -> impl Iterator<Item = &[(GroupId, u64)]> {
        self.groups.chunk_by(|(a, _), (b, _)| a.same_object(*b))
    }

    fn hot_table(
        &self,
        table: ObjectId,
        groups: &[(GroupId, u64)],
        parts: Option<NonZeroUsize>,
    ) -> HotTable {
        let table_cost = sum(groups);
        let mut partitions = groups.to_vec();
        partitions.sort_by_key(|(_, cost)| Reverse(*cost));
        partitions.truncate(MAX_PARTITIONS);
        let partitions = partitions.into_iter().map(|(group, cost)| {
            let row = self.batch.get(group).filter(|row| row.is_accepted());
            let holder = row.map(|row| self.batch.dictionary().node(row.holder()).1.clone());
            let times_average = if cost == 0 {
                0.0
            } else {
                cost as f64 / self.average
            };
            HotPartition {
                partition: group.partition(),
                cost,
                share: share_of(cost, table_cost),
                holder,
                times_average,
                exceeds_node: times_average > 1.0,
            }
        });
        let snapshots = self.snapshots.iter();
        let keys = snapshots.filter_map(|snapshot| snapshot.keys.tables().get(&table));
        let distribution = WeightDistribution::of(keys, self.sample_every);
        let parts = parts.map_or(DEFAULT_PARTS, NonZeroUsize::get);
        HotTable {
            table,
            cost: table_cost,
            share: share_of(table_cost, self.total),
            partitions: partitions.collect(),
            keys: KeyDistribution::new(&distribution, parts.min(MAX_PARTS)),
        }
    }
}

fn sum(groups: &[(GroupId, u64)]) -> u64 {
    let costs = groups.iter().map(|(_, cost)| *cost);
    costs.fold(0, u64::saturating_add)
}

fn share_of(cost: u64, total: u64) -> f64 {
    cost as f64 / total.max(1) as f64
}

/// `GET /v1/nodes/{node}/key-statistics`
pub(crate) async fn list_windows(
    State(app): State<App>,
    Path(node): Path<String>,
    Query(NoParameters {}): Query<NoParameters>,
) -> Result<Json<NodeWindows>, ApiError> {
    let load = node_load(&app.view, &node)?;
    Ok(Json(NodeWindows {
        windows: Windows::of(&[load.snapshot]),
        received_at: load.received_at.millis(),
        error: load.error,
    }))
}

/// `GET /v1/nodes/{node}/key-statistics/{window}`
pub(crate) async fn get_window(
    State(app): State<App>,
    Path((node, window)): Path<(String, NumberOrLatest)>,
    Query(parameters): Query<WindowParameters>,
) -> Result<Response, ApiError> {
    let load = node_load(&app.view, &node)?;
    parameters.respond(&[load.snapshot], window)
}

fn node_load(view: &View, node: &str) -> Result<NodeLoad, ApiError> {
    let load = view.loads().get(node).cloned();
    load.ok_or_else(|| {
        let node: String = node.chars().take(64).collect();
        ApiError::not_found(format!("no load report from a node `{node}`"))
    })
}

/// Query parameters for the key statistics of a window.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct WindowParameters {
    /// Tables, separated by commas, such as `table/7,table/9`. Default: all.
    #[serde(default, rename = "table", deserialize_with = "comma_separated")]
    #[schemars(with = "String", extend("pattern" = TABLES_PATTERN))]
    tables: Option<BTreeSet<ObjectId>>,
    /// Encoding of the response: `OCTET` or `OCTET_STREAM` for the binary form. Any other value
    /// gives JSON, so that a newer client can ask for an encoding that this release lacks.
    #[serde(default, rename = "sketchEncoding")]
    #[schemars(extend("default" = "JSON"))]
    pub encoding: String,
}

fn comma_separated<'de, D: Deserializer<'de>>(
    from: D,
) -> Result<Option<BTreeSet<ObjectId>>, D::Error> {
    let text = String::deserialize(from)?;
    let ids = text.split(',').map(str::parse).collect::<Result<_, _>>();
    ids.map(Some).map_err(D::Error::custom)
}

impl WindowParameters {
    /// Streams the statistics of a window. `snapshots` are those of a node, oldest first.
    pub(crate) fn respond(
        self,
        snapshots: &[Arc<KeySnapshot>],
        NumberOrLatest(window): NumberOrLatest,
    ) -> Result<Response, ApiError> {
        let is_requested = |snapshot: &&Arc<KeySnapshot>| {
            window.is_none_or(|window| window == snapshot.load.window)
        };
        let Some(snapshot) = snapshots.iter().rfind(is_requested) else {
            let latest = snapshots.last().map(|snapshot| snapshot.load.window);
            return Err(ApiError::not_found(match latest {
                Some(latest) => format!("no statistics of this window: the latest is {latest}"),
                None => "no window has ended yet".to_owned(),
            }));
        };
        let encoding = match self.encoding.as_str() {
            "OCTET" | "OCTET_STREAM" => Encoding::Binary,
            _ => Encoding::Json,
        };
        let chunks = chunks(Arc::clone(snapshot), self.tables, encoding);
        let body = memory::stream(chunks.map(Ok::<_, Infallible>));
        let content_type = [(CONTENT_TYPE, encoding.content_type())];
        Ok((content_type, body).into_response())
    }
}
