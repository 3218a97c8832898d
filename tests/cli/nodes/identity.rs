//! `leasehold init`, the id of a cluster, and its generations.

use leasehold_test_util::wait_until;

use crate::support::command::{assert_output, command, leasehold, run_command, stderr_of};
use crate::support::owner::as_owner;
use crate::support::processes::{Instance, Node, start_run};

#[test]
fn driver_waits_until_its_cluster_is_created_once() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().to_str().unwrap();
    assert!(
        stderr_of(".", 2, &["driver", "--tables", "1", "--data", data])
            .contains("`leasehold init --tables 1`")
    );
    // What `run` has stored is no cluster for a driver.
    leasehold(
        ".",
        &[
            "run",
            "--tables",
            "1",
            "--for",
            "1ms",
            "--listen",
            "127.0.0.1:0",
            "--data",
            data,
        ],
    )
    .expect_code(0);
    let (_driver, url, _) = start_run(&mut command(
        ".",
        &["driver", "--listen", "127.0.0.1:0", "--data", data],
    ));
    let node = Node::start_at(&url, "a", &[]);
    node.until("it logs the reason", |line| {
        line.to_string().contains("leasehold init")
    });
    let is_ok = |path| ureq::get(format!("{url}{path}")).call().is_ok();
    wait_until("the driver is live", || is_ok("/livez"));
    assert_eq!(["/readyz", "/healthz"].map(is_ok), [false, false]);
    for body in [
        r#"{"settings": {"replicas": 0}, "change_cluster": true}"#,
        r#"{"settings": {"x": 1}}"#,
        r#"{"cluster_id": "11111111-1111-1111-1111-111111111111"}"#,
    ] {
        let result = ureq::post(format!("{url}/v1/init"))
            .header("authorization", as_owner(&url))
            .send(body);
        assert!(
            matches!(result, Err(ureq::Error::StatusCode(400))),
            "{body}: {result:?}"
        );
    }

    let init = format!("init --nodes 1 --json --url {url}");
    assert!(stderr_of(".", 1, &init).contains("has a simulation"));
    let cluster = leasehold(".", &format!("{init} --change-cluster")).quiet_json();
    node.until("it follows", |line| {
        line["cluster"] == cluster["cluster_id"]
    });
    node.until("it serves", |line| line["groups"] == 25);
    assert!(stderr_of(".", 1, &["init", "--data", data]).contains("already"));
}

#[test]
fn node_follows_only_the_cluster_of_its_flag() {
    let drivers = [0, 1].map(|_| Instance::start(&["--nodes", "1"]));
    let id = drivers[1]
        .until("it has started", |status| status.cluster.is_some())
        .cluster
        .unwrap()
        .id
        .to_string();
    let (code, log) = Node::start(&drivers[0], "a", &["--cluster-id", &id]).wait();
    assert!(
        code == 1 && log.contains(&format!("the node of cluster {id}")),
        "{log}"
    );
    let _node = Node::start(
        &drivers[0],
        "a",
        &["--cluster-id", &id, "--driver", &drivers[1].url],
    );
    drivers[1].until_held();
    assert!(drivers[0].status().nodes.is_empty());
}

#[test]
fn lost_cluster_is_brought_back_only_after_a_confirmation() {
    let folder = tempfile::tempdir().unwrap();
    let [first, second, third, backup] =
        ["1", "2", "3", "backup"].map(|name| folder.path().join(name).display().to_string());
    let mut driver = Instance::start(&["--store", "sled", "--data", &first, "--nodes", "1"]);
    let _node = Node::start(&driver, "a", &[]);
    let mut last = driver.until_held().cluster.unwrap();
    leasehold(".", &["backup", &backup, "--url", &driver.url]).quiet_stdout();
    let id = last.id.to_string();
    for (data, command) in [
        (&second, &["restore", &backup][..]),
        (&third, &["init", "--tables", "1", "--cluster-id", &id]),
    ] {
        driver.kill();
        assert!(stderr_of(".", 2, &[command, &["--data", data]].concat()).contains("--yes"));
        assert!(!std::path::Path::new(data).exists());
        assert!(
            stderr_of(
                ".",
                0,
                &[command, &["--data", data, "--yes", "--longest-lease", "2s"]].concat()
            )
            .contains("no --lease-interval above 2s")
        );
        driver = Instance::start_at(&driver.url, &["--store", "sled", "--data", data]);
        let cluster = driver.until_held().cluster.unwrap();
        assert!(cluster.id == last.id && cluster.generation > last.generation);
        last = cluster;
    }
}

#[test]
fn restored_cluster_waits_for_the_longest_leases_and_a_copy_is_another_cluster() {
    let folder = tempfile::tempdir().unwrap();
    let [restored, copy, backup] =
        ["restored", "copy", "backup"].map(|name| folder.path().join(name).display().to_string());
    let production = Instance::start_with_long_leases(&[]);
    let _node = Node::start(&production, "a", &[]);
    let original = production.until_held().cluster.unwrap();
    leasehold(".", &["backup", &backup, "--url", &production.url]).quiet_stdout();
    assert!(stderr_of(".", 2, &["restore", &backup, "--data", &copy]).contains("--new-cluster-id"));

    let result = leasehold(
        ".",
        &[
            "restore",
            &backup,
            "--data",
            &copy,
            "--new-cluster-id",
            "--json",
        ],
    )
    .quiet_json();
    assert!(result["cluster_id"] != original.id.to_string() && result["wait_ms"].is_null());
    let drill = Instance::start(&["--store", "sled", "--data", &copy]);
    drill.until("it has read its cluster", |status| status.cluster.is_some());
    let (code, log) = Node::start(&drill, "b", &["--driver", &production.url]).wait();
    assert_eq!(code, 1, "{log}");
    assert_eq!(production.until_held().error, None);

    let too_short = [
        "restore",
        &backup,
        "--data",
        &restored,
        "--yes",
        "--longest-lease",
        "19500ms",
    ];
    assert!(stderr_of(".", 2, &too_short).contains("the backup has a lease interval of 20s"));
    let output = leasehold(".", &["restore", &backup, "--data", &restored, "--yes"]);
    assert!(output.expect_code(0).stderr.contains("until the longest"));
    // A further generation does not shorten the unfinished wait.
    let id = original.id.to_string();
    let init = [
        "init",
        "--data",
        &restored,
        "--cluster-id",
        &id,
        "--yes",
        "--longest-lease",
        "20s",
    ];
    assert!(stderr_of(".", 0, &init).contains("wait for about 150s"));
    let driver = Instance::start(&["--store", "sled", "--data", &restored]);
    let _node = Node::start(&driver, "c", &[]);
    driver.until("it says why it grants nothing", |status| {
        status
            .error
            .as_ref()
            .is_some_and(|error| error.contains("previous generation"))
    });
}

#[test]
fn outage_after_a_restore_names_the_flag_that_has_set_its_wait() {
    let folder = tempfile::tempdir().unwrap();
    let [restored, backup] =
        ["restored", "backup"].map(|name| folder.path().join(name).display().to_string());
    let lost = Instance::start(&[]);
    let node = Node::start(&lost, "a", &[]);
    lost.until_held();
    leasehold(".", &["backup", &backup, "--url", &lost.url]).quiet_stdout();
    drop((node, lost));
    // The outage begins when the leases of the backup have expired.
    std::thread::sleep(std::time::Duration::from_millis(2_500));

    leasehold(".", &["restore", &backup, "--data", &restored, "--yes"]).expect_code(0);
    let driver = Instance::start(&["--store", "sled", "--data", &restored]);
    let _node = Node::start(&driver, "a", &[]);
    wait_until("the outage names the flag", || {
        let explain = ["outages", "--url", &driver.url, "--explain", "1"];
        let timeline = leasehold(".", &explain).stdout_text();
        timeline.contains("longest-lease")
    });
}

#[test]
fn simulation_refuses_a_store_whose_real_nodes_may_hold_leases() {
    let folder = tempfile::tempdir().unwrap();
    let [original, restored, recreated, copy, backup] =
        ["original", "restored", "recreated", "copy", "backup"]
            .map(|name| folder.path().join(name).display().to_string());
    let mut driver = Instance::start(&["--store", "sled", "--data", &original]);
    let _node = Node::start(&driver, "a", &[]);
    let id = driver.until_held().cluster.unwrap().id.to_string();
    leasehold(".", &["backup", &backup, "--url", &driver.url]).quiet_stdout();
    driver.kill();
    leasehold(".", &["restore", &backup, "--data", &restored, "--yes"]).expect_code(0);
    leasehold(
        ".",
        &["init", "--data", &recreated, "--cluster-id", &id, "--yes"],
    )
    .expect_code(0);
    let output = leasehold(
        ".",
        &["restore", &backup, "--data", &copy, "--new-cluster-id"],
    );
    assert!(
        output
            .expect_code(0)
            .stderr
            .contains("with its --cluster-id")
    );

    let run_on = |command: &[&str], data: &str| {
        leasehold(
            ".",
            &[command, &["--listen", "127.0.0.1:0", "--data", data]].concat(),
        )
    };
    let simulate = |data| run_on(&["run", "--speed", "max", "--for", "20s"], data);
    assert!(
        simulate(&copy)
            .expect_code(0)
            .stderr
            .contains("continuing from the stored state")
    );
    run_on(&["driver", "--for", "1ms"], &copy).expect_code(0);
    for data in [&original, &restored, &recreated, &copy] {
        assert!(
            simulate(data).expect_code(1).stderr.contains("real nodes"),
            "{data}"
        );
    }
}

#[test]
fn messages_name_the_command_that_continues_the_stored_cluster() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path();
    let driver = "`leasehold driver --data real`";
    assert_output(path, 1, "nodes --data real", "`leasehold init --data real`");
    assert_output(path, 0, "init --tables 1 --data real", driver);
    assert_output(path, 1, "nodes --data real", driver);

    let run = "run --tables 1 --speed max --for 10s --listen 127.0.0.1:0";
    assert_output(path, 1, &format!("{run} --data real"), "`leasehold driver`");
    assert_output(path, 0, "sizes --data real", "No batch is stored");

    leasehold(path, run).expect_code(0);
    leasehold(path, "backup file").expect_code(0);
    assert_output(
        path,
        0,
        "restore file --data a+b",
        "`leasehold run --data 'a b'`",
    );
    assert_output(
        path,
        0,
        "restore file --data=-d",
        "`leasehold run --data=-d`",
    );
    assert_output(path, 1, "nodes", "Start one with `leasehold run`");
}

#[test]
fn driver_warns_of_older_snapshots_when_leases_can_last_longer() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().to_str().unwrap();
    leasehold(".", &["init", "--tables", "1", "--data", data]).expect_code(0);
    let driver = [
        "driver",
        "--for",
        "1ms",
        "--listen",
        "127.0.0.1:0",
        "--data",
        data,
    ];
    for (setting, is_longer) in [
        (["--lease-interval", "8s"], true),
        (["--max-skew", "1s"], true),
        (["--max-skew", "600ms"], false),
        (["--lease-interval", "6s"], false),
    ] {
        let log = stderr_of(".", 0, &[&driver[..], &setting].concat());
        assert_eq!(log.contains("init --cluster-id"), is_longer, "{log}");
    }
}

#[test]
fn driver_is_not_healthy_while_all_partitions_wait_for_earlier_leases() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().to_str().unwrap();
    let driver = Instance::start(&["--store", "sled", "--data", data, "--lease-interval", "2m"]);
    let _node = Node::start(&driver, "a", &[]);
    driver.until("it says why nothing is served", |status| {
        status
            .error
            .as_ref()
            .is_some_and(|error| error.contains("new leases wait"))
    });
    assert!(ureq::get(format!("{}/healthz", driver.url)).call().is_err());
}

#[test]
fn imported_cluster_needs_no_init() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().to_str().unwrap();
    let dump = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/tests/data/metastorage/head-tables.ldb.txt"
    );
    leasehold(".", &["import", dump, "--data", data]).expect_code(0);
    let driver = [
        "driver",
        "--data",
        data,
        "--listen",
        "127.0.0.1:0",
        "--for",
        "1ms",
    ];
    assert!(stderr_of(".", 2, &driver).contains("add --model leasehold"));
    let output = leasehold(".", &[&driver[..], &["--model", "leasehold"]].concat());
    assert!(
        output.stderr.contains("driver for 240 leases"),
        "{output:?}"
    );
}

#[test]
fn driver_in_memory_begins_no_generation() {
    let mut driver = command(".", "driver --store memory --listen 127.0.0.1:0 --for 1s");
    driver.env(
        "LEASEHOLD_CLUSTER_ID",
        "11111111-1111-1111-1111-111111111111",
    );
    assert!(
        run_command(&mut driver)
            .expect_code(2)
            .stderr
            .contains("unset LEASEHOLD_CLUSTER_ID")
    );
}

#[test]
fn restarted_driver_is_healthy_only_when_a_partition_is_served() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().to_str().unwrap();
    let flags = ["--store", "sled", "--data", data, "--lease-interval", "4s"];
    let mut driver = Instance::start(&flags);
    let node = Node::start(&driver, "a", &[]);
    driver.until_held();
    driver.kill();
    drop(node);
    let driver = Instance::start(&flags);
    let _node = Node::start(&driver, "a", &[]);
    let healthy = driver.until("it is healthy", |status| status.error.is_none());
    assert!(healthy.served > 0, "{healthy:?}");
}
