//! For how long a node's share of 25,000 partitions is not served, against the same keys under an
//! etcd lease.
//!
//! ```sh
//! cargo bench --features etcd --bench handover      # needs etcd; about eight minutes
//! cargo test --features etcd --bench handover       # one trial of each case
//! ```
//!
//! Both systems run as processes and use the same etcd server, tuned for a fast failover. Times are
//! taken in the processes that serve, on the machine's common clock: from the last moment at which
//! the old holder may serve, until both successors may serve all its partitions. Trials alternate
//! between the systems.
//!
//! The successors on etcd do what is fastest there: they watch one key of the old owner, not all,
//! know which keys to take, and send all their transactions of 1,000 keys at once.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a benchmark")]
#![allow(clippy::disallowed_methods, reason = "real processes take real time")]

mod support;

use std::collections::BTreeSet;
use std::env;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant};

use etcd_client::{Client, Compare, CompareOp, EventType, PutOptions, Txn, TxnOp};
use leasehold::{EmbeddedNode, LeaseEvent, NodeOptions};
use leasehold_embed::clock::uptime;
use leasehold_format::model::random::SplitMix64;
use leasehold_format::model::time::{DurationExt, LocalTime};
use serde_json::json;
use support::{Options, median, number};

const PARTITIONS: usize = 25_000;
const KEYS_PER_TRANSACTION: usize = 1_000;
const TRIALS: usize = 7;

/// The shortest time to live of an etcd lease, seconds.
const ETCD_TTL: i64 = 1;

/// Longest wait for anything.
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    Planned,
    Killed,
}

fn main() {
    let arguments: Vec<_> = env::args().skip(1).collect();
    let runtime = || {
        tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap()
    };
    match &arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["node", number, driver] => runtime().block_on(leasehold_node(number, driver)),
        ["owner", number, server, prefix] => {
            runtime().block_on(etcd_owner(number.parse().unwrap(), server, prefix));
        }
        _ => {
            compare_systems();
        }
    }
}

fn compare_systems() {
    let directory = tempfile::tempdir().unwrap();
    let (server, peer) = (free_address(), free_address());
    let _etcd = Process::start(
        Command::new("etcd")
            .arg("--data-dir")
            .arg(directory.path())
            .stdout(Stdio::null()),
        &format!(
            "--listen-client-urls http://{server} --advertise-client-urls http://{server} --listen-peer-urls http://{peer} \
             --heartbeat-interval 10 --election-timeout 100 --max-txn-ops {KEYS_PER_TRANSACTION}"
        ),
    );
    sleep(Duration::from_secs(2));
    let options = Options::from_args();
    let trials = if options.test { 1 } else { TRIALS };
    let mut random = SplitMix64::new(1);
    let (mut rows, mut results) = (Vec::new(), Vec::new());
    for (end, title, timings) in [
        (End::Planned, "planned stop", "--lease-interval 5s"),
        (End::Killed, "kill -9", "--lease-interval 5s"),
        (
            End::Killed,
            "kill -9, short leases",
            "--lease-interval 500ms --max-skew 20ms",
        ),
    ] {
        let (mut ours, mut theirs) = (Vec::new(), Vec::new());
        for trial in 0..trials {
            let prefix = format!("{}-{trial}", rows.len());
            // The end comes at any moment between two renewals.
            let mut delay = || Duration::from_millis(1_000 + random.below(2_500));
            ours.push(leasehold_trial(&server, &prefix, timings, end, delay()));
            theirs.push(etcd_trial(&server, &prefix, end, delay()));
        }
        let interval = timings.split(' ').nth(1).unwrap();
        let etcd_median = median(&mut theirs);
        for (name, mut times) in [
            (format!("{title}: leasehold, leases of {interval}"), ours),
            (format!("{title}: etcd, TTL of {ETCD_TTL}s"), theirs),
        ] {
            let median = median(&mut times);
            let figures = [times[0], median, times[trials - 1]].map(|millis| number(millis, 0));
            results.push(json!({"name": name, "not_served_ms": times}));
            rows.push([&[name], &figures[..], &[number(median / etcd_median, 2)]].concat());
        }
    }
    let title = format!("not served, {trials} trials");
    let header = [&*title, "min ms", "median ms", "max ms", "median / etcd"];
    options.print(&header, rows.into_iter(), &results.into());
}

fn leasehold_trial(server: &str, prefix: &str, timings: &str, end: End, delay: Duration) -> f64 {
    let store = format!("--store etcd://{server}/leasehold-{prefix}");
    // This etcd also has the keys of the other trials, so `init` asks who compacts its history.
    let init = Command::new(env!("CARGO_BIN_EXE_leasehold"))
        .args(format!("init {store} {timings}").split_whitespace())
        .args(["--history-compaction", "driver"])
        .output();
    assert!(
        init.as_ref().is_ok_and(|output| output.status.success()),
        "{init:?}"
    );
    let address = free_address();
    let _driver = Process::start(
        Command::new(env!("CARGO_BIN_EXE_leasehold")).stdout(Stdio::null()),
        &format!("driver --listen {address} {store}"),
    );
    trial(
        |number| format!("node {number} http://{address}"),
        end,
        delay,
    )
}

fn etcd_trial(server: &str, prefix: &str, end: End, delay: Duration) -> f64 {
    trial(
        |number| format!("owner {number} {server} etcd-{prefix}"),
        end,
        delay,
    )
}

/// Starts three processes, and ends the first when they have even shares. Returns the time not
/// served, milliseconds.
///
/// A process prints `serves COUNT TIME` when the number of its partitions changes, and
/// `until 0 TIME` for the last moment at which it may serve. A line on its standard input makes it
/// stop as planned.
fn trial(arguments: impl Fn(usize) -> String, end: End, delay: Duration) -> f64 {
    let (sender, lines) = channel();
    let mut processes =
        [0, 1, 2].map(|number| Process::start_own(number, &arguments(number), sender.clone()));
    let mut reports = Reports {
        lines,
        counts: [0; 3],
        until: LocalTime::ZERO,
    };
    reports.wait_for(|counts| {
        counts.iter().sum::<usize>() == PARTITIONS
            && counts.iter().all(|count| *count > PARTITIONS / 3 - 200)
    });
    sleep(delay);
    let killed_at = uptime();
    match end {
        End::Planned => writeln!(processes[0].0.stdin.as_mut().unwrap()).unwrap(),
        End::Killed => processes[0].0.kill().unwrap(),
    }
    let served_at = reports.wait_for(|counts| counts[1] + counts[2] == PARTITIONS);
    let command = arguments(0);
    assert!(
        served_at >= killed_at,
        "`{command}` lost its partitions before it was stopped: try again on a quiet machine"
    );
    let stopped_at = match end {
        End::Planned => reports.until,
        End::Killed => killed_at,
    };
    assert!(
        stopped_at >= killed_at,
        "the last moment of serving is not reported"
    );
    assert!(
        served_at >= stopped_at,
        "`{command}` and its successors have served at the same time"
    );
    (served_at - stopped_at).micros() as f64 / 1e3
}

struct Reports {
    lines: Receiver<(usize, String)>,
    counts: [usize; 3],
    until: LocalTime,
}

impl Reports {
    /// Returns the time from which the condition holds.
    fn wait_for(&mut self, condition: impl Fn(&[usize; 3]) -> bool) -> LocalTime {
        let parse_time = |text: &str| LocalTime::from_micros(text.parse().unwrap());
        let mut latest = LocalTime::ZERO;
        loop {
            let (number, line) = self
                .lines
                .recv_timeout(TIMEOUT)
                .expect("the processes report");
            match line.split(' ').collect::<Vec<_>>()[..] {
                ["until", _, time] => self.until = parse_time(time),
                [_, count, time] => {
                    self.counts[number] = count.parse().unwrap();
                    latest = latest.max(parse_time(time));
                }
                _ => panic!("unexpected line: {line}"),
            }
            if condition(&self.counts) {
                return latest;
            }
        }
    }
}

/// A process that is killed when this is dropped.
struct Process(Child);

impl Process {
    fn start(command: &mut Command, arguments: &str) -> Self {
        let child = command
            .args(arguments.split(' '))
            .stderr(Stdio::null())
            .spawn();
        Self(child.unwrap_or_else(|error| panic!("{:?}: {error}", command.get_program())))
    }

    /// Starts this program again, and sends its lines.
    fn start_own(number: usize, arguments: &str, sender: Sender<(usize, String)>) -> Self {
        let mut command = Command::new(env::current_exe().unwrap());
        let mut process = Self::start(
            command.stdin(Stdio::piped()).stdout(Stdio::piped()),
            arguments,
        );
        let lines = BufReader::new(process.0.stdout.take().unwrap()).lines();
        spawn(move || {
            lines
                .map_while(Result::ok)
                .try_for_each(|line| sender.send((number, line)))
        });
        process
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn free_address() -> String {
    TcpListener::bind("127.0.0.1:0")
        .unwrap()
        .local_addr()
        .unwrap()
        .to_string()
}

async fn stop_requested() {
    let _ = tokio::task::spawn_blocking(|| std::io::stdin().lines().next()).await;
}

async fn leasehold_node(number: &str, driver: &str) {
    let (node, mut events) = EmbeddedNode::join(NodeOptions::new(number, [driver]))
        .await
        .unwrap();
    let (leaving, mut count, mut ending) = (node.clone(), 0, BTreeSet::new());
    tokio::spawn(async move {
        stop_requested().await;
        leaving.leave().await
    });
    loop {
        // A renewal can be on its way when the node begins to leave, so the deadline is read again
        // and again.
        let event = tokio::time::timeout(Duration::from_millis(200), events.next()).await;
        match event {
            Ok(Some(LeaseEvent::Preparing(_))) => {}
            Ok(Some(LeaseEvent::Acquired(leases))) => {
                count += leases.iter().filter(|lease| !ending.remove(*lease)).count();
            }
            Ok(Some(LeaseEvent::Ending(leases))) => ending.extend(leases),
            Ok(Some(LeaseEvent::Ended(leases))) => {
                count -= leases.len();
                ending.retain(|lease| leases.binary_search(lease).is_err());
            }
            Ok(None) => return,
            Err(_) => {
                if let Some(request) = ending
                    .first()
                    .and_then(|lease| node.begin_request(lease.group))
                {
                    let left = request.deadline().saturating_duration_since(Instant::now());
                    println!("until 0 {}", (uptime() + left).micros());
                }
                continue;
            }
        }
        println!("serves {count} {}", uptime().micros());
    }
}

/// Owns each third key. The owners 1 and 2 take the keys of owner 0 when its lease has ended.
async fn etcd_owner(number: usize, server: &str, prefix: &str) {
    let mut client = Client::connect([server], None).await.unwrap();
    // The leases of the successors outlast the benchmark. Deleting their keys would stall the
    // server in a later trial.
    let ttl = if number == 0 { ETCD_TTL } else { 3_600 };
    let lease = client.lease_grant(ttl, None).await.unwrap();
    assert_eq!(lease.ttl(), ttl);
    let (mut keeper, _answers) = client.lease_keep_alive(lease.id()).await.unwrap();
    tokio::spawn(async move {
        while keeper.keep_alive().await.is_ok() {
            tokio::time::sleep(Duration::from_secs(ttl as u64) / 3).await;
        }
    });
    let key = |partition: usize| format!("{prefix}/table/{}/{}", partition / 25, partition % 25);
    let own: Vec<_> = (number..PARTITIONS).step_by(3).map(key).collect();
    let mut watch = client.watch(key(0), None).await.unwrap();
    // This part is not timed. If all transactions were sent at once, etcd could be too busy to
    // renew the lease of owner 0.
    for keys in own.chunks(KEYS_PER_TRANSACTION) {
        take_keys(&client, keys, number, lease.id()).await;
    }
    println!("serves {} {}", own.len(), uptime().micros());
    if number == 0 {
        stop_requested().await;
        println!("until 0 {}", uptime().micros());
        client.lease_revoke(lease.id()).await.unwrap();
        return;
    }
    let half: Vec<_> = (3 * (number - 1)..PARTITIONS).step_by(6).map(key).collect();
    while let Some(response) = watch.message().await.unwrap() {
        if response
            .events()
            .iter()
            .any(|event| event.event_type() == EventType::Delete)
        {
            take_keys(&client, &half, number, lease.id()).await;
            println!("serves {} {}", own.len() + half.len(), uptime().micros());
        }
    }
}

/// Creates keys that must not exist.
async fn take_keys(client: &Client, keys: &[String], number: usize, lease: i64) {
    let transactions = keys.chunks(KEYS_PER_TRANSACTION).map(|keys| {
        let are_free = keys
            .iter()
            .map(|key| Compare::create_revision(&**key, CompareOp::Equal, 0));
        let put = |key: &String| {
            TxnOp::put(
                &**key,
                number.to_string(),
                Some(PutOptions::new().with_lease(lease)),
            )
        };
        let transaction = Txn::new().when(are_free.collect::<Vec<_>>());
        let (mut client, puts) = (client.kv_client(), keys.iter().map(put).collect::<Vec<_>>());
        async move {
            assert!(
                client
                    .txn(transaction.and_then(puts))
                    .await
                    .unwrap()
                    .succeeded()
            );
        }
    });
    futures_util::future::join_all(transactions).await;
}
