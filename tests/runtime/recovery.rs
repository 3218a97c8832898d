//! A cluster in a store that is started again, with the same or other settings.

use std::sync::Arc;
use std::time::Duration;

use leasehold_daemon::environment::SystemEnvironment;
use leasehold_daemon::state_machine::Recovered;
use leasehold_metadata::catalog::command::RecordChange;
use leasehold_metadata::catalog::members::Availability;
use leasehold_metadata::config::Origin;
use leasehold_metadata::records::cluster::{RECORD_KEY, read_catalog, swap_record};
use leasehold_metadata::start::StartError;
use leasehold_metastorage::memory::MemoryStore;
use leasehold_metastorage::store::{Metastorage, Op, Transaction};
use leasehold_scenario::{Scenario, SettingsFile, SimulationStart, Source, StartOptions};
use leasehold_sim::Simulation;
use leasehold_sim_runtime::SimulatedCluster;

/// Starts with the settings of a scenario file.
fn start(
    store: &MemoryStore,
    text: &str,
    change_cluster: bool,
) -> Result<Recovered<SimulatedCluster>, StartError> {
    let plan = plan(store, text, change_cluster)?;
    Ok(SimulatedCluster::start(plan, store, &SystemEnvironment)?.unwrap())
}

fn plan(
    store: &MemoryStore,
    text: &str,
    change_cluster: bool,
) -> Result<SimulationStart, StartError> {
    let given = SettingsFile::parse(text, Origin::File, &[])
        .unwrap()
        .settings;
    let source = given.is_given("operation").then(|| Source {
        name: text.to_owned(),
        path: None,
        checksum: Some(Source::checksum_of(&given)),
        is_built_in: false,
    });
    let options = StartOptions {
        source,
        may_resize: change_cluster,
        ..StartOptions::default()
    };
    SimulationStart::plan(store, &given, &options, &SystemEnvironment)
}

#[test]
fn start_that_another_has_overtaken_stores_nothing() {
    let store = MemoryStore::new();
    let late = plan(&store, "tables = 1", false).unwrap();
    start(&store, "tables = 2", false).unwrap();
    let started = late.start.commit(&store, &SystemEnvironment).unwrap();
    assert!(started.is_none());
    assert_eq!(tables(&start(&store, "", false).unwrap()).len(), 2);
}

#[test]
fn stored_operation_that_no_longer_fits_names_the_flag_that_ends_it() {
    for (operation, change) in [
        ("do = 'crash-node', node = 'node3'", "nodes = 2"),
        ("do = 'drain-node', node = 'node1'", "model = 'ignite-3'"),
    ] {
        let store = MemoryStore::new();
        let first = format!("tables = 1\noperation = [{{at = '1s', every = '1m', {operation}}}]");
        start(&store, &first, false).unwrap();
        let error = start(&store, change, true).err().unwrap().to_string();
        assert!(error.starts_with("stored "), "{error}");
        assert!(error.ends_with("add --end-operations"), "{error}");
        start(&store, &format!("{change}\noperation = []"), true).unwrap();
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
        let new = old
            .apply(1, &command, &|_| Availability::TakesLeases)
            .unwrap();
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
    assert!(matches!(error, StartError::Setting(_)), "{error}");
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
        let notes = plan(&store, text, true).unwrap().start.notes.concat();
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
        assert!(plan(&store, text, change_cluster).unwrap().start.notes[0].contains("is lost"));
    }
}
