//! Three drivers, three nodes and three etcd members as real processes, under a seeded schedule of
//! faults.
//!
//! Only the answers of the nodes count: no partition has two servers, no fencing token goes back,
//! and all partitions are served again after each fault. The default is one round with each kind of
//! fault, which takes about two minutes.
//!
//! ```sh
//! LEASEHOLD_PROCESSES_FOR=30m LEASEHOLD_PROCESSES_SEED=7 \
//!     cargo test --features etcd --test processes -- --include-ignored --nocapture
//! ```
//!
//! `LEASEHOLD_PROCESSES_BINARY` names another build of `leasehold`. A seed repeats the faults, but
//! not their timing.
#![cfg(all(unix, feature = "etcd"))]
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test")]
#![allow(clippy::disallowed_methods, reason = "real processes take real time")]

mod cluster;
mod guide;
mod observer;
#[path = "../support/stall.rs"]
mod stall;

use std::collections::{BTreeMap, BTreeSet};
use std::env;
use std::thread::sleep;
use std::time::{Duration, Instant};

use leasehold_metadata::outages::OutageCause;
use leasehold_test_util::proxy::Proxy;
use rand::rngs::ChaCha8Rng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use serde_json::Value;

use crate::cluster::{Cluster, Kind, LEASE_INTERVAL, ProcessId, get};
use crate::observer::Observer;

/// Longest wait for anything. Busy machines are slow.
const TIMEOUT: Duration = Duration::from_secs(90);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Fault {
    Kill(Kind),
    /// SIGSTOP, then SIGCONT.
    Stop(Kind),
    /// Replies on the links of a process are late.
    Delay(Kind),
    /// The links of a process break.
    Cut(Kind),
    /// They deliver requests, but no replies.
    DropReplies(Kind),
    /// SIGTERM of a node, which then starts again.
    Terminate,
    /// A node is drained, also if the active driver is killed meanwhile. Then it is resumed.
    Drain {
        kills_driver: bool,
    },
    /// The active driver restarts on the prefix of no cluster or of another one, and later on its
    /// own.
    WrongPrefix(&'static str),
    /// A node with a new name starts, and another is killed or terminated for good.
    NewName,
    /// A node hangs, and a new process takes its name. The old one continues after a driver has
    /// restarted.
    Zombie,
    RotateCertificates,
    Lose(Loss),
    /// The store loses leases under which a node still serves, and no driver reaches that node.
    CutNodeAnd(Loss),
}

/// How the store loses writes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Loss {
    Restore,
    Delete,
}

#[test]
#[ignore = "needs etcd, etcdctl and openssl"]
fn partitions_have_at_most_one_server_and_are_served_after_each_fault() {
    let seed = env::var("LEASEHOLD_PROCESSES_SEED").map_or(1, |seed| seed.parse().unwrap());
    let length = env::var("LEASEHOLD_PROCESSES_FOR").ok();
    let length = length.map(|text| leasehold_text::duration::parse(&text).unwrap());
    let random = &mut ChaCha8Rng::seed_from_u64(seed);
    let mut cluster = Cluster::start();
    let observer = Observer::start(&cluster);
    wait_for_recovery(&cluster, &observer);
    cluster.save_snapshot();

    let (began, mut unserved) = (Instant::now(), BTreeMap::<_, Vec<_>>::new());
    let mut causes = BTreeSet::new();
    let mut round = shuffled_faults(random);
    while let Some(fault) = round.pop() {
        println!("{:7.1} s  {fault:?}", began.elapsed().as_secs_f64());
        observer.take_longest_gap();
        let earlier = cluster.outages();
        inject(fault, &mut cluster, &observer, random);
        wait_for_recovery(&cluster, &observer);
        let gap = observer.take_longest_gap().as_secs_f64();
        println!("{:11}unserved for {gap:.1} s", "");
        for outage in cluster
            .outages()
            .iter()
            .filter(|outage| !earlier.contains(outage))
        {
            let seconds = outage.duration(outage.from).as_secs_f64();
            println!("{:11}recorded: {}, {seconds:.1} s", "", outage.cause);
            causes.insert(outage.cause);
        }
        unserved.entry(fault).or_default().push(gap);
        if random.random_ratio(1, 8) {
            cluster.save_snapshot();
        }
        match length {
            Some(length) if began.elapsed() >= length => break,
            Some(_) if round.is_empty() => round = shuffled_faults(random),
            _ => {}
        }
    }

    let is_node_lost = |cause| matches!(cause, OutageCause::NodeLost | OutageCause::NodeRestarted);
    let has_killed_node = unserved.contains_key(&Fault::Kill(Kind::Node));
    assert!(!has_killed_node || causes.into_iter().any(is_node_lost));
    println!("\nseed {seed}, lease interval {LEASE_INTERVAL:?}; unserved time of a partition:");
    println!("{:20} count  longest   median", "fault");
    for (fault, mut gaps) in unserved {
        gaps.sort_by(f64::total_cmp);
        let (fault, count) = (format!("{fault:?}"), gaps.len());
        let (longest, median) = (gaps[count - 1], gaps[count / 2]);
        println!("{fault:20} {count:5} {longest:6.1} s {median:6.1} s");
    }
}

fn shuffled_faults(random: &mut ChaCha8Rng) -> Vec<Fault> {
    let mut faults = Vec::new();
    for kind in [Kind::Driver, Kind::Node, Kind::Etcd] {
        faults
            .extend([Fault::Kill, Fault::Stop, Fault::Delay, Fault::Cut].map(|fault| fault(kind)));
    }
    for loss in [Loss::Restore, Loss::Delete] {
        faults.extend([Fault::Lose(loss), Fault::CutNodeAnd(loss)]);
    }
    faults.extend([Kind::Driver, Kind::Node].map(Fault::DropReplies));
    faults.extend([false, true].map(|kills_driver| Fault::Drain { kills_driver }));
    faults.extend(["tset", "other"].map(Fault::WrongPrefix));
    faults.extend([
        Fault::Terminate,
        Fault::NewName,
        Fault::Zombie,
        Fault::RotateCertificates,
    ]);
    faults.shuffle(random);
    faults
}

/// Injects a fault and ends it. It is called just after a renewal.
fn inject(fault: Fault, cluster: &mut Cluster, observer: &Observer, random: &mut ChaCha8Rng) {
    let member = random.random_range(0..3);
    // A fault of a standby, or of a node without leases, would test little.
    let target = |kind| match kind {
        Kind::Driver => (kind, cluster.active_driver().unwrap_or(member)),
        Kind::Node => (kind, observer.busiest_node()),
        Kind::Etcd => (kind, member),
    };
    let process: ProcessId = match fault {
        Fault::Kill(kind)
        | Fault::Stop(kind)
        | Fault::Delay(kind)
        | Fault::Cut(kind)
        | Fault::DropReplies(kind) => target(kind),
        Fault::WrongPrefix(_) => target(Kind::Driver),
        _ => target(Kind::Node),
    };
    // A driver may keep its links to the nodes, or those to etcd.
    let spared = [None, Some(Kind::Node), Some(Kind::Etcd)][random.random_range(0..3)];
    let spared = spared.filter(|_| process.0 == Kind::Driver);
    let duration = match fault {
        // These show a missing wait, but only while the node's leases last.
        Fault::Cut(Kind::Node) | Fault::CutNodeAnd(_) => LEASE_INTERVAL,
        _ => {
            sleep(LEASE_INTERVAL.mul_f64(random.random_range(0.0..0.5)));
            LEASE_INTERVAL.mul_f64(random.random_range(0.1..1.3))
        }
    };
    match fault {
        Fault::Kill(_) => {
            cluster.kill(process);
            sleep(duration);
            cluster.spawn(process);
        }
        Fault::Stop(_) => {
            cluster.signal(process, "STOP");
            sleep(duration);
            cluster.signal(process, "CONT");
        }
        Fault::Delay(_) => {
            let delay = LEASE_INTERVAL.mul_f64(random.random_range(0.02..0.7));
            cluster
                .links(process, spared)
                .for_each(|link| link.set_reply_delay(delay));
            sleep(duration);
            cluster
                .links(process, spared)
                .for_each(|link| link.set_reply_delay(Duration::ZERO));
        }
        Fault::Terminate => {
            cluster.signal(process, "TERM");
            cluster.wait_for_end(process);
            cluster.spawn(process);
        }
        Fault::Drain { kills_driver } => {
            let driver = (Kind::Driver, cluster.active_driver().unwrap_or(member));
            wait_until("the drain is stored", || {
                cluster.change_node(driver, process, "drain")
            });
            if kills_driver {
                sleep(duration);
                cluster.kill(driver);
                cluster.spawn(driver);
            }
            wait_until("the node serves nothing", || {
                let served = get::<Value>(&cluster.address(process), "/v1/leases");
                served.is_some_and(|body| body["leases"][0].is_null())
            });
            wait_until("the node is resumed", || {
                cluster.change_node(driver, process, "resume")
            });
        }
        Fault::WrongPrefix(prefix) => {
            cluster.kill(process);
            let own = std::mem::replace(&mut cluster.prefix, prefix);
            cluster.spawn(process);
            sleep(duration + LEASE_INTERVAL / 3);
            assert_eq!(cluster.listed_nodes(process).unwrap_or_default(), [""; 0]);
            cluster.kill(process);
            cluster.prefix = own;
            cluster.spawn(process);
        }
        Fault::NewName => {
            cluster.spawn_node(format!("n{:x}", random.random::<u32>()));
            cluster.signal(process, ["TERM", "KILL"][random.random_range(0..2)]);
            cluster.wait_for_end(process);
            wait_until("the old name is forgotten", || {
                cluster
                    .listed_nodes((Kind::Driver, member))
                    .is_some_and(|names| {
                        names.len() == 3 && !names.contains(&cluster.names[process.1])
                    })
            });
        }
        Fault::Zombie => {
            cluster.signal(process, "STOP");
            // The old process must not get the message that it is replaced.
            cluster.links(process, None).for_each(Proxy::disconnect);
            cluster.spawn_node(cluster.names[process.1].clone());
            cluster.kill((Kind::Driver, member));
            cluster.spawn((Kind::Driver, member));
            sleep(duration);
            cluster.links(process, None).for_each(Proxy::reconnect);
            cluster.signal(process, "CONT");
            cluster.wait_for_end(process);
        }
        Fault::RotateCertificates => cluster.rotate_certificates(),
        Fault::Lose(loss) => lose(loss, cluster),
        Fault::DropReplies(_) => {
            cluster.links(process, spared).for_each(Proxy::drop_replies);
            sleep(duration);
            // A connection that has lost bytes can't continue.
            cluster.links(process, spared).for_each(Proxy::disconnect);
            cluster.links(process, spared).for_each(Proxy::reconnect);
        }
        Fault::Cut(_) | Fault::CutNodeAnd(_) => {
            cluster.links(process, spared).for_each(Proxy::disconnect);
            if let Fault::CutNodeAnd(loss) = fault {
                lose(loss, cluster);
            }
            sleep(duration);
            cluster.links(process, spared).for_each(Proxy::reconnect);
        }
    }
}

fn lose(loss: Loss, cluster: &mut Cluster) {
    match loss {
        Loss::Restore => cluster.restore_snapshot(),
        Loss::Delete => cluster.delete_leases(),
    }
}

/// Waits until all processes answer, and all partitions are served under leases that were renewed
/// since the call.
fn wait_for_recovery(cluster: &Cluster, observer: &Observer) {
    let expiration = observer.latest_expiration();
    wait_until("all processes answer", || cluster.do_all_answer());
    wait_until("all partitions are served", || {
        observer.are_all_served_beyond(expiration)
    });
}

fn wait_until(what: &str, condition: impl Fn() -> bool) {
    let began = Instant::now();
    while !condition() {
        assert!(began.elapsed() < TIMEOUT, "timed out waiting until {what}");
        sleep(Duration::from_millis(50));
    }
}
