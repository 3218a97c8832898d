//! The rules by which a driver or a simulation starts on a stored cluster.

use std::time::Duration;

use leasehold_format::model::time::ClusterTime;
use leasehold_metadata::catalog::Catalog;
use leasehold_metadata::catalog::members::MemberStates;
use leasehold_metadata::catalog::record::{ClusterKind, ClusterRecord};
use leasehold_metadata::config::{Settings, Surroundings};
use leasehold_metadata::records::cluster::RECORD_KEY;
use leasehold_metadata::records::copy::COPY_KEY;
use leasehold_metadata::start::{
    InitRequest, Refusal, Start, StartError, Started, find_cluster, start_driver,
};
use leasehold_metastorage::memory::MemoryStore;
use leasehold_metastorage::store::Metastorage;
use serde_json::{Value, json};

use crate::support::{
    NOW, TestEnvironment, catalog, flags, init, other_id, put, real_cluster, refusal, request_for,
    write_leases,
};

fn start(store: &MemoryStore, given: Value) -> Result<Started, StartError> {
    let environment = TestEnvironment::default();
    start_driver(store, false, &flags(given), None, &environment)
}

fn plan_simulation(store: &MemoryStore) -> Result<Start, StartError> {
    let environment = TestEnvironment::default();
    Start::plan_simulation(
        store,
        &Settings::default(),
        Surroundings::default(),
        false,
        &environment,
    )
}

#[test]
fn driver_needs_a_cluster_that_init_has_created() {
    let store = MemoryStore::new();
    let error = refusal(&store, || start(&store, json!({})));
    assert!(matches!(error, StartError::Refused(Refusal::NoCluster)));

    let simulation = plan_simulation(&store).unwrap();
    simulation
        .commit(&store, &TestEnvironment::default())
        .unwrap();
    let error = refusal(&store, || start(&store, json!({})));
    assert!(matches!(error, StartError::Refused(Refusal::OnlySimulated)));

    let (store, _) = real_cluster();
    find_cluster(&store).unwrap();
    put(&store, COPY_KEY, b"1");
    assert!(matches!(
        find_cluster(&store),
        Err(StartError::Refused(Refusal::UnfinishedRestore))
    ));
}

#[test]
fn start_without_settings_finds_the_leases_and_neither_writes_nor_waits() {
    let (store, id) = real_cluster();
    let revision = store.revision().unwrap();
    let environment = TestEnvironment::default();
    let started = start_driver(&store, true, &Settings::default(), Some(id), &environment).unwrap();
    assert_eq!(started.leases.to_update().unwrap().batch.len(), 2);
    assert!(started.is_resumed && started.notes.is_empty());
    assert_eq!(store.revision().unwrap(), revision);
    assert_eq!(environment.sleeps.get(), 0);
}

#[test]
fn driver_with_another_id_or_size_changes_nothing() {
    let (store, _) = real_cluster();
    let given = flags(json!({"retain": "1h"}));
    let environment = TestEnvironment::default();
    let error = refusal(&store, || {
        start_driver(&store, false, &given, Some(other_id()), &environment)
    });
    assert!(matches!(error, StartError::WrongClusterId { .. }));

    let error = refusal(&store, || start(&store, json!({"tables": 5})));
    assert!(matches!(error, StartError::ClusterMismatch(_)));
}

#[test]
fn given_setting_is_added_to_the_record_that_the_store_has_after_the_wait() {
    let (store, _) = real_cluster();
    let environment = TestEnvironment::default();
    let shared = store.clone();
    let other_driver = move || drop(start(&shared, json!({"retain": "2h"})).unwrap());
    environment
        .during_sleep
        .replace(Some(Box::new(other_driver)));

    let given = flags(json!({"detection": "3s"}));
    let started = start_driver(&store, true, &given, None, &environment).unwrap();
    assert_eq!(started.notes, ["changing detection from 1s to 3s"]);
    let settings = *catalog(&store).settings();
    assert_eq!(settings.failures.detection, Duration::from_secs(3));
    assert_eq!(settings.store.retain.as_secs(), 7_200);
}

#[test]
fn longer_leases_come_with_a_warning_about_snapshots() {
    for (given, is_warned) in [
        (json!({"lease-interval": "10s"}), true),
        (json!({"max-skew": "600ms"}), true),
        (json!({"lease-interval": "4s"}), false),
    ] {
        let (store, _) = real_cluster();
        let notes = start(&store, given).unwrap().notes.concat();
        assert_eq!(notes.contains("can now last longer"), is_warned, "{notes}");
    }
}

#[test]
fn record_keeps_the_longest_timings_that_a_start_has_lowered() {
    let (store, _) = real_cluster();
    for (interval, kept) in [("20s", None), ("10s", Some(20)), ("5s", Some(20))] {
        start(&store, json!({"lease-interval": interval})).unwrap();
        let timings = catalog(&store).record().replaced_timings;
        assert_eq!(
            timings.map(|timings| timings.lease_interval.as_secs()),
            kept
        );
    }
}

#[test]
fn driver_keeps_the_wait_of_a_new_generation() {
    let store = MemoryStore::new();
    let cluster = init(&store, &request_for(other_id())).unwrap();
    let started = start(&store, json!({"retain": "1h"})).unwrap();
    assert!(cluster.wait_ms.is_some());
    assert_eq!(
        started.catalog.earlier_generation_wait(),
        cluster.wait_ms.map(Duration::from_millis)
    );
}

#[test]
fn simulation_is_refused_on_a_cluster_of_real_processes() {
    let (without_nodes, _) = real_cluster();

    let (with_nodes, _) = real_cluster();
    let mut record = catalog(&with_nodes).record().clone();
    record.members = MemberStates::new(&["a".into()]);
    put(&with_nodes, RECORD_KEY, Catalog::new(record).encoded());

    let brought_back = MemoryStore::new();
    init(&brought_back, &request_for(other_id())).unwrap();

    for store in [without_nodes, with_nodes, brought_back] {
        let error = refusal(&store, || plan_simulation(&store));
        assert!(matches!(error, StartError::RealCluster));
    }
}

#[test]
fn simulated_cluster_loses_its_nodes_and_its_scenario_when_it_becomes_real() {
    let store = MemoryStore::new();
    let mut simulation = plan_simulation(&store).unwrap();
    simulation.record.settings.operations_from = simulation.time;
    simulation
        .commit(&store, &TestEnvironment::default())
        .unwrap();
    assert_eq!(catalog(&store).members().count(), 3);

    for request in [InitRequest::default(), request_for(other_id())] {
        let error = refusal(&store, || init(&store, &request));
        assert!(matches!(error, StartError::Refused(Refusal::HasSimulation)));
    }
    let convert = InitRequest {
        change_cluster: true,
        ..InitRequest::default()
    };
    let notes = init(&store, &convert).unwrap().notes;
    for expected in ["becomes a real one", "ending the stored scenario"] {
        assert!(notes.concat().contains(expected), "{notes:?}");
    }
    let catalog = catalog(&store);
    assert_eq!(catalog.members().count(), 0);
    assert_eq!(catalog.record().settings.operations_from, ClusterTime::ZERO);
}

#[test]
fn driver_says_that_an_imported_cluster_becomes_real() {
    let (store, _) = real_cluster();
    let import = Catalog::new(ClusterRecord {
        kind: ClusterKind::Imported,
        ..catalog(&store).record().clone()
    });
    put(&store, RECORD_KEY, import.encoded());
    let notes = start(&store, json!({})).unwrap().notes;
    assert!(notes.concat().contains("becomes a real one"), "{notes:?}");
}

#[test]
fn init_says_if_a_simulation_has_put_the_time_ahead() {
    for (ahead, is_noted) in [(Duration::ZERO, false), (Duration::from_secs(3_600), true)] {
        let store = MemoryStore::new();
        let simulation = plan_simulation(&store).unwrap();
        simulation
            .commit(&store, &TestEnvironment::default())
            .unwrap();
        write_leases(&store, NOW + ahead);
        let convert = InitRequest {
            change_cluster: true,
            ..InitRequest::default()
        };
        let notes = init(&store, &convert).unwrap().notes.concat();
        assert_eq!(
            notes.contains("is 1h ahead of the clock"),
            is_noted,
            "{notes}"
        );
        assert_eq!(notes.contains("ahead"), is_noted, "{notes}");
    }
}
