//! Reads the nodes, replicas and settings of a running Apache Ignite 3 cluster from its REST API,
//! for `leasehold import --ignite`. It sends only GET requests, so it can't change the cluster.
//!
//! The API gives:
//!
//! * The nodes and the id of the cluster. If you also import a dump, the dump must have the same
//!   cluster id.
//! * The *voters*, the nodes that vote on writes to Ignite's store. Any voter can become the
//!   driver, so the import sets `drivers` to their number.
//! * The same three settings as `dst-cfg.*`, which take precedence over a dump. Since Ignite 3.1,
//!   it also gives `retain` if the property `metastorageCompactionDataAvailabilityTime` is set.
//!   That value only serves forecasts: `run` and `driver` delete no history of an imported cluster
//!   until you give them `--retain`.
//! * The timers of the node that you connect to, from which the import calculates the setting
//!   `detection`.
//! * The partitions and their replicas, unless there is a dump. The API does not mark learners
//!   (replicas without a vote), so the import assumes that every replica has a vote in its
//!   partition.
//!
//! The REST API shows only the name of a distribution zone, and a dump shows only its id. If you
//! import both, leasehold recognises each distribution zone by the nodes that hold its replicas. If
//! two distribution zones place all replicas identically, leasehold can't tell them apart, so
//! neither gets a name.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use hyper::StatusCode;
use hyper::body::Bytes;
use leasehold_embed::http_client::{HttpClient, HttpError, ServerUrl, read_body};
use leasehold_embed::tls::Tls;
use leasehold_exchange::message::is_name;
use leasehold_format::model::ids::{GroupId, GroupKind, NodeId, NodeName};
use leasehold_format::model::topology::{Assignment, Assignments};
use leasehold_metadata::catalog::ignite::{IgniteCluster, IgniteTimers};
use leasehold_metadata::catalog::members::MAX_NODES;
use leasehold_text::numbers::counted;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use uuid::Uuid;

use crate::ignite::configuration::{LeaseSettings, MAX_VALUE, UNIT};
use crate::ignite::running::RunningCluster;

const ROOT: &str = "/management/v1/";

/// Maximum size of a list of partitions or replicas: about 1,000,000 of them.
const MAX_LIST_BYTES: usize = 128 << 20;

/// Maximum size of an answer that is not a list of partitions or replicas.
const MAX_ANSWER_BYTES: usize = 4 << 20;

/// Maximum number of characters that an error shows of an answer.
const MAX_QUOTED_CHARS: usize = 200;

const EXPECTED: &str =
    "Expected the REST API of Apache Ignite 3: usually port 10300, or 10400 with https://";

const WHEN_COMPLETE: &str =
    "Import again when all nodes are up and no replicas move, or import a dump without --ignite";

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ClusterState {
    cmg_nodes: BTreeSet<NodeName>,
    ms_nodes: BTreeSet<NodeName>,
    ignite_version: String,
    cluster_tag: ClusterTag,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ClusterTag {
    cluster_id: Uuid,
}

#[derive(Deserialize)]
struct ClusterNode {
    name: NodeName,
    id: NodeId,
}

#[derive(Deserialize)]
struct PartitionStates {
    states: Vec<PartitionState>,
}

/// An entry of Ignite's lists of partitions. In the *global* list it describes a whole partition.
/// In the *local* list it describes one replica, and has a `node_name`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PartitionState {
    zone_name: String,
    table_id: Option<i32>,
    partition_id: u32,
    node_name: Option<NodeName>,
    state: String,
}

/// The REST API of one node of a running cluster.
pub struct RestApi {
    /// The address of the node.
    pub url: ServerUrl,
    client: HttpClient,
    timeout: Duration,
    /// The password, plain and in Base64, so that error messages can avoid showing it. Empty
    /// without a login.
    secrets: Vec<String>,
}

impl RestApi {
    /// `user` is a name and a password. `timeout` applies to each whole answer.
    pub fn new(url: ServerUrl, user: Option<(&str, String)>, tls: &Tls, timeout: Duration) -> Self {
        let mut client = HttpClient::new(None, tls, Duration::MAX);
        let mut secrets = Vec::new();
        if let Some((name, password)) = user {
            let encoded = BASE64_STANDARD.encode(format!("{name}:{password}"));
            client.set_basic_credentials(&encoded);
            secrets = vec![password, encoded];
        }
        Self {
            url,
            client,
            timeout,
            secrets,
        }
    }

    /// Reads the cluster. Fails if a node is down, because the API does not show its replicas.
    pub(crate) async fn read(
        &self,
        on_warning: impl FnOnce(String),
    ) -> Result<RunningCluster, String> {
        let state: ClusterState = self.get("cluster/state").await?;
        let listed: Vec<ClusterNode> = self.get("cluster/topology/logical").await?;
        let nodes: BTreeMap<_, _> = listed
            .iter()
            .map(|node| (node.name.clone(), node.id))
            .collect();
        let mut required = state.ms_nodes.union(&state.cmg_nodes);
        let mut names = nodes.keys().chain(required.clone());
        if state.ms_nodes.is_empty()
            || listed.len() > MAX_NODES
            || BTreeSet::from_iter(nodes.values()).len() != listed.len()
            || !names.all(|name| is_name(name))
        {
            return Err(format!(
                "unknown answer: expected a voter, and at most {MAX_NODES} distinct nodes with printable names"
            ));
        }
        if let Some(down) = required.find(|name| !nodes.contains_key(*name)) {
            return Err(format!(
                "node {down} is down, so its replicas are missing from the answer. {WHEN_COMPLETE}"
            ));
        }
        let shared: Value = self.get("configuration/cluster").await?;
        let mut settings = LeaseSettings::default();
        for (key, range, field) in settings.fields() {
            *field = Some(duration(&shared, key, range)?);
        }
        let timers = timers(&shared, &self.get("configuration/node").await?)?;
        let retain =
            &shared["ignite"]["system"]["properties"]["metastorageCompactionDataAvailabilityTime"];
        let mut cluster = RunningCluster {
            id: state.cluster_tag.cluster_id,
            nodes,
            assignments: Assignments::new(),
            ignite: IgniteCluster {
                voters: state.ms_nodes.into_iter().collect(),
                timers,
                ..IgniteCluster::default()
            },
            settings,
            retain: retain
                .as_str()
                .and_then(|text| text.parse().ok())
                .filter(|millis| *millis <= MAX_VALUE)
                .map(Duration::from_millis),
        };
        let (kind, [global, local]) = self.partition_states(&state.ignite_version).await?;
        add_replicas(&mut cluster, kind, global.iter().chain(&local))?;
        let mut degraded = global.iter().filter(|state| state.state != "AVAILABLE");
        if let Some(first) = degraded.next() {
            on_warning(format!(
                "Ignite reports too few healthy replicas for {}, first in distribution zone {}. That is normal with \
                 REPLICAS ALL, or with more replicas than nodes. If instead a node is down, forecasts \
                 lack it and its replicas: import again when it is up",
                counted(degraded.count() as u64 + 1, "partition"),
                first.zone_name
            ));
        }
        Ok(cluster)
    }

    /// Finds out whether the leases of this cluster belong to tables or to distribution zones. Also
    /// returns the list of their partitions (Ignite's *global* states) and the list of their
    /// replicas (*local* states).
    async fn partition_states(
        &self,
        version: &str,
    ) -> Result<(GroupKind, [Vec<PartitionState>; 2]), String> {
        if !version.starts_with("3.0.") {
            let path = "recovery/zone/state/global";
            match self.request(path).await {
                Err(HttpError::Refused(_, why)) if why.contains("colocation is disabled") => {}
                answer => {
                    let global: PartitionStates = self.parse(path, answer)?;
                    let local: PartitionStates = self.get("recovery/zone/state/local").await?;
                    return Ok((GroupKind::Zone, [global.states, local.states]));
                }
            }
        }
        let global: PartitionStates = self.get("recovery/state/global").await?;
        let local: PartitionStates = self.get("recovery/state/local").await?;
        Ok((GroupKind::Table, [global.states, local.states]))
    }

    async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, String> {
        self.parse(path, self.request(path).await)
    }

    /// Sends a GET request, and returns the body of the answer. `None` if the request has timed
    /// out.
    async fn request(&self, path: &str) -> Result<Option<Bytes>, HttpError> {
        let max_bytes = if path.starts_with("recovery/") {
            MAX_LIST_BYTES
        } else {
            MAX_ANSWER_BYTES
        };
        let path = format!("{ROOT}{path}");
        let body = async { read_body(self.client.get(&self.url, &path).await?, max_bytes).await };
        let body = tokio::time::timeout(self.timeout, body).await;
        body.ok().transpose()
    }

    fn parse<T: DeserializeOwned>(
        &self,
        path: &str,
        answer: Result<Option<Bytes>, HttpError>,
    ) -> Result<T, String> {
        let why = match answer {
            Ok(Some(body)) => match serde_json::from_slice(&body) {
                Ok(answer) => return Ok(answer),
                Err(error) => format!(
                    "unknown answer{}. {EXPECTED}",
                    self.quote(&error.to_string())
                ),
            },
            Ok(None) => format!(
                "no complete answer within {:?}. Check the port and that all nodes are up, or raise --timeout",
                self.timeout
            ),
            Err(HttpError::NoConnection(why) | HttpError::Unreachable(why)) => {
                format!("{why}. {EXPECTED}")
            }
            Err(HttpError::Status(status)) => format!("{status}. {}", self.advice(status)),
            Err(HttpError::Refused(status, why)) => {
                format!("{status}{}. {}", self.quote(&why), self.advice(status))
            }
        };
        Err(format!("GET {ROOT}{path}: {why}"))
    }

    fn advice(&self, status: StatusCode) -> &'static str {
        match status.as_u16() {
            300..=308 => "Redirects are not followed: give the final URL, probably with https://",
            401 | 403 if self.secrets.is_empty() => {
                "The cluster requires a login: add --user and --password-file"
            }
            401 | 403 => "The cluster has refused the login: check --user and the password",
            409 => "Import again when the cluster is initialized and this node has joined it",
            500.. => WHEN_COMPLETE,
            _ => EXPECTED,
        }
    }

    /// The start of a text from the server, in brackets, for an error message. Empty if the text
    /// contains the password.
    fn quote(&self, text: &str) -> String {
        let is_repeated = |secret: &String| {
            text.contains(secret) || text.contains(&secret.escape_debug().to_string())
        };
        if self.secrets.iter().any(is_repeated) {
            String::new()
        } else {
            format!(" ({:.MAX_QUOTED_CHARS$})", text.replace('\n', " "))
        }
    }
}

/// Reads a number from Ignite's configuration, and checks its range. Pass `key` without the suffix
/// [`UNIT`]: both spellings are tried.
fn number(configuration: &Value, key: &str, range: RangeInclusive<u64>) -> Result<u64, String> {
    let find = |unit| configuration.pointer(&format!("/ignite/{}{unit}", key.replace('.', "/")));
    let value = find(UNIT).or_else(|| find("")).and_then(Value::as_u64);
    value.filter(|value| range.contains(value)).ok_or_else(|| {
        format!(
            "unknown answer: {key} is missing in the configuration, or no number in {range:?}. \
                 Import a dump without --ignite"
        )
    })
}

/// A duration of the configuration, which must be in a range of milliseconds.
fn duration(
    configuration: &Value,
    key: &str,
    range: RangeInclusive<u64>,
) -> Result<Duration, String> {
    number(configuration, key, range).map(Duration::from_millis)
}

fn timers(shared: &Value, node: &Value) -> Result<IgniteTimers, String> {
    const MULTIPLIER: &str = "network.membership.scaleCube.membershipSuspicionMultiplier";
    Ok(IgniteTimers {
        ping_interval: duration(node, "network.membership.failurePingInterval", 1..=600_000)?,
        suspicion_multiplier: number(node, MULTIPLIER, 0..=1_000)? as u32,
        raft_response_timeout: duration(node, "raft.responseTimeout", 0..=MAX_VALUE)?,
        raft_retry_delay: duration(node, "raft.retryDelay", 0..=MAX_VALUE)?,
        rpc_timeout: duration(shared, "replication.rpcTimeout", 0..=u64::MAX)?,
    })
}

/// Sets the assignments and the zone names. Fails unless all partitions of a zone have the same
/// number of replicas.
fn add_replicas<'a>(
    cluster: &mut RunningCluster,
    kind: GroupKind,
    states: impl Iterator<Item = &'a PartitionState>,
) -> Result<(), String> {
    let mut objects = BTreeMap::<_, BTreeMap<u32, BTreeSet<_>>>::new();
    for state in states {
        if !is_name(&state.zone_name) || state.table_id.is_some() != (kind == GroupKind::Table) {
            return Err(format!(
                "unknown answer: a partition has no valid {kind}. {EXPECTED}"
            ));
        }
        let partitions = objects
            .entry((state.table_id, &state.zone_name))
            .or_default();
        let replicas = partitions.entry(state.partition_id).or_default();
        let name = state.node_name.as_ref();
        replicas.extend(name.filter(|name| cluster.nodes.contains_key(*name)));
    }
    for (number, ((table, zone), partitions)) in (0..).zip(objects) {
        let most = partitions.values().map(BTreeSet::len).fold(1, usize::max);
        for (expected, (partition, replicas)) in (0..).zip(partitions) {
            if partition != expected || replicas.len() < most {
                return Err(format!(
                    "replicas of partition {expected} of distribution zone {zone} are missing from the answer: \
                     probably a node is down. {WHEN_COMPLETE}"
                ));
            }
            let group = GroupId::first_of(kind, table.unwrap_or(number)).with_partition(partition);
            let assignment = Assignment::stable(replicas.into_iter().cloned());
            cluster.assignments.insert(group, assignment);
        }
        if kind == GroupKind::Zone {
            cluster.ignite.zone_names.insert(number, zone.clone());
        }
    }
    if cluster.assignments.is_empty() {
        Err("the cluster has no partitions yet: create a table, and import again".to_owned())
    } else {
        Ok(())
    }
}
