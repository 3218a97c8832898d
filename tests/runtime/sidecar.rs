//! docs/examples/counter.py next to `leasehold node`, under kill -9 and SIGSTOP.

#![cfg(unix)]

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;

use leasehold_daemon::status::NodeState;
use leasehold_test_util::{RunningProcess, TIMEOUT, eventually, free_port, send_signal};

use crate::support::processes::{Instance, Node};

const EXAMPLE: &str = include_str!("../../docs/examples/counter.py");

fn replace_once(text: &str, old: &str, new: &str) -> String {
    assert_eq!(text.matches(old).count(), 1, "{old}");
    text.replace(old, new)
}

/// Two nodes with their services, and one counter.
struct Cluster {
    services: [Option<RunningProcess>; 2],
    nodes: [Node; 2],
    ports: [u16; 2],
    script: String,
    directory: tempfile::TempDir,
    acknowledged: Vec<u64>,
    driver: Instance,
}

impl Cluster {
    fn start(script: &str) -> Self {
        let driver =
            Instance::start_stall_tolerant(&["--tables", "1", "--partitions", "1", "--nodes", "2"]);
        let ports = [free_port(), free_port()];
        let nodes = ports.map(|port| {
            let url = format!("http://127.0.0.1:{port}");
            Node::start(
                &driver,
                &format!("n{port}"),
                &["--advertise", &url, "--service-health", &url],
            )
        });
        // A request for `/00` stops the service at the worst moment: it has the token, and has not
        // written yet. The service announces the stop with a `!` before its response. It does not
        // stop with a new token, because it would then read the current value before its write.
        let write = "if value := increment(";
        let stop = format!(
            "if self.path == '/00' and counters[0].token == int(lease['token']): \
             self.wfile.write(b'!'); __import__('signal').raise_signal(__import__('signal').SIGSTOP)\n            {write}"
        );
        Self {
            services: [None, None],
            nodes,
            ports,
            script: replace_once(script, write, &stop),
            directory: tempfile::tempdir().unwrap(),
            acknowledged: Vec::new(),
            driver,
        }
    }

    fn start_service(&mut self, index: usize) {
        let mut command = Command::new("python3");
        command.args([
            "-c",
            &self.script,
            &self.ports[index].to_string(),
            &self.nodes[index].url(),
        ]);
        self.services[index] = Some(RunningProcess(
            command
                .arg(self.directory.path())
                .env("no_proxy", "*")
                .spawn()
                .unwrap(),
        ));
    }

    fn send(&self, index: usize, path: &str) -> TcpStream {
        let mut stream = eventually("the service listens", || {
            TcpStream::connect(("127.0.0.1", self.ports[index]))
        });
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        write!(stream, "POST {path} HTTP/1.0\r\n\r\n").unwrap();
        stream
    }

    /// Repeats a request until its response has this status. Returns the body.
    fn request_until(&self, index: usize, status: &str) -> String {
        eventually(status, || body(self.send(index, "/0"), status))
    }

    /// Repeats a request until it stops the service. The service does not stop if its request for
    /// the token times out.
    fn send_late_write(&self, index: usize) -> TcpStream {
        eventually("the service stops before its write", || {
            let mut stream = self.send(index, "/00");
            let mut first = [0];
            stream.read_exact(&mut first).unwrap();
            (first == *b"!")
                .then_some(stream)
                .ok_or("its token is missing or new")
        })
    }

    fn increment_at(&mut self, index: usize) {
        for _ in 0..3 {
            self.acknowledged
                .push(self.request_until(index, "200").parse().unwrap());
        }
    }

    /// The first service writes late, and reads the value when the second is killed.
    fn stop_and_kill_services(&mut self) {
        self.start_service(0);
        self.increment_at(0);
        self.start_service(1);
        assert_eq!(
            self.request_until(1, "307"),
            format!("http://127.0.0.1:{}", self.ports[0])
        );
        let late = self.send_late_write(0);
        self.increment_at(1);
        send_signal(self.services[0].as_ref().unwrap().0.id(), "CONT");
        let _ = body(late, "503");
        self.services[1] = None;
        self.increment_at(0);
    }

    /// A lost increment lets a value come again.
    fn has_lost_a_write(&self) -> bool {
        !self.acknowledged.is_sorted_by(|a, b| a < b)
    }
}

fn body(mut stream: TcpStream, status: &str) -> Result<String, String> {
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    if response.split(' ').nth(1) == Some(status) {
        Ok(response.lines().last().unwrap().to_owned())
    } else {
        Err(response)
    }
}

#[test]
#[ignore = "needs python3"]
fn the_example_loses_no_acknowledged_write() {
    assert!(EXAMPLE.lines().count() < 100);
    let mut cluster = Cluster::start(EXAMPLE);
    cluster.stop_and_kill_services();
    cluster.driver.until("a service is down", |status| {
        status
            .nodes
            .iter()
            .any(|node| node.state == NodeState::ServiceDown)
    });
    cluster.start_service(1);
    cluster.nodes[0].signal("STOP");
    cluster.increment_at(1);
    cluster.nodes[0].signal("CONT");
    cluster.nodes[1].signal("KILL");
    cluster.increment_at(0);
    assert!(!cluster.has_lost_a_write(), "{:?}", cluster.acknowledged);
}

#[test]
#[ignore = "needs python3"]
fn without_the_token_check_it_loses_one() {
    let mut cluster = Cluster::start(&replace_once(
        EXAMPLE,
        "int(token) >= self.greatest_token",
        "True",
    ));
    cluster.stop_and_kill_services();
    assert!(cluster.has_lost_a_write(), "{:?}", cluster.acknowledged);
}
