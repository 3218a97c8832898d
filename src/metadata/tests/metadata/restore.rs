//! The rules of `restore`. In these tests the store itself stands for the restored backup.

use std::collections::BTreeSet;
use std::time::Duration;

use leasehold_format::model::ids::GroupKind;
use leasehold_format::model::time::{MAX_LEASE_INTERVAL, WallTime};
use leasehold_metadata::catalog::Catalog;
use leasehold_metadata::catalog::members::MemberStates;
use leasehold_metadata::catalog::record::{ClusterKind, ClusterRecord};
use leasehold_metadata::config::Settings;
use leasehold_metadata::records::cluster::RECORD_KEY;
use leasehold_metadata::records::copy::{PrefixError, copy_cluster};
use leasehold_metadata::records::read;
use leasehold_metadata::start::{
    Confirmation, Environment, InitRequest, LongestLeaseTooShort, RestorePlan, find_cluster,
    start_driver,
};
use leasehold_metastorage::memory::MemoryStore;
use leasehold_metastorage::mvcc::Limits;
use serde_json::json;

use crate::support::{NOW, TestEnvironment, catalog, flags, init, put, real_cluster, request_for};

fn plan(
    store: &MemoryStore,
    longest_lease: Option<Duration>,
    confirmation: Confirmation,
) -> Result<RestorePlan, LongestLeaseTooShort> {
    let environment = TestEnvironment::default();
    // The stored cluster has the first id that a test environment draws. Skip that one, so that a
    // new id differs from it.
    environment.new_cluster_id();
    RestorePlan::new(catalog(store), longest_lease, &environment, |_| {
        Ok(confirmation)
    })
}

#[test]
fn real_cluster_comes_back_in_a_new_generation_that_waits() {
    for (longest_lease, assumed) in [
        (None, MAX_LEASE_INTERVAL),
        (Some(Duration::from_secs(5)), Duration::from_secs(5)),
    ] {
        let (store, id) = real_cluster();
        let plan = plan(&store, longest_lease, Confirmation::DriversStopped).unwrap();
        plan.commit(&store).unwrap();
        let record = catalog(&store).record().clone();
        assert_eq!(
            (record.identity.id, record.identity.generation),
            (id, NOW.millis())
        );
        assert_eq!(record.earlier_lease, Some(assumed));
        assert_eq!(plan.real_identity(), Some(record.identity));
    }
}

#[test]
fn longest_lease_below_that_of_the_backup_is_refused() {
    let (store, _) = real_cluster();
    let error = plan(
        &store,
        Some(Duration::from_millis(4_999)),
        Confirmation::DriversStopped,
    )
    .unwrap_err();
    assert_eq!(
        (error.given, error.stored),
        (Duration::from_millis(4_999), Duration::from_secs(5))
    );
}

#[test]
fn copy_has_a_new_id_and_can_be_simulated_until_a_driver_starts_on_it() {
    let (store, id) = real_cluster();
    let mut record = catalog(&store).record().clone();
    record.members = MemberStates::new(&["a".into()]);
    record.begin_generation(TestEnvironment::default().wall_clock(), None);
    put(&store, RECORD_KEY, Catalog::new(record).encoded());

    let plan = plan(&store, None, Confirmation::NewClusterId).unwrap();
    plan.commit(&store).unwrap();
    let copy = catalog(&store);
    assert_ne!(copy.record().identity.id, id);
    assert_eq!(copy.earlier_generation_wait(), None);
    assert!(!copy.record().is_for_real_processes());

    let environment = TestEnvironment::default();
    start_driver(&store, false, &Settings::default(), None, &environment).unwrap();
    assert!(catalog(&store).record().is_for_real_processes());
}

#[test]
fn simulated_and_imported_clusters_keep_their_record_without_a_question() {
    let (store, _) = real_cluster();
    let imported = ClusterRecord {
        kind: ClusterKind::Imported,
        ..catalog(&store).record().clone()
    };
    let simulated = ClusterRecord {
        settings: imported.settings.clone(),
        ..ClusterRecord::default()
    };
    for record in [simulated, imported] {
        let backup = Catalog::new(record.clone());
        let plan: Result<_, LongestLeaseTooShort> =
            RestorePlan::new(backup, None, &TestEnvironment::default(), |_| {
                panic!("it has asked")
            });
        let plan = plan.unwrap();
        assert_eq!(*plan.catalog().record(), record);
        assert_eq!(plan.real_identity(), None);
    }
}

#[test]
fn copy_into_another_store_has_the_leases_and_the_new_generation() {
    let (source, _) = real_cluster();
    let plan = plan(&source, None, Confirmation::DriversStopped).unwrap();
    let target = MemoryStore::new();
    copy_cluster(&source, plan.catalog(), &target).unwrap();
    find_cluster(&target).unwrap();
    assert_eq!(catalog(&target).record().identity.generation, NOW.millis());
    assert_eq!(read(&target, None).unwrap().unwrap().batch().len(), 2);
}

#[test]
fn copy_fails_if_the_source_fails_to_read_the_leases() {
    let (cluster, _) = real_cluster();
    // Reading the leases takes two operations, so this limit makes the read fail.
    let source = MemoryStore::with_limits(Limits {
        max_operations: 1,
        ..Limits::default()
    });
    let target = MemoryStore::new();
    let result = copy_cluster(&source, &catalog(&cluster), &target);
    assert!(matches!(result, Err(PrefixError::Store(_))), "{result:?}");
    assert!(find_cluster(&target).is_err());
}

/// Adds tables and zones to the stored cluster, and returns them.
fn grow(store: &MemoryStore, request: InitRequest, count: u64) -> BTreeSet<(GroupKind, i32)> {
    let objects = || -> BTreeSet<_> { catalog(store).tables().iter().map(|(id, _)| id).collect() };
    let before = objects();
    let size = |kind| catalog(store).tables().count(kind) + count;
    let sizes = json!({"tables": size(GroupKind::Table), "zones": size(GroupKind::Zone)});
    let request = InitRequest {
        settings: flags(sizes).config_values(),
        change_cluster: true,
        ..request
    };
    init(store, &request).unwrap();
    let added = &objects() - &before;
    assert_eq!(added.len() as u64, 2 * count);
    added
}

#[test]
fn no_table_or_zone_gets_an_id_of_the_lost_cluster_or_of_an_earlier_restore() {
    let (lost, id) = real_cluster();
    let backup = catalog(&lost);
    let mut used = grow(&lost, InitRequest::default(), 1_000);
    let copy_of = |backup: &Catalog| {
        let store = MemoryStore::new();
        put(&store, RECORD_KEY, backup.encoded());
        store
    };
    let mut assert_are_new = |ids: BTreeSet<_>| {
        assert!(used.is_disjoint(&ids), "{:?}", ids.first());
        used.extend(ids);
    };
    for seconds in 1..10 {
        let mut record = backup.record().clone();
        let time = NOW + Duration::from_secs(seconds);
        record.begin_generation(WallTime::from_micros(time.micros()), None);
        let store = copy_of(&Catalog::new(record));
        assert_are_new(grow(&store, InitRequest::default(), 1_000));
    }
    let copy = copy_of(&backup);
    let plan = plan(&copy, None, Confirmation::NewClusterId).unwrap();
    plan.commit(&copy).unwrap();
    assert_are_new(grow(&copy, InitRequest::default(), 1_000));
    // One request both begins the generation and adds the tables.
    let grown = grow(&copy_of(&backup), request_for(id), 1_000);
    assert!(
        grown.iter().all(|(_, id)| *id > 10_000_000),
        "{:?}",
        grown.first()
    );
}

#[test]
fn id_of_a_dropped_zone_is_not_used_again() {
    let (store, _) = real_cluster();
    let with_zones = |zones: u32| InitRequest {
        settings: flags(json!({ "zones": zones })).config_values(),
        change_cluster: true,
        ..InitRequest::default()
    };
    init(&store, &with_zones(5)).unwrap();
    let dropped = catalog(&store).tables().highest_id();
    init(&store, &with_zones(2)).unwrap();
    let later = grow(&store, InitRequest::default(), 1);
    assert!(later.iter().all(|(_, id)| *id > dropped), "{later:?}");
}
