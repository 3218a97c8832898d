//! A cluster in a store that is started again, with the same or other settings.

use leasehold::internals::metastorage::memory::MemoryStore;
use leasehold::internals::metastorage::store::Metastorage;
use leasehold::internals::runtime::DaemonError;
use leasehold::internals::runtime::metadata::ClusterMetadata;
use leasehold::internals::runtime::recovery::{
    Overrides, Recovered, check_settings, recover_cluster,
};
use leasehold::internals::runtime::stored_settings::{UNKNOWN_RETENTION, continue_with};
use leasehold::internals::sim::cluster::Cluster;
use leasehold::internals::sim::cluster::operations::AdminCommand;
use leasehold::internals::sim::scenario::Scenario;
use leasehold::internals::sim::settings::{Origin, Settings, SettingsFile};

/// Starts with the settings of a scenario file.
fn start(
    store: &MemoryStore,
    text: &str,
    change_cluster: bool,
) -> Result<Recovered<Cluster>, DaemonError> {
    let scenario = Scenario::parse_unvalidated(text).unwrap();
    let overrides = Overrides {
        settings: SettingsFile::parse(text, Origin::File, &[])
            .unwrap()
            .settings,
        change_cluster,
        ..Overrides::default()
    };
    recover_cluster(store, scenario, overrides)
}

#[test]
fn only_a_flag_or_a_settings_file_shortens_a_retention() {
    let store = MemoryStore::new();
    start(&store, "retain = '7d'\nretain_sizes = '90d'", false).unwrap();
    let known = ClusterMetadata::read(&store)
        .unwrap()
        .unwrap()
        .to_settings(&store)
        .unwrap();
    let (unknown, forever) = (Settings::default(), UNKNOWN_RETENTION.as_secs() / 86_400);
    for (stored, retain, origin, days) in [
        (&known, "1d", Origin::BuiltIn, [7, 90]),
        (&known, "1d", Origin::File, [7, 90]),
        (&known, "1d", Origin::Config, [1, 90]),
        (&unknown, "1d", Origin::File, [forever; 2]),
        (&unknown, "1d", Origin::BuiltIn, [forever; 2]),
        (&unknown, "1d", Origin::Flag, [1, 1]),
        (&unknown, "50d", Origin::Flag, [50, 50]),
    ] {
        let mut given = Settings::default();
        given.set("retain", retain, origin).unwrap();
        let kept = continue_with(stored, &given)
            .unwrap()
            .to_scenario()
            .unwrap()
            .store;
        assert_eq!(
            [kept.retain, kept.retain_sizes].map(|it| it.as_secs() / 86_400),
            days
        );
    }
}

/// Ids and partitions of the tables.
fn tables(recovered: &Recovered<Cluster>) -> Vec<(i32, u32)> {
    let objects = recovered.machine.catalog().objects().iter();
    objects
        .map(|((_, id), partitions)| (*id, *partitions))
        .collect()
}

const FIRST: &str = "seed = 7\n[cluster]\ntables = 3\npartitions = 2\nnodes = 4\nreplicas = 2";

/// A cluster with three tables, of which one was dropped while it ran, and of two new ones another.
fn store_with_changed_tables() -> MemoryStore {
    let store = MemoryStore::new();
    let mut first = start(&store, FIRST, false).unwrap();
    let mut effects = Vec::new();
    for command in [
        AdminCommand::CreateTables {
            tables: 2,
            partitions: 7,
        },
        AdminCommand::DropTable(2),
        AdminCommand::DropTable(5),
    ] {
        first
            .machine
            .execute_admin_command(0, command, &mut effects)
            .unwrap();
    }
    first.metadata.update_from(&first.machine);
    first.metadata.write(&store).unwrap();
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
            again.machine.catalog().last_table(),
            5,
            "ids are not reused"
        );
        let scenario = again.machine.scenario();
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
        let Err(DaemonError::ClusterMismatch(error)) = start(&store, text, false) else {
            panic!("{text}: not refused");
        };
        assert_eq!((&*error.stored, &*error.requested), (stored, requested));
    }
    // A number that would not fit in memory is not tried out.
    let error = start(&store, "[cluster]\ntables = 4000000000", true)
        .err()
        .unwrap();
    assert!(matches!(error, DaemonError::Scenario(_)), "{error}");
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
        let overrides = Overrides {
            settings: SettingsFile::parse(text, Origin::File, &[])
                .unwrap()
                .settings,
            change_cluster: true,
            ..Overrides::default()
        };
        let scenario = Scenario::parse_unvalidated(text).unwrap();
        assert_eq!(
            check_settings(&store, &scenario, &overrides).unwrap(),
            changes
        );
        assert_eq!(tables(&start(&store, text, true).unwrap()), after);
        // From now on these are the settings of the cluster.
        assert_eq!(tables(&start(&store, text, false).unwrap()), after);
        assert_eq!(tables(&start(&store, "", false).unwrap()), after);
    }
}
