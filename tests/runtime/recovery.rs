//! A cluster in a store that is started again, with the same or other settings.

use std::sync::Arc;
use std::time::Duration;

use leasehold_cli::simulated::SimulatedCluster;
use leasehold_cli::start::{Start, StartError};
use leasehold_daemon::state_machine::Recovered;
use leasehold_metadata::catalog::command::RecordChange;
use leasehold_metadata::catalog::record::ClusterKind;
use leasehold_metadata::records::cluster::{RECORD_KEY, read_catalog, swap_record};
use leasehold_metastorage::memory::MemoryStore;
use leasehold_metastorage::store::{Metastorage, Op, Transaction};
use leasehold_scenario::Scenario;
use leasehold_scenario::settings::stored::{continue_with, to_layer};
use leasehold_scenario::settings::{Origin, Settings, SettingsFile};
use leasehold_sim::Simulation;

/// Starts with the settings of a scenario file.
fn start(
    store: &MemoryStore,
    text: &str,
    change_cluster: bool,
) -> Result<Recovered<SimulatedCluster>, StartError> {
    let start = plan(store, text, change_cluster)?;
    assert!(start.commit(store)?);
    Ok(start.into_cluster())
}

fn plan(store: &MemoryStore, text: &str, change_cluster: bool) -> Result<Start, StartError> {
    let given = SettingsFile::parse(text, Origin::File, &[])
        .unwrap()
        .settings;
    Start::plan(store, &given, ClusterKind::Simulated, change_cluster)
}

#[test]
fn start_that_another_has_overtaken_stores_nothing() {
    let store = MemoryStore::new();
    let late = plan(&store, "tables = 1", false).unwrap();
    start(&store, "tables = 2", false).unwrap();
    assert!(!late.commit(&store).unwrap());
    assert_eq!(tables(&start(&store, "", false).unwrap()).len(), 2);
}

#[test]
fn only_a_flag_or_a_settings_file_shortens_a_retention() {
    let store = MemoryStore::new();
    start(&store, "retain = '7d'\nretain_sizes = '90d'", false).unwrap();
    let known = to_layer(read_catalog(&store).unwrap().unwrap().record()).unwrap();
    let unknown = Settings::default();
    for (stored, retain, origin, days) in [
        (&known, "1d", Origin::BuiltIn, Some(7)),
        (&known, "1d", Origin::File, Some(7)),
        (&known, "1d", Origin::Config, Some(1)),
        (&unknown, "1d", Origin::File, None),
        (&unknown, "1d", Origin::BuiltIn, None),
        (&unknown, "1d", Origin::Flag, Some(1)),
        (&unknown, "50d", Origin::Flag, Some(50)),
    ] {
        let mut given = Settings::default();
        given.set("retain", retain, origin).unwrap();
        let kept = continue_with(stored, &given).unwrap();
        let store = kept.to_scenario().unwrap().store;
        assert_eq!(
            (!kept.is_assumed("retain")).then_some(store.retain.as_secs() / 86_400),
            days
        );
        assert!(*stored == unknown || store.retain_sizes.as_secs() == 90 * 86_400);
    }
}

/// Ids and partitions of the tables.
fn tables(recovered: &Recovered<SimulatedCluster>) -> Vec<(i32, u32)> {
    let objects = recovered.machine.cluster().catalog().tables().iter();
    objects
        .map(|((_, id), partitions)| (id, partitions))
        .collect()
}

const FIRST: &str = "seed = 7\n[cluster]\ntables = 3\npartitions = 2\nnodes = 4\nreplicas = 2";

/// A cluster with three tables, of which one was dropped while it ran, and of two new ones another.
fn store_with_changed_tables() -> MemoryStore {
    let store = MemoryStore::new();
    start(&store, FIRST, false).unwrap();
    for command in [
        RecordChange::CreateTables {
            tables: 2,
            partitions: 7,
        },
        RecordChange::DropTables(2..=2),
        RecordChange::DropTables(5..=5),
    ] {
        let old = read_catalog(&store).unwrap().unwrap();
        let new = old.apply(1, &command, &|_| true).unwrap();
        swap_record(&store, Some(old.encoded().clone()), &new).unwrap();
    }
    store
}

const PRESENT: [(i32, u32); 3] = [(1, 2), (3, 2), (4, 7)];

#[test]
fn stored_cluster_continues_with_the_settings_of_its_first_start_or_none() {
    let store = store_with_changed_tables();
    for text in [
        "",
        FIRST,
        "[cluster]\ntables = 3",
        "[cluster]\nnodes = 4",
        FIRST,
    ] {
        let again = start(&store, text, false).unwrap();
        assert_eq!(tables(&again), PRESENT, "{text}");
        assert_eq!(
            again.machine.cluster().catalog().tables().last_id,
            5,
            "ids are not reused"
        );
        let scenario = again.machine.cluster().scenario();
        let cluster = scenario.cluster;
        assert_eq!((cluster.nodes, cluster.replicas, scenario.seed), (4, 2, 7));
    }
}

#[test]
fn other_settings_are_refused_before_anything_is_written() {
    let store = store_with_changed_tables();
    let revision = store.revision().unwrap();
    for (text, stored, requested) in [
        ("[cluster]\ntables = 2", "tables = 3", "tables = 2"),
        (
            "[cluster]\npartitions = 3",
            "partitions = 2",
            "partitions = 3",
        ),
        ("[cluster]\nzones = 1", "zones = 0", "zones = 1"),
        ("[cluster]\nreplicas = 3", "replicas = 2", "replicas = 3"),
        (
            "seed = 1\n[cluster]\ntables = 3\nnodes = 5",
            "nodes = 4, seed = 7",
            "nodes = 5, seed = 1",
        ),
    ] {
        let Err(StartError::ClusterMismatch(error)) = start(&store, text, false) else {
            panic!("{text}: not refused");
        };
        assert_eq!((&*error.stored, &*error.requested), (stored, requested));
    }
    // A number that would not fit in memory is not tried out.
    let error = start(&store, "[cluster]\ntables = 4000000000", true)
        .err()
        .unwrap();
    assert!(matches!(error, StartError::Scenario(_)), "{error}");
    assert_eq!(store.revision().unwrap(), revision);
}

#[test]
fn change_keeps_the_first_tables_and_reports_the_others() {
    for (text, after, changes) in [
        ("[cluster]\ntables = 3", PRESENT.to_vec(), &[][..]),
        (
            "[cluster]\ntables = 1",
            vec![(1, 2)],
            &["drops 2 tables with 9 partitions"],
        ),
        (
            "[cluster]\ntables = 4",
            vec![(1, 2), (3, 2), (4, 7), (6, 2)],
            &["creates 1 table with 2 partitions"],
        ),
        (
            "[cluster]\npartitions = 3\nnodes = 1",
            vec![(1, 3), (3, 3), (4, 3)],
            &[
                "drops 4 partitions of existing tables",
                "creates 2 partitions of existing tables",
                "changes nodes from 4 to 1",
                "changes replicas from 2 to 1",
            ],
        ),
    ] {
        let store = store_with_changed_tables();
        let notes = plan(&store, text, true).unwrap().notes.concat();
        assert_eq!(
            notes.trim_start_matches("change of the stored cluster: "),
            changes.join(", ")
        );
        assert_eq!(tables(&start(&store, text, true).unwrap()), after);
        // From now on these are the settings of the cluster.
        assert_eq!(tables(&start(&store, text, false).unwrap()), after);
        assert_eq!(tables(&start(&store, "", false).unwrap()), after);
    }
}

#[test]
fn leases_without_a_record_are_not_replaced_by_another_cluster() {
    let store = MemoryStore::new();
    let mut simulation =
        Simulation::new(Scenario::parse(FIRST).unwrap(), Arc::new(store.clone())).unwrap();
    simulation
        .run_for(Duration::from_secs(10), &mut ())
        .unwrap();
    store
        .invoke(Transaction {
            success: vec![Op::Delete(RECORD_KEY.into())],
            ..Transaction::default()
        })
        .unwrap();
    assert!(matches!(
        plan(&store, "", false),
        Err(StartError::RecordMissing(6))
    ));
    for (text, change_cluster) in [(FIRST, false), ("", true)] {
        assert!(plan(&store, text, change_cluster).unwrap().notes[0].contains("is lost"));
    }
}
