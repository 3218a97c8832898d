//! Lease routes: all leases, the lease of a group, and the primary of a group.

use std::future::pending;
use std::num::{NonZero, NonZeroUsize};
use std::time::Duration;

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use leasehold_embed::embedded::Route;
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::hlc::{HybridTimestamp, MAX_PHYSICAL};
use leasehold_format::model::ids::GroupId;
use leasehold_format::model::lease::{Lease, LeaseState};
use leasehold_format::model::time::ClusterTime;
use leasehold_format::model::tracker::{Primary, primary, route};
use leasehold_metadata::catalog::duration;
use leasehold_metadata::catalog::node_names::check_node;
use leasehold_metadata::records::{self, ReadError, StoredState};
use leasehold_metastorage::store::{Metastorage, Revision};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::server::api::batches::decoding_bytes;
use crate::server::api::paging::{Cursor, Moment};
use crate::server::api::query::StoreQuery;
use crate::server::api::{LeaseDetails, LeaseEntry, Leases, PrimaryLease, optional_text};
use crate::server::app::App;
use crate::server::extract::{ApiError, IdPath, Json, Query};
use crate::view::View;

const DEFAULT_PAGE_SIZE: usize = 1_000;
const MAX_PAGE_SIZE: usize = 10_000;

/// The regular expression for the parameter `after` in `/openapi.json`.
const CURSOR_PATTERN: &str = "^(table|zone)/-?[0-9]{1,9}/[0-9]{1,9}(@[0-9]{1,19}@[0-9]{1,15})?$";

/// The longest time for which `GET /v1/primary` waits for a leaseholder. It is shorter than the
/// server's time-out for all requests.
const MAX_WAIT: Duration = Duration::from_secs(30);

/// The query of `GET /v1/leases`.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LeasesQuery {
    /// The value of `next` from the previous page, or a partition after which a new listing
    /// begins. 404 if the store no longer has the revision of the previous page.
    #[serde(default, with = "optional_text")]
    #[schemars(with = "String", extend("pattern" = CURSOR_PATTERN, "examples" = ["table/7/3"]))]
    pub after: Option<Cursor<GroupId>>,
    /// Number of leases per page, at most 10,000.
    #[schemars(extend("default" = DEFAULT_PAGE_SIZE))]
    pub limit: Option<NonZeroUsize>,
    /// Only leases of this node. 404 if there is no such node.
    pub holder: Option<String>,
    /// Returns the leases that were stored at this revision. Default: the current ones.
    pub revision: Option<NonZero<Revision>>,
}

impl StoreQuery for LeasesQuery {
    type Answer = Leases;

    fn path(&self) -> String {
        "/v1/leases".to_owned()
    }

    fn answer(&self, store: &dyn Metastorage) -> Result<Leases, ApiError> {
        let at = self.revision.map(NonZero::get);
        if let Some(moment) = self.moment() {
            return Ok(page(&moment.stored_leases(store)?, moment, self));
        }
        let state = match (records::read(store, at)?, at) {
            (Some(state), _) => state,
            (None, None) => StoredState::default(),
            (None, Some(at)) => {
                let why = format!("no batch is stored at or before revision {at}");
                return Err(ApiError::not_found(why));
            }
        };
        let moment = Moment {
            revision: state.revision,
            time: store_time(store, at)?,
        };
        Ok(Leases {
            doubt: state.doubt.as_ref().map(ToString::to_string),
            ..page(state.batch(), moment, self)
        })
    }
}

impl LeasesQuery {
    /// The moment of the first page, if the query continues a listing of the current leases.
    fn moment(&self) -> Option<Moment> {
        self.after?.moment.filter(|_| self.revision.is_none())
    }
}

/// `GET /v1/leases`
pub(crate) async fn list(
    State(app): State<App>,
    Query(mut query): Query<LeasesQuery>,
) -> Result<Response, ApiError> {
    query.limit = query.limit.min(NonZeroUsize::new(MAX_PAGE_SIZE));
    if query.revision.is_none() && query.moment().is_none() {
        let read = move |view: &View| {
            let (moment, batch) = Moment::current(view);
            let page = page_with_changes(view, &batch, moment, &query);
            check_holder(view, &query, page)
        };
        return app.respond_json(read).await;
    }
    let respond = move |view: &View| {
        let page = match query.moment() {
            Some(moment) => page_with_changes(view, &moment.leases(view)?, moment, &query),
            None => query.answer(&**view.store())?,
        };
        Ok(Json(check_holder(view, &query, page)?).into_response())
    };
    app.respond_large(decoding_bytes(&app.view), Box::new(respond))
        .await
}

impl Moment {
    /// The present moment, with its leases.
    pub(super) fn current(view: &View) -> (Self, LeaseBatch) {
        let time = view.status().cluster_time();
        match view.leases() {
            Some(update) => {
                let revision = update.revision;
                (Self { revision, time }, update.batch.clone())
            }
            None => (Self { revision: 0, time }, LeaseBatch::default()),
        }
    }

    /// The leases of this moment. They are read from the store if they are no longer the current
    /// ones, which may block.
    pub(super) fn leases(self, view: &View) -> Result<LeaseBatch, ApiError> {
        let (current, batch) = Self::current(view);
        if current.revision == self.revision {
            Ok(batch)
        } else {
            self.stored_leases(&**view.store())
        }
    }

    /// Reads the leases of this moment from a store. Fails with 404 if it no longer has them.
    pub(super) fn stored_leases(self, store: &dyn Metastorage) -> Result<LeaseBatch, ApiError> {
        let revision = self.revision;
        if revision == 0 {
            return Ok(LeaseBatch::default());
        }
        let is_lost = || -> Result<bool, ApiError> {
            Ok(revision < store.compacted_revision()? || revision > store.revision()?)
        };
        match records::read(store, Some(revision)) {
            Ok(Some(state)) if state.revision == revision => Ok(state.batch().clone()),
            Err(error) if !is_lost()? => Err(error.into()),
            _ => Err(ApiError::not_found(format!(
                "the store no longer has revision {revision}, at which this listing began: read \
                 the listing again from its first page, or raise --retain of `run` or `driver`"
            ))),
        }
    }
}

/// Returns `page`, or 404 if the query's `holder` is not the name of a node. A name that has leases
/// in the page is accepted anyway, because its node may have been removed from the cluster since.
fn check_holder(view: &View, query: &LeasesQuery, page: Leases) -> Result<Leases, ApiError> {
    if let (Some(holder), []) = (&query.holder, &page.leases[..]) {
        let nodes = view.status().nodes.into_iter().map(|node| node.name);
        check_node(holder, &nodes.collect::<Vec<_>>())
            .map_err(|error| ApiError::not_found(error.to_string()))?;
    }
    Ok(page)
}

/// A page in which each lease has the revision of its last change. The view knows only the latest
/// change, so a lease that has changed again since `moment` gets none.
fn page_with_changes(
    view: &View,
    batch: &LeaseBatch,
    moment: Moment,
    query: &LeasesQuery,
) -> Leases {
    let mut page = page(batch, moment, query);
    let changed = view.change_revisions(page.leases.iter().map(|entry| entry.lease.group));
    for (entry, changed) in page.leases.iter_mut().zip(changed) {
        entry.changed = (changed <= moment.revision).then_some(changed);
    }
    page
}

fn page(batch: &LeaseBatch, moment: Moment, query: &LeasesQuery) -> Leases {
    let limit = query.limit.map_or(DEFAULT_PAGE_SIZE, NonZeroUsize::get);
    let Moment { revision, time } = moment;
    let mut page = Leases {
        revision,
        time: time.millis(),
        leases: Vec::new(),
        next: None,
        doubt: None,
    };
    let after = query.after.map(|cursor| cursor.id);
    let rows = after.map_or(batch.rows().iter(), |after| {
        batch.rows().iter_from_group(after)
    });
    let mut rows = rows
        .skip_while(|row| Some(row.group()) == after)
        .filter(|row| {
            let (_, holder) = batch.dictionary().node(row.holder());
            let requested = query.holder.as_deref();
            requested.is_none_or(|name| **holder == *name)
        });
    for row in rows.by_ref().take(limit) {
        let lease = batch.lease(row);
        page.leases.push(LeaseEntry {
            state: LeaseState::at(&lease, time),
            changed: None,
            lease,
        });
    }
    if rows.next().is_some() {
        page.next = page.leases.last().map(|entry| Cursor {
            id: entry.lease.group,
            moment: Some(moment),
        });
    }
    page
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct LeaseParameters {
    /// Returns the lease that was stored at this revision. Default: the current one.
    revision: Option<NonZero<Revision>>,
}

/// `GET /v1/leases/{kind}/{object}/{partition}`
pub(crate) async fn get_lease(
    State(app): State<App>,
    IdPath(group): IdPath<GroupId>,
    Query(parameters): Query<LeaseParameters>,
) -> Result<Response, ApiError> {
    let update = app.view.leases();
    if let revision @ Some(_) = parameters.revision.map(NonZero::get) {
        let bytes = decoding_bytes(&app.view);
        let read = move |view: &View| LeaseQuery { group, revision }.answer(&**view.store());
        let respond = move |view: &View| Ok(Json(read(view)?).into_response());
        return app.respond_large(bytes, Box::new(respond)).await;
    }
    let lease = update.as_ref().and_then(|update| {
        let row = update.batch.get(group)?;
        Some((update.revision, update.batch.lease(row)))
    });
    let (revision, lease) =
        lease.ok_or_else(|| ApiError::not_found(format!("{group} has no lease")))?;
    let mut details = LeaseDetails::new(revision, app.view.status().cluster_time(), lease);
    details.changed = app.view.change_revisions([group].into_iter()).pop();
    Ok(Json(details).into_response())
}

/// The time of the last batch or heartbeat that was stored up to the revision `at`, by the clock of
/// the active driver. A command that reads the store itself uses this as the present cluster time.
pub fn store_time(store: &dyn Metastorage, at: Option<Revision>) -> Result<ClusterTime, ReadError> {
    let time = records::read_time(store, at)?;
    Ok(time.map_or(ClusterTime::ZERO, HybridTimestamp::time))
}

/// A query for the lease of one group.
#[derive(Serialize)]
pub struct LeaseQuery {
    /// The group whose lease is requested. It goes into the path of the URL, not into its query.
    #[serde(skip)]
    pub group: GroupId,
    /// The revision to read. `None` for the latest.
    pub revision: Option<Revision>,
}

impl StoreQuery for LeaseQuery {
    type Answer = LeaseDetails;

    fn path(&self) -> String {
        format!("/v1/leases/{}", self.group)
    }

    fn answer(&self, store: &dyn Metastorage) -> Result<LeaseDetails, ApiError> {
        let group = self.group;
        let at = self.revision;
        let state = records::read(store, at)?.unwrap_or_default();
        let doubt = state.doubt.as_ref().map(ToString::to_string);
        let (revision, lease) = state.lease(group).ok_or(ApiError::not_found(match at {
            None => format!("{group} has no lease"),
            Some(at) => format!("{group} had no lease at revision {at}"),
        }))?;
        Ok(LeaseDetails {
            doubt,
            ..LeaseDetails::new(revision, store_time(store, at)?, lease)
        })
    }
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct PrimaryParameters {
    /// Cluster time, milliseconds since the Unix epoch. Default: now.
    at: Option<u64>,
    /// Waits up to this long, at most 30 s, for a primary whose node is up.
    #[serde(default, deserialize_with = "duration::optional_text::deserialize")]
    #[schemars(with = "String", extend("pattern" = "^[0-9]{1,9}(ms|s|m|h)$", "examples" = ["5s", "500ms"]))]
    wait: Option<Duration>,
}

/// `GET /v1/primary/{kind}/{object}/{partition}`. With `wait`, waits for a primary whose node is
/// up.
pub(crate) async fn get_primary(
    State(app): State<App>,
    IdPath(group): IdPath<GroupId>,
    Query(parameters): Query<PrimaryParameters>,
) -> Result<Json<PrimaryLease>, ApiError> {
    let wait = parameters.wait.unwrap_or_default();
    let now = app.view.status().cluster_time();
    let at = parameters
        .at
        .map_or(now, |at| ClusterTime::from_millis(at.min(MAX_PHYSICAL)));
    let time = HybridTimestamp::from_time(at);
    let primary = if wait.is_zero() {
        find_primary(&app.view, group, time)
    } else {
        let wait_for_primary = wait_for_primary(&app.view, group, time);
        match timeout(wait.min(MAX_WAIT), wait_for_primary).await {
            Ok(lease) => Primary::Held(lease),
            Err(_) => find_primary(&app.view, group, time),
        }
    };
    let at_ms = at.millis();
    let detail = match primary {
        // The request is for a time before the current lease began. The view does not have earlier
        // leases, so point the client to the store's history.
        Primary::Held(lease) if at < now && lease.start.time() > at => format!(
            "the current lease of {group} began at {}, after {at_ms}: read the lease at an earlier \
             revision with /v1/leases/{group}?revision=R",
            lease.start.physical()
        ),
        Primary::Held(lease) if wait.is_zero() || is_up(&app.view, &lease) => {
            return Ok(Json(PrimaryLease { at: at_ms, lease }));
        }
        Primary::Held(Lease { holder_name, .. }) => {
            format!("{holder_name}, the primary of {group} at {at_ms}, is down")
        }
        _ if !app.view.has_group(group) => format!("{group} does not exist"),
        Primary::NotHeld => format!("{group} has no primary at {at_ms}"),
        Primary::Unknown => format!("the primary of {group} at {at_ms} is not known yet"),
    };
    Err(ApiError::not_found(detail))
}

/// `GET /v1/route/{kind}/{object}/{partition}`
pub(crate) async fn get_route(
    State(app): State<App>,
    IdPath(group): IdPath<GroupId>,
) -> Result<Json<Route>, ApiError> {
    let time = HybridTimestamp::from_time(app.view.status().cluster_time());
    let leases = app.view.leases();
    if !app.view.has_group(group) {
        return Err(ApiError::not_found(format!("{group} does not exist")));
    }
    let Some(node) = leases.and_then(|update| route(&update.batch, group, time).cloned()) else {
        return Err(ApiError::not_found(format!("{group} has no lease")));
    };
    let exchange = app.view.exchange();
    let peer = exchange.peers.iter().find(|peer| peer.name == node);
    let address = peer.and_then(|peer| peer.service_address.clone());
    Ok(Json(Route::new(node, address)))
}

fn find_primary(view: &View, group: GroupId, at: HybridTimestamp) -> Primary {
    let max_skew = view.settings().cluster.timings.max_skew;
    let safe_time = *view.safe_time().borrow();
    match view.leases() {
        Some(update) => primary(&update.batch, max_skew, safe_time, group, at),
        None => Primary::Unknown,
    }
}

/// Waits until a group has a primary whose node is up. Checks after each new batch or heartbeat.
async fn wait_for_primary(view: &View, group: GroupId, at: HybridTimestamp) -> Lease {
    let mut safe_time = view.safe_time();
    loop {
        safe_time.borrow_and_update();
        if let Primary::Held(lease) = find_primary(view, group, at)
            && is_up(view, &lease)
        {
            return lease;
        }
        if safe_time.changed().await.is_err() {
            // The safe time will never change again, so wait for the caller's time-out.
            pending::<()>().await;
        }
    }
}

fn is_up(view: &View, lease: &Lease) -> bool {
    let nodes = view.status().nodes;
    nodes.iter().any(|node| node.id == Some(lease.holder_id))
}
