//! Processes that share an etcd.

use leasehold_daemon::status::DriverState;
use leasehold_metadata::records::cluster::read_catalog;
use leasehold_test_util::etcd::Etcd;
use leasehold_test_util::{eventually, wait_until};

use crate::support::command::{leasehold, stderr_of};
use crate::support::owner::as_owner;
use crate::support::processes::{Instance, Node};

#[test]
#[ignore = "needs etcd"]
fn settings_of_a_starting_driver_reach_the_active_one_and_stay() {
    let etcd = Etcd::cluster(1, &[]);
    let store = etcd.open("settings");
    let arguments = ["--store", &etcd.address("settings"), "--nodes", "1"];
    let active = Instance::start(&arguments);
    let _node = Node::start(&active, "a", &[]);
    active.until_held();
    let _standby =
        Instance::start(&[&arguments[..], &["--retain", "7d", "--max-skew", "100ms"]].concat());
    ureq::post(format!("{}/v1/snapshot", active.url))
        .header("authorization", as_owner(&active.url))
        .send("{}")
        .unwrap();
    active.create_tables(1);
    let settings = active.get("/v1/scenario");
    assert_eq!(settings["store"]["retain"], "7days");
    assert_eq!(settings["timings"]["max_skew_ms"], 100);
    assert_eq!(
        read_catalog(&store)
            .unwrap()
            .unwrap()
            .record()
            .settings
            .chosen["retain"],
        "7d"
    );
}

#[test]
#[ignore = "needs etcd"]
fn tables_created_at_a_standby_are_stored_and_served() {
    let etcd = Etcd::cluster(1, &[]);
    drop(etcd.open("warm"));
    let arguments = ["--store", &etcd.address("tables"), "--nodes", "1"];
    let drivers = [0, 1].map(|_| Instance::start(&arguments));
    let _node = Node::start(&drivers[0], "a", &["--driver", &drivers[1].url]);
    let is_standby = |driver: &&Instance| driver.until_held().drivers == [DriverState::Standby];
    let standby = eventually("one is a standby", || {
        drivers.iter().find(is_standby).ok_or("none")
    });
    standby.create_tables(2);
    for driver in &drivers {
        driver.until("they are served", |status| status.served == 50);
    }
    drop(drivers);
    Instance::start(&arguments).until("they are stored", |status| status.groups == 50);
}

#[test]
#[ignore = "needs etcd"]
fn change_on_a_stalled_etcd_fails_and_is_not_made_later() {
    let etcd = Etcd::cluster(1, &[]);
    drop(etcd.open("warm"));
    let driver = Instance::start(&["--store", &etcd.address("stalled")]);
    driver.until("it has started", |status| status.tables == 8);
    etcd.signal_member(0, "STOP");
    let result = ureq::post(format!("{}/v1/tables", driver.url))
        .header("authorization", as_owner(&driver.url))
        .send(r#"{"count": 5}"#);
    assert!(
        matches!(result, Err(ureq::Error::StatusCode(503))),
        "{result:?}"
    );
    etcd.signal_member(0, "CONT");
    // Changes are made in order.
    driver.create_tables(1);
    let status = driver.until("a table is created", |status| status.tables > 8);
    assert_eq!(status.tables, 8 + 1);
}

#[test]
#[ignore = "needs etcd"]
fn health_of_all_drivers_follows_the_store() {
    let mut etcd = Etcd::cluster(1, &[]);
    drop(etcd.open("warm"));
    let arguments = ["--store", &etcd.address("health"), "--nodes", "1"];
    let drivers = [0, 1].map(|_| Instance::start(&arguments));
    let _node = Node::start(&drivers[0], "a", &["--driver", &drivers[1].url]);
    let until_all = |path: &str, is_ok: bool| {
        for driver in &drivers {
            wait_until(path, || {
                ureq::get(format!("{}{path}", driver.url)).call().is_ok() == is_ok
            });
        }
    };
    drivers[0].until_held();
    etcd.kill_member(0);
    until_all("/readyz", false);
    until_all("/livez", true);
    etcd.start_member(0);
    until_all("/healthz", true);
    etcd.signal_member(0, "STOP");
    for driver in &drivers {
        driver.until("it reports the silence", |status| {
            status
                .store_error
                .as_ref()
                .is_some_and(|error| error.contains("not answered"))
        });
    }
    etcd.signal_member(0, "CONT");
    until_all("/readyz", true);
}

#[test]
#[ignore = "needs etcd"]
fn backup_is_restored_into_an_empty_prefix_and_the_old_driver_is_left() {
    use leasehold_metadata::records::cluster::RECORD_KEY;
    use leasehold_metadata::records::copy::COPY_KEY;
    use leasehold_metastorage::store::{Metastorage, Transaction};

    let (etcd, folder) = (Etcd::cluster(1, &[]), tempfile::tempdir().unwrap());
    let (store, [old, new]) = (
        etcd.open("new"),
        ["old", "new"].map(|prefix| etcd.address(prefix)),
    );
    let file = folder.path().join("backup");
    let file = file.to_str().unwrap();
    let mut driver = Instance::start(&["--store", &old, "--nodes", "1"]);
    let _node = Node::start(&driver, "a", &[]);
    let before = driver.until_held().cluster.unwrap();
    leasehold(".", &["backup", file, "--url", &driver.url]).quiet_stdout();
    driver.kill();
    assert!(
        stderr_of(".", 1, &["restore", file, "--store", &old, "--yes"])
            .contains("has keys already")
    );

    // The remains of a restore that was killed.
    for key in [COPY_KEY, b"cluster/remains"] {
        store.invoke(Transaction::put(key, b"x".to_vec())).unwrap();
    }
    let partial = folder.path().join("partial").display().to_string();
    for command in [
        &["init"][..],
        &["verify"],
        &["sizes"],
        &["backup", &partial],
    ] {
        let output = leasehold(".", &[command, &["--store", &new]].concat());
        assert!(
            output.expect_code(1).stderr.contains("unfinished restore"),
            "{command:?}"
        );
    }
    leasehold(
        ".",
        &[
            "restore",
            file,
            "--store",
            &new,
            "--yes",
            "--longest-lease",
            "2s",
        ],
    )
    .expect_code(0);
    assert!(store.get(b"cluster/remains", None).unwrap().is_none());
    assert!(
        leasehold(".", &["verify", "--store", &new])
            .quiet_stdout()
            .contains("no damage found")
    );
    assert!(
        leasehold(".", &["leases", "table/1/0", "--store", &new])
            .quiet_stdout()
            .contains("accepted")
    );
    let mut driver = Instance::start_at(&driver.url, &["--store", &new]);
    let after = driver.until_held().cluster.unwrap();
    assert!(after.id == before.id && after.generation > before.generation);

    store
        .invoke(Transaction::put(RECORD_KEY, b"junk".to_vec()))
        .unwrap();
    eventually("the record is repaired", || read_catalog(&store));
    driver.kill();
    Instance::start_at(&driver.url, &["--store", &old]).until("it is refused", |status| {
        status
            .error
            .as_ref()
            .is_some_and(|error| error.contains("later generation"))
    });
}

#[test]
#[ignore = "needs etcd"]
fn prefix_inside_or_around_another_cluster_is_refused() {
    let (etcd, folder) = (Etcd::cluster(1, &[]), tempfile::tempdir().unwrap());
    drop(etcd.open("warm"));
    let file = folder.path().join("backup");
    let file = file.to_str().unwrap();
    let init = |prefix| {
        leasehold(
            ".",
            &["init", "--tables", "1", "--store", &etcd.address(prefix)],
        )
    };
    init("a/b").expect_code(0);
    leasehold(".", &["backup", file, "--store", &etcd.address("a/b")]).expect_code(0);
    for prefix in ["a", "a/b/lease/delta"] {
        let restored = leasehold(
            ".",
            &[
                "restore",
                file,
                "--new-cluster-id",
                "--store",
                &etcd.address(prefix),
            ],
        );
        for output in [init(prefix), restored] {
            assert!(
                output
                    .expect_code(1)
                    .stderr
                    .contains("the prefix a/b/ has another cluster")
            );
        }
    }
    init("a/bb").expect_code(0);
}

#[test]
#[ignore = "needs etcd"]
fn nested_prefixes_are_not_both_created_at_once() {
    use leasehold_metadata::records::cluster::RECORD_KEY;
    use leasehold_metastorage::store::Metastorage;

    let etcd = Etcd::cluster(1, &[]);
    drop(etcd.open("warm"));
    let pairs = [1, 2, 3, 4, 5, 6].map(|number| [format!("p{number}"), format!("p{number}/inner")]);
    let created = std::thread::scope(|scope| {
        let start = |prefix: &String| {
            let store = etcd.address(prefix);
            scope.spawn(move || leasehold(".", &["init", "--tables", "1", "--store", &store]))
        };
        let commands = pairs.each_ref().map(|pair| pair.each_ref().map(start));
        commands.map(|pair| pair.map(|command| command.join().unwrap().code == 0))
    });
    for (pair, created) in pairs.into_iter().zip(created) {
        assert_ne!(created, [true, true]);
        let stored = pair.map(|prefix| etcd.open(&prefix).get(RECORD_KEY, None).unwrap().is_some());
        assert_eq!(stored, created);
    }
}

#[test]
#[ignore = "needs etcd"]
fn table_that_etcd_cannot_take_is_refused_with_the_limit() {
    let etcd = Etcd::start(&["--max-request-bytes", "32768"]);
    drop(etcd.open("warm"));
    let driver = Instance::start(&["--store", &etcd.address("large")]);
    let _node = Node::start(&driver, "a", &[]);
    let request = ureq::post(format!("{}/v1/tables", driver.url))
        .header("authorization", as_owner(&driver.url));
    let request = request.config().http_status_as_error(false).build();
    let mut response = request.send(r#"{"partitions": 100000}"#).unwrap();
    let body = response.body_mut().read_to_string().unwrap();
    assert!(
        !response.status().is_success() && body.contains("32768 bytes"),
        "{body}"
    );
    assert_eq!(driver.until_held().groups, 40);
}
