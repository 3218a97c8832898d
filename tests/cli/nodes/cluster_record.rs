//! The record of a cluster of real processes: forecasts from it, and restarts with it.

use std::collections::BTreeSet;

use leasehold_daemon::status::NodeState;
use leasehold_test_util::eventually;

use crate::support::command::leasehold;
use crate::support::flags::SLOW_STORE;
use crate::support::processes::{Instance, Node};

#[test]
#[ignore = "slow"]
fn forecast_names_the_partitions_that_three_dead_nodes_leave_unserved() {
    // With one partition in each table, the tables of the forecast identify the partitions.
    let driver = Instance::start(&[
        "--nodes",
        "6",
        "--tables",
        "200",
        "--partitions",
        "1",
        "--replace-after",
        "never",
    ]);
    let mut nodes: Vec<_> = ["a", "b", "c", "d", "e", "f"]
        .map(|name| Node::start(&driver, name, &[]))
        .into();
    driver.until("all nodes serve", |status| {
        status.served == 200 && status.nodes.iter().filter(|node| node.leases > 0).count() == 6
    });
    let crashes = [
        "--do",
        "crash-node d",
        "--do",
        "crash-node e",
        "--do",
        "crash-node f",
    ];
    let forecast = leasehold(
        ".",
        &[&["check", "--url", &driver.url, "--json"], &crashes[..]].concat(),
    );
    let forecast: serde_json::Value = serde_json::from_slice(&forecast.stdout).unwrap();
    let objects = forecast["measures"]["affected_objects"]
        .as_array()
        .unwrap()
        .iter();
    let expected: BTreeSet<_> = objects
        .filter(|object| object["unserved_at_end"] != 0)
        .map(|object| object["object_id"].as_i64().unwrap())
        .collect();
    assert!(!expected.is_empty());
    let plan = leasehold(".", &["plan", "--all", SLOW_STORE, "--url", &driver.url]);
    assert!(
        plan.code == 0 && plan.stdout_text().contains("nodes 6 "),
        "{plan:?}"
    );

    nodes.truncate(3);
    driver.until("the others serve all that they can", |status| {
        status.without_candidate == expected.len() as u64
            && status.served == 200 - expected.len() as u64
    });
    eventually("the same partitions are unserved", || {
        let tables = driver.get("/v1/tables");
        let unserved = tables["tables"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|table| table["holders"][0].is_null());
        let unserved: BTreeSet<_> = unserved
            .map(|table| table["id"].as_i64().unwrap())
            .collect();
        (unserved == expected)
            .then_some(())
            .ok_or(format!("{unserved:?} instead of {expected:?}"))
    });
}

#[test]
fn drain_and_settings_survive_a_kill_and_a_simulated_run() {
    let folder = tempfile::tempdir().unwrap();
    let store = ["--store", "sled", "--data", folder.path().to_str().unwrap()];
    let mut driver = Instance::start(&[&store[..], &["--nodes", "2", "--balance", "off"]].concat());
    let nodes = ["a", "b"].map(|name| Node::start(&driver, name, &[]));
    driver.until("both are up", |status| {
        status.served == 40
            && status
                .nodes
                .iter()
                .filter(|node| node.state == NodeState::Up)
                .count()
                == 2
    });
    leasehold(
        ".",
        &["nodes", "drain", "b", "--no-wait", "--url", &driver.url],
    )
    .quiet_stdout();
    driver.kill();
    drop(nodes);

    let other_folder = tempfile::tempdir().unwrap();
    let [backup, copy] =
        ["backup", "copy"].map(|name| other_folder.path().join(name).display().to_string());
    let copy_store = ["--store", "sled", "--data", &copy];
    leasehold(".", &["backup", &backup, "--data", store[3]]).expect_code(0);
    leasehold(
        ".",
        &["restore", &backup, "--data", &copy, "--new-cluster-id"],
    )
    .expect_code(0);
    // Only the copy may be simulated.
    for (store, exit_code) in [(store, 1), (copy_store, 0)] {
        let output = leasehold(
            ".",
            &[
                &["run", "--for", "1s", "--listen", "127.0.0.1:0"],
                &store[..],
            ]
            .concat(),
        );
        assert_eq!(output.code, exit_code, "{output:?}");
        let driver = Instance::start(&store);
        driver.until("b is draining", |status| {
            status
                .nodes
                .iter()
                .map(|node| node.membership.name())
                .eq(["member", "draining"])
        });
        assert_eq!(driver.get("/v1/scenario")["balance"]["by"], "off");
    }
}
