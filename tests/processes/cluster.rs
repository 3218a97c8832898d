//! The nine processes, and a proxy on each link between them. Drivers and nodes use TLS.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;
use std::time::Duration;
use std::{env, thread};

use leasehold::{Tls, TlsFiles};
use leasehold_daemon::server::api::Nodes;
use leasehold_embed::http_client::BlockingHttpClient;
use leasehold_metadata::outages::Outage;
use leasehold_metadata::records::outages::OutageList;
use leasehold_test_util::proxy::Proxy;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tempfile::TempDir;

use crate::wait_until;

pub const PARTITIONS: usize = 12;

/// Shorter than the default, so that a minute has each kind of fault.
pub const LEASE_INTERVAL: Duration = Duration::from_secs(3);

const NEW_CERTIFICATE: &str =
    "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";
/// The other timings, shortened likewise.
const CONFIG: &str = "
max-skew = '300ms'
detection = '600ms'
replace-after = '3s'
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

/// With an index from 0 to 2. Nodes have a fourth place, so that a process can start before another
/// has ended.
pub type ProcessId = (Kind, usize);

pub struct Cluster {
    /// The process id of each process, and a shell that kills it when the shell's standard input
    /// is closed. So the processes end with the test, even if that is killed.
    running: BTreeMap<ProcessId, (String, Child)>,
    /// Four for each kind, then the peer ports of etcd.
    ports: Vec<u16>,
    /// By client and server. The link from an etcd member to itself is the one on which its peers
    /// reach it.
    links: BTreeMap<(ProcessId, ProcessId), Proxy>,
    directory: TempDir,
    /// The name of the node in each place.
    pub names: [String; 4],
    /// The etcd prefix of the drivers that are started next.
    pub prefix: &'static str,
    id: String,
    /// Number of the authority that signs certificates.
    authority: u32,
}

impl Cluster {
    pub fn start() -> Self {
        // Below the ephemeral ports: no outgoing connection takes a port while its process is down.
        let first = 14_000 + (std::process::id() % 300) as u16 * 15;
        let ports = (first..).filter(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok());
        let mut cluster = Self {
            running: BTreeMap::new(),
            ports: ports.take(15).collect(),
            links: BTreeMap::new(),
            directory: tempfile::tempdir().unwrap(),
            names: [0, 1, 2, 3].map(|index| format!("n{index}")),
            prefix: "test",
            id: String::new(),
            authority: 0,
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
        let init = format!(
            "\"$0\" init --json --config config.toml --tables 1 --partitions {PARTITIONS} --lease-interval {LEASE_INTERVAL:?} --store etcd://{}",
            cluster.address((Kind::Etcd, 0))
        );
        let created = cluster.shell(&format!("{init}/other >/dev/null & {init}/test; wait $!"));
        cluster.id = serde_json::from_str::<Value>(&created).unwrap()["cluster_id"]
            .as_str()
            .unwrap()
            .to_owned();
        cluster.new_authority();
        cluster.issue("client", "client", "admin");
        let file = |name| cluster.directory.path().join(name);
        let files = TlsFiles {
            trusted_ca: file("ca.pem"),
            identity: Some((file("client.pem"), file("client.key"))),
        };
        CLIENT_TLS.set(Tls::load(&files, false).unwrap()).unwrap();
        all(Kind::Node)
            .take(3)
            .chain(all(Kind::Driver))
            .for_each(|process| cluster.spawn(process));
        cluster
    }

    /// Runs a line of the shell in the directory. Returns its output.
    fn shell(&self, line: &str) -> String {
        let output = Command::new("sh")
            .args(["-ec", line])
            .arg(program())
            .current_dir(&self.directory)
            .output()
            .unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Creates an authority, which all processes trust in addition to the last one.
    fn new_authority(&mut self) {
        self.authority += 1;
        let ca = format!("ca{}", self.authority);
        self.shell(&format!(
            "{NEW_CERTIFICATE} -subj /CN={ca} -keyout {ca}.key -out {ca}.pem; cat {ca}.pem >>ca.pem"
        ));
    }

    fn issue(&self, file: &str, name: &str, role: &str) {
        self.shell(&format!("{NEW_CERTIFICATE} -subj /CN={name}/O=leasehold:{role} -keyout {file}.key -out {file}.pem -CA ca{0}.pem -CAkey ca{0}.key \
             -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1", self.authority));
    }

    /// Gives a process a new certificate. Returns its flags.
    fn certify(&self, (kind, index): ProcessId) -> String {
        let file = format!("{kind:?}{index}");
        self.issue(
            &file,
            if kind == Kind::Node {
                &self.names[index]
            } else {
                &file
            },
            "node",
        );
        format!(
            "--cert-file {file}.pem --key-file {file}.key --trusted-ca-file ca.pem --client-cert-auth"
        )
    }

    /// Replaces the authority and all certificates. No process restarts, and all nodes have to
    /// connect again.
    pub fn rotate_certificates(&mut self) {
        self.new_authority();
        self.issue("client", "client", "admin");
        for process in self.running.keys().filter(|(kind, _)| *kind != Kind::Etcd) {
            self.certify(*process);
        }
        self.shell(&format!("cp ca{}.pem ca.pem", self.authority));
        thread::sleep(Duration::from_millis(1_500));
        for link in all(Kind::Node).flat_map(|node| self.links(node, None)) {
            link.disconnect();
            link.reconnect();
        }
    }

    /// Starts a node in the free place.
    pub fn spawn_node(&mut self, name: String) {
        let process = all(Kind::Node)
            .find(|process| !self.running.contains_key(process))
            .unwrap();
        self.names[process.1] = name;
        self.spawn(process);
    }

    /// Waits until a node has ended by itself.
    pub fn wait_for_end(&mut self, node: ProcessId) {
        wait_until("the node has ended", || {
            TcpStream::connect(self.address(node)).is_err()
        });
        self.kill(node);
    }

    /// The names of the nodes that a driver lists.
    pub fn listed_nodes(&self, driver: ProcessId) -> Option<Vec<String>> {
        let nodes = get::<Nodes>(&self.address(driver), "/v1/nodes")?.nodes;
        Some(nodes.iter().map(|node| node.name.to_string()).collect())
    }

    /// The address of a process without a proxy.
    pub fn address(&self, (kind, index): ProcessId) -> String {
        format!("127.0.0.1:{}", self.ports[4 * kind as usize + index])
    }

    fn peer_address(&self, member: usize) -> String {
        format!("127.0.0.1:{}", self.ports[12 + member])
    }

    /// The links of a process, except those to the spared kind.
    pub fn links(&self, process: ProcessId, spared: Option<Kind>) -> impl Iterator<Item = &Proxy> {
        let links = self.links.iter().filter(move |((from, to), _)| {
            [*from, *to].contains(&process)
                && spared.is_none_or(|kind| kind != from.0 && kind != to.0)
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
                    "driver --listen {address} --store etcd://{a},{b},{c}/{} {}",
                    self.prefix,
                    self.certify(process)
                )
            }
            Kind::Node => {
                let [a, b, c] = servers(Kind::Driver);
                format!(
                    "node --listen {address} --name {} --driver https://{a},https://{b},https://{c} --cluster-id {} {}",
                    self.names[index],
                    self.id,
                    self.certify(process)
                )
            }
            Kind::Etcd => format!(
                "{} --listen-client-urls http://{address} --advertise-client-urls http://{address} \
                 --listen-peer-urls http://{} --heartbeat-interval 50 --election-timeout 500",
                self.member_flags(index),
                self.peer_address(index),
            ),
        };
        let program = if kind == Kind::Etcd {
            "etcd".into()
        } else {
            program()
        };
        let log = self.directory.path().join(format!("{kind:?}{index}.log"));
        let script = "\"$0\" \"$@\" >&2 & echo $!; cat >/dev/null; kill -9 $!; wait";
        let mut shell = Command::new("sh")
            .args(["-c", script])
            .arg(program)
            .args(arguments.split(' '))
            .env("XDG_STATE_HOME", self.directory.path())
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

    /// Sends a driver `drain` or `resume`. Returns whether it was accepted.
    pub fn change_node(&self, driver: ProcessId, (_, node): ProcessId, command: &str) -> bool {
        let (url, path) = (
            format!("https://{}", self.address(driver)),
            format!("/v1/nodes/{}/{command}", self.names[node]),
        );
        CLIENT.with(|client| {
            client
                .post_json(&url.parse().unwrap(), &path, Vec::new())
                .is_ok()
        })
    }

    /// The recorded outages, as the first driver reads them.
    pub fn outages(&self) -> Vec<Outage> {
        let list = get::<OutageList>(&self.address((Kind::Driver, 0)), "/v1/outages");
        list.map_or(Vec::new(), |list| list.outages)
    }

    pub fn do_all_answer(&self) -> bool {
        self.running
            .keys()
            .all(|process| match (process.0, self.address(*process)) {
                (Kind::Driver, address) => get::<Value>(&address, "/v1/status").is_some(),
                (Kind::Node, address) => get::<Value>(&address, "/v1/leases").is_some(),
                (Kind::Etcd, address) => {
                    ureq::get(format!("http://{address}/health")).call().is_ok()
                }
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
    (0..3 + usize::from(kind == Kind::Node)).map(move |index| (kind, index))
}

fn program() -> PathBuf {
    env::var_os("LEASEHOLD_PROCESSES_BINARY")
        .map_or(env!("CARGO_BIN_EXE_leasehold").into(), |path| {
            fs::canonicalize(path).unwrap()
        })
}

static CLIENT_TLS: OnceLock<Tls> = OnceLock::new();
thread_local! {
    static CLIENT: BlockingHttpClient = BlockingHttpClient::new(None, CLIENT_TLS.wait(), Duration::from_secs(5)).unwrap();
}

/// `None` if the process does not answer in time, or with an error.
pub fn get<T: DeserializeOwned>(address: &str, path: &str) -> Option<T> {
    let url = format!("https://{address}").parse().unwrap();
    // The first attempt may use a connection to an earlier process.
    serde_json::from_reader(
        CLIENT
            .with(|client| client.get(&url, path).or_else(|_| client.get(&url, path)))
            .ok()?,
    )
    .ok()
}
