//! `EmbeddedNode`, and the counter of docs/examples under kill -9 and SIGSTOP.
#![cfg(unix)]

#[allow(dead_code, reason = "its `main` reads the arguments of this test")]
#[path = "../../docs/examples/counter.rs"]
mod counter;

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{env, thread};

use leasehold::{EmbeddedNode, GroupId, LeaseEvent, NodeError, NodeOptions, Route};
use leasehold_test_util::{TIMEOUT, eventually, send_signal, wait_until};
use tokio::time::timeout;

use crate::support::processes::Instance;

const PARTITIONS: usize = 6;

/// For tests of the order of events. A stall of 9 s ends none of these leases. Longer ones would
/// slow the tests, because a handover waits until a lease expires.
const LONG_LEASES: &str = "--nodes 2 --lease-interval 20s --detection 20s";

/// The time-out of a test that waits for up to two of the [`LONG_LEASES`] to expire.
const HANDOVER_TIMEOUT: Duration = TIMEOUT.saturating_add(Duration::from_secs(40));

/// The first time-out of a client of the counter.
const MIN_REQUEST_TIMEOUT: Duration = Duration::from_millis(300);

/// The time-out of a client doubles up to this limit while no increment succeeds.
const MAX_REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

fn start_driver(flags: &str) -> Instance {
    let flags = format!("--tables 1 --partitions {PARTITIONS} {flags}");
    Instance::start(&flags.split(' ').collect::<Vec<_>>())
}

/// Asks for the holder of a group, and repeats the request if it times out. That takes a stall of
/// only 1 s.
async fn find_holder(node: &EmbeddedNode, group: GroupId) -> Option<Route> {
    loop {
        match node.find_holder(group).await {
            Err(NodeError::NoDriver(reason)) if reason.contains("no answer within") => {}
            result => return result.unwrap(),
        }
    }
}

#[tokio::test]
async fn a_node_that_leaves_hands_its_leases_over_and_waits_for_its_requests() {
    let driver = start_driver(LONG_LEASES);
    let join = |name| EmbeddedNode::join(NodeOptions::new(name, [&driver.url]));
    let test = async {
        let (a, mut events_of_a) = join("a").await.unwrap();
        let Some(LeaseEvent::Acquired(leases)) = events_of_a.next().await else {
            panic!("the first event is another one");
        };
        let group = leases[0].group;
        assert_eq!(&*find_holder(&a, group).await.unwrap().node, "a");
        assert_eq!(find_holder(&a, "table/9/0".parse().unwrap()).await, None);
        let request = a.begin_request(group).unwrap();
        assert_eq!(request.lease(), leases[0]);

        let (b, mut events_of_b) = join("b").await.unwrap();
        let leaving = tokio::spawn({
            let a = a.clone();
            async move { a.leave().await }
        });
        assert!(matches!(
            events_of_a.next().await,
            Some(LeaseEvent::Ending(_))
        ));
        let next = loop {
            events_of_b.next().await.unwrap();
            if let Some(next) = b.begin_request(group) {
                break next;
            }
        };
        assert!(next.token() > request.token());
        assert!(Instant::now() > request.deadline());
        assert!(a.begin_request(group).is_none() && !leaving.is_finished());
        drop(request);
        assert_eq!(leaving.await.unwrap(), Ok(()));
        let mut last = None;
        while let Some(event) = events_of_a.next().await {
            last = Some(event);
        }
        assert!(matches!(last, Some(LeaseEvent::Ended(_))), "{last:?}");
    };
    timeout(HANDOVER_TIMEOUT, test).await.unwrap();
}

#[tokio::test]
async fn a_node_gets_only_the_leases_that_its_program_is_ready_for() {
    let driver = start_driver(LONG_LEASES);
    let join = |name: &str| {
        let mut options = NodeOptions::new(name, [&driver.url]);
        options.confirms_readiness = true;
        options.advertise = Some(format!("{name}:80"));
        EmbeddedNode::join(options)
    };
    let test = async {
        // The first node gets offers, and the second one handovers.
        let mut nodes = Vec::new();
        for name in ["a", "b"] {
            let (node, mut events) = join(name).await.unwrap();
            let (mut chosen, mut all) = (None, Vec::new());
            let leases = loop {
                match events.next().await.unwrap() {
                    LeaseEvent::Preparing(groups) => {
                        node.ready(&[*chosen.get_or_insert(groups[0])]);
                        all.extend(groups);
                    }
                    LeaseEvent::Acquired(leases) => break leases,
                    other => panic!("{other:?}"),
                }
            };
            assert_eq!((leases.len(), Some(leases[0].group)), (1, chosen));
            let address = Some(format!("{name}:80"));
            while find_holder(&node, leases[0].group).await.unwrap().address != address {}
            node.ready(&all);
            let next = events.next().await;
            assert!(
                matches!(
                    next,
                    Some(LeaseEvent::Acquired(_) | LeaseEvent::Preparing(_))
                ),
                "{name}: {next:?}"
            );
            nodes.push(node);
        }
    };
    timeout(HANDOVER_TIMEOUT, test).await.unwrap();
}

#[tokio::test]
async fn invalid_options_are_refused() {
    let url = "http://127.0.0.1:1";
    for (name, drivers) in [
        ("", &[url][..]),
        ("a", &[]),
        ("a", &[url, url]),
        ("a", &["localhost"]),
    ] {
        let result = EmbeddedNode::join(NodeOptions::new(name, drivers.iter().copied())).await;
        assert!(
            matches!(result, Err(NodeError::InvalidOptions(_))),
            "{drivers:?}"
        );
    }
}

#[test]
fn a_late_write_of_an_earlier_holder_does_not_count() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let open = |token| counter::Counter::open(file.path(), token).unwrap();
    let mut first = open(1);
    assert_eq!(first.increment(1).unwrap(), Some(1));
    let mut second = open(2);
    assert_eq!(second.increment(2).unwrap(), Some(2));
    assert_eq!(second.increment(2).unwrap(), Some(3));
    assert_eq!(first.increment(1).unwrap(), None);
    assert_eq!(open(3).increment(3).unwrap(), Some(4));
}

/// A process of the counter. It is this test program, run again.
struct CounterProcess {
    child: Child,
    address: String,
}

impl CounterProcess {
    fn start(directory: &str, driver: &Instance) -> Self {
        let mut child = Command::new(env::current_exe().unwrap())
            .args(["no_acknowledged_increment_is_lost", "--nocapture"])
            .env("LEASEHOLD_COUNTER", format!("{} {directory}", driver.url))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(child.stdout.as_mut().unwrap()).lines();
        let joined = |line: String| {
            Some(
                line.strip_suffix(" has joined")?
                    .rsplit(' ')
                    .next()?
                    .to_owned(),
            )
        };
        let address = lines.find_map(|line| joined(line.unwrap())).unwrap();
        Self { child, address }
    }

    fn signal(&self, name: &str) {
        send_signal(self.child.id(), name);
    }
}

impl Drop for CounterProcess {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Sends one increment. Without an answer in time the connection stays with the process, which may
/// still execute it.
fn increment(address: &str, partition: usize, timeout: Duration) -> Option<String> {
    let mut stream = TcpStream::connect(address).ok()?;
    stream.set_read_timeout(Some(timeout)).ok()?;
    stream.write_all(format!("{partition}\n").as_bytes()).ok()?;
    BufReader::new(stream).lines().next()?.ok()
}

#[test]
fn no_acknowledged_increment_is_lost() {
    if let Ok(arguments) = env::var("LEASEHOLD_COUNTER") {
        // The process ends with the test, even if that is killed.
        thread::spawn(|| std::process::exit(std::io::stdin().lines().count() as i32));
        let (driver, directory) = arguments.split_once(' ').unwrap();
        let (runtime, drivers) = (tokio::runtime::Runtime::new().unwrap(), [driver.to_owned()]);
        return runtime
            .block_on(counter::run("127.0.0.1:0", directory, &drivers))
            .unwrap();
    }
    let (driver, directory) = (start_driver("--nodes 3"), tempfile::tempdir().unwrap());
    let start = || CounterProcess::start(directory.path().to_str().unwrap(), &driver);
    let mut processes = vec![start(), start(), start()];
    let addresses: Vec<_> = processes
        .iter()
        .map(|process| process.address.clone())
        .collect();
    // For each partition the acknowledged values in their order, each with the process that gave
    // it.
    let acknowledged = Mutex::new(BTreeMap::<usize, Vec<(u64, String)>>::new());
    let has_ended = AtomicBool::new(false);
    let client = |partition: usize| {
        let mut others = addresses.iter().cycle();
        let mut address = addresses[0].clone();
        let mut timeout = MIN_REQUEST_TIMEOUT;
        while !has_ended.load(Ordering::Relaxed) {
            let sent_at = Instant::now();
            let answer = increment(&address, partition, timeout).unwrap_or_default();
            // On a busy machine, every increment can take longer than the first time-out.
            if sent_at.elapsed() >= timeout {
                timeout = MAX_REQUEST_TIMEOUT.min(2 * timeout);
            }
            match answer.split_once(' ') {
                Some(("ok", value)) => {
                    timeout = MIN_REQUEST_TIMEOUT;
                    let mut all = acknowledged.lock().unwrap();
                    all.entry(partition)
                        .or_default()
                        .push((value.parse().unwrap(), address.clone()));
                }
                Some(("ask", holder)) => address = holder.to_owned(),
                _ => address = others.next().unwrap().clone(),
            }
            thread::sleep(Duration::from_millis(5));
        }
    };
    let last_servers = || {
        let all = acknowledged.lock().unwrap();
        let servers = all
            .values()
            .filter_map(|values| Some(values.last()?.1.clone()));
        servers.collect::<Vec<_>>()
    };
    thread::scope(|scope| {
        struct EndOnDrop<'a>(&'a AtomicBool);
        impl Drop for EndOnDrop<'_> {
            fn drop(&mut self) {
                self.0.store(true, Ordering::Relaxed);
            }
        }
        let _end = EndOnDrop(&has_ended);
        for partition in 0..PARTITIONS {
            scope.spawn(move || client(partition));
        }
        // On a busy machine some process may get no lease, so the test chooses each process for a
        // fault among those that serve.
        wait_until("all partitions are served", || {
            last_servers().len() == PARTITIONS
        });
        let server = last_servers().remove(0);
        let index = processes
            .iter()
            .position(|process| process.address == server);
        let stopped = processes.remove(index.unwrap());
        stopped.signal("STOP");
        let servers = eventually("the others serve", || {
            let servers = last_servers();
            let has_moved = !servers.contains(&stopped.address);
            has_moved.then_some(servers).ok_or("not yet")
        });
        stopped.signal("CONT");
        processes.retain(|process| process.address != servers[0]);
        wait_until("the others serve", || !last_servers().contains(&servers[0]));
        processes.clear();
        wait_until("the stopped one serves all", || {
            last_servers()
                .iter()
                .all(|server| *server == stopped.address)
        });
    });
    for (partition, values) in acknowledged.into_inner().unwrap() {
        // A lost increment would let a value come again.
        let lost = values.windows(2).find(|pair| pair[1].0 <= pair[0].0);
        assert_eq!(lost, None, "partition {partition}");
    }
}
