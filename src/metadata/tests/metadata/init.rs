//! The rules of `init`.

use std::time::Duration;

use leasehold_format::model::identity::ClusterId;
use leasehold_format::model::time::MAX_LEASE_INTERVAL;
use leasehold_metadata::catalog::record::ClusterKind;
use leasehold_metadata::records::cluster::RECORD_KEY;
use leasehold_metadata::records::copy::COPY_KEY;
use leasehold_metadata::start::{InitRequest, Refusal, StartError, initialize};
use leasehold_metastorage::memory::MemoryStore;
use serde_json::json;

use crate::support::{
    NOW, TestEnvironment, catalog, delete, flags, init, other_id, put, real_cluster, refusal,
    request, request_for,
};

#[test]
fn new_cluster_has_an_id_no_members_and_no_wait() {
    let store = MemoryStore::new();
    let cluster = init(&store, &request()).unwrap();
    assert_eq!(
        (cluster.generation, cluster.groups, cluster.wait_ms),
        (0, 2, None)
    );
    let catalog = catalog(&store);
    assert!(catalog.record().identity.is_initialized());
    assert_eq!(catalog.record().identity.id, cluster.cluster_id);
    assert_eq!(catalog.record().kind, ClusterKind::Real);
    assert!(catalog.members().names().is_empty());
}

#[test]
fn stored_cluster_is_changed_only_on_request_and_keeps_its_identity() {
    let (store, id) = real_cluster();
    let mut larger = request();
    larger.settings["tables"] = 3.into();
    let error = refusal(&store, || init(&store, &larger));
    assert!(matches!(error, StartError::Refused(Refusal::AlreadyInitialized(own)) if own == id));

    larger.change_cluster = true;
    let cluster = init(&store, &larger).unwrap();
    assert_eq!(
        (cluster.cluster_id, cluster.generation, cluster.groups),
        (id, 0, 6)
    );
    assert!(cluster.notes[0].contains("creates 2 tables with 4 partitions"));

    let empty = MemoryStore::new();
    let error = refusal(&empty, || init(&empty, &larger));
    assert!(matches!(
        error,
        StartError::Refused(Refusal::NothingToChange)
    ));
}

#[test]
fn id_of_another_cluster_is_refused() {
    let (store, _) = real_cluster();
    let error = refusal(&store, || init(&store, &request_for(other_id())));
    assert!(matches!(
        error,
        StartError::Refused(Refusal::OtherCluster { .. })
    ));
}

#[test]
fn lost_cluster_waits_for_the_longest_lease_that_it_may_have_had() {
    for (longest_lease, assumed) in [
        (None, MAX_LEASE_INTERVAL),
        (Some(Duration::from_secs(8)), Duration::from_secs(8)),
    ] {
        let store = MemoryStore::new();
        let request = InitRequest {
            longest_lease,
            ..request_for(other_id())
        };
        let cluster = init(&store, &request).unwrap();
        assert_eq!(
            (cluster.cluster_id, cluster.generation),
            (other_id(), NOW.millis())
        );
        assert_eq!(catalog(&store).record().earlier_lease, Some(assumed));
        assert!(cluster.wait_ms.map(Duration::from_millis) > Some(assumed));
    }
}

#[test]
fn next_generation_is_later_and_does_not_shorten_an_unfinished_wait() {
    let store = MemoryStore::new();
    let first = init(&store, &request_for(other_id())).unwrap();
    let request = InitRequest {
        longest_lease: Some(Duration::from_secs(5)),
        ..request_for(other_id())
    };
    // The generation must grow even though the clock has not moved.
    let second = init(&store, &request).unwrap();
    assert_eq!(second.generation, first.generation + 1);
    assert_eq!(second.wait_ms, first.wait_ms);
}

#[test]
fn leases_without_a_record_need_the_id_and_the_size_of_their_cluster() {
    let (store, id) = real_cluster();
    delete(&store, RECORD_KEY);
    let error = refusal(&store, || init(&store, &request()));
    assert!(matches!(error, StartError::Refused(Refusal::RecordLost)));

    let mut larger = request_for(id);
    larger.settings["tables"] = 2.into();
    let error = refusal(&store, || init(&store, &larger));
    assert!(matches!(error, StartError::RecordMissing(2)));

    let cluster = init(&store, &request_for(id)).unwrap();
    assert!(cluster.wait_ms.is_some() && cluster.notes[0].contains("record is lost"));
}

#[test]
fn damaged_record_is_replaced_only_by_a_new_generation() {
    let (store, id) = real_cluster();
    put(&store, RECORD_KEY, b"{");
    let change = InitRequest {
        change_cluster: true,
        ..request()
    };
    let error = refusal(&store, || init(&store, &change));
    assert!(matches!(error, StartError::Record(_)));

    assert!(init(&store, &request_for(id)).unwrap().wait_ms.is_some());
    assert_eq!(catalog(&store).record().identity.id, id);
}

#[test]
fn unfinished_restore_is_not_overwritten() {
    let store = MemoryStore::new();
    put(&store, COPY_KEY, b"1");
    let error = refusal(&store, || init(&store, &request_for(other_id())));
    assert!(matches!(
        error,
        StartError::Refused(Refusal::UnfinishedRestore)
    ));
}

#[test]
fn running_drivers_get_the_time_to_store_their_record_again() {
    let (running, id) = real_cluster();
    let record = catalog(&running).encoded().clone();
    let emptied = MemoryStore::new();
    let environment = TestEnvironment::default();
    let store = emptied.clone();
    let repair = move || put(&store, RECORD_KEY, &record);
    environment.during_sleep.replace(Some(Box::new(repair)));

    let error = initialize(&emptied, true, &request(), &environment).unwrap_err();
    assert!(matches!(error, StartError::Refused(Refusal::AlreadyInitialized(own)) if own == id));
}

#[test]
fn invalid_requests_are_usage_errors() {
    let with = |settings| InitRequest {
        settings: serde_json::from_value(settings).unwrap(),
        ..InitRequest::default()
    };
    let unconfirmed = InitRequest {
        old_drivers_stopped: false,
        ..request_for(other_id())
    };
    let without_id = InitRequest {
        longest_lease: Some(Duration::from_secs(5)),
        ..request()
    };
    let too_short = InitRequest {
        longest_lease: Some(Duration::from_millis(1)),
        ..request_for(other_id())
    };
    for (request, reason) in [
        (unconfirmed, "needs `old_drivers_stopped`"),
        (request_for(ClusterId::default()), "the id of a cluster"),
        (without_id, "needs `cluster_id`"),
        (too_short, "a valid lease interval"),
        (with(json!({"clock-skew": "1s"})), "no setting `clock-skew`"),
        (with(json!({"tables": -1})), "tables: "),
        (with(json!({"replicas": 4})), "more than nodes"),
        (with(json!({"model": "ignite-3"})), "--model leasehold"),
        (with(json!({"detection": "10ms"})), "at least 100ms"),
    ] {
        let store = MemoryStore::new();
        let error = refusal(&store, || init(&store, &request));
        assert!(
            error.is_usage() && error.to_string().contains(reason),
            "{error}"
        );
    }
}

#[test]
fn request_has_only_the_settings_of_a_cluster() {
    let given = flags(json!({"tables": 1, "description": "production"}));
    assert_eq!(json!(given.config_values()), json!({"tables": 1}));
}
