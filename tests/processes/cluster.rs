//! The nine processes, and a proxy on each link between them.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use std::{env, thread};

use leasehold::internals::outages::Outage;
use leasehold::internals::records::outages::OutageList;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tempfile::TempDir;

use crate::proxy::Proxy;
use crate::wait_until;

pub const PARTITIONS: usize = 12;

/// Shorter than the default, so that a minute has each kind of fault.
pub const LEASE_INTERVAL: Duration = Duration::from_secs(3);

/// The other timings, shortened likewise.
const CONFIG: &str = "
max-skew = '300ms'
detection = '600ms'
[timings]
tick = '100ms'
heartbeat = '200ms'
takeover = '800ms'
";

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Kind {
    Driver,
    Node,
    Etcd,
}

/// With an index from 0 to 2.
pub type ProcessId = (Kind, usize);

pub struct Cluster {
    /// The process id of each process, and a shell that kills it when the shell's standard input is closed. So the
    /// processes end with the test, even if that is killed.
    running: BTreeMap<ProcessId, (String, Child)>,
    /// Three for each kind, then the peer ports of etcd.
    ports: Vec<u16>,
    /// By client and server. The link from an etcd member to itself is the one on which its peers reach it.
    links: BTreeMap<(ProcessId, ProcessId), Proxy>,
    directory: TempDir,
}

impl Cluster {
    pub fn start() -> Self {
        // Below the ephemeral ports: no outgoing connection takes a port while its process is down.
        let first = 14_000 + (std::process::id() % 400) as u16 * 12;
        let ports = (first..).filter(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok());
        let mut cluster = Self {
            running: BTreeMap::new(),
            ports: ports.take(12).collect(),
            links: BTreeMap::new(),
            directory: tempfile::tempdir().unwrap(),
        };
        fs::write(cluster.directory.path().join("config.toml"), CONFIG).unwrap();
        for (client, server) in [(Kind::Node, Kind::Driver), (Kind::Driver, Kind::Etcd)] {
            for link in all(client).flat_map(|from| all(server).map(move |to| (from, to))) {
                let proxy = Proxy::start(&cluster.address(link.1));
                cluster.links.insert(link, proxy);
            }
        }
        for member in all(Kind::Etcd) {
            let proxy = Proxy::start(&cluster.peer_address(member.1));
            cluster.links.insert((member, member), proxy);
        }
        all(Kind::Etcd).for_each(|member| cluster.spawn(member));
        cluster.etcdctl("get ready");
        (all(Kind::Node).chain(all(Kind::Driver))).for_each(|process| cluster.spawn(process));
        cluster
    }

    /// The address of a process without a proxy.
    pub fn address(&self, (kind, index): ProcessId) -> String {
        format!("127.0.0.1:{}", self.ports[3 * kind as usize + index])
    }

    fn peer_address(&self, member: usize) -> String {
        format!("127.0.0.1:{}", self.ports[9 + member])
    }

    /// The links of a process, except those to the spared kind.
    pub fn links(&self, process: ProcessId, spared: Option<Kind>) -> impl Iterator<Item = &Proxy> {
        let links = self.links.iter().filter(move |((from, to), _)| {
            [*from, *to].contains(&process) && spared.is_none_or(|it| it != from.0 && it != to.0)
        });
        links.map(|(_, proxy)| proxy)
    }

    /// The flags that `etcd` and `etcdctl snapshot restore` share.
    fn member_flags(&self, index: usize) -> String {
        let url = |index| self.links[&((Kind::Etcd, index), (Kind::Etcd, index))].address;
        let [own, a, b, c] = [index, 0, 1, 2].map(url);
        format!(
            "--name m{index} --data-dir m{index} --initial-advertise-peer-urls http://{own} \
             --initial-cluster m0=http://{a},m1=http://{b},m2=http://{c}"
        )
    }

    pub fn spawn(&mut self, process: ProcessId) {
        let ((kind, index), address) = (process, self.address(process));
        let servers = |kind| [0, 1, 2].map(|index| self.links[&(process, (kind, index))].address);
        let arguments = match kind {
            Kind::Driver => {
                let [a, b, c] = servers(Kind::Etcd);
                format!(
                    "driver --listen {address} --store etcd://{a},{b},{c}/test --config config.toml \
                     --allow-faults --tables 1 --partitions {PARTITIONS} --lease-interval {LEASE_INTERVAL:?}"
                )
            }
            Kind::Node => {
                let [a, b, c] = servers(Kind::Driver);
                format!(
                    "node --listen {address} --name n{index} --driver http://{a},http://{b},http://{c}"
                )
            }
            Kind::Etcd => format!(
                "{} --listen-client-urls http://{address} --advertise-client-urls http://{address} \
                 --listen-peer-urls http://{} --heartbeat-interval 50 --election-timeout 500",
                self.member_flags(index),
                self.peer_address(index),
            ),
        };
        let program = match (kind, env::var_os("LEASEHOLD_PROCESSES_BINARY")) {
            (Kind::Etcd, _) => "etcd".into(),
            (_, Some(path)) => fs::canonicalize(path).unwrap(),
            (_, None) => env!("CARGO_BIN_EXE_leasehold").into(),
        };
        let log = self.directory.path().join(format!("{kind:?}{index}.log"));
        let script = "\"$0\" \"$@\" >&2 & echo $!; cat >/dev/null; kill -9 $!; wait";
        let mut shell = Command::new("sh")
            .args(["-c", script])
            .arg(program)
            .args(arguments.split(' '))
            .current_dir(&self.directory)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(File::options().create(true).append(true).open(log).unwrap())
            .spawn()
            .unwrap();
        let pid = BufReader::new(shell.stdout.take().unwrap()).lines().next();
        self.running.insert(process, (pid.unwrap().unwrap(), shell));
    }

    pub fn kill(&mut self, process: ProcessId) {
        // This closes the standard input.
        self.running.remove(&process).unwrap().1.wait().unwrap();
    }

    pub fn signal(&self, process: ProcessId, name: &str) {
        let command = format!("kill -{name} {}", self.running[&process].0);
        let status = Command::new("sh").args(["-c", &command]).status();
        assert!(status.unwrap().success(), "{process:?} has ended");
    }

    pub fn active_driver(&self) -> Option<usize> {
        (0..3).find(|index| {
            let status = get::<Value>(&self.address((Kind::Driver, *index)), "/v1/status");
            status.is_some_and(|status| status["drivers"][0] == "active")
        })
    }

    /// The recorded outages, as the first driver reads them.
    /// Sends a driver `drain` or `resume`. Returns whether it was accepted.
    pub fn change_node(&self, driver: ProcessId, (_, node): ProcessId, command: &str) -> bool {
        let url = format!("http://{}/v1/nodes/n{node}/{command}", self.address(driver));
        ureq::post(url).send_empty().is_ok()
    }

    pub fn outages(&self) -> Vec<Outage> {
        let list = get::<OutageList>(&self.address((Kind::Driver, 0)), "/v1/outages");
        list.map_or(Vec::new(), |list| list.outages)
    }

    pub fn do_all_answer(&self) -> bool {
        self.running.keys().all(|process| {
            let path = ["/v1/status", "/v1/leases", "/health"][process.0 as usize];
            get::<Value>(&self.address(*process), path).is_some()
        })
    }

    /// Repeats a command until it succeeds.
    fn etcdctl(&self, arguments: &str) {
        let endpoint = format!("--endpoints={}", self.address((Kind::Etcd, 0)));
        wait_until(&format!("`etcdctl {arguments}` succeeds"), || {
            let mut command = Command::new("etcdctl");
            command.arg(&endpoint).args(arguments.split(' '));
            let output = command.current_dir(&self.directory).output();
            output.expect("etcdctl must be installed").status.success()
        });
    }

    pub fn delete_leases(&self) {
        self.etcdctl("del --prefix test/lease/");
    }

    pub fn save_snapshot(&self) {
        self.etcdctl("snapshot save snapshot");
    }

    /// Replaces the data of all members by the last snapshot.
    pub fn restore_snapshot(&mut self) {
        all(Kind::Etcd).for_each(|member| self.kill(member));
        for index in 0..3 {
            fs::remove_dir_all(self.directory.path().join(format!("m{index}"))).unwrap();
            let flags = self.member_flags(index);
            self.etcdctl(&format!("snapshot restore snapshot {flags}"));
        }
        all(Kind::Etcd).for_each(|member| self.spawn(member));
    }
}

impl Drop for Cluster {
    /// After a failure, prints the end of each log and keeps the directory.
    fn drop(&mut self) {
        for (_, shell) in self.running.values_mut() {
            let _ = shell.wait();
        }
        if thread::panicking() {
            for (kind, index) in self.running.keys() {
                let path = self.directory.path().join(format!("{kind:?}{index}.log"));
                let log = fs::read_to_string(&path).unwrap_or_default();
                let lines: Vec<_> = log.lines().collect();
                let end = lines[lines.len().saturating_sub(15)..].join("\n");
                println!("\n{}:\n{end}", path.display());
            }
            self.directory.disable_cleanup(true);
        }
    }
}

fn all(kind: Kind) -> impl Iterator<Item = ProcessId> {
    (0..3).map(move |index| (kind, index))
}

/// `None` if the process does not answer in time, or with an error.
pub fn get<T: DeserializeOwned>(address: &str, path: &str) -> Option<T> {
    let request = ureq::get(format!("http://{address}{path}")).config();
    let request = request.timeout_global(Some(Duration::from_secs(5))).build();
    request.call().ok()?.body_mut().read_json().ok()
}
