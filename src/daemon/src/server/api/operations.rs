//! The routes that change the cluster: faults, tables, nodes, leases and store settings. Each
//! handler sends an admin request to the event loop, and responds with its answer.

use axum::extract::State;
use axum::http::StatusCode;
use leasehold_format::codec::Format;
use leasehold_format::model::ids::{GroupId, NodeName};
use leasehold_metadata::catalog::command::{AdminCommand, AdminResult, NodeCommand, RecordChange};
use leasehold_metadata::catalog::settings::Layout;
use leasehold_metadata::catalog::tables::MAX_GROUPS;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::commands::AdminRequest;
use crate::server::api::{Accepted, CreatedTables, optional_text};
use crate::server::app::App;
use crate::server::extract::{ApiError, IdPath, Json, Path};

type AcceptedResult = Result<(StatusCode, Json<Accepted>), ApiError>;

async fn execute(app: &App, command: AdminRequest) -> Result<AdminResult, ApiError> {
    let commands = app.commands.as_ref();
    let commands =
        commands.ok_or_else(|| ApiError::internal("this server has no cluster to change"))?;
    Ok(commands.execute(command).await?)
}

fn change(change: RecordChange) -> AdminRequest {
    AdminRequest::Command(AdminCommand::Change(change))
}

/// Executes a command and responds with 202 and its description.
async fn accept(app: &App, command: AdminRequest) -> AcceptedResult {
    let accepted = command.to_string();
    execute(app, command).await?;
    Ok((StatusCode::ACCEPTED, Json(Accepted { accepted })))
}

/// `POST /v1/operations`: executes an operation of the scenario format once, now.
pub(crate) async fn run_operation(
    State(app): State<App>,
    Json(body): Json<Map<String, Value>>,
) -> AcceptedResult {
    if let Some(name) = ["at", "every", "on"]
        .iter()
        .find(|name| body.contains_key(**name))
    {
        let detail =
            format!("`{name}` is for scenario files: this route runs an operation once, now");
        return Err(ApiError::bad_request(detail));
    }
    let operation =
        (app.parse_operation)(body).map_err(|error| ApiError::bad_request(error.to_string()))?;
    // A real driver refuses all faults with a message of its own, so the advice to use
    // `--allow-faults` would be wrong there.
    if operation.is_fault && !app.access.allow_faults && !app.view.settings().is_real_driver {
        let detail = format!(
            "`{}` is a fault, and other machines can reach this server: start `leasehold run` with --allow-faults to inject it",
            operation.action
        );
        return Err(ApiError::new(StatusCode::FORBIDDEN, detail));
    }
    accept(&app, AdminRequest::Operation(Box::new(operation))).await
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewTables {
    /// Number of tables.
    #[serde(default = "one")]
    #[schemars(range(min = 1, max = MAX_GROUPS))]
    count: u32,
    /// Partitions per table. Default: as in the scenario.
    #[schemars(range(min = 1, max = MAX_GROUPS))]
    partitions: Option<u32>,
}

const fn one() -> u32 {
    1
}

/// `POST /v1/tables`
pub(crate) async fn create_tables(
    State(app): State<App>,
    Json(new): Json<NewTables>,
) -> Result<(StatusCode, Json<CreatedTables>), ApiError> {
    let default_partitions = app.view.settings().default_partitions;
    let command = RecordChange::CreateTables {
        tables: new.count,
        partitions: new.partitions.unwrap_or(default_partitions),
    };
    match execute(&app, change(command)).await? {
        AdminResult::Created(ids) => {
            let (first, last) = (*ids.start(), *ids.end());
            Ok((StatusCode::CREATED, Json(CreatedTables { first, last })))
        }
        AdminResult::Started => Err(ApiError::internal("no tables were created")),
    }
}

/// `DELETE /v1/tables/{id}`
pub(crate) async fn drop_table(State(app): State<App>, Path(id): Path<i32>) -> AcceptedResult {
    accept(&app, change(RecordChange::DropTables(id..=id))).await
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ReleaseLease {
    /// Node that gets the next lease.
    candidate: Option<NodeName>,
}

/// `POST /v1/leases/{kind}/{object}/{partition}/stop`: the holder requests that its lease is not
/// prolonged.
pub(crate) async fn release_lease(
    State(app): State<App>,
    IdPath(group): IdPath<GroupId>,
    Json(ReleaseLease { candidate }): Json<ReleaseLease>,
) -> AcceptedResult {
    let command = AdminCommand::ReleaseLease(group, candidate);
    accept(&app, AdminRequest::Command(command)).await
}

/// Drains, resumes, adds or removes the node of the path.
pub(crate) async fn change_node(
    command: NodeCommand,
    State(app): State<App>,
    Path(node): Path<NodeName>,
) -> AcceptedResult {
    accept(&app, change(RecordChange::Node(command, node))).await
}

/// `POST /v1/snapshot`: stores a full snapshot at the next tick.
pub(crate) async fn request_snapshot(State(app): State<App>) -> AcceptedResult {
    accept(&app, AdminRequest::Command(AdminCommand::Snapshot)).await
}

/// New store settings. Absent ones do not change.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct StoreSettingsPatch {
    /// Format of new batches.
    #[serde(default, deserialize_with = "optional_text::deserialize")]
    #[schemars(with = "String", extend("enum" = Format::NAMED.map(Format::name)))]
    format: Option<Format>,
    layout: Option<Layout>,
    /// In the layout `delta`, one of this many batches is a snapshot.
    #[schemars(range(min = 2, max = 1024))]
    snapshot_every: Option<u32>,
}

/// `PATCH /v1/store`
pub(crate) async fn update_store_settings(
    State(app): State<App>,
    Json(patch): Json<StoreSettingsPatch>,
) -> AcceptedResult {
    let values = [
        ("format", patch.format.map(|format| format.name().into())),
        ("layout", patch.layout.map(|layout| layout.name().into())),
        ("snapshot-every", patch.snapshot_every.map(Value::from)),
    ];
    let values = values
        .into_iter()
        .filter_map(|(name, value)| Some((name.to_owned(), value?)));
    accept(&app, change(RecordChange::Configure(values.collect()))).await
}

/// `POST /v1/init` when the cluster exists already: always responds with 409. `waiting.rs` has the
/// handler that creates a cluster.
pub(crate) async fn refuse_init(State(app): State<App>) -> ApiError {
    let status = app.view.status();
    ApiError::conflict(match status.cluster {
        Some(identity) => format!(
            "the driver runs cluster {} already; nothing was changed. To change its size or settings, give --change-cluster and its --store, or stop the driver and give its --data",
            identity.id
        ),
        // The status has the cluster's id only after the driver's first step. Until then, a
        // starting driver must not be mistaken for a simulated cluster.
        None if status.command == "driver" => {
            "the driver is starting on its cluster already; nothing was changed".to_owned()
        }
        None => {
            "this is a simulated cluster of `leasehold run`; nothing was changed. Choose another directory with --data".to_owned()
        }
    })
}
