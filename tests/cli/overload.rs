//! Many clients that never read responses, or never complete a request. Meanwhile health checks
//! succeed, nodes connect, leases are renewed in time, and memory is bounded.

use std::time::{Duration, Instant};

use leasehold_daemon::live_event::Renewal;
use leasehold_daemon::status::Status;
use rustix::process::{Resource, getrlimit, setrlimit};
use serde_json::Value;

use crate::support::processes::{Instance, Node};
use crate::support::slow_clients::{connect, repeated_request};
use crate::support::stall::repeat_if_stalled;

/// How long the clients stay connected. Longer than a lease.
const OVERLOAD_TIME: Duration = Duration::from_secs(6);

/// Time after which a health check counts as blocked. The server closes the first slow clients
/// after 10 s, so a check that has to wait for them fails. A busy test machine alone can delay a
/// check by more than a second.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(5);

/// Limit for the growth of a process's memory.
const MAX_GROWTH_BYTES: u64 = 200 * 1024 * 1024;

const HALF_OPEN: &str = "GET /healthz HTT";

/// Resident memory in bytes.
fn resident_bytes(pid: u32) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kilobytes = line.unwrap().trim().trim_end_matches(" kB");
    kilobytes.parse::<u64>().unwrap() * 1024
}

/// Checks the health and the memory of a process during [`OVERLOAD_TIME`].
fn assert_healthy(url: &str, pid: u32, before: u64) {
    let (mut slowest, mut most) = (Duration::ZERO, before);
    let start = Instant::now();
    while start.elapsed() < OVERLOAD_TIME {
        let sent = Instant::now();
        // Each check uses a new connection.
        let request = ureq::get(format!("{url}/healthz")).config();
        let response = request.timeout_global(Some(HEALTH_TIMEOUT)).build().call();
        assert_eq!(response.unwrap().status(), 200);
        slowest = slowest.max(sent.elapsed());
        most = most.max(resident_bytes(pid));
        std::thread::sleep(Duration::from_millis(100));
    }
    let grown = most - before;
    println!("slowest health check {slowest:?}, {} MB more", grown >> 20);
    assert!(grown <= MAX_GROWTH_BYTES, "{grown} bytes");
}

/// Raises the limit for open files.
fn raise_file_limit() {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    setrlimit(Resource::Nofile, limit).unwrap();
    let is_sufficient = limit.current.is_none_or(|files| files >= 1_024);
    assert!(
        is_sufficient,
        "the test needs 1,024 open files (ulimit -Hn)"
    );
}

#[test]
#[ignore = "slow"]
fn driver_stays_healthy_with_many_slow_clients() {
    raise_file_limit();
    let cluster = "--tables 12 --partitions 1000 --nodes 5 --replicas 5";
    let cases = [
        (560, repeated_request("/openapi.json")),
        (600, HALF_OPEN.to_owned()),
        (560, repeated_request("/v1/leases?limit=10000")),
        (500, repeated_request("/v1/batches/latest")),
    ];
    // After a stall, a new cluster continues with the case that has failed.
    let mut passed = 0;
    repeat_if_stalled(|| {
        let instance = Instance::start(&cluster.split(' ').collect::<Vec<_>>());
        let start_node = |index: usize| Node::start(&instance, &format!("node{}", index + 1), &[]);
        let mut nodes: Vec<_> = (0..=passed).map(start_node).collect();
        let Status { pid, .. } = instance.until_held();
        while let Some((connections, sent)) = cases.get(passed) {
            println!("{connections} × {}", sent.lines().next().unwrap());
            let (before, memory) = (instance.status(), resident_bytes(pid));
            let clients = connect(&instance.url, *connections, sent);
            let node = start_node(nodes.len());
            assert_healthy(&instance.url, pid, memory);
            node.until("it is connected", |line| line["message"] == "connected");
            nodes.push(node);
            let after = instance.status();
            assert_eq!(after.expired, before.expired);
            let last = after.renewals - before.renewals;
            assert!(last > 0);
            let renewals = ureq::get(format!("{}/v1/renewals?last={last}", instance.url)).call();
            let mut renewals: Value = renewals.unwrap().body_mut().read_json().unwrap();
            let renewals: Vec<Renewal> =
                serde_json::from_value(renewals["renewals"].take()).unwrap();
            let min_margin = renewals.iter().map(|renewal| renewal.margin_ms).min();
            println!("{last} renewals, smallest margin {min_margin:?} ms");
            // The clocks are equal, so the 200 ms for their skew are left too.
            assert!(min_margin > Some(-200), "{renewals:?}");
            drop(clients);
            passed += 1;
        }
    });
}

#[test]
fn node_stays_healthy_with_many_half_open_connections() {
    raise_file_limit();
    repeat_if_stalled(|| {
        let instance = Instance::start_with_long_leases(&[]);
        let node = Node::start(&instance, "node1", &[]);
        instance.until_held();
        let exchange = ureq::get(format!("{}/v1/peers", instance.url)).call();
        let exchange: Value = exchange.unwrap().body_mut().read_json().unwrap();
        let url = format!(
            "http://{}",
            exchange["peers"][0]["address"].as_str().unwrap()
        );
        let memory = resident_bytes(node.id());
        let clients = connect(&url, 600, HALF_OPEN);
        assert_healthy(&url, node.id(), memory);
        drop(clients);
    });
}
