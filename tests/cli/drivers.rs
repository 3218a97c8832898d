//! Processes that share an etcd: one with the nodes, the others with placement drivers. Drivers, members of
//! etcd and the nodes' process are killed or paused.

use std::process::Command;
use std::thread::JoinHandle;
use std::time::Duration;

use leasehold::daemon::view::Status;

use crate::support::etcd::Etcd;
use crate::support::processes::{Node, start_run};
use crate::support::{RunningProcess, eventually, send_signal, wait_until};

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

    fn node_ids(&self) -> Vec<String> {
        let response = ureq::get(format!("{}/v1/nodes", self.url)).call();
        let nodes: serde_json::Value = response.unwrap().body_mut().read_json().unwrap();
        let nodes = nodes["nodes"].as_array().unwrap().iter();
        nodes
            .map(|it| it["id"].as_str().unwrap().to_owned())
            .collect()
    }

    fn status(&self) -> Option<Status> {
        let response = ureq::get(format!("{}/v1/status", self.url)).call();
        response.ok()?.body_mut().read_json().ok()
    }

    fn is_active(&self) -> bool {
        self.status().is_some_and(|it| it.drivers == ["active"])
    }

    /// Waits until all leases are held and have been renewed again.
    fn wait_for_renewals(&self, leases: u64, renewals_before: u64) -> Status {
        eventually("the leases are renewed", || {
            let status = self.status().ok_or("no status")?;
            let is_renewed = status.accepted == leases && status.renewals > renewals_before + 1;
            is_renewed.then_some(status).ok_or("not yet")
        })
    }
}

fn start_drivers(address: &str, count: usize) -> Vec<Process> {
    let drivers = (0..count).map(|_| Process::start(address, &["--driver-only"]));
    drivers.collect()
}

/// Waits until a driver is active. Returns its index.
fn active_driver(drivers: &[Process]) -> usize {
    eventually("a driver is active", || {
        (drivers.iter().position(Process::is_active)).ok_or("none")
    })
}

#[test]
#[ignore = "needs etcd"]
fn leases_survive_a_killed_driver_and_a_killed_etcd_member() {
    let mut etcd = Etcd::cluster(3, &[]);
    drop(etcd.open("warm"));
    let address = etcd.address("shared");
    let nodes = Process::start(&address, &["--no-driver", "--tables", "100"]);
    let mut drivers = start_drivers(&address, 3);
    let mut status = nodes.wait_for_renewals(2_500, 0);
    for member in [None, Some(0)] {
        drop(drivers.remove(active_driver(&drivers)));
        if let Some(member) = member {
            etcd.kill_member(member);
        }
        status = nodes.wait_for_renewals(2_500, status.renewals);
        assert_eq!(status.expired, 0, "{status:?}");
    }
    assert_eq!(status.drivers, ["active"]);

    // A second process can't have the same nodes.
    let second = Command::new(env!("CARGO_BIN_EXE_leasehold"))
        .args(["run", "--listen", "127.0.0.1:0", "--store", &address])
        .env_remove("ETCDCTL_USER")
        .output()
        .unwrap();
    assert_eq!(second.status.code(), Some(1));
    let printed = String::from_utf8_lossy(&second.stderr);
    assert!(
        printed.contains("run already") && printed.contains(&nodes.url),
        "{printed}"
    );
}

#[test]
#[ignore = "needs etcd"]
fn paused_driver_does_not_take_over_again() {
    let etcd = Etcd::cluster(1, &[]);
    drop(etcd.open("warm"));
    let address = etcd.address("paused");
    let nodes = Process::start(&address, &["--no-driver", "--tables", "40"]);
    let drivers = start_drivers(&address, 3);
    wait_until("the leases are held", || {
        nodes.status().is_some_and(|it| it.accepted == 1000)
    });
    for pause_ms in [2_000, 3_500, 5_000] {
        let paused = active_driver(&drivers);
        drivers[paused].signal("STOP");
        std::thread::sleep(Duration::from_millis(pause_ms));
        let others = || {
            let mut others = drivers.iter().enumerate();
            (others.position(|(index, it)| index != paused && it.is_active())).ok_or("none")
        };
        let successor = eventually("another driver is active", others);
        drivers[paused].signal("CONT");
        // Longer than the time after which a driver takes over.
        std::thread::sleep(Duration::from_secs(3));
        assert!(drivers[successor].is_active(), "it was replaced");
        assert!(!drivers[paused].is_active(), "it took over");
        let status = nodes.status().unwrap();
        assert_eq!((status.accepted, status.expired), (1000, 0), "{status:?}");
    }
}

#[test]
#[ignore = "needs etcd"]
fn paused_process_ends_if_another_one_has_taken_its_nodes() {
    let etcd = Etcd::cluster(1, &[]);
    drop(etcd.open("warm"));
    let address = etcd.address("owner");
    let arguments = ["--no-driver", "--tables", "40"];
    let mut first = Process::start(&address, &arguments);
    let _driver = Process::start(&address, &["--driver-only"]);
    let wait_until_held = |nodes: &Process| {
        wait_until("the leases are held", || {
            nodes.status().is_some_and(|it| it.accepted == 1000)
        });
    };
    wait_until_held(&first);
    let ids = first.node_ids();
    first.signal("STOP");
    let second = Process::start(&address, &arguments);
    first.signal("CONT");
    let (code, output) = first.wait();
    assert_eq!(code, Some(1), "{output}");
    let error = format!(
        "taken over the nodes of this cluster: the one that listens on {}",
        second.url
    );
    assert!(output.contains(&error), "{output}");
    wait_until_held(&second);
    assert!(second.node_ids().iter().all(|id| !ids.contains(id)));
}

#[test]
#[ignore = "needs etcd"]
fn external_nodes_follow_a_change_of_the_active_driver() {
    let etcd = Etcd::cluster(1, &[]);
    drop(etcd.open("warm"));
    let address = etcd.address("external");
    let arguments = ["--no-driver", "--external-nodes", "--tables", "40"];
    let hub = Process::start(&address, &arguments);
    let names = ["node1", "node2", "node3"];
    let _nodes = names.map(|name| Node::start_at(&hub.url, name, &["--log", "warn"]));
    let mut drivers = start_drivers(&address, 2);
    let before = hub.wait_for_renewals(1_000, 0);
    drop(drivers.remove(active_driver(&drivers)));
    let status = hub.wait_for_renewals(1_000, before.renewals);
    assert_eq!(status.expired, 0, "{status:?}");
}
