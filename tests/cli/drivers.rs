//! Processes that share an etcd.

use std::process::Command;
use std::thread::JoinHandle;

use leasehold::internals::model::ids::NodeId;
use leasehold::internals::runtime::view::Status;

use crate::support::etcd::Etcd;
use crate::support::processes::{Instance, Node, start_run};
use crate::support::{RunningProcess, eventually, send_signal};

/// A `leasehold run` process.
struct Process {
    process: RunningProcess,
    url: String,
    log: Option<JoinHandle<Vec<String>>>,
}

impl Process {
    fn start(address: &str, more: &[&str]) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_leasehold"));
        command.args(["run", "--listen", "127.0.0.1:0", "--store", address]);
        let (process, url, log) = start_run(command.args(more).env_remove("ETCDCTL_USER"));
        Self {
            process,
            url,
            log: Some(log),
        }
    }

    fn signal(&self, name: &str) {
        send_signal(self.process.0.id(), name);
    }

    /// Waits until the process ends. Returns its exit code and its log.
    fn wait(&mut self) -> (Option<i32>, String) {
        let status = eventually("the process ends", || {
            (self.process.0.try_wait().unwrap()).ok_or("it is running")
        });
        let log = self.log.take().unwrap().join().unwrap();
        (status.code(), log.join("\n"))
    }

    fn node_ids_when_served(&self) -> Vec<NodeId> {
        eventually("all partitions are served", || {
            let response = ureq::get(format!("{}/v1/status", self.url)).call();
            let status: Status = response.unwrap().body_mut().read_json().unwrap();
            let ids = status.nodes.iter().map(|node| node.id.unwrap());
            (status.served == 1_000)
                .then(|| ids.collect())
                .ok_or("not yet")
        })
    }
}

/// Checks that a command ends with an exit code and a message.
fn assert_refused(command: &str, address: &str, code: i32, message: &str) {
    let output = Command::new(env!("CARGO_BIN_EXE_leasehold"))
        .args([
            command,
            "--listen",
            "127.0.0.1:0",
            "--for",
            "1s",
            "--store",
            address,
        ])
        .env_remove("ETCDCTL_USER")
        .output()
        .unwrap();
    let printed = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(code), "{printed}");
    assert!(printed.contains(message), "{printed}");
}

#[test]
#[ignore = "needs etcd"]
fn simulated_cluster_shares_its_prefix_with_no_process() {
    let etcd = Etcd::cluster(1, &[]);
    drop(etcd.open("warm"));
    let (simulated, real) = (etcd.address("simulated"), etcd.address("real"));
    let run = Process::start(&simulated, &["--tables", "1"]);
    for command in ["run", "driver"] {
        let message = format!("run already in the process that listens on {}", run.url);
        assert_refused(command, &simulated, 1, &message);
    }
    let _driver = Instance::start(&["--store", &real]);
    assert_refused("run", &real, 2, "belongs to `leasehold driver`");
}

#[test]
#[ignore = "needs etcd"]
fn paused_process_ends_if_another_one_has_taken_its_nodes() {
    let etcd = Etcd::cluster(1, &[]);
    drop(etcd.open("warm"));
    let address = etcd.address("owner");
    let mut first = Process::start(&address, &["--tables", "40"]);
    let ids = first.node_ids_when_served();
    first.signal("STOP");
    let second = Process::start(&address, &[]);
    first.signal("CONT");
    let (code, output) = first.wait();
    assert_eq!(code, Some(1), "{output}");
    let error = format!(
        "taken over the nodes of this cluster: the one that listens on {}",
        second.url
    );
    assert!(output.contains(&error), "{output}");
    assert!(
        second
            .node_ids_when_served()
            .iter()
            .all(|id| !ids.contains(id))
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
    let is_standby = |driver: &&Instance| driver.until_held().drivers == ["standby"];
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
    let result = ureq::post(format!("{}/v1/tables", driver.url)).send(r#"{"count": 5}"#);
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
