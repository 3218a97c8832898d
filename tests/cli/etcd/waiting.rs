//! A driver waits out the states of etcd that an operator can end.

use leasehold_metastorage::store::Metastorage;
use leasehold_test_util::etcd::{Etcd, put};
use leasehold_test_util::{RunningProcess, wait_until};
use serde_json::{Value, json};

use crate::support::command::{command, leasehold, run_command};
use crate::support::processes::{Instance, Node, start_run};

/// Starts an etcd with a cluster. Also returns the address of the cluster.
fn etcd_with_cluster(arguments: &[&str]) -> (Etcd, String) {
    let etcd = Etcd::start(arguments);
    drop(etcd.open("warm"));
    let store = etcd.address("ours");
    leasehold(".", &format!("init --tables 1 --nodes 1 --store {store}")).expect_code(0);
    (etcd, store)
}

/// Starts a driver that must store a setting at its start. Returns its process and its URL.
fn start_driver(store: &str, flags: &str) -> (RunningProcess, String) {
    let line = format!("driver --listen 127.0.0.1:0 --retain 1h --store {store} {flags}");
    let (process, url, _) = start_run(&mut command(".", line.trim_end()));
    (process, url)
}

/// Waits until the answer to `/readyz` contains a text.
fn until_readiness_is(url: &str, text: &str) {
    wait_until(text, || {
        let request = ureq::get(format!("{url}/readyz?verbose")).config();
        let response = request.http_status_as_error(false).build().call();
        let body = response.and_then(|mut response| response.body_mut().read_to_string());
        body.is_ok_and(|body| body.contains(text))
    });
}

fn until_ready(url: &str) {
    wait_until("the driver is ready", || {
        ureq::get(format!("{url}/readyz")).call().is_ok()
    });
}

/// Raises the alarm with which etcd reports that its members have different data.
fn raise_corrupt_alarm(etcd: &Etcd) {
    let post = |path: &str, body: Value| -> Value {
        let url = format!("http://{}/v3/maintenance/{path}", etcd.endpoint(0));
        let mut response = ureq::post(url).send_json(body).unwrap();
        response.body_mut().read_json().unwrap()
    };
    let member = &post("status", json!({}))["header"]["member_id"];
    let alarm = json!({"action": "ACTIVATE", "alarm": "CORRUPT", "memberID": member});
    post("alarm", alarm);
}

#[test]
#[ignore = "needs etcd"]
fn starting_driver_waits_while_etcd_is_down_or_corrupt() {
    let (mut etcd, store) = etcd_with_cluster(&[]);
    raise_corrupt_alarm(&etcd);
    etcd.kill_member(0);
    let (_driver, url) = start_driver(&store, "");
    until_readiness_is(&url, "no connection");
    etcd.start_member(0);
    until_readiness_is(&url, "corrupt cluster");
    etcd.etcdctl(&["alarm", "disarm"]);
    until_ready(&url);
}

#[test]
#[ignore = "needs etcd"]
fn starting_driver_waits_while_etcd_is_full() {
    let (etcd, store) = etcd_with_cluster(&["--quota-backend-bytes=2000000"]);
    let other = etcd.open("other");
    while put(&other, "config", &vec![0; 100_000]).is_ok() {}
    let (_driver, url) = start_driver(&store, "");
    until_readiness_is(&url, "has reached its quota");
    let revision = other.revision().unwrap().to_string();
    etcd.etcdctl(&["compaction", "--physical", &revision]);
    etcd.etcdctl(&["defrag"]);
    etcd.etcdctl(&["alarm", "disarm"]);
    until_ready(&url);
}

#[test]
#[ignore = "needs etcd"]
fn starting_driver_waits_for_a_permission_but_not_for_a_login() {
    let (etcd, store) = etcd_with_cluster(&[]);
    etcd.enable_users(&[]);
    let driver = format!("driver --listen 127.0.0.1:0 --store {store} --user keeper");
    let refused = leasehold(".", &format!("{driver}:xyzzy")).expect_code(2);
    assert!(
        refused.stderr.contains("must have no password"),
        "{refused:?}"
    );
    assert!(!refused.stderr.contains("xyzzy"), "{refused:?}");
    run_command(command(".", &driver).env("ETCDCTL_PASSWORD", "wrong")).expect_code(1);
    let (_driver, url, _) = start_run(command(".", &driver).env("ETCDCTL_PASSWORD", "word"));
    until_readiness_is(&url, "permission denied");
    etcd.etcdctl(&["--user=root:secret", "user", "grant-role", "keeper", "root"]);
    until_ready(&url);
}

#[test]
#[ignore = "needs etcd"]
fn running_driver_continues_after_an_alarm_for_corruption() {
    let (etcd, store) = etcd_with_cluster(&[]);
    let driver = Instance::start(&["--store", &store]);
    let _node = Node::start(&driver, "a", &[]);
    driver.until_held();
    raise_corrupt_alarm(&etcd);
    driver.until("the leases expire", |status| {
        status.served == 0 && status.store_error.is_some()
    });
    etcd.etcdctl(&["alarm", "disarm"]);
    driver.until("all partitions are served", |status| {
        status.served == status.groups && status.error.is_none()
    });
}

#[test]
#[ignore = "needs etcd"]
fn driver_waits_for_lost_leases_after_a_restart_of_etcd() {
    let (mut etcd, store) = etcd_with_cluster(&[]);
    let driver = Instance::start_stall_tolerant(&["--store", &store]);
    let mut node = Node::start(&driver, "a", &[]);
    driver.until_held();
    // Without the holder's confirmation, the wait lasts long enough to be seen.
    node.kill();
    etcd.kill_member(0);
    etcd.start_member(0);
    driver.until("the driver waits", |status| {
        let wait = status.lease_wait.as_ref();
        wait.is_some_and(|wait| wait.contains("reconnected to the store"))
    });
}
