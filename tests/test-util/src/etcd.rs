//! etcd servers for one test. They end with the test process, even if that is killed. The program
//! is the first `etcd` in `PATH`.
#![allow(clippy::disallowed_methods, reason = "real servers take real time")]

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

use leasehold_metastorage::store::{Metastorage, Op, Outcome, StoreError, Transaction};
use leasehold_stores::etcd::EtcdStore;
use leasehold_stores::etcd_options::EtcdOptions;
use tempfile::TempDir;

use crate::{TIMEOUT, eventually, free_port, wait_until};

/// An etcd cluster.
pub struct Etcd {
    members: Vec<Member>,
    peer_ports: Vec<u16>,
}

/// One server. It keeps its data and ports when it is restarted.
pub struct Member {
    directory: TempDir,
    client_port: u16,
    arguments: Vec<String>,
    /// A shell that kills the server when the shell's standard input is closed.
    shell: Option<Child>,
}

impl Etcd {
    /// Starts one server that requires TLS and client certificates.
    pub fn with_tls() -> Self {
        let [ca, cert, key] = ["ca.pem", "member.pem", "member.key"].map(certificate);
        let arguments = [
            format!("--cert-file={}", cert.display()),
            format!("--key-file={}", key.display()),
            format!("--trusted-ca-file={}", ca.display()),
            "--client-cert-auth".to_owned(),
        ];
        Self::build("https", 1, &arguments.each_ref().map(String::as_str))
    }

    /// Starts one server.
    pub fn start(arguments: &[&str]) -> Self {
        Self::cluster(1, arguments)
    }

    /// Starts a cluster.
    pub fn cluster(count: usize, arguments: &[&str]) -> Self {
        Self::build("http", count, arguments)
    }

    /// Starts a cluster that keeps its leader during a stall of some seconds. For tests that kill
    /// no member.
    pub fn stable_cluster(count: usize) -> Self {
        Self::cluster(count, &["--election-timeout=5000"])
    }

    fn build(scheme: &str, count: usize, arguments: &[&str]) -> Self {
        let version = Command::new("etcd").arg("--version").output();
        version.expect("etcd must be installed");
        let ports: Vec<_> = (0..2 * count).map(|_| free_port()).collect();
        let (clients, peers) = ports.split_at(count);
        let mut etcd = Self {
            members: Vec::new(),
            peer_ports: peers.to_vec(),
        };
        for client in clients {
            etcd.add_member(scheme, *client, arguments);
        }
        etcd
    }

    /// Starts the next member, which has its port in `peer_ports` already.
    fn add_member(&mut self, scheme: &str, client_port: u16, arguments: &[&str]) {
        let index = self.members.len();
        let client = format!("{scheme}://127.0.0.1:{client_port}");
        let peer = peer_url(self.peer_ports[index]);
        let cluster: Vec<_> = (0..)
            .zip(&self.peer_ports)
            .map(|(index, port)| format!("m{index}={}", peer_url(*port)))
            .collect();
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path().join("data").display().to_string();
        let common = [
            ("name", format!("m{index}")),
            ("data-dir", data),
            ("listen-client-urls", client.clone()),
            ("advertise-client-urls", client),
            ("listen-peer-urls", peer.clone()),
            ("initial-advertise-peer-urls", peer),
            ("initial-cluster", cluster.join(",")),
            ("heartbeat-interval", "50".to_owned()),
            ("election-timeout", "500".to_owned()),
        ];
        let common = common
            .into_iter()
            .map(|(name, value)| format!("--{name}={value}"));
        self.members.push(Member {
            directory,
            client_port,
            arguments: common
                .chain(arguments.iter().map(|argument| (*argument).to_owned()))
                .collect(),
            shell: None,
        });
        self.start_member(index);
    }

    /// Adds a learner to a running cluster, and waits until it answers requests.
    pub fn add_learner(&mut self) {
        let index = self.members.len();
        let port = free_port();
        let name = format!("m{index}");
        let peer = peer_url(port);
        self.etcdctl(&["member", "add", &name, "--learner", "--peer-urls", &peer]);
        self.peer_ports.push(port);
        self.add_member("http", free_port(), &["--initial-cluster-state=existing"]);
        wait_until("the learner answers", || {
            let mut status = Command::new("etcdctl");
            status.args(["endpoint", "status", "--endpoints", &self.endpoint(index)]);
            status.output().unwrap().status.success()
        });
    }

    /// Turns authentication on. The user `root` has the password `secret`. The user `keeper` has
    /// the password `word` and a role of its own name, which may use the keys with these prefixes.
    pub fn enable_users(&self, prefixes: &[&str]) {
        let run = |command: &str| self.etcdctl(&command.split(' ').collect::<Vec<_>>());
        run("user add root:secret");
        run("user grant-role root root");
        run("role add keeper");
        for prefix in prefixes {
            run(&format!(
                "role grant-permission keeper --prefix=true readwrite {prefix}"
            ));
        }
        run("user add keeper:word");
        run("user grant-role keeper keeper");
        run("auth enable");
    }

    /// Runs `etcdctl`, and returns whether it has succeeded.
    pub fn try_etcdctl(&self, arguments: &[&str]) -> bool {
        self.etcdctl_output(arguments).status.success()
    }

    /// Starts a member. Does not wait until it is ready.
    pub fn start_member(&mut self, index: usize) {
        let member = &mut self.members[index];
        let log = std::fs::File::create(member.directory.path().join("log")).unwrap();
        let script = "etcd \"$@\" & echo $! >\"$0\"; cat >/dev/null; kill -9 $!; wait";
        let shell = Command::new("sh")
            .args(["-c", script])
            .arg(member.directory.path().join("pid"))
            .args(&member.arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .unwrap();
        member.shell = Some(shell);
    }

    /// Kills a member with SIGKILL.
    pub fn kill_member(&mut self, index: usize) {
        self.members[index].kill();
    }

    /// Sends a signal to a member.
    pub fn signal_member(&self, index: usize, name: &str) {
        let pid = std::fs::read_to_string(self.members[index].directory.path().join("pid"));
        crate::send_signal(pid.unwrap().trim().parse().unwrap(), name);
    }

    /// The data directory of a member.
    pub fn data(&self, index: usize) -> PathBuf {
        self.members[index].directory.path().join("data")
    }

    /// Host and port of a member.
    pub fn endpoint(&self, index: usize) -> String {
        self.members[index].endpoint()
    }

    /// Waits until a member has joined the cluster.
    pub fn wait_until_healthy(&self, index: usize) {
        let address = format!("etcd://{}/health", self.endpoint(index));
        let options = EtcdOptions::new(address.parse().unwrap());
        drop(self.open_with(&options));
    }

    /// The address of a store below a prefix.
    pub fn address(&self, prefix: &str) -> String {
        let members: Vec<_> = self.members.iter().map(Member::endpoint).collect();
        format!("etcd://{}/{prefix}", members.join(","))
    }

    /// Options with a long time-out.
    pub fn options(&self, prefix: &str) -> EtcdOptions {
        EtcdOptions {
            timeout: TIMEOUT,
            ..EtcdOptions::new(self.address(prefix).parse().unwrap())
        }
    }

    /// Opens a store as soon as the cluster is ready.
    pub fn open(&self, prefix: &str) -> EtcdStore {
        self.open_with(&self.options(prefix))
    }

    pub fn open_with(&self, options: &EtcdOptions) -> EtcdStore {
        eventually("etcd is ready", || {
            let store = EtcdStore::open(options)?;
            store.revision().map(|_| store)
        })
    }

    /// Runs `etcdctl` and returns its output.
    pub fn etcdctl(&self, arguments: &[&str]) -> String {
        let output = self.etcdctl_output(arguments);
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "etcdctl {arguments:?}: {errors}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn etcdctl_output(&self, arguments: &[&str]) -> Output {
        Command::new("etcdctl")
            .env("ETCDCTL_API", "3")
            .arg(format!("--endpoints={}", self.members[0].endpoint()))
            .args(arguments)
            .output()
            .unwrap()
    }
}

impl Member {
    fn endpoint(&self) -> String {
        format!("127.0.0.1:{}", self.client_port)
    }

    fn kill(&mut self) {
        if let Some(mut shell) = self.shell.take() {
            drop(shell.stdin.take());
            let _ = shell.wait();
        }
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.kill();
    }
}

fn peer_url(port: u16) -> String {
    format!("http://127.0.0.1:{port}")
}

/// The path of a certificate or key in `tests/data/etcd`.
pub fn certificate(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../data/etcd")
        .join(name)
}

/// Overwrites one key with values of this total size, which etcd keeps as history.
///
/// Tests fill etcd by the size of the values, because the size that etcd reports lags behind the
/// writes, and can fall again when etcd releases pages that it has copied.
pub fn write_history(store: &dyn Metastorage, bytes: usize) {
    let value = vec![0; 20_000];
    for _ in 0..bytes.div_ceil(value.len()) {
        put(store, "config", &value).unwrap();
    }
}

/// Sets a key, without a condition.
pub fn put(store: &dyn Metastorage, key: &str, value: &[u8]) -> Result<Outcome, StoreError> {
    store.invoke(Transaction {
        success: vec![Op::Put(key.as_bytes().into(), value.into())],
        ..Transaction::default()
    })
}
